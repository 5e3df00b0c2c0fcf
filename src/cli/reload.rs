//! Has the agent reload its configuration, as SIGHUP does, or shows what that would change.

use clap::Args;
use lictor_config::ConfigOutline;

use crate::cli::arguments::pass_over;
use crate::cli::client::{AgentClient, ClientFlags, Request};
use crate::cli::fault::Fault;
use crate::cli::output::Output;

/// `lictor reload`
#[derive(Args)]
pub(super) struct Flags {
    /// Shows what would change, and what needs a restart; changes nothing
    #[arg(long)]
    dry_run: bool,
    /// Nothing more is taken.
    #[arg(hide = true)]
    others: Vec<String>,
    /// Whom to ask.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), Fault> {
    pass_over(&flags.others, output);
    let client = AgentClient::open(&flags.client, output)?;
    if flags.dry_run {
        let next = client.ask_json(&outline_request().with("next", None))?;
        return show_changes(&client.ask_json(&outline_request())?, &next, output);
    }
    client.ask(&Request::put("Error reloading", "/v1/agent/reload", vec![]))?;
    output.text("Configuration reload triggered")
}

/// Asks for the outline of what an agent runs with.
pub(super) fn outline_request() -> Request<'static> {
    Request::get("Error reading the configuration", "/v1/agent/outline")
}

pub(super) fn show_changes(
    running: &ConfigOutline,
    next: &ConfigOutline,
    output: &mut Output,
) -> Result<(), Fault> {
    let changes = running.diff(next);
    for change in &changes {
        output.line(&change.to_string())?;
    }
    match (changes.len(), changes.iter().filter(|change| change.needs_restart).count()) {
        (0, _) => output.text("Nothing would change."),
        (_, 0) => output.text("A reload would apply all of this."),
        (all, later) => output.text(&format!(
            "A reload would apply {} of {all}; the rest needs a restart.",
            all - later
        )),
    }
}
