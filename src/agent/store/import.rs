//! Imports the registrations and check states that a Consul agent persisted into this agent's data
//! directory.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use lictor_base::model::definition::{CheckDefinition, InheritedState, TtlReport};
use lictor_base::model::name::CheckId;

use crate::local::enforce_script_policy;
use crate::probe::{NetworkProber, ProbeResult, Prober as _};
use crate::store::states::STATES_FILE;
use crate::store::{
    FileWrite, PersistedCheckState, PersistedDefinition, ROOT_DIR, apply_writes, definition_file,
    definitions_dir, disk, encode_versioned_json,
};
use crate::{AgentError, AgentOptions, DefinitionSource, FileDefinitions};

/// Returns whether this data directory has never been used by a lictor agent.
#[must_use]
pub fn is_first_start(data_dir: &Path) -> bool {
    !data_dir.join(ROOT_DIR).exists()
}

/// Persists the services and checks taken over from a Consul agent as if they had been registered
/// through the API. The import is atomic, even across a crash. The future is boxed, so that the
/// probes are compiled only in this crate.
///
/// # Errors
/// Returns `AgentError::Storage` if the data directory cannot be written.
pub fn import_consul_state<'a>(
    data_dir: &'a Path,
    options: &'a AgentOptions,
    files: &'a FileDefinitions,
    inheritance: InheritedState,
) -> BoxFuture<'a, Result<(), AgentError>> {
    Box::pin(async move {
        let InheritedState { services, checks, reports } = inheritance;
        let mut check_states = run_checks_for_initial_status(options, files, &checks).await;
        for TtlReport { check, status, output, expires_at: until } in reports {
            check_states.entry(check).or_insert(PersistedCheckState {
                status,
                output,
                until: Some(until),
                has_passed_before: false,
                awaits_first_result: false,
                last_run: None,
            });
        }
        let staging_dir = data_dir.join(ROOT_DIR).with_extension("new");
        // Remove the temporary directory that an interrupted earlier import may have left behind. It
        // normally does not exist, so ignore errors.
        let _ = fs_err::remove_dir_all(&staging_dir);
        disk::clean_and_list_definition_files(&definitions_dir(&staging_dir))?;
        let mut writes = vec![FileWrite {
            path: staging_dir.join(STATES_FILE),
            bytes: Some(encode_versioned_json(check_states, None)?),
        }];
        let all = services
            .iter()
            .map(PersistedDefinition::Service)
            .chain(checks.iter().map(PersistedDefinition::Check));
        for (number, definition) in (1..).zip(all) {
            let path = definition_file(&definitions_dir(&staging_dir), number);
            writes.push(FileWrite { path, bytes: Some(encode_versioned_json(definition, None)?) });
        }
        apply_writes(writes).await?;
        fs_err::rename(staging_dir, data_dir.join(ROOT_DIR)).map_err(disk::storage_error)?;
        fs_err::File::open(data_dir).and_then(|dir| dir.sync_all()).map_err(disk::storage_error)
    })
}

/// Runs each periodic check once to obtain its initial state, before anything is synced to the
/// catalog.
///
/// Consul does not persist the results of these checks. They would otherwise be critical until
/// their first run, which would remove their services from DNS and invalidate their sessions.
async fn run_checks_for_initial_status(
    options: &AgentOptions,
    files: &FileDefinitions,
    imported: &[CheckDefinition],
) -> BTreeMap<CheckId, PersistedCheckState> {
    let prober =
        NetworkProber::new(&options.docker_host, options.tls.clone(), options.network.clone());
    let file_checks =
        files.services.iter().flat_map(|service| &service.checks).chain(&files.checks);
    let all = imported
        .iter()
        .map(|it| (it, DefinitionSource::Http))
        .chain(file_checks.map(|it| (it, DefinitionSource::File)));
    let allowed = all.filter(|(check, origin)| {
        enforce_script_policy(check, *origin, options.script_policy).is_ok()
    });
    // A file definition overrides an API registration with the same ID, because it comes later in
    // the iterator.
    let checks: BTreeMap<_, _> = allowed.map(|(check, _)| (&check.id, check)).collect();
    let prober = &prober;
    let runs = checks.into_values().map(|check| async move {
        let bytes_max = check.output_bytes_max.unwrap_or(options.check_output_bytes_max);
        let ProbeResult { status, output } = prober.run(Arc::new(check.clone()), bytes_max).await?;
        let output = if files.discard_check_output { String::new() } else { output };
        let state = PersistedCheckState {
            status,
            output,
            until: None,
            has_passed_before: false,
            awaits_first_result: false,
            last_run: None,
        };
        Some((check.id.clone(), state))
    });
    // The compiler cannot prove that a future which holds the closure is `Send`.
    let runs: Vec<_> = runs.collect();
    let results = stream::iter(runs).buffer_unordered(options.check_concurrency.scripts_max.max(1));
    results
        .take_until(tokio::time::sleep(INITIAL_RUN_TIMEOUT))
        .filter_map(std::future::ready)
        .collect()
        .await
}

/// How long startup waits for the first run of the checks imported from Consul. It is short,
/// because this node has no working agent until startup has finished.
const INITIAL_RUN_TIMEOUT: Duration = Duration::from_secs(3);
