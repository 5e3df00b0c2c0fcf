//! Question × StaticZone → Found: RFC 1034 §4.3.2 with RFC 4592's wildcards and RFC 6672's DNAME.

use std::borrow::Cow;

use hickory_proto::rr::rdata::CNAME;
use hickory_proto::rr::{Name, RData, RecordType};
use lictor_base::model::limits::ZONE_CNAME_CHAIN_MAX;
use lictor_base::model::number::Ttl;

use crate::zone::dnssec_proof::DnssecProof;
use crate::zone::field::target_name;
use crate::zone::nsec_chain::NsecChain;
use crate::zone::rrset::{NodeRrsets, Rrset};
use crate::zone::tree::{NameTree, labels_from_root};

/// A zone as its file states it, or as the catalog has it at one moment.
///
/// A lookup costs a hash probe for each label of the question that the zone has, one more for a wildcard,
/// and that again for each alias that it follows; how many names there are does not matter.
#[derive(Clone, Debug)]
pub struct StaticZone {
    /// The zone's name, as its SOA's owner is spelled.
    apex: Name,
    /// Labels of the apex.
    apex_labels: usize,
    /// The apex and the names below it.
    pub(super) tree: NameTree<NodeRrsets>,
    /// What denies names and types, where the zone is signed.
    nsec_chain: Option<NsecChain>,
    pub(super) soa: Rrset,
    /// How long it may be remembered that something is not there.
    pub(super) negative_ttl: Ttl,
    pub(super) name_count: usize,
}

/// What a zone knows about a question.
#[derive(Clone, Debug)]
pub struct ZoneAnswer<'z> {
    /// Aliases that were followed, for the answer section, in their order.
    pub cname_chain: Vec<ChainRecord<'z>>,
    /// The name that the end is about: the question's as it was spelled, or what the last step points at.
    /// Data that a wildcard gave has this owner too (RFC 4592 §3.3.1).
    pub name: Name,
    /// What there is at that name.
    pub outcome: ZoneOutcome<'z>,
    /// What proves all this, once [`StaticZone::dnssec_proof`] was asked.
    pub proof: DnssecProof<'z>,
}

impl<'z> ZoneAnswer<'z> {
    /// What there is at a name, without aliases before it.
    #[must_use]
    pub fn new(name: Name, outcome: ZoneOutcome<'z>) -> Self {
        Self { cname_chain: Vec::new(), name, outcome, proof: DnssecProof::default() }
    }
}

/// An alias that was followed, as a record.
#[derive(Clone, Debug)]
pub struct ChainRecord<'z> {
    pub owner: Name,
    /// The record's TTL.
    pub ttl: Ttl,
    /// CNAME or DNAME; a CNAME that a DNAME made is owned.
    pub data: Cow<'z, RData>,
}

/// Where a lookup ends.
#[derive(Clone, Debug)]
pub enum ZoneOutcome<'z> {
    /// Here is the set. For ANY it is one of the name's, the one of the lowest type (RFC 8482 §4.1).
    Data(&'z Rrset),
    /// The name is there, or names are below it, but nothing of the type: NOERROR with the SOA.
    NoData,
    /// The name is not there: NXDOMAIN with the SOA.
    NxDomain,
    /// The name belongs to a zone below, elsewhere: NOERROR without AA.
    Referral(Referral<'z>),
    /// The name is in no part of this zone; the chain goes on elsewhere, if anywhere.
    OutOfZone,
    /// A DNAME makes a name of more than 255 bytes: YXDOMAIN (RFC 6672 §2.2). The DNAME is the last step.
    NameTooLong,
    /// The steps are all there is to say: NOERROR with them. So it is where the aliases lead back to one
    /// that was followed, or are more than [`ZONE_CNAME_CHAIN_MAX`], and where a CNAME was asked for, or ANY,
    /// and a DNAME made one.
    ChainOnly,
}

/// A delegation: who knows more.
#[derive(Clone, Debug)]
pub struct Referral<'z> {
    /// The delegated name, spelled as in the question.
    pub cut: Name,
    /// Its servers, for the authority section.
    pub ns: &'z Rrset,
    /// Proof of its keys, where the zone has it, beside the servers.
    pub ds: Option<&'z Rrset>,
    /// Addresses of servers, of those that this zone has, for the additional section.
    pub glue: Vec<GlueRrset<'z>>,
}

