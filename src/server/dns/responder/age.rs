//! Tracks whether a server has loaded its catalog, and the catalog's age: the time since the last
//! contact with the Raft leader. Answering a DNS query then never has to consult Raft.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lictor_base::model::config::dns::STALE_AGE_MIN;
use lictor_base::model::limits::STORED_CATALOG_WAIT_MAX;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use lictor_state::cluster::Proposer;
use lictor_state::publish::ViewReader;
use tokio::time::{Instant, timeout, timeout_at};

/// The time since this server's last contact with the Raft leader, as last measured. It indicates
/// how stale the catalog may be.
pub(crate) struct CatalogAge {
    reader: ViewReader,
    /// `None` on a client agent.
    proposer: Option<Arc<dyn Proposer>>,
    age_ms: AtomicU64,
    /// After a restart, DNS queries wait for the catalog to be loaded from disk, but only until
    /// this deadline.
    load_deadline: Instant,
}

impl CatalogAge {
    pub(super) fn new(reader: &ViewReader, proposer: Option<Arc<dyn Proposer>>) -> Self {
        let load_deadline = Instant::now() + STORED_CATALOG_WAIT_MAX;
        let age =
            Self { reader: reader.clone(), proposer, age_ms: AtomicU64::new(0), load_deadline };
        age.refresh();
        age
    }

    fn set(&self, age: Duration) {
        self.age_ms.store(u64::try_from(age.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> Duration {
        Duration::from_millis(self.age_ms.load(Ordering::Relaxed))
    }

    /// Periodically measures the age.
    pub(crate) async fn track_time_since_leader_contact(self: Arc<Self>) {
        let Some(proposer) = &self.proposer else { return };
        let mut published = self.reader.register_waiter(vec![Topic::Restore]);
        loop {
            let cluster = proposer.cluster_status();
            let age = cluster.last_contact;
            self.set(age);
            if cluster.is_leader {
                let age_ms = age.as_secs_f64() * 1_000.0;
                metrics::histogram!("consul.raft.leader.lastContact").record(age_ms);
            }
            let interval =
                if age < STALE_AGE_MIN { SAMPLE_INTERVAL } else { STALE_SAMPLE_INTERVAL };
            _ = timeout(interval, published.changed()).await;
        }
    }

    /// Measures the catalog's age now, because a catalog loaded from disk can be stale at once.
    fn refresh(&self) {
        if let Some(proposer) = &self.proposer {
            self.set(proposer.leader_contact().last_contact);
        }
    }

    /// Returns whether this server had just restarted and was still loading its catalog at `view`.
    /// Always false if the Raft log is empty, or once `load_deadline` has passed.
    pub(in crate::dns) fn is_loading_catalog_after_restart(&self, view: &View) -> bool {
        let is_member = |proposer: &Arc<dyn Proposer>| 0 < proposer.cluster_status().last_log;
        !view.is_ready()
            && Instant::now() < self.load_deadline
            && self.proposer.as_ref().is_some_and(is_member)
    }

    /// After a restart, waits until the catalog has been loaded from disk or `load_deadline`
    /// passes. A late answer is better for the DNS client than SERVFAIL.
    pub(in crate::dns) async fn wait_until_catalog_loaded(&self) {
        if self.load_deadline <= Instant::now() {
            return;
        }
        // Any topic works here, because every waiter is woken when the catalog first becomes
        // available.
        let mut published = self.reader.register_waiter(vec![Topic::Restore]);
        if self.is_loading_catalog_after_restart(&self.reader.load()) {
            let _ = timeout_at(self.load_deadline, published.changed()).await;
        }
        self.refresh();
    }
}

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// How often the last contact with the Raft leader is checked while the catalog is stale. It is
/// short because answers stay marked as stale, or fail under `max_stale`, until a check finds that
/// there is a leader again.
const STALE_SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
