//! Handles the legacy token API (before Consul 1.4): `/v1/acl/create`, `update`, `clone`,
//! `destroy`, `info` and `list`.
//!
//! Legacy tokens are identified by their secret and contain their own rules.

use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::http::Method;
use axum::response::Response;
use lictor_base::model::principal::TokenSecret;
use lictor_config::{parse_legacy_acl_rules, translate_acl_rules};
use lictor_state::acl::TokenError;
use lictor_state::acl::stored::{AclToken, LegacyRules, SecretHash};
use lictor_state::catalog::Command;
use lictor_state::catalog::command::AclDelete;
use lictor_state::catalog::reply::Topic;
use serde::Serialize;
use tokio::time::Instant;

use crate::Api;
use crate::endpoint::acl::links::{generate_uuid, parse_acl_id};
use crate::endpoint::acl::token::{reject_machine_token, should_forward_token_read};
use crate::endpoint::acl::{
    authorize_and_read_acls, primary, require_acl_write, require_acls_enabled,
};
use crate::error::ApiError;
use crate::json::acl::LegacyTokenJson;
use crate::json::acl::input::{LegacyTokenInput, read_legacy_token};
use crate::read::blocking::read_view;
use crate::relay::forward_to_primary;
use crate::request::body::read_json_body_bytes;
use crate::request::call::ApiCall;
use crate::response::{json, plain_text_response};
use crate::telemetry::record_elapsed_ms;

#[derive(Serialize)]
struct LegacyTokenIdJson<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
}

pub(super) async fn list_legacy_tokens(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    // Listing requires `acl:write` because the response contains secrets.
    require_acl_write(&api, &call)?;
    let (view, index) = authorize_and_read_acls(&api, &call).await?;
    let tokens = view.acl_tokens();
    let items: Vec<_> = tokens.iter().filter_map(|token| LegacyTokenJson::new(token)).collect();
    index.json_response(&call, &items)
}

/// Returns the token whose secret is in the path. Knowing the secret is sufficient authorization.
pub(super) async fn get_legacy_token(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    require_acls_enabled(&api)?;
    let secret = call.required_path_suffix(MISSING_ID)?;
    let options = call.parse_read_options(&api.options)?;
    if primary::is_missing_in_secondary_datacenter(&api, |view| {
        view.acl_token_by_secret(SecretHash::from_secret(&secret)).is_some()
    })
    .await
    {
        return forward_to_primary(&api, &call, Method::GET, Bytes::new()).await;
    }
    let (view, index) =
        read_view(&api, options, vec![Topic::Acl], |view| view.table_revisions().acl).await?;
    let token = view.acl_token_by_secret(SecretHash::from_secret(&secret));
    let items: Vec<_> = token.iter().filter_map(|token| LegacyTokenJson::new(token)).collect();
    index.json_response(&call, &items)
}

pub(super) async fn create_legacy_token(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    let body = read_json_body_bytes(body).await?;
    let input = read_legacy_token(body.clone().into()).await?;
    store_legacy_token(&api, &call, input, body).await
}

pub(super) async fn update_legacy_token(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    let body = read_json_body_bytes(body).await?;
    let input = read_legacy_token(body.clone().into()).await?;
    if input.id.is_empty() {
        return Err(ApiError::invalid("ACL ID must be set"));
    }
    store_legacy_token(&api, &call, input, body).await
}

pub(super) async fn clone_legacy_token(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    if is_secret_owned_by_primary_dc(&api, &call.required_path_suffix(MISSING_ID)?).await {
        return forward_to_primary(&api, &call, Method::PUT, Bytes::new()).await;
    }
    let existing = find_token_by_secret(&api, &call)?.ok_or(TokenError::Unknown)?;
    let token = AclToken {
        accessor: generate_uuid(),
        secret: TokenSecret::new(generate_uuid().as_str()),
        ..AclToken::clone(&existing)
    };
    store_token_and_respond(&api, &call, token).await
}

