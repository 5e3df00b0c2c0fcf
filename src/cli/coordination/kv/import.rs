//! Implements `lictor kv import`.

use std::collections::BTreeSet;
use std::ffi::OsStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use lictor_base::model::limits::{KV_VALUE_BYTES_MAX, TRANSACTION_OPERATIONS_MAX};
use lictor_base::util::base64::decode_base64;
use serde_json::{Value, json};

use crate::arguments::too_many_args_error;
use crate::client::{AgentClient, ApiRequest, ClientFlags, decode_json};
use crate::coordination::kv::export_file::parse_export_file;
use crate::coordination::kv::key_url_path;
use crate::error::CliError;
use crate::file;
use crate::output::Output;

/// Flags of `lictor kv import`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Folder to put every key in
    #[arg(long)]
    prefix: Option<String>,
    /// Writes only the keys that do not exist
    #[arg(long)]
    missing: bool,
    /// Lists the keys that would be written, and writes none
    #[arg(long)]
    dry_run: bool,
    /// JSON, `@file`, or `-` for stdin
    #[arg(value_name = "DATA")]
    operands: Vec<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

/// Writes every entry of a JSON export to the store. Nothing is written unless all entries can be
/// decoded.
pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let data = match flags.operands.as_slice() {
        [] => return Err(CliError::message("Error! Missing DATA argument")),
        [data] => match data.strip_prefix('@') {
            Some(file) => file::read_text(OsStr::new(file))?,
            None if data == "-" => file::read_text(OsStr::new(data))?,
            None => data.clone(),
        },
        more => return Err(too_many_args_error("1", more.len())),
    };
    let entries = parse_export_file(&data).map_err(|error| {
        CliError::with_hint(
            format!("Cannot unmarshal data: {error}"),
            "expected the output of `lictor kv export` or `/v1/kv/?recurse`; `@file` reads a file",
        )
    })?;
    let mut decoded = Vec::with_capacity(entries.len());
    for entry in entries {
        let key = match &flags.prefix {
            Some(folder) => join_key(folder, &entry.key),
            None => entry.key,
        };
        let value = decode_base64(&entry.value).map_err(|error| {
            CliError::Message(format!("Error base 64 decoding value for key {key}: {error}"))
        })?;
        decoded.push((key, entry.flags, value));
    }
    if let Some((key, ..)) = decoded.iter().find(|(key, ..)| key.starts_with('/')) {
        output.print_diagnostic(&format!(
            "warning: keys such as {key:?} begin with a slash, which `kv get` and most clients drop, \
             so they will not find these keys; remove the slashes and import again"
        ));
    }
    let client = AgentClient::new(&flags.client, output)?;
    if !flags.missing && !flags.dry_run {
        return write_entries(&client, decoded, false, output);
    }
    let existing = find_existing_keys(&client, &decoded)?;
    let total = decoded.len();
    client.warn_if_prefix_denied(output);
    decoded.retain(|(key, ..)| !(flags.missing && existing.contains(key)));
    if decoded.len() < total {
        let skipped = total - decoded.len();
        output.print_diagnostic(&format!("Skipping {skipped} of {total} keys, which exist."));
    }
    if !flags.dry_run {
        return write_entries(&client, decoded, true, output);
    }
    decoded.iter().try_for_each(|(key, ..)| {
        let verb = if existing.contains(key) { "overwrite" } else { "create" };
        output.print_line(&format!("Would {verb}: {key}"))
    })
}

/// Joins a folder and a key with one slash, as Consul does.
fn join_key(folder: &str, key: &str) -> String {
    let key = key.trim_start_matches('/');
    match folder.trim_matches('/') {
        "" => key.to_owned(),
        folder => format!("{folder}/{key}"),
    }
}

/// A key, its flags and its value.
type DecodedEntry = (String, u64, Vec<u8>);

