//! Implements `lictor version`, which prints the program and protocol versions.

use clap::Args;
use serde_json::json;

use crate::error::CliError;
use crate::output::Output;
use crate::output::table::OutputFormat;

/// Flags of `lictor version`.
#[derive(Args, Default)]
pub(crate) struct Flags {
    /// Output format: `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: OutputFormat,
    /// Positional arguments, which are ignored.
    #[arg(hide = true)]
    operands: Vec<String>,
}

/// Prints the version. Positional arguments are ignored, as scripts written for Consul expect.
pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    print_version(flags, output)
}

/// Prints the output of `lictor version` and `--version`.
pub(crate) fn print_version(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let version = env!("CARGO_PKG_VERSION");
    match flags.format {
        OutputFormat::Pretty => output.print_text(&format!(
            "Lictor v{version}\nProtocol {PROTOCOL} spoken by default, understands {PROTOCOL} to {PROTOCOL_MAX}"
        )),
        // Use Consul's JSON keys, which its tools read.
        OutputFormat::Json => output.print_json(&json!({
            "Version": version,
            "Revision": "",
            "Prerelease": "",
            "RPC": { "Default": PROTOCOL, "Min": PROTOCOL, "Max": PROTOCOL_MAX },
        })),
    }
}

/// The protocol version that Consul agents use by default.
const PROTOCOL: u8 = 2;

/// The newest protocol version that Consul agents support.
const PROTOCOL_MAX: u8 = 3;
