//! Parses a query message into a `Question`, or determines how to reject it.
//!
//! The parser is handwritten. It only needs the first name of the message, which cannot be
//! compressed, and it does not allocate for a valid query.

use std::net::IpAddr;

use hickory_proto::op::{OpCode, ResponseCode};
use hickory_proto::rr::RecordType;
use lictor_base::model::report::consumers::TOOL_EDNS_OPTION;

use crate::responder::wire::cookie;
use crate::responder::wire::cursor::MessageCursor;
use crate::responder::wire::qname::{LABEL_BYTES_MAX, QName};
use crate::responder::wire::subnet::{client_subnet_address, is_valid_client_subnet};
use crate::responder::{DnsTransport, IncomingQuery};

/// The header fields of a query that the response echoes or depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::responder) struct QueryHeader {
    pub(in crate::responder) id: u16,
    pub(in crate::responder) opcode: OpCode,
    pub(in crate::responder) recursion_desired: bool,
    pub(in crate::responder) checking_disabled: bool,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::responder) struct QuestionSection<'q> {
    pub(in crate::responder) name: QName<'q>,
    pub(in crate::responder) qtype: RecordType,
    /// The query class. ANY is treated as IN.
    pub(in crate::responder) class: u16,
}

impl QuestionSection<'_> {
    pub(in crate::responder) fn is_transfer(&self) -> bool {
        matches!(self.qtype, RecordType::AXFR | RecordType::IXFR)
    }

    /// Returns whether CNAMEs are followed, which is the case unless the query type is CNAME or
    /// ANY.
    pub(in crate::responder) fn should_follow_cnames(&self) -> bool {
        !matches!(self.qtype, RecordType::CNAME | RecordType::ANY)
    }
}

/// The contents of the client's OPT record (RFC 6891 §6.1.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::responder) struct ClientEdns<'q> {
    /// The largest UDP response that the client accepts, in bytes.
    pub(in crate::responder) udp_size: u16,
    /// The DO flag, which requests DNSSEC records.
    pub(in crate::responder) dnssec_ok: bool,
    pub(in crate::responder) options: ClientEdnsOptions<'q>,
}

/// The EDNS options that affect the response. Other options are ignored (RFC 6891 §6.1.2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::responder) struct ClientEdnsOptions<'q> {
    /// The 8-byte client cookie, optionally followed by a server cookie (RFC 7873 §4).
    pub(in crate::responder) cookie: Option<&'q [u8]>,
    /// Whether the client requested the server's identifier (NSID, RFC 5001 §2.1).
    pub(in crate::responder) wants_server_id: bool,
    /// Whether one of lictor's own commands sent the query.
    pub(in crate::responder) is_from_tool: bool,
    /// Whether the client requested the connection's idle timeout (RFC 7828 §3.1).
    pub(in crate::responder) wants_keepalive: bool,
    /// Whether the query has a padding option (RFC 7830 §3).
    pub(in crate::responder) is_padded: bool,
    /// The raw EDNS Client Subnet option (RFC 7871 §6).
    pub(in crate::responder) subnet: Option<&'q [u8]>,
}

/// A successfully parsed query.
#[derive(Clone, Copy, Debug)]
pub(in crate::responder) struct Question<'q> {
    pub(in crate::responder) header: QueryHeader,
    pub(in crate::responder) section: QuestionSection<'q>,
    /// `None` if the query has no OPT record.
    pub(in crate::responder) edns: Option<ClientEdns<'q>>,
    /// The address from the EDNS Client Subnet option (RFC 7871), or else the source address.
    pub(in crate::responder) client: IpAddr,
    /// Offset of the TSIG record in the message, if it is signed.
    pub(in crate::responder) signature_at: Option<usize>,
}

/// A query that is answered with an rcode and no records.
#[derive(Clone, Copy, Debug)]
pub(in crate::responder) struct BadQuery<'q> {
    pub(in crate::responder) header: QueryHeader,
    /// `None` if the question section was not parsed.
    pub(in crate::responder) question: Option<QuestionSection<'q>>,
    /// `None` if no OPT record was found.
    pub(in crate::responder) edns: Option<ClientEdns<'q>>,
    pub(in crate::responder) rcode: ResponseCode,
}

