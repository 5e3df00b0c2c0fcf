//! Implements `lictor kv export` and `lictor kv import`.
//!
//! The format is Consul's: a tab-indented JSON array of objects with `key`, `flags` and a base64
//! `value`.

use std::ffi::OsStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde::{Deserialize, Serialize};

use crate::api::kv::KvPair;
use crate::api::null_is_default;
use crate::arguments::too_many_args_error;
use crate::client::{AgentClient, ApiRequest, ClientFlags, decode_json};
use crate::coordination::kv::{key_url_path, parse_key_or_prefix};
use crate::error::CliError;
use crate::file;
use crate::output::Output;

/// Flags of `lictor kv export`.
#[derive(Args)]
pub(crate) struct ExportFlags {
    /// Prefix to export; all keys by default
    #[arg(value_name = "PREFIX")]
    operands: Vec<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

/// Flags of `lictor kv import`.
#[derive(Args)]
pub(crate) struct ImportFlags {
    /// Prefix to prepend to every key
    #[arg(long, default_value = "")]
    prefix: String,
    /// JSON, `@file`, or `-` for stdin
    #[arg(value_name = "DATA")]
    operands: Vec<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

/// An entry of an export file. Also accepts the format of `GET /v1/kv/PREFIX?recurse`, in which an
/// empty value is `null`.
#[derive(Deserialize, Serialize)]
struct ExportedEntry {
    #[serde(alias = "Key")]
    key: String,
    /// An opaque number that clients store with the entry.
    #[serde(default, alias = "Flags", deserialize_with = "null_is_default")]
    flags: u64,
    /// The value, encoded in base64.
    #[serde(default, alias = "Value", deserialize_with = "null_is_default")]
    value: String,
}

/// Prints all entries under a prefix as JSON.
pub(super) fn export(flags: &ExportFlags, output: &mut Output) -> Result<(), CliError> {
    let prefix = parse_key_or_prefix(&flags.operands)?;
    let client = AgentClient::new(&flags.client, output)?;
    let context = "Error querying agent";
    let request = ApiRequest::get(context, key_url_path(prefix)?).with_param("recurse", None);
    let entries: Vec<KvPair> = match client.fetch_if_exists(&request)? {
        Some(body) => decode_json(context, &body)?,
        None => Vec::new(),
    };
    let exported = entries.into_iter().map(|entry| ExportedEntry {
        key: entry.key,
        flags: entry.flags,
        value: entry.value.unwrap_or_default(),
    });
    let exported: Vec<ExportedEntry> = exported.collect();
    output.print_json_indented(&exported, "\t")
}

/// Writes every entry of a JSON export to the store. Nothing is written unless all entries can be
/// decoded.
pub(super) fn import(flags: &ImportFlags, output: &mut Output) -> Result<(), CliError> {
    let data = match flags.operands.as_slice() {
        [] => return Err(CliError::message("Error! Missing DATA argument")),
        [data] => match data.strip_prefix('@') {
            Some(file) => file::read_text(OsStr::new(file))?,
            None if data == "-" => file::read_text(OsStr::new(data))?,
            None => data.clone(),
        },
        more => return Err(too_many_args_error("1", more.len())),
    };
    let entries: Vec<ExportedEntry> = serde_json::from_str(&data).map_err(|error| {
        CliError::with_hint(
            format!("Cannot unmarshal data: {error}"),
            "expected the output of `lictor kv export` or `/v1/kv/?recurse`; `@file` reads a file",
        )
    })?;
    let mut decoded = Vec::with_capacity(entries.len());
    for entry in entries {
        let key = format!("{}{}", flags.prefix, entry.key);
        let value = STANDARD.decode(&entry.value).map_err(|error| {
            CliError::Message(format!("Error base 64 decoding value for key {key}: {error}"))
        })?;
        decoded.push((key, entry.flags, value));
    }
    let prefix = &flags.prefix;
    if !prefix.is_empty() && !prefix.ends_with('/') {
        output.print_diagnostic(&format!(
            "warning: unlike Consul, lictor adds no slash after the prefix; did you mean \
             `-prefix {prefix}/`?"
        ));
    }
    let client = AgentClient::new(&flags.client, output)?;
    for (key, entry_flags, value) in decoded {
        let context = format!("Error! Failed writing data for key {key}");
        let mut request = ApiRequest::put(&context, key_url_path(&key)?, value);
        if entry_flags != 0 {
            request = request.with_param("flags", Some(entry_flags.to_string()));
        }
        if !decode_json::<bool>(&context, &client.fetch(&request)?)? {
            return Err(CliError::Message(format!("{context}: it was refused")));
        }
        output.print_line(&format!("Imported: {key}"))?;
    }
    Ok(())
}
