//! Defines the replicated state with its log position, and its encoding as a snapshot for other
//! servers.

use std::io::{self, Read};

use lictor_base::model::number::Revision;
use lictor_state::catalog::backup::{self, BackupError};
use lictor_state::catalog::{Catalog, View};
use serde::{Deserialize, Serialize};

use crate::raft::types::{LogId, StoredMembership};

/// The catalog and the log position up to which it has been applied. Cloning only increments a few
/// reference counts.
#[derive(Clone, Default)]
pub(in crate::raft) struct Replica {
    pub(in crate::raft) catalog: Catalog,
    pub(in crate::raft) position: AppliedPosition,
}

/// The log position of a catalog, with the membership at that position.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::raft) struct AppliedPosition {
    /// The last applied entry.
    #[serde(default)]
    pub(in crate::raft) applied: Option<LogId>,
    /// The cluster membership as of the last applied entry.
    #[serde(default)]
    pub(in crate::raft) membership: StoredMembership,
    /// The offset that is added to a log index to get its catalog revision. Restoring a backup with
    /// a higher revision raises the offset, so that later revisions are higher still although the
    /// log index does not jump.
    #[serde(default)]
    pub(in crate::raft) index_base: u64,
}

impl AppliedPosition {
    /// Raises the offset between log indexes and revisions by `actual - revision`. Restoring a
    /// backup can set the catalog to a revision `actual` that is higher than the `revision` of the
    /// restore's log entry, and later revisions must continue from there.
    pub(in crate::raft) fn raise_revision_offset(&mut self, revision: Revision, actual: Revision) {
        self.index_base = self.index_base.saturating_add(actual.0.saturating_sub(revision.0));
    }

    /// Returns the revision for a log index. The first entry has revision 1, since 0 means "never".
    pub(in crate::raft) fn revision_at(&self, index: u64) -> Revision {
        Revision(index.saturating_add(1).saturating_add(self.index_base))
    }
}

impl Replica {
    /// Returns a read-only `View` of the catalog.
    pub(in crate::raft) fn view(&self) -> View {
        View::new(self.catalog.clone())
    }
}

/// A snapshot for a server that is too far behind to catch up from the log. It shares unchanged
/// data with the live catalog, so it needs extra memory only for data that changes while it exists.
#[derive(Clone)]
pub struct CatalogSnapshot {
    pub(in crate::raft) catalog: Catalog,
    /// The offset that is added to a log index to get its catalog revision.
    pub(in crate::raft) index_base: u64,
}

impl CatalogSnapshot {
    /// Returns a reader that lazily encodes the snapshot as a little-endian `index_base` followed
    /// by a catalog backup.
    pub(in crate::raft) fn reader(&self) -> impl Read + Send + '_ {
        io::Cursor::new(self.index_base.to_le_bytes())
            .chain(backup::BackupEncoder::new(&self.catalog))
    }
}

/// Decodes a [`CatalogSnapshot`] incrementally as its bytes arrive.
pub(in crate::raft) struct SnapshotDecoder {
    /// The bytes of the `index_base` header received so far.
    index_base: Vec<u8>,
    catalog: backup::BackupDecoder,
}

impl SnapshotDecoder {
    pub(in crate::raft) fn new() -> Self {
        Self { index_base: Vec::new(), catalog: backup::BackupDecoder::for_raft_snapshot() }
    }

    /// Decodes the next bytes of the snapshot, which may be split at any offset.
    ///
    /// # Errors
    /// Returns an error if the bytes are not part of a valid snapshot.
    pub(in crate::raft) fn push(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        let missing = INDEX_BASE_BYTES.saturating_sub(self.index_base.len()).min(bytes.len());
        let (index_base, rest) = bytes.split_at(missing);
        self.index_base.extend_from_slice(index_base);
        self.catalog.push(rest)
    }

    /// Returns the decoded snapshot.
    ///
    /// # Errors
    /// Returns an error if the input was incomplete.
    pub(in crate::raft) fn finish(self) -> Result<CatalogSnapshot, BackupError> {
        let length = u64::try_from(self.index_base.len()).unwrap_or(u64::MAX);
        let index_base =
            self.index_base.try_into().map_err(|_short| BackupError::Truncated(length))?;
        Ok(CatalogSnapshot {
            catalog: self.catalog.finish()?,
            index_base: u64::from_le_bytes(index_base),
        })
    }
}

const INDEX_BASE_BYTES: usize = 8;
