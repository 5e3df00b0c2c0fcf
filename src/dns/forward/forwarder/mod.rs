//! Implements the `Forwarder`, which answers queries from the cache or from the recursors.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use hickory_proto::rr::Name;
use lictor_base::model::config::forward::{DNS_PORT, ForwardConfig, Recursor};
use lictor_base::model::limits::FORWARD_CACHE_BYTES_MAX;
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_base::supervise::TaskSupervisor;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_util::future::FutureExt as _;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::forward::cache::{CacheLookup, FailureRecheck, ForwardCache};
use crate::forward::clock::MonotonicClock;
use crate::forward::error::ForwardError;
use crate::forward::hosts::{self, HostAddresses};
use crate::forward::probe::{self, LoopProbes};
use crate::forward::selector::{ForwardingPath, RecursorStatus};
use crate::forward::system::RecursorAddresses;
use crate::forward::upstreams::{Upstreams, join_or_start_fetch};
use crate::forward::{health, prober, system, telemetry};
use crate::responder::upstream::{UpstreamAnswer, UpstreamError, UpstreamQuery, UpstreamResult};

/// Forwards queries to recursors and caches their answers. Requires a Tokio runtime. Dropping it
/// cancels all its tasks.
pub struct Forwarder {
    shared: Arc<ForwarderInner>,
}

/// State shared between a forwarder and its tasks.
pub(in crate::forward) struct ForwarderInner {
    /// The current recursors and their in-flight queries. Replaced on reconfiguration.
    pub(in crate::forward) upstreams: ArcSwap<Upstreams>,
    pub(in crate::forward) probes: Mutex<LoopProbes>,
    /// Wakes the task that sends test queries (probes) to the recursors. It is notified if a
    /// query failed, if the recursors were reconfigured, or if a recursor sent this agent a query
    /// that is already being forwarded, which suggests a forwarding loop.
    pub(in crate::forward) probe_trigger: Notify,
    pub(in crate::forward) clock: MonotonicClock,
    pub(in crate::forward) rng: Mutex<fastrand::Rng>,
    pub(in crate::forward) options: ForwarderOptions,
    /// The addresses of this agent's DNS listeners.
    listeners: Vec<SocketAddr>,
    /// The lock also orders the updates, so that an outdated one cannot be the last.
    problems: Mutex<Option<ProblemList>>,
    notice: Mutex<Option<String>>,
    pub(in crate::forward) tasks: TaskTracker,
    pub(in crate::forward) stop: CancellationToken,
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
    /// Maximum number of distinct queries that may be waiting for the recursors at once.
    pub(in crate::forward) in_flight_max: usize,
}

/// A snapshot of a forwarder's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwarderStats {
    /// The status of each recursor, in configured order.
    pub recursors: Vec<(SocketAddr, RecursorStatus)>,
    /// Number of cache entries.
    pub cached: usize,
    pub cached_bytes: u64,
    pub in_flight: usize,
}

impl Forwarder {
    /// Creates a forwarder, after resolving the recursors that are configured by host name.
    ///
    /// `listeners` are the bound addresses of this agent's DNS server, as reported by the kernel.
    /// `in_flight_max` limits concurrent fetches, each of which holds a socket open. `seed` seeds
    /// the random ordering of recursors.
    ///
    /// # Errors
    /// Returns [`ForwardError::OwnListener`] if a recursor is one of `listeners`.
    pub async fn new(
        config: &ForwardConfig,
        listeners: Vec<SocketAddr>,
        in_flight_max: usize,
        seed: u64,
    ) -> Result<Self, ForwardError> {
        let options = ForwarderOptions { in_flight_max, ..ForwarderOptions::default() };
        let hosts =
            hosts::resolve_recursor_host_names(&config.recursors, &HostAddresses::new()).await;
        Self::with_options(config, hosts, listeners, seed, (options, MonotonicClock::start()))
    }

