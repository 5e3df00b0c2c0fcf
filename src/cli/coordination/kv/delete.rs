//! Implements `lictor kv delete`, which deletes a key or all keys under a prefix.

use clap::Args;

use crate::client::{AgentClient, ApiRequest, ClientFlags, decode_json};
use crate::coordination::kv::{key_url_path, missing_key_error, parse_key_or_prefix};
use crate::error::CliError;
use crate::output::Output;

/// Flags of `lictor kv delete`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Deletes only if the entry has not changed since `-modify-index`
    #[arg(long)]
    cas: bool,
    /// The `ModifyIndex` for `-cas`
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    modify_index: u64,
    /// Deletes all keys under the prefix
    #[arg(long)]
    recurse: bool,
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
        (true, 0, _) => return refused("Must specify -modify-index with -cas!"),
        (false, 1.., _) => return refused("Cannot specify -modify-index without -cas!"),
        (true, _, true) => return refused("Cannot specify both -cas and -recurse!"),
        (true, _, false) | (false, 0, _) => {}
    }
    let client = AgentClient::new(&flags.client, output)?;
    let context = if flags.recurse {
        format!("Error! Did not delete prefix {key}")
    } else {
        format!("Error! Did not delete key {key}")
    };
    let mut request = ApiRequest::delete(&context, key_url_path(key)?);
    if flags.recurse {
        request = request.with_param("recurse", None);
    }
    if flags.cas {
        request = request.with_param("cas", Some(flags.modify_index.to_string()));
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
