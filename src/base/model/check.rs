//! Defines a health check and its latest result, as stored in the catalog.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::cause::{CheckCause, CheckTexts};
use crate::model::health::HealthStatus;
use crate::model::limits::HEADLINE_CHARS_MAX;
use crate::model::marker::{
    AWAITING_AGENT_PREFIX, CLUSTER_MAINTENANCE_NAME, ENDING_MAINTENANCE_NAME, FAILED_RERUN_INFIX,
    NO_MAINTENANCE_REASON,
};
use crate::model::name::{CheckId, NodeName, ServiceId, ServiceName, Tag};
use crate::model::number::Revision;
use crate::model::time::Now;
use crate::util::is_default;
use crate::util::redact::{HIDDEN, redact, redact_url};

/// A health check of a node or of one of its services.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    pub node: NodeName,
    /// Unique within the node.
    pub id: CheckId,
    #[serde(default)]
    pub name: String,
    pub status: HealthStatus,
    /// Human-readable notes from the check's definition.
    #[serde(default)]
    pub notes: String,
    /// Output of the most recent run.
    #[serde(default)]
    pub output: String,
    /// The checked service, or `None` for a node-level check.
    #[serde(default)]
    pub service: Option<CheckedService>,
    /// The probe type, such as `ttl`, `http` or `tcp`; empty if unknown.
    #[serde(default)]
    pub kind: String,
    /// How to run the check. Set only for a check that an external monitor such as consul-esm runs
    /// instead of an agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<Box<ExternalCheckDefinition>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<Arc<CheckSettings>>,
    /// Whether this critical check was passing or warning earlier. Always `false` for other checks;
    /// use [`Check::has_passed`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_passed_before: bool,
    /// `Some(false)` while the target of a critical check may still be starting. An agent omits
    /// `Some(true)` if the output or an earlier pass shows that the check has had a result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_result: Option<bool>,
    /// Set if a run has failed while `has_result` is `Some(false)`. The target's time to start counts
    /// from here. That is later than `status_since` if the check failed during maintenance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retrying_since: Option<Now>,
    /// Whether the instance has moved, and the catalog retains its old address and this result until
    /// the check has run at the new one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_new_address: bool,
    /// Until when this critical status is no reason to replace a primary with `failback = false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_end: Option<Now>,
    /// Whether this alias check of such a primary is critical because its target is in maintenance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mirrors_maintenance: bool,
    /// Whether the node's agent has this check from a configuration file. Only plans read it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_from_file: bool,
    /// Time of the last status change, by the clock of the node that proposed the change to Raft; 0
    /// if it was not recorded.
    #[serde(default)]
    pub status_since: Now,
    #[serde(default)]
    pub create_revision: Revision,
    #[serde(default)]
    pub modify_revision: Revision,
}

