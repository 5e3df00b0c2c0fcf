//! Verifies third-party bearer tokens for clients that log in through an auth method.
//!
//! ```text
//!   settings ─► LoginVerifier ─┬─ jwt         signature, issuer, audience, time → claims
//!                              └─ kubernetes  TokenReview API → service account
//! ```
//! Invariants
//! - A `VerifiedIdentity` contains only data that the identity provider vouched for.
//! - Keys are refetched at most once per [`KEYS_REFETCH_INTERVAL`], however many bearer tokens are
//!   rejected.
//! - Errors never contain a bearer token or lictor's own Kubernetes token.
//!
//! Mapping an identity to permissions is left to `api/endpoint/acl`. The OpenID Connect browser
//! login, which only Consul Enterprise has, is deliberately not implemented.

mod settings;

mod jwt;

mod kubernetes;

mod https;

use std::collections::BTreeMap;
use std::time::Duration;

use lictor_base::model::time::Now;
use serde::Serialize;

use self::jwt::JwtVerifier;
use self::kubernetes::KubernetesVerifier;
use self::settings::AuthMethodSettings;

/// Verifies bearer tokens for one auth method.
pub struct LoginVerifier(VerifierKind);

enum VerifierKind {
    Jwt(Box<JwtVerifier>),
    Kubernetes(Box<KubernetesVerifier>),
}

/// The identity behind a bearer token. Binding rule selectors are evaluated against it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum VerifiedIdentity {
    /// JWT claims, under the names that the auth method maps them to.
    Claims {
        value: BTreeMap<String, String>,
        list: BTreeMap<String, Vec<String>>,
    },
    ServiceAccount {
        serviceaccount: ServiceAccount,
    },
}

/// A Kubernetes service account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ServiceAccount {
    pub namespace: String,
    /// The service account's name, or the value of its `consul.hashicorp.com/service-name`
    /// annotation if it has one.
    pub name: String,
    pub uid: String,
}

/// A login failure. The messages are Consul's, so that users can search for them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The auth method's settings are invalid, or the identity provider does not match them.
    #[error("{0}")]
    InvalidConfig(String),
    /// The identity provider cannot be reached.
    #[error("{0}")]
    Unreachable(String),
    /// The identity provider or the auth method rejected the bearer token.
    #[error("{0}")]
    Rejected(String),
}

impl LoginVerifier {
    /// Parses the JSON settings of an auth method, without contacting the identity provider.
    ///
    /// # Errors
    /// Returns [`LoginError::InvalidConfig`] if the type or the settings are invalid.
    pub fn new(kind: &str, settings: &str) -> Result<Self, LoginError> {
        match kind {
            "jwt" => Ok(Self(VerifierKind::Jwt(Box::new(JwtVerifier::new(
                AuthMethodSettings::parse(settings)?,
            )?)))),
            "kubernetes" => {
                let kubernetes = KubernetesVerifier::new(AuthMethodSettings::parse(settings)?)?;
                Ok(Self(VerifierKind::Kubernetes(Box::new(kubernetes))))
            }
            _ => {
                let message = "Type should be one of: [jwt kubernetes]";
                Err(LoginError::InvalidConfig(message.to_owned()))
            }
        }
    }

    /// Checks that the identity provider's keys can be fetched.
    ///
    /// # Errors
    /// Returns an error if the fetch fails.
    pub async fn check_keys_fetchable(&self, now: Now) -> Result<(), LoginError> {
        match &self.0 {
            VerifierKind::Jwt(jwt) => jwt.check_keys_fetchable(now).await,
            VerifierKind::Kubernetes(_) => Ok(()),
        }
    }

    /// Verifies a bearer token and returns its identity.
    ///
    /// # Errors
    /// Returns an error if the token is rejected or the identity provider is unavailable.
    pub async fn verify_token(
        &self,
        bearer: &str,
        now: Now,
    ) -> Result<VerifiedIdentity, LoginError> {
        match &self.0 {
            VerifierKind::Jwt(jwt) => jwt.verify_token(bearer, now).await,
            VerifierKind::Kubernetes(kubernetes) => kubernetes.verify_token(bearer).await,
        }
    }

    /// Returns whether the identities that this auth method produces can have the string field
    /// `name`, e.g. `value.team` or `serviceaccount.name`.
    #[must_use]
    pub fn provides_identity_field(&self, name: &str) -> bool {
        match &self.0 {
            VerifierKind::Jwt(jwt) => {
                name.strip_prefix("value.").is_some_and(|name| jwt.provides_identity_field(name))
            }
            VerifierKind::Kubernetes(_) => {
                ["serviceaccount.namespace", "serviceaccount.name", "serviceaccount.uid"]
                    .contains(&name)
            }
        }
    }
}

impl VerifiedIdentity {
    /// Returns the value of a string field, or an empty string if the identity lacks it.
    #[must_use]
    pub fn field_value(&self, name: &str) -> &str {
        match self {
            Self::Claims { value, .. } => name.strip_prefix("value.").and_then(|n| value.get(n)),
            Self::ServiceAccount { serviceaccount } => match name {
                "serviceaccount.namespace" => Some(&serviceaccount.namespace),
                "serviceaccount.name" => Some(&serviceaccount.name),
                "serviceaccount.uid" => Some(&serviceaccount.uid),
                _ => None,
            },
        }
        .map_or("", String::as_str)
    }
}

/// Timeout for requests to the identity provider.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long fetched keys are cached. A revoked key is accepted for at most this long, unless the
/// provider is down or slow.
const KEYS_AGE_MAX: Duration = Duration::from_mins(10);

/// Minimum interval between key fetches, even if tokens refer to unknown keys.
const KEYS_REFETCH_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
