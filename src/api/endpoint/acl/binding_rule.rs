//! Handles `/v1/acl/binding-rule…`. Binding rules map a login's verified identity to roles,
//! policies and identities.

use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::Response;
use lictor_base::model::number::Revision;
use lictor_base::model::uuid_text::UuidText;
use lictor_state::acl::auth_method::{BindingKind, BindingRule};
use lictor_state::acl::stored::{AclIdentities, NodeIdentity, ServiceIdentity, TemplatedPolicy};
use lictor_state::acl::{BindNameTemplate, PolicyTemplate};
use lictor_state::catalog::command::AclDelete;
use lictor_state::catalog::{Command, Rejection};

use crate::Api;
use crate::endpoint::acl::links::{
    generate_uuid, is_valid_identity_name, parse_acl_id, validate_acl_name, validate_policy_name,
};
use crate::endpoint::acl::{authorize_and_read_acls, require_acl_write};
use crate::error::ApiError;
use crate::json::acl::login::{BindingRuleInput, BindingRuleJson, read_binding_rule};
use crate::login::{LoginVerifier, VerifiedIdentity};
use crate::request::call::ApiCall;
use crate::request::filter::{Filter, FilterError, FilterSchema};
use crate::response::{json, not_found_response};

pub(super) async fn list_binding_rules(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let (view, index) = authorize_and_read_acls(&api, &call).await?;
    let method = call.params.non_empty_value("authmethod").filter(|method| !method.is_empty());
    let method = method.map(str::to_lowercase);
    let matches_method = |rule: &BindingRule| {
        method.as_ref().is_none_or(|method| rule.method.to_lowercase() == *method)
    };
    let rules = view.binding_rules().filter(|rule| matches_method(rule));
    let items: Vec<_> = rules.map(|rule| BindingRuleJson::new(rule)).collect();
    index.json_response(&call, &items)
}

pub(super) async fn get_binding_rule(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let (view, index) = authorize_and_read_acls(&api, &call).await?;
    let id = parse_acl_id("binding rule", &call.required_path_suffix(MISSING_ID)?)?;
    match view.binding_rule(&id) {
        Some(rule) => index.json_response(&call, &BindingRuleJson::new(rule)),
        None => Ok(not_found_response(HeaderMap::new())),
    }
}

pub(super) async fn create_binding_rule(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    let input = read_binding_rule(body).await?;
    if !input.id.is_empty() {
        return Err(ApiError::invalid(ID_MISMATCH));
    }
    store_binding_rule(&api, &call, generate_uuid(), input).await
}

pub(super) async fn update_binding_rule(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    let path = call.path_suffix()?;
    if path.is_empty() {
        return create_binding_rule(api, call, body).await;
    }
    let id = parse_acl_id("binding rule", &path)?;
    let mut input = read_binding_rule(body).await?;
    if !input.id.is_empty() && !id.eq_str(&input.id) {
        return Err(ApiError::invalid(ID_MISMATCH));
    }
    let existing = api.services.reader.load().binding_rule(&id).cloned();
    let unknown = || ApiError::Refused(format!("cannot find binding rule {id}"));
    let existing = existing.ok_or_else(unknown)?;
    if input.method.is_empty() {
        input.method.clone_from(&existing.method);
    } else if input.method != existing.method {
        return Err(ApiError::refused("the AuthMethod field of an Binding Rule is immutable"));
    }
    store_binding_rule(&api, &call, id, input).await
}

pub(super) async fn delete_binding_rule(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    let id = parse_acl_id("binding rule", &call.required_path_suffix(MISSING_ID)?)?;
    api.propose_unconditional(&call, Command::BindingRuleDelete(AclDelete { id })).await?;
    json(call.pretty, &true)
}

