//! Publishes the stored catalog of a server whose disk fails before it has caught up after a start.
//!
//! Nothing here writes to the disk or affects openraft, which later restarts from the same files.

use std::io;
use std::sync::Arc;

use futures_util::TryStreamExt as _;
use openraft::RaftLogReader as _;
use openraft::storage::RaftStateMachine as _;

use crate::raft::health::DiskHealth;
use crate::raft::log::LogStore;
use crate::raft::node::RaftNode;
use crate::raft::state_machine::StateMachine;
use crate::raft::state_machine::mirror_writer::MirrorWriter;

impl RaftNode {
    /// Publishes the catalog as stored if the disk has failed and readers have no catalog yet. A
    /// catalog that is already published stays, because it may be newer.
    pub(super) async fn publish_stored_catalog_if_disk_failed(&self) {
        let inner = &self.inner;
        let consensus = self.consensus();
        // A server that is still receiving its first catalog would deny names that exist.
        if !inner.health.has_failed() || consensus.initial_voters.is_empty() {
            return;
        }
        if !inner.publisher.has_published() {
            // A disk failure stops openraft, whose state machine may still publish until it exits.
            consensus.wait_for_state_machine_exit().await;
        }
        if inner.publisher.has_published() {
            return;
        }
        let state = consensus.mirror_writer.latest_applied_state();
        let first_unapplied = state.position.applied.map_or(0, |applied| applied.index + 1);
        let in_memory = MirrorWriter::new(None, state.clone(), Arc::new(DiskHealth::new(None, 0)));
        let mut machine =
            StateMachine::new(state, Arc::clone(&inner.publisher), Arc::new(in_memory));
        // The stored commit index may be behind the acknowledged writes. A sole voter serves
        // consistent reads, so it needs them all, and no other server can overwrite its log.
        if consensus.initial_voters == [inner.id]
            && let Err(error) =
                apply_log_tail(&mut machine, consensus.log.clone(), first_unapplied).await
        {
            tracing::error!(%error, "cannot read the end of the log, so reads are unavailable");
            return;
        }
        tracing::warn!("this server cannot write, and answers from the catalog on its disk");
        machine.start_publishing();
    }
}

async fn apply_log_tail(
    machine: &mut StateMachine,
    mut log: LogStore,
    first: u64,
) -> io::Result<()> {
    let end = log.last_log_id().map_or(0, |last| last.index + 1).max(first);
    let entries = log.entries_stream(first..end).await.map_ok(|entry| (entry, None));
    machine.apply(Box::pin(entries)).await
}
