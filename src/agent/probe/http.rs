//! Runs HTTP checks. A 2xx status is passing, 429 (Too Many Requests, RFC 6585 §4) is warning, and
//! any other is critical.
//!
//! Each request has its own connection, without a proxy. The check uses hyper directly, because
//! reqwest cannot send a TLS server name other than the URL's host.

use std::collections::BTreeMap;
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
use lictor_base::model::limits::{
    CHECK_BODIES_DISCARDED_MAX, CHECK_BODY_READ_BYTES_MAX, CHECK_HEADERS_MAX, CHECK_REDIRECTS_MAX,
};
use lictor_base::model::time::GoDuration;
use lictor_base::supervise::process::in_current_sim_process;
use lictor_base::util::error_chain::root_cause_message;
use lictor_base::util::redact::redact_url;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout_at};

use crate::probe::ProbeResult;
use crate::probe::connect::{ProbeConnector, ProbeStream};
use crate::probe::http_request::ProbeRequest;
use crate::probe::http_stream::make_tolerant;
use crate::probe::output::OutputTail;

/// The request of an HTTP check.
pub(super) struct HttpProbe<'a> {
    pub(super) url: &'a str,
    /// The HTTP method. An empty string means GET.
    pub(super) method: &'a str,
    pub(super) header: &'a BTreeMap<String, Vec<String>>,
    pub(super) body: &'a str,
    /// TLS settings for every `https` URL, including redirect targets.
    pub(super) tls: ProbeTls,
    pub(super) redirects: RedirectPolicy,
    /// Timeout for the whole request, including reading the response body.
    pub(super) timeout: Duration,
    /// Maximum number of response body bytes kept in the check's output.
    pub(super) output_bytes_max: usize,
}

/// The redirects that a check follows. Any other redirect is the check's result.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RedirectPolicy {
    Never,
    SameOrigin,
    /// Credentials follow a redirect to the same host or a subdomain, as in Go.
    Anywhere,
    /// Credentials stay at the origin. For external checks.
    AnywhereWithoutCredentials,
}

/// Runs the check once. The HTTP status code alone determines the result, even if reading the body
/// fails.
pub(super) async fn run(request: &HttpProbe<'_>, connector: &ProbeConnector) -> ProbeResult {
    let method = if request.method.is_empty() { "GET" } else { request.method };
    let url = redact_url(request.url);
    let deadline = Instant::now() + request.timeout;
    match timeout_at(deadline, fetch_following_redirects(request, method, connector)).await {
        Ok(Ok((response, mut connection))) => {
            let code = response.status();
            let mut tail = OutputTail::new(request.output_bytes_max);
            // If reading the body times out, the output contains the part received so far.
            let mut body = response.into_body();
            let reading = poll_connection_during(&mut connection, read_body(&mut body, &mut tail));
            if timeout_at(deadline, reading).await == Ok(true) {
                discard_in_background(body, connection, deadline);
            }
            let body = tail.to_string_lossy();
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
async fn fetch_following_redirects(
    probe: &HttpProbe<'_>,
    method: &str,
    connector: &ProbeConnector,
) -> Result<(Response<Incoming>, HttpConnection), String> {
    let mut request = ProbeRequest::new(probe, method)?;
    let mut builder = Builder::new();
    // Some servers compare header names case-sensitively. `make_tolerant` needs the head in one write.
    builder.title_case_headers(true).writev(false);
    // Only the status decides, so tolerate the imperfect headers that Go's client tolerates.
    builder
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .max_headers(CHECK_HEADERS_MAX);
    for _ in 0..=CHECK_REDIRECTS_MAX {
        let address = request.address()?;
        let message = request.to_http_request()?;
        let tls = request.is_https().then_some(&probe.tls);
        let stream =
            connector.connect(&address, tls, &[]).await.map_err(|error| error.to_string())?;
        let handshake = builder
            .handshake(TokioIo::new(make_tolerant(stream, probe.header.keys().cloned().collect())));
        let (mut sender, connection) =
            handshake.await.map_err(|error| root_cause_message(&error))?;
        let mut connection = connection.fuse();
        let response = poll_connection_during(&mut connection, sender.send_request(message)).await;
        let response =
            response.map_err(|error| explain_request_error(&error, request.is_https()))?;
        if !request.try_rewrite_for_redirect(response.status(), response.headers(), probe.redirects)
        {
            return Ok((response, connection));
        }
    }
    Err("too many redirects".to_owned())
}

fn explain_request_error(error: &hyper::Error, is_https: bool) -> String {
    let mut message = root_cause_message(error);
    if error.is_parse() {
        message += "; correct the response, or use a `tcp` or script check";
    }
    if is_https {
        message += "; if the target requires HTTP/2, use an `h2ping` or script check";
    }
    message
}

type HttpConnection = Fuse<Connection<TokioIo<Box<dyn ProbeStream>>, String>>;

/// Polls the HTTP connection while the future `work` runs. The connection is not spawned as a task,
/// so it closes as soon as the check run is cancelled.
async fn poll_connection_during<T>(
    connection: &mut HttpConnection,
    work: impl Future<Output = T>,
) -> T {
    // Ignore the connection's result: hyper also reports its errors through the request or body.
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

/// Reads `CHECK_BODY_READ_BYTES_MAX` bytes of the body into `tail`. Returns whether more may follow.
async fn read_body(body: &mut Incoming, tail: &mut OutputTail) -> bool {
    while tail.total() < CHECK_BODY_READ_BYTES_MAX {
        let Some(Ok(frame)) = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await else {
            return false;
        };
        if let Some(chunk) = frame.data_ref() {
            tail.push(chunk);
        }
    }
    true
}

/// Reads the rest of a long body, because the target would log a reset connection at each run.
#[expect(clippy::disallowed_methods, reason = "the task outlives its check run until the deadline")]
fn discard_in_background(mut body: Incoming, mut connection: HttpConnection, deadline: Instant) {
    static PERMITS: Semaphore = Semaphore::const_new(CHECK_BODIES_DISCARDED_MAX);
    let Ok(permit) = PERMITS.try_acquire() else { return };
    tokio::spawn(in_current_sim_process(async move {
        let discarding = async {
            while read_body(&mut body, &mut OutputTail::new(1)).await {
                // The pause keeps an endless body from occupying a core.
                sleep(Duration::from_millis(1)).await;
            }
        };
        let _ = timeout_at(deadline, poll_connection_during(&mut connection, discarding)).await;
        drop(permit);
    }));
}
