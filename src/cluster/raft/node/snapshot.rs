//! Reassembles the snapshot that the leader sends in parts.

use std::sync::Mutex;

use lictor_base::model::lock::lock;
use lictor_state::cluster::RpcError;

use crate::raft::machine::Saved;
use crate::raft::machine::state::SavedDecoder;
use crate::raft::network::message::StateMessage;
use crate::raft::node::answer::refuse;
use crate::raft::types::{LogId, Vote};

/// Receives one snapshot at a time, because a server has one leader.
#[derive(Default)]
pub(super) struct SnapshotReceiver {
    partial: Mutex<Option<PartialSnapshot>>,
}

impl SnapshotReceiver {
    /// Decodes a part, and returns the snapshot after the last one. An error discards the parts received so far.
    pub(super) fn receive(&self, part: &StateMessage) -> Result<Option<Saved>, RpcError> {
        let mut partial = lock(&self.partial);
        let mut snapshot = partial.take();
        if part.number == 0 {
            let (vote, last) = (part.vote, part.last);
            snapshot = Some(PartialSnapshot { vote, last, next: 0, decoder: SavedDecoder::new() });
        }
        let due = snapshot.filter(|snapshot| snapshot.is_due(part));
        let mut snapshot = due.ok_or_else(|| refuse("the parts before this one are missing"))?;
        snapshot.decoder.push(&part.bytes).map_err(refuse)?;
        snapshot.next += 1;
        if part.is_last {
            return snapshot.decoder.finish().map(Some).map_err(refuse);
        }
        *partial = Some(snapshot);
        Ok(None)
    }
}

struct PartialSnapshot {
    vote: Vote,
    last: Option<LogId>,
    /// The number of the part that comes next.
    next: u64,
    decoder: SavedDecoder,
}

impl PartialSnapshot {
    fn is_due(&self, part: &StateMessage) -> bool {
        (self.vote, self.last, self.next) == (part.vote, part.last, part.number)
    }
}
