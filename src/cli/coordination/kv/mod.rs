//! Implements `lictor kv`, which reads and writes the key/value store, and undoes its changes.

use clap::Subcommand;
use lictor_base::util::list::abbreviate_list;
use serde::de::DeserializeOwned;

use crate::arguments::too_many_args_error;
use crate::client::{AgentClient, ApiRequest, decode_json, endpoint};
use crate::error::CliError;
use crate::output::Output;

mod get;

mod put;

mod delete;

mod export;

mod import;

mod export_file;

mod history;

mod undo;

mod sync;

mod directory;

mod writer;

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
    /// Makes the keys under a prefix match the files of a directory
    #[command(
        after_help = "lictor kv sync -dry-run settings app/\nlictor kv sync -delete settings app/"
    )]
    Sync(sync::Flags),
    /// Lists the versions of a key, or forgets its old values
    #[command(after_help = "lictor kv history app/timeout\nlictor kv history -forget app/password")]
    History(history::Flags),
    /// Restores a key's previous value, or the keys of an earlier time
    #[command(
        after_help = "lictor kv undo app/timeout\nlictor kv undo -recurse -since 2027-01-05T14:00:00Z app/"
    )]
    Undo(undo::Flags),
}

pub(crate) fn run(command: &KvCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        KvCommand::Get(flags) => get::run(flags, output),
        KvCommand::Put(flags) => put::run(flags, output),
        KvCommand::Delete(flags) => delete::run(flags, output),
        KvCommand::Export(flags) => export::run(flags, output),
        KvCommand::Import(flags) => import::run(flags, output),
        KvCommand::Sync(flags) => sync::run(flags, output),
        KvCommand::History(flags) => history::run(flags, output),
        KvCommand::Undo(flags) => undo::run(flags, output),
    }
}

pub(crate) fn key_url_path(key: &(impl AsRef<[u8]> + ?Sized)) -> Result<String, CliError> {
    Ok(format!("/v1/kv/{}", encode_key_for_path(key.as_ref())?))
}

/// For a key with a `.` or `..` segment, such as `a/../b`, the slashes are encoded as `%2F`, because
/// URL normalization would otherwise change the key.
fn encode_key_for_path(key: &[u8]) -> Result<String, CliError> {
    let is_dots = |segment: &[u8]| matches!(segment, b"." | b"..");
    if is_dots(key) {
        let key = key.escape_ascii();
        return Err(CliError::Message(format!("Error! The key {key} cannot be sent over HTTP")));
    }
    let segments = key.split(|byte| *byte == b'/');
    let slash = if segments.clone().any(is_dots) { "%2F" } else { "/" };
    Ok(segments.map(endpoint::percent_encode).collect::<Vec<_>>().join(slash))
}

/// Fetches a list of keys or entries, for which the status 404 means that it is empty.
fn fetch_list<T: DeserializeOwned>(
    client: &AgentClient,
    request: &ApiRequest<'_>,
) -> Result<Vec<T>, CliError> {
    client
        .fetch_if_exists(request)?
        .map_or(Ok(Vec::new()), |body| decode_json(request.context, &body))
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

fn list_keys(keys: impl IntoIterator<Item: AsRef<str>>) -> String {
    abbreviate_list(keys.into_iter().map(|key| format!("{:?}", key.as_ref())), LISTED_KEYS_MAX)
}

fn format_key_count(count: usize) -> String {
    if count == 1 { "1 key".to_owned() } else { format!("{count} keys") }
}

/// The number of keys that a message names.
const LISTED_KEYS_MAX: usize = 5;
