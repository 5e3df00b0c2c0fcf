//! Stores the states of all checks in `states.json`, and appends later changes to `states.journal`.
//!
//! The file and each line of the journal have a number. A line applies only to the file with
//! the same number, so a journal is harmless if a crash or another version has left it behind.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::CheckId;
use lictor_base::model::time::Now;
use lictor_base::supervise::process::wall_time;
use serde::{Deserialize, Serialize};

use crate::AgentError;
use crate::store::disk::{self, FileWrite, storage_error};
use crate::store::{VersionedFile, encode_versioned_json, read_versioned_json_file};
use crate::threshold::ResultStreak;

/// A check's last result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PersistedCheckState {
    pub(crate) status: HealthStatus,
    #[serde(default)]
    pub(crate) output: String,
    /// The wall-clock time at which a TTL check expires. `None` for other checks and for expired
    /// ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) until: Option<Now>,
    /// See [`crate::LocalCheck::has_passed_before`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_passed_before: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) awaits_first_result: bool,
    /// `None` if the agent has never run the check, or an older version wrote the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_run: Option<PersistedRun>,
}

/// The latest run of a periodic check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PersistedRun {
    /// The wall-clock time of the result, or zero if the result no longer applies.
    pub(crate) at: Now,
    pub(crate) boot_id: String,
    pub(crate) streak: ResultStreak,
    /// The address and port of the check's instance. Versions before 0.16.0 omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) endpoint: Option<String>,
    /// Whether the instance was still starting after maintenance, or was in this agent's maintenance,
    /// whose end is stored before the results. Versions before 0.17.0 omit it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_returning: bool,
}

/// The new state of each changed check, or `None` if it has been removed.
pub(crate) type StateChanges = BTreeMap<CheckId, Option<PersistedCheckState>>;

/// Writes the two files. Its methods block.
#[derive(Debug)]
pub(crate) struct StateFiles {
    root: PathBuf,
    number: u64,
    /// The journal may grow to the size of `states.json`, so that a replacement costs no more than
    /// the appends before it. This is 0 before the first replacement, and after an error.
    journal_bytes_left: usize,
}

impl StateFiles {
    pub(super) fn new(root: PathBuf) -> Self {
        Self { root, number: 0, journal_bytes_left: 0 }
    }

    pub(crate) fn can_append(&self) -> bool {
        self.journal_bytes_left > 0
    }

    /// Replaces all states, and deletes the journal.
    ///
    /// # Errors
    /// Returns [`AgentError::Storage`] if a file cannot be written.
    pub(crate) fn replace(
        &mut self,
        states: &BTreeMap<CheckId, PersistedCheckState>,
    ) -> Result<(), AgentError> {
        self.journal_bytes_left = 0;
        // The time makes it differ from the numbers of earlier processes.
        self.number = wall_time().0.max(self.number + 1);
        let bytes = encode_versioned_json(states, Some(self.number))?;
        let size = bytes.len();
        let path = self.root.join(STATES_FILE);
        disk::write_and_sync_files(&[FileWrite { path, bytes: Some(bytes) }])?;
        // The old lines are needed until the new file is durable.
        disk::write_or_remove_file(&FileWrite { path: self.root.join(JOURNAL_FILE), bytes: None })
            .map_err(storage_error)?;
        self.journal_bytes_left = size;
        Ok(())
    }

    /// Requires [`Self::can_append`].
    ///
    /// # Errors
    /// Returns [`AgentError::Storage`] if the journal cannot be written.
    pub(crate) fn append(&mut self, changes: &StateChanges) -> Result<(), AgentError> {
        let bytes_left = std::mem::take(&mut self.journal_bytes_left);
        let mut line = encode_versioned_json(changes, Some(self.number))?;
        line.push(b'\n');
        append_durably(&self.root, &line).map_err(storage_error)?;
        self.journal_bytes_left = bytes_left.saturating_sub(line.len());
        Ok(())
    }
}

/// Returns the stored states. The journal ends at a line that a crash has torn.
pub(crate) fn load(root: &Path) -> BTreeMap<CheckId, PersistedCheckState> {
    let Some(file) = read_versioned_json_file(&root.join(STATES_FILE)) else {
        return BTreeMap::new();
    };
    let mut states: BTreeMap<_, _> = file.kept;
    let journal = disk::read_file(&root.join(JOURNAL_FILE)).unwrap_or_else(|error| {
        tracing::error!("skipping an unreadable state file: {error}");
        None
    });
    let journal = journal.unwrap_or_default();
    let lines = serde_json::Deserializer::from_slice(&journal).into_iter().map_while(Result::ok);
    let current = lines.filter(|line: &VersionedFile<StateChanges>| line.journal == file.journal);
    for (id, state) in current.flat_map(|line| line.kept) {
        match state {
            Some(state) => states.insert(id, state),
            None => states.remove(&id),
        };
    }
    states
}

fn append_durably(root: &Path, line: &[u8]) -> io::Result<()> {
    let mut options = fs_err::OpenOptions::new();
    options.options_mut().create(true).append(true).mode(0o600);
    let mut file = options.open(root.join(JOURNAL_FILE))?;
    if file.metadata()?.len() == 0 {
        fs_err::File::open(root)?.sync_all()?;
    }
    file.write_all(line)?;
    file.sync_data()
}

pub(super) const STATES_FILE: &str = "states.json";

const JOURNAL_FILE: &str = "states.journal";

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::check_id;

    #[test]
    fn journal_extends_only_its_own_file_and_ends_at_a_torn_line() {
        let dir = tempfile::tempdir().unwrap();
        let state = |status| -> PersistedCheckState {
            serde_json::from_value(json!({ "status": status })).unwrap()
        };
        let all = ["a", "b", "c"].map(|id| (check_id(id), state("passing"))).into();
        let mut files = StateFiles::new(dir.path().to_owned());
        files.replace(&all).unwrap();
        files
            .append(&[(check_id("a"), Some(state("warning"))), (check_id("b"), None)].into())
            .unwrap();
        append_durably(dir.path(), br#"{"version":1,"kept":{"c":"#).unwrap();
        let expected = [(check_id("a"), state("warning")), (check_id("c"), state("passing"))];
        assert_eq!(load(dir.path()), expected.into());

        let journal = fs_err::read(dir.path().join(JOURNAL_FILE)).unwrap();
        files.replace(&all).unwrap();
        append_durably(dir.path(), &journal).unwrap();
        assert_eq!(load(dir.path()), all);
    }
}
