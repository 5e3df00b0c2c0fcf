//! Looks up a name and type in a zone (RFC 1034 §4.3.2), with wildcards (RFC 4592) and DNAME (RFC
//! 6672).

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

/// A zone loaded from a file, or a snapshot of a dynamic zone in the catalog.
///
/// A lookup costs one hash probe per label that exists in the zone, plus one for a wildcard, and
/// repeats this for each CNAME followed. The cost is independent of the size of the zone.
#[derive(Clone, Debug)]
pub struct StaticZone {
    /// The zone's name, in the original case of the SOA's owner.
    apex: Name,
    /// Number of labels in the apex.
    apex_labels: usize,
    /// The zone's records, rooted at the apex.
    pub(super) tree: NameTree<NodeRrsets>,
    /// The zone's NSEC or NSEC3 records; `None` if the zone is unsigned.
    nsec_chain: Option<NsecChain>,
    pub(super) soa: Rrset,
    /// The TTL for caching negative answers.
    pub(super) negative_ttl: Ttl,
    pub(super) name_count: usize,
}

/// The result of a lookup in one zone.
#[derive(Clone, Debug)]
pub struct ZoneAnswer<'z> {
    /// The CNAME and DNAME records that were followed, in order, for the answer section.
    pub cname_chain: Vec<ChainRecord<'z>>,
    /// The name that `outcome` applies to: the query name in its original case, or the last CNAME's
    /// target. It is also the owner of records synthesized from a wildcard (RFC 4592 §3.3.1).
    pub name: Name,
    pub outcome: ZoneOutcome<'z>,
    /// The DNSSEC records that authenticate the answer. Empty until the caller sets it from
    /// `StaticZone::dnssec_proof`.
    pub proof: DnssecProof<'z>,
}

impl<'z> ZoneAnswer<'z> {
    /// Creates an answer with an empty CNAME chain.
    #[must_use]
    pub fn new(name: Name, outcome: ZoneOutcome<'z>) -> Self {
        Self { cname_chain: Vec::new(), name, outcome, proof: DnssecProof::default() }
    }
}

/// A CNAME or DNAME record that a lookup followed.
#[derive(Clone, Debug)]
pub struct ChainRecord<'z> {
    pub owner: Name,
    pub ttl: Ttl,
    /// `Cow::Owned` for a CNAME synthesized from a DNAME, otherwise borrowed from the zone.
    pub data: Cow<'z, RData>,
}

/// The result of a lookup at the last name of the CNAME chain.
#[derive(Clone, Debug)]
pub enum ZoneOutcome<'z> {
    /// The matching RRset. For ANY, this is the RRset with the lowest type code (RFC 8482 §4.1).
    Data(&'z Rrset),
    /// The name exists, possibly as an empty non-terminal, but has no records of the queried type.
    /// The response is NOERROR with the SOA.
    NoData,
    /// The name does not exist. The response is NXDOMAIN with the SOA.
    NxDomain,
    /// The name is in a delegated child zone. The response is NOERROR without the AA flag.
    Referral(Referral<'z>),
    /// The name is outside this zone, so the caller must resolve it elsewhere.
    OutOfZone,
    /// DNAME substitution produced a name longer than 255 bytes. The response is YXDOMAIN (RFC 6672 §2.2),
    /// and the chain ends with the DNAME.
    NameTooLong,
    /// The response is NOERROR with only the CNAME chain. This happens if the chain loops or
    /// reaches [`ZONE_CNAME_CHAIN_MAX`], or if a CNAME synthesized from a DNAME answers a CNAME or
    /// ANY query.
    ChainOnly,
}

/// A referral to the name servers of a delegated zone.
#[derive(Clone, Debug)]
pub struct Referral<'z> {
    /// The delegated name, in the same case as in the query.
    pub cut: Name,
    /// The child zone's NS records, for the authority section.
    pub ns: &'z Rrset,
    /// The child zone's DS records, if any, for the authority section.
    pub ds: Option<&'z Rrset>,
    /// The name server addresses available in this zone, for the additional section.
    pub glue: Vec<GlueRrset<'z>>,
}

/// The A or AAAA records of a name server.
#[derive(Clone, Copy, Debug)]
pub struct GlueRrset<'z> {
    pub owner: &'z Name,
    pub set: &'z Rrset,
}

