//! Caches encoded answers by question.
//!
//! Each entry records the catalog data and the revision that it was built from. A lookup validates
//! the entry against the current `View`, so catalog changes need no invalidation pass. Only names
//! in the catalog, repeated names of unknown services and common query types get an entry, so a flood
//! of random names cannot fill the cache. Eviction spares frequently used entries, and a periodic sweep
//! removes outdated ones, such as those of deleted services. An answer from the forwarder's cache also
//! gets a short-lived entry, which saves encoding it again for a frequent name.

use std::cell::Cell;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use foldhash::fast::FixedState;
use hickory_proto::rr::RecordType;
use lictor_base::model::limits::{DNS_CACHE_BYTES_MAX, DNS_SAMPLE_AGE_MAX};
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::report::consumers::LookupName;
use lictor_base::model::time::Now;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::View;
use lictor_state::catalog::change_stamps::ViewNumber;
use lictor_state::catalog::state::ServiceEntry;
use quick_cache::unsync::{Cache as QuickCache, DefaultLifecycle};
use quick_cache::{Equivalent, Weighter};
use smallvec::SmallVec;

use crate::responder::QueryContext;
use crate::responder::answer::{Answer, AnswerContext};
use crate::responder::config::ResponderConfig;
use crate::responder::denials::{DenialKey, DenialKind, RecentDenials, SharedDenials};
use crate::responder::reason::{ExtendedErrorKind, NxDomainReason};
use crate::responder::resolve::{DnsClient, LookupOutcome};
use crate::responder::target::{MatchedZone, NameKind};
use crate::responder::upstream::{UpstreamAnswer, UpstreamResult};
use crate::responder::wire::encoded_answer::EncodedAnswer;
use crate::responder::wire::question::{Question, QuestionSection};
use crate::zone::ApexIndex;

/// A cache of encoded answers. Each thread has its own, so it needs no lock.
pub(super) struct AnswerCache {
    answers: QuickCache<CacheKey, AnswerCacheEntry, EntryWeighter, FixedState>,
    /// The configuration, the apexes of the zones, and the ACL that the entries were built with. A
    /// change clears the cache. No entry is for a name in a dynamic zone, so an update does not.
    inputs: Option<(Arc<ResponderConfig>, Arc<ApexIndex>, Authorizer)>,
    /// A change of the view's overlay also clears the cache, because it advances no revision.
    overlay_id: u64,
    denials: SharedDenials,
    recent_denials: RecentDenials,
    share: BudgetShare,
    last_sweep: Sweep,
}

/// An answer with the facts that decide whether it is cached.
pub(super) struct BuiltAnswer<'a> {
    pub(super) answer: &'a Answer,
    pub(super) encoded: EncodedAnswer,
    pub(super) dependency: Option<CacheDependency>,
    /// The name under which a later hit counts for the service's consumers.
    pub(super) name: Option<LookupName>,
}

/// One cache's part of the memory that the caches of all threads share.
struct BudgetShare {
    total_bytes: &'static AtomicU64,
    own_bytes: u64,
}

impl BudgetShare {
    /// Records this cache's size, and returns the size to which it may grow.
    fn update(&mut self, bytes: u64) -> u64 {
        let before = std::mem::replace(&mut self.own_bytes, bytes);
        let others =
            self.total_bytes.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed) - before;
        let available = BUDGET_BYTES.saturating_sub(others);
        // An idle thread returns nothing, so no cache may take the whole budget.
        (available - available % CAPACITY_STEP_BYTES).clamp(CAPACITY_STEP_BYTES, BUDGET_BYTES / 2)
    }
}

impl Drop for BudgetShare {
    fn drop(&mut self) {
        self.update(0);
    }
}

/// A pass that removed the outdated entries.
#[derive(Default)]
struct Sweep {
    /// `None` if entries may expire without a change of the catalog.
    revision: Option<Revision>,
    time: Now,
    /// The minimum time until the next pass.
    pause_ms: u64,
}

/// The catalog data that a cached answer depends on, with its revision.
#[derive(Clone, Debug)]
pub(super) enum CacheDependency {
    /// A service and all its instances.
    Service(ServiceName, Revision),
    /// The answer of a prepared query. It depends on the revision of the prepared query table, and
    /// on the name and revision of the service that the query selects.
    Prepared(Revision, ServiceName, Revision),
    Node(NodeName, Revision),
    /// All nodes, services and checks.
    Discovery(Revision),
    /// The whole catalog, for example because the answer contains the SOA serial.
    View(Revision),
    /// A recursor's answer for clients with these flags. It is reused only for `REUSE_TIME`.
    Recursor(RecursionFlags),
}

