//! Implements an exclusive lock, held by the session that has acquired the key `PREFIX/.lock`.

use lictor_base::model::kv::MUTEX_FLAGS;
use reqwest::Method;

use crate::api::kv::KvPair;
use crate::coordination::lock::prefix_lock::{BLOCKING_WAIT, LOCK_KEY, LockKeyState, PrefixLock};
use crate::error::CliError;

/// Waits until the lock is free, and acquires it.
pub(super) async fn acquire(lock: &PrefixLock<'_>) -> Result<(), CliError> {
    let mut index = 0;
    let mut wait = BLOCKING_WAIT;
    loop {
        let found = lock.read_entries(index, wait).await?;
        index = found.index;
        let entry = found.entries.first();
        if entry.is_some_and(|entry| entry.flags != MUTEX_FLAGS) {
            let message = format!("{}: Existing key does not match lock use", lock.context);
            return Err(CliError::Message(message));
        }
        if entry.is_some_and(|entry| entry.session.is_some()) {
            wait = BLOCKING_WAIT;
            continue;
        }
        let query = [("acquire", lock.session), ("flags", &MUTEX_FLAGS.to_string())];
        if lock.put_or_delete_key(Method::PUT, LOCK_KEY, &query, vec![]).await? {
            return Ok(());
        }
        // The acquisition failed, because another client was faster or a lock delay is active. The
        // end of a lock delay does not wake a blocking query, so retry after a short wait.
        wait = LOCK_DELAY_WAIT;
    }
}

/// Returns whether this session holds the lock.
pub(super) fn is_held(lock: &PrefixLock<'_>, entries: &[KvPair]) -> bool {
    let session = entries.first().and_then(|entry| entry.session.as_deref());
    session == Some(lock.session)
}

/// Releases the lock. Has no effect if another session holds it.
pub(super) async fn release(lock: &PrefixLock<'_>) -> Result<(), CliError> {
    // A release is a KV write and overwrites the entry's flags, so send `MUTEX_FLAGS` again to keep
    // the key recognizable as a lock.
    let query = [("release", lock.session), ("flags", &MUTEX_FLAGS.to_string())];
    lock.put_or_delete_key(Method::PUT, LOCK_KEY, &query, vec![]).await.map(|_| ())
}

/// Determines whether the lock key can be deleted.
pub(super) fn lock_key_state(entries: &[KvPair]) -> LockKeyState {
    match entries.first() {
        None => LockKeyState::Absent,
        Some(entry) if entry.flags != MUTEX_FLAGS || entry.session.is_some() => LockKeyState::InUse,
        Some(entry) => LockKeyState::UnusedSince(entry.modify_index),
    }
}

/// Wait time of the blocking query while a lock delay may be active.
const LOCK_DELAY_WAIT: &str = "5s";
