//! Selects the DNSSEC records that authenticate an answer, for queries with the DO bit.
//!
//! These are signatures and denial-of-existence records (RFC 4035 §3.1, RFC 5155 §7.2). The zone
//! must already be signed, by [`crate::signer`] or by another program.

use std::borrow::Cow;

use hickory_proto::rr::{Name, RData, RecordType};
use lictor_base::model::number::Ttl;

use crate::zone::field;
use crate::zone::lookup::{NameMatch, StaticZone, ZoneAnswer, ZoneOutcome, name_suffix};
use crate::zone::nsec_chain::{NsecChain, NsecLink};
use crate::zone::rrset::{NodeRrsets, Rrset};
use crate::zone::tree::labels_from_root;

/// The DNSSEC records that authenticate an answer. Empty if the zone is unsigned.
#[derive(Clone, Debug, Default)]
pub struct DnssecProof<'z> {
    pub answers: Vec<ProofRecord<'z>>,
    pub authorities: Vec<ProofRecord<'z>>,
}

#[derive(Clone, Debug)]
pub struct ProofRecord<'z> {
    pub owner: Name,
    pub ttl: Ttl,
    /// RRSIG, NSEC, NSEC3 or DS data.
    pub data: &'z RData,
}

impl StaticZone {
    /// Returns whether the zone has an NSEC or NSEC3 chain.
    #[must_use]
    pub fn is_signed(&self) -> bool {
        self.nsec_chain().is_some()
    }

    /// Returns the DNSSEC records that authenticate `answer`.
    #[must_use]
    pub fn dnssec_proof<'z>(&'z self, answer: &ZoneAnswer<'z>) -> DnssecProof<'z> {
        let mut proof = DnssecProof::default();
        let Some(chain) = self.nsec_chain() else { return proof };
        let mut builder = ProofBuilder { zone: self, chain, proof: &mut proof };
        for step in &answer.cname_chain {
            // RFC 6672 §5.3.1: a synthesized CNAME is unsigned; the DNAME's signature authenticates
            // it.
            if let Cow::Borrowed(data) = step.data {
                builder.add_rrset_dnssec_proof(&step.owner, data.record_type());
            }
        }
        let name = &answer.name;
        match &answer.outcome {
            ZoneOutcome::Data(set) => builder.add_rrset_dnssec_proof(name, set.record_type()),
            ZoneOutcome::NoData => {
                builder.add_soa_signatures();
                match self.locate_name(name) {
                    NameMatch::Wildcard(_) => builder.prove_nxdomain(name),
                    NameMatch::Exact(_)
                    | NameMatch::Delegated(_)
                    | NameMatch::Dname { .. }
                    | NameMatch::NotFound => {
                        builder.prove_nodata(name);
                    }
                }
            }
            ZoneOutcome::NxDomain => {
                builder.add_soa_signatures();
                builder.prove_nxdomain(name);
            }
            ZoneOutcome::Referral(referral) => match referral.ds {
                Some(ds) => builder.add_signed_ds_records(&referral.cut, ds),
                None => builder.prove_nodata(&referral.cut),
            },
            ZoneOutcome::OutOfZone | ZoneOutcome::NameTooLong | ZoneOutcome::ChainOnly => {}
        }
        proof
    }

    /// Returns the link that answers an NSEC query for `name`: its own, or that of the wildcard
    /// that matches it.
    pub(super) fn nsec_answering(&self, name: &Name) -> Option<&NsecLink> {
        let wildcard = matches!(self.locate_name(name), NameMatch::Wildcard(_))
            .then(|| self.source_of_synthesis(name))
            .flatten();
        let chain = self.nsec_chain()?;
        let (link, is_match) =
            chain.find_matching_or_covering(wildcard.as_ref().unwrap_or(name))?;
        is_match.then_some(link)
    }

    /// Returns the only wildcard that could match `name` (RFC 4592 §3.3.1).
    fn source_of_synthesis(&self, name: &Name) -> Option<Name> {
        let encloser = name_suffix(name, self.closest_encloser_labels(name));
        Name::from_labels(std::iter::once(&b"*"[..]).chain(encloser.iter())).ok()
    }

    /// Returns the label count of the longest suffix of `name` that exists in the zone.
    fn closest_encloser_labels(&self, name: &Name) -> usize {
        let apex = self.apex().iter().len();
        let mut node = self.tree();
        let below = labels_from_root(name).skip(apex).take_while(|label| {
            let next = node.child(label);
            node = next.unwrap_or(node);
            next.is_some()
        });
        apex + below.count()
    }
}

struct ProofBuilder<'z, 'p> {
    zone: &'z StaticZone,
    chain: &'z NsecChain,
    proof: &'p mut DnssecProof<'z>,
}

