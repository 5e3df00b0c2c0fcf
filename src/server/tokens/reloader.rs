//! Applies changes of the agent's own tokens. A reloaded token may have to wait for the servers.

use std::sync::Arc;
use std::time::Duration;

use lictor_agent::Agent;
use lictor_base::model::principal::TokenSecret;
use lictor_base::supervise::in_current_sim_process;
use lictor_config::AgentTokens;
use lictor_state::acl::TokenResolver;
use tokio::task::JoinSet;

use crate::tokens::AgentTokenStore;

pub(crate) struct TokenReloader {
    pub(crate) store: AgentTokenStore,
    resolver: Arc<dyn TokenResolver>,
    retry: JoinSet<()>,
}

impl TokenReloader {
    pub(crate) fn new(store: AgentTokenStore, resolver: Arc<dyn TokenResolver>) -> Self {
        Self { store, resolver, retry: JoinSet::new() }
    }

    pub(crate) async fn reload(&mut self, tokens: AgentTokens) {
        self.retry.shutdown().await;
        if self.store.reload(tokens.clone(), &*self.resolver).await {
            return;
        }
        tracing::warn!("a changed token takes effect as soon as a server can resolve it");
        let store = self.store.clone();
        let resolver = Arc::clone(&self.resolver);
        self.retry.spawn(in_current_sim_process(async move {
            while !store.reload(tokens.clone(), &*resolver).await {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }));
    }
}

/// Passes each new token for services from files to the agent that registers them. Never returns.
pub(crate) async fn forward_service_token(store: AgentTokenStore, agent: Agent) {
    loop {
        let changed = store.watch();
        let secret = store.load().file_services.clone();
        // This fails only during shutdown.
        let _ = agent.set_service_token(secret.as_ref().map_or("", TokenSecret::as_str)).await;
        changed.await;
    }
}

const RETRY_INTERVAL: Duration = Duration::from_millis(500);
