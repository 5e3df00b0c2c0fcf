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
use quick_cache::unsync::{Cache as Kept, DefaultLifecycle};
use quick_cache::{Equivalent, Weighter};
use smallvec::SmallVec;

use crate::responder::Known;
use crate::responder::answer::Answer;
use crate::responder::question::Asked;
use crate::responder::reason::{Reason, Why};
use crate::responder::resolve::Outcome;
use crate::responder::setup::Setup;
use crate::responder::sheet::Sheet;
use crate::zone::Zones;

/// Sheets by question. Belongs to one thread: there is no lock.
pub(super) struct Cache {
    sheets: Kept<Key, Cached, Weight, FixedState>,
    /// The settings that they were made by, the zones beside them, of which one may stand above a name, and what
    /// the agent's token may see. An idle thread keeps no old zone alive.
    made_by: Option<(Arc<Setup>, Weak<Zones>, Authorizer)>,
    /// NXDOMAIN answers for names of the domain, by [`DenialKey::domain_at`] and then by [`DenialKey::soa_owner_at`].
    /// Everything else in them is the same for all names, so that a random name needs no entry of its own.
    denials: Vec<SmallVec<[(usize, Sheet); 1]>>,
    /// The View that the denials are from: their SOA tells its serial.
    denied_at: Revision,
}

/// The byte offsets in the query name that the SOA record of an NXDOMAIN answer points to.
#[derive(Clone, Copy, Debug)]
pub(super) struct DenialKey {
    pub(super) domain_at: usize,
    pub(super) soa_owner_at: usize,
}

/// What a Sheet was made of.
#[derive(Clone, Debug)]
pub(super) enum Basis {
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
struct Cached {
    sheet: Sheet,
    /// What it was made of.
    basis: Basis,
    /// The newest View that it is known to hold for.
    checked: Cell<Revision>,
    /// When it was made.
    made: Now,
}

impl Cached {
    /// Whether others have their turn now: of a large service, chance draws a part.
    fn is_drawn_anew(&self, now: Now) -> bool {
        self.sheet.is_drawn && (now < self.made || DNS_SAMPLE_AGE_MAX <= now.since(self.made))
    }
}

impl Cache {
    pub(super) fn new() -> Self {
        let weight = u64::try_from(DNS_CACHE_BYTES_MAX).unwrap_or(u64::MAX);
        let hasher = FixedState::with_seed(0);
        let lifecycle = DefaultLifecycle::default();
        Self {
            sheets: Kept::with(ENTRIES_EXPECTED, weight, Weight, hasher, lifecycle),
            made_by: None,
            denials: Vec::new(),
            denied_at: Revision(0),
        }
    }

    /// The Sheet for a question, if there is one that holds for what is known.
    pub(super) fn find(&mut self, asked: &Asked<'_>, known: &Known<'_>) -> Option<&Sheet> {
        let view = known.view;
        let is_current = self.made_by.as_ref().is_some_and(|(config, zones, acl)| {
            Arc::ptr_eq(config, known.config)
                && zones.as_ptr() == Arc::as_ptr(known.zones)
                && acl.is_same(known.acl)
        });
        if !is_current {
            self.sheets.clear();
            self.denials.clear();
            let (config, zones) = (Arc::clone(known.config), Arc::downgrade(known.zones));
            self.made_by = Some((config, zones, known.acl.clone()));
        }
        if !view.is_ready() || known.is_too_old() {
            return None;
        }
        let key = Sought { name: asked.name.folded(), kind: asked.kind.into() };
        let cached = self.sheets.get(&key).filter(|cached| !cached.is_drawn_anew(known.now))?;
        let revision = view.revision();
        if cached.checked.get() != revision {
            if !cached.basis.holds_in(view) {
                return None;
            }
            cached.checked.set(revision);
        }
        Some(&cached.sheet)
    }

    /// Looks up the NXDOMAIN answer for a name of the domain.
    pub(super) fn find_denial(
        &mut self,
        key: DenialKey,
        reason: Reason,
        view: &View,
    ) -> Option<&Sheet> {
        if self.denied_at != view.revision() {
            self.denials.clear();
            self.denied_at = view.revision();
        }
        let sheets = self.denials.get_mut(key.domain_at)?;
        let (_, sheet) = sheets.iter_mut().find(|(owner_at, _)| *owner_at == key.soa_owner_at)?;
        sheet.why = Some(Why::Reason(reason));
        Some(sheet)
    }

