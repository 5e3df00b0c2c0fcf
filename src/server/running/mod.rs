//! Runs the agent's main loop, which handles signals, API requests, reloads and graceful shutdown.

pub(crate) mod config_watcher;

mod reload;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use lictor_agent::Agent;
use lictor_api::{HttpRules, OutlineSource, ReloadReport};
use lictor_base::accept::ConnectionLimiter;
use lictor_base::problems::ProblemList;
use lictor_base::tls::AgentTls;
use lictor_config::{Config, ConfigOutline, ConfigSources, ReloadCount, ReloadOutcome};
use lictor_state::acl::Authorizer;
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::address::AddressMove;
use crate::api_backend::{MainLoopRequest, RequestedLeave};
use crate::catalog_access::CatalogBackend;
use crate::cluster::ClusterService;
use crate::diagnostics::ClusterDiagnostics;
use crate::dns::DnsServer;
use crate::process::notify;
use crate::process::pid_file::PidFile;
use crate::running::config_watcher::ConfigWatcher;
use crate::start::settings::AgentIdentity;
use crate::telemetry::log::LogHandle;
use crate::telemetry::metrics::MetricsRecorder;
use crate::telemetry::statistics::StatsSection;
use crate::tokens::reloader::TokenReloader;
use crate::watches::WatchSet;

/// The state of a started agent: all components that must be reloaded or shut down.
pub(crate) struct RunningAgent {
    pub(crate) sources: ConfigSources,
    /// A summary of the configuration that is in effect, without secrets.
    pub(crate) outline: ConfigOutline,
    pub(crate) config: Config,
    /// The current configuration as JSON, shared with the API.
    pub(crate) debug_config: Arc<ArcSwap<Value>>,
    pub(crate) config_notices: Arc<ArcSwap<StatsSection>>,
    /// The accepted files that define services or checks.
    pub(crate) defining_files: Vec<String>,
    pub(crate) reload_count: Arc<parking_lot::Mutex<ReloadCount>>,
    pub(crate) identity: AgentIdentity,
    pub(crate) requests: mpsc::Receiver<MainLoopRequest>,
    pub(crate) log_level: LogHandle,
    pub(crate) metrics: MetricsRecorder,
    pub(crate) tokens: TokenReloader,
    /// Operator-configured rules for the HTTP API, such as blocked endpoints.
    pub(crate) rules: Arc<ArcSwap<HttpRules>>,
    pub(crate) http_limiter: Arc<ConnectionLimiter>,
    pub(crate) dns: DnsServer,
    pub(crate) tls: AgentTls,
    pub(crate) problems: ProblemList,
    pub(crate) diagnostics: Arc<ClusterDiagnostics>,
    pub(crate) agent: Agent,
    pub(crate) watches: WatchSet,
    pub(crate) backend: CatalogBackend,
    /// The gossip pools and the RPC service.
    pub(crate) cluster: ClusterService,
    /// Background tasks, including the HTTP listeners and the leader loop.
    pub(crate) tasks: JoinSet<()>,
    pub(crate) shutdown: ShutdownTokens,
    /// Removes the PID file when dropped.
    pub(crate) pid_file: Option<PidFile>,
}

/// Separate cancellation tokens, so that the components can be stopped in order.
#[derive(Default)]
pub(crate) struct ShutdownTokens {
    /// Stops the leader loop. Cancelled first, because the loop would re-register a node that is
    /// leaving.
    pub(crate) leader: CancellationToken,
    /// Stops the HTTP server. Cancelled before `agent`, which in-flight requests may still need.
    pub(crate) http: CancellationToken,
    pub(crate) agent: CancellationToken,
}

/// The Unix signals that the agent handles.
pub(crate) struct AgentSignals {
    pub(crate) stop: BoxStream<'static, StopSignal>,
    pub(crate) hangup: BoxStream<'static, ()>,
}

