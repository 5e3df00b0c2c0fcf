//! A lock that one session holds: it has acquired the key `PREFIX/.lock`.

use reqwest::Method;

use crate::cli::api::kv::KvPair;
use crate::cli::error::CliError;
use crate::cli::lock::prefix_lock::{BLOCKING_WAIT, LOCK_KEY, LockKeyState, PrefixLock};

/// Waits until nobody holds it, and takes it.
pub(super) async fn acquire(lock: &PrefixLock<'_>) -> Result<(), CliError> {
    let (mut index, mut wait) = (0, BLOCKING_WAIT);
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
        if lock.modify_key(Method::PUT, LOCK_KEY, &query, vec![]).await? {
            return Ok(());
        }
        // Somebody was faster, which is a change, or the lock is held back since its last session was lost,
        // of whose end nobody tells.
        wait = LOCK_DELAY_WAIT;
    }
}

/// Whether we hold it.
pub(super) fn is_held(lock: &PrefixLock<'_>, entries: &[KvPair]) -> bool {
    let session = entries.first().and_then(|entry| entry.session.as_deref());
    session == Some(lock.session)
}

/// Gives it back; changes nothing where it is another's.
pub(super) async fn release(lock: &PrefixLock<'_>) -> Result<(), CliError> {
    // A write sets the flags, by which others know what the key is.
    let query = [("release", lock.session), ("flags", &MUTEX_FLAGS.to_string())];
    lock.modify_key(Method::PUT, LOCK_KEY, &query, vec![]).await.map(|_| ())
}

/// Whether its key can go.
pub(super) fn lock_key_state(entries: &[KvPair]) -> LockKeyState {
    match entries.first() {
        None => LockKeyState::Absent,
        Some(entry) if entry.flags != MUTEX_FLAGS || entry.session.is_some() => LockKeyState::InUse,
        Some(entry) => LockKeyState::UnusedSince(entry.modify_index),
    }
}

/// By which Consul's clients know the key of such a lock.
const MUTEX_FLAGS: u64 = 3_304_740_253_564_472_344;

/// How long to wait for a change before trying again.
const LOCK_DELAY_WAIT: &str = "5s";
