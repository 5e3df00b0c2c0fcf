//! Decides whether a container that is not running has crashed, and describes the crash.

use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::util::terminal::quote_for_shell;

use crate::containers::details::ContainerDetails;
use crate::containers::labels::{LabelContext, build_services};

/// What the engine's events showed about an exit. An inspection does not reveal a stop request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExitEvidence {
    Requested,
    Unrequested,
    /// The events were missed, or the engine does not report every stop request.
    Unknown,
}

/// Returns a problem for each service of a crashed container, and none for any other container.
pub(super) fn build_crash_problems(
    container: &ContainerDetails,
    evidence: ExitEvidence,
    context: &LabelContext,
) -> Vec<AgentProblem> {
    if !has_crashed(container, evidence) {
        return Vec::new();
    }
    let name = container.name();
    let (cause, next_step) = if container.state.is_oom_killed {
        (format!("container {name} ran out of memory"), "raise its memory limit".to_owned())
    } else {
        (
            format!("container {name} exited with code {}", container.state.exit_code),
            format!("see `{} logs {}`", context.engine.as_str(), quote_for_shell(name)),
        )
    };
    let next_step = format!("{next_step}, then start or remove it");
    let services = build_services(container, context).unwrap_or_default();
    let problems = services.iter().map(|service| {
        let subject = match services.len() {
            1 => format!("container {name}"),
            _ => format!("container {name} ({})", service.id),
        };
        AgentProblem::warning(&subject, &cause, &next_step)
            .with_lost_instance(service.name.as_str(), service.id.as_str())
    });
    problems.collect()
}

fn has_crashed(container: &ContainerDetails, evidence: ExitEvidence) -> bool {
    let state = &container.state;
    if !container.has_exited() || state.exit_code == 0 || evidence == ExitEvidence::Requested {
        return false;
    }
    // An engine does not restart a container that it was asked to stop.
    if state.is_oom_killed || state.status == "restarting" {
        return true;
    }
    let signal =
        u64::try_from(state.exit_code).ok().and_then(|it| it.checked_sub(SIGNAL_EXIT_BASE));
    match signal {
        // Ctrl-C and the host's shutdown send these without an event.
        Some(SIGINT | SIGTERM) => false,
        Some(SIGKILL) => evidence == ExitEvidence::Unrequested,
        Some(signal) => container.stop_signal() != Some(signal),
        None => true,
    }
}

/// A process that is killed by a signal has this exit code plus the signal's number.
const SIGNAL_EXIT_BASE: u64 = 128;

const SIGINT: u64 = 2;

pub(super) const SIGKILL: u64 = 9;

pub(super) const SIGTERM: u64 = 15;
