//! Creates and rotates the cluster CA, and issues the certificates of agents.
//!
//! A signing request contributes only its public key: the server chooses every other field of the
//! certificate. At a rotation, the old key signs the new CA's public key. This cross-signed
//! certificate (a bridge) lets agents that trust only an older CA verify new certificates.

use std::iter;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use rcgen::{
    CertificateParams, CertificateSigningRequestParams, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKey, PublicKeyData as _, SanType,
    SerialNumber, date_time_ymd,
};
use ring::rand::{SecureRandom as _, SystemRandom};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, DnsName};

use crate::model::cluster::enrolment::{
    Authority, Digest, ENROLMENT_SERVER_NAME, IssuedCertificate, PrivateKeyPem, RetiredAuthority,
    TrustedRoot,
};
use crate::model::name::NodeName;
use crate::model::time::Now;
use crate::tls::{ServerCertNames, TlsError, create};

/// Generates an ECDSA P-256 key.
///
/// # Errors
/// Returns an error if the system's random number generator fails.
pub fn generate_key() -> Result<PrivateKeyPem, TlsError> {
    Ok(PrivateKeyPem(
        KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(TlsError::unusable)?.serialize_pem(),
    ))
}

/// Returns the digest of the key's `SubjectPublicKeyInfo`, which identifies a machine.
///
/// # Errors
/// Returns an error if the key is invalid.
pub fn key_digest(key: &PrivateKeyPem) -> Result<Digest, TlsError> {
    Ok(Digest::of(&parse_key(key)?.subject_public_key_info()))
}

/// Creates a certificate signing request in PEM format, which proves possession of `key`.
///
/// # Errors
/// Returns an error if the key is invalid.
pub fn signing_request(key: &PrivateKeyPem) -> Result<String, TlsError> {
    let request = CertificateParams::default().serialize_request(&parse_key(key)?);
    request.and_then(|request| request.pem()).map_err(TlsError::unusable)
}

/// The public key of a signing request whose signature is valid.
pub struct RequestedKey(PublicKey);

impl RequestedKey {
    /// Verifies a signing request in PEM format, and discards everything but its public key.
    ///
    /// # Errors
    /// Returns an error if the request is malformed, its signature is invalid, or its key is not
    /// an ECDSA P-256 key.
    pub fn from_signing_request(pem: &str) -> Result<Self, TlsError> {
        let key = CertificateSigningRequestParams::from_pem(pem)
            .map_err(|_| refusal("the signing request is malformed or has an invalid signature"))?
            .public_key;
        // rcgen reports the algorithm of the signature, which does not determine the key's curve.
        if key.algorithm() != &PKCS_ECDSA_P256_SHA256 || key.der_bytes().len() != P256_KEY_BYTES {
            return Err(refusal("the signing request must have an ECDSA P-256 key"));
        }
        Ok(Self(key))
    }

    /// Returns the same digest as [`key_digest`] does for the private key.
    #[must_use]
    pub fn digest(&self) -> Digest {
        Digest::of(&self.0.subject_public_key_info())
    }
}

/// Creates the first CA of a cluster, with generation 1.
///
/// # Errors
/// Returns an error if the system's random number generator fails.
pub fn create_authority(now: Now) -> Result<Authority, TlsError> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(TlsError::unusable)?;
    let certificate = authority_params(&key, now)?.self_signed(&key).map_err(TlsError::unusable)?;
    Ok(Authority {
        generation: 1,
        certificate: certificate.pem(),
        key: PrivateKeyPem(key.serialize_pem()),
        created: now,
        retired: Vec::new(),
    })
}

/// Creates the successor of `old`, which stays trusted for `overlap`. Without an overlap, trust in
/// all earlier CAs ends at once and their certificates are dropped.
///
/// # Errors
/// Returns an error if the key or the certificate of `old` is invalid.
pub fn rotate_authority(
    old: &Authority,
    now: Now,
    overlap: Option<Duration>,
) -> Result<Authority, TlsError> {
    let new = create_authority(now)?;
    let key = parse_key(&new.key)?;
    let mut params = authority_params(&key, now)?;
    params.use_authority_key_identifier_extension = true;
    let bridge = params.signed_by(&key, &issuer(old)?).map_err(TlsError::unusable)?;
    let newest = RetiredAuthority {
        certificate: Some(old.certificate.clone()),
        bridge: bridge.pem(),
        trusted_until: now.after(overlap.unwrap_or_default()),
    };
    let mut retired: Vec<_> =
        iter::once(newest).chain(old.retired.iter().cloned()).take(RETIRED_MAX).collect();
    if overlap.is_none() {
        for earlier in &mut retired {
            earlier.certificate = None;
            earlier.trusted_until = earlier.trusted_until.min(now);
        }
    }
    Ok(Authority { generation: old.generation + 1, retired, ..new })
}

