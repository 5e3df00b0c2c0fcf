//! Resolves the ACL token that determines which data DNS clients may see.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lictor_base::model::principal::Principal;
use lictor_base::model::time::Now;
use lictor_state::acl::{Authorizer, TokenError, TokenResolver};

use crate::clock;

/// The ACL token used for DNS queries. A client agent must first have a server resolve it.
pub(crate) struct DnsToken {
    tokens: Arc<dyn TokenResolver>,
    /// Time of the last token lookup, in milliseconds since the Unix epoch.
    last_lookup_ms: AtomicU64,
}

impl DnsToken {
    pub(crate) fn new(tokens: Arc<dyn TokenResolver>) -> Self {
        Self { tokens, last_lookup_ms: AtomicU64::new(0) }
    }

    pub(crate) fn tokens(&self) -> &dyn TokenResolver {
        &*self.tokens
    }

    /// Returns the DNS token's permissions, or `None` if no server has resolved the token.
    pub(crate) fn authorizer(&self) -> Option<Authorizer> {
        match self.tokens.authorizer(&Principal::Dns) {
            Ok(acl) => Some(acl),
            // An unknown token may not see anything.
            Err(TokenError::Unknown) => Some(Authorizer::deny_all()),
            Err(TokenError::Denied) => None,
        }
    }

    /// Returns whether an unresolved token should be looked up again.
    pub(crate) fn is_lookup_due(&self, now: Now) -> bool {
        LOOKUP_RETRY_INTERVAL <= now.since(Now(self.last_lookup_ms.load(Ordering::Relaxed)))
    }

    /// Asks a server to resolve the DNS token, unless the token is already cached.
    pub(crate) async fn fetch_unless_cached(&self) {
        if let Some(lookup) = self.tokens.fetch_token(&Principal::Dns) {
            // Ignore the result: `authorizer` reports it.
            let _ = lookup.await;
            self.last_lookup_ms.store(clock::now().0, Ordering::Relaxed);
        }
    }
}

/// Minimum interval between lookups of a token that no server could resolve.
const LOOKUP_RETRY_INTERVAL: Duration = Duration::from_secs(1);
