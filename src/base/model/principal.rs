//! Identifies the originator of a request, so that the servers can authorize it.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The originator of a read or write.
///
/// The type cannot be deserialized, because `Agent` and `Dns` have permissions without a token. A
/// request yields a principal only through [`Principal::from_secret`] or [`RemotePrincipal`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Principal {
    /// The agent itself, for example when it registers its node or, as the leader, expires
    /// sessions. A server needs no token for this; a client agent uses its agent token.
    Agent,
    /// A client that presented a token.
    Token(TokenSecret),
    /// A client without a token. The agent's default token applies.
    Anonymous,
    /// The agent's DNS server, which reads the catalog with the ACL token configured for DNS.
    Dns,
}

/// A principal as another agent sends it: a token, or none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RemotePrincipal {
    Token(TokenSecret),
    Anonymous,
}

/// The secret of an ACL token (Consul's `SecretID`). `Debug` redacts it, since the secret alone
/// grants access.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TokenSecret(Arc<str>);

impl TokenSecret {
    #[must_use]
    pub fn new(secret: &str) -> Self {
        Self(Arc::from(secret))
    }

    /// Returns the unredacted secret.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Principal {
    /// Returns the principal for a client's secret. A missing or empty secret is anonymous.
    #[must_use]
    pub fn from_secret(secret: Option<&str>) -> Self {
        match secret {
            None | Some("") => Self::Anonymous,
            Some(secret) => Self::Token(TokenSecret::new(secret)),
        }
    }

    /// Returns the secret that the client presented, if any.
    #[must_use]
    pub fn secret(&self) -> Option<&str> {
        match self {
            Self::Token(TokenSecret(secret)) => Some(secret),
            Self::Agent | Self::Anonymous | Self::Dns => None,
        }
    }
}

impl From<&Principal> for RemotePrincipal {
    fn from(principal: &Principal) -> Self {
        match principal {
            Principal::Token(secret) => Self::Token(secret.clone()),
            Principal::Agent | Principal::Anonymous | Principal::Dns => Self::Anonymous,
        }
    }
}

impl From<&RemotePrincipal> for Principal {
    fn from(principal: &RemotePrincipal) -> Self {
        match principal {
            RemotePrincipal::Token(secret) => Self::from_secret(Some(secret.as_str())),
            RemotePrincipal::Anonymous => Self::Anonymous,
        }
    }
}

impl fmt::Debug for TokenSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenSecret(hidden)")
    }
}
