//! `/v1/acl/auth-method…`: other systems that say who somebody is.

use std::sync::Arc;

use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::Response;
use lictor_base::model::limits::{TOKEN_TTL_MAX, TOKEN_TTL_MIN};
use lictor_base::model::number::Revision;
use lictor_base::model::time::GoDuration;
use lictor_state::acl::auth_method::AuthMethod;
use lictor_state::catalog::command::AuthMethodDelete;
use lictor_state::catalog::{Command, Rejection};

use crate::Api;
use crate::answer::{json, not_found};
use crate::endpoint::acl::links::check_name;
use crate::endpoint::acl::token::secrecy;
use crate::endpoint::acl::{permit_write, read_acl};
use crate::fault::Fault;
use crate::json::acl::Secrecy;
use crate::json::acl::login::{AuthMethodJson, StatedAuthMethod, read_auth_method};
use crate::login::{LoginFault, Verifier};
use crate::request::call::Call;

pub(super) async fn list(api: Api, call: Call) -> Result<Response, Fault> {
    let (view, index) = read_acl(&api, &call).await?;
    let shown: Vec<_> = view.auth_methods().map(|method| AuthMethodJson::of_list(method)).collect();
    index.answer(&call, &shown)
}

pub(super) async fn one(api: Api, call: Call) -> Result<Response, Fault> {
    let (view, index) = read_acl(&api, &call).await?;
    match view.auth_method(&call.named(MISSING)?) {
        Some(method) => index.answer(&call, &AuthMethodJson::new(method, secrecy(&call))),
        None => Ok(not_found(HeaderMap::new())),
    }
}

pub(super) async fn create(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    store(&api, &call, read_auth_method(body).await?).await
}

pub(super) async fn put(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    let name = call.rest()?;
    let mut stated = read_auth_method(body).await?;
    if stated.name.is_empty() {
        stated.name.clone_from(&name);
    }
    if !name.is_empty() && stated.name != name {
        let text = "Bad request: AuthMethod Name in URL and payload do not match";
        return Err(Fault::Invalid(text.to_owned()));
    }
    store(&api, &call, stated).await
}

pub(super) async fn delete(api: Api, call: Call) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    let name = call.named(MISSING)?;
    api.change(&call, Command::AuthMethodDelete(AuthMethodDelete { name })).await?;
    json(call.pretty, &true)
}

/// Stores an auth method, if the other system can be asked as it says.
async fn store(api: &Api, call: &Call, stated: StatedAuthMethod) -> Result<Response, Fault> {
    let StatedAuthMethod { name, display_name, description, token_ttl, locality, config, .. } =
        stated;
    check_name("Auth Method", &name)?;
    let before = api.services.reader.load().auth_method(&name).cloned();
    let kind = match before {
        Some(before) if stated.kind.is_empty() => before.kind.clone(),
        Some(before) if before.kind != stated.kind => {
            let text = "the Type field of an Auth Method is immutable";
            return Err(Fault::Refused(text.to_owned()));
        }
        _ => stated.kind,
    };
    let wrong = |why: &str| Fault::Refused(format!("Invalid Auth Method: {why}"));
    let unfit = |fault: LoginFault| wrong(&fault.to_string());
    let verifier = Verifier::new(&kind, &config).map_err(unfit)?;
    if !["", "local", "global"].contains(&locality.as_str()) {
        return Err(wrong("TokenLocality should be one of 'local' or 'global'"));
    }
    let ttl = GoDuration(token_ttl);
    if !token_ttl.is_zero() && token_ttl < TOKEN_TTL_MIN {
        let least = GoDuration(TOKEN_TTL_MIN);
        return Err(Fault::Refused(format!("MaxTokenTTL {ttl} cannot be less than {least}")));
    }
    if TOKEN_TTL_MAX < token_ttl {
        let most = GoDuration(TOKEN_TTL_MAX);
        return Err(Fault::Refused(format!("MaxTokenTTL {ttl} cannot be more than {most}")));
    }
    verifier.check(api.services.program.now()).await.map_err(unfit)?;
    let method = AuthMethod {
        name: name.clone(),
        kind,
        display_name,
        description,
        token_life: u64::try_from(token_ttl.as_millis()).unwrap_or(u64::MAX),
        locality,
        config,
        create_revision: Revision(0),
        modify_revision: Revision(0),
    };
    api.change(call, Command::AuthMethodSet(Box::new(method))).await?;
    let view = api.services.reader.load_full();
    let stored: Option<&Arc<AuthMethod>> = view.auth_method(&name);
    let stored = stored.ok_or(Fault::Reject(Rejection::AuthMethodUnknown(name)))?;
    json(call.pretty, &AuthMethodJson::new(stored, Secrecy::Shown))
}

const MISSING: &str = "Bad request: Missing auth method name";
