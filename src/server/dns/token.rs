//! The token that DNS clients are served by → what they may see.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lictor_base::model::principal::Principal;
use lictor_base::model::time::Now;
use lictor_state::acl::{Authorizer, TokenError, TokenResolver};

use crate::server::clock;

/// What DNS may show. An agent that is no server has to ask one about its token first.
pub(in crate::server) struct DnsToken {
    tokens: Arc<dyn TokenResolver>,
    /// When servers were last asked, in milliseconds since 1970.
    last_lookup_ms: AtomicU64,
}

impl DnsToken {
    pub(in crate::server) fn new(tokens: Arc<dyn TokenResolver>) -> Self {
        Self { tokens, last_lookup_ms: AtomicU64::new(0) }
    }

    pub(in crate::server) fn tokens(&self) -> &dyn TokenResolver {
        &*self.tokens
    }

    /// What the token may see, and whether a server has to be asked before that counts.
    pub(in crate::server) fn current_authorizer(&self, now: Now) -> (Authorizer, bool) {
        match self.tokens.authorizer(&Principal::Dns) {
            Ok(acl) => (acl, false),
            // A token that opens nothing shows nothing.
            Err(TokenError::Unknown) => (Authorizer::deny_all(), false),
            Err(TokenError::Denied) => {
                let last_lookup = Now(self.last_lookup_ms.load(Ordering::Relaxed));
                (Authorizer::deny_all(), LOOKUP_RETRY_INTERVAL <= now.since(last_lookup))
            }
        }
    }

    /// Has a server say what the token may see, unless that is known.
    pub(in crate::server) async fn ensure_resolved(&self) {
        if let Some(lookup) = self.tokens.fetch_token(&Principal::Dns) {
            // Where nobody has the token, DNS shows nothing.
            let _ = lookup.await;
            self.last_lookup_ms.store(clock::now().0, Ordering::Relaxed);
        }
    }
}

/// How long queries go without another question about a token that no server knew.
const LOOKUP_RETRY_INTERVAL: Duration = Duration::from_secs(1);
