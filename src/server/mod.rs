//! The running program: start and stop order, sockets, clock, metrics, logging.
//!
//! | part | what it does |
//! |---|---|
//! | [`mod@start`], [`mod@running`] | start everything in order; wait for signals, reload, stop everything in order |
//! | [`mod@sockets`] | binds every socket |
//! | [`mod@open_files`] | divides the files that the process may open among its parts |
//! | [`mod@dns`] | answers DNS queries over UDP and TCP |
//! | [`mod@http`] | accepts HTTP connections and passes their requests to the API |
//! | [`mod@relay`] | has a server answer HTTP requests, for agents that are none |
//! | [`mod@catalog_access`] | opens the catalog: that of this server, or what an agent holds of the servers' |
//! | [`mod@telemetry`] | log, metrics, statistics, and what the host says of itself |
//! | [`mod@diagnostics`] | remembers what happened, and gathers what the servers remember |
//! | [`mod@watches`] | runs the watches of the configuration |
//! | [`mod@cluster`] | this server among others: pool, calls, which servers form the cluster |
//! | [`mod@tokens`] | knows what the token of a client may do |
//! | [`mod@leading`] | the leader's own work: expired sessions, failed members |
//!
//! Start: configuration → lock of the data dir → identity → sockets → banner and log → Raft and the first View → DNS →
//! agent → HTTP → the leader's work → `ready`.
//!
//! Stop: the leader's work → leave the cluster, if asked to → HTTP, after its open requests → the agent's checks → DNS →
//! Raft, which closes its files.

mod start;

mod readiness;

mod settings;

mod identity;

mod running;

mod api_backend;

mod dns;

mod http;

mod relay;

mod catalog_access;

mod open_files;

mod sockets;

mod telemetry;

mod diagnostics;

mod watches;

mod leading;

mod tokens;

mod cluster;

mod coordinates;

mod debug_config;

mod banner;

mod takeover;

mod notify;

mod pid_file;

mod config_watcher;

mod memory;

mod clock;

mod certificates;

#[cfg(test)]
pub(crate) mod fixture;

use std::io;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::ExitCode;

use lictor_agent::AgentError;
use lictor_base::tls::TlsError;
use lictor_cluster::gossip::GossipError;
use lictor_cluster::raft::RaftNodeError;
pub(crate) use lictor_cluster::raft::{LostEntry, StoppedServer};
use lictor_config::{ConfigLoadError, ConfigSources};
use lictor_dns::forward;

use crate::server::config_watcher::ConfigWatcher;
#[doc(hidden)]
pub use crate::server::dns::serve_single_connection;
#[cfg(test)]
pub(crate) use crate::server::open_files::OpenFileBudget;
use crate::server::running::AgentSignals;
pub use crate::server::telemetry::panics::install_panic_hook;

/// Runs an agent until it is told to stop.
///
/// Prints the banner, one `ready` line with every bound address, and the log to standard output. SIGINT and SIGTERM stop
/// the agent in order, a second signal at once; SIGHUP reads the configuration again. After a bug that only a restart
/// mends, the agent logs an error and stops with an exit code other than zero.
///
/// # Errors
/// [`ServerError`], where it cannot start. Nothing was printed about it yet.
pub fn run(sources: &ConfigSources) -> Result<ExitCode, ServerError> {
    let inherited = sockets::InheritedSockets::from_env();
    let loaded = lictor_config::load(sources)?.reject_disabled_checks()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("lictor")
        .build()
        .map_err(ServerError::Runtime)?;
    let run = || {
        runtime.block_on(async {
            let mut signals = AgentSignals::install().map_err(ServerError::Runtime)?;
            // Before anybody hears that the agent is ready, and changes a file.
            let config_watcher =
                loaded.config.settings.auto_reload.then(|| ConfigWatcher::new(sources.clone()));
            let running = tokio::select! {
                // Whoever signals while a long log is read back does not want to wait. Nothing is lost by it:
                // a start changes nothing that a kill at the same moment would not leave behind as well.
                biased;
                () = signals.wait_for_stop() => return Ok(ExitCode::FAILURE),
                running = start::start(loaded, sources.clone(), inherited) => running?,
            };
            Ok::<_, ServerError>(Box::pin(running.run_until_stopped(signals, config_watcher)).await)
        })
    };
    let result = catch_unwind(AssertUnwindSafe(run));
    // Nothing that is still running is worth waiting for: all that counts was stopped in order, or a bug ended the main
    // thread, of which the panic hook has told.
    runtime.shutdown_background();
    result.unwrap_or_else(|_| Ok(ExitCode::from(PANIC_EXIT_CODE)))
}

/// What Rust ends a program with whose main thread panicked.
const PANIC_EXIT_CODE: u8 = 101;

/// Why an agent does not start.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The configuration is wrong.
    #[error(transparent)]
    Config(#[from] ConfigLoadError),
    /// The data dir of Consul's agent cannot be read.
    #[error(
        "cannot take over from `import_dir`: {0}. Name the data dir of Consul's agent and let this user read it, or leave the \
         setting out on a new machine"
    )]
    Takeover(String),
    /// No threads or no timers.
    #[error("the runtime cannot start")]
    Runtime(#[source] io::Error),
    /// A socket that cannot be had.
    #[error("cannot listen on {address} for {purpose}")]
    Bind {
        /// What for: `DNS over UDP`.
        purpose: &'static str,
        address: SocketAddr,
        source: io::Error,
    },
    /// A socket of the file system that cannot be had.
    #[error("cannot listen on unix://{} for HTTP", path.display())]
    UnixSocket { path: PathBuf, source: io::Error },
    /// A file that cannot be read or written.
    #[error(transparent)]
    File(io::Error),
    /// The host's name is no node name.
    #[error("this host's name cannot be used: {0}; name the node with -node")]
    HostName(String),
    /// A wildcard address is bound, and there is nothing to tell others.
    #[error("no private IPv4 address found; say with -advertise where others reach this machine")]
    NoPrivateAddress,
    /// A wildcard address is bound, and there are several to choose from.
    #[error("multiple private IPv4 addresses found ({0}); choose one with -bind or -advertise")]
    MultiplePrivateAddresses(String),
    /// None of the agents in `start_join` answers.
    #[error("cannot join the other agents: {0}")]
    Join(String),
    /// The pool of agents cannot start.
    #[error(transparent)]
    Gossip(#[from] GossipError),
    /// The state cannot be opened.
    #[error(transparent)]
    Raft(#[from] RaftNodeError),
    /// Certificates that cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A recursor that cannot be asked.
    #[error(transparent)]
    Forward(#[from] forward::ForwardError),
    /// The agent cannot start.
    #[error(transparent)]
    Agent(#[from] AgentError),
}

impl ServerError {
    /// What the user can do about it, where it is not in the text.
    #[must_use]
    pub fn hint(&self) -> Option<&'static str> {
        if let Self::UnixSocket { source, .. } = self {
            return (source.kind() == io::ErrorKind::AddrInUse)
                .then_some("another process listens there: stop it, or choose another path");
        }
        let Self::Bind { source, .. } = self else { return None };
        match source.kind() {
            io::ErrorKind::AddrInUse => Some(
                "another process listens there: stop it, or choose other ports with `-http-port`, `-dns-port`, `-server-port` \
                 and `-serf-lan-port`",
            ),
            io::ErrorKind::PermissionDenied => {
                Some("ports below 1024 need the capability CAP_NET_BIND_SERVICE")
            }
            io::ErrorKind::AddrNotAvailable => {
                Some("this machine has no such address: `-client` and `-bind` say which to use")
            }
            _ => None,
        }
    }
}
