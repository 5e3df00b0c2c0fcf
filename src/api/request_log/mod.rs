//! Requests → lines of the log at `debug`, in Consul's words. Where nobody reads those, a request costs one comparison.

use std::net::IpAddr;

use axum::extract::Request;
use axum::http::{Method, Uri};
use axum::response::Response;
use lictor_base::model::redact::HIDDEN;
use lictor_base::model::time::GoDuration;
use tokio::time::Instant;
use tracing::Level;

use crate::not_found::collapse_slashes;
use crate::request::params::decode_lossy;
use crate::router::ResponseFuture;

/// A request that is under way. Its line is written when this is dropped: without a status where its client went
/// before the answer, or was answered together with others that waited for the same.
pub(crate) struct RequestLog {
    method: Method,
    /// What, without secrets.
    url: String,
    from: IpAddr,
    started: Instant,
    /// What came of it.
    status: Option<u16>,
}

impl RequestLog {
    /// Begins to watch a request, where somebody reads of it.
    pub(crate) fn start(request: &Request, from: IpAddr) -> Option<Self> {
        tracing::enabled!(Level::DEBUG).then(|| Self {
            method: request.method().clone(),
            url: redact_uri(request.uri()),
            from: from.to_canonical(),
            started: Instant::now(),
            status: None,
        })
    }

    /// Waits for the response.
    pub(crate) async fn record_status(mut self, responding: ResponseFuture) -> Response {
        let response = responding.await;
        self.status = Some(response.status().as_u16());
        response
    }
}

impl Drop for RequestLog {
    fn drop(&mut self) {
        let Self { method, url, from, started, status } = self;
        let (url, latency) = (url.as_str(), GoDuration(started.elapsed()));
        tracing::debug!(%method, url, %from, %latency, status, "Request finished");
    }
}

/// Path and query as they were sent, but for tokens. The log redacts other credentials.
fn redact_uri(uri: &Uri) -> String {
    let path = collapse_slashes(&decode_lossy(uri.path()));
    // Ids of tokens are secrets in Consul's first ACLs.
    let acl = path.strip_prefix("/v1").and_then(|rest| rest.strip_prefix("/acl/"));
    let acl = acl.and_then(|rest| rest.split_once('/'));
    let mut url = match acl {
        Some((operation, id)) if !id.is_empty() => format!("/v1/acl/{operation}/{HIDDEN}"),
        Some(_) | None => uri.path().to_owned(),
    };
    let Some(query) = uri.query() else { return url };
    url.push('?');
    // A semicolon parts parameters too, for clients that were written for Consul.
    for pair in query.split_inclusive(['&', ';']) {
        let text = pair.trim_end_matches(['&', ';']);
        let separator = pair.get(text.len()..).unwrap_or_default();
        match text.split_once('=') {
            Some((name, _)) if decode_lossy(name).to_lowercase().contains("token") => {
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
