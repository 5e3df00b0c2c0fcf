//! Manages the services and checks of the local node, runs the checks, and syncs both to the
//! catalog.
//!
//! ```text
//!   schedule ─ due ─► probe ─ result ─► task/results.rs ─► LocalView ─► sync/task.rs ─ Commands ─► Proposer
//!               calls, files, containers ─► task/action.rs ─┘               ▲
//!                                                            the catalog's View
//! ```
//!
//! Invariants:
//! - Only one task (`task`) modifies the [`LocalView`]; another (`sync::task`) syncs it to the
//!   catalog. Callers reach the first through a bounded channel, and readers load an immutable
//!   `LocalView`.
//! - A successful registration is persisted before the call returns, if there is a data directory.
//! - The agent is authoritative for its node. It deregisters catalog entries of this node that are
//!   not registered locally, except those that the leader owns (`serfHealth` and the service
//!   `consul`).
//! - Two runs of one check never overlap, and a hanging probe does not delay others. Up to
//!   [`SCRIPTS_RUNNING_MAX`] scripts and [`NETWORK_PROBES_RUNNING_MAX`] network probes run
//!   concurrently, each with a timeout. Files, the API and containers each have reserved slots.
//!
//! Terms: each run of a `Probe` yields a `ProbeResult`. The check takes that status once its
//! `StatusThreshold` of consecutive results is reached, unless its `Lifecycle` gives the target
//! time to start. `AdoptedTags` are tags that another client wrote to the catalog and that the agent
//! copies into its own definition.
//!
//! This crate contains neither Raft nor the JSON of the HTTP API. Only `probe` opens sockets, and
//! only `program` spawns processes. All modules are free of I/O except `task`, `sync::task`,
//! `sync::propose`, `sync::lag`, `store`, `probe`, `containers::watcher` and `remote_job`.

mod handle;

mod local;

mod lifecycle;

mod task;

mod containers;

mod tracker;

mod schedule;

mod threshold;

mod external;

mod damping;

mod alias;

mod maintenance;

mod events;

mod change_log;

mod recent_changes;

mod remote_job;

mod reap;

mod store;

mod sync;

mod probe;

mod program;

mod clock;

#[cfg(test)]
mod fixture;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use lictor_base::model::check::Check;
use lictor_base::model::cluster::name_claim::NameClaim;
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::{NETWORK_PROBES_RUNNING_MAX, SCRIPTS_RUNNING_MAX};
use lictor_base::model::name::{CheckId, Datacenter, NodeName, ServiceId};
use lictor_base::model::node::Meta;
use lictor_base::model::service::Service;
use lictor_state::acl::Denial;
use lictor_state::catalog::command::NodeAttributes;

use self::lifecycle::{Lifecycle, Phase};

pub use self::change_log::CheckStatusChange;
pub use self::containers::ContainerFeed;
pub use self::external::{ExternalMonitor, ExternalRun};
pub use self::handle::{Agent, LocalViewWatcher};
pub use self::probe::external::{ExternalProber, ExternalResult};
pub use self::probe::handler::WatchHandlerRunner;
pub use self::schedule::LateChecks;
pub use self::store::import::{import_consul_state, is_first_start};

/// The sources from which the agent accepts script checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptPolicy {
    /// Script checks are disabled.
    Never,
    /// Script checks are allowed in configuration files only (`enable_local_script_checks`).
    LocalFiles,
    /// Script checks are allowed in configuration files and through the API
    /// (`enable_script_checks`).
    Everywhere,
}

/// The origin of a service or check definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DefinitionSource {
    /// A configuration file. A reload removes the definition if the files no longer contain it.
    File,
    /// The HTTP API. The definition is persisted in the data directory.
    Http,
    /// The labels of a running container. A file or the API overrides the definition.
    Container,
}

impl DefinitionSource {
    pub const ALL: [Self; 3] = [Self::File, Self::Http, Self::Container];

    /// Returns the name that metrics use.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Http => "api",
            Self::Container => "container",
        }
    }
}

