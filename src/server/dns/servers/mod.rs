//! At an agent that is no server: what `dns` lacks of the catalog → what servers say.

use std::hash::BuildHasher as _;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use foldhash::fast::FixedState;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::Record;
use lictor_base::model::dns_config::STALE_AGE_MIN;
use lictor_base::model::limits::{FIRST_EXCERPT_TIMEOUT, SERVER_ANSWER_CACHE_BYTES_MAX};
use lictor_base::model::number::Revision;
use lictor_cluster::remote::{CatalogCache, ResolveRequest, SubscribeOutcome, encode_message};
use lictor_dns::forward::ServerQuery;
use lictor_dns::responder::upstream::{
    ExcerptMiss, UpstreamAnswer, UpstreamError, UpstreamQuery, UpstreamResult,
};
use lictor_state::catalog::ExcerptKey;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use tokio::time::Instant;

use crate::server::dns::caller::ForwardedCaller;

/// The servers, as DNS asks them.
pub(in crate::server::dns) struct ServerResolver {
    pub(in crate::server::dns) cache: CatalogCache,
    /// The last reply to each question that a server answered, for times without servers.
    replies: Cache<UpstreamQuery, CachedReply, ReplyWeighter>,
}

#[derive(Clone)]
struct CachedReply {
    bytes: Bytes,
    received_at: Instant,
    /// Hash of the rights that the reply was made for. It is not repeated under other rights.
    permissions_hash: u64,
}

#[derive(Clone)]
struct ReplyWeighter;

impl ServerResolver {
    pub(in crate::server::dns) fn new(cache: CatalogCache) -> Self {
        let estimated_items = SERVER_ANSWER_CACHE_BYTES_MAX / TYPICAL_REPLY_BYTES;
        let weight = u64::try_from(SERVER_ANSWER_CACHE_BYTES_MAX).unwrap_or(u64::MAX);
        Self { cache, replies: Cache::with_weighter(estimated_items, weight, ReplyWeighter) }
    }

    /// How long ago a server last confirmed what is held.
    pub(in crate::server::dns) fn age(&self) -> Duration {
        self.cache.age()
    }

    /// Has a part of the catalog held; says why, where it is not.
    pub(in crate::server::dns) async fn subscribe(&self, key: &ExcerptKey) -> Option<ExcerptMiss> {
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

    /// Has a part of the catalog held as it is now, where a server can say it.
    pub(in crate::server::dns) async fn refresh_excerpt(&self, key: &ExcerptKey) {
        if let Err(error) = self.cache.refresh(key, Revision(0)).await {
            tracing::debug!(?key, error = %error, "what is held is explained");
        }
    }

    /// Has a server carry out a signed update. Another try does no harm: the servers know it by its signature.
    pub(in crate::server::dns) async fn forward_update(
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
            nonce,
        };
        self.cache.resolve(&request, UPDATE_TIMEOUT).await.ok()
    }

    /// Has a server answer a question; where none does, repeats what one said before.
    pub(in crate::server::dns) async fn resolve(
        &self,
        upstream_query: &UpstreamQuery,
        caller: &ForwardedCaller,
    ) -> UpstreamResult {
        let Ok(query) = ServerQuery::new(upstream_query) else {
            return UpstreamResult::Failed(UpstreamError::Useless);
        };
        let request = caller.build_request(query.bytes(), None);
        let permissions_hash = FixedState::default().hash_one(encode_message(&caller.permissions));
        let cached = || {
            self.replies
                .get(upstream_query)
                .filter(|cached| cached.permissions_hash == permissions_hash)
        };
        // While all servers are gone, there is no point in waiting for them with an answer at hand.
        let is_outage = STALE_AGE_MIN <= self.cache.age() && cached().is_some();
        let time_limit = if is_outage { OUTAGE_TIMEOUT } else { FIRST_EXCERPT_TIMEOUT };
        match self.cache.resolve(&request, time_limit).await {
            Ok(bytes) => {
                let Some(answer) = query.parse_reply(&bytes) else {
                    return UpstreamResult::Failed(UpstreamError::Useless);
                };
                // Made-up names would push out real ones, and a name may exist by then. "No such type" is kept,
                // since resolvers wait for AAAA before they use A.
                if answer.rcode == ResponseCode::NXDomain && answer.answers.is_empty() {
                    self.replies.remove(upstream_query);
                } else {
                    self.replies.insert(
                        upstream_query.clone(),
                        CachedReply { bytes, received_at: Instant::now(), permissions_hash },
                    );
                }
                UpstreamResult::Answered(Arc::new(answer))
            }
            Err(error) => {
                tracing::debug!(name = %upstream_query.name, error = %error, "no server answers a DNS question");
                let answer = cached().and_then(|cached| {
                    Some((query.parse_reply(&cached.bytes)?, cached.received_at))
                });
                answer.map_or(
                    UpstreamResult::Failed(UpstreamError::Unreachable),
                    |(answer, received_at)| {
                        UpstreamResult::Answered(Arc::new(mark_stale(answer, received_at)))
                    },
                )
            }
        }
    }
}

/// An answer of before, which nobody should keep.
fn mark_stale(mut answer: UpstreamAnswer, received_at: Instant) -> UpstreamAnswer {
    let sections = [&mut answer.answers, &mut answer.authorities, &mut answer.additionals];
    let records = sections.into_iter().flatten();
    records.for_each(|record: &mut Record| record.ttl = 0);
    UpstreamAnswer { stale_for: Some(received_at.elapsed()), ..answer }
}

impl Weighter<UpstreamQuery, CachedReply> for ReplyWeighter {
    fn weight(&self, _: &UpstreamQuery, cached: &CachedReply) -> u64 {
        u64::try_from(cached.bytes.len() + TYPICAL_REPLY_BYTES).unwrap_or(u64::MAX)
    }
}

/// Time for a server that is back, where an answer of before is at hand.
const OUTAGE_TIMEOUT: Duration = Duration::from_millis(300);

/// What a usual reply takes beside its bytes, and about what it has.
const TYPICAL_REPLY_BYTES: usize = 256;

#[cfg(test)]
pub(super) mod tests;

/// How long an update waits for a server: longer than an election.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(3);
