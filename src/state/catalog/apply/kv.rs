//! Applies key/value commands, and maintains the tombstones that keep blocking-query indexes
//! monotonic.

use std::sync::Arc;

use lictor_base::model::kv::KvPair;
use lictor_base::model::name::KvKey;
use lictor_base::model::number::Revision;
use lictor_base::model::session::SessionId;

use crate::catalog::command::{KvDelete, KvDeleteTree, KvLock, KvSet, ReapTombstones};
use crate::catalog::reply::{Changes, LockFailure, Rejection, Reply, Topic};
use crate::catalog::row::RowKey;
use crate::catalog::state::Catalog;

/// Sets a key's value without affecting its lock. An unchanged key keeps its revision and wakes no
/// watchers.
pub(super) fn set_key(
    catalog: &mut Catalog,
    revision: Revision,
    set: &KvSet,
    changes: &mut Changes,
) -> Reply {
    let before = catalog.kv.get(&set.key).cloned();
    let modified = before.as_ref().map_or_default(|entry| entry.modify_revision);
    // A missing key has revision 0, so a check-and-set with 0 means "must not exist".
    if set.cas.is_some_and(|cas| cas != modified) {
        return Reply::CasMismatch;
    }
    let before = before.as_deref();
    let after = KvPair {
        key: set.key.clone(),
        value: set.value.clone(),
        flags: set.flags,
        lock_index: before.map_or(0, |entry| entry.lock_index),
        session: before.and_then(|entry| entry.session),
        create_revision: revision,
        modify_revision: revision,
    };
    store_pair_if_changed(catalog, revision, before, after, changes);
    Reply::Done(revision)
}

/// Acquires a key's lock and sets its value. Also succeeds if the session already holds the lock.
pub(super) fn acquire_lock(
    catalog: &mut Catalog,
    revision: Revision,
    lock: &KvLock,
    changes: &mut Changes,
) -> Reply {
    if !catalog.sessions.contains_key(&lock.session) {
        return Reply::Rejected(Rejection::SessionUnknown(lock.session));
    }
    if catalog.lock_delays.contains_key(&lock.key) {
        return Reply::LockFailed(LockFailure::Delayed);
    }
    let before = catalog.kv.get(&lock.key).cloned();
    let before = before.as_deref();
    let previous_index = before.map_or(0, |entry| entry.lock_index);
    let lock_index = match before.and_then(|entry| entry.session) {
        Some(holder) if holder != lock.session => return Reply::LockFailed(LockFailure::Held),
        Some(_) => previous_index,
        None => previous_index + 1,
    };
    let after = kv_pair_from_lock_command(lock, lock_index, Some(lock.session), revision);
    store_pair_if_changed(catalog, revision, before, after, changes);
    Reply::Done(revision)
}

/// Releases a key's lock and sets its value. Fails unless the session holds the lock.
pub(super) fn release_lock(
    catalog: &mut Catalog,
    revision: Revision,
    lock: &KvLock,
    changes: &mut Changes,
) -> Reply {
    let Some(before) = catalog.kv.get(&lock.key).cloned() else {
        return Reply::LockFailed(LockFailure::NotHeld);
    };
    if before.session != Some(lock.session) {
        return Reply::LockFailed(LockFailure::NotHeld);
    }
    let after = kv_pair_from_lock_command(lock, before.lock_index, None, revision);
    store_pair_if_changed(catalog, revision, Some(&before), after, changes);
    Reply::Done(revision)
}

/// Releases the lock of an invalidated session, keeping the key's value.
pub(super) fn force_unlock(
    catalog: &mut Catalog,
    revision: Revision,
    key: &KvKey,
    changes: &mut Changes,
) {
    let Some(before) = catalog.kv.get(key).cloned() else { return };
    let after = KvPair { session: None, modify_revision: revision, ..(*before).clone() };
    store_pair_if_changed(catalog, revision, Some(&before), after, changes);
}

/// Deletes a key, leaves a tombstone and records the change.
pub(super) fn remove_key(
    catalog: &mut Catalog,
    revision: Revision,
    key: &KvKey,
    changes: &mut Changes,
) {
    changes.replaced_keys.push((key.clone(), catalog.remove_kv_pair(key)));
    catalog.put_tombstone(key, revision);
    changes.rows.insert(RowKey::Tombstone(key.clone()));
    record_key_change(catalog, revision, key, changes);
    changes.topics.insert(Topic::Key(key.clone()));
}

fn kv_pair_from_lock_command(
    lock: &KvLock,
    lock_index: u64,
    session: Option<SessionId>,
    revision: Revision,
) -> KvPair {
    KvPair {
        key: lock.key.clone(),
        value: lock.value.clone(),
        flags: lock.flags,
        lock_index,
        session,
        create_revision: revision,
        modify_revision: revision,
    }
}

