//! The key/value store: reading, writing, and moving trees as JSON.

use clap::Subcommand;

use crate::cli::arguments::too_many;
use crate::cli::client::endpoint;
use crate::cli::fault::Fault;
use crate::cli::output::Output;

mod get;

mod put;

mod delete;

mod transfer;

/// What to do.
#[derive(Subcommand)]
pub(super) enum Verb {
    /// Reads a value, or lists keys
    #[command(after_help = "lictor kv get app/name\nlictor kv get -recurse app/")]
    Get(get::Flags),
    /// Writes a value
    #[command(after_help = "lictor kv put app/name web\nlictor kv put app/config @config.json")]
    Put(put::Flags),
    /// Deletes a key, or all below a prefix
    #[command(after_help = "lictor kv delete app/name\nlictor kv delete -recurse app/")]
    Delete(delete::Flags),
    /// Writes a tree as JSON
    #[command(after_help = "lictor kv export app/ > app.json\nlictor kv export")]
    Export(transfer::ExportFlags),
    /// Reads a tree from JSON
    #[command(after_help = "lictor kv import @app.json\nlictor kv import -prefix copy/ -")]
    Import(transfer::ImportFlags),
}

pub(super) fn run(verb: &Verb, output: &mut Output) -> Result<(), Fault> {
    match verb {
        Verb::Get(flags) => get::run(flags, output),
        Verb::Put(flags) => put::run(flags, output),
        Verb::Delete(flags) => delete::run(flags, output),
        Verb::Export(flags) => transfer::export(flags, output),
        Verb::Import(flags) => transfer::import(flags, output),
    }
}

/// The path of a key. Slashes stay, except where a step is `.` or `..`, which URLs would swallow.
pub(super) fn path_of(key: &str) -> Result<String, Fault> {
    let is_dots = |step: &str| matches!(step, "." | "..");
    if is_dots(key) {
        return Err(Fault::Refused(format!("Error! The key {key} cannot be told over HTTP")));
    }
    let slash = if key.split('/').any(is_dots) { "%2F" } else { "/" };
    let steps: Vec<String> = key.split('/').map(endpoint::encode).collect();
    Ok(format!("/v1/kv/{}", steps.join(slash)))
}

/// The one key or prefix among the arguments, without the slash that Consul's clients drop.
fn key_or_prefix(others: &[String]) -> Result<&str, Fault> {
    match others {
        [] => Ok(""),
        [key] => Ok(key.strip_prefix('/').unwrap_or(key)),
        more => Err(too_many("1", more.len())),
    }
}

fn missing_key() -> Fault {
    Fault::Refused("Error! Missing KEY argument".to_owned())
}
