//! Pools the HTTP/2 connections to a server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::limits::RELAY_CONNECTIONS_MAX;
use lictor_base::supervise::LogThrottle;
use lictor_base::supervise::process::in_current_sim_process;
use lictor_cluster::remote::ServerRoute;
use lictor_cluster::rpc::{Dialer, connect_http};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::relay::client::{RelayConnection, RequestPermit};

/// The open HTTP/2 connections to the current server.
pub(super) struct RelayConnectionPool<D> {
    connector: Arc<Connector<D>>,
    /// Stays locked while a connection is being opened, so that concurrent requests share the new
    /// connection.
    state: Mutex<RelayPoolState>,
}

struct RelayPoolState {
    connections: Vec<Arc<RelayConnection>>,
    /// The [`Dialer::address_epoch`] of those connections.
    address_epoch: u64,
    /// Holds at most one connection attempt. It outlives the request that has started it: under a
    /// backlog, each request expires soon after it gets the lock, so no attempt would ever finish.
    attempt: JoinSet<Option<RelayConnection>>,
}

struct Connector<D> {
    dialer: D,
    route: ServerRoute,
    /// Rate-limits the warning that a server has refused a connection because of its connection
    /// limit.
    limit_warning: LogThrottle,
    /// The timeout for the next connection attempt. It doubles after a timeout, and is set to three
    /// times the connect time after a success, within fixed bounds.
    connect_timeout: parking_lot::Mutex<Duration>,
}

pub(super) enum AcquirePermitError {
    /// No connection could be opened, and the route has failed over.
    Unreachable,
    /// The maximum number of connections is open, and all are at their request limit.
    Full,
}

impl<D: Dialer> RelayConnectionPool<D> {
    pub(super) fn new(dialer: D, route: ServerRoute) -> Self {
        let connector = Connector {
            dialer,
            route,
            limit_warning: LogThrottle::default(),
            connect_timeout: CONNECT_TIMEOUT_MIN.into(),
        };
        let state =
            RelayPoolState { connections: Vec::new(), address_epoch: 0, attempt: JoinSet::new() };
        Self { connector: Arc::new(connector), state: Mutex::new(state) }
    }

    /// Acquires a request slot on a connection to the current server, opening a new connection if
    /// necessary. Connections to other servers close once their requests finish.
    ///
    /// The server is chosen under the lock, after the previous attempt has ended. Otherwise, each
    /// waiting request would try a failed server again, and hold up all the others.
    pub(super) async fn acquire_permit(&self) -> Result<RequestPermit, AcquirePermitError> {
        let mut state = self.state.lock().await;
        state.finish_attempt().await;
        let server = self.connector.route.wait_for_server().await;
        let RelayPoolState { connections, address_epoch, attempt } = &mut *state;
        if std::mem::replace(address_epoch, self.connector.dialer.address_epoch()) != *address_epoch
        {
            connections.clear();
        }
        connections.retain(|connection| connection.server == server && !connection.is_closed());
        if let Some(permit) = connections.iter().find_map(RelayConnection::try_acquire_permit) {
            return Ok(permit);
        }
        if RELAY_CONNECTIONS_MAX <= connections.len() {
            return Err(AcquirePermitError::Full);
        }
        let connector = Arc::clone(&self.connector);
        attempt.spawn(in_current_sim_process(connector.connect_or_fail_over(server)));
        let connection = state.finish_attempt().await.ok_or(AcquirePermitError::Unreachable)?;
        connection.try_acquire_permit().ok_or(AcquirePermitError::Full)
    }
}

impl RelayPoolState {
    /// Waits for the running attempt, if there is one, and adds its connection to the pool.
    async fn finish_attempt(&mut self) -> Option<&Arc<RelayConnection>> {
        let connection = self.attempt.join_next().await?.ok()??;
        self.connections.push(Arc::new(connection));
        self.connections.last()
    }
}

impl<D: Dialer> Connector<D> {
    async fn connect_or_fail_over(self: Arc<Self>, server: SocketAddr) -> Option<RelayConnection> {
        let connected = tokio::select! {
            biased;
            () = self.route.wait_for_removal(server) => Err("it is no longer listed".to_owned()),
            connected = self.connect(server) => connected,
        };
        if let Err(reason) = &connected {
            tracing::debug!(%server, reason, "cannot forward requests to a server");
            self.route.fail_over(server);
        }
        connected.ok()
    }

    async fn connect(&self, server: SocketAddr) -> Result<RelayConnection, String> {
        let started = Instant::now();
        let limit = *self.connect_timeout.lock();
        let connecting = async {
            let stream = connect_http(&self.dialer, server, &self.limit_warning).await?;
            RelayConnection::open(server, stream).await.map_err(|error| error.to_string())
        };
        let Ok(connection) = timeout(limit, connecting).await else {
            // Double the timeout for the next attempt. If every server is on a high-latency link, a
            // fixed timeout would never allow a connection.
            *self.connect_timeout.lock() = (limit * 2).min(CONNECT_TIMEOUT_MAX);
            return Err("it does not answer".to_owned());
        };
        let connection = connection?;
        *self.connect_timeout.lock() =
            (started.elapsed() * 3).clamp(CONNECT_TIMEOUT_MIN, CONNECT_TIMEOUT_MAX);
        Ok(connection)
    }
}

/// The initial timeout for connecting to a server before the next one is tried.
const CONNECT_TIMEOUT_MIN: Duration = Duration::from_millis(500);

/// Upper bound for the connect timeout, which doubles after each attempt that times out.
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(5);
