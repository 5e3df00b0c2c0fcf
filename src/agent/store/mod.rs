//! Persists API registrations and check states in `data_dir/agent`.
//!
//! Each definition has its own file, `definitions/NUMBER.json`, and [`states`] stores the states of
//! the checks. A file is written under a temporary name, synced and renamed, so a crash leaves
//! either the old or the new content.
//!
//! The format is versioned. A file with a newer version is ignored, and a corrupt one is renamed to
//! `*.damaged`. Both cases are logged, and neither stops the agent.
//!
//! A file is limited to `PERSISTED_FILE_BYTES_MAX` bytes. Files contain ACL tokens, so only their
//! owner may read them.

mod disk;

pub(crate) mod import;

pub(crate) mod states;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use imbl::OrdMap;
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::name::{CheckId, ServiceId};
use lictor_base::supervise::spawn_blocking;
use lictor_state::catalog::diff::diff_maps;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{AgentError, DefinitionSource, LocalCheck, LocalService, LocalView};

pub(crate) use self::disk::FileWrite;
pub(crate) use self::states::{PersistedCheckState, PersistedRun, StateFiles};

/// Tracks the files that persist API registrations, and plans the writes that update them.
#[derive(Debug)]
pub(crate) struct AgentStore {
    /// The directory `data_dir/agent`. `None` disables persistence.
    root: Option<PathBuf>,
    /// The number in the file name of each persisted definition.
    file_numbers: OrdMap<PersistedId, u64>,
    /// The number to assign to the next new file.
    next_number: u64,
    /// Whether files of definitions that no longer exist may still be on disk and must be removed.
    /// Set at startup and after a failed write.
    needs_sweep: bool,
}

/// A copy of the mapping from each persisted service or check to the number in its file name, for
/// rolling back after a failed write.
#[derive(Debug)]
pub(crate) struct FileNumbers(OrdMap<PersistedId, u64>);

#[derive(Debug, Default)]
pub(crate) struct PersistedState {
    /// Services registered through the API, without their checks.
    pub(crate) services: Vec<ServiceDefinition>,
    /// Checks registered through the API.
    pub(crate) checks: Vec<CheckDefinition>,
    /// The last state of each check, whether it was defined in a file or through the API.
    pub(crate) check_states: BTreeMap<CheckId, PersistedCheckState>,
}

/// Identifies the service or check that a file contains.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PersistedId {
    Service(ServiceId),
    Check(CheckId),
}

#[derive(Debug, Serialize, Deserialize)]
struct VersionedFile<T> {
    /// The [`FORMAT_VERSION`] with which the file was written.
    version: u32,
    /// Identifies the lines of a journal that extend this file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    journal: Option<u64>,
    kept: T,
}

/// The version field of a file, which is parsed first to decide whether the rest can be read.
#[derive(Debug, Deserialize)]
struct VersionHeader {
    version: u32,
}

/// The content of a definition file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum PersistedDefinition<S, C> {
    Service(S),
    Check(C),
}

/// A definition file as it is read.
type StoredDefinition =
    PersistedDefinition<WithOldToken<ServiceDefinition>, WithOldToken<CheckDefinition>>;

#[derive(Debug, Deserialize)]
struct WithOldToken<T> {
    #[serde(flatten)]
    definition: T,
    /// The field in which 0.18.0 and 0.19.0 stored the request's token if the agent had no ACLs.
    #[serde(default)]
    unverified_token: String,
}

/// The agent's subdirectory of the data directory.
const ROOT_DIR: &str = "agent";

const FORMAT_VERSION: u32 = 1;

