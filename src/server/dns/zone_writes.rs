//! Writes dynamic zones to the catalog: their initial records from zone files, and updates.

use std::collections::BTreeSet;

use hickory_proto::op::ResponseCode;
use lictor_base::model::limits::TSIG_FUDGE_SECONDS;
use lictor_base::model::principal::Principal;
use lictor_base::model::report::audit::Requester;
use lictor_base::model::report::recent_changes::Author;
use lictor_base::model::zone_update::{UpdateOutcome, UpdateReceipt, ZoneUpdate};
use lictor_base::supervise::spawn_blocking;
use lictor_dns::responder::primary::{PrimaryError, ZoneImport};
use lictor_state::catalog::Command;
use lictor_state::catalog::reply::Reply;
use lictor_state::cluster::ProposeError;

use crate::clock;
use crate::dns::responder::DnsResponder;

/// Returns whether a dynamic zone must be imported from its zone file again, because a snapshot
/// restore has emptied it.
pub(super) fn needs_zone_file_reimport(responder: &DnsResponder, zone: &str) -> bool {
    responder.zones.seed_files.load().contains_key(zone)
        && responder.reader.load().dynamic_zone(zone).is_some_and(|stored| stored.is_reset)
}

/// Imports the zone file of each dynamic zone in `pending`, and removes the zone from that set.
/// After a temporary error, the remaining zones stay in `pending` for the next call.
pub(super) async fn import_zone_files(responder: &DnsResponder, pending: &mut BTreeSet<String>) {
    while let Some(zone) = pending.last()
        && responder.reader.load().is_ready()
    {
        match import_zone_file_if_needed(responder, zone).await {
            Ok(true) => {}
            Ok(false) => {
                tracing::warn!(
                    zone,
                    "Ignoring a zone file: the catalog already has this dynamic zone"
                );
            }
            Err(PrimaryError { rcode: ResponseCode::Refused, cause }) => {
                tracing::error!(
                    zone,
                    cause,
                    "A dynamic zone is served from its file and refuses updates"
                );
            }
            Err(PrimaryError { cause, .. }) => {
                tracing::debug!(zone, cause, "The import of a zone file will be retried");
                return;
            }
        }
        pending.pop_last();
    }
}

/// Imports a dynamic zone's file, if there is one and the zone is not in the catalog or was
/// emptied by a snapshot restore. Returns whether this call imported it.
///
/// # Errors
/// Returns REFUSED if the file cannot be imported, and SERVFAIL if the command was not
/// committed.
pub(super) async fn import_zone_file_if_needed(
    responder: &DnsResponder,
    zone: &str,
) -> Result<bool, PrimaryError> {
    let file = responder.zones.seed_files.load().get(zone).cloned();
    let stored = responder.reader.load().dynamic_zone(zone).cloned();
    let Some(file) = file else { return Ok(false) };
    if stored.as_ref().is_some_and(|stored| !stored.is_reset) {
        return Ok(false);
    }
    let names = file.name_count();
    let import = spawn_blocking(move || ZoneImport::new(&file))
        .await
        .map_err(|_| {
            PrimaryError::new(ResponseCode::ServFail, "the import of a zone file panicked")
        })?
        .map_err(|error| {
            PrimaryError::new(
                ResponseCode::Refused,
                format!("the file of `{zone}` cannot be imported: {error}"),
            )
        })?;
    let receipt =
        UpdateReceipt::new(clock::now().0 / 1_000, TSIG_FUDGE_SECONDS.into(), rand::random());
    let update = import.into_update(stored.as_ref(), receipt);
    let is_imported = commit_update(responder, &update, None).await? == UpdateOutcome::Done;
    if is_imported {
        tracing::info!(zone, names, "Imported a zone file into a dynamic zone");
    }
    Ok(is_imported)
}

/// `requester` is `None` for the import of a zone file.
pub(super) async fn commit_update(
    responder: &DnsResponder,
    update: &ZoneUpdate,
    requester: Option<Requester>,
) -> Result<UpdateOutcome, PrimaryError> {
    let failed = |cause: &str| PrimaryError::new(ResponseCode::ServFail, cause);
    let proposer = responder.proposer.as_ref().ok_or_else(|| failed("this is a client agent"))?;
    let author = Author { requester: requester.map(Box::new), ..Author::from(&Principal::Agent) };
    let try_propose = || {
        let command = Command::ZoneUpdate(Box::new(update.clone()));
        proposer.propose_from(author.clone(), &Principal::Agent, command)
    };
    let reply = match try_propose().await {
        // The leader was lost, so it is unknown whether the update was committed. Retrying is
        // safe: the catalog records each update's TSIG signature and does not apply it twice.
        Err(ProposeError::Unknown) => try_propose().await,
        reply => reply,
    };
    let rejection = |error: ProposeError| {
        // Retrying an oversized update cannot help, so reply with REFUSED instead of SERVFAIL.
        let is_final = matches!(error, ProposeError::TooLarge { .. });
        let rcode = if is_final { ResponseCode::Refused } else { ResponseCode::ServFail };
        PrimaryError::new(rcode, error.to_string())
    };
    let Reply::Updated(outcome) = reply.map_err(rejection)? else {
        return Err(failed("the leader sent an unexpected reply to the update"));
    };
    Ok(outcome)
}
