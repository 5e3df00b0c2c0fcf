//! Implements `lictor kv`, which reads, writes, exports and imports entries of the key/value store.

use clap::Subcommand;

use crate::arguments::too_many_args_error;
use crate::client::endpoint;
use crate::error::CliError;
use crate::output::Output;

mod get;

mod put;

mod delete;

mod export;

mod import;

mod export_file;

/// Subcommands of `lictor kv`.
#[derive(Subcommand)]
pub(crate) enum KvCommand {
    /// Reads a value, or lists keys
    #[command(after_help = "lictor kv get app/name\nlictor kv get -recurse app/")]
    Get(get::Flags),
    /// Writes a value
    #[command(after_help = "lictor kv put app/name web\nlictor kv put app/config @config.json")]
    Put(put::Flags),
    /// Deletes a key, or all keys under a prefix
    #[command(after_help = "lictor kv delete app/name\nlictor kv delete -recurse app/")]
    Delete(delete::Flags),
    /// Exports the keys under a prefix as JSON
    #[command(after_help = "lictor kv export app/ > app.json\nlictor kv export")]
    Export(export::Flags),
    /// Imports keys from JSON
    #[command(after_help = "lictor kv import @app.json\nlictor kv import -prefix copy/ -")]
    Import(import::Flags),
}

pub(crate) fn run(command: &KvCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        KvCommand::Get(flags) => get::run(flags, output),
        KvCommand::Put(flags) => put::run(flags, output),
        KvCommand::Delete(flags) => delete::run(flags, output),
        KvCommand::Export(flags) => export::run(flags, output),
        KvCommand::Import(flags) => import::run(flags, output),
    }
}

/// Returns the `/v1/kv/…` path of a key. For a key with a `.` or `..` segment, such as `a/../b`,
/// the slashes are encoded as `%2F`, because URL normalization would otherwise change the key.
pub(crate) fn key_url_path(key: &str) -> Result<String, CliError> {
    let is_dots = |segment: &str| matches!(segment, "." | "..");
    if is_dots(key) {
        return Err(CliError::Message(format!("Error! The key {key} cannot be sent over HTTP")));
    }
    let slash = if key.split('/').any(is_dots) { "%2F" } else { "/" };
    let segments: Vec<String> = key.split('/').map(endpoint::percent_encode).collect();
    Ok(format!("/v1/kv/{}", segments.join(slash)))
}

/// Returns the single key or prefix argument, without a leading slash, which Consul's clients also
/// drop.
fn parse_key_or_prefix(args: &[String]) -> Result<&str, CliError> {
    match args {
        [] => Ok(""),
        [key] => Ok(key.strip_prefix('/').unwrap_or(key)),
        more => Err(too_many_args_error("1", more.len())),
    }
}

fn missing_key_error() -> CliError {
    CliError::message("Error! Missing KEY argument")
}
