//! Implements `lictor operator start-over`, which makes an empty server stop waiting for the
//! servers of its previous cluster, so that a new cluster can replace that one. On a superseded
//! server, it abandons the recovered cluster instead.

use crate::client::ApiRequest;
use crate::cluster::leave::Flags;
use crate::error::CliError;
use crate::output::Output;

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let client = flags.open_client(output)?;
    client.fetch(&ApiRequest::put("Error starting over", "/v1/agent/start-over", vec![]))?;
    output
        .print_text("The other cluster is abandoned. Wipe its servers before you start them again.")
}