/// Addresses of a server.
#[derive(Clone, Copy, Debug)]
pub struct GlueRrset<'z> {
    pub owner: &'z Name,
    /// Its A or AAAA set.
    pub set: &'z Rrset,
}

/// Where a name stands in the tree.
pub(super) enum NameMatch<'z> {
    /// It is there, maybe without records.
    Exact(&'z NameTree<NodeRrsets>),
    /// It is not there, but a wildcard stands for it.
    Wildcard(&'z NameTree<NodeRrsets>),
    /// It, or a name above it, is delegated.
    Delegated(Delegation<'z>),
    /// A name above it has a DNAME.
    Dname {
        /// Labels of that name.
        labels: usize,
        set: &'z Rrset,
    },
    /// Neither it nor a wildcard.
    NotFound,
}

/// A name with servers of its own.
pub(super) struct Delegation<'z> {
    /// Labels of the name.
    labels: usize,
    /// What there is at the name.
    pub(super) node: &'z NameTree<NodeRrsets>,
    ns: &'z Rrset,
}

impl StaticZone {
    /// A zone of a tree that was checked; none without an SOA at the apex.
    pub(super) fn new(
        apex: Name,
        tree: NameTree<NodeRrsets>,
        nsec_chain: Option<NsecChain>,
        names: usize,
    ) -> Option<Self> {
        let soa = tree.value.get(RecordType::SOA)?.clone();
        let RData::SOA(data) = soa.data().first()? else { return None };
        // RFC 2308 §5.
        let negative_ttl = soa.ttl().min(Ttl(data.minimum));
        let apex_labels = apex.iter().len();
        Some(Self { apex, apex_labels, tree, nsec_chain, soa, negative_ttl, name_count: names })
    }

    #[must_use]
    pub fn apex(&self) -> &Name {
        &self.apex
    }

    /// The SOA; its set has that one record.
    #[must_use]
    pub fn soa(&self) -> &Rrset {
        &self.soa
    }

    /// The TTL of the SOA in an answer that says no: the lesser of its own and its minimum (RFC 2308 §5).
    #[must_use]
    pub fn negative_ttl(&self) -> Ttl {
        self.negative_ttl
    }

    /// How many names have records.
    #[must_use]
    pub fn name_count(&self) -> usize {
        self.name_count
    }

    /// Whether a name is the apex or below it.
    #[must_use]
    pub fn covers(&self, name: &Name) -> bool {
        let mut labels = labels_from_root(name);
        labels_from_root(&self.apex)
            .all(|label| labels.next().is_some_and(|l| l.eq_ignore_ascii_case(label)))
    }

    /// Whether a name stands in the zone's file or above one that does, or leads elsewhere by what stands above it;
    /// what only a wildcard stands for does not.
    #[must_use]
    pub fn has_name(&self, name: &Name) -> bool {
        self.covers(name)
            && !matches!(self.locate(name), NameMatch::NotFound | NameMatch::Wildcard(_))
    }

    /// What the zone knows about a name and a type. `ANY` is answered with one set.
    #[must_use]
    pub fn lookup(&self, name: &Name, qtype: RecordType) -> ZoneAnswer<'_> {
        let mut answer = ZoneAnswer::new(name.clone(), ZoneOutcome::ChainOnly);
        loop {
            match self.lookup_step(&mut answer, qtype) {
                Some(outcome) => {
                    answer.outcome = outcome;
                    return answer;
                }
                // The end that was put in before stays where the chain has none.
                None if is_looping_or_too_long(&answer) => return answer,
                None => {}
            }
        }
    }

    /// The A and AAAA sets that stand at exactly this name, those below a cut too: what helps to use a
    /// record that points at it.
    pub fn addresses(&self, name: &Name) -> impl Iterator<Item = &Rrset> {
        let mut node = self.covers(name).then_some(&self.tree);
        for label in labels_from_root(name).skip(self.apex_labels) {
            node = node.and_then(|node| node.child(label));
        }
        node.into_iter().flat_map(|node| node.value.addresses())
    }

    /// Every set with its owner, folded but for the apex' own labels, in no order.
    pub fn rrsets(&self) -> impl Iterator<Item = (Name, &Rrset)> {
        let mut pending = vec![(self.apex.clone(), &self.tree)];
        let names = std::iter::from_fn(move || {
            let (owner, node) = pending.pop()?;
            // The tree was grown from names, so that each path in it is one.
            pending.extend(node.children().filter_map(|(label, below)| {
                let labels = std::iter::once(label).chain(owner.iter());
                Some((Name::from_labels(labels).ok()?, below))
            }));
            Some(node.value.0.iter().map(move |set| (owner.clone(), set)))
        });
        names.flatten()
    }

    /// The NSEC or NSEC3 sets of a signed zone with their signatures, which [`StaticZone::rrsets`] leaves out.
    pub fn nsec_rrsets(&self) -> impl Iterator<Item = (Name, &Rrset)> {
        let links = self.nsec_chain.iter().flat_map(|nsec_chain| &nsec_chain.links);
        links.flat_map(|link| link.rrsets.0.iter().map(|set| (link.owner.clone(), set)))
    }

    /// The apex and all below it.
    pub(super) fn tree(&self) -> &NameTree<NodeRrsets> {
        &self.tree
    }

    /// What denies names and types, where the zone is signed.
    pub(super) fn nsec_chain(&self) -> Option<&NsecChain> {
        self.nsec_chain.as_ref()
    }

    /// Looks at the name at hand: an end, or one more step and another name.
    fn lookup_step<'z>(
        &'z self,
        answer: &mut ZoneAnswer<'z>,
        qtype: RecordType,
    ) -> Option<ZoneOutcome<'z>> {
        if !self.covers(&answer.name) {
            return Some(ZoneOutcome::OutOfZone);
        }
        let node = match self.locate(&answer.name) {
            NameMatch::NotFound => return Some(ZoneOutcome::NxDomain),
            // RFC 4035 §3.1.4.1: what proves a delegation stands above it.
            NameMatch::Delegated(cut)
                if qtype == RecordType::DS && cut.labels == answer.name.iter().len() =>
            {
                return Some(
                    cut.node.value.get(qtype).map_or(ZoneOutcome::NoData, ZoneOutcome::Data),
                );
            }
            NameMatch::Delegated(cut) => {
                return Some(ZoneOutcome::Referral(self.build_referral(&answer.name, &cut)));
            }
            NameMatch::Dname { labels, set } => {
                let outcome = follow_dname(answer, labels, set);
                let is_answered = matches!(qtype, RecordType::CNAME | RecordType::ANY);
                return outcome.or(is_answered.then_some(ZoneOutcome::ChainOnly));
            }
            NameMatch::Exact(node) | NameMatch::Wildcard(node) => node,
        };
        let sets = &node.value;
        let matching = match qtype {
            RecordType::ANY => sets.0.first(),
            RecordType::NSEC => self.nsec_at(&answer.name),
            _ => sets.get(qtype),
        };
        if let Some(set) = matching {
            return Some(ZoneOutcome::Data(set));
        }
        // RFC 4035 §2.5: a CNAME has an NSEC record beside it, and does not stand for that.
        let cname = sets.get(RecordType::CNAME).filter(|_| qtype != RecordType::NSEC);
        let Some(cname) = cname else { return Some(ZoneOutcome::NoData) };
        let Some(data @ RData::CNAME(target)) = cname.data().first() else {
            return Some(ZoneOutcome::NoData);
        };
        let owner = std::mem::replace(&mut answer.name, target.0.clone());
        answer.cname_chain.push(ChainRecord { owner, ttl: cname.ttl(), data: Cow::Borrowed(data) });
        None
    }

    /// The NSEC set of a name.
    fn nsec_at(&self, name: &Name) -> Option<&Rrset> {
        let (link, is_at_name) = self.nsec_chain.as_ref()?.find_covering(name)?;
        link.rrsets.get(RecordType::NSEC).filter(|_| is_at_name)
    }

    /// Walks down to a name of the zone.
    pub(super) fn locate(&self, name: &Name) -> NameMatch<'_> {
        let mut node = &self.tree;
        let mut labels = self.apex_labels;
        let mut below = labels_from_root(name).skip(self.apex_labels);
        loop {
            if self.apex_labels < labels
                && let Some(ns) = node.value.get(RecordType::NS)
            {
                return NameMatch::Delegated(Delegation { labels, node, ns });
            }
            let Some(label) = below.next() else { return NameMatch::Exact(node) };
            if let Some(set) = node.value.get(RecordType::DNAME) {
                return NameMatch::Dname { labels, set };
            }
            match node.child(label) {
                Some(next) => node = next,
                // RFC 4592 §3.3.1: the wildcard of the closest name above, and no other.
                None => return node.child(b"*").map_or(NameMatch::NotFound, NameMatch::Wildcard),
            }
            labels += 1;
        }
    }

    fn build_referral<'z>(&'z self, name: &Name, cut: &Delegation<'z>) -> Referral<'z> {
        let servers = cut.ns.data().iter().filter_map(|data| match data {
            RData::NS(server) => Some(&server.0),
            _ => None,
        });
        let glue = servers
            .flat_map(|owner| self.addresses(owner).map(move |set| GlueRrset { owner, set }));
        Referral {
            cut: name_suffix(name, cut.labels),
            ns: cut.ns,
            ds: cut.node.value.get(RecordType::DS),
            glue: glue.collect(),
        }
    }
}

