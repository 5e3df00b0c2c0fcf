//! A lock that several sessions hold: `PREFIX/.lock` lists them, and each has acquired `PREFIX/SESSION`.
//!
//! A session that ends takes its key with it, so that whoever is listed without a key holds nothing.

use std::collections::{BTreeMap, BTreeSet};

use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::cli::api::kv::KvPair;
use crate::cli::client::decode;
use crate::cli::fault::Fault;
use crate::cli::lock::claim::{Claim, LOCK, Unused, WAIT};

/// The list, as Consul's clients write it.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct ListJson {
    /// How many may be in it.
    limit: u64,
    /// Sessions; the value says nothing.
    holders: BTreeMap<String, bool>,
}

/// The list and its `ModifyIndex`, 0 where it is not there yet.
struct List {
    /// Who is in it and lives.
    json: ListJson,
    /// To change it only if nobody else did.
    modify_index: u64,
}

/// Waits until there is room in the list, and joins it.
pub(super) async fn take(claim: &Claim<'_>) -> Result<(), Fault> {
    let query = [("acquire", claim.session), ("flags", &FLAGS.to_string())];
    if !claim.change(Method::PUT, claim.session, &query, vec![]).await? {
        return Err(refused(claim, "failed to make contender entry"));
    }
    let mut index = 0;
    loop {
        let found = claim.read(index, WAIT).await?;
        let mut list = list(claim, &found.entries)?;
        if list.json.limit != claim.limit {
            let (known, own) = (list.json.limit, claim.limit);
            let text = format!("semaphore limit conflict (lock: {known}, local: {own})");
            return Err(refused(claim, &text));
        }
        if claim.limit <= u64::try_from(list.json.holders.len()).unwrap_or(u64::MAX) {
            index = found.index;
            continue;
        }
        list.json.holders.insert(claim.session.to_owned(), true);
        if write(claim, &list).await? {
            return Ok(());
        }
        index = 0;
    }
}

/// Whether we are in the list.
pub(super) fn is_held(claim: &Claim<'_>, entries: &[KvPair]) -> bool {
    list(claim, entries).is_ok_and(|list| list.json.holders.contains_key(claim.session))
}

/// Leaves the list, where we are in it.
pub(super) async fn give_back(claim: &Claim<'_>) -> Result<(), Fault> {
    loop {
        let mut list = list(claim, &claim.read(0, WAIT).await?.entries)?;
        if list.json.holders.remove(claim.session).is_none() || write(claim, &list).await? {
            break;
        }
    }
    claim.change(Method::DELETE, claim.session, &[], vec![]).await.map(|_| ())
}

/// Whether the list can go.
pub(super) fn unused(claim: &Claim<'_>, entries: &[KvPair]) -> Result<Unused, Fault> {
    let List { json, modify_index } = list(claim, entries)?;
    Ok(match (json.holders.is_empty(), modify_index) {
        (false, _) => Unused::No,
        (true, 0) => Unused::Gone,
        (true, modify_index) => Unused::Since(modify_index),
    })
}

/// The list without those who hold nothing any more.
fn list(claim: &Claim<'_>, entries: &[KvPair]) -> Result<List, Fault> {
    let key = claim.key(LOCK);
    let Some(entry) = entries.iter().find(|entry| entry.key == key) else {
        let json = ListJson { limit: claim.limit, holders: BTreeMap::new() };
        return Ok(List { json, modify_index: 0 });
    };
    if entry.flags != FLAGS {
        return Err(refused(claim, "Existing key does not match semaphore use"));
    }
    let mut json: ListJson = decode(claim.doing, &entry.value(claim.doing)?)?;
    let living: BTreeSet<&str> =
        entries.iter().filter_map(|entry| entry.session.as_deref()).collect();
    json.holders.retain(|holder, _| living.contains(holder.as_str()));
    Ok(List { json, modify_index: entry.modify_index })
}

/// Writes the list, if nobody else did.
async fn write(claim: &Claim<'_>, list: &List) -> Result<bool, Fault> {
    let query = [("cas", &*list.modify_index.to_string()), ("flags", &FLAGS.to_string())];
    let body = serde_json::json!(list.json).to_string();
    claim.change(Method::PUT, LOCK, &query, body.into_bytes()).await
}

fn refused(claim: &Claim<'_>, text: &str) -> Fault {
    Fault::Refused(format!("{}: {text}", claim.doing))
}

/// By which Consul's clients know the keys of such a lock.
const FLAGS: u64 = 16_210_313_421_097_356_768;
