//! Implements `lictor monitor`, which streams the agent's log from `/v1/agent/monitor`.

use clap::Args;

use crate::arguments::warn_ignored_args;
use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::error::CliError;
use crate::output::Output;

/// Flags of `lictor monitor`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Shows lines of this level and above: trace, debug, info, warn or err
    #[arg(long, value_name = "LEVEL", default_value = "INFO")]
    log_level: String,
    /// Shows each line as a JSON object
    #[arg(long)]
    log_json: bool,
    /// Positional arguments, which are ignored with a warning.
    #[arg(hide = true)]
    operands: Vec<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

/// Streams the log until the agent stops or the user interrupts the command.
pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    warn_ignored_args(&flags.operands, output);
    let client = AgentClient::new_without_timeout(&flags.client, output)?;
    let mut request = ApiRequest::get("Error starting monitor", "/v1/agent/monitor")
        .with_param("loglevel", Some(flags.log_level.clone()));
    if flags.log_json {
        request = request.with_param("logjson", None);
    }
    client.stream_blocking(&request, |bytes| output.print_chunk(bytes))?;
    output.print_diagnostic(
        "the agent closed the log stream: it stopped, or the token lost `agent:read`",
    );
    Ok(())
}
