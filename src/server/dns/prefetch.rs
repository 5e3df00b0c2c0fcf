//! Determines which services a client agent caches before they are queried. The selection is
//! updated when its DNS token, its settings or the size of the gossip pool change.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use lictor_base::model::principal::Principal;
use lictor_cluster::remote::{CatalogCache, PrefetchScope};
use lictor_state::acl::{Authorizer, TokenError, TokenResolver};
use lictor_state::catalog::reply::Topic;
use tokio::time::timeout;

use crate::cluster::pool::PoolHandle;
use crate::dns::responder::DnsResponder;

/// The task that keeps a client agent's selection of services up to date.
#[derive(Clone)]
pub(crate) struct PrefetchSelector {
    pub(crate) responder: Arc<DnsResponder>,
    pub(crate) cache: CatalogCache,
    pub(crate) members: PoolHandle,
}

impl PrefetchSelector {
    pub(crate) async fn run(self) {
        let Self { responder, cache, members } = self;
        // Wake on ACL changes, and also when this agent's own node changes in the cache. That node
        // arrives with the first response from a server, so its arrival means that the DNS token
        // can now be resolved.
        let local_node = Topic::Node(responder.config.load().node.clone());
        let mut changed = responder.reader.register_waiter(vec![Topic::Acl, local_node]);
        loop {
            let token_change = responder.token.tokens().watch_token(&Principal::Dns);
            let authorizer = resolve_dns_authorizer(responder.token.tokens()).await;
            let interval = match authorizer {
                Err(TokenError::Unknown) => UNKNOWN_TOKEN_INTERVAL,
                Err(TokenError::Denied) => RETRY_INTERVAL,
                Ok(_) => REFRESH_INTERVAL,
            };
            let token_change = OptionFuture::from(token_change.filter(|_| authorizer.is_ok()));
            // `Denied` means that no server could resolve the DNS token, so leave the prefetched
            // services as they are. This exposes nothing, because the token is checked again for
            // every answer.
            if !matches!(authorizer, Err(TokenError::Denied)) {
                cache.configure_prefetch(PrefetchScope {
                    rules: authorizer
                        .unwrap_or_else(|_unknown| Authorizer::deny_all())
                        .node_and_service_rules(),
                    instances_max: responder.config.load().settings.prefetch_limit,
                    agent_count: u32::try_from(members.members().len()).unwrap_or(u32::MAX),
                });
            }
            tokio::select! {
                biased;
                _ = timeout(interval, changed.changed()) => {}
                () = responder.reconfigured.notified() => {}
                Some(()) = token_change => {}
            }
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

/// Keeps the DNS token cached, and the number of agents roughly current.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Poll interval for a token that does not exist. It is longer because every check is an RPC to a
/// server.
const UNKNOWN_TOKEN_INTERVAL: Duration = Duration::from_secs(5);
