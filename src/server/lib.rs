//! Runs the agent process: startup and shutdown, sockets, clock, metrics and logging.
//!
//! | module | responsibility |
//! |---|---|
//! | [`mod@start`], [`mod@running`] | ordered startup; signal handling, reloads and ordered shutdown |
//! | [`mod@accepted_files`] | records the accepted configuration files, and reports invalid ones |
//! | [`mod@host`] | the sockets, disk and process that the simulator replaces |
//! | [`mod@address`] | chooses the advertised address, and follows its changes |
//! | [`mod@sockets`] | binds every socket |
//! | [`process::open_files`] | divides the open file limit among the components |
//! | [`mod@dns`] | answers DNS queries over UDP and TCP |
//! | [`mod@http`] | accepts HTTP connections and passes their requests to the API |
//! | [`mod@relay`] | relays HTTP requests from a client agent to a server |
//! | [`mod@catalog_access`] | opens the catalog: a server's replica or a client agent's cache |
//! | [`mod@telemetry`] | logging, metrics, statistics and host information |
//! | [`mod@diagnostics`] | records the event history and collects it from the servers |
//! | [`mod@watches`] | runs the configured watches |
//! | [`mod@cluster`] | gossip pools, RPC and cluster membership |
//! | [`mod@enrolment`] | obtains, renews and issues certificates of the cluster CA |
//! | [`mod@recovery`] | creates a data directory from a backup |
//! | [`mod@undo_files`] | saves the state that a restore replaces |
//! | [`mod@tokens`] | resolves ACL tokens to permissions |
//! | [`leader`] | the tasks of the leader, such as expiring sessions and handling failed members |
//! | [`kubernetes`] | registers the Services of Kubernetes clusters |
//!
//! Startup order: configuration, data directory lock, identity, sockets, banner and log, Raft and
//! the first `View`, DNS, agent, HTTP, leader loop, `ready` line.
//!
//! Shutdown order: leader loop, leaving the cluster (if requested), HTTP (after in-flight requests
//! finish), health checks, DNS, and finally Raft, which closes its files.

mod start;

mod host;

mod address;

mod running;

mod accepted_files;

mod api_backend;

mod dns;

mod http;

mod relay;

mod catalog_access;

mod process;

mod sockets;

mod telemetry;

mod diagnostics;

mod watches;

mod leader;

mod kubernetes;

mod external;

mod tokens;

mod cluster;

mod debug_config;

mod clock;

mod certificates;

mod enrolment;

mod recovery;

mod undo_files;

mod diverged_state;

#[cfg(test)]
mod fixture;

#[cfg(test)]
mod sim;

use std::io;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::ExitCode;

use futures_util::StreamExt as _;
use lictor_agent::AgentError;
use lictor_base::platform::process::{limit_workers, worker_count};
use lictor_base::tls::TlsError;
use lictor_base::util::terminal::quote_for_shell;
use lictor_cluster::gossip::GossipError;
use lictor_cluster::raft::RaftNodeError;
use lictor_cluster::raft_threads;
use lictor_config::{Config, ConfigLoadError, ConfigSources, LoadedConfig};
use lictor_dns::forward;

#[doc(hidden)]
pub use crate::dns::serve_single_connection;
use crate::host::{Host, SystemHost};
#[doc(hidden)]
pub use crate::http::http2::frames::filter_http2_frames;
#[doc(hidden)]
pub use crate::process::open_files::OpenFileBudget;
pub use crate::recovery::{RecoveredMachine, recover_from_snapshot};
use crate::running::AgentSignals;
use crate::running::config_watcher::ConfigWatcher;
pub use crate::telemetry::panics::install_panic_hook;
pub use crate::tokens::AclSettingsError;

/// Runs an agent until it is stopped.
///
/// Prints the banner, one `ready` line with every bound address, and the log to standard output.
/// SIGINT and SIGTERM shut the agent down gracefully, and a second signal stops it immediately.
/// SIGHUP reloads the configuration. After a failure that requires a restart, the agent logs an
/// error and exits with a non-zero code.
///
/// # Errors
/// Returns a [`ServerError`] if the agent cannot start. The error has not been printed yet.
pub fn run(sources: &ConfigSources) -> Result<ExitCode, ServerError> {
    lictor_base::platform::huge_pages::disable();
    let host = SystemHost::from_env();
    let loaded = load_config(sources)?;
    limit_workers(loaded.config.settings.cores_max.into());
    if loaded.config.server && loaded.config.data_dir.is_some() {
        raft_threads::start().map_err(ServerError::Runtime)?;
    }
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        builder.worker_threads(worker_count());
    }
    let runtime =
        builder.enable_all().thread_name("lictor").build().map_err(ServerError::Runtime)?;
    let run = || {
        runtime.block_on(async {
            let signals = AgentSignals::install().map_err(ServerError::Runtime)?;
            run_agent(loaded, sources, &host, signals).await
        })
    };
    let result = catch_unwind(AssertUnwindSafe(run));
    // Do not wait for the remaining tasks. Either all important ones were shut down gracefully, or
    // the main thread panicked and the panic hook has logged it.
    runtime.shutdown_background();
    result.unwrap_or_else(|_| Ok(ExitCode::from(PANIC_EXIT_CODE)))
}

/// Returns the warnings and notes of `lictor validate` that depend on the data directory. They are
/// no errors, because the files may be meant for another machine.
#[must_use]
pub fn describe_next_start(config: &Config) -> Vec<String> {
    let mut lines = start::takeover::describe_pending_import(config);
    lines.extend(tokens::check_server_acls(config).err().map(|error| format!("warning: {error}")));
    lines
}

