//! Implements `AgentBackend`, through which the HTTP API inspects and controls the running agent.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use lictor_agent::Agent;
use lictor_api::relay::{DatacenterDirectory, Relay};
use lictor_api::{
    AgentBackend, ApiServices, BackendFuture, ExplainFuture, FanOutFuture, HttpRules,
    KeyringFuture, LogSubscription, MetricsSnapshot, MetricsWindow, OutlineSource, ReloadReport,
    UndoFile,
};
use lictor_base::model::cluster::coordinate::Coordinate;
use lictor_base::model::cluster::event::UserEvent;
use lictor_base::model::cluster::gossip_key::{KeyringOperation, MemberKeyringReport};
use lictor_base::model::cluster::member::Member;
use lictor_base::model::config::dns::{AnswerFormat, DnsSettings};
use lictor_base::model::name::{Datacenter, NodeName, ServiceName};
use lictor_base::model::principal::Principal;
use lictor_base::model::report::agent_problem::AgentReport;
use lictor_base::model::report::audit::{AuditQuery, AuditReport};
use lictor_base::model::report::consumers::ConsumerRecords;
use lictor_base::model::report::explanation::ExplainRequest;
use lictor_base::model::report::history::{HistoryExtract, HistoryQuery};
use lictor_base::model::report::key_history::{KeyHistoryError, KeyHistoryQuery, KeyHistoryReport};
use lictor_base::model::report::recent_changes::RecentChanges;
use lictor_base::model::time::Now;
use lictor_base::platform::host;
use lictor_config::{ConfigOutline, LogLevel, ReloadCount, ReloadOutcome, SeedAddress};
use lictor_state::acl::{Authorizer, MissingRule, TokenResolver};
use lictor_state::catalog::archive::{ArchiveMeta, RecoverySettings};
use lictor_state::catalog::selection::DnsProfile;
use lictor_state::catalog::severity::OutageHistory;
use lictor_state::cluster::Proposer;
use lictor_state::publish::ViewReader;
use serde_json::Value;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tracing_appender::non_blocking::ErrorCounter;

use crate::address::AddressMove;
use crate::clock;
use crate::cluster::ClusterRole;
use crate::cluster::datacenters::DatacenterRouter;
use crate::cluster::pool::PoolHandle;
use crate::cluster::unavailability::Unavailability;
use crate::diagnostics::ClusterDiagnostics;
use crate::diagnostics::problems::ProblemExchange;
use crate::dns::explain::explain_query;
use crate::dns::handler::DnsHandler;
use crate::enrolment::DuplicateGuard;
use crate::start::settings::ServerIdentity;
use crate::telemetry::gauges::collect_metrics;
use crate::telemetry::metrics::MetricsRecorder;
use crate::telemetry::monitor::LogMonitors;
use crate::telemetry::statistics::{AgentStats, StatsCollector, StatsSection};
use crate::undo_files::UndoFiles;
use crate::watches::FailedWatches;

/// A request to the agent's main loop, such as a reload or a shutdown.
pub(crate) enum MainLoopRequest {
    /// Reloads the configuration and replies with the result.
    Reload(ReloadReport, oneshot::Sender<Result<ReloadOutcome, String>>),
    Outline(OutlineSource, oneshot::Sender<Result<ConfigOutline, String>>),
    /// Leaves the cluster and shuts down.
    Leave(RequestedLeave),
    /// Shuts down with a failure exit code and logs the given reason.
    Fail(String),
    Move(Box<AddressMove>),
}

pub(crate) struct RequestedLeave {
    pub(crate) caller: Principal,
    /// Receives a reply once the other members have been notified.
    pub(crate) left: oneshot::Sender<()>,
}

