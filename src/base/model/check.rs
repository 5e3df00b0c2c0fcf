//! A health check's last word, as the catalog holds it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::health::HealthStatus;
use crate::model::limits::HEADLINE_CHARS_MAX;
use crate::model::name::{CheckId, NodeName, ServiceId, ServiceName, Tag};
use crate::model::number::Revision;
use crate::model::redact::redact;
use crate::model::time::Now;

/// One check of a node, or of one service on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// The node that it is about.
    pub node: NodeName,
    /// Unique on its node.
    pub id: CheckId,
    #[serde(default)]
    pub name: String,
    pub status: HealthStatus,
    /// For people, from whoever defined it.
    #[serde(default)]
    pub notes: String,
    /// What the last run printed.
    #[serde(default)]
    pub output: String,
    /// The service that it is about; without one it is about the whole node.
    #[serde(default)]
    pub service: Option<CheckedService>,
    /// What kind of probe it is: `ttl`, `http`, `tcp`; empty if nobody said.
    #[serde(default)]
    pub kind: String,
    /// How it is done, where somebody registered that for programs that do it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<Box<ExternalCheckDefinition>>,
    /// Since when it says so, by the clock of who proposed it; 0 where nobody noted it.
    #[serde(default)]
    pub status_since: Now,
    /// When it was first registered.
    #[serde(default)]
    pub create_revision: Revision,
    /// When it last changed.
    #[serde(default)]
    pub modify_revision: Revision,
}

impl Check {
    /// Whether it is the one that the leader keeps on an agent's node. An agent may state another one of the same id: its
    /// checks say what kind they are.
    #[must_use]
    pub fn is_leader_managed(&self) -> bool {
        self.kind.is_empty() && self.is_serf_health()
    }

    /// Whether it is about a node's agent, whoever states it.
    #[must_use]
    pub fn is_serf_health(&self) -> bool {
        self.id.as_str().eq_ignore_ascii_case(SERF_HEALTH)
    }

    /// Whether it stands for the maintenance of its node or service.
    #[must_use]
    pub fn is_maintenance(&self) -> bool {
        let id = self.id.as_str();
        id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE_PREFIX)
    }

    /// Whether its node was restored from a snapshot, and the agent has not joined yet.
    #[must_use]
    pub fn is_awaiting_agent(&self) -> bool {
        self.is_leader_managed() && self.output.starts_with(AWAITING_AGENT_PREFIX)
    }

    /// What it says, in the word of the API.
    #[must_use]
    pub fn status_str(&self) -> &str {
        let custom = self.definition.as_ref().map_or("", |definition| &definition.status);
        if custom.is_empty() { self.status.as_str() } else { custom }
    }
}

/// How a check is done, as a registration states it for a program that does so (consul-esm): the catalog only
/// keeps it. What an agent does itself is its own affair.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExternalCheckDefinition {
    /// What to ask over HTTP.
    pub http: String,
    /// Whether any certificate will do.
    pub tls_skip_verify: bool,
    /// Header lines to send.
    pub header: BTreeMap<String, Vec<String>>,
    /// The method to ask with.
    pub method: String,
    pub body: String,
    /// What to connect to: `host:port`.
    pub tcp: String,
    /// From one run to the next; zero where it is not stated, as the other two.
    pub interval: Duration,
    /// How long a run may take.
    pub timeout: Duration,
    /// How long it may be critical before its service is deregistered.
    pub deregister_after: Duration,
    /// What the check says, where that is a word of its own; it counts as a warning, as in Consul.
    pub status: String,
}

/// The service that a check is about; name and tags are kept up to date by the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedService {
    pub id: ServiceId,
    /// The instance's service name.
    pub name: ServiceName,
    #[serde(default)]
    pub tags: Vec<Tag>,
}

/// The check that says whether a node's agent is alive. Consul's id, since clients look for it.
pub const SERF_HEALTH: &str = "serfHealth";

/// What `serfHealth` says of a node that was restored from a snapshot, until its agent joins.
#[must_use]
pub fn awaiting_agent_output(until: Now) -> String {
    format!("{AWAITING_AGENT_PREFIX} until {until} to join")
}

/// How that text begins.
pub const AWAITING_AGENT_PREFIX: &str = "its node was restored from a snapshot, and its agent has";

/// The critical check of a node in maintenance.
pub const NODE_MAINTENANCE: &str = "_node_maintenance";

/// What the id of a service's maintenance check starts with.
pub const SERVICE_MAINTENANCE_PREFIX: &str = "_service_maintenance:";

/// The reason of a maintenance, from the notes of its check; nothing where nobody gave one.
#[must_use]
pub fn maintenance_reason(notes: &str) -> Option<&str> {
    Some(notes).filter(|notes| !notes.ends_with(NO_MAINTENANCE_REASON))
}

/// How Consul's notes end where no reason was given.
const NO_MAINTENANCE_REASON: &str = "but no reason was provided. This is a default message.";

/// The first line of an output that says something, as far as a log or a table shows it, without
/// credentials.
#[must_use]
pub fn output_headline(output: &str) -> String {
    let line = output.lines().map(str::trim).find(|line| !line.is_empty()).unwrap_or_default();
    let line = redact(line);
    match line.char_indices().nth(HEADLINE_CHARS_MAX) {
        Some((end, _)) => format!("{}…", line.get(..end).unwrap_or_default()),
        None => line.into_owned(),
    }
}
