//! Formats DNS messages as text, for `lictor dig` and the conformance tests.
//!
//! ```text
//! status NOERROR, flags qr aa rd, 71 bytes
//! edns version 0, udp 1232, flags do
//! ede 0 Other: 0 of 3 instances passing
//! question web.service.consul. IN A
//! answer web.service.consul. 30 IN A 192.0.2.1
//! authority consul. 0 IN SOA ns.consul. hostmaster.consul. 7 3600 600 86400 0
//! additional n1.node.dc1.consul. 0 IN A 192.0.2.1
//! ```
//!
//! Empty sections and the message id are omitted, and there are no blank lines. Special bytes are
//! escaped as in zone files (RFC 1035 §5.1), and the data of unknown types is shown as in RFC 3597 §5.

use std::cmp::Ordering;
use std::fmt::Write;

use data_encoding::HEXLOWER;
use hickory_proto::op::{Edns, Message, Query};
use hickory_proto::rr::rdata::opt::EdnsOption;
use hickory_proto::rr::{RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder, NameEncoding};

use crate::zone;

/// Formats a message. An unparsable message is shown as a hex dump, with the parse error.
#[must_use]
pub fn format_message(message: &[u8]) -> String {
    // `decode_message` preserves every record. hickory is the fallback, because it tolerates
    // trailing bytes and reports why a message is invalid.
    let decoded = zone::decode_message(message).map_or_else(|| Message::from_vec(message), Ok);
    let parsed = match (message.get(2..4), decoded) {
        (Some(&[high, low]), Ok(parsed)) => Ok((u16::from_be_bytes([high, low]), parsed)),
        (_, Err(fault)) => Err(fault.to_string()),
        (_, Ok(_)) => Err("no header".to_owned()),
    };
    match parsed {
        Ok((flags, parsed)) => format_parsed(flags, &parsed, message.len()),
        Err(reason) => format_hex_dump(message, &reason),
    }
}

/// Formats the RDATA of each answer record, like `dig +short`. Returns `None` if the message is
/// unparsable.
#[must_use]
pub fn format_answer_rdata(message: &[u8]) -> Option<Vec<String>> {
    let parsed = zone::decode_message(message).or_else(|| Message::from_vec(message).ok())?;
    Some(parsed.answers.iter().map(|record| format_rdata(&record.data)).collect())
}

/// Makes a formatted message deterministic, for comparisons.
///
/// Each section is sorted, except that CNAME and DNAME records come first, in their original order.
/// SOA serials, which count catalog changes, are replaced with `SERIAL`.
#[must_use]
pub fn normalize_for_comparison(formatted: &str) -> String {
    let mut lines: Vec<String> = formatted.lines().map(replace_soa_serial).collect();
    lines.sort_by(|left, right| {
        let left_section = section_of_formatted_line(left);
        let right_section = section_of_formatted_line(right);
        // The sort is stable, so header lines and CNAME chains keep their order.
        left_section.cmp(&right_section).then_with(|| {
            let keeps_order = left_section == TextSection::Head
                || is_cname_or_dname(left) && is_cname_or_dname(right);
            let cnames_first = (!is_cname_or_dname(left)).cmp(&!is_cname_or_dname(right));
            cnames_first.then_with(|| if keeps_order { Ordering::Equal } else { left.cmp(right) })
        })
    });
    lines.into_iter().fold(String::new(), |text, line| text + &line + "\n")
}

fn is_cname_or_dname(line: &str) -> bool {
    matches!(line.split(' ').nth(4), Some("CNAME" | "DNAME"))
}

/// The message section that a formatted line belongs to.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum TextSection {
    /// The status, EDNS and question lines.
    Head,
    Answer,
    Authority,
    Additional,
}

fn section_of_formatted_line(line: &str) -> TextSection {
    match line.split(' ').next() {
        Some("answer") => TextSection::Answer,
        Some("authority") => TextSection::Authority,
        Some("additional") => TextSection::Additional,
        _ => TextSection::Head,
    }
}