impl<'z> ProofBuilder<'z, '_> {
    /// Adds the signatures of an RRset and, for a wildcard match, the proof that no exact match
    /// exists.
    fn add_rrset_dnssec_proof(&mut self, owner: &Name, record_type: RecordType) {
        let (sets, is_expanded) = match self.zone.locate_name(owner) {
            NameMatch::Exact(node) => (&node.value, false),
            NameMatch::Wildcard(node) => (&node.value, true),
            NameMatch::Delegated(cut) => (&cut.node.value, false),
            NameMatch::Dname { .. } | NameMatch::NotFound => return,
        };
        // NSEC records and their signatures are stored in the chain, not in the tree.
        let link = (record_type == RecordType::NSEC).then(|| self.zone.nsec_answering(owner));
        let sets = link.flatten().map_or(sets, |link| &link.rrsets);
        let ttl = sets.get(record_type).map_or(Ttl(0), Rrset::ttl);
        self.proof.answers.extend(rrsigs_covering_type(sets, record_type, owner, ttl));
        // RFC 4035 §3.1.3.3, RFC 5155 §7.2.6: a wildcard answer must prove that the queried name
        // does not exist.
        if is_expanded && self.chain.is_nsec3() {
            self.add_covering_nsec(&name_suffix(
                owner,
                self.zone.closest_encloser_labels(owner) + 1,
            ));
        } else if is_expanded {
            self.add_covering_nsec(owner);
        }
    }

    /// Adds the signatures of the SOA record in a negative answer.
    fn add_soa_signatures(&mut self) {
        let apex = self.zone.apex();
        let ttl = self.zone.negative_ttl();
        let signatures = rrsigs_covering_type(&self.zone.tree().value, RecordType::SOA, apex, ttl);
        self.proof.authorities.extend(signatures);
    }

    /// Adds the DS records of a signed delegation and their signatures.
    fn add_signed_ds_records(&mut self, cut: &Name, ds: &'z Rrset) {
        let record = |data| ProofRecord { owner: cut.clone(), ttl: ds.ttl(), data };
        self.proof.authorities.extend(ds.data().iter().map(record));
        if let NameMatch::Delegated(at) = self.zone.locate_name(cut) {
            let signatures = rrsigs_covering_type(&at.node.value, RecordType::DS, cut, ds.ttl());
            self.proof.authorities.extend(signatures);
        }
    }

    /// Adds the NSEC or NSEC3 records that prove that `name` does not exist, and that no wildcard
    /// can answer the query in its place (RFC 4035 §3.1.3.2 and §3.1.3.4).
    fn prove_nxdomain(&mut self, name: &Name) {
        if self.chain.is_nsec3() {
            self.prove_closest_encloser(name);
        } else {
            self.add_covering_nsec(name);
        }
        if let Some(wildcard) = self.zone.source_of_synthesis(name) {
            self.add_covering_nsec(&wildcard);
        }
    }

    /// Proves that `name` exists but has no records of the queried type (RFC 4035 §3.1.3.1).
    fn prove_nodata(&mut self, name: &Name) {
        match self.chain.find_matching_or_covering(name) {
            // RFC 5155 §7.2.4: with opt-out, an unsigned delegation may have no NSEC3 record.
            Some((_, false)) if self.chain.is_nsec3() => self.prove_closest_encloser(name),
            // Add the NSEC record of `name`. An empty non-terminal has none, so the preceding
            // record is used: its Next Domain Name is below `name`, which proves that `name` exists
            // without records.
            Some((link, _)) => self.add_nsec(link),
            None => {}
        }
    }

    /// Proves that the closest encloser exists and the next closer name does not (RFC 5155 §7.2.1).
    fn prove_closest_encloser(&mut self, name: &Name) {
        let apex = self.zone.apex().iter().len();
        let deepest =
            self.zone.closest_encloser_labels(name).min(name.iter().len().saturating_sub(1));
        for labels in (apex..=deepest).rev() {
            if let Some((link, true)) =
                self.chain.find_matching_or_covering(&name_suffix(name, labels))
            {
                self.add_nsec(link);
                self.add_covering_nsec(&name_suffix(name, labels + 1));
                return;
            }
        }
    }

    /// Adds the NSEC or NSEC3 record that matches or covers `name`.
    fn add_covering_nsec(&mut self, name: &Name) {
        if let Some((link, _)) = self.chain.find_matching_or_covering(name) {
            self.add_nsec(link);
        }
    }

    fn add_nsec(&mut self, link: &'z NsecLink) {
        let record_type = if self.chain.is_nsec3() { RecordType::NSEC3 } else { RecordType::NSEC };
        let Some(set) = link.rrsets.get(record_type) else { return };
        let owner = &link.owner;
        let ttl = set.ttl();
        let authorities = &mut self.proof.authorities;
        if authorities.iter().any(|it| it.owner == *owner && it.data.record_type() == record_type) {
            return;
        }
        authorities.extend(set.data().iter().map(|data| ProofRecord {
            owner: owner.clone(),
            ttl,
            data,
        }));
        authorities.extend(rrsigs_covering_type(&link.rrsets, record_type, owner, ttl));
    }
}

/// Returns the RRSIG records that cover `record_type`, with the owner and TTL that the RRset has in
/// the answer (RFC 4034 §3).
fn rrsigs_covering_type<'z>(
    sets: &'z NodeRrsets,
    record_type: RecordType,
    owner: &Name,
    ttl: Ttl,
) -> impl Iterator<Item = ProofRecord<'z>> {
    let all = sets.get(RecordType::RRSIG).map_or_default(Rrset::data);
    let covering =
        all.iter().filter(move |data| field::type_covered(data) == Some(record_type.into()));
    covering.map(move |data| ProofRecord { owner: owner.clone(), ttl, data })
}