/// The HTTP API's handle to the running agent.
pub(crate) struct RunningAgentHandle {
    pub(crate) requests: mpsc::Sender<MainLoopRequest>,
    pub(crate) identity: ServerIdentity,
    pub(crate) datacenter: Datacenter,
    pub(crate) domain: String,
    pub(crate) members: PoolHandle,
    pub(crate) role: ClusterRole,
    pub(crate) duplicate_guard: Arc<DuplicateGuard>,
    /// The WAN pool, which contains the servers of all datacenters. `None` on a client agent.
    pub(crate) wan_members: Option<PoolHandle>,
    /// Whether gossip is encrypted, in both the LAN and the WAN pool.
    pub(crate) is_encrypted: bool,
    /// Routes requests to other datacenters. `None` on a client agent.
    pub(crate) datacenters: Option<DatacenterRouter>,
    /// The current configuration as JSON.
    pub(crate) config: Arc<ArcSwap<Value>>,
    pub(crate) config_notices: Arc<ArcSwap<StatsSection>>,
    pub(crate) reload_count: Arc<parking_lot::Mutex<ReloadCount>>,
    pub(crate) failed_watches: Arc<FailedWatches>,
    pub(crate) metrics: MetricsRecorder,
    pub(crate) reader: ViewReader,
    pub(crate) proposer: Arc<dyn Proposer>,
    pub(crate) agent: Agent,
    pub(crate) diagnostics: Arc<ClusterDiagnostics>,
    /// `None` on a client agent.
    pub(crate) undo_files: Option<Arc<UndoFiles>>,
    pub(crate) problems: Arc<ProblemExchange>,
    pub(crate) tokens: Arc<dyn TokenResolver>,
    /// Clients that stream the log over HTTP.
    pub(crate) monitors: LogMonitors,
    pub(crate) dns: DnsHandler,
    /// Counters of dropped log lines, one per log destination.
    pub(crate) log_lines_dropped: Vec<ErrorCounter>,
}

impl RunningAgentHandle {
    /// Builds the services that the HTTP API depends on. `relay` forwards HTTP requests to the
    /// servers, and is set only on a client agent. Cancelling `stop` ends blocking queries.
    pub(crate) fn build_api_services(
        self: Arc<Self>,
        rules: &Arc<ArcSwap<HttpRules>>,
        relay: Option<Arc<dyn Relay>>,
        stop: &CancellationToken,
    ) -> ApiServices {
        let datacenters =
            self.datacenters.clone().map(|known| Arc::new(known) as Arc<dyn DatacenterDirectory>);
        ApiServices {
            datacenters,
            reader: self.reader.clone(),
            proposer: Arc::clone(&self.proposer),
            agent: self.agent.clone(),
            tokens: Arc::clone(&self.tokens),
            consumers: self.diagnostics.consumers.clone(),
            auditor: self.diagnostics.auditor(),
            backend: self,
            rules: Arc::clone(rules),
            stop: stop.clone(),
            relay,
        }
    }

    /// Sends a request to the main loop and waits for the result.
    async fn send_to_main_loop<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<Result<T, String>>) -> MainLoopRequest,
    ) -> Result<T, String> {
        let (result_sender, result) = oneshot::channel();
        let stopping = || "the agent is shutting down".to_owned();
        self.requests.send(request(result_sender)).await.map_err(|_| stopping())?;
        result.await.map_err(|_| stopping())?
    }
}

impl OutageHistory for RunningAgentHandle {
    fn has_lasting_outage(&self, service: &ServiceName) -> bool {
        self.diagnostics.history.has_lasting_outage(service)
    }
}

