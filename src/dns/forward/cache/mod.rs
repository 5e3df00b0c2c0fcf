//! What recursors said, kept: Ask × Now → Found.
//!
//! An answer is kept whole under its question and told whole to the same question. Nothing of it ever answers
//! another one, so that an answer about one name cannot say anything about another. Time comes in.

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

/// Answers by question, bounded in bytes. Entries that were asked for twice are pushed out only by others that
/// were (S3-FIFO's rule), so random names do not push out real ones.
pub(in crate::forward) struct ForwardCache {
    /// The entries; each shard has a lock of its own, which is held for a look or a swap.
    entries: QuickCache<UpstreamQuery, CacheEntry, EntryWeigher>,
    /// When a recursor last answered that had failed before, in milliseconds: no earlier failure counts.
    recovered_ms: AtomicU64,
}

/// What is known of a question.
#[derive(Clone, Debug)]
pub(in crate::forward) enum CacheLookup {
    Missing,
    /// An answer, with what is left of its TTLs.
    Fresh(Arc<UpstreamAnswer>),
    /// That nobody answered a moment ago, and nobody did before.
    Failed(UpstreamError),
    /// An answer that should be told only where nobody gives a newer one (RFC 8767).
    Stale(Arc<UpstreamAnswer>, FailureRecheck),
}

/// Whether recursors should be asked for what is stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::forward) enum FailureRecheck {
    Due,
    /// Later: they failed a moment ago (RFC 8767 §5, "failure recheck timer").
    Later,
}

/// What is kept of a question.
#[derive(Clone, Debug)]
enum CacheEntry {
    Answer(CachedAnswer),
    /// Why there is none, and when that was found out.
    Failed(UpstreamError, Now),
}

/// An answer as it came.
#[derive(Clone, Debug)]
struct CachedAnswer {
    /// The answer, with TTLs as they were then.
    answer: Arc<UpstreamAnswer>,
    cached_at: Now,
    /// For how long it may be told.
    lifetime: Duration,
    /// When recursors last failed at a newer one.
    failed_at: Option<Now>,
    /// What it takes, in bytes.
    bytes: u64,
}

#[derive(Clone)]
struct EntryWeigher;

impl ForwardCache {
    /// Nothing yet; at most so many bytes.
    pub(in crate::forward) fn new(bytes_max: u64) -> Self {
        let entry_count = usize::try_from(bytes_max / ENTRY_BYTES_TYPICAL).unwrap_or(usize::MAX);
        let mut options = OptionsBuilder::new();
        options.shards(SHARDS).weight_capacity(bytes_max).estimated_items_capacity(entry_count);
        #[expect(
            clippy::expect_used,
            reason = "it fails where one of the two capacities is missing"
        )]
        let options = options.build().expect("both capacities are set");
        let hasher = DefaultHashBuilder::default();
        let entries =
            QuickCache::with_options(options, EntryWeigher, hasher, DefaultLifecycle::default());
        Self { entries, recovered_ms: AtomicU64::new(0) }
    }

    /// What is known of a question.
    pub(in crate::forward) fn lookup(&self, query: &UpstreamQuery, now: Now) -> CacheLookup {
        let recovered = Now(self.recovered_ms.load(Ordering::Relaxed));
        let is_recent =
            |failed_at: Now, time| recovered <= failed_at && now.since(failed_at) < time;
        match self.entries.get(query) {
            Some(CacheEntry::Failed(failure, at)) if is_recent(at, FAILURE_TTL) => {
                CacheLookup::Failed(failure)
            }
            Some(CacheEntry::Answer(cached)) => {
                let is_paused = cached.failed_at.is_some_and(|at| is_recent(at, RECHECK_AFTER));
                cached.to_lookup(
                    now,
                    if is_paused { FailureRecheck::Later } else { FailureRecheck::Due },
                )
            }
            Some(CacheEntry::Failed(..)) | None => CacheLookup::Missing,
        }
    }

    /// Notes that a recursor answers again: questions that failed may be asked again at once.
    pub(in crate::forward) fn record_recovery(&self, now: Now) {
        self.recovered_ms.fetch_max(now.0, Ordering::Relaxed);
    }

    /// Keeps an answer, where it may be kept at all.
    pub(in crate::forward) fn insert(
        &self,
        query: UpstreamQuery,
        answer: &Arc<UpstreamAnswer>,
        now: Now,
    ) {
        let lifetime = cache_lifetime(answer, query.qtype);
        if lifetime.is_zero() {
            // What was known before is contradicted, or must not outlive this moment.
            self.entries.remove(&query);
            return;
        }
        let bytes = answer_size_bytes(answer);
        let cached = CachedAnswer {
            answer: Arc::clone(answer),
            cached_at: now,
            lifetime,
            failed_at: None,
            bytes,
        };
        self.entries.insert(query, CacheEntry::Answer(cached));
    }

    /// Keeps that nobody answered. An answer that may still be told is not forgotten for it.
    pub(in crate::forward) fn insert_failure(
        &self,
        query: UpstreamQuery,
        failure: UpstreamError,
        now: Now,
    ) {
        let entry = match self.entries.peek(&query) {
            Some(CacheEntry::Answer(cached)) if cached.is_servable(now) => {
                CacheEntry::Answer(CachedAnswer { failed_at: Some(now), ..cached })
            }
            _ => CacheEntry::Failed(failure, now),
        };
        self.entries.insert(query, entry);
    }

    /// How many questions are known, and how many bytes that takes.
    pub(in crate::forward) fn usage(&self) -> (usize, u64) {
        (self.entries.len(), self.entries.weight())
    }
}

