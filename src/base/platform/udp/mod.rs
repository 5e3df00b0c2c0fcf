//! Binds the UDP sockets of the DNS server, and receives and sends datagrams in batches.
//!
//! The functions that run for each datagram are `#[inline]`, so that they are optimized together
//! with the server's loop in another crate.

use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;

use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, RecvMsg, SockaddrStorage, sendmsg, setsockopt,
    sockopt,
};
use socket2::{Domain, Protocol, Socket, Type};

#[cfg(target_os = "linux")]
pub use crate::platform::udp::linux::{QueryBatch, ReplyBatch, bind_server_sockets};
#[cfg(not(target_os = "linux"))]
pub use crate::platform::udp::portable::{QueryBatch, ReplyBatch, bind_server_sockets};

#[cfg(target_os = "linux")]
mod linux;

pub mod portable;

/// A received datagram.
pub struct ReceivedQuery<'b> {
    pub bytes: &'b [u8],
    pub source: SocketAddr,
    /// The datagram's destination address. Only set if the socket is bound to a wildcard address.
    pub local: Option<PacketInfo>,
}

/// The local address that a query was sent to.
#[derive(Clone, Copy)]
pub enum PacketInfo {
    V4(libc::in_pktinfo),
    V6(libc::in6_pktinfo),
}

impl PacketInfo {
    /// Returns the control message that makes the kernel send a reply from this address.
    #[inline]
    fn control_message(&self) -> ControlMessage<'_> {
        match self {
            Self::V4(info) => ControlMessage::Ipv4PacketInfo(info),
            Self::V6(info) => ControlMessage::Ipv6PacketInfo(info),
        }
    }
}

/// Sends one reply to `destination`, from `local`.
/// # Errors
/// Returns the error of `sendmsg`.
pub fn send_single_reply(
    socket: &Socket,
    reply: &[u8],
    destination: SocketAddr,
    local: Option<PacketInfo>,
) -> Result<(), Errno> {
    let from = local.as_ref().map(PacketInfo::control_message);
    let fd = socket.as_raw_fd();
    let flags = MsgFlags::empty();
    let address = SockaddrStorage::from(destination);
    sendmsg(fd, &[IoSlice::new(reply)], from.as_slice(), flags, Some(&address)).map(drop)
}

/// Binds a socket after calling `configure` on it, and returns it with its address.
fn bind_socket(
    address: SocketAddr,
    configure: impl FnOnce(&Socket) -> io::Result<()>,
) -> io::Result<(Socket, SocketAddr)> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    configure(&socket)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    // A large buffer absorbs bursts while the thread is busy. Linux reduces a size above its limit,
    // but macOS rejects it, so try smaller sizes too.
    for bytes in RECEIVE_BUFFER_SIZES {
        if socket.set_recv_buffer_size(bytes).is_ok() {
            break;
        }
    }
    if address.ip().is_unspecified() {
        if address.is_ipv4() {
            setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?;
        } else {
            setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
        }
    }
    socket.bind(&address.into())?;
    let address = socket.local_addr()?.as_socket().unwrap_or(address);
    Ok((socket, address))
}

/// Returns the source and destination of a received message. Returns `None` if it was truncated,
/// since no query is that long.
#[inline]
fn parse_metadata(
    message: &RecvMsg<'_, '_, SockaddrStorage>,
) -> Option<(SocketAddr, Option<PacketInfo>)> {
    if message.flags.contains(MsgFlags::MSG_TRUNC) {
        return None;
    }
    let local = message.cmsgs().ok()?.find_map(|message| match message {
        ControlMessageOwned::Ipv4PacketInfo(info) => Some(PacketInfo::V4(reply_packet_info(info))),
        ControlMessageOwned::Ipv6PacketInfo(info) => Some(PacketInfo::V6(info)),
        _ => None,
    });
    Some((message.address.as_ref().and_then(to_std_socket_addr)?, local))
}

/// Converts the packet info of a query to that of its reply, whose source is `ipi_spec_dst`.
#[inline]
fn reply_packet_info(query: libc::in_pktinfo) -> libc::in_pktinfo {
    // Linux sets `ipi_spec_dst` to the local address. macOS sets only `ipi_addr`, the destination
    // in the IP header.
    let source = if query.ipi_spec_dst.s_addr == 0 { query.ipi_addr } else { query.ipi_spec_dst };
    // An interface index would override the routing table.
    libc::in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: source, ..query }
}

#[inline]
fn to_std_socket_addr(storage: &SockaddrStorage) -> Option<SocketAddr> {
    if let Some(v4) = storage.as_sockaddr_in() {
        return Some(SocketAddr::new(IpAddr::V4(v4.ip()), v4.port()));
    }
    storage.as_sockaddr_in6().map(|v6| SocketAddr::V6((*v6).into()))
}

/// Size of the largest UDP query accepted. Queries are small, and large updates use TCP.
const DATAGRAM_BYTES_MAX: usize = 4_096;

/// The receive buffer sizes to request for each socket, in bytes: 4 MiB, 1 MiB and 256 KiB.
const RECEIVE_BUFFER_SIZES: [usize; 3] = [4 << 20, 1 << 20, 256 << 10];

#[cfg(test)]
mod tests;
