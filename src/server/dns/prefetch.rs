//! Determines which services a client agent caches before they are queried. The selection is
//! updated when its DNS token, its settings or the size of the gossip pool change.

use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::principal::Principal;
use lictor_cluster::remote::{CatalogCache, PrefetchScope, PrefetchState};
use lictor_state::acl::{Authorizer, TokenError, TokenResolver};
use lictor_state::catalog::reply::Topic;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::cluster::pool::PoolHandle;
use crate::dns::responder::DnsResponder;

impl DnsResponder {
    /// Returns whether this agent has prefetched all services, or `None` on a server.
    pub(crate) fn prefetch_state(&self) -> Option<PrefetchState> {
        self.fetcher.servers().map(|servers| servers.cache.prefetch_state())
    }

    /// Keeps the selection of services to prefetch up to date until `stop` is cancelled. Returns
    /// immediately on a server.
    pub(crate) async fn run_service_prefetch(
        self: Arc<Self>,
        members: PoolHandle,
        stop: CancellationToken,
    ) {
        let Some(servers) = self.fetcher.servers() else { return };
        stop.run_until_cancelled(self.keep_prefetch_selection_updated(&servers.cache, &members))
            .await;
    }

    async fn keep_prefetch_selection_updated(&self, cache: &CatalogCache, members: &PoolHandle) {
        // Wake on ACL changes, and also when this agent's own node changes in the cache. That node
        // arrives with the first response from a server, so its arrival means that the DNS token
        // can now be resolved.
        let local_node = Topic::Node(self.config.load().node.clone());
        let mut changed = self.reader.register_waiter(vec![Topic::Acl, local_node]);
        loop {
            let authorizer = resolve_dns_authorizer(self.token.tokens()).await;
            let interval = match authorizer {
                Err(TokenError::Unknown) => UNKNOWN_TOKEN_INTERVAL,
                Ok(_) | Err(TokenError::Denied) => POLL_INTERVAL,
            };
            // `Denied` means that no server could resolve the DNS token, so leave the prefetched
            // services as they are. This exposes nothing, because the token is checked again for
            // every answer.
            if !matches!(authorizer, Err(TokenError::Denied)) {
                cache.configure_prefetch(PrefetchScope {
                    rules: authorizer
                        .unwrap_or_else(|_unknown| Authorizer::deny_all())
                        .node_and_service_rules(),
                    instances_max: self.config.load().settings.prefetch_limit,
                    agent_count: u32::try_from(members.members().len()).unwrap_or(u32::MAX),
                });
            }
            let _ = timeout(interval, changed.changed()).await;
        }
    }
}

/// Returns the DNS token's permissions as resolved by a server, never those that `down_policy`
/// grants during an outage.
///
/// Calling this also keeps the token in the client agent's cache while there are no DNS queries, so
/// that it is available during an outage.
async fn resolve_dns_authorizer(tokens: &dyn TokenResolver) -> Result<Authorizer, TokenError> {
    if let Some(lookup) = tokens.fetch_token(&Principal::Dns) {
        lookup.await?;
        if tokens.fetch_token(&Principal::Dns).is_some() {
            return Err(TokenError::Denied);
        }
    }
    tokens.authorizer(&Principal::Dns)
}

/// Interval for checking the DNS token and settings, because reloads and token replacements send no
/// notification.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Poll interval for a token that does not exist. It is longer because every check is an RPC to a
/// server.
const UNKNOWN_TOKEN_INTERVAL: Duration = Duration::from_secs(5);
