//! Randomness → a key for `encrypt` and for the keyring.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;

use crate::cli::arguments::warn_ignored_args;
use crate::cli::error::CliError;
use crate::cli::output::Output;

/// `lictor keygen`
#[derive(Args)]
pub(super) struct Flags {
    /// Nothing is taken.
    #[arg(hide = true)]
    operands: Vec<String>,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    warn_ignored_args(&flags.operands, output);
    output.print_text(&generate_key())
}

pub(super) fn generate_key() -> String {
    // The thread's generator is a cryptographic one, seeded by the system.
    let key: [u8; KEY_BYTES] = rand::random();
    STANDARD.encode(key)
}

/// AES-256's.
const KEY_BYTES: usize = 32;
