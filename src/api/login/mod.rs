//! Auth method × bearer token → who shows it, as another system says: for clients who have no token of ours yet.
//!
//! ```text
//!   settings ─► Verifier ─┬─ jwt         signature, issuer, audience, time → claims
//!                         └─ kubernetes  asks the cluster's API → service account
//! ```
//! Invariants
//! - An Applicant holds nothing that the other system did not vouch for.
//! - However many bearer tokens are refused, keys are fetched anew only every [`KEYS_REFETCH_INTERVAL`].
//! - Neither bearer tokens nor our own token for Kubernetes stand in an error.
//!
//! Deliberately absent: what somebody gets for who he is (`api/endpoint/acl`), and OpenID Connect's login in a browser,
//! which only Consul Enterprise has.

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

/// Finds out who shows a bearer token.
pub struct LoginVerifier(VerifierKind);

enum VerifierKind {
    Jwt(Box<JwtVerifier>),
    Kubernetes(Box<KubernetesVerifier>),
}

/// Who somebody is: what filters of binding rules look at.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum VerifiedIdentity {
    /// What a JWT says, under the names that the auth method gives it.
    Claims { value: BTreeMap<String, String>, list: BTreeMap<String, Vec<String>> },
    /// A service account of a Kubernetes cluster.
    ServiceAccount { serviceaccount: ServiceAccount },
}

/// A service account of a Kubernetes cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ServiceAccount {
    pub namespace: String,
    /// What it is called there, or what its annotation says instead.
    pub name: String,
    pub uid: String,
}

/// Why nobody can log in. The texts are those that Consul's users search for.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// An auth method cannot be as it was stated, or the other system is not what it says.
    #[error("{0}")]
    InvalidConfig(String),
    /// The other system cannot be asked.
    #[error("{0}")]
    Unreachable(String),
    /// The other system, or the auth method, does not know who shows a bearer token.
    #[error("{0}")]
    Rejected(String),
}

impl LoginVerifier {
    /// Reads the settings of an auth method, which are JSON. Nobody is asked yet.
    ///
    /// # Errors
    /// [`LoginError::Settings`]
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

    /// Finds out whether the keys of the other system are to be had.
    ///
    /// # Errors
    /// [`LoginError`], where they are not.
    pub async fn check_keys(&self, now: Now) -> Result<(), LoginError> {
        match &self.0 {
            VerifierKind::Jwt(jwt) => jwt.check_keys(now).await,
            VerifierKind::Kubernetes(_) => Ok(()),
        }
    }

    /// Who shows a bearer token.
    ///
    /// # Errors
    /// [`LoginError`], where nobody says.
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

    /// Whether an applicant may have a single text of this name: `value.team`, `serviceaccount.name`.
    #[must_use]
    pub fn has_field(&self, name: &str) -> bool {
        match &self.0 {
            VerifierKind::Jwt(jwt) => {
                name.strip_prefix("value.").is_some_and(|name| jwt.has_field(name))
            }
            VerifierKind::Kubernetes(_) => {
                ["serviceaccount.namespace", "serviceaccount.name", "serviceaccount.uid"]
                    .contains(&name)
            }
        }
    }
}

impl VerifiedIdentity {
    /// A single text; empty where the owner has none.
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

/// For how long the other system may take to answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long keys of another system count before they are asked for again. One that it withdrew opens nothing for longer,
/// unless the system is down.
const KEYS_AGE_MAX: Duration = Duration::from_secs(10 * 60);

/// How long after keys were asked for they are not asked for again, whoever shows a token of an unknown one.
const KEYS_REFETCH_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