/// Validates and stores a binding rule.
async fn store_binding_rule(
    api: &Api,
    call: &ApiCall,
    id: UuidText,
    input: BindingRuleInput,
) -> Result<Response, ApiError> {
    let invalid = |reason: &str| ApiError::Refused(format!("Invalid Binding Rule: {reason}"));
    let required =
        [("AuthMethod", &input.method), ("BindType", &input.kind), ("BindName", &input.name)];
    if let Some((missing, _)) = required.iter().find(|(_, text)| text.is_empty()) {
        return Err(invalid(&format!("no {missing} is set")));
    }
    let method = api.services.reader.load().auth_method(&input.method).cloned();
    let unknown = || ApiError::Rejected(Rejection::AuthMethodUnknown(input.method.clone()));
    let method = method.ok_or_else(unknown)?;
    parse_selector(&method.kind, &input.selector).map_err(|error| {
        ApiError::Refused(format!("invalid Binding Rule: Selector is invalid: {error}"))
    })?;
    let kind = BindingKind::parse(&input.kind);
    let kind = kind.ok_or_else(|| invalid(&format!("unknown BindType {:?}", input.kind)))?;
    let verifier = LoginVerifier::new(&method.kind, &method.config);
    let verifier = verifier.map_err(|error| invalid(&error.to_string()))?;
    let name = render_with_placeholders(&verifier, &input.name)
        .map_err(|reason| invalid(&format!("invalid BindName: {reason}")))?;
    if !is_valid_bind_name(kind, &name) {
        return Err(invalid("invalid BindName"));
    }
    let argument = render_with_placeholders(&verifier, &input.template_argument)
        .map_err(|reason| invalid(&format!("invalid BindVars: {reason}")))?;
    if kind != BindingKind::TemplatedPolicy && !argument.is_empty() {
        return Err(invalid("BindVars needs the BindType \"templated-policy\""));
    }
    if kind == BindingKind::TemplatedPolicy
        && !is_valid_template_argument(&name, &input.template_argument, &argument)
    {
        return Err(invalid(&format!("invalid BindVars: {name} needs a valid Name")));
    }
    let rule = BindingRule {
        id: id.clone(),
        description: input.description,
        method: input.method,
        selector: input.selector,
        kind,
        name: input.name,
        template_argument: input.template_argument,
        create_revision: Revision(0),
        modify_revision: Revision(0),
    };
    api.propose_unconditional(call, Command::BindingRuleSet(Box::new(rule))).await?;
    let view = api.services.reader.load_full();
    let gone = || ApiError::Refused(format!("cannot find binding rule {id}"));
    json(call.pretty, &BindingRuleJson::new(view.binding_rule(&id).ok_or_else(gone)?))
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Bindings {
    pub(super) identities: AclIdentities,
    /// The role names that the binding rules produced. A role with such a name need not exist.
    pub(super) roles: Vec<String>,
    /// The policy names that the binding rules produced, which need not exist either.
    pub(super) policies: Vec<String>,
}

/// Returns the roles, policies and identities that binding rules grant to `identity`.
/// # Errors
/// Returns [`ApiError::Refused`] if a bind name computed from the identity is invalid.
pub(super) fn apply_binding_rules<'a>(
    verifier: &LoginVerifier,
    method_kind: &str,
    rules: impl Iterator<Item = &'a BindingRule>,
    identity: &VerifiedIdentity,
    datacenter: &str,
) -> Result<Bindings, ApiError> {
    let mut bindings = Bindings::default();
    for rule in rules {
        if !parse_selector(method_kind, &rule.selector)?.matches(identity)? {
            continue;
        }
        let name = render_for_login(verifier, &rule.name, identity);
        if !is_valid_bind_name(rule.kind, &name) {
            let kind = rule.kind.as_str();
            let text = format!("computed {kind:?} bind name for bind target is invalid: {name:?}");
            return Err(ApiError::Refused(text));
        }
        let AclIdentities { services, nodes, templated } = &mut bindings.identities;
        match rule.kind {
            BindingKind::Service => {
                services.push(ServiceIdentity { service: name, datacenters: Vec::new() });
            }
            BindingKind::Node => {
                nodes.push(NodeIdentity { node: name, datacenter: datacenter.to_owned() });
            }
            BindingKind::Role => bindings.roles.push(name),
            BindingKind::Policy => bindings.policies.push(name),
            BindingKind::TemplatedPolicy => {
                let argument = render_for_login(verifier, &rule.template_argument, identity);
                if !is_valid_template_argument(&name, &rule.template_argument, &argument) {
                    let text = format!("computed BindVars for {name:?} are invalid: {argument:?}");
                    return Err(ApiError::Refused(text));
                }
                let datacenters = Vec::new();
                templated.push(TemplatedPolicy { template: name, name: argument, datacenters });
            }
            BindingKind::Unknown => {}
        }
    }
    let AclIdentities { services, nodes, templated } = &mut bindings.identities;
    services.sort_unstable_by(|a, b| a.service.cmp(&b.service));
    services.dedup();
    nodes.sort_unstable_by(|a, b| a.node.cmp(&b.node));
    nodes.dedup();
    templated.sort_unstable_by(|a, b| (&a.template, &a.name).cmp(&(&b.template, &b.name)));
    templated.dedup();
    Ok(bindings)
}

