//! Records the files that a start or a reload has accepted, and reports those that it has not.

use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_base::supervise::spawn_blocking;
use lictor_config::{Config, ConfigFiles, ConfigSources, Fallback, ToleratedError};

/// Returns the names of the files that define services or checks.
pub(crate) async fn record(
    files: ConfigFiles,
    config: &Config,
    sources: &ConfigSources,
) -> Vec<String> {
    let defining_files = files.list_defining_files();
    if let Some(data_dir) = config.data_dir.clone().filter(|_| !sources.paths.is_empty())
        && let Ok(Err(error)) = spawn_blocking(move || files.record_as_accepted(&data_dir)).await
    {
        tracing::warn!(%error, "cannot record the accepted configuration files");
    }
    defining_files
}

/// Replaces the problems about the errors despite which the agent has started.
pub(crate) fn report(tolerated: &[ToleratedError], problems: &ProblemList) {
    problems.set(ProblemSource::ConfigFiles, tolerated.iter().map(to_problem));
}

fn to_problem(ToleratedError { error, fallback }: &ToleratedError) -> AgentProblem {
    let location = error.location.as_ref().map_or_default(ToString::to_string);
    let (subject, effect) = match fallback {
        Fallback::UsesAcceptedVersion(file) => {
            (&**file, format!("the agent uses the last accepted version of {file}"))
        }
        Fallback::SkipsFile(file) => (&**file, format!("the agent skips the new file {file}")),
        Fallback::SkipsDefinition => (&*location, "the agent skips a definition".to_owned()),
    };
    AgentProblem::critical(
        &format!("file {subject}"),
        &format!("{effect}: {error}"),
        "correct the file and run `lictor reload`",
    )
}
