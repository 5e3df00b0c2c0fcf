//! Applies transactions atomically.
//!
//! The operations run on a cheap clone of the catalog, which replaces the original only if all of
//! them succeed. All failures are reported, not just the first. Each operation sees the effects of
//! earlier ones, even after a failure.

use bytes::Bytes;
use lictor_base::model::kv::KvPair;
use lictor_base::model::limits::TRANSACTION_RESULT_BYTES_MAX;
use lictor_base::model::name::KvKey;
use lictor_base::model::number::Revision;
use lictor_base::model::session::SessionId;

use crate::catalog::apply::{kv, registration, session};
use crate::catalog::command::{KvLock, Registration};
use crate::catalog::operation::{TxnConflict, TxnFailure, TxnOperation, TxnOutcome, TxnSubject};
use crate::catalog::reply::{Changes, LockFailure, Reply};
use crate::catalog::state::Catalog;

/// Applies the operations in order. If any fails, the catalog is left unchanged.
pub(super) fn apply_transaction(
    catalog: &mut Catalog,
    revision: Revision,
    operations: &[TxnOperation],
    changes: &mut Changes,
) -> Reply {
    let mut draft = catalog.clone();
    let mut touched = Changes::default();
    match run_operations(&mut draft, revision, operations, &mut touched) {
        Ok(found) => {
            *catalog = draft;
            changes.merge(touched);
            Reply::Transacted(found)
        }
        Err(failures) => Reply::Aborted(failures),
    }
}

impl Catalog {
    /// Evaluates operations without modifying the catalog. This fully executes a read-only
    /// transaction; the effects of writes are discarded.
    ///
    /// # Errors
    /// Returns the failed operations, in order.
    pub fn dry_run_transaction(
        &self,
        operations: &[TxnOperation],
    ) -> Result<Vec<TxnOutcome>, Vec<TxnFailure>> {
        run_operations(&mut self.clone(), self.tables.applied, operations, &mut Changes::default())
    }
}

fn run_operations(
    catalog: &mut Catalog,
    revision: Revision,
    operations: &[TxnOperation],
    changes: &mut Changes,
) -> Result<Vec<TxnOutcome>, Vec<TxnFailure>> {
    let mut found = Vec::new();
    let mut failures = Vec::new();
    let mut bytes: usize = 0;
    for (index, operation) in operations.iter().enumerate() {
        match run_operation(catalog, revision, operation, changes) {
            Ok(more) => {
                bytes += more.iter().map(TxnOutcome::estimated_bytes).sum::<usize>();
                if TRANSACTION_RESULT_BYTES_MAX < bytes {
                    failures.push(TxnFailure { index, conflict: TxnConflict::FoundTooMuch });
                    return Err(failures);
                }
                found.extend(more);
            }
            Err(conflict) => failures.push(TxnFailure { index, conflict }),
        }
    }
    if failures.is_empty() { Ok(found) } else { Err(failures) }
}

