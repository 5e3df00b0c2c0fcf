//! Handles `/v1/agent/monitor`, which streams the agent's log at the level that the client
//! requests.

use axum::Extension;
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use lictor_config::LogLevel;

use crate::error::ApiError;
use crate::read::revocation::{can_read_agent, while_allowed};
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::{Api, EndlessStream};

/// Streams log lines until the client disconnects or loses its permission, or the agent shuts down.
pub(crate) async fn stream_logs(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_read_agent(&api.options.node).or_deny("agent:read", api.options.node.as_str())?;
    let level = match call.params.non_empty_value("loglevel") {
        None => LogLevel::Info,
        Some(level_name) => LogLevel::parse(level_name).ok_or_else(|| {
            ApiError::Invalid(format!("Bad request: Unknown log level: {level_name}"))
        })?,
    };
    let subscription = api.services.backend.subscribe_to_log(level, call.params.has("logjson"));
    let subscription = subscription.map_err(ApiError::Busy)?;
    let lines = stream::unfold(subscription, async |mut subscription| {
        let line = subscription.lines.recv().await?;
        Some((line, subscription))
    });
    // End normally: clients report an aborted log stream as an unreachable agent.
    let lines = while_allowed(&api, &call, can_read_agent, lines)
        .take_while(|line| std::future::ready(line.is_ok()))
        .map_ok(|(line, _)| line);
    let stop = api.services.stop.clone();
    let lines = lines.take_until(stop.cancelled_owned());
    Ok((Extension(EndlessStream), Body::from_stream(lines)).into_response())
}
