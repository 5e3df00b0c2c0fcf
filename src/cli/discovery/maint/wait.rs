//! Implements `lictor maint -disable -wait`, which waits until the affected instances are healthy.

use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use lictor_base::model::limits::RERUN_WAIT_MAX;
use lictor_base::model::report::drain::DrainReport;
use lictor_base::model::time::{GoDuration, parse_duration};
use tokio::time::Instant;

use crate::client::{AgentClient, ApiRequest};
use crate::discovery::maint::Flags;
use crate::discovery::maint::drain::{POLL_INTERVAL, REPORT_PATH};
use crate::error::CliError;
use crate::output::Output;

#[derive(Args)]
pub(super) struct WaitFlags {
    /// With `-disable`: waits until the instances pass their checks and resolve again
    #[arg(long)]
    pub(super) wait: bool,
    /// How long `-wait` waits before it fails; 2m by default
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(super) timeout: Option<Duration>,
}

impl WaitFlags {
    /// Makes the request that ends the maintenance wait for slow checks, so that a script can drain
    /// the next instance. With `-wait`, that could exceed `-timeout`.
    pub(super) fn apply_to<'a>(&self, request: ApiRequest<'a>) -> ApiRequest<'a> {
        if self.wait {
            request.with_param("no-wait", None)
        } else {
            request.with_param("rerun-wait", Some(GoDuration(RERUN_WAIT_MAX).to_string()))
        }
    }
}

/// Polls the servers until no check excludes an instance of the target from DNS.
pub(super) fn wait_until_healthy(
    client: &AgentClient,
    flags: &Flags,
    output: &mut Output,
) -> Result<(), CliError> {
    let started = Instant::now();
    let timeout = flags.wait.timeout.unwrap_or(TIMEOUT_DEFAULT);
    let request = flags.with_target(ApiRequest::get(CONTEXT, REPORT_PATH));
    loop {
        let error = match client.fetch_json(&request).map(|it: DrainReport| it.is_healthy) {
            Ok(true) => {
                return output.print_line("Healthy: no check excludes an instance from DNS");
            }
            Ok(false) => CliError::with_hint(
                format!(
                    "Not healthy after {}: an instance is failing, starting, unregistered or still in maintenance",
                    GoDuration(timeout)
                ),
                "`lictor status` shows the cause",
            ),
            // A leader election or an overloaded server must not fail a deploy.
            Err(error @ CliError::HttpStatus { code: 429 | 500.., .. }) => error,
            Err(error) => return Err(error),
        };
        if timeout <= started.elapsed() {
            return Err(error);
        }
        sleep(POLL_INTERVAL);
    }
}

const CONTEXT: &str = "Error waiting for the checks";

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(120);
