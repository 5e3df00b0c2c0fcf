//! Handles `/v1/agent/monitor`, which streams the agent's log at the level that the client
//! requests.

use axum::Extension;
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use futures_util::StreamExt as _;
use futures_util::stream;
use lictor_config::LogLevel;

use crate::error::ApiError;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::{Api, EndlessStream};

/// Streams log lines until the client disconnects or the agent shuts down.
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
        Some((Ok::<_, std::convert::Infallible>(line), subscription))
    });
    let stop = api.services.stop.clone();
    let lines = lines.take_until(stop.cancelled_owned());
    Ok((Extension(EndlessStream), Body::from_stream(lines)).into_response())
}
