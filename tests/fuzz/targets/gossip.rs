//! Bytes as what another agent of the pool sends: a frame that is understood stays the same when it is passed on.

use lictor_cluster::gossip::{read_datagram, rewrite_frame};

/// Reads bytes as a datagram, and as a frame on a stream.
pub(crate) fn gossip(bytes: &[u8]) {
    assert!(!read_datagram(bytes) || 5 < bytes.len());
    if let Some(written) = rewrite_frame(bytes) {
        assert_eq!(rewrite_frame(&written).as_ref(), Some(&written));
    }
}
