//! Decides which changes the history retains.
//!
//! Queries and compactions apply the same rules, so a limit takes effect before the rows are deleted.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use lictor_base::model::name::KvKey;
use lictor_base::model::number::Revision;
use lictor_base::model::report::key_history::{KeyAction, KeyGapCause};
use lictor_base::model::time::Now;

use crate::key_history::{KeyChange, KeyHistorySettings, KeyState};

#[derive(Clone, Copy)]
pub struct Retention<'a> {
    pub settings: &'a KeyHistorySettings,
    pub now: Now,
    /// Changes up to this revision are dropped.
    pub cutoff: Revision,
}

impl Retention<'_> {
    /// Offers the changes of `key` to `retained`, which begins empty, from the newest to the oldest.
    /// Returns whether an older change can still be retained.
    pub fn offer(&self, key: &KvKey, retained: &mut Vec<KeyChange>, mut change: KeyChange) -> bool {
        let is_expired = change.time < self.expiry() || change.revision <= self.cutoff;
        if is_expired || self.settings.is_excluded(key) {
            return false;
        }
        if retained.last().is_some_and(|it| it.revision == change.revision) {
            // A failed save has added this change to the queue before.
            return true;
        }
        let is_forgotten = retained.last().is_some_and(|it| it.action == KeyAction::Forget);
        match change.action {
            KeyAction::Forget if is_forgotten => return true,
            KeyAction::Forget | KeyAction::Lock => {}
            KeyAction::Set | KeyAction::Delete if is_forgotten => {
                change.drop_replaced(KeyGapCause::Forgotten);
            }
            KeyAction::Set | KeyAction::Delete => {
                if retained.len() >= self.settings.versions_max {
                    change.drop_replaced(KeyGapCause::VersionLimit);
                }
            }
        }
        let is_oldest =
            change.action == KeyAction::Lock || matches!(change.replaced, KeyState::Dropped(_));
        retained.push(change);
        !is_oldest
    }

    /// Returns the time before which changes have expired.
    #[must_use]
    pub fn expiry(&self) -> Now {
        self.now.before(self.settings.retention)
    }
}

/// Finds the oldest changes that exceed a size, with a bounded amount of memory.
#[derive(Default)]
pub struct SizeCutoff {
    /// The bytes and the last change in each range of revisions.
    buckets: BTreeMap<u64, Bucket>,
    /// A range has `2^shift` revisions.
    shift: u32,
    /// The time of the oldest change that was added.
    pub oldest: Option<Now>,
}

#[derive(Clone, Copy)]
struct Bucket {
    bytes: u64,
    revision: Revision,
    time: Now,
}

impl SizeCutoff {
    pub fn add(&mut self, key: &KvKey, change: &KeyChange) {
        let KeyChange { revision, time, .. } = *change;
        self.oldest = Some(self.oldest.map_or(time, |oldest| oldest.min(time)));
        self.merge(Bucket { bytes: change.estimate_bytes(key), revision, time });
        if self.buckets.len() > BUCKETS_MAX {
            self.shift += 1;
            for bucket in std::mem::take(&mut self.buckets).into_values() {
                self.merge(bucket);
            }
        }
    }

    /// Returns the revision and the time of the last change to drop, so that the rest has the start of
    /// `size`. A large deletion is one revision, so it stays whole if it fits into the end of `size`.
    #[must_use]
    pub fn find(&self, size: &RangeInclusive<u64>) -> Option<(Revision, Now)> {
        let mut bytes = 0;
        let mut excess = self.buckets.values().rev().skip_while(|bucket| {
            let has_room = bytes < *size.start();
            bytes += bucket.bytes;
            has_room && bytes <= *size.end()
        });
        let last = excess.next()?;
        Some((last.revision, excess.map(|it| it.time).fold(last.time, Now::max)))
    }

    fn merge(&mut self, new: Bucket) {
        let entry = self.buckets.entry(new.revision.0 >> self.shift);
        let bucket = entry.or_insert(Bucket { bytes: 0, ..new });
        bucket.bytes += new.bytes;
        bucket.revision = bucket.revision.max(new.revision);
        bucket.time = bucket.time.max(new.time);
    }
}

const BUCKETS_MAX: usize = 4_096;
