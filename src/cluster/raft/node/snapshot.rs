//! Reassembles a snapshot from the chunks that the leader sends.

use std::sync::atomic::{AtomicU64, Ordering};

use lictor_state::cluster::RpcError;
use parking_lot::Mutex;

use crate::raft::network::message::SnapshotChunk;
use crate::raft::node::rpc_handler::refused_error;
use crate::raft::state_machine::CatalogSnapshot;
use crate::raft::state_machine::state::SnapshotDecoder;
use crate::raft::types::{LogId, Vote};

/// Receives one snapshot at a time, since a server has only one leader.
#[derive(Default)]
pub(super) struct SnapshotReceiver {
    partial: Mutex<Option<PartialSnapshot>>,
    /// Readable while a chunk is being decoded.
    chunks_received: AtomicU64,
}

impl SnapshotReceiver {
    /// Returns the number of chunks that have arrived of an incomplete snapshot.
    pub(super) fn chunks_received(&self) -> u64 {
        self.chunks_received.load(Ordering::Relaxed)
    }

    /// Decodes a chunk, and returns the snapshot after the last one. An error discards the chunks
    /// received so far.
    pub(super) fn receive_chunk(
        &self,
        chunk: &SnapshotChunk,
    ) -> Result<Option<CatalogSnapshot>, RpcError> {
        let mut partial = self.partial.lock();
        let mut snapshot = partial.take();
        if chunk.number == 0 {
            let vote = chunk.vote;
            let last = chunk.last;
            snapshot = Some(PartialSnapshot {
                vote,
                last,
                next_chunk: 0,
                decoder: SnapshotDecoder::new(),
            });
        }
        let matching = snapshot.filter(|snapshot| snapshot.is_next_chunk(chunk));
        let mut snapshot =
            matching.ok_or_else(|| refused_error("the preceding snapshot chunks are missing"))?;
        snapshot.decoder.push(&chunk.bytes).map_err(refused_error)?;
        snapshot.next_chunk += 1;
        let count = if chunk.is_last { 0 } else { snapshot.next_chunk };
        self.chunks_received.store(count, Ordering::Relaxed);
        if chunk.is_last {
            return snapshot.decoder.finish().map(Some).map_err(refused_error);
        }
        *partial = Some(snapshot);
        Ok(None)
    }
}

struct PartialSnapshot {
    vote: Vote,
    last: Option<LogId>,
    next_chunk: u64,
    decoder: SnapshotDecoder,
}

impl PartialSnapshot {
    fn is_next_chunk(&self, chunk: &SnapshotChunk) -> bool {
        (self.vote, self.last, self.next_chunk) == (chunk.vote, chunk.last, chunk.number)
    }
}
