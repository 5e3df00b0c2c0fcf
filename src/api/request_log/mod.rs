//! Logs requests at `debug` level in Consul's format. If that level is disabled, the cost per
//! request is one comparison.

use std::net::IpAddr;

use axum::extract::Request;
use axum::http::{Method, Uri};
use axum::response::Response;
use lictor_base::model::time::GoDuration;
use lictor_base::util::redact::HIDDEN;
use tokio::time::Instant;
use tracing::Level;

use crate::not_found::collapse_slashes;
use crate::request::params::decode_percent_lossy;
use crate::router::ResponseFuture;

/// Logs a request when dropped. The log line has no HTTP status if this request's handler never
/// finished: either the client disconnected, or identical blocking queries were coalesced and
/// another one produced the response.
pub(crate) struct RequestLog {
    method: Method,
    /// Path and query string, with secrets redacted.
    url: String,
    from: IpAddr,
    started: Instant,
    status: Option<u16>,
}

impl RequestLog {
    /// Starts timing a request. Returns `None` if debug logging is disabled.
    pub(crate) fn start(request: &Request, from: IpAddr) -> Option<Self> {
        tracing::enabled!(Level::DEBUG).then(|| Self {
            method: request.method().clone(),
            url: redact_uri(request.uri()),
            from: from.to_canonical(),
            started: Instant::now(),
            status: None,
        })
    }

    /// Awaits the response and records its status.
    pub(crate) async fn await_and_record_status(mut self, responding: ResponseFuture) -> Response {
        let response = responding.await;
        self.status = Some(response.status().as_u16());
        response
    }
}

impl Drop for RequestLog {
    fn drop(&mut self) {
        let Self { method, url, from, started, status } = self;
        let url = url.as_str();
        let latency = GoDuration(started.elapsed());
        tracing::debug!(%method, url, %from, %latency, status, "Request finished");
    }
}

/// Returns the path and query string with tokens redacted. The logger redacts other credentials.
fn redact_uri(uri: &Uri) -> String {
    let path = collapse_slashes(&decode_percent_lossy(uri.path()));
    // In Consul's legacy ACL API, token IDs are secrets.
    let acl = path.strip_prefix("/v1").and_then(|rest| rest.strip_prefix("/acl/"));
    let acl = acl.and_then(|rest| rest.split_once('/'));
    let mut url = match acl {
        Some((operation, id)) if !id.is_empty() => format!("/v1/acl/{operation}/{HIDDEN}"),
        Some(_) | None => uri.path().to_owned(),
    };
    let Some(query) = uri.query() else { return url };
    url.push('?');
    // Clients written for Consul may also separate parameters with semicolons.
    for pair in query.split_inclusive(['&', ';']) {
        let text = pair.trim_end_matches(['&', ';']);
        let separator = pair.get(text.len()..).unwrap_or_default();
        match text.split_once('=') {
            Some((name, _)) if decode_percent_lossy(name).to_lowercase().contains("token") => {
                url.extend([name, "=", HIDDEN]);
            }
            Some(_) | None => url.push_str(text),
        }
        url.push_str(separator);
    }
    url
}

#[cfg(test)]
mod tests;
