//! `/v1/kv/KEY` → a value, a list of entries, or keys.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;

use crate::cli::api::kv::KvPair;
use crate::cli::client::{AgentClient, ClientFlags, Request, decode};
use crate::cli::fault::Fault;
use crate::cli::kv::{key_or_prefix, missing_key, path_of};
use crate::cli::output::Output;
use crate::cli::table::Layout;

/// `lictor kv get`
#[derive(Args)]
pub(in crate::cli) struct Flags {
    /// Prints values in base64
    #[arg(long)]
    base64: bool,
    /// Prints all that is known about an entry
    #[arg(long)]
    detailed: bool,
    /// Prints the keys below the prefix, to the next separator
    #[arg(long)]
    keys: bool,
    /// Prints all entries below the prefix
    #[arg(long)]
    recurse: bool,
    /// Where `-keys` cuts
    #[arg(long, value_name = "TEXT", default_value = "/")]
    separator: String,
    /// `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: Layout,
    /// Key, or prefix with `-keys` and `-recurse`
    #[arg(value_name = "KEY_OR_PREFIX")]
    others: Vec<String>,
    /// Whom to ask.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), Fault> {
    let key = key_or_prefix(&flags.others)?;
    if key.is_empty() && !flags.keys && !flags.recurse {
        return Err(missing_key());
    }
    let client = AgentClient::open(&flags.client, output)?;
    let request = Request::get(DOING, path_of(key)?);
    if flags.keys {
        let separator = Some(flags.separator.clone());
        let body = client.ask_maybe(&request.with("keys", None).with("separator", separator))?;
        let keys: Vec<String> = match body {
            Some(body) => decode(DOING, &body)?,
            None => Vec::new(),
        };
        return match flags.format {
            Layout::Json => output.json(&serde_json::json!(keys)),
            Layout::Pretty if keys.is_empty() => Ok(()),
            Layout::Pretty => output.lines(&keys),
        };
    }
    let request = if flags.recurse { request.with("recurse", None) } else { request };
    let body = client.ask_maybe(&request)?;
    let entries: Vec<KvPair> = match &body {
        Some(body) => decode(DOING, body)?,
        None if flags.recurse => Vec::new(),
        None => return Err(Fault::Refused(format!("Error! No key exists at: {key}"))),
    };
    if flags.format == Layout::Json {
        return output.json(&serde_json::json!(entries));
    }
    for (position, entry) in entries.iter().enumerate() {
        if flags.detailed && 0 < position {
            output.text("")?;
        }
        show(entry, flags, output)?;
    }
    Ok(())
}

fn show(entry: &KvPair, flags: &Flags, output: &mut Output) -> Result<(), Fault> {
    let mut value = entry.value(DOING)?;
    if flags.base64 {
        value = STANDARD.encode(&value).into_bytes();
    }
    if flags.detailed {
        let session = entry.session.as_deref().unwrap_or("-");
        let before_value = if value.is_empty() { "Value" } else { "Value            " };
        return output.lines(&[
            format!("CreateIndex      {}", entry.create_index).into_bytes(),
            format!("Flags            {}", entry.flags).into_bytes(),
            format!("Key              {}", entry.key).into_bytes(),
            format!("LockIndex        {}", entry.lock_index).into_bytes(),
            format!("ModifyIndex      {}", entry.modify_index).into_bytes(),
            format!("Session          {session}").into_bytes(),
            [before_value.as_bytes(), &value].concat(),
        ]);
    }
    if flags.recurse {
        return output.lines(&[[entry.key.as_bytes(), b":", &value].concat()]);
    }
    // Alone, a value may have lines.
    output.bytes(&value)
}

/// Consul's words for it.
const DOING: &str = "Error querying agent";
