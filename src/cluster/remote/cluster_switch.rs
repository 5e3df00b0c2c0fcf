//! Switches a client agent to a cluster that has replaced its previous one, without a DNS outage.
//!
//! The new catalog is empty until every agent has registered again. For [`REGISTRATION_GRACE`], the
//! agent therefore registers its own services but keeps answering from the old cluster's data,
//! marked as stale. With ACLs, no agent can register until the operator has restored the tokens, so
//! that period starts only when the new cluster knows this agent's own tokens.

use std::time::Duration;

use lictor_base::model::number::Revision;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Excerpt, ExcerptKey};
use lictor_state::cluster::ClusterIdentity;
use tokio::time::{Instant, sleep};

use crate::remote::cache::{CatalogCache, OwnTokens};
use crate::remote::message::{SubscribeRequest, SubscribeResponse, decode_message};
use crate::remote::state::CatalogCacheState;

/// The progress of a switch to a new cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClusterSwitch {
    None,
    AwaitingTokens,
    Registering,
}

/// Counts the responses, since the last usable one, in which the leader was behind the cache.
#[derive(Default)]
pub(super) struct RollbackEvidence(u32);

impl CatalogCache {
    /// Returns the identity of the cluster that the cached data comes from, or `None` if its
    /// servers advertise none.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterIdentity> {
        self.shared.state.lock().cluster.clone()
    }

    /// Records the cluster that this agent belongs to. If the cluster ID has changed, marks all
    /// cached data as outdated and suspends updates while the agents register with the new cluster.
    pub fn set_cluster(&self, cluster: &ClusterIdentity) {
        let mut state = self.shared.state.lock();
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
        self.start_switch(&mut state);
    }

    /// Treats the cluster as a new one once its leader has proved to be `behind` the cache. That happens
    /// if the servers' data directories are replaced with older copies, or if the cluster's ID is unknown.
    pub(super) fn switch_if_rolled_back(
        &self,
        RollbackEvidence(evidence): &mut RollbackEvidence,
        behind: &SubscribeResponse,
    ) {
        *evidence += u32::from(behind.is_leader);
        if ROLLBACK_EVIDENCE_MIN <= *evidence {
            *evidence = 0;
            tracing::warn!(
                "the leader's catalog is older than this agent's cache; replacing the cache"
            );
            self.start_switch(&mut self.shared.state.lock());
        }
    }

    fn start_switch(&self, state: &mut CatalogCacheState) {
        state.revision_min = Revision(0);
        state.epoch += 1;
        state.unwritten.needs_rewrite = true;
        self.shared.needs_save.notify_one();
        state.switch = ClusterSwitch::Registering;
        state.contact.record_disconnect();
        // The revisions of the old cluster do not show which failures are new.
        state.outage.forget();
        state.excerpts.mark_all_entries_outdated();
        state.prefetcher.refetch_all_services();
        state.publisher.publish_and_wake_topics(state.excerpts.view(), [&Topic::Restore]);
        self.shared.resubscribe.notify_one();
    }

    /// Returns whether the servers have just formed a new cluster, and the cache still serves the
    /// old cluster's data while agents register with the new one.
    #[must_use]
    pub fn is_switching_cluster(&self) -> bool {
        self.shared.state.lock().switch != ClusterSwitch::None
    }

    pub fn set_own_tokens(&self, tokens: OwnTokens) {
        let _ = self.shared.own_tokens.set(tokens);
    }

    /// Returns a message for the operator while the new cluster does not know this agent's tokens.
    #[must_use]
    pub fn restore_wait_warning(&self) -> Option<&'static str> {
        (self.shared.state.lock().switch == ClusterSwitch::AwaitingTokens)
            .then_some(RESTORE_WAIT_WARNING)
    }

    /// Waits until the new cluster has a leader and the other agents have had time to register.
    pub(super) async fn finish_switch_after_grace_period(&self) {
        let mut deadline = None;
        loop {
            match self.check_own_tokens().await {
                None => sleep(LEADER_POLL_INTERVAL).await,
                Some(true) => break,
                Some(false) if deadline.is_some_and(|deadline| deadline <= Instant::now()) => break,
                Some(false) => {
                    deadline.get_or_insert_with(|| Instant::now() + RESTORE_WAIT_MAX);
                    self.shared.state.lock().switch = ClusterSwitch::AwaitingTokens;
                    sleep(TOKEN_POLL_INTERVAL).await;
                }
            }
        }
        self.shared.state.lock().switch = ClusterSwitch::Registering;
        sleep(REGISTRATION_GRACE).await;
        self.shared.state.lock().switch = ClusterSwitch::None;
    }

    /// Returns whether the servers know all of this agent's tokens, or `None` without a leader.
    async fn check_own_tokens(&self) -> Option<bool> {
        let required = self.shared.own_tokens.get().filter(|it| it.are_required);
        let tokens = required.map_or_default(|it| (it.list)());
        let known = tokens.iter().map(|secret| (ExcerptKey::Token(*secret), Revision(0))).collect();
        let request = SubscribeRequest { known, ..SubscribeRequest::default() };
        let response = self.fetch_changes(&request).await.ok();
        let response = response.filter(|it| !it.is_behind && it.age.is_none())?;
        let excerpts = response.changed.iter().map(|(_, bytes)| decode_message::<Excerpt>(bytes));
        Some(excerpts.flatten().filter(|it| it.grants.is_some()).count() == tokens.len())
    }
}

/// How long the cache keeps serving the old cluster's data after a new cluster has elected a
/// leader, so that all agents can register their services again.
const REGISTRATION_GRACE: Duration = Duration::from_secs(8);

/// The leader must respond twice, which gives gossip the time to reveal that another cluster has taken
/// over its address.
const ROLLBACK_EVIDENCE_MIN: u32 = 2;

const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(250);

const TOKEN_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long the cache waits for the operator to restore this agent's tokens, or to set new ones.
const RESTORE_WAIT_MAX: Duration = Duration::from_secs(3_600);

const RESTORE_WAIT_WARNING: &str = "The new cluster does not know this agent's tokens, so DNS keeps \
    the old cluster's answers for up to an hour";
