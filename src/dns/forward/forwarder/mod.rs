//! Implements the `Forwarder`, which answers queries from the cache or from upstream servers.

mod configure;

mod findings;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use hickory_proto::rr::Name;
use lictor_base::model::config::forward::ForwardConfig;
use lictor_base::model::limits::{DNS_QUERIES_WAITING_MAX, FORWARD_CACHE_BYTES_MAX};
use lictor_base::problems::ProblemList;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::future::FutureExt as _;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::configure::PreparedRoutes;
use crate::forward::cache::{CacheLookup, FailureRecheck, ForwardCache};
use crate::forward::clock::MonotonicClock;
use crate::forward::error::ForwardError;
use crate::forward::hosts::{self, HostAddresses};
use crate::forward::mixed_case::MixedCaseDomains;
use crate::forward::probe::LoopProbes;
use crate::forward::quota::SharedLimit;
use crate::forward::routes::{Route, RouteLimits, RouteTable};
use crate::forward::sockets::SocketPool;
use crate::forward::telemetry;
use crate::forward::upstreams::{Upstreams, join_or_start_fetch};
use crate::forward::wire::QueryEntropy;
use crate::responder::upstream::{UpstreamAnswer, UpstreamError, UpstreamQuery, UpstreamResult};

/// Forwards queries to the servers of forwarded zones and to recursors, and caches their answers.
/// Requires a Tokio runtime. Dropping it cancels all its tasks.
pub struct Forwarder {
    shared: Arc<ForwarderInner>,
}

/// State shared between a forwarder and its tasks.
pub(in crate::forward) struct ForwarderInner {
    routes: ArcSwap<RouteTable>,
    limits: RouteLimits,
    pub(in crate::forward) sockets: SocketPool,
    pub(in crate::forward) mixed_case: MixedCaseDomains,
    pub(in crate::forward) probes: LoopProbes,
    /// Limits how many forwarded zones are probed at once.
    pub(in crate::forward) zone_probe_turns: Semaphore,
    pub(in crate::forward) clock: MonotonicClock,
    pub(in crate::forward) rng: Mutex<fastrand::Rng>,
    pub(in crate::forward) options: ForwarderOptions,
    /// The addresses of this agent's DNS listeners.
    listeners: Vec<SocketAddr>,
    problems: ProblemList,
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// What a forwarder needs from the agent.
#[derive(Clone, Debug, Default)]
pub struct ForwarderHost {
    /// The bound addresses of this agent's DNS server, as reported by the kernel.
    pub listeners: Vec<SocketAddr>,
    /// Limits concurrent fetches, each of which holds a socket open.
    pub in_flight_max: usize,
    /// Seeds the random ordering of servers.
    pub seed: u64,
    /// Receives a problem for each route that has servers, but no usable one.
    pub problems: ProblemList,
}

/// Settings that are not user-configurable but that tests override.
#[derive(Clone, Debug)]
pub(in crate::forward) struct ForwarderOptions {
    /// How long a client waits for a fresh answer before it gets the stale one (the "client
    /// response timer" of RFC 8767 §5).
    pub(in crate::forward) stale_after: Duration,
    /// Interval between the probes for forwarding loops while all recursors are healthy.
    pub(in crate::forward) probe_interval: Duration,
    pub(in crate::forward) resolv_conf: PathBuf,
    /// The file in which systemd-resolved lists its upstream servers.
    pub(in crate::forward) resolved_upstreams: PathBuf,
    pub(in crate::forward) entropy: fn() -> QueryEntropy,
}

impl Forwarder {
    /// Creates a forwarder, after resolving the servers that are configured by host name.
    ///
    /// # Errors
    /// Returns [`ForwardError::OwnListener`] if a server is one of the host's listeners.
    pub async fn new(config: &ForwardConfig, host: ForwarderHost) -> Result<Self, ForwardError> {
        let hosts = hosts::resolve_host_names(config.servers(), &HostAddresses::new()).await;
        let options = ForwarderOptions::default();
        let routes = PreparedRoutes::new(config, hosts, &host.listeners, &options)?;
        Ok(Self::start(routes, host, options, MonotonicClock::start()))
    }

