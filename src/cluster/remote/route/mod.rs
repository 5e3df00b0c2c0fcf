//! Selects the server for this agent's RPC calls, and fails over to the next one on errors.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lictor_base::util::backoff::Backoff;
use lictor_state::cluster::{RpcCall, RpcError, RpcMethod, RpcTransport};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::remote::cache::RemoteQueryError;

/// Selects the server for this agent's RPC calls. Clones share the same state.
///
/// Each agent shuffles the servers, which spreads the load. The route also tracks which servers are
/// unreachable, so that requests fail fast during a full outage.
#[derive(Clone)]
pub struct ServerRoute {
    shared: Arc<ServerRouteInner>,
}

struct ServerRouteInner {
    state: Mutex<RouteState>,
    /// A copy of [`RouteState::servers`], for the tasks that wait for a change.
    servers: watch::Sender<Vec<SocketAddr>>,
    /// Is notified of each failed call.
    failures: Notify,
}

/// The servers in failover order. The first one is the current server.
struct RouteState {
    servers: Vec<SocketAddr>,
    /// The servers that were unreachable since any server last responded.
    lost: BTreeMap<SocketAddr, ConnectionFailure>,
    /// When a server was last marked as unreachable.
    last_failure: Instant,
    /// The start of the current outage, if no known server is reachable.
    all_lost_since: Option<Instant>,
    /// The error of the latest failed call. `None` while a server is reachable.
    last_error: Option<String>,
    rng: fastrand::Rng,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ConnectionFailure {
    /// The connection attempt failed before its timeout.
    Refused,
    /// The server did not respond. It may just be on a high-latency link.
    TimedOut,
}

impl ServerRoute {
    /// Creates a route without servers. `seed` determines the order in which servers are used.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let now = Instant::now();
        let state = RouteState {
            servers: Vec::new(),
            lost: BTreeMap::new(),
            last_failure: now,
            all_lost_since: Some(now),
            last_error: None,
            rng: fastrand::Rng::with_seed(seed),
        };
        let state = Mutex::new(state);
        let servers = watch::Sender::default();
        Self { shared: Arc::new(ServerRouteInner { state, servers, failures: Notify::new() }) }
    }

    /// Replaces the server list. The current server stays selected if it is in the new list.
    pub fn set_servers(&self, servers: &[SocketAddr]) {
        self.update_state(|state| {
            state.servers.retain(|server| servers.contains(server));
            state.lost.retain(|server, _| servers.contains(server));
            let mut new: Vec<SocketAddr> = servers.to_vec();
            new.retain(|server| !state.servers.contains(server));
            state.rng.shuffle(&mut new);
            state.servers.extend(new);
        });
    }

    /// Returns the servers, sorted by address.
    #[must_use]
    pub(super) fn servers(&self) -> Vec<SocketAddr> {
        let mut servers = self.shared.state.lock().servers.clone();
        servers.sort_unstable();
        servers
    }