/// The flags RD, DO and CD.
type RecursionFlags = [bool; 3];

pub(super) enum CachedAnswer {
    Encoded(EncodedAnswer),
    /// The SOA record changes with the whole catalog, so it is in [`SharedDenials`].
    NoData(DenialKey),
    /// The denial of a service that does not exist, or that has no matching instance.
    NxDomain(DenialKey, NxDomainReason),
}

struct AnswerCacheEntry {
    answer: CachedAnswer,
    /// The service or prepared query whose consumers ask this question.
    name: Option<LookupName>,
    dependency: CacheDependency,
    /// The latest view for which the entry is known to be valid.
    validated_at: Cell<(Revision, ViewNumber)>,
    created_at: Now,
}

impl AnswerCacheEntry {
    /// Returns whether the entry is known to be valid without a search of the catalog.
    fn is_untouched_in(&self, view: &View) -> bool {
        let (revision, number) = self.validated_at.get();
        revision == view.revision()
            || matches!(&self.dependency, CacheDependency::Service(name, _)
                if view.stamps.is_unchanged_since(name, number))
    }

    /// Returns whether the entry needs new TTLs, or a new subset of a large service's instances.
    fn is_expired(&self, now: Now) -> bool {
        let age_max = match (&self.dependency, &self.answer) {
            (CacheDependency::Recursor(_), _) => REUSE_TIME,
            (_, CachedAnswer::Encoded(encoded)) if encoded.is_sampled => DNS_SAMPLE_AGE_MAX,
            (_, CachedAnswer::NxDomain(..)) => NXDOMAIN_AGE_MAX,
            _ => return false,
        };
        now < self.created_at || age_max <= now.since(self.created_at)
    }
}

impl AnswerCache {
    pub(super) fn new() -> Self {
        let weight = BUDGET_BYTES / 2;
        let hasher = FixedState::with_seed(0);
        let lifecycle = DefaultLifecycle::default();
        Self {
            answers: QuickCache::with(weight, EntryWeighter, hasher, lifecycle),
            inputs: None,
            overlay_id: 0,
            denials: SharedDenials::default(),
            recent_denials: RecentDenials::default(),
            share: BudgetShare { total_bytes: &TOTAL_BYTES, own_bytes: 0 },
            last_sweep: Sweep::default(),
        }
    }

    #[cfg(test)]
    pub(super) fn entry_count(&self) -> usize {
        self.answers.len()
    }

    #[cold]
    fn remove_outdated_entries(&mut self, view: &View, now: Now) {
        let revision = view.revision();
        self.answers.retain(|_, cached| {
            !cached.is_expired(now)
                && (cached.is_untouched_in(view) || cached.dependency.has_same_revision(view))
        });
        self.share.update(self.answers.weight());
        let pause_ms = SWEEP_PAUSE_MS_MIN.max(self.answers.len() as u64 / ENTRIES_PER_PAUSE_MS);
        self.last_sweep = Sweep { revision: Some(revision), time: now, pause_ms };
    }

    /// Returns the cached answer for a question, if it is still valid.
    pub(super) fn get(
        &mut self,
        query: &Question<'_>,
        context: &QueryContext<'_>,
    ) -> Option<(&EncodedAnswer, Option<&LookupName>)> {
        let question = &query.section;
        let view = context.view;
        let is_current = self.inputs.as_ref().is_some_and(|(config, apexes, acl)| {
            Arc::ptr_eq(config, context.config)
                && Arc::ptr_eq(apexes, context.zones.apexes())
                && acl.is_clone_of(context.acl)
        });
        if !is_current || self.overlay_id != view.overlay_id() {
            self.overlay_id = view.overlay_id();
            self.answers.clear();
            self.share.update(0);
            self.denials = SharedDenials::default();
            let config = Arc::clone(context.config);
            let apexes = Arc::clone(context.zones.apexes());
            self.inputs = Some((config, apexes, context.acl.clone()));
        }
        if context.catalog_error().is_some() {
            return None;
        }
        let sweep = &self.last_sweep;
        // The wall clock can also step back.
        if sweep.revision != Some(view.revision())
            && sweep.pause_ms <= sweep.time.0.abs_diff(context.now.0)
        {
            self.remove_outdated_entries(view, context.now);
        }
        let key = CacheKeyRef { name: question.name.folded(), qtype: question.qtype.into() };
        let cached = self.answers.get(&key).filter(|cached| !cached.is_expired(context.now))?;
        if let CacheDependency::Recursor(flags) = cached.dependency
            && (flags != recursion_flags(query) || !context.upstream.reuse_recursor_answer())
        {
            return None;
        }
        if !cached.is_untouched_in(view) {
            if !cached.dependency.is_valid_in(view) {
                return None;
            }
            cached.validated_at.set((view.revision(), view.stamps.view_number()));
        }
        let encoded = match &cached.answer {
            CachedAnswer::Encoded(encoded) => encoded,
            CachedAnswer::NoData(key) => self.denials.get(*key, view)?,
            CachedAnswer::NxDomain(key, reason) => {
                let encoded = self.denials.get(*key, view)?;
                encoded.ede = Some(ExtendedErrorKind::NxDomain(*reason));
                encoded
            }
        };
        Some((encoded, cached.name.as_ref()))
    }

