//! Handles `/v1/acl/*`, `/v1/agent/token/*` and `/v1/internal/acl/authorize`, which manage tokens,
//! policies and roles.
//!
//! If ACLs are disabled, every endpoint responds with the status and message that clients use to
//! detect this.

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
use lictor_base::model::report::audit::AuditKind;
use lictor_config::translate_acl_rules;
use lictor_state::acl::stored::SecretHash;
use lictor_state::acl::{AccessLevel, Authorizer, ClusterResource, NamedResource, RuleSubject};
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use serde::Serialize;

pub(crate) use self::binding_rule::parse_selector;
pub(crate) use self::login::VerifierCache;
use crate::Api;
use crate::error::ApiError;
use crate::json::object::{JsonObject, expect_array, parse_json};
use crate::read::blocking::read_view;
use crate::read::list::{BlockingQuery, TopicScope, respond_json};
use crate::read::scan::SharedCall;
use crate::request::audit::{AuditedAction, AuditedTarget};
use crate::request::body::read_json_body_bytes;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::request::inputs::ReadInputs;
use crate::response::{QueryMeta, json, plain_text_response};
use crate::router::{Routes, get, post, put};

pub(crate) fn routes() -> Routes {
    let action = |name| AuditedAction::proposed(AuditKind::Acl, name);
    let token_change = action("change a token");
    let policy_change = action("change a policy");
    let role_change = action("change a role");
    let method_change = action("change an auth method");
    let rule_change = action("change a binding rule");
    let agent_token_change = AuditedAction::direct(AuditKind::Acl, "set the server's token")
        .with_target(AuditedTarget::PathSuffix);
    Routes::default()
        .route("/v1/acl/bootstrap", put(token::bootstrap_acl).audit(action("bootstrap ACLs")))
        .route("/v1/acl/tokens", get(token::list_tokens))
        .route("/v1/acl/token", put(token::create_token).audit(token_change))
        .route("/v1/acl/token/self", get(token::get_self_token))
        .route(
            "/v1/acl/token/",
            get(token::get_token)
                .put(token::update_or_clone_token)
                .audit(token_change)
                .delete(token::delete_token)
                .audit(token_change),
        )
        .route("/v1/acl/policies", get(policy::list_policies))
        .route("/v1/acl/policy", put(policy::create_policy).audit(policy_change))
        .route("/v1/acl/policy/name/", get(policy::get_policy_by_name))
        .route(
            "/v1/acl/policy/",
            get(policy::get_policy)
                .put(policy::update_policy)
                .audit(policy_change)
                .delete(policy::delete_policy)
                .audit(policy_change),
        )
        .route("/v1/acl/roles", get(role::list_roles))
        .route("/v1/acl/role", put(role::create_role).audit(role_change))
        .route("/v1/acl/role/name/", get(role::get_role_by_name))
        .route(
            "/v1/acl/role/",
            get(role::get_role)
                .put(role::update_role)
                .audit(role_change)
                .delete(role::delete_role)
                .audit(role_change),
        )
        .route("/v1/acl/templated-policies", get(template::list_policy_templates))
        .route("/v1/acl/templated-policy/name/", get(template::get_policy_template))
        .route("/v1/acl/templated-policy/preview/", post(template::preview_policy_template))
        .route("/v1/acl/auth-methods", get(auth_method::list_auth_methods))
        .route("/v1/acl/auth-method", put(auth_method::create_auth_method).audit(method_change))
        .route(
            "/v1/acl/auth-method/",
            get(auth_method::get_auth_method)
                .put(auth_method::update_auth_method)
                .audit(method_change)
                .delete(auth_method::delete_auth_method)
                .audit(method_change),
        )
        .route("/v1/acl/binding-rules", get(binding_rule::list_binding_rules))
        .route("/v1/acl/binding-rule", put(binding_rule::create_binding_rule).audit(rule_change))
        .route(
            "/v1/acl/binding-rule/",
            get(binding_rule::get_binding_rule)
                .put(binding_rule::update_binding_rule)
                .audit(rule_change)
                .delete(binding_rule::delete_binding_rule)
                .audit(rule_change),
        )
        .route("/v1/acl/login", post(login::log_in).audit(action("log in")))
        .route("/v1/acl/logout", post(login::log_out).audit(action("log out")))
        .route("/v1/acl/explain", get(explain_acl_decision))
        .route("/v1/acl/missing", get(missing::list_missing_rules))
        .route("/v1/acl/replication", get(get_replication_status))
        .route("/v1/acl/rules/translate", post(translate_legacy_rules))
        .route("/v1/acl/rules/translate/", get(legacy::translate_token_rules))
        .route("/v1/acl/list", get(legacy::list_legacy_tokens))
        .route("/v1/acl/info/", get(legacy::get_legacy_token))
        .route("/v1/acl/create", put(legacy::create_legacy_token).audit(token_change))
        .route("/v1/acl/update", put(legacy::update_legacy_token).audit(token_change))
        .route("/v1/acl/clone/", put(legacy::clone_legacy_token).audit(token_change))
        .route("/v1/acl/destroy/", put(legacy::destroy_legacy_token).audit(token_change))
        .route("/v1/agent/token/", put(agent_token::set_agent_token).audit(agent_token_change))
        .route("/v1/internal/acl/authorize", post(check_permissions_batch))
}

