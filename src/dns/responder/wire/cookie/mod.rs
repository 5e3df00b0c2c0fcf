//! Generates DNS server cookies (RFC 7873) in the interoperable format of RFC 9018.
//!
//! A cookie proves that a client can receive packets at its source address. Every client that sends
//! a cookie gets one back, but cookies are never required, because the size limit on responses
//! already bounds abuse. An invalid, forged or expired server cookie is therefore silently
//! replaced, as RFC 7873 §5.2.4 specifies for servers that answer anyway.

use std::hash::Hasher;
use std::net::IpAddr;

use lictor_base::model::time::Now;
use siphasher::sip::SipHasher24;

/// The secret key for generating DNS server cookies. All DNS servers that share an IP address, such
/// as an anycast address, must use the same key.
#[derive(Clone, Copy)]
pub struct CookieSecret(pub [u8; 16]);

impl std::fmt::Debug for CookieSecret {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("CookieSecret")
    }
}

/// Returns whether a COOKIE option has a valid length: an 8-byte client cookie, optionally followed
/// by a server cookie of 8 to 32 bytes (RFC 7873 §4).
pub(in crate::responder) fn has_valid_cookie_length(value: &[u8]) -> bool {
    matches!(value.len(), CLIENT_BYTES | 16..=40)
}

/// Generates the response cookie for a client whose COOKIE option was `value`.
pub(in crate::responder) fn generate_cookie(
    value: &[u8],
    source: IpAddr,
    now: Now,
    secret: CookieSecret,
) -> [u8; COOKIE_BYTES] {
    let mut cookie = [0; COOKIE_BYTES];
    // RFC 9018 §4.2: version 1, three reserved bytes, and a timestamp in seconds that wraps at 32
    // bits.
    let seconds = u32::try_from((now.0 / 1_000) & 0xFFFF_FFFF).unwrap_or_default();
    let parts = [value.get(..CLIENT_BYTES).unwrap_or_default(), &[1, 0, 0, 0]];
    for (to, from) in cookie.iter_mut().zip(parts.into_iter().flatten()) {
        *to = *from;
    }
    let (before, rest) = cookie.split_at_mut(CLIENT_BYTES + 4);
    let (stamp, hash) = rest.split_at_mut(4);
    stamp.copy_from_slice(&seconds.to_be_bytes());
    // RFC 9018 §4.4: the hash is SipHash-2-4 over the preceding fields and the client's IP address.
    let mut hasher = SipHasher24::new_with_key(&secret.0);
    hasher.write(before);
    hasher.write(stamp);
    match source.to_canonical() {
        IpAddr::V4(ip) => hasher.write(&ip.octets()),
        IpAddr::V6(ip) => hasher.write(&ip.octets()),
    }
    hash.copy_from_slice(&hasher.finish().to_le_bytes());
    cookie
}

/// Length of the client cookie.
const CLIENT_BYTES: usize = 8;

/// Length of a generated cookie: the client cookie plus the server cookie.
pub(in crate::responder) const COOKIE_BYTES: usize = 24;

#[cfg(test)]
mod tests;
