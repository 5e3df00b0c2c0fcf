//! `/v1/acl/login`, `/v1/acl/logout`: a token for who another system knows, and its end.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use axum::body::Body;
use axum::http::Method;
use axum::response::Response;
use bytes::Bytes;
use lictor_base::model::limits::{BEARER_BYTES_MAX, LOGIN_META_BYTES_MAX};
use lictor_base::model::principal::TokenSecret;
use lictor_base::model::time::Now;
use lictor_state::acl::TokenError;
use lictor_state::acl::auth_method::AuthMethod;
use lictor_state::acl::stored::{AclIdentities, AclToken, SecretHash};
use lictor_state::catalog::command::{AclDelete, AclLogin};
use lictor_state::catalog::{Command, View};
use lictor_state::cluster::ReadConsistency;

use crate::Api;
use crate::answer::json;
use crate::endpoint::acl::binding_rule::bind;
use crate::endpoint::acl::check_enabled;
use crate::endpoint::acl::links::new_id;
use crate::endpoint::acl::token::show_stored;
use crate::fault::Fault;
use crate::json::acl::Secrecy;
use crate::json::acl::login::read_login;
use crate::login::{LoginFault, Verifier};
use crate::read::blocking::freshen;
use crate::relay::send_on;
use crate::request::call::{Call, Freshness};

/// The verifiers of auth methods that somebody logged in by: they keep the keys of other systems.
#[derive(Default)]
pub(crate) struct Verifiers(RwLock<BTreeMap<String, KeptVerifier>>);

/// A verifier, and the auth method that it was made for.
type KeptVerifier = (Arc<AuthMethod>, Arc<Verifier>);

impl Verifiers {
    fn of(&self, view: &View, method: &Arc<AuthMethod>) -> Result<Arc<Verifier>, LoginFault> {
        let name = method.folded_name();
        let kept = self.0.read().unwrap_or_else(PoisonError::into_inner).get(&name).cloned();
        let asks_alike =
            |one: &AuthMethod| (&one.kind, &one.config) == (&method.kind, &method.config);
        if let Some((_, verifier)) = kept.filter(|(made_for, _)| asks_alike(made_for)) {
            return Ok(verifier);
        }
        let verifier = Arc::new(Verifier::new(&method.kind, &method.config)?);
        let mut all = self.0.write().unwrap_or_else(PoisonError::into_inner);
        all.retain(|name, _| view.auth_method(name).is_some());
        all.insert(name, (Arc::clone(method), Arc::clone(&verifier)));
        Ok(verifier)
    }
}

/// The View that a login is decided by.
async fn fresh_view(api: &Api) -> Result<Arc<View>, Fault> {
    freshen(api, Freshness::Is(ReadConsistency::Lease)).await?;
    Ok(api.services.reader.load_full())
}

pub(super) async fn log_in(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    check_enabled(&api)?;
    call.check_datacenter(&api.options)?;
    let stated = read_login(body).await.map_err(|fault| match fault {
        Fault::Decode(text) => {
            Fault::Invalid(format!("Bad request: Failed to decode request body: {text}"))
        }
        other => other,
    })?;
    if BEARER_BYTES_MAX < stated.bearer.len() {
        let text = format!("the bearer token has more than {BEARER_BYTES_MAX} bytes");
        return Err(Fault::TooLarge(text));
    }
    let view = fresh_view(&api).await?;
    let method = view.auth_method(&stated.method).cloned().ok_or(TokenError::Unknown)?;
    let refused = |fault: LoginFault| match fault {
        // What is wrong there is the operator's matter.
        LoginFault::Unreachable(why) | LoginFault::Settings(why) => {
            tracing::warn!("nobody can log in by the auth method `{}`: {why}", method.name);
            let node = &api.options.node;
            let text = format!("the auth method cannot be asked now: the log of {node} says why");
            Fault::Refused(text)
        }
        LoginFault::Refused(why) => Fault::Refused(why),
    };
    let verifier = api.verifiers.of(&view, &method).map_err(refused)?;
    let now = api.services.program.now();
    let applicant = verifier.identify(&stated.bearer, now).await.map_err(refused)?;
    // The other system may have taken its time.
    let view = fresh_view(&api).await?;
    let name = method.folded_name();
    let rules = view.binding_rules().filter(|rule| rule.method.to_lowercase() == name);
    let datacenter = api.options.datacenter.as_str();
    let bound = bind(&verifier, &method.kind, rules.map(|rule| &**rule), &applicant, datacenter)?;
    let roles = bound.roles.iter().filter_map(|name| view.acl_role_by_name(name));
    let mut roles: Vec<_> = roles.map(|role| role.id.clone()).collect();
    roles.sort_unstable();
    roles.dedup();
    if bound.services.is_empty() && bound.nodes.is_empty() && roles.is_empty() {
        return Err(Fault::Denied);
    }
    let token = AclToken {
        description: description(&stated.meta)?,
        roles,
        identities: AclIdentities {
            services: bound.services,
            nodes: bound.nodes,
            templated: Vec::new(),
        },
        // Only the primary datacenter can issue global tokens.
        is_local: method.locality != "global" || api.options.primary_datacenter.is_some(),
        created: now,
        expires: (method.token_life != 0).then_some(Now(now.0.saturating_add(method.token_life))),
        method: Some(method.name.clone()),
        ..AclToken::new(new_id()?, TokenSecret::new(new_id()?.as_str()))
    };
    let accessor = token.accessor.clone();
    let login = AclLogin { token, method: method.modify_revision };
    api.change(&call, Command::AclLogin(Box::new(login))).await?;
    show_stored(&api, &call, &accessor, Secrecy::Shown)
}

/// What a token says of itself: that it is of a login, and what the client remarks.
fn description(meta: &BTreeMap<String, String>) -> Result<String, Fault> {
    let remarks =
        if meta.is_empty() { String::new() } else { format!(": {}", serde_json::json!(meta)) };
    if LOGIN_META_BYTES_MAX < remarks.len() {
        let text = format!("`Meta` has more than {LOGIN_META_BYTES_MAX} bytes");
        return Err(Fault::TooLarge(text));
    }
    Ok(format!("token created via login{remarks}"))
}

/// Deletes the caller's token, if he got it by logging in.
pub(super) async fn log_out(api: Api, call: Call) -> Result<Response, Fault> {
    check_enabled(&api)?;
    call.check_datacenter(&api.options)?;
    let view = api.services.reader.load_full();
    let secret = call.own_secret().map(SecretHash::from_secret);
    let token = secret.and_then(|secret| view.acl_token_by_secret(secret));
    if let Some(primary) = &api.options.primary_datacenter
        && token.is_none()
        && secret.is_some()
        && !call.is_from_abroad()
    {
        return send_on(&api, &call, primary.folded(), Method::POST, Bytes::new()).await;
    }
    let token = token.ok_or(TokenError::Unknown)?;
    if token.method.is_none() {
        return Err(Fault::Denied);
    }
    let delete = AclDelete { id: token.accessor.clone() };
    api.change(&call, Command::AclTokenDelete(delete)).await?;
    json(call.pretty, &true)
}
