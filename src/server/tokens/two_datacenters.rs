//! The tokens of a datacenter together with those of the primary one.

use lictor_base::model::number::Revision;
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_state::acl::stored::SecretHash;
use lictor_state::acl::{Authorizer, ElsewhereChanged, LookUp, OwnToken, TokenFault, Tokens};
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
        let Some(secret) = self.here.secret_of(principal) else { return &self.here };
        let hash = SecretHash::of(secret.as_str());
        let is_of_here = self.here.is_recovery(&secret) || self.here.grants(hash);
        if !is_of_here && self.there.grants(hash) { &self.there } else { &self.here }
    }
}

impl Tokens for TwoDatacenters {
    fn authorizer(&self, principal: &Principal) -> Result<Authorizer, TokenFault> {
        let judged = self.judge_of(principal).authorizer(principal);
        let is_unheard_of = || {
            let hash = self.here.secret_of(principal).map(|secret| SecretHash::of(secret.as_str()));
            hash.is_some_and(|hash| !self.there.reader.load().covers_token(hash))
        };
        match judged {
            // It may be known there: clients take `ACL not found` for the last word.
            Err(TokenFault::Unknown) if is_unheard_of() => Err(TokenFault::Denied),
            judged => judged,
        }
    }

    fn ask_servers(&self) -> bool {
        true
    }

    fn look_up(&self, principal: &Principal) -> Option<LookUp> {
        let secret = self.here.secret_of(principal)?;
        let hash = SecretHash::of(secret.as_str());
        if self.here.is_recovery(&secret) || self.here.grants(hash) || self.there.grants(hash) {
            return None;
        }
        let (here, there) = (self.here.look_up(principal), self.there.look_up(principal));
        let known = self.there.reader.clone();
        Some(Box::pin(async move {
            match here {
                // Nothing is known of it here: a server that has it would say so at once.
                None => {}
                Some(here) => match here.await {
                    Err(TokenFault::Unknown) => {}
                    answered => return answered,
                },
            }
            match there {
                // It was there, and is gone.
                None => return Err(TokenFault::Unknown),
                Some(there) => there.await?,
            }
            // Nobody there may have answered. Then it opens nothing, whatever `down_policy` is.
            let is_known = known.load().grants_by(hash).is_some();
            if is_known { Ok(()) } else { Err(TokenFault::Denied) }
        }))
    }

    fn elsewhere_changed(&self) -> Option<ElsewhereChanged> {
        let mut waiter = self.there.reader.waiter(vec![Topic::Acl]);
        Some(Box::pin(async move { waiter.changed().await }))
    }

    fn secret_of(&self, principal: &Principal) -> Option<TokenSecret> {
        self.here.secret_of(principal)
    }

    fn replace(&self, token: OwnToken, secret: Option<TokenSecret>) -> Result<(), String> {
        self.here.replace(token, secret)
    }

    fn bootstrap_reset(&self) -> Option<Revision> {
        self.here.bootstrap_reset()
    }
}
