//! Receives and sends "batches" of one datagram with `recvmsg` and `sendmsg`. The types have the
//! same methods as those for Linux.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::time::Duration;

use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{MsgFlags, SockaddrStorage, recvmsg};
use socket2::Socket;

use crate::platform::udp::{
    DATAGRAM_BYTES_MAX, PacketInfo, ReceivedQuery, bind_socket, parse_metadata, send_single_reply,
};

/// Binds a single socket, because `SO_REUSEPORT` does not distribute datagrams on macOS.
///
/// The socket has a read timeout, because `shutdown` does not wake a thread that is blocked on an
/// unconnected socket there.
/// # Errors
/// Returns an error if the socket cannot be configured or bound.
pub fn bind_server_sockets(address: SocketAddr) -> io::Result<(Vec<Socket>, SocketAddr)> {
    let (socket, address) =
        bind_socket(address, |socket| socket.set_read_timeout(Some(READ_TIMEOUT)))?;
    Ok((vec![socket], address))
}

/// The buffers for receiving one query.
pub struct QueryBatch {
    buffer: Vec<u8>,
    control: Vec<u8>,
}

impl Default for QueryBatch {
    fn default() -> Self {
        Self { buffer: vec![0; DATAGRAM_BYTES_MAX], control: nix::cmsg_space!(libc::in6_pktinfo) }
    }
}

impl QueryBatch {
    /// Blocks until a datagram has arrived, then passes it to `handle`.
    /// # Errors
    /// Returns the error of `recvmsg`, which is `EAGAIN` after a read timeout.
    pub fn receive(
        &mut self,
        socket: &Socket,
        handle: impl FnOnce(&mut dyn Iterator<Item = ReceivedQuery<'_>>),
    ) -> Result<(), Errno> {
        let mut slices = [IoSliceMut::new(&mut self.buffer)];
        let fd = socket.as_raw_fd();
        let control = Some(self.control.as_mut_slice());
        let message = recvmsg::<SockaddrStorage>(fd, &mut slices, control, MsgFlags::empty())?;
        let length = message.bytes;
        let metadata = parse_metadata(&message);
        let query = metadata.zip(self.buffer.get(..length));
        let query = query.map(|((source, local), bytes)| ReceivedQuery { bytes, source, local });
        handle(&mut query.into_iter());
        Ok(())
    }
}

/// Sends each reply immediately.
#[derive(Default)]
pub struct ReplyBatch {
    draft: Vec<u8>,
}

impl ReplyBatch {
    /// Returns the buffer to encode the next reply into.
    pub fn draft(&mut self) -> &mut Vec<u8> {
        &mut self.draft
    }

    /// Sends the reply in the `draft` buffer to `destination`, from `local`.
    pub fn push(&mut self, destination: SocketAddr, local: Option<PacketInfo>, socket: &Socket) {
        if let Err(errno) = send_single_reply(socket, &self.draft, destination, local) {
            tracing::debug!(%errno, "a reply could not be sent");
        }
        self.draft.clear();
    }

    /// Does nothing, because `push` has sent every reply.
    pub fn send(&mut self, _socket: &Socket) {}
}

/// How often an idle thread can check whether it should stop.
const READ_TIMEOUT: Duration = Duration::from_millis(250);