impl Check {
    #[must_use]
    pub fn texts(&self) -> CheckTexts<'_> {
        let Self { id, name, notes, output, .. } = self;
        CheckTexts { id: id.as_str(), name, notes, output, is_probed: !self.kind.is_empty() }
    }

    #[must_use]
    pub fn cause(&self) -> CheckCause {
        self.texts().cause(self.status.into())
    }

    /// Unlike [`Self::cause`], this distinguishes a start from a failure.
    #[must_use]
    pub fn cause_at(&self, now: Now) -> CheckCause {
        match self.cause() {
            CheckCause::Failed if self.is_in_first_run(now) => CheckCause::Starting,
            cause => cause,
        }
    }

    /// Returns whether the check is passing or warning, or has been since it was registered.
    #[must_use]
    pub fn has_passed(&self) -> bool {
        self.status != HealthStatus::Critical || self.has_passed_before
    }

    /// Returns whether the check is critical only because its target may be starting. This ends
    /// after a fixed time, because the first result may never arrive.
    #[must_use]
    pub fn is_in_first_run(&self, now: Now) -> bool {
        let is_periodic = self.settings.as_ref().is_some_and(|it| !it.interval.is_empty())
            || self.definition.as_ref().is_some_and(|it| !it.interval.is_zero());
        let looks_new = is_periodic && self.output.is_empty() && !self.has_passed();
        let time_max = match (self.has_result, self.kind.as_str()) {
            (Some(false), _) => FIRST_RUN_MAX,
            // External monitors do not set `has_result`, so assume that their
            // failures have output. That of a program often has none.
            (None, "script" | "docker") if looks_new => UNMARKED_PROGRAM_RUN_MAX,
            (None, _) if looks_new => FIRST_RUN_MAX,
            (Some(true) | None, _) => return false,
        };
        let since = self.retrying_since.unwrap_or(self.status_since);
        self.status == HealthStatus::Critical && now.since(since) < time_max
    }

    /// Returns whether this is the check of a new pod that has never been ready.
    #[must_use]
    pub fn is_of_starting_pod(&self, now: Now) -> bool {
        self.cause() == CheckCause::Unready
            && !self.has_passed()
            && now.since(self.status_since) < POD_START_MAX
    }

    /// Returns the name of the sessions that set this check's status, or `None` if it is not a
    /// session check.
    #[must_use]
    pub fn session_name(&self) -> Option<&str> {
        let name = self.definition.as_ref()?.session_name.as_str();
        (self.kind == "session" && !name.is_empty()).then_some(name)
    }

    /// Returns whether a session may depend on this check in its current state. A session check
    /// always allows that, because it is critical until its session exists.
    #[must_use]
    pub fn allows_session(&self) -> bool {
        self.status != HealthStatus::Critical || self.session_name().is_some()
    }

    /// Returns whether this is the `serfHealth` check, which the leader maintains to show whether a
    /// node's agent is alive. An agent may register its own check with the same ID; that one is
    /// distinguished by its non-empty `kind`.
    #[must_use]
    pub fn is_leader_managed(&self) -> bool {
        self.kind.is_empty() && self.is_serf_health()
    }

    /// Returns whether the check has the ID `serfHealth`, regardless of how it was registered.
    #[must_use]
    pub fn is_serf_health(&self) -> bool {
        self.id.as_str().eq_ignore_ascii_case(SERF_HEALTH)
    }

    /// Returns whether this check marks its node or service as in maintenance.
    #[must_use]
    pub fn is_maintenance(&self) -> bool {
        is_maintenance_id(self.id.as_str())
    }

    /// Returns whether this check lets a standby serve without replacing its primary.
    #[must_use]
    pub fn counts_as_maintenance(&self) -> bool {
        self.is_maintenance() || self.mirrors_maintenance
    }

    /// Returns whether this check shows a maintenance that the cluster stores. Agents leave it alone.
    #[must_use]
    pub fn is_cluster_maintenance(&self) -> bool {
        self.name == CLUSTER_MAINTENANCE_NAME && self.is_maintenance()
    }

    /// Returns whether this check excludes an instance whose maintenance has ended. The
    /// instance's agent removes it after rerunning the instance's checks.
    #[must_use]
    pub fn is_ending_maintenance(&self) -> bool {
        self.name == ENDING_MAINTENANCE_NAME && self.is_maintenance()
    }

    /// Returns whether maintenance is still ending because a rerun has failed.
    #[must_use]
    pub fn reports_failed_rerun(&self) -> bool {
        self.is_ending_maintenance() && self.notes.contains(FAILED_RERUN_INFIX)
    }

    /// Returns whether this is the `serfHealth` check of a node that was restored from a snapshot
    /// and whose agent has not joined the cluster yet.
    #[must_use]
    pub fn is_restored_node_awaiting_agent(&self) -> bool {
        self.is_leader_managed() && self.output.starts_with(AWAITING_AGENT_PREFIX)
    }

    /// Returns whether this is the `serfHealth` check of a node whose agent is running.
    #[must_use]
    pub fn is_live_agent(&self) -> bool {
        self.is_leader_managed()
            && self.status == HealthStatus::Passing
            && !self.is_restored_node_awaiting_agent()
    }

    /// Returns the status as the API reports it: the non-standard status string that an external
    /// monitor registered, if any, and otherwise `passing`, `warning` or `critical`.
    #[must_use]
    pub fn status_str(&self) -> &str {
        let custom = self.definition.as_ref().map_or("", |definition| &definition.status);
        if custom.is_empty() { self.status.as_str() } else { custom }
    }

    /// Returns whether the API reports any other status than `passing`.
    #[must_use]
    pub fn is_reported_as_failing(&self) -> bool {
        self.status_str() != HealthStatus::Passing.as_str()
    }
}

