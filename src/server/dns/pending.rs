//! Answers the DNS queries that cannot be answered from local data at once.
//!
//! For such a query, the `dns` crate returns a list of the lookups that it needs. This module has
//! them performed, then passes the query to the crate again with the results. This runs outside the
//! listeners, so queries for local names never wait for it.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use lictor_base::model::limits::{DNS_CNAME_CHAIN_MAX, DNS_QUERIES_WAITING_MAX};
use lictor_base::supervise::catch_panic_async;
use lictor_dns::responder::upstream::PendingLookup;
use lictor_dns::responder::{DnsTransport, DnsWorker, IncomingQuery, QueryDisposition};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::dns::caller::DnsCaller;
use crate::dns::fetch::FetchResults;
use crate::dns::query_metrics::QueryMetrics;
use crate::dns::responder::{DnsResponder, log_panic_and_write_servfail};

pub(super) struct PendingResolver {
    responder: Arc<DnsResponder>,
    /// Limits the number of pending queries.
    permits: Semaphore,
    /// The `DnsWorker` that builds the replies to pending queries, and their metrics. The worker
    /// has no answer cache, because the forwarder already caches the recursors' answers.
    state: Mutex<(DnsWorker, QueryMetrics)>,
}

/// What a query waits for.
pub(super) enum Prerequisite {
    /// A server must resolve the DNS token, or this agent's catalog must catch up after a restart.
    TokenAndCatalog,
    Lookups(Vec<PendingLookup>),
}

/// An owned version of [`IncomingQuery`].
pub(super) struct OwnedQuery {
    pub(super) bytes: Vec<u8>,
    pub(super) transport: DnsTransport,
    pub(super) source: SocketAddr,
}

impl PendingResolver {
    pub(super) fn new(responder: &Arc<DnsResponder>, rng: fastrand::Rng) -> Self {
        let metrics = QueryMetrics::for_upstream_lookups(&responder.node);
        Self {
            responder: Arc::clone(responder),
            permits: Semaphore::new(DNS_QUERIES_WAITING_MAX),
            state: Mutex::new((DnsWorker::without_cache(rng), metrics)),
        }
    }

    /// Answers a query from one of this agent's own DNS clients. A panic becomes SERVFAIL.
    pub(super) async fn resolve(
        &self,
        query: &IncomingQuery<'_>,
        prerequisite: Prerequisite,
    ) -> Option<Vec<u8>> {
        let wants_wan = self.responder.config.load().translate_wan_addrs;
        let caller = DnsCaller::new(query.source.ip(), wants_wan, None);
        let resolving = pin!(self.resolve_for_caller(query, prerequisite, &caller));
        catch_panic_async(resolving).await.unwrap_or_else(|panic| {
            let mut reply = Vec::new();
            let disposition = log_panic_and_write_servfail(&panic, query.bytes, &mut reply);
            matches!(disposition, QueryDisposition::Reply(_)).then_some(reply)
        })
    }

    /// Waits for `prerequisite` and for any follow-up lookups. Returns `None` if no reply is to be
    /// sent.
    pub(super) async fn resolve_for_caller(
        &self,
        query: &IncomingQuery<'_>,
        prerequisite: Prerequisite,
        caller: &DnsCaller,
    ) -> Option<Vec<u8>> {
        let responder = &*self.responder;
        responder.token.fetch_unless_cached().await;
        let permit = self.permits.try_acquire();
        let mut lookups = match prerequisite {
            Prerequisite::Lookups(lookups) => lookups,
            Prerequisite::TokenAndCatalog => {
                if permit.is_ok() {
                    responder.wait_for_catalog().await;
                }
                Vec::new()
            }
        };
        for lookup in &lookups {
            if let PendingLookup::Recursor(upstream_query) = lookup {
                responder
                    .fetcher
                    .forwarder()
                    .probe_if_loop_suspected(caller.client, upstream_query);
            }
        }
        let mut results = FetchResults::default();
        // Each round of lookups follows one more CNAME, so the maximum CNAME chain length bounds
        // the rounds. One extra round is needed if a service turns out to be too large for a client
        // agent's cache, so that a server must answer the query.
        for round in 0..=DNS_CNAME_CHAIN_MAX + 1 {
            let may_fetch = permit.is_ok() && round <= DNS_CNAME_CHAIN_MAX;
            let forwarded = || responder.to_forwarded_caller(caller);
            responder.fetcher.perform_lookups(lookups, forwarded, may_fetch, &mut results).await;
            match self.try_answer(query, caller, &results) {
                Ok(reply) => return reply,
                Err(more) => lookups = more,
            }
        }
        None
    }

    /// Tries to answer a query from local data and the results fetched so far.
    ///
    /// # Errors
    /// Returns the lookups that are still needed.
    pub(super) fn try_answer(
        &self,
        query: &IncomingQuery<'_>,
        caller: &DnsCaller,
        results: &FetchResults,
    ) -> Result<Option<Vec<u8>>, Vec<PendingLookup>> {
        let responder = &*self.responder;
        let (worker, metrics) = &mut *self.state.lock();
        let upstream = responder.fetcher.results_as_upstream_source(results, Some(caller));
        let snapshot = responder.snapshot_for_caller(caller);
        let mut reply = Vec::new();
        match responder.respond(&snapshot, &upstream, query, worker, &mut reply) {
            QueryDisposition::Reply(stats) => {
                metrics.record_answer(&stats);
                Ok(Some(reply))
            }
            QueryDisposition::Fetch(lookups) => Err(lookups),
            QueryDisposition::Ignore | QueryDisposition::ForPrimary => Ok(None),
        }
    }
}

impl OwnedQuery {
    pub(super) fn from_incoming(
        &IncomingQuery { bytes, transport, source }: &IncomingQuery<'_>,
    ) -> Self {
        Self { bytes: bytes.to_vec(), transport, source }
    }

    pub(super) fn as_incoming(&self) -> IncomingQuery<'_> {
        IncomingQuery { bytes: &self.bytes, transport: self.transport, source: self.source }
    }
}
