//! Implements `lictor kv put`, which writes a value to `/v1/kv/KEY`.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use clap::Args;
use lictor_base::util::base64::decode_base64;
use lictor_base::util::text;

use crate::arguments::FLAGS_FIRST_HINT;
use crate::client::{AgentClient, ApiRequest, ClientFlags, decode_json};
use crate::coordination::kv::{key_url_path, missing_key_error};
use crate::error::CliError;
use crate::file;
use crate::output::Output;

/// Flags of `lictor kv put`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Acquires the key's lock for the session
    #[arg(long)]
    acquire: bool,
    /// Decodes the value from base64
    #[arg(long)]
    base64: bool,
    /// Writes only if the entry has not changed since `-modify-index`; with 0, only if it does not
    /// exist
    #[arg(long)]
    cas: bool,
    /// An arbitrary number to store with the entry
    #[arg(long = "flags", value_name = "NUMBER")]
    number: Option<u64>,
    /// The `ModifyIndex` for `-cas`
    #[arg(long, value_name = "NUMBER")]
    modify_index: Option<u64>,
    /// Releases the key's lock
    #[arg(long)]
    release: bool,
    /// The session for `-acquire` and `-release`
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    session: String,
    /// KEY and VALUE; `@file` reads a file, `-` stdin
    #[arg(value_name = "KEY [VALUE]")]
    operands: Vec<OsString>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let (key, value) = match flags.operands.as_slice() {
        [] => return Err(missing_key_error()),
        [key] => (key, Vec::new()),
        [key, value] => (key, read_value_arg(value)?),
        more => {
            let text = format!("Error! Too many arguments (expected 1 or 2, got {})", more.len());
            return Err(CliError::with_hint(text, FLAGS_FIRST_HINT));
        }
    };
    let key = key.to_str().ok_or_else(|| {
        CliError::Message(format!("Error! The key is not UTF-8: {}", key.display()))
    })?;
    if key.starts_with('/') {
        return Err(CliError::Message(format!(
            "Error! Failed writing data: Invalid key. Key must not begin with a '/': {key}"
        )));
    }
    let value = if flags.base64 { decode_value(&value)? } else { value };
    let condition = WriteCondition::from_flags(flags)?;
    let client = AgentClient::new(&flags.client, output)?;
    let mut request = ApiRequest::put(ERROR_CONTEXT, key_url_path(key)?, value);
    if let Some(number) = flags.number {
        request = request.with_param("flags", Some(number.to_string()));
    }
    match condition {
        WriteCondition::Cas => {
            let index = flags.modify_index.unwrap_or_default().to_string();
            request = request.with_param("cas", Some(index));
        }
        WriteCondition::Acquire => {
            request = request.with_param("acquire", Some(flags.session.clone()));
        }
        WriteCondition::Release => {
            request = request.with_param("release", Some(flags.session.clone()));
        }
        WriteCondition::Unconditional => {}
    }
    if decode_json::<bool>(ERROR_CONTEXT, &client.fetch(&request)?)? {
        return output.print_line(&match condition {
            WriteCondition::Unconditional | WriteCondition::Cas => {
                format!("Success! Data written to: {key}")
            }
            WriteCondition::Acquire => format!("Success! Lock acquired on: {key}"),
            WriteCondition::Release => format!("Success! Lock released on: {key}"),
        });
    }
    Err(CliError::Message(match condition {
        WriteCondition::Unconditional => format!("Error! Did not write to {key}"),
        WriteCondition::Cas => format!("Error! Did not write to {key}: CAS failed"),
        WriteCondition::Acquire => "Error! Did not acquire lock".to_owned(),
        WriteCondition::Release => "Error! Did not release lock".to_owned(),
    }))
}

#[derive(Clone, Copy)]
enum WriteCondition {
    Unconditional,
    /// Write only if the entry has not changed since `-modify-index`.
    Cas,
    /// Write and acquire the key's lock, unless another session holds it.
    Acquire,
    /// Write and release the key's lock, only if this session holds it.
    Release,
}

impl WriteCondition {
    /// Selects the write condition, and refuses flags that it would not apply.
    fn from_flags(flags: &Flags) -> Result<Self, CliError> {
        let refused = |message: &str| Err(CliError::message(message));
        let condition = match (flags.cas, flags.acquire, flags.release) {
            (false, false, false) => Self::Unconditional,
            (true, false, false) => Self::Cas,
            (false, true, false) => Self::Acquire,
            (false, false, true) => Self::Release,
            _ => return refused("Only one of -cas, -acquire and -release may be provided"),
        };
        // Accept `-modify-index=0`, which means "only if the key does not exist". Consul's CLI treats
        // 0 as unset.
        match (flags.cas, flags.modify_index) {
            (true, None) => return refused("Must specify -modify-index with -cas!"),
            (false, Some(_)) => return refused("Cannot specify -modify-index without -cas!"),
            (true, Some(_)) | (false, None) => {}
        }
        match (flags.acquire || flags.release, flags.session.is_empty()) {
            (true, true) => {
                refused("Error! Missing -session (required with -acquire and -release)")
            }
            (false, false) => refused("Cannot specify -session without -acquire or -release"),
            (true, false) | (false, true) => Ok(condition),
        }
    }
}

/// Returns the contents of stdin for `-`, of the file for `@file`, and otherwise the argument
/// itself.
fn read_value_arg(text: &OsStr) -> Result<Vec<u8>, CliError> {
    let bytes = text.as_bytes();
    match bytes.strip_prefix(b"@") {
        Some(file) => file::read_bytes(OsStr::from_bytes(file)),
        None if bytes == b"-" => file::read_bytes(text),
        None => Ok(bytes.to_vec()),
    }
}

fn decode_value(value: &[u8]) -> Result<Vec<u8>, CliError> {
    // Convert the input to trimmed UTF-8 text before decoding the base64, because a file usually
    // ends in a newline and may be UTF-16.
    decode_base64(text::decode_lossy(value).trim())
        .map_err(|error| CliError::Message(format!("Error! Cannot base 64 decode data: {error}")))
}

/// Prefix of error messages, worded as in Consul.
const ERROR_CONTEXT: &str = "Error! Failed writing data";
