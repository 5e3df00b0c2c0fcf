//! Question → Sheet that was written before, if it still holds.
//!
//! Each entry knows what it was made of and at which revision; a hit compares that with the View at hand, so
//! that nothing has to be swept out when the catalog changes. Only names that the catalog holds get in, and
//! each question's type with them only where it is a usual one: floods of made-up names find no place to
//! take. What is asked often stays when room runs out.

use std::cell::Cell;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Weak};

use foldhash::fast::FixedState;
use hickory_proto::rr::RecordType;
use lictor_base::model::limits::{DNS_CACHE_BYTES_MAX, DNS_SAMPLE_AGE_MAX};
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::View;
use quick_cache::unsync::{Cache as QuickCache, DefaultLifecycle};
use quick_cache::{Equivalent, Weighter};
use smallvec::SmallVec;

use crate::responder::QueryContext;
use crate::responder::answer::Answer;
use crate::responder::config::ResponderConfig;
use crate::responder::encoded_answer::EncodedAnswer;
use crate::responder::question::QuestionSection;
use crate::responder::reason::{ExtendedErrorKind, NxDomainReason};
use crate::responder::resolve::LookupOutcome;
use crate::zone::ZoneSet;

/// Sheets by question. Belongs to one thread: there is no lock.
pub(super) struct AnswerCache {
    answers: QuickCache<CacheKey, AnswerCacheEntry, EntryWeighter, FixedState>,
    /// The settings that they were made by, the zones beside them, of which one may stand above a name, and what
    /// the agent's token may see. An idle thread keeps no old zone alive.
    inputs: Option<(Arc<ResponderConfig>, Weak<ZoneSet>, Authorizer)>,
    /// NXDOMAIN answers for names of the domain, by [`DenialKey::domain_at`] and then by [`DenialKey::soa_owner_at`].
    /// Everything else in them is the same for all names, so that a random name needs no entry of its own.
    denials: Vec<SmallVec<[(usize, EncodedAnswer); 1]>>,
    /// The View that the denials are from: their SOA tells its serial.
    denials_revision: Revision,
}

/// The byte offsets in the query name that the SOA record of an NXDOMAIN answer points to.
#[derive(Clone, Copy, Debug)]
pub(super) struct DenialKey {
    pub(super) domain_at: usize,
    pub(super) soa_owner_at: usize,
}

/// What a Sheet was made of.
#[derive(Clone, Debug)]
pub(super) enum CacheDependency {
    /// A service with all its instances, at a revision.
    Service(ServiceName, Revision),
    /// Prepared queries at a revision, and a service with all its instances at one.
    Prepared(Revision, ServiceName, Revision),
    /// A node, at a revision.
    Node(NodeName, Revision),
    /// Anything of the catalog: an SOA record tells its serial.
    View(Revision),
}

/// A Sheet that is kept.
struct AnswerCacheEntry {
    encoded: EncodedAnswer,
    /// What it was made of.
    dependency: CacheDependency,
    /// The newest View that it is known to hold for.
    validated_at: Cell<Revision>,
    /// When it was made.
    created_at: Now,
}

impl AnswerCacheEntry {
    /// Whether others have their turn now: of a large service, chance draws a part.
    fn is_sample_expired(&self, now: Now) -> bool {
        self.encoded.is_sampled
            && (now < self.created_at || DNS_SAMPLE_AGE_MAX <= now.since(self.created_at))
    }
}

impl AnswerCache {
    pub(super) fn new() -> Self {
        let weight = u64::try_from(DNS_CACHE_BYTES_MAX).unwrap_or(u64::MAX);
        let hasher = FixedState::with_seed(0);
        let lifecycle = DefaultLifecycle::default();
        Self {
            answers: QuickCache::with(INITIAL_ENTRIES, weight, EntryWeighter, hasher, lifecycle),
            inputs: None,
            denials: Vec::new(),
            denials_revision: Revision(0),
        }
    }

    /// The Sheet for a question, if there is one that holds for what is known.
    pub(super) fn get(
        &mut self,
        question: &QuestionSection<'_>,
        context: &QueryContext<'_>,
    ) -> Option<&EncodedAnswer> {
        let view = context.view;
        let is_current = self.inputs.as_ref().is_some_and(|(config, zones, acl)| {
            Arc::ptr_eq(config, context.config)
                && zones.as_ptr() == Arc::as_ptr(context.zones)
                && acl.is_same(context.acl)
        });
        if !is_current {
            self.answers.clear();
            self.denials.clear();
            let (config, zones) = (Arc::clone(context.config), Arc::downgrade(context.zones));
            self.inputs = Some((config, zones, context.acl.clone()));
        }
        if !view.is_ready() || context.is_too_old() {
            return None;
        }
        let key = CacheKeyRef { name: question.name.folded(), qtype: question.qtype.into() };
        let cached =
            self.answers.get(&key).filter(|cached| !cached.is_sample_expired(context.now))?;
        let revision = view.revision();
        if cached.validated_at.get() != revision {
            if !cached.dependency.is_valid_in(view) {
                return None;
            }
            cached.validated_at.set(revision);
        }
        Some(&cached.encoded)
    }

