//! The room's door: Ask → Fetched, from the cache or from the recursors.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use hickory_proto::rr::Name;
use lictor_base::model::forward_config::ForwardConfig;
use lictor_base::model::limits::FORWARD_CACHE_BYTES_MAX;
use lictor_base::model::lock::lock;
use lictor_base::supervise::TaskSupervisor;
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::forward::cache::{CacheLookup, FailureRecheck, ForwardCache};
use crate::forward::clock::MonotonicClock;
use crate::forward::error::ForwardError;
use crate::forward::hosts::{self, HostAddresses};
use crate::forward::probe::{self, LoopProbes};
use crate::forward::selector::{ForwardingPath, RecursorStatus};
use crate::forward::upstreams::{Upstreams, join_or_start_fetch};
use crate::forward::{prober, system, telemetry};
use crate::responder::upstream::{UpstreamAnswer, UpstreamError, UpstreamQuery, UpstreamResult};

/// Asks recursors for what this agent does not know, and keeps what they say. To be used inside a Tokio
/// runtime; what it has under way ends when it is dropped.
pub struct Forwarder {
    /// What its tasks share with it.
    shared: Arc<ForwarderInner>,
}

/// What the tasks of a forwarder share.
pub(in crate::forward) struct ForwarderInner {
    /// The recursors of now, with all that is under way to them. A new configuration replaces it.
    pub(in crate::forward) upstreams: ArcSwap<Upstreams>,
    pub(in crate::forward) probes: Mutex<LoopProbes>,
    /// Told when a recursor failed or asked us what it was asked: it may forward to us, or be back soon.
    pub(in crate::forward) probe_trigger: Notify,
    pub(in crate::forward) clock: MonotonicClock,
    pub(in crate::forward) rng: Mutex<fastrand::Rng>,
    /// What is not configured.
    pub(in crate::forward) options: ForwarderOptions,
    /// Where this agent listens for DNS.
    listeners: Vec<SocketAddr>,
    pub(in crate::forward) tasks: TaskTracker,
    pub(in crate::forward) stop: CancellationToken,
}

/// What is not configured, and what tests shorten.
#[derive(Clone, Debug)]
pub(in crate::forward) struct ForwarderOptions {
    /// After how long a client is told what is stale (RFC 8767 §5, "client response timer").
    pub(in crate::forward) stale_after: Duration,
    /// How often recursors are probed for loops.
    pub(in crate::forward) probe_interval: Duration,
    /// Where the machine's name servers stand.
    pub(in crate::forward) resolv_conf: PathBuf,
    /// Questions under way at one time.
    pub(in crate::forward) in_flight_max: usize,
}

/// What a forwarder is doing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwarderStats {
    /// Each recursor, in the order stated, and how it does.
    pub recursors: Vec<(SocketAddr, RecursorStatus)>,
    /// Questions of which something is kept.
    pub cached: usize,
    /// What that takes, in bytes.
    pub cached_bytes: u64,
    pub in_flight: usize,
}

impl Forwarder {
    /// Forwards to the configured recursors, after a look at where those are that are stated by name. `listeners` are the addresses that this agent's DNS is bound to, as
    /// the kernel names them; at most `questions_max` questions are under way at one time, and each holds a socket
    /// open; `seed` is what random orders start from.
    ///
    /// # Errors
    /// [`ForwardError::Own`] where a recursor is one of `listeners`.
    pub async fn new(
        config: &ForwardConfig,
        listeners: Vec<SocketAddr>,
        in_flight_max: usize,
        seed: u64,
    ) -> Result<Self, ForwardError> {
        let options =
            ForwarderOptions { in_flight_max: in_flight_max, ..ForwarderOptions::default() };
        let hosts = hosts::resolve_hosts(&config.recursors, &HostAddresses::new()).await;
        Self::with_options(config, hosts, listeners, seed, (options, MonotonicClock::start()))
    }

