//! Secret → Principal: who asks for something, so that the servers can decide whether to allow it.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// Who asks for a read or a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Principal {
    /// This agent itself, and no client: it registers its services, and as the leader expires sessions.
    Agent,
    /// The same, for a service or check that states no token: the agent's default token decides.
    Services,
    /// A client that showed a token.
    Token(TokenSecret),
    /// A client that showed no token: the agent's default token decides what it may do.
    Anonymous,
    /// The DNS of this agent, which has a token of its own.
    Dns,
}

/// The secret of a token, Consul's `SecretID`. `Debug` hides it, since whoever reads it may use the token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSecret(Arc<str>);

impl TokenSecret {
    #[must_use]
    pub fn new(secret: &str) -> Self {
        Self(Arc::from(secret))
    }

    /// Its text, for who may see it.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Principal {
    /// The client that shows this secret; an empty one is none.
    #[must_use]
    pub fn from_secret(secret: Option<&str>) -> Self {
        match secret {
            None | Some("") => Self::Anonymous,
            Some(secret) => Self::Token(TokenSecret::new(secret)),
        }
    }

    /// The secret that was shown.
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
