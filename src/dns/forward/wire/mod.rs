//! Encodes queries for recursors, and validates and classifies their replies.
//!
//! An off-path attacker cannot see the query, and must guess its source port (each query uses a new
//! one), its ID, and the case of each letter in the name (RFC 5452 §4 and §9). A reply that does
//! not match is not accepted, and the caller keeps waiting.

use hickory_proto::ProtoError;
use hickory_proto::op::{Header, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};
use lictor_base::model::limits::EDNS_UDP_SIZE;

use crate::forward::form::QueryForm;
use crate::responder::upstream::{UpstreamAnswer, UpstreamQuery, has_same_labels};
use crate::zone::decode_message_leniently;

/// The random values that protect a query against spoofed replies.
#[derive(Clone, Copy, Debug)]
pub(in crate::forward) struct QueryEntropy {
    pub(in crate::forward) id: u16,
    /// One bit per octet of the name, least significant first. A set bit flips the case of that
    /// letter.
    pub(in crate::forward) case_bits: [u64; 4],
}

impl QueryEntropy {
    /// Uses a cryptographic generator, so that attackers cannot guess the values.
    pub(in crate::forward) fn random() -> Self {
        Self { id: rand::random(), case_bits: rand::random() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::forward) enum QueryTransport {
    Udp,
    /// TCP, which an off-path attacker cannot inject replies into.
    Tcp,
}

/// An encoded query, with the fields needed to validate its reply.
#[derive(Clone, Debug)]
pub(in crate::forward) struct EncodedQuery {
    pub(in crate::forward) bytes: Vec<u8>,
    id: u16,
    /// The query name in the case that was sent.
    pub(in crate::forward) name: Name,
    qtype: RecordType,
    form: QueryForm,
    /// The DO bit, which requests DNSSEC records.
    dnssec_ok: bool,
}

impl EncodedQuery {
    /// Clears the RD flag.
    pub(in crate::forward) fn without_recursion(mut self) -> Self {
        if let Some(flags) = self.bytes.get_mut(2) {
            *flags &= !1;
        }
        self
    }
}

/// The classification of a message received in reply to a query.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::forward) enum ReplyVerdict {
    /// The message is not a reply to this query.
    Wrong(ReplyMismatch),
    /// The reply matches except for the case of the name.
    OtherCase,
    /// The reply has the TC bit set, or has been cut off without it.
    Truncated,
    Answer(UpstreamAnswer),
    /// The reply only names other servers (RFC 2308 §2.2).
    Referral(UpstreamAnswer),
    /// The reply is empty, and claims neither authority nor recursion. The C library would ask its
    /// next server, but some routers set no flags at all.
    Lame(UpstreamAnswer),
    /// The reply has an rcode other than NOERROR or NXDOMAIN. Its records are kept if they include
    /// a CNAME, because the server may have failed on a target that this agent can resolve.
    Error(ResponseCode, Option<UpstreamAnswer>),
    /// The reply matches the query, but its answer section cannot be decoded.
    Nonsense,
}

impl ReplyVerdict {
    /// Returns the records of a reply with NOERROR or NXDOMAIN.
    fn into_answer(self) -> Option<UpstreamAnswer> {
        match self {
            Self::Answer(answer) | Self::Referral(answer) | Self::Lame(answer) => Some(answer),
            Self::Wrong(_)
            | Self::OtherCase
            | Self::Truncated
            | Self::Error(..)
            | Self::Nonsense => None,
        }
    }
}

/// The reason why a message is not a reply to a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::forward) enum ReplyMismatch {
    /// The message is shorter than a DNS header.
    Short,
    /// The message is not a response, or its opcode is not QUERY.
    Kind,
    /// The message ID differs.
    Id,
    /// The question differs, or there is not exactly one.
    Question,
}

