//! Pools the HTTP/2 connections to a server, and limits the number of requests on each.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use hyper::client::conn::{TrySendError, http2};
use hyper_util::rt::{TokioIo, TokioTimer};
use lictor_api::response::guarded_body::hold_guard_until_sent;
use lictor_base::model::limits::{
    RELAY_CONNECTIONS_MAX, RELAY_STREAM_WINDOW_BYTES, RELAYED_REQUESTS_MAX,
};
use lictor_base::supervise::LogThrottle;
use lictor_cluster::rpc::{Dialer, connect_http};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use crate::relay::ConnectionTasks;

/// The open HTTP/2 connections to the current server.
pub(super) struct RelayConnectionPool<D> {
    dialer: D,
    /// Rate-limits the warning that a server has refused a connection because of its connection
    /// limit.
    limit_warning: LogThrottle,
    /// Stays locked while a connection is being opened, so that concurrent requests share the new
    /// connection.
    state: Mutex<RelayPoolState>,
}

struct RelayPoolState {
    connections: Vec<Arc<RelayConnection>>,
    /// The timeout for the next connection attempt. It doubles after a timeout, and is set to three
    /// times the connect time after a success, within fixed bounds.
    connect_timeout: Duration,
}

/// An HTTP/2 connection to a server. It is closed when the last reference is dropped.
struct RelayConnection {
    server: SocketAddr,
    address_epoch: u64,
    sender: http2::SendRequest<Body>,
    /// One permit for each additional request that the connection can carry.
    permits: Arc<Semaphore>,
    _tasks: ConnectionTasks,
}

/// A slot for one request on a connection, held until the response body has been read.
pub(super) struct RequestPermit {
    connection: Arc<RelayConnection>,
    _permit: OwnedSemaphorePermit,
}

pub(super) enum AcquirePermitError {
    Unreachable(String),
    /// The maximum number of connections is open, and all are at their request limit.
    Full,
}

impl<D: Dialer> RelayConnectionPool<D> {
    pub(super) fn new(dialer: D) -> Self {
        let state =
            RelayPoolState { connections: Vec::new(), connect_timeout: CONNECT_TIMEOUT_MIN };
        Self { dialer, limit_warning: LogThrottle::default(), state: Mutex::new(state) }
    }

    /// Acquires a request slot on a connection to `server`, opening a new connection if necessary.
    /// Connections to other servers close once their requests finish.
    pub(super) async fn acquire_permit(
        &self,
        server: SocketAddr,
    ) -> Result<RequestPermit, AcquirePermitError> {
        let mut state = self.state.lock().await;
        let RelayPoolState { connections, connect_timeout } = &mut *state;
        connections.retain(|connection| {
            connection.server == server
                && connection.address_epoch == self.dialer.address_epoch()
                && !connection.sender.is_closed()
        });
        if let Some(permit) = connections.iter().find_map(try_acquire_permit) {
            return Ok(permit);
        }
        if RELAY_CONNECTIONS_MAX <= connections.len() {
            return Err(AcquirePermitError::Full);
        }
        let started = Instant::now();
        let connecting = connect(&self.dialer, server, &self.limit_warning);
        let Ok(connection) = timeout(*connect_timeout, connecting).await else {
            // Double the timeout for the next attempt. If every server is on a high-latency link, a
            // fixed timeout would never allow a connection.
            *connect_timeout = (*connect_timeout * 2).min(CONNECT_TIMEOUT_MAX);
            return Err(AcquirePermitError::Unreachable("it does not answer".to_owned()));
        };
        let connection = Arc::new(connection.map_err(AcquirePermitError::Unreachable)?);
        *connect_timeout = (started.elapsed() * 3).clamp(CONNECT_TIMEOUT_MIN, CONNECT_TIMEOUT_MAX);
        connections.push(Arc::clone(&connection));
        try_acquire_permit(&connection).ok_or(AcquirePermitError::Full)
    }
}

fn try_acquire_permit(connection: &Arc<RelayConnection>) -> Option<RequestPermit> {
    let permit = Arc::clone(&connection.permits).try_acquire_owned().ok()?;
    Some(RequestPermit { connection: Arc::clone(connection), _permit: permit })
}

async fn connect<D: Dialer>(
    dialer: &D,
    server: SocketAddr,
    limit_warning: &LogThrottle,
) -> Result<RelayConnection, String> {
    let address_epoch = dialer.address_epoch();
    let stream = connect_http(dialer, server, limit_warning).await?;
    let tasks = ConnectionTasks::default();
    let streams_max = usize::try_from(RELAYED_REQUESTS_MAX).unwrap_or(usize::MAX);
    let (sender, connection) = http2::Builder::new(tasks.spawner())
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_INTERVAL)
        // Allow the full number of concurrent requests from the start. The server's SETTINGS frame,
        // which announces its stream limit, arrives only after the first requests are sent.
        .initial_max_send_streams(streams_max)
        // Allow every stream to be reset at once, because many clients may disconnect while the
        // server is responding to them.
        .max_concurrent_reset_streams(streams_max)
        .max_local_error_reset_streams(None)
        .initial_stream_window_size(RELAY_STREAM_WINDOW_BYTES)
        // Size the connection's flow-control window as the sum of all stream windows, so that an
        // HTTP client that does not read its response cannot block the other streams.
        .initial_connection_window_size(RELAY_STREAM_WINDOW_BYTES * RELAYED_REQUESTS_MAX)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(|error| error.to_string())?;
    tasks.spawn(async move {
        if let Err(error) = connection.await {
            tracing::debug!(%server, error = %error, "lost a connection for HTTP requests");
        }
    });
    let permits = Arc::new(Semaphore::new(streams_max));
    Ok(RelayConnection { server, address_epoch, sender, permits, _tasks: tasks })
}

impl RequestPermit {
    pub(super) fn server(&self) -> SocketAddr {
        self.connection.server
    }

    /// Sends a request and waits for the response headers. If it fails before any of the request
    /// was sent, the error returns the request, so that the caller can retry it.
    pub(super) async fn send(
        self,
        request: Request,
    ) -> Result<Response, Box<TrySendError<Request>>> {
        let response = self.connection.sender.clone().try_send_request(request).await?;
        Ok(response.map(|body| hold_guard_until_sent(Body::new(body), self)))
    }
}

/// The initial timeout for connecting to a server before the next one is tried.
const CONNECT_TIMEOUT_MIN: Duration = Duration::from_millis(500);

/// Upper bound for the connect timeout, which doubles after each attempt that times out.
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// Idle time before an HTTP/2 ping is sent while requests are pending, and the timeout for its
/// acknowledgement.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
