//! `/v1/acl/*`, `/v1/agent/token/*`, `/v1/internal/acl/authorize`: tokens, policies and roles. As long as ACLs are off, each
//! says so with a status and a text by which clients tell it.

mod agent_token;

mod auth_method;

mod binding_rule;

mod legacy;

mod links;

mod login;

mod missing;

mod policy;

mod primary;

mod role;

mod template;

mod token;

use axum::body::Body;
use axum::response::Response;
use lictor_config::translate_acl_rules;
use lictor_state::acl::stored::SecretHash;
use lictor_state::acl::{Authorizer, ClusterResource, NamedResource, RuleSubject};
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use serde::Serialize;

pub(crate) use self::login::Verifiers;
use crate::Api;
use crate::answer::{Index, json, text};
use crate::fault::Fault;
use crate::json::object::{Object, list, parse};
use crate::read::blocking::read;
use crate::request::body::read_json;
use crate::request::call::Call;
use crate::request::guard::Permission as _;
use crate::router::{Routes, get, post, put};

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/acl/bootstrap", put(token::bootstrap))
        .route("/v1/acl/tokens", get(token::list))
        .route("/v1/acl/token", put(token::create))
        .route("/v1/acl/token/self", get(token::own))
        .route("/v1/acl/token/", get(token::one).put(token::put).delete(token::delete))
        .route("/v1/acl/policies", get(policy::list))
        .route("/v1/acl/policy", put(policy::create))
        .route("/v1/acl/policy/name/", get(policy::named))
        .route("/v1/acl/policy/", get(policy::one).put(policy::put).delete(policy::delete))
        .route("/v1/acl/roles", get(role::list))
        .route("/v1/acl/role", put(role::create))
        .route("/v1/acl/role/name/", get(role::named))
        .route("/v1/acl/role/", get(role::one).put(role::put).delete(role::delete))
        .route("/v1/acl/templated-policies", get(template::list))
        .route("/v1/acl/templated-policy/name/", get(template::named))
        .route("/v1/acl/templated-policy/preview/", post(template::preview))
        .route("/v1/acl/auth-methods", get(auth_method::list))
        .route("/v1/acl/auth-method", put(auth_method::create))
        .route(
            "/v1/acl/auth-method/",
            get(auth_method::one).put(auth_method::put).delete(auth_method::delete),
        )
        .route("/v1/acl/binding-rules", get(binding_rule::list))
        .route("/v1/acl/binding-rule", put(binding_rule::create))
        .route(
            "/v1/acl/binding-rule/",
            get(binding_rule::one).put(binding_rule::put).delete(binding_rule::delete),
        )
        .route("/v1/acl/login", post(login::log_in))
        .route("/v1/acl/logout", post(login::log_out))
        .route("/v1/acl/explain", get(explain))
        .route("/v1/acl/missing", get(missing::list))
        .route("/v1/acl/replication", get(replication))
        .route("/v1/acl/rules/translate", post(translate))
        .route("/v1/acl/rules/translate/", get(legacy::translate))
        .route("/v1/acl/list", get(legacy::list))
        .route("/v1/acl/info/", get(legacy::info))
        .route("/v1/acl/create", put(legacy::create))
        .route("/v1/acl/update", put(legacy::update))
        .route("/v1/acl/clone/", put(legacy::clone))
        .route("/v1/acl/destroy/", put(legacy::destroy))
        .route("/v1/agent/token/", put(agent_token::put))
        .route("/v1/internal/acl/authorize", post(authorize))
}

/// Refuses where ACLs are off.
///
/// # Errors
/// [`Fault::AclsDisabled`].
fn check_enabled(api: &Api) -> Result<(), Fault> {
    if api.services.tokens.is_acl_enabled() { Ok(()) } else { Err(Fault::AclsDisabled) }
}

/// Lets pass who may see tokens, policies and roles.
fn permit_read(api: &Api, call: &Call) -> Result<(), Fault> {
    check_enabled(api)?;
    call.acl.can_read_acl().or_lack("acl:read", "")
}

/// The View for a reader of tokens, policies and roles.
async fn read_acl(api: &Api, call: &Call) -> Result<(std::sync::Arc<View>, Index), Fault> {
    permit_read(api, call)?;
    let options = call.read_options(&api.options)?;
    read(api, options, vec![Topic::Acl], |view| view.tables().acl).await
}