    pub(in crate::forward) fn with_options(
        config: &ForwardConfig,
        hosts: HostAddresses,
        listeners: Vec<SocketAddr>,
        seed: u64,
        (options, clock): (ForwarderOptions, MonotonicClock),
    ) -> Result<Self, ForwardError> {
        let addresses = system::recursor_addresses(config, &hosts, &listeners, &options)?;
        let cache = Arc::new(ForwardCache::new(FORWARD_CACHE_BYTES_MAX));
        let shared = Arc::new(ForwarderInner {
            upstreams: ArcSwap::from_pointee(Upstreams::new(
                config.clone(),
                hosts,
                addresses,
                cache,
            )),
            probes: Mutex::default(),
            probe_trigger: Notify::new(),
            clock,
            rng: Mutex::new(fastrand::Rng::with_seed(seed)),
            options,
            listeners,
            problems: Mutex::default(),
            notice: Mutex::default(),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        });
        let prober_shared = Arc::clone(&shared);
        let mut component = TaskSupervisor::new("recursor loop detection", &shared.stop);
        shared.spawn(async move {
            while component
                .run_and_back_off_on_panic(prober::run_prober(Arc::clone(&prober_shared)))
                .await
            {}
        });
        Ok(Self { shared })
    }

    /// Raises a problem in `problems` whenever recursors are configured and none is usable.
    pub fn report_problems_to(&self, problems: ProblemList) {
        *self.shared.problems.lock() = Some(problems);
        self.shared.update_problem();
    }

    /// Returns a message that names the recursors that keep failing while another one works, or
    /// says that the machine needs recursors.
    #[must_use]
    pub fn notice(&self) -> Option<String> {
        self.shared.notice.lock().clone()
    }

    /// Switches to a new set of recursors. In-flight queries to the old ones still complete. The
    /// cached answers expire.
    ///
    /// # Errors
    /// Returns [`ForwardError::OwnListener`] if a recursor is this agent. The old configuration
    /// then stays in effect.
    pub async fn reconfigure(&self, config: &ForwardConfig) -> Result<(), ForwardError> {
        let shared = &self.shared;
        let previous = shared.upstreams.load_full();
        let hosts = hosts::resolve_recursor_host_names(&config.recursors, &previous.hosts).await;
        let addresses = shared.recursor_addresses(config, &hosts)?;
        let cache = previous.expired_cache_for(&addresses.addresses, shared.clock.now());
        let next = Upstreams::new(config.clone(), hosts, addresses, cache);
        shared.upstreams.store(Arc::new(next.with_probe_results_of(&previous)));
        shared.update_problem();
        shared.spawn(prober::probe_all_recursors(Arc::clone(shared)));
        shared.probe_trigger.notify_one();
        Ok(())
    }

    /// Returns whether any recursor is configured, even one that has no address yet. If not,
    /// queries are refused rather than forwarded.
    #[must_use]
    pub fn has_recursors(&self) -> bool {
        !self.shared.upstreams.load().config.recursors.is_empty()
    }