/// Follows a DNAME: the labels below its owner before its target (RFC 6672 §2.2), told as a CNAME of the
/// same TTL (§3.1).
fn follow_dname<'z>(
    answer: &mut ZoneAnswer<'z>,
    labels: usize,
    set: &'z Rrset,
) -> Option<ZoneOutcome<'z>> {
    let Some(data) = set.data().first() else { return Some(ZoneOutcome::NoData) };
    let Some(target) = target_name(data) else { return Some(ZoneOutcome::NoData) };
    let owner = name_suffix(&answer.name, labels);
    // A chain may come through one DNAME again; it is told once.
    if !answer.cname_chain.iter().any(|step| step.owner == owner && *step.data == *data) {
        answer.cname_chain.push(ChainRecord { owner, ttl: set.ttl(), data: Cow::Borrowed(data) });
    }
    let prefix_labels = answer.name.iter().len().saturating_sub(labels);
    let synthesized =
        Name::from_labels(answer.name.iter().take(prefix_labels).chain(target.iter()));
    let Ok(synthesized) = synthesized else { return Some(ZoneOutcome::NameTooLong) };
    let owner = std::mem::replace(&mut answer.name, synthesized.clone());
    let data = Cow::Owned(RData::CNAME(CNAME(synthesized)));
    answer.cname_chain.push(ChainRecord { owner, ttl: set.ttl(), data });
    None
}

/// Whether following the chain would not end.
fn is_looping_or_too_long(answer: &ZoneAnswer<'_>) -> bool {
    let cnames = answer.cname_chain.iter().filter(|step| matches!(&*step.data, RData::CNAME(_)));
    let mut cnames = cnames.enumerate();
    cnames.any(|(index, step)| ZONE_CNAME_CHAIN_MAX <= index + 1 || step.owner == answer.name)
}

/// So many labels at the end of a name.
pub(super) fn name_suffix(name: &Name, labels: usize) -> Name {
    let above = name.iter().len().saturating_sub(labels);
    // A part of a name is a name.
    Name::from_labels(name.iter().skip(above)).unwrap_or_default()
}
