//! `/v1/agent/monitor`: the agent's log as it grows, at a level of the client's choice.

use axum::Extension;
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use futures_util::StreamExt as _;
use futures_util::stream;
use lictor_config::LogLevel;

use crate::fault::Fault;
use crate::request::call::Call;
use crate::request::guard::Permission as _;
use crate::{Api, Endless};

/// Sends log lines until the client goes or the program ends.
pub(crate) async fn monitor(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl.can_read_agent(&api.options.node).or_lack("agent:read", api.options.node.as_str())?;
    let level = match call.params.stated("loglevel") {
        None => LogLevel::Info,
        Some(word) => LogLevel::parse(word)
            .ok_or_else(|| Fault::Invalid(format!("Bad request: Unknown log level: {word}")))?,
    };
    let watched = api.services.program.monitor(level, call.params.has("logjson"));
    let watched = watched.map_err(Fault::Busy)?;
    let lines = stream::unfold(watched, async |mut watched| {
        let line = watched.lines.recv().await?;
        Some((Ok::<_, std::convert::Infallible>(line), watched))
    });
    let stop = api.services.stop.clone();
    let lines = lines.take_until(stop.cancelled_owned());
    Ok((Extension(Endless), Body::from_stream(lines)).into_response())
}
