//! Decides when KV tombstones are old enough to be removed.
//!
//! A tombstone prevents the index of a deleted key from decreasing in blocking queries. As in
//! Consul, it is removed after 15 minutes, which is longer than any blocking query waits.

use std::collections::VecDeque;
use std::time::Duration;

use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::catalog::command::ReapTombstones;
use lictor_state::catalog::{Command, View};

/// Periodically records the current KV revision with the time, because a tombstone stores only its
/// revision and not its age. A new leader starts without these records, so tombstones then live
/// slightly longer, which is harmless.
#[derive(Debug, Default)]
pub struct TombstoneReaper {
    /// Pairs of a time and the KV revision at that time, oldest first. They are at least
    /// `SAMPLE_INTERVAL` apart, and there are at most `SAMPLES_MAX`.
    samples: VecDeque<(Now, Revision)>,
    /// Tombstones up to this KV revision are at least `TOMBSTONE_TTL` old, and may be removed.
    reapable_revision: Revision,
}

impl TombstoneReaper {
    /// Records the current KV revision and time, and returns a command that removes the expired
    /// tombstones, if there are any. Call this at least every `SAMPLE_INTERVAL`.
    #[must_use = "nothing is deleted until the command is proposed"]
    pub fn plan_tombstone_removal(&mut self, now: Now, view: &View) -> Option<Command> {
        let latest = self.samples.back().map(|(at, _)| *at);
        if latest.is_none_or(|latest| SAMPLE_INTERVAL <= now.since(latest)) {
            self.samples.push_back((now, view.table_revisions().kv));
        }
        while let Some((at, revision)) = self.samples.front().copied()
            && TOMBSTONE_TTL <= now.since(at)
        {
            self.reapable_revision = revision;
            self.samples.pop_front();
        }
        while SAMPLES_MAX < self.samples.len() {
            self.samples.pop_front();
        }
        // Avoid a needless disk write if no tombstone has expired.
        let oldest = view.oldest_tombstone_revision()?;
        let revision = self.reapable_revision;
        (oldest <= revision).then_some(Command::ReapTombstones(ReapTombstones { revision }))
    }
}

/// How long a tombstone is retained, as in Consul.
const TOMBSTONE_TTL: Duration = Duration::from_mins(15);

/// How often the leader records the current KV revision in order to date tombstones. A tombstone
/// can outlive its TTL by this much.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(30);

/// The number of recorded `(time, KV revision)` pairs to keep: enough to span `TOMBSTONE_TTL`, plus
/// one.
const SAMPLES_MAX: usize = 32;

#[cfg(test)]
mod tests;
