//! bytes → Question: what was asked, or why it cannot be answered.
//!
//! Query bytes are walked by hand: a query's only name is its first, so that no compression pointer has a
//! place to point at, and nothing here allocates but the name.

use std::net::IpAddr;

use hickory_proto::op::{OpCode, ResponseCode};
use hickory_proto::rr::RecordType;

use crate::responder::cookie;
use crate::responder::cursor::MessageCursor;
use crate::responder::qname::{LABEL_BYTES_MAX, QName};
use crate::responder::subnet::{client_subnet_address, is_valid_client_subnet};
use crate::responder::{DnsTransport, IncomingQuery};

/// What the header of every answer repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QueryHeader {
    /// The client's number for the query.
    pub(super) id: u16,
    /// What kind of message it is.
    pub(super) opcode: OpCode,
    /// Whether the client wants us to ask others (RD).
    pub(super) recursion_desired: bool,
    /// Whether it wants what does not validate all the same (CD).
    pub(super) checking_disabled: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct QuestionSection<'q> {
    pub(super) name: QName<'q>,
    /// The type of record.
    pub(super) qtype: RecordType,
    /// The class; IN, or ANY which is taken for it.
    pub(super) class: u16,
}

impl QuestionSection<'_> {
    pub(super) fn is_transfer(&self) -> bool {
        matches!(self.qtype, RecordType::AXFR | RecordType::IXFR)
    }

    /// Whether the client asks for something else than an alias itself.
    pub(super) fn should_follow_cnames(&self) -> bool {
        !matches!(self.qtype, RecordType::CNAME | RecordType::ANY)
    }
}

/// What the client's OPT record says (RFC 6891 §6.1.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClientEdns<'q> {
    /// Bytes that the client can receive in one datagram.
    pub(super) udp_size: u16,
    /// Whether it wants DNSSEC records (DO).
    pub(super) dnssec_ok: bool,
    /// The options that we know.
    pub(super) options: ClientEdnsOptions<'q>,
}

/// Options of a query that the answer depends on; others are passed over (RFC 6891 §6.1.2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ClientEdnsOptions<'q> {
    /// A cookie: 8 bytes of the client's, and perhaps some of ours (RFC 7873 §4).
    pub(super) cookie: Option<&'q [u8]>,
    /// Whether the client wants to know who answers (NSID, RFC 5001 §2.1).
    pub(super) wants_server_id: bool,
    /// Whether it wants to know how long a connection may be idle (RFC 7828 §3.1).
    pub(super) wants_keepalive: bool,
    /// Whether it has padded its query (RFC 7830 §3).
    pub(super) is_padded: bool,
    /// Whom the client asks for (ECS, RFC 7871 §6).
    pub(super) subnet: Option<&'q [u8]>,
}

/// A query that can be answered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Question<'q> {
    /// What the header repeats.
    pub(super) header: QueryHeader,
    pub(super) section: QuestionSection<'q>,
    /// What the client's OPT record says, if it sent one.
    pub(super) edns: Option<ClientEdns<'q>>,
    /// Whom the answer is for: the client that a resolver names (RFC 7871), else who asked.
    pub(super) client: IpAddr,
    /// Where in the message its TSIG record begins.
    pub(super) signature_at: Option<usize>,
}

/// A query that gets nothing but a code.
#[derive(Clone, Copy, Debug)]
pub(super) struct BadQuery<'q> {
    /// What the header repeats.
    pub(super) header: QueryHeader,
    /// The question, where it could be read.
    pub(super) question: Option<QuestionSection<'q>>,
    /// The OPT record, where there was one.
    pub(super) edns: Option<ClientEdns<'q>>,
    pub(super) rcode: ResponseCode,
}

/// Why there is no Question.
#[derive(Clone, Debug)]
pub(super) enum QueryParseError<'q> {
    /// Nothing may be sent back.
    Ignored,
    /// Only a code is sent back.
    Bad(Box<BadQuery<'q>>),
}

impl Question<'_> {
    pub(super) fn is_for_primary(&self) -> bool {
        self.signature_at.is_some()
            || self.header.opcode == OpCode::Update
            || self.section.is_transfer()
    }
}

