//! Replaces a replica that has applied entries which the leader lacks.
//!
//! Raft rules this out, but a restore of all servers from backups of different times does not: the
//! older copies can elect a leader. openraft would then skip the leader's entries up to the applied
//! index, and this server would keep different data for good.
//!
//! The IDs of the leader's entries usually reveal this. If the same server has won the same term
//! again, the IDs agree, and only the times at which the entries were proposed differ.

use std::io;

use lictor_base::model::time::Now;
use lictor_base::supervise::spawn_blocking;
use lictor_state::catalog::View;
use lictor_state::cluster::RpcError;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::AppendEntriesRequest;

use crate::raft::data_dir::discard::schedule_discard;
use crate::raft::error::RaftNodeError;
use crate::raft::log::entry::proposal_time;
use crate::raft::node::RaftNode;
use crate::raft::node::rpc_handler::refused_error;
use crate::raft::types::{Entry, LogId, TypeConfig, Vote};

/// Writes a catalog to a file. It may block.
pub type SaveState = Box<dyn FnOnce(&View) -> io::Result<()> + Send>;

impl RaftNode {
    /// Waits until a leader's log contradicts the entries that this server has applied. This server
    /// accepts no entries until [`Self::replace_diverged_replica`] has finished.
    pub async fn wait_for_divergence(&self) {
        // `self` owns the sender, so the channel stays open.
        let _ = self.inner.is_diverged.subscribe().wait_for(|it| *it).await;
    }

    /// Stops answering from the catalog, passes it to `save`, and starts again with an empty log, which
    /// the leader then fills.
    ///
    /// # Errors
    /// Returns an error if the catalog cannot be saved or the files cannot be replaced. The server must
    /// then stop.
    pub async fn replace_diverged_replica(&self, save: SaveState) -> Result<(), RaftNodeError> {
        let inner = &self.inner;
        let _guard = inner.restart_lock.lock().await;
        let data_dir = inner.data_path.clone();
        let data_dir = data_dir.ok_or_else(|| io::Error::other("this server has no data dir"))?;
        let running = self.consensus();
        running.stopped.cancel();
        let _ = running.raft.shutdown().await;
        running.wait_for_state_machine_exit().await;
        inner.publisher.publish_and_wake_all(View::not_ready());
        let view = running.mirror_writer.latest_applied_state().view();
        let vote = running.log.vote();
        let id = inner.id;
        let save_and_discard = move || {
            save(&view)?;
            schedule_discard(&data_dir, id, vote)
        };
        spawn_blocking(save_and_discard).await.map_err(io::Error::other)??;
        drop(running);
        if inner.data_dir.lock().is_none() {
            return Err(io::Error::other("only a restart can reopen its storage").into());
        }
        Box::pin(self.restart_consensus()).await?;
        inner.is_diverged.send_replace(false);
        Ok(())
    }

    /// Records a divergence if an entry of the leader differs from the local entry with the same ID.
    pub(super) async fn detect_reused_log_ids(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
        previous_time: Option<Now>,
    ) {
        let log = self.consensus().log.clone();
        let entries = request.entries.iter().map(id_and_time);
        let leader_log = request.prev_log_id.zip(previous_time).into_iter().chain(entries);
        for (id, time) in leader_log {
            let Some(local_time) = log.read_proposal_time(id).await else { return };
            if local_time != time && log.vote().is_none_or(|own| own <= request.vote) {
                self.inner.is_diverged.send_replace(true);
                return;
            }
        }
    }

    /// Refuses a message of the leader with `vote` if one of the IDs in its log proves a divergence.
    pub(super) fn ensure_log_agrees(
        &self,
        vote: &Vote,
        mut leader_log: impl Iterator<Item = LogId>,
    ) -> Result<(), RpcError> {
        let consensus = self.inner.consensus.load();
        let applied = consensus.metrics_rx.borrow_watched().last_applied;
        // A deposed leader may lack committed entries. The vote is read last, so that it is at least
        // that of the leader that committed `applied`.
        if let Some(applied) = applied
            && leader_log.any(|id| contradicts(id, applied))
            && consensus.log.vote().is_none_or(|own| own <= *vote)
        {
            self.inner.is_diverged.send_replace(true);
        }
        if *self.inner.is_diverged.borrow() {
            return Err(refused_error("this server is replacing data that the leader lacks"));
        }
        Ok(())
    }
}

fn id_and_time(entry: &Entry) -> (LogId, Now) {
    (entry.log_id, proposal_time(entry))
}

/// Returns whether no log can contain both entries. Leaders never decrease along a log.
fn contradicts(one: LogId, other: LogId) -> bool {
    (one.index <= other.index && one.leader_id > other.leader_id)
        || (one.index >= other.index && one.leader_id < other.leader_id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::LeaderId;

    #[test]
    fn entries_contradict_unless_term_and_index_rise_together() {
        let id = |term, index| LogId { leader_id: LeaderId { term, node_id: 1 }, index };
        let by_term =
            [4, 5, 6].map(|term| [9, 10, 11].map(|index| contradicts(id(term, index), id(5, 10))));
        assert_eq!(by_term, [[false, true, true], [false, false, false], [true, true, false]]);
    }
}
