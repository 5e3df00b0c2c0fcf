//! Keeps the scope of a client agent's prefetching in line with its DNS token, its settings and the size of its pool.

use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::principal::Principal;
use lictor_cluster::remote::{CatalogCache, PrefetchScope, PrefetchState};
use lictor_state::acl::{Authorizer, TokenError, TokenResolver};
use lictor_state::catalog::reply::Topic;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::server::cluster::pool::PoolHandle;
use crate::server::dns::responder::DnsResponder;

impl DnsResponder {
    /// Whether this agent has prefetched all services; `None` at a server.
    pub(in crate::server) fn prefetch_state(&self) -> Option<PrefetchState> {
        self.fetcher.servers().map(|servers| servers.cache.prefetch_state())
    }

    /// Runs until `stop`; returns at once at a server.
    pub(in crate::server) async fn run_prefetch(
        self: Arc<Self>,
        members: PoolHandle,
        stop: CancellationToken,
    ) {
        let Some(servers) = self.fetcher.servers() else { return };
        stop.run_until_cancelled(self.update_prefetch_scope(&servers.cache, &members)).await;
    }

    async fn update_prefetch_scope(&self, cache: &CatalogCache, members: &PoolHandle) {
        // The first answer of a server brings this agent's own node.
        let local_node = Topic::Node(self.config.load().node.clone());
        let mut changed = self.reader.register_waiter(vec![Topic::Acl, local_node]);
        loop {
            let authorizer = dns_authorizer(self.token.tokens()).await;
            let interval = match authorizer {
                Err(TokenError::Unknown) => UNKNOWN_TOKEN_INTERVAL,
                Ok(_) | Err(TokenError::Denied) => POLL_INTERVAL,
            };
            // While no server can confirm the token, the copy stays. DNS applies the token to each answer anyway.
            if !matches!(authorizer, Err(TokenError::Denied)) {
                cache.set_prefetch_scope(PrefetchScope {
                    rules: authorizer
                        .unwrap_or_else(|_unknown| Authorizer::deny_all())
                        .catalog_rules(),
                    instances_max: self.config.load().settings.prefetch_limit,
                    agent_count: u32::try_from(members.members().len()).unwrap_or(u32::MAX),
                });
            }
            let _ = timeout(interval, changed.changed()).await;
        }
    }
}

/// The rights that servers have confirmed, and not those that `down_policy` lends. Reading them also keeps the token
/// followed while no query arrives, so that it is known in an outage.
async fn dns_authorizer(tokens: &dyn TokenResolver) -> Result<Authorizer, TokenError> {
    if let Some(lookup) = tokens.fetch_token(&Principal::Dns) {
        lookup.await?;
        if tokens.fetch_token(&Principal::Dns).is_some() {
            return Err(TokenError::Denied);
        }
    }
    tokens.authorizer(&Principal::Dns)
}

/// Nothing announces a reload or a replaced token, so both are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Longer, because each check of a token that does not exist is a call to a server.
const UNKNOWN_TOKEN_INTERVAL: Duration = Duration::from_secs(5);
