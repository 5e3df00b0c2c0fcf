//! Ask → the query that a recursor gets; the bytes that come back → Verdict.
//!
//! A forger off the path does not see our query. It has to guess the port (the shell takes a fresh socket for
//! each query), the id, and one bit for each letter of the name: both sides of this file keep those guesses
//! from paying (RFC 5452 §4 and §9). What does not fit is no answer at all: the wait goes on.

use hickory_proto::ProtoError;
use hickory_proto::op::{Edns, Header, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder, BinEncodable};
use lictor_base::model::limits::EDNS_UDP_SIZE;

use crate::responder::upstream::{UpstreamAnswer, UpstreamQuery};
use crate::zone::decode_message;

/// What nobody else knows about a query.
#[derive(Clone, Copy, Debug)]
pub(in crate::forward) struct QueryEntropy {
    pub(in crate::forward) id: u16,
    /// A bit for each octet of the name, the lowest first: whether its letter changes its case.
    pub(in crate::forward) case_bits: [u64; 4],
}

/// How a query is put.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::forward) struct QueryFormat {
    /// What it travels by.
    pub(in crate::forward) transport: QueryTransport,
    /// How its name is spelt.
    pub(in crate::forward) case: QnameCase,
    /// Whether it has an OPT record.
    pub(in crate::forward) edns: EdnsMode,
}

/// What a query travels by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::forward) enum QueryTransport {
    Udp,
    /// A connection, into which nobody off the path can write.
    Tcp,
}

/// How the name of a query is spelt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::forward) enum QnameCase {
    /// Each letter in a random case, which the reply has to repeat.
    Randomized,
    /// In lower case, for a recursor that does not repeat them.
    Lowercase,
}

/// Whether a query has an OPT record (RFC 6891).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::forward) enum EdnsMode {
    Edns,
    /// For a recursor that stumbles over it (RFC 6891 §6.2.2).
    None,
}

/// A query as it was written.
#[derive(Clone, Debug)]
pub(in crate::forward) struct EncodedQuery {
    pub(in crate::forward) bytes: Vec<u8>,
    id: u16,
    /// Its name, in the case that was sent.
    name: Name,
    qtype: RecordType,
    /// Whether DNSSEC records are wanted.
    dnssec_ok: bool,
}

/// What a datagram or message is to a query.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::forward) enum ReplyVerdict {
    /// No answer to it.
    Wrong(ReplyMismatch),
    /// An answer to it, but for the case of the letters.
    OtherCase,
    /// An answer of which only a part fitted.
    Truncated,
    Answer(UpstreamAnswer, CaseEcho),
    /// An answer that says nothing: any code but NOERROR and NXDOMAIN.
    Error(ResponseCode, EdnsMode),
    /// An answer that cannot be read.
    Nonsense,
}

impl ReplyVerdict {
    /// What an answer tells.
    fn into_answer(self) -> Option<UpstreamAnswer> {
        match self {
            Self::Answer(answer, _) => Some(answer),
            Self::Wrong(_)
            | Self::OtherCase
            | Self::Truncated
            | Self::Error(..)
            | Self::Nonsense => None,
        }
    }
}

/// Why a message is no answer to a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::forward) enum ReplyMismatch {
    /// It is shorter than a head.
    Short,
    /// It is no reply, or one to something else than a question.
    Kind,
    /// Its id is another one.
    Id,
    /// Its question is another one, or not one.
    Question,
}

/// How an answer repeats the letters of the question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::forward) enum CaseEcho {
    /// As they were sent.
    Exact,
    /// In another case. Only TCP's answers are believed then.
    Folded,
}

