//! Stores the tokens that this agent uses itself, whether they are configured or set at runtime,
//! and the ACL settings that decide whether it uses them.

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_config::{AgentTokens, Config};
use lictor_state::acl::stored::{ANONYMOUS_SECRET, SecretHash};
use lictor_state::acl::{AgentTokenKind, TokenError, TokenResolver};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::tokens::validity::resolve_token;
use crate::tokens::{AclSettings, file};

/// This agent's own tokens. Clones share the same state.
#[derive(Clone)]
pub(crate) struct AgentTokenStore(Arc<AgentTokenStoreInner>);

struct AgentTokenStoreInner {
    current: ArcSwap<AgentTokens>,
    settings: ArcSwap<AclSettings>,
    /// The tokens that were set through the API. The lock also orders the changes of `current`.
    from_api: Mutex<AgentTokens>,
    /// The configured tokens as of the last reload that applied each.
    configured: Mutex<AgentTokens>,
    changes: watch::Sender<()>,
    /// The file that persists the tokens, or `None` if persistence is disabled.
    file_path: Option<PathBuf>,
}

impl AgentTokenStore {
    pub(crate) fn open(config: &Config) -> Self {
        let dir = if config.acl.persists_tokens { config.data_dir.as_ref() } else { None };
        let file_path = dir.map(|dir| dir.join(file::FILE_NAME));
        let mut tokens = config.acl.tokens.clone();
        let mut from_api = AgentTokens::default();
        if let Some(path) = &file_path {
            file::load_tokens(path, &mut from_api);
            for kind in KINDS {
                if let secret @ Some(_) = slot_of(&mut from_api, kind) {
                    slot_of(&mut tokens, kind).clone_from(secret);
                }
            }
        }
        let current = ArcSwap::from_pointee(tokens);
        Self(Arc::new(AgentTokenStoreInner {
            current,
            settings: ArcSwap::from_pointee(AclSettings::from_config(config)),
            from_api: Mutex::new(from_api),
            configured: Mutex::new(config.acl.tokens.clone()),
            changes: watch::Sender::new(()),
            file_path,
        }))
    }

    pub(crate) fn load(&self) -> Guard<Arc<AgentTokens>> {
        self.0.current.load()
    }

    pub(crate) fn settings(&self) -> AclSettings {
        **self.0.settings.load()
    }

    pub(super) fn set_settings(&self, settings: AclSettings) {
        if settings != self.settings() {
            self.0.settings.store(Arc::new(settings));
            self.0.changes.send_replace(());
        }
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

    /// Returns the identity under which a client agent sends a write to a server. As in Consul, the
    /// agent's own writes use the `agent` token, or else the `default` token.
    pub(crate) fn principal_with_agent_token(&self, principal: &Principal) -> Principal {
        if !self.settings().enabled {
            return principal.clone();
        }
        let tokens = self.load();
        let secret = match principal {
            Principal::Agent => tokens.agent.as_ref().or(tokens.default.as_ref()),
            Principal::Anonymous | Principal::Dns => tokens.default.as_ref(),
            Principal::Token(secret) => Some(secret),
        };
        Principal::Token(secret.cloned().unwrap_or_else(|| TokenSecret::new(ANONYMOUS_SECRET)))
    }

    /// Returns the tokens that this agent uses for its writes and for DNS.
    pub(crate) fn hash_agent_and_dns_tokens(&self) -> Vec<SecretHash> {
        let settings = self.settings();
        if !settings.enabled {
            return Vec::new();
        }
        let tokens = self.load();
        let default = tokens.default.as_ref();
        let dns = if settings.dns_reads_all { None } else { tokens.dns.as_ref().or(default) };
        let secrets = tokens.agent.as_ref().or(default).into_iter().chain(dns);
        secrets.map(|secret| SecretHash::from_secret(secret.as_str())).collect()
    }

    /// Returns the token for services from files that applies once `after` has been reloaded.
    pub(crate) fn file_services_after_reload(&self, after: &AgentTokens) -> Option<TokenSecret> {
        let is_unchanged = self.0.configured.lock().file_services == after.file_services;
        if is_unchanged {
            return self.load().file_services.clone();
        }
        after.file_services.clone().or_else(|| self.0.from_api.lock().file_services.clone())
    }

    /// Applies the tokens whose configured value has changed. The others keep any value from the API.
    ///
    /// DNS would fail with a token that no server has resolved yet, so such a token is left out.
    /// Returns `false` in that case.
    pub(crate) async fn reload(
        &self,
        mut after: AgentTokens,
        resolver: &dyn TokenResolver,
    ) -> bool {
        let before = self.0.configured.lock().clone();
        let mut is_complete = true;
        for (old, new) in [(before.default, &mut after.default), (before.dns, &mut after.dns)] {
            if old != *new
                && let Some(secret) = new.clone()
                && resolve_token(resolver, &Principal::Token(secret)).await
                    == Err(TokenError::Denied)
            {
                *new = old;
                is_complete = false;
            }
        }
        self.apply_configured(after);
        is_complete
    }

    fn apply_configured(&self, mut after: AgentTokens) {
        let mut before = std::mem::replace(&mut *self.0.configured.lock(), after.clone());
        let mut from_api = self.0.from_api.lock();
        for kind in KINDS {
            let mut tokens = AgentTokens::clone(&self.load());
            let [old, new, current, overriding] =
                [&mut before, &mut after, &mut tokens, &mut *from_api].map(|it| slot_of(it, kind));
            if old == new || (new.is_none() && overriding.is_some()) {
                continue;
            }
            current.clone_from(new);
            // A persisted token would override the new one at the next start.
            if overriding.take().is_some()
                && let Some(path) = &self.0.file_path
                && let Err(error) = file::save_token(path, kind, None)
            {
                tracing::warn!(%error, "cannot remove a replaced token from the data directory");
            }
            self.0.current.store(Arc::new(tokens));
            self.0.changes.send_replace(());
        }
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
        let mut from_api = self.0.from_api.lock();
        let mut tokens = AgentTokens::clone(&self.load());
        slot_of(&mut tokens, kind).clone_from(&secret);
        if let Some(path) = &self.0.file_path {
            file::save_token(path, kind, secret.clone())
                .map_err(|error| format!("cannot persist the token: {error}"))?;
        }
        *slot_of(&mut from_api, kind) = secret;
        self.0.current.store(Arc::new(tokens));
        self.0.changes.send_replace(());
        Ok(())
    }
}

fn slot_of(tokens: &mut AgentTokens, kind: AgentTokenKind) -> &mut Option<TokenSecret> {
    match kind {
        AgentTokenKind::Default => &mut tokens.default,
        AgentTokenKind::Agent => &mut tokens.agent,
        AgentTokenKind::Recovery => &mut tokens.agent_recovery,
        AgentTokenKind::Replication => &mut tokens.replication,
        AgentTokenKind::Dns => &mut tokens.dns,
        AgentTokenKind::FileServices => &mut tokens.file_services,
    }
}

const KINDS: [AgentTokenKind; 6] = [
    AgentTokenKind::Default,
    AgentTokenKind::Agent,
    AgentTokenKind::Recovery,
    AgentTokenKind::Replication,
    AgentTokenKind::Dns,
    AgentTokenKind::FileServices,
];