    /// Looks up the NXDOMAIN answer for a name of the domain.
    pub(super) fn get_denial(
        &mut self,
        key: DenialKey,
        reason: NxDomainReason,
        view: &View,
    ) -> Option<&EncodedAnswer> {
        if self.denials_revision != view.revision() {
            self.denials.clear();
            self.denials_revision = view.revision();
        }
        let answers = self.denials.get_mut(key.domain_at)?;
        let (_, encoded) =
            answers.iter_mut().find(|(owner_at, _)| *owner_at == key.soa_owner_at)?;
        encoded.ede = Some(ExtendedErrorKind::NxDomain(reason));
        Some(encoded)
    }

    /// Caches an NXDOMAIN answer for all names with the same key.
    pub(super) fn insert_denial(&mut self, key: DenialKey, encoded: EncodedAnswer) {
        if self.denials.len() <= key.domain_at {
            self.denials.resize_with(key.domain_at + 1, SmallVec::new);
        }
        if let Some(answers) = self.denials.get_mut(key.domain_at) {
            answers.truncate(DENIALS_PER_OFFSET_MAX - 1);
            answers.push((key.soa_owner_at, encoded));
        }
    }

    pub(super) fn insert(
        &mut self,
        question: &QuestionSection<'_>,
        encoded: EncodedAnswer,
        dependency: CacheDependency,
        context: &QueryContext<'_>,
    ) {
        let key = CacheKey {
            name: SmallVec::from_slice(question.name.folded()),
            qtype: question.qtype.into(),
        };
        let validated_at = Cell::new(context.view.revision());
        self.answers.insert(
            key,
            AnswerCacheEntry { encoded, dependency, validated_at, created_at: context.now },
        );
    }
}

impl CacheDependency {
    /// What an Answer rests on; nothing where it is not to be kept, be it that there are as many such names as
    /// anybody likes to make up, or that it tells more than the catalog.
    pub(super) fn for_answer(
        outcome: &LookupOutcome<'_>,
        answer: &Answer,
        qtype: RecordType,
        context: &QueryContext<'_>,
    ) -> Option<Self> {
        // Owners that are written in full are spelled as this client did.
        if !is_cacheable_qtype(qtype) || !context.config.is_compression_enabled() {
            return None;
        }
        let view = context.view;
        let full_view = Self::View(view.revision());
        match outcome {
            LookupOutcome::Prepared(executed) => executed.cache_dependency(answer, view),
            // The SOA of "no such record" tells the View's serial.
            outcome if !answer.authorities.is_empty() => {
                outcome.is_in_catalog().then_some(full_view)
            }
            LookupOutcome::Instances(service) => {
                let revision = view.service_revision(service.name.folded());
                Some(Self::Service(service.name.clone(), revision))
            }
            LookupOutcome::Node(node) => {
                Some(Self::Node(node.name.clone(), view.node_revision(node.name.folded())))
            }
            LookupOutcome::NodeAt(_)
            | LookupOutcome::ServiceAt(_)
            | LookupOutcome::DnsSdNames(_) => Some(full_view),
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

    /// Whether it is the same in a View.
    fn is_valid_in(&self, view: &View) -> bool {
        match self {
            // An agent that is no server may have let the service go, and still hold some of its instances.
            Self::Service(name, revision) => {
                view.covers_service(name.folded())
                    && view.service_revision(name.folded()) == *revision
            }
            Self::Prepared(queries, name, revision) => {
                view.tables().prepared_queries == *queries
                    && view.service_revision(name.folded()) == *revision
            }
            Self::Node(name, revision) => {
                view.covers_node(name.folded()) && view.node_revision(name.folded()) == *revision
            }
            Self::View(revision) => view.revision() == *revision,
        }
    }
}

/// Whether a type is asked for often enough: there are 65,536, and a name has a negative answer for most.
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

/// What a Sheet is kept under.
#[derive(PartialEq, Eq)]
struct CacheKey {
    /// The name, folded, in wire form; most are short enough to stand here.
    name: SmallVec<[u8; 38]>,
    qtype: u16,
}

/// What a Sheet is looked for by.
struct CacheKeyRef<'q> {
    /// The name, folded, in wire form.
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

/// Weighs entries by the memory that they take.
#[derive(Clone)]
struct EntryWeighter;

impl Weighter<CacheKey, AnswerCacheEntry> for EntryWeighter {
    fn weight(&self, key: &CacheKey, cached: &AnswerCacheEntry) -> u64 {
        let bytes = size_of::<(CacheKey, AnswerCacheEntry)>()
            + key.name.len()
            + cached.encoded.memory_bytes();
        u64::try_from(bytes).unwrap_or(u64::MAX)
    }
}

/// NXDOMAIN answers with the same [`DenialKey::domain_at`]: one for each length of a subzone that is in use.
const DENIALS_PER_OFFSET_MAX: usize = 8;

/// Entries that room is made for at first.
const INITIAL_ENTRIES: usize = 1_024;
