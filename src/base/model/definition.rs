//! Defines validated service and check definitions, as read from a file or the agent API before
//! they reach the catalog.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::check::CheckSettings;
use crate::model::health::HealthStatus;
use crate::model::name::{CheckId, NodeName, ServiceId};
pub use crate::model::service::ServiceDefinition;
use crate::model::time::{GoDuration, Now};

impl ServiceDefinition {
    /// Returns whether two definitions are equal, including the case of the ID and name.
    #[must_use]
    pub fn eq_case_sensitive(&self, other: &Self) -> bool {
        let has_same_case = self.id.is_equal_including_case(&other.id)
            && self.name.is_equal_including_case(&other.name);
        has_same_case && self == other
    }
}

/// A check as defined in a configuration file or through the agent API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckDefinition {
    /// Unique within the agent.
    pub id: CheckId,
    pub name: String,
    #[serde(default)]
    pub notes: String,
    /// The checked service, or `None` for a node-level check.
    #[serde(default)]
    pub service_id: Option<ServiceId>,
    /// Status before the first run. Defaults to critical.
    #[serde(default)]
    pub initial_status: Option<HealthStatus>,
    pub probe: Probe,
    /// Consecutive successes required to become passing; 0 is treated as 1.
    #[serde(default)]
    pub success_before_passing: u32,
    /// Consecutive failures required to become warning; 0 means `failures_before_critical`.
    #[serde(default)]
    pub failures_before_warning: u32,
    /// Consecutive failures required to become critical; 0 is treated as 1.
    #[serde(default)]
    pub failures_before_critical: u32,
    /// Maximum size of the check's stored output, in bytes. Defaults to the agent's
    /// `check_output_max_size`.
    #[serde(default)]
    pub output_bytes_max: Option<usize>,
    /// How long the check may be critical before its service is deregistered.
    #[serde(default)]
    pub deregister_after: Option<Duration>,
    /// The ACL token to register with; empty to use the agent's token.
    #[serde(default)]
    pub token: String,
}

impl CheckDefinition {
    /// Sets the token with which an alias check reads its target, unless the check has one.
    pub fn set_default_alias_token(&mut self, secret: &str) {
        if self.token.is_empty() && self.probe.alias_target().is_some() {
            secret.clone_into(&mut self.token);
        }
    }
}

/// The services, checks and TTL results read from the data directory of the Consul agent that
/// previously ran on this host.
#[derive(Debug)]
pub struct InheritedState {
    /// Services that were registered over HTTP, without their checks.
    pub services: Vec<ServiceDefinition>,
    pub checks: Vec<CheckDefinition>,
    pub reports: Vec<TtlReport>,
}

/// The last result that a client reported for a TTL check.
#[derive(Debug)]
pub struct TtlReport {
    pub check: CheckId,
    pub status: HealthStatus,
    pub output: String,
    pub expires_at: Now,
}

/// The method that a check uses to determine health.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Probe {
    /// Waits for a client to report the status. Critical if no report arrives within the TTL.
    Ttl { ttl: Duration },
    /// Sends an HTTP request: 2xx is passing, 429 is warning, anything else is critical.
    Http {
        url: String,
        /// Defaults to `GET`.
        method: String,
        header: BTreeMap<String, Vec<String>>,
        body: String,
        tls_skip_verify: bool,
        /// The name to send as SNI and to verify, instead of the URL's host.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        tls_server_name: Option<String>,
        /// If set, a redirect is not followed and makes the check critical.
        #[serde(default)]
        disable_redirects: bool,
        /// If set, only redirects to the same scheme, host and port are followed. Set for the
        /// checks of containers, which are not persisted.
        #[serde(skip)]
        stays_at_origin: bool,
        timing: ProbeTiming,
    },
    Tcp {
        /// The target, as `host:port`.
        address: String,
        /// If set, the check also requires a TLS handshake.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        tls: Option<ProbeTls>,
        timing: ProbeTiming,
    },
    /// Sends a datagram: critical only if the port is refused or unreachable.
    Udp {
        /// The target, as `host:port`.
        address: String,
        timing: ProbeTiming,
    },
    /// Calls the gRPC health service: passing if the server reports that it is healthy.
    Grpc {
        /// The target, as `host:port`.
        address: String,
        /// The gRPC service to check; empty for the server as a whole.
        #[serde(default)]
        service: String,
        /// `None` for a plaintext connection.
        #[serde(default)]
        tls: Option<ProbeTls>,
        timing: ProbeTiming,
    },
    /// Sends an HTTP/2 PING: passing if it is acknowledged.
    H2Ping {
        /// The target, as `host:port`.
        address: String,
        /// `None` for a plaintext connection.
        #[serde(default)]
        tls: Option<ProbeTls>,
        timing: ProbeTiming,
    },
    /// Runs a program: exit code 0 is passing, 1 is warning, anything else is critical.
    Script { args: Vec<String>, timing: ProbeTiming },
    /// Runs a program in a Docker container. Exit codes are interpreted as for `Script`.
    Docker {
        /// The container's ID or name.
        container: String,
        args: Vec<String>,
        timing: ProbeTiming,
    },
    /// Queries systemd: an active unit is passing, a unit that is starting is warning, anything
    /// else is critical.
    OsService {
        /// The unit name, such as `nginx` or `nginx.service`.
        name: String,
        timing: ProbeTiming,
    },
    /// Mirrors the health of another service or node.
    Alias {
        /// Defaults to the local node.
        node: Option<NodeName>,
        /// `None` to mirror the health of the whole node.
        service: Option<ServiceId>,
    },
    /// Always critical. Used only to mark a node or service as in maintenance.
    Maintenance,
    /// Mirrors the state and the `HEALTHCHECK` of the container that defines the service.
    Container,
}

