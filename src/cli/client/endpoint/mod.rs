//! Resolves the agent's address and the credentials from flags and environment variables.
//!
//! The rules are Consul's: flags take precedence.

use std::path::{Path, PathBuf};

use lictor_base::model::http::is_default_tenant;
use lictor_base::util::redact::redact;
use lictor_base::util::text;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};

use crate::arguments::parse_go_bool;
use crate::client::ClientFlags;
use crate::error::CliError;

/// The address of an agent, and the credentials for it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AgentEndpoint {
    /// Prefix of every request URL, without a trailing slash.
    pub(super) base_url: String,
    /// The address as shown in messages.
    pub(super) display_address: String,
    /// Path of the UNIX socket, if the agent listens on one.
    pub(super) socket: Option<PathBuf>,
    pub(super) token: Option<String>,
    /// The token file, if it is empty. As in Consul, requests then have no token.
    pub(super) empty_token_file: Option<String>,
    /// User and password for HTTP basic authentication at a proxy.
    pub(super) auth: Option<(String, String)>,
    /// `None` if the connection does not use TLS.
    pub(super) tls: Option<ClientTlsOptions>,
}

impl AgentEndpoint {
    /// Returns the host without port or IPv6 brackets, or `None` for a UNIX socket.
    pub(super) fn host(&self) -> Option<&str> {
        if self.socket.is_some() {
            return None;
        }
        let (_, rest) = self.display_address.split_once("://")?;
        let authority = rest.split('/').next()?;
        if let Some(ipv6) = authority.strip_prefix('[') {
            return ipv6.split(']').next();
        }
        authority.split(':').next()
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ClientTlsOptions {
    /// Whether to verify the agent's certificate.
    pub(super) verify: bool,
    pub(super) ca_file: Option<String>,
    /// A directory of CA certificates.
    pub(super) ca_path: Option<String>,
    pub(super) client_cert: Option<String>,
    pub(super) client_key: Option<String>,
    /// Set by `-tls-server-name`: the name to expect in the agent's certificate, and the agent's
    /// real `host:port`. Request URLs use the name as their host, but connect to the real address.
    pub(super) server_name_override: Option<(String, String)>,
}

/// Resolves the agent's endpoint. `env` looks up an environment variable; as in Consul, an empty
/// value counts as unset.
pub(super) fn resolve_endpoint(
    flags: &ClientFlags,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<AgentEndpoint, CliError> {
    let env = |name: &str| env(name).filter(|value| !value.is_empty());
    require_default_tenant(&env)?;
    let pick = |flag: &Option<String>, name: &str| flag.clone().or_else(|| env(name));
    let address = pick(&flags.http_addr, "CONSUL_HTTP_ADDR");
    let address = address.unwrap_or_else(|| "127.0.0.1:8500".to_owned());
    let use_tls = parse_bool_env_var(&env, "CONSUL_HTTP_SSL", false)?;
    let (token, empty_token_file) = resolve_token(flags, &env)?;
    let auth = env("CONSUL_HTTP_AUTH").map(|text| {
        let (user, password) = text.split_once(':').unwrap_or((&text, ""));
        (user.to_owned(), password.to_owned())
    });
    let (scheme, rest) = match address.split_once("://") {
        Some(("unix", path)) => {
            let endpoint = AgentEndpoint {
                base_url: "http://localhost".to_owned(),
                display_address: address.clone(),
                socket: Some(Path::new(path).to_owned()),
                empty_token_file,
                token,
                auth,
                tls: None,
            };
            return Ok(endpoint);
        }
        Some((scheme @ ("http" | "https"), rest)) => (scheme, rest.to_owned()),
        Some((scheme, _)) => {
            let text =
                format!("unknown scheme {scheme}:// in the agent's address {}", redact(&address));
            return Err(CliError::with_hint(text, ADDRESS_FORMS_HINT));
        }
        None if use_tls => ("https", with_default_port(&address, "8501")),
        None => ("http", with_default_port(&address, "8500")),
    };
    let rest = rest.trim_end_matches('/');
    // As in Consul, CONSUL_HTTP_SSL enables TLS even for an explicit `http://` address.
    let scheme = if use_tls { "https" } else { scheme };
    let display_address = format!("{scheme}://{rest}");
    let (host, prefix) =
        rest.split_once('/').map_or((rest, None), |(host, path)| (host, Some(path)));
    if host.is_empty() {
        let text = format!("the agent's address {address} has no host");
        return Err(CliError::with_hint(text, ADDRESS_FORMS_HINT));
    }
    let name = pick(&flags.tls_server_name, "CONSUL_TLS_SERVER_NAME");
    let server_name_override = match name {
        Some(name) if scheme == "https" => Some((name, with_default_port(host, "443"))),
        _ => None,
    };
    let mut base_url = match &server_name_override {
        Some((name, host)) => {
            let port = host.rsplit_once(':').map_or("443", |(_, port)| port);
            format!("{scheme}://{name}:{port}")
        }
        None => format!("{scheme}://{host}"),
    };
    if let Some(prefix) = prefix {
        base_url = format!("{base_url}/{prefix}");
    }
    let tls = ClientTlsOptions {
        verify: parse_bool_env_var(&env, "CONSUL_HTTP_SSL_VERIFY", true)?,
        ca_file: pick(&flags.ca_file, "CONSUL_CACERT"),
        ca_path: pick(&flags.ca_path, "CONSUL_CAPATH"),
        client_cert: pick(&flags.client_cert, "CONSUL_CLIENT_CERT"),
        client_key: pick(&flags.client_key, "CONSUL_CLIENT_KEY"),
        server_name_override,
    };
    Ok(AgentEndpoint {
        base_url,
        display_address,
        socket: None,
        empty_token_file,
        token,
        auth,
        tls: (scheme == "https").then_some(tls),
    })
}

/// Refuses a namespace or partition of Consul Enterprise, because the command would act on the data
/// that all other clients use.
fn require_default_tenant(env: &dyn Fn(&str) -> Option<String>) -> Result<(), CliError> {
    for variable in ["CONSUL_NAMESPACE", "CONSUL_PARTITION"] {
        if let Some(name) = env(variable).filter(|name| !is_default_tenant(name)) {
            return Err(CliError::with_hint(
                format!("{variable} is {name:?}, but lictor has no namespaces or partitions"),
                format!("unset {variable} to use the data that all clients share"),
            ));
        }
    }
    Ok(())
}

/// Percent-encodes a query parameter value or a path segment.
pub(crate) fn percent_encode(text: impl AsRef<[u8]>) -> String {
    percent_encoding::percent_encode(text.as_ref(), ENCODE_SET).to_string()
}

/// Returns the ACL token, or the name of an empty token file. `-token` takes precedence over
/// `-token-file`, and both over the environment.
fn resolve_token(
    flags: &ClientFlags,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<(Option<String>, Option<String>), CliError> {
    if let Some(token) = &flags.token {
        return Ok((Some(parse_token(token, "-token")?), None));
    }
    let from_env = || env("CONSUL_HTTP_TOKEN");
    let file = match &flags.token_file {
        Some(file) => file.clone(),
        None => match (from_env(), env("CONSUL_HTTP_TOKEN_FILE")) {
            (None, Some(file)) => file,
            (None, None) => return Ok((None, None)),
            (Some(token), _) => return Ok((Some(parse_token(&token, "CONSUL_HTTP_TOKEN")?), None)),
        },
    };
    let refused = |source: &dyn std::fmt::Display| {
        CliError::Message(format!(
            "Error connecting to the agent: Error loading token file: {source}"
        ))
    };
    let bytes = fs_err::read(&file).map_err(|source| refused(&source))?;
    let text = text::decode(&bytes).map_err(|error| refused(&format!("{file}: {error}")))?;
    Ok(match text.trim() {
        "" => (None, Some(file)),
        token => (Some(parse_token(token, &format!("the file {file}"))?), None),
    })
}

/// Trims a token, and refuses one that an HTTP header cannot carry. The error omits the token.
fn parse_token(text: &str, source: &str) -> Result<String, CliError> {
    let token = text.trim();
    match token.chars().find(|it| !matches!(it, ' '..='~')) {
        Some(character) => Err(CliError::with_hint(
            format!(
                "the ACL token in {source} is invalid: it contains the character {character:?}"
            ),
            "give only the token's SecretID, on one line and without quotation marks",
        )),
        None => Ok(token.to_owned()),
    }
}

fn parse_bool_env_var(
    env: &dyn Fn(&str) -> Option<String>,
    name: &str,
    default: bool,
) -> Result<bool, CliError> {
    let Some(value) = env(name) else { return Ok(default) };
    parse_go_bool(&value)
        .ok_or_else(|| CliError::Message(format!("{name} is `{value}`: expected true or false")))
}

/// Appends `port` unless `host` already has one. A bare port such as `:8500` means 127.0.0.1.
fn with_default_port(host: &str, port: &str) -> String {
    let host = if host.starts_with(':') { format!("127.0.0.1{host}") } else { host.to_owned() };
    let after_address = host.rsplit_once(']').map_or(host.as_str(), |(_, rest)| rest);
    if after_address.contains(':') { host } else { format!("{host}:{port}") }
}

pub(super) const ADDRESS_FORMS_HINT: &str = "an agent's address is host:port, http://host:port, https://host:port or unix:///path/of/socket";

/// All characters except the unreserved ones of RFC 3986.
const ENCODE_SET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

#[cfg(test)]
mod tests;
