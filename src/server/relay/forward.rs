//! Forwards an HTTP request to a server, with failover to the other servers.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::request::Parts;
use axum::http::{Method, Request, StatusCode, Uri};
use axum::response::Response;
use lictor_api::relay::{Relay, RelayBody, RelayError, RelayFuture};
use lictor_api::request::rate;
use lictor_base::model::time::parse_duration;
use lictor_base::supervise::process::new_rng;
use lictor_cluster::remote::ServerRoute;
use lictor_cluster::rpc::Dialer;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::http::strip_blocking_params;
use crate::relay::NO_LEADER_HEADER;
use crate::relay::client::RequestPermit;
use crate::relay::connections::{AcquirePermitError, RelayConnectionPool};

/// Forwards the HTTP requests that this agent cannot handle locally to a server.
pub(crate) struct ServerRelay<D>(Arc<ServerRelayInner<D>>);

struct ServerRelayInner<D> {
    connections: RelayConnectionPool<D>,
    route: ServerRoute,
    hold_timeout: Duration,
    stop: CancellationToken,
}

impl<D: Dialer> ServerRelay<D> {
    /// Creates a relay that forwards HTTP requests to the servers that `route` selects. A request
    /// waits up to `hold_timeout` for a server to become available. When `stop` is cancelled,
    /// blocking queries return the current data.
    pub(crate) fn new(
        dialer: D,
        route: ServerRoute,
        hold_timeout: Duration,
        stop: CancellationToken,
    ) -> Self {
        // Export the counter before the first failure, so that `rate` sees that failure.
        metrics::counter!("consul.client.rpc.failed").increment(0);
        let hold_timeout = hold_timeout.max(HOLD_TIMEOUT_MIN);
        Self(Arc::new(ServerRelayInner {
            connections: RelayConnectionPool::new(dialer, route.clone()),
            route,
            hold_timeout,
            stop,
        }))
    }
}

impl<D: Dialer> Relay for ServerRelay<D> {
    fn relay(&self, request: Request<RelayBody>) -> RelayFuture {
        metrics::counter!("consul.client.rpc").increment(1);
        let shared = Arc::clone(&self.0);
        Box::pin(async move {
            let relayed = shared.forward(request).await;
            if relayed.is_err() {
                metrics::counter!("consul.client.rpc.failed").increment(1);
            }
            relayed
        })
    }
}

impl<D: Dialer> ServerRelayInner<D> {
    async fn forward(&self, request: Request<RelayBody>) -> Result<Response, RelayError> {
        let (mut head, mut body) = request.into_parts();
        let copy = if let RelayBody::Buffered(bytes) = &body { Some(bytes.clone()) } else { None };
        let is_read =
            READ_METHODS.contains(&head.method) && copy.as_ref().is_some_and(Bytes::is_empty);
        let mut non_blocking_uri = if is_read { strip_blocking_params(&head.uri) } else { None };
        let mut request = Request::from_parts(head.clone(), ());
        let started = Instant::now();
        let mut retries = 0;
        let mut leaderless = BTreeSet::new();
        let mut overloaded = BTreeSet::new();
        let mut deadline =
            Instant::now() + self.route.timeout_adjusted_for_outage(self.hold_timeout);
        loop {
            let permit = self.acquire_permit_with_failover(deadline).await?;
            let server = permit.server();
            let sent = tokio::select! {
                biased;
                sent = permit.send(request, body) => Some(sent),
                () = self.stop.cancelled(), if non_blocking_uri.is_some() => None,
            };
            let error = match sent {
                Some(Ok(response)) if is_overload(&response, &head) => {
                    self.route.fail_over(server);
                    let may_retry =
                        started.elapsed() < self.hold_timeout && !self.stop.is_cancelled();
                    let copy = match &copy {
                        Some(copy) if may_retry => copy.clone(),
                        _ => return Ok(response),
                    };
                    drop(response);
                    overloaded.insert(server);
                    self.back_off_if_next_is_overloaded(&overloaded).await;
                    deadline = Instant::now() + self.hold_timeout;
                    request = repeat_request(&head, started);
                    body = RelayBody::Buffered(copy);
                    continue;
                }
                Some(Ok(mut response)) => {
                    if response.headers_mut().remove(NO_LEADER_HEADER).is_none() {
                        return Ok(response);
                    }
                    self.route.fail_over(server);
                    // Repeat a blocking query at each server at most once. Any other request has
                    // already waited for a leader for as long as its caller expects.
                    let has_next = leaderless.insert(server)
                        && self.route.current().is_some_and(|next| !leaderless.contains(&next));
                    if non_blocking_uri.is_none() || !has_next {
                        return Ok(response);
                    }
                    deadline = Instant::now() + self.hold_timeout;
                    request = repeat_request(&head, started);
                    body = EMPTY_BODY;
                    continue;
                }
                Some(Err(error)) if error.is_caused_by_body() => {
                    return Err(RelayError::IncompleteBody);
                }
                Some(Err(error)) => error,
                None => {
                    head.uri = non_blocking_uri.take().unwrap_or_default();
                    request = Request::from_parts(head.clone(), ());
                    body = EMPTY_BODY;
                    continue;
                }
            };
            tracing::debug!(%server, error = %error.source, "lost the connection to a server while forwarding a request");
            self.route.fail_over(server);
            if error.may_have_been_processed() {
                if !is_read || retries == READ_RETRIES_MAX {
                    return Err(RelayError::ConnectionLost);
                }
                retries += 1;
                deadline = Instant::now() + self.hold_timeout;
            } else if deadline <= Instant::now() {
                return Err(RelayError::NoServers);
            }
            let next_body = error.unsent.or_else(|| copy.clone().map(RelayBody::Buffered));
            (request, body) =
                (repeat_request(&head, started), next_body.ok_or(RelayError::ConnectionLost)?);
        }
    }

