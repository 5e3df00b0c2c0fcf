//! Imports the initial records of dynamic zones from their zone files.

use std::collections::BTreeSet;

use hickory_proto::op::ResponseCode;
use lictor_base::model::limits::TSIG_FUDGE_SECONDS;
use lictor_base::model::zone_update::{UpdateOutcome, UpdateReceipt};
use lictor_base::supervise::spawn_blocking;
use lictor_dns::responder::primary::{PrimaryError, ZoneImport};

use crate::clock;
use crate::dns::responder::DnsResponder;

impl DnsResponder {
    /// Returns whether a dynamic zone must be imported from its zone file again, because a snapshot
    /// restore has emptied it.
    pub(super) fn needs_zone_file_reimport(&self, zone: &str) -> bool {
        self.zones.seed_files.load().contains_key(zone)
            && self.reader.load().dynamic_zone(zone).is_some_and(|stored| stored.is_reset)
    }

    /// Imports the zone file of each dynamic zone in `pending`, and removes the zone from that set.
    /// After a temporary error, the remaining zones stay in `pending` for the next call.
    pub(super) async fn import_zone_files(&self, pending: &mut BTreeSet<String>) {
        while let Some(zone) = pending.last().filter(|_| self.reader.load().is_ready()) {
            match self.import_zone_file_if_needed(zone).await {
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
        &self,
        zone: &str,
    ) -> Result<bool, PrimaryError> {
        let file = self.zones.seed_files.load().get(zone).cloned();
        let stored = self.reader.load().dynamic_zone(zone).cloned();
        let Some(file) = file.filter(|_| stored.as_ref().is_none_or(|stored| stored.is_reset))
        else {
            return Ok(false);
        };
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
        let is_imported =
            self.primary.commit_update_through_raft(&update).await? == UpdateOutcome::Done;
        if is_imported {
            tracing::info!(zone, names, "Imported a zone file into a dynamic zone");
        }
        Ok(is_imported)
    }
}