/// Replaces `before` with `after`, preserving the create revision. An unchanged pair keeps its
/// revision and wakes no watchers.
fn store_pair_if_changed(
    catalog: &mut Catalog,
    revision: Revision,
    before: Option<&KvPair>,
    mut after: KvPair,
    changes: &mut Changes,
) {
    if let Some(before) = before {
        after.create_revision = before.create_revision;
        after.modify_revision = before.modify_revision;
        if after == *before {
            return;
        }
        after.modify_revision = revision;
    }
    let key = after.key.clone();
    changes.replaced_keys.push((key.clone(), catalog.put_kv_pair(&Arc::new(after))));
    // A removal would copy shared nodes of the map even if it found nothing.
    if catalog.tombstones.contains_key(&key) {
        catalog.tombstones.remove(&key);
        changes.rows.insert(RowKey::Tombstone(key.clone()));
    }
    record_key_change(catalog, revision, &key, changes);
    changes.topics.insert(Topic::Key(key));
}

/// Deletes a key. As in Consul, a check-and-set on a missing key succeeds.
pub(super) fn delete_key(
    catalog: &mut Catalog,
    revision: Revision,
    delete: &KvDelete,
    changes: &mut Changes,
) -> Reply {
    let Some(before) = catalog.kv.get(&delete.key) else { return Reply::Done(revision) };
    if delete.cas.is_some_and(|cas| cas != before.modify_revision) {
        return Reply::CasMismatch;
    }
    remove_key(catalog, revision, &delete.key, changes);
    Reply::Done(revision)
}

/// Deletes all keys with a given prefix.
///
/// As in Consul, one tombstone is stored for the prefix instead of one per key. After `a/` is
/// deleted, a blocking query for `a/b/` finds no tombstone under its prefix, and so returns the
/// index of the whole key/value store. Deleting the empty prefix stores no tombstone, since it is
/// not a valid key.
pub(super) fn delete_tree(
    catalog: &mut Catalog,
    revision: Revision,
    tree: &KvDeleteTree,
    changes: &mut Changes,
) -> Reply {
    let prefix = tree.prefix.as_bytes();
    let keys: Vec<KvKey> =
        catalog.kv_pairs_with_prefix(prefix).map(|entry| entry.key.clone()).collect();
    if keys.is_empty() {
        return Reply::Done(revision);
    }
    for key in keys {
        let before = catalog.remove_kv_pair(&key);
        changes.replaced_keys.push((key, before));
    }
    let older: Vec<KvKey> =
        catalog.tombstones_with_prefix(prefix).map(|(key, _)| key.clone()).collect();
    for key in &older {
        catalog.tombstones.remove(key);
    }
    if let Ok(key) = KvKey::new(prefix) {
        catalog.put_tombstone(&key, revision);
        changes.rows.insert(RowKey::Tombstone(key));
    }
    catalog.tables.kv = revision;
    // Add only the prefix to the sets. Inserting each of up to a million deleted keys would take
    // longer than deleting them.
    changes.deleted_trees.insert(tree.prefix.clone());
    changes.topics.insert(Topic::KeyTree(tree.prefix.clone()));
    Reply::Done(revision)
}

/// Applies a command that concerns only the history. It counts as a change of the store, so that a
/// history which has missed it is discarded.
pub(super) fn change_history<C>(
    catalog: &mut Catalog,
    revision: Revision,
    _command: &C,
    _: &mut Changes,
) -> Reply {
    catalog.tables.kv = revision;
    Reply::Done(revision)
}

/// Removes the tombstones of keys that were deleted up to `reap.revision`. So that blocking-query
/// indexes never decrease, every missing key then counts as deleted at the revision of the newest
/// removed tombstone.
pub(super) fn reap_tombstones(
    catalog: &mut Catalog,
    revision: Revision,
    reap: &ReapTombstones,
    changes: &mut Changes,
) -> Reply {
    let old: Vec<(KvKey, Revision)> = catalog
        .tombstones
        .iter()
        .filter(|(_, deleted_at)| **deleted_at <= reap.revision)
        .map(|(key, deleted_at)| (key.clone(), *deleted_at))
        .collect();
    for (key, deleted_at) in old {
        catalog.tables.tombstones_reaped = catalog.tables.tombstones_reaped.max(deleted_at);
        catalog.tombstones.remove(&key);
        changes.rows.insert(RowKey::Tombstone(key));
    }
    catalog.forget_empty_folders();
    Reply::Done(revision)
}

fn record_key_change(
    catalog: &mut Catalog,
    revision: Revision,
    key: &KvKey,
    changes: &mut Changes,
) {
    catalog.tables.kv = revision;
    changes.rows.insert(RowKey::Key(key.clone()));
}
