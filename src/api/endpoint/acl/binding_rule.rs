//! Handles `/v1/acl/binding-rule…`. Binding rules map a login's verified identity to roles and
//! service or node identities.

use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::Response;
use lictor_base::model::number::Revision;
use lictor_base::model::uuid_text::UuidText;
use lictor_state::acl::BindNameTemplate;
use lictor_state::acl::auth_method::{BindingKind, BindingRule};
use lictor_state::acl::stored::{NodeIdentity, ServiceIdentity};
use lictor_state::catalog::command::AclDelete;
use lictor_state::catalog::{Command, Rejection};

use crate::Api;
use crate::endpoint::acl::links::{
    generate_uuid, is_valid_identity_name, parse_acl_id, validate_acl_name,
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
        return Err(ApiError::Invalid(ID_MISMATCH.to_owned()));
    }
    store_binding_rule(&api, &call, generate_uuid()?, input).await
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
        return Err(ApiError::Invalid(ID_MISMATCH.to_owned()));
    }
    let existing = api.services.reader.load().binding_rule(&id).cloned();
    let unknown = || ApiError::Refused(format!("cannot find binding rule {id}"));
    let existing = existing.ok_or_else(unknown)?;
    if input.method.is_empty() {
        input.method.clone_from(&existing.method);
    } else if input.method != existing.method {
        let text = "the AuthMethod field of an Binding Rule is immutable";
        return Err(ApiError::Refused(text.to_owned()));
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
    let name = BindNameTemplate::parse(&input.name);
    let name = name.ok_or_else(|| invalid("invalid BindName: a `${` has no `}`"))?;
    let verifier = LoginVerifier::new(&method.kind, &method.config);
    let verifier = verifier.map_err(|error| invalid(&error.to_string()))?;
    if let Some(variable) =
        name.variables().find(|variable| !verifier.provides_identity_field(variable))
    {
        return Err(invalid(&format!("invalid BindName: unknown variable accessed: {variable}")));
    }
    if !is_valid_bind_name(kind, &name.render(|_| "x")) {
        return Err(invalid("invalid BindName"));
    }
    let rule = BindingRule {
        id: id.clone(),
        description: input.description,
        method: input.method,
        selector: input.selector,
        kind,
        name: input.name,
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
    pub(super) services: Vec<ServiceIdentity>,
    pub(super) nodes: Vec<NodeIdentity>,
    /// The role names that the binding rules produced. A role with such a name need not exist.
    pub(super) roles: Vec<String>,
}

/// Returns the roles and identities that an auth method's binding rules grant to `identity`.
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
        let name = BindNameTemplate::parse(&rule.name);
        // The rule's name template may use a variable such as `${value.team}` that the auth method
        // no longer provides. The name then renders as empty, which fails validation below.
        let unknown = |name: &BindNameTemplate| {
            name.variables().any(|variable| !verifier.provides_identity_field(variable))
        };
        let name = name.filter(|name| !unknown(name));
        let name = name.map(|name| name.render(|variable| identity.field_value(variable)));
        let name = name.unwrap_or_default();
        if !is_valid_bind_name(rule.kind, &name) {
            let kind = rule.kind.as_str();
            let text = format!("computed {kind:?} bind name for bind target is invalid: {name:?}");
            return Err(ApiError::Refused(text));
        }
        match rule.kind {
            BindingKind::Service => {
                bindings.services.push(ServiceIdentity { service: name, datacenters: Vec::new() });
            }
            BindingKind::Node => {
                bindings.nodes.push(NodeIdentity { node: name, datacenter: datacenter.to_owned() });
            }
            BindingKind::Role => bindings.roles.push(name),
            BindingKind::Unknown => {}
        }
    }
    bindings.services.sort_unstable_by(|a, b| a.service.cmp(&b.service));
    bindings.services.dedup();
    bindings.nodes.sort_unstable_by(|a, b| a.node.cmp(&b.node));
    bindings.nodes.dedup();
    Ok(bindings)
}

fn is_valid_bind_name(kind: BindingKind, name: &str) -> bool {
    match kind {
        BindingKind::Service | BindingKind::Node => is_valid_identity_name(name),
        BindingKind::Role => validate_acl_name("Role", name).is_ok(),
        BindingKind::Unknown => true,
    }
}

/// Parses a binding rule's selector. An empty selector matches every identity.
fn parse_selector(method_kind: &str, selector: &str) -> Result<Filter, FilterError> {
    let shape = if method_kind == "kubernetes" {
        FilterSchema::SERVICE_ACCOUNT
    } else {
        FilterSchema::CLAIMS
    };
    if selector.trim().is_empty() { Ok(Filter::NONE) } else { Filter::parse(selector, shape) }
}

const MISSING_ID: &str = "Bad request: Missing binding rule ID";

const ID_MISMATCH: &str = "Bad request: BindingRule ID in URL and payload do not match";
