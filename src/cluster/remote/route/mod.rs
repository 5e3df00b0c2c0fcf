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

use crate::remote::held::FollowFault;

/// The server that this agent's calls go to. Each agent has an order of its own, so that the agents of a pool spread
/// over its servers. Clones are the same one.
///
/// It also knows whether any of them can be reached: while none can, questions end soon.
#[derive(Clone)]
pub struct ServerRoute {
    shared: Arc<RouteInner>,
}

struct RouteInner {
    order: Mutex<RouteOrder>,
    current: watch::Sender<Option<SocketAddr>>,
}

/// The servers' RPC addresses; calls go to the first.
struct RouteOrder {
    servers: Vec<SocketAddr>,
    /// Those that could not be reached, and have not answered since.
    lost: BTreeMap<SocketAddr, Loss>,
    /// When the last try failed.
    tried: Instant,
    /// Since when all are lost, or there is none.
    all_lost_since: Option<Instant>,
    rng: fastrand::Rng,
}

/// How a server was lost.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Loss {
    /// Its machine lets nobody in.
    Closed,
    /// Nothing was heard: it may be far away.
    Silent,
}

impl ServerRoute {
    /// A route to no server. The seed decides the order in which servers are used.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let now = Instant::now();
        let order = RouteOrder {
            servers: Vec::new(),
            lost: BTreeMap::new(),
            tried: now,
            all_lost_since: Some(now),
            rng: fastrand::Rng::with_seed(seed),
        };
        let shared = RouteInner { order: Mutex::new(order), current: watch::channel(None).0 };
        Self { shared: Arc::new(shared) }
    }

    /// The servers that calls may go to. They go on to the same one as long as it is among them.
    pub fn set_servers(&self, servers: &[SocketAddr]) {
        self.change(|order| {
            order.servers.retain(|server| servers.contains(server));
            order.lost.retain(|server, _| servers.contains(server));
            let mut new: Vec<SocketAddr> = servers.to_vec();
            new.retain(|server| !order.servers.contains(server));
            order.rng.shuffle(&mut new);
            order.servers.extend(new);
        });
    }

    /// The servers that calls may go to, in the order of their addresses.
    #[must_use]
    pub(super) fn servers(&self) -> Vec<SocketAddr> {
        let mut servers = lock(&self.shared.order).servers.clone();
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
        let begun = Instant::now();
        let answered = transport.call(server, call).await;
        match &answered {
            Ok(_) | Err(RpcError::Refused(_)) => self.hear(server),
            // Its connection lasted all the time: the server is slow, and not gone.
            Err(RpcError::Unanswered { .. }) if timeout <= begun.elapsed() => self.hear(server),
            Err(RpcError::Unsent { .. }) if begun.elapsed() < CONNECT_TIMEOUT => {
                self.lose(server, Loss::Closed);
            }
            Err(RpcError::Unsent { .. } | RpcError::Unanswered { .. }) => {
                self.lose(server, Loss::Silent);
            }
        }
        answered.inspect_err(|_| self.fail(server))
    }

    /// Notes that a server is there.
    fn hear(&self, server: SocketAddr) {
        self.change(|order| {
            order.lost.remove(&server);
        });
    }

    fn lose(&self, server: SocketAddr, loss: Loss) {
        self.change(|order| {
            if order.servers.contains(&server) {
                order.lost.insert(server, loss);
                order.tried = Instant::now();
            }
        });
    }

    /// Notes that a server does not do what it should: calls go to the next one. A server that is not the current one
    /// changes nothing, because calls that failed at one time report it one after the other.
    pub fn fail(&self, server: SocketAddr) {
        self.change(|order| {
            if order.servers.first() == Some(&server) {
                order.servers.rotate_left(1);
            }
        });
    }

    pub(super) fn are_all_lost(&self) -> bool {
        lock(&self.shared.order).all_lost_since.is_some()
    }

    /// How long a request may wait for a server that would wait for `usual` at best. That counts from when the last server
    /// was lost, since it bridges a restart; there is always time to find one that is back.
    #[must_use]
    pub fn patience(&self, usual: Duration) -> Duration {
        let lost_for = lock(&self.shared.order).lost_for().unwrap_or_default();
        usual.saturating_sub(lost_for).max(usual.min(PATIENCE_MIN))
    }

    /// Repeats a question until a server answers it.
    ///
    /// # Errors
    /// [`FollowFault`], where none does within `patience`, or while none can be reached if `is_hasty`.
    pub(super) async fn retry<T, F: Future<Output = Result<T, String>>>(
        &self,
        (patience, is_hasty): (Duration, bool),
        ask: impl Fn() -> F,
    ) -> Result<T, FollowFault> {
        let begun = Instant::now();
        let mut reason = "none is known".to_owned();
        let mut pause = RETRY_PAUSE;
        loop {
            let is_lost = is_hasty && lock(&self.shared.order).is_lost();
            let patience = if is_lost { patience.min(PATIENCE_MIN) } else { patience };
            let give_up = begun + patience;
            match timeout_at(give_up, ask()).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(fault)) => reason = fault,
                Err(_elapsed) => {}
            }
            if give_up <= Instant::now() {
                return Err(FollowFault::Unreachable(reason));
            }
            sleep_until(give_up.min(Instant::now() + pause)).await;
            // Servers that all refuse are not asked a hundred times.
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
    }

    /// Chooses again among all servers, so that those that started lately get their share.
    pub fn rebalance(&self) {
        self.change(|order| order.rng.shuffle(&mut order.servers));
    }

    /// Where calls go, as soon as a server is known.
    pub async fn known(&self) -> SocketAddr {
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

    fn change(&self, change: impl FnOnce(&mut RouteOrder)) {
        let mut order = lock(&self.shared.order);
        change(&mut order);
        if order.servers.iter().any(|server| !order.lost.contains_key(server)) {
            order.all_lost_since = None;
        } else {
            order.all_lost_since.get_or_insert_with(Instant::now);
        }
        let first = order.servers.first().copied();
        self.shared.current.send_if_modified(|current| std::mem::replace(current, first) != first);
    }
}

impl RouteOrder {
    /// For how long no server could be reached. Where nobody has tried lately, they may be back.
    fn lost_for(&self) -> Option<Duration> {
        let is_known = self.servers.is_empty() || self.tried.elapsed() < LOSS_COUNTS;
        self.all_lost_since.filter(|_| is_known).map(|since| since.elapsed())
    }

    /// Whether a question is not worth a wait: each server lets nobody in, or would have answered by now from far away.
    fn is_lost(&self) -> bool {
        let is_closed = |server| self.lost.get(server) == Some(&Loss::Closed);
        let are_closed = !self.servers.is_empty() && self.servers.iter().all(is_closed);
        self.lost_for().is_some_and(|lost_for| are_closed || FAR_AWAY <= lost_for)
    }
}

/// How long a connection to a server may take, before another one is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// The time in which a server answers to which a round trip takes 600 ms: its connection was begun before it counted as
/// lost.
const FAR_AWAY: Duration = Duration::from_millis(1_500);

/// How long a failed try says something. An agent that follows servers tries more often than that.
const LOSS_COUNTS: Duration = Duration::from_secs(3);

/// Time to find a server that is back, for each question while none can be reached. DNS may need two: one about its token
/// comes first.
const PATIENCE_MIN: Duration = Duration::from_millis(100);

/// The pause before another server is asked.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The longest pause before another server is asked.
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(160);

#[cfg(test)]
mod tests;
