//! What the HTTP API can learn from the running program, and ask it to do.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use lictor_agent::Agent;
use lictor_api::relay::{DatacenterDirectory, Relay};
use lictor_api::{
    AgentBackend, ApiServices, BackendFuture, ExplainFuture, FanOutFuture, HttpRules,
    KeyringFuture, LogSubscription, MetricsSnapshot, MetricsWindow, OutlineSource,
};
use lictor_base::model::dns_config::DnsSettings;
use lictor_base::model::event::UserEvent;
use lictor_base::model::explanation::ExplainRequest;
use lictor_base::model::gossip_key::{KeyringOperation, MemberKeyringReport};
use lictor_base::model::history::HistoryLog;
use lictor_base::model::member::Member;
use lictor_base::model::name::NodeName;
use lictor_base::model::principal::Principal;
use lictor_base::model::time::Now;
use lictor_config::{ConfigOutline, LogLevel, SeedAddress};
use lictor_state::acl::{Authorizer, DnsPermissions, MissingRule, TokenResolver};
use lictor_state::cluster::Proposer;
use lictor_state::publish::ViewReader;
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tracing_appender::non_blocking::ErrorCounter;

use crate::server::clock;
use crate::server::cluster::ClusterRole;
use crate::server::cluster::datacenters::KnownDatacenters;
use crate::server::cluster::members::Members;
use crate::server::dns::front::Front;
use crate::server::recall::Recall;
use crate::server::settings::ServerIdentity;
use crate::server::telemetry::metrics::Metrics;
use crate::server::telemetry::monitor::Monitors;
use crate::server::telemetry::statistics::{Seen, Stats};
use crate::server::telemetry::{host, process};

/// A reload or a stop, asked for over the HTTP API.
pub(in crate::server) enum ProgramRequest {
    /// Reads the configuration again, and sends the result.
    Reload(oneshot::Sender<Result<(), String>>),
    Outline(OutlineSource, oneshot::Sender<Result<ConfigOutline, String>>),
    /// Leaves the cluster and stops the program. The answer comes once others know.
    Leave(oneshot::Sender<()>),
    /// Stops the program with an error, for this reason.
    Fail(String),
}

/// The running program, as the API uses it.
pub(in crate::server) struct ProgramHandle {
    pub(in crate::server) requests: mpsc::Sender<ProgramRequest>,
    /// This server's name and id, as the API shows them.
    pub(in crate::server) own: ServerIdentity,
    pub(in crate::server) members: Members,
    pub(in crate::server) role: ClusterRole,
    /// The servers of all datacenters; nothing where this is none of them.
    pub(in crate::server) servers: Option<Members>,
    /// How both pools are encrypted, if they are.
    pub(in crate::server) is_encrypted: bool,
    /// The datacenters, as a server knows them.
    pub(in crate::server) datacenters: Option<KnownDatacenters>,
    /// The configuration in use, as JSON.
    pub(in crate::server) config: Arc<ArcSwap<Value>>,
    pub(in crate::server) metrics: Metrics,
    pub(in crate::server) reader: ViewReader,
    pub(in crate::server) propose: Arc<dyn Proposer>,
    pub(in crate::server) agent: Agent,
    pub(in crate::server) recall: Arc<Recall>,
    pub(in crate::server) tokens: Arc<dyn TokenResolver>,
    /// Clients that watch the log over HTTP.
    pub(in crate::server) monitors: Monitors,
    pub(in crate::server) front: Arc<Front>,
    /// Lines that the log dropped: for standard output, and for the file.
    pub(in crate::server) log_lines_dropped: Vec<ErrorCounter>,
}

impl ProgramHandle {
    /// Everything that the API works with. `relay` is for an agent that is no server; `stop` ends the waits of blocking
    /// queries.
    pub(in crate::server) fn services(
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
            proposer: Arc::clone(&self.propose),
            agent: self.agent.clone(),
            tokens: Arc::clone(&self.tokens),
            backend: self,
            rules: Arc::clone(rules),
            stop: stop.clone(),
            relay,
        }
    }

    /// Has the main task do something, and waits for the result.
    async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<Result<T, String>>) -> ProgramRequest,
    ) -> Result<T, String> {
        let (result_sender, result) = oneshot::channel();
        let stopping = || "the agent is shutting down".to_owned();
        self.requests.send(request(result_sender)).await.map_err(|_| stopping())?;
        result.await.map_err(|_| stopping())?
    }
}

