//! Lists the addresses on which the host's programs listen.

use std::io::{BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};

use fs_err::File;

/// Returns the TCP listeners and the unconnected UDP sockets of this network namespace. The list is
/// empty on systems other than Linux.
#[must_use]
pub fn list_listeners() -> Vec<SocketAddr> {
    // Unlike `/proc/net`, this directory is visible with systemd's `ProcSubset=pid`.
    let read = |table| {
        let file = File::open(format!("/proc/self/net/{table}"));
        file.into_iter().flat_map(|file| parse_table(BufReader::new(file)))
    };
    // The kernel lists the listeners first, so the connections of a busy host are not read.
    let tcp = ["tcp", "tcp6"].map(|it| read(it).take_while(|(_, state)| *state == TCP_LISTEN));
    let udp = ["udp", "udp6"].map(|it| read(it).filter(|(_, state)| *state == TCP_CLOSE));
    tcp.into_iter().flatten().chain(udp.into_iter().flatten()).map(|(address, _)| address).collect()
}

/// Yields the local address and the state of each socket.
fn parse_table(table: impl BufRead) -> impl Iterator<Item = (SocketAddr, u8)> {
    table.lines().map_while(Result::ok).filter_map(|line| {
        let mut columns = line.split_whitespace();
        let (ip, port) = columns.nth(1)?.split_once(':')?;
        let state = columns.nth(1)?;
        let address = SocketAddr::new(parse_ip(ip)?, u16::from_str_radix(port, 16).ok()?);
        Some((address, u8::from_str_radix(state, 16).ok()?))
    })
}

/// Parses 32-bit words in hexadecimal, each in the host's byte order.
fn parse_ip(text: &str) -> Option<IpAddr> {
    let mut bytes = Vec::new();
    for start in (0..text.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(text.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let v4 = <[u8; 4]>::try_from(&*bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(&*bytes).map(|it| IpAddr::from(it).to_canonical())).ok()
}

const TCP_LISTEN: u8 = 0x0a;

/// This is also the state of an unconnected UDP socket.
const TCP_CLOSE: u8 = 0x07;

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{TcpListener, TcpStream, UdpSocket};

    use super::*;

    #[test]
    fn listeners_are_listed_without_their_connections() {
        let tcp = TcpListener::bind("127.0.0.9:0").unwrap();
        let udp = UdpSocket::bind("127.0.0.9:0").unwrap();
        let address = tcp.local_addr().unwrap();
        let _connection = (TcpStream::connect(address).unwrap(), tcp.accept().unwrap());
        let mut expected = vec![address, udp.local_addr().unwrap()];
        expected.sort();
        // The kernel may skip or repeat a row while other tests open and close sockets.
        assert!((0..100).any(|_| {
            let mut listed = list_listeners();
            listed.retain(|it| expected.contains(it));
            listed.sort();
            listed == expected
        }));
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn ipv6_addresses_are_parsed_and_mapped_ones_become_ipv4() {
        assert_eq!(parse_ip("00000000000000000000000001000000"), "::1".parse().ok());
        assert_eq!(parse_ip("0000000000000000FFFF00000100007F"), "127.0.0.1".parse().ok());
    }
}
