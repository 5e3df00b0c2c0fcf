//! Builds answers from the responses of recursors and of the servers of forwarded zones.
//!
//! Such a response may have a CNAME whose target is not that server's to answer: this agent serves
//! it, or sends it to other servers. The response then counts only up to that CNAME, and the agent
//! completes the chain, because stub resolvers do not (RFC 1034 §4.3.2 and §5.3.3). It also does so
//! where the server of a forwarded zone stops at the border between two of its zones.

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use lictor_base::model::limits::DNS_CNAME_CHAIN_MAX;

use crate::responder::answer::{Answer, AnswerContext};
use crate::responder::reason::ExtendedErrorKind;
use crate::responder::target::MatchedZone;
use crate::responder::upstream::{UpstreamAnswer, UpstreamError, UpstreamResult};

impl AnswerContext<'_> {
    pub(in crate::responder) fn answer_from_recursor_response(
        &self,
        result: &UpstreamResult,
    ) -> Answer {
        let upstream = match result {
            UpstreamResult::Answered(upstream) => upstream,
            UpstreamResult::Failed(failure) => return self.forwarding_failure(*failure),
        };
        match self.answer_up_to_foreign_target(upstream) {
            Some(answer) => answer,
            None if upstream.is_error() => self.forwarding_failure(UpstreamError::Useless),
            None => self.copy_upstream_answer(upstream),
        }
    }

    fn forwarding_failure(&self, failure: UpstreamError) -> Answer {
        let ede = Some(ExtendedErrorKind::forwarding_failed(failure, self.target.zone));
        Answer { ede, ..Answer::empty(ResponseCode::ServFail) }
    }

    /// Returns the CNAMEs up to the first foreign target, or `None` if there is no such target.
    fn answer_up_to_foreign_target(&self, upstream: &UpstreamAnswer) -> Option<Answer> {
        let has_cname = upstream.answers.iter().any(|it| it.record_type() == RecordType::CNAME);
        if !has_cname || !self.question.should_follow_cnames() {
            return None;
        }
        let mut aliases = vec![self.question.name.to_name()];
        let target = loop {
            let target = find_cname_target(&upstream.answers, aliases.last()?)?;
            if self.is_foreign(target) || self.is_left_unresolved(target, upstream) {
                break target;
            }
            if aliases.len() >= DNS_CNAME_CHAIN_MAX {
                return None;
            }
            aliases.push(target.clone());
        };
        let leads_to_target = |record: &&Record| match record.record_type() {
            RecordType::CNAME => aliases.contains(&record.name),
            // A DNAME is above the alias that it has synthesized (RFC 6672 §3.1).
            RecordType::DNAME | RecordType::RRSIG => {
                aliases.iter().any(|it| record.name.zone_of(it))
            }
            _ => false,
        };
        let records = upstream.answers.iter().filter(leads_to_target);
        Some(Answer {
            answers: records.map(|record| self.answer_record(record)).collect(),
            cname_target: Some(target.clone()),
            ede: upstream.stale_for.map(ExtendedErrorKind::Stale),
            ..Answer::empty(ResponseCode::NoError)
        })
    }

    /// Returns whether a zone's server has neither answered nor denied a target within that zone.
    fn is_left_unresolved(&self, target: &Name, upstream: &UpstreamAnswer) -> bool {
        upstream.rcode == ResponseCode::NoError
            && upstream.answers.iter().all(|it| it.name != *target)
            && upstream.authorities.iter().all(|it| it.record_type() != RecordType::SOA)
            && matches!(MatchedZone::for_name(target, self.context), MatchedZone::Forwarded(_))
    }

    /// Returns whether a query for `target` would not go to the servers that have just responded.
    fn is_foreign(&self, target: &Name) -> bool {
        let own_zone = match self.target.zone {
            MatchedZone::Forwarded(apex) => Some(apex),
            _ => None,
        };
        match MatchedZone::for_name(target, self.context) {
            MatchedZone::Static(_) | MatchedZone::Unloaded(_) | MatchedZone::Domain(_) => true,
            MatchedZone::Forwarded(apex) => own_zone != Some(apex),
            // Without recursors, the response is all that the agent can learn about the target.
            MatchedZone::Outside | MatchedZone::Reverse4 | MatchedZone::Reverse6 => {
                own_zone.is_some() && self.context.config.is_recursive
            }
        }
    }
}

fn find_cname_target<'r>(records: &'r [Record], alias: &Name) -> Option<&'r Name> {
    records.iter().find_map(|record| match &record.data {
        RData::CNAME(target) if record.name == *alias => Some(&target.0),
        _ => None,
    })
}
