//! A lock that several sessions hold: `PREFIX/.lock` lists them, and each has acquired `PREFIX/SESSION`.
//!
//! A session that ends takes its key with it, so that whoever is listed without a key holds nothing.

use std::collections::{BTreeMap, BTreeSet};

use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::cli::api::kv::KvPair;
use crate::cli::client::decode_json;
use crate::cli::error::CliError;
use crate::cli::lock::prefix_lock::{BLOCKING_WAIT, LOCK_KEY, LockKeyState, PrefixLock};

/// The list, as Consul's clients write it.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct SemaphoreJson {
    /// How many may be in it.
    limit: u64,
    /// Sessions; the value says nothing.
    holders: BTreeMap<String, bool>,
}

/// The list and its `ModifyIndex`, 0 where it is not there yet.
struct SemaphoreState {
    /// Who is in it and lives.
    json: SemaphoreJson,
    /// To change it only if nobody else did.
    modify_index: u64,
}

/// Waits until there is room in the list, and joins it.
pub(super) async fn acquire(lock: &PrefixLock<'_>) -> Result<(), CliError> {
    let query = [("acquire", lock.session), ("flags", &SEMAPHORE_FLAGS.to_string())];
    if !lock.modify_key(Method::PUT, lock.session, &query, vec![]).await? {
        return Err(semaphore_error(lock, "failed to make contender entry"));
    }
    let mut index = 0;
    loop {
        let found = lock.read_entries(index, BLOCKING_WAIT).await?;
        let mut state = parse_state(lock, &found.entries)?;
        if state.json.limit != lock.limit {
            let (stored, local) = (state.json.limit, lock.limit);
            let message = format!("semaphore limit conflict (lock: {stored}, local: {local})");
            return Err(semaphore_error(lock, &message));
        }
        if lock.limit <= u64::try_from(state.json.holders.len()).unwrap_or(u64::MAX) {
            index = found.index;
            continue;
        }
        state.json.holders.insert(lock.session.to_owned(), true);
        if write_state(lock, &state).await? {
            return Ok(());
        }
        index = 0;
    }
}

/// Whether we are in the list.
pub(super) fn is_held(lock: &PrefixLock<'_>, entries: &[KvPair]) -> bool {
    parse_state(lock, entries).is_ok_and(|state| state.json.holders.contains_key(lock.session))
}

/// Leaves the list, where we are in it.
pub(super) async fn release(lock: &PrefixLock<'_>) -> Result<(), CliError> {
    loop {
        let mut state = parse_state(lock, &lock.read_entries(0, BLOCKING_WAIT).await?.entries)?;
        if state.json.holders.remove(lock.session).is_none() || write_state(lock, &state).await? {
            break;
        }
    }
    lock.modify_key(Method::DELETE, lock.session, &[], vec![]).await.map(|_| ())
}

/// Whether the list can go.
pub(super) fn lock_key_state(
    lock: &PrefixLock<'_>,
    entries: &[KvPair],
) -> Result<LockKeyState, CliError> {
    let SemaphoreState { json, modify_index } = parse_state(lock, entries)?;
    Ok(match (json.holders.is_empty(), modify_index) {
        (false, _) => LockKeyState::InUse,
        (true, 0) => LockKeyState::Absent,
        (true, modify_index) => LockKeyState::UnusedSince(modify_index),
    })
}

/// The list without those who hold nothing any more.
fn parse_state(lock: &PrefixLock<'_>, entries: &[KvPair]) -> Result<SemaphoreState, CliError> {
    let key = lock.key(LOCK_KEY);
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

/// Writes the list, if nobody else did.
async fn write_state(lock: &PrefixLock<'_>, state: &SemaphoreState) -> Result<bool, CliError> {
    let query =
        [("cas", &*state.modify_index.to_string()), ("flags", &SEMAPHORE_FLAGS.to_string())];
    let body = serde_json::json!(state.json).to_string();
    lock.modify_key(Method::PUT, LOCK_KEY, &query, body.into_bytes()).await
}

fn semaphore_error(lock: &PrefixLock<'_>, message: &str) -> CliError {
    CliError::Message(format!("{}: {message}", lock.context))
}

/// By which Consul's clients know the keys of such a lock.
const SEMAPHORE_FLAGS: u64 = 16_210_313_421_097_356_768;
