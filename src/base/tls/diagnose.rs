//! Diagnoses certificate problems of the local agent and between two agents.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, Error, RootCertStore};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use crate::model::config::tls::TlsFiles;
use crate::tls::names::AnyNameVerifier;
use crate::tls::{AnyCertVerifier, TlsError, files, ring_provider, trust};

/// The result of one diagnostic check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFinding {
    pub is_ok: bool,
    /// A short label for the checked item, such as `key` or `issued by`.
    pub subject: &'static str,
    /// The observed result, with advice if the check failed.
    pub message: String,
}

impl TlsFinding {
    fn new(subject: &'static str, result: Result<String, String>) -> Self {
        let is_ok = result.is_ok();
        let (Ok(message) | Err(message)) = result;
        Self { is_ok, subject, message }
    }
}

/// Checks the local agent's certificate against the locally configured CA, assuming that other
/// agents trust the same CA.
#[must_use]
pub fn diagnose_local_certificate(files: &TlsFiles) -> Vec<TlsFinding> {
    let authorities = match files::load_ca_certificates(files) {
        Ok(authorities) => authorities,
        Err(error) => return vec![TlsFinding::new("authority", Err(error.to_string()))],
    };
    let identity = match files::load_configured_certificate_and_key(files) {
        Ok(Some(identity)) => identity,
        Ok(None) => {
            let message = "this agent has no certificate: agents with `verify_incoming` refuse it";
            return vec![TlsFinding::new("certificate", Ok(message.to_owned()))];
        }
        Err(error) => return vec![TlsFinding::new("certificate", Err(error.to_string()))],
    };
    let mut findings = diagnose_certificate_chain(&identity.0, authorities, None);
    let config = ClientConfig::builder_with_provider(Arc::new(ring_provider()))
        .with_safe_default_protocol_versions()
        .map(|builder| builder.with_root_certificates(RootCertStore::empty()))
        .and_then(|builder| builder.with_client_auth_cert(identity.0, identity.1));
    let key = match config {
        Ok(_) => Ok("belongs to the certificate".to_owned()),
        Err(error) => Err(format!("does not belong to the certificate: {error}")),
    };
    findings.push(TlsFinding::new("key", key));
    findings
}

/// Connects to another agent, and checks its certificate and whether it accepts the local one.
/// `name` is the name expected in the peer's certificate.
///
/// # Errors
/// Returns an error if the local certificate files cannot be read.
pub async fn diagnose_peer_connection(
    files: &TlsFiles,
    address: SocketAddr,
    name: Option<&str>,
) -> Result<Vec<TlsFinding>, TlsError> {
    let authorities = files::load_ca_certificates(files)?;
    let recorder = Arc::new(AnyCertVerifier::default());
    let builder = ClientConfig::builder_with_provider(Arc::new(ring_provider()))
        .with_safe_default_protocol_versions()
        .map_err(TlsError::unusable)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::clone(&recorder) as Arc<dyn ServerCertVerifier>);
    let config = match files::load_configured_certificate_and_key(files)? {
        Some((certificates, key)) => {
            builder.with_client_auth_cert(certificates, key).map_err(TlsError::unusable)?
        }
        None => builder.with_no_client_auth(),
    };
    let connected = timeout(TIMEOUT, TcpStream::connect(address)).await;
    let stream = match connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        Ok(stream) => stream,
        Err(error) => return Ok(vec![TlsFinding::new("connection", Err(error.to_string()))]),
    };
    let connecting = TlsConnector::from(Arc::new(config)).connect(address.ip().into(), stream);
    let connected = timeout(TIMEOUT, connecting).await;
    let connected = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let chain = recorder.last_chain();
    if chain.is_empty() {
        let reason = connected.err().map_or_default(|error| error.to_string());
        let message =
            format!("it does not use TLS: {reason}. Does it have `cert_file` and `key_file`?");
        return Ok(vec![TlsFinding::new("connection", Err(message))]);
    }
    let mut findings = diagnose_certificate_chain(&chain, authorities, name);
    findings.push(TlsFinding::new("its answer", check_peer_accepts_certificate(connected).await));
    Ok(findings)
}

/// Checks whether the peer accepts the local agent's client certificate. In TLS 1.3 the rejection
/// may arrive after the handshake has succeeded, so this closes the write half and waits for an
/// error from the peer.
async fn check_peer_accepts_certificate(
    connected: io::Result<tokio_rustls::client::TlsStream<TcpStream>>,
) -> Result<String, String> {
    let refused = |error: io::Error| {
        Err(format!("it rejects this agent's certificate, or requires one: {error}"))
    };
    let mut stream = match connected {
        Ok(stream) => stream,
        Err(error) => return refused(error),
    };
    // Ignore the error, since the peer may have closed the connection already.
    let _ = stream.shutdown().await;
    match timeout(TIMEOUT, stream.read_u8()).await {
        Ok(Err(error)) if error.kind() != io::ErrorKind::UnexpectedEof => refused(error),
        Ok(_) | Err(_) => Ok("accepts this agent's certificate, or needs none".to_owned()),
    }
}

