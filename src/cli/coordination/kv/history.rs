//! Implements `lictor kv history`, which lists the versions of a key, or forgets its old values.

use clap::Args;
use lictor_base::model::report::key_history::{
    DeletedKeysPage, KeyAction, KeyVersion, KeyVersions,
};
use lictor_base::util::base64::decode_base64;
use lictor_base::util::terminal::{escape_for_terminal, quote_for_shell};
use serde::de::DeserializeOwned;

use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::coordination::kv::{
    encode_key_for_path, fetch_list, key_url_path, missing_key_error, parse_key_or_prefix,
};
use crate::error::CliError;
use crate::output::Output;
use crate::output::table::{OutputFormat, render_rows};

/// Flags of `lictor kv history`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Prints only the whole value of the version with this index
    #[arg(long, value_name = "INDEX")]
    index: Option<u64>,
    /// Removes the old values at every server; needs `acl:write`
    #[arg(long)]
    forget: bool,
    /// With `-forget`: applies to all keys under the prefix
    #[arg(long)]
    recurse: bool,
    /// Output format: `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: OutputFormat,
    /// Key, or prefix with `-recurse`
    #[arg(value_name = "KEY")]
    operands: Vec<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let key = parse_key_or_prefix(&flags.operands)?;
    if key.is_empty() {
        return Err(missing_key_error());
    }
    if flags.forget && flags.index.is_some() {
        return Err(CliError::message(
            "Cannot specify both -forget and -index: all old values are forgotten",
        ));
    }
    if flags.recurse && !flags.forget {
        return Err(CliError::with_hint(
            "-recurse may only be provided with -forget",
            format!(
                "`lictor kv undo -dry-run -recurse -since 1h {}` lists changed keys",
                quote_for_shell(key)
            ),
        ));
    }
    let client = AgentClient::new(&flags.client, output)?;
    if flags.forget {
        return forget(&client, key, flags.recurse, output);
    }
    let history = fetch_versions(&client, key, flags.index)?;
    match (flags.format, flags.index) {
        (OutputFormat::Json, _) => output.print_json(&serde_json::json!(history)),
        (OutputFormat::Pretty, Some(index)) => match read_content(key, &history, index)? {
            Some((value, _)) => output.print_bytes(&value),
            None => {
                Err(CliError::Message(format!("Error! Version {index} is the deletion of {key}")))
            }
        },
        (OutputFormat::Pretty, None) => print_versions(key, &history, output),
    }
}

fn print_versions(key: &str, history: &KeyVersions, output: &mut Output) -> Result<(), CliError> {
    require_versions(key, history)?;
    let rows: Vec<_> = history.versions.iter().map(format_version).collect();
    output.print_text(&render_rows(&rows))?;
    if let Some(gap) = &history.gap {
        output.print_diagnostic(&format!("note: {}", gap.message));
    }
    if !history.can_read_values {
        output
            .print_diagnostic("note: only a token that may write the key can read its old values");
    }
    Ok(())
}

fn format_version(version: &KeyVersion) -> Vec<String> {
    let time = version.time.map_or("earlier".to_owned(), |time| {
        let (date, time) = time.0.format_date_and_time();
        format!("{} {time}", date.split_once('-').map_or(&*date, |(_year, rest)| rest))
    });
    let by = escape_for_terminal(version.by.as_deref().unwrap_or("unknown").as_bytes(), &[]);
    let mut row = vec![time, version.index.to_string(), by, version.action.to_string()];
    if version.action == KeyAction::Set {
        let flags =
            if version.flags == 0 { String::new() } else { format!("  (flags {})", version.flags) };
        row.push(format!("{}{flags}", preview_value(version)));
    }
    row
}

fn preview_value(version: &KeyVersion) -> String {
    let size =
        if version.size == 1 { "(1 byte)".to_owned() } else { format!("({} bytes)", version.size) };
    let value = version.value.as_deref().and_then(|it| decode_base64(it).ok());
    let Some(text) = value.and_then(|it| String::from_utf8(it).ok()).filter(|it| !it.is_empty())
    else {
        return size;
    };
    let (start, rest) = text.split_at(text.floor_char_boundary(PREVIEW_BYTES_MAX));
    let start = escape_for_terminal(start.as_bytes(), &[]);
    if rest.is_empty() { start } else { format!("{start}… {size}") }
}

fn forget(
    client: &AgentClient,
    key: &str,
    is_recursive: bool,
    output: &mut Output,
) -> Result<(), CliError> {
    // The token need not be able to read the keys.
    let is_unknown = has_any_key(client, key, is_recursive).is_ok_and(|is_found| !is_found);
    let mut request =
        ApiRequest::delete("Error! Did not forget the old values", history_url_path(key)?);
    if is_recursive {
        request = request.with_param("recurse", None);
    }
    // A server that is down now may still have values.
    send_history_request::<bool>(client, &request)?;
    if is_unknown {
        return Err(no_match_error(key, is_recursive));
    }
    let subject = if is_recursive { "the keys with prefix" } else { "key" };
    output.print_line(&format!("Success! Forgot the old values of {subject}: {key}"))?;
    output.print_diagnostic(
        "note: a current value stays, and enters the history when it is replaced",
    );
    Ok(())
}

