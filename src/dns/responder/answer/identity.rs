//! Answers CHAOS queries for the server's identity, such as `version.bind` and `id.server` (RFC
//! 4892 §2).

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::{RData, RecordType};
use lictor_base::model::config::dns::DnsConfig;
use lictor_base::model::number::Ttl;

use crate::responder::answer::Answer;
use crate::responder::reason::ExtendedErrorKind;
use crate::responder::record::{AnswerRecord, OwnerName};
use crate::responder::wire::question::QuestionSection;

/// Answers a query of class CHAOS.
pub(in crate::responder) fn chaos_answer(
    question: &QuestionSection<'_>,
    config: &DnsConfig,
) -> Answer {
    let text = config
        .settings
        .enable_identity
        .then(|| chaos_txt_value(question.name.folded(), config))
        .flatten();
    let Some(text) = text else {
        return Answer {
            ede: Some(ExtendedErrorKind::NotAuthoritative),
            ..Answer::empty(ResponseCode::Refused)
        };
    };
    let is_wanted = matches!(question.qtype, RecordType::TXT | RecordType::ANY);
    // The version or node name always fits into one TXT string of up to 255 bytes.
    let data =
        TXT::try_new([text.as_bytes()].into_iter()).ok().filter(|_| is_wanted).map(RData::TXT);
    // RFC 4892 §3: the TTL is 0, because the next query may reach a different server.
    let records = data.map(|data| AnswerRecord::new(OwnerName::Question, Ttl(0), data));
    Answer::authoritative(records.into_iter().collect())
}

fn chaos_txt_value<'c>(folded: &[u8], config: &'c DnsConfig) -> Option<&'c str> {
    match folded {
        b"\x07version\x04bind\0" | b"\x07version\x06server\0" => Some(VERSION),
        b"\x08hostname\x04bind\0" | b"\x02id\x06server\0" => Some(config.node.as_str()),
        _ => None,
    }
}

const VERSION: &str = concat!("lictor ", env!("CARGO_PKG_VERSION"));
