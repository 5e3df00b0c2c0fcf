//! Formats the attributes of an interface address for the `attr` and `join` template functions.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;

use crate::network::template::interfaces::InterfaceAddress;

/// Formats the attribute `name` of each address and joins the results with `separator`.
pub(super) fn join_address_attributes(
    name: &str,
    separator: &str,
    list: &[InterfaceAddress],
) -> Result<String, String> {
    let texts = list.iter().map(|address| format_attribute(name, address));
    Ok(texts.collect::<Result<Vec<_>, _>>()?.join(separator))
}

pub(super) fn format_attribute(name: &str, address: &InterfaceAddress) -> Result<String, String> {
    let net = address.net;
    let ip = net.addr();
    Ok(match (name.to_lowercase().as_str(), net) {
        ("name", _) => address.name.to_string(),
        ("flags", _) => address.format_flags(),
        ("string", _) => address.to_sockaddr_string(),
        ("type", IpNet::V4(_)) => "IPv4".to_owned(),
        ("type", IpNet::V6(_)) => "IPv6".to_owned(),
        ("address" | "host", _) => ip.to_string(),
        // Interface addresses have no port.
        ("port", _) => "0".to_owned(),
        ("netmask", _) => net.netmask().to_string(),
        ("mask_bits", _) => net.prefix_len().to_string(),
        ("binary", IpNet::V4(v4)) => format!("{:032b}", v4.addr().to_bits()),
        ("binary", IpNet::V6(v6)) => format!("{:0128b}", v6.addr().to_bits()),
        ("hex", IpNet::V4(v4)) => format!("{:08x}", v4.addr().to_bits()),
        ("hex", IpNet::V6(v6)) => format!("{:032x}", v6.addr().to_bits()),
        // Skip the network and broadcast addresses, except in /31 (RFC 3021) and /32 networks.
        ("first_usable", IpNet::V4(v4)) if v4.prefix_len() < 31 => {
            Ipv4Addr::from_bits(v4.network().to_bits() + 1).to_string()
        }
        ("last_usable", IpNet::V4(v4)) if v4.prefix_len() < 31 => {
            Ipv4Addr::from_bits(v4.broadcast().to_bits() - 1).to_string()
        }
        ("network" | "first_usable", _) => net.network().to_string(),
        ("last_usable", _) | ("broadcast", IpNet::V4(_)) => net.broadcast().to_string(),
        ("octets", _) => octets(ip).iter().map(u8::to_string).collect::<Vec<_>>().join(" "),
        ("size", _) => match 1_u128.checked_shl(u32::from(net.max_prefix_len() - net.prefix_len()))
        {
            Some(size) => size.to_string(),
            None => "340282366920938463463374607431768211456".to_owned(),
        },
        ("uint32", IpNet::V4(v4)) => v4.addr().to_bits().to_string(),
        ("uint128", IpNet::V6(v6)) => v6.addr().to_bits().to_string(),
        _ => {
            return Err(format!(
                "`{}` has no attribute {name:?}; valid attributes are address, binary, broadcast, \
                 first_usable, flags, hex, host, last_usable, mask_bits, name, netmask, network, \
                 octets, port, size, string, type, uint32 (IPv4) and uint128 (IPv6)",
                address.to_sockaddr_string()
            ));
        }
    })
}

fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(v4) => v4.octets().to_vec(),
        IpAddr::V6(v6) => v6.octets().to_vec(),
    }
}