/// Enrols and starts an agent on `host`, and runs it until it is stopped.
async fn run_agent(
    mut loaded: LoadedConfig,
    sources: &ConfigSources,
    host: &dyn Host,
    mut signals: AgentSignals,
) -> Result<ExitCode, ServerError> {
    // Start watching before readiness is reported, so that a file changed right afterwards is not
    // missed.
    let config = &loaded.config;
    let config_watcher =
        config.settings.auto_reload.then(|| ConfigWatcher::new(sources.clone(), &config.tls));
    config.data_dir.as_deref().map(recovery::reject_unfinished_recovery).transpose()?;
    let starting = async {
        if let Some(identity) = enrolment::enrol_at_first_start(&loaded.config, host).await? {
            loaded = loaded.with_identity(&identity)?;
        }
        start::start(loaded, sources.clone(), host).await
    };
    let running = tokio::select! {
        // A stop signal aborts startup, which can be slow if the Raft log is long. Aborting is
        // safe, because the data on disk must survive a kill at any moment anyway.
        biased;
        _ = signals.stop.next() => return Ok(ExitCode::FAILURE),
        running = Box::pin(starting) => running?,
    };
    Ok(Box::pin(running.run_until_stopped(signals, config_watcher)).await)
}

fn load_config(sources: &ConfigSources) -> Result<LoadedConfig, ConfigLoadError> {
    lictor_config::load_at_startup(sources, |data_dir| !lictor_agent::is_first_start(data_dir))
}

/// The exit code of a Rust program whose main thread panicked.
const PANIC_EXIT_CODE: u8 = 101;

/// An error that prevents the agent from starting.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigLoadError),
    /// The Consul data directory that `import_dir` names cannot be read.
    #[error(
        "cannot import from `import_dir`: {0}. Set it to the Consul agent's data directory and \
         make that readable by this user, or omit the setting on a new machine"
    )]
    Takeover(String),
    /// The ACL settings of a server would open its data by accident.
    #[error(transparent)]
    AclSettings(#[from] AclSettingsError),
    /// The Tokio runtime or the signal handlers cannot be set up.
    #[error("the runtime cannot start")]
    Runtime(#[source] io::Error),
    /// A network socket cannot be bound.
    #[error("cannot listen on {address} for {purpose}")]
    Bind {
        /// The purpose of the socket, such as `DNS over UDP`.
        purpose: &'static str,
        address: SocketAddr,
        source: io::Error,
    },
    /// A Unix socket cannot be bound.
    #[error("cannot listen on unix://{} for HTTP", path.display())]
    UnixSocket { path: PathBuf, source: io::Error },
    /// A file cannot be read or written.
    #[error(transparent)]
    File(io::Error),
    /// The hostname is not a valid node name.
    #[error("the hostname cannot be used as the node name: {0}; set one with -node")]
    HostName(String),
    /// The bind address is a wildcard, and the host has no private address to advertise.
    #[error(
        "no private IPv4 address found; use -advertise to set the address at which other agents can reach this one"
    )]
    NoPrivateAddress,
    /// The bind address is a wildcard, and the host has several private addresses that could be
    /// advertised.
    #[error("multiple private IPv4 addresses found ({0}); choose one with -bind or -advertise")]
    MultiplePrivateAddresses(String),
    /// No agent in `start_join` responded.
    #[error("cannot join the other agents: {0}")]
    Join(String),
    /// `-init` or `-join-token` failed.
    #[error("cannot enrol this machine: {0}")]
    Enrolment(String),
    /// A data directory cannot be created from a snapshot.
    #[error("cannot recover from the snapshot: {0}")]
    Recovery(String),
    /// `-init` has found a member of an earlier cluster.
    #[error(
        "`init` would create a second cluster: an earlier one has a member at {member}. To rejoin \
         it, run `lictor invite -server -replace {}` on a running member, then start this \
         agent with that join token. To create a new cluster anyway, run `touch {}`",
        quote_for_shell(node),
        quote_for_shell(&decision_file.to_string_lossy())
    )]
    EarlierCluster { member: String, node: String, decision_file: PathBuf },
    /// The join token is for another cluster than the identity in this data directory.
    #[error(
        "the join token is for another cluster than this agent's identity. To join that cluster, \
         delete the contents of {}, including identity.json. To stay, remove the join token",
        .0.display()
    )]
    ForeignJoinToken(PathBuf),
    /// The gossip pool cannot start.
    #[error(transparent)]
    Gossip(#[from] GossipError),
    /// The Raft state cannot be opened.
    #[error(transparent)]
    Raft(#[from] RaftNodeError),
    /// The TLS certificates are unusable.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A configured recursor is unusable.
    #[error(transparent)]
    Forward(#[from] forward::ForwardError),
    #[error(transparent)]
    Agent(#[from] AgentError),
}

impl ServerError {
    /// Returns a hint on how to fix the error, if its message does not include one.
    #[must_use]
    pub fn hint(&self) -> Option<&'static str> {
        if let Self::UnixSocket { source, .. } = self {
            return (source.kind() == io::ErrorKind::AddrInUse).then_some(
                "another process is listening on this socket: stop it, or choose another path",
            );
        }
        let Self::Bind { source, .. } = self else { return None };
        match source.kind() {
            io::ErrorKind::AddrInUse => Some(
                "another process is listening on this address: stop it, or choose other ports \
                 with `-http-port`, `-dns-port`, `-server-port` and `-serf-lan-port`",
            ),
            io::ErrorKind::PermissionDenied => {
                Some("ports below 1024 need the capability CAP_NET_BIND_SERVICE")
            }
            io::ErrorKind::AddrNotAvailable => {
                Some("this machine has no such address: check `-client` and `-bind`")
            }
            _ => None,
        }
    }
}
