//! What another agent kept → the files that this one starts from.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use lictor_base::model::definition::{CheckDefinition, InheritedState, TtlReport};
use lictor_base::model::name::CheckId;

use crate::keep::{
    FileWrite, KeptDefinition, KeptState, ROOT, carry_out, definitions, disk, encode, file, states,
};
use crate::local::check_scripts;
use crate::probe::{NetworkProber, ProbeResult, Prober as _};
use crate::{AgentFault, AgentOptions, FileDefinitions, Origin};

/// Whether no agent has run on this data dir yet.
#[must_use]
pub fn is_first_start(data_dir: &Path) -> bool {
    !data_dir.join(ROOT).exists()
}

/// Keeps services and checks as if they had been registered here: all of them, or after a crash none.
///
/// # Errors
/// [`AgentFault::Storage`], where the data dir cannot be written.
pub async fn inherit(
    data_dir: &Path,
    options: &AgentOptions,
    files: &FileDefinitions,
    inheritance: InheritedState,
) -> Result<(), AgentFault> {
    let InheritedState { services, checks, reports } = inheritance;
    let mut known = run_once(options, files, &checks).await;
    for TtlReport { check, status, output, expires_at: until } in reports {
        known.entry(check).or_insert(KeptState { status, output, until: Some(until) });
    }
    let beside = data_dir.join(ROOT).with_extension("new");
    // It is there only if an earlier try was interrupted.
    let _ = fs_err::remove_dir_all(&beside);
    disk::open_folder(&definitions(&beside))?;
    let mut writes = vec![FileWrite { path: states(&beside), bytes: Some(encode(known)?) }];
    let all = services
        .iter()
        .map(KeptDefinition::Service)
        .chain(checks.iter().map(KeptDefinition::Check));
    for (number, definition) in (1..).zip(all) {
        let path = file(&definitions(&beside), number);
        writes.push(FileWrite { path, bytes: Some(encode(definition)?) });
    }
    carry_out(writes).await?;
    fs_err::rename(beside, data_dir.join(ROOT)).map_err(disk::storage)?;
    fs_err::File::open(data_dir).and_then(|folder| folder.sync_all()).map_err(disk::storage)
}

/// Consul keeps no result of the checks that it runs. They would be critical until their first run here, which takes
/// their services out of DNS and ends their sessions; so they run before the catalog hears of them.
async fn run_once(
    options: &AgentOptions,
    files: &FileDefinitions,
    inherited: &[CheckDefinition],
) -> BTreeMap<CheckId, KeptState> {
    let prober = NetworkProber::new(&options.docker_host, options.tls.clone());
    let of_files = files.services.iter().flat_map(|service| &service.checks).chain(&files.checks);
    let all =
        inherited.iter().map(|it| (it, Origin::Http)).chain(of_files.map(|it| (it, Origin::File)));
    let allowed =
        all.filter(|(check, origin)| check_scripts(check, *origin, options.scripts).is_ok());
    // A file wins over a registration of the same id.
    let checks: BTreeMap<_, _> = allowed.map(|(check, _)| (&check.id, check)).collect();
    let runs = checks.into_values().map(async |check| {
        let bytes_max = check.output_bytes_max.unwrap_or(options.check_output_bytes_max);
        let ProbeResult { status, output } = prober.run(Arc::new(check.clone()), bytes_max).await?;
        let output = if options.discard_check_output { String::new() } else { output };
        Some((check.id.clone(), KeptState { status, output, until: None }))
    });
    let results = stream::iter(runs).buffer_unordered(options.checks_running.programs.max(1));
    results
        .take_until(tokio::time::sleep(RUNS_TIMEOUT))
        .filter_map(std::future::ready)
        .collect()
        .await
}

/// How long the start waits for those runs: the machine has no agent meanwhile.
const RUNS_TIMEOUT: Duration = Duration::from_secs(3);