    /// Calls `write` with the shared NXDOMAIN response that fits `outcome`, if there is one.
    pub(super) fn reuse_denial<T>(
        &mut self,
        answer_context: &AnswerContext<'_>,
        outcome: &LookupOutcome<'_>,
        write: impl FnOnce(&EncodedAnswer) -> T,
    ) -> Option<T> {
        let AnswerContext { question, target, context } = *answer_context;
        let LookupOutcome::NxDomain(reason) = *outcome else { return None };
        let key = DenialKey::new(DenialKind::NxDomain, answer_context)?;
        let encoded = self.denials.get(key, context.view)?;
        encoded.ede = Some(ExtendedErrorKind::NxDomain(reason));
        let written = write(encoded);
        if let NameKind::Service(lookup) = &target.kind
            && let NxDomainReason::UnknownService
            | NxDomainReason::UnknownTag { .. }
            | NxDomainReason::UnknownPort { .. }
            | NxDomainReason::Unhealthy(_) = reason
        {
            let denial = CachedAnswer::NxDomain(key, reason);
            self.insert_service_denial(question, &lookup.name, denial, context);
        }
        Some(written)
    }

    /// Caches an answer that has just been sent, if it can be reused. Denials share their records.
    pub(super) fn store(
        &mut self,
        question: &Question<'_>,
        answer_context: &AnswerContext<'_>,
        outcome: &LookupOutcome<'_>,
        BuiltAnswer { answer, encoded, dependency, name }: BuiltAnswer<'_>,
    ) {
        let AnswerContext { question: section, target, context } = *answer_context;
        let denial = match (outcome, &*answer.authorities) {
            (LookupOutcome::NxDomain(_), _) => Some(DenialKind::NxDomain),
            (LookupOutcome::Instances(_), [soa]) if dependency.is_some() => {
                Some(DenialKind::NoData(soa.record.ttl))
            }
            _ => None,
        };
        if let Some(key) = denial.and_then(|kind| DenialKey::new(kind, answer_context)) {
            self.denials.insert(key, encoded, context.view);
            if let LookupOutcome::Instances(service) = outcome {
                let dependency = CacheDependency::for_service(service, context.view);
                self.insert(section, (CachedAnswer::NoData(key), name), dependency, context);
            }
            return;
        }
        let dependency = match (target.zone, outcome) {
            (
                MatchedZone::Outside | MatchedZone::Forwarded(_),
                LookupOutcome::FromRecursor(UpstreamResult::Answered(upstream)),
            ) if context.config.is_compression_enabled() && !answer.has_followed_cname => {
                CacheDependency::for_recursor_answer(upstream, question)
            }
            _ => dependency,
        };
        if let Some(dependency) = dependency {
            self.insert(section, (CachedAnswer::Encoded(encoded), name), dependency, context);
        }
    }

    /// Caches the denial of a service if the question is a repetition, as search lists cause. Such
    /// entries use only spare capacity, so that they displace no other answer.
    fn insert_service_denial(
        &mut self,
        question: &QuestionSection<'_>,
        service: &str,
        denial: CachedAnswer,
        context: &QueryContext<'_>,
    ) {
        // A client agent asks a server each time.
        if context.view.has_entire_catalog()
            && is_cacheable_qtype(question.qtype)
            && self.recent_denials.is_repeated(question)
            && self.answers.weight() < self.answers.capacity() / 2
            && let Ok(service) = ServiceName::new(service)
        {
            let revision = context.view.service_revision(service.folded());
            let name = Some(LookupName::new(service.clone(), false));
            let dependency = CacheDependency::Service(service, revision);
            self.insert(question, (denial, name), dependency, context);
        }
    }

