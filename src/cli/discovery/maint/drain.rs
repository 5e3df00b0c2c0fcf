//! Implements `lictor maint -enable -drain`, which waits until the affected instances have expired
//! from DNS caches.
//!
//! Simultaneous drains need no lock. Each one stores its maintenance and only then reads the health
//! of the other instances at the leader, so at least one of two drains sees the other's maintenance.

use std::io::{self, IsTerminal as _};
use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use lictor_base::model::report::drain::DrainReport;
use lictor_base::model::time::{GoDuration, parse_duration};

use crate::client::{AgentClient, ApiRequest};
use crate::discovery::consumers;
use crate::discovery::maint::{Flags, set_maintenance};
use crate::error::CliError;
use crate::output::Output;

#[derive(Args)]
pub(super) struct DrainFlags {
    /// With `-enable`: waits until the instances have expired from DNS caches
    #[arg(long)]
    pub(super) drain: bool,
    /// How long `-drain` waits beyond the TTL, for requests in flight; 5s by default
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    grace: Option<Duration>,
    /// Drains the last healthy instance of a service without confirmation
    #[arg(long)]
    force: bool,
}

impl DrainFlags {
    /// Returns whether `-grace` or `-force` was given without `-drain`. Both only affect draining,
    /// so the user probably forgot `-drain`.
    pub(super) fn has_options_without_drain_flag(&self) -> bool {
        !self.drain && (self.grace.is_some() || self.force)
    }
}

/// Starts the maintenance, and waits until the process may be stopped.
pub(super) fn run(
    client: &AgentClient,
    flags: &Flags,
    output: &mut Output,
) -> Result<(), CliError> {
    let before = fetch_drain_report(client, flags)?;
    confirm_draining_last_instance(client, flags, &before, output)?;
    set_maintenance(client, flags, true, output)?;
    let after = poll_report(client, flags, |it| it.is_out)?;
    end_if_none_remains(client, flags, &before, &after, output)?;
    let total = wait_for_caches(flags, &after, output)?;
    // The instance of a drain that has given way to this one returns only after its checks have run.
    let last = poll_report(client, flags, |it| {
        !it.is_out || emptied_services(flags, &before, it).is_empty()
    })?;
    end_if_none_remains(client, flags, &before, &last, output)?;
    output.print_line(&format!(
        "Drained: the process may be stopped now, unless a client caches addresses for over {total}"
    ))
}

/// Returns the names of the services that have lost their last healthy instance without the user's
/// consent.
fn emptied_services(flags: &Flags, before: &DrainReport, now: &DrainReport) -> String {
    let emptied = before.serving.intersection(&now.unavailable);
    format_names(emptied.filter(|name| !flags.drain.force && !before.last_of.contains(*name)))
}

/// Ends the maintenance and fails if the other instances of a service have left DNS.
fn end_if_none_remains(
    client: &AgentClient,
    flags: &Flags,
    before: &DrainReport,
    now: &DrainReport,
    output: &mut Output,
) -> Result<(), CliError> {
    let emptied = emptied_services(flags, before, now);
    if emptied.is_empty() {
        return Ok(());
    }
    set_maintenance(client, flags, false, output)?;
    Err(CliError::with_hint(
        format!(
            "Not drained: the other instances of {emptied} have left DNS in the meantime, so this \
             maintenance was ended"
        ),
        "leave the process running, and try again when another instance is healthy",
    ))
}

/// Prompts the user for confirmation if the maintenance would remove the last healthy instance of a
/// service from DNS. Without a terminal, that case is an error. `-force` skips the confirmation.
fn confirm_draining_last_instance(
    client: &AgentClient,
    flags: &Flags,
    report: &DrainReport,
    output: &mut Output,
) -> Result<(), CliError> {
    // The output of an agent's drain changes only where it asks for confirmation.
    let shown = report.services.iter().filter(|name| {
        flags.is_stored_in_cluster() || (report.last_of.contains(*name) && !flags.drain.force)
    });
    consumers::print_summary(client, shown.map(String::as_str), output)?;
    let names = format_names(report.last_of.iter());
    if names.is_empty() || flags.drain.force {
        return Ok(());
    }
    let text = format!("This takes the last healthy instance of {names} out of DNS.");
    if io::stdin().is_terminal()
        && output.prompt_for_confirmation(&format!("{text} Continue? [y/N]"))?
    {
        return Ok(());
    }
    Err(CliError::with_hint(
        format!("{text} Nothing was changed."),
        "start another instance first, or add `-force`",
    ))
}

fn format_names<'a>(services: impl Iterator<Item = &'a String>) -> String {
    services.map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

/// Returns the first report that satisfies `is_final`, or the last one if the time runs out.
///
/// # Errors
/// Returns an error if the catalog does not show the maintenance in that report, either because it
/// has not arrived or because another client has ended it.
fn poll_report(
    client: &AgentClient,
    flags: &Flags,
    is_final: impl Fn(&DrainReport) -> bool,
) -> Result<DrainReport, CliError> {
    let mut report = fetch_drain_report(client, flags)?;
    for _ in 0..POLLS_MAX {
        if is_final(&report) {
            break;
        }
        sleep(POLL_INTERVAL);
        report = fetch_drain_report(client, flags)?;
    }
    if !report.is_out {
        return Err(CliError::with_hint(
            "Not drained: the catalog does not show the maintenance",
            "leave the process running, and check the agent's log",
        ));
    }
    Ok(report)
}

/// Waits for the longest DNS TTL plus `-grace`, so that resolvers have dropped the instances too.
/// Returns that time.
fn wait_for_caches(
    flags: &Flags,
    report: &DrainReport,
    output: &mut Output,
) -> Result<GoDuration, CliError> {
    let ttl = Duration::from_secs(report.ttl.into());
    let [total, ttl] = [ttl + flags.drain.grace.unwrap_or(GRACE_DEFAULT), ttl].map(GoDuration);
    output.print_line(&format!("Waiting {total}: the longest TTL is {ttl}"))?;
    sleep(total.0);
    Ok(total)
}

fn fetch_drain_report(client: &AgentClient, flags: &Flags) -> Result<DrainReport, CliError> {
    client.fetch_json(&flags.with_target(ApiRequest::get("Error draining", REPORT_PATH)))
}

pub(super) const REPORT_PATH: &str = "/v1/dns/drain";

const GRACE_DEFAULT: Duration = Duration::from_secs(5);

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

const POLLS_MAX: usize = 150;
