//! A lock that one session holds: it has acquired the key `PREFIX/.lock`.

use reqwest::Method;

use crate::cli::api::kv::KvPair;
use crate::cli::fault::Fault;
use crate::cli::lock::claim::{Claim, LOCK, Unused, WAIT};

/// Waits until nobody holds it, and takes it.
pub(super) async fn take(claim: &Claim<'_>) -> Result<(), Fault> {
    let (mut index, mut wait) = (0, WAIT);
    loop {
        let found = claim.read(index, wait).await?;
        index = found.index;
        let entry = found.entries.first();
        if entry.is_some_and(|entry| entry.flags != FLAGS) {
            let text = format!("{}: Existing key does not match lock use", claim.doing);
            return Err(Fault::Refused(text));
        }
        if entry.is_some_and(|entry| entry.session.is_some()) {
            wait = WAIT;
            continue;
        }
        let query = [("acquire", claim.session), ("flags", &FLAGS.to_string())];
        if claim.change(Method::PUT, LOCK, &query, vec![]).await? {
            return Ok(());
        }
        // Somebody was faster, which is a change, or the lock is held back since its last session was lost,
        // of whose end nobody tells.
        wait = HELD_BACK_WAIT;
    }
}

/// Whether we hold it.
pub(super) fn is_held(claim: &Claim<'_>, entries: &[KvPair]) -> bool {
    let session = entries.first().and_then(|entry| entry.session.as_deref());
    session == Some(claim.session)
}

/// Gives it back; changes nothing where it is another's.
pub(super) async fn give_back(claim: &Claim<'_>) -> Result<(), Fault> {
    // A write sets the flags, by which others know what the key is.
    let query = [("release", claim.session), ("flags", &FLAGS.to_string())];
    claim.change(Method::PUT, LOCK, &query, vec![]).await.map(|_| ())
}

/// Whether its key can go.
pub(super) fn unused(entries: &[KvPair]) -> Unused {
    match entries.first() {
        None => Unused::Gone,
        Some(entry) if entry.flags != FLAGS || entry.session.is_some() => Unused::No,
        Some(entry) => Unused::Since(entry.modify_index),
    }
}

/// By which Consul's clients know the key of such a lock.
const FLAGS: u64 = 3_304_740_253_564_472_344;

/// How long to wait for a change before trying again.
const HELD_BACK_WAIT: &str = "5s";
