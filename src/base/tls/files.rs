//! Files in PEM form → certificates and keys.

use std::path::{Path, PathBuf};

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::public_key::PublicKey;
use x509_parser::x509::X509Version;

use crate::model::text;
use crate::model::tls_config::TlsFiles;
use crate::tls::TlsError;

/// A certificate with those that lead to its issuer, and its key.
pub type TlsIdentity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// The certificates of a file, at least one.
///
/// # Errors
/// [`TlsError`], which names the file.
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

/// The key of a file.
pub(in crate::tls) fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let key = PrivateKeyDer::from_pem_slice(&read_pem(path)?);
    key.map_err(|_| {
        TlsError::invalid_content(path, "no private key in PEM form without a password")
    })
}

/// This agent's own certificate, if it has one.
pub(in crate::tls) fn load_identity(files: &TlsFiles) -> Result<Option<TlsIdentity>, TlsError> {
    let (Some(certificate), Some(key)) = (&files.cert_file, &files.key_file) else {
        return Ok(None);
    };
    read_identity(certificate, key).map(Some)
}

/// A certificate and its key.
///
/// # Errors
/// [`TlsError`], which names the file.
pub fn read_identity(certificate: &Path, key: &Path) -> Result<TlsIdentity, TlsError> {
    let certificates = read_certificates(certificate)?;
    if let Some(reason) = certificates.first().and_then(unsupported_reason) {
        return Err(TlsError::invalid_content(certificate, reason));
    }
    Ok((certificates, read_key(key)?))
}

/// Why no connection can be opened with a certificate, although OpenSSL makes such ones.
fn unsupported_reason(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let hint = "`lictor tls cert create` makes one that works";
    if parsed.version() != X509Version::V3 {
        return Some(format!(
            "it is a certificate of version 1, which cannot say whom it is for: give `openssl x509` an `-extfile`; {hint}"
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

/// The certificates of a file, and of all files in a folder.
///
/// # Errors
/// [`TlsError`], which names the file.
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

/// The files of a folder.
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

/// Who issues the certificates of others; nobody where none is stated.
pub(in crate::tls) fn load_ca_certificates(
    files: &TlsFiles,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    read_ca_certificates(files.ca_file.as_deref(), files.ca_path.as_deref())
}

/// A file in PEM form, which is ASCII but for remarks between its parts.
fn read_pem(path: &Path) -> Result<Vec<u8>, TlsError> {
    Ok(text::decode_lossy(&fs_err::read(path)?).into_owned().into_bytes())
}

/// Shorter keys are not safe any more.
const RSA_BITS_MIN: usize = 2_048;

/// The lengths of the keys of the curves that are supported.
const CURVE_BITS: [usize; 2] = [256, 384];
