//! Implements `lictor reload`, which makes the agent reload its configuration as on SIGHUP, or
//! shows what that would change.

use std::time::Duration;

use clap::Args;
use lictor_config::{ConfigChange, ConfigOutline, ReloadCount, ReloadOutcome};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::time::Instant;

use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::discovery::plan;
use crate::error::CliError;
use crate::output::Output;

/// Flags of `lictor reload`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Shows what would change, and what needs a restart; changes nothing
    #[arg(long)]
    dry_run: bool,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let client = AgentClient::new(&flags.client, output)?;
    if flags.dry_run {
        let next: ConfigOutline =
            client.fetch_json(&config_summary_request().with_param("next", None))?;
        print_warnings(&next.warnings, output);
        let running: ConfigOutline = client.fetch_json(&config_summary_request())?;
        print_changes(&running.diff(&next), UNCHANGED_TEXT, "A reload would apply", output)?;
        return plan::print_preview(&client, next.definitions, output);
    }
    let request = ApiRequest::put("Error reloading", "/v1/agent/reload", vec![]);
    let request = request.with_param("changes", None).with_param("warnings", None);
    let body = match (client.fetch(&request), unit_main_process()) {
        (Err(CliError::HttpStatus { code: 403, .. }), Some(agent)) => {
            return reload_by_signal(&client, agent, output);
        }
        (body, _) => body?,
    };
    output.print_text("Configuration reload triggered")?;
    // Consul returns an empty body.
    let Ok(ReloadOutcome { changes, warnings }) = serde_json::from_slice(&body) else {
        return Ok(());
    };
    print_warnings(&warnings, output);
    if !changes.iter().any(ConfigChange::is_rejection) {
        return print_changes(&changes, "No changes found.", "Applied", output);
    }
    for change in &changes {
        output.print_line(&change.to_string())?;
    }
    let applied_count = changes.iter().filter(|it| !it.is_rejection() && !it.needs_restart).count();
    output.print_text(&format!("Applied {applied_count} of {}.", changes.len()))?;
    Err(CliError::with_hint(
        "The agent has rejected a zone, which keeps its previous contents, if any",
        "`lictor reload -dry-run` shows all errors",
    ))
}

/// Sends SIGHUP, and waits for the result of a reload that begins after the call.
fn reload_by_signal(client: &AgentClient, agent: Pid, output: &mut Output) -> Result<(), CliError> {
    let request = ApiRequest::get("Error waiting for the reload", "/v1/agent/reload-count");
    let before = client.fetch_json::<ReloadCount>(&request);
    let context = "send SIGHUP to the agent";
    kill(agent, Signal::SIGHUP)
        .map_err(|error| CliError::System { context, source: error.into() })?;
    // The running agent may be of the previous release, or block the endpoint.
    let Ok(before) = before else {
        return output.print_text("ACLs deny the reload, so the agent got SIGHUP; see its log");
    };
    let deadline = Instant::now() + SIGNAL_RELOAD_TIMEOUT;
    while Instant::now() < deadline {
        let count: ReloadCount = client.fetch_json(&request)?;
        if count.finished <= before.started {
            std::thread::sleep(POLL_INTERVAL);
        } else if count.rejected {
            return Err(CliError::with_hint(
                "The agent has rejected the configuration, or a zone in it",
                "its log and `lictor status` name the cause",
            ));
        } else {
            return output.print_text("The agent got SIGHUP, and has reloaded its configuration");
        }
    }
    Err(CliError::message("The agent got SIGHUP, but has not finished the reload; see its log"))
}

fn print_warnings(warnings: &[String], output: &mut Output) {
    for warning in warnings {
        output.print_diagnostic(&format!("warning: {warning}"));
    }
}

/// Returns the agent's process if systemd runs this command as the unit's `ExecReload=`.
fn unit_main_process() -> Option<Pid> {
    let pid = std::env::var("MAINPID").ok()?.parse().ok()?;
    (1 < pid).then(|| Pid::from_raw(pid))
}

/// Builds the request for a summary of the agent's running configuration, without secrets
/// (`ConfigOutline`).
pub(crate) fn config_summary_request() -> ApiRequest<'static> {
    ApiRequest::get("Error reading the configuration", "/v1/agent/outline")
}

/// Prints how the `running` configuration differs from files that the agent has not read.
pub(crate) fn print_config_changes(
    running: &ConfigOutline,
    next: &ConfigOutline,
    output: &mut Output,
) -> Result<(), CliError> {
    let changes = running.diff(next);
    // Only the agent can check settings against its flags, its identity and its certificates.
    let prefix = if changes.iter().any(|it| it.setting_key().is_some()) {
        "If the agent accepts these settings, a reload would apply"
    } else {
        "A reload would apply"
    };
    print_changes(&changes, UNCHANGED_TEXT, prefix, output)
}

/// Prints each change, then a summary that starts with `summary_prefix`.
fn print_changes(
    changes: &[ConfigChange],
    empty_text: &str,
    summary_prefix: &str,
    output: &mut Output,
) -> Result<(), CliError> {
    for change in changes {
        output.print_line(&change.to_string())?;
    }
    match (changes.len(), changes.iter().filter(|change| change.needs_restart).count()) {
        (0, _) => output.print_text(empty_text),
        (_, 0) => output.print_text(&format!("{summary_prefix} all of this.")),
        (total, restart_count) => output.print_text(&format!(
            "{summary_prefix} {} of {total}; the rest needs a restart.",
            total - restart_count
        )),
    }
}

const UNCHANGED_TEXT: &str = "Nothing would change.";

/// Signing large zones takes long. The packaged unit gives a reload five minutes.
const SIGNAL_RELOAD_TIMEOUT: Duration = Duration::from_mins(4);

const POLL_INTERVAL: Duration = Duration::from_millis(20);
