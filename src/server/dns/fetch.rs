//! Performs the lookups that a DNS query needs from recursors, lictor servers and other datacenters.

use std::sync::Arc;

use futures_util::future::join_all;
use lictor_base::model::config::dns::SelectionPolicy;
use lictor_base::model::name::Datacenter;
use lictor_base::model::prepared_query::QueryFailover;
use lictor_dns::forward::{Forwarder, count_cached_answer};
use lictor_dns::responder::upstream::{
    ExcerptMiss, PendingLookup, RemoteCaller, UpstreamError, UpstreamQuery, UpstreamResult,
    UpstreamSource,
};
use lictor_state::catalog::ExcerptKey;

use crate::cluster::datacenters::DatacenterRouter;
use crate::dns::caller::{DnsCaller, ForwardedCaller};
use crate::dns::datacenters::{query_datacenter, query_with_failover};
use crate::dns::servers::ServerResolver;

/// The upstreams of this agent.
pub(crate) struct UpstreamFetcher {
    forwarder: Arc<Forwarder>,
    /// Fetches catalog data and DNS answers from the lictor servers. Set on client agents only.
    servers: Option<ServerResolver>,
    /// Routes queries to other datacenters. Set on servers only.
    datacenters: Option<DatacenterRouter>,
}

/// The results of the lookups performed for one query.
#[derive(Default)]
pub(crate) struct FetchResults {
    from_recursors: Vec<(UpstreamQuery, UpstreamResult)>,
    missing: Vec<(ExcerptKey, ExcerptMiss)>,
    from_servers: Vec<(UpstreamQuery, UpstreamResult)>,
}

enum FetchOutcome {
    FromRecursor(UpstreamQuery, UpstreamResult),
    /// The requested catalog data, such as one service or node, is now in the client agent's cache.
    Cached,
    Missing(ExcerptKey, ExcerptMiss),
    FromServer(UpstreamQuery, UpstreamResult),
}

impl UpstreamFetcher {
    pub(crate) fn new(
        forwarder: Arc<Forwarder>,
        servers: Option<ServerResolver>,
        datacenters: Option<DatacenterRouter>,
    ) -> Self {
        Self { forwarder, servers, datacenters }
    }

    pub(crate) fn forwarder(&self) -> &Forwarder {
        &self.forwarder
    }

    /// Returns the resolver that queries the servers, or `None` if this agent is a server.
    pub(crate) fn servers(&self) -> Option<&ServerResolver> {
        self.servers.as_ref()
    }

    /// Wraps the lookup `results` as an `UpstreamSource`, from which the `dns` crate reads them. A
    /// `caller` of `None` means a client that queried this agent directly.
    pub(crate) fn results_as_upstream_source<'a>(
        &'a self,
        results: &'a FetchResults,
        caller: Option<&'a DnsCaller>,
    ) -> FetchedUpstream<'a> {
        FetchedUpstream { fetcher: self, results, caller }
    }

    /// Performs `lookups` concurrently, and adds their outcomes to `results`. Without `may_fetch`,
    /// each of them fails at once. `forwarded` describes the caller to a server.
    pub(super) async fn perform_lookups(
        &self,
        lookups: Vec<PendingLookup>,
        forwarded: impl Fn() -> ForwardedCaller,
        may_fetch: bool,
        results: &mut FetchResults,
    ) {
        if may_fetch && let [PendingLookup::Recursor(query)] = &*lookups {
            // The usual case avoids the large future that can perform any lookup.
            let result = self.forwarder.answer_from_cache_or_recursors(query.clone()).await;
            return results.from_recursors.push((query.clone(), result));
        }
        let uncached = results.missing.iter().rfind(|(_, miss)| *miss == ExcerptMiss::TooLarge);
        let uncached = uncached.map(|(key, _)| key);
        let perform = |lookup| self.perform_lookup(lookup, &forwarded, may_fetch, uncached);
        let outcomes = join_all(lookups.into_iter().map(perform)).await;
        results.extend(outcomes);
    }

    /// `uncached` is the service that this query has found to be too large for the cache, if any.
    async fn perform_lookup(
        &self,
        lookup: PendingLookup,
        forwarded: &impl Fn() -> ForwardedCaller,
        may_fetch: bool,
        uncached: Option<&ExcerptKey>,
    ) -> FetchOutcome {
        use PendingLookup::{Datacenter, Excerpt, Failover, Recursor, Server};

        let datacenters = if may_fetch { self.datacenters.as_ref() } else { None };
        let servers = if may_fetch { self.servers.as_ref() } else { None };
        let overloaded = UpstreamResult::Failed(UpstreamError::Overloaded);
        match (lookup, servers, datacenters) {
            (Recursor(query), ..) if may_fetch => {
                let result = self.forwarder.answer_from_cache_or_recursors(query.clone()).await;
                FetchOutcome::FromRecursor(query, result)
            }
            (Recursor(query), ..) => FetchOutcome::FromRecursor(query, overloaded),
            (Excerpt(key), Some(servers), _) => match servers.fetch_and_subscribe(&key).await {
                None => FetchOutcome::Cached,
                Some(reason) => FetchOutcome::Missing(key, reason),
            },
            (Excerpt(key), None, _) => FetchOutcome::Missing(key, ExcerptMiss::Failed),
            // A client agent forwards the question to a server of its own datacenter, even if it is
            // about another datacenter or a prepared query's failover. Only servers can reach other
            // datacenters.
            (Server(query) | Datacenter(_, query) | Failover(.., query), Some(servers), _) => {
                let caller = forwarded();
                let call = servers.resolve_through_server(&query, &caller);
                let result = match uncached {
                    Some(key) => {
                        servers.cache.call_or_use_prefetched(key, call, is_from_server).await
                    }
                    None => Some(call.await),
                };
                result
                    .map_or(FetchOutcome::Cached, |result| FetchOutcome::FromServer(query, result))
            }
            (Datacenter(name, query), None, Some(router)) => {
                let result = query_datacenter(router, &name, &query, &forwarded()).await;
                FetchOutcome::FromServer(query, result)
            }
            (Failover(prepared, candidates, query), None, Some(router)) => {
                let result =
                    query_with_failover(router, &prepared, &candidates, &query, &forwarded()).await;
                FetchOutcome::FromServer(query, result)
            }
            (Server(query) | Datacenter(_, query) | Failover(.., query), None, _) => {
                FetchOutcome::FromServer(query, overloaded)
            }
        }
    }
}