pub(super) async fn destroy_legacy_token(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    if is_secret_owned_by_primary_dc(&api, &call.required_path_suffix(MISSING_ID)?).await {
        return primary::delete_token_copy_and_forward(
            &api,
            &call,
            Method::PUT,
            find_token_by_secret(&api, &call)?,
        )
        .await;
    }
    if let Some(token) = find_token_by_secret(&api, &call)? {
        if token.is_anonymous() {
            return Err(ApiError::refused("Delete operation not permitted on the anonymous token"));
        }
        reject_machine_token(&api, &token.accessor)?;
        let id = token.accessor.clone();
        propose_legacy_write(&api, &call, Command::AclTokenDelete(AclDelete { id })).await?;
    }
    json(call.pretty, &true)
}

/// Returns a legacy token's rules, translated to the current syntax.
pub(super) async fn translate_token_rules(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let accessor = call.required_path_suffix("Bad request: Missing token ID")?;
    if should_forward_token_read(&api, &call).await? {
        return forward_to_primary(&api, &call, Method::GET, Bytes::new()).await;
    }
    let (view, _) = authorize_and_read_acls(&api, &call).await?;
    let token = view.acl_token(&parse_acl_id("token", &accessor)?).ok_or(TokenError::Unknown)?;
    let legacy = token
        .legacy
        .as_ref()
        .ok_or_else(|| ApiError::refused("The specified token does not have any rules set"))?;
    let rules = translate_acl_rules(&legacy.text).map_err(ApiError::Refused)?;
    Ok(plain_text_response(axum::http::StatusCode::OK, &rules))
}

fn find_token_by_secret(api: &Api, call: &ApiCall) -> Result<Option<Arc<AclToken>>, ApiError> {
    let secret = call.required_path_suffix(MISSING_ID)?;
    Ok(api.services.reader.load().acl_token_by_secret(SecretHash::from_secret(&secret)))
}

async fn is_secret_owned_by_primary_dc(api: &Api, secret: &str) -> bool {
    primary::is_token_owned_by_primary_dc(api, |view| {
        view.acl_token_by_secret(SecretHash::from_secret(secret))
    })
    .await
}

/// Creates or updates a legacy token. `body` is the unparsed JSON of `input`, which is forwarded
/// instead if the primary datacenter must handle the token.
async fn store_legacy_token(
    api: &Api,
    call: &ApiCall,
    input: LegacyTokenInput,
    body: Bytes,
) -> Result<Response, ApiError> {
    if is_secret_owned_by_primary_dc(api, &input.id).await {
        return forward_to_primary(api, call, Method::PUT, body).await;
    }
    let LegacyTokenInput { id, name, kind, rules: text } = input;
    let is_management = match kind.as_str() {
        "" | "client" => false,
        "management" => true,
        _ => return Err(ApiError::refused("Invalid ACL Type")),
    };
    let rules = parse_legacy_acl_rules(&text)
        .map_err(|error| ApiError::Refused(format!("ACL rule compilation failed: {error}")))?;
    let existing = api.services.reader.load().acl_token_by_secret(SecretHash::from_secret(&id));
    let token = match existing {
        Some(existing) => AclToken::clone(&existing),
        None => {
            let secret = if id.is_empty() { generate_uuid().to_string() } else { id };
            let token = AclToken::new(generate_uuid(), TokenSecret::new(&secret));
            AclToken { created: api.services.backend.now(), ..token }
        }
    };
    let legacy = Some(LegacyRules { is_management, text, rules });
    store_token_and_respond(api, call, AclToken { description: name, legacy, ..token }).await
}

async fn store_token_and_respond(
    api: &Api,
    call: &ApiCall,
    token: AclToken,
) -> Result<Response, ApiError> {
    let secret = token.secret.clone();
    propose_legacy_write(api, call, Command::AclTokenSet(Box::new(token))).await?;
    json(call.pretty, &LegacyTokenIdJson { id: secret.as_str() })
}

/// Proposes a write of the legacy API, and records its duration whether or not it succeeds.
async fn propose_legacy_write(api: &Api, call: &ApiCall, command: Command) -> Result<(), ApiError> {
    let started = Instant::now();
    let result = api.propose_unconditional(call, command).await;
    record_elapsed_ms("consul.acl.apply", started);
    result
}

const MISSING_ID: &str = "Missing ACL";
