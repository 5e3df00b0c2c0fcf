//! Handles `/v1/acl/token…` and `/v1/acl/bootstrap`, which manage ACL tokens.

use std::sync::Arc;

use axum::body::Body;
use axum::http::Method;
use axum::response::Response;
use bytes::Bytes;
use lictor_base::model::field_size::validate_string;
use lictor_base::model::limits::{TOKEN_NAME_BYTES_MAX, TOKEN_TTL_MIN};
use lictor_base::model::number::Revision;
use lictor_base::model::principal::TokenSecret;
use lictor_base::model::time::{GoDuration, Now};
use lictor_base::model::uuid_text::UuidText;
use lictor_base::util::terminal::quote_for_shell;
use lictor_config::DownPolicy;
use lictor_state::acl::stored::{ANONYMOUS_SECRET, AclIdentities, AclToken, SecretHash};
use lictor_state::acl::{PolicyTemplate, TokenError};
use lictor_state::catalog::acl::TokenGroup;
use lictor_state::catalog::command::{AclBootstrap, AclDelete};
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Command, Rejection, View};

use crate::Api;
use crate::endpoint::acl::links::{
    generate_uuid, parse_acl_id, require_body_id_matches_path, resolve_policy_links,
    resolve_role_links, store_linked_builtin_policy, validate_identities,
};
use crate::endpoint::acl::{
    primary, require_acl_read, require_acl_write, require_acls_enabled, respond_with_acl_list,
};
use crate::error::ApiError;
use crate::json::acl::input::{TokenInput, read_bootstrap_secret, read_token_input};
use crate::json::acl::{
    ExpandedTokenJson, PolicyJson, RoleJson, SecretVisibility, TokenJson, policy_for_display,
};
use crate::read::blocking::read_view;
use crate::read::scan::SharedCall;
use crate::relay::{forward_to_datacenter, forward_to_primary};
use crate::request::body::read_json_body_bytes;
use crate::request::call::{ApiCall, ReadOptions};
use crate::request::inputs::ReadInputs;
use crate::response::{QueryMeta, json};

/// Creates the initial management token. Newer clients may supply its secret in the request body.
pub(super) async fn bootstrap_acl(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    require_acls_enabled(&api)?;
    let secret = read_bootstrap_secret(body).await?;
    call.require_local_datacenter(&api.options)?;
    let last_bootstrap = api.services.reader.load().table_revisions().acl_bootstrapped;
    if last_bootstrap == Revision(0) && api.options.primary_datacenter.is_some() {
        return Err(ApiError::Forbidden(BOOTSTRAP_IN_PRIMARY));
    }
    if last_bootstrap != Revision(0)
        && api.services.tokens.bootstrap_reset_revision() != Some(last_bootstrap)
    {
        return Err(ApiError::Rejected(Rejection::AclBootstrapped(last_bootstrap)));
    }
    let token = AclToken {
        description: "Bootstrap Token (Global Management)".to_owned(),
        created: api.services.backend.now(),
        ..AclToken::new(generate_uuid(), parse_or_generate_secret(&secret)?)
            .with_global_management()
    };
    let accessor = token.accessor.clone();
    let command = AclBootstrap { token, after: last_bootstrap };
    api.propose_as_server(&call, "bootstrap".to_owned(), Command::AclBootstrap(Box::new(command)))
        .await?;
    stored_token_response(&api, &call, &accessor, SecretVisibility::Bootstrap)
}

pub(super) async fn list_tokens(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    respond_with_acl_list(&api, &call, |view| {
        let has = |ids: &[UuidText], wanted: &str| ids.iter().any(|id| id.eq_str(wanted));
        let policy = call.params.non_empty_value("policy");
        let role = call.params.non_empty_value("role");
        let service = call.params.non_empty_value("servicename");
        let method = call.params.non_empty_value("authmethod").filter(|method| !method.is_empty());
        let parse = |id| UuidText::new(id).ok();
        let group = (policy.and_then(parse).map(TokenGroup::Policy))
            .or_else(|| role.and_then(parse).map(TokenGroup::Role))
            .or_else(|| method.map(|name| TokenGroup::Method(name.to_lowercase().into())));
        let mut tokens = match group {
            Some(group) => {
                let mut tokens: Vec<_> = view.acl_tokens_in(group).cloned().collect();
                tokens.sort_by_key(|token| token.create_revision);
                tokens
            }
            None => view.acl_tokens(),
        };
        tokens.retain(|token| {
            policy.is_none_or(|policy| has(&token.policies, policy))
                && role.is_none_or(|role| has(&token.roles, role))
                && service.is_none_or(|service| is_for_service(&token.identities, service))
                && method.is_none_or(|method| was_issued_by_auth_method(token, method))
        });
        let visibility = secret_visibility_for_caller(&call);
        let items: Vec<_> =
            tokens.iter().map(|token| TokenJson::new(view, token, visibility)).collect();
        call.serialize_body(&items)
    })
    .await
}

