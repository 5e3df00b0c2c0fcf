//! Runs the duties in which followers take part, and which therefore outlast a term.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use lictor_base::model::principal::Principal;
use lictor_cluster::leader::{self, StagedRestoreReaper, TombstoneReaper};
use lictor_cluster::raft::{RECOVERY_MARKER_FILE, RaftNode};
use lictor_state::catalog::Command;
use lictor_state::catalog::command::{FailoverAction, KvLossRecord};
use lictor_state::cluster::{ProposeError, Proposer as _, ReadConsistency};
use lictor_state::publish::{TopicWaiter, ViewReader};
use tokio::time::sleep;

use crate::clock;
use crate::cluster::pool::PoolHandle;
use crate::diagnostics::reachability::find_leader_outside_gossip;
use crate::external::ExternalAccess;
use crate::kubernetes::access::report_unusable_clusters;
use crate::leader::duties::{propose_or_warn, register_member_node_waiter};

#[derive(Clone)]
pub(super) struct ServerDuties {
    pub(super) raft: RaftNode,
    pub(super) reader: ViewReader,
    pub(super) members: PoolHandle,
    pub(super) data_dir: Option<PathBuf>,
    pub(super) external: Arc<ExternalAccess>,
}

impl ServerDuties {
    pub(super) async fn run(self) {
        tokio::join!(
            self.report_recovery(),
            self.reap(),
            self.introduce_members_to_leader(),
            self.external.compare_settings_with_peers(),
            report_unusable_clusters(&self.external)
        );
    }

    /// Restarts the history of keys and marks the failover records as unconfirmed, because the lost
    /// servers may have had newer ones.
    async fn report_recovery(&self) {
        let marker = self.data_dir.as_ref().map(|dir| dir.join(RECOVERY_MARKER_FILE));
        let Some(marker) = marker.filter(|marker| marker.exists()) else { return };
        loop {
            if self.raft.read_barrier(ReadConsistency::Lease).await.is_ok()
                && self.restart_key_history().await
            {
                let is_needed = !self.reader.load().failover_records().is_empty();
                if !is_needed
                    || propose_or_warn(&self.raft, FailoverAction::MarkUnconfirmed.into()).await
                {
                    break;
                }
            }
            sleep(RETRY_DELAY).await;
        }
        if let Err(error) = fs_err::remove_file(marker) {
            tracing::warn!(%error, "the next start will report the recovery again");
        }
    }

    /// Returns whether it is done. A server of the previous release prevents the command.
    async fn restart_key_history(&self) -> bool {
        let command = Command::KvLossRecord(KvLossRecord {});
        matches!(
            self.raft.propose(&Principal::Agent, command).await,
            Ok(_) | Err(ProposeError::Peers(_))
        )
    }

    /// Removes old tombstones and unfinished snapshot uploads. Followers measure their age too, so
    /// that elections do not postpone the removal.
    async fn reap(&self) {
        let mut tombstones = TombstoneReaper::default();
        let mut uploads = StagedRestoreReaper::default();
        loop {
            let commands = [
                tombstones.plan_tombstone_removal(clock::now(), &self.reader.load()),
                uploads.plan_abort_of_stalled_restore(clock::now(), &self.reader.load()),
            ];
            let is_leader = self.raft.leadership().is_some_and(|it| it.is_own);
            if is_leader {
                for command in commands.into_iter().flatten() {
                    propose_or_warn(&self.raft, command).await;
                }
            }
            sleep(leader::SAMPLE_INTERVAL).await;
        }
    }

    /// Gives new members their `serfHealth` while gossip does not reach the leader.
    async fn introduce_members_to_leader(&self) {
        let mut pool = self.members.clone();
        let mut leadership = self.raft.watch_leadership();
        loop {
            let members = pool.members();
            let is_needed = find_leader_outside_gossip(&self.raft, &members).is_some();
            let mut changed = is_needed.then(|| register_member_node_waiter(&self.reader, &pool));
            if is_needed {
                let commands = leader::plan_missing_serf_health(&self.reader.load(), &members);
                for command in commands {
                    propose_or_warn(&self.raft, command).await;
                }
            }
            tokio::select! {
                biased;
                () = pool.changed() => {}
                Ok(()) = leadership.changed() => {}
                Some(()) = OptionFuture::from(changed.as_mut().map(TopicWaiter::changed)) => {}
                () = sleep(leader::SAMPLE_INTERVAL) => {}
            }
        }
    }
}

const RETRY_DELAY: Duration = Duration::from_millis(500);
