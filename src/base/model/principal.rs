//! Identifies the originator of a request, so that the servers can authorize it.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The originator of a read or write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Principal {
    /// The agent itself, for example when it registers its services or, as the leader, expires
    /// sessions.
    Agent,
    /// The local agent, registering a service or check whose definition has no ACL token. The
    /// agent's default token is used.
    Services,
    /// A client that presented a token.
    Token(TokenSecret),
    /// A client without a token. The agent's default token applies.
    Anonymous,
    /// The agent's DNS server, which reads the catalog with the ACL token configured for DNS.
    Dns,
}

/// The secret of an ACL token (Consul's `SecretID`). `Debug` redacts it, since the secret alone
/// grants access.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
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
            Self::Agent | Self::Services | Self::Anonymous | Self::Dns => None,
        }
    }
}

impl fmt::Debug for TokenSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenSecret(hidden)")
    }
}