/// Only a primary reads updates and requests for transfers. The zone of an update stands where the question does.
pub(super) fn parse_query<'q>(
    incoming: &IncomingQuery<'q>,
    is_primary: bool,
) -> Result<Question<'q>, QueryParseError<'q>> {
    let mut cursor = MessageCursor { bytes: incoming.bytes, offset: 0 };
    let (header, counts) = read_header(&mut cursor).ok_or(QueryParseError::Ignored)?;
    // Nobody listens on port 0; a datagram that claims it was forged.
    if incoming.transport == DnsTransport::Udp && incoming.source.port() == 0 {
        return Err(QueryParseError::Ignored);
    }
    let bad = |section: Option<QuestionSection<'q>>,
               edns: Option<ClientEdns<'q>>,
               rcode: ResponseCode| {
        QueryParseError::Bad(Box::new(BadQuery { header, question: section, edns, rcode }))
    };
    if header.opcode != OpCode::Query && !(is_primary && header.opcode == OpCode::Update) {
        // RFC 8906 §8.1.4: NOTIMP, and nothing but the header, since the rest may have another shape.
        return Err(bad(None, None, ResponseCode::NotImp));
    }
    if counts.questions == 0
        && header.opcode == OpCode::Query
        && let (Some(opt), BodyStatus::Complete { .. }) = read_records(&mut cursor, counts)
        && opt.version == 0
        && opt.edns.options.cookie.is_some()
    {
        // RFC 7873 §5.4: a query without a question asks for a cookie.
        return Err(bad(None, Some(opt.edns), ResponseCode::NoError));
    }
    // RFC 9619 §4: exactly one question.
    if counts.questions != 1 {
        return Err(bad(None, None, ResponseCode::FormErr));
    }
    let Some(section) = read_question_section(&mut cursor) else {
        return Err(bad(None, None, ResponseCode::FormErr));
    };
    let (opt, body) = read_records(&mut cursor, counts);
    let edns = opt.as_ref().map(|opt| opt.edns);
    // RFC 9250 §4.3.3: both are errors of the protocol, which end the connection.
    if incoming.transport == DnsTransport::Quic
        && (header.id != 0 || edns.is_some_and(|edns| edns.options.wants_keepalive))
    {
        return Err(QueryParseError::Ignored);
    }
    let BodyStatus::Complete { signature_at } = body else {
        return Err(bad(Some(section), edns, ResponseCode::FormErr));
    };
    // RFC 6891 §6.1.3.
    if opt.is_some_and(|opt| opt.version != 0) {
        return Err(bad(Some(section), edns, ResponseCode::BADVERS));
    }
    if !matches!(section.class, CLASS_IN | CLASS_CHAOS | CLASS_ANY) {
        return Err(bad(Some(section), edns, ResponseCode::Refused));
    }
    if !is_primary && section.is_transfer() {
        return Err(bad(Some(section), edns, ResponseCode::NotImp));
    }
    if section.qtype == RecordType::OPT {
        // RFC 6891 §6.1.1: a part of messages, not data that could be asked for.
        return Err(bad(Some(section), edns, ResponseCode::FormErr));
    }
    let subnet_ip = edns.and_then(|edns| client_subnet_address(edns.options.subnet?));
    Ok(Question {
        header,
        section,
        edns,
        client: subnet_ip.unwrap_or(incoming.source.ip()),
        signature_at,
    })
}

/// How many entries each section says that it has.
#[derive(Clone, Copy)]
struct SectionCounts {
    questions: u16,
    /// ANCOUNT and NSCOUNT together: nothing is read from these sections.
    answers_and_authorities: u32,
    additionals: u16,
}

/// Reads the header; nothing if it is no query's.
fn read_header(cursor: &mut MessageCursor<'_>) -> Option<(QueryHeader, SectionCounts)> {
    let id = cursor.read_u16()?;
    let flags = cursor.read_u16()?;
    let questions = cursor.read_u16()?;
    let answers_and_authorities = u32::from(cursor.read_u16()?) + u32::from(cursor.read_u16()?);
    let additionals = cursor.read_u16()?;
    // An answer to an answer could be answered for ever.
    if flags & FLAG_QR != 0 {
        return None;
    }
    let opcode = OpCode::from_u8(u8::try_from(flags >> 11 & 0xF).unwrap_or_default());
    let is_set = |bit: u16| opcode == OpCode::Query && flags & bit != 0;
    let (recursion_desired, checking_disabled) = (is_set(FLAG_RD), is_set(FLAG_CD));
    let header = QueryHeader { id, opcode, recursion_desired, checking_disabled };
    Some((header, SectionCounts { questions, answers_and_authorities, additionals }))
}

fn read_question_section<'q>(cursor: &mut MessageCursor<'q>) -> Option<QuestionSection<'q>> {
    let name = QName::parse(cursor.remaining())?;
    cursor.read_bytes(name.original().len())?;
    Some(QuestionSection {
        name,
        qtype: RecordType::from(cursor.read_u16()?),
        class: cursor.read_u16()?,
    })
}

#[derive(Clone, Copy)]
struct OptRecord<'q> {
    /// The version of EDNS that the client speaks.
    version: u8,
    /// What we take from it.
    edns: ClientEdns<'q>,
}

/// Whether the sections behind the question can be read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BodyStatus {
    /// Yes, to the last byte.
    Complete { signature_at: Option<usize> },
    /// No.
    Malformed,
}

