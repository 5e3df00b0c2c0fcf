//! Implements `lictor leave` and `lictor force-leave`.

use clap::Args;

use crate::client::{AgentClient, ApiRequest, ClientFlags, endpoint};
use crate::error::CliError;
use crate::output::Output;

/// Flags of `lictor leave` and `lictor operator start-over`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

impl Flags {
    pub(crate) fn open_client(&self, output: &mut Output) -> Result<AgentClient, CliError> {
        AgentClient::new(&self.client, output)
    }
}

/// Flags of `lictor force-leave`.
#[derive(Args)]
pub(crate) struct ForceLeaveFlags {
    /// The member's name
    #[arg(value_name = "NODE")]
    names: Vec<String>,
    /// Also removes the node from the member list
    #[arg(long)]
    prune: bool,
    /// Changes only the WAN pool, whose members are named `NODE.DATACENTER`
    #[arg(long)]
    wan: bool,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    flags.open_client(output)?.fetch(&ApiRequest::put(
        "Error leaving",
        "/v1/agent/leave",
        vec![],
    ))?;
    output.print_text("Graceful leave complete")
}

/// Marks another member as having left the cluster.
pub(crate) fn force_leave(flags: &ForceLeaveFlags, output: &mut Output) -> Result<(), CliError> {
    let [name] = flags.names.as_slice() else {
        return Err(CliError::message("A single node name must be specified to force leave."));
    };
    let client = AgentClient::new(&flags.client, output)?;
    let path = format!("/v1/agent/force-leave/{}", endpoint::percent_encode(name));
    let mut request = ApiRequest::put("Error force leaving", path, vec![]);
    if flags.prune {
        request = request.with_param("prune", Some("1".to_owned()));
    }
    if flags.wan {
        request = request.with_param("wan", Some("1".to_owned()));
    }
    client.fetch(&request).map(|_| ())
}
