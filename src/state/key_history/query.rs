//! Answers the queries for the history of keys, as far as the caller's token allows.
//!
//! An old value needs `key:write`, because it may be a secret that was removed from the readers' view.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use lictor_base::model::name::KvKey;
use lictor_base::model::number::Revision;
use lictor_base::model::report::key_history::{
    DeletedKey, DeletedKeysPage, KeyAction, KeyGapCause, KeyHistoryGap, KeyHistoryQuery,
    KeyHistoryReport, KeyScope, KeyUndo, KeyVersion, KeyVersions, UndoPage, UndoStep,
};
use lictor_base::model::report::recent_changes::{Attribution, ChangeSource};
use lictor_base::model::time::{Now, Rfc3339Time};

use crate::acl::Authorizer;
use crate::catalog::Catalog;
use crate::key_history::{KeyChange, KeyChanges, KeyState};

pub struct HistoryReader<'a> {
    /// The history must have all changes of this catalog, and may have later ones.
    pub catalog: &'a Catalog,
    pub acl: &'a Authorizer,
    /// The gaps in the query's scope. The longest comes first.
    pub gaps: Vec<KeyHistoryGap>,
}

impl HistoryReader<'_> {
    /// `keys` has the changes in the query's scope after its cursor, in the order of the keys.
    pub fn answer(
        &self,
        query: &KeyHistoryQuery,
        keys: &mut dyn Iterator<Item = KeyChanges>,
    ) -> KeyHistoryReport {
        match query {
            KeyHistoryQuery::Versions { key, index } => {
                let changes = keys.next().map_or_default(|(_, changes)| changes);
                KeyHistoryReport::Versions(self.list_versions(key, &changes, *index))
            }
            KeyHistoryQuery::Undo { scope, since, after } => {
                let mut page = self.plan_undo(keys, *since);
                if after.is_none() {
                    page.keys.extend(self.list_locked_keys(scope));
                }
                KeyHistoryReport::Undo(page)
            }
            KeyHistoryQuery::Deleted { .. } => KeyHistoryReport::Deleted(self.list_deleted(keys)),
        }
    }

    fn list_versions(
        &self,
        key: &KvKey,
        changes: &[KeyChange],
        only: Option<Revision>,
    ) -> KeyVersions {
        let current = self.catalog.kv_pair(key);
        let applied = self.catalog.table_revisions().kv;
        let changes: Vec<_> = changes.iter().filter(|it| it.revision <= applied).collect();
        let mut report = KeyVersions {
            modify_index: current.map_or_default(|it| it.modify_revision),
            is_locked: match current {
                Some(pair) => pair.is_used_for_locking(),
                None => changes.first().is_some_and(|it| it.action == KeyAction::Lock),
            },
            can_read_values: self.acl.can_write_key(key),
            ..KeyVersions::default()
        };
        if report.is_locked {
            return report;
        }
        let current = KeyState::of(current);
        let mut versions = Vec::new();
        let mut state = &current;
        for change in changes.iter().take_while(|it| it.action != KeyAction::Lock) {
            if change.action == KeyAction::Forget {
                versions.push((self.describe_change(change), &FORGOTTEN));
            } else {
                versions.push((self.describe_change(change), state));
                state = &change.replaced;
            }
        }
        report.gap = match (state, changes.last()) {
            (KeyState::Dropped(cause), Some(oldest)) => {
                Some(KeyHistoryGap::new(*cause, oldest.time))
            }
            // Changes expire all the time, which is worth a mention only if the key existed then.
            (KeyState::Absent, _) => {
                self.gaps.iter().find(|it| it.cause != KeyGapCause::Expired).cloned()
            }
            _ => self.gaps.first().cloned(),
        };
        if let KeyState::Present(value, _, index) = state {
            versions.push((describe_unrecorded(*index, value.len()), state));
        }
        let mut states =
            versions.iter().filter(|it| it.0.action != KeyAction::Forget).map(|it| it.1);
        report.is_reversal = report.can_read_values
            && current != KeyState::Absent
            && states.nth(2).is_some_and(|it| it.has_same_content(&current));
        versions.retain(|(version, _)| only.is_none_or(|index| index == version.index));
        let mut bytes = 0;
        for (mut version, state) in versions {
            version.is_restorable = !matches!(state, KeyState::Dropped(_));
            if let KeyState::Present(value, flags, _) = state {
                version.flags = *flags;
                if report.can_read_values && bytes < PAGE_BYTES {
                    bytes += value.len();
                    version.value = Some(STANDARD.encode(value));
                }
            }
            report.versions.push(version);
        }
        report
    }

    fn plan_undo(&self, keys: &mut dyn Iterator<Item = KeyChanges>, since: Now) -> UndoPage {
        let mut page = UndoPage::default();
        page.gaps.extend(self.gaps.iter().filter(|gap| gap.reaches(since)).cloned());
        let mut bytes = 0;
        for (count, (key, changes)) in keys.enumerate() {
            let step = self.find_undo_step(&key, &changes, since);
            if !self.acl.can_read_key(&key) {
                page.has_hidden_keys |= step.is_some_and(|it| it != UndoStep::Locked);
                continue;
            }
            if let Some(step) = step {
                let value_bytes =
                    if let UndoStep::Set { value, .. } = &step { value.len() } else { 0 };
                bytes += STEP_OVERHEAD_BYTES + key.as_bytes().len() + value_bytes;
                let modify_index =
                    self.catalog.kv_pair(&key).map_or_default(|it| it.modify_revision);
                page.keys.push(KeyUndo { key: key.clone(), modify_index, step });
            }
            if bytes >= PAGE_BYTES || count >= PAGE_SCANNED_KEYS {
                page.next = Some(URL_SAFE_NO_PAD.encode(&key));
                break;
            }
        }
        page
    }

    /// Returns `None` if the key already has its state of that time.
    fn find_undo_step(&self, key: &KvKey, changes: &[KeyChange], since: Now) -> Option<UndoStep> {
        let current = self.catalog.kv_pair(key);
        if current.is_some_and(|it| it.is_used_for_locking()) {
            return None;
        }
        let first =
            changes.iter().rfind(|it| it.time >= since && it.action != KeyAction::Forget)?;
        if first.action == KeyAction::Lock {
            return Some(UndoStep::Locked);
        }
        // The result would reveal whether the old value equals the current one.
        if !self.acl.can_write_key(key) {
            return Some(UndoStep::Denied);
        }
        match &first.replaced {
            earlier if earlier.has_same_content(&KeyState::of(current)) => None,
            KeyState::Absent => Some(UndoStep::Delete),
            KeyState::Present(value, flags, _) => {
                Some(UndoStep::Set { value: STANDARD.encode(value), flags: *flags })
            }
            KeyState::Dropped(cause) => {
                Some(UndoStep::Unknown { gap: KeyHistoryGap::new(*cause, first.time) })
            }
        }
    }

    /// Lists the keys that are used for locking now. The history does not know when they changed.
    fn list_locked_keys(&self, scope: &KeyScope) -> Vec<KeyUndo> {
        let pairs = self.catalog.kv_pairs_with_prefix(scope.as_bytes());
        let pairs = pairs.take_while(|it| scope.contains(&it.key));
        let locked = pairs.filter(|it| it.is_used_for_locking() && self.acl.can_read_key(&it.key));
        let steps = locked.map(|it| KeyUndo {
            key: it.key.clone(),
            modify_index: it.modify_revision,
            step: UndoStep::Locked,
        });
        steps.take(LISTED_KEYS_MAX).collect()
    }

    fn list_deleted(&self, keys: &mut dyn Iterator<Item = KeyChanges>) -> DeletedKeysPage {
        let mut page = DeletedKeysPage::default();
        for (count, (key, changes)) in
            keys.enumerate().filter(|(_, it)| self.acl.can_read_key(&it.0))
        {
            let is_restorable = |it: &&KeyChange| {
                it.action == KeyAction::Delete && matches!(it.replaced, KeyState::Present(..))
            };
            if let Some(change) = changes.first().filter(is_restorable) {
                let by = self.describe_author(change);
                page.keys.push(DeletedKey { key: key.clone(), time: Rfc3339Time(change.time), by });
            }
            if page.keys.len() >= LISTED_KEYS_MAX || count >= PAGE_SCANNED_KEYS {
                page.next = Some(URL_SAFE_NO_PAD.encode(&key));
                break;
            }
        }
        page
    }

    fn describe_change(&self, change: &KeyChange) -> KeyVersion {
        KeyVersion {
            time: Some(Rfc3339Time(change.time)),
            by: Some(self.describe_author(change)),
            action: change.action,
            ..describe_unrecorded(change.revision, change.size)
        }
    }

    /// A token's description needs `acl:read`. The log has no author if ACLs are off, or if a server of
    /// the previous release has received the write.
    fn describe_author(&self, change: &KeyChange) -> String {
        let unknown = || Attribution { source: ChangeSource::Api, ..Attribution::default() };
        let mut by = change.by.as_deref().map_or_else(unknown, Attribution::clone);
        if !self.acl.can_read_acl() {
            by.description.clear();
        }
        by.to_string()
    }
}

/// Describes a value that was written before the history began.
fn describe_unrecorded(index: Revision, size: usize) -> KeyVersion {
    KeyVersion {
        index,
        time: None,
        by: None,
        action: KeyAction::Set,
        size,
        flags: 0,
        is_restorable: false,
        value: None,
    }
}

static FORGOTTEN: KeyState = KeyState::Dropped(KeyGapCause::Forgotten);

/// A response ends after this size. With one more value, it still fits into an RPC message.
const PAGE_BYTES: usize = 2 << 20;

const STEP_OVERHEAD_BYTES: usize = 64;

/// A page ends at the first readable key after this many, because its cursor reveals that key.
const PAGE_SCANNED_KEYS: usize = 50_000;

const LISTED_KEYS_MAX: usize = 100;