/// Reads the sections behind the question; the OPT record is found even where a later one is broken.
fn read_records<'q>(
    cursor: &mut MessageCursor<'q>,
    counts: SectionCounts,
) -> (Option<OptRecord<'q>>, BodyStatus) {
    let mut opt = None;
    for _ in 0..counts.answers_and_authorities {
        let Some(record) = read_record(cursor) else { return (opt, BodyStatus::Malformed) };
        if record.record_type == RecordType::OPT {
            return (opt, BodyStatus::Malformed);
        }
    }
    let mut signature_at = None;
    let mut is_in_order = true;
    for _ in 0..counts.additionals {
        let at = cursor.offset;
        let Some(record) = read_record(cursor) else { return (opt, BodyStatus::Malformed) };
        // RFC 8945 §5.1: a signature that is not the last record makes the message malformed.
        is_in_order &= signature_at.is_none();
        signature_at = signature_at.or((record.record_type == RecordType::TSIG).then_some(at));
        if record.record_type != RecordType::OPT {
            continue;
        }
        let options = read_options(record.data);
        let found = OptRecord {
            version: u8::try_from(record.ttl >> 16 & 0xFF).unwrap_or_default(),
            edns: ClientEdns {
                udp_size: record.class,
                dnssec_ok: record.ttl & EDNS_FLAG_DO != 0,
                options: options.unwrap_or_default(),
            },
        };
        // RFC 6891 §6.1.1: at most one; §6.1.2: its owner is the root.
        let is_first = opt.is_none();
        opt.get_or_insert(found);
        if !is_first || !record.is_root || options.is_none() {
            return (opt, BodyStatus::Malformed);
        }
    }
    let is_complete = is_in_order && cursor.offset == cursor.bytes.len();
    (opt, if is_complete { BodyStatus::Complete { signature_at } } else { BodyStatus::Malformed })
}

/// A record of a query, unread but for its frame.
struct RawRecord<'a> {
    /// Whether it is about the root.
    is_root: bool,
    record_type: RecordType,
    /// Its class; in an OPT record the size.
    class: u16,
    /// Its TTL; in an OPT record version and flags.
    ttl: u32,
    data: &'a [u8],
}

fn read_record<'a>(cursor: &mut MessageCursor<'a>) -> Option<RawRecord<'a>> {
    let mut is_root = true;
    loop {
        let length = cursor.read_u8()?;
        if length == 0 {
            break;
        }
        is_root = false;
        if POINTER_BYTE_MIN <= length {
            // Not followed: nobody needs the name, and chains of pointers would cost time.
            cursor.read_u8()?;
            break;
        }
        if LABEL_BYTES_MAX < usize::from(length) {
            return None;
        }
        cursor.read_bytes(usize::from(length))?;
    }
    let record_type = RecordType::from(cursor.read_u16()?);
    let class = cursor.read_u16()?;
    let ttl = cursor.read_u32()?;
    Some(RawRecord { is_root, record_type, class, ttl, data: cursor.read_length_prefixed()? })
}

/// An OPT record's data as a list of options (RFC 6891 §6.1.2); nothing if it is none, or one of the options
/// that we know is malformed.
fn read_options(data: &[u8]) -> Option<ClientEdnsOptions<'_>> {
    let mut cursor = MessageCursor { bytes: data, offset: 0 };
    let mut options = ClientEdnsOptions::default();
    while cursor.offset < data.len() {
        let (code, length) = (cursor.read_u16()?, cursor.read_u16()?);
        let value = cursor.read_bytes(usize::from(length))?;
        match code {
            OPTION_COOKIE if cookie::is_well_formed(value) => {
                // RFC 7873 §5.2: only the first counts.
                options.cookie.get_or_insert(value);
            }
            OPTION_SUBNET if is_valid_client_subnet(value) => {
                options.subnet.get_or_insert(value);
            }
            // What `+subnet=0` sends: no family and no address. There is nothing to be echoed.
            OPTION_SUBNET if value == [0; 4] => {}
            OPTION_COOKIE | OPTION_SUBNET => return None,
            // RFC 5001 §2.1: what a query says there has no meaning.
            OPTION_SERVER_ID => options.wants_server_id = true,
            OPTION_KEEPALIVE => options.wants_keepalive = true,
            OPTION_PADDING => options.is_padded = true,
            _ => {}
        }
    }
    Some(options)
}

pub(super) const CLASS_IN: u16 = 1;

/// CHAOS: who the server is.
pub(super) const CLASS_CHAOS: u16 = 3;

/// Any class; we hold only one.
pub(super) const CLASS_ANY: u16 = 255;

/// The bit that tells answers from queries.
const FLAG_QR: u16 = 0x8000;

/// The bit that asks for recursion.
const FLAG_RD: u16 = 0x0100;

/// The bit that asks for what does not validate.
const FLAG_CD: u16 = 0x0010;

/// The bit that asks for DNSSEC records (RFC 3225 §3).
const EDNS_FLAG_DO: u32 = 0x8000;

/// Who answers (RFC 5001).
pub(super) const OPTION_SERVER_ID: u16 = 3;

/// Whom the client asks for (RFC 7871).
pub(super) const OPTION_SUBNET: u16 = 8;

/// Cookies (RFC 7873).
pub(super) const OPTION_COOKIE: u16 = 10;

/// How long a connection may be idle (RFC 7828).
pub(super) const OPTION_KEEPALIVE: u16 = 11;

/// Bytes that hide a message's length (RFC 7830).
pub(super) const OPTION_PADDING: u16 = 12;

/// The first byte of a compression pointer is at least this (RFC 1035 §4.1.4).
const POINTER_BYTE_MIN: u8 = 0xC0;
