//! Keeps the RPC and gossip ports of an unprotected single server on loopback.
//!
//! Any host that reaches those ports can read and change all data, which an operator who has left
//! the HTTP API on loopback does not expect. The rule must never cut off the members of an existing
//! cluster, so it also depends on the history of the data directory.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

use lictor_base::model::cluster::member::{LAN_MEMBER_FILE, WAN_MEMBER_FILE};

use crate::config::Config;

/// The way to open the ports, for the log and for errors.
pub const LOOPBACK_REMEDY: &str = "to let other agents join, restart this server with `-bind` or \
    `bind_addr` set to this host's address, or with a gossip key in `encrypt`";

impl Config {
    /// Returns the address of the sockets for RPC and for the LAN gossip pool.
    #[must_use]
    pub fn lan_bind_address(&self) -> IpAddr {
        match (self.is_cluster_on_loopback, self.bind_addr) {
            (true, IpAddr::V4(_)) => Ipv4Addr::LOCALHOST.into(),
            (true, IpAddr::V6(_)) => Ipv6Addr::LOCALHOST.into(),
            (false, configured) => configured,
        }
    }

    /// Returns the path of an empty file that a server with a new data directory must create before
    /// it starts Raft. The file shows that the directory's history is known from the first start.
    #[must_use]
    pub fn new_data_dir_marker(&self) -> Option<PathBuf> {
        let data_dir =
            self.data_dir.as_ref().filter(|it| self.server && self.is_new_data_dir(it))?;
        Some(data_dir.join(STARTED_EMPTY_FILE))
    }

    /// Computes [`Config::is_cluster_on_loopback`].
    pub(crate) fn should_keep_cluster_on_loopback(&self) -> bool {
        let Some(data_dir) = &self.data_dir else { return false };
        self.bootstrap
            && self.is_unprotected_single_server()
            && self.is_api_only_on_loopback()
            && self.has_always_been_alone(data_dir)
    }

    /// A gossip pool creates its member file when it has another member, and never deletes it. A
    /// directory without the marker has received its data from an earlier release, a backup or
    /// Consul, so the cluster may have members that no file names.
    fn has_always_been_alone(&self, data_dir: &Path) -> bool {
        let is_history_known =
            self.is_new_data_dir(data_dir) || data_dir.join(STARTED_EMPTY_FILE).exists();
        is_history_known
            && is_absent(&data_dir.join(LAN_MEMBER_FILE))
            && is_absent(&data_dir.join(WAN_MEMBER_FILE))
    }

    fn is_new_data_dir(&self, data_dir: &Path) -> bool {
        self.settings.import_dir.is_none() && is_absent(&data_dir.join("raft"))
    }
}

/// Returns `false` if the directory is unreadable, as it often is for `lictor validate`.
fn is_absent(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
}

/// The empty file that marks a data directory in which a server has started without any data.
const STARTED_EMPTY_FILE: &str = "started-empty";

#[cfg(test)]
mod tests {
    use fs_err as fs;

    use super::*;
    use crate::ConfigSources;

    #[test]
    fn only_an_unprotected_server_with_a_local_api_stays_on_loopback() {
        let dir = tempfile::tempdir().unwrap();
        for (settings, expected) in [
            ("bootstrap_expect = 1", Ports::Loopback),
            ("bootstrap = true", Ports::Loopback),
            (r#"bootstrap = true bind_addr = "::""#, Ports::Loopback),
            (r#"bootstrap = true addresses { dns = "0.0.0.0" }"#, Ports::Loopback),
            (r#"bootstrap = true addresses { http = "unix:///run/api" }"#, Ports::Loopback),
            (r#"bootstrap = true client_addr = "0.0.0.0" ports { http = -1 }"#, Ports::Loopback),
            ("", Ports::OpenWithWarning),
            (r#"bootstrap = true client_addr = "0.0.0.0""#, Ports::OpenWithWarning),
            (r#"bootstrap = true client_addr = "127.0.0.1 192.0.2.1""#, Ports::OpenWithWarning),
            (r#"bootstrap = true import_dir = "/consul""#, Ports::OpenWithWarning),
            ("bootstrap_expect = 3", Ports::Open),
            (r#"bootstrap = true bind_addr = "192.0.2.1""#, Ports::Open),
            (r#"bootstrap = true advertise_addr = "192.0.2.1""#, Ports::Open),
            (r#"bootstrap = true retry_join = ["192.0.2.2"]"#, Ports::Open),
            (r#"bootstrap = true retry_join_wan = ["192.0.2.2"]"#, Ports::Open),
            (r#"bootstrap = true encrypt = "ZmVkY2JhOTg3NjU0MzIxMA==""#, Ports::Open),
            ("init = true", Ports::Open),
        ] {
            assert_eq!(load(dir.path(), settings).1, expected, "{settings}");
        }
    }

    #[test]
    fn ports_stay_on_loopback_until_a_pool_has_had_another_member() {
        for member_file in [LAN_MEMBER_FILE, WAN_MEMBER_FILE] {
            let dir = tempfile::tempdir().unwrap();
            let marker = load(dir.path(), "bootstrap = true").0.new_data_dir_marker();
            fs::write(marker.unwrap(), "").unwrap();
            fs::create_dir(dir.path().join("raft")).unwrap();
            assert_eq!(load(dir.path(), "bootstrap = true").1, Ports::Loopback);
            fs::write(dir.path().join(member_file), "").unwrap();
            assert_eq!(load(dir.path(), "bootstrap = true").1, Ports::OpenWithWarning);
        }
    }

    #[test]
    fn data_of_unknown_origin_keeps_the_ports_open() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("raft")).unwrap();
        let (config, ports) = load(dir.path(), "bootstrap = true");
        assert_eq!(ports, Ports::OpenWithWarning);
        assert_eq!(config.new_data_dir_marker(), None);
    }

    #[derive(Debug, PartialEq)]
    enum Ports {
        Loopback,
        Open,
        OpenWithWarning,
    }

    fn load(data_dir: &Path, settings: &str) -> (Config, Ports) {
        let text = format!("server = true data_dir = \"{}\" {settings}", data_dir.display());
        let sources = ConfigSources { fragments: vec![text], ..ConfigSources::default() };
        let loaded = crate::load(&sources).unwrap();
        let addresses = [loaded.config.lan_bind_address(), loaded.config.wan_bind_address()];
        let has_warning = loaded.warnings.iter().any(|it| it.contains("other hosts can join"));
        let ports = match (addresses.map(|ip| ip.is_loopback()), has_warning) {
            ([true, true], false) => Ports::Loopback,
            ([false, false], false) => Ports::Open,
            ([false, false], true) => Ports::OpenWithWarning,
            other => panic!("{settings}: {other:?}"),
        };
        (loaded.config, ports)
    }
}
