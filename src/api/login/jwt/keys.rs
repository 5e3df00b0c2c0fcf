//! Parses public keys from PEM or JWK (RFC 7517) and verifies signatures with them.
//!
//! The token's algorithm must fit the key type, so a public key is never used as an HMAC secret or
//! as a key of another type.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;
use x509_parser::pem::Pem;
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::PublicKey as Parsed;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::login::LoginError;
use crate::login::jwt::UnverifiedJwt;

pub(in crate::login::jwt) struct JwtPublicKey {
    /// The key ID (`kid`); empty if the key has none.
    id: String,
    /// The only algorithm that the key may be used with; empty if unrestricted.
    algorithm: String,
    material: KeyMaterial,
}

enum KeyMaterial {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// A public key on the NIST P-256 curve, as an encoded curve point.
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

impl JwtPublicKey {
    /// Returns whether this key verifies the token's signature.
    pub(in crate::login::jwt) fn verifies_signature(&self, token: &UnverifiedJwt<'_>) -> bool {
        let differ = |claimed: &str, expected: &str| {
            !claimed.is_empty() && !expected.is_empty() && claimed != expected
        };
        if differ(&token.key_id, &self.id) || differ(&token.algorithm, &self.algorithm) {
            return false;
        }
        let signed = token.signing_input.as_bytes();
        let signature = token.signature.as_slice();
        match (&self.material, token.algorithm.as_str()) {
            (KeyMaterial::Rsa { modulus, exponent }, algorithm) => {
                let key = RsaPublicKeyComponents { n: modulus, e: exponent };
                rsa_parameters(algorithm)
                    .is_some_and(|parameters| key.verify(parameters, signed, signature).is_ok())
            }
            (KeyMaterial::P256(point), "ES256") => {
                let key = UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, point);
                key.verify(signed, signature).is_ok()
            }
            (KeyMaterial::P384(point), "ES384") => {
                let key = UnparsedPublicKey::new(&signature::ECDSA_P384_SHA384_FIXED, point);
                key.verify(signed, signature).is_ok()
            }
            (KeyMaterial::Ed25519(point), "EdDSA") => {
                let key = UnparsedPublicKey::new(&signature::ED25519, point);
                key.verify(signed, signature).is_ok()
            }
            (KeyMaterial::P256(_) | KeyMaterial::P384(_) | KeyMaterial::Ed25519(_), _) => false,
        }
    }

    /// Parses a JSON Web Key. Returns `None` if it is malformed or not a supported signing key.
    pub(in crate::login::jwt) fn from_jwk(key: &Value) -> Option<Self> {
        let text = |name: &str| key.get(name).and_then(Value::as_str);
        let bytes =
            |name: &str| BASE64_URL_SAFE_NO_PAD.decode(text(name)?.trim_end_matches('=')).ok();
        let point = |size: usize| {
            let coordinates = [bytes("x")?, bytes("y")?];
            let is_valid = coordinates.iter().all(|coordinate| coordinate.len() == size);
            is_valid.then(|| [&[UNCOMPRESSED_POINT], coordinates.concat().as_slice()].concat())
        };
        let material = match (text("kty")?, text("crv")) {
            ("RSA", _) => KeyMaterial::Rsa {
                modulus: strip_leading_zeros(&bytes("n")?),
                exponent: strip_leading_zeros(&bytes("e")?),
            },
            ("EC", Some("P-256")) => KeyMaterial::P256(point(32)?),
            ("EC", Some("P-384")) => KeyMaterial::P384(point(48)?),
            ("OKP", Some("Ed25519")) => KeyMaterial::Ed25519(bytes("x")?),
            _ => return None,
        };
        // RFC 7517 §4.2: skip keys that are not meant for signatures.
        if text("use").is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let field_or_empty = |name| text(name).unwrap_or_default().to_owned();
        Some(Self { id: field_or_empty("kid"), algorithm: field_or_empty("alg"), material })
    }

    /// Parses a DER-encoded public key, or extracts the key from a certificate.
    fn from_der(label: &str, der: &[u8]) -> Option<Self> {
        let certificate;
        let key = if label == "CERTIFICATE" {
            certificate = x509_parser::parse_x509_certificate(der).ok()?.1;
            certificate.public_key().clone()
        } else {
            SubjectPublicKeyInfo::from_der(der).ok()?.1
        };
        let data = key.subject_public_key.data.to_vec();
        let curve = key.algorithm.parameters.as_ref().and_then(|curve| curve.as_oid().ok());
        let curve = curve.map(|curve| curve.to_id_string());
        let material = match (key.parsed().ok()?, curve.as_deref()) {
            (Parsed::RSA(rsa), _) if RSA_BYTES_MIN <= strip_leading_zeros(rsa.modulus).len() => {
                KeyMaterial::Rsa {
                    modulus: strip_leading_zeros(rsa.modulus),
                    exponent: strip_leading_zeros(rsa.exponent),
                }
            }
            (Parsed::EC(_), Some(P256_OID)) => KeyMaterial::P256(data),
            (Parsed::EC(_), Some(P384_OID)) => KeyMaterial::P384(data),
            _ if key.algorithm.algorithm.to_id_string() == ED25519_OID => {
                KeyMaterial::Ed25519(data)
            }
            _ => return None,
        };
        Some(Self { id: String::new(), algorithm: String::new(), material })
    }
}

pub(in crate::login::jwt) fn parse_pem_keys(
    pems: &[String],
) -> Result<Vec<JwtPublicKey>, LoginError> {
    let read = |(index, text): (usize, &String)| {
        let mut parts = Pem::iter_from_buffer(text.as_bytes()).filter_map(Result::ok);
        let key = parts.find_map(|part| JwtPublicKey::from_der(&part.label, &part.contents));
        let invalid = || {
            LoginError::InvalidConfig(format!(
                "error parsing public key JWTValidationPubKeys[{index}]: data does not contain any valid RSA, ECDSA, or ED25519 public keys (RSA needs at least 2048 bits, ECDSA needs P-256 or P-384)"
            ))
        };
        key.ok_or_else(invalid)
    };
    pems.iter().enumerate().map(read).collect()
}

fn rsa_parameters(algorithm: &str) -> Option<&'static RsaParameters> {
    match algorithm {
        "RS256" => Some(&signature::RSA_PKCS1_2048_8192_SHA256),
        "RS384" => Some(&signature::RSA_PKCS1_2048_8192_SHA384),
        "RS512" => Some(&signature::RSA_PKCS1_2048_8192_SHA512),
        "PS256" => Some(&signature::RSA_PSS_2048_8192_SHA256),
        "PS384" => Some(&signature::RSA_PSS_2048_8192_SHA384),
        "PS512" => Some(&signature::RSA_PSS_2048_8192_SHA512),
        _ => None,
    }
}

fn strip_leading_zeros(number: &[u8]) -> Vec<u8> {
    number.iter().copied().skip_while(|byte| *byte == 0).collect()
}

/// The algorithms that `JWTSupportedAlgs` may list.
pub(in crate::login::jwt) const ALGORITHMS: &[&str] =
    &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA"];

/// Minimum size of an RSA modulus.
const RSA_BYTES_MIN: usize = 2_048 / 8;

/// Prefix byte of an uncompressed curve point, followed by both coordinates.
const UNCOMPRESSED_POINT: u8 = 4;

const P256_OID: &str = "1.2.840.10045.3.1.7";

const P384_OID: &str = "1.3.132.0.34";

const ED25519_OID: &str = "1.3.101.112";
