//! Fuzzes the DNS responder with queries over UDP, TCP and TLS.
//!
//! Checks the echoed fields and the size of each reply, and that workers with and without a cache
//! reply identically.

use std::sync::Arc;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::rdata::{A, CNAME, SOA, TXT};
use hickory_proto::rr::{Name, RData, Record};
use lictor_base::model::limits::UDP_ANSWER_BYTES_MAX;
use lictor_dns::responder::upstream::{
    UpstreamAnswer, UpstreamError, UpstreamQuery, UpstreamResult, UpstreamSource,
};
use lictor_dns::responder::{DnsTransport, DnsWorker, text};

use super::world::{ODD, PLAIN, World};

/// Sends `bytes` as a query to two responders with different settings.
pub(crate) fn query(bytes: &[u8]) {
    check(&PLAIN, bytes);
    check(&ODD, bytes);
}

fn check(world: &World, bytes: &[u8]) {
    let mut worker = DnsWorker::new(fastrand::Rng::with_seed(0));
    // Send the query with its case inverted first, so that the real query must be served from that
    // cache entry.
    let other = in_other_letters(bytes);
    for transport in [DnsTransport::Udp, DnsTransport::Tcp, DnsTransport::Tls] {
        let _ = world.ask(&other, transport, &Somebody, &mut worker);
        let reply = world.ask(bytes, transport, &Somebody, &mut worker);
        let is_query = HEAD_BYTES <= bytes.len() && bytes[2] & QR == 0;
        assert_eq!(reply.is_some(), is_query, "whether there is a reply");
        if let Some(reply) = reply {
            check_reply(bytes, transport, &reply);
            assert_eq!(
                world.ask(&reply, transport, &Somebody, &mut worker),
                None,
                "a reply's reply"
            );
        }
    }
}

/// Checks a reply against its query.
fn check_reply(bytes: &[u8], transport: DnsTransport, reply: &[u8]) {
    let shown = text::format_message(reply);
    assert!(shown.starts_with("status "), "{shown}");
    let sent = Sent::read(bytes);
    assert_eq!(reply[..2], bytes[..2], "the id\n{shown}");
    // The reply must set QR and echo the opcode.
    assert_eq!(reply[2] & 0xF8, QR | bytes[2] & 0x78, "{shown}");
    let echo = &reply[HEAD_BYTES..HEAD_BYTES + sent.question.len()];
    assert_eq!(u16_at(reply, 4), u16::from(!sent.question.is_empty()), "{shown}");
    assert_eq!(echo, sent.question, "the question\n{shown}");
    let message = Message::from_vec(reply).unwrap();
    // RFC 7873 §5.4: a query without a question gets an OPT record back only if it has a cookie.
    let is_opt_due = sent.udp_size.is_some();
    let may_lack = is_opt_due && sent.question.is_empty();
    assert!(message.edns.is_some() == is_opt_due || may_lack, "OPT\n{shown}");
    let size_max = match transport {
        DnsTransport::Tcp | DnsTransport::Tls | DnsTransport::Https | DnsTransport::Quic => {
            usize::from(u16::MAX)
        }
        DnsTransport::Udp => sent.udp_size.unwrap_or(512).clamp(512, UDP_ANSWER_BYTES_MAX).into(),
    };
    assert!(reply.len() <= size_max, "{} bytes, {size_max} are allowed\n{shown}", reply.len());
    if message.metadata.response_code == ResponseCode::NXDomain {
        assert!(sent.is_plain_query, "{shown}");
    }
}

/// The parts of a query that a reply must reflect, parsed independently of the server's parser.
struct Sent {
    /// The raw question. Empty unless the query has exactly one well-formed question.
    question: Vec<u8>,
    /// The UDP payload size from the OPT record, if any.
    udp_size: Option<u16>,
    /// Whether the opcode is QUERY.
    is_plain_query: bool,
}

impl Sent {
    fn read(bytes: &[u8]) -> Self {
        let is_plain_query = bytes[2] & 0x78 == 0;
        let questions = u16_at(bytes, 4);
        let end = match questions {
            0 => Some(HEAD_BYTES),
            1 => name_end(bytes).map(|end| end + 4).filter(|end| *end <= bytes.len()),
            _ => None,
        };
        match end {
            Some(end) if is_plain_query => {
                let question = bytes[HEAD_BYTES..end].to_vec();
                Self { question, udp_size: udp_size(bytes, end), is_plain_query }
            }
            _ => Self { question: Vec::new(), udp_size: None, is_plain_query },
        }
    }
}