/// Returns whether a matching key exists, has been deleted, or may be hidden from the token.
pub(super) fn has_any_key(
    client: &AgentClient,
    key: &str,
    is_recursive: bool,
) -> Result<bool, CliError> {
    if !is_recursive {
        return fetch_versions(client, key, None).map(|it| it.is_locked || !it.versions.is_empty());
    }
    let request = ApiRequest::get(READ_CONTEXT, key_url_path(key)?)
        .with_param("keys", None)
        .with_param("separator", Some("/".to_owned()));
    if !fetch_list::<String>(client, &request)?.is_empty() || client.may_lack_keys() {
        return Ok(true);
    }
    let request = ApiRequest::get(READ_CONTEXT, history_url_path(key)?).with_param("deleted", None);
    let deleted: DeletedKeysPage = send_history_request(client, &request)?;
    Ok(!deleted.keys.is_empty() || deleted.next.is_some())
}

pub(super) fn no_match_error(key: &str, is_recursive: bool) -> CliError {
    let hint = if is_recursive {
        "check the prefix"
    } else {
        "check the key's name; a prefix needs `-recurse`"
    };
    CliError::with_hint(
        format!("Error! Neither the store nor its history has a key that matches {key:?}"),
        hint,
    )
}

/// With `index`, the result has only that version.
pub(super) fn fetch_versions(
    client: &AgentClient,
    key: &str,
    index: Option<u64>,
) -> Result<KeyVersions, CliError> {
    let mut request = ApiRequest::get(READ_CONTEXT, history_url_path(key)?);
    if let Some(index) = index {
        request = request.with_param("version", Some(index.to_string()));
    }
    send_history_request(client, &request)
}

/// Fails for a key without any version.
pub(super) fn require_versions(key: &str, history: &KeyVersions) -> Result<(), CliError> {
    if history.is_locked {
        return Err(CliError::Message(format!(
            "Error! The key {key} is used for locking, so it has no history"
        )));
    }
    if history.versions.is_empty() {
        let message =
            format!("Error! No key exists at {key}, and the history has no version of it");
        return Err(add_gap_hint(message, history));
    }
    Ok(())
}

/// Returns the value and the flags of version `index`, or `None` if it is a deletion.
pub(super) fn read_content(
    key: &str,
    history: &KeyVersions,
    index: u64,
) -> Result<Option<(Vec<u8>, u64)>, CliError> {
    let mut versions = history.versions.iter();
    let Some(version) = versions.find(|it| it.index.0 == index && it.is_restorable) else {
        return Err(CliError::with_hint(
            format!("Error! The history has no value of {key} with the index {index}"),
            format!("`lictor kv history {}` lists the versions", quote_for_shell(key)),
        ));
    };
    require_write_access(key, history)?;
    version.value.as_deref().map(|value| Ok((decode_value(value)?, version.flags))).transpose()
}

pub(super) fn require_write_access(key: &str, history: &KeyVersions) -> Result<(), CliError> {
    if history.can_read_values {
        return Ok(());
    }
    Err(CliError::Message(format!(
        "Error! Permission denied: the old values of {key} need 'key:write'"
    )))
}

pub(super) fn add_gap_hint(message: String, history: &KeyVersions) -> CliError {
    match &history.gap {
        Some(gap) => CliError::with_hint(message, gap.message.clone()),
        None => CliError::Message(message),
    }
}

pub(super) fn decode_value(text: &str) -> Result<Vec<u8>, CliError> {
    decode_base64(text).map_err(|error| CliError::InvalidResponse {
        context: READ_CONTEXT.to_owned(),
        reason: error.to_string(),
    })
}

pub(super) fn history_url_path(key: &str) -> Result<String, CliError> {
    Ok(format!("/v1/kv-history/{}", encode_key_for_path(key.as_bytes())?))
}

pub(super) fn send_history_request<T: DeserializeOwned>(
    client: &AgentClient,
    request: &ApiRequest<'_>,
) -> Result<T, CliError> {
    client.fetch_json(request).map_err(|error| match error {
        CliError::HttpStatus { context, code: 400 | 409, body, .. } => {
            CliError::Message(format!("{context}: {body}"))
        }
        CliError::HttpStatus { context, code: 404, .. } => CliError::with_hint(
            format!("{context}: the agent or its server has no history of keys"),
            "upgrade the agent and the servers to lictor 0.20 or later",
        ),
        error => error,
    })
}

pub(super) const READ_CONTEXT: &str = "Error reading the history";

const PREVIEW_BYTES_MAX: usize = 60;