    fn insert(
        &mut self,
        question: &QuestionSection<'_>,
        (answer, name): (CachedAnswer, Option<LookupName>),
        dependency: CacheDependency,
        context: &QueryContext<'_>,
    ) {
        let key =
            CacheKey { name: SmallVec::from(question.name.folded()), qtype: question.qtype.into() };
        let validated_at = Cell::new((context.view.revision(), context.view.stamps.view_number()));
        if matches!(dependency, CacheDependency::Recursor(_)) {
            self.last_sweep.revision = None;
        }
        self.answers.insert(
            key,
            AnswerCacheEntry { answer, name, dependency, validated_at, created_at: context.now },
        );
        let capacity = self.share.update(self.answers.weight());
        if capacity != self.answers.capacity() {
            self.answers.set_capacity(capacity);
        }
    }
}

impl CacheDependency {
    /// Returns the catalog data that an answer depends on, or `None` if the answer must not be
    /// cached.
    ///
    /// An answer is not cached if it has data from outside the catalog. Nor is it cached if clients
    /// could fill the cache by varying the name: for example, `HEX.addr.consul` has an answer for
    /// every IP address.
    pub(super) fn for_answer(
        outcome: &LookupOutcome<'_>,
        answer: &Answer,
        qtype: RecordType,
        context: &QueryContext<'_>,
    ) -> Option<Self> {
        // Without name compression, each record contains the query name in this client's letter
        // case, so the encoded answer cannot be reused for other clients.
        if !is_cacheable_qtype(qtype) || !context.config.is_compression_enabled() {
            return None;
        }
        let view = context.view;
        let full_view = Self::View(view.revision());
        match outcome {
            LookupOutcome::Prepared(executed) => executed.cache_dependency(answer, view),
            // A NODATA answer contains the SOA serial, which depends on the whole catalog.
            outcome if !answer.authorities.is_empty() => {
                outcome.is_found_in_catalog().then_some(full_view)
            }
            LookupOutcome::Instances(service) => Some(Self::for_service(service, view)),
            LookupOutcome::Node(node) => {
                Some(Self::Node(node.name.clone(), view.node_revision(node.name.folded())))
            }
            LookupOutcome::NodeAt(_)
            | LookupOutcome::ServiceAt(_)
            | LookupOutcome::DnsSdNames(_) => {
                // A client agent's cache can gain or lose rows without a change of those tables.
                Some(if view.has_entire_catalog() {
                    Self::Discovery(view.discovery_revision())
                } else {
                    full_view
                })
            }
            LookupOutcome::NotReady(_)
            | LookupOutcome::Refused(_)
            | LookupOutcome::NxDomain(_)
            | LookupOutcome::NoData
            | LookupOutcome::Apex(_)
            | LookupOutcome::Network
            | LookupOutcome::NameServers(_)
            | LookupOutcome::Addresses(_)
            | LookupOutcome::InZone(..)
            | LookupOutcome::FromRecursor(_)
            | LookupOutcome::FromServer(_)
            | LookupOutcome::Pending(_) => None,
        }
    }

    pub(super) fn for_service(service: &ServiceEntry, view: &View) -> Self {
        Self::Service(service.name.clone(), view.service_revision(service.name.folded()))
    }

    /// Returns `None` if the answer may expire within `REUSE_TIME`, or has addresses to rotate.
    pub(super) fn for_recursor_answer(
        answer: &UpstreamAnswer,
        query: &Question<'_>,
    ) -> Option<Self> {
        let records = answer.answers.iter().chain(&answer.authorities).chain(&answer.additionals);
        let is_reusable = answer.stale_for.is_none()
            && !answer.is_error()
            && 1 < records.map(|it| it.ttl).min()?
            && answer.answers.iter().filter(|it| it.record_type().is_ip_addr()).count() <= 1;
        is_reusable.then(|| Self::Recursor(recursion_flags(query)))
    }

    /// Returns whether the catalog data that the cached answer depends on is unchanged in `view`.
    fn is_valid_in(&self, view: &View) -> bool {
        // Comparing revisions is not enough on a client agent: it may have evicted this service
        // from its catalog cache, and hold only some of the instances.
        let is_complete = match self {
            Self::Service(name, _) => view.can_answer_for_service(name.folded()),
            Self::Node(name, _) => view.can_answer_for_node(name.folded()),
            Self::Discovery(_) => view.has_entire_catalog(),
            Self::Prepared(..) | Self::View(_) | Self::Recursor(_) => true,
        };
        is_complete && self.has_same_revision(view)
    }

