//! Receives and sends batches of datagrams with `recvmmsg` and `sendmmsg`, through nix's safe
//! wrappers.
//!
//! nix applies the same control messages to every message of a `sendmmsg` call, so all replies in
//! one call share a source address. Replies from different source addresses need separate calls,
//! which only happens on a socket bound to a wildcard address.

use std::io::{IoSlice, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;

use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, MultiHeaders, RecvMsg, SockaddrStorage,
    recvmmsg, sendmmsg, sendmsg,
};
use socket2::Socket;

pub(in crate::server::dns::udp) struct ReceivedQuery<'b> {
    pub(in crate::server::dns::udp) bytes: &'b [u8],
    pub(in crate::server::dns::udp) source: SocketAddr,
    /// The datagram's destination address. Only set if the socket is bound to a wildcard address.
    pub(in crate::server::dns::udp) local: Option<PacketInfo>,
}

/// The local address that a query was sent to.
#[derive(Clone, Copy)]
pub(in crate::server::dns::udp) enum PacketInfo {
    V4(libc::in_pktinfo),
    V6(libc::in6_pktinfo),
}

impl PacketInfo {
    /// Returns the control message that makes the kernel send a reply from this address.
    fn control_message(&self) -> ControlMessage<'_> {
        match self {
            Self::V4(info) => ControlMessage::Ipv4PacketInfo(info),
            Self::V6(info) => ControlMessage::Ipv6PacketInfo(info),
        }
    }

    /// Returns whether replies for `self` and `other` have the same source address.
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

/// The buffers for receiving one batch of queries.
pub(in crate::server::dns::udp) struct QueryBatch {
    buffers: Box<[[u8; DATAGRAM_BYTES_MAX]; BATCH_SIZE]>,
    /// Per-datagram headers, filled in by the kernel.
    headers: MultiHeaders<SockaddrStorage>,
}

impl QueryBatch {
    pub(in crate::server::dns::udp) fn new() -> Self {
        #[expect(
            clippy::large_stack_arrays,
            reason = "128 KiB, once per thread, and moved to the heap"
        )]
        let buffers = Box::new([[0; DATAGRAM_BYTES_MAX]; BATCH_SIZE]);
        Self { buffers, headers: allocate_receive_headers() }
    }

    /// Blocks until at least one datagram has arrived, then passes the batch to `handle`.
    pub(in crate::server::dns::udp) fn receive(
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
                parse_datagram(&message)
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

/// Converts a received message. Returns `None` if it was truncated, since no query is that long.
fn parse_datagram<'b>(message: &RecvMsg<'_, 'b, SockaddrStorage>) -> Option<ReceivedQuery<'b>> {
    if message.flags.contains(MsgFlags::MSG_TRUNC) {
        return None;
    }
    let local = message.cmsgs().ok()?.find_map(|message| match message {
        // `ipi_spec_dst` is the address the packet arrived at, and becomes the reply's source.
        // Clear the interface index, which would override the routing table.
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            Some(PacketInfo::V4(libc::in_pktinfo { ipi_ifindex: 0, ..info }))
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => Some(PacketInfo::V6(info)),
        _ => None,
    });
    let source = message.address.as_ref().and_then(to_std_socket_addr)?;
    Some(ReceivedQuery { bytes: message.iovs().next()?, source, local })
}

fn to_std_socket_addr(storage: &SockaddrStorage) -> Option<SocketAddr> {
    if let Some(v4) = storage.as_sockaddr_in() {
        return Some(SocketAddr::new(IpAddr::V4(v4.ip()), v4.port()));
    }
    storage.as_sockaddr_in6().map(|v6| SocketAddr::V6((*v6).into()))
}

/// Replies queued to be sent with one system call.
pub(in crate::server::dns::udp) struct ReplyBatch {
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

impl ReplyBatch {
    pub(in crate::server::dns::udp) fn new() -> Self {
        Self {
            draft: Vec::new(),
            replies: Box::new([const { Vec::new() }; BATCH_SIZE]),
            addresses: Vec::with_capacity(BATCH_SIZE),
            local: None,
            headers: MultiHeaders::preallocate(BATCH_SIZE, None),
            headers_with_source: allocate_receive_headers(),
        }
    }

    /// Returns the buffer to encode the next reply into. Call `push` afterwards to queue the reply
    /// for sending.
    pub(in crate::server::dns::udp) fn draft(&mut self) -> &mut Vec<u8> {
        &mut self.draft
    }

    /// Queues the reply in the `draft` buffer for `destination`, to be sent from `local`. Flushes
    /// the batch if it is full or the source address changes.
    pub(in crate::server::dns::udp) fn push(
        &mut self,
        destination: SocketAddr,
        local: Option<PacketInfo>,
        socket: &Socket,
    ) {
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

    pub(in crate::server::dns::udp) fn send(&mut self, socket: &Socket) {
        let mut sent = 0;
        while let Some(addresses) = self.addresses.get(sent..).filter(|rest| !rest.is_empty()) {
            let slices = self.replies.each_ref().map(|reply| [IoSlice::new(reply)]);
            let slices = slices.iter().skip(sent);
            let (fd, flags) = (socket.as_raw_fd(), MsgFlags::empty());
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

pub(in crate::server::dns::udp) fn send_single_reply(
    socket: &Socket,
    reply: &[u8],
    destination: SocketAddr,
    local: Option<PacketInfo>,
) -> Result<(), Errno> {
    let from = local.as_ref().map(PacketInfo::control_message);
    let (fd, flags) = (socket.as_raw_fd(), MsgFlags::empty());
    let address = SockaddrStorage::from(destination);
    sendmsg(fd, &[IoSlice::new(reply)], from.as_slice(), flags, Some(&address)).map(drop)
}

/// A socket bound to a specific address needs no control messages.
const NO_CONTROL: [ControlMessage<'static>; 0] = [];

/// Maximum number of datagrams received or sent per system call.
const BATCH_SIZE: usize = 32;

/// Capacity that each reply buffer may keep between batches.
const REPLY_BYTES_RETAINED: usize = 4_096;

/// Size of the largest UDP query accepted. Queries are small, and large updates use TCP.
const DATAGRAM_BYTES_MAX: usize = 4_096;
