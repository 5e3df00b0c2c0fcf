//! `/v1/acl/binding-rule…`: what a token gets for whom its owner is.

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
use crate::answer::{json, not_found};
use crate::endpoint::acl::links::{check_name, is_identity, new_id, parse_id};
use crate::endpoint::acl::{permit_write, read_acl};
use crate::fault::Fault;
use crate::json::acl::login::{BindingRuleJson, StatedBindingRule, read_binding_rule};
use crate::login::{Applicant, Verifier};
use crate::request::call::Call;
use crate::request::filter::{Filter, FilterFault, Shape};

pub(super) async fn list(api: Api, call: Call) -> Result<Response, Fault> {
    let (view, index) = read_acl(&api, &call).await?;
    let method = call.params.stated("authmethod").filter(|method| !method.is_empty());
    let method = method.map(str::to_lowercase);
    let is_of = |rule: &BindingRule| {
        method.as_ref().is_none_or(|method| rule.method.to_lowercase() == *method)
    };
    let rules = view.binding_rules().filter(|rule| is_of(rule));
    let shown: Vec<_> = rules.map(|rule| BindingRuleJson::new(rule)).collect();
    index.answer(&call, &shown)
}

pub(super) async fn one(api: Api, call: Call) -> Result<Response, Fault> {
    let (view, index) = read_acl(&api, &call).await?;
    let id = parse_id("binding rule", &call.named(MISSING)?)?;
    match view.binding_rule(&id) {
        Some(rule) => index.answer(&call, &BindingRuleJson::new(rule)),
        None => Ok(not_found(HeaderMap::new())),
    }
}

pub(super) async fn create(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    let stated = read_binding_rule(body).await?;
    if !stated.id.is_empty() {
        return Err(Fault::Invalid(OTHER_ID.to_owned()));
    }
    store(&api, &call, new_id()?, stated).await
}

pub(super) async fn put(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    let path = call.rest()?;
    if path.is_empty() {
        return create(api, call, body).await;
    }
    let id = parse_id("binding rule", &path)?;
    let mut stated = read_binding_rule(body).await?;
    if !stated.id.is_empty() && !id.eq_str(&stated.id) {
        return Err(Fault::Invalid(OTHER_ID.to_owned()));
    }
    let before = api.services.reader.load().binding_rule(&id).cloned();
    let unknown = || Fault::Refused(format!("cannot find binding rule {id}"));
    let before = before.ok_or_else(unknown)?;
    if stated.method.is_empty() {
        stated.method.clone_from(&before.method);
    } else if stated.method != before.method {
        let text = "the AuthMethod field of an Binding Rule is immutable";
        return Err(Fault::Refused(text.to_owned()));
    }
    store(&api, &call, id, stated).await
}

pub(super) async fn delete(api: Api, call: Call) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    let id = parse_id("binding rule", &call.named(MISSING)?)?;
    api.change(&call, Command::BindingRuleDelete(AclDelete { id })).await?;
    json(call.pretty, &true)
}

