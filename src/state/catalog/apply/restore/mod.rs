//! Restores the catalog from a backup.
//!
//! The backup is uploaded in chunks ("parts"), one per command, which the catalog buffers
//! ("stages"). A final command swaps in the new state atomically. Each chunk is decoded on arrival,
//! so that the final command has little work left.

use std::io::{self, Read as _};
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use lictor_base::model::check::Check;
use lictor_base::model::limits::RESTORE_CHUNK_BYTES;
use lictor_base::model::number::Revision;

use crate::catalog::apply::{failover, pki, replay, zones};
use crate::catalog::backup::{BackupDecoder, BackupEncoder};
use crate::catalog::command::{AbortRestore, CommitRestore, RestoreSettings, StageRestorePart};
use crate::catalog::reply::{Changes, Rejection, Reply};
use crate::catalog::row::RowKey;
use crate::catalog::state::{Catalog, StagedRestore, TableRevisions};
use crate::catalog::{Command, CommandLevel};

/// Buffers one chunk of the backup that is being restored. Chunk 0 starts a new restore and
/// discards the chunks of any earlier one.
pub(super) fn store_uploaded_backup_chunk(
    catalog: &mut Catalog,
    revision: Revision,
    part: &StageRestorePart,
    changes: &mut Changes,
) -> Reply {
    if part.number == 0 {
        discard_uploaded_backup_chunks(catalog, changes);
    }
    if catalog.try_append_backup_chunk(part).is_none() {
        return Reply::Rejected(Rejection::RestoreLost);
    }
    changes.rows.insert(RowKey::Staged(part.number));
    Reply::Done(revision)
}

/// Replaces the entire catalog with the backup whose chunks have been uploaded. An existing
/// cluster CA, its machines, newer failovers and the records of removed tokens are retained.
///
/// The new revision is higher than that of both the old catalog and the backup. A blocking query
/// therefore sees its index increase, whether it got that index from this cluster or from the one
/// that made the backup.
pub(super) fn restore(
    catalog: &mut Catalog,
    revision: Revision,
    restore: &CommitRestore,
    level: CommandLevel,
    changes: &mut Changes,
) -> Reply {
    let is_complete = |staged: &&Arc<StagedRestore>| {
        staged.id == restore.restore && staged.uploaded_chunk_count() == restore.parts
    };
    let Some(staged) = catalog.staged.as_ref().filter(is_complete).cloned() else {
        return Reply::Rejected(Rejection::RestoreLost);
    };
    let decoded = staged.decoder.clone();
    let decode_result =
        decoded.and_then(|decoder| decoder.finish().map_err(|error| error.to_string()));
    let checked =
        decode_result.and_then(|restored| match restored.find_violations_after_load().first() {
            None => Ok(restored),
            Some(violation) => Err(violation.clone()),
        });
    let restored = match checked {
        Ok(restored) => restored,
        Err(reason) => {
            discard_uploaded_backup_chunks(catalog, changes);
            return Reply::Rejected(Rejection::RestoreDamaged(reason));
        }
    };
    let last = restored.tables.applied;
    let now = catalog.tables.clock;
    let revision = revision.max(Revision(last.0.saturating_add(1)));
    let acl_bootstrapped = restored.tables.acl_bootstrapped;
    // A secondary DNS server may have the SOA serial of this cluster or of the cluster that made
    // the backup. Continue from the higher one, so that it transfers the zone again in both cases.
    let dns_serial = catalog.tables.dns_serial.max(restored.tables.dns_serial);
    let live = std::mem::replace(catalog, restored);
    pki::retain_live_pki(catalog, &live);
    if live.tables.records_revocations {
        catalog.merge_revocation_records(&live, revision, restore.revives_tokens);
    }
    catalog.staged = None;
    reset_check_states(catalog, restore);
    catalog.tables = TableRevisions {
        applied: revision,
        clock: now,
        nodes: revision,
        node_extinction: revision,
        services: revision,
        service_extinction: revision,
        checks: revision,
        kv: revision,
        prepared_queries: revision,
        tombstones_reaped: revision,
        sessions: revision,
        session_extinction: revision,
        coordinates: revision,
        acl: revision,
        acl_bootstrapped,
        records_revocations: live.tables.records_revocations,
        restored: revision,
        restored_at: now,
        restored_grace: restore.grace,
        restored_from: restore.source,
        dns_serial,
        dns_settings: None,
    };
    zones::advance_zone_serials_after_restore(catalog, &live.zones);
    if restore.has_failovers || !live.failovers.is_empty() {
        failover::merge_after_restore(catalog, revision, &live, level);
    }
    // Drop the backup's tombstones. With `tombstones_reaped` set above, every missing key already
    // counts as deleted at the revision of the restore.
    catalog.tombstones = OrdMap::new();
    *changes = Changes { is_full_reset: true, ..Changes::default() };
    Reply::Done(revision)
}

