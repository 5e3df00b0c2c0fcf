//! Makes a server give up the earlier cluster that it waits for.

use clap::Args;

use crate::cli::arguments::none_of;
use crate::cli::client::{AgentClient, ClientFlags, Request};
use crate::cli::fault::Fault;
use crate::cli::output::Output;

/// `lictor operator start-over`
#[derive(Args)]
pub(in crate::cli) struct Flags {
    /// The command takes no arguments.
    #[arg(hide = true)]
    others: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), Fault> {
    none_of(&flags.others)?;
    let client = AgentClient::open(&flags.client, output)?;
    client.ask(&Request::put("Error starting over", "/v1/agent/start-over", vec![]))?;
    output.text("The earlier cluster is given up. Wipe its servers before you start them again.")
}
