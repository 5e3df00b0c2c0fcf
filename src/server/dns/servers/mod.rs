//! Fetches catalog data and DNS answers from the lictor servers, for queries that a client agent
//! cannot answer from its cache.

use std::hash::BuildHasher as _;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use foldhash::fast::FixedState;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::Record;
use lictor_base::model::config::dns::STALE_AGE_MIN;
use lictor_base::model::limits::{FIRST_EXCERPT_TIMEOUT, SERVER_ANSWER_CACHE_BYTES_MAX};
use lictor_base::model::number::Revision;
use lictor_cluster::remote::{
    CatalogCache, ReplyVersion, ResolveRequest, SubscribeOutcome, encode_message,
};
use lictor_dns::forward::ServerQuery;
use lictor_dns::responder::upstream::{
    ExcerptMiss, UpstreamAnswer, UpstreamError, UpstreamQuery, UpstreamResult,
};
use lictor_state::catalog::ExcerptKey;
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use tokio::time::Instant;

use crate::dns::caller::ForwardedCaller;

/// Performs a client agent's DNS lookups through RPCs to the lictor servers.
pub(in crate::dns) struct ServerResolver {
    pub(in crate::dns) cache: CatalogCache,
    /// The last reply from a lictor server to each forwarded DNS question. It is served only while
    /// no server is reachable, or the server has older data. A sharded cache would reject large
    /// replies on a machine with many cores.
    replies: Mutex<Cache<UpstreamQuery, CachedReply, ReplyWeighter>>,
}

#[derive(Clone)]
struct CachedReply {
    bytes: Bytes,
    version: ReplyVersion,
    /// Whether the name no longer exists. It may return, so this reply only overrides older ones.
    is_denial: bool,
    received_at: Instant,
    /// Hash of the DNS token's permissions when the reply was received. The reply is not reused
    /// once the permissions differ.
    permissions_hash: u64,
}

#[derive(Clone)]
struct ReplyWeighter;

impl ServerResolver {
    pub(in crate::dns) fn new(cache: CatalogCache) -> Self {
        let weight = u64::try_from(SERVER_ANSWER_CACHE_BYTES_MAX).unwrap_or(u64::MAX);
        let replies = Mutex::new(Cache::with_weighter(weight, ReplyWeighter));
        Self { cache, replies }
    }

    /// Returns the time since a server last confirmed that the cache is current.
    pub(in crate::dns) fn age(&self) -> Duration {
        self.cache.time_since_last_confirmation()
    }

    /// Subscribes to the catalog data for `key`, such as one service or node. Returns `None` once
    /// the data is cached, or else the reason why it is not.
    pub(in crate::dns) async fn fetch_and_subscribe(
        &self,
        key: &ExcerptKey,
    ) -> Option<ExcerptMiss> {
        match self.cache.subscribe(key).await {
            Ok(SubscribeOutcome::Cached) => None,
            Ok(SubscribeOutcome::Absent) => Some(ExcerptMiss::NotFound),
            Ok(SubscribeOutcome::TooLarge) => Some(ExcerptMiss::TooLarge),
            Err(error) => {
                tracing::debug!(?key, error = %error, "a DNS question cannot be answered");
                Some(ExcerptMiss::Failed)
            }
        }
    }

    /// Brings the cached data for `key`, such as one service or node, up to date if a server is
    /// reachable.
    pub(in crate::dns) async fn refresh_cache_entry(&self, key: &ExcerptKey) {
        if let Err(error) = self.cache.fetch_at_least_revision(key, Revision(0)).await {
            tracing::debug!(?key, error = %error, "cannot refresh the cache; explaining from cached data");
        }
    }

    /// Forwards a signed update to a server. Retries are safe, because the servers deduplicate
    /// updates by signature.
    pub(in crate::dns) async fn forward_dynamic_update(
        &self,
        update: &[u8],
        client: IpAddr,
        nonce: Option<u64>,
    ) -> Option<Bytes> {
        let request = ResolveRequest {
            query: Bytes::copy_from_slice(update),
            client,
            wants_wan: false,
            visit: None,
            rights: None,
            selection: None,
            format: None,
            nonce,
            wants_revision: false,
        };
        self.cache.forward_dns_query(&request, UPDATE_TIMEOUT).await.ok().map(|(reply, _)| reply)
    }

