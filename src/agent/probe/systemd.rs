//! OS service: what systemd says of a unit. Active passes, on its way there warns, anything else is critical.

use std::time::Duration;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::time::GoDuration;

use crate::probe::ProbeResult;
use crate::probe::script::{self, ProgramExit};

/// Asks once. `systemctl` is the program to ask with.
pub(super) async fn run(systemctl: &str, unit: &str, limit: Duration) -> ProbeResult {
    let args = [systemctl, "is-active", "--", unit].map(str::to_owned);
    let said = match script::execute(&args, limit, OUTPUT_BYTES_MAX).await {
        Ok(ProgramExit { tail, .. }) => tail.text(),
        Err(script::ProgramFault::TimedOut(_)) => {
            let limit = GoDuration(limit);
            let output = format!("Service \"{unit}\": `{systemctl}` did not answer within {limit}");
            return ProbeResult::critical(output);
        }
        Err(script::ProgramFault::Failed(fault)) => return ProbeResult::critical(fault),
    };
    // The state is the last line; what systemctl has to complain of stands before it.
    let state = said.lines().map(str::trim).rfind(|line| !line.is_empty()).unwrap_or("silent");
    let output = format!("Service \"{unit}\" is {state}");
    ProbeResult { status: status_of(state), output }
}

fn status_of(state: &str) -> HealthStatus {
    match state {
        "active" => HealthStatus::Passing,
        "activating" | "reloading" | "refreshing" => HealthStatus::Warning,
        // Inactive, deactivating, failed, or a complaint.
        _ => HealthStatus::Critical,
    }
}

/// How much of what systemctl prints is kept: a word, or a sentence of what is wrong.
const OUTPUT_BYTES_MAX: usize = 4 * 1024;