/// Writes the query for a question: RD, CD and DO as asked, and no option of a client's.
///
/// # Errors
/// Where the name does not fit into a message, which no name of a client's does.
pub(in crate::forward) fn encode_query(
    query: &UpstreamQuery,
    format: QueryFormat,
    entropy: QueryEntropy,
) -> Result<EncodedQuery, ProtoError> {
    let name = match format.case {
        QnameCase::Randomized => randomize_case(&query.name, entropy.case_bits)?,
        QnameCase::Lowercase => query.name.to_lowercase(),
    };
    let mut message = Message::new(entropy.id, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.metadata.checking_disabled = query.checking_disabled;
    message.add_query(Query::query(name.clone(), query.qtype));
    if format.edns == EdnsMode::Edns {
        let mut edns = Edns::new();
        edns.set_max_payload(EDNS_UDP_SIZE).set_dnssec_ok(query.dnssec_ok);
        message.set_edns(edns);
    }
    let bytes = message.to_bytes()?;
    Ok(EncodedQuery { bytes, id: entropy.id, name, qtype: query.qtype, dnssec_ok: query.dnssec_ok })
}

/// Says what bytes are that came back from the address that was asked.
pub(in crate::forward) fn classify_reply(
    sent_query: &EncodedQuery,
    transport: QueryTransport,
    bytes: &[u8],
) -> ReplyVerdict {
    let mut decoder = BinDecoder::new(bytes);
    let Ok(header) = Header::read(&mut decoder) else {
        return ReplyVerdict::Wrong(ReplyMismatch::Short);
    };
    if header.metadata.id != sent_query.id {
        return ReplyVerdict::Wrong(ReplyMismatch::Id);
    }
    if header.metadata.message_type != MessageType::Response
        || header.metadata.op_code != OpCode::Query
    {
        return ReplyVerdict::Wrong(ReplyMismatch::Kind);
    }
    let question = match header.counts.queries {
        1 => Query::read(&mut decoder),
        _ => return ReplyVerdict::Wrong(ReplyMismatch::Question),
    };
    let is_same = |question: &Query| {
        question.query_class() == DNSClass::IN
            && question.query_type() == sent_query.qtype
            && *question.name() == sent_query.name
    };
    let Some(question) = question.ok().filter(is_same) else {
        return ReplyVerdict::Wrong(ReplyMismatch::Question);
    };
    let question_end = decoder.index();
    let echo =
        if question.name().eq_case(&sent_query.name) { CaseEcho::Exact } else { CaseEcho::Folded };
    if (transport, echo) == (QueryTransport::Udp, CaseEcho::Folded) {
        return ReplyVerdict::OtherCase;
    }
    if header.metadata.truncation {
        // What is there of it is not worth reading: RFC 2181 §9.
        return ReplyVerdict::Truncated;
    }
    let Some(message) = decode_message(&lowercase_question(bytes, question_end)) else {
        return ReplyVerdict::Nonsense;
    };
    match message.metadata.response_code {
        ResponseCode::NoError | ResponseCode::NXDomain => {
            ReplyVerdict::Answer(sanitize_answer(message, sent_query), echo)
        }
        code => {
            let extension = if message.edns.is_some() { EdnsMode::Edns } else { EdnsMode::None };
            ReplyVerdict::Error(code, extension)
        }
    }
}

/// A question as a server of ours gets it. Nobody can forge its answer, since the connection is ours too.
#[derive(Clone, Debug)]
pub struct ServerQuery(EncodedQuery);

impl ServerQuery {
    /// Writes the query, without RD: the server asks nobody else.
    ///
    /// # Errors
    /// Where the name does not fit into a message, which no name of a client's does.
    pub fn new(query: &UpstreamQuery) -> Result<Self, ProtoError> {
        let format = QueryFormat {
            transport: QueryTransport::Tcp,
            case: QnameCase::Lowercase,
            edns: EdnsMode::Edns,
        };
        let mut sent_query =
            encode_query(query, format, QueryEntropy { id: 0, case_bits: [0; 4] })?;
        if let Some(flags) = sent_query.bytes.get_mut(2) {
            *flags &= !1;
        }
        Ok(Self(sent_query))
    }

    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0.bytes
    }

    /// What a reply tells, if it is one and no error.
    #[must_use]
    pub fn parse_reply(&self, reply: &[u8]) -> Option<UpstreamAnswer> {
        classify_reply(&self.0, QueryTransport::Tcp, reply).into_answer()
    }
}

/// A made-up reply against one query, by either transport.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct FuzzedReply {
    pub query: Vec<u8>,
    /// What the reply tells if it comes as a datagram.
    pub over_udp: Option<UpstreamAnswer>,
    /// What it tells if it comes over a connection.
    pub over_tcp: Option<UpstreamAnswer>,
}

/// What a reply tells whose asker drew such an id and letters; for `tests/fuzz`, which makes replies up.
///
/// # Errors
/// As [`encode_query`].
#[doc(hidden)]
pub fn classify_fuzzed_reply(
    query: &UpstreamQuery,
    id: u16,
    case_bits: [u64; 4],
    reply: &[u8],
) -> Result<FuzzedReply, ProtoError> {
    let format = QueryFormat {
        transport: QueryTransport::Udp,
        case: QnameCase::Randomized,
        edns: EdnsMode::Edns,
    };
    let sent_query = encode_query(query, format, QueryEntropy { id, case_bits })?;
    let answer = |transport| classify_reply(&sent_query, transport, reply).into_answer();
    let (over_udp, over_tcp) = (answer(QueryTransport::Udp), answer(QueryTransport::Tcp));
    Ok(FuzzedReply { query: sent_query.bytes, over_udp, over_tcp })
}

