//! Implements `lictor kv export`.

use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;

use crate::api::kv::KvPair;
use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::cluster::snapshot::read_snapshot;
use crate::coordination::kv::export_file::ExportedEntry;
use crate::coordination::kv::{fetch_list, key_url_path, parse_key_or_prefix};
use crate::error::CliError;
use crate::output::Output;

/// Flags of `lictor kv export`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Reads the keys from a snapshot file, without an agent
    #[arg(long, value_name = "FILE")]
    snapshot: Option<PathBuf>,
    /// Exports the keys that the token may read, even if it may not read the whole prefix
    #[arg(long)]
    partial: bool,
    /// Prefix to export; all keys by default
    #[arg(value_name = "PREFIX")]
    operands: Vec<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

/// Prints all entries under a prefix as JSON.
pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let prefix = parse_key_or_prefix(&flags.operands)?;
    if let Some(path) = &flags.snapshot {
        let catalog = read_snapshot(path, output)?.catalog;
        let exported = catalog.kv_pairs_with_prefix(prefix.as_bytes()).map(|entry| ExportedEntry {
            key: String::from_utf8_lossy(entry.key.as_bytes()).into_owned(),
            flags: entry.flags,
            value: STANDARD.encode(&entry.value),
        });
        return output.print_json_indented(&exported.collect::<Vec<_>>(), "\t");
    }
    let client = AgentClient::new(&flags.client, output)?;
    let context = "Error querying agent";
    let request = ApiRequest::get(context, key_url_path(prefix)?).with_param("recurse", None);
    let entries: Vec<KvPair> = fetch_list(&client, &request)?;
    if client.may_lack_keys() && !flags.partial {
        return Err(CliError::with_hint(
            format!("Error! The token may not read all keys with the prefix {prefix:?}"),
            "use a token or a prefix that fits, or add `-partial` to export the readable keys",
        ));
    }
    let exported = entries.into_iter().map(|entry| ExportedEntry {
        key: entry.key,
        flags: entry.flags,
        value: entry.value.unwrap_or_default(),
    });
    let exported: Vec<ExportedEntry> = exported.collect();
    output.print_json_indented(&exported, "\t")
}