#[derive(Clone, Debug)]
pub(in crate::responder) enum QueryParseError<'q> {
    /// The message must not be answered.
    Ignored,
    /// The message is answered with an rcode and no records.
    Bad(Box<BadQuery<'q>>),
}

impl Question<'_> {
    pub(in crate::responder) fn is_signed_or_update_or_transfer(&self) -> bool {
        self.signature_at.is_some()
            || self.header.opcode == OpCode::Update
            || self.section.is_transfer()
    }
}

/// Parses a query. Dynamic updates and zone transfer requests are accepted only if `is_primary` is
/// set, meaning that the agent is configured as a primary name server. For an update, the zone
/// section is returned as the question.
pub(in crate::responder) fn parse_query<'q>(
    incoming: &IncomingQuery<'q>,
    is_primary: bool,
) -> Result<Question<'q>, QueryParseError<'q>> {
    let mut cursor = MessageCursor { bytes: incoming.bytes, offset: 0 };
    let (header, counts) = read_header(&mut cursor).ok_or(QueryParseError::Ignored)?;
    // Port 0 cannot receive a reply, so a datagram with that source port is forged.
    if incoming.transport == DnsTransport::Udp && incoming.source.port() == 0 {
        return Err(QueryParseError::Ignored);
    }
    let bad = |section: Option<QuestionSection<'q>>,
               edns: Option<ClientEdns<'q>>,
               rcode: ResponseCode| {
        QueryParseError::Bad(Box::new(BadQuery { header, question: section, edns, rcode }))
    };
    if header.opcode != OpCode::Query && !(is_primary && header.opcode == OpCode::Update) {
        // RFC 8906 §8.1.4: reply with NOTIMP and only a header, since other opcodes may use a
        // different message format.
        return Err(bad(None, None, ResponseCode::NotImp));
    }
    if counts.questions == 0
        && header.opcode == OpCode::Query
        && let (Some(opt), BodyStatus::Complete { .. }) = read_records(&mut cursor, counts)
        && opt.version == 0
        && opt.edns.options.cookie.is_some()
    {
        // RFC 7873 §5.4: a query without a question requests a server cookie.
        return Err(bad(None, Some(opt.edns), ResponseCode::NoError));
    }
    // RFC 9619 §4: a query must have exactly one question.
    if counts.questions != 1 {
        return Err(bad(None, None, ResponseCode::FormErr));
    }
    let Some(section) = read_question_section(&mut cursor) else {
        return Err(bad(None, None, ResponseCode::FormErr));
    };
    let (opt, body) = read_records(&mut cursor, counts);
    let edns = opt.as_ref().map(|opt| opt.edns);
    // RFC 9250 §4.3.3: over QUIC, a nonzero id or a keepalive option is a protocol error that
    // closes the connection.
    if incoming.transport == DnsTransport::Quic
        && (header.id != 0 || edns.is_some_and(|edns| edns.options.wants_keepalive))
    {
        return Err(QueryParseError::Ignored);
    }
    let BodyStatus::Complete { signature_at } = body else {
        return Err(bad(Some(section), edns, ResponseCode::FormErr));
    };
    // RFC 6891 §6.1.3: an unsupported EDNS version gets BADVERS.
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
        // RFC 6891 §6.1.1: OPT is a pseudo-record and cannot be queried.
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

/// The record counts from the message header.
#[derive(Clone, Copy)]
struct SectionCounts {
    questions: u16,
    /// The sum of ANCOUNT and NSCOUNT. Both sections are skipped.
    answers_and_authorities: u32,
    additionals: u16,
}

/// Parses the header. Returns `None` if it is truncated or the message is a response.
fn read_header(cursor: &mut MessageCursor<'_>) -> Option<(QueryHeader, SectionCounts)> {
    let id = cursor.read_u16()?;
    let flags = cursor.read_u16()?;
    let questions = cursor.read_u16()?;
    let answers_and_authorities = u32::from(cursor.read_u16()?) + u32::from(cursor.read_u16()?);
    let additionals = cursor.read_u16()?;
    // Never answer a response, because that could start an endless loop.
    if flags & FLAG_QR != 0 {
        return None;
    }
    let opcode = OpCode::from_u8(u8::try_from(flags >> 11 & 0xF).unwrap_or_default());
    let is_set = |bit: u16| opcode == OpCode::Query && flags & bit != 0;
    let recursion_desired = is_set(FLAG_RD);
    let checking_disabled = is_set(FLAG_CD);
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
    /// The client's EDNS version.
    version: u8,
    edns: ClientEdns<'q>,
}

/// The result of parsing the sections after the question.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BodyStatus {
    /// All records were parsed, and there are no trailing bytes.
    Complete {
        signature_at: Option<usize>,
    },
    Malformed,
}

