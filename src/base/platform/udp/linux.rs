//! Receives and sends batches of datagrams with `recvmmsg` and `sendmmsg`, through nix's safe
//! wrappers.
//!
//! nix applies the same control messages to every message of a `sendmmsg` call, so all replies in
//! one call share a source address. Replies from different source addresses need separate calls,
//! which only happens on a socket bound to a wildcard address.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;

use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{
    ControlMessage, MsgFlags, MultiHeaders, SockaddrStorage, recvmmsg, sendmmsg,
};
use socket2::Socket;

use crate::platform::udp::{
    DATAGRAM_BYTES_MAX, PacketInfo, ReceivedQuery, bind_socket, parse_metadata,
};

/// Binds one socket per CPU with `SO_REUSEPORT`, and returns them with their address. With port 0,
/// all of them share the port chosen for the first.
/// # Errors
/// Returns an error if a socket cannot be configured or bound.
pub fn bind_server_sockets(address: SocketAddr) -> io::Result<(Vec<Socket>, SocketAddr)> {
    let bind = |address| bind_socket(address, |socket| socket.set_reuse_port(true));
    let (first, address) = bind(address)?;
    let mut sockets = vec![first];
    for _ in 1..crate::platform::process::worker_count() {
        sockets.push(bind(address)?.0);
    }
    Ok((sockets, address))
}

/// The buffers for receiving one batch of queries.
pub struct QueryBatch {
    buffers: Box<[[u8; DATAGRAM_BYTES_MAX]; BATCH_SIZE]>,
    /// Per-datagram headers, filled in by the kernel.
    headers: MultiHeaders<SockaddrStorage>,
}

impl Default for QueryBatch {
    fn default() -> Self {
        #[expect(
            clippy::large_stack_arrays,
            reason = "128 KiB, once per thread, and moved to the heap"
        )]
        let buffers = Box::new([[0; DATAGRAM_BYTES_MAX]; BATCH_SIZE]);
        Self { buffers, headers: allocate_receive_headers() }
    }
}

impl QueryBatch {
    /// Blocks until at least one datagram has arrived, then passes the batch to `handle`.
    /// # Errors
    /// Returns the error of `recvmmsg`, which is `EAGAIN` after a read timeout.
    pub fn receive(
        &mut self,
        socket: &Socket,
        handle: impl FnOnce(&mut dyn Iterator<Item = ReceivedQuery<'_>>),
    ) -> Result<(), Errno> {
        let mut is_control_lost = false;
        {
            let mut slices = self.buffers.each_mut().map(|buffer| [IoSliceMut::new(buffer)]);
            // Block for the first datagram only, then take any others that are already queued.
            let flags = MsgFlags::MSG_WAITFORONE;
            let fd = socket.as_raw_fd();
            let received = recvmmsg(fd, &mut self.headers, slices.iter_mut(), flags, None)?;
            let mut datagrams = received.filter_map(|message| {
                is_control_lost |= message.flags.contains(MsgFlags::MSG_CTRUNC);
                let (source, local) = parse_metadata(&message)?;
                Some(ReceivedQuery { bytes: message.iovs().next()?, source, local })
            });
            handle(&mut datagrams);
        }
        if is_control_lost {
            // A control message was truncated (`MSG_CTRUNC`). The kernel reduces each header's
            // control buffer length to the bytes that it used, and nix does not restore it for the
            // next call, so allocate new headers.
            self.headers = allocate_receive_headers();
        }
        Ok(())
    }
}

fn allocate_receive_headers() -> MultiHeaders<SockaddrStorage> {
    MultiHeaders::preallocate(BATCH_SIZE, Some(nix::cmsg_space!(libc::in6_pktinfo)))
}

impl PacketInfo {
    /// Returns whether replies for `self` and `other` have the same source address.
    #[inline]
    fn has_same_address(self, other: Self) -> bool {
        match (self, other) {
            (Self::V4(one), Self::V4(other)) => {
                one.ipi_spec_dst.s_addr == other.ipi_spec_dst.s_addr
            }
            (Self::V6(one), Self::V6(other)) => {
                one.ipi6_addr.s6_addr == other.ipi6_addr.s6_addr
                    && one.ipi6_ifindex == other.ipi6_ifindex
            }
            (Self::V4(_), Self::V6(_)) | (Self::V6(_), Self::V4(_)) => false,
        }
    }
}

/// Replies queued to be sent with one system call.
pub struct ReplyBatch {
    /// The reply currently being written.
    draft: Vec<u8>,
    /// The encoded replies. Buffers past `addresses.len()` are empty and kept for reuse.
    replies: Box<[Vec<u8>; BATCH_SIZE]>,
    /// The destination of each queued reply.
    addresses: Vec<Option<SockaddrStorage>>,
    /// The source address of all queued replies. Only set if the socket is bound to a wildcard
    /// address.
    local: Option<PacketInfo>,
    /// Message headers for `sendmmsg`, without control messages.
    headers: MultiHeaders<SockaddrStorage>,
    /// Message headers for `sendmmsg`, with space for the source address control message.
    headers_with_source: MultiHeaders<SockaddrStorage>,
}

impl Default for ReplyBatch {
    fn default() -> Self {
        Self {
            draft: Vec::new(),
            replies: Box::new([const { Vec::new() }; BATCH_SIZE]),
            addresses: Vec::with_capacity(BATCH_SIZE),
            local: None,
            headers: MultiHeaders::preallocate(BATCH_SIZE, None),
            headers_with_source: allocate_receive_headers(),
        }
    }
}

impl ReplyBatch {
    /// Returns the buffer to encode the next reply into. Call `push` afterwards to queue the reply
    /// for sending.
    #[inline]
    pub fn draft(&mut self) -> &mut Vec<u8> {
        &mut self.draft
    }

