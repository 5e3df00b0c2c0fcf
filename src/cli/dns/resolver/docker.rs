//! Generates the script that makes Docker's containers resolve the agent's domain.
//!
//! Docker accepts only DNS servers on port 53 that are not on loopback. The script therefore makes
//! systemd-resolved listen on Docker's bridge too. The agent keeps its port and needs no recursors,
//! and containers resolve external names even while the agent is down.

use std::fmt::Write as _;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use lictor_base::model::config::forward::DNS_PORT;
use nix::ifaddrs::getifaddrs;
use serde_json::{Map, Value, json};

use crate::dns::resolver::lookup::{self, AddressLookupResult, RESOLVED_STUB};
use crate::dns::resolver::setup::ResolverKind;
use crate::dns::resolver::{AgentDns, load_package_config};
use crate::error::CliError;

/// The Docker engine of this machine.
pub(super) struct DockerEngine {
    /// The address of the default bridge, which containers on all bridge networks can reach.
    pub(super) bridge: IpAddr,
    /// The content of daemon.json.
    settings: Map<String, Value>,
}

/// The parts of the script that depend on this machine.
#[derive(Clone, Copy)]
struct SetupNeeds {
    has_resolved: bool,
    /// Whether a program other than systemd-resolved already serves DNS on the bridge.
    has_other_listener: bool,
    /// Whether the package's agent registers containers.
    needs_socket: bool,
}

impl DockerEngine {
    /// Returns `None` if Docker has no bridge on this machine.
    pub(super) fn find() -> Result<Option<Self>, CliError> {
        let settings = read_daemon_json();
        let name = settings.as_ref().ok().and_then(|settings| settings.get("bridge")?.as_str());
        let name = name.filter(|name| !name.is_empty()).unwrap_or("docker0");
        let mut entries = getifaddrs().into_iter().flatten().filter(|it| it.interface_name == name);
        match entries.find_map(|entry| Some(entry.address?.as_sockaddr_in()?.ip())) {
            Some(bridge) => Ok(Some(Self { bridge: bridge.into(), settings: settings? })),
            None => Ok(None),
        }
    }

    /// Returns the first DNS server that daemon.json gives to containers.
    pub(super) fn first_dns_server(&self) -> Option<IpAddr> {
        self.settings.get("dns")?.get(0)?.as_str()?.parse().ok()
    }

    /// Returns a script that can be run repeatedly. It restarts Docker only if daemon.json changes.
    fn setup_script(&self, agent: &AgentDns, needs: SetupNeeds) -> String {
        let mut script =
            "# Run as root: lictor resolver setup docker | sh\nset -e\numask 022\n".to_owned();
        if needs.has_resolved {
            let kind = ResolverKind::SystemdResolved;
            script += "# Move other servers in a global `DNS=` to the settings of their links.\n\
                       mkdir -p /etc/systemd/resolved.conf.d\n";
            script += &write_command(kind.config_path(), &kind.forwarding_config_lines(agent));
            if !needs.has_other_listener {
                let listener = format!("[Resolve]\nDNSStubListenerExtra={}", self.bridge);
                script += &write_command(RESOLVED_LISTENER_FILE, &listener);
            }
            script += "systemctl restart systemd-resolved\n";
        }
        let mut settings = self.settings.clone();
        let servers = json!([self.bridge]);
        let previous = settings.insert("dns".to_owned(), servers.clone());
        if previous != Some(servers) {
            if let Some(previous) = previous {
                let _ = writeln!(script, "# This replaces the DNS servers {previous}.");
            }
            script += "mkdir -p /etc/docker\n";
            script += &write_command(DAEMON_JSON, &format!("{:#}", Value::Object(settings)));
            script += "# This stops all containers. Only those with a restart policy start again.\n\
                       systemctl restart docker\n";
        }
        if needs.needs_socket {
            script += "# `containers` needs the engine's socket. Access to it is equivalent to root.\n\
                       usermod -aG docker lictor\nsystemctl restart lictor\n";
        }
        let address = agent.address();
        let domain = &agent.domain;
        script + &format!("lictor resolver check -domain {domain} -dns-addr '{address}'")
    }
}

/// Returns the script for this machine.
pub(super) fn setup(agent: &AgentDns) -> Result<String, CliError> {
    let engine = DockerEngine::find()?.ok_or_else(|| {
        CliError::with_hint("Docker's bridge has no address on this machine", "start Docker first")
    })?;
    let bridge = SocketAddr::new(engine.bridge, DNS_PORT);
    let is_serving = |server| {
        !matches!(lookup::query_addresses(server, "localhost"), AddressLookupResult::Failed(_))
    };
    let has_resolved = Path::new(RESOLVED_STATE_FILE).exists() && is_serving(RESOLVED_STUB);
    if !has_resolved && !is_serving(bridge) {
        let ip = engine.bridge;
        return Err(CliError::with_hint(
            format!("containers need a DNS server at {bridge}, and none answers there"),
            format!(
                "start systemd-resolved, or make this machine's resolver listen there, or give the agent \
                 `addresses {{ dns = \"127.0.0.1 {ip}\" }}`, `ports {{ dns = 53 }}` and `recursors`; \
                 then repeat this command"
            ),
        ));
    }
    let containers = load_package_config().and_then(|config| config.containers);
    let needs = SetupNeeds {
        has_resolved,
        has_other_listener: lookup::identify_resolver_software(bridge).is_some(),
        // Another `host` may be a proxy, whose purpose is to withhold the socket.
        needs_socket: containers.is_some_and(|it| {
            ["", "unix:///run/docker.sock", "unix:///var/run/docker.sock"].contains(&&*it.host)
        }),
    };
    Ok(engine.setup_script(agent, needs))
}

fn read_daemon_json() -> Result<Map<String, Value>, CliError> {
    match fs_err::read_to_string(DAEMON_JSON) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Map::new()),
        Err(error) => Err(CliError::Message(error.to_string())),
        Ok(text) if text.trim().is_empty() => Ok(Map::new()),
        Ok(text) => serde_json::from_str(text.trim_start_matches('\u{feff}'))
            .map_err(|error| CliError::Message(format!("{DAEMON_JSON} is invalid: {error}"))),
    }
}

/// Returns a command that replaces a file. No line of JSON or of a unit file equals the delimiter.
fn write_command(path: &str, content: &str) -> String {
    format!("cat >{path} <<'END'\n{content}\nEND\n")
}

const DAEMON_JSON: &str = "/etc/docker/daemon.json";

/// A separate file, so that `setup systemd-resolved` can replace its own.
const RESOLVED_LISTENER_FILE: &str = "/etc/systemd/resolved.conf.d/lictor-docker.conf";

const RESOLVED_STATE_FILE: &str = "/run/systemd/resolve/stub-resolv.conf";