/// Parses the sections after the question. The OPT record is returned even if a later record is
/// malformed.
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
        // RFC 6891: there must be at most one OPT record (§6.1.1), and its owner must be the root
        // (§6.1.2).
        let is_first = opt.is_none();
        opt.get_or_insert(found);
        if !is_first || !record.is_root || options.is_none() {
            return (opt, BodyStatus::Malformed);
        }
    }
    let is_complete = is_in_order && cursor.offset == cursor.bytes.len();
    (opt, if is_complete { BodyStatus::Complete { signature_at } } else { BodyStatus::Malformed })
}

/// A record whose RDATA has not been parsed.
struct RawRecord<'a> {
    /// Whether the owner name is the root.
    is_root: bool,
    record_type: RecordType,
    /// In an OPT record, this is the UDP payload size.
    class: u16,
    /// In an OPT record, this holds the EDNS version and flags.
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
            // Skip the compression pointer: the name is not needed, and following chains of
            // pointers would be slow.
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

/// Parses the options of an OPT record (RFC 6891 §6.1.2). Returns `None` if the list or a known
/// option is malformed.
fn read_options(data: &[u8]) -> Option<ClientEdnsOptions<'_>> {
    let mut cursor = MessageCursor { bytes: data, offset: 0 };
    let mut options = ClientEdnsOptions::default();
    while cursor.offset < data.len() {
        let code = cursor.read_u16()?;
        let length = cursor.read_u16()?;
        let value = cursor.read_bytes(usize::from(length))?;
        match code {
            OPTION_COOKIE if cookie::has_valid_cookie_length(value) => {
                // RFC 7873 §5.2: only the first cookie is used.
                options.cookie.get_or_insert(value);
            }
            OPTION_SUBNET if is_valid_client_subnet(value) => {
                options.subnet.get_or_insert(value);
            }
            // `dig +subnet=0` sends an option without a family or address. It is accepted but not
            // echoed.
            OPTION_SUBNET if value == [0; 4] => {}
            OPTION_COOKIE | OPTION_SUBNET => return None,
            // RFC 5001 §2.1: the NSID payload of a query is ignored.
            OPTION_SERVER_ID => options.wants_server_id = true,
            TOOL_EDNS_OPTION => options.is_from_tool = true,
            OPTION_KEEPALIVE => options.wants_keepalive = true,
            OPTION_PADDING => options.is_padded = true,
            _ => {}
        }
    }
    Some(options)
}

pub(in crate::responder) const CLASS_IN: u16 = 1;

/// The class of server identity queries such as `version.bind`.
pub(in crate::responder) const CLASS_CHAOS: u16 = 3;

pub(in crate::responder) const CLASS_ANY: u16 = 255;

const FLAG_QR: u16 = 0x8000;

const FLAG_RD: u16 = 0x0100;

const FLAG_CD: u16 = 0x0010;

/// The DNSSEC OK bit (RFC 3225 §3).
const EDNS_FLAG_DO: u32 = 0x8000;

/// EDNS option code of NSID (RFC 5001).
pub(in crate::responder) const OPTION_SERVER_ID: u16 = 3;

/// EDNS option code of Client Subnet (RFC 7871).
pub(in crate::responder) const OPTION_SUBNET: u16 = 8;

/// EDNS option code of DNS cookies (RFC 7873).
pub(in crate::responder) const OPTION_COOKIE: u16 = 10;

/// EDNS option code of TCP keepalive (RFC 7828).
pub(in crate::responder) const OPTION_KEEPALIVE: u16 = 11;

/// EDNS option code of padding (RFC 7830).
pub(in crate::responder) const OPTION_PADDING: u16 = 12;

/// The lowest value of the first byte of a compression pointer (RFC 1035 §4.1.4).
const POINTER_BYTE_MIN: u8 = 0xC0;