/// A message whose question is in lower case: the names behind it point into it (RFC 1035 §4.1.4), and would
/// carry our scrambled letters on. Lengths of labels are below any letter.
fn lowercase_question(bytes: &[u8], question_end: usize) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    if let Some(question) = bytes.get_mut(HEADER_BYTES..question_end) {
        // The type and class behind the name stay as they are.
        let name_bytes = question.len().saturating_sub(TYPE_AND_CLASS_BYTES);
        question.iter_mut().take(name_bytes).for_each(u8::make_ascii_lowercase);
    }
    bytes
}

/// What of an answer is told on, in the order in which it came.
fn sanitize_answer(message: Message, sent_query: &EncodedQuery) -> UpstreamAnswer {
    // RFC 4035 §3.2.1: who did not ask for DNSSEC records gets none, but for the type that was asked for.
    // RFC 3225 §3: ANY asks for them too.
    let message =
        message.maybe_strip_dnssec_records(sent_query.dnssec_ok || sent_query.qtype.is_any());
    let data_records = |records: Vec<Record>| -> Vec<Record> {
        let is_data = |record: &Record| record.dns_class == DNSClass::IN && !is_meta(record);
        records.into_iter().filter(is_data).collect()
    };
    UpstreamAnswer {
        rcode: message.metadata.response_code,
        answers: data_records(message.answers),
        authorities: data_records(message.authorities),
        additionals: data_records(message.additionals),
        stale_for: None,
    }
}

/// Whether a record belongs to the message and not to a zone (RFC 6895 §3.1).
fn is_meta(record: &Record) -> bool {
    match &record.data {
        // RFC 2931 §3: SIG(0) covers type 0.
        RData::Unknown { code: RecordType::SIG, rdata } => rdata.anything.starts_with(&[0, 0]),
        data => matches!(u16::from(data.record_type()), 0 | 41 | 128..=255),
    }
}

/// The form in which a recursor is asked again after such a verdict; nothing where it has had its turn. Each
/// step goes one way, so there are at most three.
pub(in crate::forward) fn retry_format(
    format: QueryFormat,
    verdict: &ReplyVerdict,
) -> Option<QueryFormat> {
    match (format.transport, format.edns, verdict) {
        // Many wrong replies, or one with other letters: somebody guesses, or the recursor does not repeat
        // letters. Over TCP nobody off the path guesses, and the letters need not be compared.
        (
            QueryTransport::Udp,
            _,
            ReplyVerdict::Truncated | ReplyVerdict::OtherCase | ReplyVerdict::Wrong(_),
        ) => Some(QueryFormat { transport: QueryTransport::Tcp, ..format }),
        (
            _,
            EdnsMode::Edns,
            ReplyVerdict::Error(ResponseCode::FormErr | ResponseCode::NotImp, EdnsMode::None),
        ) => Some(QueryFormat { edns: EdnsMode::None, ..format }),
        _ => None,
    }
}

/// Changes the case of the letters whose bit is set (draft-vixie-dnsext-dns0x20).
fn randomize_case(name: &Name, bits: [u64; 4]) -> Result<Name, ProtoError> {
    let mut index = 0_usize;
    let mut flip = |octet: u8| {
        let word = bits.get(index / 64).copied().unwrap_or_default();
        let is_set = word >> (index % 64) & 1 == 1;
        index += 1;
        if is_set && octet.is_ascii_alphabetic() { octet ^ 0x20 } else { octet }
    };
    let labels: Vec<Vec<u8>> =
        name.iter().map(|label| label.iter().map(|octet| flip(*octet)).collect()).collect();
    let mut randomized = Name::from_labels(labels.iter().map(Vec::as_slice))?;
    randomized.set_fqdn(true);
    Ok(randomized)
}

/// The head of a message, in bytes (RFC 1035 §4.1.1).
const HEADER_BYTES: usize = 12;

/// What stands behind a question's name, in bytes (RFC 1035 §4.1.2).
const TYPE_AND_CLASS_BYTES: usize = 4;

#[cfg(test)]
mod tests;
