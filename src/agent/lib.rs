//! The services and checks of this machine: definitions and probes → LocalView, and LocalView × View → Commands.
//!
//! ```text
//!   schedule ─ due ─► probe ─ result ─► task/results.rs ─► LocalView ─► sync/task.rs ─ Commands ─► cluster::Propose
//!                           calls, files ─► task/action.rs ─┘               ▲
//!                                                            the catalog's View
//! ```
//! Invariants
//! - One task (`task`) changes the [`LocalView`]; another (`sync::task`) makes the catalog agree with it. Callers reach
//!   the first through one bounded channel, and readers load a `LocalView` that never changes.
//! - A call that succeeded is on disk (where there is a data dir) before it returns.
//! - The agent is right about its own machine: what the catalog has on this node and the agent does not
//!   state is taken away, except what the leader owns (`serfHealth` and the service `consul`).
//! - Two runs of one check never overlap, and a probe that hangs delays no other
//!   ([`SCRIPTS_RUNNING_MAX`] programs and [`NETWORK_PROBES_RUNNING_MAX`] others at a time, each ended by its
//!   timeout).
//!
//! Words: a `Probe` runs and has a `ProbeResult`; after a `StatusThreshold` of equal results, the check takes its status.
//! `AdoptedTags` are tags that others wrote to the catalog and that the agent now states itself.
//!
//! Deliberately absent: Raft, HTTP's JSON, sockets outside `probe`, and processes outside `program`. Everything but
//! the two tasks (`task`, `sync::task`), `keep`, `probe` and `remote_job` is pure.

mod handle;

mod local;

mod task;

mod tracker;

mod schedule;

mod threshold;

mod damping;

mod alias;

mod maintenance;

mod events;

mod change_log;

mod history;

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
use lictor_base::model::definition::{CheckDefinition, ServiceDefinition};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::{NETWORK_PROBES_RUNNING_MAX, SCRIPTS_RUNNING_MAX};
use lictor_base::model::name::{CheckId, Datacenter, NodeName, ServiceId};
use lictor_state::catalog::command::NodeAttributes;

pub use self::change_log::CheckStatusChange;
pub use self::handle::{Agent, LocalViewWatcher};
pub use self::probe::handler::WatchHandlerRunner;
pub use self::store::import::{import_state, is_first_start};

/// Where scripts may come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptPolicy {
    /// From nowhere: no check may run a program.
    Never,
    /// From the configuration files only (`enable_local_script_checks`).
    LocalFiles,
    /// From files and from the API (`enable_script_checks`).
    Everywhere,
}

/// Who states a definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefinitionSource {
    /// The configuration files; gone when a reload finds it there no more.
    File,
    /// The API; kept in the data dir.
    Http,
}

/// What an agent is told at its start.
#[derive(Clone, Debug)]
pub struct AgentOptions {
    /// The name of its node.
    pub node: NodeName,
    /// What the catalog is told of the machine.
    pub node_info: NodeAttributes,
    pub datacenter: Datacenter,
    /// Where HTTP registrations and check states are kept; nowhere without it.
    pub data_dir: Option<PathBuf>,
    /// Which checks may run programs.
    pub script_policy: ScriptPolicy,
    /// Where Docker listens, in the form of its `DOCKER_HOST`; at its usual socket where it is empty.
    pub docker_host: String,
    /// The agent's certificates, which checks use with `enable_agent_tls_for_checks`.
    pub tls: lictor_base::tls::AgentTls,
    /// Kept output of a check that states no limit of its own, in bytes.
    pub check_output_bytes_max: usize,
    /// Whether no output is kept at all (`discard_check_output`).
    pub discard_check_output: bool,
    /// How many checks may run at one time.
    pub check_concurrency: CheckConcurrency,
    /// How long a change of output alone may wait before the catalog is told (`check_update_interval`);
    /// zero for not at all.
    pub check_update_interval: Duration,
    /// How long a flapping check must pass before that counts (`check_flap_hold`).
    pub flap_hold: Duration,
    /// Whether this agent runs the jobs of `exec` (`disable_remote_exec = false`).
    pub runs_remote_jobs: bool,
    /// Spreads first runs and synchronisation; the same seed gives the same spread.
    pub seed: u64,
}

/// How many checks may run at one time: programs, and all others, each of which holds sockets open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckConcurrency {
    /// Checks that run a program.
    pub scripts_max: usize,
    pub sockets_max: usize,
}

impl CheckConcurrency {
    /// As many as ever run, however many files the process may open.
    pub const MAX: Self =
        Self { scripts_max: SCRIPTS_RUNNING_MAX, sockets_max: NETWORK_PROBES_RUNNING_MAX };
}

#[derive(Clone, Debug, Default)]
pub struct FileDefinitions {
    /// Services, with their checks.
    pub services: Vec<ServiceDefinition>,
    /// Checks that stand on their own.
    pub checks: Vec<CheckDefinition>,
}

/// A service as this agent states it, for reading.
#[derive(Clone, Debug, Eq)]
pub struct LocalService {
    /// As it was stated, but for its checks: those stand in [`LocalView::checks`].
    pub definition: Arc<ServiceDefinition>,
    pub origin: DefinitionSource,
}

impl PartialEq for LocalService {
    fn eq(&self, other: &Self) -> bool {
        let is_same = Arc::ptr_eq(&self.definition, &other.definition)
            || self.definition.is_identical(&other.definition);
        self.origin == other.origin && is_same
    }
}

/// A check as this agent states it, with its last word.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalCheck {
    /// As it was stated.
    pub definition: Arc<CheckDefinition>,
    pub origin: DefinitionSource,
    pub status: HealthStatus,
    /// What it last printed, cut to its limit.
    pub output: String,
}

/// All that this agent states, at one moment; immutable once published. Persistent maps: a copy costs
/// nothing, and what differs between two is found without looking at the rest, however much is stated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalView {
    pub services: OrdMap<ServiceId, LocalService>,
    /// Checks by id; shared, so that publishing copies no output.
    pub checks: OrdMap<CheckId, Arc<LocalCheck>>,
}

/// Why a call was refused. Texts are Consul's where it has one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AgentError {
    /// No service of this id.
    #[error("No service registered with ID \"{0}\"")]
    UnknownService(String),
    /// No check of this id.
    #[error("Unknown check ID \"{0}\"")]
    UnknownCheck(String),
    /// A word for a check that finds out by itself.
    #[error("CheckID \"{0}\" does not have associated TTL")]
    NotTtl(String),
    /// A check about a service that is not there.
    #[error("ServiceID \"{0}\" does not exist")]
    ServiceMissing(String),
    /// A check that runs a program, from where none may come (400).
    #[error(
        "Scripts are disabled on this agent; to enable, configure 'enable_script_checks' or \
         'enable_local_script_checks' to true"
    )]
    ScriptsDisabled,
    /// The same, from a client. Consul's words.
    #[error(
        "Scripts are disabled on this agent from remote calls; to enable, configure \
         'enable_script_checks' to true"
    )]
    RemoteScriptsDisabled,
    /// It could not be kept.
    #[error("{0}")]
    Storage(String),
}
