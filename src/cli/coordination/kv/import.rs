//! Implements `lictor kv import`.

use std::collections::BTreeMap;
use std::ffi::OsStr;

use clap::Args;
use lictor_base::util::base64::decode_base64;

use crate::api::kv::KvPair;
use crate::arguments::too_many_args_error;
use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::coordination::kv::export_file::parse_export_file;
use crate::coordination::kv::writer::{KeyWrite, KeyWriter};
use crate::coordination::kv::{fetch_list, key_url_path};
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
    /// Lists the keys that would change, and writes none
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
    let mut writes = Vec::with_capacity(entries.len());
    for entry in entries {
        let key = match &flags.prefix {
            Some(folder) => join_key(folder, &entry.key),
            None => entry.key,
        };
        let value = decode_base64(&entry.value).map_err(|error| {
            CliError::Message(format!("Error base 64 decoding value for key {key}: {error}"))
        })?;
        writes.push(KeyWrite {
            needs_key_check: is_unusual(&key),
            key: key.into_bytes(),
            content: Some((value, entry.flags)),
            // A key that another client has just created is not overwritten.
            expected_index: flags.missing.then_some(0),
        });
    }
    if let Some(key) = writes.iter().map(KeyWrite::name).find(|key| key.starts_with('/')) {
        output.print_diagnostic(&format!(
            "warning: keys such as {key:?} begin with a slash, which `kv get` and most clients drop, \
             so they will not find these keys; remove the slashes and import again"
        ));
    }
    let client = AgentClient::new(&flags.client, output)?;
    if flags.missing || flags.dry_run {
        let existing = find_existing_keys(&client, &writes, !flags.missing)?;
        client.warn_if_prefix_denied(output);
        let total = writes.len();
        writes.retain(|it| {
            existing.get(&*it.name()).is_none_or(|old| !flags.missing && *old != it.content)
        });
        if writes.len() < total {
            let reason = if flags.missing { "exist" } else { "are unchanged" };
            output.print_diagnostic(&format!(
                "Skipping {} of {total} keys, which {reason}.",
                total - writes.len()
            ));
        }
        if flags.dry_run {
            let lines = writes.iter().map(KeyWrite::name).map(|key| {
                format!(
                    "Would {}: {key}",
                    if existing.contains_key(&*key) { "overwrite" } else { "create" }
                )
            });
            return output.print_lines(&lines.collect::<Vec<_>>());
        }
    }
    let describe = |write: &KeyWrite| format!("Imported: {}", write.name());
    let writer = KeyWriter { client: &client, describe, participle: "imported" };
    for skipped in writer.write(&writes, output)? {
        output.print_diagnostic(&format!("Skipping {:?}, which exists.", skipped.name()));
    }
    Ok(())
}

/// Returns whether `/v1/kv` rewrites or refuses the key.
fn is_unusual(key: &str) -> bool {
    key_url_path(key).ok().is_none_or(|path| path.contains("//")) || key.contains(char::is_control)
}

/// Joins a folder and a key with one slash, as Consul does.
fn join_key(folder: &str, key: &str) -> String {
    let key = key.trim_start_matches('/');
    match folder.trim_matches('/') {
        "" => key.to_owned(),
        folder => format!("{folder}/{key}"),
    }
}

/// The value and the flags of each key, if they were requested.
type ExistingKeys = BTreeMap<String, Option<(Vec<u8>, u64)>>;

/// Returns at least those keys of `writes` that exist.
fn find_existing_keys(
    client: &AgentClient,
    writes: &[KeyWrite],
    needs_values: bool,
) -> Result<ExistingKeys, CliError> {
    let keys = || writes.iter().map(KeyWrite::name);
    let Some((first, last)) = keys().min().zip(keys().max()) else {
        return Ok(ExistingKeys::new());
    };
    let shared = first.chars().zip(last.chars()).take_while(|(one, other)| one == other);
    let prefix: String = shared.map(|(character, _)| character).collect();
    // The prefixes `.` and `..` cannot be sent.
    let request = ApiRequest::get(LIST_CONTEXT, key_url_path(prefix.trim_end_matches('.'))?);
    let listed = if needs_values {
        fetch_contents(client, &request.with_param("recurse", None))
    } else {
        fetch_names(client, &request.with_param("keys", None))
    };
    match listed {
        // With `acl.enable_key_list_policy`, a token may write keys that it may not list.
        Err(CliError::HttpStatus { code: 403, .. }) => {
            let mut existing = ExistingKeys::new();
            for write in writes {
                let request = ApiRequest::get(LIST_CONTEXT, key_url_path(&write.key)?);
                existing.extend(fetch_contents(client, &request)?);
            }
            Ok(existing)
        }
        listed => listed,
    }
}

fn fetch_contents(
    client: &AgentClient,
    request: &ApiRequest<'_>,
) -> Result<ExistingKeys, CliError> {
    let pairs: Vec<KvPair> = fetch_list(client, request)?;
    pairs.iter().map(|it| Ok((it.key.clone(), Some((it.value(LIST_CONTEXT)?, it.flags))))).collect()
}

fn fetch_names(client: &AgentClient, request: &ApiRequest<'_>) -> Result<ExistingKeys, CliError> {
    Ok(fetch_list(client, request)?.into_iter().map(|key| (key, None)).collect())
}

const LIST_CONTEXT: &str = "Error listing the existing keys";
