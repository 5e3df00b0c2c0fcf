//! `/v1/acl/token…`, `/v1/acl/bootstrap`: secrets, and what they allow.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::Method;
use axum::response::Response;
use bytes::Bytes;
use lictor_base::model::limits::{TOKEN_TTL_MAX, TOKEN_TTL_MIN};
use lictor_base::model::number::Revision;
use lictor_base::model::principal::TokenSecret;
use lictor_base::model::time::{GoDuration, Now};
use lictor_base::model::uuid_text::UuidText;
use lictor_state::acl::TokenError;
use lictor_state::acl::stored::{ANONYMOUS_SECRET, AclIdentities, AclToken, SecretHash};
use lictor_state::catalog::command::{AclBootstrap, AclDelete};
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Command, Rejection, View};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::Api;
use crate::answer::json;
use crate::endpoint::acl::links::{
    check_identities, check_same_id, new_id, parse_id, policies, roles,
};
use crate::endpoint::acl::{check_enabled, permit_read, permit_write, primary, read_acl};
use crate::fault::Fault;
use crate::json::acl::stated::{StatedToken, read_bootstrap, read_token};
use crate::json::acl::{Secrecy, TokenJson};
use crate::read::blocking::read;
use crate::relay::{send_on, send_to_primary};
use crate::request::body::read_json;
use crate::request::call::Call;

/// Newer clients may choose the secret of the first token.
pub(super) async fn bootstrap(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    check_enabled(&api)?;
    let secret = read_bootstrap(body).await?;
    call.check_datacenter(&api.options)?;
    let last = api.services.reader.load().tables().acl_bootstrapped;
    if last == Revision(0) && api.options.primary_datacenter.is_some() {
        return Err(Fault::Forbidden(BOOTSTRAP_THERE));
    }
    if last != Revision(0) && api.services.tokens.bootstrap_reset_revision() != Some(last) {
        return Err(Fault::Reject(Rejection::AclBootstrapped(last)));
    }
    let token = AclToken {
        description: "Bootstrap Token (Global Management)".to_owned(),
        created: api.services.program.now(),
        ..AclToken::new(new_id()?, new_secret(&secret)?).with_global_management()
    };
    let accessor = token.accessor.clone();
    let command = AclBootstrap { token, after: last };
    api.change(&call, Command::AclBootstrap(Box::new(command))).await?;
    show_stored(&api, &call, &accessor, Secrecy::Bootstrap)
}

pub(super) async fn list(api: Api, call: Call) -> Result<Response, Fault> {
    let (view, index) = read_acl(&api, &call).await?;
    let has = |ids: &[UuidText], wanted: &str| ids.iter().any(|id| id.eq_str(wanted));
    let (policy, role) = (call.params.stated("policy"), call.params.stated("role"));
    let service = call.params.stated("servicename");
    let is_of =
        |token: &AclToken, service| token.identities.services.iter().any(|i| i.service == service);
    let method = call.params.stated("authmethod").filter(|method| !method.is_empty());
    let mut tokens = view.acl_tokens();
    tokens.retain(|token| {
        policy.is_none_or(|policy| has(&token.policies, policy))
            && role.is_none_or(|role| has(&token.roles, role))
            && service.is_none_or(|service| is_of(token, service))
            && method.is_none_or(|method| is_by(token, method))
    });
    let secrecy = secrecy(&call);
    let shown: Vec<_> = tokens.iter().map(|token| TokenJson::new(&view, token, secrecy)).collect();
    index.answer(&call, &shown)
}

/// Whether the owner of a token logged in by an auth method.
fn is_by(token: &AclToken, method: &str) -> bool {
    let name = method.to_lowercase();
    token.method.as_ref().is_some_and(|method| method.to_lowercase() == name)
}