/// Checks that ACLs are enabled.
/// # Errors
/// Returns [`ApiError::AclsDisabled`] if they are disabled.
fn require_acls_enabled(api: &Api) -> Result<(), ApiError> {
    if api.services.tokens.is_acl_enabled() { Ok(()) } else { Err(ApiError::AclsDisabled) }
}

/// Checks that ACLs are enabled and that the caller has `acl:read`.
fn require_acl_read(api: &Api, call: &ReadInputs) -> Result<(), ApiError> {
    require_acls_enabled(api)?;
    call.acl.can_read_acl().or_deny("acl:read", "")
}

/// Checks for `acl:read`, then responds with the list of ACL objects that `render_body` produces.
async fn respond_with_acl_list(
    api: &Api,
    call: &SharedCall,
    render_body: impl Fn(&View) -> Result<Vec<u8>, ApiError> + Sync,
) -> Result<Response, ApiError> {
    require_acl_read(api, call)?;
    let options = call.parse_read_options(&api.options)?;
    let revision_of = |view: &View| view.table_revisions().acl;
    let query = BlockingQuery { topics: vec![Topic::Acl], revision_of, scope: TopicScope::Full };
    respond_json(api, call, options, query, render_body).await
}

/// Checks for `acl:read`, then performs a (possibly blocking) read of the ACL tables.
async fn authorize_and_read_acls(
    api: &Api,
    call: &ApiCall,
) -> Result<(std::sync::Arc<View>, QueryMeta), ApiError> {
    require_acl_read(api, call)?;
    let options = call.parse_read_options(&api.options)?;
    read_view(api, options, vec![Topic::Acl], |view| view.table_revisions().acl).await
}

