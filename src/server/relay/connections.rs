//! Server → a place for one more request on a connection to it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use hyper::client::conn::{TrySendError, http2};
use hyper_util::rt::{TokioIo, TokioTimer};
use lictor_api::response::guarded_body::attach_guard;
use lictor_base::model::limits::{
    RELAY_CONNECTIONS_MAX, RELAY_STREAM_WINDOW_BYTES, RELAYED_REQUESTS_MAX,
};
use lictor_cluster::rpc::{Dialer, LogThrottle, connect_http};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use crate::server::relay::ConnectionTasks;

/// The open connections to the server that requests go to.
pub(super) struct RelayConnectionPool<D> {
    dialer: D,
    /// Throttles the warning about a server's connection limit.
    limit_warning: LogThrottle,
    /// Locked while one is opened, so that the requests that come meanwhile share it.
    state: Mutex<RelayPoolState>,
}

struct RelayPoolState {
    connections: Vec<Arc<RelayConnection>>,
    /// How long the next server may take to accept a connection.
    connect_timeout: Duration,
}

/// A connection. It ends when nothing uses it any more.
struct RelayConnection {
    server: SocketAddr,
    sender: http2::SendRequest<Body>,
    /// How many requests it still has room for.
    permits: Arc<Semaphore>,
    _tasks: ConnectionTasks,
}

/// Room for one request, until its answer is read.
pub(super) struct RequestPermit {
    connection: Arc<RelayConnection>,
    _permit: OwnedSemaphorePermit,
}

/// Why there is no place.
pub(super) enum AcquirePermitError {
    /// The server cannot be reached.
    Unreachable(String),
    /// All connections are full.
    Full,
}

impl<D: Dialer> RelayConnectionPool<D> {
    pub(super) fn new(dialer: D) -> Self {
        let state =
            RelayPoolState { connections: Vec::new(), connect_timeout: CONNECT_TIMEOUT_MIN };
        Self { dialer, limit_warning: LogThrottle::default(), state: Mutex::new(state) }
    }

    /// A place on a connection to this server, for which one is opened if need be. Connections to other servers end with
    /// their requests.
    pub(super) async fn acquire_permit(
        &self,
        server: SocketAddr,
    ) -> Result<RequestPermit, AcquirePermitError> {
        let mut state = self.state.lock().await;
        let RelayPoolState { connections, connect_timeout } = &mut *state;
        connections
            .retain(|connection| connection.server == server && !connection.sender.is_closed());
        if let Some(permit) = connections.iter().find_map(try_acquire_permit) {
            return Ok(permit);
        }
        if RELAY_CONNECTIONS_MAX <= connections.len() {
            return Err(AcquirePermitError::Full);
        }
        let started = Instant::now();
        let connecting = connect(&self.dialer, server, &self.limit_warning);
        let Ok(connection) = timeout(*connect_timeout, connecting).await else {
            // All servers may be far away.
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
    let stream = connect_http(dialer, server, limit_warning).await?;
    let tasks = ConnectionTasks::default();
    let streams_max = usize::try_from(RELAYED_REQUESTS_MAX).unwrap_or(usize::MAX);
    let (sender, connection) = http2::Builder::new(tasks.spawner())
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_INTERVAL)
        // The server's limit, which it tells only after the first requests.
        .initial_max_send_streams(streams_max)
        // Many clients may leave while the server answers them.
        .max_concurrent_reset_streams(streams_max)
        .max_local_error_reset_streams(None)
        .initial_stream_window_size(RELAY_STREAM_WINDOW_BYTES)
        // A client that does not read its answer must not hold up those of others.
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
    Ok(RelayConnection { server, sender, permits, _tasks: tasks })
}

impl RequestPermit {
    /// The server that it is a connection to.
    pub(super) fn server(&self) -> SocketAddr {
        self.connection.server
    }

    /// Sends a request, and waits for the head of its answer. A fault has the request with it if nothing of it was sent.
    pub(super) async fn send(
        self,
        request: Request,
    ) -> Result<Response, Box<TrySendError<Request>>> {
        let response = self.connection.sender.clone().try_send_request(request).await?;
        Ok(response.map(|body| attach_guard(Body::new(body), self)))
    }
}

/// How long a server may take to accept a connection at first, before another one is tried.
const CONNECT_TIMEOUT_MIN: Duration = Duration::from_millis(500);

/// The same after several that did not answer in time.
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// How long a server may say nothing while requests wait, before it is asked whether it is there, and how long it may take
/// to answer that.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
