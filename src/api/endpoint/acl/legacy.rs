//! Tokens as Consul had them before 1.4: `/v1/acl/create`, `update`, `clone`, `destroy`, `info` and `list`. They are named by
//! their secrets, and have rules of their own.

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

use crate::Api;
use crate::answer::{json, text};
use crate::endpoint::acl::links::{new_id, parse_id};
use crate::endpoint::acl::token::is_stored_elsewhere;
use crate::endpoint::acl::{check_enabled, permit_write, primary, read_acl};
use crate::fault::Fault;
use crate::json::acl::LegacyTokenJson;
use crate::json::acl::stated::{StatedLegacyToken, read_legacy};
use crate::read::blocking::read;
use crate::relay::send_to_primary;
use crate::request::body::read_json;
use crate::request::call::Call;

#[derive(Serialize)]
struct IdJson<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
}

pub(super) async fn list(api: Api, call: Call) -> Result<Response, Fault> {
    // The list has secrets.
    permit_write(&api, &call)?;
    let (view, index) = read_acl(&api, &call).await?;
    let tokens = view.acl_tokens();
    let shown: Vec<_> = tokens.iter().filter_map(|token| LegacyTokenJson::new(token)).collect();
    index.answer(&call, &shown)
}

/// A token, for who knows its secret.
pub(super) async fn info(api: Api, call: Call) -> Result<Response, Fault> {
    check_enabled(&api)?;
    let secret = call.named(MISSING)?;
    let options = call.read_options(&api.options)?;
    if primary::is_missing(&api, |view| {
        view.acl_token_by_secret(SecretHash::from_secret(&secret)).is_some()
    })
    .await
    {
        return send_to_primary(&api, &call, Method::GET, Bytes::new()).await;
    }
    let (view, index) = read(&api, options, vec![Topic::Acl], |view| view.tables().acl).await?;
    let token = view.acl_token_by_secret(SecretHash::from_secret(&secret));
    let shown: Vec<_> = token.iter().filter_map(|token| LegacyTokenJson::new(token)).collect();
    index.answer(&call, &shown)
}

pub(super) async fn create(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    let body = read_json(body).await?;
    let stated = read_legacy(body.clone().into()).await?;
    store(&api, &call, stated, body).await
}

pub(super) async fn update(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    let body = read_json(body).await?;
    let stated = read_legacy(body.clone().into()).await?;
    if stated.id.is_empty() {
        return Err(Fault::Invalid("ACL ID must be set".to_owned()));
    }
    store(&api, &call, stated, body).await
}

pub(super) async fn clone(api: Api, call: Call) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    if is_of_primary(&api, &call.named(MISSING)?).await {
        return send_to_primary(&api, &call, Method::PUT, Bytes::new()).await;
    }
    let before = find(&api, &call)?.ok_or(TokenError::Unknown)?;
    let token = AclToken {
        accessor: new_id()?,
        secret: TokenSecret::new(new_id()?.as_str()),
        ..AclToken::clone(&before)
    };
    answer_stored(&api, &call, token).await
}

pub(super) async fn destroy(api: Api, call: Call) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    if is_of_primary(&api, &call.named(MISSING)?).await {
        return primary::delete_token(&api, &call, Method::PUT, find(&api, &call)?).await;
    }
    if let Some(token) = find(&api, &call)? {
        if token.is_anonymous() {
            let text = "Delete operation not permitted on the anonymous token";
            return Err(Fault::Refused(text.to_owned()));
        }
        let id = token.accessor.clone();
        api.change(&call, Command::AclTokenDelete(AclDelete { id })).await?;
    }
    json(call.pretty, &true)
}

/// The rules of a token, in today's language.
pub(super) async fn translate(api: Api, call: Call) -> Result<Response, Fault> {
    let accessor = call.named("Bad request: Missing token ID")?;
    if is_stored_elsewhere(&api, &call).await? {
        return send_to_primary(&api, &call, Method::GET, Bytes::new()).await;
    }
    let (view, _) = read_acl(&api, &call).await?;
    let token = view.acl_token(&parse_id("token", &accessor)?).ok_or(TokenError::Unknown)?;
    let legacy = token.legacy.as_ref().ok_or_else(|| {
        Fault::Refused("The specified token does not have any rules set".to_owned())
    })?;
    let rules = translate_acl_rules(&legacy.text).map_err(Fault::Refused)?;
    Ok(text(axum::http::StatusCode::OK, &rules))
}

fn find(api: &Api, call: &Call) -> Result<Option<Arc<AclToken>>, Fault> {
    let secret = call.named(MISSING)?;
    Ok(api.services.reader.load().acl_token_by_secret(SecretHash::from_secret(&secret)))
}

async fn is_of_primary(api: &Api, secret: &str) -> bool {
    primary::owns_token(api, |view| view.acl_token_by_secret(SecretHash::from_secret(secret))).await
}

/// `body` is the request that `stated` was read from.
async fn store(
    api: &Api,
    call: &Call,
    stated: StatedLegacyToken,
    body: Bytes,
) -> Result<Response, Fault> {
    if is_of_primary(api, &stated.id).await {
        return send_to_primary(api, call, Method::PUT, body).await;
    }
    let StatedLegacyToken { id, name, kind, rules: text } = stated;
    let is_management = match kind.as_str() {
        "" | "client" => false,
        "management" => true,
        _ => return Err(Fault::Refused("Invalid ACL Type".to_owned())),
    };
    let rules = parse_legacy_acl_rules(&text)
        .map_err(|fault| Fault::Refused(format!("ACL rule compilation failed: {fault}")))?;
    let before = api.services.reader.load().acl_token_by_secret(SecretHash::from_secret(&id));
    let token = match before {
        Some(before) => AclToken::clone(&before),
        None => {
            let secret = if id.is_empty() { new_id()?.to_string() } else { id };
            let token = AclToken::new(new_id()?, TokenSecret::new(&secret));
            AclToken { created: api.services.program.now(), ..token }
        }
    };
    let legacy = Some(LegacyRules { is_management, text, rules });
    answer_stored(api, call, AclToken { description: name, legacy, ..token }).await
}

async fn answer_stored(api: &Api, call: &Call, token: AclToken) -> Result<Response, Fault> {
    let secret = token.secret.clone();
    api.change(call, Command::AclTokenSet(Box::new(token))).await?;
    json(call.pretty, &IdJson { id: secret.as_str() })
}

const MISSING: &str = "Missing ACL";
