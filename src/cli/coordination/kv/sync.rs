//! Implements `lictor kv sync`, which makes the keys under a prefix match the files of a directory.

use std::path::Path;

use clap::Args;
use lictor_base::model::kv::is_used_for_locking;

use crate::api::kv::KvPair;
use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::coordination::kv::directory::KeyDirectory;
use crate::coordination::kv::writer::{KeyWrite, apply_differences};
use crate::coordination::kv::{fetch_list, key_url_path, list_keys};
use crate::error::CliError;
use crate::output::Output;

/// Flags of `lictor kv sync`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Also deletes the keys that have no file
    #[arg(long)]
    delete: bool,
    /// Lists the differences, and changes nothing
    #[arg(long)]
    dry_run: bool,
    /// The directory, and the folder of the keys
    #[arg(value_name = "DIR PREFIX")]
    operands: Vec<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let [path, prefix] = flags.operands.as_slice() else {
        let count = flags.operands.len();
        return Err(CliError::Message(format!(
            "Error! Expected DIR and PREFIX (got {count} arguments)"
        )));
    };
    let folder = parse_folder(prefix)?;
    let directory = KeyDirectory::read(Path::new(path))?;
    for (path, reason) in &directory.skipped {
        output.print_diagnostic(&format!("warning: skipping {path:?}, because {reason}"));
    }
    if directory.files.is_empty() {
        return Err(CliError::with_hint(
            format!("Error! The directory {path:?} has no file to sync. Nothing was changed."),
            "check the path; to delete all keys of a folder, use `lictor kv delete -recurse`",
        ));
    }
    // A stale list could hide a difference.
    let client = AgentClient::new(&ClientFlags { stale: false, ..flags.client.clone() }, output)?;
    let request = ApiRequest::get(CONTEXT, key_url_path(&folder)?).with_param("recurse", None);
    let existing = fetch_list(&client, &request)?;
    client.warn_if_prefix_denied(output);
    let Differences { mut writes, deletions, locked, unnamed } =
        compare(directory, &folder, existing)?;
    if flags.delete {
        writes.extend(deletions);
        for (keys, reason) in [(locked, "are used for locking"), (unnamed, "are not valid UTF-8")] {
            if !keys.is_empty() {
                output.print_diagnostic(&format!(
                    "note: keys that {reason} are not deleted: {}",
                    list_keys(keys)
                ));
            }
        }
    }
    if writes.is_empty() {
        output.print_diagnostic("No key needs to change.");
    }
    apply_differences(&client, &writes, flags.dry_run, "changed", output)
}

/// An unset variable leaves an empty segment, whose removal would select the parent folder.
fn parse_folder(prefix: &str) -> Result<String, CliError> {
    let path = prefix.strip_prefix('/').unwrap_or(prefix);
    let path = path.strip_suffix('/').unwrap_or(path);
    if path.split('/').any(|segment| matches!(segment.trim(), "" | "." | "..")) {
        return Err(CliError::with_hint(
            format!(
                "Error! The prefix {prefix:?} has an empty or relative part. Nothing was changed."
            ),
            "name the folder of the keys, such as `app/`",
        ));
    }
    Ok(format!("{path}/"))
}

#[derive(Default)]
struct Differences {
    writes: Vec<KeyWrite>,
    deletions: Vec<KeyWrite>,
    /// The keys without a file that are used for locking.
    locked: Vec<String>,
    /// Those whose name the API cannot return.
    unnamed: Vec<String>,
}

fn compare(
    mut directory: KeyDirectory,
    folder: &str,
    existing: Vec<KvPair>,
) -> Result<Differences, CliError> {
    let write = |key: String, content, index| KeyWrite {
        key: key.into_bytes(),
        content,
        expected_index: Some(index),
        needs_key_check: false,
    };
    let mut found = Differences::default();
    for pair in existing {
        let path = pair.key.strip_prefix(folder).unwrap_or_default();
        match directory.files.remove(path) {
            Some(value) if value == pair.value(CONTEXT)? => {}
            Some(_) if pair.session.is_some() => {
                let key = pair.key;
                return Err(CliError::with_hint(
                    format!("Error! A session holds the lock of {key:?}. Nothing was changed."),
                    "remove that key's file, or wait until the lock is released",
                ));
            }
            Some(value) => {
                found.writes.push(write(pair.key, Some((value, pair.flags)), pair.modify_index));
            }
            None if pair.key.ends_with('/') || directory.would_skip(path) => {}
            None if is_used_for_locking(pair.lock_index, pair.flags) => {
                found.locked.push(pair.key);
            }
            // The API replaces the bytes that are not UTF-8, so this is not the key's name.
            None if pair.key.contains(char::REPLACEMENT_CHARACTER) => found.unnamed.push(pair.key),
            None => found.deletions.push(write(pair.key, None, pair.modify_index)),
        }
    }
    let new = directory.files.into_iter();
    found
        .writes
        .extend(new.map(|(path, value)| write(format!("{folder}{path}"), Some((value, 0)), 0)));
    // If a value exceeds the servers' limit, the sync then fails before it changes the small ones.
    found.writes.sort_by_cached_key(|it| (it.fits_transaction(), it.key.clone()));
    Ok(found)
}

const CONTEXT: &str = "Error listing the existing keys";
