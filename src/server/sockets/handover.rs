//! Keeps the DNS sockets open across a restart in systemd's file descriptor store
//! (sd_pid_notify_with_fds(3)), so that queries wait in the kernel for the next process.
//!
//! systemd holds the sockets only between a clean shutdown and the next start. After a crash the
//! ports are therefore closed, so resolvers get an immediate error and fail over to another agent.

use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use listenfd::ListenFd;
use sd_notify::NotifyState;
use socket2::Socket;
use tokio::net::TcpListener;

use crate::dns::DnsSockets;
use crate::dns::udp::UdpSockets;
use crate::process::notify;

/// The DNS sockets inherited from the previous process.
#[derive(Default)]
pub(crate) struct InheritedSockets {
    udp: Vec<std::net::UdpSocket>,
    tcp: Vec<std::net::TcpListener>,
}

impl InheritedSockets {
    /// Takes the sockets out of systemd's store. This modifies the environment, so call it before
    /// starting any other thread.
    pub(crate) fn from_env() -> Self {
        let mut passed = ListenFd::from_env();
        let mut inherited = Self::default();
        for number in 0..passed.len() {
            inherited.udp.extend(passed.take_udp_socket(number).ok().flatten());
            inherited.tcp.extend(passed.take_tcp_listener(number).ok().flatten());
        }
        if 0 < passed.len() {
            notify::send(&[NotifyState::FdStoreRemove, FD_NAME]);
        }
        inherited
    }

    /// Removes and returns the UDP and TCP sockets that are bound to `address`.
    pub(super) fn take_sockets_bound_to(
        &mut self,
        address: SocketAddr,
    ) -> Option<(UdpSockets, TcpListener)> {
        let tcp = self.tcp.extract_if(.., |it| it.local_addr().ok() == Some(address)).next()?;
        let udp = self.udp.extract_if(.., |it| it.local_addr().ok() == Some(address));
        let sockets =
            Some(udp.map(Socket::from).collect::<Vec<_>>()).filter(|it| !it.is_empty())?;
        tcp.set_nonblocking(true).ok()?;
        Some((UdpSockets { sockets, address }, TcpListener::from_std(tcp).ok()?))
    }

    /// Closes the inherited sockets that match no configured address. The new configuration may
    /// need to bind the same ports on other addresses.
    pub(super) fn close_unused(self) {
        if !self.tcp.is_empty() {
            // Give systemd time to close its own descriptors for these sockets, which keep the
            // ports bound. It does so asynchronously and does not report when it is done.
            std::thread::sleep(CLOSE_WAIT);
        }
    }
}

/// Duplicates of the DNS sockets, to be passed to the next process.
pub(crate) struct SocketHandover(Vec<OwnedFd>);

impl SocketHandover {
    /// Duplicates the sockets. Returns `None` unless the systemd unit has a large enough file
    /// descriptor store.
    pub(crate) fn from_sockets(sockets: &DnsSockets) -> Option<Self> {
        let capacity: usize = std::env::var("FDSTORE").ok()?.parse().ok()?;
        let udp = sockets.udp.iter().flat_map(|group| &group.sockets);
        let all = udp.clone().map(AsFd::as_fd).chain(sockets.tcp.iter().map(AsFd::as_fd));
        let copies: Vec<_> = all.map(|it| it.try_clone_to_owned().ok()).collect::<Option<_>>()?;
        // Set a read timeout, so that the UDP threads wake up and can stop. `shutdown` would wake
        // them immediately, but also disable the sockets for the next process.
        let can_stop = || {
            udp.into_iter().all(|socket| socket.set_read_timeout(Some(STOP_POLL_INTERVAL)).is_ok())
        };
        (copies.len() <= capacity && can_stop()).then_some(Self(copies))
    }

    pub(crate) fn store_in_systemd(self) {
        let store = |socket: &OwnedFd| {
            notify::send_with_descriptors(&[NotifyState::FdStore, FD_NAME], &[socket.as_fd()])
        };
        if let Err(error) = self.0.iter().try_for_each(store) {
            tracing::warn!(%error, "cannot store the DNS sockets in systemd");
        }
    }
}

const FD_NAME: NotifyState<'static> = NotifyState::FdName("dns");

const CLOSE_WAIT: Duration = Duration::from_millis(300);

/// How often an idle UDP thread checks whether it should stop.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};

    use lictor_config::Config;

    use super::*;
    use crate::sockets::{DualStackBinder, bind_unencrypted_dns};

    /// Binds DNS on `0.0.0.0`, and returns the sockets as the next process inherits them.
    fn restart(port: u16, is_dual_stack: bool, inherited: InheritedSockets) -> InheritedSockets {
        let mut config = Config::new(true);
        config.client_addrs = vec![Ipv4Addr::UNSPECIFIED.into()];
        config.ports.dns = Some(port);
        let mut binder = DualStackBinder::new(is_dual_stack);
        let mut next = InheritedSockets::default();
        for (udp, tcp) in bind_unencrypted_dns(&config, &mut binder, inherited).unwrap() {
            next.udp.extend(udp.sockets.into_iter().map(UdpSocket::from));
            next.tcp.push(tcp.into_std().unwrap());
        }
        assert_eq!(binder.warnings, [""; 0]);
        next
    }

    #[tokio::test]
    async fn inherited_sockets_are_reused_in_both_families() {
        let families = 1 + usize::from(UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok());
        let mut sockets = restart(0, true, InheritedSockets::default());
        let port = sockets.tcp[0].local_addr().unwrap().port();
        for (is_dual_stack, expected) in [(true, families), (false, 1), (true, families)] {
            // Simulate systemd holding copies of the reused sockets, which makes binding them again
            // fail.
            let reused = sockets.tcp.iter().take(expected);
            let _copies: Vec<_> = reused.map(|it| it.try_clone().unwrap()).collect();
            sockets = restart(port, is_dual_stack, sockets);
            assert_eq!(sockets.tcp.len(), expected);
        }
    }
}
