//! Tests signing. Signatures are verified with ring and this file's own canonical form, so that no
//! code is shared with the signer.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use expect_test::expect;
use hickory_proto::rr::Name;
use hickory_proto::serialize::binary::{BinEncodable as _, BinEncoder, NameEncoding};
use ring::signature::{ECDSA_P256_SHA256_FIXED, ED25519, UnparsedPublicKey};

use super::*;
use crate::zone::{
    NoIncludes, Rrset, format_rdata, parse_zone_file, parse_zone_name, type_mnemonic,
};

const ZONE: &str = include_str!("../../../tests/fixtures/dnssec/example.test.zone");

const P256_KEY: &str = include_str!("../../../tests/fixtures/dnssec/p256.key");

const ED25519_KEY: &str = include_str!("../../../tests/fixtures/dnssec/ed25519.key");

/// 2026-01-01T12:00:00Z, on day 20,454.
const NOON: Now = Now(1_767_268_800_000);

const HOUR: Duration = Duration::from_secs(3_600);

#[test]
fn every_key_signs_every_authoritative_rrset() {
    for pems in [&[P256_KEY][..], &[ED25519_KEY], &[P256_KEY, ED25519_KEY]] {
        let signed = sign(ZONE, pems, None, NOON);
        let renewed = signed.renew(NOON.after(24 * HOUR)).unwrap();
        for version in [signed, renewed] {
            assert_eq!(
                verify_signatures(version.zone(), pems.len()),
                [
                    "insecure.example.test. NS",
                    "ns.deep.secure.example.test. A",
                    "secure.example.test. NS",
                    "self.example.test. A",
                    "self.example.test. NS"
                ]
            );
        }
    }
}

