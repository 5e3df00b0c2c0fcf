//! Servers of the pool → the one that this agent's calls go to, until it fails.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::lock::lock;
use lictor_state::cluster::{RpcCall, RpcError, RpcMethod, RpcTransport};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::remote::cache::RemoteQueryError;

/// The server that this agent's calls go to. Each agent has an order of its own, so that the agents of a pool spread
/// over its servers. Clones are the same one.
///
/// It also knows whether any of them can be reached: while none can, questions end soon.
#[derive(Clone)]
pub struct ServerRoute {
    shared: Arc<ServerRouteInner>,
}

struct ServerRouteInner {
    state: Mutex<RouteState>,
    current: watch::Sender<Option<SocketAddr>>,
}

/// The servers' RPC addresses; calls go to the first.
struct RouteState {
    servers: Vec<SocketAddr>,
    /// Those that could not be reached, and have not answered since.
    lost: BTreeMap<SocketAddr, ConnectionFailure>,
    /// When the last try failed.
    last_failure: Instant,
    /// Since when all are lost, or there is none.
    all_lost_since: Option<Instant>,
    rng: fastrand::Rng,
}

/// How a server was lost.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ConnectionFailure {
    /// Its machine lets nobody in.
    Refused,
    /// Nothing was heard: it may be far away.
    TimedOut,
}

impl ServerRoute {
    /// A route to no server. The seed decides the order in which servers are used.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let now = Instant::now();
        let state = RouteState {
            servers: Vec::new(),
            lost: BTreeMap::new(),
            last_failure: now,
            all_lost_since: Some(now),
            rng: fastrand::Rng::with_seed(seed),
        };
        let shared = ServerRouteInner { state: Mutex::new(state), current: watch::channel(None).0 };
        Self { shared: Arc::new(shared) }
    }

    /// The servers that calls may go to. They go on to the same one as long as it is among them.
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

    /// The servers that calls may go to, in the order of their addresses.
    #[must_use]
    pub(super) fn servers(&self) -> Vec<SocketAddr> {
        let mut servers = lock(&self.shared.state).servers.clone();
        servers.sort_unstable();
        servers
    }

    /// Calls a server. One that does not answer loses its place.
    pub(super) async fn call(
        &self,
        transport: &dyn RpcTransport,
        server: SocketAddr,
        method: RpcMethod,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, RpcError> {
        let call = RpcCall { method, body, timeout, connect_timeout: CONNECT_TIMEOUT };
        let started = Instant::now();
        let result = transport.call(server, call).await;
        match &result {
            Ok(_) | Err(RpcError::Refused(_)) => self.mark_reachable(server),
            // Its connection lasted all the time: the server is slow, and not gone.
            Err(RpcError::Unanswered { .. }) if timeout <= started.elapsed() => {
                self.mark_reachable(server)
            }
            Err(RpcError::Unsent { .. }) if started.elapsed() < CONNECT_TIMEOUT => {
                self.mark_lost(server, ConnectionFailure::Refused);
            }
            Err(RpcError::Unsent { .. } | RpcError::Unanswered { .. }) => {
                self.mark_lost(server, ConnectionFailure::TimedOut);
            }
        }
        result.inspect_err(|_| self.fail_over(server))
    }

    /// Notes that a server is there.
    fn mark_reachable(&self, server: SocketAddr) {
        self.update_state(|state| {
            state.lost.remove(&server);
        });
    }

    fn mark_lost(&self, server: SocketAddr, failure: ConnectionFailure) {
        self.update_state(|state| {
            if state.servers.contains(&server) {
                state.lost.insert(server, failure);
                state.last_failure = Instant::now();
            }
        });
    }

    /// Notes that a server does not do what it should: calls go to the next one. A server that is not the current one
    /// changes nothing, because calls that failed at one time report it one after the other.
    pub fn fail_over(&self, server: SocketAddr) {
        self.update_state(|state| {
            if state.servers.first() == Some(&server) {
                state.servers.rotate_left(1);
            }
        });
    }

    pub(super) fn has_lost_all_servers(&self) -> bool {
        lock(&self.shared.state).all_lost_since.is_some()
    }

    /// How long a request may wait for a server that would wait for `usual` at best. That counts from when the last server
    /// was lost, since it bridges a restart; there is always time to find one that is back.
    #[must_use]
    pub fn effective_timeout(&self, normal_timeout: Duration) -> Duration {
        let outage = lock(&self.shared.state).outage_duration().unwrap_or_default();
        normal_timeout.saturating_sub(outage).max(normal_timeout.min(OUTAGE_TIMEOUT))
    }

    /// Repeats a question until a server answers it.
    ///
    /// # Errors
    /// [`RemoteQueryError`], where none does within `patience`, or while none can be reached if `is_hasty`.
    pub(super) async fn retry<T, F: Future<Output = Result<T, String>>>(
        &self,
        (time_limit, fail_fast): (Duration, bool),
        attempt: impl Fn() -> F,
    ) -> Result<T, RemoteQueryError> {
        let started = Instant::now();
        let mut reason = "none is known".to_owned();
        let mut delay = RETRY_DELAY;
        loop {
            let is_lost = fail_fast && lock(&self.shared.state).should_fail_fast();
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
            sleep_until(deadline.min(Instant::now() + delay)).await;
            // Servers that all refuse are not asked a hundred times.
            delay = (delay * 2).min(RETRY_DELAY_MAX);
        }
    }

    /// Chooses again among all servers, so that those that started lately get their share.
    pub fn rebalance(&self) {
        self.update_state(|state| state.rng.shuffle(&mut state.servers));
    }

    /// Where calls go, as soon as a server is known.
    pub async fn wait_for_server(&self) -> SocketAddr {
        let mut current = self.shared.current.subscribe();
        let known = current.wait_for(Option::is_some).await.ok().and_then(|server| *server);
        match known {
            Some(server) => server,
            // The sender lives as long as this.
            None => std::future::pending().await,
        }
    }

    /// Where calls go now, if any server is known.
    #[must_use]
    pub fn current(&self) -> Option<SocketAddr> {
        *self.shared.current.borrow()
    }

    fn update_state(&self, update: impl FnOnce(&mut RouteState)) {
        let mut state = lock(&self.shared.state);
        update(&mut state);
        if state.servers.iter().any(|server| !state.lost.contains_key(server)) {
            state.all_lost_since = None;
        } else {
            state.all_lost_since.get_or_insert_with(Instant::now);
        }
        let first = state.servers.first().copied();
        self.shared.current.send_if_modified(|current| std::mem::replace(current, first) != first);
    }
}

