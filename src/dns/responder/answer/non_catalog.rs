//! Builds answers from zone lookups and from the responses of other servers.

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use lictor_base::model::limits::DNS_CNAME_CHAIN_MAX;
use lictor_base::model::number::Ttl;

use crate::responder::answer::{Answer, AnswerContext, AnswerOrder};
use crate::responder::reason::ExtendedErrorKind;
use crate::responder::record::{AdditionalSet, AnswerRecord, OwnerName, ResourceRecord};
use crate::responder::target::MatchedZone;
use crate::responder::upstream::{UpstreamAnswer, UpstreamResult, has_same_labels};
use crate::zone::{self, DnssecProof, ProofRecord, Referral, StaticZone, ZoneAnswer, ZoneOutcome};

impl AnswerContext<'_> {
    pub(in crate::responder) fn answer_from_zone_lookup(
        &self,
        zone: &StaticZone,
        found: &ZoneAnswer<'_>,
    ) -> Answer {
        let steps = found.cname_chain.iter().map(|step| {
            let data = step.data.clone().into_owned();
            AnswerRecord::new(self.owner_name(&step.owner), step.ttl, data)
        });
        let mut answer = Answer::authoritative(steps.collect());
        match &found.outcome {
            ZoneOutcome::Data(set) => {
                let is_alone = answer.answers.is_empty();
                answer.answers.extend(self.rrset_records(&found.name, set));
                if is_alone && matches!(set.record_type(), RecordType::A | RecordType::AAAA) {
                    answer.order = AnswerOrder::Shuffled;
                }
            }
            ZoneOutcome::NoData => answer.authorities = self.zone_soa(zone),
            ZoneOutcome::NxDomain => {
                answer.rcode = ResponseCode::NXDomain;
                answer.authorities = self.zone_soa(zone);
            }
            ZoneOutcome::Referral(referral) => self.add_referral(&mut answer, referral),
            ZoneOutcome::OutOfZone => answer.cname_target = Some(found.name.clone()),
            ZoneOutcome::NameTooLong => answer.rcode = ResponseCode::YXDomain,
            ZoneOutcome::ChainOnly => {}
        }
        let DnssecProof { answers, authorities } = &found.proof;
        let to_record = |record: &ProofRecord<'_>| {
            AnswerRecord::new(self.owner_name(&record.owner), record.ttl, record.data.clone())
        };
        answer.answers.extend(answers.iter().map(to_record));
        answer.authorities.extend(authorities.iter().map(to_record));
        answer.requires_all_sections |= !authorities.is_empty();
        answer
    }

    /// Returns the SOA record for a negative answer, with the zone's negative TTL (RFC 2308 §3).
    fn zone_soa(&self, zone: &StaticZone) -> Vec<AnswerRecord> {
        let set = zone.soa();
        let ttl = zone.negative_ttl();
        set.data()
            .iter()
            .map(|data| AnswerRecord::new(self.owner_name(zone.apex()), ttl, data.clone()))
            .collect()
    }

    /// Adds the NS records and the glue of a delegation.
    fn add_referral(&self, answer: &mut Answer, referral: &Referral<'_>) {
        // RFC 1034 §4.3.2 step 3b: a referral is not authoritative, unless CNAMEs from this zone
        // precede it.
        answer.is_authoritative = !answer.answers.is_empty();
        // RFC 4035 §3.1.4: DS records are only added for clients that request DNSSEC proofs.
        answer.authorities.extend(self.rrset_records(&referral.cut, referral.ns));
        for glue in &referral.glue {
            let records = glue.set.data().iter().map(|data| (glue.set.ttl(), data.clone().into()));
            answer.additionals.push(answer.additional_sets.len());
            answer.additional_sets.push(AdditionalSet {
                owner: self.owner_name(glue.owner),
                records: records.collect(),
            });
        }
        answer.requires_all_sections = true;
    }

    fn rrset_records(&self, owner: &Name, set: &zone::Rrset) -> Vec<AnswerRecord> {
        let entry =
            |data: &RData| AnswerRecord::new(self.owner_name(owner), set.ttl(), data.clone());
        set.data().iter().map(entry).collect()
    }

    /// Converts a name to an owner name. The query name keeps the letter case that the client used.
    fn owner_name(&self, name: &Name) -> OwnerName {
        if has_same_labels(name, self.question.name.labels()) {
            return OwnerName::Question;
        }
        OwnerName::Named(name.into())
    }

    /// Copies the rcode and all records of another server's response.
    pub(super) fn copy_upstream_answer(&self, upstream: &UpstreamAnswer) -> Answer {
        let UpstreamAnswer { rcode, answers, authorities, additionals, stale_for: stale, .. } =
            upstream;
        let sets =
            additionals.iter().map(|record| AdditionalSet::from(self.resource_record(record)));
        Answer {
            answers: answers.iter().map(|record| self.answer_record(record)).collect(),
            authorities: authorities.iter().map(|record| self.answer_record(record)).collect(),
            additional_sets: sets.collect(),
            additionals: (0..additionals.len()).collect(),
            ede: stale.map(|age| ExtendedErrorKind::stale(age, *rcode)),
            ..Answer::empty(*rcode)
        }
    }

    /// Builds the answer from the response of a lictor server to which the query was forwarded. It
    /// is marked authoritative, because the server has the full catalog.
    pub(in crate::responder) fn answer_from_server_response(
        &self,
        result: &UpstreamResult,
    ) -> Answer {
        let UpstreamResult::Answered(upstream) = result else {
            return Answer {
                ede: Some(ExtendedErrorKind::NoServer),
                ..Answer::empty(ResponseCode::ServFail)
            };
        };
        let cname_target = self.unresolved_cname_target(upstream);
        let answer =
            Answer { is_authoritative: true, cname_target, ..self.copy_upstream_answer(upstream) };
        if matches!(self.target.zone, MatchedZone::Unloaded(_)) {
            return self.dynamic_zone_answer(answer);
        }
        Answer { is_from_catalog: true, ..answer }
    }

    /// Adapts a lictor server's response for a name in a dynamic zone (`dns_zones`).
    ///
    /// The response is cut off at the first CNAME that points into the catalog's domain, and this
    /// agent resolves the target itself. Its own ACL token then applies, and its cached catalog
    /// data can answer while no server is reachable.
    fn dynamic_zone_answer(&self, mut upstream: Answer) -> Answer {
        let catalog_cname = upstream.answers.iter().enumerate().find_map(|(at, entry)| {
            let name =
                entry.record.data.cname_target().filter(|name| self.is_in_catalog_domain(name))?;
            Some((at, name.clone()))
        });
        if let Some((at, name)) = catalog_cname
            && self.question.should_follow_cnames()
        {
            upstream.answers.truncate(at + 1);
            return Answer {
                cname_target: Some(name),
                ede: upstream.ede,
                ..Answer::authoritative(upstream.answers)
            };
        }
        let is_ns = |entry: &AnswerRecord| matches!(entry.record.data.to_rdata(), RData::NS(_));
        let is_referral = upstream.authorities.iter().any(is_ns);
        let is_authoritative = !is_referral || !upstream.answers.is_empty();
        Answer { is_authoritative, requires_all_sections: is_referral, ..upstream }
    }

    fn is_in_catalog_domain(&self, name: &Name) -> bool {
        matches!(MatchedZone::for_name(name, self.context), MatchedZone::Domain(_))
    }

    /// Returns the target of the last CNAME in a lictor server's response, if this agent must still
    /// resolve it. That happens for external names, because servers do not query recursors on
    /// behalf of other agents.
    fn unresolved_cname_target(
        &self,
        UpstreamAnswer { rcode, answers, authorities, .. }: &UpstreamAnswer,
    ) -> Option<Name> {
        let RData::CNAME(target) = &answers.last()?.data else { return None };
        let is_unresolved = *rcode == ResponseCode::NoError
            && authorities.is_empty()
            && answers.len() < DNS_CNAME_CHAIN_MAX
            && answers.iter().all(|record| record.name != target.0);
        (is_unresolved && self.question.should_follow_cnames()).then(|| target.0.clone())
    }

    pub(super) fn answer_record(&self, record: &Record) -> AnswerRecord {
        AnswerRecord { record: self.resource_record(record), address_glue: None, txt_glue: None }
    }

    fn resource_record(&self, record: &Record) -> ResourceRecord {
        let owner = self.owner_name(&record.name);
        let ttl = Ttl(record.ttl);
        ResourceRecord { owner, ttl, data: record.data.clone().into() }
    }
}