/// TLS options for a probe's connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeTls {
    /// Whether to skip verification of the server's certificate.
    #[serde(default)]
    pub skip_verify: bool,
    /// The name to verify the certificate against, instead of the target host.
    #[serde(default)]
    pub server_name: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeTiming {
    /// Time between the starts of consecutive runs; at least 1 s.
    pub interval: Duration,
    pub timeout: Duration,
}

impl Probe {
    /// Returns the value of the API's `Type` field.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Ttl { .. } => "ttl",
            Self::Http { .. } => "http",
            Self::Tcp { .. } => "tcp",
            Self::Udp { .. } => "udp",
            Self::Grpc { .. } => "grpc",
            Self::H2Ping { .. } => "h2ping",
            Self::Script { .. } => "script",
            Self::Docker { .. } => "docker",
            Self::OsService { .. } => "os_service",
            Self::Alias { .. } => "alias",
            Self::Maintenance => "maintenance",
            Self::Container => "container",
        }
    }

    /// Returns whether the probe runs a user-specified program, which the agent's configuration
    /// must allow.
    #[must_use]
    pub fn runs_user_program(&self) -> bool {
        matches!(self, Self::Script { .. } | Self::Docker { .. })
    }

    /// Returns whether the probe spawns a local process.
    #[must_use]
    pub fn spawns_local_process(&self) -> bool {
        matches!(self, Self::Script { .. } | Self::OsService { .. })
    }

    /// Returns the TTL, or `None` if this is not a TTL check.
    #[must_use]
    pub fn ttl(&self) -> Option<Duration> {
        if let Self::Ttl { ttl } = self { Some(*ttl) } else { None }
    }

    /// Returns the node and service that an alias check mirrors. A missing node means the local
    /// node, and a missing service means the whole node.
    #[must_use]
    pub fn alias_target(&self) -> Option<(Option<&NodeName>, Option<&ServiceId>)> {
        let Self::Alias { node, service } = self else { return None };
        Some((node.as_ref(), service.as_ref()))
    }

    /// Returns the interval and timeout in the form that the catalog and the API report.
    #[must_use]
    pub fn check_settings(&self) -> Option<Arc<CheckSettings>> {
        let ProbeTiming { interval, timeout } = self.timing()?;
        CheckSettings::new(&GoDuration(interval).to_string(), &GoDuration(timeout).to_string(), 0)
    }

    /// Returns the interval and timeout, or `None` if the probe does not run periodically.
    #[must_use]
    pub fn timing(&self) -> Option<ProbeTiming> {
        match self {
            Self::Http { timing, .. }
            | Self::Tcp { timing, .. }
            | Self::Udp { timing, .. }
            | Self::Grpc { timing, .. }
            | Self::H2Ping { timing, .. }
            | Self::Script { timing, .. }
            | Self::Docker { timing, .. }
            | Self::OsService { timing, .. } => Some(*timing),
            Self::Ttl { .. } | Self::Alias { .. } | Self::Maintenance | Self::Container => None,
        }
    }
}