impl FetchResults {
    pub(crate) const NONE: &'static Self =
        &Self { from_recursors: Vec::new(), missing: Vec::new(), from_servers: Vec::new() };

    /// Returns whether a lictor server has responded to a forwarded DNS question, and that question
    /// did not go on to a recursor, as a reverse name outside the catalog does.
    pub(crate) fn has_server_answer(&self) -> bool {
        let went_on = |query| self.from_recursors.iter().any(|(it, _)| it == query);
        self.from_servers.iter().any(|(query, result)| is_from_server(result) && !went_on(query))
    }

    fn extend(&mut self, results: Vec<FetchOutcome>) {
        for outcome in results {
            match outcome {
                FetchOutcome::FromRecursor(upstream_query, result) => {
                    self.from_recursors.push((upstream_query, result));
                }
                FetchOutcome::Cached => {}
                FetchOutcome::Missing(key, reason) => self.missing.push((key, reason)),
                FetchOutcome::FromServer(upstream_query, result) => {
                    self.from_servers.push((upstream_query, result));
                }
            }
        }
    }
}

/// Returns whether a lictor server has just responded, even if with an error.
fn is_from_server(result: &UpstreamResult) -> bool {
    match result {
        UpstreamResult::Answered(answer) => answer.stale_for.is_none(),
        UpstreamResult::Failed(error) => *error != UpstreamError::Unreachable,
    }
}

/// An `UpstreamSource` that serves the results fetched for one query, and falls back to the
/// forwarder's cache.
pub(crate) struct FetchedUpstream<'a> {
    /// Provides the forwarder's cache and the routes to servers and datacenters.
    fetcher: &'a UpstreamFetcher,
    results: &'a FetchResults,
    /// The origin of the query. `None` for a client that queried this agent directly.
    caller: Option<&'a DnsCaller>,
}

impl UpstreamSource for FetchedUpstream<'_> {
    fn recursor_result(&self, upstream_query: &UpstreamQuery) -> Option<UpstreamResult> {
        if let Some((_, result)) =
            self.results.from_recursors.iter().find(|(query, _)| query == upstream_query)
        {
            return Some(result.clone());
        }
        // Check whether this is the probe query that this agent sends to its recursors to detect
        // forwarding loops. If so, a recursor has sent it back, and forwarding it again would keep
        // it circulating.
        let forwarder = &self.fetcher.forwarder;
        if forwarder.intercept_loop_probe(&upstream_query.name) {
            return Some(UpstreamResult::Failed(UpstreamError::Loop));
        }
        forwarder.lookup_cached(upstream_query)
    }

    fn reuse_recursor_answer(&self) -> bool {
        count_cached_answer();
        true
    }

    fn catalog_cache_fill_failure(&self, key: &ExcerptKey) -> Option<ExcerptMiss> {
        let fetched = self.results.missing.iter().find(|(missing, _)| missing == key);
        fetched.map(|(_, reason)| *reason)
    }

    fn server_result(&self, upstream_query: &UpstreamQuery) -> Option<UpstreamResult> {
        let served = self.results.from_servers.iter().find(|(query, _)| query == upstream_query);
        served.map(|(_, result)| result.clone())
    }

    fn can_reach_datacenter(&self, folded_datacenter: &str) -> bool {
        // Never forward a query that came from another datacenter, or two datacenters could send it
        // back and forth forever.
        self.forwarding_datacenter_params().is_none()
            && match &self.fetcher.datacenters {
                Some(context) => context.is_remote_datacenter(folded_datacenter),
                None => self.fetcher.servers.is_some(),
            }
    }

    fn failover_datacenters(&self, failover: &QueryFailover) -> Vec<Datacenter> {
        // If another datacenter sent this prepared query as part of its failover, do not fail over
        // again from here. The originating server tries the next datacenter itself.
        let is_remote_query =
            self.forwarding_datacenter_params().is_some_and(|remote| remote.query.is_some());
        match &self.fetcher.datacenters {
            Some(context) if !is_remote_query => {
                failover.candidate_datacenters(&context.remote_datacenters())
            }
            _ => Vec::new(),
        }
    }

    fn forwarding_datacenter_params(&self) -> Option<&RemoteCaller> {
        self.caller?.remote.as_ref()
    }

    fn forwarding_agent_policy(&self) -> Option<&SelectionPolicy> {
        self.caller?.forwarding_agent_policy()
    }

    fn has_lost_all_servers(&self) -> bool {
        self.fetcher.servers.as_ref().is_some_and(|servers| servers.cache.has_lost_all_servers())
    }

    fn is_client_access_already_checked(&self) -> bool {
        self.caller.is_some_and(DnsCaller::is_forwarded_by_other_agent)
    }

    fn is_response_for_agent(&self) -> bool {
        self.caller.is_some_and(|caller| caller.is_rpc)
    }
}
