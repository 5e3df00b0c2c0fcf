//! Fuzzes the validation of a recursor's reply to a fixed query. An accepted reply must match the
//! query and be safe to forward.

use std::sync::{Arc, LazyLock};

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{DNSClass, RecordType};
use lictor_dns::forward::classify_fuzzed_reply;
use lictor_dns::responder::query::EdnsOptions;
use lictor_dns::responder::upstream::{
    UpstreamAnswer, UpstreamQuery, UpstreamResult, UpstreamSource,
};
use lictor_dns::responder::{DnsTransport, DnsWorker, QueryOptions, build_query, text};

use super::world::ODD;

/// Validates `bytes` as a recursor's reply and, if it is accepted, answers client queries from it.
pub(crate) fn reply(bytes: &[u8]) {
    let hearing = classify_fuzzed_reply(&ASK, ID, LETTERS, bytes).unwrap();
    let question = &hearing.query[HEAD_BYTES..QUESTION_END];
    for (told, is_udp) in [(hearing.over_udp, true), (hearing.over_tcp, false)] {
        let Some(told) = told else { continue };
        let echo = &bytes[HEAD_BYTES..QUESTION_END];
        assert_eq!(bytes[..2], hearing.query[..2], "wrong ID");
        assert_eq!(bytes[2] & 0xFA, QR, "not a reply, wrong opcode, or truncated");
        assert_eq!(bytes[4..6], [0, 1], "wrong question count");
        assert!(echo.eq_ignore_ascii_case(question), "wrong question");
        assert!(!is_udp || echo == question, "wrong 0x20 case");
        check_told(&told);
        tell_on(told);
    }
}

fn check_told(told: &UpstreamAnswer) {
    let rcode = told.rcode;
    assert!(matches!(rcode, ResponseCode::NoError | ResponseCode::NXDomain), "{rcode}");
    for record in told.answers.iter().chain(&told.authorities).chain(&told.additionals) {
        assert_eq!(record.dns_class, DNSClass::IN, "{record}");
        let kind = record.record_type();
        assert!(!matches!(kind, RecordType::OPT | RecordType::TSIG), "{record}");
    }
}

/// Answers client queries from the upstream answer, both directly and as the target of CNAMEs.
fn tell_on(told: UpstreamAnswer) {
    let fetched = Always(UpstreamResult::Answered(Arc::new(told)));
    let edns = EdnsOptions { dnssec_ok: true, ..EdnsOptions::default() };
    let secure = QueryOptions { edns: Some(edns), ..QueryOptions::default() };
    for name in ["www.example.org", "outside.alias.test", "mx.alias.test", "named.service.consul"] {
        let bytes = build_query(name, "A", &secure, ID).unwrap();
        let mut worker = DnsWorker::new(fastrand::Rng::with_seed(0));
        for (transport, size_max) in [(DnsTransport::Udp, 1_232), (DnsTransport::Tcp, 65_535)] {
            let reply = ODD.ask(&bytes, transport, &fetched, &mut worker).unwrap();
            let shown = text::format_message(&reply);
            assert!(shown.starts_with("status "), "{name}: {shown}");
            assert!(shown.contains("\nedns version 0"), "{name}: {shown}");
            assert!(reply.len() <= size_max, "{name}: {shown}");
        }
    }
}

/// An upstream source that returns the same result for every query.
struct Always(UpstreamResult);

impl UpstreamSource for Always {
    fn recursor_result(&self, _: &UpstreamQuery) -> Option<UpstreamResult> {
        Some(self.0.clone())
    }
}

static ASK: LazyLock<UpstreamQuery> = LazyLock::new(|| UpstreamQuery {
    name: lictor_dns::zone::parse_zone_name("www.example.org").unwrap(),
    qtype: RecordType::A,
    dnssec_ok: true,
    checking_disabled: false,
});

/// The message ID of the upstream query.
const ID: u16 = 0x1c70;

/// The 0x20 case mask of the upstream query: every third letter is uppercase.
const LETTERS: [u64; 4] = [0x9249_2492_4924_9249; 4];

/// Size of a DNS header (RFC 1035 §4.1.1).
const HEAD_BYTES: usize = 12;

/// End offset of the question: a 17-byte name, followed by type and class.
const QUESTION_END: usize = HEAD_BYTES + 17 + 4;

/// The QR bit in the third header byte, which is set in replies.
const QR: u8 = 0x80;