impl AgentStore {
    /// Opens the store, creating its directory if necessary, and loads the persisted state.
    ///
    /// # Errors
    /// Returns [`AgentError::Storage`] if the directory cannot be created or listed.
    pub(crate) fn open(data_dir: Option<&Path>) -> Result<(Self, PersistedState), AgentError> {
        let root = data_dir.map(|data_dir| data_dir.join(ROOT_DIR));
        let mut store =
            Self { root, file_numbers: OrdMap::new(), next_number: 1, needs_sweep: true };
        let mut persisted = PersistedState::default();
        let Some(root) = store.root.clone() else { return Ok((store, persisted)) };
        let files = disk::clean_and_list_definition_files(&definitions_dir(&root))?;
        for (number, path) in files {
            store.next_number = store.next_number.max(number.saturating_add(1));
            match read_versioned_json_file::<StoredDefinition>(&path).map(|it| it.kept) {
                Some(PersistedDefinition::Service(stored)) => {
                    let mut service = stored.definition;
                    if service.token.is_empty() {
                        service.token = stored.unverified_token;
                    }
                    store.file_numbers.insert(PersistedId::Service(service.id.clone()), number);
                    persisted.services.push(service);
                }
                Some(PersistedDefinition::Check(stored)) => {
                    let mut check = stored.definition;
                    if check.token.is_empty() {
                        check.token = stored.unverified_token;
                    }
                    store.file_numbers.insert(PersistedId::Check(check.id.clone()), number);
                    persisted.checks.push(check);
                }
                None => {}
            }
        }
        persisted.check_states = states::load(&root);
        Ok((store, persisted))
    }

    /// Returns the writes and removals that make the files match the API registrations in `after`.
    ///
    /// # Errors
    /// Returns [`AgentError::Storage`] if a definition cannot be serialized.
    pub(crate) fn plan_writes(
        &mut self,
        before: &LocalView,
        after: &LocalView,
    ) -> Result<Vec<FileWrite>, AgentError> {
        let Some(root) = self.root.clone() else { return Ok(Vec::new()) };
        let dir = definitions_dir(&root);
        let mut writes = Vec::new();
        for (id, old, new) in diff_maps(&before.services, &after.services) {
            let is_persisted = |service: &&LocalService| service.origin == DefinitionSource::Http;
            let old = old.filter(is_persisted);
            let new = new.filter(is_persisted);
            if let Some(new) = new
                && old.is_none_or(|old| !Arc::ptr_eq(&old.definition, &new.definition))
            {
                let persisted = PersistedDefinition::<_, ()>::Service(&*new.definition);
                let path = self.get_or_assign_file_path(&dir, PersistedId::Service(id.clone()));
                writes
                    .push(FileWrite { path, bytes: Some(encode_versioned_json(persisted, None)?) });
            } else if new.is_none() {
                writes.extend(self.plan_file_removal(&dir, &PersistedId::Service(id.clone())));
            }
        }
        for (id, old, new) in diff_maps(&before.checks, &after.checks) {
            let is_persisted = |check: &&Arc<LocalCheck>| check.origin == DefinitionSource::Http;
            let old = old.filter(is_persisted);
            let new = new.filter(is_persisted);
            if let Some(new) = new
                && old.is_none_or(|old| !Arc::ptr_eq(&old.definition, &new.definition))
            {
                let persisted = PersistedDefinition::<(), _>::Check(&*new.definition);
                let path = self.get_or_assign_file_path(&dir, PersistedId::Check(id.clone()));
                writes
                    .push(FileWrite { path, bytes: Some(encode_versioned_json(persisted, None)?) });
            } else if new.is_none() {
                writes.extend(self.plan_file_removal(&dir, &PersistedId::Check(id.clone())));
            }
        }
        if std::mem::take(&mut self.needs_sweep) {
            writes.extend(self.plan_obsolete_file_removals(&dir, after));
        }
        Ok(writes)
    }

    /// Plans the removal of a definition's file, if it has one.
    fn plan_file_removal(&mut self, dir: &Path, id: &PersistedId) -> Option<FileWrite> {
        let number = self.file_numbers.remove(id)?;
        Some(FileWrite { path: definition_file(dir, number), bytes: None })
    }

    /// Plans the removal of files whose definition no longer exists or now comes from a
    /// configuration file.
    fn plan_obsolete_file_removals(&mut self, dir: &Path, after: &LocalView) -> Vec<FileWrite> {
        let is_registered = |id: &PersistedId| {
            let origin = match id {
                PersistedId::Service(id) => after.services.get(id).map(|service| service.origin),
                PersistedId::Check(id) => after.checks.get(id).map(|check| check.origin),
            };
            origin == Some(DefinitionSource::Http)
        };
        let obsolete: Vec<PersistedId> =
            self.file_numbers.keys().filter(|id| !is_registered(id)).cloned().collect();
        obsolete.iter().filter_map(|id| self.plan_file_removal(dir, id)).collect()
    }

