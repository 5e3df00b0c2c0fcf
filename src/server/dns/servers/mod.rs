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
pub(in crate::server::dns) struct DnsServers {
    pub(in crate::server::dns) held: CatalogCache,
    /// The last reply to each question that a server answered, for times without servers.
    kept: Cache<UpstreamQuery, KeptReply, ReplyWeight>,
}

#[derive(Clone)]
struct KeptReply {
    bytes: Bytes,
    at: Instant,
    /// Hash of the rights that the reply was made for. It is not repeated under other rights.
    rights_hash: u64,
}

#[derive(Clone)]
struct ReplyWeight;

impl DnsServers {
    pub(in crate::server::dns) fn new(held: CatalogCache) -> Self {
        let usual = SERVER_ANSWER_CACHE_BYTES_MAX / REPLY_BYTES_USUAL;
        let weight = u64::try_from(SERVER_ANSWER_CACHE_BYTES_MAX).unwrap_or(u64::MAX);
        Self { held, kept: Cache::with_weighter(usual, weight, ReplyWeight) }
    }

    /// How long ago a server last confirmed what is held.
    pub(in crate::server::dns) fn age(&self) -> Duration {
        self.held.age()
    }

    /// Has a part of the catalog held; says why, where it is not.
    pub(in crate::server::dns) async fn follow(&self, key: &ExcerptKey) -> Option<ExcerptMiss> {
        match self.held.subscribe(key).await {
            Ok(SubscribeOutcome::Cached) => None,
            Ok(SubscribeOutcome::Absent) => Some(ExcerptMiss::NotFound),
            Ok(SubscribeOutcome::TooLarge) => Some(ExcerptMiss::TooLarge),
            Err(fault) => {
                tracing::debug!(?key, error = %fault, "a DNS question cannot be answered");
                Some(ExcerptMiss::Failed)
            }
        }
    }

    /// Has a part of the catalog held as it is now, where a server can say it.
    pub(in crate::server::dns) async fn renew(&self, key: &ExcerptKey) {
        if let Err(fault) = self.held.refresh(key, Revision(0)).await {
            tracing::debug!(?key, error = %fault, "what is held is explained");
        }
    }

    /// Has a server carry out a signed update. Another try does no harm: the servers know it by its signature.
    pub(in crate::server::dns) async fn pass_on(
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
        self.held.resolve(&request, UPDATE_PATIENCE).await.ok()
    }

    /// Has a server answer a question; where none does, repeats what one said before.
    pub(in crate::server::dns) async fn ask(
        &self,
        ask: &UpstreamQuery,
        caller: &ForwardedCaller,
    ) -> UpstreamResult {
        let Ok(query) = ServerQuery::new(ask) else {
            return UpstreamResult::Failed(UpstreamError::Useless);
        };
        let request = caller.request(query.bytes(), None);
        let rights_hash = FixedState::default().hash_one(encode_message(&caller.rights));
        let kept = || self.kept.get(ask).filter(|kept| kept.rights_hash == rights_hash);
        // While all servers are gone, there is no point in waiting for them with an answer at hand.
        let is_lost = STALE_AGE_MIN <= self.held.age() && kept().is_some();
        let patience = if is_lost { LOST_TIMEOUT } else { FIRST_EXCERPT_TIMEOUT };
        match self.held.resolve(&request, patience).await {
            Ok(bytes) => {
                let Some(told) = query.parse_reply(&bytes) else {
                    return UpstreamResult::Failed(UpstreamError::Useless);
                };
                // Made-up names would push out real ones, and a name may exist by then. "No such type" is kept,
                // since resolvers wait for AAAA before they use A.
                if told.rcode == ResponseCode::NXDomain && told.answers.is_empty() {
                    self.kept.remove(ask);
                } else {
                    self.kept
                        .insert(ask.clone(), KeptReply { bytes, at: Instant::now(), rights_hash });
                }
                UpstreamResult::Answered(Arc::new(told))
            }
            Err(fault) => {
                tracing::debug!(name = %ask.name, error = %fault, "no server answers a DNS question");
                let told = kept().and_then(|kept| Some((query.parse_reply(&kept.bytes)?, kept.at)));
                told.map_or(UpstreamResult::Failed(UpstreamError::Unreachable), |(told, at)| {
                    UpstreamResult::Answered(Arc::new(stale(told, at)))
                })
            }
        }
    }
}

/// An answer of before, which nobody should keep.
fn stale(mut told: UpstreamAnswer, at: Instant) -> UpstreamAnswer {
    let sections = [&mut told.answers, &mut told.authorities, &mut told.additionals];
    let records = sections.into_iter().flatten();
    records.for_each(|record: &mut Record| record.ttl = 0);
    UpstreamAnswer { stale_for: Some(at.elapsed()), ..told }
}

impl Weighter<UpstreamQuery, KeptReply> for ReplyWeight {
    fn weight(&self, _: &UpstreamQuery, kept: &KeptReply) -> u64 {
        u64::try_from(kept.bytes.len() + REPLY_BYTES_USUAL).unwrap_or(u64::MAX)
    }
}

/// Time for a server that is back, where an answer of before is at hand.
const LOST_TIMEOUT: Duration = Duration::from_millis(300);

/// What a usual reply takes beside its bytes, and about what it has.
const REPLY_BYTES_USUAL: usize = 256;

#[cfg(test)]
pub(super) mod tests;

/// How long an update waits for a server: longer than an election.
const UPDATE_PATIENCE: Duration = Duration::from_secs(3);
