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

/// Samples the KV revision over time to determine the age of tombstones. A new leader starts
/// without samples, so tombstones then live slightly longer, which is harmless.
#[derive(Debug, Default)]
pub struct TombstoneReaper {
    /// Oldest first, at least [`SAMPLE_INTERVAL`] apart, and at most [`SAMPLES_MAX`] entries.
    samples: VecDeque<(Now, Revision)>,
    /// The newest sampled revision that is at least `TOMBSTONE_TTL` old.
    reapable_revision: Revision,
}

impl TombstoneReaper {
    /// Samples the KV revision, and returns a command that removes expired tombstones, if there are
    /// any. Call this at least every [`SAMPLE_INTERVAL`].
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
const TOMBSTONE_TTL: Duration = Duration::from_secs(15 * 60);

/// Interval between samples of the KV revision. A tombstone can outlive its TTL by this much.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(30);

/// Enough samples to cover `TOMBSTONE_TTL`, with one to spare.
const SAMPLES_MAX: usize = 32;

#[cfg(test)]
mod tests;
