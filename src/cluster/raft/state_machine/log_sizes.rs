//! Applied entries → how far back in the log so many bytes reach.

use std::collections::VecDeque;

/// The sizes of the newest applied entries, as far as [`LogSizeIndex::BYTES_MAX`] reaches.
#[derive(Debug, Default)]
pub(in crate::raft) struct LogSizeIndex {
    /// All bytes that were noted.
    total_bytes: u64,
    /// Indexes, and the bytes up to and including them: one for about [`CHECKPOINT_BYTES`].
    checkpoints: VecDeque<(u64, u64)>,
}

impl LogSizeIndex {
    /// What can be asked for at most.
    pub(in crate::raft) const BYTES_MAX: u64 = 1024 * 1024 * 1024;

    /// Notes entries up to `index`.
    pub(in crate::raft) fn record(&mut self, index: u64, bytes: u64) {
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

    /// The last entry that is followed by at least so many bytes, if that is known.
    pub(in crate::raft) fn index_before_tail(&self, bytes: u64) -> Option<u64> {
        let end = self.checkpoints.partition_point(|(_, total)| *total + bytes <= self.total_bytes);
        Some(self.checkpoints.get(end.checked_sub(1)?)?.0)
    }
}

/// The bytes between two marks.
const CHECKPOINT_BYTES: u64 = 64 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_index_before_tail_of_given_size() {
        let mut sizes = LogSizeIndex::default();
        assert_eq!(sizes.index_before_tail(0), None);
        for index in 1..=1_000 {
            sizes.record(index, 32 * 1024);
        }
        let mib = 1024 * 1024;
        assert_eq!(sizes.index_before_tail(0), Some(1_000));
        assert_eq!(sizes.index_before_tail(1_000 * mib), None);
        // 32 entries have a mebibyte, and every second one has a mark.
        let found = sizes.index_before_tail(mib).unwrap();
        assert!((966..=968).contains(&found), "{found}");
        assert!(sizes.checkpoints.len() < 510, "{}", sizes.checkpoints.len());
    }

    #[test]
    fn checkpoints_beyond_limit_are_dropped() {
        let mut sizes = LogSizeIndex::default();
        for index in 1..=3_000 {
            sizes.record(index, 1024 * 1024);
        }
        assert_eq!(sizes.checkpoints.len(), 1_026);
        assert!(sizes.index_before_tail(LogSizeIndex::BYTES_MAX).is_some());
    }
}
