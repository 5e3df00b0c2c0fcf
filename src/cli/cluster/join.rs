//! Implements `lictor join`, which makes the agent join the cluster of the given members.

use clap::Args;

use crate::client::{AgentClient, ApiRequest, ClientFlags, endpoint};
use crate::error::{self, CliError};
use crate::output::Output;

/// Flags of `lictor join`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Addresses of members; one reachable member is enough
    #[arg(value_name = "ADDRESS")]
    addresses: Vec<String>,
    /// Joins the servers of other datacenters
    #[arg(long)]
    wan: bool,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    if flags.addresses.is_empty() {
        return Err(CliError::message("At least one address to join must be specified."));
    }
    let client = AgentClient::new(&flags.client, output)?;
    let mut joined = 0;
    for address in &flags.addresses {
        let context = format!("Error joining address '{address}'");
        let path = format!("/v1/agent/join/{}", endpoint::percent_encode(address));
        let mut request = ApiRequest::put(&context, path, vec![]);
        if flags.wan {
            request = request.with_param("wan", Some("1".to_owned()));
        }
        match client.fetch(&request) {
            Ok(_) => joined += 1,
            // Try the remaining addresses; the command fails only if all of them do.
            Err(error) => {
                error::print_error(&error, output);
            }
        }
    }
    if joined == 0 {
        return Err(CliError::message("Failed to join any nodes."));
    }
    output.print_text(&format!("Successfully joined cluster by contacting {joined} nodes."))
}