/// Lets pass who may change tokens, policies and roles.
fn permit_write(api: &Api, call: &Call) -> Result<(), Fault> {
    check_enabled(api)?;
    call.acl.can_write_acl().or_lack("acl:write", "")?;
    call.check_datacenter(&api.options)
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ReplicationJson {
    enabled: bool,
    running: bool,
    source_datacenter: &'static str,
    replication_type: &'static str,
    replicated_index: u64,
    replicated_role_index: u64,
    replicated_token_index: u64,
    last_success: &'static str,
    last_error: &'static str,
}

/// Reports that replication is off: global tokens are looked up at the primary, and no replication token is used.
async fn replication(api: Api, call: Call) -> Result<Response, Fault> {
    check_enabled(&api)?;
    let never = "0001-01-01T00:00:00Z";
    let status = ReplicationJson {
        enabled: false,
        running: false,
        source_datacenter: "",
        replication_type: "",
        replicated_index: 0,
        replicated_role_index: 0,
        replicated_token_index: 0,
        last_success: never,
        last_error: never,
    };
    json(call.pretty, &status)
}

/// Rules of before Consul 1.4 → today's.
async fn translate(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    permit_read(&api, &call)?;
    let rules = read_json(body).await?;
    let translated = translate_acl_rules(&String::from_utf8_lossy(&rules));
    let translated = translated.map_err(|fault| Fault::Invalid(format!("Bad request: {fault}")))?;
    Ok(text(axum::http::StatusCode::OK, &translated))
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct RulingJson<'a> {
    resource: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    segment: &'a str,
    access: &'a str,
    allow: bool,
}

/// What the caller's token may do, asked thing by thing.
async fn authorize(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    check_enabled(&api)?;
    let value = parse(&read_json(body).await?)?;
    let mut rulings = Vec::new();
    for item in list(&value, "[]structs.ACLAuthorizationRequest")? {
        let object = Object::root(item, "structs.ACLAuthorizationRequest")?;
        let (resource, segment) = (object.text("Resource")?, object.text("Segment")?);
        let access = object.text("Access")?;
        let allow = may(&call.acl, resource, segment, access)?;
        rulings.push(RulingJson { resource, segment, access, allow });
    }
    json(call.pretty, &rulings)
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct DecisionJson {
    allow: bool,
    reason: String,
}

/// Which rule decides whether the caller's token may do something.
async fn explain(api: Api, call: Call) -> Result<Response, Fault> {
    check_enabled(&api)?;
    let stated = |name: &str| call.params.stated(name).unwrap_or_default();
    let (resource, segment) = (stated("resource"), stated("segment"));
    let allow = may(&call.acl, resource, segment, stated("access"))?;
    let secret = api.services.tokens.secret_for(&call.principal);
    let view = api.services.reader.load();
    let grants =
        secret.and_then(|secret| view.grants_for_secret(SecretHash::from_secret(secret.as_str())));
    let deciding = grants.as_ref().and_then(|grants| {
        let subject = match resource.parse::<NamedResource>() {
            Ok(kind) => RuleSubject::Exact(kind, segment.to_owned()),
            Err(()) => RuleSubject::ClusterWide(resource.parse().ok()?),
        };
        grants.deciding_rule(&api.options.datacenter, &subject)
    });
    let reason = match deciding {
        Some((rule, Some(policy))) if policy.is_synthetic() => {
            format!("`{rule}` of the identity `{}`", policy.name)
        }
        Some((rule, Some(policy))) => format!("`{rule}` of policy `{}`", policy.name),
        Some((rule, None)) => format!("`{rule}` of the token itself"),
        None if grants.is_some() => {
            "no rule of the token is about it, so the default decides".to_owned()
        }
        None if api.options.primary_datacenter.is_some() && call.own_secret().is_some() => {
            "the token is of the primary datacenter, which knows its rules".to_owned()
        }
        None => "this agent's own token decides".to_owned(),
    };
    json(call.pretty, &DecisionJson { allow, reason })
}

/// Whether something may be done, in the words of rules.
///
/// # Errors
/// [`Fault::Invalid`], where there is no such thing or right.
fn may(acl: &Authorizer, resource: &str, segment: &str, access: &str) -> Result<bool, Fault> {
    let invalid = |what: &str, word: &str| {
        Fault::Invalid(format!("Bad request: Invalid {what} requested: {word:?}"))
    };
    let wanted = access.parse().map_err(|()| invalid("access level", access))?;
    if let Ok(kind) = resource.parse::<NamedResource>() {
        return Ok(acl.allows(kind, segment, wanted));
    }
    let kind: ClusterResource = resource.parse().map_err(|()| invalid("ACL resource", resource))?;
    Ok(acl.allows_cluster_wide(kind, wanted))
}
