//! HTTP registrations and check states ⇄ files in `data_dir/agent`.
//!
//! A definition is a file of its own, `definitions/NUMBER.json`; what all checks say is `states.json`.
//! Each is written beside its place, synced, and moved over it, so that a crash leaves the old one or the
//! new one. The format has a version; a file of a newer one is left alone, a damaged one is set aside as
//! `….damaged`, both with a word in the log: neither ends the agent.
//! Limits: a file has at most [`PERSISTED_FILE_BYTES_MAX`] bytes. Files hold ACL tokens: only the owner may read.
//!
//! [`PERSISTED_FILE_BYTES_MAX`]: lictor_base::model::limits::KEPT_FILE_BYTES_MAX

mod disk;

pub(crate) mod import;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{CheckId, ServiceId};
use lictor_base::model::time::Now;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{AgentError, DefinitionSource, LocalCheck, LocalService, LocalView};

pub(crate) use self::disk::FileWrite;

/// Where things are kept.
#[derive(Debug)]
pub(crate) struct AgentStore {
    /// `data_dir/agent`; nothing is kept without it.
    root: Option<PathBuf>,
    /// The file of each definition.
    file_numbers: OrdMap<PersistedId, u64>,
    /// The number of the next file.
    next_number: u64,
    /// Whether there may be files that nobody states: those that were read, or left by a plan that failed.
    needs_sweep: bool,
}

/// The file of each definition, at one time.
#[derive(Debug)]
pub(crate) struct FileNumbers(OrdMap<PersistedId, u64>);

#[derive(Debug, Default)]
pub(crate) struct PersistedState {
    /// Services that came over the API, without their checks.
    pub(crate) services: Vec<ServiceDefinition>,
    /// Checks that came over the API.
    pub(crate) checks: Vec<CheckDefinition>,
    /// What checks of either origin said last.
    pub(crate) states_file: BTreeMap<CheckId, PersistedCheckState>,
}

/// What a check said.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PersistedCheckState {
    pub(crate) status: HealthStatus,
    #[serde(default)]
    pub(crate) output: String,
    /// Until when that counts, by the wall's clock, if it is a TTL check that has not expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) until: Option<Now>,
}

/// Which definition a file holds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PersistedId {
    Service(ServiceId),
    Check(CheckId),
}

#[derive(Debug, Serialize, Deserialize)]
struct VersionedFile<T> {
    /// [`FORMAT_VERSION`].
    version: u32,
    kept: T,
}

/// Only the version, to be read before anything else is believed.
#[derive(Debug, Deserialize)]
struct VersionHeader {
    /// [`FORMAT_VERSION`], or a newer one.
    version: u32,
}

/// A definition as a file holds it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum PersistedDefinition<S, C> {
    Service(S),
    Check(C),
}

/// The folder in the data dir.
const ROOT_DIR: &str = "agent";

/// The format of these files.
const FORMAT_VERSION: u32 = 1;

impl AgentStore {
    /// Opens the folder, or makes it, and reads what is there.
    ///
    /// # Errors
    /// [`AgentError::Storage`], where the folder cannot be made or listed.
    pub(crate) fn open(data_dir: Option<&Path>) -> Result<(Self, PersistedState), AgentError> {
        let root = data_dir.map(|data_dir| data_dir.join(ROOT_DIR));
        let mut store =
            Self { root, file_numbers: OrdMap::new(), next_number: 1, needs_sweep: true };
        let mut persisted = PersistedState::default();
        let Some(root) = store.root.clone() else { return Ok((store, persisted)) };
        let files = disk::open_definitions_dir(&definitions_dir(&root))?;
        for (number, path) in files {
            store.next_number = store.next_number.max(number.saturating_add(1));
            match read_versioned::<PersistedDefinition<ServiceDefinition, CheckDefinition>>(&path) {
                Some(PersistedDefinition::Service(service)) => {
                    store.file_numbers.insert(PersistedId::Service(service.id.clone()), number);
                    persisted.services.push(service);
                }
                Some(PersistedDefinition::Check(check)) => {
                    store.file_numbers.insert(PersistedId::Check(check.id.clone()), number);
                    persisted.checks.push(check);
                }
                None => {}
            }
        }
        persisted.states_file = read_versioned(&states_file(&root)).unwrap_or_default();
        Ok((store, persisted))
    }

