//! Handles `/v1/session/*`, which manages the sessions that clients use to hold locks.

use axum::body::Body;
use axum::response::Response;
use lictor_base::model::name::NodeName;
use lictor_base::model::session::{Session, SessionId, SessionIdError};
use lictor_base::supervise::process::SimProcess;
use lictor_state::acl::Denial;
use lictor_state::catalog::command::SessionDestroy;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Command, View};
use lictor_state::cluster::{ProposeError, ReadConsistency};
use uuid::Uuid;

use crate::Api;
use crate::error::ApiError;
use crate::json::session::{SessionCreatedJson, SessionJson, parse_session};
use crate::read::blocking::read_view;
use crate::read::list::{BlockingQuery, TopicScope, respond_json_without_consistency};
use crate::read::scan::SharedCall;
use crate::request::body::read_json_body_bytes;
use crate::request::call::{ApiCall, ReadFreshness, ReadOptions};
use crate::request::inputs::ReadInputs;
use crate::response::{QueryMeta, json, response_from_json_bytes};
use crate::router::{Routes, get, put};
use crate::telemetry::record_elapsed_ms;

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/session/create", put(create_session))
        .route("/v1/session/destroy/", put(destroy_session))
        .route("/v1/session/renew/", put(renew_session))
        .route("/v1/session/info/", get(get_session))
        .route("/v1/session/node/", get(list_node_sessions))
        .route("/v1/session/list", get(list_sessions))
}

async fn create_session(api: Api, call: ApiCall, body: Body) -> Result<Response, ApiError> {
    let body = read_json_body_bytes(body).await?;
    call.require_local_datacenter(&api.options)?;
    let id = SessionId::from_bits(match SimProcess::current() {
        // Sessions are ordered by ID, so a reproducible run needs reproducible IDs.
        Some(process) => process.random_u64().into(),
        None => Uuid::new_v4().as_u128(),
    });
    let node = call.origin_agent_node(&api.options);
    let session = parse_session(&body, id, node, api.options.session_ttl_min)?;
    api.propose_unconditional(&call, Command::SessionCreate(Box::new(session))).await?;
    json(call.pretty, &SessionCreatedJson { id: id.to_string() })
}

/// Destroys a session. If the session does not exist, there is no node to check `session:write`
/// against, so the request fails unless the caller has all permissions.
async fn destroy_session(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let id = session_id_from_path(&call)?.1;
    call.require_local_datacenter(&api.options)?;
    let Some(id) = id else { return json(call.pretty, &true) };
    let command = Command::SessionDestroy(SessionDestroy { id, is_expired: false });
    match api.propose_unconditional(&call, command).await {
        Err(error)
            if !matches!(
                error,
                ApiError::Propose(ProposeError::Unauthorized(Denial::UnknownTarget(_)))
            ) =>
        {
            Err(error)
        }
        // A session that has already ended is no error.
        _ => json(call.pretty, &true),
    }
}

/// Resets a session's TTL.
async fn renew_session(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let (text, id) = session_id_from_path(&call)?;
    call.require_local_datacenter(&api.options)?;
    let unknown = || ApiError::NotFound(format!("Session id '{text}' not found"));
    let id = id.ok_or_else(unknown)?;
    let options =
        ReadOptions { freshness: ReadFreshness::Mode(ReadConsistency::Lease), blocking: None };
    let (view, _) = read_view(&api, options, Vec::new(), |view| view.session_revision(id)).await?;
    let session = view.session(id).ok_or_else(unknown)?;
    let started = tokio::time::Instant::now();
    api.services.proposer.renew_session(&call.principal, id).await?;
    record_elapsed_ms("consul.session.renew", started);
    json(call.pretty, &[SessionJson::new(session)])
}

/// Returns a list that contains the session, or an empty list if it is unknown.
async fn get_session(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let (_, id) = session_id_from_path(&call)?;
    let options = call.parse_read_options(&api.options)?;
    let Some(id) = id else { return empty_sessions_response(&api, &call, options).await };
    let topics = vec![Topic::Session(id)];
    let (view, index) = read_view(&api, options, topics, |view| view.session_revision(id)).await?;
    sessions_response(&call, index, view.session(id))
}

