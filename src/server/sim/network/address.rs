//! Changes the address of a host while its process keeps running, as DHCP does.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use futures_util::stream::{self, BoxStream, StreamExt as _};
use lictor_config::{LocalAddress, NetworkInterfaces};

use crate::address::interfaces::HostInterfaces;
use crate::sim::network::{SimHost, SimNetwork};

impl SimNetwork {
    /// Puts `ip` on another interface than the first of the host that gets it.
    pub(in crate::sim) fn use_second_interface(&self, ip: IpAddr) {
        self.shared.lock().second_interfaces.insert(ip);
    }
}

impl SimHost {
    pub(crate) fn ip(&self) -> IpAddr {
        *self.address.borrow()
    }

    /// The sockets follow, because they are bound to the wildcard address. Open connections fall silent.
    pub(crate) fn change_address(&self, new: IpAddr) {
        let old = self.address.send_replace(new);
        let mut state = self.shared.lock();
        state.hosts.remove(&old);
        state.hosts.insert(new, Some(self.process));
        state.powered_off.insert(old);
        state.powered_off.remove(&new);
        move_sockets(&mut state.inboxes, [old, new]);
        move_sockets(&mut state.listeners, [old, new]);
    }
}

fn move_sockets<T>(sockets: &mut BTreeMap<SocketAddr, T>, [old, new]: [IpAddr; 2]) {
    for (at, socket) in std::mem::take(sockets) {
        sockets.insert(if at.ip() == old { SocketAddr::new(new, at.port()) } else { at }, socket);
    }
}

impl HostInterfaces for SimHost {
    fn read(&self) -> Option<NetworkInterfaces> {
        let is_second = self.shared.lock().second_interfaces.contains(&self.ip());
        Some(
            [LocalAddress::new(if is_second { "eth1" } else { "eth0" }, self.ip())]
                .into_iter()
                .collect(),
        )
    }

    fn watch(&self) -> BoxStream<'static, ()> {
        let changes = stream::unfold(self.address.subscribe(), async |mut address| {
            Some((address.changed().await.ok()?, address))
        });
        changes.boxed()
    }

    fn source_towards(&self, _: IpAddr) -> Option<IpAddr> {
        Some(self.ip())
    }
}
