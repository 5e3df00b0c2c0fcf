//! Parses and generates the private keys that sign zones, and formats their DS records.

use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use data_encoding::HEXUPPER;
use hickory_proto::dnssec::crypto::{EcdsaSigningKey, Ed25519SigningKey};
use hickory_proto::dnssec::rdata::DNSKEY;
use hickory_proto::dnssec::{Algorithm, DigestType, DnsSecResult, PublicKeyBuf, SigningKey, TBS};
use lictor_base::util::text;
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::signature::Ed25519KeyPair;

use crate::zone::{folded_name, parse_zone_name};

/// A private key that signs a whole zone, including its DNSKEY records. `Debug` shows only the key
/// tag.
#[derive(Clone)]
pub struct ZoneKey {
    private: Arc<dyn SigningKey>,
    dnskey: DNSKEY,
    tag: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyAlgorithm {
    /// DNSSEC algorithm 13 (RFC 6605).
    EcdsaP256,
    /// DNSSEC algorithm 15 (RFC 8080).
    Ed25519,
}

/// The reason why a key file is unusable. No variant contains any of the file's contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("the file has no private key in PEM format")]
    NotPem,
    #[error("the file has more than one private key")]
    SeveralKeys,
    #[error("the file has a public key or a certificate, but no private key")]
    PublicKey,
    #[error("the key is encrypted")]
    Encrypted,
    #[error("the key is in SEC1 format (`EC PRIVATE KEY`) instead of PKCS#8")]
    Sec1,
    #[error("the key uses {0}, but only ECDSA P-256 and Ed25519 are supported")]
    Unsupported(&'static str),
    #[error("the P-256 key is damaged, or its public part is missing or compressed")]
    IncompleteP256,
    #[error("the key is damaged, or is neither an ECDSA P-256 nor an Ed25519 key")]
    Invalid,
}

impl ZoneKey {
    /// Parses a PKCS#8 private key in PEM format (RFC 7468 §10).
    ///
    /// # Errors
    /// Returns a [`KeyError`] unless the file has exactly one supported key.
    pub fn from_pem(file: &[u8]) -> Result<Self, KeyError> {
        let der = decode_pem(&text::decode(file).map_err(|_| KeyError::NotPem)?)?;
        // OpenSSL omits the public key of an Ed25519 key, which hickory's own parser requires.
        let private: Arc<dyn SigningKey> = match Ed25519KeyPair::from_pkcs8_maybe_unchecked(&der) {
            Ok(pair) => Arc::new(Ed25519SigningKey::from_ed25519(pair)),
            Err(_) => Arc::new(
                EcdsaSigningKey::from_pkcs8(&der.as_slice().into(), Algorithm::ECDSAP256SHA256)
                    .map_err(|_| explain_rejected_key(&der))?,
            ),
        };
        let dnskey = DNSKEY::from_key(&private.to_public_key().map_err(|_| KeyError::Invalid)?);
        let tag = dnskey.calculate_key_tag().map_err(|_| KeyError::Invalid)?;
        Ok(Self { private, dnskey, tag })
    }

    /// Generates a key in PEM format. Returns `None` if the system has no source of randomness.
    #[must_use]
    pub fn generate_pem(algorithm: KeyAlgorithm) -> Option<String> {
        let der = match algorithm {
            KeyAlgorithm::EcdsaP256 => {
                let key = EcdsaSigningKey::generate_pkcs8(Algorithm::ECDSAP256SHA256).ok()?;
                key.secret_pkcs8_der().to_vec()
            }
            // ring would generate version 2 of PKCS#8, which OpenSSL 3.0 cannot read.
            KeyAlgorithm::Ed25519 => {
                let mut seed = [0; 32];
                SystemRandom::new().fill(&mut seed).ok()?;
                [ED25519_PKCS8_PREFIX, &seed].concat()
            }
        };
        let lines: Vec<_> = der.chunks(PEM_LINE_BYTES).map(|line| STANDARD.encode(line)).collect();
        let body = lines.join("\n");
        Some(format!("-----BEGIN PRIVATE KEY-----\n{body}\n-----END PRIVATE KEY-----\n"))
    }

    /// Formats the key's SHA-256 DS record (RFC 4509). Returns `None` if `zone` is not a domain
    /// name below the root.
    #[must_use]
    pub fn format_ds_record(&self, zone: &str) -> Option<String> {
        let apex = parse_zone_name(zone).filter(|name| !name.is_root())?;
        let digest = self.dnskey.to_digest(&apex, DigestType::SHA256).ok()?;
        let algorithm = u8::from(self.algorithm());
        let digest = HEXUPPER.encode(digest.as_ref());
        Some(format!("{} IN DS {} {algorithm} 2 {digest}", folded_name(&apex), self.tag))
    }

