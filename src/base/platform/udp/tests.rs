use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use nix::errno::Errno;
use nix::libc::{in_addr, in_pktinfo};

use crate::platform::IS_LINUX;
use crate::platform::udp::{self, DATAGRAM_BYTES_MAX, portable, reply_packet_info};

/// Defines the same test for each implementation.
macro_rules! echo_test {
    ($name:ident, $implementation:ident) => {
        #[test]
        fn $name() {
            // Only Linux has a second loopback address by default.
            let other = Ipv4Addr::new(127, 0, 0, if IS_LINUX { 2 } else { 1 });
            let localhost = Ipv4Addr::LOCALHOST;
            for (bound, queried) in [(localhost, localhost), (Ipv4Addr::UNSPECIFIED, other)] {
                let (socket, address) = udp::bind_socket((bound, 0).into(), |_| Ok(())).unwrap();
                let socket = &socket;
                socket.set_read_timeout(Some(DEADLINE)).unwrap();
                let server = SocketAddr::from((queried, address.port()));
                let client = UdpSocket::bind((localhost, 0)).unwrap();
                client.set_read_timeout(Some(DEADLINE)).unwrap();
                let oversized = vec![0; DATAGRAM_BYTES_MAX + 1];
                for query in [b"first".as_slice(), &oversized, b"last"] {
                    client.send_to(query, server).unwrap();
                }

                let mut queries = $implementation::QueryBatch::default();
                let mut replies = $implementation::ReplyBatch::default();
                let mut count = 0;
                while count < 2 {
                    let received = queries.receive(socket, |batch| {
                        for query in batch {
                            replies.draft().extend_from_slice(query.bytes);
                            replies.push(query.source, query.local, socket);
                            count += 1;
                        }
                    });
                    assert!(matches!(received, Ok(()) | Err(Errno::EINTR)), "{received:?}");
                    replies.send(socket);
                }

                for expected in ["first", "last"] {
                    let mut buffer = [0; 16];
                    let (length, source) = client.recv_from(&mut buffer).unwrap();
                    assert_eq!((&buffer[..length], source), (expected.as_bytes(), server));
                }
            }
        }
    };
}

echo_test!(native_replies_come_from_the_queried_address, udp);
echo_test!(portable_replies_come_from_the_queried_address, portable);

#[test]
fn native_sockets_share_one_port() {
    let (sockets, address) = udp::bind_server_sockets((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    assert_ne!(address.port(), 0);
    assert!(sockets.iter().all(|it| it.local_addr().unwrap().as_socket() == Some(address)));
}

#[test]
fn portable_receive_times_out_so_that_its_thread_can_stop() {
    let (sockets, _) = portable::bind_server_sockets((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    assert_eq!(sockets.len(), 1);
    assert!(sockets[0].read_timeout().unwrap().is_some());
}

#[test]
fn reply_source_defaults_to_the_header_destination() {
    let source = |local, header| {
        let ipi_spec_dst = in_addr { s_addr: local };
        let ipi_addr = in_addr { s_addr: header };
        reply_packet_info(in_pktinfo { ipi_ifindex: 1, ipi_spec_dst, ipi_addr }).ipi_spec_dst.s_addr
    };
    assert_eq!((source(7, 9), source(0, 9)), (7, 9));
}

const DEADLINE: Duration = Duration::from_secs(20);
