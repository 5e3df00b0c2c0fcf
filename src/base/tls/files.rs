//! Files in PEM form → certificates and keys.

use std::path::{Path, PathBuf};

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::public_key::PublicKey;
use x509_parser::x509::X509Version;

use crate::model::text;
use crate::model::tls_config::TlsFiles;
use crate::tls::TlsFault;

/// A certificate with those that lead to its issuer, and its key.
pub type OwnCertificate = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// The certificates of a file, at least one.
///
/// # Errors
/// [`TlsFault`], which names the file.
pub(in crate::tls) fn read_certificates(
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsFault> {
    let text = read(path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    match found {
        Ok(found) if found.is_empty() => Err(TlsFault::content(path, "no certificate in PEM form")),
        Ok(found) => Ok(found),
        Err(fault) => Err(TlsFault::content(path, fault.to_string())),
    }
}

/// The key of a file.
pub(in crate::tls) fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsFault> {
    let key = PrivateKeyDer::from_pem_slice(&read(path)?);
    key.map_err(|_| TlsFault::content(path, "no private key in PEM form without a password"))
}

/// This agent's own certificate, if it has one.
pub(in crate::tls) fn identity(files: &TlsFiles) -> Result<Option<OwnCertificate>, TlsFault> {
    let (Some(certificate), Some(key)) = (&files.cert_file, &files.key_file) else {
        return Ok(None);
    };
    read_identity(certificate, key).map(Some)
}

/// A certificate and its key.
///
/// # Errors
/// [`TlsFault`], which names the file.
pub fn read_identity(certificate: &Path, key: &Path) -> Result<OwnCertificate, TlsFault> {
    let certificates = read_certificates(certificate)?;
    if let Some(reason) = certificates.first().and_then(unsupported) {
        return Err(TlsFault::content(certificate, reason));
    }
    Ok((certificates, read_key(key)?))
}

/// Why no connection can be opened with a certificate, although OpenSSL makes such ones.
fn unsupported(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let how = "`lictor tls cert create` makes one that works";
    if parsed.version() != X509Version::V3 {
        return Some(format!(
            "it is a certificate of version 1, which cannot say whom it is for: give `openssl x509` an `-extfile`; {how}"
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
    Some(format!("it has {key}; {how}"))
}

/// The certificates of a file, and of all files in a folder.
///
/// # Errors
/// [`TlsFault`], which names the file.
pub fn read_authorities(
    file: Option<&Path>,
    folder: Option<&Path>,
) -> Result<Vec<CertificateDer<'static>>, TlsFault> {
    let mut found = Vec::new();
    if let Some(file) = file {
        found.extend(read_certificates(file)?);
    }
    for path in folder.map(in_folder).transpose()?.unwrap_or_default() {
        found.extend(read_certificates(&path)?);
    }
    Ok(found)
}

/// The files of a folder.
pub(in crate::tls) fn in_folder(folder: &Path) -> Result<Vec<PathBuf>, TlsFault> {
    let mut files = Vec::new();
    for entry in fs_err::read_dir(folder)? {
        let path = entry?.path();
        if path.is_file() {
            files.push(path);
        }
    }
    Ok(files)
}

/// Who issues the certificates of others; nobody where none is stated.
pub(in crate::tls) fn authorities(
    files: &TlsFiles,
) -> Result<Vec<CertificateDer<'static>>, TlsFault> {
    read_authorities(files.ca_file.as_deref(), files.ca_path.as_deref())
}

/// A file in PEM form, which is ASCII but for remarks between its parts.
fn read(path: &Path) -> Result<Vec<u8>, TlsFault> {
    Ok(text::decode_lossy(&fs_err::read(path)?).into_owned().into_bytes())
}

/// Shorter keys are not safe any more.
const RSA_BITS_MIN: usize = 2_048;

/// The lengths of the keys of the curves that are supported.
const CURVE_BITS: [usize; 2] = [256, 384];
