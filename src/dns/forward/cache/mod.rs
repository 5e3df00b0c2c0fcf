//! Caches the answers and failures of recursors.
//!
//! An answer is cached and served as a whole, and only for its own question, so it cannot poison
//! the entry for another name. The caller supplies the current time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{RData, Record, RecordType};
use hickory_proto::serialize::binary::BinEncodable;
use lictor_base::model::limits::{
    FORWARD_NEGATIVE_TTL_MAX_SECS, FORWARD_STALE_MAX, FORWARD_TTL_MAX_SECS,
};
use lictor_base::model::time::Now;
use quick_cache::sync::{Cache as QuickCache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};

use crate::responder::upstream::{UpstreamAnswer, UpstreamError, UpstreamQuery};

/// A size-bounded cache of answers, keyed by query. An entry that was requested at least twice can
/// only be evicted by another such entry (S3-FIFO), so a flood of one-off queries for random names
/// cannot evict it.
///
/// The caches of all routes share their entries and the size limit.
pub(in crate::forward) struct ForwardCache {
    /// The entries, in a sharded cache. Each shard has its own lock, held only for a single lookup
    /// or insertion.
    entries: Arc<QuickCache<UpstreamQuery, CacheEntry, EntryWeigher>>,
    /// The entries of other routes are ignored. A name changes its route if a reload adds or removes
    /// a forwarded zone, and the previous servers' answer must then not even be served stale.
    route_id: u64,
    last_route_id: Arc<AtomicU64>,
    /// The answers of other generations count as expired.
    generation: u64,
    /// The answers of earlier generations may come from a recursor that has been removed.
    trusted_since: u64,
    /// The last time, in milliseconds, at which a failing recursor started to answer again. Query
    /// failures that were cached before then are ignored, so those queries are retried at once.
    recovered_ms: AtomicU64,
}

#[derive(Clone, Debug)]
pub(in crate::forward) enum CacheLookup {
    Missing,
    /// An unexpired answer, with its remaining TTLs.
    Fresh(Arc<UpstreamAnswer>),
    /// The query failed recently, and there is no earlier answer to fall back on.
    Failed(UpstreamError),
    /// An expired answer, to be served only if no recursor provides a fresh one (RFC 8767).
    Stale(Arc<UpstreamAnswer>, FailureRecheck),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::forward) enum AnswerTrust {
    Normal,
    /// The denial of a fallback, or a reply of last resort. A denial of this kind is never served
    /// stale.
    Doubtful,
}

/// Whether the recursors may be queried now to refresh an expired answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::forward) enum FailureRecheck {
    Due,
    /// A refresh is due, but the previous one has failed, so the client should hardly wait for it.
    Retry,
    /// A refresh failed recently, so do not retry yet (the "failure recheck timer" of RFC 8767 §5).
    Later,
}

#[derive(Clone, Debug)]
enum CacheEntry {
    Answer(CachedAnswer),
    /// A cached failure: the error and the time at which it occurred.
    Failed(UpstreamError, Now),
}

#[derive(Clone, Debug)]
struct CachedAnswer {
    /// The answer with its TTLs as of `cached_at`.
    answer: Arc<UpstreamAnswer>,
    cached_at: Now,
    route_id: u64,
    generation: u64,
    trust: AnswerTrust,
    is_negative: bool,
    /// How long after `cached_at` the answer may be served without querying a recursor again.
    lifetime: Duration,
    /// The last time that the recursors failed to provide a new answer for this entry, if ever.
    failed_at: Option<Now>,
    /// Estimated memory usage.
    bytes: u64,
}

#[derive(Clone)]
struct EntryWeigher;