async fn list_node_sessions(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let text = call.required_path_suffix("Missing node name")?;
    let options = call.parse_read_options(&api.options)?;
    let Ok(node) = NodeName::new(&text) else {
        // An invalid node name cannot have any sessions.
        return empty_sessions_response(&api, &call, options).await;
    };
    let call = SharedCall::from(call);
    let topics = vec![Topic::NodeSessions(node.clone())];
    let revision_of = |view: &View| view.node_session_revision(&node);
    let query = BlockingQuery { topics, revision_of, scope: TopicScope::Full };
    let render = |view: &View| render_sessions(&call, view.sessions_on_node(&node));
    respond_json_without_consistency(&api, &call, query, render).await
}

async fn list_sessions(api: Api, call: SharedCall) -> Result<Response, ApiError> {
    let revision_of = |view: &View| view.table_revisions().sessions;
    let query =
        BlockingQuery { topics: vec![Topic::Sessions], revision_of, scope: TopicScope::Full };
    let render = |view: &View| render_sessions(&call, view.sessions());
    respond_json_without_consistency(&api, &call, query, render).await
}

/// Parses the session ID of a lock's `acquire` or `release` operation.
/// # Errors
/// Returns [`ApiError::Refused`] if the ID is missing or malformed, with the messages that lock
/// libraries match on.
pub(crate) fn parse_lock_session_id(text: &str) -> Result<SessionId, ApiError> {
    if text.is_empty() {
        return Err(ApiError::refused("missing session"));
    }
    parse_session_id(text)
}

/// Parses a session ID. The session does not have to exist.
///
/// # Errors
/// Returns `ApiError::Refused` if the ID is malformed.
pub(crate) fn parse_session_id(text: &str) -> Result<SessionId, ApiError> {
    parse_session_id_leniently(text)?
        .ok_or_else(|| ApiError::Refused(format!("invalid session {text:?}")))
}

/// Returns the session ID in the path, both as a string and parsed. The parsed ID is `None` if the
/// string has too few hyphens to be a UUID, which is treated as an unknown session rather than an
/// error.
fn session_id_from_path(call: &ApiCall) -> Result<(String, Option<SessionId>), ApiError> {
    let text = call.required_path_suffix("Missing session")?;
    let id = parse_session_id_leniently(&text)?;
    Ok((text, id))
}

fn parse_session_id_leniently(text: &str) -> Result<Option<SessionId>, ApiError> {
    match SessionId::parse(text) {
        Ok(id) => Ok(Some(id)),
        Err(SessionIdError::TooFewHyphens) => Ok(None),
        Err(error) => {
            Err(ApiError::Refused(format!("failed session lookup: index error: {error}")))
        }
    }
}

/// Responds with an empty session list, for an ID or node name that cannot exist.
async fn empty_sessions_response(
    api: &Api,
    call: &ApiCall,
    options: ReadOptions,
) -> Result<Response, ApiError> {
    let revision = |view: &View| view.table_revisions().session_extinction;
    let (_, index) = read_view(api, options, Vec::new(), revision).await?;
    sessions_response(call, index, None)
}

fn sessions_response<'a>(
    call: &ApiCall,
    index: QueryMeta,
    sessions: impl IntoIterator<Item = &'a std::sync::Arc<Session>>,
) -> Result<Response, ApiError> {
    let body = render_sessions(call, sessions)?;
    Ok(response_from_json_bytes(index.index_and_leader_headers(call), body))
}

fn render_sessions<'a>(
    call: &ReadInputs,
    sessions: impl IntoIterator<Item = &'a std::sync::Arc<Session>>,
) -> Result<Vec<u8>, ApiError> {
    let visible = sessions
        .into_iter()
        .filter(|found| call.record_if_hidden_by_acl(call.acl.can_read_session(&found.node)));
    let items: Vec<_> = visible.map(|session| SessionJson::new(session)).collect();
    call.serialize_body(&items)
}
