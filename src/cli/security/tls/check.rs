//! Implements `lictor tls check`, which diagnoses the TLS setup between two agents.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;

use clap::Args;
use lictor_base::model::config::tls::TlsFiles;
use lictor_base::tls::ServerCertNames;
use lictor_base::tls::diagnose::{self, TlsFinding};
use lictor_config::ConfigSources;

use crate::error::CliError;
use crate::output::{Output, table};

#[derive(Args)]
pub(crate) struct Flags {
    /// The other agent: its RPC port, or any port with TLS [default port: 8300]
    #[arg(value_name = "HOST[:PORT]")]
    hosts: Vec<String>,
    /// A configuration file of this agent
    #[arg(long, value_name = "FILE")]
    config_file: Vec<PathBuf>,
    /// A configuration directory of this agent
    #[arg(long, value_name = "DIR")]
    config_dir: Vec<PathBuf>,
    /// CA certificate; overrides the configuration
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// This agent's certificate; overrides the configuration
    #[arg(long, value_name = "FILE")]
    client_cert: Option<PathBuf>,
    /// Private key of this agent's certificate
    #[arg(long, value_name = "FILE")]
    client_key: Option<PathBuf>,
    /// Name to expect in the other agent's certificate; overrides the configuration
    #[arg(long, value_name = "NAME")]
    tls_server_name: Option<String>,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let (files, name) = load_tls_settings(flags)?;
    let mut rows = Vec::new();
    let mut is_ok = true;
    let mut add = |peer: &str, findings: Vec<TlsFinding>| {
        for finding in findings {
            is_ok &= finding.is_ok;
            let label = if finding.is_ok { "ok" } else { "WRONG" };
            rows.push(table::row(&[label, peer, finding.subject, &finding.message]));
        }
    };
    add("this agent", diagnose::diagnose_local_certificate(&files));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(CliError::File)?;
    for host in &flags.hosts {
        let address = resolve_host(host)?;
        let findings =
            runtime.block_on(diagnose::diagnose_peer_connection(&files, address, name.as_deref()));
        add(host, findings.map_err(super::tls_to_cli_error)?);
    }
    output.print_lines(&table::render_rows(&rows).lines().collect::<Vec<_>>())?;
    if is_ok { Ok(()) } else { Err(CliError::message("these agents cannot use TLS")) }
}

/// Returns the TLS files to use, and the name to expect in a server's certificate.
fn load_tls_settings(flags: &Flags) -> Result<(TlsFiles, Option<String>), CliError> {
    let paths: Vec<PathBuf> = flags.config_file.iter().chain(&flags.config_dir).cloned().collect();
    let mut files = TlsFiles::default();
    let mut name = None;
    if !paths.is_empty() {
        let sources = ConfigSources { paths, ..ConfigSources::default() };
        let config = lictor_config::validate(&sources).map_err(CliError::Config)?.loaded.config;
        let names = ServerCertNames {
            datacenter: config.datacenter.clone(),
            domain: config.domain.clone(),
        };
        name = config.tls.verify_server_hostname.then(|| names.for_datacenter(&config.datacenter));
        files = config.tls.rpc;
    }
    files.ca_file = flags.ca_file.clone().or(files.ca_file);
    files.cert_file = flags.client_cert.clone().or(files.cert_file);
    files.key_file = flags.client_key.clone().or(files.key_file);
    if !files.has_ca() {
        return Err(CliError::with_hint(
            "no CA certificate is configured",
            "pass the agent's configuration with -config-dir, or the CA certificate with -ca-file",
        ));
    }
    Ok((files, flags.tls_server_name.clone().or(name)))
}

fn resolve_host(host: &str) -> Result<SocketAddr, CliError> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(SocketAddr::new(address, RPC_PORT));
    }
    let addresses = host.to_socket_addrs().or_else(|_| (host, RPC_PORT).to_socket_addrs());
    let mut addresses = addresses.map_err(|error| {
        CliError::Message(format!("cannot find the address of {host}: {error}"))
    })?;
    addresses.next().ok_or_else(|| CliError::Message(format!("{host} has no address")))
}

const RPC_PORT: u16 = 8300;
