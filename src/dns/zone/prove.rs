//! Found → what proves it to who asks for that (DO): signatures, and denials of names and types (RFC 4035 §3.1,
//! RFC 5155 §7.2). The zone was signed by another program; nothing is signed here.

use std::borrow::Cow;

use hickory_proto::rr::{Name, RData, RecordType};
use lictor_base::model::number::Ttl;

use crate::zone::chain::{Chain, SignedDenial};
use crate::zone::field;
use crate::zone::lookup::{End, StaticZone, TreePosition, ZoneAnswer, suffix};
use crate::zone::set::{Set, Sets};
use crate::zone::tree::downward;

/// Records that prove what a zone says; none where the zone is not signed.
#[derive(Clone, Debug, Default)]
pub struct Proof<'z> {
    /// For the answer section.
    pub answers: Vec<ProofRecord<'z>>,
    /// For the authority section.
    pub authorities: Vec<ProofRecord<'z>>,
}

#[derive(Clone, Debug)]
pub struct ProofRecord<'z> {
    pub owner: Name,
    /// The record's TTL.
    pub ttl: Ttl,
    /// RRSIG, NSEC, NSEC3 or DS.
    pub data: &'z RData,
}

impl StaticZone {
    /// Whether the zone has an NSEC or NSEC3 chain.
    #[must_use]
    pub fn is_signed(&self) -> bool {
        self.chain().is_some()
    }

    /// What proves that a lookup found the truth.
    #[must_use]
    pub fn prove<'z>(&'z self, found: &ZoneAnswer<'z>) -> Proof<'z> {
        let mut proof = Proof::default();
        let Some(chain) = self.chain() else { return proof };
        let mut prover = Prover { zone: self, chain, proof: &mut proof };
        for step in &found.steps {
            // RFC 6672 §5.3.1: a CNAME that a DNAME made is proved by that one's signature.
            if let Cow::Borrowed(data) = step.data {
                prover.data(&step.owner, data.record_type());
            }
        }
        let name = &found.name;
        match &found.end {
            End::Data(set) => prover.data(name, set.kind()),
            End::NoData => {
                prover.soa();
                match self.place(name) {
                    TreePosition::Wild(_) => prover.no_name(name),
                    TreePosition::At(_)
                    | TreePosition::Cut(_)
                    | TreePosition::Alias { .. }
                    | TreePosition::Nowhere => {
                        prover.no_type(name);
                    }
                }
            }
            End::NoName => {
                prover.soa();
                prover.no_name(name);
            }
            End::Referral(referral) => match referral.ds {
                Some(ds) => prover.delegation(&referral.cut, ds),
                None => prover.no_type(&referral.cut),
            },
            End::Leaves | End::TooLong | End::Steps => {}
        }
        proof
    }
}

struct Prover<'z, 'p> {
    zone: &'z StaticZone,
    chain: &'z Chain,
    proof: &'p mut Proof<'z>,
}

