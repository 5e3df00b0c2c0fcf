//! Zones and their faults → the texts that tests compare.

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
use crate::zone::set::Sets;
use crate::zone::tree::Branch;
use crate::zone::word::{spell, spell_name};
use crate::zone::{Refused, Set, layout};

/// All records in the order of their names, as a listing.
pub fn listing(zone: &StaticZone) -> String {
    let mut text = format!("zone {}, {} names\n", spell_name(zone.apex()), zone.name_count());
    let mut path: Vec<Vec<u8>> = zone.apex().iter().rev().map(<[u8]>::to_vec).collect();
    list(zone.tree(), &mut path, &mut text);
    text
}

fn list(branch: &Branch<Sets>, path: &mut Vec<Vec<u8>>, text: &mut String) {
    let owner = spell(path.iter().rev().map(Vec::as_slice));
    for set in &branch.value.0 {
        text.push_str(&show_set("", &owner, set));
    }
    let mut below: Vec<_> = branch.below().collect();
    below.sort_by_key(|(label, _)| *label);
    for (label, branch) in below {
        path.push(label.to_vec());
        list(branch, path, text);
        path.pop();
    }
}

/// What is wrong with a zone.
pub fn show_refused(refused: &Refused) -> String {
    let warnings = refused.warnings.iter().cloned().chain(refused.odd.warnings());
    let warnings = warnings.map(|warning| format!("warning: {warning}\n"));
    warnings.chain(refused.faults.iter().map(|fault| format!("{fault}\n"))).collect()
}

pub(super) fn show_set(before: &str, owner: &str, set: &Set) -> String {
    let word = layout::word_of(set.kind().into());
    let lines = set
        .data()
        .iter()
        .map(|data| format!("{before}{owner} {} {word} {}\n", set.ttl().0, show_data(data)));
    lines.collect()
}

/// Data in words where they are simple, else every byte of it.
pub(super) fn show_data(data: &RData) -> String {
    match data {
        RData::A(address) => address.to_string(),
        RData::AAAA(address) => address.to_string(),
        RData::CNAME(name) => spell_name(name),
        RData::NS(name) => spell_name(name),
        RData::PTR(name) => spell_name(name),
        RData::MX(mx) => format!("{} {}", mx.preference, spell_name(&mx.exchange)),
        RData::SRV(srv) => {
            format!("{} {} {} {}", srv.priority, srv.weight, srv.port, spell_name(&srv.target))
        }
        RData::SOA(soa) => format!(
            "{} {} {} {} {} {} {}",
            spell_name(&soa.mname),
            spell_name(&soa.rname),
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
            // Whether hickory knows the type: what it does not is sent as it is.
            let known = if matches!(other, RData::Unknown { .. }) { "" } else { " known" };
            format!("\\# {} {digits}{known}", bytes.len()).trim_end().to_owned()
        }
    }
}