    async fn back_off_if_next_is_overloaded(&self, overloaded: &BTreeSet<SocketAddr>) {
        if self.route.current().is_none_or(|next| overloaded.contains(&next)) {
            sleep(OVERLOAD_DELAY.mul_f64(0.5 + new_rng().f64())).await;
        }
    }

    /// Acquires a request slot on the current server, failing over until a server is reachable or
    /// `deadline` passes.
    async fn acquire_permit_with_failover(
        &self,
        deadline: Instant,
    ) -> Result<RequestPermit, RelayError> {
        let acquire = async {
            loop {
                match self.connections.acquire_permit().await {
                    Ok(permit) => return Ok(permit),
                    Err(AcquirePermitError::Full) => return Err(RelayError::Busy),
                    Err(AcquirePermitError::Unreachable) => sleep(RETRY_DELAY).await,
                }
            }
        };
        timeout_at(deadline, acquire).await.unwrap_or(Err(RelayError::NoServers))
    }
}

/// The exempt `/v1/operator/autopilot/health` uses 429 for an unhealthy cluster.
fn is_overload(response: &Response, head: &Parts) -> bool {
    response.status() == StatusCode::TOO_MANY_REQUESTS
        && head.extensions.get() != Some(&rate::RateClass::Exempt)
}

/// Rebuilds a request that was first sent at `started`. A blocking query waits only for the rest of
/// its `wait`, because its caller's timeout is still running.
fn repeat_request(head: &Parts, started: Instant) -> Request<()> {
    let mut request = Request::from_parts(head.clone(), ());
    if let Some(uri) = shorten_wait(&head.uri, started.elapsed()) {
        *request.uri_mut() = uri;
    }
    request
}

/// Subtracts `elapsed` from the `wait` parameter of `uri`. Returns `None` if the server's default
/// applies, because the parameter is absent or zero.
///
/// A `cached` read of another datacenter waits only briefly. That datacenter may have been recovered
/// with lower indexes, and the client agent that refreshes the read has not seen the failure.
fn shorten_wait(uri: &Uri, elapsed: Duration) -> Option<Uri> {
    let mut params: Vec<String> = uri.query()?.split('&').map(str::to_owned).collect();
    let has = |name| params.iter().any(|param| param.split('=').next() == Some(name));
    let wait_max = if has("cached") && has("dc") { CACHED_REPEAT_WAIT_MAX } else { Duration::MAX };
    let param = params.iter_mut().find(|param| param.starts_with("wait="))?;
    let wait = parse_duration(param.strip_prefix("wait=")?).ok().filter(|wait| !wait.is_zero())?;
    *param = format!("wait={}ms", wait.saturating_sub(elapsed).min(wait_max).as_millis().max(1));
    Uri::try_from(format!("{}?{}", uri.path(), params.join("&"))).ok()
}

const EMPTY_BODY: RelayBody = RelayBody::Buffered(Bytes::new());

/// Methods without side effects, which are safe to retry.
const READ_METHODS: [Method; 2] = [Method::GET, Method::HEAD];

/// Retry limit for a read whose server disconnects, so that a request that crashes a server cannot
/// crash all of them.
const READ_RETRIES_MAX: u32 = 2;

/// Lower bound for how long a request waits for an available server. It must be long enough to open
/// a connection.
const HOLD_TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// Leaves a follower the time to catch up, so that a repeated read does not return older data.
const CACHED_REPEAT_WAIT_MAX: Duration = Duration::from_secs(5);

/// Delay before trying the next server after a failed connection attempt.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Mean delay before a request is repeated at a server that has refused it with 429.
const OVERLOAD_DELAY: Duration = Duration::from_millis(400);