/// Returns the end offset of the question name, or `None` if the name is compressed, truncated or
/// too long.
fn name_end(bytes: &[u8]) -> Option<usize> {
    let mut end = HEAD_BYTES;
    loop {
        match usize::from(*bytes.get(end)?) {
            0 => break,
            length if length < 64 => end += 1 + length,
            _ => return None,
        }
    }
    let length = end + 1 - HEAD_BYTES;
    (length <= 255).then_some(end + 1)
}

/// Returns the UDP payload size of the first OPT record, if it is in the additional section and all
/// earlier records parse.
fn udp_size(bytes: &[u8], mut at: usize) -> Option<u16> {
    let others = usize::from(u16_at(bytes, 6)) + usize::from(u16_at(bytes, 8));
    for index in 0..others + usize::from(u16_at(bytes, 10)) {
        loop {
            match *bytes.get(at)? {
                0 => break at += 1,
                length @ 1..64 => at += 1 + usize::from(length),
                64..192 => return None,
                192.. => break at += 2,
            }
        }
        let head = bytes.get(at..at + 10)?;
        at += 10 + usize::from(u16_at(head, 8));
        if bytes.len() < at {
            return None;
        }
        if u16_at(head, 0) == OPT {
            return (others <= index).then(|| u16_at(head, 2));
        }
    }
    None
}

/// Returns the query with the case of every letter in its name inverted.
fn in_other_letters(bytes: &[u8]) -> Vec<u8> {
    let mut other = bytes.to_vec();
    if let Some(name) = name_end(bytes).and_then(|end| other.get_mut(HEAD_BYTES..end)) {
        // Label lengths are below 64, so they are never mistaken for letters.
        for byte in name.iter_mut().filter(|byte| byte.is_ascii_alphabetic()) {
            *byte ^= 0x20;
        }
    }
    other
}

fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_be_bytes([bytes[at], bytes[at + 1]])
}

/// A fake recursor that has a result for every query, chosen by a checksum of the name.
struct Somebody;

impl UpstreamSource for Somebody {
    fn recursor_result(&self, ask: &UpstreamQuery) -> Option<UpstreamResult> {
        let name = || ask.name.clone();
        let name_of = |text| lictor_dns::zone::parse_zone_name(text).unwrap();
        let told = |rcode, answers, authorities| {
            let told = UpstreamAnswer { answers, authorities, ..UpstreamAnswer::empty(rcode) };
            Some(UpstreamResult::Answered(Arc::new(told)))
        };
        let record = |owner: Name, data| Record::from_rdata(owner, 60, data);
        let soa = || {
            let server = name_of("ns.example.org");
            let mailbox = name_of("host.example.org");
            record(name_of("example.org"), RData::SOA(SOA::new(server, mailbox, 1, 2, 3, 4, 5)))
        };
        let alias = |to| record(name(), RData::CNAME(CNAME(name_of(to))));
        let kind = u16::from(ask.qtype);
        let sum: usize = ask.name.iter().flatten().map(|byte| usize::from(*byte)).sum();
        match sum % 8 {
            0 => told(ResponseCode::NXDomain, Vec::new(), vec![soa()]),
            1 => told(ResponseCode::NoError, Vec::new(), vec![soa()]),
            2 => told(ResponseCode::NoError, vec![alias("web.service.consul")], Vec::new()),
            3 => told(ResponseCode::NoError, vec![alias("www.example.org")], Vec::new()),
            4 => Some(UpstreamResult::Failed(UpstreamError::Unreachable)),
            5 if kind == 16 => {
                let text = RData::TXT(TXT::try_new([&[b'x'; 250][..]; 40].into_iter()).unwrap());
                told(ResponseCode::NoError, vec![record(name(), text)], Vec::new())
            }
            _ => {
                let address = |at| record(name(), RData::A(A::new(198, 51, 100, at)));
                told(ResponseCode::NoError, (0..40).map(address).collect(), Vec::new())
            }
        }
    }
}

/// Size of a DNS header (RFC 1035 §4.1.1).
const HEAD_BYTES: usize = 12;

/// The QR bit in the third header byte, which is set in replies.
const QR: u8 = 0x80;

/// The OPT record type (RFC 6891 §6.1.1).
const OPT: u16 = 41;
