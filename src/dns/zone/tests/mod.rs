//! Zone files against their listings and faults, and questions against what a zone knows.

#![allow(clippy::needless_raw_string_hashes, reason = "expect-test writes every expectation so")]

use std::fmt::Write;

use hickory_proto::rr::{Name, RData, RecordType};

use crate::zone::fixture::{listing, show_data, show_refused, show_set};
use crate::zone::lookup::{End, StaticZone, ZoneAnswer};
use crate::zone::word::spell_name;
use crate::zone::{NoFiles, layout, parse, zone_name};

mod lookups;

mod read;

mod size;

/// The zone of a text; its origin is `example.test.`, and its TTL an hour.
fn zone(text: &str) -> StaticZone {
    let text = format!("$TTL 1h\n{text}");
    match parse("zone", text.as_bytes(), zone_name("example.test").as_ref(), &mut NoFiles) {
        Ok(parsed) => parsed.zone,
        Err(refused) => panic!("{}", show_refused(&refused)),
    }
}

fn name(text: &str) -> Name {
    zone_name(text).expect("a name")
}

fn show_found(found: &ZoneAnswer<'_>) -> String {
    let mut text = String::new();
    for step in &found.steps {
        let word = layout::word_of(step.data.record_type().into());
        let data = match &*step.data {
            RData::Unknown { .. } => {
                spell_name(&crate::zone::field::sole_name(&step.data).unwrap())
            }
            data => show_data(data),
        };
        writeln!(text, "step {} {} {word} {data}", spell_name(&step.owner), step.ttl.0).unwrap();
    }
    let name = spell_name(&found.name);
    match &found.end {
        End::Data(set) => text += &show_set("data ", &name, set),
        End::NoData => writeln!(text, "no data at {name}").unwrap(),
        End::NoName => writeln!(text, "no name {name}").unwrap(),
        End::Leaves => writeln!(text, "leaves for {name}").unwrap(),
        End::TooLong => writeln!(text, "too long below {name}").unwrap(),
        End::Steps => writeln!(text, "that is all, at {name}").unwrap(),
        End::Referral(referral) => {
            let cut = spell_name(&referral.cut);
            text += &show_set("refer ", &cut, referral.ns);
            text += &referral.ds.map(|ds| show_set("proof ", &cut, ds)).unwrap_or_default();
            for glue in &referral.glue {
                text += &show_set("glue ", &spell_name(glue.owner), glue.set);
            }
        }
    }
    text
}

/// A question as `NAME TYPE`.
fn ask(zone: &StaticZone, question: &str) -> String {
    let (name_text, kind) = question.split_once(' ').expect("a name and a type");
    let kind = match kind {
        "ANY" => RecordType::ANY,
        kind => RecordType::from(layout::code_of(kind).expect("a type")),
    };
    show_found(&zone.lookup(&name(name_text), kind))
}
