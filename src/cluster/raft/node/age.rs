//! Computes the age of this server's catalog: the time since the last moment whose committed entries
//! readers can all see.
//!
//! Heartbeats do not make a follower current, and neither does progress through old entries. Each
//! message of the leader carries its commit index, and confirms the catalog as of that message once
//! this index is visible.

use std::collections::VecDeque;
use std::time::Duration;

use crate::raft::node::RaftNodeInner;
use crate::raft::types::LogId;

impl RaftNodeInner {
    /// `time_without_leader` is the `last_contact` of [`Self::leader_contact_status`].
    pub(super) fn catalog_age(&self, time_without_leader: Duration) -> Duration {
        self.age_of_stored_catalog().unwrap_or_else(|| {
            let published = *self.consensus.load().published_index.borrow();
            time_without_leader.max(self.contact.time_behind_leader(published))
        })
    }
}

/// The commit indexes that the leader has announced, and that readers cannot see yet. Times are
/// relative to the start of the server.
#[derive(Default)]
pub(super) struct AnnouncedCommits {
    /// Each index with the last time at which it was the newest, in ascending order.
    pending: VecDeque<(u64, Duration)>,
    newest: Option<LogId>,
    current_at: Duration,
}

impl AnnouncedCommits {
    /// Records the commit index of a message that arrived at the time `at`.
    pub(super) fn record(&mut self, commit: LogId, at: Duration) {
        // On a slow link, heartbeats overtake the messages with entries.
        if Some(commit) < self.newest {
            return;
        }
        self.newest = Some(commit);
        // A new leader has a lower index only after all servers were restored from backups.
        while self.pending.back().is_some_and(|(index, _)| *index >= commit.index) {
            self.pending.pop_back();
        }
        let mut latest = self.pending.iter().rev();
        if latest.nth(1).is_some_and(|(_, time)| at.saturating_sub(*time) < RESOLUTION)
            || self.pending.len() == PENDING_MAX
        {
            self.pending.pop_back();
        }
        self.pending.push_back((commit.index, at));
    }

    /// Returns when the catalog at the index `published` was last current, or `None` if no later index
    /// is known.
    pub(super) fn outdated_since(&mut self, published: u64) -> Option<Duration> {
        while let Some(&(index, at)) = self.pending.front() {
            if index > published {
                return Some(self.current_at);
            }
            self.current_at = self.current_at.max(at);
            self.pending.pop_front();
        }
        None
    }
}

/// Announcements that are closer together are merged, which overstates the age by at most this time.
const RESOLUTION: Duration = Duration::from_millis(100);

/// At that resolution, this covers a lag of three minutes or more. A longer one is overstated.
const PENDING_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::LeaderId;

    /// Takes the term and the index of an announcement for each second from 1.
    fn announce(commits: &[(u64, u64)]) -> AnnouncedCommits {
        let mut announced = AnnouncedCommits::default();
        for (second, &(term, index)) in (1..).zip(commits) {
            let commit = LogId { leader_id: LeaderId { term, node_id: 1 }, index };
            announced.record(commit, Duration::from_secs(second));
        }
        announced
    }

    fn seconds_by_index<const N: usize>(
        commits: &[(u64, u64)],
        published: [u64; N],
    ) -> [Option<u64>; N] {
        let mut announced = announce(commits);
        published.map(|index| announced.outdated_since(index).map(|it| it.as_secs()))
    }

    #[test]
    fn neither_heartbeats_nor_old_entries_make_a_follower_current() {
        let commits = [(1, 5), (1, 5), (1, 100), (1, 100), (1, 100), (1, 101)];
        let expected = [Some(0), Some(2), Some(2), Some(5), None];
        assert_eq!(seconds_by_index(&commits, [4, 5, 99, 100, 101]), expected);
    }

    #[test]
    fn delayed_message_confirms_nothing() {
        assert_eq!(seconds_by_index(&[(1, 5), (1, 100), (1, 5)], [5]), [Some(1)]);
    }

    #[test]
    fn leader_from_a_backup_replaces_higher_indexes() {
        assert_eq!(seconds_by_index(&[(1, 5), (1, 100), (2, 50)], [5, 50]), [Some(1), None]);
    }

    #[test]
    fn memory_is_bounded_and_the_age_stays_accurate_under_many_writes() {
        let mut announced = AnnouncedCommits::default();
        for index in 1..1_000_000 {
            let commit = LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index };
            announced.record(commit, Duration::from_millis(index));
        }
        assert_eq!(announced.pending.len(), PENDING_MAX);
        let since = announced.outdated_since(30_000).unwrap();
        assert!((29_900..=30_000).contains(&since.as_millis()), "{since:?}");
    }
}
