//! The agent leaves the cluster, or says of another member that it has.

use clap::Args;

use crate::cli::arguments::none_of;
use crate::cli::client::{AgentClient, ClientFlags, Request, endpoint};
use crate::cli::fault::Fault;
use crate::cli::output::Output;

/// `lictor leave` and `lictor operator start-over`
#[derive(Args)]
pub(super) struct Flags {
    /// Nothing more is taken.
    #[arg(hide = true)]
    others: Vec<String>,
    /// Whom to ask.
    #[command(flatten)]
    client: ClientFlags,
}

impl Flags {
    /// Rejects positional arguments, then creates the client.
    pub(super) fn open(&self, output: &mut Output) -> Result<AgentClient, Fault> {
        none_of(&self.others)?;
        AgentClient::open(&self.client, output)
    }
}

/// `lictor force-leave`
#[derive(Args)]
pub(super) struct ForceFlags {
    /// The member's name
    #[arg(value_name = "NODE")]
    names: Vec<String>,
    /// Also removes it from the list of members
    #[arg(long)]
    prune: bool,
    /// Whom to ask.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), Fault> {
    flags.open(output)?.ask(&Request::put("Error leaving", "/v1/agent/leave", vec![]))?;
    output.text("Graceful leave complete")
}

/// Does it for another.
pub(super) fn force(flags: &ForceFlags, output: &mut Output) -> Result<(), Fault> {
    let [name] = flags.names.as_slice() else {
        let text = "A single node name must be specified to force leave.";
        return Err(Fault::Refused(text.to_owned()));
    };
    let client = AgentClient::open(&flags.client, output)?;
    let path = format!("/v1/agent/force-leave/{}", endpoint::encode(name));
    let mut request = Request::put("Error force leaving", path, vec![]);
    if flags.prune {
        request = request.with("prune", Some("1".to_owned()));
    }
    client.ask(&request).map(|_| ())
}