/// Returns the digest of the CA certificate's DER encoding, which join tokens contain.
///
/// # Errors
/// Returns an error if the certificate is not in PEM format.
pub fn authority_hash(authority: &Authority) -> Result<Digest, TlsError> {
    let certificate = CertificateDer::from_pem_slice(authority.certificate.as_bytes());
    Ok(Digest::of(&certificate.map_err(TlsError::unusable)?))
}

/// Returns the current CA, then the retired ones with the time at which trust in each ends.
#[must_use]
pub fn trusted_roots(authority: &Authority) -> Vec<TrustedRoot> {
    let current = TrustedRoot { certificate: authority.certificate.clone(), until: None };
    let retired = authority.retired.iter().filter_map(|retired| {
        let certificate = retired.certificate.clone()?;
        Some(TrustedRoot { certificate, until: Some(retired.trusted_until) })
    });
    iter::once(current).chain(retired).collect()
}

/// Returns the roots whose trust has not ended at `now`, starting with the current CA.
#[must_use]
pub fn roots_trusted_at(authority: &Authority, now: Now) -> Vec<String> {
    let roots = trusted_roots(authority).into_iter();
    let trusted = roots.filter(|root| root.until.is_none_or(|until| now < until));
    trusted.map(|root| root.certificate).collect()
}

/// Determines the names that a certificate has in addition to the loopback names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AgentRole {
    Server,
    Client { dns_names: Vec<String>, addresses: Vec<IpAddr> },
}

/// The contents of a certificate to be issued.
pub struct CertificateOrder<'a> {
    pub key: &'a RequestedKey,
    pub node: &'a NodeName,
    pub role: AgentRole,
    pub names: &'a ServerCertNames,
    pub now: Now,
    pub lifetime: Duration,
}

/// Issues an agent's certificate. Its chain also has the bridges and the CA certificates, in which
/// a joining agent looks for the hash in its join token.
///
/// # Errors
/// Returns an error if a client agent asks for a name that is invalid, or that belongs to the
/// servers or to another node.
pub fn issue_certificate(
    authority: &Authority,
    order: CertificateOrder<'_>,
) -> Result<IssuedCertificate, TlsError> {
    let CertificateOrder { key, node, role, names, now, lifetime } = order;
    let (dns_names, addresses) = match role {
        AgentRole::Server => {
            let server = names.for_datacenter(&names.datacenter);
            (vec![server, ENROLMENT_SERVER_NAME.to_owned()], Vec::new())
        }
        AgentRole::Client { dns_names, addresses } => {
            dns_names.iter().try_for_each(|name| check_client_name(name, node, names))?;
            (dns_names, addresses)
        }
    };
    let mut params =
        create::certificate_params(&node.to_string(), Duration::from_millis(now.0), lifetime);
    for name in dns_names.iter().map(String::as_str).chain(["localhost"]) {
        let name = normalize_name(name).try_into().map_err(TlsError::unusable)?;
        params.subject_alt_names.push(SanType::DnsName(name));
    }
    let loopback = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
    params.subject_alt_names.extend(addresses.into_iter().chain(loopback).map(SanType::IpAddress));
    params.serial_number = Some(random_serial_number()?);
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
    let leaf = params.signed_by(&key.0, &issuer(authority)?).map_err(TlsError::unusable)?;
    let roots = trusted_roots(authority);
    let mut chain = leaf.pem();
    chain.extend(authority.retired.iter().map(|retired| retired.bridge.as_str()));
    chain.extend(roots.iter().map(|root| root.certificate.as_str()));
    Ok(IssuedCertificate { chain, roots, generation: authority.generation, lifetime })
}