    /// What has to be written so that the files hold what `after` states over the API.
    ///
    /// # Errors
    /// [`AgentError::Storage`], where a definition cannot be encoded.
    pub(crate) fn plan_writes(
        &mut self,
        before: &LocalView,
        after: &LocalView,
    ) -> Result<Vec<FileWrite>, AgentError> {
        let Some(root) = self.root.clone() else { return Ok(Vec::new()) };
        let dir = definitions_dir(&root);
        let mut writes = Vec::new();
        for difference in before.services.diff(&after.services) {
            let (id, old, new) = match difference {
                DiffItem::Add(id, new) => (id, None, Some(new)),
                DiffItem::Update { old: (_, old), new: (id, new) } => (id, Some(old), Some(new)),
                DiffItem::Remove(id, old) => (id, Some(old), None),
            };
            let is_persisted = |service: &&LocalService| service.origin == DefinitionSource::Http;
            let (old, new) = (old.filter(is_persisted), new.filter(is_persisted));
            if let Some(new) = new
                && old.is_none_or(|old| !Arc::ptr_eq(&old.definition, &new.definition))
            {
                let persisted = PersistedDefinition::<_, ()>::Service(&*new.definition);
                let path = self.assign_path(&dir, PersistedId::Service(id.clone()));
                writes.push(FileWrite { path, bytes: Some(encode_versioned(persisted)?) });
            } else if new.is_none() {
                writes.extend(self.plan_removal(&dir, &PersistedId::Service(id.clone())));
            }
        }
        for difference in before.checks.diff(&after.checks) {
            let (id, old, new) = match difference {
                DiffItem::Add(id, new) => (id, None, Some(new)),
                DiffItem::Update { old: (_, old), new: (id, new) } => (id, Some(old), Some(new)),
                DiffItem::Remove(id, old) => (id, Some(old), None),
            };
            let is_persisted = |check: &&Arc<LocalCheck>| check.origin == DefinitionSource::Http;
            let (old, new) = (old.filter(is_persisted), new.filter(is_persisted));
            if let Some(new) = new
                && old.is_none_or(|old| !Arc::ptr_eq(&old.definition, &new.definition))
            {
                let persisted = PersistedDefinition::<(), _>::Check(&*new.definition);
                let path = self.assign_path(&dir, PersistedId::Check(id.clone()));
                writes.push(FileWrite { path, bytes: Some(encode_versioned(persisted)?) });
            } else if new.is_none() {
                writes.extend(self.plan_removal(&dir, &PersistedId::Check(id.clone())));
            }
        }
        if std::mem::take(&mut self.needs_sweep) {
            writes.extend(self.plan_sweep(&dir, after));
        }
        Ok(writes)
    }

    /// Removes the file of a definition, if it has one.
    fn plan_removal(&mut self, dir: &Path, id: &PersistedId) -> Option<FileWrite> {
        let number = self.file_numbers.remove(id)?;
        Some(FileWrite { path: definition_file(dir, number), bytes: None })
    }

    /// Removes the files whose definition is gone, or which a configuration file states now.
    fn plan_sweep(&mut self, dir: &Path, after: &LocalView) -> Vec<FileWrite> {
        let is_registered = |id: &PersistedId| {
            let origin = match id {
                PersistedId::Service(id) => after.services.get(id).map(|service| service.origin),
                PersistedId::Check(id) => after.checks.get(id).map(|check| check.origin),
            };
            origin == Some(DefinitionSource::Http)
        };
        let obsolete: Vec<PersistedId> =
            self.file_numbers.keys().filter(|id| !is_registered(id)).cloned().collect();
        obsolete.iter().filter_map(|id| self.plan_removal(dir, id)).collect()
    }

    /// The file of each definition, to be [restored](Self::restore_file_numbers) if a plan fails.
    pub(crate) fn file_numbers(&self) -> FileNumbers {
        FileNumbers(self.file_numbers.clone())
    }

