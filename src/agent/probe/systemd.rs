//! Runs OS service checks by querying the state of a systemd unit.
//!
//! An active unit is passing, an activating or reloading unit is warning, and any other is
//! critical.

use std::time::Duration;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::time::GoDuration;

use crate::probe::ProbeResult;
use crate::probe::script::{self, ProgramExit};

/// Runs `systemctl is-active` for `unit`. `systemctl` is the name or path of the program.
pub(super) async fn run(systemctl: &str, unit: &str, time_limit: Duration) -> ProbeResult {
    let args = [systemctl, "is-active", "--", unit].map(str::to_owned);
    let printed = match script::run_program_with_timeout(&args, time_limit, OUTPUT_BYTES_MAX).await
    {
        Ok(ProgramExit { tail, .. }) => tail.to_string_lossy(),
        Err(script::ProgramError::TimedOut(_)) => {
            let time_limit = GoDuration(time_limit);
            let output =
                format!("Service \"{unit}\": `{systemctl}` did not answer within {time_limit}");
            return ProbeResult::critical(output);
        }
        Err(script::ProgramError::Failed(error)) => return ProbeResult::critical(error),
    };
    // The unit state is the last line of output. Any warnings from `systemctl` precede it.
    let state = printed.lines().map(str::trim).rfind(|line| !line.is_empty()).unwrap_or("silent");
    let output = format!("Service \"{unit}\" is {state}");
    ProbeResult { status: status_from_unit_state(state), output }
}

fn status_from_unit_state(state: &str) -> HealthStatus {
    match state {
        "active" => HealthStatus::Passing,
        "activating" | "reloading" | "refreshing" => HealthStatus::Warning,
        // The unit is inactive, deactivating or failed, or `systemctl` printed an error.
        _ => HealthStatus::Critical,
    }
}

/// Limit on the output retained from `systemctl`, which prints only a state or a short error
/// message.
const OUTPUT_BYTES_MAX: usize = 4 * 1024;
