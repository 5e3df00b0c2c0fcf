//! OS service: what systemd says of a unit. Active passes, on its way there warns, anything else is critical.

use std::time::Duration;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::time::GoDuration;

use crate::probe::ProbeResult;
use crate::probe::script::{self, ProgramExit};

/// Asks once. `systemctl` is the program to ask with.
pub(super) async fn run(systemctl: &str, unit: &str, time_limit: Duration) -> ProbeResult {
    let args = [systemctl, "is-active", "--", unit].map(str::to_owned);
    let printed = match script::execute(&args, time_limit, OUTPUT_BYTES_MAX).await {
        Ok(ProgramExit { tail, .. }) => tail.text(),
        Err(script::ProgramError::TimedOut(_)) => {
            let time_limit = GoDuration(time_limit);
            let output =
                format!("Service \"{unit}\": `{systemctl}` did not answer within {time_limit}");
            return ProbeResult::critical(output);
        }
        Err(script::ProgramError::Failed(error)) => return ProbeResult::critical(error),
    };
    // The state is the last line; what systemctl has to complain of stands before it.
    let state = printed.lines().map(str::trim).rfind(|line| !line.is_empty()).unwrap_or("silent");
    let output = format!("Service \"{unit}\" is {state}");
    ProbeResult { status: status_from_unit_state(state), output }
}

fn status_from_unit_state(state: &str) -> HealthStatus {
    match state {
        "active" => HealthStatus::Passing,
        "activating" | "reloading" | "refreshing" => HealthStatus::Warning,
        // Inactive, deactivating, failed, or a complaint.
        _ => HealthStatus::Critical,
    }
}

/// How much of what systemctl prints is kept: a word, or a sentence of what is wrong.
const OUTPUT_BYTES_MAX: usize = 4 * 1024;
