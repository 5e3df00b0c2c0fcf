//! The tokens of a datacenter together with those of the primary one.

use lictor_base::model::number::Revision;
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_state::acl::stored::SecretHash;
use lictor_state::acl::{
    AgentTokenKind, Authorizer, RemoteTokenChangeFuture, TokenError, TokenLookupFuture,
    TokenResolver,
};
use lictor_state::catalog::reply::Topic;

use crate::server::tokens::KnownTokens;

/// What tokens of this datacenter and of the primary one may do. Who has a secret here decides about it.
pub(in crate::server) struct TwoDatacenters {
    here: KnownTokens,
    /// What the primary datacenter says, which is asked when a secret is shown for the first time.
    there: KnownTokens,
}

impl TwoDatacenters {
    pub(in crate::server) const fn new(here: KnownTokens, there: KnownTokens) -> Self {
        Self { here, there }
    }

    /// Who says what a principal may do, as far as that is known now.
    fn judge_of(&self, principal: &Principal) -> &KnownTokens {
        let Some(secret) = self.here.secret_for(principal) else { return &self.here };
        let hash = SecretHash::from_secret(secret.as_str());
        let is_of_here = self.here.is_recovery(&secret) || self.here.grants(hash);
        if !is_of_here && self.there.grants(hash) { &self.there } else { &self.here }
    }
}

impl TokenResolver for TwoDatacenters {
    fn authorizer(&self, principal: &Principal) -> Result<Authorizer, TokenError> {
        let judged = self.judge_of(principal).authorizer(principal);
        let is_unheard_of = || {
            let hash = self
                .here
                .secret_for(principal)
                .map(|secret| SecretHash::from_secret(secret.as_str()));
            hash.is_some_and(|hash| !self.there.reader.load().covers_token(hash))
        };
        match judged {
            // It may be known there: clients take `ACL not found` for the last word.
            Err(TokenError::Unknown) if is_unheard_of() => Err(TokenError::Denied),
            judged => judged,
        }
    }

    fn needs_server_lookup(&self) -> bool {
        true
    }

    fn fetch_token(&self, principal: &Principal) -> Option<TokenLookupFuture> {
        let secret = self.here.secret_for(principal)?;
        let hash = SecretHash::from_secret(secret.as_str());
        if self.here.is_recovery(&secret) || self.here.grants(hash) || self.there.grants(hash) {
            return None;
        }
        let (here, there) = (self.here.fetch_token(principal), self.there.fetch_token(principal));
        let known = self.there.reader.clone();
        Some(Box::pin(async move {
            match here {
                // Nothing is known of it here: a server that has it would say so at once.
                None => {}
                Some(here) => match here.await {
                    Err(TokenError::Unknown) => {}
                    answered => return answered,
                },
            }
            match there {
                // It was there, and is gone.
                None => return Err(TokenError::Unknown),
                Some(there) => there.await?,
            }
            // Nobody there may have answered. Then it opens nothing, whatever `down_policy` is.
            let is_known = known.load().grants_for_secret(hash).is_some();
            if is_known { Ok(()) } else { Err(TokenError::Denied) }
        }))
    }

    fn remote_tokens_changed(&self) -> Option<RemoteTokenChangeFuture> {
        let mut waiter = self.there.reader.register_waiter(vec![Topic::Acl]);
        Some(Box::pin(async move { waiter.changed().await }))
    }

    fn secret_for(&self, principal: &Principal) -> Option<TokenSecret> {
        self.here.secret_for(principal)
    }

    fn set_agent_token(
        &self,
        token: AgentTokenKind,
        secret: Option<TokenSecret>,
    ) -> Result<(), String> {
        self.here.set_agent_token(token, secret)
    }

    fn bootstrap_reset_revision(&self) -> Option<Revision> {
        self.here.bootstrap_reset_revision()
    }
}
