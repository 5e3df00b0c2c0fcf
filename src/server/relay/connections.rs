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
pub(super) struct Connections<D> {
    dial: D,
    /// Throttles the warning about a server's connection limit.
    over_limit: LogThrottle,
    /// Locked while one is opened, so that the requests that come meanwhile share it.
    open: Mutex<Open>,
}

struct Open {
    connections: Vec<Arc<RelayConnection>>,
    /// How long the next server may take to accept a connection.
    patience: Duration,
}

/// A connection. It ends when nothing uses it any more.
struct RelayConnection {
    server: SocketAddr,
    requests: http2::SendRequest<Body>,
    /// How many requests it still has room for.
    places: Arc<Semaphore>,
    _tasks: ConnectionTasks,
}

/// Room for one request, until its answer is read.
pub(super) struct RequestPermit {
    connection: Arc<RelayConnection>,
    _permit: OwnedSemaphorePermit,
}

/// Why there is no place.
pub(super) enum PlaceFault {
    /// The server cannot be reached.
    Unreachable(String),
    /// All connections are full.
    Full,
}

impl<D: Dialer> Connections<D> {
    pub(super) fn new(dial: D) -> Self {
        let open = Open { connections: Vec::new(), patience: PATIENCE_MIN };
        Self { dial, over_limit: LogThrottle::default(), open: Mutex::new(open) }
    }

    /// A place on a connection to this server, for which one is opened if need be. Connections to other servers end with
    /// their requests.
    pub(super) async fn place(&self, server: SocketAddr) -> Result<RequestPermit, PlaceFault> {
        let mut open = self.open.lock().await;
        let Open { connections, patience } = &mut *open;
        connections
            .retain(|connection| connection.server == server && !connection.requests.is_closed());
        if let Some(place) = connections.iter().find_map(place_on) {
            return Ok(place);
        }
        if RELAY_CONNECTIONS_MAX <= connections.len() {
            return Err(PlaceFault::Full);
        }
        let begun = Instant::now();
        let connecting = connect(&self.dial, server, &self.over_limit);
        let Ok(connection) = timeout(*patience, connecting).await else {
            // All servers may be far away.
            *patience = (*patience * 2).min(PATIENCE_MAX);
            return Err(PlaceFault::Unreachable("it does not answer".to_owned()));
        };
        let connection = Arc::new(connection.map_err(PlaceFault::Unreachable)?);
        *patience = (begun.elapsed() * 3).clamp(PATIENCE_MIN, PATIENCE_MAX);
        connections.push(Arc::clone(&connection));
        place_on(&connection).ok_or(PlaceFault::Full)
    }
}

fn place_on(connection: &Arc<RelayConnection>) -> Option<RequestPermit> {
    let permit = Arc::clone(&connection.places).try_acquire_owned().ok()?;
    Some(RequestPermit { connection: Arc::clone(connection), _permit: permit })
}

async fn connect<D: Dialer>(
    dial: &D,
    server: SocketAddr,
    over_limit: &LogThrottle,
) -> Result<RelayConnection, String> {
    let stream = connect_http(dial, server, over_limit).await?;
    let tasks = ConnectionTasks::default();
    let streams_max = usize::try_from(RELAYED_REQUESTS_MAX).unwrap_or(usize::MAX);
    let (requests, connection) = http2::Builder::new(tasks.starter())
        .timer(TokioTimer::new())
        .keep_alive_interval(SILENCE_MAX)
        .keep_alive_timeout(SILENCE_MAX)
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
        .map_err(|fault| fault.to_string())?;
    tasks.spawn(async move {
        if let Err(fault) = connection.await {
            tracing::debug!(%server, error = %fault, "lost a connection for HTTP requests");
        }
    });
    let places = Arc::new(Semaphore::new(streams_max));
    Ok(RelayConnection { server, requests, places, _tasks: tasks })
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
        let response = self.connection.requests.clone().try_send_request(request).await?;
        Ok(response.map(|body| attach_guard(Body::new(body), self)))
    }
}

/// How long a server may take to accept a connection at first, before another one is tried.
const PATIENCE_MIN: Duration = Duration::from_millis(500);

/// The same after several that did not answer in time.
const PATIENCE_MAX: Duration = Duration::from_secs(5);

/// How long a server may say nothing while requests wait, before it is asked whether it is there, and how long it may take
/// to answer that.
const SILENCE_MAX: Duration = Duration::from_secs(2);