/// The result of locating a name in the zone's tree.
pub(super) enum NameMatch<'z> {
    /// The name exists, possibly as an empty non-terminal.
    Exact(&'z NameTree<NodeRrsets>),
    /// The name does not exist, but a wildcard matches it.
    Wildcard(&'z NameTree<NodeRrsets>),
    /// The name is at or below a delegation.
    Delegated(Delegation<'z>),
    /// An ancestor of the name has a DNAME record.
    Dname {
        /// Number of labels in the DNAME's owner.
        labels: usize,
        set: &'z Rrset,
    },
    /// The name does not exist and no wildcard matches it.
    NotFound,
}

/// A zone cut: a name below the apex that has NS records.
pub(super) struct Delegation<'z> {
    /// Number of labels in the delegated name.
    labels: usize,
    pub(super) node: &'z NameTree<NodeRrsets>,
    ns: &'z Rrset,
}

impl StaticZone {
    /// Creates a zone from a validated tree. Returns `None` if the apex has no SOA.
    pub(super) fn new(
        apex: Name,
        tree: NameTree<NodeRrsets>,
        nsec_chain: Option<NsecChain>,
        names: usize,
    ) -> Option<Self> {
        let soa = tree.value.get(RecordType::SOA)?.clone();
        let RData::SOA(data) = soa.data().first()? else { return None };
        // RFC 2308 §5: negative answers use the lesser of the SOA's TTL and its MINIMUM field.
        let negative_ttl = soa.ttl().min(Ttl(data.minimum));
        let apex_labels = apex.iter().len();
        Some(Self { apex, apex_labels, tree, nsec_chain, soa, negative_ttl, name_count: names })
    }

    #[must_use]
    pub fn apex(&self) -> &Name {
        &self.apex
    }

    /// Returns the SOA RRset, which has exactly one record.
    #[must_use]
    pub fn soa(&self) -> &Rrset {
        &self.soa
    }

    /// Returns the TTL for negative answers: the lesser of the SOA's TTL and its MINIMUM field (RFC
    /// 2308 §5).
    #[must_use]
    pub fn negative_ttl(&self) -> Ttl {
        self.negative_ttl
    }

    /// Returns the number of names that have records.
    #[must_use]
    pub fn name_count(&self) -> usize {
        self.name_count
    }

    /// Returns whether `name` is at or below the apex.
    #[must_use]
    pub fn is_at_or_below_apex(&self, name: &Name) -> bool {
        let mut labels = labels_from_root(name);
        labels_from_root(&self.apex)
            .all(|label| labels.next().is_some_and(|l| l.eq_ignore_ascii_case(label)))
    }

    /// Returns whether `name` exists in the zone, possibly as an empty non-terminal, or is below a
    /// delegation or DNAME. Wildcard matches are excluded.
    #[must_use]
    pub fn has_name(&self, name: &Name) -> bool {
        self.is_at_or_below_apex(name)
            && !matches!(self.locate_name(name), NameMatch::NotFound | NameMatch::Wildcard(_))
    }

    /// Returns whether `name`, which must be in the zone, is at or below a delegation.
    pub(crate) fn is_delegated(&self, name: &Name) -> bool {
        matches!(self.locate_name(name), NameMatch::Delegated(_))
    }

    /// Looks up `name` and `qtype`, following CNAMEs within the zone. `ANY` is answered with a
    /// single RRset.
    #[must_use]
    pub fn lookup(&self, name: &Name, qtype: RecordType) -> ZoneAnswer<'_> {
        let mut answer = ZoneAnswer::new(name.clone(), ZoneOutcome::ChainOnly);
        loop {
            match self.lookup_or_follow_cname(&mut answer, qtype) {
                Some(outcome) => {
                    answer.outcome = outcome;
                    return answer;
                }
                // If the CNAME chain loops or is too long, return the CNAMEs collected so far.
                // `answer.outcome` still has its initial value, `ChainOnly`.
                None if is_looping_or_too_long(&answer) => return answer,
                None => {}
            }
        }
    }

    /// Returns the A and AAAA RRsets at exactly `name`, even below a zone cut, for use as glue or
    /// additional records.
    pub fn address_rrsets_at(&self, name: &Name) -> impl Iterator<Item = &Rrset> {
        let mut node = self.is_at_or_below_apex(name).then_some(&self.tree);
        for label in labels_from_root(name).skip(self.apex_labels) {
            node = node.and_then(|node| node.child(label));
        }
        node.into_iter().flat_map(|node| node.value.addresses())
    }

    /// Iterates over all RRsets and their owners in arbitrary order. Labels below the apex are in
    /// lower case.
    pub fn rrsets(&self) -> impl Iterator<Item = (Name, &Rrset)> {
        let mut pending = vec![(self.apex.clone(), &self.tree)];
        let names = std::iter::from_fn(move || {
            let (owner, node) = pending.pop()?;
            // The tree was built from valid names, so `Name::from_labels` cannot fail.
            pending.extend(node.children().filter_map(|(label, below)| {
                let labels = std::iter::once(label).chain(owner.iter());
                Some((Name::from_labels(labels).ok()?, below))
            }));
            Some(node.value.0.iter().map(move |set| (owner.clone(), set)))
        });
        names.flatten()
    }

    /// Iterates over the NSEC or NSEC3 RRsets and their signatures, which [`StaticZone::rrsets`]
    /// omits.
    pub fn nsec_rrsets(&self) -> impl Iterator<Item = (Name, &Rrset)> {
        let links = self.nsec_chain.iter().flat_map(|nsec_chain| &nsec_chain.links);
        links.flat_map(|link| link.rrsets.0.iter().map(|set| (link.owner.clone(), set)))
    }

    pub(super) fn tree(&self) -> &NameTree<NodeRrsets> {
        &self.tree
    }

    /// Returns the zone's NSEC or NSEC3 records, or `None` if the zone is unsigned.
    pub(super) fn nsec_chain(&self) -> Option<&NsecChain> {
        self.nsec_chain.as_ref()
    }

    /// Looks up `answer.name` once. Returns the final outcome, or `None` if the name has a CNAME or
    /// DNAME: that record is then appended to the chain, and `answer.name` is set to the next name
    /// to look up.
    fn lookup_or_follow_cname<'z>(
        &'z self,
        answer: &mut ZoneAnswer<'z>,
        qtype: RecordType,
    ) -> Option<ZoneOutcome<'z>> {
        if !self.is_at_or_below_apex(&answer.name) {
            return Some(ZoneOutcome::OutOfZone);
        }
        let node = match self.locate_name(&answer.name) {
            NameMatch::NotFound => return Some(ZoneOutcome::NxDomain),
            // RFC 4035 §3.1.4.1: the parent zone answers DS queries for a delegated name.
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
            RecordType::NSEC => {
                self.nsec_answering(&answer.name).and_then(|it| it.rrsets.get(qtype))
            }
            _ => sets.get(qtype),
        };
        if let Some(set) = matching {
            return Some(ZoneOutcome::Data(set));
        }
        // RFC 4035 §2.5: a CNAME's owner has its own NSEC record, so NSEC queries do not follow the
        // CNAME.
        let cname = match sets.get(RecordType::CNAME) {
            Some(cname) if qtype != RecordType::NSEC => cname,
            _ => return Some(ZoneOutcome::NoData),
        };
        let Some(data @ RData::CNAME(target)) = cname.data().first() else {
            return Some(ZoneOutcome::NoData);
        };
        let owner = std::mem::replace(&mut answer.name, target.0.clone());
        answer.cname_chain.push(ChainRecord { owner, ttl: cname.ttl(), data: Cow::Borrowed(data) });
        None
    }

    /// Walks the tree from the apex to `name`, stopping at a delegation or DNAME.
    pub(super) fn locate_name(&self, name: &Name) -> NameMatch<'_> {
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
                // RFC 4592 §3.3.1: only the wildcard directly below the closest encloser can match.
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
        let glue = servers.flat_map(|owner| {
            self.address_rrsets_at(owner).map(move |set| GlueRrset { owner, set })
        });
        Referral {
            cut: name_suffix(name, cut.labels),
            ns: cut.ns,
            ds: cut.node.value.get(RecordType::DS),
            glue: glue.collect(),
        }
    }
}