fn replace_soa_serial(line: &str) -> String {
    let words: Vec<&str> = line.split(' ').collect();
    match words.as_slice() {
        [section, owner, ttl, class, "SOA", mname, rname, _serial, timers @ ..]
            if section_of_formatted_line(section) != TextSection::Head =>
        {
            let mut hidden = vec![*section, *owner, *ttl, *class, "SOA", *mname, *rname, "SERIAL"];
            hidden.extend(timers);
            hidden.join(" ")
        }
        _ => line.to_owned(),
    }
}

fn format_parsed(flags: u16, message: &Message, bytes: usize) -> String {
    let mut text = format!("status {}", rcode_mnemonic(u16::from(message.metadata.response_code)));
    let opcode = flags >> 11 & 0xF;
    if opcode != 0 {
        let _ = write!(text, ", opcode {opcode}");
    }
    let named = [
        (0x8000, "qr"),
        (0x0400, "aa"),
        (0x0200, "tc"),
        (0x0100, "rd"),
        (0x0080, "ra"),
        (0x0040, "z"),
        (0x0020, "ad"),
        (0x0010, "cd"),
    ];
    let set = named.iter().filter(|(bit, _)| flags & bit != 0).map(|(_, mnemonic)| *mnemonic);
    let _ = writeln!(
        text,
        ", flags {}, {bytes} bytes",
        none_if_empty(&set.collect::<Vec<_>>().join(" "))
    );
    if let Some(edns) = &message.edns {
        format_edns(&mut text, edns);
    }
    for query in &message.queries {
        let _ = writeln!(text, "question {}", format_question(query));
    }
    let sections = [
        ("answer", &message.answers),
        ("authority", &message.authorities),
        ("additional", &message.additionals),
    ];
    for (section, records) in sections {
        for record in records {
            let _ = writeln!(text, "{section} {}", format_record(record));
        }
    }
    text
}

fn none_if_empty(words: &str) -> &str {
    if words.is_empty() { "none" } else { words }
}

fn format_edns(text: &mut String, edns: &Edns) {
    let flags = edns.flags();
    let mut words = Vec::new();
    if flags.dnssec_ok {
        words.push("do".to_owned());
    }
    if flags.z != 0 {
        words.push(format!("{:#06x}", flags.z));
    }
    let version = edns.version();
    let size = edns.max_payload();
    let _ = writeln!(
        text,
        "edns version {version}, udp {size}, flags {}",
        none_if_empty(&words.join(" "))
    );
    for (code, option) in edns.options().as_ref() {
        let _ = match option {
            EdnsOption::Unknown(OPTION_EXTENDED_ERROR, data) => {
                writeln!(text, "{}", format_ede(data))
            }
            other => {
                let mut data = Vec::new();
                // Encoding cannot fail, since the option was parsed from a message.
                let _ = other.emit(&mut BinEncoder::new(&mut data));
                writeln!(
                    text,
                    "option {} {}",
                    u16::from(*code),
                    none_if_empty(&HEXLOWER.encode(&data))
                )
            }
        };
    }
}

fn format_question(query: &Query) -> String {
    let class = query.query_class();
    let record_type = type_mnemonic(query.query_type());
    format!("{} {class} {record_type}", zone::format_name(query.name()))
}

/// Formats an Extended DNS Error option (RFC 8914 §2) as its code, name and text.
fn format_ede(data: &[u8]) -> String {
    let Some((code, words)) = data.split_first_chunk::<2>() else {
        return format!("option {OPTION_EXTENDED_ERROR} {}", none_if_empty(&HEXLOWER.encode(data)));
    };
    let code = u16::from_be_bytes(*code);
    let words = escape_zone_text(words);
    let colon = if words.is_empty() { "" } else { ": " };
    format!("ede {code} {}{colon}{words}", ede_name(code))
}

pub(super) fn format_record(record: &Record) -> String {
    let name = zone::format_name(&record.name);
    let record_type = record.record_type();
    let ttl = record.ttl;
    let class = record.dns_class;
    let mnemonic = type_mnemonic(record_type);
    format!("{name} {ttl} {class} {mnemonic} {}", format_rdata(&record.data)).trim_end().to_owned()
}

