//! Public keys, in PEM or as JSON Web Keys (RFC 7517), and whether one made a signature. Keys are compared with the
//! algorithm that a token names, so that none is taken for a secret or for a key of another kind.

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
    /// By which tokens name it; empty where it has no name.
    id: String,
    /// The only algorithm that it is for; empty where it does not say.
    algorithm: String,
    material: KeyMaterial,
}

enum KeyMaterial {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// A point on a curve.
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

impl JwtPublicKey {
    /// Whether a token has this key's signature.
    pub(in crate::login::jwt) fn has_signed(&self, token: &UnverifiedJwt<'_>) -> bool {
        let differ = |claimed: &str, expected: &str| {
            !claimed.is_empty() && !expected.is_empty() && claimed != expected
        };
        if differ(&token.key_id, &self.id) || differ(&token.algorithm, &self.algorithm) {
            return false;
        }
        let (signed, signature) = (token.signing_input.as_bytes(), token.signature.as_slice());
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

    /// Reads a JSON Web Key. Nothing where it is of a kind that signs no tokens here.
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
        // RFC 7517 §4.2: another one encrypts.
        if text("use").is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let field_or_empty = |name| text(name).unwrap_or_default().to_owned();
        Some(Self { id: field_or_empty("kid"), algorithm: field_or_empty("alg"), material })
    }

    /// Reads a key, or that of a certificate, in DER.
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

/// Reads keys in PEM form.
pub(in crate::login::jwt) fn parse_pem_keys(
    pems: &[String],
) -> Result<Vec<JwtPublicKey>, LoginError> {
    let read = |(index, text): (usize, &String)| {
        let mut parts = Pem::iter_from_buffer(text.as_bytes()).filter_map(Result::ok);
        let key = parts.find_map(|part| JwtPublicKey::from_der(&part.label, &part.contents));
        let invalid = || {
            LoginError::InvalidConfig(format!(
                "error parsing public key JWTValidationPubKeys[{index}]: data does not contain any valid RSA, ECDSA, or ED25519 public keys (RSA counts from 2048 bits on, ECDSA with P-256 and P-384)"
            ))
        };
        key.ok_or_else(invalid)
    };
    pems.iter().enumerate().map(read).collect()
}

/// How an algorithm signs with RSA.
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

/// A number without the zeros before it.
fn strip_leading_zeros(number: &[u8]) -> Vec<u8> {
    number.iter().copied().skip_while(|byte| *byte == 0).collect()
}

/// What settings may name.
pub(in crate::login::jwt) const ALGORITHMS: &[&str] =
    &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA"];

/// The shortest modulus of an RSA key whose signature counts.
const RSA_BYTES_MIN: usize = 2_048 / 8;

/// Begins a point of which both sides follow.
const UNCOMPRESSED_POINT: u8 = 4;

const P256_OID: &str = "1.2.840.10045.3.1.7";

const P384_OID: &str = "1.3.132.0.34";

const ED25519_OID: &str = "1.3.101.112";
