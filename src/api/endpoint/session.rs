//! `/v1/session/*`: what clients hold locks by.

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::Response;
use lictor_base::model::name::NodeName;
use lictor_base::model::session::{Session, SessionId, SessionIdError};
use lictor_state::catalog::command::SessionDestroy;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Command, View};
use lictor_state::cluster::ReadConsistency;
use uuid::Uuid;

use crate::Api;
use crate::answer::{Index, json, json_with};
use crate::fault::Fault;
use crate::json::session::{CreatedJson, SessionJson, create as read_session};
use crate::meter::time_since;
use crate::read::blocking::read;
use crate::request::body::read_json;
use crate::request::call::{Call, Freshness, ReadOptions};
use crate::request::guard::permit;
use crate::router::{Routes, get, put};

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/session/create", put(create))
        .route("/v1/session/destroy/", put(destroy))
        .route("/v1/session/renew/", put(renew))
        .route("/v1/session/info/", get(info))
        .route("/v1/session/node/", get(node))
        .route("/v1/session/list", get(list))
}

async fn create(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    let body = read_json(body).await?;
    call.check_datacenter(&api.options)?;
    let id = SessionId::from_bits(Uuid::new_v4().as_u128());
    let node = call.agent_node(&api.options);
    let session = read_session(&body, id, node, api.options.session_ttl_min)?;
    permit(call.acl.can_write_session(&session.node))?;
    api.change(&call, Command::SessionCreate(Box::new(session))).await?;
    json(call.pretty, &CreatedJson { id: id.to_string() })
}

/// Ends a session. One that is not there has ended already.
async fn destroy(api: Api, call: Call) -> Result<Response, Fault> {
    let id = named_id(&call)?.1;
    call.check_datacenter(&api.options)?;
    let Some(id) = id else { return json(call.pretty, &true) };
    if !call.acl.allows_all() {
        let view = api.services.reader.load();
        let unknown = || Fault::Refused(format!("Unknown session {:?}", id.to_string()));
        permit(call.acl.can_write_session(&view.session(id).ok_or_else(unknown)?.node))?;
    }
    api.change(&call, Command::SessionDestroy(SessionDestroy { id, is_expired: false })).await?;
    json(call.pretty, &true)
}

/// Gives a session its whole TTL again.
async fn renew(api: Api, call: Call) -> Result<Response, Fault> {
    let (text, id) = named_id(&call)?;
    call.check_datacenter(&api.options)?;
    let unknown = || Fault::NotFound(format!("Session id '{text}' not found"));
    let id = id.ok_or_else(unknown)?;
    let options = ReadOptions { freshness: Freshness::Is(ReadConsistency::Lease), block: None };
    let (view, _) = read(&api, options, Vec::new(), |view| view.session_revision(id)).await?;
    let session = view.session(id).ok_or_else(unknown)?;
    permit(call.acl.can_write_session(&session.node))?;
    let begun = tokio::time::Instant::now();
    api.services.propose.renew_session(&call.principal, id).await?;
    time_since("consul.session.renew", begun);
    json(call.pretty, &[SessionJson::new(session)])
}

/// One session, in a list; an empty one for an unknown session.
async fn info(api: Api, call: Call) -> Result<Response, Fault> {
    let (_, id) = named_id(&call)?;
    let options = call.read_options(&api.options)?;
    let Some(id) = id else { return nobodys(&api, &call, options).await };
    let topics = vec![Topic::Session(id)];
    let (view, index) = read(&api, options, topics, |view| view.session_revision(id)).await?;
    answer(&call, index, view.session(id))
}

/// The sessions of a node.
async fn node(api: Api, call: Call) -> Result<Response, Fault> {
    let text = call.named("Missing node name")?;
    let options = call.read_options(&api.options)?;
    let Ok(node) = NodeName::new(&text) else {
        // A text that is no legal name is no node's.
        return nobodys(&api, &call, options).await;
    };
    let topics = vec![Topic::NodeSessions(node.clone())];
    let revision = |view: &View| view.node_session_revision(&node);
    let (view, index) = read(&api, options, topics, revision).await?;
    answer(&call, index, view.sessions_on_node(&node))
}

async fn list(api: Api, call: Call) -> Result<Response, Fault> {
    let options = call.read_options(&api.options)?;
    let revision = |view: &View| view.tables().sessions;
    let (view, index) = read(&api, options, vec![Topic::Sessions], revision).await?;
    answer(&call, index, view.sessions())
}

/// The id that a lock names, for `acquire` and `release`.
///
/// # Errors
/// [`Fault::Refused`], in the words that lock libraries search for.
pub(crate) fn lock_session(text: &str) -> Result<SessionId, Fault> {
    if text.is_empty() {
        return Err(Fault::Refused("missing session".to_owned()));
    }
    session_id(text)
}

/// The id of a session that is there or could be.
///
/// # Errors
/// As [`lock_session`].
pub(crate) fn session_id(text: &str) -> Result<SessionId, Fault> {
    parse_id(text)?.ok_or_else(|| Fault::Refused(format!("invalid session {text:?}")))
}

/// What the path names, and the id that it is; nothing where no session can have it.
fn named_id(call: &Call) -> Result<(String, Option<SessionId>), Fault> {
    let text = call.named("Missing session")?;
    let id = parse_id(&text)?;
    Ok((text, id))
}

fn parse_id(text: &str) -> Result<Option<SessionId>, Fault> {
    match SessionId::parse(text) {
        Ok(id) => Ok(Some(id)),
        Err(SessionIdError::TooFewHyphens) => Ok(None),
        Err(fault) => Err(Fault::Refused(format!("failed session lookup: index error: {fault}"))),
    }
}

/// The sessions of what cannot have any.
async fn nobodys(api: &Api, call: &Call, options: ReadOptions) -> Result<Response, Fault> {
    let revision = |view: &View| view.tables().session_extinction;
    let (_, index) = read(api, options, Vec::new(), revision).await?;
    answer(call, index, None)
}

fn answer<'a>(
    call: &Call,
    index: Index,
    sessions: impl IntoIterator<Item = &'a std::sync::Arc<Session>>,
) -> Result<Response, Fault> {
    let seen =
        sessions.into_iter().filter(|found| call.shows(call.acl.can_read_session(&found.node)));
    let shown: Vec<_> = seen.map(|session| SessionJson::new(session)).collect();
    json_with(call.pretty, StatusCode::OK, index.headers(call), &shown)
}
