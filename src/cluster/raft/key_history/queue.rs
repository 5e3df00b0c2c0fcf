//! Buffers the changes of keys until they are saved. The values share their memory with the entries
//! that the catalog has just released.

use std::cmp::Reverse;

use lictor_base::model::name::KvKey;
use lictor_base::model::number::Revision;
use lictor_base::model::report::key_history::{KeyGapCause, KeyScope};
use lictor_base::model::time::Now;
use lictor_state::catalog::Catalog;
use lictor_state::key_history::{KeyChange, Retention};

/// All changes after `start`, up to `end`.
pub(super) struct ChangeQueue {
    pub(super) start: KeyPosition,
    /// The reason to report if the store lacks the changes up to `start`.
    pub(super) start_cause: KeyGapCause,
    pub(super) end: KeyPosition,
    pub(super) changes: Vec<(KvKey, KeyChange)>,
    /// The commands to forget values. Only the store knows which keys they concern.
    pub(super) forgets: Vec<(KeyScope, KeyChange)>,
    bytes: u64,
    /// The size after the last call of [`Self::condense`].
    condensed_bytes: u64,
}

/// The last change of any key in a catalog, and a time at or after it.
#[derive(Clone, Copy, Default)]
pub(super) struct KeyPosition {
    pub(super) revision: Revision,
    pub(super) time: Now,
}

impl ChangeQueue {
    fn starting_at(start: KeyPosition, start_cause: KeyGapCause) -> Self {
        Self {
            start,
            start_cause,
            end: start,
            changes: Vec::new(),
            forgets: Vec::new(),
            bytes: 0,
            condensed_bytes: 0,
        }
    }

    pub(super) fn is_behind(&self, catalog: &Catalog) -> bool {
        self.end.revision < KeyPosition::of(catalog).revision
    }

    pub(super) fn is_empty(&self) -> bool {
        self.start.revision == self.end.revision
    }

    /// Returns whether saving the queue takes only milliseconds.
    pub(super) fn is_small(&self) -> bool {
        self.bytes < SMALL_BYTES_MAX && self.forgets.is_empty()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Continues after `catalog`, whose latest changes are unknown.
    pub(super) fn skip_to(&mut self, catalog: &Catalog, cause: KeyGapCause) {
        if self.is_behind(catalog) {
            *self = Self::starting_at(KeyPosition::of(catalog), cause);
        }
    }

    /// Explains the loss of the changes that were taken from this queue.
    pub(super) fn blame_start(&mut self, cause: KeyGapCause) {
        self.start_cause = cause;
    }

    pub(super) fn push(
        &mut self,
        catalog: &Catalog,
        changes: impl Iterator<Item = (KvKey, KeyChange)>,
    ) {
        self.end = KeyPosition::of(catalog);
        self.changes.extend(changes.inspect(|(key, it)| self.bytes += it.estimate_bytes(key)));
    }

    pub(super) fn push_forget(&mut self, catalog: &Catalog, scope: KeyScope, change: KeyChange) {
        self.end = KeyPosition::of(catalog);
        self.forgets.push((scope, change));
    }

    pub(super) fn take(&mut self) -> Self {
        std::mem::replace(self, Self::starting_at(self.end, KeyGapCause::Interrupted))
    }

    /// Reverses [`Self::take`], unless this queue has skipped changes since.
    pub(super) fn put_back(&mut self, earlier: Self) {
        if earlier.end.revision == self.start.revision {
            let later = std::mem::replace(self, earlier);
            self.end = later.end;
            self.changes.extend(later.changes);
            self.forgets.extend(later.forgets);
            self.bytes += later.bytes;
        }
    }

    /// The queue grows this large only while the store is busy or failing.
    pub(super) fn should_condense(&self) -> bool {
        self.bytes > self.condensed_bytes + CONDENSE_BYTES.max(self.condensed_bytes / 2)
    }

    /// Sorts the changes like the rows, and drops those that the history would not retain. The rest
    /// takes at most a quarter of the history's size, which a compaction retains.
    pub(super) fn condense(&mut self, retention: &Retention<'_>) {
        let mut changes = std::mem::take(&mut self.changes);
        changes.sort_by(|(key, it), (other_key, other)| {
            key.cmp(other_key).then(other.revision.cmp(&it.revision))
        });
        let mut changes = changes.into_iter().peekable();
        let mut retained = Vec::new();
        while let Some((key, newest)) = changes.next() {
            let mut wants_more = retention.offer(&key, &mut retained, newest);
            while let Some((_, older)) = changes.next_if(|(next, _)| *next == key) {
                wants_more = wants_more && retention.offer(&key, &mut retained, older);
            }
            self.changes.extend(retained.drain(..).map(|it| (key.clone(), it)));
        }
        self.bytes = self.changes.iter().map(|(key, it)| it.estimate_bytes(key)).sum();
        self.shrink_to(retention.settings.bytes_max / 4);
        self.condensed_bytes = self.bytes;
    }

    /// Drops the largest values first, so that most keys of a huge deletion can still be restored.
    fn shrink_to(&mut self, bytes_max: u64) {
        if self.bytes <= bytes_max {
            return;
        }
        let mut by_size: Vec<_> = self.changes.iter_mut().map(|(_, it)| it).collect();
        by_size.sort_by_key(|it| Reverse(it.value_bytes()));
        for change in by_size.into_iter().take_while(|it| it.value_bytes() > 0) {
            self.bytes -= change.value_bytes() as u64;
            change.drop_replaced(KeyGapCause::SizeLimit);
            if self.bytes <= bytes_max {
                return;
            }
        }
        *self = Self::starting_at(self.end, KeyGapCause::SizeLimit);
    }
}

impl Default for ChangeQueue {
    fn default() -> Self {
        Self::starting_at(KeyPosition::default(), KeyGapCause::Interrupted)
    }
}

impl KeyPosition {
    fn of(catalog: &Catalog) -> Self {
        let tables = catalog.table_revisions();
        Self { revision: tables.kv, time: tables.clock }
    }
}

const SMALL_BYTES_MAX: u64 = 4 << 20;

/// The least growth after which a write condenses the queue.
const CONDENSE_BYTES: u64 = 32 << 20;