/// The `Interval`, `Timeout` and `ExposedPort` of a check. They are informational: the catalog
/// returns them as registered, and they affect neither DNS nor the result of any command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CheckSettings {
    /// A Go duration such as `10s`; empty if unset. As in Consul, it is not validated.
    pub interval: Box<str>,
    /// Has the same format as `interval`.
    pub timeout: Box<str>,
    /// The port on which a service mesh proxy exposes the check; 0 if unset.
    #[serde(skip_serializing_if = "is_default")]
    pub exposed_port: u16,
}

impl CheckSettings {
    /// Returns `None` if no field is set.
    #[must_use]
    pub fn new(interval: &str, timeout: &str, exposed_port: u16) -> Option<Arc<Self>> {
        let settings = Self { interval: interval.into(), timeout: timeout.into(), exposed_port };
        (!is_default(&settings)).then(|| Arc::new(settings))
    }
}

/// A check definition registered for an external monitor such as consul-esm. The catalog only
/// stores it. Checks that an agent runs itself do not use this type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExternalCheckDefinition {
    /// URL of an HTTP check.
    pub http: String,
    pub tls_skip_verify: bool,
    /// HTTP request headers.
    pub header: BTreeMap<String, Vec<String>>,
    pub method: String,
    pub body: String,
    /// Target of a TCP check, as `host:port`.
    pub tcp: String,
    /// Time between runs; zero if unset.
    pub interval: Duration,
    /// Timeout of each run; zero if unset.
    pub timeout: Duration,
    /// How long the check may be critical before its service is deregistered; zero if unset.
    pub deregister_after: Duration,
    /// The registered status if it is not `passing`, `warning` or `critical`; otherwise empty. As
    /// in Consul, such a status is treated as `warning`.
    pub status: String,
    /// The name to send as SNI and to verify, instead of the target host.
    #[serde(skip_serializing_if = "is_default")]
    pub tls_server_name: String,
    #[serde(skip_serializing_if = "is_default")]
    pub disable_redirects: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub tcp_use_tls: bool,
    /// Target of a UDP check, as `host:port`.
    #[serde(skip_serializing_if = "is_default")]
    pub udp: String,
    /// Target of an HTTP/2 PING check, as `host:port`.
    #[serde(skip_serializing_if = "is_default")]
    pub h2ping: String,
    #[serde(skip_serializing_if = "is_default")]
    pub h2ping_use_tls: bool,
    /// Target of a gRPC check, as `host:port` or `host:port/service`.
    #[serde(skip_serializing_if = "is_default")]
    pub grpc: String,
    #[serde(skip_serializing_if = "is_default")]
    pub grpc_use_tls: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub os_service: String,
    #[serde(skip_serializing_if = "is_default")]
    pub script_args: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub docker_container_id: String,
    #[serde(skip_serializing_if = "is_default")]
    pub shell: String,
    #[serde(skip_serializing_if = "is_default")]
    pub alias_node: String,
    #[serde(skip_serializing_if = "is_default")]
    pub alias_service: String,
    /// The name of the sessions whose existence a check of type `session` reports.
    #[serde(skip_serializing_if = "is_default")]
    pub session_name: String,
    /// Zero if unset.
    #[serde(skip_serializing_if = "is_default")]
    pub ttl: Duration,
    /// 0 if unset.
    #[serde(skip_serializing_if = "is_default")]
    pub output_bytes_max: u64,
}