    fn start(
        routes: PreparedRoutes,
        ForwarderHost { listeners, in_flight_max, seed, problems }: ForwarderHost,
        options: ForwarderOptions,
        clock: MonotonicClock,
    ) -> Self {
        let stop = CancellationToken::new();
        let limits = RouteLimits {
            fetches: SharedLimit::new(in_flight_max),
            waiting_clients: SharedLimit::new(DNS_QUERIES_WAITING_MAX),
        };
        let (config, addresses) = routes.recursors;
        let cache = Arc::new(ForwardCache::new(FORWARD_CACHE_BYTES_MAX));
        let recursors = Upstreams::new(Route::new(None, &limits, &stop), config, addresses, cache);
        let recursors = Arc::new(ArcSwap::from_pointee(recursors));
        let shared = Arc::new(ForwarderInner {
            routes: ArcSwap::from_pointee(RouteTable::new(Arc::clone(&recursors), Vec::new())),
            limits,
            sockets: SocketPool::default(),
            mixed_case: MixedCaseDomains::new(),
            probes: LoopProbes::default(),
            zone_probe_turns: Semaphore::new(ZONES_PROBED_MAX),
            clock,
            rng: Mutex::new(fastrand::Rng::with_seed(seed)),
            options,
            listeners,
            problems,
            tasks: TaskTracker::new(),
            stop,
        });
        shared.start_prober(&recursors);
        shared.replace_zones(routes.zones);
        Self { shared }
    }

    /// Validates a new configuration, and resolves the host names of its servers.
    ///
    /// # Errors
    /// Returns [`ForwardError::OwnListener`] if a server is this agent.
    pub async fn prepare(&self, config: &ForwardConfig) -> Result<PreparedRoutes, ForwardError> {
        let shared = &self.shared;
        let routes = shared.routes.load_full();
        let previous = routes.iter().flat_map(|it| it.load().resolved.hosts.clone()).collect();
        let hosts = hosts::resolve_host_names(config.servers(), &previous).await;
        PreparedRoutes::new(config, hosts, &shared.listeners, &shared.options)
    }

    /// Switches to new servers. In-flight queries to the old ones still complete. The cached answers
    /// expire.
    pub fn reconfigure(&self, PreparedRoutes { recursors, zones }: PreparedRoutes) {
        let (config, addresses) = recursors;
        self.shared.replace_servers(&self.shared.routes.load().recursors, config, addresses);
        self.shared.replace_zones(zones);
    }

    /// Returns whether any recursor is configured, even one that has no address yet. If not,
    /// queries outside the forwarded zones are refused.
    #[must_use]
    pub fn has_recursors(&self) -> bool {
        !self.shared.routes.load().recursors.load().config.servers.is_empty()
    }

    /// Returns the cached answer or failure for `query` without waiting, or `None` if the recursors
    /// must be queried.
    #[must_use]
    pub fn lookup_cached(&self, query: &UpstreamQuery) -> Option<UpstreamResult> {
        let now = self.shared.clock.now();
        let fetched = match self.shared.routes.load().select(query).load().cache.lookup(query, now)
        {
            CacheLookup::Fresh(answer) | CacheLookup::Stale(answer, FailureRecheck::Later) => {
                UpstreamResult::Answered(answer)
            }
            CacheLookup::Failed(failure) => UpstreamResult::Failed(failure),
            CacheLookup::Stale(_, FailureRecheck::Due | FailureRecheck::Retry)
            | CacheLookup::Missing => return None,
        };
        telemetry::count_cache_hit(&fetched);
        Some(fetched)
    }