impl ForwardCache {
    /// Creates an empty cache that holds at most `bytes_max` bytes.
    pub(in crate::forward) fn new(bytes_max: u64) -> Self {
        let entry_count = usize::try_from(bytes_max / ENTRY_BYTES_TYPICAL).unwrap_or(usize::MAX);
        let mut options = OptionsBuilder::new();
        options.shards(SHARDS).weight_capacity(bytes_max).estimated_items_capacity(entry_count);
        #[expect(
            clippy::expect_used,
            reason = "`build` fails only if one of the two capacities is missing"
        )]
        let options = options.build().expect("both capacities are set");
        let hasher = DefaultHashBuilder::default();
        let entries =
            QuickCache::with_options(options, EntryWeigher, hasher, DefaultLifecycle::default());
        Self {
            entries: Arc::new(entries),
            route_id: 0,
            last_route_id: Arc::default(),
            generation: 0,
            trusted_since: 0,
            recovered_ms: AtomicU64::new(0),
        }
    }

    /// Returns an empty cache for another route.
    pub(in crate::forward) fn for_new_route(&self, now: Now) -> Self {
        let route_id = self.last_route_id.fetch_add(1, Ordering::Relaxed) + 1;
        Self { route_id, ..self.to_expired(false, now) }
    }

    /// Returns a cache with the same answers, all expired. That includes those that running fetches
    /// still insert through `self`.
    pub(in crate::forward) fn to_expired(&self, keeps_recursors: bool, now: Now) -> Self {
        let generation = self.generation + 1;
        let trusted_since = if keeps_recursors { self.trusted_since } else { generation };
        Self {
            entries: Arc::clone(&self.entries),
            route_id: self.route_id,
            last_route_id: Arc::clone(&self.last_route_id),
            generation,
            trusted_since,
            recovered_ms: AtomicU64::new(now.0),
        }
    }

    pub(in crate::forward) fn lookup(&self, query: &UpstreamQuery, now: Now) -> CacheLookup {
        let recovered = Now(self.recovered_ms.load(Ordering::Relaxed));
        let is_recent =
            |failed_at: Now, time| recovered <= failed_at && now.since(failed_at) < time;
        match self.entries.get(query) {
            Some(CacheEntry::Failed(failure, at)) if is_recent(at, FAILURE_TTL) => {
                CacheLookup::Failed(failure)
            }
            Some(CacheEntry::Answer(mut cached)) if cached.route_id == self.route_id => {
                if cached.generation != self.generation {
                    cached.lifetime = cached.lifetime.min(now.since(cached.cached_at));
                }
                let recheck = match cached.failed_at {
                    Some(at) if is_recent(at, FAILURE_TTL) => FailureRecheck::Later,
                    Some(at) if is_recent(at, RETRY_PERIOD) => FailureRecheck::Retry,
                    Some(_) | None => FailureRecheck::Due,
                };
                cached.to_lookup_result(now, recheck)
            }
            Some(CacheEntry::Failed(..) | CacheEntry::Answer(_)) | None => CacheLookup::Missing,
        }
    }

    /// Returns whether a positive answer is still usable, and is better than `doubtful`: the denial
    /// of a fallback, or a reply of last resort. A server may deny its own earlier answer.
    pub(in crate::forward) fn contradicts(
        &self,
        query: &UpstreamQuery,
        doubtful: &UpstreamAnswer,
        now: Now,
    ) -> bool {
        self.servable_answer(query, now).is_some_and(|cached| {
            !cached.is_negative
                && !cached.answer.is_error()
                && self.trusted_since <= cached.generation
                && (cached.answer.server != doubtful.server || doubtful.is_error())
        })
    }

    /// Records that a recursor has recovered, so that failed queries can be retried immediately.
    pub(in crate::forward) fn record_recursor_recovery(&self, now: Now) {
        self.recovered_ms.fetch_max(now.0, Ordering::Relaxed);
    }

    /// Caches an answer if it is cacheable, and otherwise removes the query's entry.
    pub(in crate::forward) fn insert(
        &self,
        query: UpstreamQuery,
        answer: &Arc<UpstreamAnswer>,
        trust: AnswerTrust,
        now: Now,
    ) {
        let lifetime = cache_lifetime(answer, query.qtype);
        if lifetime.is_zero() {
            // The new answer is not cacheable, but it still supersedes the old entry.
            self.entries.remove(&query);
            return;
        }
        let bytes = answer_size_bytes(answer);
        let cached = CachedAnswer {
            answer: Arc::clone(answer),
            cached_at: now,
            route_id: self.route_id,
            generation: self.generation,
            trust,
            is_negative: is_negative_answer(answer, query.qtype),
            lifetime,
            failed_at: None,
            bytes,
        };
        self.entries.insert(query, CacheEntry::Answer(cached));
    }

    /// Records that a query failed. A cached answer that can still be served stale is kept.
    pub(in crate::forward) fn insert_failure(
        &self,
        query: UpstreamQuery,
        failure: UpstreamError,
        now: Now,
    ) {
        let entry = match self.servable_answer(&query, now) {
            Some(cached) => CacheEntry::Answer(CachedAnswer { failed_at: Some(now), ..cached }),
            None => CacheEntry::Failed(failure, now),
        };
        self.entries.insert(query, entry);
    }

    fn servable_answer(&self, query: &UpstreamQuery, now: Now) -> Option<CachedAnswer> {
        let CacheEntry::Answer(cached) = self.entries.peek(query)? else { return None };
        (cached.route_id == self.route_id && cached.is_fresh_or_servable_stale(now))
            .then_some(cached)
    }

    /// Returns the number of entries and their total size in bytes.
    #[cfg(test)]
    pub(in crate::forward) fn entry_count_and_bytes(&self) -> (usize, u64) {
        (self.entries.len(), self.entries.weight())
    }
}