/// Stores a binding rule that can give something.
async fn store(
    api: &Api,
    call: &Call,
    id: UuidText,
    stated: StatedBindingRule,
) -> Result<Response, Fault> {
    let wrong = |why: &str| Fault::Refused(format!("Invalid Binding Rule: {why}"));
    let texts =
        [("AuthMethod", &stated.method), ("BindType", &stated.kind), ("BindName", &stated.name)];
    if let Some((missing, _)) = texts.iter().find(|(_, text)| text.is_empty()) {
        return Err(wrong(&format!("no {missing} is set")));
    }
    let method = api.services.reader.load().auth_method(&stated.method).cloned();
    let unknown = || Fault::Reject(Rejection::AuthMethodUnknown(stated.method.clone()));
    let method = method.ok_or_else(unknown)?;
    parse_selector(&method.kind, &stated.selector).map_err(|fault| {
        Fault::Refused(format!("invalid Binding Rule: Selector is invalid: {fault}"))
    })?;
    let kind = BindingKind::parse(&stated.kind);
    let kind = kind.ok_or_else(|| wrong(&format!("unknown BindType {:?}", stated.kind)))?;
    let name = BindNameTemplate::parse(&stated.name);
    let name = name.ok_or_else(|| wrong("invalid BindName: a `${` has no `}`"))?;
    let verifier = Verifier::new(&method.kind, &method.config);
    let verifier = verifier.map_err(|fault| wrong(&fault.to_string()))?;
    if let Some(variable) = name.variables().find(|variable| !verifier.tells(variable)) {
        return Err(wrong(&format!("invalid BindName: unknown variable accessed: {variable}")));
    }
    if !can_be_bound(kind, &name.render(|_| "x")) {
        return Err(wrong("invalid BindName"));
    }
    let rule = BindingRule {
        id: id.clone(),
        description: stated.description,
        method: stated.method,
        selector: stated.selector,
        kind,
        name: stated.name,
        create_revision: Revision(0),
        modify_revision: Revision(0),
    };
    api.change(call, Command::BindingRuleSet(Box::new(rule))).await?;
    let view = api.services.reader.load_full();
    let gone = || Fault::Refused(format!("cannot find binding rule {id}"));
    json(call.pretty, &BindingRuleJson::new(view.binding_rule(&id).ok_or_else(gone)?))
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Bound {
    pub(super) services: Vec<ServiceIdentity>,
    pub(super) nodes: Vec<NodeIdentity>,
    /// Names of roles, which need not be there.
    pub(super) roles: Vec<String>,
}

/// What the rules of an auth method give for whom somebody is.
///
/// # Errors
/// [`Fault::Refused`], where a name that is made of what he is can be none.
pub(super) fn bind<'a>(
    verifier: &Verifier,
    method_kind: &str,
    rules: impl Iterator<Item = &'a BindingRule>,
    applicant: &Applicant,
    datacenter: &str,
) -> Result<Bound, Fault> {
    let mut bound = Bound::default();
    for rule in rules {
        if !parse_selector(method_kind, &rule.selector)?.admits(applicant)? {
            continue;
        }
        let name = BindNameTemplate::parse(&rule.name);
        // The settings may have changed since the rule was made.
        let unknown =
            |name: &BindNameTemplate| name.variables().any(|variable| !verifier.tells(variable));
        let name = name.filter(|name| !unknown(name));
        let name = name.map(|name| name.render(|variable| applicant.text(variable)));
        let name = name.unwrap_or_default();
        if !can_be_bound(rule.kind, &name) {
            let kind = rule.kind.as_str();
            let text = format!("computed {kind:?} bind name for bind target is invalid: {name:?}");
            return Err(Fault::Refused(text));
        }
        match rule.kind {
            BindingKind::Service => {
                bound.services.push(ServiceIdentity { service: name, datacenters: Vec::new() });
            }
            BindingKind::Node => {
                bound.nodes.push(NodeIdentity { node: name, datacenter: datacenter.to_owned() });
            }
            BindingKind::Role => bound.roles.push(name),
            BindingKind::Unknown => {}
        }
    }
    bound.services.sort_unstable_by(|one, other| one.service.cmp(&other.service));
    bound.services.dedup();
    bound.nodes.sort_unstable_by(|one, other| one.node.cmp(&other.node));
    bound.nodes.dedup();
    Ok(bound)
}

/// Whether something can have a name.
fn can_be_bound(kind: BindingKind, name: &str) -> bool {
    match kind {
        BindingKind::Service | BindingKind::Node => is_identity(name),
        BindingKind::Role => check_name("Role", name).is_ok(),
        BindingKind::Unknown => true,
    }
}

/// Reads the filter of a rule; an empty one lets everybody pass.
fn parse_selector(method_kind: &str, selector: &str) -> Result<Filter, FilterFault> {
    let shape = if method_kind == "kubernetes" { Shape::SERVICE_ACCOUNT } else { Shape::CLAIMS };
    if selector.trim().is_empty() { Ok(Filter::NONE) } else { Filter::parse(selector, shape) }
}

const MISSING: &str = "Bad request: Missing binding rule ID";

const OTHER_ID: &str = "Bad request: BindingRule ID in URL and payload do not match";
