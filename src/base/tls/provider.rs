//! Selects the cryptography that rustls uses.

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};

/// Returns ring's algorithms. The key exchange groups have Go's order, because rustls would begin with
/// P-384, which makes a handshake several times as expensive.
#[must_use]
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but gossip, DNSSEC and TSIG need it anyway, \
              and aws-lc-rs would add a second, much larger C library to every build"
)]
pub fn ring_provider() -> CryptoProvider {
    let kx_groups = vec![X25519, SECP256R1, SECP384R1];
    CryptoProvider { kx_groups, ..rustls::crypto::ring::default_provider() }
}

#[test]
fn client_offers_a_key_share_for_x25519() {
    assert_eq!(ring_provider().kx_groups[0].name(), rustls::NamedGroup::X25519);
}
