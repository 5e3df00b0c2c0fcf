//! Defines the parts of the engine's JSON that the agent reads. Go encodes an empty map or list as
//! `null`, so those fields are optional.

use std::collections::BTreeMap;
use std::net::IpAddr;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::marker::CONTAINER_STATE_INFIX;
use serde::Deserialize;

use crate::probe::ProbeResult;

/// An entry of `GET /containers/json`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ContainerSummary {
    pub(super) id: String,
    #[serde(default)]
    pub(super) state: String,
    /// A description such as `Exited (0) 2 hours ago`.
    #[serde(default)]
    pub(super) status: String,
}

/// The response of `GET /containers/ID/json`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct ContainerDetails {
    pub(super) id: String,
    name: String,
    pub(super) state: RunState,
    pub(super) config: ImageSettings,
    pub(super) host_config: HostSettings,
    pub(super) network_settings: NetworkSettings,
    /// Whether the container shares the network of one that is on the host's network.
    #[serde(skip)]
    pub(super) has_host_network_owner: bool,
    /// Whether the container whose network it shares has stopped since this one started.
    #[serde(skip)]
    pub(super) has_lost_network: bool,
    /// The addresses with which this run of the container is registered.
    #[serde(skip)]
    pub(super) registered_addresses: Vec<IpAddr>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct RunState {
    pub(super) status: String,
    /// Changes when the container restarts.
    pub(super) started_at: String,
    pub(super) exit_code: i64,
    #[serde(rename = "OOMKilled")]
    pub(super) is_oom_killed: bool,
    health: Option<HealthState>,
}

/// The state of the container's `HEALTHCHECK`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct HealthState {
    status: String,
    /// The latest runs, oldest first.
    log: Option<Vec<HealthRun>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct HealthRun {
    output: String,
}

/// The image's settings, merged with those of `docker run`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct ImageSettings {
    pub(super) labels: Option<BTreeMap<String, String>>,
    /// Variables as `NAME=value`.
    pub(super) env: Option<Vec<String>>,
    /// Keyed like [`NetworkSettings::ports`].
    pub(super) exposed_ports: Option<BTreeMap<String, serde_json::Value>>,
    /// A signal's name or number.
    stop_signal: serde_json::Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct HostSettings {
    network_mode: String,
    /// The ports of `-p`, keyed like [`NetworkSettings::ports`]. An exit does not clear them.
    pub(super) port_bindings: Option<BTreeMap<String, serde_json::Value>>,
    pub(super) publish_all_ports: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct NetworkSettings {
    /// The host's bindings of each port, keyed by a string such as `80/tcp`.
    pub(super) ports: Option<BTreeMap<String, Option<Vec<PortBinding>>>>,
    pub(super) networks: Option<BTreeMap<String, NetworkAttachment>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct PortBinding {
    /// Empty in Podman for a port that is published on all addresses.
    pub(super) host_ip: String,
    pub(super) host_port: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct NetworkAttachment {
    #[serde(rename = "IPAddress")]
    pub(super) ipv4: String,
    #[serde(rename = "GlobalIPv6Address")]
    pub(super) ipv6: String,
}

/// One line of `GET /events`. API 1.52 removed the fields `status` and `id`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct EngineEvent {
    #[serde(rename = "Type")]
    pub(super) kind: String,
    /// Docker appends details after a colon, as in `health_status: healthy`.
    pub(super) action: String,
    pub(super) actor: EventActor,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct EventActor {
    #[serde(rename = "ID")]
    pub(super) id: String,
    #[serde(rename = "Attributes")]
    pub(super) attributes: Option<BTreeMap<String, String>>,
}

impl ContainerDetails {
    pub(super) fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    pub(super) fn is_on_host_network(&self) -> bool {
        self.host_config.network_mode == "host" || self.has_host_network_owner
    }

    /// Returns the X of `--network container:X`.
    pub(super) fn network_owner(&self) -> Option<&str> {
        self.host_config.network_mode.strip_prefix("container:")
    }

    /// Returns the name of each network in which the container has an address, with that address.
    pub(super) fn addresses(&self) -> impl Iterator<Item = (&str, IpAddr)> {
        self.network_settings.networks.iter().flatten().filter_map(|(name, it)| {
            Some((name.as_str(), it.ipv4.parse().or_else(|_| it.ipv6.parse()).ok()?))
        })
    }

    pub(super) fn label(&self, name: &str) -> Option<&str> {
        self.config.labels.as_ref()?.get(name).map(String::as_str)
    }

    /// Returns whether `docker compose run` started the container. It has the labels of its
    /// service, but usually runs another program.
    pub(super) fn is_one_off(&self) -> bool {
        self.label("com.docker.compose.oneoff").is_some_and(|it| it.eq_ignore_ascii_case("true"))
    }

    /// Returns the name that a Swarm task shares with its replacements, such as `shop_web.1`.
    pub(super) fn swarm_slot(&self) -> Option<&str> {
        Some(self.label("com.docker.swarm.task.name")?.rsplit_once('.')?.0)
    }

    pub(super) fn is_running(&self) -> bool {
        is_running_state(&self.state.status)
    }

    pub(super) fn has_exited(&self) -> bool {
        matches!(self.state.status.as_str(), "exited" | "stopped" | "restarting")
    }

    /// Returns the result of the check that mirrors this container.
    pub(super) fn state_result(&self) -> ProbeResult {
        let name = self.name();
        let passing = |text| ProbeResult {
            status: HealthStatus::Passing,
            output: format!("{name} is {text}"),
        };
        let health = self.state.health.as_ref();
        match health.map_or("", |health| &health.status) {
            _ if self.state.status != "running" => {
                ProbeResult::critical(format!("{name}{CONTAINER_STATE_INFIX}{}", self.state.status))
            }
            "" | "none" => passing("running"),
            "healthy" => passing("healthy"),
            "starting" => ProbeResult::critical(format!(
                "{name} is starting: its HEALTHCHECK has not passed yet"
            )),
            _ => {
                let last_run = health.and_then(|health| health.log.as_ref()?.last());
                match last_run.map_or("", |run| run.output.trim()) {
                    "" => ProbeResult::critical(format!("{name} is unhealthy")),
                    output => ProbeResult::critical(format!("{name} is unhealthy: {output}")),
                }
            }
        }
    }

    /// Returns the number of the signal with which the engine asks this container to stop, if the
    /// container has its own.
    pub(super) fn stop_signal(&self) -> Option<u64> {
        let Some(text) = self.config.stop_signal.as_str() else {
            return self.config.stop_signal.as_u64();
        };
        let text = text.to_ascii_uppercase();
        let name = text.strip_prefix("SIG").unwrap_or(&text);
        if let Some(offset) = name.strip_prefix("RTMIN+") {
            return offset.parse::<u64>().ok()?.checked_add(SIGRTMIN);
        }
        let known = STOP_SIGNALS.iter().find(|(known, _)| *known == name);
        known.map(|(_, number)| *number).or_else(|| name.parse().ok())
    }
}

/// Returns whether a container in this state has a process.
pub(super) fn is_running_state(state: &str) -> bool {
    matches!(state, "running" | "paused")
}

/// Signals that images use to stop. The numbers are Linux's, even if the agent runs elsewhere.
const STOP_SIGNALS: [(&str, u64); 7] =
    [("HUP", 1), ("INT", 2), ("QUIT", 3), ("USR1", 10), ("USR2", 12), ("WINCH", 28), ("PWR", 30)];

const SIGRTMIN: u64 = 34;
