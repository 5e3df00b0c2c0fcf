//! Reports changes of the host's network interfaces and their addresses.

use std::io;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt as _};
use socket2::Socket;
use tokio::net::UdpSocket;

/// Yields an item whenever the interfaces may have changed. Without rtnetlink(7), that is periodically.
#[must_use]
pub fn watch_interfaces() -> BoxStream<'static, ()> {
    // `recv` works on any datagram socket, whereas `AsyncFd` would need unsafe code.
    let socket = subscribe().and_then(|it| UdpSocket::from_std(it.into())).ok();
    let changes = stream::unfold(socket, |socket| async {
        let has_event = match &socket {
            Some(socket) => discard_events(socket).await.is_ok(),
            None => false,
        };
        if !has_event {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Some(((), socket))
    });
    changes.boxed()
}

/// Waits for an event, and reads all that are queued. An overflow of the queue is an error.
async fn discard_events(socket: &UdpSocket) -> io::Result<()> {
    socket.recv(&mut [0]).await?;
    while socket.try_recv(&mut [0]).is_ok() {}
    Ok(())
}

#[cfg(target_os = "linux")]
fn subscribe() -> io::Result<Socket> {
    use std::os::fd::AsRawFd as _;

    use nix::libc::{
        AF_NETLINK, NETLINK_ROUTE, RTMGRP_IPV4_IFADDR, RTMGRP_IPV6_IFADDR, RTMGRP_LINK,
    };
    use nix::sys::socket::{NetlinkAddr, bind};

    let socket = Socket::new(AF_NETLINK.into(), socket2::Type::DGRAM, Some(NETLINK_ROUTE.into()))?;
    socket.set_nonblocking(true)?;
    let groups = (RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR).unsigned_abs();
    bind(socket.as_raw_fd(), &NetlinkAddr::new(0, groups))?;
    Ok(socket)
}

#[cfg(not(target_os = "linux"))]
fn subscribe() -> io::Result<Socket> {
    Err(io::ErrorKind::Unsupported.into())
}

const POLL_INTERVAL: Duration = Duration::from_secs(1);