    /// Queues the reply in the `draft` buffer for `destination`, to be sent from `local`. Flushes
    /// the batch if it is full or the source address changes.
    #[inline]
    pub fn push(&mut self, destination: SocketAddr, local: Option<PacketInfo>, socket: &Socket) {
        let is_same = match (self.local, local) {
            (None, None) => true,
            (Some(one), Some(other)) => one.has_same_address(other),
            (Some(_), None) | (None, Some(_)) => false,
        };
        if !is_same {
            self.send(socket);
            self.local = local;
        }
        if let Some(buffer) = self.replies.get_mut(self.addresses.len()) {
            std::mem::swap(buffer, &mut self.draft);
            self.addresses.push(Some(SockaddrStorage::from(destination)));
        }
        if self.addresses.len() == BATCH_SIZE {
            self.send(socket);
        }
    }

    /// Sends the queued replies.
    #[inline]
    pub fn send(&mut self, socket: &Socket) {
        let mut sent = 0;
        while let Some(addresses) = self.addresses.get(sent..).filter(|rest| !rest.is_empty()) {
            let slices = self.replies.each_ref().map(|reply| [IoSlice::new(reply)]);
            let slices = slices.iter().skip(sent);
            let fd = socket.as_raw_fd();
            let flags = MsgFlags::empty();
            let count = match &self.local {
                None => {
                    let headers = &mut self.headers;
                    sendmmsg(fd, headers, slices, addresses, NO_CONTROL, flags).map(Iterator::count)
                }
                Some(local) => {
                    let headers = &mut self.headers_with_source;
                    let from = [local.control_message()];
                    sendmmsg(fd, headers, slices, addresses, from, flags).map(Iterator::count)
                }
            };
            sent += match count {
                Ok(count) => count.max(1),
                Err(errno) => {
                    // A `sendmmsg` error applies only to the first unsent reply, so skip that reply
                    // and try the others.
                    tracing::debug!(%errno, "a reply could not be sent");
                    1
                }
            };
        }
        for reply in self.replies.iter_mut().take(self.addresses.len()) {
            reply.clear();
            // Shrink the buffer, so that a few large answers do not pin memory forever.
            reply.shrink_to(REPLY_BYTES_RETAINED);
        }
        self.addresses.clear();
    }
}

/// A socket bound to a specific address needs no control messages.
const NO_CONTROL: [ControlMessage<'static>; 0] = [];

/// Maximum number of datagrams received or sent per system call.
const BATCH_SIZE: usize = 32;

/// Capacity that each reply buffer may keep between batches.
const REPLY_BYTES_RETAINED: usize = 4_096;
