//! HTTP: 2xx passes, 429 (Too Many Requests, RFC 6585 §4) warns, anything else is critical.
//!
//! Each request has its own connection, without a proxy. The check uses hyper directly, because reqwest cannot send a
//! TLS server name other than the URL's host.

use std::collections::BTreeMap;
use std::error::Error;
use std::future::{pending, poll_fn};
use std::pin::Pin;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::Fuse;
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1::{Builder, Connection};
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use lictor_base::model::definition::ProbeTls;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::{CHECK_BODY_READ_BYTES_MAX, CHECK_REDIRECTS_MAX};
use lictor_base::model::time::GoDuration;
use tokio::time::{Instant, timeout_at};

use crate::probe::ProbeResult;
use crate::probe::connect::{ProbeConnector, ProbeStream};
use crate::probe::http_request::ProbeRequest;
use crate::probe::output::OutputTail;

/// The request of an HTTP check.
pub(super) struct HttpProbe<'a> {
    pub(super) url: &'a str,
    /// How; GET where it is empty.
    pub(super) method: &'a str,
    pub(super) header: &'a BTreeMap<String, Vec<String>>,
    pub(super) body: &'a str,
    /// Applies to every `https` URL, including the targets of redirects.
    pub(super) tls: ProbeTls,
    pub(super) follows_redirects: bool,
    /// How long it may take, body included.
    pub(super) timeout: Duration,
    /// How much of the body is kept.
    pub(super) output_bytes_max: usize,
}

/// Asks once. The code decides, whatever becomes of the body.
pub(super) async fn run(request: &HttpProbe<'_>, connector: &ProbeConnector) -> ProbeResult {
    let method = if request.method.is_empty() { "GET" } else { request.method };
    let url = request.url;
    let deadline = Instant::now() + request.timeout;
    match timeout_at(deadline, fetch(request, method, connector)).await {
        Ok(Ok((response, mut connection))) => {
            let code = response.status();
            let mut tail = OutputTail::new(request.output_bytes_max);
            // What has arrived is shown, also of a body that does not end.
            let reading =
                drive_connection(&mut connection, read_body(response.into_body(), &mut tail));
            let _ = timeout_at(deadline, reading).await;
            let body = tail.text();
            let reason = code.canonical_reason().unwrap_or_default();
            let number = code.as_u16();
            ProbeResult {
                status: status_from_http_code(code),
                output: format!("HTTP {method} {url}: {number} {reason} Output: {body}"),
            }
        }
        Ok(Err(error)) => ProbeResult::critical(format!("HTTP {method} {url}: {error}")),
        Err(_) => {
            let time_limit = GoDuration(request.timeout);
            ProbeResult::critical(format!("HTTP {method} {url}: no answer within {time_limit}"))
        }
    }
}

fn status_from_http_code(code: StatusCode) -> HealthStatus {
    if code.is_success() {
        return HealthStatus::Passing;
    }
    if code == StatusCode::TOO_MANY_REQUESTS {
        return HealthStatus::Warning;
    }
    HealthStatus::Critical
}

/// Follows redirects, and returns the last response with the connection that delivers its body.
async fn fetch(
    probe: &HttpProbe<'_>,
    method: &str,
    connector: &ProbeConnector,
) -> Result<(Response<Incoming>, HttpConnection), String> {
    let mut request = ProbeRequest::new(probe, method)?;
    let mut builder = Builder::new();
    // As in Go, because some targets compare header names case-sensitively.
    builder.title_case_headers(true);
    for _ in 0..=CHECK_REDIRECTS_MAX {
        let (address, message) = (request.address()?, request.to_http_request()?);
        let tls = request.is_https().then_some(&probe.tls);
        let stream =
            connector.connect(&address, tls, &[]).await.map_err(|error| error.to_string())?;
        let handshake = builder.handshake(TokioIo::new(stream));
        let (mut sender, connection) = handshake.await.map_err(|error| root_cause(&error))?;
        let mut connection = connection.fuse();
        let response = drive_connection(&mut connection, sender.send_request(message)).await;
        let response = response.map_err(|error| root_cause(&error))?;
        if !probe.follows_redirects
            || !request.follow_redirect(response.status(), response.headers())
        {
            return Ok((response, connection));
        }
    }
    Err("too many redirects".to_owned())
}

type HttpConnection = Fuse<Connection<TokioIo<Box<dyn ProbeStream>>, String>>;

/// Polls the connection while `work` runs. No task owns the connection, so it closes when the probe is dropped.
async fn drive_connection<T>(connection: &mut HttpConnection, work: impl Future<Output = T>) -> T {
    // hyper reports the errors of a connection to its request or body too.
    let polling = async {
        let _ = connection.await;
        pending().await
    };
    tokio::select! {
        biased;
        output = work => output,
        never = polling => never,
    }
}

/// Reads as much of a body as counts; the rest is never fetched.
async fn read_body(mut body: Incoming, tail: &mut OutputTail) {
    while tail.total() < CHECK_BODY_READ_BYTES_MAX {
        let Some(Ok(frame)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await else {
            return;
        };
        if let Some(chunk) = frame.data_ref() {
            tail.push(chunk);
        }
    }
}

/// The last cause of a fault: what the system said, without the URL over and over.
pub(super) fn root_cause(error: &dyn Error) -> String {
    let mut last = error;
    while let Some(source) = last.source() {
        last = source;
    }
    last.to_string()
}
