//! Finds the default route, sets platform-specific socket options, and sends Unix datagrams.

use std::ffi::OsStr;
use std::io::{self, IoSlice};
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use nix::sys::socket::{ControlMessage, MsgFlags, UnixAddr, sendmsg};
use socket2::Socket;

use crate::platform::{IS_LINUX, utility_output};

/// Returns the interface of the default IPv4 route. Returns `None` if there is no such route, or if
/// the routing table is hidden, as by a systemd unit.
#[must_use]
pub fn default_route_interface() -> Option<String> {
    if IS_LINUX {
        let routes = fs_err::read_to_string("/proc/net/route").ok()?;
        parse_proc_routes(&routes).map(str::to_owned)
    } else {
        let route = utility_output("/sbin/route", &["-n", "get", "default"]);
        parse_bsd_route(&route).map(str::to_owned)
    }
}

/// Limits how long sent data may stay unacknowledged (`TCP_USER_TIMEOUT`). Systems other than Linux
/// lack the option, and keep their default retransmission limit.
/// # Errors
/// Returns the error of `setsockopt`.
pub fn set_tcp_user_timeout(socket: &Socket, timeout: Duration) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(timeout))?;
    #[cfg(not(target_os = "linux"))]
    let _ = (socket, timeout);
    Ok(())
}

/// Disconnects a UDP socket, and returns whether that has released its ephemeral port. The next
/// `connect` then binds a new random one. Other systems than Linux keep the port.
#[must_use]
pub fn release_udp_port(socket: &Socket) -> bool {
    #[cfg(target_os = "linux")]
    let _ = rustix::net::connect_unspec(socket);
    socket.local_addr().ok().and_then(|it| it.as_socket()).is_some_and(|it| it.port() == 0)
}

/// Sends one datagram, and any file descriptors, to a Unix socket. On Linux, an address that begins
/// with `@` is in the abstract namespace (unix(7)).
///
/// # Errors
/// Returns an error if the address is invalid or the datagram cannot be sent.
pub fn send_unix_datagram(
    address: &OsStr,
    message: &[u8],
    descriptors: &[BorrowedFd<'_>],
) -> io::Result<()> {
    let socket = UnixDatagram::unbound()?;
    let address = parse_unix_address(address)?;
    let descriptors: Vec<RawFd> = descriptors.iter().map(AsRawFd::as_raw_fd).collect();
    let rights = (!descriptors.is_empty()).then_some(ControlMessage::ScmRights(&descriptors));
    let buffers = [IoSlice::new(message)];
    sendmsg(socket.as_raw_fd(), &buffers, rights.as_slice(), MsgFlags::empty(), Some(&address))?;
    Ok(())
}

fn parse_unix_address(address: &OsStr) -> nix::Result<UnixAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = address.as_encoded_bytes().strip_prefix(b"@") {
        return UnixAddr::new_abstract(name);
    }
    UnixAddr::new(address)
}

/// Parses `/proc/net/route` and returns the interface of the first default route that has a
/// gateway.
fn parse_proc_routes(routes: &str) -> Option<&str> {
    routes.lines().skip(1).find_map(|line| {
        let mut fields = line.split_whitespace();
        let name = fields.next()?;
        let destination = fields.next()?;
        let gateway = fields.next()?;
        let mask = fields.nth(4)?;
        let is_default =
            destination == ZERO_ADDRESS && mask == ZERO_ADDRESS && gateway != ZERO_ADDRESS;
        is_default.then_some(name)
    })
}

/// Returns the interface in the output of BSD's `route get`.
fn parse_bsd_route(route: &str) -> Option<&str> {
    route.lines().find_map(|line| line.trim().strip_prefix("interface:")).map(str::trim)
}

/// `0.0.0.0` as written in `/proc/net/route`.
const ZERO_ADDRESS: &str = "00000000";

#[cfg(test)]
mod tests {
    use super::*;

    /// `/proc/net/route` prints addresses in host byte order.
    #[test]
    fn default_interface_is_first_gateway_route() {
        let routes = |lines: &str| {
            let head = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\n";
            parse_proc_routes(&format!("{head}{lines}")).map(str::to_owned)
        };
        let through_tun = "tun0\t00000000\t00000000\t0001\t0\t0\t0\t00000000\t0\n";
        let network = "eth1\t0000000A\t0100000A\t0003\t0\t0\t0\t000000FF\t0\n";
        let through_eth0 = "eth0\t00000000\t0100000A\t0003\t0\t0\t100\t00000000\t0\n";
        assert_eq!(routes(""), None);
        assert_eq!(routes(&format!("{through_tun}{network}")), None);
        let all = format!("{through_tun}{network}{through_eth0}");
        assert_eq!(routes(&all).as_deref(), Some("eth0"));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn at_sign_selects_the_abstract_namespace() {
        use std::os::linux::net::SocketAddrExt as _;
        use std::os::unix::net::SocketAddr;

        let name = format!("lictor-test-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).unwrap();
        let socket = UnixDatagram::bind_addr(&address).unwrap();
        send_unix_datagram(OsStr::new(&format!("@{name}")), b"READY=1", &[]).unwrap();
        let mut message = [0; 16];
        let length = socket.recv(&mut message).unwrap();
        assert_eq!(&message[..length], b"READY=1");
    }

    #[test]
    fn bsd_route_names_the_interface() {
        let route =
            "   route to: default\n    gateway: 10.0.0.1\n  interface: en0\n      flags: <UP>\n";
        assert_eq!(parse_bsd_route(route), Some("en0"));
        assert_eq!(parse_bsd_route(""), None);
    }
}
