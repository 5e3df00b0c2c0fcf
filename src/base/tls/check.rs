//! The certificates of two agents → what is right and what is wrong between them.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, Error, RootCertStore};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use crate::model::tls_config::TlsFiles;
use crate::tls::names::AnyName;
use crate::tls::{AnyCertificate, TlsFault, files, trust};

/// One thing that was looked at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Whether it is as it should be.
    pub is_fine: bool,
    /// What it is about.
    pub subject: &'static str,
    /// What was seen, and what to do if it is wrong.
    pub text: String,
}

impl Finding {
    fn new(subject: &'static str, found: Result<String, String>) -> Self {
        let is_fine = found.is_ok();
        let (Ok(text) | Err(text)) = found;
        Self { is_fine, subject, text }
    }
}

/// Looks at this agent's own certificate: others judge it by the same authority.
#[must_use]
pub fn own(files: &TlsFiles) -> Vec<Finding> {
    let authorities = match files::authorities(files) {
        Ok(authorities) => authorities,
        Err(fault) => return vec![Finding::new("authority", Err(fault.to_string()))],
    };
    let identity = match files::identity(files) {
        Ok(Some(identity)) => identity,
        Ok(None) => {
            let text = "this agent has no certificate: those with `verify_incoming` refuse it";
            return vec![Finding::new("certificate", Ok(text.to_owned()))];
        }
        Err(fault) => return vec![Finding::new("certificate", Err(fault.to_string()))],
    };
    let mut findings = judge(&identity.0, authorities, None);
    let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map(|builder| builder.with_root_certificates(RootCertStore::empty()))
        .and_then(|builder| builder.with_client_auth_cert(identity.0, identity.1));
    let key = match config {
        Ok(_) => Ok("belongs to the certificate".to_owned()),
        Err(fault) => Err(format!("does not belong to the certificate: {fault}")),
    };
    findings.push(Finding::new("key", key));
    findings
}

/// Connects to another agent, and looks at its certificate and at what it says of this agent's. `name` is what its
/// certificate should be for.
///
/// # Errors
/// [`TlsFault`], where this agent's own files cannot be read.
pub async fn other(
    files: &TlsFiles,
    address: SocketAddr,
    name: Option<&str>,
) -> Result<Vec<Finding>, TlsFault> {
    let authorities = files::authorities(files)?;
    let seen = Arc::new(AnyCertificate::default());
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(TlsFault::unusable)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::clone(&seen) as Arc<dyn ServerCertVerifier>);
    let config = match files::identity(files)? {
        Some((certificates, key)) => {
            builder.with_client_auth_cert(certificates, key).map_err(TlsFault::unusable)?
        }
        None => builder.with_no_client_auth(),
    };
    let connected = timeout(TIMEOUT, TcpStream::connect(address)).await;
    let stream = match connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        Ok(stream) => stream,
        Err(fault) => return Ok(vec![Finding::new("connection", Err(fault.to_string()))]),
    };
    let connecting = TlsConnector::from(Arc::new(config)).connect(address.ip().into(), stream);
    let connected = timeout(TIMEOUT, connecting).await;
    let connected = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let chain = seen.chain();
    if chain.is_empty() {
        let reason = connected.err().map(|fault| fault.to_string()).unwrap_or_default();
        let text = format!("it does not speak TLS: {reason}. Has it `cert_file` and `key_file`?");
        return Ok(vec![Finding::new("connection", Err(text))]);
    }
    let mut findings = judge(&chain, authorities, name);
    findings.push(Finding::new("its answer", heard(connected).await));
    Ok(findings)
}

/// What the other agent says of this one's certificate. With TLS 1.3 it may refuse it after the connection is open; where
/// it accepts it, the connection ends without a word.
async fn heard(
    connected: io::Result<tokio_rustls::client::TlsStream<TcpStream>>,
) -> Result<String, String> {
    let refused = |fault: io::Error| {
        Err(format!("it refuses this agent's certificate, or misses one: {fault}"))
    };
    let mut stream = match connected {
        Ok(stream) => stream,
        Err(fault) => return refused(fault),
    };
    // Whether it still listens does not matter.
    let _ = stream.shutdown().await;
    match timeout(TIMEOUT, stream.read_u8()).await {
        Ok(Err(fault)) if fault.kind() != io::ErrorKind::UnexpectedEof => refused(fault),
        Ok(_) | Err(_) => Ok("accepts this agent's certificate, or needs none".to_owned()),
    }
}

