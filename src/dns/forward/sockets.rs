//! Provides each UDP query with a socket that has a new random source port (RFC 5452 §9.2).
//!
//! Creating, registering and closing a socket costs more than the query. A socket is therefore
//! reused if it can give up its port. An idle socket has no port, and so receives nothing.

use std::io;
use std::net::SocketAddr;

use lictor_base::platform::net::release_udp_port;
use parking_lot::Mutex;
use socket2::{Domain, SockRef, Socket, Type};
use tokio::net::UdpSocket;

/// The idle sockets. A socket is created only if none is idle, or in place of one, so the pool
/// needs no more descriptors than the queries in flight have had.
#[derive(Default)]
pub(in crate::forward) struct SocketPool(Mutex<Vec<(Domain, UdpSocket)>>);

impl SocketPool {
    /// Returns a socket that receives only from `recursor`.
    pub(in crate::forward) fn connect(&self, recursor: SocketAddr) -> io::Result<UdpSocket> {
        let domain = Domain::for_address(recursor);
        let idle = self.0.lock().pop();
        let socket = match idle.filter(|it| it.0 == domain) {
            Some((_, socket)) => socket,
            None => {
                let socket = Socket::new(domain, Type::DGRAM, None)?;
                socket.set_nonblocking(true)?;
                UdpSocket::from_std(socket.into())?
            }
        };
        SockRef::from(&socket).connect(&recursor.into())?;
        Ok(socket)
    }

    /// Closes the idle sockets, of which a burst leaves many.
    pub(in crate::forward) fn close_idle(&self) {
        self.0.lock().clear();
    }

    /// Takes back a socket that has just received a datagram. It is closed if it has another one,
    /// which must not reach the next query.
    pub(in crate::forward) fn recycle(&self, recursor: SocketAddr, socket: UdpSocket) {
        if release_udp_port(&SockRef::from(&socket))
            && socket.try_recv(&mut [0]).is_err_and(|it| it.kind() == io::ErrorKind::WouldBlock)
        {
            self.0.lock().push((Domain::for_address(recursor), socket));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[tokio::test]
    async fn each_query_gets_a_new_port_and_no_earlier_datagram() {
        let pool = SocketPool::default();
        let recursor = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = recursor.local_addr().unwrap();
        let mut ports = BTreeSet::new();
        for number in 0..40_u8 {
            let socket = pool.connect(address).unwrap();
            let source = socket.local_addr().unwrap();
            ports.insert(source.port());
            for _ in 0..=u8::from(number % 4 == 0) {
                recursor.send_to(&[number], source).await.unwrap();
            }
            let mut reply = [0];
            socket.recv(&mut reply).await.unwrap();
            assert_eq!(reply, [number]);
            pool.recycle(address, socket);
        }
        assert!(35 < ports.len());
        assert_eq!(pool.0.lock().len(), usize::from(std::env::consts::OS == "linux"));
    }
}