/// Encodes a query for a recursor. Sets RD, copies the client's CD and DO bits, and omits its EDNS
/// options.
///
/// # Errors
/// Returns an error if the name does not fit in a message, which cannot happen for a name from a
/// client.
pub(in crate::forward) fn encode_query(
    query: &UpstreamQuery,
    form: QueryForm,
    entropy: QueryEntropy,
) -> Result<EncodedQuery, ProtoError> {
    // hickory's encoder would cost several allocations for this fixed layout (RFC 1035 §4.1).
    let has_edns = form != QueryForm::Plain;
    let flags = RD_FLAG | if query.checking_disabled { CD_FLAG } else { 0 };
    let mut bytes = Vec::with_capacity(QUERY_BYTES_TYPICAL);
    bytes
        .extend([entropy.id, flags, 1, 0, 0, has_edns.into()].map(u16::to_be_bytes).as_flattened());
    let mut flips =
        entropy.case_bits.into_iter().flat_map(|word| (0..64).map(move |at| word >> at & 1 == 1));
    for label in &query.name {
        bytes.push(u8::try_from(label.len()).unwrap_or(u8::MAX));
        bytes.extend(label.iter().zip(&mut flips).map(|(octet, is_flipped)| match form {
            QueryForm::Full if is_flipped && octet.is_ascii_alphabetic() => octet ^ 0x20,
            QueryForm::Full => *octet,
            QueryForm::Lowercase | QueryForm::Plain => octet.to_ascii_lowercase(),
        }));
    }
    bytes.push(0);
    let name = Name::from_bytes(bytes.get(HEADER_BYTES..).unwrap_or_default())?;
    bytes.extend([query.qtype.into(), DNSClass::IN.into()].map(u16::to_be_bytes).as_flattened());
    if has_edns {
        let flags = if query.dnssec_ok { DO_FLAG } else { 0 };
        bytes.push(0);
        bytes.extend(
            [RecordType::OPT.into(), EDNS_UDP_SIZE, 0, flags, 0]
                .map(u16::to_be_bytes)
                .as_flattened(),
        );
    }
    let UpstreamQuery { qtype, dnssec_ok, .. } = *query;
    Ok(EncodedQuery { bytes, id: entropy.id, name, qtype, form, dnssec_ok })
}

/// Classifies a message received from the queried address.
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
        count if count == 0 || decoder.is_empty() => {
            return classify_reply_without_question(sent_query, &header);
        }
        1 => Query::read(&mut decoder),
        _ => return ReplyVerdict::Wrong(ReplyMismatch::Question),
    };
    let is_same = |question: &Query| {
        question.query_class() == DNSClass::IN
            && question.query_type() == sent_query.qtype
            && has_same_labels(question.name(), sent_query.name.iter())
    };
    let Some(question) = question.ok().filter(is_same) else {
        return ReplyVerdict::Wrong(ReplyMismatch::Question);
    };
    let question_end = decoder.index();
    // Another case may indicate spoofing, which an off-path attacker cannot do over TCP.
    if (transport, sent_query.form) == (QueryTransport::Udp, QueryForm::Full)
        && question.name().iter().ne(&sent_query.name)
    {
        return ReplyVerdict::OtherCase;
    }
    if header.metadata.truncation {
        // Ignore the contents of a truncated reply (RFC 2181 §9).
        return ReplyVerdict::Truncated;
    }
    match decode_message_leniently(&lowercase_question(bytes, question_end)) {
        Some(message) => classify_records(message, sent_query),
        None if transport == QueryTransport::Udp && bytes.len() == PLAIN_UDP_BYTES_MAX => {
            ReplyVerdict::Truncated
        }
        None => ReplyVerdict::Nonsense,
    }
}

/// Classifies a reply of a server that could not parse the question, or does not bother to repeat
/// it. Such a reply never supplies records.
fn classify_reply_without_question(sent_query: &EncodedQuery, header: &Header) -> ReplyVerdict {
    match header.metadata.response_code {
        _ if header.metadata.truncation => ReplyVerdict::Truncated,
        ResponseCode::NoError => ReplyVerdict::Wrong(ReplyMismatch::Question),
        // In the full form, a denial must prove that the server has seen the letter case.
        ResponseCode::NXDomain if sent_query.form == QueryForm::Full => ReplyVerdict::OtherCase,
        ResponseCode::NXDomain => {
            ReplyVerdict::Answer(UpstreamAnswer::empty(ResponseCode::NXDomain))
        }
        rcode => ReplyVerdict::Error(rcode, None),
    }
}

fn classify_records(message: Message, sent_query: &EncodedQuery) -> ReplyVerdict {
    let metadata = message.metadata;
    let answer = sanitize_answer(message, sent_query);
    let has_type = |records: &[Record], wanted| records.iter().any(|it| it.record_type() == wanted);
    let may_be_final = metadata.authoritative
        || !answer.answers.is_empty()
        || has_type(&answer.authorities, RecordType::SOA);
    match answer.rcode {
        ResponseCode::NXDomain => ReplyVerdict::Answer(answer),
        ResponseCode::NoError if may_be_final => ReplyVerdict::Answer(answer),
        ResponseCode::NoError if has_type(&answer.authorities, RecordType::NS) => {
            ReplyVerdict::Referral(answer)
        }
        ResponseCode::NoError if metadata.recursion_available => ReplyVerdict::Answer(answer),
        ResponseCode::NoError => ReplyVerdict::Lame(answer),
        rcode if has_type(&answer.answers, RecordType::CNAME) => {
            ReplyVerdict::Error(rcode, Some(answer))
        }
        rcode => ReplyVerdict::Error(rcode, None),
    }
}

/// A DNS query that an agent forwards to a lictor server. It needs no random ID or letter case
/// against spoofing, because it is sent over a cluster connection and not as a UDP datagram.
#[derive(Clone, Debug)]
pub struct ServerQuery(EncodedQuery);