impl CachedAnswer {
    fn to_lookup_result(&self, now: Now, recheck: FailureRecheck) -> CacheLookup {
        let age = now.since(self.cached_at);
        if age < self.lifetime {
            return CacheLookup::Fresh(with_remaining_ttls(&self.answer, age));
        }
        if !self.is_fresh_or_servable_stale(now) {
            return CacheLookup::Missing;
        }
        CacheLookup::Stale(
            Arc::new(to_stale_answer(&self.answer, age.saturating_sub(self.lifetime))),
            recheck,
        )
    }

    fn is_fresh_or_servable_stale(&self, now: Now) -> bool {
        let is_doubtful = self.trust == AnswerTrust::Doubtful && self.is_negative;
        let stale_max = if is_doubtful { Duration::ZERO } else { FORWARD_STALE_MAX };
        now.since(self.cached_at) < self.lifetime.saturating_add(stale_max)
    }
}

/// NXDOMAIN and NODATA can both follow a chain of CNAMEs (RFC 2308 §2.1 and §2.2). Without an SOA
/// record, such a chain is only an incomplete positive answer.
pub(in crate::forward) fn is_negative_answer(answer: &UpstreamAnswer, qtype: RecordType) -> bool {
    let has_soa = answer.authorities.iter().any(|it| it.record_type() == RecordType::SOA);
    answer.answers.is_empty()
        || answer.rcode == ResponseCode::NXDomain
        || (has_soa && !has_requested_type(answer, qtype))
}

fn has_requested_type(answer: &UpstreamAnswer, qtype: RecordType) -> bool {
    answer.answers.iter().any(|record| qtype.is_any() || record.record_type() == qtype)
}

impl Weighter<UpstreamQuery, CacheEntry> for EntryWeigher {
    fn weight(&self, query: &UpstreamQuery, entry: &CacheEntry) -> u64 {
        let fixed = size_of::<UpstreamQuery>()
            + size_of::<CacheEntry>()
            + ENTRY_OVERHEAD_BYTES
            + query.name.len();
        let cached = match entry {
            CacheEntry::Answer(cached) => cached.bytes,
            CacheEntry::Failed(..) => 0,
        };
        cached.saturating_add(u64::try_from(fixed).unwrap_or(u64::MAX))
    }
}

/// Returns how long an answer stays fresh, or zero if it must not be cached.
fn cache_lifetime(answer: &UpstreamAnswer, qtype: RecordType) -> Duration {
    let positive =
        answer.answers.iter().map(|record| clamped_ttl(record, FORWARD_TTL_MAX_SECS)).min();
    let secs = if answer.rcode == ResponseCode::NoError && has_requested_type(answer, qtype) {
        positive.unwrap_or_default()
    } else {
        // A negative answer lives as long as the negative TTL of its SOA record, so without an SOA
        // it is not cached (RFC 2308 §5). If CNAMEs precede it, the lowest of their TTLs also
        // limits its lifetime.
        let negative = answer.authorities.iter().filter_map(negative_ttl).min();
        match positive {
            Some(positive) => positive.min(negative.unwrap_or(OPEN_CHAIN_LIFETIME_SECS)),
            None => negative.unwrap_or_default(),
        }
    };
    Duration::from_secs(secs.into())
}

/// Returns an SOA record's negative TTL: the lesser of its TTL and its MINIMUM field (RFC 2308 §5).
fn negative_ttl(record: &Record) -> Option<u32> {
    match &record.data {
        RData::SOA(soa) => {
            Some(clamped_ttl(record, FORWARD_NEGATIVE_TTL_MAX_SECS).min(soa.minimum))
        }
        _ => None,
    }
}

