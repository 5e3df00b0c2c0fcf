//! Selects the cryptography that rustls uses.

use rustls::crypto::CryptoProvider;

/// Returns ring's algorithms.
#[must_use]
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but gossip, DNSSEC and TSIG need it anyway, \
              and aws-lc-rs would add a second, much larger C library to every build"
)]
pub fn ring_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