impl CachedAnswer {
    fn to_lookup(&self, now: Now, recheck: FailureRecheck) -> CacheLookup {
        let age = now.since(self.cached_at);
        if age < self.lifetime {
            return CacheLookup::Fresh(with_remaining_ttls(&self.answer, age));
        }
        if !self.is_servable(now) {
            return CacheLookup::Missing;
        }
        CacheLookup::Stale(
            Arc::new(to_stale(&self.answer, age.saturating_sub(self.lifetime))),
            recheck,
        )
    }

    fn is_servable(&self, now: Now) -> bool {
        now.since(self.cached_at) < self.lifetime.saturating_add(FORWARD_STALE_MAX)
    }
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

/// For how long an answer may be told; zero where it must not be kept.
fn cache_lifetime(answer: &UpstreamAnswer, qtype: RecordType) -> Duration {
    let positive =
        answer.answers.iter().map(|record| clamped_ttl(record, FORWARD_TTL_MAX_SECS)).min();
    let is_answered =
        answer.answers.iter().any(|record| qtype.is_any() || record.record_type() == qtype);
    let secs = if answer.rcode == ResponseCode::NoError && is_answered {
        positive.unwrap_or_default()
    } else {
        // RFC 2308 §5: a "no" without an SOA is not kept. The aliases that lead to it end it too.
        let negative = answer.authorities.iter().filter_map(negative_ttl).min().unwrap_or_default();
        positive.map_or(negative, |positive| positive.min(negative))
    };
    Duration::from_secs(secs.into())
}

/// RFC 2308 §5: a "no" lives for the lesser of the SOA's TTL and its last field.
fn negative_ttl(record: &Record) -> Option<u32> {
    match &record.data {
        RData::SOA(soa) => {
            Some(clamped_ttl(record, FORWARD_NEGATIVE_TTL_MAX_SECS).min(soa.minimum))
        }
        _ => None,
    }
}

/// A record's TTL, bounded.
fn clamped_ttl(record: &Record, secs_max: u32) -> u32 {
    // RFC 2181 §8: with the top bit set it is zero.
    if record.ttl <= i32::MAX.unsigned_abs() { record.ttl.min(secs_max) } else { 0 }
}

/// An answer whose TTLs are what is left of them. Records beside the answer whose time is over are left out.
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

/// An answer as it is told beyond its time.
fn to_stale(answer: &UpstreamAnswer, since: Duration) -> UpstreamAnswer {
    let mut answer = UpstreamAnswer { stale_for: Some(since), ..answer.clone() };
    for_each_record(&mut answer, |record| record.ttl = STALE_TTL_SECS);
    answer
}

/// An answer with the TTLs that clients may see: bounded, and a "no" with one for as long as it holds.
pub(in crate::forward) fn clamp_ttls(mut answer: UpstreamAnswer) -> UpstreamAnswer {
    for record in &mut answer.authorities {
        if let Some(ttl) = negative_ttl(record) {
            record.ttl = ttl;
        }
    }
    for_each_record(&mut answer, |record| record.ttl = clamped_ttl(record, FORWARD_TTL_MAX_SECS));
    answer
}

/// An answer that is out of date within a moment, here and at whoever is told it.
pub(in crate::forward) fn shorten_ttls(mut answer: UpstreamAnswer) -> UpstreamAnswer {
    for_each_record(&mut answer, |record| record.ttl = record.ttl.min(SHORT_TTL_SECS));
    answer
}

fn for_each_record(answer: &mut UpstreamAnswer, change: impl Fn(&mut Record)) {
    let sections = [&mut answer.answers, &mut answer.authorities, &mut answer.additionals];
    sections.into_iter().flatten().for_each(change);
}

/// What an answer takes, in bytes: its records as they lie in memory, and what those point at, for which their
/// written form is taken.
fn answer_size_bytes(answer: &UpstreamAnswer) -> u64 {
    let sections = [&answer.answers, &answer.authorities, &answer.additionals];
    let record = |record: &Record| {
        size_of::<Record>() + record.name.len() + record.to_bytes().map_or(0, |bytes| bytes.len())
    };
    let records: usize = sections.into_iter().flatten().map(record).sum();
    u64::try_from(size_of::<UpstreamAnswer>() + records).unwrap_or(u64::MAX)
}

/// TTL of what is told beyond its time, in seconds (RFC 8767 §4).
const STALE_TTL_SECS: u32 = 30;

/// TTL of what may be wrong soon, in seconds: a client that repeats itself does not make us do the same.
const SHORT_TTL_SECS: u32 = 1;

/// How long after a failure nobody is asked for what is stale (RFC 8767 §5).
const RECHECK_AFTER: Duration = Duration::from_secs(30);

/// How long a failure is believed: long enough that a client that repeats itself does not make us do the same
/// (RFC 9520 §3.2: at least a second; RFC 2308 §7: at most five minutes).
const FAILURE_TTL: Duration = Duration::from_secs(2);

/// Parts of the cache with a lock each.
const SHARDS: usize = 8;

/// An entry with one address, in bytes.
const ENTRY_BYTES_TYPICAL: u64 = 1_024;

/// What the cache itself needs for an entry, in bytes, and the allocator.
const ENTRY_OVERHEAD_BYTES: usize = 64;

#[cfg(test)]
mod tests;
