//! Resolves DNS queries that cannot be answered from local data.
//!
//! For such a query, the `dns` crate returns a list of the lookups that it needs. This module
//! performs them against recursors and lictor servers, then passes the query to the crate again
//! with the results. This runs outside the listeners, so queries for local names never wait for it.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use lictor_base::model::dns_config::SelectionPolicy;
use lictor_base::model::limits::{DNS_CNAME_CHAIN_MAX, DNS_QUERIES_WAITING_MAX};
use lictor_base::model::lock::lock;
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::prepared_query::QueryFailover;
use lictor_base::supervise::catch_panic;
use lictor_dns::forward::Forwarder;
use lictor_dns::responder::upstream::{
    ExcerptMiss, PendingLookup, RemoteCaller, UpstreamError, UpstreamQuery, UpstreamResult,
    UpstreamSource,
};
use lictor_dns::responder::{
    self, DnsTransport, DnsWorker, IncomingQuery, QueryContext, QueryDisposition,
};
use lictor_state::catalog::view::ExcerptSet;
use lictor_state::catalog::{Catalog, ExcerptKey, View};
use tokio::sync::Semaphore;

use crate::cluster::datacenters::DatacenterRouter;
use crate::dns::caller::DnsCaller;
use crate::dns::datacenters;
use crate::dns::query_metrics::QueryMetrics;
use crate::dns::responder::DnsResponder;
use crate::dns::servers::ServerResolver;

/// A query that is waiting for upstream lookups.
pub(crate) struct PendingQuery {
    pub(crate) lookups: Vec<PendingLookup>,
    pub(crate) bytes: Vec<u8>,
    pub(crate) transport: DnsTransport,
    pub(crate) source: SocketAddr,
    pub(crate) caller: DnsCaller,
}

