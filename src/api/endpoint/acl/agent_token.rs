//! `/v1/agent/token/…`: the tokens that this agent uses itself.

use axum::body::Body;
use axum::response::Response;
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_state::acl::AgentTokenKind;

use crate::Api;
use crate::answer::empty;
use crate::endpoint::acl::check_enabled;
use crate::fault::Fault;
use crate::json::object::{Object, parse};
use crate::request::body::read_json;
use crate::request::call::Call;
use crate::request::guard::Permission as _;

/// Has the agent use another token, or none.
pub(super) async fn put(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    check_enabled(&api)?;
    call.acl
        .can_write_agent(&api.options.node)
        .or_lack("agent:write", api.options.node.as_str())?;
    let body = read_json(body).await?;
    let value = parse(&body)
        .map_err(|fault| Fault::Invalid(format!("Bad request: Request decode failed: {fault}")))?;
    let secret = Object::root(&value, "api.AgentToken")?.text("Token")?;
    let secret = (!secret.is_empty()).then(|| TokenSecret::new(secret));
    let word = call.rest()?;
    let unknown = || Fault::NotFound(format!("Token {word:?} is unknown"));
    let token = AgentTokenKind::from_api_name(&word).ok_or_else(unknown)?;
    // What it grants is known before the agent uses it.
    if let Some(looked_up) = secret
        .as_ref()
        .and_then(|secret| api.services.tokens.fetch_token(&Principal::Token(secret.clone())))
    {
        let _ = looked_up.await;
    }
    api.services.tokens.set_agent_token(token, secret).map_err(Fault::Refused)?;
    Ok(empty())
}