    /// Returns the key tag (RFC 4034 §B).
    #[must_use]
    pub fn tag(&self) -> u16 {
        self.tag
    }

    pub(super) fn dnskey(&self) -> &DNSKEY {
        &self.dnskey
    }
}

/// Lets hickory's signer, which takes ownership of a key, share this one.
impl SigningKey for ZoneKey {
    fn sign(&self, tbs: &TBS) -> DnsSecResult<Vec<u8>> {
        self.private.sign(tbs)
    }

    fn to_public_key(&self) -> DnsSecResult<PublicKeyBuf> {
        self.private.to_public_key()
    }

    fn algorithm(&self) -> Algorithm {
        self.private.algorithm()
    }
}

impl PartialEq for ZoneKey {
    fn eq(&self, other: &Self) -> bool {
        self.dnskey == other.dnskey
    }
}

impl fmt::Debug for ZoneKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ZoneKey").field("tag", &self.tag).finish_non_exhaustive()
    }
}

impl KeyError {
    /// Returns advice on how to get a usable key.
    #[must_use]
    pub fn hint(self) -> &'static str {
        match self {
            Self::Encrypted | Self::Sec1 => "convert it with `openssl pkey -in OLD -out NEW`",
            Self::IncompleteP256 => {
                "convert it with `openssl ec -in OLD -conv_form uncompressed | openssl pkey -out NEW`"
            }
            Self::SeveralKeys => "put each key in its own file",
            Self::NotPem | Self::PublicKey | Self::Unsupported(_) | Self::Invalid => {
                "`lictor dnssec keygen FILE` creates a key"
            }
        }
    }
}

/// Returns the contents of the only private key block. Other blocks and text are ignored.
fn decode_pem(text: &str) -> Result<Vec<u8>, KeyError> {
    let blocks = text.split("-----BEGIN ").skip(1).filter_map(|block| block.split_once("-----"));
    let (keys, others): (Vec<_>, Vec<_>) =
        blocks.partition(|(label, _)| label.ends_with("PRIVATE KEY"));
    let is_public = |label: &str| label.ends_with("PUBLIC KEY") || label == "CERTIFICATE";
    match keys.as_slice() {
        [] if others.iter().any(|(label, _)| is_public(label)) => Err(KeyError::PublicKey),
        [("PRIVATE KEY", rest)] => {
            let (body, _) = rest.split_once("-----END ").ok_or(KeyError::Invalid)?;
            STANDARD.decode(body.replace(char::is_whitespace, "")).map_err(|_| KeyError::Invalid)
        }
        [("ENCRYPTED PRIVATE KEY", _)] => Err(KeyError::Encrypted),
        [("EC PRIVATE KEY", _)] => Err(KeyError::Sec1),
        [("RSA PRIVATE KEY", _)] => Err(KeyError::Unsupported("RSA")),
        [] | [_] => Err(KeyError::NotPem),
        _ => Err(KeyError::SeveralKeys),
    }
}

/// Names the algorithm of a rejected PKCS#8 key, from the object identifier near its start.
fn explain_rejected_key(der: &[u8]) -> KeyError {
    let has_oid = |oid: &[u8]| der.windows(oid.len()).take(32).any(|bytes| bytes == oid);
    if has_oid(P256_OID) {
        return KeyError::IncompleteP256;
    }
    let known = UNSUPPORTED_OIDS.iter().find(|(oid, _)| has_oid(oid));
    known.map_or(KeyError::Invalid, |(_, name)| KeyError::Unsupported(name))
}

/// DER-encoded object identifiers (RFC 8017 §A.1, RFC 5480 §2.1.1.1, RFC 8410 §3).
const UNSUPPORTED_OIDS: [(&[u8], &str); 5] = [
    (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01", "RSA"),
    (b"\x06\x05\x2b\x81\x04\x00\x22", "ECDSA P-384"),
    (b"\x06\x05\x2b\x81\x04\x00\x23", "ECDSA P-521"),
    (b"\x06\x03\x2b\x65\x6e", "X25519"),
    (b"\x06\x03\x2b\x65\x71", "Ed448"),
];

const P256_OID: &[u8] = b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";

/// The bytes that precede the seed of an Ed25519 key in version 1 of PKCS#8 (RFC 8410 §7).
const ED25519_PKCS8_PREFIX: &[u8] =
    b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// The bytes that fill a line of 64 characters (RFC 7468 §2).
const PEM_LINE_BYTES: usize = 48;
