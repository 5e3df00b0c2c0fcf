//! Switches a client agent to a cluster that has replaced its previous one, without a DNS outage.
//!
//! The new catalog is empty until every agent has registered again. For [`REGISTRATION_GRACE`], the
//! agent therefore registers its own services but keeps answering from the old cluster's data,
//! marked as stale.

use std::time::Duration;

use lictor_base::model::lock::lock;
use lictor_state::catalog::reply::Topic;
use lictor_state::cluster::ClusterIdentity;
use tokio::time::sleep;

use crate::remote::cache::CatalogCache;
use crate::remote::message::SubscribeRequest;

impl CatalogCache {
    /// Returns the identity of the cluster that the cached data comes from, or `None` if its
    /// servers advertise none.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterIdentity> {
        lock(&self.shared.state).cluster.clone()
    }

    /// Records the cluster that this agent belongs to. If the cluster ID has changed, marks all
    /// cached data as outdated and suspends updates while the agents register with the new cluster.
    pub fn set_cluster(&self, cluster: &ClusterIdentity) {
        let mut state = lock(&self.shared.state);
        let before = state.cluster.replace(cluster.clone());
        if before.as_ref() == Some(cluster) {
            return;
        }
        state.unwritten.needs_rewrite = true;
        self.shared.needs_save.notify_one();
        let Some(before) = before.filter(|before| before.id != cluster.id) else { return };
        tracing::warn!(
            old = before.id,
            new = cluster.id,
            "the servers have formed a new cluster; registering this agent's services again"
        );
        state.is_switching = true;
        state.contact.record_disconnect();
        state.excerpts.mark_all_entries_outdated();
        // Ignore the return value. It would only request a rewrite of the cache file, and
        // `needs_rewrite` was already set above.
        state.prefetcher.refetch_all_services();
        state.publisher.publish_and_wake_topics(state.excerpts.view(), [&Topic::Restore]);
        self.shared.resubscribe.notify_one();
    }

    /// Returns whether the servers have just formed a new cluster, and the cache still serves the
    /// old cluster's data while agents register with the new one.
    pub(super) fn is_switching_cluster(&self) -> bool {
        lock(&self.shared.state).is_switching
    }

    /// Waits until the new cluster has a leader and the other agents have had time to register.
    pub(super) async fn finish_switch_after_grace_period(&self) {
        let request = SubscribeRequest::default();
        while !self.fetch_changes(&request).await.is_ok_and(|it| !it.is_behind && it.age.is_none())
        {
            sleep(LEADER_POLL_INTERVAL).await;
        }
        sleep(REGISTRATION_GRACE).await;
        lock(&self.shared.state).is_switching = false;
    }
}

/// How long the cache keeps serving the old cluster's data after a new cluster has elected a
/// leader, so that all agents can register their services again.
const REGISTRATION_GRACE: Duration = Duration::from_secs(8);

const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(250);
