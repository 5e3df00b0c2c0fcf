//! Detects the agents of an encrypted pool without having its key, and without joining it.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use lictor_base::accept::find_among_connections;
use lictor_base::model::limits::GOSSIP_STREAMS_MAX;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::gossip::keyring::Keyring;
use crate::gossip::pool::is_source_allowed;
use crate::gossip::sockets::{GossipStream, PoolSockets};
use crate::gossip::wire::{self, ENCRYPTED_BYTE, FrameError, VERSION_BYTE, WireFormatError};

impl PoolSockets {
    /// Waits for a connection that sends an encrypted frame, and returns its source. Datagrams are
    /// ignored, because their source can be forged. Returns `None` if the listener fails.
    pub async fn wait_for_encrypted_caller(&self, allowed: &[IpNet]) -> Option<IpAddr> {
        let inspect = |stream, source: SocketAddr| async move {
            let ip = source.ip();
            (is_source_allowed(allowed, ip) && has_encrypted_frame(stream).await).then_some(ip)
        };
        find_among_connections(&self.incoming, GOSSIP_STREAMS_MAX, inspect).await
    }

    /// Returns whether the agent at `to` requires encryption. The request is in plaintext, so that
    /// the agent does not mistake this one for a member of another pool.
    pub async fn is_encrypted_agent(&self, to: SocketAddr) -> bool {
        let Ok(mut stream) = self.dialer.dial(to).await else { return false };
        let mut reply = [0; 5];
        stream.write_all(&[VERSION_BYTE, 0, 0, 0, 0]).await.is_ok()
            && stream.read_exact(&mut reply).await.is_ok()
            && reply == [ENCRYPTED_BYTE, 0, 0, 0, 0]
    }
}

async fn has_encrypted_frame(mut stream: GossipStream) -> bool {
    let frame = wire::read_frame(&mut stream, &Keyring::default()).await;
    matches!(frame, Err(FrameError::Version(WireFormatError::MissingKey)))
}
