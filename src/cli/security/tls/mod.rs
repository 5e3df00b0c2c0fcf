//! Implements `lictor tls`, which creates a certificate authority and agent certificates, and
//! checks them.

mod check;

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use lictor_base::model::time::Now;
use lictor_base::tls::create::{
    self, CertificateAuthority, CertificateSubject, PemCertificate, ValidityPeriod,
};
use lictor_base::tls::{AgentTls, ServerCertNames, TlsError};
use lictor_config::Config;

use crate::error::CliError;
use crate::file;
use crate::output::Output;

/// Subcommands of `lictor tls`.
#[derive(Subcommand)]
pub(crate) enum TlsCommand {
    /// Creates a certificate authority (CA)
    #[command(subcommand)]
    Ca(TlsCaCommand),
    /// Creates certificates
    #[command(subcommand)]
    Cert(TlsCertCommand),
    /// Checks whether two agents accept each other's certificates
    #[command(
        after_help = "lictor tls check -config-dir /etc/lictor.d 10.0.0.5\nlictor tls check -ca-file consul-agent-ca.pem 10.0.0.5:8501"
    )]
    Check(check::Flags),
}

#[derive(Subcommand)]
pub(crate) enum TlsCaCommand {
    /// Creates a CA certificate and its private key
    #[command(after_help = "lictor tls ca create\nlictor tls ca create -days 3650")]
    Create(CaFlags),
}

#[derive(Subcommand)]
pub(crate) enum TlsCertCommand {
    /// Creates a certificate and its private key
    #[command(
        after_help = "lictor tls cert create -server -dc dc1\nlictor tls cert create -client"
    )]
    Create(CertFlags),
}

#[derive(Args)]
pub(crate) struct CaFlags {
    /// Validity period in days
    #[arg(long, value_name = "DAYS", default_value_t = 1825, value_parser = clap::value_parser!(u32).range(1..=DAYS_MAX))]
    days: u32,
    /// DNS domain of the cluster, also used as the prefix of the file names
    #[arg(long, default_value = "consul")]
    domain: String,
    /// Restricts the CA to names in `-domain` and `localhost`
    #[arg(long)]
    name_constraint: bool,
    /// An additional domain for `-name-constraint`
    #[arg(long, value_name = "DOMAIN")]
    additional_name_constraint: Vec<String>,
    /// Common name of the CA [default: `lictor agent CA` and a random number]
    #[arg(long, value_name = "NAME")]
    common_name: Option<String>,
    /// Ignored with a warning: Consul uses it for a SPIFFE ID
    #[arg(long, hide = true)]
    cluster_id: Option<String>,
}

#[derive(Args)]
pub(crate) struct CertFlags {
    /// Creates a certificate for a server
    #[arg(long)]
    server: bool,
    /// Creates a certificate for a client agent
    #[arg(long)]
    client: bool,
    /// Creates a certificate for the CLI and other clients of the HTTPS API
    #[arg(long)]
    cli: bool,
    /// The datacenter
    #[arg(long, default_value = "dc1")]
    dc: String,
    /// The DNS domain of the cluster
    #[arg(long, default_value = "consul")]
    domain: String,
    /// Adds the name `NODE.server.DC.DOMAIN` to the certificate of a server
    #[arg(long)]
    node: Option<String>,
    /// Validity period in days
    #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=DAYS_MAX))]
    days: u32,
    /// The CA certificate [default: DOMAIN-agent-ca.pem]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// The CA's private key [default: DOMAIN-agent-ca-key.pem]
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// An additional DNS name for the certificate
    #[arg(long, value_name = "NAME")]
    additional_dnsname: Vec<String>,
    /// An additional IP address for the certificate
    #[arg(long, value_name = "IP")]
    additional_ipaddress: Vec<IpAddr>,
}

pub(crate) fn run(command: &TlsCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        TlsCommand::Ca(TlsCaCommand::Create(flags)) => create_ca(flags, output),
        TlsCommand::Cert(TlsCertCommand::Create(flags)) => create_certificate(flags, output),
        TlsCommand::Check(flags) => check::run(flags, output),
    }
}

fn create_ca(flags: &CaFlags, output: &mut Output) -> Result<(), CliError> {
    let mut domains = Vec::new();
    if flags.name_constraint {
        domains.extend([flags.domain.clone(), "localhost".to_owned()]);
        domains.extend(flags.additional_name_constraint.iter().cloned());
    } else if !flags.additional_name_constraint.is_empty() {
        return Err(CliError::message("-additional-name-constraint needs -name-constraint"));
    }
    let [certificate, key] = ca_file_paths(&flags.domain);
    let number: u64 = rand::random();
    let name = flags.common_name.clone().filter(|name| !name.is_empty());
    let name = name.unwrap_or_else(|| format!("lictor agent CA {number}"));
    if flags.cluster_id.is_some() {
        output.print_diagnostic("warning: -cluster-id has no effect: the CA has no SPIFFE ID");
    }
    let pem = create::create_ca(&name, &domains, validity_from_now(flags.days))
        .map_err(tls_to_cli_error)?;
    save_new_certificate(&pem, &certificate, &key, output)
}