/// Reports on the issuer, validity period and names of a DER certificate, trusting the certificate
/// as its own CA.
#[doc(hidden)]
#[must_use]
pub fn inspect_self_signed(certificate: &[u8], name: &str) -> Vec<TlsFinding> {
    let certificate = CertificateDer::from(certificate.to_vec());
    let trusted = vec![certificate.clone()];
    diagnose_certificate_chain(&[certificate], trusted, Some(name))
}

/// Checks a certificate's issuer, validity period and names.
fn diagnose_certificate_chain(
    chain: &[CertificateDer<'static>],
    authorities: Vec<CertificateDer<'static>>,
    name: Option<&str>,
) -> Vec<TlsFinding> {
    let Some((leaf, intermediates)) = chain.split_first() else { return Vec::new() };
    let parsed = match x509_parser::parse_x509_certificate(leaf) {
        Ok((_, parsed)) => parsed,
        Err(error) => return vec![TlsFinding::new("certificate", Err(error.to_string()))],
    };
    let names = subject_alt_names(&parsed);
    let error = find_certificate_error(leaf, intermediates, authorities, name);
    let issuer = match &error {
        Some(CertificateError::UnknownIssuer | CertificateError::BadSignature) => Err(format!(
            "{}, which is not in `ca_file`: all agents need certificates from the same CA",
            parsed.issuer()
        )),
        _ => Ok(parsed.issuer().to_string()),
    };
    let from = parsed.validity().not_before;
    let until = parsed.validity().not_after;
    let validity = match &error {
        Some(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
            Err(format!("expired at {until}: issue a new one with `lictor tls cert create`"))
        }
        Some(CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. }) => {
            Err(format!("starts at {from}: is this host's clock correct?"))
        }
        _ => Ok(format!("until {until}")),
    };
    let listed = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    let is_name_mismatch = matches!(
        &error,
        Some(CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. })
    );
    let name_result = match name {
        Some(name) if is_name_mismatch => {
            Err(format!("{listed}: not {name}, which `verify_server_hostname` requires"))
        }
        _ => Ok(listed),
    };
    let mut findings = vec![
        TlsFinding::new("issued by", issuer),
        TlsFinding::new("valid", validity),
        TlsFinding::new("names", name_result),
    ];
    if let Some(error) = error
        && findings.iter().all(|finding| finding.is_ok)
    {
        findings.push(TlsFinding::new("certificate", Err(error.to_string())));
    }
    findings
}

/// Verifies a certificate in the same way as agents do, and returns the error, if any.
fn find_certificate_error(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    authorities: Vec<CertificateDer<'static>>,
    name: Option<&str>,
) -> Option<CertificateError> {
    // Building the verifier fails if any CA certificate is invalid. In that case no issuer is
    // trusted.
    let verifier = trust::server_verifier(authorities, Arc::new(ring_provider()));
    let Ok(verifier) = verifier else { return Some(CertificateError::UnknownIssuer) };
    let verifier: Arc<dyn ServerCertVerifier> =
        if name.is_some() { verifier } else { Arc::new(AnyNameVerifier(verifier)) };
    // The rustls API requires a server name even if none is to be verified. In that case pass a
    // dummy, which `AnyNameVerifier` ignores.
    let Ok(name) = ServerName::try_from(name.unwrap_or("localhost")) else {
        return Some(CertificateError::NotValidForName);
    };
    match verifier.verify_server_cert(leaf, intermediates, &name, &[], UnixTime::now()) {
        Err(Error::InvalidCertificate(error)) => Some(error),
        Err(_) => Some(CertificateError::BadEncoding),
        Ok(_) => None,
    }
}

/// Returns the DNS names and IP addresses that a certificate is valid for.
fn subject_alt_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.into_iter().flat_map(|names| &names.value.general_names);
    names.filter_map(format_general_name).collect()
}

fn format_general_name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            v4.or(<[u8; 16]>::try_from(*bytes).map(IpAddr::from))
                .ok()
                .map(|address| address.to_string())
        }
        _ => None,
    }
}

/// Timeout for each step of the connection to the peer.
const TIMEOUT: Duration = Duration::from_secs(5);
