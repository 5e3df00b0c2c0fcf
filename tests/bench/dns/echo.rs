//! Implements a minimal single-threaded UDP echo server with batched I/O, as a performance
//! baseline.

use std::io::{self, Write};
use std::net::{Ipv4Addr, UdpSocket};

use nix::sys::socket::{setsockopt, sockopt};

/// Prints the bound port and serves until killed. A non-zero `size` makes each reply that long,
/// starting with the query's header.
pub(crate) fn serve(size: usize) -> io::Result<()> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    let _ = setsockopt(&socket, sockopt::RcvBuf, &RECEIVE_BUFFER_BYTES);
    let port = socket.local_addr()?.port();
    writeln!(io::stdout(), "{port}")?;
    echo(&socket, size)
}

#[cfg(target_os = "linux")]
fn echo(socket: &UdpSocket, size: usize) -> io::Result<()> {
    use std::io::{IoSlice, IoSliceMut};
    use std::os::fd::AsRawFd;

    use nix::sys::socket::{
        ControlMessage, MsgFlags, MultiHeaders, SockaddrIn, recvmmsg, sendmmsg,
    };

    let fd = socket.as_raw_fd();
    let mut buffers = vec![[0; DATAGRAM_BYTES_MAX]; BATCH_SIZE];
    let mut replies = vec![vec![0; size]; BATCH_SIZE];
    let mut inbox = MultiHeaders::<SockaddrIn>::preallocate(BATCH_SIZE, None);
    let mut outbox = MultiHeaders::<SockaddrIn>::preallocate(BATCH_SIZE, None);
    let mut sources = Vec::with_capacity(BATCH_SIZE);
    let mut lengths = Vec::with_capacity(BATCH_SIZE);
    loop {
        sources.clear();
        lengths.clear();
        {
            let mut slices: Vec<_> = buffers.iter_mut().map(|b| [IoSliceMut::new(b)]).collect();
            let flags = MsgFlags::MSG_WAITFORONE;
            let received = recvmmsg(fd, &mut inbox, slices.iter_mut(), flags, None)?;
            for message in received {
                sources.push(message.address);
                lengths.push(message.bytes);
            }
        }
        let queries =
            buffers.iter().zip(&lengths).map(|(b, length)| b.get(..*length).unwrap_or(&[]));
        if 0 < size {
            for (reply, query) in replies.iter_mut().zip(queries.clone()) {
                let head = reply.len().min(query.len()).min(12);
                reply.splice(..head, query.iter().take(head).copied());
            }
        }
        let slices: Vec<_> = queries
            .zip(&replies)
            .map(|(query, reply)| [IoSlice::new(if 0 < size { reply } else { query })])
            .collect();
        let mut sent = 0;
        while sent < sources.len() {
            let rest = sources.get(sent..).unwrap_or(&[]);
            let slices = slices.iter().skip(sent);
            let control: [ControlMessage<'_>; 0] = [];
            let flags = MsgFlags::empty();
            let count = sendmmsg(fd, &mut outbox, slices, rest, control, flags);
            sent += count.map_or(1, |results| results.count().max(1));
        }
    }
}

#[cfg(not(target_os = "linux"))]
fn echo(socket: &UdpSocket, size: usize) -> io::Result<()> {
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX.max(size)];
    loop {
        let (length, source) = socket.recv_from(&mut buffer)?;
        let reply = buffer.get(..if 0 < size { size } else { length }).unwrap_or(&[]);
        let _ = socket.send_to(reply, source);
    }
}

/// Datagrams per system call, the same as in lictor.
#[cfg(target_os = "linux")]
const BATCH_SIZE: usize = 32;

const DATAGRAM_BYTES_MAX: usize = 4_096;

/// Size of the socket's kernel receive buffer.
const RECEIVE_BUFFER_BYTES: usize = 4 * 1024 * 1024;
