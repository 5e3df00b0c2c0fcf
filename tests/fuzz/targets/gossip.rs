//! Fuzzes gossip message decoding: re-encoding a decoded frame must be idempotent.

use lictor_cluster::gossip::{is_valid_datagram, reencode_frame};

/// Decodes `bytes` as a datagram and as a stream frame.
pub(crate) fn gossip(bytes: &[u8]) {
    assert!(!is_valid_datagram(bytes) || 5 < bytes.len());
    if let Some(written) = reencode_frame(bytes) {
        assert_eq!(reencode_frame(&written).as_ref(), Some(&written));
    }
}
