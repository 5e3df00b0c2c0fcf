//! Stores the tokens that this agent uses itself, whether they are configured or set at runtime.

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_config::{AgentTokens, Config};
use lictor_state::acl::AgentTokenKind;
use lictor_state::acl::stored::{ANONYMOUS_SECRET, SecretHash};
use tokio::sync::watch;

use crate::tokens::file;

/// This agent's own tokens. Clones share the same state.
#[derive(Clone)]
pub(crate) struct AgentTokenStore(Arc<AgentTokenStoreInner>);

struct AgentTokenStoreInner {
    current: ArcSwap<AgentTokens>,
    changes: watch::Sender<()>,
    /// The file that persists the tokens, or `None` if persistence is disabled.
    file_path: Option<PathBuf>,
    is_acl_enabled: bool,
}

impl AgentTokenStore {
    pub(crate) fn open(config: &Config) -> Self {
        let dir = config.data_dir.as_ref().filter(|_| config.acl.persists_tokens);
        let file_path = dir.map(|dir| dir.join(file::FILE_NAME));
        let mut tokens = config.acl.tokens.clone();
        if let Some(path) = &file_path {
            file::load_tokens(path, &mut tokens);
        }
        let current = ArcSwap::from_pointee(tokens);
        Self(Arc::new(AgentTokenStoreInner {
            current,
            changes: watch::Sender::new(()),
            file_path,
            is_acl_enabled: config.acl.enabled,
        }))
    }

    pub(crate) fn load(&self) -> Guard<Arc<AgentTokens>> {
        self.0.current.load()
    }

    /// Returns a future that completes at the next change after this call.
    pub(crate) fn watch(&self) -> impl Future<Output = ()> + use<> {
        let mut changes = self.0.changes.subscribe();
        async move {
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns the identity under which this client agent sends a write to a server. As in Consul,
    /// its own writes use the `agent` token, or else the `default` token.
    pub(crate) fn principal_with_agent_token(&self, principal: &Principal) -> Principal {
        if !self.0.is_acl_enabled {
            return Principal::Anonymous;
        }
        let tokens = self.load();
        let secret = match principal {
            Principal::Agent => tokens.agent.as_ref().or(tokens.default.as_ref()),
            Principal::Anonymous | Principal::Dns => tokens.default.as_ref(),
            Principal::Token(secret) => Some(secret),
        };
        Principal::from_secret(Some(secret.map_or(ANONYMOUS_SECRET, TokenSecret::as_str)))
    }

    /// Returns the configured token for this agent's writes and, if `has_dns_token`, that for DNS.
    pub(crate) fn hash_agent_and_dns_tokens(&self, has_dns_token: bool) -> Vec<SecretHash> {
        let tokens = self.load();
        let default = tokens.default.as_ref();
        let dns = tokens.dns.as_ref().or(default).filter(|_| has_dns_token);
        let secrets = tokens.agent.as_ref().or(default).into_iter().chain(dns);
        secrets.map(|secret| SecretHash::from_secret(secret.as_str())).collect()
    }

    /// Replaces one of the agent's tokens, or clears it if `secret` is `None`.
    ///
    /// # Errors
    /// Returns a human-readable message if the token cannot be persisted.
    pub(crate) fn set_token(
        &self,
        kind: AgentTokenKind,
        secret: Option<TokenSecret>,
    ) -> Result<(), String> {
        let mut tokens = AgentTokens::clone(&self.load());
        let slot = match kind {
            AgentTokenKind::Default => &mut tokens.default,
            AgentTokenKind::Agent => &mut tokens.agent,
            AgentTokenKind::Recovery => &mut tokens.agent_recovery,
            AgentTokenKind::Replication => &mut tokens.replication,
            AgentTokenKind::Dns => &mut tokens.dns,
            AgentTokenKind::FileServices => &mut tokens.file_services,
        };
        slot.clone_from(&secret);
        if let Some(path) = &self.0.file_path {
            file::save_token(path, kind, secret)
                .map_err(|error| format!("cannot persist the token: {error}"))?;
        }
        self.0.current.store(Arc::new(tokens));
        self.0.changes.send_replace(());
        Ok(())
    }
}