/// What is found about a certificate, where that itself is the only authority.
#[doc(hidden)]
#[must_use]
pub fn look_at(certificate: &[u8], name: &str) -> Vec<Finding> {
    let certificate = CertificateDer::from(certificate.to_vec());
    let trusted = vec![certificate.clone()];
    judge(&[certificate], trusted, Some(name))
}

/// Who issued a certificate, until when it is valid, and for which names.
fn judge(
    chain: &[CertificateDer<'static>],
    authorities: Vec<CertificateDer<'static>>,
    name: Option<&str>,
) -> Vec<Finding> {
    let Some((own, others)) = chain.split_first() else { return Vec::new() };
    let parsed = match x509_parser::parse_x509_certificate(own) {
        Ok((_, parsed)) => parsed,
        Err(fault) => return vec![Finding::new("certificate", Err(fault.to_string()))],
    };
    let names = names(&parsed);
    let fault = verify(own, others, authorities, name);
    let issuer = match &fault {
        Some(CertificateError::UnknownIssuer | CertificateError::BadSignature) => Err(format!(
            "{}, which is not in `ca_file`: all agents need certificates of one authority",
            parsed.issuer()
        )),
        _ => Ok(parsed.issuer().to_string()),
    };
    let (from, until) = (parsed.validity().not_before, parsed.validity().not_after);
    let term = match &fault {
        Some(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
            Err(format!("ended at {until}: issue a new one with `lictor tls cert create`"))
        }
        Some(CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. }) => {
            Err(format!("begins at {from}: is the clock of this machine right?"))
        }
        _ => Ok(format!("until {until}")),
    };
    let listed = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    let is_for_another = matches!(
        &fault,
        Some(CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. })
    );
    let named = match name {
        Some(name) if is_for_another => {
            Err(format!("{listed}: not {name}, which `verify_server_hostname` asks for"))
        }
        _ => Ok(listed),
    };
    let mut findings = vec![
        Finding::new("issued by", issuer),
        Finding::new("valid", term),
        Finding::new("names", named),
    ];
    if let Some(fault) = fault.filter(|_| findings.iter().all(|finding| finding.is_fine)) {
        findings.push(Finding::new("certificate", Err(fault.to_string())));
    }
    findings
}

/// What is wrong with a certificate, as agents check it.
fn verify(
    own: &CertificateDer<'_>,
    others: &[CertificateDer<'_>],
    authorities: Vec<CertificateDer<'static>>,
    name: Option<&str>,
) -> Option<CertificateError> {
    // One that is no certificate leaves nobody to trust.
    let verifier = trust::servers(authorities, Arc::new(ring::default_provider()));
    let Ok(verifier) = verifier else { return Some(CertificateError::UnknownIssuer) };
    let verifier: Arc<dyn ServerCertVerifier> =
        if name.is_some() { verifier } else { Arc::new(AnyName(verifier)) };
    // rustls always requires a name, although `AnyName` ignores it.
    let Ok(name) = ServerName::try_from(name.unwrap_or("localhost")) else {
        return Some(CertificateError::NotValidForName);
    };
    match verifier.verify_server_cert(own, others, &name, &[], UnixTime::now()) {
        Err(Error::InvalidCertificate(fault)) => Some(fault),
        Err(_) => Some(CertificateError::BadEncoding),
        Ok(_) => None,
    }
}

/// Whom a certificate is for.
fn names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.into_iter().flat_map(|names| &names.value.general_names);
    names.filter_map(shown).collect()
}

fn shown(name: &GeneralName<'_>) -> Option<String> {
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

/// How long the other agent may take for each step.
const TIMEOUT: Duration = Duration::from_secs(5);
