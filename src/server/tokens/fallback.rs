//! Selects the tokens that a client agent without ACLs sends to servers that may deny by default.
//!
//! Such an agent cannot resolve tokens, and its configured ones may be outdated. A write therefore
//! ends with an anonymous attempt.

use std::sync::atomic::{AtomicBool, Ordering};

use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_state::acl::{Authorizer, TokenChangeFuture, TokenError, TokenResolver};

use crate::tokens::AgentTokenStore;

pub(crate) struct FallbackTokens {
    tokens: AgentTokenStore,
    /// `true` until a server has been seen.
    may_servers_deny: AtomicBool,
    has_seen_server: AtomicBool,
}

impl FallbackTokens {
    pub(crate) fn new(tokens: AgentTokenStore) -> Self {
        Self { tokens, may_servers_deny: true.into(), has_seen_server: false.into() }
    }

    pub(crate) fn update_from_members(&self, members: &[Member]) {
        let servers =
            members.iter().filter(|it| it.is_server() && it.status == MemberStatus::Alive);
        if let Some(may_deny) = servers.map(|it| !it.tags.allows_by_default()).max() {
            self.may_servers_deny.store(may_deny, Ordering::Relaxed);
            self.has_seen_server.store(true, Ordering::Release);
        }
    }
}

impl TokenResolver for FallbackTokens {
    fn authorizer(&self, _principal: &Principal) -> Result<Authorizer, TokenError> {
        Ok(Authorizer::allow_all())
    }

    fn is_acl_enabled(&self) -> bool {
        false
    }

    fn watch_agent_tokens(&self) -> Option<TokenChangeFuture> {
        Some(Box::pin(self.tokens.watch()))
    }

    fn has_denying_servers(&self) -> bool {
        self.has_seen_server.load(Ordering::Acquire)
            && self.may_servers_deny.load(Ordering::Relaxed)
    }

    fn list_writers(&self, candidates: &[Principal]) -> Vec<Principal> {
        let mut writers = Vec::new();
        let all = candidates.iter().chain([&Principal::Anonymous]);
        for writer in all.filter_map(|it| self.fallback_secret(it)).map(Principal::Token) {
            if !writers.contains(&writer) {
                writers.push(writer);
            }
        }
        writers.push(Principal::Anonymous);
        writers
    }

    fn fallback_secret(&self, principal: &Principal) -> Option<TokenSecret> {
        self.may_servers_deny.load(Ordering::Relaxed).then(|| self.tokens.secret_for(principal))?
    }
}
