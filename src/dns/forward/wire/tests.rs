use std::fmt::Write as _;

use expect_test::{Expect, expect};
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use hickory_proto::serialize::binary::BinEncodable;

use super::{
    EncodedQuery, QueryEntropy, QueryTransport, ReplyMismatch, ReplyVerdict, classify_reply,
    encode_query,
};
use crate::forward::form::QueryForm;
use crate::forward::scripted::{self, ScriptedAction};
use crate::responder::text;
use crate::responder::upstream::UpstreamQuery;

const ENTROPY: QueryEntropy =
    QueryEntropy { id: 0x1234, case_bits: [0b1011_0110_1101, 0, 0, u64::MAX] };

fn a_query(name: &str) -> UpstreamQuery {
    let name = Name::from_ascii(name).unwrap();
    UpstreamQuery { name, qtype: RecordType::A, dnssec_ok: false, checking_disabled: false }
}

fn encode(query: &UpstreamQuery, form: QueryForm) -> EncodedQuery {
    encode_query(query, form, ENTROPY).unwrap()
}

fn check_query(query: &UpstreamQuery, form: QueryForm, expected: &Expect) {
    let sent_query = encode(query, form);
    let id = u16::from_be_bytes([sent_query.bytes[0], sent_query.bytes[1]]);
    expected.assert_eq(&format!("id {id:#x}\n{}", text::format_message(&sent_query.bytes)));
}