/// Returns the time at which an issued certificate expires, or `None` if it cannot be parsed.
#[must_use]
pub fn certificate_expiry(certificate: &IssuedCertificate) -> Option<Now> {
    let leaf = CertificateDer::from_pem_slice(certificate.chain.as_bytes()).ok()?;
    let (_, leaf) = x509_parser::parse_x509_certificate(&leaf).ok()?;
    let seconds = u64::try_from(leaf.validity().not_after.timestamp()).ok()?;
    Some(Now(0).after(Duration::from_secs(seconds)))
}

/// Refuses a name that is invalid, or that matches the servers of any datacenter or another node.
///
/// # Errors
/// Returns an error that quotes the name and gives the reason.
pub fn check_client_name(
    requested: &str,
    node: &NodeName,
    names: &ServerCertNames,
) -> Result<(), TlsError> {
    let name = normalize_name(requested);
    let without_wildcard = name.strip_prefix("*.").unwrap_or(&name);
    if DnsName::try_from(without_wildcard).is_err() || name.ends_with('.') {
        return Err(refusal(format!("{requested:?} in `dns_san` is not a DNS name")));
    }
    let domain = format!(".{}", normalize_name(&names.domain));
    let relative = name.strip_suffix(&domain).unwrap_or_default();
    let labels: Vec<_> = relative.split('.').collect();
    let parent = |name: &str| name.split_once('.').map(|(_, parent)| parent.to_owned());
    if matches!(labels.as_slice(), ["server" | "*", _])
        || parent(&name) == parent(ENROLMENT_SERVER_NAME)
    {
        return Err(refusal(format!("{requested:?} in `dns_san` is reserved for servers")));
    }
    let own_names = [format!("{node}.node"), format!("{node}.node.{}", names.datacenter)];
    if labels.iter().skip(1).any(|label| *label == "node")
        && (name.starts_with('*')
            || !own_names.iter().any(|own| own.eq_ignore_ascii_case(relative)))
    {
        return Err(refusal(format!("{requested:?} in `dns_san` belongs to another node")));
    }
    Ok(())
}

fn normalize_name(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

/// Returns the fields of a CA certificate or its bridge. Each CA has a different subject, because
/// verifiers look up the issuer of a certificate by name.
fn authority_params(key: &KeyPair, now: Now) -> Result<CertificateParams, TlsError> {
    let digest = Digest::of(&key.subject_public_key_info()).to_string();
    let name = format!("lictor cluster CA {digest:.16}");
    let mut params = create::ca_params(&name, Duration::from_millis(now.0), AUTHORITY_LIFETIME);
    // A bridge cannot be reissued, because its signing key is discarded. If a fast clock dated it
    // in the future, agents that trust only an older CA would be locked out until then.
    params.not_before = date_time_ymd(1970, 1, 1);
    params.serial_number = Some(random_serial_number()?);
    Ok(params)
}

/// rcgen derives its default from the public key, so a renewal would repeat the serial number
/// (RFC 5280 §4.1.2.2).
fn random_serial_number() -> Result<SerialNumber, TlsError> {
    let mut bytes = [0; 16];
    SystemRandom::new().fill(&mut bytes).map_err(TlsError::unusable)?;
    Ok(SerialNumber::from_slice(&bytes))
}

fn issuer(authority: &Authority) -> Result<Issuer<'static, KeyPair>, TlsError> {
    Issuer::from_ca_cert_pem(&authority.certificate, parse_key(&authority.key)?)
        .map_err(TlsError::unusable)
}

/// Parses a private key. The parser's error is dropped, since it can quote the input.
fn parse_key(key: &PrivateKeyPem) -> Result<KeyPair, TlsError> {
    KeyPair::from_pem(&key.0).map_err(|_| TlsError::unusable("the private key is invalid"))
}

fn refusal(reason: impl Into<String>) -> TlsError {
    TlsError::RefusedRequest(reason.into())
}

/// 100 years. Trust in a CA ends by rotation, not by expiry.
const AUTHORITY_LIFETIME: Duration = Duration::from_hours(36_525 * 24);

/// The number of retired CAs whose bridges are kept. rustls verifies at most 6 intermediates.
const RETIRED_MAX: usize = 4;

/// The length of an uncompressed point on the curve P-256.
const P256_KEY_BYTES: usize = 65;
