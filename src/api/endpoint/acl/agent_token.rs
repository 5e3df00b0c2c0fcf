//! Handles `/v1/agent/token/…`, which sets the tokens that this agent uses for its own requests.

use axum::body::Body;
use axum::response::Response;
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_state::acl::AgentTokenKind;

use crate::Api;
use crate::endpoint::acl::require_acls_enabled;
use crate::error::ApiError;
use crate::json::object::{JsonObject, parse_json};
use crate::request::body::read_json_body_bytes;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::response::empty_ok_response;

/// Sets the ACL token that the path names (e.g. `default` or `agent`), which this agent then uses.
/// An empty secret clears that token.
pub(super) async fn set_agent_token(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    require_acls_enabled(&api)?;
    call.acl
        .can_write_agent(&api.options.node)
        .or_deny("agent:write", api.options.node.as_str())?;
    let body = read_json_body_bytes(body).await?;
    let value = parse_json(&body).map_err(|error| {
        ApiError::Invalid(format!("Bad request: Request decode failed: {error}"))
    })?;
    let secret = JsonObject::from_value(&value, "api.AgentToken")?.get_str("Token")?;
    let secret = (!secret.is_empty()).then(|| TokenSecret::new(secret));
    let token_name = call.path_suffix()?;
    let unknown = || ApiError::NotFound(format!("Token {token_name:?} is unknown"));
    let token = AgentTokenKind::from_api_name(&token_name).ok_or_else(unknown)?;
    // If the new token must be looked up remotely, do that first, so that its permissions are
    // cached by the time the agent uses it.
    if let Some(lookup) = secret
        .as_ref()
        .and_then(|secret| api.services.tokens.fetch_token(&Principal::Token(secret.clone())))
    {
        let _ = lookup.await;
    }
    api.services.tokens.set_agent_token(token, secret).map_err(ApiError::Refused)?;
    Ok(empty_ok_response())
}
