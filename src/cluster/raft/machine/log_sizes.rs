//! Applied entries → how far back in the log so many bytes reach.

use std::collections::VecDeque;

/// The sizes of the newest applied entries, as far as [`LogSizes::BYTES_MAX`] reaches.
#[derive(Debug, Default)]
pub(in crate::raft) struct LogSizes {
    /// All bytes that were noted.
    total: u64,
    /// Indexes, and the bytes up to and including them: one for about [`MARK_BYTES`].
    marks: VecDeque<(u64, u64)>,
}

impl LogSizes {
    /// What can be asked for at most.
    pub(in crate::raft) const BYTES_MAX: u64 = 1024 * 1024 * 1024;

    /// Notes entries up to `index`.
    pub(in crate::raft) fn note(&mut self, index: u64, bytes: u64) {
        self.total = self.total.saturating_add(bytes);
        let mut newest = self.marks.iter().rev().map(|(_, total)| *total);
        if let (Some(last), Some(before)) = (newest.next(), newest.next())
            && last < before + MARK_BYTES
        {
            self.marks.pop_back();
        }
        self.marks.push_back((index, self.total));
        while self.marks.get(1).is_some_and(|(_, total)| *total + Self::BYTES_MAX < self.total) {
            self.marks.pop_front();
        }
    }

    /// The last entry that is followed by at least so many bytes, if that is known.
    pub(in crate::raft) fn before(&self, bytes: u64) -> Option<u64> {
        let end = self.marks.partition_point(|(_, total)| *total + bytes <= self.total);
        Some(self.marks.get(end.checked_sub(1)?)?.0)
    }
}

/// The bytes between two marks.
const MARK_BYTES: u64 = 64 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_followed_by_enough_bytes_is_found() {
        let mut sizes = LogSizes::default();
        assert_eq!(sizes.before(0), None);
        for index in 1..=1_000 {
            sizes.note(index, 32 * 1024);
        }
        let mib = 1024 * 1024;
        assert_eq!(sizes.before(0), Some(1_000));
        assert_eq!(sizes.before(1_000 * mib), None);
        // 32 entries have a mebibyte, and every second one has a mark.
        let found = sizes.before(mib).unwrap();
        assert!((966..=968).contains(&found), "{found}");
        assert!(sizes.marks.len() < 510, "{}", sizes.marks.len());
    }

    #[test]
    fn sizes_beyond_the_limit_are_forgotten() {
        let mut sizes = LogSizes::default();
        for index in 1..=3_000 {
            sizes.note(index, 1024 * 1024);
        }
        assert_eq!(sizes.marks.len(), 1_026);
        assert!(sizes.before(LogSizes::BYTES_MAX).is_some());
    }
}
