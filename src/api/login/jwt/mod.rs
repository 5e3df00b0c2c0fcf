//! Verifies JWTs (RFC 7519): checks the signature, validates the claims and maps them to an
//! identity.

mod claims;

mod keys;

mod remote;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use lictor_base::model::time::Now;
use serde_json::{Map, Value};

use self::claims::{ClaimMappings, ClaimRules};
use self::keys::JwtPublicKey;
use self::remote::{JwtKeySet, RemoteKeyCache};
use crate::login::settings::AuthMethodSettings;
use crate::login::{LoginError, VerifiedIdentity};

/// The trusted keys, claim rules and claim mappings of a `jwt` auth method.
pub(in crate::login) struct JwtVerifier {
    keys: VerifierKeys,
    /// Accepted signature algorithms. If empty, any algorithm that fits a key is accepted.
    algorithms: Vec<String>,
    rules: ClaimRules,
    mappings: ClaimMappings,
}

enum VerifierKeys {
    Static(Vec<JwtPublicKey>),
    Remote(RemoteKeyCache),
}

/// A parsed JWT whose signature has not been checked yet.
pub(in crate::login) struct UnverifiedJwt<'a> {
    /// The `alg` header.
    algorithm: String,
    /// The `kid` header; empty if absent.
    key_id: String,
    signing_input: &'a str,
    signature: Vec<u8>,
    claims: Map<String, Value>,
}

impl JwtVerifier {
    pub(in crate::login) fn new(mut settings: AuthMethodSettings) -> Result<Self, LoginError> {
        let static_keys = settings.take_string_list("JWTValidationPubKeys")?;
        let remote = REMOTE_KEY_SOURCES.map(|source| {
            (source, settings.take_string(source.url_key), settings.take_string(source.ca_cert_key))
        });
        let algorithms = settings.take_string_list("JWTSupportedAlgs")?;
        let rules = ClaimRules::from_settings(&mut settings)?;
        let mappings = ClaimMappings::from_settings(&mut settings)?;
        settings.reject_unknown_keys()?;
        if let Some(unknown) =
            algorithms.iter().find(|name| !keys::ALGORITHMS.contains(&name.as_str()))
        {
            return fail_with_invalid_config(format!("Invalid supported algorithm: {unknown}"));
        }
        if !algorithms.is_empty() && algorithms.iter().all(|name| name == UNSUPPORTED_ALGORITHM) {
            return fail_with_invalid_config(format!("{UNSUPPORTED_ALGORITHM} is not supported"));
        }
        let mut sources = Vec::new();
        for (source, url, ca_cert) in remote {
            let url = url?;
            let ca_cert = ca_cert?;
            if !url.is_empty() {
                let keys = RemoteKeyCache::new(source.is_discovery, url, &ca_cert);
                let invalid = || {
                    let text = "could not parse CA PEM value successfully";
                    LoginError::InvalidConfig(format!(
                        "error checking {}: {text}",
                        source.ca_cert_key
                    ))
                };
                sources.push(VerifierKeys::Remote(keys.ok_or_else(invalid)?));
            } else if !ca_cert.is_empty() {
                let url = source.url_key;
                let ca_cert = source.ca_cert_key;
                return fail_with_invalid_config(format!(
                    "'{ca_cert}' should not be set unless '{url}' is set"
                ));
            }
        }
        if !static_keys.is_empty() {
            sources.push(VerifierKeys::Static(keys::parse_pem_keys(&static_keys)?));
        }
        let (Some(keys), true) = (sources.pop(), sources.is_empty()) else {
            let text = "exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type \"jwt\"";
            return fail_with_invalid_config(text.to_owned());
        };
        Ok(Self { keys, algorithms, rules, mappings })
    }

    /// Checks that the signing keys can be fetched, if they come from a JWKS or OIDC discovery URL.
    pub(in crate::login) async fn check_keys_fetchable(&self, now: Now) -> Result<(), LoginError> {
        match &self.keys {
            VerifierKeys::Static(_) => Ok(()),
            VerifierKeys::Remote(remote) => {
                remote.get_or_fetch_matching_key_set(now, |_| true).await.map(|_| ())
            }
        }
    }

    /// Returns whether the auth method maps a JWT claim to the identity field `name`.
    pub(in crate::login) fn provides_identity_field(&self, name: &str) -> bool {
        self.mappings.maps_claim_to_field(name)
    }