impl ExternalCheckDefinition {
    /// Returns the definition with [`HIDDEN`] in place of everything that may be a credential.
    #[must_use]
    pub fn without_secrets(&self) -> Self {
        let mut hidden = Self { http: redact_url(&self.http).into_owned(), ..self.clone() };
        // The first argument is the program, but it may be a whole shell command.
        let mut arguments = hidden.script_args.iter_mut();
        if let Some(program) = arguments.next().filter(|it| it.contains(char::is_whitespace)) {
            HIDDEN.clone_into(program);
        }
        let values = hidden.header.values_mut().flatten().chain(arguments);
        for value in values.chain([&mut hidden.body]).filter(|it| !it.is_empty()) {
            HIDDEN.clone_into(value);
        }
        hidden
    }

    /// Returns whether this is a result of [`Self::without_secrets`] that lacks a secret.
    #[must_use]
    pub fn has_hidden_secrets(&self) -> bool {
        let values = self.header.values().flatten().chain(&self.script_args);
        self.http.contains(HIDDEN) || values.chain([&self.body]).any(|it| it == HIDDEN)
    }
}

/// The service instance that a check belongs to. The catalog updates the name and tags here
/// whenever the instance changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedService {
    pub id: ServiceId,
    pub name: ServiceName,
    #[serde(default)]
    pub tags: Arc<[Tag]>,
}

/// How long a deployed process may take to pass its checks before it counts as failed.
pub const FIRST_RUN_MAX: Duration = Duration::from_secs(30);

const UNMARKED_PROGRAM_RUN_MAX: Duration = Duration::from_secs(3);
/// How long a new pod may be unready without an alarm, if its service has a healthy instance.
const POD_START_MAX: Duration = Duration::from_secs(300);

/// ID of the check that reports whether a node's agent is alive. It matches Consul's because
/// clients look for it.
pub const SERF_HEALTH: &str = "serfHealth";

/// Precedes the service ID in the ID of the check that mirrors a container's state.
pub const CONTAINER_CHECK_PREFIX: &str = "container:";

/// Returns the `serfHealth` output for a node that was restored from a snapshot and whose agent has
/// not joined yet.
#[must_use]
pub fn format_awaiting_agent_output(until: Now) -> String {
    format!("{AWAITING_AGENT_PREFIX} until {until} to join")
}

/// ID of the critical check that marks a node as in maintenance.
pub const NODE_MAINTENANCE: &str = "_node_maintenance";

/// ID prefix of the check that marks a service as in maintenance.
pub const SERVICE_MAINTENANCE_PREFIX: &str = "_service_maintenance:";

#[must_use]
pub fn is_maintenance_id(id: &str) -> bool {
    id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE_PREFIX)
}

/// Returns the case-folded IDs of the maintenance checks that apply to a node or to its `service`.
pub fn maintenance_check_ids(service: Option<&ServiceId>) -> impl Iterator<Item = String> {
    let own = service.map(|id| format!("{SERVICE_MAINTENANCE_PREFIX}{}", id.folded()));
    own.into_iter().chain([NODE_MAINTENANCE.to_owned()])
}

/// Returns whether a check of `service` uses an ID that belongs to the node: `serfHealth`, or the
/// maintenance check of the node or of another service.
#[must_use]
pub fn is_reserved_check_id(id: &CheckId, service: &ServiceId) -> bool {
    let id = id.folded();
    id.eq_ignore_ascii_case(SERF_HEALTH)
        || id == NODE_MAINTENANCE
        || id.strip_prefix(SERVICE_MAINTENANCE_PREFIX).is_some_and(|it| it != service.folded())
}

/// Returns the maintenance reason from a check's notes, or `None` if no reason was given.
#[must_use]
pub fn maintenance_reason(notes: &str) -> Option<&str> {
    Some(notes).filter(|notes| !notes.ends_with(NO_MAINTENANCE_REASON))
}

/// Returns the first non-blank line of a check's output, with credentials redacted and truncated
/// for logs and tables.
#[must_use]
pub fn redacted_first_line(output: &str) -> String {
    let line = output.lines().map(str::trim).find(|line| !line.is_empty()).unwrap_or_default();
    let line = redact(line);
    match line.char_indices().nth(HEADLINE_CHARS_MAX) {
        Some((end, _)) => format!("{}…", line.get(..end).unwrap_or_default()),
        None => line.into_owned(),
    }
}
