//! Parses reverse lookup names into addresses and networks.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, PrefixLenError};

use crate::responder::target::{InvalidNameReason, MatchedZone, NameKind};

/// Classifies the labels to the left of `in-addr.arpa`.
pub(super) fn classify_in_addr_arpa_name<'a>(labels: &[Cow<'a, str>]) -> NameKind<'a> {
    classify_reverse_name(labels, parse_reverse_v4)
}

/// Classifies the labels to the left of `ip6.arpa`.
pub(super) fn classify_ip6_arpa_name<'a>(labels: &[Cow<'a, str>]) -> NameKind<'a> {
    classify_reverse_name(labels, parse_reverse_v6)
}

/// Counts how many of the rightmost `labels` belong to the owner of the SOA record for a reverse
/// name: up to 3 octets (/24) or 16 nibbles (/64).
///
/// A resolver may forward any reverse zone to this agent, such as `2.0.192.in-addr.arpa`, and it
/// rejects an SOA record owned by a name above that zone. Every /24 or /64 network, and every
/// larger one, is therefore treated as a zone of its own.
pub(super) fn count_reverse_zone_labels(labels: &[Cow<'_, str>], zone: MatchedZone<'_>) -> usize {
    let (labels_max, is_part): (usize, fn(&str) -> bool) = match zone {
        MatchedZone::Static(_)
        | MatchedZone::Unloaded(_)
        | MatchedZone::Forwarded(_)
        | MatchedZone::Domain(_)
        | MatchedZone::Outside => return 0,
        MatchedZone::Reverse4 => (REVERSE4_ZONE_LABELS, |label| parse_octet(label).is_some()),
        MatchedZone::Reverse6 => (REVERSE6_ZONE_LABELS, |label| parse_nibble(label).is_some()),
    };
    labels.iter().rev().take(labels_max).take_while(|label| is_part(label)).count()
}

/// The address or prefix that the labels of a reverse name encode.
enum ReverseName {
    Address(IpAddr),
    /// A /24 (IPv4) or /64 (IPv6) prefix.
    Network(IpNet),
    /// A prefix shorter than /24 (IPv4) or /64 (IPv6).
    ShortPrefix,
    /// A prefix longer than /24 (IPv4) or /64 (IPv6), but not a full address.
    LongPrefix,
    Invalid,
}

fn classify_reverse_name<'a>(
    labels: &[Cow<'a, str>],
    parse: fn(&[Cow<'a, str>]) -> ReverseName,
) -> NameKind<'a> {
    if labels.is_empty() {
        return NameKind::Apex;
    }
    match parse(labels) {
        ReverseName::Address(ip) => NameKind::Reverse(ip),
        ReverseName::Network(network) => NameKind::Network(network),
        ReverseName::ShortPrefix => NameKind::Supernet,
        ReverseName::LongPrefix => NameKind::Empty,
        ReverseName::Invalid => NameKind::Absent(InvalidNameReason::Address),
    }
}

/// Parses up to four octets in reverse order, so that `4.3.2.1` is 1.2.3.4 (RFC 1035 §3.5).
fn parse_reverse_v4(labels: &[Cow<'_, str>]) -> ReverseName {
    let mut octets = [0u8; 4];
    if octets.len() < labels.len() {
        return ReverseName::Invalid;
    }
    for (octet, label) in octets.iter_mut().zip(labels.iter().rev()) {
        let Some(value) = parse_octet(label) else { return ReverseName::Invalid };
        *octet = value;
    }
    let address = IpAddr::from(Ipv4Addr::from(octets));
    if labels.len() == octets.len() {
        return ReverseName::Address(address);
    }
    classify_partial_reverse_name(labels.len(), REVERSE4_ZONE_LABELS, || {
        IpNet::new(address, REVERSE4_ZONE_BITS)
    })
}

/// Parses up to 32 nibbles in reverse order (RFC 3596 §2.5).
fn parse_reverse_v6(labels: &[Cow<'_, str>]) -> ReverseName {
    let mut bits: u128 = 0;
    if NIBBLES < labels.len() {
        return ReverseName::Invalid;
    }
    for label in labels.iter().rev() {
        let Some(nibble) = parse_nibble(label) else { return ReverseName::Invalid };
        bits = bits << 4 | u128::from(nibble);
    }
    if labels.len() == NIBBLES {
        return ReverseName::Address(Ipv6Addr::from(bits).into());
    }
    classify_partial_reverse_name(labels.len(), REVERSE6_ZONE_LABELS, || {
        IpNet::new(Ipv6Addr::from(bits << REVERSE6_ZONE_BITS).into(), REVERSE6_ZONE_BITS)
    })
}

/// Classifies an incomplete reverse name by its number of labels.
fn classify_partial_reverse_name(
    labels: usize,
    zone_labels: usize,
    network: impl FnOnce() -> Result<IpNet, PrefixLenError>,
) -> ReverseName {
    match labels.cmp(&zone_labels) {
        Ordering::Less => ReverseName::ShortPrefix,
        // Building the `IpNet` cannot fail, because /24 and /64 are valid prefix lengths for IPv4
        // and IPv6.
        Ordering::Equal => network().map_or(ReverseName::Invalid, ReverseName::Network),
        Ordering::Greater => ReverseName::LongPrefix,
    }
}

fn parse_octet(label: &str) -> Option<u8> {
    let is_canonical = !label.starts_with(['0', '+']) || label == "0";
    if is_canonical { label.parse().ok() } else { None }
}

fn parse_nibble(label: &str) -> Option<u32> {
    let mut chars = label.chars();
    let (Some(character), None) = (chars.next(), chars.next()) else { return None };
    character.to_digit(16)
}

/// Number of octets in the name of an IPv4 reverse zone.
const REVERSE4_ZONE_LABELS: usize = 3;

/// Prefix length of an IPv4 reverse zone.
const REVERSE4_ZONE_BITS: u8 = 24;

/// Number of nibbles in the name of an IPv6 reverse zone.
const REVERSE6_ZONE_LABELS: usize = 16;

/// Prefix length of an IPv6 reverse zone.
const REVERSE6_ZONE_BITS: u8 = 64;

/// Number of nibbles in an IPv6 address.
const NIBBLES: usize = 32;