    pub(in crate::login) async fn verify_token(
        &self,
        bearer: &str,
        now: Now,
    ) -> Result<VerifiedIdentity, LoginError> {
        if bearer.is_empty() {
            return reject_login("missing jwt");
        }
        let parsed = parse_jwt(bearer);
        let token = parsed
            .map_err(|reason| LoginError::Rejected(format!("error parsing token: {reason}")))?;
        if !self.algorithms.is_empty() && !self.algorithms.contains(&token.algorithm) {
            return reject_login(
                "error verifying token: it is signed with an algorithm that is not in 'JWTSupportedAlgs'",
            );
        }
        let issuer = match &self.keys {
            VerifierKeys::Static(keys) if keys.iter().any(|key| key.verifies_signature(&token)) => {
                None
            }
            VerifierKeys::Static(_) => {
                return reject_login("no known key successfully validated the token signature");
            }
            VerifierKeys::Remote(remote) => {
                let verifies = |set: &JwtKeySet| {
                    let is_allowed =
                        !self.algorithms.is_empty() || set.allows_algorithm(&token.algorithm);
                    is_allowed && set.keys.iter().any(|key| key.verifies_signature(&token))
                };
                let Some(set) = remote.get_or_fetch_matching_key_set(now, verifies).await? else {
                    return reject_login(
                        "error verifying token: failed to verify id token signature",
                    );
                };
                set.issuer.clone()
            }
        };
        self.rules
            .validate_claims(&token.claims, issuer.as_deref(), now)
            .map_err(|reason| LoginError::Rejected(format!("error validating claims: {reason}")))?;
        self.mappings.claims_to_identity(&token.claims).map_err(LoginError::Rejected)
    }
}

/// Parses a JWT without verifying it.
///
/// # Errors
/// Returns a human-readable reason if the token is malformed.
pub(in crate::login) fn parse_jwt(text: &str) -> Result<UnverifiedJwt<'_>, &'static str> {
    let mut parts = text.split('.');
    let (Some(header), Some(payload), Some(signature), None) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return Err("compact JWS format must have three parts");
    };
    let decode = |part: &str| BASE64_URL_SAFE_NO_PAD.decode(part.trim_end_matches('=')).ok();
    let object = |part| {
        decode(part).and_then(|bytes| serde_json::from_slice::<Map<String, Value>>(&bytes).ok())
    };
    let (Some(header), Some(claims), Some(signature)) =
        (object(header), object(payload), decode(signature))
    else {
        return Err("its parts are not base64-encoded JSON objects");
    };
    // RFC 7515 §4.1.11: a token with unsupported critical headers is invalid.
    if header.contains_key("crit") {
        return Err("critical headers are not supported");
    }
    let header_field =
        |key: &str| header.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
    let signing_input = text.rsplit_once('.').map_or("", |(signing_input, _)| signing_input);
    Ok(UnverifiedJwt {
        algorithm: header_field("alg"),
        key_id: header_field("kid"),
        signing_input,
        signature,
        claims,
    })
}

fn fail_with_invalid_config<T>(text: String) -> Result<T, LoginError> {
    Err(LoginError::InvalidConfig(text))
}

fn reject_login<T>(text: &str) -> Result<T, LoginError> {
    Err(LoginError::Rejected(text.to_owned()))
}

/// lictor cannot verify signatures with this algorithm. `JWTSupportedAlgs` may still list it
/// together with other algorithms, but JWTs signed with it are always rejected.
const UNSUPPORTED_ALGORITHM: &str = "ES512";

/// The names of the auth method's URL and CA certificate settings for one way of fetching keys:
/// JWKS or OIDC discovery.
#[derive(Clone, Copy)]
struct KeySourceSettings {
    url_key: &'static str,
    ca_cert_key: &'static str,
    /// Whether the URL is an OpenID Connect provider, whose discovery document points to the keys.
    is_discovery: bool,
}

const REMOTE_KEY_SOURCES: [KeySourceSettings; 2] = [
    KeySourceSettings { url_key: "JWKSURL", ca_cert_key: "JWKSCACert", is_discovery: false },
    KeySourceSettings {
        url_key: "OIDCDiscoveryURL",
        ca_cert_key: "OIDCDiscoveryCACert",
        is_discovery: true,
    },
];
