//! Bytes as what another agent of the pool sends: a frame that is understood stays the same when it is passed on.

use lictor_cluster::gossip::{is_valid_datagram, reencode_frame};

/// Reads bytes as a datagram, and as a frame on a stream.
pub(crate) fn gossip(bytes: &[u8]) {
    assert!(!is_valid_datagram(bytes) || 5 < bytes.len());
    if let Some(written) = reencode_frame(bytes) {
        assert_eq!(reencode_frame(&written).as_ref(), Some(&written));
    }
}
