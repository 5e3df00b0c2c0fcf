//! Implements the `math` template function, which does arithmetic on addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use crate::network::template::interfaces::InterfaceAddress;

/// Evaluates `math OPERATION VALUE` for one interface address. `address` adds an offset to the
/// address, `network` selects an address by its index in the network, and `mask` applies a prefix
/// length.
pub(super) fn eval_address_arithmetic(
    operation: &str,
    value: &str,
    address: &InterfaceAddress,
) -> Result<InterfaceAddress, String> {
    let net = address.net;
    let (ip, length) = match operation.to_lowercase().as_str() {
        "address" => {
            (offset_address(net.addr(), parse_signed_offset(value, net)?), net.prefix_len())
        }
        "network" => {
            (nth_address_in_network(net, parse_signed_offset(value, net)?), net.prefix_len())
        }
        "mask" => {
            let bits: Option<u8> = value.parse().ok();
            let wider = bits.and_then(|bits| IpNet::new(net.addr(), bits).ok());
            let wider = wider.ok_or_else(|| {
                format!("`{}` cannot have a mask of `{value}` bits", address.to_sockaddr_string())
            })?;
            (wider.network(), wider.prefix_len().min(net.prefix_len()))
        }
        _ => {
            return Err(format!(
                "`math` has no operation {operation:?}; valid operations are address, mask and network"
            ));
        }
    };
    let net = IpNet::new(ip, length).map_err(|error| error.to_string())?;
    Ok(InterfaceAddress { net, ..address.clone() })
}

/// Adds `offset` to the address, wrapping around on overflow.
fn offset_address(ip: IpAddr, offset: i64) -> IpAddr {
    match ip {
        IpAddr::V4(v4) => {
            // Truncation is safe, because only the low 32 bits affect a sum modulo 2^32.
            #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "modulo")]
            let offset = offset as u32;
            IpAddr::V4(Ipv4Addr::from_bits(v4.to_bits().wrapping_add(offset)))
        }
        IpAddr::V6(v6) => {
            IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits().wrapping_add_signed(offset.into())))
        }
    }
}

/// Returns the address at index `number` in the network. Negative indexes count from the end, and
/// out-of-range indexes wrap around.
fn nth_address_in_network(net: IpNet, number: i64) -> IpAddr {
    let hosts = match net.hostmask() {
        IpAddr::V4(mask) => u128::from(mask.to_bits()),
        IpAddr::V6(mask) => mask.to_bits(),
    };
    let number = 0_u128.wrapping_add_signed(number.into()) & hosts;
    match net.network() {
        IpAddr::V4(v4) => {
            let number = u32::try_from(number).unwrap_or(0);
            IpAddr::V4(Ipv4Addr::from_bits(v4.to_bits() | number))
        }
        IpAddr::V6(v6) => IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() | number)),
    }
}

/// Parses an offset, which needs an explicit sign and cannot exceed the size of the address family.
fn parse_signed_offset(value: &str, net: IpNet) -> Result<i64, String> {
    let has_sign = value.starts_with(['+', '-']);
    let is_in_range = |number: &i64| match net {
        IpNet::V4(_) => (-(1 << 32)..1 << 32).contains(number),
        IpNet::V6(_) => true,
    };
    let number = if has_sign { value.parse().ok().filter(is_in_range) } else { None };
    number.ok_or_else(|| {
        format!("`math` needs a whole number with a sign, such as \"+1\", not {value:?}")
    })
}
