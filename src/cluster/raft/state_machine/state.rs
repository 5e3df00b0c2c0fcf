//! The replicated state with its position in the log, and its encoding as a backup that one peer sends another.

use std::io::{self, Read};

use lictor_base::model::number::Revision;
use lictor_state::catalog::backup::{self, BackupError};
use lictor_state::catalog::{Catalog, View};
use serde::{Deserialize, Serialize};

use crate::raft::types::{LogId, StoredMembership};

/// The catalog, and up to which entry it is what the log says. A clone costs a few reference counts.
#[derive(Clone, Default)]
pub(in crate::raft) struct Replica {
    pub(in crate::raft) catalog: Catalog,
    /// What stands beside it.
    pub(in crate::raft) position: AppliedPosition,
}

/// Where in the log a state is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::raft) struct AppliedPosition {
    /// The last entry that was applied.
    #[serde(default)]
    pub(in crate::raft) applied: Option<LogId>,
    /// Who belonged to the cluster then.
    #[serde(default)]
    pub(in crate::raft) membership: StoredMembership,
    /// How far revisions are ahead of log positions. A restored backup raises it: a log cannot jump, and
    /// revisions must not go back.
    #[serde(default)]
    pub(in crate::raft) index_base: u64,
}

impl AppliedPosition {
    /// Follows a command that took a revision ahead of its log position, as a restored backup does, which may come
    /// from a longer log: the next position then has the next revision.
    pub(in crate::raft) fn advance_index_base(&mut self, revision: Revision, actual: Revision) {
        self.index_base = self.index_base.saturating_add(actual.0.saturating_sub(revision.0));
    }

    /// The revision of a log position. The first entry has revision 1, since 0 means "never".
    pub(in crate::raft) fn revision_at(&self, index: u64) -> Revision {
        Revision(index.saturating_add(1).saturating_add(self.index_base))
    }
}

impl Replica {
    /// The state as readers get it.
    pub(in crate::raft) fn view(&self) -> View {
        View::new(self.catalog.clone())
    }
}

/// A state that was set aside for a peer that is too far behind for the log. The catalog's parts are shared with
/// the living state, so keeping one costs what changed since.
#[derive(Clone)]
pub struct CatalogSnapshot {
    pub(in crate::raft) catalog: Catalog,
    /// How far revisions are ahead of log positions.
    pub(in crate::raft) index_base: u64,
}

impl CatalogSnapshot {
    /// The bytes that go to the peer: `index_base` (little endian), then a backup. They are made while they are read.
    pub(in crate::raft) fn reader(&self) -> impl Read + Send + '_ {
        io::Cursor::new(self.index_base.to_le_bytes())
            .chain(backup::BackupEncoder::new(&self.catalog))
    }
}

/// A [`CatalogSnapshot`] that is read as its bytes arrive.
pub(in crate::raft) struct SnapshotDecoder {
    /// The bytes of `index_base` that have arrived.
    index_base: Vec<u8>,
    catalog: backup::BackupDecoder,
}

impl SnapshotDecoder {
    pub(in crate::raft) fn new() -> Self {
        Self { index_base: Vec::new(), catalog: backup::BackupDecoder::with_staged() }
    }

    /// Reads the next bytes, wherever they are cut.
    ///
    /// # Errors
    /// [`BackupError`], where they cannot be those of a state.
    pub(in crate::raft) fn push(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        let missing = INDEX_BASE_BYTES.saturating_sub(self.index_base.len()).min(bytes.len());
        let (index_base, rest) = bytes.split_at(missing);
        self.index_base.extend_from_slice(index_base);
        self.catalog.push(rest)
    }

    /// Ends the reading.
    ///
    /// # Errors
    /// [`BackupError`], where bytes are missing.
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

/// Bytes of `index_base` in the encoding.
const INDEX_BASE_BYTES: usize = 8;