#[test]
fn nsec_chain_omits_glue_and_empty_non_terminals() {
    let signed = sign(ZONE, &[ED25519_KEY], None, NOON);
    expect![[r#"
        example.test. alias.example.test. NS SOA RRSIG NSEC DNSKEY
        alias.example.test. case.example.test. CNAME RRSIG NSEC
        case.example.test. dname.example.test. PTR MINFO MX RP AFSDB RT PX SRV NAPTR KX RRSIG NSEC
        dname.example.test. a.b.ent.example.test. DNAME RRSIG NSEC
        a.b.ent.example.test. exact.example.test. A RRSIG NSEC
        exact.example.test. insecure.example.test. HINFO RRSIG NSEC HTTPS LP CAA
        insecure.example.test. ns1.example.test. NS RRSIG NSEC
        ns1.example.test. order.example.test. A RRSIG NSEC
        order.example.test. secure.example.test. TXT RRSIG NSEC TYPE731 TYPE65280
        secure.example.test. self.example.test. NS DS RRSIG NSEC
        self.example.test. *.wild.example.test. NS RRSIG NSEC
        *.wild.example.test. www.example.test. A RRSIG NSEC
        www.example.test. \001.z.example.test. A TXT RRSIG NSEC
        \001.z.example.test. *.z.example.test. A RRSIG NSEC
        *.z.example.test. z.z.example.test. A RRSIG NSEC
        z.z.example.test. \200.z.example.test. A RRSIG NSEC
        \200.z.example.test. example.test. TXT RRSIG NSEC
    "#]]
    .assert_eq(&format_records(signed.zone(), RecordType::NSEC));
}

#[test]
fn served_data_keeps_its_case_without_duplicates() {
    let signed = sign(ZONE, &[ED25519_KEY], None, NOON);
    expect![[r#"
        case.example.test. B.Example.Net. Txt.Example.Net.
        case.example.test. a.Example.Net. Txt.Example.Net.
    "#]]
    .assert_eq(&format_records(signed.zone(), RecordType::from(17)));
}

#[test]
fn dnskey_has_the_soa_ttl_and_nsec_the_negative_ttl() {
    for (soa_ttl, expected) in [("2h", [7_200, 300]), ("1m", [60, 60])] {
        let text = ZONE.replace("2h SOA", &format!("{soa_ttl} SOA"));
        let signed = sign(&text, &[ED25519_KEY], None, NOON);
        let ttl = |record_type| {
            let mut sets = all_rrsets(signed.zone());
            sets.find(|(_, set)| set.record_type() == record_type).unwrap().1.ttl().0
        };
        assert_eq!([RecordType::DNSKEY, RecordType::NSEC].map(ttl), expected);
    }
}

#[test]
fn signatures_begin_early_for_slow_clocks() {
    let midnight = NOON.after(12 * HOUR);
    let signed = sign(ZONE, &[ED25519_KEY], None, midnight);
    for line in format_records(signed.zone(), RecordType::RRSIG).lines() {
        assert!(line.contains(" 20260116000000 20260101230000 "), "{line}");
    }
    assert_eq!(signed.remaining_validity(midnight), SIGNATURE_VALIDITY);
    assert_eq!(signed.remaining_validity(midnight.after(15 * 24 * HOUR)), Duration::ZERO);
}

#[test]
fn renewal_is_due_on_a_new_day_or_before_the_inception() {
    let signed = sign(ZONE, &[ED25519_KEY], None, NOON);
    let is_due = |hours| signed.needs_renewal(hours_from_noon(hours));
    assert_eq!([-14, -13, 0, 11, 12, 9_000].map(is_due), [true, false, false, false, true, true]);
}

#[test]
fn serial_depends_only_on_the_file_and_the_day() {
    let first = sign(ZONE, &[ED25519_KEY], None, NOON);
    assert_eq!(first.serial(), 20_454_007);
    let restarted = sign(ZONE, &[ED25519_KEY], None, NOON.after(11 * HOUR));
    let reloaded = sign(ZONE, &[ED25519_KEY], Some(&first), NOON.after(HOUR));
    assert_eq!(restarted.serial(), first.serial());
    assert!(Arc::ptr_eq(reloaded.zone(), first.zone()), "an unchanged zone is not signed again");
    let edited = sign(&with_file_serial(8), &[ED25519_KEY], Some(&first), NOON);
    assert_eq!((edited.serial(), edited.serial_warning()), (20_454_008, None));
    assert_eq!(edited.renew(NOON.after(12 * HOUR)).unwrap().serial(), 20_455_008);
    let wrapped = sign(&with_file_serial(0_u32.wrapping_sub(20_454_000)), &[P256_KEY], None, NOON);
    assert_eq!(wrapped.serial(), 0);
}

#[test]
fn serial_grows_when_the_file_serial_does_not() {
    let first = sign(ZONE, &[ED25519_KEY], None, NOON);
    let changes = [
        sign(&format!("{ZONE}new A 192.0.2.9\n"), &[ED25519_KEY], Some(&first), NOON),
        sign(&ZONE.replace("Target", "target"), &[ED25519_KEY], Some(&first), NOON),
        sign(&ZONE.replace("30 TXT", "31 TXT"), &[ED25519_KEY], Some(&first), NOON),
        sign(ZONE, &[ED25519_KEY, P256_KEY], Some(&first), NOON),
    ];
    for changed in &changes {
        assert_eq!(changed.serial(), first.serial() + 1);
        assert!(changed.serial_warning().unwrap().ends_with("serial above 8"));
        let renewed = changed.renew(NOON.after(12 * HOUR)).unwrap();
        assert_eq!((renewed.serial(), renewed.serial_warning()), (20_455_007, None));
    }
    let after_clock_step = first.renew(hours_from_noon(-48)).unwrap();
    assert_eq!(after_clock_step.serial(), first.serial() + 1);
}

#[test]
fn unsignable_zones_are_errors() {
    let mut errors = String::new();
    for line in [
        "@ DNSKEY 257 3 15 AQID",
        "@ NSEC ns1 SOA NS",
        "www RRSIG A 13 3 3600 20300101000000 20200101000000 1 example.test. AQID",
        "@ TYPE63 \\# 18 000000070101 000102030405060708090a0b",
        "*.sub NS ns.example.net.",
        // hickory only logs that it cannot sign this RRset.
        "$GENERATE 1-2000 large AAAA 2001:db8::$",
    ] {
        let zone = parse_zone(&format!("{ZONE}{line}\n"));
        let error = SignedZone::new(&zone, parse_keys(&[ED25519_KEY]), None, NOON).unwrap_err();
        writeln!(errors, "{error}").unwrap();
    }
    expect![[r#"
        it is already signed: remove its DNSKEY, RRSIG, NSEC and NSEC3 records
        it is already signed: remove its DNSKEY, RRSIG, NSEC and NSEC3 records
        it is already signed: remove its DNSKEY, RRSIG, NSEC and NSEC3 records
        signing would invalidate its ZONEMD record: remove the record
        DNSSEC does not define NS records at the wildcard `*.sub.Example.Test.` (RFC 4592 §4.2)
        no signature was created for AAAA of `large.Example.Test.`: an RRset may have at most 65535 bytes without name compression
    "#]].assert_eq(&errors);
}

#[test]
fn generated_keys_sign_and_debug_output_hides_them() {
    for algorithm in [KeyAlgorithm::EcdsaP256, KeyAlgorithm::Ed25519] {
        let signed = sign(ZONE, &[&ZoneKey::generate_pem(algorithm).unwrap()], None, NOON);
        verify_signatures(signed.zone(), 1);
        let key = &signed.keys[0];
        assert_eq!(format!("{key:?}"), format!("ZoneKey {{ tag: {}, .. }}", key.tag()));
    }
}

fn sign(text: &str, pems: &[&str], previous: Option<&SignedZone>, now: Now) -> SignedZone {
    SignedZone::new(&parse_zone(text), parse_keys(pems), previous, now).unwrap()
}

fn parse_zone(text: &str) -> StaticZone {
    let origin = parse_zone_name("example.test");
    parse_zone_file("zone", text.as_bytes(), origin.as_ref(), &mut NoIncludes).unwrap().zone
}

fn parse_keys(pems: &[&str]) -> Vec<ZoneKey> {
    pems.iter().map(|pem| ZoneKey::from_pem(pem.as_bytes()).unwrap()).collect()
}

fn with_file_serial(serial: u32) -> String {
    ZONE.replace("Host 7 ", &format!("Host {serial} "))
}

fn hours_from_noon(hours: i64) -> Now {
    Now(NOON.0.checked_add_signed(hours * 3_600_000).unwrap())
}

fn all_rrsets(zone: &StaticZone) -> impl Iterator<Item = (Name, &Rrset)> {
    zone.rrsets().chain(zone.nsec_rrsets())
}

fn format_records(zone: &StaticZone, record_type: RecordType) -> String {
    let mut text = String::new();
    for (owner, set) in all_rrsets(zone).filter(|(_, set)| set.record_type() == record_type) {
        for data in set.data() {
            let data = format_rdata(record_type.into(), &wire_format(data, false));
            writeln!(text, "{} {data}", format_name(&owner.to_lowercase())).unwrap();
        }
    }
    text
}

/// Asserts that each RRset has either no signature, or a valid one by each key. Returns the RRsets
/// without signatures.
fn verify_signatures(zone: &StaticZone, key_count: usize) -> Vec<String> {
    let mut keys = Vec::new();
    let mut signatures = BTreeMap::<_, Vec<_>>::new();
    for (owner, set) in all_rrsets(zone) {
        for data in set.data() {
            let wire = wire_format(data, false);
            if set.record_type() == RecordType::DNSKEY {
                keys.push(wire);
            } else if set.record_type() == RecordType::RRSIG {
                let covered = RecordType::from(u16::from_be_bytes([wire[0], wire[1]]));
                let entry = signatures.entry((owner.clone(), covered)).or_default();
                entry.push((set.record_ttl(data), wire));
            }
        }
    }
    assert_eq!(keys.len(), key_count);
    let mut unsigned = Vec::new();
    for (owner, set) in all_rrsets(zone).filter(|(_, set)| set.record_type() != RecordType::RRSIG) {
        let mnemonic = type_mnemonic(set.record_type().into());
        let label = format!("{} {mnemonic}", format_name(&owner.to_lowercase()));
        let Some(signatures) = signatures.remove(&(owner.clone(), set.record_type())) else {
            unsigned.push(label);
            continue;
        };
        assert_eq!(signatures.len(), key_count, "{label}");
        assert!(signatures.iter().all(|(ttl, _)| *ttl == set.ttl()), "{label}");
        for key in &keys {
            let is_signed = signatures.iter().any(|(_, rrsig)| is_valid(rrsig, key, &owner, set));
            assert!(is_signed, "{label}");
        }
    }
    assert!(signatures.is_empty(), "{signatures:?}");
    unsigned.sort();
    unsigned
}

/// Verifies a signature as in RFC 4035 §5.3.2.
fn is_valid(rrsig: &[u8], dnskey: &[u8], owner: &Name, set: &Rrset) -> bool {
    let (fields, signature) = rrsig.split_at(rrsig.len() - 64);
    assert_eq!(&fields[18..], b"\x07example\x04test\0");
    assert_eq!(usize::from(fields[3]), owner.iter().len() - usize::from(owner.is_wildcard()));
    let mut canonical: Vec<_> = set.data().iter().map(|data| wire_format(data, true)).collect();
    canonical.sort();
    let mut message = fields.to_vec();
    for data in canonical {
        message.extend(owner.to_lowercase().to_bytes().unwrap());
        message.extend([set.record_type().into(), 1].map(u16::to_be_bytes).as_flattened());
        message.extend(set.ttl().0.to_be_bytes());
        message.extend(u16::try_from(data.len()).unwrap().to_be_bytes());
        message.extend(data);
    }
    let key = match dnskey.split_at(4) {
        ([1, 1, 3, 13], key) => {
            UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, [&[4], key].concat())
        }
        ([1, 1, 3, 15], key) => UnparsedPublicKey::new(&ED25519, key.to_vec()),
        (head, _) => panic!("unexpected DNSKEY fields: {head:?}"),
    };
    key.verify(&message, signature).is_ok()
}

/// Encodes record data, optionally with the lowercase names of RFC 4034 §6.2.
fn wire_format(data: &RData, is_canonical: bool) -> Vec<u8> {
    let mut wire = Vec::new();
    let mut encoder = BinEncoder::new(&mut wire);
    encoder.set_name_encoding(NameEncoding::Uncompressed);
    data.emit(&mut encoder).unwrap();
    let end = wire.len();
    let names = match type_mnemonic(data.record_type().into()).as_str() {
        "NS" | "CNAME" | "PTR" | "DNAME" | "RP" | "MINFO" => 0..end,
        "MX" | "KX" | "AFSDB" | "RT" | "PX" => 2..end,
        "SRV" => 6..end,
        "SOA" => 0..end - 20,
        "NAPTR" => (0..3).fold(4, |at, _| at + 1 + usize::from(wire[at]))..end,
        _ => 0..0,
    };
    if is_canonical {
        wire[names].make_ascii_lowercase();
    }
    wire
}
