//! What zones and recursors say → Answer.

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use lictor_base::model::limits::DNS_CNAME_CHAIN_MAX;
use lictor_base::model::number::Ttl;

use crate::responder::answer::{Answer, AnswerOrder, Scene};
use crate::responder::outside::{Fetched, Told};
use crate::responder::qname::QName;
use crate::responder::reason::Why;
use crate::responder::record::{Offer, Owner, Rr, Set};
use crate::responder::target::Zone;
use crate::responder::wire::WireName;
use crate::zone::{self, End, Proof, ProofRecord, Referral, StaticZone, ZoneAnswer};

impl Scene<'_> {
    /// The Answer of a zone.
    pub(super) fn in_zone(&self, zone: &StaticZone, found: &ZoneAnswer<'_>) -> Answer {
        let steps = found.steps.iter().map(|step| {
            let data = step.data.clone().into_owned();
            Offer::alone(self.owner(&step.owner), step.ttl, data)
        });
        let mut answer = Answer::positive(steps.collect());
        match &found.end {
            End::Data(set) => {
                let is_alone = answer.answers.is_empty();
                answer.answers.extend(self.offers(&found.name, set));
                if is_alone && matches!(set.kind(), RecordType::A | RecordType::AAAA) {
                    answer.order = AnswerOrder::Shuffled;
                }
            }
            End::NoData => answer.authorities = self.zone_soa(zone),
            End::NoName => {
                answer.rcode = ResponseCode::NXDomain;
                answer.authorities = self.zone_soa(zone);
            }
            End::Referral(referral) => self.refer(&mut answer, referral),
            End::Leaves => answer.leads_to = Some(found.name.clone()),
            End::TooLong => answer.rcode = ResponseCode::YXDomain,
            End::Steps => {}
        }
        let Proof { answers, authorities } = &found.proof;
        let prove = |record: &ProofRecord<'_>| {
            Offer::alone(self.owner(&record.owner), record.ttl, record.data.clone())
        };
        answer.answers.extend(answers.iter().map(prove));
        answer.authorities.extend(authorities.iter().map(prove));
        answer.is_rest_required |= !authorities.is_empty();
        answer
    }

    /// RFC 2308 §3: the SOA of a "no" has the TTL for which that may be kept.
    fn zone_soa(&self, zone: &StaticZone) -> Vec<Offer> {
        let (set, ttl) = (zone.soa(), zone.negative_ttl());
        set.data()
            .iter()
            .map(|data| Offer::alone(self.owner(zone.apex()), ttl, data.clone()))
            .collect()
    }

    /// Others know more: their names, and how they are reached.
    fn refer(&self, answer: &mut Answer, referral: &Referral<'_>) {
        // RFC 1034 §4.3.2 step 3b: what is delegated is not ours to vouch for.
        answer.is_authoritative = !answer.answers.is_empty();
        // RFC 4035 §3.1.4: DS is for who asks for proofs.
        answer.authorities.extend(self.offers(&referral.cut, referral.ns));
        for glue in &referral.glue {
            let records = glue.set.data().iter().map(|data| (glue.set.ttl(), data.clone().into()));
            answer.additionals.push(answer.sets.len());
            answer.sets.push(Set { owner: self.owner(glue.owner), records: records.collect() });
        }
        answer.is_rest_required = true;
    }

    fn offers(&self, owner: &Name, set: &zone::Set) -> Vec<Offer> {
        let offer = |data: &RData| Offer::alone(self.owner(owner), set.ttl(), data.clone());
        set.data().iter().map(offer).collect()
    }

    /// A name as an owner: the question's is told as it was spelled.
    fn owner(&self, name: &Name) -> Owner {
        if *name == self.asked.name.to_name() {
            return Owner::Question;
        }
        Owner::Named(name.into())
    }

    /// The Answer of a recursor.
    pub(super) fn told(&self, fetched: &Fetched) -> Answer {
        let told = match fetched {
            Fetched::Told(told) => told,
            Fetched::Failed(failure) => {
                let why = Some(Why::Failed(*failure));
                return Answer { why, ..Answer::bare(ResponseCode::ServFail) };
            }
        };
        let Told { rcode, answers, authorities, additionals, stale } = &**told;
        let sets = additionals.iter().map(|record| Set::from(self.record(record)));
        Answer {
            answers: answers.iter().map(|record| self.offer(record)).collect(),
            authorities: authorities.iter().map(|record| self.offer(record)).collect(),
            sets: sets.collect(),
            additionals: (0..additionals.len()).collect(),
            why: stale.map(|age| Why::stale(age, *rcode)),
            ..Answer::bare(*rcode)
        }
    }

    /// The Answer of a server, which is ours: it has the whole catalog, and this agent only parts of it.
    pub(super) fn served(&self, fetched: &Fetched) -> Answer {
        let Fetched::Told(told) = fetched else {
            return Answer { why: Some(Why::NoServer), ..Answer::bare(ResponseCode::ServFail) };
        };
        let leads_to = self.open_alias(told);
        let answer = Answer { is_authoritative: true, leads_to, ..self.told(fetched) };
        if matches!(self.target.zone, Zone::Unloaded(_)) {
            return self.in_zone_of_servers(answer);
        }
        // One from before says its own age.
        Answer { is_from_catalog: told.stale.is_none(), ..answer }
    }

    /// What a server says of a dynamic zone. This agent follows an alias into the catalog by itself, so that the service
    /// is answered by this agent's rights, and from what it holds while no server is there.
    fn in_zone_of_servers(&self, mut told: Answer) -> Answer {
        let inward = told.answers.iter().enumerate().find_map(|(at, offer)| {
            let name = offer.record.data.alias().filter(|name| self.is_in_catalog(name))?;
            Some((at, name.clone()))
        });
        if let Some((at, name)) = inward.filter(|_| self.asked.follows_aliases()) {
            told.answers.truncate(at + 1);
            return Answer {
                leads_to: Some(name),
                why: told.why,
                ..Answer::positive(told.answers)
            };
        }
        let is_server = |offer: &Offer| matches!(offer.record.data.to_rdata(), RData::NS(_));
        let is_referral = told.authorities.iter().any(is_server);
        let is_authoritative = !is_referral || !told.answers.is_empty();
        Answer { is_authoritative, is_rest_required: is_referral, ..told }
    }

    fn is_in_catalog(&self, name: &Name) -> bool {
        QName::read(WireName::from(name).bytes()).is_some_and(|name| {
            matches!(Zone::longest(&name, name.label_count(), self.known), Zone::Domain(_))
        })
    }

    /// Where a server's aliases lead that it has not followed: it asks no recursor on behalf of others.
    fn open_alias(&self, Told { rcode, answers, authorities, .. }: &Told) -> Option<Name> {
        let RData::CNAME(target) = &answers.last()?.data else { return None };
        let is_open = *rcode == ResponseCode::NoError
            && authorities.is_empty()
            && answers.len() < DNS_CNAME_CHAIN_MAX
            && answers.iter().all(|record| record.name != target.0);
        (is_open && self.asked.follows_aliases()).then(|| target.0.clone())
    }

    fn offer(&self, record: &Record) -> Offer {
        Offer { record: self.record(record), addresses: None, texts: None }
    }

    fn record(&self, record: &Record) -> Rr {
        let (owner, ttl) = (self.owner(&record.name), Ttl(record.ttl));
        Rr { owner, ttl, data: record.data.clone().into() }
    }
}
