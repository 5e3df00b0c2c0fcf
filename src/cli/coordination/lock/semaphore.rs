//! Implements a semaphore in the KV store: the value of `PREFIX/.lock` lists the sessions that hold
//! a slot, and each of these sessions also locks its own key, `PREFIX/SESSION`.
//!
//! That key is deleted when its session ends, so a listed session whose key is missing no longer
//! counts as a holder.

use std::collections::{BTreeMap, BTreeSet};

use lictor_base::model::kv::SEMAPHORE_FLAGS;
use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::api::kv::KvPair;
use crate::client::decode_json;
use crate::coordination::lock::prefix_lock::{BLOCKING_WAIT, LOCK_KEY, LockKeyState, PrefixLock};
use crate::error::CliError;

/// The value of the `.lock` key, in the format of Consul's clients.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct SemaphoreJson {
    /// Maximum number of holders.
    limit: u64,
    /// The holders' session IDs. The boolean values are unused.
    holders: BTreeMap<String, bool>,
}

/// The current state of a semaphore.
struct SemaphoreState {
    /// The limit and the holders whose sessions are still alive.
    json: SemaphoreJson,
    /// `ModifyIndex` of the `.lock` key, for CAS writes; 0 if the key does not exist yet.
    modify_index: u64,
}

/// Waits for a free slot, and adds this session to the holders.
pub(super) async fn acquire(lock: &PrefixLock<'_>) -> Result<(), CliError> {
    let query = [("acquire", lock.session), ("flags", &SEMAPHORE_FLAGS.to_string())];
    if !lock.put_or_delete_key(Method::PUT, lock.session, &query, vec![]).await? {
        return Err(semaphore_error(lock, "failed to make contender entry"));
    }
    let mut index = 0;
    loop {
        let found = lock.read_entries(index, BLOCKING_WAIT).await?;
        let mut state = parse_semaphore_state(lock, &found.entries)?;
        if state.json.limit != lock.limit {
            let stored = state.json.limit;
            let local = lock.limit;
            let message = format!("semaphore limit conflict (lock: {stored}, local: {local})");
            return Err(semaphore_error(lock, &message));
        }
        if lock.limit <= u64::try_from(state.json.holders.len()).unwrap_or(u64::MAX) {
            index = found.index;
            continue;
        }
        state.json.holders.insert(lock.session.to_owned(), true);
        if write_state_with_cas(lock, &state).await? {
            return Ok(());
        }
        index = 0;
    }
}

/// Returns whether this session is a holder.
pub(super) fn is_held(lock: &PrefixLock<'_>, entries: &[KvPair]) -> bool {
    parse_semaphore_state(lock, entries)
        .is_ok_and(|state| state.json.holders.contains_key(lock.session))
}

/// Removes this session from the holders, if present, and deletes its key.
pub(super) async fn release(lock: &PrefixLock<'_>) -> Result<(), CliError> {
    loop {
        let mut state =
            parse_semaphore_state(lock, &lock.read_entries(0, BLOCKING_WAIT).await?.entries)?;
        if state.json.holders.remove(lock.session).is_none()
            || write_state_with_cas(lock, &state).await?
        {
            break;
        }
    }
    lock.put_or_delete_key(Method::DELETE, lock.session, &[], vec![]).await.map(|_| ())
}

/// Determines whether the `.lock` key can be deleted.
pub(super) fn lock_key_state(
    lock: &PrefixLock<'_>,
    entries: &[KvPair],
) -> Result<LockKeyState, CliError> {
    let SemaphoreState { json, modify_index } = parse_semaphore_state(lock, entries)?;
    Ok(match (json.holders.is_empty(), modify_index) {
        (false, _) => LockKeyState::InUse,
        (true, 0) => LockKeyState::Absent,
        (true, modify_index) => LockKeyState::UnusedSince(modify_index),
    })
}

/// Parses the semaphore's state, dropping holders whose sessions have ended.
fn parse_semaphore_state(
    lock: &PrefixLock<'_>,
    entries: &[KvPair],
) -> Result<SemaphoreState, CliError> {
    let key = lock.full_key_name(LOCK_KEY);
    let Some(entry) = entries.iter().find(|entry| entry.key == key) else {
        let json = SemaphoreJson { limit: lock.limit, holders: BTreeMap::new() };
        return Ok(SemaphoreState { json, modify_index: 0 });
    };
    if entry.flags != SEMAPHORE_FLAGS {
        return Err(semaphore_error(lock, "Existing key does not match semaphore use"));
    }
    let mut json: SemaphoreJson = decode_json(lock.context, &entry.value(lock.context)?)?;
    let live_sessions: BTreeSet<&str> =
        entries.iter().filter_map(|entry| entry.session.as_deref()).collect();
    json.holders.retain(|holder, _| live_sessions.contains(holder.as_str()));
    Ok(SemaphoreState { json, modify_index: entry.modify_index })
}

/// Writes the state with a CAS. Returns `false` if another client changed it first.
async fn write_state_with_cas(
    lock: &PrefixLock<'_>,
    state: &SemaphoreState,
) -> Result<bool, CliError> {
    let query =
        [("cas", &*state.modify_index.to_string()), ("flags", &SEMAPHORE_FLAGS.to_string())];
    let body = serde_json::json!(state.json).to_string();
    lock.put_or_delete_key(Method::PUT, LOCK_KEY, &query, body.into_bytes()).await
}

fn semaphore_error(lock: &PrefixLock<'_>, message: &str) -> CliError {
    CliError::Message(format!("{}: {message}", lock.context))
}