impl<'z> Prover<'z, '_> {
    /// A set is as the zone's owner signed it.
    fn data(&mut self, owner: &Name, kind: RecordType) {
        if kind == RecordType::NSEC {
            if let Some((link, true)) = self.chain.find(owner) {
                self.proof.answers.extend(signatures(&link.sets, kind, owner, link.ttl(kind)));
            }
            return;
        }
        let (sets, is_expanded) = match self.zone.place(owner) {
            TreePosition::At(branch) => (&branch.value, false),
            TreePosition::Wild(branch) => (&branch.value, true),
            TreePosition::Cut(cut) => (&cut.branch.value, false),
            TreePosition::Alias { .. } | TreePosition::Nowhere => return,
        };
        let ttl = sets.of(kind).map_or(Ttl(0), Set::ttl);
        self.proof.answers.extend(signatures(sets, kind, owner, ttl));
        // RFC 4035 §3.1.3.3, RFC 5155 §7.2.6: the wildcard stands for it only where it is not there itself.
        if is_expanded && self.chain.is_hashed() {
            self.speak_of(&suffix(owner, self.encloser(owner) + 1));
        } else if is_expanded {
            self.speak_of(owner);
        }
    }

    /// The SOA of a "no".
    fn soa(&mut self) {
        let (apex, ttl) = (self.zone.apex(), self.zone.negative_ttl());
        let signatures = signatures(&self.zone.tree().value, RecordType::SOA, apex, ttl);
        self.proof.authorities.extend(signatures);
    }

    /// A delegated zone is signed, and by whom.
    fn delegation(&mut self, cut: &Name, ds: &'z Set) {
        let record = |data| ProofRecord { owner: cut.clone(), ttl: ds.ttl(), data };
        self.proof.authorities.extend(ds.data().iter().map(record));
        if let TreePosition::Cut(at) = self.zone.place(cut) {
            let signatures = signatures(&at.branch.value, RecordType::DS, cut, ds.ttl());
            self.proof.authorities.extend(signatures);
        }
    }

    /// Neither the name is there, nor a wildcard that has what was asked for (RFC 4035 §3.1.3.2 and §3.1.3.4).
    fn no_name(&mut self, name: &Name) {
        let encloser = suffix(name, self.encloser(name));
        if self.chain.is_hashed() {
            self.enclose(name);
        } else {
            self.speak_of(name);
        }
        let wildcard = Name::from_labels(std::iter::once(&b"*"[..]).chain(encloser.iter()));
        if let Ok(wildcard) = wildcard {
            self.speak_of(&wildcard);
        }
    }

    /// The name is there, and has no such type (RFC 4035 §3.1.3.1).
    fn no_type(&mut self, name: &Name) {
        match self.chain.find(name) {
            // RFC 5155 §7.2.4: unsigned delegations may have been left out.
            Some((_, false)) if self.chain.is_hashed() => self.enclose(name),
            // The one before a name without records says that only names below it follow.
            Some((link, _)) => self.add(link),
            None => {}
        }
    }

    /// Which name above is there, and that the next one towards the name is not (RFC 5155 §7.2.1).
    fn enclose(&mut self, name: &Name) {
        let apex = self.zone.apex().iter().len();
        let deepest = self.encloser(name).min(name.iter().len().saturating_sub(1));
        for labels in (apex..=deepest).rev() {
            if let Some((link, true)) = self.chain.find(&suffix(name, labels)) {
                self.add(link);
                self.speak_of(&suffix(name, labels + 1));
                return;
            }
        }
    }

    /// Adds what says of a name whether it is there.
    fn speak_of(&mut self, name: &Name) {
        if let Some((link, _)) = self.chain.find(name) {
            self.add(link);
        }
    }

    fn add(&mut self, link: &'z SignedDenial) {
        let kind = if self.chain.is_hashed() { RecordType::NSEC3 } else { RecordType::NSEC };
        let Some(set) = link.sets.of(kind) else { return };
        let (owner, ttl) = (&link.owner, set.ttl());
        let known = &mut self.proof.authorities;
        if known.iter().any(|it| it.owner == *owner && it.data.record_type() == kind) {
            return;
        }
        known.extend(set.data().iter().map(|data| ProofRecord { owner: owner.clone(), ttl, data }));
        known.extend(signatures(&link.sets, kind, owner, ttl));
    }

    /// Labels of the longest part of a name that is there.
    fn encloser(&self, name: &Name) -> usize {
        let apex = self.zone.apex().iter().len();
        let mut branch = self.zone.tree();
        let below = downward(name).skip(apex).take_while(|label| {
            let next = branch.get(label);
            branch = next.unwrap_or(branch);
            next.is_some()
        });
        apex + below.count()
    }
}

/// The signatures of a set, under the owner and with the TTL that the set is told with (RFC 4034 §3).
fn signatures<'z>(
    sets: &'z Sets,
    kind: RecordType,
    owner: &Name,
    ttl: Ttl,
) -> impl Iterator<Item = ProofRecord<'z>> {
    let all = sets.of(RecordType::RRSIG).map(Set::data).unwrap_or_default();
    let of_kind = all.iter().filter(move |data| field::covered(data) == Some(kind.into()));
    of_kind.map(move |data| ProofRecord { owner: owner.clone(), ttl, data })
}