/// The configuration of an agent, fixed at startup.
#[derive(Clone, Debug)]
pub struct AgentOptions {
    pub node: NodeName,
    /// The node's ID, addresses and built-in metadata. [`FileDefinitions`] has the configured metadata.
    pub node_info: NodeAttributes,
    /// Whether the address in `node_info` may be unreachable. The agent then registers nothing before
    /// [`Agent::move_node`].
    pub awaits_address: bool,
    pub name_claim: tokio::sync::watch::Receiver<NameClaim>,
    /// Whether a server ignores the marks of the services and checks from files.
    pub has_old_server: tokio::sync::watch::Receiver<bool>,
    pub datacenter: Datacenter,
    /// Directory for API registrations and check states. `None` disables persistence.
    pub data_dir: Option<PathBuf>,
    pub script_policy: ScriptPolicy,
    /// Address of the Docker daemon in `DOCKER_HOST` format. If empty, the default socket is used.
    pub docker_host: String,
    /// The containers whose services this agent registers.
    pub containers: ContainerFeed,
    pub problems: lictor_base::problems::ProblemList,
    /// The agent's certificates, which checks use if `enable_agent_tls_for_checks` is set.
    pub tls: lictor_base::tls::AgentTls,
    /// The network on which checks open TCP connections.
    pub network: lictor_base::network::Network,
    /// Maximum size of a check's stored output. A check may set a lower limit.
    pub check_output_bytes_max: usize,
    pub check_concurrency: CheckConcurrency,
    /// Delay before a check whose output changed, but not its status, is synced to the catalog.
    /// Zero syncs immediately.
    pub check_update_interval: Duration,
    /// How long a flapping check must keep passing before it stops being critical
    /// (`check_flap_hold`).
    pub flap_hold: Duration,
    /// Whether this agent runs `lictor exec` jobs (`disable_remote_exec = false`).
    pub runs_remote_jobs: bool,
    /// Seed for the random delays that spread out the runs of checks and the catalog syncs.
    /// The same seed gives the same timing.
    pub seed: u64,
}

/// Limits on concurrently running checks: one for scripts, and one for network probes, which hold
/// sockets open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckConcurrency {
    pub scripts_max: usize,
    pub sockets_max: usize,
}

impl CheckConcurrency {
    /// The highest limits on concurrently running checks. They apply if the process may open enough
    /// files.
    pub const MAX: Self =
        Self { scripts_max: SCRIPTS_RUNNING_MAX, sockets_max: NETWORK_PROBES_RUNNING_MAX };
}

#[derive(Clone, Debug, Default)]
pub struct FileDefinitions {
    /// Service definitions, including their embedded checks.
    pub services: Vec<ServiceDefinition>,
    /// Checks that are defined outside a service definition.
    pub checks: Vec<CheckDefinition>,
    /// The ACL token for services from files and containers that have none; empty to use the
    /// agent's token.
    pub service_token: String,
    /// The ACL token that registers the services of containers; empty to use `service_token`.
    pub container_token: String,
    pub node_meta: Meta,
    pub discard_check_output: bool,
}

/// A service that is registered with this agent.
#[derive(Clone, Debug, Eq)]
pub struct LocalService {
    /// The definition without its checks, which are stored in [`LocalView::checks`].
    pub definition: Arc<ServiceDefinition>,
    pub origin: DefinitionSource,
    /// The definition as it was registered, without tags that were adopted from the catalog.
    registered: Arc<ServiceDefinition>,
}

impl LocalService {
    fn endpoint(&self) -> String {
        let address = self.definition.address.as_ref().map(ToString::to_string);
        format!("{}:{}", address.unwrap_or_default(), self.definition.port)
    }
}

impl PartialEq for LocalService {
    fn eq(&self, other: &Self) -> bool {
        let is_same = Arc::ptr_eq(&self.definition, &other.definition)
            || self.definition.eq_case_sensitive(&other.definition);
        self.origin == other.origin && is_same && self.registered.tags == other.registered.tags
    }
}

/// A check that is registered with this agent, with its latest result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalCheck {
    pub definition: Arc<CheckDefinition>,
    pub origin: DefinitionSource,
    pub status: HealthStatus,
    /// The latest output, truncated to the check's size limit.
    pub output: String,
    /// Whether this critical check was passing or warning earlier. The catalog records the same,
    /// but forgets it when the agent leaves the cluster.
    pub has_passed_before: bool,
    life: Lifecycle,
}

impl LocalCheck {
    /// Returns the status that counts towards the health of the check's instance or node. It differs
    /// from `status` only while the check awaits a result.
    #[must_use]
    pub fn effective_status(&self) -> HealthStatus {
        match self.life.phase {
            Phase::Settled | Phase::Starting | Phase::Moved => self.status,
            Phase::Added => HealthStatus::Passing,
            Phase::Returning | Phase::Unknown => HealthStatus::Critical,
        }
    }

    /// Returns whether the check is critical only because its target may still be starting.
    fn awaits_first_result(&self) -> bool {
        self.life.phase == Phase::Starting && self.status == HealthStatus::Critical
    }

    /// Returns whether such a check has failed a run.
    fn is_retrying(&self) -> bool {
        self.awaits_first_result() && self.life.has_run
    }

