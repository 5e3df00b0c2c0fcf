//! Makes a server give up the earlier cluster that it waits for.

use crate::cli::client::Request;
use crate::cli::fault::Fault;
use crate::cli::leave::Flags;
use crate::cli::output::Output;

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), Fault> {
    let client = flags.open(output)?;
    client.ask(&Request::put("Error starting over", "/v1/agent/start-over", vec![]))?;
    output.text("The earlier cluster is given up. Wipe its servers before you start them again.")
}
