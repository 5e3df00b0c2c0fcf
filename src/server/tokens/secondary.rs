//! Resolves tokens in a secondary datacenter, falling back to the primary datacenter.

use lictor_base::model::number::Revision;
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_base::model::uuid_text::UuidText;
use lictor_state::acl::stored::SecretHash;
use lictor_state::acl::{
    AgentTokenKind, Authorizer, DefaultPolicy, TokenChangeFuture, TokenError, TokenLookupFuture,
    TokenResolver,
};

use crate::tokens::{CatalogTokenResolver, watch};

/// Resolves tokens from both this datacenter and the primary one. A local token takes precedence if
/// both have the same secret.
pub(crate) struct SecondaryTokenResolver {
    local: CatalogTokenResolver,
    /// Resolves the primary datacenter's tokens, which are fetched on first use.
    primary: CatalogTokenResolver,
}

impl SecondaryTokenResolver {
    pub(crate) const fn new(local: CatalogTokenResolver, primary: CatalogTokenResolver) -> Self {
        Self { local, primary }
    }

    /// Returns the resolver that currently knows the principal's token, defaulting to the local
    /// one.
    fn select_local_or_primary_resolver(&self, principal: &Principal) -> &CatalogTokenResolver {
        let Some(secret) = self.local.token_secret_for_principal(principal) else {
            return &self.local;
        };
        let hash = SecretHash::from_secret(secret.as_str());
        let is_local = self.local.is_recovery_token(&secret) || self.local.has_token(hash);
        if !is_local && self.primary.has_token(hash) { &self.primary } else { &self.local }
    }
}

impl TokenResolver for SecondaryTokenResolver {
    fn authorizer(&self, principal: &Principal) -> Result<Authorizer, TokenError> {
        let result = self.select_local_or_primary_resolver(principal).authorizer(principal);
        let is_unresolved = || {
            let hash = self
                .local
                .token_secret_for_principal(principal)
                .map(|secret| SecretHash::from_secret(secret.as_str()));
            hash.is_some_and(|hash| !self.primary.reader.load().can_resolve_token_locally(hash))
        };
        match result {
            // The token is not in this datacenter, and the primary datacenter has not confirmed
            // that it does not exist there. Return a denial, because clients treat `ACL not found`
            // as final.
            Err(TokenError::Unknown) if is_unresolved() => Err(TokenError::Denied),
            result => result,
        }
    }

    fn is_acl_enabled(&self) -> bool {
        self.local.is_acl_enabled()
    }

    fn default_policy(&self) -> DefaultPolicy {
        self.local.default_policy()
    }

    fn depends_on_server_acls(&self) -> bool {
        self.local.depends_on_server_acls()
    }

    fn needs_server_lookup(&self) -> bool {
        self.is_acl_enabled()
    }

    fn fetch_token(&self, principal: &Principal) -> Option<TokenLookupFuture> {
        let secret = self.local.token_secret_for_principal(principal)?;
        let hash = SecretHash::from_secret(secret.as_str());
        if self.local.is_recovery_token(&secret)
            || self.local.has_token(hash)
            || self.primary.has_token(hash)
        {
            return None;
        }
        let local = self.local.fetch_token(principal);
        let primary = self.primary.fetch_token(principal);
        let primary_reader = self.primary.reader.clone();
        Some(Box::pin(async move {
            match local {
                // There is nothing to look up locally, so the token is already known not to exist
                // in this datacenter. Try the primary datacenter next.
                None => {}
                Some(local) => match local.await {
                    Err(TokenError::Unknown) => {}
                    result => return result,
                },
            }
            match primary {
                // There is nothing to look up: the cache already tracks this token in the primary
                // datacenter, where it has been deleted.
                None => return Err(TokenError::Unknown),
                Some(primary) => primary.await?,
            }
            // The lookup also returns `Ok` if the primary datacenter was unreachable, so check that
            // the token arrived. If not, deny access regardless of `down_policy`.
            let is_known = primary_reader.load().grants_for_secret(hash).is_some();
            if is_known { Ok(()) } else { Err(TokenError::Denied) }
        }))
    }

    fn watch_token(&self, principal: &Principal) -> Option<TokenChangeFuture> {
        watch::watch_token(self, principal, &self.local, Some(&self.primary))
    }

    fn watch_agent_tokens(&self) -> Option<TokenChangeFuture> {
        self.local.watch_agent_tokens()
    }

    fn is_primary_token(&self, principal: &Principal) -> bool {
        std::ptr::eq(self.select_local_or_primary_resolver(principal), &raw const self.primary)
    }

    fn token_secret_for_principal(&self, principal: &Principal) -> Option<TokenSecret> {
        self.local.token_secret_for_principal(principal)
    }

    fn file_services_secret(&self) -> Option<TokenSecret> {
        self.local.file_services_secret()
    }

    fn token_accessor(&self, principal: &Principal) -> Option<UuidText> {
        self.select_local_or_primary_resolver(principal).token_accessor(principal)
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
