//! A running agent: waits for signals and requests of the API, reloads, and stops in order.

mod reload;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use lictor_agent::Agent;
use lictor_api::{HttpRules, OutlineSource};
use lictor_base::accept::ConnectionLimiter;
use lictor_base::tls::AgentTls;
use lictor_config::{Config, ConfigOutline, ConfigSources};
use serde_json::Value;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::server::api_backend::MainLoopRequest;
use crate::server::catalog_access::CatalogBackend;
use crate::server::cluster::ClusterService;
use crate::server::config_watcher::ConfigWatcher;
use crate::server::dns::DnsServer;
use crate::server::notify;
use crate::server::pid_file::PidFile;
use crate::server::settings::AgentIdentity;
use crate::server::telemetry::log::LogHandle;
use crate::server::watches::WatchSet;

/// All that has to be stopped, and what a reload changes.
pub(in crate::server) struct RunningAgent {
    /// Where the configuration came from.
    pub(in crate::server) sources: ConfigSources,
    /// What its files stated, as far as it is in use.
    pub(in crate::server) outline: ConfigOutline,
    /// The configuration in use.
    pub(in crate::server) config: Config,
    /// The same as JSON, for the API.
    pub(in crate::server) debug_config: Arc<ArcSwap<Value>>,
    /// Who this machine is.
    pub(in crate::server) identity: AgentIdentity,
    /// Requests of the API.
    pub(in crate::server) requests: mpsc::Receiver<MainLoopRequest>,
    /// The level of the log.
    pub(in crate::server) log_level: LogHandle,
    /// What an operator decided about the API's endpoints.
    pub(in crate::server) rules: Arc<ArcSwap<HttpRules>>,
    /// Who is connected to the API.
    pub(in crate::server) http_limiter: Arc<ConnectionLimiter>,
    pub(in crate::server) dns: DnsServer,
    /// What connections are encrypted with.
    pub(in crate::server) tls: AgentTls,
    pub(in crate::server) agent: Agent,
    pub(in crate::server) watches: WatchSet,
    pub(in crate::server) backend: CatalogBackend,
    /// The pool of agents, and the calls of other servers.
    pub(in crate::server) cluster: ClusterService,
    /// HTTP listeners and the leader's work.
    pub(in crate::server) tasks: JoinSet<()>,
    /// Ends them, and the agent, each at its place in the stop order.
    pub(in crate::server) shutdown: ShutdownTokens,
    /// Says who we are, until it is dropped.
    pub(in crate::server) pid_file: Option<PidFile>,
}

/// What ends each part: a stop is a sequence, not one event.
#[derive(Default)]
pub(in crate::server) struct ShutdownTokens {
    /// The leader's work. It goes first: it would put back what a leave takes away.
    pub(in crate::server) leader: CancellationToken,
    /// HTTP, whose open requests may still need the agent.
    pub(in crate::server) http: CancellationToken,
    pub(in crate::server) agent: CancellationToken,
}

/// The signals that mean something.
pub(in crate::server) struct AgentSignals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
    /// SIGXFSZ, which nobody waits for.
    _file_size: Signal,
}

impl AgentSignals {
    /// Waits until somebody wants this process to end.
    pub(in crate::server) async fn wait_for_stop(&mut self) {
        tokio::select! {
            biased;
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }

    /// Takes them over from the system's defaults.
    pub(in crate::server) fn install() -> std::io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
            // The default ends the process where a file would grow beyond RLIMIT_FSIZE. With a handler the
            // write fails instead (EFBIG, write(2)), which is a failed disk like any other: reads go on.
            _file_size: signal(SignalKind::from_raw(nix::libc::SIGXFSZ))?,
        })
    }
}

/// What ended the waiting.
enum MainLoopEvent {
    /// To stop; whether the catalog is to be told that we leave, and who waits until others know.
    Stop {
        is_leave: bool,
        left: Option<oneshot::Sender<()>>,
    },
    /// To read the configuration again, and whom to tell what came of it.
    Reload(Option<oneshot::Sender<Result<(), String>>>),
    Outline(OutlineSource, oneshot::Sender<Result<ConfigOutline, String>>),
    /// The consensus has ended, for this reason.
    RaftFailed(String),
    /// This agent cannot do its work, for this reason.
    Failed(String),
}

