//! Tracks whether a server has loaded its catalog, and the catalog's age. DNS consults Raft for it at
//! most once per millisecond.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lictor_base::model::limits::STORED_CATALOG_WAIT_MAX;
use lictor_base::model::time::Now;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use lictor_state::cluster::Proposer;
use lictor_state::publish::ViewReader;
use tokio::time::{Instant, timeout_at};

/// The age of this server's catalog, as last measured.
pub(crate) struct CatalogAge {
    reader: ViewReader,
    /// `None` on a client agent.
    proposer: Option<Arc<dyn Proposer>>,
    age_ms: AtomicU64,
    /// The millisecond for which `age_ms` is valid.
    measured_at: AtomicU64,
    /// When a restarted server should have published its catalog, even without a leader.
    load_due: Instant,
    /// When queries stop waiting for the catalog. It is set once `load_due` is seen to have passed,
    /// so that a process that was suspended still has time to publish.
    load_deadline: OnceLock<Instant>,
}

impl CatalogAge {
    pub(super) fn new(reader: &ViewReader, proposer: Option<Arc<dyn Proposer>>) -> Self {
        let load_due = Instant::now() + STORED_CATALOG_WAIT_MAX - LOAD_GRACE;
        let load_deadline = OnceLock::new();
        let age_ms = AtomicU64::new(0);
        let measured_at = AtomicU64::new(u64::MAX);
        Self { reader: reader.clone(), proposer, age_ms, measured_at, load_due, load_deadline }
    }

    pub(super) fn get(&self, now: Now) -> Duration {
        let Some(proposer) = &self.proposer else { return Duration::ZERO };
        if self.measured_at.load(Ordering::Acquire) == now.0 {
            return Duration::from_millis(self.age_ms.load(Ordering::Relaxed));
        }
        // A catalog that is being loaded from disk can be stale as soon as it is ready.
        let may_cache = self.reader.load().is_ready();
        let age = proposer.leader_contact().last_contact;
        if may_cache {
            let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
            self.age_ms.store(age_ms, Ordering::Relaxed);
            self.measured_at.store(now.0, Ordering::Release);
        }
        age
    }

    /// Returns whether this server had just restarted and was still loading its catalog at `view`.
    /// Always false if the Raft log is empty, or once `load_deadline` has passed.
    pub(in crate::dns) fn is_loading_catalog_after_restart(&self, view: &View) -> bool {
        let is_member = |proposer: &Arc<dyn Proposer>| 0 < proposer.cluster_status().last_log;
        !view.is_ready()
            && Instant::now() < self.next_load_deadline()
            && self.proposer.as_ref().is_some_and(is_member)
    }

    /// After a restart, waits until the catalog has been loaded from disk or `load_deadline`
    /// passes. A late answer is better for the DNS client than SERVFAIL.
    pub(in crate::dns) async fn wait_until_catalog_loaded(&self) {
        if self.next_load_deadline() <= Instant::now() {
            return;
        }
        // Any topic works here, because every waiter is woken when the catalog first becomes
        // available.
        let mut published = self.reader.register_waiter(vec![Topic::Restore]);
        while self.is_loading_catalog_after_restart(&self.reader.load())
            && timeout_at(self.next_load_deadline(), published.changed()).await.is_err()
        {}
    }

    fn next_load_deadline(&self) -> Instant {
        match Instant::now() {
            now if now < self.load_due => self.load_due,
            now => *self.load_deadline.get_or_init(|| now + LOAD_GRACE),
        }
    }
}

const LOAD_GRACE: Duration = Duration::from_millis(500);
