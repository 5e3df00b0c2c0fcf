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

use crate::server::catalog_access::CatalogKeeper;
use crate::server::cluster::ClusterService;
use crate::server::dns::Dns;
use crate::server::file_watch::FileWatch;
use crate::server::notify;
use crate::server::pid_file::PidFile;
use crate::server::program::ProgramRequest;
use crate::server::settings::Identity;
use crate::server::telemetry::log::LogHandle;
use crate::server::watches::Watches;

/// All that has to be stopped, and what a reload changes.
pub(in crate::server) struct Running {
    /// Where the configuration came from.
    pub(in crate::server) sources: ConfigSources,
    /// What its files stated, as far as it is in use.
    pub(in crate::server) outline: ConfigOutline,
    /// The configuration in use.
    pub(in crate::server) config: Config,
    /// The same as JSON, for the API.
    pub(in crate::server) shown: Arc<ArcSwap<Value>>,
    /// Who this machine is.
    pub(in crate::server) identity: Identity,
    /// Requests of the API.
    pub(in crate::server) requests: mpsc::Receiver<ProgramRequest>,
    /// The level of the log.
    pub(in crate::server) log_level: LogHandle,
    /// What an operator decided about the API's endpoints.
    pub(in crate::server) rules: Arc<ArcSwap<HttpRules>>,
    /// Who is connected to the API.
    pub(in crate::server) clients: Arc<ConnectionLimiter>,
    pub(in crate::server) dns: Dns,
    /// What connections are encrypted with.
    pub(in crate::server) tls: AgentTls,
    pub(in crate::server) agent: Agent,
    pub(in crate::server) watches: Watches,
    pub(in crate::server) keeper: CatalogKeeper,
    /// The pool of agents, and the calls of other servers.
    pub(in crate::server) cluster: ClusterService,
    /// HTTP listeners and the leader's work.
    pub(in crate::server) tasks: JoinSet<()>,
    /// Ends them, and the agent, each at its place in the stop order.
    pub(in crate::server) stops: Stops,
    /// Says who we are, until it is dropped.
    pub(in crate::server) pid_file: Option<PidFile>,
}

/// What ends each part: a stop is a sequence, not one event.
#[derive(Default)]
pub(in crate::server) struct Stops {
    /// The leader's work. It goes first: it would put back what a leave takes away.
    pub(in crate::server) leading: CancellationToken,
    /// HTTP, whose open requests may still need the agent.
    pub(in crate::server) http: CancellationToken,
    pub(in crate::server) agent: CancellationToken,
}

/// The signals that mean something.
pub(in crate::server) struct AgentSignals {
    interrupt: Signal,
    terminate: Signal,
    hang_up: Signal,
    /// SIGXFSZ, which nobody waits for.
    _file_size: Signal,
}

impl AgentSignals {
    /// Waits until somebody wants this process to end.
    pub(in crate::server) async fn stop(&mut self) {
        tokio::select! {
            biased;
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }

    /// Takes them over from the system's defaults.
    pub(in crate::server) fn take() -> std::io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hang_up: signal(SignalKind::hangup())?,
            // The default ends the process where a file would grow beyond RLIMIT_FSIZE. With a handler the
            // write fails instead (EFBIG, write(2)), which is a failed disk like any other: reads go on.
            _file_size: signal(SignalKind::from_raw(nix::libc::SIGXFSZ))?,
        })
    }
}

/// What ended the waiting.
enum Wake {
    /// To stop; whether the catalog is to be told that we leave, and who waits until others know.
    Stop {
        is_leave: bool,
        left: Option<oneshot::Sender<()>>,
    },
    /// To read the configuration again, and whom to tell what came of it.
    Reload(Option<oneshot::Sender<Result<(), String>>>),
    Outline(OutlineSource, oneshot::Sender<Result<ConfigOutline, String>>),
    /// The consensus has ended, for this reason.
    Broken(String),
    /// This agent cannot do its work, for this reason.
    Failed(String),
}

