//! Implements `lictor keygen`, which generates a random key for `encrypt` and the keyring.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;

use crate::arguments::warn_ignored_args;
use crate::error::CliError;
use crate::output::Output;

/// Flags of `lictor keygen`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Positional arguments, which are ignored with a warning.
    #[arg(hide = true)]
    operands: Vec<String>,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    warn_ignored_args(&flags.operands, output);
    output.print_text(&generate_key())
}

pub(crate) fn generate_key() -> String {
    // `rand`'s thread-local generator is cryptographically secure and seeded by the OS.
    let key: [u8; KEY_BYTES] = rand::random();
    STANDARD.encode(key)
}

/// Key length for AES-256.
const KEY_BYTES: usize = 32;
