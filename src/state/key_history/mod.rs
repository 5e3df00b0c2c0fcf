//! Derives the history of keys from the applied commands, and answers queries from it.
//!
//! Each change stores the entry that it has *replaced*, so the catalog and the history never hold the
//! same value. A key's state at some time is therefore in its first change after that time.
//!
//! The history is not replicated. Every server derives its own, and stores it with
//! `cluster/raft/key_history`. This module does no I/O.

mod coverage;
mod query;
mod retention;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::kv::KvPair;
use lictor_base::model::name::KvKey;
use lictor_base::model::number::Revision;
use lictor_base::model::report::key_history::{KeyAction, KeyGapCause};
use lictor_base::model::report::recent_changes::Attribution;
use lictor_base::model::time::Now;
use serde::{Deserialize, Serialize};

pub use self::coverage::Coverage;
pub use self::query::HistoryReader;
pub use self::retention::{Retention, SizeCutoff};
use crate::catalog::Catalog;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyHistorySettings {
    pub retention: Duration,
    pub bytes_max: u64,
    /// The number of old versions per key.
    pub versions_max: usize,
    pub excluded_prefixes: Vec<String>,
}

/// What one command did to one key. The names of the fields are short, because every row stores them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChange {
    #[serde(rename = "r")]
    pub revision: Revision,
    #[serde(rename = "t")]
    pub time: Now,
    #[serde(rename = "b")]
    by: Option<Arc<Attribution>>,
    #[serde(rename = "a")]
    action: KeyAction,
    /// The size of the new value.
    #[serde(rename = "s")]
    size: usize,
    #[serde(rename = "o")]
    replaced: KeyState,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum KeyState {
    Absent,
    /// The value, the flags, and the revision at which they were written.
    Present(Bytes, u64, Revision),
    /// The history has dropped this state, and all older ones.
    Dropped(KeyGapCause),
}

/// The retained changes of one key. The newest comes first.
pub type KeyChanges = (KvKey, Vec<KeyChange>);

impl KeyHistorySettings {
    #[must_use]
    pub fn is_excluded(&self, key: &KvKey) -> bool {
        self.excluded_prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes()))
    }
}

impl Default for KeyHistorySettings {
    fn default() -> Self {
        Self {
            retention: Duration::from_hours(7 * 24),
            bytes_max: 256 << 20,
            versions_max: 20,
            excluded_prefixes: Vec::new(),
        }
    }
}

/// Returns the net changes of the last command that `catalog` has applied.
pub fn derive_changes(
    catalog: &Catalog,
    mut replaced_keys: Vec<(KvKey, Option<Arc<KvPair>>)>,
    by: Option<Arc<Attribution>>,
) -> impl Iterator<Item = (KvKey, KeyChange)> {
    // A transaction can change a key several times. The sort is stable.
    replaced_keys.sort_by(|left, right| left.0.cmp(&right.0));
    replaced_keys.dedup_by(|later, earlier| later.0 == earlier.0);
    replaced_keys.into_iter().filter_map(move |(key, before)| {
        let after = catalog.kv_pair(&key);
        let is_locking =
            |pair: Option<&Arc<KvPair>>| pair.is_some_and(|it| it.is_used_for_locking());
        let replaced = KeyState::of(before.as_ref());
        let change = |action| KeyChange::new(catalog, action, by.clone());
        let change = match (is_locking(before.as_ref()), is_locking(after)) {
            (true, true) => return None,
            (true, false) | (false, true) => change(KeyAction::Lock),
            (false, false) if replaced.has_same_content(&KeyState::of(after)) => return None,
            (false, false) => match after {
                Some(pair) => {
                    KeyChange { size: pair.value.len(), replaced, ..change(KeyAction::Set) }
                }
                None => KeyChange { replaced, ..change(KeyAction::Delete) },
            },
        };
        Some((key, change))
    })
}

impl KeyChange {
    /// Describes the last command that `catalog` has applied, without a value.
    #[must_use]
    pub fn new(catalog: &Catalog, action: KeyAction, by: Option<Arc<Attribution>>) -> Self {
        let tables = catalog.table_revisions();
        Self {
            revision: tables.kv,
            time: tables.clock,
            by,
            action,
            size: 0,
            replaced: KeyState::Absent,
        }
    }

    /// Estimates the size on disk.
    #[must_use]
    pub fn estimate_bytes(&self, key: &KvKey) -> u64 {
        let author = self.by.as_ref().filter(|by| by.accessor.is_some());
        let author_bytes = author.map_or(0, |by| TOKEN_OVERHEAD_BYTES + by.description.len());
        (ROW_OVERHEAD_BYTES + key.as_bytes().len() + author_bytes + self.value_bytes()) as u64
    }

    #[must_use]
    pub fn value_bytes(&self) -> usize {
        match &self.replaced {
            KeyState::Present(value, ..) => value.len(),
            KeyState::Absent | KeyState::Dropped(_) => 0,
        }
    }

    /// Drops the replaced state. The change itself stays, to mark the end of the key's gap.
    pub fn drop_replaced(&mut self, cause: KeyGapCause) {
        self.replaced = KeyState::Dropped(cause);
    }
}

impl KeyState {
    fn of(pair: Option<&Arc<KvPair>>) -> Self {
        pair.map_or(Self::Absent, |it| {
            Self::Present(it.value.clone(), it.flags, it.modify_revision)
        })
    }

    fn has_same_content(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Absent, Self::Absent) => true,
            (Self::Present(value, flags, _), Self::Present(other_value, other_flags, _)) => {
                flags == other_flags && value == other_value
            }
            _ => false,
        }
    }
}

const ROW_OVERHEAD_BYTES: usize = 88;

const TOKEN_OVERHEAD_BYTES: usize = 64;