impl AgentSignals {
    /// Installs the signal handlers.
    pub(crate) fn install() -> std::io::Result<Self> {
        // By default, SIGXFSZ kills the process when a file exceeds `RLIMIT_FSIZE`. With a handler,
        // which Tokio never uninstalls, the write fails with `EFBIG` instead (write(2)). That is
        // treated like any other disk failure, so reads keep working.
        drop(signal(SignalKind::from_raw(nix::libc::SIGXFSZ))?);
        let listen = |kind| {
            signal(kind).map(|mut it| stream::poll_fn(move |context| it.poll_recv(context)).boxed())
        };
        let interrupt = listen(SignalKind::interrupt())?.map(|()| StopSignal::Interrupt);
        let terminate = listen(SignalKind::terminate())?.map(|()| StopSignal::Terminate);
        let stop = stream::select(interrupt, terminate).boxed();
        Ok(Self { stop, hangup: listen(SignalKind::hangup())? })
    }
}

pub(crate) enum StopSignal {
    Interrupt,
    Terminate,
}

/// An event that wakes the main loop.
enum MainLoopEvent {
    /// Shuts the agent down. If `is_leave` is set, it first leaves the cluster. `request` is
    /// `None` for a signal.
    Stop {
        is_leave: bool,
        request: Option<RequestedLeave>,
    },
    /// Reloads the configuration and sends the result to the channel, if any.
    Reload(ReloadReport, Option<oneshot::Sender<Result<ReloadOutcome, String>>>),
    Outline(OutlineSource, oneshot::Sender<Result<ConfigOutline, String>>),
    /// The signatures of a zone need renewal. The main loop renews them, so that a renewal and a
    /// reload never overlap.
    RenewSignatures,
    Move(Box<AddressMove>),
    /// Raft stopped with the given fatal error.
    RaftFailed(String),
    /// Another component reported the given fatal error.
    Failed(String),
}

impl RunningAgent {
    /// Runs the main loop until a signal, an API request or a fatal error stops the agent.
    pub(crate) async fn run_until_stopped(
        mut self,
        mut signals: AgentSignals,
        mut config_watcher: Option<ConfigWatcher>,
    ) -> ExitCode {
        let (is_leave, request) = loop {
            match self.next_event(&mut signals, config_watcher.as_mut()).await {
                MainLoopEvent::Stop { is_leave, request } => break (is_leave, request),
                MainLoopEvent::RaftFailed(reason) => {
                    tracing::error!(
                        reason,
                        "Raft has failed and cannot recover without a restart: this agent stops \
                         with exit code 1; start it again, as systemd does with \
                         `Restart=on-failure`"
                    );
                    // Limit the shutdown time. Components may block forever on the failed Raft
                    // node, and the service manager cannot restart the agent until it exits.
                    let stopping = self.shutdown_gracefully(false, None);
                    let _ = tokio::time::timeout(RAFT_FAILURE_STOP_TIMEOUT, stopping).await;
                    return ExitCode::FAILURE;
                }
                MainLoopEvent::Failed(reason) => {
                    tracing::error!("{reason}; this agent stops with exit code 1");
                    self.shutdown_gracefully(false, None).await;
                    return ExitCode::FAILURE;
                }
                // Ignore a failed send: the HTTP client may have disconnected.
                MainLoopEvent::Outline(source, reply) => {
                    drop(reply.send(self.outline(source).await));
                }
                MainLoopEvent::Move(moved) => self.apply_address_move(*moved).await,
                MainLoopEvent::RenewSignatures => self.dns.renew_signatures().await,
                MainLoopEvent::Reload(report, reply) => {
                    notify::send_reloading();
                    self.reload_count.lock().started += 1;
                    let result = tokio::select! {
                        // A stop signal does not wait for a slow reload.
                        biased;
                        Some(signal) = signals.stop.next() => break (self.leaves_on(&signal), None),
                        result = self.reload_catching_panics(report) => result,
                    };
                    self.publish_reload_result(&result);
                    // The HTTP client may have disconnected, which does not affect the reload.
                    let _ = reply.map(|reply| reply.send(result));
                }
            }
        };
        tokio::select! {
            // A second signal aborts the graceful shutdown at any stage.
            biased;
            _ = signals.stop.next() => ExitCode::FAILURE,
            () = self.shutdown_gracefully(is_leave, request) => ExitCode::SUCCESS,
        }
    }