    /// Unlike `is_valid_in`, this does not mark the data as used in a client agent's catalog cache.
    fn has_same_revision(&self, view: &View) -> bool {
        match self {
            Self::Service(name, revision) => view.service_revision(name.folded()) == *revision,
            Self::Prepared(queries, name, revision) => {
                view.table_revisions().prepared_queries == *queries
                    && view.service_revision(name.folded()) == *revision
            }
            Self::Node(name, revision) => view.node_revision(name.folded()) == *revision,
            Self::Discovery(revision) => view.discovery_revision() == *revision,
            Self::View(revision) => view.revision() == *revision,
            Self::Recursor(_) => true,
        }
    }
}

fn recursion_flags(query: &Question<'_>) -> RecursionFlags {
    let client = DnsClient::from_question(query);
    [client.recursion_desired, client.dnssec_ok, client.checking_disabled]
}

/// Returns whether a query type is common enough to cache. Otherwise one name could have up to
/// 65,536 entries, nearly all negative.
fn is_cacheable_qtype(qtype: RecordType) -> bool {
    matches!(
        qtype,
        RecordType::A
            | RecordType::AAAA
            | RecordType::ANY
            | RecordType::HTTPS
            | RecordType::PTR
            | RecordType::SRV
            | RecordType::TXT
    )
}

#[derive(PartialEq, Eq)]
struct CacheKey {
    /// The lowercase name in wire format. Most names are short enough to be stored inline.
    name: SmallVec<u8, 38>,
    qtype: u16,
}

/// The borrowed form of `CacheKey`, for lookups.
struct CacheKeyRef<'q> {
    /// The lowercase name in wire format.
    name: &'q [u8],
    qtype: u16,
}

impl Hash for CacheKey {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        CacheKeyRef { name: &self.name, qtype: self.qtype }.hash(hasher);
    }
}

impl Hash for CacheKeyRef<'_> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write(self.name);
        hasher.write_u16(self.qtype);
    }
}

impl Equivalent<CacheKey> for CacheKeyRef<'_> {
    fn equivalent(&self, key: &CacheKey) -> bool {
        self.qtype == key.qtype && self.name == &*key.name
    }
}

/// Weighs cache entries by their size in bytes.
#[derive(Clone)]
struct EntryWeighter;

impl Weighter<CacheKey, AnswerCacheEntry> for EntryWeighter {
    fn weight(&self, key: &CacheKey, cached: &AnswerCacheEntry) -> u64 {
        let bytes = size_of::<(CacheKey, AnswerCacheEntry)>()
            + key.name.len()
            + match &cached.answer {
                CachedAnswer::Encoded(encoded) => encoded.memory_bytes(),
                CachedAnswer::NoData(_) | CachedAnswer::NxDomain(..) => 0,
            };
        u64::try_from(bytes).unwrap_or(u64::MAX)
    }
}

/// Below the resolution of a TTL.
const REUSE_TIME: Duration = Duration::from_millis(500);

/// No change of the catalog would remove the entry of an unknown service.
const NXDOMAIN_AGE_MAX: Duration = Duration::from_secs(60);

/// The size of the answer caches of all threads.
static TOTAL_BYTES: AtomicU64 = AtomicU64::new(0);

const BUDGET_BYTES: u64 = DNS_CACHE_BYTES_MAX as u64;

/// The unit of a cache's capacity. Each cache gets one, even if the budget is exhausted.
const CAPACITY_STEP_BYTES: u64 = 512 * 1024;

const SWEEP_PAUSE_MS_MIN: u64 = 250;

/// The pause between sweeps grows with the cache, so that they take a constant share of the time.
const ENTRIES_PER_PAUSE_MS: u64 = 4;

#[test]
fn caches_share_one_budget() {
    static TOTAL: AtomicU64 = AtomicU64::new(0);
    let [mut first, mut second, mut third] =
        [(); 3].map(|()| BudgetShare { total_bytes: &TOTAL, own_bytes: 0 });
    assert_eq!(first.update(BUDGET_BYTES / 2), BUDGET_BYTES / 2);
    second.update(BUDGET_BYTES / 4);
    assert_eq!(third.update(1), BUDGET_BYTES / 4);
    second.update(BUDGET_BYTES / 2);
    assert_eq!(third.update(0), CAPACITY_STEP_BYTES);
    drop(first);
    assert_eq!(third.update(0), BUDGET_BYTES / 2);
}