/// Clears the marks of starting and moved checks, which their agents set again.
fn reset_check_states(catalog: &mut Catalog, restore: &CommitRestore) {
    let nodes = catalog.nodes.clone();
    for stored in nodes.values().flat_map(|entry| entry.checks.values()) {
        let check = Check {
            has_result: None,
            awaits_new_address: false,
            ..replay::without_unsupported_fields(stored, restore)
        };
        if check != **stored {
            // Revision 0 leaves the revisions of the node and its services unchanged.
            catalog.put_check(&Arc::new(Check { retrying_since: None, ..check }), Revision(0));
        }
    }
}

/// Aborts a restore and discards the backup chunks uploaded for it.
pub(super) fn abort_restore(
    catalog: &mut Catalog,
    revision: Revision,
    drop: &AbortRestore,
    changes: &mut Changes,
) -> Reply {
    if catalog.staged.as_ref().is_some_and(|staged| staged.id == drop.restore) {
        discard_uploaded_backup_chunks(catalog, changes);
    }
    Reply::Done(revision)
}

fn discard_uploaded_backup_chunks(catalog: &mut Catalog, changes: &mut Changes) {
    let Some(staged) = catalog.staged.take() else { return };
    changes.rows.extend(staged.parts.keys().copied().map(RowKey::Staged));
}

impl Catalog {
    /// Returns the commands that replace a cluster's catalog with this one. They must be proposed
    /// in order. `id` must be unique.
    ///
    /// # Errors
    /// Returns an error if the catalog cannot be encoded.
    pub fn plan_restore(&self, id: &str, settings: RestoreSettings) -> io::Result<Vec<Command>> {
        let RestoreSettings { grace, revives_tokens, source } = settings;
        let mut backup = BackupEncoder::new(self);
        let mut commands = Vec::new();
        let mut number = 0;
        loop {
            let mut chunk = Vec::with_capacity(RESTORE_CHUNK_BYTES);
            if backup.by_ref().take(RESTORE_CHUNK_BYTES as u64).read_to_end(&mut chunk)? == 0 {
                break;
            }
            let part = StageRestorePart { restore: id.to_owned(), number, bytes: chunk.into() };
            commands.push(Command::StagePart(part));
            number += 1;
        }
        commands.push(Command::Restore(CommitRestore {
            restore: id.to_owned(),
            parts: number,
            grace,
            level: self.required_level(),
            keeps_check_history: true,
            keeps_check_settings: true,
            has_failovers: !self.failover_records().is_empty(),
            revives_tokens,
            source,
        }));
        Ok(commands)
    }

    /// Appends a backup chunk to the restore in progress. Returns `None` if the chunk is out of
    /// sequence or belongs to another restore.
    pub(in crate::catalog) fn try_append_backup_chunk(
        &mut self,
        part: &StageRestorePart,
    ) -> Option<()> {
        if part.number == 0 && self.staged.is_none() {
            let restore = part.restore.clone();
            let parts = OrdMap::new();
            let decoded = Ok(BackupDecoder::default());
            self.staged = Some(Arc::new(StagedRestore { id: restore, parts, decoder: decoded }));
        }
        let staged = self.staged.as_mut()?;
        if staged.id != part.restore || staged.uploaded_chunk_count() != part.number {
            return None;
        }
        let staged = Arc::make_mut(staged);
        staged.parts.insert(part.number, part.bytes.clone());
        if let Ok(decoder) = &mut staged.decoder
            && let Err(error) = decoder.push(&part.bytes)
        {
            staged.decoder = Err(error.to_string());
        }
        Some(())
    }

    /// Returns a clone of the catalog without the backup chunks that were uploaded for an
    /// unfinished restore. Use it to write a snapshot file, which must not contain them.
    #[must_use]
    pub fn without_pending_restore(&self) -> Self {
        Self { staged: None, ..self.clone() }
    }
}

impl StagedRestore {
    /// Returns the total size of the backup chunks uploaded so far.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        u64::try_from(self.parts.values().map(Bytes::len).sum::<usize>()).unwrap_or(u64::MAX)
    }

    #[must_use]
    pub fn uploaded_chunk_count(&self) -> u32 {
        u32::try_from(self.parts.len()).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests;