fn is_valid_bind_name(kind: BindingKind, name: &str) -> bool {
    match kind {
        BindingKind::Service | BindingKind::Node => is_valid_identity_name(name),
        BindingKind::Role => validate_acl_name("Role", name).is_ok(),
        BindingKind::Policy => validate_policy_name(name).is_ok(),
        BindingKind::TemplatedPolicy => PolicyTemplate::ALL.iter().any(|it| it.name() == name),
        BindingKind::Unknown => true,
    }
}

/// Returns whether `rendered`, the result of a rule's `configured` argument, suits the template of
/// this name. A template without parameters ignores it.
///
/// An optional argument must be valid if it is configured. Otherwise a login with an empty claim
/// would get the template's rules for no argument, which can allow more.
fn is_valid_template_argument(template: &str, configured: &str, rendered: &str) -> bool {
    let is_required = PolicyTemplate::from_name_or_id(template).is_some_and(|template| {
        template.needs_name_argument() || (template.uses_name_argument() && !configured.is_empty())
    });
    !is_required || is_valid_identity_name(rendered)
}

/// Checks the syntax and the variables of a `BindName` or of `BindVars`, and renders it with a
/// placeholder for each variable. The error is the reason.
fn render_with_placeholders(verifier: &LoginVerifier, text: &str) -> Result<String, String> {
    let template = BindNameTemplate::parse(text).ok_or("a `${` has no `}`")?;
    let unknown = template.variables().find(|it| !verifier.provides_identity_field(it));
    match unknown {
        Some(variable) => Err(format!("unknown variable accessed: {variable}")),
        None => Ok(template.render(|_| "x")),
    }
}

/// Renders a `BindName` or `BindVars` for a login. If the text uses a variable that the auth method
/// no longer provides, the result is empty, which is not a valid name.
fn render_for_login(verifier: &LoginVerifier, text: &str, identity: &VerifiedIdentity) -> String {
    BindNameTemplate::parse(text)
        .filter(|it| it.variables().all(|variable| verifier.provides_identity_field(variable)))
        .map_or_default(|it| it.render(|variable| identity.field_value(variable)))
}

/// Parses a binding rule's selector. An empty selector matches every identity.
pub(crate) fn parse_selector(method_kind: &str, selector: &str) -> Result<Filter, FilterError> {
    let shape = if method_kind == "kubernetes" {
        FilterSchema::SERVICE_ACCOUNT
    } else {
        FilterSchema::CLAIMS
    };
    if selector.trim().is_empty() { Ok(Filter::NONE) } else { Filter::parse(selector, shape) }
}

const MISSING_ID: &str = "Bad request: Missing binding rule ID";

const ID_MISMATCH: &str = "Bad request: BindingRule ID in URL and payload do not match";