#[test]
fn query_contains_only_requested_flags() {
    check_query(
        &a_query("www.Example.com."),
        QueryForm::Full,
        &expect![[r#"
            id 0x1234
            status NOERROR, flags rd, 44 bytes
            edns version 0, udp 1232, flags none
            question WwW.exAMpLE.cOm. IN A
        "#]],
    );
    let secure =
        UpstreamQuery { dnssec_ok: true, checking_disabled: true, ..a_query("www.Example.com.") };
    check_query(
        &secure,
        QueryForm::Lowercase,
        &expect![[r#"
        id 0x1234
        status NOERROR, flags rd cd, 44 bytes
        edns version 0, udp 1232, flags do
        question www.example.com. IN A
    "#]],
    );
    check_query(
        &secure,
        QueryForm::Plain,
        &expect![[r#"
        id 0x1234
        status NOERROR, flags rd cd, 33 bytes
        question www.example.com. IN A
    "#]],
    );
    check_query(
        &a_query("."),
        QueryForm::Full,
        &expect![[r#"
        id 0x1234
        status NOERROR, flags rd, 28 bytes
        edns version 0, udp 1232, flags none
        question . IN A
    "#]],
    );
}

#[test]
fn case_of_longest_name_is_fully_randomized() {
    let label = "a".repeat(63);
    let long = format!("{label}.{label}.{label}.{}.", "a".repeat(61));
    let entropy = QueryEntropy { id: 0, case_bits: [u64::MAX; 4] };
    let sent_query = encode_query(&a_query(&long), QueryForm::Full, entropy).unwrap();
    assert_eq!(sent_query.name.to_ascii(), long.to_uppercase());
    let entropy = QueryEntropy { id: 0, case_bits: [0; 4] };
    let sent_query = encode_query(&a_query(&long), QueryForm::Full, entropy).unwrap();
    assert_eq!(sent_query.name.to_ascii(), long);
}

/// Classifies the scripted reply to a query for `www.example.`, and formats the verdict.
fn format_verdict(action: ScriptedAction, transport: QueryTransport) -> String {
    let sent_query = encode(&a_query("www.example."), QueryForm::Full);
    let query = Message::from_vec(&sent_query.bytes).unwrap();
    let bytes = scripted::build_reply(action, &query).unwrap_or_default();
    match classify_reply(&sent_query, transport, &bytes) {
        ReplyVerdict::Answer(answer) => {
            let name = answer.answers.first().map(|record| record.name.to_ascii());
            format!("answer {:?} {name:?}", answer.rcode)
        }
        ReplyVerdict::Referral(_) => "referral".to_owned(),
        ReplyVerdict::Lame(_) => "lame".to_owned(),
        ReplyVerdict::Error(rcode, Some(_)) => format!("{rcode:?} with a CNAME"),
        verdict => format!("{verdict:?}"),
    }
}

#[test]
fn replies_are_classified() {
    let actions = [
        ScriptedAction::Answer,
        ScriptedAction::NxDomain,
        ScriptedAction::Code(ResponseCode::ServFail),
        ScriptedAction::PlainCode(ResponseCode::FormErr),
        ScriptedAction::Code(ResponseCode::BADVERS),
        ScriptedAction::Silence,
        ScriptedAction::WrongId,
        ScriptedAction::WrongQuestion,
        ScriptedAction::Mirror,
        ScriptedAction::OtherCase,
        ScriptedAction::Garbage,
        ScriptedAction::Short,
        ScriptedAction::Truncated,
        ScriptedAction::BareHeader(ResponseCode::FormErr),
        ScriptedAction::BareHeader(ResponseCode::NXDomain),
        ScriptedAction::BareHeader(ResponseCode::NoError),
        ScriptedAction::Code(ResponseCode::NoError),
        ScriptedAction::Referral,
        ScriptedAction::Lame,
        ScriptedAction::DeadAlias(ResponseCode::ServFail),
    ];
    let mut formatted = String::new();
    for action in actions {
        let udp = format_verdict(action, QueryTransport::Udp);
        let tcp = format_verdict(action, QueryTransport::Tcp);
        let tcp = if udp == tcp { String::new() } else { format!("; over TCP {tcp}") };
        writeln!(formatted, "{action:?}: {udp}{tcp}").unwrap();
    }
    expect![[r#"
        Answer: answer NoError Some("www.example.")
        NxDomain: answer NXDomain None
        Code(ServFail): Error(ServFail, None)
        PlainCode(FormErr): Error(FormErr, None)
        Code(BADVERS): Error(BADSIG, None)
        Silence: Wrong(Short)
        WrongId: Wrong(Id)
        WrongQuestion: Wrong(Question)
        Mirror: Wrong(Kind)
        OtherCase: OtherCase; over TCP answer NoError Some("www.example.")
        Garbage: Nonsense
        Short: Wrong(Short)
        Truncated: Truncated
        BareHeader(FormErr): Error(FormErr, None)
        BareHeader(NXDomain): OtherCase
        BareHeader(NoError): Wrong(Question)
        Code(NoError): answer NoError None
        Referral: referral
        Lame: lame
        DeadAlias(ServFail): ServFail with a CNAME
    "#]]
    .assert_eq(&formatted);
}

/// Returns a query for `www.example.` and the encoded answer to it.
fn query_and_reply() -> (EncodedQuery, Vec<u8>) {
    let sent_query = encode(&a_query("www.example."), QueryForm::Full);
    let query = Message::from_vec(&sent_query.bytes).unwrap();
    let bytes = scripted::build_reply(ScriptedAction::Answer, &query).unwrap();
    (sent_query, bytes)
}

#[test]
fn reply_is_an_answer_once_its_answer_section_is_whole() {
    let (sent_query, bytes) = query_and_reply();
    let classify = |bytes: &[u8]| classify_reply(&sent_query, QueryTransport::Udp, bytes);
    let expected = classify(&bytes);
    assert!(matches!(&expected, ReplyVerdict::Answer(it) if it.answers.len() == 1));
    let opt_start = bytes.len() - 11;
    for length in 0..opt_start {
        let verdict = classify(&bytes[..length]);
        assert!(
            matches!(verdict, ReplyVerdict::Wrong(_) | ReplyVerdict::Nonsense),
            "{length}: {verdict:?}"
        );
    }
    for length in opt_start..bytes.len() {
        assert_eq!(classify(&bytes[..length]), expected, "cut at {length}");
    }
    let with = |counts: [u8; 4], tail: &[u8]| [&bytes[..8], &counts, &bytes[12..], tail].concat();
    for (deviation, reply) in [
        ("padding", with([0, 0, 0, 1], &[0; 9])),
        ("an uncounted OPT record", with([0, 0, 0, 0], &[])),
        ("two OPT records", with([0, 0, 0, 2], &bytes[opt_start..])),
        ("an OPT record among the authorities", with([0, 1, 0, 0], &[])),
        ("missing records", with([0, 0, 0, 7], &[])),
    ] {
        assert_eq!(classify(&reply), expected, "{deviation}");
    }
}

#[test]
fn mangled_replies_do_not_panic() {
    let (sent_query, bytes) = query_and_reply();
    let mut rng = fastrand::Rng::with_seed(7);
    for _ in 0..20_000 {
        let mut mangled = bytes.clone();
        for _ in 0..rng.usize(1..8) {
            let index = rng.usize(2..mangled.len());
            mangled[index] = rng.u8(..);
        }
        mangled.truncate(rng.usize(0..=mangled.len()));
        classify_reply(&sent_query, QueryTransport::Tcp, &mangled);
    }
}

#[test]
fn reply_with_different_question_is_rejected() {
    let (sent_query, bytes) = query_and_reply();
    let mut message = Message::from_vec(&bytes).unwrap();
    let mut changed = |change: &dyn Fn(&mut Message)| {
        let before = message.clone();
        change(&mut message);
        let bytes = message.to_bytes().unwrap();
        message = before;
        classify_reply(&sent_query, QueryTransport::Udp, &bytes)
    };
    let wrong = ReplyVerdict::Wrong(ReplyMismatch::Question);
    assert_eq!(changed(&|m| m.queries[0].query_type = RecordType::AAAA), wrong);
    let chaos = hickory_proto::rr::DNSClass::CH;
    assert_eq!(changed(&|m| m.queries[0].query_class = chaos), wrong);
    assert_eq!(changed(&|m| m.queries.clear()), wrong);
    assert_eq!(changed(&|m| m.queries.push(m.queries[0].clone())), wrong);
    let notify = hickory_proto::op::OpCode::Notify;
    assert_eq!(changed(&|m| m.metadata.op_code = notify), ReplyVerdict::Wrong(ReplyMismatch::Kind));
}

#[test]
fn answer_keeps_order_and_drops_non_data_records() {
    let sent_query = encode(&a_query("www.example."), QueryForm::Full);
    // After the header and question: a CNAME to a name below the query name, a CHAOS A record, and
    // an IN A record.
    let mut bytes = sent_query.bytes.clone();
    bytes.truncate(12 + 13 + 4);
    bytes[2..4].copy_from_slice(&[0x81, 0x80]);
    bytes[4..12].copy_from_slice(&[0, 1, 0, 3, 0, 0, 0, 0]);
    bytes.extend([0xc0, 12, 0, 5, 0, 1, 0, 0, 0, 9, 0, 4, 1, b'Z', 0xc0, 12]);
    bytes.extend([0xc0, 12, 0, 1, 0, 3, 0, 0, 0, 9, 0, 4, 1, 1, 1, 1]);
    bytes.extend([0xc0, 41, 0, 1, 0, 1, 0, 0, 0, 9, 0, 4, 2, 2, 2, 2]);
    let ReplyVerdict::Answer(answer) = classify_reply(&sent_query, QueryTransport::Udp, &bytes)
    else {
        panic!("expected an answer");
    };
    let formatted: Vec<_> = answer.answers.iter().map(ToString::to_string).collect();
    assert_eq!(
        formatted,
        ["www.example. 9 IN CNAME Z.www.example.", "Z.www.example. 9 IN A 2.2.2.2"],
        "no name inherits the question's randomized case"
    );
}

#[test]
fn rdata_passes_through_with_names_decompressed() {
    let signature =
        |covered: u8, signer: &[u8]| [&[0, covered], &[1; 16][..], signer, b"\x07"].concat();
    let pointer: &[u8] = b"\x01A\xc0\x10";
    let name: &[u8] = b"\x01A\x07example\0";
    let unchanged =
        |record_type: u16, data: &[u8]| (record_type, data.to_vec(), Some(data.to_vec()));
    let cases = [
        unchanged(65_280, b""),
        unchanged(65_280, pointer),
        unchanged(257, b"\0\x14averyveryverylongtagvalue"),
        unchanged(257, b"\x01\x05IsSuEca.test;  a=b"),
        // DNSSEC data that hickory rejects or normalizes: a DNSKEY and a CDNSKEY of protocol 2, a KEY
        // with reserved flags, the CDS that deletes a DS, an NSEC bitmap with a trailing zero, and
        // NSEC3PARAM with an unknown hash.
        unchanged(48, b"\x01\x01\x02\x0dkey"),
        unchanged(60, b"\x01\x01\x02\x0dkey"),
        unchanged(25, b"\xff\xff\x03\x0dkey"),
        unchanged(59, b"\0\0\0\0\0"),
        unchanged(43, b"\0\x01\xf0\xf0digest"),
        unchanged(47, b"\x01A\0\0\x02\x40\0"),
        unchanged(51, b"\x09\xff\0\0\0"),
        unchanged(46, &signature(1, name)),
        // The record types MB, MINFO, RP and AFSDB.
        (7, pointer.to_vec(), Some(name.to_vec())),
        (14, pointer.repeat(2), Some(name.repeat(2))),
        (17, pointer.repeat(2), Some(name.repeat(2))),
        (18, [b"\0\x01", pointer].concat(), Some([b"\0\x01", name].concat())),
        // A SIG record that covers an RRset is kept in the answer. A SIG(0) record, which signs the
        // message, is removed.
        (24, signature(1, pointer), Some(signature(1, name))),
        (24, signature(0, name), None),
    ];
    for (record_type, sent, expected) in cases {
        let sent_query = encode(
            &UpstreamQuery { qtype: record_type.into(), ..a_query("www.example.") },
            QueryForm::Full,
        );
        let mut bytes = sent_query.bytes[..12 + 13 + 4].to_vec();
        bytes[2..12].copy_from_slice(&[0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0]);
        let head = [0xc00c, record_type, 1, 0, 9, u16::try_from(sent.len()).unwrap()];
        bytes.extend(head.into_iter().flat_map(u16::to_be_bytes).chain(sent));
        let answer = classify_reply(&sent_query, QueryTransport::Udp, &bytes)
            .into_answer()
            .expect("an answer");
        let data = answer.answers.first().map(|record| record.data.to_bytes().unwrap());
        assert_eq!(data, expected, "type {record_type}");
    }
}

#[test]
fn case_is_compared_only_if_it_was_randomized() {
    for form in [QueryForm::Lowercase, QueryForm::Plain] {
        let sent_query = encode(&a_query("www.example."), form);
        let mut query = Message::from_vec(&sent_query.bytes).unwrap();
        query.queries[0].set_name(Name::from_ascii("WWW.EXAMPLE.").unwrap());
        let bytes = scripted::build_reply(ScriptedAction::Answer, &query).unwrap();
        assert!(classify_reply(&sent_query, QueryTransport::Udp, &bytes).into_answer().is_some());
    }
}