/// Returns whether a service identity or the `builtin/service` template names `service`.
fn is_for_service(identities: &AclIdentities, service: &str) -> bool {
    let template = PolicyTemplate::Service.name();
    identities.services.iter().any(|it| it.service == service)
        || identities.templated.iter().any(|it| it.template == template && it.name == service)
}

/// Returns whether the token was created by a login with the auth method `method`
/// (case-insensitive).
fn was_issued_by_auth_method(token: &AclToken, method: &str) -> bool {
    let name = method.to_lowercase();
    token.method.as_ref().is_some_and(|method| method.to_lowercase() == name)
}

/// Returns the token that the request was made with.
pub(super) async fn get_self_token(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    require_acls_enabled(&api)?;
    let options = call.parse_read_options(&api.options)?;
    let secret = api.services.tokens.token_secret_for_principal(&call.principal);
    let secret = secret
        .filter(|it| it.as_str() != ANONYMOUS_SECRET || call.token_sent_by_client().is_some())
        .map(|it| SecretHash::from_secret(it.as_str()));
    let (view, index) = read_token_view(&api, options, secret).await?;
    let token = secret.and_then(|secret| view.acl_token_by_secret(secret));
    if let Some(primary) = &api.options.primary_datacenter
        && token.is_none()
        && call.token_sent_by_client().is_some()
        && !call.is_cross_dc()
    {
        return forward_to_datacenter(&api, &call, primary.folded(), Method::GET, Bytes::new())
            .await;
    }
    // If the client sent no token, this is the agent's default token. Show its properties, but hide
    // its secret.
    let visibility = if call.token_sent_by_client().is_some() {
        SecretVisibility::Visible
    } else {
        SecretVisibility::Hidden
    };
    let token = token.ok_or(TokenError::Unknown)?;
    index.json_response(&call, &TokenJson::new(&view, &token, visibility))
}

pub(super) async fn get_token(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    if should_forward_token_read(&api, &call).await? {
        return forward_to_primary(&api, &call, Method::GET, Bytes::new()).await;
    }
    require_acl_read(&api, &call)?;
    let options = call.parse_read_options(&api.options)?;
    let accessor = parse_acl_id("token", &call.required_path_suffix(MISSING_ID)?)?;
    let stored = api.services.reader.load().acl_token(&accessor);
    let secret = stored.map(|token| SecretHash::from_secret(token.secret.as_str()));
    let (view, index) = read_token_view(&api, options, secret).await?;
    let token = view.acl_token(&accessor).ok_or(TokenError::Unknown)?;
    let token_json = TokenJson::new(&view, &token, secret_visibility_for_caller(&call));
    // As in Consul, the parameter's value is ignored.
    if !call.params.has("expanded") {
        return index.json_response(&call, &token_json);
    }
    let grants = view.grants_for_token(&token);
    let policies: Vec<_> = grants.policies.iter().map(|it| policy_for_display(it)).collect();
    let roles = token.roles.iter().filter_map(|id| view.acl_role(id));
    let expanded = ExpandedTokenJson {
        token: token_json,
        expanded_policies: policies.iter().map(PolicyJson::new).collect(),
        expanded_roles: roles.map(|role| RoleJson::new(&view, role)).collect(),
        default_policy: api.services.tokens.default_policy().as_str(),
        down_policy: match api.options.acl_down_policy {
            DownPolicy::Allow => "allow",
            DownPolicy::Deny => "deny",
            DownPolicy::ExtendCache => "extend-cache",
        },
        resolved_by_agent: api.options.node.as_str(),
    };
    index.json_response(&call, &expanded)
}

