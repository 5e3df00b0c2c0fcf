//! Pools the HTTP/2 connections to a server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::limits::RELAY_CONNECTIONS_MAX;
use lictor_base::supervise::LogThrottle;
use lictor_cluster::remote::ServerRoute;
use lictor_cluster::rpc::{Dialer, connect_http};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::relay::client::{RelayConnection, RequestPermit};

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
    /// The [`Dialer::address_epoch`] of those connections.
    address_epoch: u64,
    /// The timeout for the next connection attempt. It doubles after a timeout, and is set to three
    /// times the connect time after a success, within fixed bounds.
    connect_timeout: Duration,
}

pub(super) enum AcquirePermitError {
    /// No connection could be opened, and the route has failed over.
    Unreachable,
    /// The maximum number of connections is open, and all are at their request limit.
    Full,
}

impl<D: Dialer> RelayConnectionPool<D> {
    pub(super) fn new(dialer: D) -> Self {
        let state = RelayPoolState {
            connections: Vec::new(),
            address_epoch: 0,
            connect_timeout: CONNECT_TIMEOUT_MIN,
        };
        Self { dialer, limit_warning: LogThrottle::default(), state: Mutex::new(state) }
    }

    /// Acquires a request slot on a connection to the current server of `route`, opening a new
    /// connection if necessary. Connections to other servers close once their requests finish.
    ///
    /// The choice of the server and the failover both happen under the lock. Otherwise, each waiting
    /// request would try a failed server again, and hold up all the others.
    pub(super) async fn acquire_permit(
        &self,
        route: &ServerRoute,
    ) -> Result<RequestPermit, AcquirePermitError> {
        let mut state = self.state.lock().await;
        let server = route.wait_for_server().await;
        let RelayPoolState { connections, address_epoch, connect_timeout } = &mut *state;
        if std::mem::replace(address_epoch, self.dialer.address_epoch()) != *address_epoch {
            connections.clear();
        }
        connections.retain(|connection| connection.server == server && !connection.is_closed());
        if let Some(permit) = connections.iter().find_map(RelayConnection::try_acquire_permit) {
            return Ok(permit);
        }
        if RELAY_CONNECTIONS_MAX <= connections.len() {
            return Err(AcquirePermitError::Full);
        }
        // Boxed, so that this rare case does not enlarge every request.
        let connecting = Box::pin(async {
            tokio::select! {
                biased;
                () = route.wait_for_removal(server) => Err("it is no longer listed".to_owned()),
                connected = self.connect(server, connect_timeout) => connected,
            }
        });
        let connection = connecting.await.map(Arc::new).map_err(|reason| {
            tracing::debug!(%server, reason, "cannot forward requests to a server");
            route.fail_over(server);
            AcquirePermitError::Unreachable
        })?;
        connections.push(Arc::clone(&connection));
        connection.try_acquire_permit().ok_or(AcquirePermitError::Full)
    }

    /// Opens a connection within `connect_timeout`, and adjusts that timeout for the next attempt.
    async fn connect(
        &self,
        server: SocketAddr,
        connect_timeout: &mut Duration,
    ) -> Result<RelayConnection, String> {
        let started = Instant::now();
        let connecting = async {
            let stream = connect_http(&self.dialer, server, &self.limit_warning).await?;
            RelayConnection::open(server, stream).await.map_err(|error| error.to_string())
        };
        let Ok(connection) = timeout(*connect_timeout, connecting).await else {
            // Double the timeout for the next attempt. If every server is on a high-latency link, a
            // fixed timeout would never allow a connection.
            *connect_timeout = (*connect_timeout * 2).min(CONNECT_TIMEOUT_MAX);
            return Err("it does not answer".to_owned());
        };
        let connection = connection?;
        *connect_timeout = (started.elapsed() * 3).clamp(CONNECT_TIMEOUT_MIN, CONNECT_TIMEOUT_MAX);
        Ok(connection)
    }
}

/// The initial timeout for connecting to a server before the next one is tried.
const CONNECT_TIMEOUT_MIN: Duration = Duration::from_millis(500);

/// Upper bound for the connect timeout, which doubles after each attempt that times out.
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(5);