/// Returns at least those keys of `entries` that exist.
fn find_existing_keys(
    client: &AgentClient,
    entries: &[DecodedEntry],
) -> Result<BTreeSet<String>, CliError> {
    let context = "Error listing the existing keys";
    let keys = || entries.iter().map(|it| &it.0);
    let Some((first, last)) = keys().min().zip(keys().max()) else { return Ok(BTreeSet::new()) };
    let shared = first.chars().zip(last.chars()).take_while(|(one, other)| one == other);
    let prefix: String = shared.map(|(character, _)| character).collect();
    // The prefixes `.` and `..` cannot be sent.
    let path = key_url_path(prefix.trim_end_matches('.'))?;
    match client.fetch_if_exists(&ApiRequest::get(context, path).with_param("keys", None)) {
        Ok(body) => body.map_or_else(|| Ok(BTreeSet::new()), |it| decode_json(context, &it)),
        // With `acl.enable_key_list_policy`, a token may write keys that it may not list.
        Err(CliError::HttpStatus { code: 403, .. }) => {
            let mut existing = BTreeSet::new();
            for key in keys() {
                let found =
                    client.fetch_if_exists(&ApiRequest::get(context, key_url_path(key)?))?;
                existing.extend(found.map(|_| key.clone()));
            }
            Ok(existing)
        }
        Err(error) => Err(error),
    }
}

/// With `only_missing`, a key that another client has just created is not overwritten.
fn write_entries(
    client: &AgentClient,
    entries: Vec<DecodedEntry>,
    only_missing: bool,
    output: &mut Output,
) -> Result<(), CliError> {
    if import_atomically(client, &entries, only_missing)? {
        return entries
            .iter()
            .try_for_each(|(key, ..)| output.print_line(&format!("Imported: {key}")));
    }
    for (key, entry_flags, value) in entries {
        let context = write_error_context(&key);
        let mut request = ApiRequest::put(&context, key_url_path(&key)?, value);
        if entry_flags != 0 {
            request = request.with_param("flags", Some(entry_flags.to_string()));
        }
        if only_missing {
            request = request.with_param("cas", Some("0".to_owned()));
        }
        match decode_json(&context, &client.fetch(&request)?)? {
            true => output.print_line(&format!("Imported: {key}"))?,
            false if only_missing => {
                output.print_diagnostic(&format!("Skipping {key:?}, which exists."));
            }
            false => return Err(CliError::Message(format!("{context}: it was refused"))),
        }
    }
    Ok(())
}

/// Writes all entries in one transaction. Returns `false`, and writes nothing, if they do not fit
/// or the agent accepts no transactions.
fn import_atomically(
    client: &AgentClient,
    entries: &[DecodedEntry],
    only_missing: bool,
) -> Result<bool, CliError> {
    // `/v1/kv` rewrites or refuses these keys, but a transaction would store them.
    let is_unusual = |key: &str| {
        key_url_path(key).ok().is_none_or(|path| path.contains("//"))
            || key.contains(char::is_control)
    };
    let [(first, ..), _, ..] = entries else { return Ok(false) };
    if TRANSACTION_OPERATIONS_MAX < entries.len() || entries.iter().any(|(key, ..)| is_unusual(key))
    {
        return Ok(false);
    }
    // Without an index, `cas` requires that the key does not exist.
    let verb = if only_missing { "cas" } else { "set" };
    let operations = entries.iter().map(|(key, flags, value)| {
        json!({"KV": {"Verb": verb, "Key": key, "Flags": flags, "Value": STANDARD.encode(value)}})
    });
    let body = operations.collect::<Value>().to_string();
    let context = write_error_context(first);
    if KV_VALUE_BYTES_MAX < body.len() {
        return Ok(false);
    }
    match client.fetch(&ApiRequest::put(&context, "/v1/txn", body.into_bytes())) {
        Err(CliError::HttpStatus { code: 409, body, .. }) => {
            let response: Value = decode_json(&context, body.as_bytes())?;
            let field = |name| response.pointer("/Errors/0")?.get(name);
            let failed =
                field("OpIndex").and_then(|it| entries.get(usize::try_from(it.as_u64()?).ok()?));
            let context = failed.map_or(context, |(key, ..)| write_error_context(key));
            let reason = field("What").and_then(Value::as_str).unwrap_or(&body);
            Err(CliError::with_hint(format!("{context}: {reason}"), "no key was imported"))
        }
        Err(CliError::HttpStatus { code: 400 | 403..=405 | 413, .. }) => Ok(false),
        result => result.map(|_| true),
    }
}

fn write_error_context(key: &str) -> String {
    format!("Error! Failed writing data for key {key}")
}
