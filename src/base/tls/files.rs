//! Reads certificates and private keys from PEM files.

use std::path::{Path, PathBuf};

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::public_key::PublicKey;
use x509_parser::x509::X509Version;

use crate::model::config::tls::TlsFiles;
use crate::tls::TlsError;
use crate::util::text;

/// A certificate chain and its private key.
pub type TlsIdentity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Reads all certificates from a PEM file.
///
/// # Errors
/// Returns an error if the file is unreadable, invalid or contains no certificate.
pub(in crate::tls) fn read_certificates(
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = read_pem(path)?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    match certificates {
        Ok(certificates) if certificates.is_empty() => {
            Err(TlsError::invalid_content(path, "no certificate in PEM form"))
        }
        Ok(certificates) => Ok(certificates),
        Err(error) => Err(TlsError::invalid_content(path, error.to_string())),
    }
}

/// Reads an unencrypted private key from a PEM file.
pub(in crate::tls) fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let key = PrivateKeyDer::from_pem_slice(&read_pem(path)?);
    key.map_err(|_| {
        TlsError::invalid_content(path, "no private key in PEM form without a password")
    })
}

/// Loads the agent's certificate and key, or returns `None` if they are not configured.
pub(in crate::tls) fn load_configured_certificate_and_key(
    files: &TlsFiles,
) -> Result<Option<TlsIdentity>, TlsError> {
    let (Some(certificate), Some(key)) = (&files.cert_file, &files.key_file) else {
        return Ok(None);
    };
    read_certificate_and_key(certificate, key).map(Some)
}

/// Reads a certificate chain and its private key.
///
/// # Errors
/// Returns an error that names the unreadable or invalid file.
pub fn read_certificate_and_key(certificate: &Path, key: &Path) -> Result<TlsIdentity, TlsError> {
    let certificates = read_certificates(certificate)?;
    if let Some(reason) = certificates.first().and_then(explain_unsupported_certificate) {
        return Err(TlsError::invalid_content(certificate, reason));
    }
    Ok((certificates, read_key(key)?))
}

/// Explains why a certificate is unsupported, if it is. OpenSSL can create certificates that lictor
/// cannot use.
fn explain_unsupported_certificate(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let hint = "`lictor tls cert create` makes one that works";
    if parsed.version() != X509Version::V3 {
        return Some(format!(
            "it is a version 1 certificate, which cannot have subject alternative names: pass `-extfile` to `openssl x509`; {hint}"
        ));
    }
    let key = match parsed.public_key().parsed().ok()? {
        PublicKey::RSA(key) if key.key_size() < RSA_BITS_MIN => {
            format!("an RSA key of {} bits: at least {RSA_BITS_MIN} are needed", key.key_size())
        }
        PublicKey::EC(key) if !CURVE_BITS.contains(&key.key_size()) => {
            "an elliptic curve other than P-256 and P-384".to_owned()
        }
        _ => return None,
    };
    Some(format!("it has {key}; {hint}"))
}

/// Reads the CA certificates from `file` and from every file in `dir`.
///
/// # Errors
/// Returns an error that names the unreadable or invalid file.
pub fn read_ca_certificates(
    file: Option<&Path>,
    dir: Option<&Path>,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let mut certificates = Vec::new();
    if let Some(file) = file {
        certificates.extend(read_certificates(file)?);
    }
    for path in dir.map(list_files).transpose()?.unwrap_or_default() {
        certificates.extend(read_certificates(&path)?);
    }
    Ok(certificates)
}

pub(in crate::tls) fn list_files(dir: &Path) -> Result<Vec<PathBuf>, TlsError> {
    let mut files = Vec::new();
    for entry in fs_err::read_dir(dir)? {
        let path = entry?.path();
        if path.is_file() {
            files.push(path);
        }
    }
    Ok(files)
}

/// Loads the configured CA certificates. The list is empty if none are configured.
pub(in crate::tls) fn load_ca_certificates(
    files: &TlsFiles,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    read_ca_certificates(files.ca_file.as_deref(), files.ca_path.as_deref())
}

/// Reads a PEM file as text. Invalid characters are replaced instead of causing an error, since
/// they can occur only in comments outside the base64 blocks.
fn read_pem(path: &Path) -> Result<Vec<u8>, TlsError> {
    Ok(text::decode_lossy(&fs_err::read(path)?).into_owned().into_bytes())
}

/// Shorter RSA keys are no longer considered secure.
const RSA_BITS_MIN: usize = 2_048;

/// Key sizes of the supported elliptic curves, P-256 and P-384.
const CURVE_BITS: [usize; 2] = [256, 384];
