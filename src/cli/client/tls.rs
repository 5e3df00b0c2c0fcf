//! Configures TLS for the CLI's HTTP client.

use std::net::ToSocketAddrs;
use std::path::Path;

use lictor_base::http_client::{self, ProxyUse};
use lictor_base::tls::{
    TlsError, TrustRoots, client_config, read_ca_certificates, read_certificate_and_key,
};
use lictor_base::util::error_chain::format_error_chain;
use reqwest::ClientBuilder;

use crate::client::endpoint::{AgentEndpoint, ClientTlsOptions};
use crate::error::CliError;

/// Builds the HTTP client, applying the endpoint's socket and TLS settings.
pub(super) fn build_http_client(
    configure: impl FnOnce(ClientBuilder) -> ClientBuilder,
    endpoint: &AgentEndpoint,
) -> Result<reqwest::Client, CliError> {
    let mut builder = configure(match &endpoint.tls {
        Some(tls) => configure_tls(tls)?,
        None => http_client::builder(None, ProxyUse::Never),
    });
    if let Some(path) = &endpoint.socket {
        builder = builder.unix_socket(path.clone());
    }
    builder.build().map_err(|error| {
        CliError::Message(format!("cannot prepare TLS: {}", format_error_chain(&error)))
    })
}

fn configure_tls(tls: &ClientTlsOptions) -> Result<ClientBuilder, CliError> {
    let refused = |error: TlsError| CliError::Message(format_error_chain(&error));
    let trusted = if !tls.verify {
        TrustRoots::SkipVerify
    } else if tls.ca_file.is_some() || tls.ca_path.is_some() {
        let file = tls.ca_file.as_deref();
        let dir = tls.ca_path.as_deref();
        let found = read_ca_certificates(file.map(Path::new), dir.map(Path::new));
        TrustRoots::Custom(found.map_err(refused)?)
    } else {
        TrustRoots::System
    };
    let identity = match (&tls.client_cert, &tls.client_key) {
        (Some(cert), Some(key)) => {
            Some(read_certificate_and_key(Path::new(cert), Path::new(key)).map_err(refused)?)
        }
        (None, None) => None,
        (Some(_), None) | (None, Some(_)) => {
            return Err(CliError::message(
                "-client-cert and -client-key (or CONSUL_CLIENT_CERT and CONSUL_CLIENT_KEY) must be set together",
            ));
        }
    };
    let config = client_config(trusted, identity).map_err(refused)?;
    let mut builder = http_client::builder(Some(config), ProxyUse::Never);
    // With `-tls-server-name`, request URLs use that name as their host. Override its DNS
    // resolution, so that connections still reach the agent's real address.
    if let Some((name, address)) = &tls.server_name_override {
        let found = address.to_socket_addrs().map_err(|source| {
            CliError::Message(format!("cannot find the address of {address}: {source}"))
        })?;
        builder = builder.resolve_to_addrs(name, &found.collect::<Vec<_>>());
    }
    Ok(builder)
}

/// Pairs of a TLS error substring and the hint to print for it. The first match wins.
pub(super) const TLS_HINTS: [(&str, &str); 7] = [
    (
        "CertificateRequired",
        "the agent requires a client certificate: set -client-cert and -client-key",
    ),
    (
        "received fatal alert",
        "the agent does not trust the certificate of -client-cert: use one issued by the agent's CA",
    ),
    (
        "not valid for name",
        "set the name in the agent's certificate, as in -tls-server-name server.dc1.consul",
    ),
    (
        "certificate expired",
        "the agent's certificate has expired: create a new one with `lictor tls cert create`, then run `lictor reload` on that agent",
    ),
    (
        "invalid peer certificate",
        "set the CA to trust with -ca-file or CONSUL_CACERT, or set CONSUL_HTTP_SSL_VERIFY=false",
    ),
    (
        "received corrupt message",
        "the agent does not use TLS on that port: use http:// and unset CONSUL_HTTP_SSL",
    ),
    (
        "invalid HTTP version",
        "the agent uses HTTPS on that port: use https:// or set CONSUL_HTTP_SSL=true",
    ),
];
