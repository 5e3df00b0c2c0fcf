//! Defines maintenance that the cluster stores, as opposed to that of an agent.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::limits::RERUN_WAIT_DEFAULT;
use crate::model::marker::HOLD_REASON;
use crate::model::name::{NodeName, ServiceId, ServiceName};
use crate::model::time::Now;
use crate::model::uuid_text::UuidText;
use crate::util::terminal::format_flag;

/// What a maintenance takes out of DNS. It need not be registered any more.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MaintenanceTarget {
    Node(NodeName),
    Instance(NodeName, ServiceId),
    /// Every instance of a service, including later ones.
    Service(ServiceName),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    pub target: MaintenanceTarget,
    /// The service of an instance. The maintenance does not apply to another one that reuses the ID.
    pub instance_of: Option<ServiceName>,
    pub reason: String,
    /// The token that started the maintenance.
    pub accessor: Option<UuidText>,
    pub since: Now,
    pub until: Option<Now>,
    /// Whether this describes the hold of a replaced primary. Only version 0.10.0 stores holds so.
    pub is_failover: bool,
    /// Whether several tokens have started the maintenance, so that none may shorten it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_shared: bool,
}

/// How a request that ends maintenance waits for the first results of the checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RerunWait {
    /// The caller may be a client of Consul, which expects a quick response. The request does not
    /// wait for a check that had failed before the maintenance, because it may still hang.
    Brief,
    /// The caller has set this limit, and the request waits for every check.
    Requested(Duration),
}

impl RerunWait {
    #[must_use]
    pub fn limit(self) -> Duration {
        match self {
            Self::Brief => RERUN_WAIT_DEFAULT,
            Self::Requested(limit) => limit,
        }
    }
}

/// Whether a failed primary returns to DNS by itself after a standby has taken over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Failback(pub bool);

impl Default for Failback {
    fn default() -> Self {
        Self(true)
    }
}

impl Failback {
    #[must_use]
    pub fn is_default(&self) -> bool {
        self.0
    }
}

/// A maintenance of either kind, as the API reports it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct MaintenanceReport {
    pub kind: MaintenanceKind,
    pub node: Option<String>,
    #[serde(rename = "ServiceID")]
    pub service_id: Option<String>,
    pub service_name: Option<String>,
    pub reason: String,
    #[serde(rename = "AccessorID")]
    pub accessor: Option<UuidText>,
    /// RFC 3339, like `until`.
    pub since: String,
    pub until: Option<String>,
    /// The command that ends the maintenance. An agent's must run on its node.
    pub command: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MaintenanceKind {
    Agent,
    Cluster,
    Failover,
}

impl MaintenanceTarget {
    #[must_use]
    pub fn node(&self) -> Option<&NodeName> {
        match self {
            Self::Node(node) | Self::Instance(node, _) => Some(node),
            Self::Service(_) => None,
        }
    }

    /// Returns the shell command that ends a maintenance or the hold of this target.
    #[must_use]
    pub fn disable_command(&self, kind: MaintenanceKind) -> String {
        let node = if kind == MaintenanceKind::Agent { None } else { self.node() };
        let node = node.map_or_default(|node| format_flag("node", node.as_str()));
        let service = match self {
            Self::Node(_) => String::new(),
            Self::Instance(_, id) => format_flag("service", id.as_str()),
            Self::Service(name) => format_flag("name", name.as_str()),
        };
        let command = match kind {
            MaintenanceKind::Agent | MaintenanceKind::Cluster => "maint -disable",
            MaintenanceKind::Failover => "failover release",
        };
        format!("lictor {command}{node}{service}")
    }
}

impl fmt::Display for MaintenanceTarget {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => write!(out, "node {node:?}"),
            Self::Instance(node, id) => write!(out, "instance {id:?} on node {node:?}"),
            Self::Service(name) => write!(out, "service {name:?}"),
        }
    }
}

impl Maintenance {
    /// Describes the hold of an instance of `service`.
    #[must_use]
    pub fn for_hold((node, id): (NodeName, ServiceId), service: &ServiceName, since: Now) -> Self {
        Self {
            target: MaintenanceTarget::Instance(node, id),
            instance_of: Some(service.clone()),
            reason: HOLD_REASON.to_owned(),
            accessor: None,
            since,
            until: None,
            is_failover: true,
            is_shared: false,
        }
    }

    /// Returns `None` for the maintenance of a node.
    #[must_use]
    pub fn service(&self) -> Option<&ServiceName> {
        match &self.target {
            MaintenanceTarget::Node(_) => None,
            MaintenanceTarget::Instance(..) => self.instance_of.as_ref(),
            MaintenanceTarget::Service(name) => Some(name),
        }
    }

    #[must_use]
    pub fn kind(&self) -> MaintenanceKind {
        if self.is_failover { MaintenanceKind::Failover } else { MaintenanceKind::Cluster }
    }
}
