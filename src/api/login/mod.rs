//! Auth method × bearer token → who shows it, as another system says: for clients who have no token of ours yet.
//!
//! ```text
//!   settings ─► Verifier ─┬─ jwt         signature, issuer, audience, time → claims
//!                         └─ kubernetes  asks the cluster's API → service account
//! ```
//! Invariants
//! - An Applicant holds nothing that the other system did not vouch for.
//! - However many bearer tokens are refused, keys are fetched anew only every [`KEYS_INTERVAL`].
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

use self::jwt::Jwt;
use self::kubernetes::Kubernetes;
use self::settings::Settings;

/// Finds out who shows a bearer token.
pub struct Verifier(VerifierKind);

enum VerifierKind {
    Jwt(Box<Jwt>),
    Kubernetes(Box<Kubernetes>),
}

/// Who somebody is: what filters of binding rules look at.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Applicant {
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
pub enum LoginFault {
    /// An auth method cannot be as it was stated, or the other system is not what it says.
    #[error("{0}")]
    Settings(String),
    /// The other system cannot be asked.
    #[error("{0}")]
    Unreachable(String),
    /// The other system, or the auth method, does not know who shows a bearer token.
    #[error("{0}")]
    Refused(String),
}

impl Verifier {
    /// Reads the settings of an auth method, which are JSON. Nobody is asked yet.
    ///
    /// # Errors
    /// [`LoginFault::Settings`]
    pub fn new(kind: &str, settings: &str) -> Result<Self, LoginFault> {
        match kind {
            "jwt" => Ok(Self(VerifierKind::Jwt(Box::new(Jwt::new(Settings::read(settings)?)?)))),
            "kubernetes" => {
                let kubernetes = Kubernetes::new(Settings::read(settings)?)?;
                Ok(Self(VerifierKind::Kubernetes(Box::new(kubernetes))))
            }
            _ => {
                let text = "Type should be one of: [jwt kubernetes]";
                Err(LoginFault::Settings(text.to_owned()))
            }
        }
    }

    /// Finds out whether the keys of the other system are to be had.
    ///
    /// # Errors
    /// [`LoginFault`], where they are not.
    pub async fn check(&self, now: Now) -> Result<(), LoginFault> {
        match &self.0 {
            VerifierKind::Jwt(jwt) => jwt.check(now).await,
            VerifierKind::Kubernetes(_) => Ok(()),
        }
    }

    /// Who shows a bearer token.
    ///
    /// # Errors
    /// [`LoginFault`], where nobody says.
    pub async fn identify(&self, bearer: &str, now: Now) -> Result<Applicant, LoginFault> {
        match &self.0 {
            VerifierKind::Jwt(jwt) => jwt.identify(bearer, now).await,
            VerifierKind::Kubernetes(kubernetes) => kubernetes.identify(bearer).await,
        }
    }

    /// Whether an applicant may have a single text of this name: `value.team`, `serviceaccount.name`.
    #[must_use]
    pub fn tells(&self, name: &str) -> bool {
        match &self.0 {
            VerifierKind::Jwt(jwt) => {
                name.strip_prefix("value.").is_some_and(|name| jwt.tells(name))
            }
            VerifierKind::Kubernetes(_) => {
                ["serviceaccount.namespace", "serviceaccount.name", "serviceaccount.uid"]
                    .contains(&name)
            }
        }
    }
}

impl Applicant {
    /// A single text; empty where the owner has none.
    #[must_use]
    pub fn text(&self, name: &str) -> &str {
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
const TIMEOUT: Duration = Duration::from_secs(10);

/// How long keys of another system count before they are asked for again. One that it withdrew opens nothing for longer,
/// unless the system is down.
const KEYS_AGE_MAX: Duration = Duration::from_secs(10 * 60);

/// How long after keys were asked for they are not asked for again, whoever shows a token of an unknown one.
const KEYS_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
