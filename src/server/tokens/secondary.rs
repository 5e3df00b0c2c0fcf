//! The tokens of a datacenter together with those of the primary one.

use lictor_base::model::number::Revision;
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_state::acl::stored::SecretHash;
use lictor_state::acl::{
    AgentTokenKind, Authorizer, RemoteTokenChangeFuture, TokenError, TokenLookupFuture,
    TokenResolver,
};
use lictor_state::catalog::reply::Topic;

use crate::server::tokens::CatalogTokenResolver;

/// What tokens of this datacenter and of the primary one may do. Who has a secret here decides about it.
pub(in crate::server) struct SecondaryTokenResolver {
    local: CatalogTokenResolver,
    /// What the primary datacenter says, which is asked when a secret is shown for the first time.
    primary: CatalogTokenResolver,
}

impl SecondaryTokenResolver {
    pub(in crate::server) const fn new(
        local: CatalogTokenResolver,
        primary: CatalogTokenResolver,
    ) -> Self {
        Self { local, primary }
    }

    /// Who says what a principal may do, as far as that is known now.
    fn resolver_for(&self, principal: &Principal) -> &CatalogTokenResolver {
        let Some(secret) = self.local.secret_for(principal) else { return &self.local };
        let hash = SecretHash::from_secret(secret.as_str());
        let is_local = self.local.is_recovery_token(&secret) || self.local.has_token(hash);
        if !is_local && self.primary.has_token(hash) { &self.primary } else { &self.local }
    }
}

impl TokenResolver for SecondaryTokenResolver {
    fn authorizer(&self, principal: &Principal) -> Result<Authorizer, TokenError> {
        let result = self.resolver_for(principal).authorizer(principal);
        let is_unresolved = || {
            let hash = self
                .local
                .secret_for(principal)
                .map(|secret| SecretHash::from_secret(secret.as_str()));
            hash.is_some_and(|hash| !self.primary.reader.load().covers_token(hash))
        };
        match result {
            // It may be known there: clients take `ACL not found` for the last word.
            Err(TokenError::Unknown) if is_unresolved() => Err(TokenError::Denied),
            result => result,
        }
    }

    fn needs_server_lookup(&self) -> bool {
        true
    }

    fn fetch_token(&self, principal: &Principal) -> Option<TokenLookupFuture> {
        let secret = self.local.secret_for(principal)?;
        let hash = SecretHash::from_secret(secret.as_str());
        if self.local.is_recovery_token(&secret)
            || self.local.has_token(hash)
            || self.primary.has_token(hash)
        {
            return None;
        }
        let (local, primary) =
            (self.local.fetch_token(principal), self.primary.fetch_token(principal));
        let primary_reader = self.primary.reader.clone();
        Some(Box::pin(async move {
            match local {
                // Nothing is known of it here: a server that has it would say so at once.
                None => {}
                Some(local) => match local.await {
                    Err(TokenError::Unknown) => {}
                    result => return result,
                },
            }
            match primary {
                // It was there, and is gone.
                None => return Err(TokenError::Unknown),
                Some(primary) => primary.await?,
            }
            // Nobody there may have answered. Then it opens nothing, whatever `down_policy` is.
            let is_known = primary_reader.load().grants_for_secret(hash).is_some();
            if is_known { Ok(()) } else { Err(TokenError::Denied) }
        }))
    }

    fn remote_tokens_changed(&self) -> Option<RemoteTokenChangeFuture> {
        let mut waiter = self.primary.reader.register_waiter(vec![Topic::Acl]);
        Some(Box::pin(async move { waiter.changed().await }))
    }

    fn secret_for(&self, principal: &Principal) -> Option<TokenSecret> {
        self.local.secret_for(principal)
    }

    fn set_agent_token(
        &self,
        token: AgentTokenKind,
        secret: Option<TokenSecret>,
    ) -> Result<(), String> {
        self.local.set_agent_token(token, secret)
    }

    fn bootstrap_reset_revision(&self) -> Option<Revision> {
        self.local.bootstrap_reset_revision()
    }
}