fn run_operation(
    catalog: &mut Catalog,
    revision: Revision,
    operation: &TxnOperation,
    changes: &mut Changes,
) -> Result<Vec<TxnOutcome>, TxnConflict> {
    match operation {
        TxnOperation::KvGet { key } => {
            let pair =
                get_kv_pair(catalog, key).ok_or_else(|| TxnConflict::KeyMissing(key.clone()))?;
            Ok(vec![TxnOutcome::Key(pair)])
        }
        TxnOperation::KvGetOrEmpty { key } => Ok(vec![TxnOutcome::Key(
            get_kv_pair(catalog, key).unwrap_or_else(|| KvPair::empty(key.clone())),
        )]),
        TxnOperation::KvGetTree { prefix } => {
            let pairs = catalog.kv_pairs_with_prefix(prefix);
            Ok(pairs.map(|pair| TxnOutcome::Key((**pair).clone())).collect())
        }
        TxnOperation::KvCheckIndex { key, revision } => check_key_revision(catalog, key, *revision),
        TxnOperation::KvCheckSession { key, session } => check_lock_holder(catalog, key, *session),
        TxnOperation::KvCheckNotExists { key } => match get_kv_pair(catalog, key) {
            Some(_) => Err(TxnConflict::KeyExists(key.clone())),
            None => Ok(Vec::new()),
        },
        TxnOperation::KvSet(set) => {
            let stale = || TxnConflict::KeySetStale(set.key.clone());
            reply_to_operation_result(kv::set_key(catalog, revision, set, changes), stale)?;
            Ok(key_result_without_value(catalog, &set.key))
        }
        TxnOperation::KvAcquire(lock) => {
            lock_reply_to_result(kv::acquire_lock(catalog, revision, lock, changes), catalog, lock)
        }
        TxnOperation::KvRelease(lock) => {
            lock_reply_to_result(kv::release_lock(catalog, revision, lock, changes), catalog, lock)
        }
        TxnOperation::KvDelete(delete) => {
            let stale = || TxnConflict::KeyDeleteStale(delete.key.clone());
            reply_to_operation_result(kv::delete_key(catalog, revision, delete, changes), stale)
        }
        TxnOperation::KvDeleteTree(tree) => {
            kv::delete_tree(catalog, revision, tree, changes);
            Ok(Vec::new())
        }
        TxnOperation::Get { subject } => {
            let found = find_node_service_or_check(catalog, subject)
                .ok_or_else(|| TxnConflict::Missing(subject.clone()))?;
            Ok(vec![found])
        }
        TxnOperation::GetNodeById { id } => {
            let entry = catalog.node_by_id(id);
            let entry = entry.ok_or_else(|| TxnConflict::NodeIdMissing(id.clone()))?;
            Ok(vec![TxnOutcome::Node((*entry.node).clone())])
        }
        TxnOperation::Register { subject, registration, cas } => {
            run_register_operation(catalog, revision, subject, registration, *cas, changes)
        }
        TxnOperation::Deregister { subject, cas } => {
            run_deregister_operation(catalog, revision, subject, *cas, changes)
        }
        TxnOperation::SessionDestroy(destroy) => {
            session::destroy(catalog, revision, destroy, changes);
            Ok(Vec::new())
        }
        TxnOperation::Impossible { what } => Err(TxnConflict::Impossible(what.clone())),
        TxnOperation::Unknown => Err(TxnConflict::Unknown),
    }
}

fn check_key_revision(
    catalog: &Catalog,
    key: &KvKey,
    expected: Revision,
) -> Result<Vec<TxnOutcome>, TxnConflict> {
    let pair = get_kv_pair(catalog, key).ok_or_else(|| TxnConflict::IndexMissing(key.clone()))?;
    let found = pair.modify_revision;
    if found != expected {
        return Err(TxnConflict::IndexDiffers { key: key.clone(), found, wanted: expected });
    }
    Ok(key_result_without_value(catalog, key))
}

fn check_lock_holder(
    catalog: &Catalog,
    key: &KvKey,
    expected: Option<SessionId>,
) -> Result<Vec<TxnOutcome>, TxnConflict> {
    let pair = get_kv_pair(catalog, key).ok_or_else(|| TxnConflict::HolderMissing(key.clone()))?;
    let found = pair.session;
    if found != expected {
        return Err(TxnConflict::HolderDiffers { key: key.clone(), found, wanted: expected });
    }
    Ok(key_result_without_value(catalog, key))
}

fn run_register_operation(
    catalog: &mut Catalog,
    revision: Revision,
    subject: &TxnSubject,
    registration: &Registration,
    cas: Option<Revision>,
    changes: &mut Changes,
) -> Result<Vec<TxnOutcome>, TxnConflict> {
    let stale = || TxnConflict::SetStale(subject.clone());
    // A missing object has revision 0, so a check-and-set with 0 means "must not exist".
    let modified = find_node_service_or_check(catalog, subject)
        .map_or_default(|found| found.modify_revision());
    if cas.is_some_and(|cas| cas != modified) {
        return Err(stale());
    }
    reply_to_operation_result(
        registration::register(catalog, revision, registration, changes),
        stale,
    )?;
    Ok(find_node_service_or_check(catalog, subject).into_iter().collect())
}