/// Performs a read that may block until the token with `secret`, its policies or its roles change.
/// Without a secret, any ACL write ends the wait.
async fn read_token_view(
    api: &Api,
    options: ReadOptions,
    secret: Option<SecretHash>,
) -> Result<(Arc<View>, QueryMeta), ApiError> {
    let topics = vec![secret.map_or(Topic::Acl, Topic::Token)];
    let revision_of = |view: &View| {
        let tables = view.table_revisions();
        match secret.and_then(|secret| view.token_grants_revision(secret)) {
            Some(revision) => revision.max(tables.restored),
            None => tables.acl,
        }
    };
    read_view(api, options, topics, revision_of).await
}

/// Returns whether a read of the token in the request path must be forwarded to the primary
/// datacenter.
pub(super) async fn should_forward_token_read(api: &Api, call: &ApiCall) -> Result<bool, ApiError> {
    if !primary::is_secondary_datacenter(api) {
        return Ok(false);
    }
    require_acl_read(api, call)?;
    call.require_local_datacenter(&api.options)?;
    let accessor = parse_acl_id("token", &call.required_path_suffix(MISSING_ID)?)?;
    Ok(primary::is_missing_in_secondary_datacenter(api, |view| view.acl_token(&accessor).is_some())
        .await)
}

/// Decides whether the response shows token secrets: only if the caller has `acl:write`.
pub(super) fn secret_visibility_for_caller(call: &ReadInputs) -> SecretVisibility {
    if call.acl.can_write_acl() { SecretVisibility::Visible } else { SecretVisibility::Hidden }
}

pub(super) async fn create_token(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    let body = read_json_body_bytes(body).await?;
    let input = read_token_input(body.clone().into()).await?;
    if !input.is_local && primary::is_secondary_datacenter(&api) {
        return forward_to_primary(&api, &call, Method::PUT, body).await;
    }
    if !input.method.is_empty() {
        return Err(ApiError::refused("AuthMethod field is disallowed outside of Login"));
    }
    let token = build_token_from_input(&api, &input)?;
    store_token(&api, &call, token, input).await
}

/// Updates a token, or clones it if the path ends in `/clone`.
pub(super) async fn update_or_clone_token(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    let path = call.path_suffix()?;
    if path.is_empty() {
        return create_token(api, call, body).await;
    }
    let (accessor, is_clone) = match path.strip_suffix("/clone") {
        Some(accessor) => (accessor, true),
        None => (path.as_str(), false),
    };
    let accessor = parse_acl_id("token", accessor)?;
    if primary::is_token_owned_by_primary_dc(&api, |view| view.acl_token(&accessor)).await {
        return forward_to_primary(&api, &call, Method::PUT, read_json_body_bytes(body).await?)
            .await;
    }
    let input = read_token_input(body).await?;
    let unknown = || ApiError::Refused(format!("Cannot find token {:?}", accessor.as_str()));
    let existing = api.services.reader.load().acl_token(&accessor).ok_or_else(unknown)?;
    if is_clone && existing.method.is_some() {
        return Err(ApiError::refused("Cannot clone a token created from an auth method"));
    }
    if !input.method.is_empty() && !was_issued_by_auth_method(&existing, &input.method) {
        return Err(ApiError::Refused(format!("Cannot change AuthMethod of {accessor}")));
    }
    if is_clone {
        return clone_token(&api, &call, &existing, input).await;
    }
    require_body_id_matches_path("Token Accessor", &input.accessor, &accessor)?;
    // An update cannot change the secret. Also accept `<hidden>`, the placeholder that a client
    // receives instead of the secret and may send back unchanged.
    if !["", "<hidden>", existing.secret.as_str()].contains(&input.secret.as_str()) {
        return Err(ApiError::refused("Changing a tokens SecretID is not permitted"));
    }
    if is_expiry_changed(&input, &existing)? {
        return Err(ApiError::Refused(format!("Cannot change expiration time of {accessor}")));
    }
    if input.is_local != existing.is_local {
        return Err(ApiError::Refused(format!("cannot toggle local mode of {accessor}")));
    }
    store_token(&api, &call, AclToken::clone(&existing), input).await
}

