//! `maint -enable -drain`: waits until no cache can hold what went into maintenance.

use std::io::{self, IsTerminal as _};
use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use lictor_base::model::drain::DrainReport;
use lictor_base::model::time::{GoDuration, parse_duration};

use crate::cli::client::{AgentClient, ApiRequest};
use crate::cli::error::CliError;
use crate::cli::output::Output;

#[derive(Args)]
pub(super) struct DrainFlags {
    /// With `-enable`: returns only when DNS caches have forgotten the instances
    #[arg(long)]
    pub(super) drain: bool,
    /// How long `-drain` waits beyond the TTL, for requests that are under way; 5s by default
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    grace: Option<Duration>,
    /// Drains the last healthy instance of a service without a question
    #[arg(long)]
    force: bool,
}

impl DrainFlags {
    /// Whether a script may believe that it drains, and does not.
    pub(super) fn is_drain_missing(&self) -> bool {
        !self.drain && (self.grace.is_some() || self.force)
    }
}

/// Asks before a service loses its last healthy instance. A script is refused, since nobody would answer.
pub(super) fn confirm_last_instance(
    client: &AgentClient,
    id: &str,
    flags: &DrainFlags,
    output: &mut Output,
) -> Result<(), CliError> {
    let names: Vec<String> =
        fetch_report(client, id)?.last_of.iter().map(|name| format!("`{name}`")).collect();
    if names.is_empty() || flags.force {
        return Ok(());
    }
    let text = format!("This takes the last healthy instance of {} out of DNS.", names.join(", "));
    if io::stdin().is_terminal() && output.confirm(&format!("{text} Go on? [y/N]"))? {
        return Ok(());
    }
    Err(CliError::WithHint {
        message: format!("{text} Nothing was changed."),
        hint: "start another instance first, or add `-force`".to_owned(),
    })
}

/// Waits until the catalog has the maintenance, since DNS names the instances until then, and then for the caches.
pub(super) fn wait_until_drained(
    client: &AgentClient,
    id: &str,
    flags: &DrainFlags,
    output: &mut Output,
) -> Result<(), CliError> {
    for _ in 0..POLLS_MAX {
        let report = fetch_report(client, id)?;
        if report.is_out {
            let ttl = Duration::from_secs(report.ttl.into());
            let [total, ttl] = [ttl + flags.grace.unwrap_or(GRACE_DEFAULT), ttl].map(GoDuration);
            output.print_line(&format!("Waiting {total}: the longest TTL is {ttl}"))?;
            sleep(total.0);
            // Somebody may have ended the maintenance meanwhile.
            if fetch_report(client, id)?.is_out {
                return output.print_line("Drained: the process may be stopped now");
            }
            break;
        }
        sleep(POLL_INTERVAL);
    }
    Err(CliError::WithHint {
        message: "Not drained: the catalog does not show the maintenance".to_owned(),
        hint: "leave the process running; the agent's log says what became of it".to_owned(),
    })
}

fn fetch_report(client: &AgentClient, id: &str) -> Result<DrainReport, CliError> {
    client.fetch_json(
        &ApiRequest::get("Error draining", "/v1/dns/drain")
            .with_param("service", Some(id.to_owned())),
    )
}

const GRACE_DEFAULT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

const POLLS_MAX: usize = 150;