/// The token that the caller shows.
pub(super) async fn own(api: Api, call: Call) -> Result<Response, Fault> {
    check_enabled(&api)?;
    let options = call.read_options(&api.options)?;
    let (view, index) = read(&api, options, vec![Topic::Acl], |view| view.tables().acl).await?;
    let secret = api.services.tokens.secret_for(&call.principal);
    let secret =
        secret.filter(|secret| secret.as_str() != ANONYMOUS_SECRET || call.own_secret().is_some());
    let token = secret
        .and_then(|secret| view.acl_token_by_secret(SecretHash::from_secret(secret.as_str())));
    if let Some(primary) = &api.options.primary_datacenter
        && token.is_none()
        && call.own_secret().is_some()
        && !call.is_from_abroad()
    {
        return send_on(&api, &call, primary.folded(), Method::GET, Bytes::new()).await;
    }
    // Who shows none learns which token the agent uses for him, but not its secret.
    let secrecy = if call.own_secret().is_some() { Secrecy::Shown } else { Secrecy::Hidden };
    let token = token.ok_or(TokenError::Unknown)?;
    index.answer(&call, &TokenJson::new(&view, &token, secrecy))
}

pub(super) async fn one(api: Api, call: Call) -> Result<Response, Fault> {
    if is_stored_elsewhere(&api, &call).await? {
        return send_to_primary(&api, &call, Method::GET, Bytes::new()).await;
    }
    let (view, index) = read_acl(&api, &call).await?;
    let accessor = call.named(MISSING)?;
    let token = view.acl_token(&parse_id("token", &accessor)?).ok_or(TokenError::Unknown)?;
    index.answer(&call, &TokenJson::new(&view, &token, secrecy(&call)))
}

/// Whether a read of the token whose accessor is in the path has to go to the primary datacenter.
pub(super) async fn is_stored_elsewhere(api: &Api, call: &Call) -> Result<bool, Fault> {
    if !primary::is_secondary(api) {
        return Ok(false);
    }
    permit_read(api, call)?;
    call.check_datacenter(&api.options)?;
    let accessor = parse_id("token", &call.named(MISSING)?)?;
    Ok(primary::is_missing(api, |view| view.acl_token(&accessor).is_some()).await)
}

/// Who may change tokens may use them all.
pub(super) fn secrecy(call: &Call) -> Secrecy {
    if call.acl.can_write_acl() { Secrecy::Shown } else { Secrecy::Hidden }
}

pub(super) async fn create(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    let body = read_json(body).await?;
    let stated = read_token(body.clone().into()).await?;
    if !stated.is_local && primary::is_secondary(&api) {
        return send_to_primary(&api, &call, Method::PUT, body).await;
    }
    if !stated.method.is_empty() {
        let text = "AuthMethod field is disallowed outside of Login";
        return Err(Fault::Refused(text.to_owned()));
    }
    let token = new_token(&api, &stated)?;
    store(&api, &call, token, stated).await
}

/// Changes a token, or makes another one like it (`/clone`).
pub(super) async fn put(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    let path = call.rest()?;
    if path.is_empty() {
        return create(api, call, body).await;
    }
    let (accessor, is_clone) = match path.strip_suffix("/clone") {
        Some(accessor) => (accessor, true),
        None => (path.as_str(), false),
    };
    let accessor = parse_id("token", accessor)?;
    if primary::owns_token(&api, |view| view.acl_token(&accessor)).await {
        return send_to_primary(&api, &call, Method::PUT, read_json(body).await?).await;
    }
    let stated = read_token(body).await?;
    let unknown = || Fault::Refused(format!("Cannot find token {:?}", accessor.as_str()));
    let before = api.services.reader.load().acl_token(&accessor).ok_or_else(unknown)?;
    if is_clone && before.method.is_some() {
        let text = "Cannot clone a token created from an auth method";
        return Err(Fault::Refused(text.to_owned()));
    }
    if !stated.method.is_empty() && !is_by(&before, &stated.method) {
        return Err(Fault::Refused(format!("Cannot change AuthMethod of {accessor}")));
    }
    if is_clone {
        return clone(&api, &call, &before, stated).await;
    }
    check_same_id("Token Accessor", &stated.accessor, &accessor)?;
    // Clients that may not see a secret send back what stands in its place.
    if !["", "<hidden>", before.secret.as_str()].contains(&stated.secret.as_str()) {
        return Err(Fault::Refused("Changing a tokens SecretID is not permitted".to_owned()));
    }
    if states_other_expiry(&stated, &before)? {
        return Err(Fault::Refused(format!("Cannot change expiration time of {accessor}")));
    }
    if stated.is_local != before.is_local {
        return Err(Fault::Refused(format!("cannot toggle local mode of {accessor}")));
    }
    store(&api, &call, AclToken::clone(&before), stated).await
}