    /// Returns a copy of the mapping from services and checks to their files. Pass it to
    /// `restore_file_numbers` if the planned writes fail.
    pub(crate) fn file_numbers(&self) -> FileNumbers {
        FileNumbers(self.file_numbers.clone())
    }

    /// Rolls back the mapping from definitions to files after a batch of writes failed partway. A
    /// file that the batch should have removed is then tracked again, and the next `plan_writes`
    /// removes the files that the batch created.
    pub(crate) fn restore_file_numbers(&mut self, numbers: FileNumbers) {
        self.file_numbers.extend(numbers.0);
        self.needs_sweep = true;
    }

    /// Returns `None` if there is no data directory.
    pub(crate) fn check_state_files(&self) -> Option<StateFiles> {
        self.root.clone().map(StateFiles::new)
    }

    /// Returns the path of a definition's file, assigning a new file number if it has none.
    fn get_or_assign_file_path(&mut self, dir: &Path, id: PersistedId) -> PathBuf {
        let number = *self.file_numbers.entry(id).or_insert(self.next_number);
        self.next_number = self.next_number.max(number.saturating_add(1));
        definition_file(dir, number)
    }
}

/// Performs the writes on a blocking thread. They are durable when this returns.
///
/// # Errors
/// Returns [`AgentError::Storage`] with the file name and the OS error.
pub(crate) async fn apply_writes(writes: Vec<FileWrite>) -> Result<(), AgentError> {
    if writes.is_empty() {
        return Ok(());
    }
    let done = spawn_blocking(move || disk::write_and_sync_files(&writes)).await;
    done.unwrap_or_else(|error| Err(AgentError::Storage(format!("cannot write: {error}"))))
}

/// Performs the writes on the current thread. Used at startup, before any task runs.
///
/// # Errors
/// Returns [`AgentError::Storage`] if a write fails.
pub(crate) fn apply_writes_blocking(writes: &[FileWrite]) -> Result<(), AgentError> {
    disk::write_and_sync_files(writes)
}

fn definitions_dir(root: &Path) -> PathBuf {
    root.join("definitions")
}

fn definition_file(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number}.json"))
}

fn encode_versioned_json<T: Serialize>(
    persisted: T,
    journal: Option<u64>,
) -> Result<Vec<u8>, AgentError> {
    serde_json::to_vec(&VersionedFile { version: FORMAT_VERSION, journal, kept: persisted })
        .map_err(|error| {
            AgentError::Storage(format!("cannot serialize the agent's state: {error}"))
        })
}

/// Reads and parses a versioned file. Returns `None` if the file is missing, or after logging why
/// it is unusable.
fn read_versioned_json_file<T: DeserializeOwned>(path: &Path) -> Option<VersionedFile<T>> {
    let bytes = match disk::read_file(path) {
        Ok(bytes) => bytes?,
        Err(error) => {
            tracing::error!("skipping an unreadable state file: {error}");
            return None;
        }
    };
    let parsed = serde_json::from_slice::<VersionHeader>(&bytes).and_then(|header| {
        if FORMAT_VERSION < header.version {
            return Ok(Err(header.version));
        }
        serde_json::from_slice::<VersionedFile<T>>(&bytes).map(Ok)
    });
    match parsed {
        Ok(Ok(persisted)) => Some(persisted),
        Ok(Err(version)) => {
            tracing::error!(
                "`{}` has format version {version}, but this release supports only up to \
                 {FORMAT_VERSION}; the file is ignored",
                path.display()
            );
            None
        }
        Err(error) => {
            let aside = disk::quarantine_corrupt_file(path);
            tracing::error!("`{}` is damaged ({error}); {aside}", path.display());
            None
        }
    }
}

#[cfg(test)]
mod tests;