/// Checks that ACLs are enabled, that the caller has `acl:write`, and that the request is for this
/// datacenter.
fn require_acl_write(api: &Api, call: &ApiCall) -> Result<(), ApiError> {
    require_acls_enabled(api)?;
    call.acl.can_write_acl().or_deny("acl:write", "")?;
    call.require_local_datacenter(&api.options)
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ReplicationStatusJson {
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

/// Always reports Consul's ACL replication as disabled. In lictor, a secondary datacenter looks up
/// global tokens in the primary datacenter instead of replicating them.
async fn get_replication_status(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    require_acls_enabled(&api)?;
    let never = "0001-01-01T00:00:00Z";
    let status = ReplicationStatusJson {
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

/// Translates legacy ACL rules (before Consul 1.4) to the current syntax.
async fn translate_legacy_rules(api: Api, call: ApiCall, body: Body) -> Result<Response, ApiError> {
    require_acl_read(&api, &call)?;
    let rules = read_json_body_bytes(body).await?;
    let translated = translate_acl_rules(&String::from_utf8_lossy(&rules));
    let translated =
        translated.map_err(|error| ApiError::Invalid(format!("Bad request: {error}")))?;
    Ok(plain_text_response(axum::http::StatusCode::OK, &translated))
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct AuthorizationJson<'a> {
    resource: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    segment: &'a str,
    access: &'a str,
    allow: bool,
}

/// Checks a list of resource and access level pairs against the caller's token.
async fn check_permissions_batch(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    require_acls_enabled(&api)?;
    let value = parse_json(&read_json_body_bytes(body).await?)?;
    let mut decisions = Vec::new();
    for item in expect_array(&value, "[]structs.ACLAuthorizationRequest")? {
        let object = JsonObject::from_value(item, "structs.ACLAuthorizationRequest")?;
        let resource = object.get_str("Resource")?;
        let segment = object.get_str("Segment")?;
        let access = object.get_str("Access")?;
        let allow = is_resource_access_allowed(&call.acl, resource, segment, access)?;
        decisions.push(AuthorizationJson { resource, segment, access, allow });
    }
    json(call.pretty, &decisions)
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct AccessDecisionJson {
    allow: bool,
    reason: String,
}

/// Reports whether the caller's token has the requested access, and which rule determines that.
async fn explain_acl_decision(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    require_acls_enabled(&api)?;
    let param = |name: &str| call.params.non_empty_value(name).unwrap_or_default();
    let resource = param("resource");
    let segment = param("segment");
    let is_tree = call.params.is_enabled("recurse");
    let allow = match (is_tree, resource, param("access")) {
        (false, _, access) => is_resource_access_allowed(&call.acl, resource, segment, access)?,
        (true, "key", "write") => call.acl.can_write_key_prefix(segment),
        (true, ..) => {
            return Err(ApiError::invalid("The parameter recurse applies only to key:write"));
        }
    };
    let secret = api.services.tokens.token_secret_for_principal(&call.principal);
    let view = api.services.reader.load();
    let grants =
        secret.and_then(|secret| view.grants_for_secret(SecretHash::from_secret(secret.as_str())));
    let deciding_rule = grants.as_ref().and_then(|grants| {
        let datacenter = &api.options.datacenter;
        if is_tree
            && let Some(rule) =
                grants.find_restriction_under_prefix(datacenter, segment, AccessLevel::Write)
        {
            return Some(rule);
        }
        let subject = match resource.parse::<NamedResource>() {
            Ok(kind) if is_tree => RuleSubject::Prefix(kind, segment.to_owned()),
            Ok(kind) => RuleSubject::Exact(kind, segment.to_owned()),
            Err(()) => RuleSubject::ClusterWide(resource.parse().ok()?),
        };
        grants.find_deciding_rule(datacenter, &subject)
    });
    let reason = match deciding_rule {
        Some((rule, Some(policy))) if policy.is_generated_from_identity() => {
            format!("`{rule}` of the identity `{}`", policy.name)
        }
        Some((rule, Some(policy))) => format!("`{rule}` of policy `{}`", policy.name),
        Some((rule, None)) => format!("`{rule}` of the token itself"),
        None if grants.is_some() => {
            "no rule of the token matches, so the default policy applies".to_owned()
        }
        None if api.options.primary_datacenter.is_some()
            && call.token_sent_by_client().is_some() =>
        {
            "the token and its rules are stored in the primary datacenter".to_owned()
        }
        None => "this agent's own token applies".to_owned(),
    };
    json(call.pretty, &AccessDecisionJson { allow, reason })
}

/// Checks access to a resource. `resource` and `access` are keywords of the ACL rule syntax.
/// # Errors
/// Returns [`ApiError::Invalid`] if the resource or the access level is unknown.
fn is_resource_access_allowed(
    acl: &Authorizer,
    resource: &str,
    segment: &str,
    access: &str,
) -> Result<bool, ApiError> {
    let invalid = |what: &str, value: &str| {
        ApiError::Invalid(format!("Bad request: Invalid {what} requested: {value:?}"))
    };
    let level = access.parse().map_err(|()| invalid("access level", access))?;
    if let Ok(kind) = resource.parse::<NamedResource>() {
        return Ok(acl.allows_named_resource(kind, segment, level));
    }
    let kind: ClusterResource = resource.parse().map_err(|()| invalid("ACL resource", resource))?;
    Ok(acl.allows_cluster_wide(kind, level))
}