/// Performs the upstream lookups of pending queries and produces their answers.
pub(crate) struct UpstreamFetcher {
    forwarder: Arc<Forwarder>,
    /// Fetches catalog data and DNS answers from the lictor servers. Set on client agents only.
    servers: Option<ServerResolver>,
    /// Routes queries to other datacenters. Set on servers only.
    datacenters: Option<DatacenterRouter>,
    /// Limits the number of pending queries.
    permits: Semaphore,
    /// The `DnsWorker` that builds the replies to pending queries, and their metrics. The worker
    /// has no answer cache, because the forwarder already caches the recursors' answers.
    state: Mutex<(DnsWorker, QueryMetrics)>,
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
        node: &NodeName,
        rng: fastrand::Rng,
    ) -> Self {
        let state = (DnsWorker::without_cache(rng), QueryMetrics::for_upstream_lookups(node));
        let slots = Semaphore::new(DNS_QUERIES_WAITING_MAX);
        Self { forwarder, servers, datacenters, permits: slots, state: Mutex::new(state) }
    }

    pub(crate) fn forwarder(&self) -> &Forwarder {
        &self.forwarder
    }

    /// Returns the resolver that queries the servers, or `None` if this agent is a server.
    pub(crate) fn servers(&self) -> Option<&ServerResolver> {
        self.servers.as_ref()
    }

    /// Performs a query's pending lookups, including follow-up lookups, and returns the reply.
    /// Returns `None` if no reply is to be sent.
    pub(crate) async fn resolve_pending_query(
        &self,
        responder: &DnsResponder,
        pending: PendingQuery,
    ) -> Option<Vec<u8>> {
        responder.token.fetch_unless_cached().await;
        let mut results = FetchResults::default();
        let mut lookups = pending.lookups;
        let caller = &pending.caller;
        let permit = self.permits.try_acquire();
        if permit.is_ok() && lookups.is_empty() {
            responder.wait_until_catalog_loaded().await;
        }
        for lookup in &lookups {
            if let PendingLookup::Recursor(upstream_query) = lookup {
                self.forwarder.probe_if_loop_suspected(caller.client, upstream_query);
            }
        }
        // Each round of lookups follows one more CNAME, so the maximum CNAME chain length bounds
        // the rounds. One extra round is needed if a service turns out to be too large for a client
        // agent's cache, so that a server must answer the query.
        for round in 0..=DNS_CNAME_CHAIN_MAX + 1 {
            let may_fetch = permit.is_ok() && round <= DNS_CNAME_CHAIN_MAX;
            let fetches = lookups
                .into_iter()
                .map(|lookup| self.perform_upstream_lookup(responder, lookup, caller, may_fetch));
            results.extend(join_all(fetches).await);
            let upstream = self.results_as_upstream_source(&results, Some(caller));
            let (bytes, transport) = (&*pending.bytes, pending.transport);
            let incoming = IncomingQuery { bytes, transport, source: pending.source };
            match self.try_answer_from_available_data(responder, &upstream, &incoming) {
                Ok(reply) => return reply,
                Err(more) => lookups = more,
            }
        }
        None
    }

    /// Performs the lookups that a client agent needs from the lictor servers to answer a query,
    /// including follow-up lookups. Recursors are not queried.
    pub(crate) async fn fetch_from_servers(
        &self,
        responder: &DnsResponder,
        incoming: &IncomingQuery<'_>,
        caller: &DnsCaller,
    ) -> FetchResults {
        let mut results = FetchResults::default();
        let Some(servers) = &self.servers else { return results };
        responder.token.fetch_unless_cached().await;
        // First refresh the cached services and nodes that the query needs, because they may lag
        // behind a very recent change.
        join_all(
            self.required_cache_keys(responder, incoming)
                .iter()
                .map(|key| servers.refresh_cache_entry(key)),
        )
        .await;
        for _ in 0..=DNS_CNAME_CHAIN_MAX {
            let QueryDisposition::Fetch(mut lookups) = ({
                let upstream = self.results_as_upstream_source(&results, None);
                let (snapshot, mut worker) = (responder.snapshot(), responder.new_worker());
                responder.respond_with_upstream(
                    &snapshot,
                    &upstream,
                    incoming,
                    &mut worker,
                    &mut Vec::new(),
                )
            }) else {
                break;
            };
            lookups.retain(|lookup| !matches!(lookup, PendingLookup::Recursor(_)));
            if lookups.is_empty() {
                break;
            }
            let fetches = lookups
                .into_iter()
                .map(|lookup| self.perform_upstream_lookup(responder, lookup, caller, true));
            results.extend(join_all(fetches).await);
        }
        results
    }

    /// Returns the keys of the catalog data, such as services and nodes, that a query needs,
    /// whether or not it is cached.
    fn required_cache_keys(
        &self,
        responder: &DnsResponder,
        incoming: &IncomingQuery<'_>,
    ) -> Vec<ExcerptKey> {
        let (snapshot, upstream) =
            (responder.snapshot(), self.results_as_upstream_source(FetchResults::NONE, None));
        let empty_view = View::from_client_cache(Catalog::default(), ExcerptSet::default());
        let context =
            QueryContext { view: &empty_view, ..responder.query_context(&snapshot, &upstream) };
        let answer =
            || responder::respond(&context, incoming, &mut responder.new_worker(), &mut Vec::new());
        let Ok(QueryDisposition::Fetch(lookups)) = catch_panic(answer) else { return Vec::new() };
        let needs = lookups.into_iter().filter_map(|lookup| match lookup {
            PendingLookup::Excerpt(key) => Some(key),
            PendingLookup::Recursor(_)
            | PendingLookup::Server(_)
            | PendingLookup::Datacenter(..)
            | PendingLookup::Failover(..) => None,
        });
        needs.collect()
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

    /// Tries to answer a query from local data and the results fetched so far.
    /// # Errors
    /// Returns the lookups that are still needed.
    pub(crate) fn try_answer_from_available_data(
        &self,
        responder: &DnsResponder,
        upstream: &FetchedUpstream<'_>,
        incoming: &IncomingQuery<'_>,
    ) -> Result<Option<Vec<u8>>, Vec<PendingLookup>> {
        let mut state = lock(&self.state);
        let (worker, metrics) = &mut *state;
        let mut reply = Vec::new();
        let snapshot = responder.state_with_forwarded_acl(upstream.caller);
        match responder.respond_with_upstream(&snapshot, upstream, incoming, worker, &mut reply) {
            QueryDisposition::Reply(stats) => {
                metrics.record_answer(&stats);
                Ok(Some(reply))
            }
            QueryDisposition::Fetch(lookups) => Err(lookups),
            QueryDisposition::Ignore | QueryDisposition::ForPrimary => Ok(None),
        }
    }

    async fn perform_upstream_lookup(
        &self,
        responder: &DnsResponder,
        lookup: PendingLookup,
        caller: &DnsCaller,
        may_fetch: bool,
    ) -> FetchOutcome {
        let forwarded = || {
            caller
                .to_forwarded(responder.token.tokens(), &responder.config.load().settings.selection)
        };
        let datacenters = self.datacenters.as_ref().filter(|_| may_fetch);
        let servers = self.servers.as_ref().filter(|_| may_fetch);
        match (lookup, servers) {
            (PendingLookup::Recursor(upstream_query), _) if may_fetch => {
                let result =
                    self.forwarder.answer_from_cache_or_recursors(upstream_query.clone()).await;
                FetchOutcome::FromRecursor(upstream_query, result)
            }
            (PendingLookup::Recursor(upstream_query), _) => FetchOutcome::FromRecursor(
                upstream_query,
                UpstreamResult::Failed(UpstreamError::Overloaded),
            ),
            (PendingLookup::Excerpt(key), Some(servers)) => {
                match servers.fetch_and_subscribe(&key).await {
                    None => FetchOutcome::Cached,
                    Some(reason) => FetchOutcome::Missing(key, reason),
                }
            }
            (PendingLookup::Excerpt(key), None) => FetchOutcome::Missing(key, ExcerptMiss::Failed),
            // A client agent forwards the question to a server of its own datacenter, even if it is
            // about another datacenter or a prepared query's failover. Only servers can reach other
            // datacenters.
            (
                PendingLookup::Server(upstream_query)
                | PendingLookup::Datacenter(_, upstream_query)
                | PendingLookup::Failover(.., upstream_query),
                Some(servers),
            ) => {
                let result = servers.resolve_through_server(&upstream_query, &forwarded()).await;
                FetchOutcome::FromServer(upstream_query, result)
            }
            (PendingLookup::Server(upstream_query), None) => FetchOutcome::FromServer(
                upstream_query,
                UpstreamResult::Failed(UpstreamError::Overloaded),
            ),
            (PendingLookup::Datacenter(name, upstream_query), None) => {
                let result = match datacenters {
                    Some(context) => {
                        datacenters::query_datacenter(context, &name, &upstream_query, &forwarded())
                            .await
                    }
                    None => UpstreamResult::Failed(UpstreamError::Overloaded),
                };
                FetchOutcome::FromServer(upstream_query, result)
            }
            (PendingLookup::Failover(query, candidates, upstream_query), None) => {
                let result = match datacenters {
                    Some(context) => {
                        datacenters::query_with_failover(
                            context,
                            &query,
                            &candidates,
                            &upstream_query,
                            &forwarded(),
                        )
                        .await
                    }
                    None => UpstreamResult::Failed(UpstreamError::Overloaded),
                };
                FetchOutcome::FromServer(upstream_query, result)
            }
        }
    }
}

impl FetchResults {
    pub(crate) const NONE: &'static Self =
        &Self { from_recursors: Vec::new(), missing: Vec::new(), from_servers: Vec::new() };

    /// Returns whether any of the lookups forwarded a DNS question to a lictor server.
    pub(crate) fn has_server_answer(&self) -> bool {
        !self.from_servers.is_empty()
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

    fn catalog_cache_fill_failure(&self, key: &ExcerptKey) -> Option<ExcerptMiss> {
        self.results.missing.iter().find(|(missing, _)| missing == key).map(|(_, reason)| *reason)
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
        let context = self.fetcher.datacenters.as_ref().filter(|_| !is_remote_query);
        context
            .map(|context| failover.candidate_datacenters(&context.remote_datacenters()))
            .unwrap_or_default()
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
}