impl AgentBackend for ProgramHandle {
    fn reload(&self) -> BackendFuture<'_> {
        Box::pin(self.ask(ProgramRequest::Reload))
    }

    fn config_outline(&self, of: OutlineSource) -> BackendFuture<'_, ConfigOutline> {
        Box::pin(self.ask(move |result| ProgramRequest::Outline(of, result)))
    }

    fn leave(&self) -> BackendFuture<'_> {
        Box::pin(async {
            let (left_sender, left) = oneshot::channel();
            // A full queue means that a stop or as many reloads are under way already.
            if self.requests.try_send(ProgramRequest::Leave(left_sender)).is_ok() {
                // Servers that cannot be reached must not hold up a script.
                let _ = tokio::time::timeout(LEAVE_PATIENCE, left).await;
            }
            Ok(())
        })
    }

    fn members(&self) -> Vec<Member> {
        self.members.load().to_vec()
    }

    fn wan_members(&self) -> Vec<Member> {
        match &self.servers {
            Some(servers) => servers.load().to_vec(),
            None => self.members.load().iter().filter_map(Member::to_wan_member).collect(),
        }
    }

    fn run_keyring_operation(&self, is_wan: bool, order: KeyringOperation) -> KeyringFuture<'_> {
        Box::pin(async move {
            if !is_wan {
                return self.members.order_keys(&order).await;
            }
            if let Some(servers) = &self.servers
                && let answers = servers.order_keys(&order).await
                && !answers.is_empty()
            {
                return answers;
            }
            // Without a pool of all datacenters, a server stands for itself, with the keys that it has.
            let Some(own) = self.members.order_own_keys(&order) else { return Vec::new() };
            let server = self.members.load().first().and_then(Member::to_wan_member);
            vec![MemberKeyringReport { node: server.map_or(own.node, |server| server.name), ..own }]
        })
    }

    fn join(&self, address: String, is_wan: bool) -> BackendFuture<'_> {
        Box::pin(async move {
            let seed = SeedAddress::parse(&address)?;
            let pool = if is_wan { self.servers.as_ref() } else { Some(&self.members) };
            let none = "only servers join other datacenters, and this agent is none";
            pool.ok_or(none)?.join(&[seed]).await.map(|_| ())
        })
    }

    fn force_leave(&self, name: NodeName, is_pruned: bool) -> BackendFuture<'_> {
        Box::pin(async move {
            let agents = self.members.load();
            let agent = agents.iter().find(|member| member.name == name);
            if agent.is_some() {
                self.members.force_leave(&name, is_pruned).await?;
            }
            // A server is a member of both pools.
            let server = agent.map_or(Some(name), |agent| Some(agent.to_wan_member()?.name));
            if let (Some(server), Some(servers)) = (server, &self.servers)
                && servers.load().iter().any(|member| member.name == server)
            {
                servers.force_leave(&server, is_pruned).await?;
            }
            Ok(())
        })
    }

    fn abandon_previous_cluster(&self) -> BackendFuture<'_> {
        Box::pin(self.role.start_over())
    }

    fn fire_event(&self, mut event: UserEvent) -> BackendFuture<'_> {
        Box::pin(async move {
            self.members.fire(&mut event).await?;
            self.agent.handle_event(event);
            Ok(())
        })
    }

    fn debug_config(&self) -> Value {
        (**self.config.load()).clone()
    }

    fn stats(&self) -> Stats {
        let local = self.agent.local();
        let seen = Seen {
            program: self,
            cluster: &self.propose.cluster_status(),
            view: &self.reader.load(),
            local: &local,
        };
        seen.stats()
    }

    fn metrics(&self, span: MetricsWindow) -> MetricsSnapshot {
        let cluster = self.propose.cluster_status();
        #[expect(clippy::cast_precision_loss, reason = "the JSON has only floating numbers")]
        let set = |name: &'static str, number: u64| metrics::gauge!(name).set(number as f64);
        set("consul.raft.applied_index", cluster.applied_index);
        set("consul.raft.last_index", cluster.last_log);
        // Other agents do not know how the servers are.
        if self.servers.is_some() {
            let settings = self.reader.load().autopilot_settings();
            let health = cluster.health(&self.own.node, &self.members.load(), &settings);
            set("consul.autopilot.healthy", u64::from(health.is_healthy));
            set("consul.autopilot.failure_tolerance", count(health.failure_tolerance));
        }
        set("consul.rpc.queries_blocking", count(self.reader.waiter_count()));
        let dropped = self.log_lines_dropped.iter().map(ErrorCounter::dropped_lines).sum();
        set("lictor.log.lines_dropped", count(dropped));
        process::show_runtime(self.reader.load().object_count());
        match span {
            MetricsWindow::Interval => self.metrics.of_interval(),
            MetricsWindow::Cumulative => {
                let mut snapshot = self.metrics.whole(clock::now());
                process::add_process(&mut snapshot, self.metrics.begun);
                snapshot
            }
        }
    }

    fn explain_dns<'a>(
        &'a self,
        enquiry: &'a ExplainRequest,
        viewer: &'a Authorizer,
        rights: Option<DnsPermissions>,
    ) -> ExplainFuture<'a> {
        Box::pin(self.front.explain(enquiry, viewer, rights))
    }

    fn dns_settings(&self) -> DnsSettings {
        self.front.config.load().settings.clone()
    }

    fn history(&self) -> FanOutFuture<'_, HistoryLog> {
        Box::pin(self.recall.history(&self.own.node, &self.agent.history))
    }

    fn missing_rules(&self, client: Principal) -> FanOutFuture<'_, Vec<MissingRule>> {
        Box::pin(self.recall.missing_rules(&self.own.node, client))
    }

    fn host_info(&self) -> Value {
        host::read(clock::now())
    }

    fn monitor_log(&self, level: LogLevel, is_json: bool) -> Result<LogSubscription, String> {
        self.monitors.watch(level, is_json)
    }

    fn now(&self) -> Now {
        clock::now()
    }
}

fn count(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}

/// How long whoever has this agent leave waits until others know.
const LEAVE_PATIENCE: Duration = Duration::from_secs(10);