    /// Notes that a plan failed half-way: files that it should have removed may still be there, and those
    /// that it made are nobody's, so that the next plan removes them.
    pub(crate) fn restore_file_numbers(&mut self, numbers: FileNumbers) {
        self.file_numbers.extend(numbers.0);
        self.needs_sweep = true;
    }

    /// Where what checks say is written so that it outlives a restart; nowhere without a data dir.
    pub(crate) fn states_path(&self) -> Option<PathBuf> {
        self.root.as_deref().map(states_file)
    }

    /// The file of a definition; a new one where it has none.
    fn assign_path(&mut self, dir: &Path, id: PersistedId) -> PathBuf {
        let number = *self.file_numbers.entry(id).or_insert(self.next_number);
        self.next_number = self.next_number.max(number.saturating_add(1));
        definition_file(dir, number)
    }
}

/// Carries writes out, off the async threads; each is on disk when this returns.
///
/// # Errors
/// [`AgentError::Storage`], with the file and what the system said.
pub(crate) async fn apply_writes(writes: Vec<FileWrite>) -> Result<(), AgentError> {
    if writes.is_empty() {
        return Ok(());
    }
    let done = tokio::task::spawn_blocking(move || disk::apply_writes(&writes)).await;
    done.unwrap_or_else(|error| Err(AgentError::Storage(format!("cannot write: {error}"))))
}

/// Writes what checks say, off the async threads: it is large where there are many checks.
///
/// # Errors
/// [`AgentError::Storage`], where it cannot be encoded or written.
pub(crate) async fn write_check_states(
    path: PathBuf,
    local: LocalView,
    expiries: BTreeMap<CheckId, Now>,
) -> Result<(), AgentError> {
    let write = move || {
        let state = |(id, check): (_, &Arc<LocalCheck>)| {
            let (status, output) = (check.status, check.output.clone());
            (id, PersistedCheckState { status, output, until: expiries.get(id).copied() })
        };
        let persisted: BTreeMap<&CheckId, PersistedCheckState> =
            local.checks.iter().map(state).collect();
        disk::apply_writes(&[FileWrite { path, bytes: Some(encode_versioned(persisted)?) }])
    };
    let done = tokio::task::spawn_blocking(write).await;
    done.unwrap_or_else(|error| Err(AgentError::Storage(format!("cannot write: {error}"))))
}

/// Carries writes out at once; for the start, before anything runs.
///
/// # Errors
/// [`AgentError::Storage`].
pub(crate) fn apply_writes_blocking(writes: &[FileWrite]) -> Result<(), AgentError> {
    disk::apply_writes(writes)
}

fn definitions_dir(root: &Path) -> PathBuf {
    root.join("definitions")
}

fn states_file(root: &Path) -> PathBuf {
    root.join("states.json")
}

fn definition_file(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number}.json"))
}

fn encode_versioned<T: Serialize>(persisted: T) -> Result<Vec<u8>, AgentError> {
    serde_json::to_vec(&VersionedFile { version: FORMAT_VERSION, kept: persisted })
        .map_err(|error| AgentError::Storage(format!("cannot encode what is to be kept: {error}")))
}

/// Reads one file; nothing, and a word in the log, where it cannot be used.
fn read_versioned<T: DeserializeOwned>(path: &Path) -> Option<T> {
    let bytes = match disk::read_file(path) {
        Ok(bytes) => bytes?,
        Err(error) => {
            tracing::error!("going on without a kept file: {error}");
            return None;
        }
    };
    let parsed = serde_json::from_slice::<VersionHeader>(&bytes).and_then(|header| {
        if FORMAT_VERSION < header.version {
            return Ok(Err(header.version));
        }
        serde_json::from_slice::<VersionedFile<T>>(&bytes).map(|versioned| Ok(versioned.kept))
    });
    match parsed {
        Ok(Ok(persisted)) => Some(persisted),
        Ok(Err(version)) => {
            tracing::error!(
                "`{}` is of format {version}, newer than {FORMAT_VERSION}, which this version reads; it is \
                 left alone",
                path.display()
            );
            None
        }
        Err(error) => {
            let aside = disk::quarantine(path);
            tracing::error!("`{}` is damaged ({error}); {aside}", path.display());
            None
        }
    }
}

#[cfg(test)]
mod tests;