pub(super) async fn delete_token(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    let id = parse_acl_id("token", &call.required_path_suffix(MISSING_ID)?)?;
    if AclToken::anonymous().accessor == id {
        return Err(ApiError::refused("Delete operation not permitted on the anonymous token"));
    }
    if primary::is_token_owned_by_primary_dc(&api, |view| view.acl_token(&id)).await {
        let copy = api.services.reader.load().acl_token(&id);
        return primary::delete_token_copy_and_forward(&api, &call, Method::DELETE, copy).await;
    }
    reject_machine_token(&api, &id)?;
    api.propose_unconditional(&call, Command::AclTokenDelete(AclDelete { id })).await?;
    json(call.pretty, &true)
}

/// Fails for a machine's agent token, because the machine could not obtain another.
pub(super) fn reject_machine_token(api: &Api, accessor: &UuidText) -> Result<(), ApiError> {
    let view = api.services.reader.load();
    let Some(machine) = view.pki().machine_by_accessor(accessor) else {
        return Ok(());
    };
    Err(ApiError::Invalid(format!(
        "Cannot delete the agent token of a machine; use `lictor operator machine remove {}`",
        quote_for_shell(machine.node.as_str())
    )))
}

async fn clone_token(
    api: &Api,
    call: &ApiCall,
    existing: &Arc<AclToken>,
    input: TokenInput,
) -> Result<Response, ApiError> {
    validate_token_name(&input.name, existing)?;
    let description =
        if input.description.is_empty() { existing.description.clone() } else { input.description };
    let token = AclToken {
        accessor: generate_uuid(),
        secret: TokenSecret::new(generate_uuid().as_str()),
        name: if input.name.is_empty() { existing.name.clone() } else { input.name },
        description,
        is_local: existing.is_local || primary::is_secondary_datacenter(api),
        created: api.services.backend.now(),
        ..AclToken::clone(existing)
    };
    let accessor = token.accessor.clone();
    api.propose_unconditional(call, Command::AclTokenSet(Box::new(token))).await?;
    stored_token_response(api, call, &accessor, SecretVisibility::Visible)
}

/// Builds a token with the accessor ID, secret and expiry from `input`. Generates the accessor ID
/// and the secret if they are empty, and fails if either is already in use.
fn build_token_from_input(api: &Api, input: &TokenInput) -> Result<AclToken, ApiError> {
    let view = api.services.reader.load();
    let already_in_use =
        |what: &str| ApiError::Refused(format!("Invalid Token: {what} is already in use"));
    let accessor = match input.accessor.as_str() {
        "" => generate_uuid(),
        accessor => UuidText::new(accessor).map_err(|error| {
            let lookup = "Failed acl token lookup by accessor: failed acl token lookup";
            ApiError::Refused(format!("{lookup}: index error: {error}"))
        })?,
    };
    if view.acl_token(&accessor).is_some() {
        return Err(already_in_use("AccessorID"));
    }
    let secret = parse_or_generate_secret(&input.secret)?;
    if view.acl_token_by_secret(SecretHash::from_secret(secret.as_str())).is_some() {
        return Err(already_in_use("SecretID"));
    }
    let now = api.services.backend.now();
    Ok(AclToken {
        is_local: input.is_local,
        created: now,
        expires: parse_requested_expiry(now, input)?,
        ..AclToken::new(accessor, secret)
    })
}

/// Validates the secret supplied by the client, or generates one if `input` is empty.
fn parse_or_generate_secret(input: &str) -> Result<TokenSecret, ApiError> {
    match input {
        "" => Ok(TokenSecret::new(generate_uuid().as_str())),
        // Secrets are case-sensitive, so keep the original string instead of the parsed UUID.
        secret if UuidText::new(secret).is_ok() => Ok(TokenSecret::new(secret)),
        _ => Err(ApiError::refused("Invalid Token: SecretID is not a valid UUID")),
    }
}

/// Returns whether an update tries to change the token's expiry. Sending back the current value is
/// not a change.
fn is_expiry_changed(input: &TokenInput, existing: &AclToken) -> Result<bool, ApiError> {
    let time =
        (!input.expires.is_empty()).then(|| parse_expiration_time(&input.expires)).transpose()?;
    Ok(!input.ttl.is_zero() || time.is_some_and(|time| Some(time) != existing.expires))
}

