//! Tracks the sizes of applied entries, to convert a retention size in bytes into a log index.

use std::collections::VecDeque;

/// The cumulative sizes of the most recently applied entries, covering up to
/// [`LogSizeIndex::BYTES_MAX`].
#[derive(Debug, Default)]
pub(in crate::raft) struct LogSizeIndex {
    total_bytes: u64,
    /// Pairs of a log index and the cumulative size up to and including it, about
    /// [`CHECKPOINT_BYTES`] apart.
    checkpoints: VecDeque<(u64, u64)>,
}

impl LogSizeIndex {
    /// The size of the newest part of the log, in bytes, for which entry sizes are remembered.
    pub(in crate::raft) const BYTES_MAX: u64 = 1024 * 1024 * 1024;

    /// Records newly applied entries that end at `index` and have a total size of `bytes`.
    pub(in crate::raft) fn record_applied_bytes(&mut self, index: u64, bytes: u64) {
        self.total_bytes = self.total_bytes.saturating_add(bytes);
        let mut newest = self.checkpoints.iter().rev().map(|(_, total)| *total);
        if let (Some(last), Some(before)) = (newest.next(), newest.next())
            && last < before + CHECKPOINT_BYTES
        {
            self.checkpoints.pop_back();
        }
        self.checkpoints.push_back((index, self.total_bytes));
        while self
            .checkpoints
            .get(1)
            .is_some_and(|(_, total)| *total + Self::BYTES_MAX < self.total_bytes)
        {
            self.checkpoints.pop_front();
        }
    }

    /// Returns a log index that is followed by at least `bytes` bytes of entries, or `None` if the
    /// log is smaller. It is the highest such index, to a precision of about `CHECKPOINT_BYTES`.
    pub(in crate::raft) fn purge_index_retaining_bytes(&self, bytes: u64) -> Option<u64> {
        let end = self.checkpoints.partition_point(|(_, total)| *total + bytes <= self.total_bytes);
        Some(self.checkpoints.get(end.checked_sub(1)?)?.0)
    }
}

/// The cumulative log size is recorded about once per this many bytes, rather than for every entry.
const CHECKPOINT_BYTES: u64 = 64 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_index_before_tail_of_given_size() {
        let mut sizes = LogSizeIndex::default();
        assert_eq!(sizes.purge_index_retaining_bytes(0), None);
        for index in 1..=1_000 {
            sizes.record_applied_bytes(index, 32 * 1024);
        }
        let mib = 1024 * 1024;
        assert_eq!(sizes.purge_index_retaining_bytes(0), Some(1_000));
        assert_eq!(sizes.purge_index_retaining_bytes(1_000 * mib), None);
        // 32 entries make up 1 MiB, and the cumulative size is recorded only at every second entry.
        let found = sizes.purge_index_retaining_bytes(mib).unwrap();
        assert!((966..=968).contains(&found), "{found}");
        assert!(sizes.checkpoints.len() < 510, "{}", sizes.checkpoints.len());
    }

    #[test]
    fn checkpoints_beyond_limit_are_dropped() {
        let mut sizes = LogSizeIndex::default();
        for index in 1..=3_000 {
            sizes.record_applied_bytes(index, 1024 * 1024);
        }
        assert_eq!(sizes.checkpoints.len(), 1_026);
        assert!(sizes.purge_index_retaining_bytes(LogSizeIndex::BYTES_MAX).is_some());
    }
}
