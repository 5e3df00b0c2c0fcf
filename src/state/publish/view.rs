//! Shares the current immutable view with all readers, using one pointer swap per batch of
//! commands.

use std::sync::Arc;

use crate::catalog::View;
use crate::catalog::history::CatalogVersion;
use crate::catalog::reply::{Changes, Topic};
use crate::publish::wait::{TopicWaiter, TopicWaiters};
use arc_swap::{ArcSwap, Guard};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Creates the writing and reading ends through which catalog views are shared. Until the first
/// view is published, readers get an empty one whose `is_ready` is `false`.
#[must_use]
pub fn view_channel() -> (ViewPublisher, ViewReader) {
    let shared = Arc::new(ViewChannelInner {
        current: ArcSwap::from_pointee(View::not_ready()),
        waiters: TopicWaiters::default(),
        blocking_queries: Arc::default(),
        versions: Mutex::default(),
        version_queued: Notify::new(),
    });
    (ViewPublisher { shared: Arc::clone(&shared) }, ViewReader { shared })
}

struct ViewChannelInner {
    current: ArcSwap<View>,
    waiters: TopicWaiters,
    /// Each waiting query of an API client holds a clone.
    blocking_queries: Arc<()>,
    /// The versions of the catalog that the history of services has not compared yet.
    versions: Mutex<Vec<CatalogVersion>>,
    version_queued: Notify,
}

/// The single publisher of views, owned by the component that applies commands.
pub struct ViewPublisher {
    shared: Arc<ViewChannelInner>,
}

impl ViewPublisher {
    /// Returns the view that readers currently see.
    #[must_use]
    pub fn load(&self) -> Guard<Arc<View>> {
        self.shared.current.load()
    }

    /// Makes `view` the catalog that readers see, then wakes the blocking queries that watch any of
    /// `topics`.
    pub fn publish_and_wake_topics<'a>(
        &self,
        view: View,
        topics: impl IntoIterator<Item = &'a Topic>,
    ) {
        self.store(view, None);
        self.shared.waiters.wake(topics);
    }

    /// Makes `view` the catalog that readers see, and wakes the blocking queries affected by
    /// `changes`.
    pub fn publish_changes(&self, view: View, changes: &Changes) {
        if changes.is_full_reset {
            self.publish_and_wake_all(view);
        } else {
            self.store(view, Some(changes));
            self.shared.waiters.wake(&changes.topics);
        }
    }

    /// Makes `view` the catalog that readers see, and wakes all blocking queries. Use it when
    /// anything may have changed, as after a restore.
    pub fn publish_and_wake_all(&self, view: View) {
        self.store(view, None);
        self.shared.waiters.wake_all();
    }

    fn store(&self, mut view: View, changes: Option<&Changes>) {
        // A client agent must look up a service anyway, to mark it as used.
        view.stamps = match changes {
            Some(changes) if view.has_entire_catalog() => {
                self.load().stamps.after_changes(&changes.topics)
            }
            _ => self.load().stamps.after_any_change(),
        };
        self.shared.current.store(Arc::new(view));
    }

    /// Queues a version for the history of services. If the queue is full, the version replaces the
    /// previous one.
    pub fn queue_version(&self, mut version: CatalogVersion) {
        version.is_replayed = !self.has_published();
        let mut versions = self.shared.versions.lock();
        if versions.len() == VERSIONS_QUEUED_MAX {
            versions.pop();
            version.is_successor = false;
        }
        versions.push(version);
        self.shared.version_queued.notify_one();
    }

    /// Returns whether readers have a catalog yet.
    #[must_use]
    pub fn has_published(&self) -> bool {
        self.shared.current.load().is_ready()
    }
}

/// A cloneable handle that returns the latest version of the catalog.
#[derive(Clone)]
pub struct ViewReader {
    shared: Arc<ViewChannelInner>,
}

impl ViewReader {
    /// Returns the current view without locking. Do not hold the guard across an `await`, since it
    /// keeps old state in memory.
    #[must_use]
    pub fn load(&self) -> Guard<Arc<View>> {
        self.shared.current.load()
    }

    /// Returns the current view as an `Arc` that can be held across an `await`.
    #[must_use]
    pub fn load_full(&self) -> Arc<View> {
        self.shared.current.load_full()
    }

    /// Registers a waiter for these topics. Do so *before* you load the View: otherwise a change
    /// between the two is missed.
    pub fn register_waiter(&self, topics: Vec<Topic>) -> TopicWaiter {
        self.shared.waiters.register(topics)
    }

    /// Waits until the View satisfies `condition`, which may depend only on `topic`.
    pub async fn wait_until(&self, topic: Topic, condition: impl Fn(&View) -> bool) {
        let mut waiter = self.register_waiter(vec![topic]);
        while !condition(&self.load()) {
            waiter.changed().await;
        }
    }

    #[must_use = "no later call returns them again"]
    pub fn take_queued_versions(&self) -> Vec<CatalogVersion> {
        std::mem::take(&mut *self.shared.versions.lock())
    }

    /// Waits until a version has been queued. Only one task may wait.
    pub async fn wait_for_queued_version(&self) {
        self.shared.version_queued.notified().await;
    }

    /// Counts a client's query as waiting until the result is dropped.
    #[must_use]
    pub fn track_blocking_query(&self) -> impl Send + use<> {
        Arc::clone(&self.shared.blocking_queries)
    }

    /// Returns the number of waiting blocking queries.
    #[must_use]
    pub fn blocking_query_count(&self) -> usize {
        Arc::strong_count(&self.shared.blocking_queries) - 1
    }

    /// Returns the number of registered waiters, including those of the agent's own tasks.
    #[must_use]
    pub fn waiter_count(&self) -> usize {
        self.shared.waiters.count()
    }
}

const VERSIONS_QUEUED_MAX: usize = 8_192;
