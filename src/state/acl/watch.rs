//! Follows the permissions of a token on behalf of a blocking query, a stream or an alias check.
//!
//! Waiting is not enough to withhold data: a token's deletion and a later write can become visible
//! together. So after reading data, and before revealing it, also check the token again.

use std::sync::Arc;

use lictor_base::model::principal::Principal;

use crate::acl::{Authorizer, TokenError, TokenResolver};

/// A token's permissions, or the reason why it has none.
pub type TokenResolution = Result<Authorizer, TokenError>;

/// Resolves the token of one principal, now or whenever it changes.
#[derive(Clone)]
pub struct TokenWatch {
    tokens: Arc<dyn TokenResolver>,
    principal: Principal,
}

impl TokenWatch {
    #[must_use]
    pub fn new(tokens: &Arc<dyn TokenResolver>, principal: Principal) -> Self {
        Self { tokens: Arc::clone(tokens), principal }
    }

    /// Resolves the token, or returns `None` if it must first be fetched from a server.
    #[must_use]
    pub fn resolve_locally(&self) -> Option<TokenResolution> {
        let is_local = self.tokens.fetch_token(&self.principal).is_none();
        is_local.then(|| self.tokens.authorizer(&self.principal))
    }

    /// Resolves the token, and fetches it first if it is not cached or was evicted.
    ///
    /// # Errors
    /// Returns an error if the token does not exist, has expired or cannot be fetched.
    pub async fn resolve(&self) -> TokenResolution {
        if let Some(lookup) = self.tokens.fetch_token(&self.principal) {
            lookup.await?;
        }
        self.tokens.authorizer(&self.principal)
    }

    /// Waits until the token's resolution satisfies `condition`, and returns that resolution.
    ///
    /// # Errors
    /// Returns the error that satisfied `condition`.
    pub async fn wait_until(
        &self,
        condition: impl Fn(&TokenResolution) -> bool,
    ) -> TokenResolution {
        loop {
            // Subscribe before resolving, so that no change between the two is missed.
            let change = self.tokens.watch_token(&self.principal);
            let resolution = self.resolve().await;
            if condition(&resolution) {
                return resolution;
            }
            match change {
                Some(change) => change.await,
                None => std::future::pending().await,
            }
        }
    }
}
