//! Turns the lists, watches and probes of one cluster into events.
//!
//! Each resource has one watch, which resumes from its last version. A failed request is repeated
//! alone. A resource is listed again only if its watch cannot resume, and once an hour.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::{join, join_all, try_join};
use lictor_base::util::backoff::Backoff;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use crate::kubernetes::client::{KubeClient, KubeError, ListPage, WatchEvent, read_event};
use crate::kubernetes::machine::{Activity, ClusterEvent};
use crate::kubernetes::objects::{KubeObject, Resource};

/// The highest version of each resource. They are separate, because so may their etcds be.
pub(super) type SeenVersions = Mutex<BTreeMap<Resource, u64>>;

pub(super) struct ClusterFeed<'a> {
    pub(super) client: &'a KubeClient<'a>,
    pub(super) versions: &'a SeenVersions,
    pub(super) events: mpsc::Sender<ClusterEvent>,
}

impl ClusterFeed<'_> {
    /// Never returns.
    pub(super) async fn run(&self) {
        join(self.probe(), join_all(Resource::ALL.map(|it| self.follow(it)))).await;
    }

    /// Watches continue from the API server's cache while its etcd is down, and after a restore
    /// they stay silent.
    async fn probe(&self) {
        loop {
            let known = self.observe(Resource::Services, "");
            if let Ok(version) =
                self.retry(Activity::Probe, || self.client.probe(Resource::Services)).await
            {
                self.detect_restore(Resource::Services, known, &version).await;
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    async fn follow(&self, resource: Resource) {
        let mut backoff = RETRY_DELAYS;
        loop {
            let started = Instant::now();
            let Ok(Err(error)) = timeout(LIST_INTERVAL, self.list_and_watch(resource)).await else {
                continue;
            };
            self.send(ClusterEvent::Outcome(Activity::List(resource), Err(error))).await;
            if STABLE_AFTER < started.elapsed() {
                backoff.reset();
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// All pages show the state at the version of the first, so the watch need not wait for them.
    async fn list_and_watch(&self, resource: Resource) -> Result<((), Infallible), KubeError> {
        let known = self.observe(resource, "");
        let first = self.retry(Activity::Page(resource), || self.client.list(resource, "")).await?;
        let version = first.metadata.version.clone();
        self.detect_restore(resource, known, &version).await;
        self.count("lictor.kubernetes.lists");
        self.send(ClusterEvent::ListStarted(resource, version.parse().unwrap_or(0))).await;
        try_join(self.list_rest(resource, first), self.watch(resource, version)).await
    }

    async fn list_rest(
        &self,
        resource: Resource,
        mut page: ListPage<KubeObject>,
    ) -> Result<(), KubeError> {
        for _ in 0..PAGES_MAX {
            self.send(ClusterEvent::Listed(page.items)).await;
            let next = page.metadata.next_page;
            if next.is_empty() {
                self.send(ClusterEvent::ListEnded(resource)).await;
                self.send(ClusterEvent::Outcome(Activity::List(resource), Ok(()))).await;
                return Ok(());
            }
            page =
                self.retry(Activity::Page(resource), || self.client.list(resource, &next)).await?;
        }
        Err(KubeError::Response(format!("a list of more than {PAGES_MAX} pages")))
    }

    async fn watch(
        &self,
        resource: Resource,
        mut version: String,
    ) -> Result<Infallible, KubeError> {
        loop {
            let pause = sleep(WATCH_INTERVAL_MIN);
            let mut watch = self
                .retry(Activity::Watch(resource), || self.client.watch(resource, &version))
                .await?;
            while let Some(event) = read_event(&mut watch).await? {
                let (object, wrap): (_, Option<fn(_) -> _>) = match event {
                    WatchEvent::Modified(object) => (object, Some(ClusterEvent::Changed)),
                    WatchEvent::Deleted(object) => (object, Some(ClusterEvent::Deleted)),
                    WatchEvent::Bookmark(object) => (object, None),
                    WatchEvent::Error(status) => return Err(status.into()),
                };
                version.clone_from(&object.metadata().resource_version);
                self.observe(resource, &version);
                if let Some(wrap) = wrap {
                    self.count("lictor.kubernetes.events");
                    self.send(wrap(object)).await;
                }
            }
            pause.await;
        }
    }

    /// Repeats a request until it succeeds or its resource version has expired.
    async fn retry<T, F: Future<Output = Result<T, KubeError>>>(
        &self,
        activity: Activity,
        request: impl Fn() -> F,
    ) -> Result<T, KubeError> {
        let mut backoff = RETRY_DELAYS;
        loop {
            let result = request().await;
            let outcome = result.as_ref().map(drop).map_err(KubeError::clone);
            self.send(ClusterEvent::Outcome(activity, outcome)).await;
            let delay_min = match result {
                Ok(_) | Err(KubeError::Expired) => return result,
                Err(KubeError::Throttled(delay)) => delay.min(RETRY_AFTER_MAX),
                Err(_) => Duration::ZERO,
            };
            self.count("lictor.kubernetes.errors");
            sleep(backoff.next_delay().max(delay_min)).await;
        }
    }

    /// Compares the version of a list with `known`, the highest one before its request.
    async fn detect_restore(&self, resource: Resource, known: u64, version: &str) {
        if version.parse().is_ok_and(|version: u64| version < known) {
            self.send(ClusterEvent::Restored).await;
        }
        self.observe(resource, version);
    }

    /// Returns the resource's highest version, including `version` if that is a number.
    fn observe(&self, resource: Resource, version: &str) -> u64 {
        let mut versions = self.versions.lock();
        let highest = versions.entry(resource).or_default();
        *highest = version.parse().unwrap_or(0).max(*highest);
        *highest
    }

    async fn send(&self, event: ClusterEvent) {
        // The receiver is dropped only together with this feed.
        _ = self.events.send(event).await;
    }

    fn count(&self, metric: &'static str) {
        metrics::counter!(metric, "cluster" => self.client.config.node.to_string()).increment(1);
    }
}

pub(super) const RETRY_DELAYS: Backoff =
    Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
/// The backoff starts again after something has worked for this long.
pub(super) const STABLE_AFTER: Duration = Duration::from_secs(10);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// How often the leader tests a cluster's API.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Repairs a watch that has missed an event although its connection never failed.
const LIST_INTERVAL: Duration = Duration::from_secs(3_600);
const WATCH_INTERVAL_MIN: Duration = Duration::from_millis(250);
/// Ends a list whose pages repeat. Any other list reaches the limit of objects first.
const PAGES_MAX: usize = 10_000;
