//! An authority of one's own, and certificates that it issues, with the names and terms that Consul gives them.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints, PublicKeyData,
    SanType, SignatureAlgorithm, SigningKey, SubjectPublicKeyInfo, date_time_ymd,
};
use rustls::SignatureScheme;
use rustls::crypto::ring::sign::any_supported_type;

use crate::tls::{TlsError, files};

/// A certificate and its key, both in PEM form.
pub struct PemCertificate {
    /// Everybody may see it.
    pub certificate: String,
    /// Nobody else may.
    pub key: String,
}

/// How long a certificate is valid.
#[derive(Clone, Copy)]
pub struct ValidityPeriod {
    /// Time since 1970.
    pub now: Duration,
    pub days: u32,
}

/// Creates an authority. Where `domains` are stated, nobody trusts it for names outside them.
///
/// # Errors
/// [`TlsError`], for a domain that is no name.
pub fn create_ca(
    name: &str,
    domains: &[String],
    validity: ValidityPeriod,
) -> Result<PemCertificate, TlsError> {
    let mut params = certificate_params(name, validity);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![
        KeyUsagePurpose::DigitalSignature,
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::CrlSign,
    ];
    if !domains.is_empty() {
        let permitted = domains.iter().cloned().map(GeneralSubtree::DnsName);
        let (permitted_subtrees, excluded_subtrees) = (permitted.collect(), Vec::new());
        params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees });
    }
    let key = KeyPair::generate().map_err(TlsError::unusable)?;
    let certificate = params.self_signed(&key).map_err(TlsError::unusable)?;
    Ok(PemCertificate { certificate: certificate.pem(), key: key.serialize_pem() })
}

/// Whom a certificate is for.
pub struct CertificateSubject {
    /// Its names in DNS; the first is also the subject.
    pub names: Vec<String>,
    pub addresses: Vec<IpAddr>,
    /// Whether it may answer connections, and not only open them.
    pub is_server: bool,
}

/// An authority whose files were read.
pub struct CertificateAuthority(Issuer<'static, CaSigningKey>);

impl CertificateAuthority {
    /// Reads what [`create_ca`] created, or Consul.
    ///
    /// # Errors
    /// [`TlsError`], also for a key that belongs to another certificate.
    pub fn read(certificate: &Path, key: &Path) -> Result<Self, TlsError> {
        let certificates = files::read_certificates(certificate)?;
        let ca_certificate =
            certificates.first().ok_or_else(|| TlsError::invalid_content(certificate, "empty"))?;
        let unusable =
            |path: &Path, error: &dyn ToString| TlsError::invalid_content(path, error.to_string());
        let (_, parsed) = x509_parser::parse_x509_certificate(ca_certificate)
            .map_err(|f| unusable(certificate, &f))?;
        let signer = any_supported_type(&files::read_key(key)?).map_err(|f| unusable(key, &f))?;
        let public = signer.public_key().map(|public| public.as_ref().to_vec());
        if public.as_deref() != Some(parsed.public_key().raw) {
            let message = format!("this key does not belong to {}", certificate.display());
            return Err(TlsError::invalid_content(key, message));
        }
        let public = SubjectPublicKeyInfo::from_der(parsed.public_key().raw)
            .map_err(|error| unusable(certificate, &error))?;
        let issuer = Issuer::from_ca_cert_der(ca_certificate, CaSigningKey { signer, public })
            .map_err(|error| unusable(certificate, &error))?;
        Ok(Self(issuer))
    }

    /// Issues a certificate with a key of its own.
    ///
    /// # Errors
    /// [`TlsError`], for a name that is none.
    pub fn issue(
        &self,
        subject: CertificateSubject,
        validity: ValidityPeriod,
    ) -> Result<PemCertificate, TlsError> {
        let mut params = certificate_params(
            subject.names.first().map(String::as_str).unwrap_or_default(),
            validity,
        );
        for name in subject.names {
            let name = name.try_into().map_err(TlsError::unusable)?;
            params.subject_alt_names.push(SanType::DnsName(name));
        }
        params.subject_alt_names.extend(subject.addresses.into_iter().map(SanType::IpAddress));
        params.use_authority_key_identifier_extension = true;
        params.key_usages =
            vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        if subject.is_server {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let key = KeyPair::generate().map_err(TlsError::unusable)?;
        let certificate = params.signed_by(&key, &self.0).map_err(TlsError::unusable)?;
        Ok(PemCertificate { certificate: certificate.pem(), key: key.serialize_pem() })
    }
}

fn certificate_params(name: &str, validity: ValidityPeriod) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = date_time_ymd(1970, 1, 1) + validity.now;
    // Clocks of other machines may be behind.
    params.not_before = now - CLOCK_SKEW_MAX;
    params.not_after = now + Duration::from_secs(u64::from(validity.days) * 24 * 3_600);
    params
}

/// A key in any form that rustls reads; rcgen's own would not read Consul's.
struct CaSigningKey {
    signer: Arc<dyn rustls::sign::SigningKey>,
    public: SubjectPublicKeyInfo,
}

impl PublicKeyData for CaSigningKey {
    fn der_bytes(&self) -> &[u8] {
        self.public.der_bytes()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.public.algorithm()
    }
}

impl SigningKey for CaSigningKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signer = self.signer.choose_scheme(SIGNATURE_SCHEMES);
        let signer = signer.ok_or(rcgen::Error::UnsupportedSignatureAlgorithm)?;
        signer.sign(message).map_err(|_| rcgen::Error::RemoteKeyError)
    }
}

/// How each kind of key signs certificates.
const SIGNATURE_SCHEMES: &[SignatureScheme] = &[
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PKCS1_SHA256,
];

const CLOCK_SKEW_MAX: Duration = Duration::from_secs(3_600);