fn run_deregister_operation(
    catalog: &mut Catalog,
    revision: Revision,
    subject: &TxnSubject,
    cas: Option<Revision>,
    changes: &mut Changes,
) -> Result<Vec<TxnOutcome>, TxnConflict> {
    // A check-and-set delete of a missing node, service or check fails, whereas that of a missing
    // key succeeds.
    let modified =
        find_node_service_or_check(catalog, subject).map(|found| found.modify_revision());
    if cas.is_some() && cas != modified {
        return Err(TxnConflict::DeleteStale(subject.clone()));
    }
    registration::deregister(catalog, revision, &subject.to_deregistration(), changes);
    Ok(Vec::new())
}

fn find_node_service_or_check(catalog: &Catalog, subject: &TxnSubject) -> Option<TxnOutcome> {
    match subject {
        TxnSubject::Node(node) => Some(TxnOutcome::Node((*catalog.nodes.get(node)?.node).clone())),
        TxnSubject::Service(node, id) => {
            let entry = catalog.nodes.get(node)?;
            Some(TxnOutcome::Service(entry.node.name.clone(), (**entry.services.get(id)?).clone()))
        }
        TxnSubject::Check(node, id) => {
            Some(TxnOutcome::Check((**catalog.nodes.get(node)?.checks.get(id)?).clone()))
        }
    }
}

fn get_kv_pair(catalog: &Catalog, key: &KvKey) -> Option<KvPair> {
    catalog.kv.get(key).map(|pair| (**pair).clone())
}

/// Returns the transaction result for `key`: its metadata without its value. Only get operations
/// return values.
fn key_result_without_value(catalog: &Catalog, key: &KvKey) -> Vec<TxnOutcome> {
    let pair = get_kv_pair(catalog, key);
    pair.map(|pair| TxnOutcome::Key(KvPair { value: Bytes::new(), ..pair })).into_iter().collect()
}

/// Converts the reply of a write command to the result of a transaction operation. `stale` builds
/// the error for a check-and-set mismatch.
fn reply_to_operation_result(
    reply: Reply,
    stale: impl FnOnce() -> TxnConflict,
) -> Result<Vec<TxnOutcome>, TxnConflict> {
    match reply {
        Reply::Done(_) => Ok(Vec::new()),
        Reply::Rejected(reject) => Err(TxnConflict::Rejected(reject)),
        Reply::CasMismatch => Err(stale()),
        Reply::LockFailed(_) | Reply::Transacted(_) | Reply::Aborted(_) | Reply::Updated(_) => {
            unreachable!("only locks, transactions and zone updates produce this reply: {reply:?}")
        }
    }
}

/// Converts the reply of a lock or unlock command to the result of a transaction operation.
fn lock_reply_to_result(
    reply: Reply,
    catalog: &Catalog,
    lock: &KvLock,
) -> Result<Vec<TxnOutcome>, TxnConflict> {
    let key = lock.key.clone();
    match reply {
        Reply::LockFailed(LockFailure::Held) => Err(TxnConflict::LockHeld(key)),
        Reply::LockFailed(LockFailure::NotHeld) => Err(TxnConflict::LockNotHeld(key)),
        Reply::LockFailed(LockFailure::Delayed) => Err(TxnConflict::LockDelayed(key)),
        other => {
            reply_to_operation_result(other, || TxnConflict::LockHeld(key))?;
            Ok(key_result_without_value(catalog, &lock.key))
        }
    }
}

#[cfg(test)]
pub(in crate::catalog::apply) mod tests;