impl RouteState {
    /// For how long no server could be reached. Where nobody has tried lately, they may be back.
    fn outage_duration(&self) -> Option<Duration> {
        let is_recent = self.servers.is_empty() || self.last_failure.elapsed() < FAILURE_TTL;
        self.all_lost_since.filter(|_| is_recent).map(|since| since.elapsed())
    }

    /// Whether a question is not worth a wait: each server lets nobody in, or would have answered by now from far away.
    fn should_fail_fast(&self) -> bool {
        let is_refused = |server| self.lost.get(server) == Some(&ConnectionFailure::Refused);
        let all_refused = !self.servers.is_empty() && self.servers.iter().all(is_refused);
        self.outage_duration().is_some_and(|outage| all_refused || SLOW_LINK_GRACE <= outage)
    }
}

/// How long a connection to a server may take, before another one is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// The time in which a server answers to which a round trip takes 600 ms: its connection was begun before it counted as
/// lost.
const SLOW_LINK_GRACE: Duration = Duration::from_millis(1_500);

/// How long a failed try says something. An agent that follows servers tries more often than that.
const FAILURE_TTL: Duration = Duration::from_secs(3);

/// Time to find a server that is back, for each question while none can be reached. DNS may need two: one about its token
/// comes first.
const OUTAGE_TIMEOUT: Duration = Duration::from_millis(100);

/// The pause before another server is asked.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The longest pause before another server is asked.
const RETRY_DELAY_MAX: Duration = Duration::from_millis(160);

#[cfg(test)]
mod tests;