fn clamped_ttl(record: &Record, secs_max: u32) -> u32 {
    // A TTL with the top bit set is treated as zero (RFC 2181 §8).
    if record.ttl <= i32::MAX.unsigned_abs() { record.ttl.min(secs_max) } else { 0 }
}

/// Returns the answer with `age` subtracted from its TTLs. Expired authority and additional records
/// are removed.
fn with_remaining_ttls(answer: &Arc<UpstreamAnswer>, age: Duration) -> Arc<UpstreamAnswer> {
    let age = u32::try_from(age.as_secs()).unwrap_or(u32::MAX);
    if age == 0 {
        return Arc::clone(answer);
    }
    let mut answer = UpstreamAnswer::clone(answer);
    for records in [&mut answer.authorities, &mut answer.additionals] {
        records.retain(|record| age < record.ttl);
    }
    for_each_record(&mut answer, |record| record.ttl = record.ttl.saturating_sub(age));
    Arc::new(answer)
}

/// Returns a copy of an expired answer, marked as stale and with `STALE_TTL_SECS` as its TTLs.
fn to_stale_answer(answer: &UpstreamAnswer, since: Duration) -> UpstreamAnswer {
    let mut answer = UpstreamAnswer { stale_for: Some(since), ..answer.clone() };
    for_each_record(&mut answer, |record| record.ttl = STALE_TTL_SECS);
    answer
}

/// Caps an answer's TTLs before it is cached or served, and sets an SOA's TTL to the negative TTL.
pub(in crate::forward) fn clamp_ttls(mut answer: UpstreamAnswer) -> UpstreamAnswer {
    for record in &mut answer.authorities {
        if let Some(ttl) = negative_ttl(record) {
            record.ttl = ttl;
        }
    }
    for_each_record(&mut answer, |record| record.ttl = clamped_ttl(record, FORWARD_TTL_MAX_SECS));
    answer
}

/// Caps an answer's TTLs, so that it expires quickly in this cache and in clients.
pub(in crate::forward) fn cap_ttls(mut answer: UpstreamAnswer, secs_max: u32) -> UpstreamAnswer {
    for_each_record(&mut answer, |record| record.ttl = record.ttl.min(secs_max));
    answer
}

fn for_each_record(answer: &mut UpstreamAnswer, change: impl Fn(&mut Record)) {
    let sections = [&mut answer.answers, &mut answer.authorities, &mut answer.additionals];
    sections.into_iter().flatten().for_each(change);
}

/// Estimates an answer's memory usage. The encoded size of each record approximates its heap
/// allocations.
fn answer_size_bytes(answer: &UpstreamAnswer) -> u64 {
    let sections = [&answer.answers, &answer.authorities, &answer.additionals];
    let record = |record: &Record| {
        let data = if record.record_type().is_ip_addr() {
            0
        } else {
            record.to_bytes().map_or(0, |bytes| bytes.len())
        };
        size_of::<Record>() + record.name.len() + data
    };
    let records: usize = sections.into_iter().flatten().map(record).sum();
    u64::try_from(size_of::<UpstreamAnswer>() + records).unwrap_or(u64::MAX)
}

/// How long CNAMEs are cached without the records of their last target, and without an SOA record.
/// The server usually has no authority over that target, but it may also have found no records.
const OPEN_CHAIN_LIFETIME_SECS: u32 = 30;

/// TTL of records in a stale answer (RFC 8767 §4).
const STALE_TTL_SECS: u32 = 30;

/// For how long after a failed refresh clients get the stale answer promptly (RFC 8767 §5).
const RETRY_PERIOD: Duration = Duration::from_secs(30);

/// How long a failure is cached, so that client retries do not each reach the recursors. Must be at
/// least one second (RFC 9520 §3.2) and at most five minutes (RFC 2308 §7).
const FAILURE_TTL: Duration = Duration::from_secs(2);

/// Number of independently locked cache shards.
const SHARDS: usize = 8;

/// Approximate memory size of a cache entry with one address record, used to estimate how many
/// entries fit into the cache.
const ENTRY_BYTES_TYPICAL: u64 = 1_024;

/// Per-entry overhead of the cache and the allocator.
const ENTRY_OVERHEAD_BYTES: usize = 64;

#[cfg(test)]
mod tests;