    /// Returns the cached result, or else queries the recursors. Identical concurrent queries share
    /// one fetch.
    ///
    /// Waits at most [`FORWARD_TIME_MAX`](lictor_base::model::limits::FORWARD_TIME_MAX). Dropping
    /// the future does not cancel the fetch, and its result is still cached.
    pub async fn answer_from_cache_or_recursors(&self, query: UpstreamQuery) -> UpstreamResult {
        let upstreams = self.shared.routes.load().select(&query).load_full();
        let mut wait_max = self.shared.options.stale_after;
        let stale = match upstreams.cache.lookup(&query, self.shared.clock.now()) {
            CacheLookup::Fresh(answer) | CacheLookup::Stale(answer, FailureRecheck::Later) => {
                let fetched = UpstreamResult::Answered(answer);
                telemetry::count_cache_hit(&fetched);
                return fetched;
            }
            CacheLookup::Failed(failure) => {
                telemetry::count_cache_hit(&UpstreamResult::Failed(failure));
                return UpstreamResult::Failed(failure);
            }
            CacheLookup::Stale(answer, FailureRecheck::Due) => Some(answer),
            CacheLookup::Stale(answer, FailureRecheck::Retry) => {
                wait_max = if upstreams.is_in_flight(&query) {
                    Duration::ZERO
                } else {
                    wait_max / RETRY_WAIT_DIVISOR
                };
                Some(answer)
            }
            CacheLookup::Missing => None,
        };
        let has_rivals = self.shared.has_zones();
        let Some(_permit) = upstreams.route.waiting_clients.try_acquire(has_rivals) else {
            return stale_answer_or_failure(stale, UpstreamError::Overloaded);
        };
        let completion = match join_or_start_fetch(&self.shared, &upstreams, &query) {
            Ok(pending) => pending.wait_for_result(),
            Err(failure) => return stale_answer_or_failure(stale, failure),
        };
        let Some(stale) = stale else {
            let fetched = completion.await;
            telemetry::count_cache_miss(&fetched);
            return fetched;
        };
        // On timeout, serve the stale answer while the fetch continues and refreshes the cache (RFC
        // 8767 §5).
        match timeout(wait_max, completion).await {
            Ok(UpstreamResult::Answered(answer)) => {
                let fetched = UpstreamResult::Answered(answer);
                telemetry::count_cache_miss(&fetched);
                fetched
            }
            Ok(UpstreamResult::Failed(failure)) => stale_answer_or_failure(Some(stale), failure),
            Err(_) => stale_answer_or_failure(Some(stale), UpstreamError::Unreachable),
        }
    }

    /// Checks a query from `client` for signs of a forwarding loop: `client` is one of the
    /// recursors, and this agent is already forwarding the same query. In that case a loop probe is
    /// sent, which confirms the loop before the query times out.
    pub fn probe_if_loop_suspected(&self, client: IpAddr, query: &UpstreamQuery) {
        let upstreams = self.shared.routes.load().select(query).load();
        let is_recursor = upstreams
            .addresses()
            .iter()
            .any(|recursor| recursor.ip().to_canonical() == client.to_canonical());
        if is_recursor && upstreams.is_in_flight(query) {
            upstreams.route.probe_trigger.notify_one();
        }
    }

    /// Returns whether `name` is the unique name of a query that this agent sent to a recursor to
    /// test for a forwarding loop. If so, the recursor has sent that query back, and the caller must
    /// respond with an error instead of forwarding.
    #[must_use]
    pub fn intercept_loop_probe(&self, name: &Name) -> bool {
        self.shared.probes.intercept(name)
    }

    /// Cancels all tasks and waits for them to finish.
    pub async fn stop(&self) {
        self.shared.stop.cancel();
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        self.shared.stop.cancel();
    }
}

impl ForwarderInner {
    pub(in crate::forward) fn has_zones(&self) -> bool {
        !self.routes.load().zones.is_empty()
    }

    /// Spawns a task that is cancelled when the forwarder stops.
    pub(in crate::forward) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(task.with_cancellation_token_owned(self.stop.clone()));
    }
}

impl Default for ForwarderOptions {
    fn default() -> Self {
        Self {
            stale_after: Duration::from_millis(1_800),
            probe_interval: Duration::from_secs(300),
            resolv_conf: PathBuf::from("/etc/resolv.conf"),
            resolved_upstreams: PathBuf::from("/run/systemd/resolve/resolv.conf"),
            entropy: QueryEntropy::random,
        }
    }
}

/// Returns the stale answer if there is one, and otherwise the failure.
fn stale_answer_or_failure(
    stale: Option<Arc<UpstreamAnswer>>,
    failure: UpstreamError,
) -> UpstreamResult {
    let fetched = stale.map_or(UpstreamResult::Failed(failure), UpstreamResult::Answered);
    telemetry::count_cache_miss(&fetched);
    fetched
}

/// Shortens the wait for a recursor that has just failed to 0.1 s.
const RETRY_WAIT_DIVISOR: u32 = 18;

/// Maximum number of forwarded zones whose servers are probed at once. Each probe needs a socket.
const ZONES_PROBED_MAX: usize = 32;

#[cfg(test)]
mod tests;
