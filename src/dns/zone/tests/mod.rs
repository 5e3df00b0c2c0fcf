//! Tests for zone file parsing and zone lookups.

#![allow(clippy::needless_raw_string_hashes, reason = "expect-test writes every expectation so")]

use std::fmt::Write;

use hickory_proto::rr::{Name, RData, RecordType};

use crate::zone::fixture::{format_parse_error, format_rrset, format_test_rdata, format_zone};
use crate::zone::lookup::{StaticZone, ZoneAnswer, ZoneOutcome};
use crate::zone::token::format_name;
use crate::zone::{NoIncludes, layout, parse_zone_file, parse_zone_name};

mod lookups;

mod read;

mod size;

/// Parses a zone with the origin `example.test.` and a default TTL of one hour.
fn parse_zone(text: &str) -> StaticZone {
    let text = format!("$TTL 1h\n{text}");
    match parse_zone_file(
        "zone",
        text.as_bytes(),
        parse_zone_name("example.test").as_ref(),
        &mut NoIncludes,
    ) {
        Ok(parsed) => parsed.zone,
        Err(error) => panic!("{}", format_parse_error(&error)),
    }
}

#[test]
fn invalid_file_names_the_zone_that_it_was_meant_for() {
    for (file_name, text, expected) in [
        ("b.example", "b.example SOA ns root 1 1 1 1 1", "b.example"),
        ("db", "$ORIGIN lan.\nlan SOA ns root 1 1 1 1 1", "lan"),
        ("dev", "c.example. SOA ns root 1 1 1 1", "c.example"),
        ("dev", "c.example SOA ns root 1 1 1 1 1", "c.example"),
        ("db", "$ORIGIN in-addr.arpa.\n0.10 SOA ns root 1 1 1 1 1", "0.10.in-addr.arpa"),
        ("b.example", "@ SOA ns root", "b.example"),
        ("b.example", "", "b.example"),
    ] {
        let parsed =
            parse_zone_file("zone", text.as_bytes(), Some(&name(file_name)), &mut NoIncludes);
        assert_eq!(parsed.err().and_then(|it| it.apex), Some(Box::new(name(expected))), "{text}");
    }
}

fn name(text: &str) -> Name {
    parse_zone_name(text).expect("a name")
}

fn format_answer(answer: &ZoneAnswer<'_>) -> String {
    let mut text = String::new();
    for step in &answer.cname_chain {
        let mnemonic = layout::format_type_code(step.data.record_type().into());
        let data = match &*step.data {
            RData::Unknown { .. } => {
                format_name(&crate::zone::field::target_name(&step.data).unwrap())
            }
            data => format_test_rdata(data),
        };
        writeln!(text, "step {} {} {mnemonic} {data}", format_name(&step.owner), step.ttl.0)
            .unwrap();
    }
    let name = format_name(&answer.name);
    match &answer.outcome {
        ZoneOutcome::Data(set) => text += &format_rrset("data ", &name, set),
        ZoneOutcome::NoData => writeln!(text, "no data at {name}").unwrap(),
        ZoneOutcome::NxDomain => writeln!(text, "no name {name}").unwrap(),
        ZoneOutcome::OutOfZone => writeln!(text, "leaves for {name}").unwrap(),
        ZoneOutcome::NameTooLong => writeln!(text, "too long below {name}").unwrap(),
        ZoneOutcome::ChainOnly => writeln!(text, "that is all, at {name}").unwrap(),
        ZoneOutcome::Referral(referral) => {
            let cut = format_name(&referral.cut);
            text += &format_rrset("refer ", &cut, referral.ns);
            text += &referral.ds.map_or_default(|ds| format_rrset("proof ", &cut, ds));
            for glue in &referral.glue {
                text += &format_rrset("glue ", &format_name(glue.owner), glue.set);
            }
        }
    }
    text
}

/// Looks up a question of the form `NAME TYPE` and formats the answer.
fn query_zone(zone: &StaticZone, question: &str) -> String {
    let (name_text, qtype) = question.split_once(' ').expect("a name and a type");
    let qtype = match qtype {
        "ANY" => RecordType::ANY,
        qtype => RecordType::from(layout::parse_type_code(qtype).expect("a type")),
    };
    format_answer(&zone.lookup(&name(name_text), qtype))
}
