//! Opens TCP connections to other agents from the address that this agent is bound to.
//!
//! Firewalls and `rpc_max_conns_per_client` identify an agent by its source address. The bound
//! address is only preferred: a peer in another datacenter may be reachable through another
//! interface alone, and its replies to the bound address may be lost without any error.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use lictor_base::model::address::wildcard_bind_address;
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::time::timeout;

/// Connects from `bound` if it is a specific address that can reach the peer, and otherwise from
/// the source address that the OS chooses.
pub(crate) async fn connect(bound: Option<IpAddr>, to: SocketAddr) -> io::Result<TcpStream> {
    let bound = bound.filter(|ip| !ip.is_unspecified() && ip.is_ipv4() == to.is_ipv4());
    match bound {
        Some(source) if default_source_ip(to).await.ok() != Some(source) => {
            race_connection_attempts(connect_from(source, to), TcpStream::connect(to)).await
        }
        Some(_) | None => TcpStream::connect(to).await,
    }
}

/// Returns the source address that the routing table selects for a peer. Connecting a UDP socket
/// sends no packets.
async fn default_source_ip(to: SocketAddr) -> io::Result<IpAddr> {
    let socket = UdpSocket::bind(wildcard_bind_address(to)).await?;
    socket.connect(to).await?;
    Ok(socket.local_addr()?.ip())
}

/// Connects only from the address `source`.
///
/// # Errors
/// Returns an error if the host lacks that address, or the connection fails.
pub async fn connect_from(source: IpAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = if source.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.bind(SocketAddr::new(source, 0))?;
    socket.connect(to).await
}

/// Returns the result of whichever connection attempt succeeds first. The `fallback` attempt starts
/// as soon as `preferred` fails, or once `preferred` has run for `HEAD_START` (as in RFC 8305 §5).
async fn race_connection_attempts<T>(
    preferred: impl Future<Output = io::Result<T>>,
    fallback: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let mut preferred = pin!(preferred);
    let fallback = pin!(fallback);
    match timeout(HEAD_START, preferred.as_mut()).await {
        Ok(Ok(connected)) => Ok(connected),
        Ok(Err(_)) => fallback.await,
        Err(_elapsed) => match select(preferred, fallback).await {
            Either::Left((Ok(connected), _)) | Either::Right((Ok(connected), _)) => Ok(connected),
            Either::Left((Err(_), fallback)) => fallback.await,
            // The attempt from the OS's default source address was refused, so the peer is not
            // listening. Fail now instead of waiting for the attempt from the bound address, which
            // may never get a reply.
            Either::Right((Err(error), _)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                Err(error)
            }
            Either::Right((Err(_), preferred)) => preferred.await,
        },
    }
}

/// How long the connection attempt from the bound address runs alone before a second attempt starts
/// from the OS's default source address. If both work, the first one wins even if the round trip
/// takes longer than this, because the second takes just as long.
const HEAD_START: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use std::io::ErrorKind::{ConnectionRefused, NetworkUnreachable};

    use tokio::net::TcpListener;
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test]
    async fn connects_from_bound_address_if_possible() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (bound, source) in [
            ("127.0.0.7", "127.0.0.7"),
            ("127.0.0.1", "127.0.0.1"),
            ("0.0.0.0", "127.0.0.1"),
            ("::1", "127.0.0.1"),
            // No interface has this address.
            ("192.0.2.1", "127.0.0.1"),
        ] {
            let _stream =
                connect(bound.parse().ok(), listener.local_addr().unwrap()).await.unwrap();
            assert_eq!(listener.accept().await.unwrap().1.ip().to_string(), source, "{bound}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn fallback_starts_only_after_failure_or_head_start() {
        let attempt = |(ms, result): (u64, Result<&'static str, io::ErrorKind>)| async move {
            sleep(Duration::from_millis(ms)).await;
            result.map_err(io::Error::from)
        };
        let bound = Ok("bound");
        let other = Ok("other");
        let never = 1_000_000;
        for (preferred, fallback, expected) in [
            ((50, bound), (1, other), (50, bound)),
            ((600, bound), (600, other), (600, bound)),
            ((600, bound), (1, Err(NetworkUnreachable)), (600, bound)),
            ((1, Err(NetworkUnreachable)), (1, other), (2, other)),
            ((200, Err(ConnectionRefused)), (200, other), (300, other)),
            ((never, bound), (10, other), (110, other)),
            ((never, bound), (10, Err(ConnectionRefused)), (110, Err(ConnectionRefused))),
        ] {
            let started = Instant::now();
            let result = race_connection_attempts(attempt(preferred), attempt(fallback)).await;
            let ms = u64::try_from(started.elapsed().as_millis()).unwrap();
            assert_eq!((ms, result.map_err(|error| error.kind())), expected);
        }
    }
}
