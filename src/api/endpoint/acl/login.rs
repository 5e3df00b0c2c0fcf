//! Handles `/v1/acl/login`, which exchanges an external bearer token for an ACL token, and
//! `/v1/acl/logout`, which deletes that token.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::body::Body;
use axum::http::Method;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use lictor_base::model::limits::{BEARER_BYTES_MAX, LOGIN_META_BYTES_MAX};
use lictor_base::model::principal::TokenSecret;
use lictor_base::model::report::audit::AuditResult;
use lictor_base::model::time::Now;
use lictor_state::acl::TokenError;
use lictor_state::acl::auth_method::AuthMethod;
use lictor_state::acl::stored::{AclIdentities, AclToken, SecretHash};
use lictor_state::catalog::command::{AclDelete, AclLogin};
use lictor_state::catalog::{Command, View};
use lictor_state::cluster::ReadConsistency;
use parking_lot::RwLock;

use crate::Api;
use crate::endpoint::acl::auth_method::format_token_name;
use crate::endpoint::acl::binding_rule::apply_binding_rules;
use crate::endpoint::acl::links::{
    find_policy_by_name, generate_uuid, store_linked_builtin_policy,
};
use crate::endpoint::acl::require_acls_enabled;
use crate::endpoint::acl::token::stored_token_response;
use crate::error::ApiError;
use crate::json::acl::SecretVisibility;
use crate::json::acl::login::read_login_input;
use crate::login::{LoginError, LoginVerifier};
use crate::read::blocking::wait_for_read_consistency;
use crate::relay::forward_to_datacenter;
use crate::request::audit::UnacceptedCredential;
use crate::request::call::{ApiCall, ReadFreshness};
use crate::response::json;

/// Caches one bearer token verifier per auth method, so that the identity provider's signing keys
/// are reused across logins.
#[derive(Default)]
pub(crate) struct VerifierCache(RwLock<BTreeMap<String, CachedVerifier>>);

/// A verifier and the auth method it was created from.
type CachedVerifier = (Arc<AuthMethod>, Arc<LoginVerifier>);

impl VerifierCache {
    fn get_or_create_verifier(
        &self,
        view: &View,
        method: &Arc<AuthMethod>,
    ) -> Result<Arc<LoginVerifier>, LoginError> {
        let name = method.lowercase_name();
        let cached = self.0.read().get(&name).cloned();
        let has_same_config = |other_method: &AuthMethod| {
            (&other_method.kind, &other_method.config) == (&method.kind, &method.config)
        };
        if let Some((_, verifier)) =
            cached.filter(|(cached_method, _)| has_same_config(cached_method))
        {
            return Ok(verifier);
        }
        let verifier = Arc::new(LoginVerifier::new(&method.kind, &method.config)?);
        let mut cache = self.0.write();
        cache.retain(|name, _| view.auth_method(name).is_some());
        cache.insert(name, (Arc::clone(method), Arc::clone(&verifier)));
        Ok(verifier)
    }
}

/// Catches up with the Raft leader and returns a view of the catalog, so that a login is not
/// evaluated against stale ACL data.
async fn catch_up_and_load_view(api: &Api) -> Result<Arc<View>, ApiError> {
    wait_for_read_consistency(api, ReadFreshness::Mode(ReadConsistency::Lease)).await?;
    Ok(api.services.reader.load_full())
}