    fn leaves_on(&self, signal: &StopSignal) -> bool {
        match signal {
            StopSignal::Interrupt => !self.config.skip_leave_on_interrupt,
            StopSignal::Terminate => self.config.leave_on_terminate,
        }
    }

    async fn next_event(
        &mut self,
        signals: &mut AgentSignals,
        config_watcher: Option<&mut ConfigWatcher>,
    ) -> MainLoopEvent {
        tokio::select! {
            // Priority order: shutdown, reloads, API requests, then signatures.
            biased;
            Some(signal) = signals.stop.next() => {
                MainLoopEvent::Stop { is_leave: self.leaves_on(&signal), request: None }
            }
            reason = self.backend.wait_for_fatal_raft_error() => MainLoopEvent::RaftFailed(reason),
            _ = signals.hangup.next() => {
                tracing::info!(signal = "hangup", "Caught");
                MainLoopEvent::Reload(ReloadReport::Nothing, None)
            }
            () = wait_for_config_change(config_watcher) => {
                tracing::info!("configuration files changed, reloading");
                MainLoopEvent::Reload(ReloadReport::Nothing, None)
            }
            Some(request) = self.requests.recv() => match request {
                MainLoopRequest::Leave(request) => {
                    MainLoopEvent::Stop { is_leave: true, request: Some(request) }
                }
                MainLoopRequest::Move(moved) => MainLoopEvent::Move(moved),
                MainLoopRequest::Fail(reason) => MainLoopEvent::Failed(reason),
                MainLoopRequest::Reload(report, result) => MainLoopEvent::Reload(report, Some(result)),
                MainLoopRequest::Outline(source, result) => MainLoopEvent::Outline(source, result),
            },
            () = self.dns.wait_until_renewal_is_due() => MainLoopEvent::RenewSignatures,
        }
    }

    async fn shutdown_gracefully(mut self, mut is_leave: bool, request: Option<RequestedLeave>) {
        notify::send_stopping();
        tracing::info!(leaves = is_leave, "stopping");
        self.shutdown.leader.cancel();
        self.watches.stop().await;
        let has_primary = self.agent.local().services.values().any(|it| !it.definition.failback.0);
        // A signal, unlike a request, is also part of a restart.
        let may_return = has_primary && request.is_none();
        let agent = match &request {
            // The API has authorized the request.
            Some(request) => self.agent.on_behalf_of(&request.caller, &Authorizer::allow_all()),
            None => self.agent.clone(),
        };
        if is_leave && let Err(error) = agent.leave(may_return).await {
            tracing::warn!(error = %error, "failed to record in the catalog that this agent is leaving");
            // After a leave through gossip alone, a standby would take over at once.
            is_leave = !may_return;
        }
        self.cluster.step_down(is_leave).await;
        // Ignore a failed send: the HTTP client may have disconnected.
        let _ = request.map(|request| request.left.send(()));
        self.shutdown.http.cancel();
        while self.tasks.join_next().await.is_some() {}
        self.shutdown.agent.cancel();
        self.agent.wait_until_stopped().await;
        self.dns.stop().await;
        // Remove the PID file while the data directory is still locked. Once the lock is released,
        // a new agent may start and write its own PID to that file.
        drop(self.pid_file);
        self.cluster.stop_rpc().await;
        if let Some(log) = &self.diagnostics.audit {
            log.close().await;
        }
        self.backend.shutdown().await;
        // Stop gossip last, because the other members mark this agent as failed as soon as it stops
        // answering their probes.
        self.cluster.stop_gossip_pools().await;
        tracing::info!("stopped");
    }
}

/// Waits for the configuration files to change. Never completes without a watcher.
async fn wait_for_config_change(config_watcher: Option<&mut ConfigWatcher>) {
    match config_watcher {
        Some(config_watcher) => config_watcher.changed().await,
        None => std::future::pending().await,
    }
}

/// Time limit for the shutdown after a fatal Raft error.
const RAFT_FAILURE_STOP_TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
