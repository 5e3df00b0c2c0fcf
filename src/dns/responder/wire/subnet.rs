//! Validates and parses the EDNS Client Subnet option (RFC 7871).

use std::net::IpAddr;

/// Returns whether a client subnet option is valid (RFC 7871 §6). It must have a known family, a
/// scope of 0, exactly the address bytes that the prefix needs, and no bits set after the prefix.
pub(in crate::responder) fn is_valid_client_subnet(value: &[u8]) -> bool {
    let Some((&[family_high, family, prefix, scope], address)) = value.split_first_chunk::<4>()
    else {
        return false;
    };
    let bits_max = match (family_high, family) {
        // Family 1 is IPv4, and family 2 is IPv6 (RFC 7871 §6).
        (0, 1) => 32,
        (0, 2) => 128,
        _ => return false,
    };
    let spare = (8 - prefix % 8) % 8;
    let is_clear = address.last().is_none_or(|last| u32::from(*last) & ((1 << spare) - 1) == 0);
    prefix <= bits_max && scope == 0 && address.len() == usize::from(prefix.div_ceil(8)) && is_clear
}

/// Returns the address in a client subnet option, with the omitted bits set to zero.
pub(in crate::responder) fn client_subnet_address(subnet: &[u8]) -> Option<IpAddr> {
    let (&[_, family, ..], address) = subnet.split_first_chunk::<4>()?;
    let mut bytes = [0; 16];
    bytes.get_mut(..address.len())?.copy_from_slice(address);
    match family {
        1 => bytes.first_chunk::<4>().map(|bytes| IpAddr::from(*bytes)),
        _ => Some(IpAddr::from(bytes)),
    }
}