    /// Returns whether a periodic check is healthy by a result from before the agent started.
    fn is_resumed(&self) -> bool {
        self.life.is_booting
            && self.life.phase == Phase::Settled
            && self.status != HealthStatus::Critical
            && self.definition.probe.timing().is_some()
    }

    fn set_status(&mut self, status: HealthStatus) {
        let has_passed = self.status != HealthStatus::Critical || self.has_passed_before;
        self.has_passed_before = has_passed && status == HealthStatus::Critical;
        self.status = status;
    }
}

/// A snapshot of the services and checks registered with this agent, immutable once published.
///
/// The maps are persistent data structures: cloning is cheap, and a diff skips unchanged entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalView {
    pub services: OrdMap<ServiceId, LocalService>,
    /// Checks are wrapped in `Arc` so that publishing a view does not copy their output.
    pub checks: OrdMap<CheckId, Arc<LocalCheck>>,
    index: local::index::LocalIndex,
    /// The catalog's checks for current and ending cluster maintenance that this view accounts for.
    cluster_maintenance: OrdMap<CheckId, Arc<Check>>,
    authors: change_log::authors::RecentAuthors,
    node_meta: Arc<Meta>,
    /// Replaces `AgentOptions::node_info` after the node has moved to another address.
    moved_node_info: Option<Arc<NodeAttributes>>,
    discard_check_output: bool,
    /// See [`FileDefinitions::service_token`].
    service_token: String,
}

impl LocalView {
    /// Returns the secret with which a service is registered, or an empty string if it has none.
    #[must_use]
    pub fn token_of<'a>(&'a self, service: &'a LocalService) -> &'a str {
        if service.definition.token.is_empty() && service.origin != DefinitionSource::Http {
            &self.service_token
        } else {
            &service.definition.token
        }
    }

    fn awaits_address(&self, options: &AgentOptions) -> bool {
        options.awaits_address && self.moved_node_info.is_none()
    }

    /// Returns whether the instance has another address or port here than in the catalog.
    #[must_use]
    pub fn has_moved_from(&self, stored: &Service) -> bool {
        let own = self.services.get(&stored.id).map(|it| &it.definition);
        own.is_some_and(|own| (&own.address, own.port) != (&stored.address, stored.port))
    }

    /// Returns whether nothing but the output of checks has changed between two views of one agent.
    /// It visits only the changed checks.
    #[must_use]
    pub fn differs_only_in_output(&self, other: &Self) -> bool {
        let is_same_state = |old: &LocalCheck, new: &LocalCheck| {
            Arc::ptr_eq(&old.definition, &new.definition)
                && (old.status, old.has_passed_before, old.life)
                    == (new.status, new.has_passed_before, new.life)
        };
        self.services.ptr_eq(&other.services)
            && self.cluster_maintenance == other.cluster_maintenance
            && self.node_meta == other.node_meta
            && self.service_token == other.service_token
            && self.moved_node_info == other.moved_node_info
            && (self.checks.diff(&other.checks)).all(
                |it| matches!(it, DiffItem::Update { old, new } if is_same_state(old.1, new.1)),
            )
    }
}

/// An error from an agent operation. Messages match Consul's if it has an equivalent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AgentError {
    #[error("No service registered with ID \"{0}\"")]
    UnknownService(String),
    #[error("Unknown check ID \"{0}\"")]
    UnknownCheck(String),
    /// A TTL update was sent for a check that is not a TTL check.
    #[error("CheckID \"{0}\" does not have associated TTL")]
    NotTtl(String),
    /// A check refers to a service that is not registered.
    #[error("ServiceID \"{0}\" does not exist")]
    ServiceMissing(String),
    /// A configuration file defines a script check, but script checks are disabled (HTTP 400).
    #[error(
        "Scripts are disabled on this agent; to enable, configure 'enable_script_checks' or \
         'enable_local_script_checks' to true"
    )]
    ScriptsDisabled,
    /// An API client registered a script check without `enable_script_checks`. The message is
    /// Consul's.
    #[error(
        "Scripts are disabled on this agent from remote calls; to enable, configure \
         'enable_script_checks' to true"
    )]
    RemoteScriptsDisabled,
    /// A client tried to deregister a service or check that a running container defines.
    #[error("\"{0}\" belongs to a running container; stop the container, or use `lictor maint`")]
    OwnedByContainer(String),
    /// The caller may not make the change.
    #[error(transparent)]
    Denied(#[from] Denial),
    /// The change could not be stored.
    #[error("{0}")]
    Storage(String),
}
