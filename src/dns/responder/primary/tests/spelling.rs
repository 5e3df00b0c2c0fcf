//! Names in record data keep their case, and compare without it.

use std::fmt::Write as _;

use lictor_base::model::zone_update::{UpdateReceipt, ZoneChange, ZoneRecord};

use super::*;
use crate::responder::primary::served::seed;
use crate::zone::{fold_rdata, show_data};

/// One record of each layout that has names; `NAME` marks them.
const RECORDS: [&str; 24] = [
    "NS NAME",
    "CNAME NAME",
    "PTR NAME",
    "MX 65 NAME",
    "SRV 65 65 65 NAME",
    "RP NAME NAME",
    "AFSDB 65 NAME",
    "RT 65 NAME",
    "KX 65 NAME",
    "LP 65 NAME",
    "PX 65 NAME NAME",
    "NXT NAME A MX",
    "SIG A 8 1 65 20300101000000 20200101000000 65 NAME QUJD",
    "NAPTR 65 65 S SIP+D2U \"\" NAME",
    "SVCB 65 NAME alpn=H2",
    "HTTPS 65 NAME alpn=H2",
    "IPSECKEY 65 3 2 NAME QUJD",
    // NSAP-PTR, A6, HIP, TALINK, DSYNC and AMTRELAY; `HEX` is the name in wire format.
    "TYPE23 \\# 4 HEX",
    "TYPE38 \\# 6 7841 HEX",
    "TYPE55 \\# 14 010200014141 HEX HEX",
    "TYPE58 \\# 8 HEX HEX",
    "TYPE66 \\# 9 003b010041 HEX",
    "TYPE260 \\# 6 4103 HEX",
    "TYPE260 \\# 6 4183 HEX",
];

/// Fills in a name of two letters.
fn spell(template: &str, name: &str) -> String {
    let letters = name.bytes().fold(String::new(), |mut text, letter| {
        write!(text, "{letter:02x}").unwrap();
        text
    });
    template.replacen(" NAME", &format!(" {name}."), 2).replace("HEX", &format!("02{letters}00"))
}

/// The stored records of `x.z.`, as they are served.
fn stored(primary: &TestPrimary) -> Vec<String> {
    let records = primary.catalog.dynamic_zone("z.").unwrap().records_at("x.z.").iter();
    records.map(|record| show_data(record.kind, record.original_data())).collect()
}

fn shown(text: &str) -> String {
    crate::responder::text::show_data(&addition(text).data)
}

#[test]
fn names_keep_their_case_and_compare_without_it() {
    for template in RECORDS {
        let [first, second, third] = ["Ab", "aB", "AB"].map(|name| spell(template, name));
        let mut primary = TestPrimary::new();
        primary.update(vec![], vec![addition(&first)]);
        assert_eq!(stored(&primary), [shown(&first)]);
        let (_, outcome) = primary.update(vec![prerequisite(&third)], vec![addition(&second)]);
        assert_eq!((outcome, stored(&primary)), (UpdateOutcome::Done, vec![shown(&second)]));
        primary.update(vec![], vec![deletion(&third)]);
        assert!(stored(&primary).is_empty(), "{template}");
    }
}

#[test]
fn only_names_are_folded() {
    for template in RECORDS {
        let [upper, lower] = ["AB", "ab"].map(|name| addition(&spell(template, name)));
        let wire = |record: &Record| {
            hickory_proto::serialize::binary::BinEncodable::to_bytes(&record.data).unwrap()
        };
        assert_eq!(
            fold_rdata(upper.record_type().into(), &wire(&upper)),
            wire(&lower),
            "{template}"
        );
    }
    assert_eq!(fold_rdata(16, b"\x02AB"), b"\x02AB");
    assert_eq!(fold_rdata(65_280, b"\x02AB\0"), b"\x02AB\0");
}

#[test]
fn records_that_an_older_server_stored_unfolded_compare_without_case() {
    let mut primary = TestPrimary::new();
    let add = |data: &'static [u8]| {
        ("x.z.".to_owned(), ZoneChange::Add(ZoneRecord::new(36, 60, data.into(), data)))
    };
    primary.apply(ZoneUpdate {
        zone: "z.".to_owned(),
        seed: seed(&primary.config),
        prerequisites: Vec::new(),
        changes: vec![add(b"\0\x01\x02Ab\0"), add(b"\0\x01\x02ab\0"), add(b"\0\x02\x02Cd\0")],
        receipt: UpdateReceipt::new(1, 300, 0),
    });
    let required = vec![prerequisite("KX 1 AB."), prerequisite("KX 2 cd.")];
    assert_eq!(primary.update(required, vec![addition("KX 2 cD.")]).1, UpdateOutcome::Done);
    assert_eq!(stored(&primary), ["1 Ab.", "1 ab.", "2 cD."]);
    primary.update(vec![], vec![deletion("KX 1 aB.")]);
    assert_eq!(stored(&primary), ["2 cD."]);
}

#[test]
fn a_server_that_ignores_spelling_reaches_the_same_data_and_serials() {
    let (mut primary, mut older) = (TestPrimary::new(), TestPrimary::new());
    let at_apex = |text| {
        let mut record = addition(text);
        record.name = zone_name("z").unwrap();
        record
    };
    let mut respelled_seed = at_apex("NS NS.Consul.");
    respelled_seed.ttl = 300;
    let soa =
        Record::from_rdata(zone_name("z").unwrap(), 60, zone_file("").soa().data()[0].clone());
    for changes in [
        vec![respelled_seed],
        vec![soa],
        vec![addition("CNAME Ab.")],
        vec![deletion("CNAME ab."), addition("CNAME aB.")],
        vec![deletion("CNAME AB."), addition("KX 1 Ab."), addition("KX 1 AB.")],
    ] {
        let (mut update, outcome) = primary.update(vec![], changes);
        for (_, change) in &mut update.changes {
            if let ZoneChange::Add(record) = change {
                record.spelling = None;
            }
        }
        assert_eq!(older.apply(update), Reply::Updated(outcome));
        let data = |server: &TestPrimary| {
            let zones = server.catalog.dynamic_zones().values();
            let records =
                zones.flat_map(|zone| zone.names.values().flat_map(|records| records.iter()));
            records.map(|record| (record.kind, record.ttl, record.data.clone())).collect::<Vec<_>>()
        };
        assert_eq!(data(&primary), data(&older));
    }
    assert!(primary.listing().contains("SOA Ns.z. Host.z. 9 "), "{}", primary.listing());
}
