//! Implements `lictor operator machine`, which lists and removes enrolled machines.

use clap::{Args, Subcommand};

use crate::cli::api::enrolment::{MachineEntry, role_label, services_label};
use crate::cli::client::{AgentClient, ApiRequest, ClientFlags, endpoint};
use crate::cli::error::CliError;
use crate::cli::listing::ListingFlags;
use crate::cli::output::Output;
use crate::cli::table::{render_with_header, row};

/// Subcommands of `lictor operator machine`.
#[derive(Subcommand)]
pub(in crate::cli) enum MachineCommand {
    /// Lists the enrolled machines
    #[command(
        after_help = "lictor operator machine list\nlictor operator machine list -format json"
    )]
    List(ListingFlags),
    /// Removes a machine, and revokes its key and its agent token
    #[command(
        after_help = "lictor operator machine remove web-3\nlictor operator machine remove -token-file management.token web-3"
    )]
    Remove(RemoveFlags),
}

/// Flags of `lictor operator machine remove`.
#[derive(Args)]
pub(in crate::cli) struct RemoveFlags {
    /// The machine's node name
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
            let (role, services) = (role_label(machine.server), services_label(&machine.services));
            let token = if machine.join_token_id.is_empty() { "-" } else { &machine.join_token_id };
            row(&[&machine.node, role, &machine.enrol_time, token, &services])
        });
        render_with_header(&["Node", "Role", "Enrolled", "JoinToken", "Services"], rows)
    })
}

fn remove(flags: &RemoveFlags, output: &mut Output) -> Result<(), CliError> {
    let [name] = flags.names.as_slice() else {
        return Err(CliError::Message("A single node name must be specified".to_owned()));
    };
    let client = AgentClient::new(&flags.client, output)?;
    let path = format!("/v1/operator/machine/{}", endpoint::percent_encode(name));
    client.fetch(&ApiRequest::delete("Error removing the machine", path))?;
    output.print_line(&format!("Removed machine {name:?}"))?;
    output.print_diagnostic(
        "note: the machine still has the gossip key; if it is no longer trusted, see `lictor help \
         security`",
    );
    Ok(())
}
