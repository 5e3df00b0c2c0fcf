//! Prints what this program is and what it speaks.

use clap::Args;
use serde_json::json;

use crate::cli::error::CliError;
use crate::cli::output::Output;
use crate::cli::table::OutputFormat;

/// `lictor version`
#[derive(Args, Default)]
pub(super) struct Flags {
    /// `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: OutputFormat,
    /// Nothing more is taken.
    #[arg(hide = true)]
    operands: Vec<String>,
}

/// Does it; other arguments are ignored, as scripts written for Consul expect.
pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    print_version(flags, output)
}

/// The words of `version` and of `--version`.
pub(super) fn print_version(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let version = env!("CARGO_PKG_VERSION");
    match flags.format {
        OutputFormat::Pretty => output.print_text(&format!(
            "Lictor v{version}\nProtocol {PROTOCOL} spoken by default, understands {PROTOCOL} to {PROTOCOL_MAX}"
        )),
        // Consul's keys, which its tools read.
        OutputFormat::Json => output.print_json(&json!({
            "Version": version,
            "Revision": "",
            "Prerelease": "",
            "RPC": { "Default": PROTOCOL, "Min": PROTOCOL, "Max": PROTOCOL_MAX },
        })),
    }
}

/// The protocol that Consul's members speak by default.
const PROTOCOL: u8 = 2;

/// The newest one that they understand.
const PROTOCOL_MAX: u8 = 3;