pub(super) async fn log_in(api: Api, call: ApiCall, body: Body) -> Result<Response, ApiError> {
    require_acls_enabled(&api)?;
    call.require_local_datacenter(&api.options)?;
    let input = read_login_input(body).await.map_err(|error| match error {
        ApiError::Decode(message) => {
            ApiError::Invalid(format!("Bad request: Failed to decode request body: {message}"))
        }
        other => other,
    })?;
    if BEARER_BYTES_MAX < input.bearer.len() {
        let message = format!("the bearer token has more than {BEARER_BYTES_MAX} bytes");
        return Err(ApiError::TooLarge(message));
    }
    let view = catch_up_and_load_view(&api).await?;
    let method = view.auth_method(&input.method).cloned().ok_or(TokenError::Unknown)?;
    let refuse = |error| Ok(respond_to_login_error(&api, &method, error));
    let verifier = match api.verifiers.get_or_create_verifier(&view, &method) {
        Ok(verifier) => verifier,
        Err(error) => return refuse(error),
    };
    let now = api.services.backend.now();
    let identity = match verifier.verify_token(&input.bearer, now).await {
        Ok(identity) => identity,
        Err(error) => return refuse(error),
    };
    // Reload the view: the identity provider may have been slow, and binding rules or roles may
    // have changed in the meantime.
    let view = catch_up_and_load_view(&api).await?;
    let name = method.lowercase_name();
    let rules = view.binding_rules().filter(|rule| rule.method.to_lowercase() == name);
    let datacenter = api.options.datacenter.as_str();
    let bindings = apply_binding_rules(
        &verifier,
        &method.kind,
        rules.map(|rule| &**rule),
        &identity,
        datacenter,
    );
    let bindings = match bindings {
        Ok(bindings) => bindings,
        Err(error) => return Ok(refuse_login(&method, error, AuditResult::Failed)),
    };
    let roles = bindings.roles.iter().filter_map(|name| view.acl_role_by_name(name));
    let roles: BTreeSet<_> = roles.map(|role| role.id.clone()).collect();
    let policies = bindings.policies.iter().filter_map(|name| find_policy_by_name(&view, name));
    let policies: BTreeSet<_> = policies.map(|policy| policy.id.clone()).collect();
    if bindings.identities == AclIdentities::default() && roles.is_empty() && policies.is_empty() {
        return Ok(refuse_login(&method, ApiError::Forbidden(DENIED), AuditResult::Denied));
    }
    let token = AclToken {
        name: format_token_name(&method, &identity),
        description: login_token_description(&input.meta)?,
        policies: policies.into_iter().collect(),
        roles: roles.into_iter().collect(),
        identities: bindings.identities,
        // Only the primary datacenter can issue global tokens.
        is_local: method.locality != "global" || api.options.primary_datacenter.is_some(),
        created: now,
        expires: (method.token_life != 0).then_some(Now(now.0.saturating_add(method.token_life))),
        method: Some(method.name.clone()),
        ..AclToken::new(generate_uuid(), TokenSecret::new(generate_uuid().as_str()))
    };
    store_linked_builtin_policy(&api, &token.policies).await?;
    let accessor = token.accessor.clone();
    let login = AclLogin { token, method: method.modify_revision };
    let credential = describe_credential(&method);
    api.propose_as_server(&call, credential, Command::AclLogin(Box::new(login))).await?;
    stored_token_response(&api, &call, &accessor, SecretVisibility::Visible)
}

fn respond_to_login_error(api: &Api, method: &AuthMethod, error: LoginError) -> Response {
    match error {
        // The reason describes the identity provider or the auth method's settings, which only the
        // operator should see. Log it and return a generic error.
        LoginError::Unreachable(reason) | LoginError::InvalidConfig(reason) => {
            tracing::warn!("logins with the auth method `{}` are failing: {reason}", method.name);
            let node = &api.options.node;
            let message =
                format!("the auth method is unavailable: see the log of {node} for details");
            refuse_login(method, ApiError::Refused(message), AuditResult::Failed)
        }
        LoginError::Rejected(reason) => {
            refuse_login(method, ApiError::Refused(reason), AuditResult::Denied)
        }
    }
}

/// Responds with `error`, and has the audit log record the attempt with `result`.
fn refuse_login(method: &AuthMethod, error: ApiError, result: AuditResult) -> Response {
    let credential = UnacceptedCredential { description: describe_credential(method), result };
    let mut response = error.into_response();
    response.extensions_mut().insert(credential);
    response
}

/// Returns the name of a login's caller in the audit log.
fn describe_credential(method: &AuthMethod) -> String {
    format!("login with {}", method.name)
}

/// Builds the description of a login token, which includes the metadata supplied by the client.
fn login_token_description(meta: &BTreeMap<String, String>) -> Result<String, ApiError> {
    let meta_suffix =
        if meta.is_empty() { String::new() } else { format!(": {}", serde_json::json!(meta)) };
    if LOGIN_META_BYTES_MAX < meta_suffix.len() {
        let message = format!("`Meta` has more than {LOGIN_META_BYTES_MAX} bytes");
        return Err(ApiError::TooLarge(message));
    }
    Ok(format!("token created via login{meta_suffix}"))
}

/// Deletes the caller's token. Only tokens created by a login can be deleted this way.
pub(super) async fn log_out(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    require_acls_enabled(&api)?;
    call.require_local_datacenter(&api.options)?;
    let view = api.services.reader.load_full();
    let secret = call.token_sent_by_client().map(SecretHash::from_secret);
    let token = secret.and_then(|secret| view.acl_token_by_secret(secret));
    if let Some(primary) = &api.options.primary_datacenter
        && token.is_none()
        && secret.is_some()
        && !call.is_cross_dc()
    {
        return forward_to_datacenter(&api, &call, primary.folded(), Method::POST, Bytes::new())
            .await;
    }
    let token = token.ok_or(TokenError::Unknown)?;
    if token.method.is_none() {
        return Err(ApiError::Forbidden(DENIED));
    }
    let delete = AclDelete { id: token.accessor.clone() };
    api.propose_unconditional(&call, Command::AclTokenDelete(delete)).await?;
    json(call.pretty, &true)
}

/// The message of a refused login or logout. It names no token, because no permission is missing.
const DENIED: &str = "Permission denied";
