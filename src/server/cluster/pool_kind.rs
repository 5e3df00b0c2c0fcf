//! Selects the settings that differ between the LAN and the WAN gossip pool.

use std::sync::Arc;

use lictor_cluster::gossip::Keyring;
use lictor_config::{Config, GossipEncryption};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PoolKind {
    /// All agents of this datacenter.
    Lan,
    /// The servers of all datacenters.
    Wan,
}

impl PoolKind {
    /// Returns the ports for a seed address without one: this agent's own port, as in Consul, and
    /// then the default port. A port that the kernel chose says nothing about other agents.
    pub(crate) fn seed_ports(self, config: &Config) -> Arc<[u16]> {
        let (own, default) = match self {
            Self::Lan => (config.ports.serf_lan, 8301),
            Self::Wan => (config.ports.serf_wan, 8302),
        };
        own.filter(|port| ![0, default].contains(port)).into_iter().chain([default]).collect()
    }

    /// Returns the name of the setting for this pool's port.
    pub(super) fn port_setting_name(self) -> &'static str {
        match self {
            Self::Lan => "ports.serf_lan",
            Self::Wan => "ports.serf_wan",
        }
    }

    /// Returns the name used in log messages, which matches Consul's.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Lan => "LAN",
            Self::Wan => "WAN",
        }
    }
}

/// Builds the gossip keyring from the configuration. It is persisted at the same path as in Consul.
pub(super) fn keyring_from_config(kind: PoolKind, config: &Config) -> Keyring {
    let Some(encryption) = &config.encryption else { return Keyring::default() };
    let GossipEncryption {
        key,
        verifies_incoming,
        encrypts_outgoing,
        persists_keyring: keeps_changes,
    } = encryption;
    let name = match kind {
        PoolKind::Lan => "serf/local.keyring",
        PoolKind::Wan => "serf/remote.keyring",
    };
    let file =
        if *keeps_changes { config.data_dir.as_ref().map(|dir| dir.join(name)) } else { None };
    Keyring::with_file(key, !verifies_incoming, !encrypts_outgoing, file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_port_comes_before_the_default_port() {
        let mut config = Config::new(false);
        assert_eq!(*PoolKind::Lan.seed_ports(&config), [8301]);
        config.ports.serf_lan = Some(0);
        config.ports.serf_wan = Some(9302);
        assert_eq!(*PoolKind::Lan.seed_ports(&config), [8301]);
        assert_eq!(*PoolKind::Wan.seed_ports(&config), [9302, 8302]);
    }
}