    /// Caches an NXDOMAIN answer for all names with the same key.
    pub(super) fn keep_denial(&mut self, key: DenialKey, sheet: Sheet) {
        if self.denials.len() <= key.domain_at {
            self.denials.resize_with(key.domain_at + 1, SmallVec::new);
        }
        if let Some(sheets) = self.denials.get_mut(key.domain_at) {
            sheets.truncate(DENIALS_PER_OFFSET_MAX - 1);
            sheets.push((key.soa_owner_at, sheet));
        }
    }

    pub(super) fn keep(
        &mut self,
        asked: &Asked<'_>,
        sheet: Sheet,
        basis: Basis,
        known: &Known<'_>,
    ) {
        let key = Key { name: SmallVec::from_slice(asked.name.folded()), kind: asked.kind.into() };
        let checked = Cell::new(known.view.revision());
        self.sheets.insert(key, Cached { sheet, basis, checked, made: known.now });
    }
}

impl Basis {
    /// What an Answer rests on; nothing where it is not to be kept, be it that there are as many such names as
    /// anybody likes to make up, or that it tells more than the catalog.
    pub(super) fn of(
        outcome: &Outcome<'_>,
        answer: &Answer,
        kind: RecordType,
        known: &Known<'_>,
    ) -> Option<Self> {
        // Owners that are written in full are spelled as this client did.
        if !is_usual(kind) || !known.config.compresses() {
            return None;
        }
        let view = known.view;
        let whole = Self::View(view.revision());
        match outcome {
            Outcome::Prepared(executed) => executed.basis(answer, view),
            // The SOA of "no such record" tells the View's serial.
            outcome if !answer.authorities.is_empty() => outcome.is_in_catalog().then_some(whole),
            Outcome::Instances(service) => {
                let revision = view.service_revision(service.name.folded());
                Some(Self::Service(service.name.clone(), revision))
            }
            Outcome::Node(node) => {
                Some(Self::Node(node.name.clone(), view.node_revision(node.name.folded())))
            }
            Outcome::NodeAt(_) | Outcome::ServiceAt(_) | Outcome::Listed(_) => Some(whole),
            Outcome::NotReady(_)
            | Outcome::Refused(_)
            | Outcome::NoName(_)
            | Outcome::NoData
            | Outcome::Apex(_)
            | Outcome::Network
            | Outcome::NameServers(_)
            | Outcome::Addresses(_)
            | Outcome::InZone(..)
            | Outcome::Told(_)
            | Outcome::Served(_)
            | Outcome::Missing(_) => None,
        }
    }

    /// Whether it is the same in a View.
    fn holds_in(&self, view: &View) -> bool {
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
fn is_usual(kind: RecordType) -> bool {
    matches!(
        kind,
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
struct Key {
    /// The name, folded, in wire form; most are short enough to stand here.
    name: SmallVec<[u8; 38]>,
    kind: u16,
}

/// What a Sheet is looked for by.
struct Sought<'q> {
    /// The name, folded, in wire form.
    name: &'q [u8],
    kind: u16,
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        Sought { name: &self.name, kind: self.kind }.hash(hasher);
    }
}

impl Hash for Sought<'_> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write(self.name);
        hasher.write_u16(self.kind);
    }
}

impl Equivalent<Key> for Sought<'_> {
    fn equivalent(&self, key: &Key) -> bool {
        self.kind == key.kind && self.name == &*key.name
    }
}

/// Weighs entries by the memory that they take.
#[derive(Clone)]
struct Weight;

impl Weighter<Key, Cached> for Weight {
    fn weight(&self, key: &Key, cached: &Cached) -> u64 {
        let bytes = size_of::<(Key, Cached)>() + key.name.len() + cached.sheet.weight();
        u64::try_from(bytes).unwrap_or(u64::MAX)
    }
}

/// NXDOMAIN answers with the same [`DenialKey::domain_at`]: one for each length of a subzone that is in use.
const DENIALS_PER_OFFSET_MAX: usize = 8;

/// Entries that room is made for at first.
const ENTRIES_EXPECTED: usize = 1_024;