fn create_certificate(flags: &CertFlags, output: &mut Output) -> Result<(), CliError> {
    let role = match (flags.server, flags.client, flags.cli) {
        (true, false, false) => "server",
        (false, true, false) => "client",
        (false, false, true) => "cli",
        (false, false, false) => {
            return Err(CliError::message("Please provide either -server, -client, or -cli"));
        }
        _ => {
            return Err(CliError::message("-server, -client and -cli are mutually exclusive"));
        }
    };
    let [ca, key] = ca_file_paths(&flags.domain);
    let ca = flags.ca.clone().unwrap_or(ca);
    let key = flags.key.clone().unwrap_or(key);
    let authority = CertificateAuthority::read(&ca, &key).map_err(|error| match error {
        TlsError::File(error) if error.kind() == std::io::ErrorKind::NotFound => {
            CliError::with_hint(
                error.to_string(),
                "`lictor tls ca create` creates a CA in this directory",
            )
        }
        error => tls_to_cli_error(error),
    })?;
    let dc = &flags.dc;
    let domain = &flags.domain;
    let mut names = vec![format!("{role}.{dc}.{domain}")];
    names.extend(flags.node.iter().map(|node| format!("{node}.server.{dc}.{domain}")));
    names.extend(flags.additional_dnsname.iter().cloned());
    names.push("localhost".to_owned());
    let mut addresses = flags.additional_ipaddress.clone();
    let is_server = !flags.cli;
    if is_server {
        addresses.push(Ipv4Addr::LOCALHOST.into());
    }
    let subject = CertificateSubject { names, addresses, is_server };
    let pem = authority.issue(subject, validity_from_now(flags.days)).map_err(tls_to_cli_error)?;
    if flags.server {
        output.print_diagnostic(
            "==> WARNING: anyone with a server's key can become a server, and read everything \
             that the cluster stores. Copy it to that server only.",
        );
    }
    output.print_line(&format!("==> Using {} and {}", ca.display(), key.display()))?;
    let (certificate, key) = next_unused_certificate_paths(dc, role, domain);
    save_new_certificate(&pem, &certificate, &key, output)
}

/// Returns the paths of the CA certificate and key, named as in Consul.
fn ca_file_paths(domain: &str) -> [PathBuf; 2] {
    ["", "-key"].map(|suffix| format!("{domain}-agent-ca{suffix}.pem").into())
}

/// Returns the paths `DC-ROLE-DOMAIN-N.pem` and `DC-ROLE-DOMAIN-N-key.pem` with the lowest `N` for
/// which neither file exists.
fn next_unused_certificate_paths(dc: &str, role: &str, domain: &str) -> (PathBuf, PathBuf) {
    let names = (0_u32..).map(|number| format!("{dc}-{role}-{domain}-{number}"));
    let mut files = names.map(|name| {
        (PathBuf::from(format!("{name}.pem")), PathBuf::from(format!("{name}-key.pem")))
    });
    let free = files.find(|(certificate, key)| !certificate.exists() && !key.exists());
    free.unwrap_or_default()
}

/// Saves a certificate and its key. Never overwrites a file, because a lost key cannot be
/// recovered.
fn save_new_certificate(
    pem: &PemCertificate,
    certificate: &Path,
    key: &Path,
    output: &mut Output,
) -> Result<(), CliError> {
    for path in [certificate, key] {
        if path.exists() {
            return Err(CliError::Message(format!("{} already exists.", path.display())));
        }
    }
    write_pem_files(pem, certificate, key)?;
    for path in [certificate, key] {
        output.print_line(&format!("==> Saved {}", path.display()))?;
    }
    Ok(())
}

/// Writes the certificate and key files. Fails if either already exists.
pub(crate) fn write_pem_files(
    pem: &PemCertificate,
    certificate: &Path,
    key: &Path,
) -> Result<(), CliError> {
    file::write_new(certificate, &pem.certificate, 0o644)?;
    file::write_new(key, &pem.key, 0o600)
}

pub(crate) fn validity_from_now(days: u32) -> ValidityPeriod {
    ValidityPeriod { now: unix_time(), days }
}

#[expect(
    clippy::disallowed_methods,
    reason = "a certificate's validity period needs the wall clock"
)]
pub(crate) fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Returns a warning for each configured certificate that has expired or expires soon.
///
/// # Errors
/// Returns a [`TlsError`] if the files are invalid and would keep an agent from starting.
pub(crate) fn certificate_expiry_warnings(config: &Config) -> Result<Vec<String>, TlsError> {
    let names =
        ServerCertNames { datacenter: config.datacenter.clone(), domain: config.domain.clone() };
    let problems =
        AgentTls::new(&config.tls, names)?.expiry_problems(Now::default().after(unix_time()));
    Ok(problems.iter().map(ToString::to_string).collect())
}

pub(crate) fn tls_to_cli_error(error: TlsError) -> CliError {
    match error {
        TlsError::File(error) => CliError::File(error),
        error => CliError::Message(error.to_string()),
    }
}

/// Maximum validity period: a century, which is effectively forever.
const DAYS_MAX: i64 = 36_500;