/// Parses an RFC 3339 timestamp.
fn parse_expiration_time(text: &str) -> Result<Now, ApiError> {
    Now::from_rfc3339(text)
        .map_err(|_| ApiError::refused("Invalid Token: ExpirationTime is not a valid time"))
}

/// Returns the expiry requested for a new token, or `None` if it never expires.
fn parse_requested_expiry(now: Now, input: &TokenInput) -> Result<Option<Now>, ApiError> {
    let ttl = if input.expires.is_empty() {
        input.ttl
    } else {
        parse_expiration_time(&input.expires)?.since(now)
    };
    if ttl.is_zero() && input.expires.is_empty() {
        return Ok(None);
    }
    if ttl < TOKEN_TTL_MIN {
        let min = GoDuration(TOKEN_TTL_MIN);
        let ttl = GoDuration(ttl);
        let text = format!("ExpirationTime cannot be less than {min} in the future (was {ttl})");
        return Err(ApiError::Refused(text));
    }
    Ok(Some(now.after(ttl)))
}

/// Applies the name, description, links and identities from `input` to the token, stores it, and
/// responds with the stored version.
async fn store_token(
    api: &Api,
    call: &ApiCall,
    token: AclToken,
    input: TokenInput,
) -> Result<Response, ApiError> {
    validate_token_name(&input.name, &token)?;
    validate_identities(&input.identities, "token")?;
    if token.is_local {
        reject_datacenter_scoped_identities(&input.identities)?;
    }
    let has_links = |view: &View| {
        resolve_policy_links(view, &input.policies).is_ok()
            && resolve_role_links(view, &input.roles).is_ok()
    };
    primary::wait_for_acl_replication(api, has_links).await;
    let view = api.services.reader.load_full();
    let token = AclToken {
        name: input.name,
        description: input.description,
        policies: resolve_policy_links(&view, &input.policies)?,
        roles: resolve_role_links(&view, &input.roles)?,
        identities: input.identities,
        ..token
    };
    drop(view);
    store_linked_builtin_policy(api, &token.policies).await?;
    let accessor = token.accessor.clone();
    api.propose_unconditional(call, Command::AclTokenSet(Box::new(token))).await?;
    stored_token_response(api, call, &accessor, SecretVisibility::Visible)
}

/// Validates a new name for `token`. The current name may exceed the limit, because clients send it
/// back with every update.
fn validate_token_name(name: &str, token: &AclToken) -> Result<(), ApiError> {
    if name == token.name {
        return Ok(());
    }
    validate_string("Name", name, TOKEN_NAME_BYTES_MAX)
        .map_err(|error| ApiError::Invalid(format!("Invalid Token: {error}")))
}

/// Rejects service identities and templated policies that list datacenters. Used for local tokens,
/// which are valid in only one datacenter.
fn reject_datacenter_scoped_identities(identities: &AclIdentities) -> Result<(), ApiError> {
    let services = identities.services.iter();
    let services = services.map(|item| ("Service identity", &item.service, &item.datacenters));
    let templated = identities.templated.iter();
    let templated = templated.map(|item| ("Templated policy", &item.template, &item.datacenters));
    match services.chain(templated).find(|(.., datacenters)| !datacenters.is_empty()) {
        None => Ok(()),
        Some((kind, name, _)) => Err(ApiError::Refused(format!(
            "{kind} {name:?} cannot specify a list of datacenters on a local token"
        ))),
    }
}

pub(super) fn stored_token_response(
    api: &Api,
    call: &ApiCall,
    accessor: &UuidText,
    visibility: SecretVisibility,
) -> Result<Response, ApiError> {
    let view: Arc<View> = api.services.reader.load_full();
    let token = view.acl_token(accessor).ok_or(TokenError::Unknown)?;
    json(call.pretty, &TokenJson::new(&view, &token, visibility))
}

/// The error for `/v1/acl/bootstrap` in a secondary datacenter. Allowing it there would give the
/// first caller a management token without the operator's knowledge.
const BOOTSTRAP_IN_PRIMARY: &str = "Permission denied: create the first token in the primary datacenter, whose tokens are valid here";

const MISSING_ID: &str = "Bad request: Missing token ID";
