//! Converts between IP addresses and the hexadecimal label of `addr` names.
//!
//! Consul's labels encode one address: 8 hex digits for IPv4, 32 for IPv6. For a dual-stack host,
//! lictor joins both with a hyphen, so that one SRV target resolves to all addresses that A and
//! AAAA queries return.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use smallvec::SmallVec;

/// At most one IPv4 address and one IPv6 address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct DualStackAddress {
    pub(super) v4: Option<Ipv4Addr>,
    pub(super) v6: Option<Ipv6Addr>,
}

impl DualStackAddress {
    /// Parses the lowercase hexadecimal label of a name such as `c0000201.addr.consul`.
    pub(super) fn from_hex_label(label: &str) -> Option<Self> {
        if let Some((v4, v6)) = label.split_once('-') {
            return Some(Self { v4: Some(parse_hex_v4(v4)?), v6: Some(parse_hex_v6(v6)?) });
        }
        let found = Self { v4: parse_hex_v4(label), v6: parse_hex_v6(label) };
        (!found.is_empty()).then_some(found)
    }

    /// Encodes the addresses as the hexadecimal label of a name such as `c0000201.addr.consul`. The
    /// label is empty if there are no addresses.
    pub(super) fn to_hex_label(self) -> SmallVec<u8, LABEL_BYTES_MAX> {
        let mut label = SmallVec::new();
        let mut push_hex = |octet: u8| label.extend([octet >> 4, octet & 0xF].map(hex_digit));
        self.v4.iter().flat_map(Ipv4Addr::octets).for_each(&mut push_hex);
        self.v6.iter().flat_map(Ipv6Addr::octets).for_each(&mut push_hex);
        if self.v4.is_some() && self.v6.is_some() {
            label.insert(2 * size_of::<Ipv4Addr>(), b'-');
        }
        label
    }

    /// Fills in each missing address family from `fallback`.
    pub(super) fn fill_missing_from(self, fallback: Self) -> Self {
        Self { v4: self.v4.or(fallback.v4), v6: self.v6.or(fallback.v6) }
    }

    pub(super) fn is_empty(self) -> bool {
        self.v4.is_none() && self.v6.is_none()
    }

    /// Iterates over the addresses, IPv4 first.
    pub(super) fn iter(self) -> impl Iterator<Item = IpAddr> {
        [self.v4.map(IpAddr::V4), self.v6.map(IpAddr::V6)].into_iter().flatten()
    }
}

impl From<IpAddr> for DualStackAddress {
    fn from(ip: IpAddr) -> Self {
        match ip {
            IpAddr::V4(ip) => Self { v4: Some(ip), v6: None },
            IpAddr::V6(ip) => Self { v4: None, v6: Some(ip) },
        }
    }
}

impl fmt::Display for DualStackAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, ip) in self.iter().enumerate() {
            let separator = if number == 0 { "" } else { " and " };
            write!(out, "{separator}{ip}")?;
        }
        Ok(())
    }
}

fn parse_hex_v4(digits: &str) -> Option<Ipv4Addr> {
    is_hex(digits, 8).then(|| u32::from_str_radix(digits, 16).ok().map(Ipv4Addr::from)).flatten()
}

fn parse_hex_v6(digits: &str) -> Option<Ipv6Addr> {
    is_hex(digits, 32).then(|| u128::from_str_radix(digits, 16).ok().map(Ipv6Addr::from)).flatten()
}

fn is_hex(text: &str, digits: usize) -> bool {
    // Check the digits, because `from_str_radix` also accepts a leading sign.
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn hex_digit(value: u8) -> u8 {
    match value {
        0..=9 => b'0' + value,
        _ => b'a' + value - 10,
    }
}

/// Maximum length of the label in `HEX.addr.DOMAIN`: 8 hex digits for IPv4, a hyphen, and 32 for
/// IPv6.
const LABEL_BYTES_MAX: usize = 8 + 1 + 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_encodes_one_address_or_one_per_family() {
        for (label, text) in [
            ("7f000001", "127.0.0.1"),
            ("20010db8000000000000000000000010", "2001:db8::10"),
            ("c0000214-20010db8000000000000000000000020", "192.0.2.20 and 2001:db8::20"),
        ] {
            let found = DualStackAddress::from_hex_label(label).unwrap();
            assert_eq!(found.to_string(), text);
            assert_eq!(&found.to_hex_label()[..], label.as_bytes());
        }
        let long = "20010db8000000000000000000000010";
        for invalid in [
            "",
            "-",
            "7f00000",
            "+f000001",
            "7f000001-",
            "7f000001-7f000001",
            &format!("-{long}"),
            &format!("{long}-7f000001"),
            &format!("7f000001-{long}-{long}"),
        ] {
            assert_eq!(DualStackAddress::from_hex_label(invalid), None, "{invalid}");
        }
    }
}