impl AgentBackend for RunningAgentHandle {
    fn reload_config(&self, report: ReloadReport) -> BackendFuture<'_, ReloadOutcome> {
        Box::pin(self.send_to_main_loop(move |result| MainLoopRequest::Reload(report, result)))
    }

    fn reload_count(&self) -> ReloadCount {
        *self.reload_count.lock()
    }

    fn summarize_config(&self, source: OutlineSource) -> BackendFuture<'_, ConfigOutline> {
        Box::pin(self.send_to_main_loop(move |result| MainLoopRequest::Outline(source, result)))
    }

    fn leave_cluster(&self, caller: Principal) -> BackendFuture<'_> {
        Box::pin(async {
            self.diagnostics.hand_over_leave(&*self.tokens, &caller).await;
            let (left_sender, left) = oneshot::channel();
            let request = RequestedLeave { caller, left: left_sender };
            // Do not wait if the main loop's request queue is full: a shutdown or a series of
            // reloads is then already in progress.
            if self.requests.try_send(MainLoopRequest::Leave(request)).is_ok() {
                // Limit the wait, so that the leave request returns even if the servers are
                // unreachable.
                let _ = tokio::time::timeout(LEAVE_TIMEOUT, left).await;
            }
            Ok(())
        })
    }

    fn members(&self) -> Arc<Vec<Member>> {
        self.members.members()
    }

    fn coordinate(&self) -> Coordinate {
        self.members.coordinate()
    }

    fn wan_members(&self) -> Vec<Member> {
        match &self.wan_members {
            Some(servers) => servers.members().to_vec(),
            None => self.members.members().iter().filter_map(Member::to_wan_member).collect(),
        }
    }

    fn run_keyring_operation(
        &self,
        is_wan: bool,
        operation: KeyringOperation,
    ) -> KeyringFuture<'_> {
        Box::pin(async move {
            if !is_wan {
                return self.members.broadcast_keyring_op(&operation).await;
            }
            if let Some(servers) = &self.wan_members
                && let answers = servers.broadcast_keyring_op(&operation).await
                && !answers.is_empty()
            {
                return answers;
            }
            // The WAN gossip pool returned no keyring reports, so report only this server's own
            // encryption keys, under its WAN member name.
            let Some(local) = self.members.apply_keyring_op_locally(&operation) else {
                return Vec::new();
            };
            let server = self.members.members().first().and_then(Member::to_wan_member);
            vec![MemberKeyringReport {
                node: server.map_or(local.node, |server| server.name),
                ..local
            }]
        })
    }

    fn join_gossip_pool(&self, address: String, is_wan: bool) -> BackendFuture<'_> {
        Box::pin(async move {
            let seed = SeedAddress::parse(&address)?;
            let pool = if is_wan { self.wan_members.as_ref() } else { Some(&self.members) };
            let not_a_server =
                "only servers can join other datacenters, and this is a client agent";
            pool.ok_or(not_a_server)?.join(&[seed]).await.map(drop).map_err(|error| error.message)
        })
    }

    fn force_leave(&self, name: NodeName, is_pruned: bool) -> BackendFuture<'_> {
        Box::pin(async move {
            let agents = self.members.members();
            let agent = agents.iter().find(|member| member.name == name);
            if agent.is_some() {
                self.members.force_leave(&name, is_pruned).await?;
            }
            // A server is also a member of the WAN pool, under a different name, so force it to
            // leave that pool too.
            let server = agent.map_or(Some(name), |agent| Some(agent.to_wan_member()?.name));
            if let (Some(server), Some(servers)) = (server, &self.wan_members)
                && servers.members().iter().any(|member| member.name == server)
            {
                servers.force_leave(&server, is_pruned).await?;
            }
            Ok(())
        })
    }

    fn force_leave_wan(&self, name: String, is_pruned: bool) -> BackendFuture<'_> {
        Box::pin(async move {
            let not_a_server = "only servers are in the WAN pool, and this is a client agent";
            let pool = self.wan_members.as_ref().ok_or(not_a_server)?;
            let server = self.wan_members().into_iter().find(|member| member.name.as_str() == name);
            let server =
                server.ok_or_else(|| format!("agent: No node found with name '{name}'"))?;
            pool.force_leave(&server.name, is_pruned).await
        })
    }

    fn abandon_previous_cluster(&self) -> BackendFuture<'_> {
        Box::pin(async {
            let is_kept = self.duplicate_guard.keep_cluster().map_err(|error| error.to_string())?;
            let abandoned = self.role.abandon_earlier_cluster().await;
            if is_kept { Ok(()) } else { abandoned }
        })
    }

    fn duplicate_cluster_warning(&self) -> Option<String> {
        self.duplicate_guard.warning()
    }

    fn recovery_settings(&self) -> Option<RecoverySettings> {
        let ClusterRole::Server(bootstrap) = &self.role else { return None };
        Some(RecoverySettings {
            cluster_id: bootstrap.cluster_id()?,
            datacenter: self.datacenter.clone(),
            domain: self.domain.clone(),
            gossip_keys: self.members.keys(),
        })
    }

    fn own_cluster_ids(&self) -> Vec<u64> {
        let ClusterRole::Server(bootstrap) = &self.role else { return Vec::new() };
        bootstrap.own_cluster_ids()
    }

    fn save_undo_file(&self, meta: ArchiveMeta) -> BackendFuture<'_, Option<UndoFile>> {
        Box::pin(async move {
            let files = self.undo_files.as_ref().ok_or("this is a client agent")?;
            files.save_at_leader(meta).await
        })
    }

    fn fire_event(&self, mut event: UserEvent) -> BackendFuture<'_> {
        Box::pin(async move {
            self.members.fire_event(&mut event).await?;
            self.agent.handle_user_event(event);
            Ok(())
        })
    }

    fn debug_config(&self) -> Value {
        (**self.config.load()).clone()
    }

    fn unavailability_hint(&self) -> Option<String> {
        Unavailability::diagnose(&self.members, self.role.remote_catalog())
            .as_ref()
            .map(Unavailability::summary)
    }

    fn stats(&self, acl: &Authorizer) -> AgentStats {
        let local = self.agent.local();
        let collector = StatsCollector {
            handle: self,
            cluster: &self.proposer.cluster_status(),
            view: &self.reader.load(),
            local: &local,
            acl,
        };
        collector.collect()
    }

    fn metrics(&self, window: MetricsWindow) -> MetricsSnapshot {
        collect_metrics(self, &self.metrics, window)
    }

    fn watch_metrics_intervals(&self) -> watch::Receiver<()> {
        self.metrics.interval_ended.subscribe()
    }

    fn is_unresolvable<'a>(&'a self, host: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(self.dns.is_unresolvable(host))
    }

    fn explain_dns<'a>(
        &'a self,
        request: &'a ExplainRequest,
        viewer: &'a Authorizer,
        profile: Option<DnsProfile>,
    ) -> ExplainFuture<'a> {
        Box::pin(explain_query(&self.dns.responder, request, viewer, profile))
    }

    fn dns_settings(&self) -> DnsSettings {
        self.dns.responder.config.load().settings.clone()
    }

    fn forwarded_dns_format(&self) -> Option<Arc<AnswerFormat>> {
        self.dns.responder.forwarded_format()
    }

    fn collect_recent_changes(&self) -> FanOutFuture<'_, RecentChanges> {
        Box::pin(
            self.diagnostics
                .collect_recent_changes(&self.identity.node, &self.agent.recent_changes),
        )
    }

    fn own_recent_changes(&self) -> RecentChanges {
        self.diagnostics.own_recent_changes(&self.identity.node, &self.agent.recent_changes)
    }

    fn agent_reports(&self) -> Vec<AgentReport> {
        let mut reports = self.problems.reports();
        self.diagnostics.history.remove_settled_names(&mut reports);
        reports
    }

    fn collect_histories(&self, query: HistoryQuery) -> FanOutFuture<'_, Vec<HistoryExtract>> {
        Box::pin(self.diagnostics.collect_histories(&self.identity.node, query))
    }

    fn dismiss_vanished_service<'a>(
        &'a self,
        service: ServiceName,
        caller: &'a Principal,
    ) -> FanOutFuture<'a, bool> {
        Box::pin(self.diagnostics.dismiss_on_all_servers(
            &self.identity.node,
            &*self.tokens,
            service,
            caller,
        ))
    }

    fn collect_audit_records<'a>(
        &'a self,
        query: AuditQuery,
        caller: &'a Principal,
    ) -> BoxFuture<'a, (AuditReport, bool)> {
        Box::pin(self.diagnostics.collect_audit_records(&*self.tokens, query, caller))
    }

    fn query_key_history<'a>(
        &'a self,
        query: KeyHistoryQuery,
        caller: &'a Principal,
    ) -> BoxFuture<'a, Result<KeyHistoryReport, KeyHistoryError>> {
        Box::pin(self.diagnostics.query_key_history(&*self.tokens, query, caller))
    }

    fn collect_missing_acl_rules(&self, client: Principal) -> FanOutFuture<'_, Vec<MissingRule>> {
        Box::pin(self.diagnostics.collect_cluster_missing_rules(&self.identity.node, client))
    }

    fn collect_consumers(
        &self,
        services: BTreeSet<ServiceName>,
    ) -> FanOutFuture<'_, ConsumerRecords> {
        Box::pin(self.diagnostics.collect_cluster_consumers(&self.identity.node, services))
    }

    fn host_info(&self) -> Value {
        host::collect_host_info(clock::now())
    }

    fn subscribe_to_log(&self, level: LogLevel, is_json: bool) -> Result<LogSubscription, String> {
        self.monitors.subscribe(level, is_json)
    }

    fn now(&self) -> Now {
        clock::now()
    }
}

/// How long a leave request waits for the other members to be notified.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);