impl Running {
    /// Serves until a signal or the API ends it.
    pub(in crate::server) async fn until_stopped(
        mut self,
        mut signals: AgentSignals,
        mut file_watch: Option<FileWatch>,
    ) -> ExitCode {
        let (is_leave, left) = loop {
            match self.wake(&mut signals, file_watch.as_mut()).await {
                Wake::Stop { is_leave, left } => break (is_leave, left),
                Wake::Broken(reason) => {
                    tracing::error!(
                        reason,
                        "the consensus has ended, and only a new start brings it back: this agent stops with exit \
                         code 1; start it again, as systemd does with `Restart=on-failure`"
                    );
                    // What is left may wait for the consensus; a process manager waits for the end.
                    let stopping = self.stop_in_order(false, None);
                    let _ = tokio::time::timeout(BROKEN_STOP_TIMEOUT, stopping).await;
                    return ExitCode::FAILURE;
                }
                Wake::Failed(reason) => {
                    tracing::error!("{reason}; this agent stops with exit code 1");
                    self.stop_in_order(false, None).await;
                    return ExitCode::FAILURE;
                }
                // Who asked may have hung up.
                Wake::Outline(of, told) => drop(told.send(self.outline(of).await)),
                Wake::Reload(told) => {
                    notify::reloading();
                    let result = tokio::select! {
                        // A stop does not wait for files that are slow to read.
                        biased;
                        () = signals.stop() => break (false, None),
                        result = self.survive_reload() => result,
                    };
                    notify::reloaded(&result);
                    if let Err(fault) = &result {
                        tracing::error!("the configuration was not reloaded: {fault}");
                    }
                    // Who asked may have hung up; the reload is done all the same.
                    let _ = told.map(|told| told.send(result));
                }
            }
        };
        tokio::select! {
            // Whoever signals again does not want to wait, however far the stop is.
            biased;
            () = signals.stop() => ExitCode::FAILURE,
            () = self.stop_in_order(is_leave, left) => ExitCode::SUCCESS,
        }
    }

    async fn wake(
        &mut self,
        signals: &mut AgentSignals,
        file_watch: Option<&mut FileWatch>,
    ) -> Wake {
        tokio::select! {
            // Stops go before reloads, reloads before requests of the API.
            biased;
            _ = signals.interrupt.recv() => {
                Wake::Stop { is_leave: !self.config.skip_leave_on_interrupt, left: None }
            }
            _ = signals.terminate.recv() => {
                Wake::Stop { is_leave: self.config.leave_on_terminate, left: None }
            }
            reason = self.keeper.ended() => Wake::Broken(reason),
            _ = signals.hang_up.recv() => {
                tracing::info!(signal = "hangup", "Caught");
                Wake::Reload(None)
            }
            () = files_changed(file_watch) => {
                tracing::info!("configuration files changed, they are read again");
                Wake::Reload(None)
            }
            Some(request) = self.requests.recv() => match request {
                ProgramRequest::Leave(left) => Wake::Stop { is_leave: true, left: Some(left) },
                ProgramRequest::Fail(reason) => Wake::Failed(reason),
                ProgramRequest::Reload(result) => Wake::Reload(Some(result)),
                ProgramRequest::Outline(of, result) => Wake::Outline(of, result),
            },
        }
    }

    async fn stop_in_order(mut self, is_leave: bool, left: Option<oneshot::Sender<()>>) {
        notify::stopping();
        tracing::info!(leaves = is_leave, "stopping");
        self.stops.leading.cancel();
        self.watches.stop().await;
        if is_leave && let Err(fault) = self.agent.leave().await {
            tracing::warn!(error = %fault, "the catalog could not be told that this agent leaves");
        }
        self.cluster.withdraw(is_leave).await;
        // Who asked may have hung up.
        let _ = left.map(|left| left.send(()));
        self.stops.http.cancel();
        while self.tasks.join_next().await.is_some() {}
        self.stops.agent.cancel();
        self.agent.wait_until_stopped().await;
        self.dns.stop().await;
        // While the data dir is still ours: afterwards the file may be another process's.
        drop(self.pid_file);
        self.cluster.stop_calls().await;
        self.keeper.shut_down().await;
        // Last, since an agent whose gossip is silent counts as failed.
        self.cluster.stop_pools().await;
        tracing::info!("stopped");
    }
}

/// Waits for changed files; for ever where nobody watches them.
async fn files_changed(file_watch: Option<&mut FileWatch>) {
    match file_watch {
        Some(file_watch) => file_watch.changed().await,
        None => std::future::pending().await,
    }
}

/// How long the stop may take after the consensus has ended.
const BROKEN_STOP_TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