/// Replaces the DNAME's owner in `answer.name` with its target (RFC 6672 §2.2), and adds a
/// synthesized CNAME with the same TTL (§3.1). Returns `None` if the lookup should continue.
fn follow_dname<'z>(
    answer: &mut ZoneAnswer<'z>,
    labels: usize,
    set: &'z Rrset,
) -> Option<ZoneOutcome<'z>> {
    let Some(data) = set.data().first() else { return Some(ZoneOutcome::NoData) };
    let Some(target) = target_name(data) else { return Some(ZoneOutcome::NoData) };
    let owner = name_suffix(&answer.name, labels);
    // A chain may pass through the same DNAME repeatedly. Include the record only once.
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

fn is_looping_or_too_long(answer: &ZoneAnswer<'_>) -> bool {
    let cnames = answer.cname_chain.iter().filter(|step| matches!(&*step.data, RData::CNAME(_)));
    let mut cnames = cnames.enumerate();
    cnames.any(|(index, step)| ZONE_CNAME_CHAIN_MAX <= index + 1 || step.owner == answer.name)
}

/// Returns the last `labels` labels of `name`.
pub(super) fn name_suffix(name: &Name, labels: usize) -> Name {
    let above = name.iter().len().saturating_sub(labels);
    // A suffix of a valid name is valid, so this cannot fail.
    Name::from_labels(name.iter().skip(above)).unwrap_or_default()
}
