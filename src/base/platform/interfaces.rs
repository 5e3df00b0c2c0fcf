//! Reports changes of the host's network interfaces, and the lifetimes of their addresses.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt as _};
use socket2::Socket;
use tokio::net::UdpSocket;

/// Yields an item whenever the interfaces may have changed. Without rtnetlink(7), that is periodically.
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

/// Says whether an address is expected to last. IPv4 addresses are always stable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AddressLifetime {
    #[default]
    Stable,
    /// The address is temporary (RFC 8981), or has not passed duplicate address detection.
    Transient,
    /// Its preferred lifetime has ended (RFC 4862 §5.5.4).
    Deprecated,
}

/// Returns the lifetimes by interface and address. The map is empty on systems other than Linux.
#[must_use]
pub fn read_ipv6_lifetimes() -> HashMap<(Arc<str>, IpAddr), AddressLifetime> {
    parse_ipv6_lifetimes(&fs_err::read_to_string("/proc/self/net/if_inet6").unwrap_or_default())
}

fn parse_ipv6_lifetimes(table: &str) -> HashMap<(Arc<str>, IpAddr), AddressLifetime> {
    let rows = table.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        let ip = Ipv6Addr::from_bits(u128::from_str_radix(fields.next()?, 16).ok()?);
        let flags = u32::from_str_radix(fields.nth(3)?, 16).ok()?;
        let lifetime = if flags & IFA_F_DEPRECATED != 0 {
            AddressLifetime::Deprecated
        } else if flags & (IFA_F_TEMPORARY | IFA_F_TENTATIVE) != 0 {
            AddressLifetime::Transient
        } else {
            AddressLifetime::Stable
        };
        Some(((fields.next()?.into(), ip.into()), lifetime))
    });
    rows.collect()
}

const POLL_INTERVAL: Duration = Duration::from_secs(1);

// The address flags of rtnetlink(7).
const IFA_F_TEMPORARY: u32 = 0x01;
const IFA_F_DEPRECATED: u32 = 0x20;
const IFA_F_TENTATIVE: u32 = 0x40;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_flags_give_the_lifetime() {
        let table = "fd000000000000000000000000000001 02 40 00 80     eth0
            fd000000000000000000000000000002 02 40 00 01     eth0
            fd000000000000000000000000000003 02 40 00 c0     eth0
            fd000000000000000000000000000004 02 40 00 21     eth0";
        let lifetimes = parse_ipv6_lifetimes(table);
        let found = [1, 2, 3, 4]
            .map(|it| lifetimes[&("eth0".into(), [0xfd00, 0, 0, 0, 0, 0, 0, it].into())]);
        assert_eq!(format!("{found:?}"), "[Stable, Transient, Transient, Deprecated]");
    }
}