    /// Forwards a question to a server. If none responds, or its data is older than the cached
    /// reply, returns that reply marked as stale.
    pub(in crate::dns) async fn resolve_through_server(
        &self,
        upstream_query: &UpstreamQuery,
        caller: &ForwardedCaller,
    ) -> UpstreamResult {
        let Ok(query) = ServerQuery::new(upstream_query) else {
            return UpstreamResult::Failed(UpstreamError::Useless);
        };
        let request = caller.build_resolve_request(query.bytes(), None);
        let permissions_hash =
            FixedState::default().hash_one(encode_message(&caller.profile.permissions));
        let cached = || {
            let cached = self.replies.lock().get(upstream_query).cloned();
            cached.filter(|cached| cached.permissions_hash == permissions_hash)
        };
        let repeat = |cached: CachedReply| {
            let answer =
                mark_stale_and_zero_ttls(query.parse_reply(&cached.bytes)?, cached.received_at);
            Some(UpstreamResult::Answered(Arc::new(answer)))
        };
        let stale_answer = || cached().filter(|it| !it.is_denial).and_then(repeat);
        // A new cluster may not have the name yet.
        if self.cache.is_switching_cluster()
            && let Some(answer) = stale_answer()
        {
            return answer;
        }
        // If the servers already appear to be unreachable and an earlier reply is cached, use a
        // short timeout, so that the cached reply is served quickly.
        let before = cached();
        let is_outage = STALE_AGE_MIN <= self.cache.time_since_last_confirmation()
            && before.as_ref().is_some_and(|it| !it.is_denial);
        let time_limit = if is_outage { OUTAGE_TIMEOUT } else { FIRST_EXCERPT_TIMEOUT };
        match self.cache.forward_dns_query(&request, time_limit).await {
            Ok((bytes, version)) => {
                if let Some(newer) =
                    before.filter(|it| version.is_older_than(it.version)).and_then(repeat)
                {
                    return newer;
                }
                let Some(answer) = query.parse_reply(&bytes) else {
                    return UpstreamResult::Failed(UpstreamError::Useless);
                };
                // NXDOMAIN only replaces an entry, because queries for random names would evict real
                // ones. Do cache NODATA: resolvers wait for the empty AAAA answer before they use the A
                // record, so both are needed during an outage.
                let is_denial = answer.rcode == ResponseCode::NXDomain && answer.answers.is_empty();
                let mut replies = self.replies.lock();
                let current = replies.peek(upstream_query);
                if current.map_or(!is_denial, |it| !version.is_older_than(it.version)) {
                    let received_at = Instant::now();
                    let reply =
                        CachedReply { bytes, version, is_denial, received_at, permissions_hash };
                    replies.insert(upstream_query.clone(), reply);
                }
                UpstreamResult::Answered(Arc::new(answer))
            }
            Err(error) => {
                tracing::debug!(name = %upstream_query.name, error = %error, "no server answered a DNS question");
                stale_answer().unwrap_or(UpstreamResult::Failed(UpstreamError::Unreachable))
            }
        }
    }
}

/// Marks a cached answer as stale and sets its TTLs to 0, so that resolvers do not cache it.
fn mark_stale_and_zero_ttls(mut answer: UpstreamAnswer, received_at: Instant) -> UpstreamAnswer {
    let sections = [&mut answer.answers, &mut answer.authorities, &mut answer.additionals];
    let records = sections.into_iter().flatten();
    records.for_each(|record: &mut Record| record.ttl = 0);
    UpstreamAnswer { stale_for: Some(received_at.elapsed()), ..answer }
}

impl Weighter<UpstreamQuery, CachedReply> for ReplyWeighter {
    fn weight(&self, _: &UpstreamQuery, cached: &CachedReply) -> u64 {
        u64::try_from(cached.bytes.len() + ENTRY_OVERHEAD_BYTES).unwrap_or(u64::MAX)
    }
}

/// How long to wait for a server during an outage if a cached answer is available.
const OUTAGE_TIMEOUT: Duration = Duration::from_millis(300);

/// The approximate memory that the cache needs for an entry, besides the reply.
const ENTRY_OVERHEAD_BYTES: usize = 256;

#[cfg(test)]
pub(super) mod tests;

/// Timeout for a forwarded update. It is longer than a Raft election.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(3);