    /// Calls a server, records whether it was reachable, and fails over on any error.
    pub(super) async fn call_and_track_reachability(
        &self,
        transport: &dyn RpcTransport,
        server: SocketAddr,
        method: RpcMethod,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, RpcError> {
        let call = RpcCall { method, body, timeout, connect_timeout: CONNECT_TIMEOUT };
        let started = Instant::now();
        metrics::counter!("consul.client.rpc").increment(1);
        let result = transport.call(server, call).await;
        match &result {
            Ok(_) | Err(RpcError::Refused(_)) => self.forget_failures(),
            // The connection stayed up until the timeout, so the server is slow but reachable.
            Err(RpcError::Unanswered { .. }) if timeout <= started.elapsed() => {
                self.forget_failures();
            }
            Err(RpcError::Unsent { .. }) if started.elapsed() < CONNECT_TIMEOUT => {
                self.mark_unreachable(server, ConnectionFailure::Refused);
            }
            Err(RpcError::Unsent { .. } | RpcError::Unanswered { .. }) => {
                self.mark_unreachable(server, ConnectionFailure::TimedOut);
            }
        }
        if let Err(error) = &result {
            metrics::counter!("consul.client.rpc.failed").increment(1);
            self.update_state(|state| state.last_error = Some(error.to_string()));
            self.shared.failures.notify_one();
        }
        result.inspect_err(|_| self.fail_over(server))
    }

    /// Returns the error of the latest call, if no server is reachable.
    #[must_use]
    pub fn outage_reason(&self) -> Option<String> {
        self.shared.state.lock().last_error.clone()
    }

    /// Waits until a call has failed since the last wait. Only one task may wait.
    pub async fn wait_for_failed_call(&self) {
        self.shared.failures.notified().await;
    }

    /// The other servers are not called while one responds, so their failures become outdated.
    fn forget_failures(&self) {
        self.update_state(|state| state.lost.clear());
    }

    fn mark_unreachable(&self, server: SocketAddr, failure: ConnectionFailure) {
        self.update_state(|state| {
            if state.servers.contains(&server) {
                state.lost.insert(server, failure);
                state.last_failure = Instant::now();
            }
        });
    }

    /// Switches to the next server if `server` is the current one. Concurrent calls that fail on
    /// the same server therefore cause only one failover.
    pub fn fail_over(&self, server: SocketAddr) {
        self.update_state(|state| {
            if state.servers.first() == Some(&server) {
                state.servers.rotate_left(1);
            }
        });
    }

    pub(super) fn has_lost_all_servers(&self) -> bool {
        self.shared.state.lock().all_lost_since.is_some()
    }

    /// Returns `normal_timeout` minus the time for which all servers have been unreachable.
    ///
    /// A request waits for a server so that a short restart causes no errors. That wait is
    /// pointless during a long outage, so it shrinks as the outage continues. It never shrinks
    /// below `OUTAGE_TIMEOUT`, so that a request can still reach a server that has recovered.
    #[must_use]
    pub fn timeout_adjusted_for_outage(&self, normal_timeout: Duration) -> Duration {
        let outage = self.shared.state.lock().outage_duration().unwrap_or_default();
        normal_timeout.saturating_sub(outage).max(normal_timeout.min(OUTAGE_TIMEOUT))
    }

    /// Retries `attempt` with exponential backoff until it succeeds.
    ///
    /// # Errors
    /// Returns an error after `time_limit`, or sooner if `fail_fast` is set and all servers are
    /// unreachable.
    pub(super) async fn retry_with_backoff<T, F: Future<Output = Result<T, String>>>(
        &self,
        (time_limit, fail_fast): (Duration, bool),
        attempt: impl Fn() -> F,
    ) -> Result<T, RemoteQueryError> {
        let started = Instant::now();
        let mut reason = "no server is known".to_owned();
        let mut backoff = Backoff::new(RETRY_DELAY, RETRY_DELAY_MAX);
        loop {
            let is_lost = fail_fast && self.shared.state.lock().should_fail_fast();
            let time_limit = if is_lost { time_limit.min(OUTAGE_TIMEOUT) } else { time_limit };
            let deadline = started + time_limit;
            match timeout_at(deadline, attempt()).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(error)) => reason = error,
                Err(_elapsed) => {}
            }
            if deadline <= Instant::now() {
                return Err(RemoteQueryError::Unreachable(reason));
            }
            // Back off, so that servers that all refuse the request are not flooded with retries.
            sleep_until(deadline.min(Instant::now() + backoff.next_delay())).await;
        }
    }

    /// Reshuffles the servers, so that recently started ones get their share of the load.
    pub fn reshuffle_servers(&self) {
        self.update_state(|state| state.rng.shuffle(&mut state.servers));
    }

    /// Returns the current server, waiting until one is known.
    pub async fn wait_for_server(&self) -> SocketAddr {
        let mut servers = self.shared.servers.subscribe();
        let known =
            servers.wait_for(|it| !it.is_empty()).await.ok().and_then(|it| it.first().copied());
        match known {
            Some(server) => server,
            // Unreachable: `self` owns the sender, so the channel cannot close.
            None => std::future::pending().await,
        }
    }

    /// Waits until the server list no longer contains `server`.
    pub async fn wait_for_removal(&self, server: SocketAddr) {
        // `self` owns the sender, so the channel cannot close.
        let _ = self.shared.servers.subscribe().wait_for(|it| !it.contains(&server)).await;
    }

    /// Returns the current server, or `None` if no server is known.
    #[must_use]
    pub fn current(&self) -> Option<SocketAddr> {
        self.shared.servers.borrow().first().copied()
    }

    fn update_state(&self, update: impl FnOnce(&mut RouteState)) {
        let mut state = self.shared.state.lock();
        update(&mut state);
        if state.servers.iter().any(|server| !state.lost.contains_key(server)) {
            state.all_lost_since = None;
            state.last_error = None;
        } else {
            state.all_lost_since.get_or_insert_with(Instant::now);
        }
        if *self.shared.servers.borrow() != state.servers {
            self.shared.servers.send_replace(state.servers.clone());
        }
    }
}

impl RouteState {
    /// Returns how long all servers have been unreachable. Returns `None` if some server is
    /// reachable, or if no call has failed within `FAILURE_TTL`, because the servers may have
    /// recovered since.
    fn outage_duration(&self) -> Option<Duration> {
        let is_recent = self.servers.is_empty() || self.last_failure.elapsed() < FAILURE_TTL;
        let since = self.all_lost_since?;
        is_recent.then(|| since.elapsed())
    }

    /// Returns whether a request should use the short `OUTAGE_TIMEOUT`: either all servers refuse
    /// connections, or they have all been unreachable for `SLOW_LINK_GRACE`, which high latency
    /// alone cannot explain.
    fn should_fail_fast(&self) -> bool {
        let is_refused = |server| self.lost.get(server) == Some(&ConnectionFailure::Refused);
        let all_refused = !self.servers.is_empty() && self.servers.iter().all(is_refused);
        self.outage_duration().is_some_and(|outage| all_refused || SLOW_LINK_GRACE <= outage)
    }
}

/// Timeout for connecting to a server before the next one is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// How long connections to all servers must keep timing out before requests fail fast. This avoids
/// mistaking a slow link for an outage: a server with a 600 ms round-trip time exceeds
/// `CONNECT_TIMEOUT`, but can still connect and respond within this time.
const SLOW_LINK_GRACE: Duration = Duration::from_millis(1_500);
const _: () = assert!(CONNECT_TIMEOUT.as_millis() < SLOW_LINK_GRACE.as_millis());

/// How long after the last failed call the servers are still assumed to be unreachable. An agent
/// with a catalog subscription retries more often than this, so for it the assumption lasts for the
/// whole outage.
const FAILURE_TTL: Duration = Duration::from_secs(3);

/// Timeout per request while all servers are unreachable. It is long enough to reach a server that
/// has recovered, and short because one DNS query may need two requests: one for the ACL token and
/// one for the queried data.
const OUTAGE_TIMEOUT: Duration = Duration::from_millis(100);

/// Initial delay before retrying on another server.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(20);

const RETRY_DELAY_MAX: Duration = Duration::from_millis(160);

#[cfg(test)]
mod tests;
