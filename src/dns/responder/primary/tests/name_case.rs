//! Tests that names in record data preserve their case but compare case-insensitively.

use std::fmt::Write as _;

use lictor_base::model::zone_update::{UpdateReceipt, ZoneChange, ZoneRecord};

use super::*;
use crate::responder::primary::served::initial_apex_records;
use crate::zone::{format_rdata, lowercase_rdata_names};

/// One record for each RDATA layout that contains names. `NAME` is the placeholder for a name.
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

/// Replaces the placeholders in `template` with a two-letter name.
fn fill_template(template: &str, name: &str) -> String {
    let hex = name.bytes().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").unwrap();
        text
    });
    template.replacen(" NAME", &format!(" {name}."), 2).replace("HEX", &format!("02{hex}00"))
}

/// Returns the stored RDATA of `x.z.`, in the letter case in which it is served.
fn stored_rdata(primary: &TestPrimary) -> Vec<String> {
    let records = primary.catalog.dynamic_zone("z.").unwrap().records_at("x.z.").iter();
    records.map(|record| format_rdata(record.kind, record.rdata_in_original_case())).collect()
}

fn formatted_rdata(text: &str) -> String {
    crate::responder::text::format_rdata(&addition_record(text).data)
}

#[test]
fn names_preserve_case_and_compare_case_insensitively() {
    for template in RECORDS {
        let [first, second, third] = ["Ab", "aB", "AB"].map(|name| fill_template(template, name));
        let mut primary = TestPrimary::new();
        primary.send_update(vec![], vec![addition_record(&first)]);
        assert_eq!(stored_rdata(&primary), [formatted_rdata(&first)]);
        let (_, outcome) =
            primary.send_update(vec![prerequisite_record(&third)], vec![addition_record(&second)]);
        assert_eq!(
            (outcome, stored_rdata(&primary)),
            (UpdateOutcome::Done, vec![formatted_rdata(&second)])
        );
        primary.send_update(vec![], vec![deletion_record(&third)]);
        assert!(stored_rdata(&primary).is_empty(), "{template}");
    }
}

#[test]
fn only_names_are_folded() {
    for template in RECORDS {
        let [upper, lower] =
            ["AB", "ab"].map(|name| addition_record(&fill_template(template, name)));
        let wire = |record: &Record| {
            hickory_proto::serialize::binary::BinEncodable::to_bytes(&record.data).unwrap()
        };
        assert_eq!(
            lowercase_rdata_names(upper.record_type().into(), &wire(&upper)),
            wire(&lower),
            "{template}"
        );
    }
    assert_eq!(lowercase_rdata_names(16, b"\x02AB"), b"\x02AB");
    assert_eq!(lowercase_rdata_names(65_280, b"\x02AB\0"), b"\x02AB\0");
}

#[test]
fn legacy_unfolded_records_compare_case_insensitively() {
    let mut primary = TestPrimary::new();
    let add = |data: &'static [u8]| {
        ("x.z.".to_owned(), ZoneChange::Add(ZoneRecord::new(36, 60, data.into(), data)))
    };
    primary.apply(ZoneUpdate {
        zone: "z.".to_owned(),
        seed: initial_apex_records(&primary.config),
        prerequisites: Vec::new(),
        changes: vec![add(b"\0\x01\x02Ab\0"), add(b"\0\x01\x02ab\0"), add(b"\0\x02\x02Cd\0")],
        receipt: UpdateReceipt::new(1, 300, 0),
    });
    let required = vec![prerequisite_record("KX 1 AB."), prerequisite_record("KX 2 cd.")];
    assert_eq!(
        primary.send_update(required, vec![addition_record("KX 2 cD.")]).1,
        UpdateOutcome::Done
    );
    assert_eq!(stored_rdata(&primary), ["1 Ab.", "1 ab.", "2 cD."]);
    primary.send_update(vec![], vec![deletion_record("KX 1 aB.")]);
    assert_eq!(stored_rdata(&primary), ["2 cD."]);
}

#[test]
fn older_server_reaches_same_data_and_serials() {
    let mut primary = TestPrimary::new();
    let mut older = TestPrimary::new();
    let at_apex = |text| {
        let mut record = addition_record(text);
        record.name = parse_zone_name("z").unwrap();
        record
    };
    let mut mixed_case_seed = at_apex("NS NS.Consul.");
    mixed_case_seed.ttl = 300;
    let soa = Record::from_rdata(
        parse_zone_name("z").unwrap(),
        60,
        zone_file("").soa().data()[0].clone(),
    );
    for changes in [
        vec![mixed_case_seed],
        vec![soa],
        vec![addition_record("CNAME Ab.")],
        vec![deletion_record("CNAME ab."), addition_record("CNAME aB.")],
        vec![
            deletion_record("CNAME AB."),
            addition_record("KX 1 Ab."),
            addition_record("KX 1 AB."),
        ],
    ] {
        let (mut update, outcome) = primary.send_update(vec![], changes);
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
    assert!(
        primary.format_served_records().contains("SOA Ns.z. Host.z. 9 "),
        "{}",
        primary.format_served_records()
    );
}
