//! Gives access to the host's addresses and routes, which the simulator replaces.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use futures_util::stream::BoxStream;
use lictor_base::model::address::wildcard_bind_address;
use lictor_base::platform::interfaces::watch_interfaces;
use lictor_config::NetworkInterfaces;

pub(crate) trait HostInterfaces: Send + Sync {
    /// Returns `None` if the interfaces cannot be listed, as at the limit of open files.
    fn read(&self) -> Option<NetworkInterfaces>;

    /// Yields an item whenever the interfaces may have changed.
    fn watch(&self) -> BoxStream<'static, ()>;

    /// Returns the source address of the route to `peer`.
    fn source_towards(&self, peer: IpAddr) -> Option<IpAddr>;
}

pub(crate) struct SystemInterfaces;

impl HostInterfaces for SystemInterfaces {
    fn read(&self) -> Option<NetworkInterfaces> {
        NetworkInterfaces::read()
    }

    fn watch(&self) -> BoxStream<'static, ()> {
        watch_interfaces()
    }

    fn source_towards(&self, peer: IpAddr) -> Option<IpAddr> {
        // Connecting a UDP socket sends nothing, so any port works.
        let peer = SocketAddr::new(peer, 1);
        let socket = UdpSocket::bind(wildcard_bind_address(peer)).ok()?;
        socket.connect(peer).ok()?;
        Some(socket.local_addr().ok()?.ip())
    }
}
