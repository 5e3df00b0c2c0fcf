//! Implements `lictor login`, which exchanges an external credential for an ACL token, and
//! `lictor logout`.

use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::path::Path;

use clap::Args;
use fs_err as fs;
use lictor_base::durable::{AtomicFile, Durability};
use reqwest::Method;
use serde_json::{Map, Value, json};

use crate::api::acl::Token;
use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::error::CliError;
use crate::file;
use crate::output::Output;
use crate::security::acl::require_flag;

#[derive(Args)]
pub(crate) struct Flags {
    /// Auth method to log in with
    #[arg(long, value_name = "NAME")]
    method: Option<String>,
    /// File that contains the bearer token, such as a JWT
    #[arg(long, value_name = "FILE")]
    bearer_token_file: Option<String>,
    /// File to write the token's secret to
    #[arg(long, value_name = "FILE")]
    token_sink_file: Option<String>,
    /// Metadata to store with the token; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_meta_pair)]
    meta: Vec<(String, String)>,
    /// Accepted for compatibility with Consul; the auth method determines the type
    #[arg(long = "type", value_name = "TYPE", hide = true)]
    _kind: Option<String>,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Args)]
pub(crate) struct LogoutFlags {
    #[command(flatten)]
    client: ClientFlags,
}

fn parse_meta_pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected `=` between key and value")?;
    Ok((key.to_owned(), value.to_owned()))
}

pub(crate) fn log_in(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let method = require_flag(flags.method.as_ref(), "method")?;
    let sink = Path::new(require_flag(flags.token_sink_file.as_ref(), "token-sink-file")?);
    let source = require_flag(flags.bearer_token_file.as_ref(), "bearer-token-file")?;
    let bearer = file::read_text(OsStr::new(source))?;
    // Strip the quotes that JSON tools print around a string.
    let bearer = bearer.trim().trim_matches('"');
    if bearer.is_empty() {
        return Err(CliError::Message(format!("No bearer token found in {source}")));
    }
    let meta: Map<String, Value> =
        flags.meta.iter().map(|(key, value)| (key.clone(), json!(value))).collect();
    let body = json!({ "AuthMethod": method, "BearerToken": bearer, "Meta": meta });
    // Create the directory of `-token-sink-file` before logging in, so that a failure does not
    // leave behind a token whose secret is lost.
    if let Some(dir) = sink.parent() {
        fs::create_dir_all(dir).map_err(CliError::File)?;
    }
    // Log in without an ACL token, because the configured token file may be the `-token-sink-file`
    // that is about to be written.
    let connection = ClientFlags { token: Some(String::new()), ..flags.client.clone() };
    let client = AgentClient::new(&connection, output)?;
    let request = post_request("Error logging in", "/v1/acl/login", body.to_string().into_bytes());
    let token: Token = client
        .fetch_json(&request)
        .map_err(|error| replace_hint_on_403(error, LOGIN_DENIED_HINT))?;
    write_token_to_file(sink, &token.secret).map_err(CliError::File)
}

/// Writes the token's secret to the `-token-sink-file`, readable only by its owner. The file is
/// replaced atomically, so that concurrent logins do not interfere.
///
/// If the path is not a regular file, such as a pipe, it is written directly.
fn write_token_to_file(sink: &Path, secret: &str) -> io::Result<()> {
    let sink = fs::canonicalize(sink).unwrap_or_else(|_| sink.to_owned());
    if fs::metadata(&sink).is_ok_and(|metadata| !metadata.is_file()) {
        return fs::write(&sink, secret);
    }
    let mut temp_path = sink.clone().into_os_string();
    temp_path.push(format!(".{}.tmp", std::process::id()));
    let mut new = AtomicFile::create(&sink, Path::new(&temp_path))?;
    new.file.write_all(secret.as_bytes())?;
    new.commit(Durability::ProcessCrash)
}

/// Gives an HTTP 403 error this `hint`. The default hints are about the request's ACL token, and
/// do not help with a failed login or logout.
fn replace_hint_on_403(error: CliError, hint: &str) -> CliError {
    match error {
        CliError::HttpStatus { code: 403, .. } => CliError::with_hint(error.to_string(), hint),
        other => other,
    }
}

pub(crate) fn log_out(flags: &LogoutFlags, output: &mut Output) -> Result<(), CliError> {
    let client = AgentClient::new(&flags.client, output)?;
    let response =
        client.fetch(&post_request("Error destroying token", "/v1/acl/logout", Vec::new()));
    response.map(|_| ()).map_err(|error| replace_hint_on_403(error, LOGOUT_DENIED_HINT))
}

fn post_request<'a>(context: &'a str, path: &'a str, body: Vec<u8>) -> ApiRequest<'a> {
    ApiRequest { method: Method::POST, ..ApiRequest::put(context, path, body) }
}

const LOGIN_DENIED_HINT: &str =
    "the auth method does not exist, or none of its binding rules matches your identity";

const LOGOUT_DENIED_HINT: &str = "only a token created by a login can be logged out, and only once";