/// Formats RDATA in zone file syntax. hickory's formatter is avoided because it supports few types
/// and uses octal escapes.
pub(super) fn format_rdata(data: &RData) -> String {
    let mut wire = Vec::new();
    let mut encoder = BinEncoder::new(&mut wire);
    encoder.set_name_encoding(NameEncoding::Uncompressed);
    match data.emit(&mut encoder) {
        Ok(()) => zone::format_rdata(data.record_type().into(), &wire),
        // RDATA that was parsed from a message can always be encoded again, so this is only a
        // fallback.
        Err(_) => escape_zone_text(data.to_string().as_bytes()),
    }
}

/// Escapes bytes as in a zone file: `\"`, `\\`, and `\DDD` for unprintable bytes (RFC 1035 §5.1).
fn escape_zone_text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for byte in bytes {
        match byte {
            b'"' | b'\\' => text.extend(['\\', char::from(*byte)]),
            b' '..=b'~' => text.push(char::from(*byte)),
            _ => {
                let _ = write!(text, "\\{byte:03}");
            }
        }
    }
    text
}

fn format_hex_dump(message: &[u8], reason: &str) -> String {
    let reason = escape_zone_text(reason.as_bytes());
    let mut text = format!("unreadable, {} bytes: {reason}\n", message.len());
    for line in message.chunks(HEX_LINE_BYTES) {
        let _ = writeln!(text, "hex {}", HEXLOWER.encode(line));
    }
    text
}

/// Returns the mnemonic of a record type, or `TYPE` and its number if it has none (RFC 3597 §5).
pub(super) fn type_mnemonic(record_type: RecordType) -> String {
    match record_type {
        RecordType::Unknown(_) | RecordType::ZERO => zone::type_mnemonic(record_type.into()),
        named_type => named_type.to_string(),
    }
}

/// Returns the IANA mnemonic of an rcode.
#[must_use]
pub fn rcode_mnemonic(rcode: u16) -> String {
    let mnemonic = match rcode {
        0 => "NOERROR",
        1 => "FORMERR",
        2 => "SERVFAIL",
        3 => "NXDOMAIN",
        4 => "NOTIMP",
        5 => "REFUSED",
        6 => "YXDOMAIN",
        7 => "YXRRSET",
        8 => "NXRRSET",
        9 => "NOTAUTH",
        10 => "NOTZONE",
        16 => "BADVERS",
        23 => "BADCOOKIE",
        other => return format!("RCODE{other}"),
    };
    mnemonic.to_owned()
}

/// Returns the IANA name of an Extended DNS Error code.
fn ede_name(code: u16) -> &'static str {
    match code {
        0 => "Other",
        3 => "Stale Answer",
        4 => "Forged Answer",
        14 => "Not Ready",
        15 => "Blocked",
        16 => "Censored",
        17 => "Filtered",
        18 => "Prohibited",
        19 => "Stale NXDOMAIN Answer",
        20 => "Not Authoritative",
        21 => "Not Supported",
        22 => "No Reachable Authority",
        23 => "Network Error",
        24 => "Invalid Data",
        _ => "Code",
    }
}

/// EDNS option code of Extended DNS Errors (RFC 8914 §2).
const OPTION_EXTENDED_ERROR: u16 = 15;

/// Number of bytes per line in the hex dump of an unparsable message.
const HEX_LINE_BYTES: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tsig_record_is_shown_in_the_additional_section() {
        let header: &[u8] = b"\0\0\x80\0\0\0\0\0\0\0\0\x01";
        let fields = b"\0\0\xfa\0\xff\0\0\0\0\0\x1e";
        let data = b"\x0bhmac-sha256\0\0\0\0\0\0\x01\x01\x2c\0\x01m\0\0\0\0\0\0";
        let text = format_message(&[header, fields, data].concat());
        assert!(text.contains("\nadditional . 0 ANY TSIG "), "{text}");
    }
}
