//! `/v1/agent/monitor` → the agent's log, as it grows.

use clap::Args;

use crate::cli::arguments::warn_ignored_args;
use crate::cli::client::{AgentClient, ApiRequest, ClientFlags};
use crate::cli::error::CliError;
use crate::cli::output::Output;

/// `lictor monitor`
#[derive(Args)]
pub(super) struct Flags {
    /// Shows lines of this level and above: trace, debug, info, warn or err
    #[arg(long, value_name = "LEVEL", default_value = "INFO")]
    log_level: String,
    /// Shows each line as a JSON object
    #[arg(long)]
    log_json: bool,
    /// Nothing more is taken.
    #[arg(hide = true)]
    operands: Vec<String>,
    /// Whom to ask.
    #[command(flatten)]
    client: ClientFlags,
}

/// Does it, until the agent ends or somebody interrupts.
pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    warn_ignored_args(&flags.operands, output);
    let client = AgentClient::open_without_timeout(&flags.client, output)?;
    let mut request = ApiRequest::get("Error starting monitor", "/v1/agent/monitor")
        .with_param("loglevel", Some(flags.log_level.clone()));
    if flags.log_json {
        request = request.with_param("logjson", None);
    }
    client.stream_blocking(&request, |bytes| output.print_chunk(bytes))?;
    output.print_diagnostic("the agent ended the log: it stopped, or was restarted");
    Ok(())
}
