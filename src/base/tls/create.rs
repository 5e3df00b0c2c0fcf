//! Creates a private CA and issues certificates with the same names and attributes as Consul.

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

/// A certificate and its private key, both in PEM format.
pub struct PemCertificate {
    pub certificate: String,
    /// The private key, which must be kept secret.
    pub key: String,
}

#[derive(Clone, Copy)]
pub struct ValidityPeriod {
    /// The current time, as a duration since the Unix epoch.
    pub now: Duration,
    pub days: u32,
}

impl ValidityPeriod {
    fn lifetime(self) -> Duration {
        Duration::from_secs(u64::from(self.days) * 24 * 3_600)
    }
}

/// Creates a self-signed CA. If `domains` is not empty, name constraints restrict the CA to those
/// domains.
///
/// # Errors
/// Returns an error if a domain is not a valid name.
pub fn create_ca(
    name: &str,
    domains: &[String],
    validity: ValidityPeriod,
) -> Result<PemCertificate, TlsError> {
    let mut params = ca_params(name, validity.now, validity.lifetime());
    if !domains.is_empty() {
        let permitted = domains.iter().cloned().map(GeneralSubtree::DnsName);
        let permitted_subtrees = permitted.collect();
        let excluded_subtrees = Vec::new();
        params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees });
    }
    let key = KeyPair::generate().map_err(TlsError::unusable)?;
    let certificate = params.self_signed(&key).map_err(TlsError::unusable)?;
    Ok(PemCertificate { certificate: certificate.pem(), key: key.serialize_pem() })
}

/// The identity that a certificate is issued for.
pub struct CertificateSubject {
    /// The DNS names. The first is also used as the common name.
    pub names: Vec<String>,
    pub addresses: Vec<IpAddr>,
    /// Whether the certificate is valid for server authentication as well as client authentication.
    pub is_server: bool,
}

/// A CA certificate and its signing key, loaded from files.
pub struct CertificateAuthority(Issuer<'static, CaSigningKey>);

impl CertificateAuthority {
    /// Loads a CA created by [`create_ca`] or by Consul.
    ///
    /// # Errors
    /// Returns an error if a file is unreadable or invalid, or the key does not match the
    /// certificate.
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

    /// Issues a certificate with a newly generated key.
    ///
    /// # Errors
    /// Returns an error if a DNS name is invalid.
    pub fn issue(
        &self,
        subject: CertificateSubject,
        validity: ValidityPeriod,
    ) -> Result<PemCertificate, TlsError> {
        let mut params = certificate_params(
            subject.names.first().map_or_default(String::as_str),
            validity.now,
            validity.lifetime(),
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

pub(in crate::tls) fn ca_params(
    name: &str,
    now: Duration,
    lifetime: Duration,
) -> CertificateParams {
    let mut params = certificate_params(name, now, lifetime);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![
        KeyUsagePurpose::DigitalSignature,
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::CrlSign,
    ];
    params
}

/// Returns the subject and validity period of a certificate. `now` counts from the Unix epoch.
pub(in crate::tls) fn certificate_params(
    name: &str,
    now: Duration,
    lifetime: Duration,
) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = date_time_ymd(1970, 1, 1) + now;
    // Backdate the certificate, since the clocks of other hosts may be behind.
    params.not_before = now - CLOCK_SKEW_MAX;
    params.not_after = now + lifetime;
    params
}

/// A signing key in any format that rustls supports. rcgen's own key type cannot read Consul's
/// keys.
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

/// The signature scheme for each supported key type.
const SIGNATURE_SCHEMES: &[SignatureScheme] = &[
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PKCS1_SHA256,
];

const CLOCK_SKEW_MAX: Duration = Duration::from_secs(3_600);
