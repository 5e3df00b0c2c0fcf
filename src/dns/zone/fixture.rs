//! Formats zones and their parse errors for comparison in tests.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::must_use_candidate,
    reason = "only tests call it"
)]

use std::fmt::Write;

use hickory_proto::rr::RData;
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder};

use crate::zone::lookup::StaticZone;
use crate::zone::rrset::NodeRrsets;
use crate::zone::token::{format_labels, format_name};
use crate::zone::tree::NameTree;
use crate::zone::{Rrset, ZoneParseError, layout};

/// Lists all records of a zone, sorted by name.
pub fn format_zone(zone: &StaticZone) -> String {
    let mut text = format!("zone {}, {} names\n", format_name(zone.apex()), zone.name_count());
    let mut path: Vec<Vec<u8>> = zone.apex().iter().rev().map(<[u8]>::to_vec).collect();
    format_subtree(zone.tree(), &mut path, &mut text);
    text
}

fn format_subtree(node: &NameTree<NodeRrsets>, path: &mut Vec<Vec<u8>>, text: &mut String) {
    let owner = format_labels(path.iter().rev().map(Vec::as_slice));
    for set in &node.value.0 {
        text.push_str(&format_rrset("", &owner, set));
    }
    let mut children: Vec<_> = node.children().collect();
    children.sort_by_key(|(label, _)| *label);
    for (label, node) in children {
        path.push(label.to_vec());
        format_subtree(node, path, text);
        path.pop();
    }
}

/// Formats the warnings and errors of a rejected zone.
pub fn format_parse_error(failure: &ZoneParseError) -> String {
    let warnings = failure.warnings.iter().cloned().chain(failure.anomalies.warnings());
    let warnings = warnings.map(|warning| format!("warning: {warning}\n"));
    warnings.chain(failure.errors.iter().map(|error| format!("{error}\n"))).collect()
}

pub(super) fn format_rrset(prefix: &str, owner: &str, set: &Rrset) -> String {
    let mnemonic = layout::format_type_code(set.record_type().into());
    let lines = set.data().iter().map(|data| {
        format!("{prefix}{owner} {} {mnemonic} {}\n", set.ttl().0, format_test_rdata(data))
    });
    lines.collect()
}

/// Formats common record types as text, and all others as hexadecimal bytes.
pub(super) fn format_test_rdata(data: &RData) -> String {
    match data {
        RData::A(address) => address.to_string(),
        RData::AAAA(address) => address.to_string(),
        RData::CNAME(name) => format_name(name),
        RData::NS(name) => format_name(name),
        RData::PTR(name) => format_name(name),
        RData::MX(mx) => format!("{} {}", mx.preference, format_name(&mx.exchange)),
        RData::SRV(srv) => {
            format!("{} {} {} {}", srv.priority, srv.weight, srv.port, format_name(&srv.target))
        }
        RData::SOA(soa) => format!(
            "{} {} {} {} {} {} {}",
            format_name(&soa.mname),
            format_name(&soa.rname),
            soa.serial,
            soa.refresh,
            soa.retry,
            soa.expire,
            soa.minimum
        ),
        RData::TXT(txt) => {
            let strings = txt.txt_data.iter().map(|string| {
                let mut text = String::new();
                for byte in string {
                    match byte {
                        b'"' | b'\\' => text.extend(['\\', char::from(*byte)]),
                        b' '..=b'~' => text.push(char::from(*byte)),
                        _ => write!(text, "\\{byte:03}").unwrap(),
                    }
                }
                format!("\"{text}\"")
            });
            strings.collect::<Vec<_>>().join(" ")
        }
        other => {
            let mut bytes = Vec::new();
            other.emit(&mut BinEncoder::new(&mut bytes)).expect("data of a zone can be sent");
            let mut digits = String::new();
            for byte in &bytes {
                write!(digits, "{byte:02x}").unwrap();
            }
            // Append "known" if hickory decoded the record into a typed value, so that tests can
            // distinguish it from data that is kept as raw bytes.
            let known = if matches!(other, RData::Unknown { .. }) { "" } else { " known" };
            format!("\\# {} {digits}{known}", bytes.len()).trim_end().to_owned()
        }
    }
}
