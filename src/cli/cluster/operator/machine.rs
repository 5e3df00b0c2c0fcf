//! Implements `lictor operator machine`, which lists and removes enrolled machines.

use clap::{Args, Subcommand};

use crate::api::enrolment::{MachineEntry, role_label, services_label};
use crate::client::{AgentClient, ApiRequest, ClientFlags, endpoint};
use crate::error::{CliError, print_error};
use crate::listing::ListingFlags;
use crate::output::Output;
use crate::output::table::{render_with_header, row};

/// Subcommands of `lictor operator machine`.
#[derive(Subcommand)]
pub(crate) enum MachineCommand {
    /// Lists the enrolled machines
    #[command(
        after_help = "lictor operator machine list\nlictor operator machine list -format json"
    )]
    List(ListingFlags),
    /// Removes machines, and revokes their keys and agent tokens
    #[command(
        after_help = "lictor operator machine remove web-3\nlictor operator machine remove -token-file management.token web-3 web-4"
    )]
    Remove(RemoveFlags),
}

/// Flags of `lictor operator machine remove`.
#[derive(Args)]
pub(crate) struct RemoveFlags {
    /// The machines' node names
    #[arg(value_name = "NODE")]
    names: Vec<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(command: &MachineCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        MachineCommand::List(flags) => list(flags, output),
        MachineCommand::Remove(flags) => remove(flags, output),
    }
}

fn list(flags: &ListingFlags, output: &mut Output) -> Result<(), CliError> {
    let request = ApiRequest::get("Error listing machines", "/v1/operator/machines");
    let machines: Vec<MachineEntry> =
        flags.open_client_rejecting_args(output)?.fetch_json(&request)?;
    flags.print(&machines, output, |machines| {
        let rows = machines.iter().map(|machine| {
            let role = role_label(machine.server);
            let services = services_label(&machine.services);
            let token = if machine.join_token_id.is_empty() { "-" } else { &machine.join_token_id };
            row(&[&machine.node, role, &machine.enrol_time, token, &services])
        });
        render_with_header(&["Node", "Role", "Enrolled", "JoinToken", "Services"], rows)
    })
}

fn remove(flags: &RemoveFlags, output: &mut Output) -> Result<(), CliError> {
    if flags.names.is_empty() {
        return Err(CliError::message("A node name must be specified"));
    }
    let client = AgentClient::new(&flags.client, output)?;
    let mut failures = 0;
    for name in &flags.names {
        let path = format!("/v1/operator/machine/{}", endpoint::percent_encode(name));
        match client.fetch(&ApiRequest::delete("Error removing the machine", path)) {
            Ok(_) => output.print_line(&format!("Removed machine {name:?}"))?,
            Err(error) => {
                print_error(&error, output);
                failures += 1;
            }
        }
    }
    if failures < flags.names.len() {
        output.print_diagnostic(
        "note: the machine still has the gossip key; if it is no longer trusted, see `lictor help \
         security`",
    );
    }
    if failures == 0 { Ok(()) } else { Err(CliError::Silent(1)) }
}