pub(super) async fn delete(api: Api, call: Call) -> Result<Response, Fault> {
    permit_write(&api, &call)?;
    let id = parse_id("token", &call.named(MISSING)?)?;
    if AclToken::anonymous().accessor == id {
        let text = "Delete operation not permitted on the anonymous token";
        return Err(Fault::Refused(text.to_owned()));
    }
    if primary::owns_token(&api, |view| view.acl_token(&id)).await {
        let copy = api.services.reader.load().acl_token(&id);
        return primary::delete_token(&api, &call, Method::DELETE, copy).await;
    }
    api.change(&call, Command::AclTokenDelete(AclDelete { id })).await?;
    json(call.pretty, &true)
}

async fn clone(
    api: &Api,
    call: &Call,
    before: &Arc<AclToken>,
    stated: StatedToken,
) -> Result<Response, Fault> {
    let description =
        if stated.description.is_empty() { before.description.clone() } else { stated.description };
    let token = AclToken {
        accessor: new_id()?,
        secret: TokenSecret::new(new_id()?.as_str()),
        description,
        is_local: before.is_local || primary::is_secondary(api),
        created: api.services.program.now(),
        ..AclToken::clone(before)
    };
    let accessor = token.accessor.clone();
    api.change(call, Command::AclTokenSet(Box::new(token))).await?;
    show_stored(api, call, &accessor, Secrecy::Shown)
}

/// A token with the ids and the time that a client asks for.
fn new_token(api: &Api, stated: &StatedToken) -> Result<AclToken, Fault> {
    let view = api.services.reader.load();
    let taken = |what: &str| Fault::Refused(format!("Invalid Token: {what} is already in use"));
    let accessor = match stated.accessor.as_str() {
        "" => new_id()?,
        accessor => UuidText::new(accessor).map_err(|fault| {
            let lookup = "Failed acl token lookup by accessor: failed acl token lookup";
            Fault::Refused(format!("{lookup}: index error: {fault}"))
        })?,
    };
    if view.acl_token(&accessor).is_some() {
        return Err(taken("AccessorID"));
    }
    let secret = new_secret(&stated.secret)?;
    if view.acl_token_by_secret(SecretHash::from_secret(secret.as_str())).is_some() {
        return Err(taken("SecretID"));
    }
    let now = api.services.program.now();
    Ok(AclToken {
        is_local: stated.is_local,
        created: now,
        expires: expiry(now, stated)?,
        ..AclToken::new(accessor, secret)
    })
}

/// The secret that a client asks for, or a new one.
fn new_secret(stated: &str) -> Result<TokenSecret, Fault> {
    match stated {
        "" => Ok(TokenSecret::new(new_id()?.as_str())),
        // Its letters count as they are written.
        secret if UuidText::new(secret).is_ok() => Ok(TokenSecret::new(secret)),
        _ => Err(Fault::Refused("Invalid Token: SecretID is not a valid UUID".to_owned())),
    }
}