impl RunningAgent {
    /// Serves until a signal or the API ends it.
    pub(in crate::server) async fn run_until_stopped(
        mut self,
        mut signals: AgentSignals,
        mut config_watcher: Option<ConfigWatcher>,
    ) -> ExitCode {
        let (is_leave, left) = loop {
            match self.next_event(&mut signals, config_watcher.as_mut()).await {
                MainLoopEvent::Stop { is_leave, left } => break (is_leave, left),
                MainLoopEvent::RaftFailed(reason) => {
                    tracing::error!(
                        reason,
                        "the consensus has ended, and only a new start brings it back: this agent stops with exit \
                         code 1; start it again, as systemd does with `Restart=on-failure`"
                    );
                    // What is left may wait for the consensus; a process manager waits for the end.
                    let stopping = self.shutdown_gracefully(false, None);
                    let _ = tokio::time::timeout(RAFT_FAILURE_STOP_TIMEOUT, stopping).await;
                    return ExitCode::FAILURE;
                }
                MainLoopEvent::Failed(reason) => {
                    tracing::error!("{reason}; this agent stops with exit code 1");
                    self.shutdown_gracefully(false, None).await;
                    return ExitCode::FAILURE;
                }
                // Who asked may have hung up.
                MainLoopEvent::Outline(source, reply) => {
                    drop(reply.send(self.outline(source).await))
                }
                MainLoopEvent::Reload(reply) => {
                    notify::send_reloading();
                    let result = tokio::select! {
                        // A stop does not wait for files that are slow to read.
                        biased;
                        () = signals.wait_for_stop() => break (false, None),
                        result = self.reload_catching_panics() => result,
                    };
                    notify::send_reloaded(&result);
                    if let Err(error) = &result {
                        tracing::error!("the configuration was not reloaded: {error}");
                    }
                    // Who asked may have hung up; the reload is done all the same.
                    let _ = reply.map(|reply| reply.send(result));
                }
            }
        };
        tokio::select! {
            // Whoever signals again does not want to wait, however far the stop is.
            biased;
            () = signals.wait_for_stop() => ExitCode::FAILURE,
            () = self.shutdown_gracefully(is_leave, left) => ExitCode::SUCCESS,
        }
    }

    async fn next_event(
        &mut self,
        signals: &mut AgentSignals,
        config_watcher: Option<&mut ConfigWatcher>,
    ) -> MainLoopEvent {
        tokio::select! {
            // Stops go before reloads, reloads before requests of the API.
            biased;
            _ = signals.interrupt.recv() => {
                MainLoopEvent::Stop { is_leave: !self.config.skip_leave_on_interrupt, left: None }
            }
            _ = signals.terminate.recv() => {
                MainLoopEvent::Stop { is_leave: self.config.leave_on_terminate, left: None }
            }
            reason = self.backend.wait_for_failure() => MainLoopEvent::RaftFailed(reason),
            _ = signals.hangup.recv() => {
                tracing::info!(signal = "hangup", "Caught");
                MainLoopEvent::Reload(None)
            }
            () = wait_for_config_change(config_watcher) => {
                tracing::info!("configuration files changed, they are read again");
                MainLoopEvent::Reload(None)
            }
            Some(request) = self.requests.recv() => match request {
                MainLoopRequest::Leave(left) => MainLoopEvent::Stop { is_leave: true, left: Some(left) },
                MainLoopRequest::Fail(reason) => MainLoopEvent::Failed(reason),
                MainLoopRequest::Reload(result) => MainLoopEvent::Reload(Some(result)),
                MainLoopRequest::Outline(source, result) => MainLoopEvent::Outline(source, result),
            },
        }
    }

    async fn shutdown_gracefully(mut self, is_leave: bool, left: Option<oneshot::Sender<()>>) {
        notify::send_stopping();
        tracing::info!(leaves = is_leave, "stopping");
        self.shutdown.leader.cancel();
        self.watches.stop().await;
        if is_leave && let Err(error) = self.agent.leave().await {
            tracing::warn!(error = %error, "the catalog could not be told that this agent leaves");
        }
        self.cluster.step_down(is_leave).await;
        // Who asked may have hung up.
        let _ = left.map(|left| left.send(()));
        self.shutdown.http.cancel();
        while self.tasks.join_next().await.is_some() {}
        self.shutdown.agent.cancel();
        self.agent.wait_until_stopped().await;
        self.dns.stop().await;
        // While the data dir is still ours: afterwards the file may be another process's.
        drop(self.pid_file);
        self.cluster.stop_rpc().await;
        self.backend.shutdown().await;
        // Last, since an agent whose gossip is silent counts as failed.
        self.cluster.stop_pools().await;
        tracing::info!("stopped");
    }
}

/// Waits for changed files; for ever where nobody watches them.
async fn wait_for_config_change(config_watcher: Option<&mut ConfigWatcher>) {
    match config_watcher {
        Some(config_watcher) => config_watcher.changed().await,
        None => std::future::pending().await,
    }
}

/// How long the stop may take after the consensus has ended.
const RAFT_FAILURE_STOP_TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
