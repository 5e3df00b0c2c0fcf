//! Implements `lictor kv delete`, which deletes a key or all keys under a prefix.

use clap::Args;
use lictor_base::util::terminal::quote_for_shell;

use crate::client::{AgentClient, ApiRequest, ClientFlags, decode_json};
use crate::coordination::kv::{key_url_path, list_keys, missing_key_error, parse_key_or_prefix};
use crate::error::CliError;
use crate::output::Output;

/// Flags of `lictor kv delete`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Deletes only if the entry has not changed since `-modify-index`
    #[arg(long)]
    cas: bool,
    /// The `ModifyIndex` for `-cas`
    #[arg(long, value_name = "NUMBER")]
    modify_index: Option<u64>,
    /// Deletes all keys under the prefix
    #[arg(long)]
    recurse: bool,
    /// With `-recurse`: allows a prefix that matches the whole store, or keys outside its folder
    #[arg(long)]
    force: bool,
    /// Key, or prefix with `-recurse`
    #[arg(value_name = "KEY_OR_PREFIX")]
    operands: Vec<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let key = parse_key_or_prefix(&flags.operands)?;
    if key.is_empty() && !flags.recurse {
        return Err(missing_key_error());
    }
    let refused = |message: &str| Err(CliError::message(message));
    match (flags.cas, flags.modify_index, flags.recurse) {
        (true, None | Some(0), _) => return refused("Must specify -modify-index with -cas!"),
        (false, Some(_), _) => return refused("Cannot specify -modify-index without -cas!"),
        (true, _, true) => return refused("Cannot specify both -cas and -recurse!"),
        (true, _, false) | (false, None, _) => {}
    }
    if flags.force && !flags.recurse {
        return refused("-force may only be provided with -recurse");
    }
    // A stale list could lack the keys that make a prefix ambiguous.
    let client = AgentClient::new(&ClientFlags { stale: false, ..flags.client.clone() }, output)?;
    let context = if flags.recurse {
        format!("Error! Did not delete prefix {key}")
    } else {
        format!("Error! Did not delete key {key}")
    };
    if flags.recurse && !flags.force {
        require_clear_prefix(&client, &context, key)?;
    }
    let mut request = ApiRequest::delete(&context, key_url_path(key)?);
    if flags.recurse {
        request = request.with_param("recurse", None);
    }
    if let Some(index) = flags.modify_index {
        request = request.with_param("cas", Some(index.to_string()));
    }
    if !decode_json::<bool>(&context, &client.fetch(&request)?)? {
        return Err(CliError::Message(format!("{context}: CAS failed")));
    }
    output.print_line(&if flags.recurse {
        format!("Success! Deleted keys with prefix: {key}")
    } else {
        format!("Success! Deleted key: {key}")
    })
}

/// Refuses the prefix of the whole store, and the name of a folder that also matches other keys.
fn require_clear_prefix(client: &AgentClient, context: &str, prefix: &str) -> Result<(), CliError> {
    if prefix.trim_matches('/').is_empty() {
        return Err(CliError::with_hint(
            "Error! The prefix is empty, so this would delete every key. Nothing was deleted.",
            "name a prefix, or add `-force` to empty the whole store",
        ));
    }
    if prefix.ends_with('/') {
        return Ok(());
    }
    let request = ApiRequest::get(context, key_url_path(prefix)?)
        .with_param("keys", None)
        .with_param("separator", Some("/".to_owned()));
    let Some(body) = client.fetch_if_exists(&request)? else { return Ok(()) };
    let matches: Vec<String> = decode_json(context, &body)?;
    let folder = format!("{prefix}/");
    let others = matches.iter().filter(|key| **key != folder && *key != prefix);
    let others = list_keys(others);
    if others.is_empty() || !matches.contains(&folder) {
        return Ok(());
    }
    Err(CliError::with_hint(
        format!(
            "Error! Besides the folder {folder:?}, this prefix matches {others}. Nothing was deleted."
        ),
        format!(
            "the prefix {} deletes only the folder, and `-force` deletes all matching keys",
            quote_for_shell(&folder)
        ),
    ))
}