    /// Returns the cached answer or failure for `query` without waiting, or `None` if the recursors
    /// must be queried.
    #[must_use]
    pub fn lookup_cached(&self, query: &UpstreamQuery) -> Option<UpstreamResult> {
        let now = self.shared.clock.now();
        let fetched = match self.shared.upstreams.load().cache.lookup(query, now) {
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
        let upstreams = self.shared.upstreams.load_full();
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
        let upstreams = self.shared.upstreams.load();
        let is_recursor = upstreams
            .addresses()
            .iter()
            .any(|recursor| recursor.ip().to_canonical() == client.to_canonical());
        if is_recursor && upstreams.is_in_flight(query) {
            self.shared.probe_trigger.notify_one();
        }
    }

    /// Returns whether `name` is the unique name of a query that this agent sent to a recursor to
    /// test for a forwarding loop. If so, the recursor has sent that query back and is marked as
    /// looping, and the caller must respond with REFUSED instead of forwarding.
    #[must_use]
    pub fn intercept_loop_probe(&self, name: &Name) -> bool {
        let Some(nonce) = probe::nonce_from_probe_name(name) else { return false };
        let now = self.shared.clock.now();
        let Some(recursor) = self.shared.probes.lock().mark_probe_as_looped_back(nonce, now) else {
            return false;
        };
        let is_new = self
            .shared
            .upstreams
            .load()
            .selector
            .lock()
            .record_forwarding_loop_status(recursor, ForwardingPath::Loop);
        if is_new && !self.shared.update_problem() {
            tracing::warn!(
                %recursor,
                "the recursor forwards to this agent and is no longer queried; remove one of the two from the other's configuration"
            );
        }
        true
    }

    #[must_use]
    pub fn stats(&self) -> ForwarderStats {
        let upstreams = self.shared.upstreams.load();
        let (cached, cached_bytes) = upstreams.cache.entry_count_and_bytes();
        let recursors = upstreams.selector.lock().statuses(self.shared.clock.now());
        ForwarderStats { recursors, cached, cached_bytes, in_flight: upstreams.in_flight_count() }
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
    /// Raises or ends the problem that no recursor is usable. Returns whether it is raised. The
    /// caller must not hold the lock of the selector.
    pub(in crate::forward) fn update_problem(&self) -> bool {
        let problems = self.problems.lock();
        let Some(problems) = problems.as_ref() else { return false };
        let upstreams = self.upstreams.load();
        let defects = upstreams.selector.lock().defects();
        let problem = health::find_problem(&upstreams.config.recursors, &defects);
        let is_raised = problem.is_some();
        problems.set(ProblemSource::Recursors, problem);
        let notice = if is_raised { None } else { health::describe_failing_recursors(&defects) };
        let notice = notice.or_else(|| {
            (self.may_need_recursors()
                && system::is_only_name_server(&self.listeners, &self.options))
            .then(|| MISSING_RECURSORS_NOTICE.to_owned())
        });
        if std::mem::replace(&mut *self.notice.lock(), notice.clone()) != notice
            && let Some(notice) = notice
        {
            tracing::warn!("{notice}");
        }
        is_raised
    }

    /// Returns whether the agent has no recursors, and listens where `resolv.conf` can name it.
    fn may_need_recursors(&self) -> bool {
        self.upstreams.load().config.recursors.is_empty()
            && self.listeners.iter().any(|it| it.port() == DNS_PORT)
    }

    /// Waits until the system's name servers differ from those in use. Never returns unless `system`
    /// is configured. Without recursors, it keeps the notice about them current instead.
    pub(in crate::forward) async fn wait_for_system_change(&self) {
        while self.may_need_recursors() {
            sleep(SYSTEM_POLL_INTERVAL).await;
            self.update_problem();
        }
        while self.upstreams.load().config.recursors.contains(&Recursor::System) {
            sleep(SYSTEM_POLL_INTERVAL).await;
            if system::read_system_resolvers(&self.options) != self.upstreams.load().system {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    /// Updates the addresses of the recursors that are configured by host name or as `system`.
    pub(in crate::forward) async fn refresh_recursor_addresses(&self) {
        let upstreams = self.upstreams.load_full();
        let hosts =
            hosts::resolve_recursor_host_names(&upstreams.config.recursors, &upstreams.hosts).await;
        let Ok(addresses) = self.recursor_addresses(&upstreams.config, &hosts) else { return };
        let mut cache = Arc::clone(&upstreams.cache);
        if addresses.system != upstreams.system {
            cache = upstreams.expired_cache_for(&addresses.addresses, self.clock.now());
            tracing::info!(recursors = ?addresses.addresses, "the system's name servers changed");
        } else if hosts == upstreams.hosts {
            return;
        }
        cache.record_recursor_recovery(self.clock.now());
        let next = Upstreams::new(upstreams.config.clone(), hosts, addresses, cache)
            .with_probe_results_of(&upstreams);
        // Swap only if `upstreams` is unchanged. Otherwise the forwarder was reconfigured during
        // the host name lookups, and the new configuration must be kept.
        self.upstreams.compare_and_swap(&upstreams, Arc::new(next));
        self.update_problem();
    }

    fn recursor_addresses(
        &self,
        config: &ForwardConfig,
        hosts: &HostAddresses,
    ) -> Result<RecursorAddresses, ForwardError> {
        system::recursor_addresses(config, hosts, &self.listeners, &self.options)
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
            in_flight_max: lictor_base::model::limits::FORWARDS_MAX,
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

/// How often the system's name servers are read while `system` is configured.
const SYSTEM_POLL_INTERVAL: Duration = Duration::from_secs(2);

const MISSING_RECURSORS_NOTICE: &str = "This agent is the machine's only name server and has no \
    `recursors`, so no other name resolves; set `recursors` and run `lictor reload`";

#[cfg(test)]
mod tests;