impl ServerQuery {
    /// Encodes the query with RD cleared, so that the server does not forward it.
    ///
    /// # Errors
    /// Returns an error if the name does not fit in a message, which cannot happen for a name from
    /// a client.
    pub fn new(query: &UpstreamQuery) -> Result<Self, ProtoError> {
        let entropy = QueryEntropy { id: 0, case_bits: [0; 4] };
        Ok(Self(encode_query(query, QueryForm::Lowercase, entropy)?.without_recursion()))
    }

    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0.bytes
    }

    /// Parses the server's reply. Returns `None` if it is an error or does not match the query.
    #[must_use]
    pub fn parse_reply(&self, reply: &[u8]) -> Option<UpstreamAnswer> {
        classify_reply(&self.0, QueryTransport::Tcp, reply).into_answer()
    }
}

/// The result of classifying a fuzzer-generated reply for both transports.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct FuzzedReply {
    pub query: Vec<u8>,
    /// The accepted answer, if any, when the reply arrives over UDP.
    pub over_udp: Option<UpstreamAnswer>,
    /// The accepted answer, if any, when the reply arrives over TCP.
    pub over_tcp: Option<UpstreamAnswer>,
}

/// Classifies `reply` against a query with the given ID and case bits. Used by `tests/fuzz`.
///
/// # Errors
/// Returns an error if the query cannot be encoded.
#[doc(hidden)]
pub fn classify_fuzzed_reply(
    query: &UpstreamQuery,
    id: u16,
    case_bits: [u64; 4],
    reply: &[u8],
) -> Result<FuzzedReply, ProtoError> {
    let sent_query = encode_query(query, QueryForm::Full, QueryEntropy { id, case_bits })?;
    let answer = |transport| classify_reply(&sent_query, transport, reply).into_answer();
    let over_udp = answer(QueryTransport::Udp);
    let over_tcp = answer(QueryTransport::Tcp);
    Ok(FuzzedReply { query: sent_query.bytes, over_udp, over_tcp })
}

/// Returns a copy of the message with its question name in lowercase.
///
/// Compressed names point into the question (RFC 1035 §4.1.4) and would otherwise inherit its
/// randomized case. Label length bytes are unaffected, since they are smaller than any letter.
fn lowercase_question(bytes: &[u8], question_end: usize) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    if let Some(question) = bytes.get_mut(HEADER_BYTES..question_end) {
        // Leave the type and class after the name unchanged.
        let name_bytes = question.len().saturating_sub(TYPE_AND_CLASS_BYTES);
        question.iter_mut().take(name_bytes).for_each(u8::make_ascii_lowercase);
    }
    bytes
}

/// Extracts the records that may be passed on to clients, preserving their order.
fn sanitize_answer(message: Message, sent_query: &EncodedQuery) -> UpstreamAnswer {
    // Without the DO bit, strip DNSSEC records other than the queried type (RFC 4035 §3.2.1). An
    // ANY query requests them too (RFC 3225 §3).
    let message =
        message.maybe_strip_dnssec_records(sent_query.dnssec_ok || sent_query.qtype.is_any());
    let data_records = |records: Vec<Record>| -> Vec<Record> {
        let is_data = |record: &Record| record.dns_class == DNSClass::IN && !is_meta_record(record);
        let mut records: Vec<_> = records.into_iter().filter(is_data).collect();
        // The cache may hold them for a day.
        records.shrink_to_fit();
        records
    };
    UpstreamAnswer {
        rcode: message.metadata.response_code,
        answers: data_records(message.answers),
        authorities: data_records(message.authorities),
        additionals: data_records(message.additionals),
        stale_for: None,
        server: None,
    }
}

/// Returns whether a record describes the message rather than zone data (RFC 6895 §3.1).
fn is_meta_record(record: &Record) -> bool {
    match &record.data {
        // A SIG(0) record has 0 as its covered type (RFC 2931 §3).
        RData::Unknown { code: RecordType::SIG, rdata } => rdata.anything.starts_with(&[0, 0]),
        data => matches!(u16::from(data.record_type()), 0 | 41 | 128..=255),
    }
}

const RD_FLAG: u16 = 0x0100;
const CD_FLAG: u16 = 0x0010;
const DO_FLAG: u16 = 0x8000;
const QUERY_BYTES_TYPICAL: usize = 96;

/// The size at which some routers cut off a reply (RFC 1035 §4.2.1).
const PLAIN_UDP_BYTES_MAX: usize = 512;

/// Size of a DNS message header (RFC 1035 §4.1.1).
const HEADER_BYTES: usize = 12;

/// Size of the QTYPE and QCLASS fields after a question's name (RFC 1035 §4.1.2).
const TYPE_AND_CLASS_BYTES: usize = 4;

#[cfg(test)]
mod tests;