/// Whether a client wants a token to expire at another time than it does. One that sends back what it read does not.
fn states_other_expiry(stated: &StatedToken, before: &AclToken) -> Result<bool, Fault> {
    let moment = (!stated.expires.is_empty()).then(|| read_moment(&stated.expires)).transpose()?;
    Ok(!stated.ttl.is_zero() || moment.is_some_and(|moment| Some(moment) != before.expires))
}

/// A moment in RFC 3339.
fn read_moment(text: &str) -> Result<Now, Fault> {
    let invalid = |_| Fault::Refused("Invalid Token: ExpirationTime is no time".to_owned());
    let moment = OffsetDateTime::parse(text, &Rfc3339).map_err(invalid)?;
    Ok(Now(u64::try_from(moment.unix_timestamp_nanos() / 1_000_000).unwrap_or(0)))
}

/// From when on a new token opens nothing.
fn expiry(now: Now, stated: &StatedToken) -> Result<Option<Now>, Fault> {
    let ttl = if stated.expires.is_empty() {
        stated.ttl
    } else {
        read_moment(&stated.expires)?.since(now)
    };
    if ttl.is_zero() && stated.expires.is_empty() {
        return Ok(None);
    }
    let refuse = |word: &str, limit: Duration| {
        let (limit, ttl) = (GoDuration(limit), GoDuration(ttl));
        let text =
            format!("ExpirationTime cannot be {word} than {limit} in the future (was {ttl})");
        Err(Fault::Refused(text))
    };
    if ttl < TOKEN_TTL_MIN {
        return refuse("less", TOKEN_TTL_MIN);
    }
    if TOKEN_TTL_MAX < ttl {
        return refuse("more", TOKEN_TTL_MAX);
    }
    Ok(Some(now.after(ttl)))
}

/// Stores a token with what a client states of it, and shows it as it was stored.
async fn store(
    api: &Api,
    call: &Call,
    token: AclToken,
    stated: StatedToken,
) -> Result<Response, Fault> {
    check_identities(&stated.identities, "token")?;
    if token.is_local {
        refuse_datacenters(&stated.identities)?;
    }
    let has_links = |view: &View| {
        policies(view, &stated.policies).is_ok() && roles(view, &stated.roles).is_ok()
    };
    primary::await_replication(api, has_links).await;
    let view = api.services.reader.load_full();
    let token = AclToken {
        description: stated.description,
        policies: policies(&view, &stated.policies)?,
        roles: roles(&view, &stated.roles)?,
        identities: stated.identities,
        ..token
    };
    drop(view);
    let accessor = token.accessor.clone();
    api.change(call, Command::AclTokenSet(Box::new(token))).await?;
    show_stored(api, call, &accessor, Secrecy::Shown)
}

/// Refuses a list of datacenters for a token that is of one.
fn refuse_datacenters(identities: &AclIdentities) -> Result<(), Fault> {
    let services = identities.services.iter();
    let services = services.map(|one| ("Service identity", &one.service, &one.datacenters));
    let templated = identities.templated.iter();
    let templated = templated.map(|one| ("Templated policy", &one.template, &one.datacenters));
    match services.chain(templated).find(|(.., datacenters)| !datacenters.is_empty()) {
        None => Ok(()),
        Some((kind, name, _)) => Err(Fault::Refused(format!(
            "{kind} {name:?} cannot specify a list of datacenters on a local token"
        ))),
    }
}

pub(super) fn show_stored(
    api: &Api,
    call: &Call,
    accessor: &UuidText,
    secrecy: Secrecy,
) -> Result<Response, Fault> {
    let view: Arc<View> = api.services.reader.load_full();
    let token = view.acl_token(accessor).ok_or(TokenError::Unknown)?;
    json(call.pretty, &TokenJson::new(&view, &token, secrecy))
}

/// Whoever came first would get a token here that the operator knows nothing of.
const BOOTSTRAP_THERE: &str =
    "Permission denied: create the first token in the primary datacenter, whose tokens count here";

const MISSING: &str = "Bad request: Missing token ID";