    pub(in crate::forward) fn with_options(
        config: &ForwardConfig,
        hosts: HostAddresses,
        listeners: Vec<SocketAddr>,
        seed: u64,
        (options, clock): (ForwarderOptions, MonotonicClock),
    ) -> Result<Self, ForwardError> {
        let addresses =
            system::recursor_addresses(config, &hosts, &listeners, &options.resolv_conf)?;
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
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        });
        let (prober_shared, mut component) = (
            Arc::clone(&shared),
            TaskSupervisor::new("search for loops of recursors", &shared.stop),
        );
        shared.spawn(async move {
            while component
                .should_restart_after(prober::run_prober(Arc::clone(&prober_shared)))
                .await
            {}
        });
        Ok(Self { shared })
    }

    /// Forwards to other recursors from now on. What is under way to the old ones goes on for whoever waits for
    /// it; answers that are kept stay where the addresses do.
    ///
    /// # Errors
    /// [`ForwardError::Own`]; the old configuration stays then.
    pub async fn reconfigure(&self, config: &ForwardConfig) -> Result<(), ForwardError> {
        let shared = &self.shared;
        let previous = shared.upstreams.load_full();
        let hosts = hosts::resolve_hosts(&config.recursors, &previous.hosts).await;
        let addresses = shared.recursor_addresses(config, &hosts)?;
        let cache = if previous.addresses() == addresses {
            Arc::clone(&previous.cache)
        } else {
            Arc::new(ForwardCache::new(FORWARD_CACHE_BYTES_MAX))
        };
        shared.upstreams.store(Arc::new(Upstreams::new(config.clone(), hosts, addresses, cache)));
        shared.spawn(prober::probe_all(Arc::clone(shared)));
        Ok(())
    }

    /// Whether there is anybody to ask. Where not, questions are refused rather than fetched.
    #[must_use]
    pub fn has_recursors(&self) -> bool {
        self.shared.upstreams.load().has_recursors()
    }

    /// What is known already. Never waits.
    #[must_use]
    pub fn lookup_cached(&self, query: &UpstreamQuery) -> Option<UpstreamResult> {
        let now = self.shared.clock.now();
        let fetched = match self.shared.upstreams.load().cache.lookup(query, now) {
            CacheLookup::Fresh(answer) | CacheLookup::Stale(answer, FailureRecheck::Later) => {
                UpstreamResult::Answered(answer)
            }
            CacheLookup::Failed(failure) => UpstreamResult::Failed(failure),
            CacheLookup::Stale(_, FailureRecheck::Due) | CacheLookup::Missing => return None,
        };
        telemetry::count_cache_hit(&fetched);
        Some(fetched)
    }

    /// What is known, or else what the recursors say. Equal questions that are under way at one time are asked
    /// once. Waits no longer than [`FORWARD_TIME_MAX`](lictor_base::model::limits::FORWARD_TIME_MAX); whoever goes
    /// away before ends nothing, and what comes is kept for the next one.
    pub async fn fetch(&self, query: UpstreamQuery) -> UpstreamResult {
        let upstreams = self.shared.upstreams.load_full();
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
            CacheLookup::Missing => None,
        };
        let completion = match join_or_start_fetch(&self.shared, &upstreams, &query) {
            Ok(pending) => pending.completion(),
            Err(failure) => return stale_or_failure(stale, failure),
        };
        let Some(stale) = stale else {
            let fetched = completion.await;
            telemetry::count_fetch(&fetched);
            return fetched;
        };
        // RFC 8767 §5: the fetch goes on, and the next client hears what it brought.
        match timeout(self.shared.options.stale_after, completion).await {
            Ok(UpstreamResult::Answered(answer)) => {
                let fetched = UpstreamResult::Answered(answer);
                telemetry::count_fetch(&fetched);
                fetched
            }
            Ok(UpstreamResult::Failed(failure)) => stale_or_failure(Some(stale), failure),
            Err(_) => stale_or_failure(Some(stale), UpstreamError::Unreachable),
        }
    }

    /// Takes note of who asks for what is not known. A recursor that asks what it is being asked may forward to this
    /// agent: a probe finds out, before the question that waits for itself runs out of time.
    pub fn observe_client_query(&self, client: IpAddr, query: &UpstreamQuery) {
        let upstreams = self.shared.upstreams.load();
        let is_recursor = upstreams
            .addresses()
            .iter()
            .any(|recursor| recursor.ip().to_canonical() == client.to_canonical());
        if is_recursor && upstreams.is_in_flight(query) {
            self.shared.probe_trigger.notify_one();
        }
    }

    /// Takes note of a name that somebody asks this agent for, and that is none of its own. Where it is one of
    /// our loop probes, says so: the question is to be answered with an error (REFUSED), never forwarded.
    #[must_use]
    pub fn intercept_loop_probe(&self, name: &Name) -> bool {
        let Some(nonce) = probe::parse_nonce(name) else { return false };
        let now = self.shared.clock.now();
        let Some(recursor) = lock(&self.shared.probes).mark_returned(nonce, now) else {
            return false;
        };
        if lock(&self.shared.upstreams.load().selector).set_path(recursor, ForwardingPath::Loop) {
            tracing::warn!(
                %recursor,
                "the recursor forwards to this agent and is not asked; take one of the two out of the other's configuration"
            );
        }
        true
    }

    /// What it is doing.
    #[must_use]
    pub fn stats(&self) -> ForwarderStats {
        let upstreams = self.shared.upstreams.load();
        let (cached, cached_bytes) = upstreams.cache.usage();
        let recursors = lock(&upstreams.selector).statuses(self.shared.clock.now());
        ForwarderStats { recursors, cached, cached_bytes, in_flight: upstreams.in_flight_count() }
    }

    /// Ends what is under way, and waits for it.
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
    /// Looks up anew where those recursors are that are stated by name.
    pub(in crate::forward) async fn refresh_hosts(&self) {
        let upstreams = self.upstreams.load_full();
        let hosts = hosts::resolve_hosts(&upstreams.config.recursors, &upstreams.hosts).await;
        if hosts == upstreams.hosts {
            return;
        }
        let Ok(addresses) = self.recursor_addresses(&upstreams.config, &hosts) else { return };
        let cache = Arc::clone(&upstreams.cache);
        let next = Upstreams::new(upstreams.config.clone(), hosts, addresses, cache);
        // A configuration that came meanwhile has looked up its own.
        self.upstreams.compare_and_swap(&upstreams, Arc::new(next));
    }

    fn recursor_addresses(
        &self,
        config: &ForwardConfig,
        hosts: &HostAddresses,
    ) -> Result<Vec<SocketAddr>, ForwardError> {
        system::recursor_addresses(config, hosts, &self.listeners, &self.options.resolv_conf)
    }

    /// Runs something until it ends or the forwarder does.
    pub(in crate::forward) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            stop.run_until_cancelled(task).await;
        });
    }
}

impl Default for ForwarderOptions {
    fn default() -> Self {
        Self {
            stale_after: Duration::from_millis(1_800),
            probe_interval: Duration::from_secs(300),
            resolv_conf: PathBuf::from("/etc/resolv.conf"),
            in_flight_max: lictor_base::model::limits::FORWARDS_MAX,
        }
    }
}

/// What is told where nothing new came.
fn stale_or_failure(stale: Option<Arc<UpstreamAnswer>>, failure: UpstreamError) -> UpstreamResult {
    let fetched = stale.map_or(UpstreamResult::Failed(failure), UpstreamResult::Answered);
    telemetry::count_fetch(&fetched);
    fetched
}

#[cfg(test)]
mod tests;
