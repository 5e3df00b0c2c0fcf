//! Implements `lictor kv get`, which prints a value, a list of entries, or a list of keys.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;

use crate::api::kv::KvPair;
use crate::client::{AgentClient, ApiRequest, ClientFlags, decode_json};
use crate::coordination::kv::{key_url_path, missing_key_error, parse_key_or_prefix};
use crate::error::CliError;
use crate::output::Output;
use crate::output::table::OutputFormat;

/// Flags of `lictor kv get`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Prints values in base64
    #[arg(long)]
    base64: bool,
    /// Also prints the entry's flags, indexes and session
    #[arg(long)]
    detailed: bool,
    /// Prints the keys under the prefix, up to the next separator
    #[arg(long)]
    keys: bool,
    /// Prints all entries under the prefix; with `-keys`, all keys
    #[arg(long)]
    recurse: bool,
    /// Separator at which `-keys` truncates keys; `/` without `-recurse`
    #[arg(long, value_name = "TEXT")]
    separator: Option<String>,
    /// Output format: `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: OutputFormat,
    /// Key, or prefix with `-keys` and `-recurse`
    #[arg(value_name = "KEY_OR_PREFIX")]
    operands: Vec<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let key = parse_key_or_prefix(&flags.operands)?;
    if key.is_empty() && !flags.keys && !flags.recurse {
        return Err(missing_key_error());
    }
    let client = AgentClient::new(&flags.client, output)?;
    let request = ApiRequest::get(ERROR_CONTEXT, key_url_path(key)?);
    let needs_metadata = flags.recurse && flags.detailed && flags.format == OutputFormat::Pretty;
    if flags.keys && !needs_metadata {
        let separator = flags.separator.as_deref().unwrap_or(if flags.recurse { "" } else { "/" });
        let separator = Some(separator.to_owned());
        let body = client.fetch_if_exists(
            &request.with_param("keys", None).with_param("separator", separator),
        )?;
        client.warn_if_prefix_denied(output);
        let keys: Vec<String> = match body {
            Some(body) => decode_json(ERROR_CONTEXT, &body)?,
            None => Vec::new(),
        };
        return match flags.format {
            OutputFormat::Json => output.print_json(&serde_json::json!(keys)),
            OutputFormat::Pretty if keys.is_empty() => Ok(()),
            OutputFormat::Pretty => output.print_lines(&keys),
        };
    }
    let request = if flags.recurse { request.with_param("recurse", None) } else { request };
    let body = client.fetch_if_exists(&request)?;
    client.warn_if_prefix_denied(output);
    let entries: Vec<KvPair> = match &body {
        Some(body) => decode_json(ERROR_CONTEXT, body)?,
        None if flags.recurse => Vec::new(),
        None => return Err(CliError::Message(format!("Error! No key exists at: {key}"))),
    };
    if flags.format == OutputFormat::Json {
        return output.print_json(&serde_json::json!(entries));
    }
    for (position, entry) in entries.iter().enumerate() {
        if flags.detailed && 0 < position {
            output.print_text("")?;
        }
        print_entry(entry, flags, output)?;
    }
    Ok(())
}

fn print_entry(entry: &KvPair, flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let mut value = entry.value(ERROR_CONTEXT)?;
    if flags.base64 {
        value = STANDARD.encode(&value).into_bytes();
    }
    if flags.detailed {
        let session = entry.session.as_deref().unwrap_or("-");
        let value_label = if value.is_empty() { "Value" } else { "Value            " };
        let mut lines = vec![
            format!("CreateIndex      {}", entry.create_index).into_bytes(),
            format!("Flags            {}", entry.flags).into_bytes(),
            format!("Key              {}", entry.key).into_bytes(),
            format!("LockIndex        {}", entry.lock_index).into_bytes(),
            format!("ModifyIndex      {}", entry.modify_index).into_bytes(),
            format!("Session          {session}").into_bytes(),
        ];
        if !flags.keys {
            lines.push([value_label.as_bytes(), &value].concat());
        }
        return output.print_lines(&lines);
    }
    if flags.recurse {
        return output.print_lines(&[[entry.key.as_bytes(), b":", &value].concat()]);
    }
    // A single value is printed with its newlines unescaped.
    output.print_bytes(&value)
}

/// Prefix of error messages, worded as in Consul.
const ERROR_CONTEXT: &str = "Error querying agent";
