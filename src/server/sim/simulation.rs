//! Runs a script on virtual time, and reports the clients' history and any violations.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use lictor_base::model::time::GoDuration;
use lictor_base::supervise::process::SIM_START_TIME;
use lictor_state::catalog::View;
use lictor_state::cluster::Proposer as _;
use parking_lot::Mutex;
use tokio::runtime::Builder;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::address::SETTLING_TIME;
use crate::sim::agent_history::{AgentHistory, STEADY_SERVICE};
use crate::sim::agents::SimAgents;
use crate::sim::api::ApiWorkload;
use crate::sim::client::{CHECKER_CLIENT, HistoryRecorder, KvClient, KvRequestKind, REQUEST_KINDS};
use crate::sim::convergence::{CACHE_LAG_MAX, RECOVERY_DEADLINE};
use crate::sim::databases::DatabaseWorkload;
use crate::sim::dns_monitor::DnsMonitor;
use crate::sim::history::{ClientOperation, find_windows_without_successful_write};
use crate::sim::hosts::{HostId, Hosts};
use crate::sim::instance_workload::{CHURNED_SERVICES, InstanceWorkload};
use crate::sim::membership::{MembershipRequest, apply_membership_changes};
use crate::sim::node_health::HealthMonitor;
use crate::sim::operator::{OperatorRequest, send_operator_requests};
use crate::sim::oracle::find_violations;
use crate::sim::problems::{await_problem_convergence, change_problems, wait_for_real_problem};
use crate::sim::process::{AgentProcess, ProcessControl};
use crate::sim::rest::await_rest;
use crate::sim::script::{NodeAction, ScriptAction, SimScript};
use crate::sim::servers::SimServers;
use crate::sim::service_history::find_wrong_history;
use crate::sim::site::{Protection, Site};
use crate::sim::traffic::TrafficAtRest;
use crate::sim::updater::{NameClaims, UpdateClient};

#[derive(Debug, Default)]
pub(super) struct RunReport {
    pub(super) history: Vec<ClientOperation>,
    pub(super) agent_history: AgentHistory,
    pub(super) claims: NameClaims,
    /// The operations of the applications, each with the sequence number of its completion.
    pub(super) api_operations: Vec<(u64, String)>,
    /// Number of DNS answers checked during the run.
    pub(super) dns_answers: usize,
    /// Descriptions of incorrect behaviour. Empty if the run passed.
    pub(super) violations: Vec<String>,
    /// The final Raft term, which approximates the number of elections.
    pub(super) terms: u64,
    pub(super) virtual_time: Duration,
    /// Whether a server has reported no problem for a minute despite unrepaired faults.
    pub(super) has_said_ok: bool,
}

impl RunReport {
    /// Formats all client operations, one per line, in order of completion.
    pub(super) fn format_history(&self) -> String {
        let operations = self.history.iter().map(|one| (one.ended.sequence, one.to_string()));
        let mut lines: Vec<_> = operations.chain(self.agent_history.format_operations()).collect();
        lines.extend(self.api_operations.iter().cloned());
        lines.sort_unstable();
        lines.into_iter().flat_map(|(_, line)| [line, "\n".to_owned()]).collect()
    }
}

/// Runs a script to completion on a new runtime with paused time.
pub(super) fn run(script: &SimScript) -> RunReport {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let started = Instant::now();
        let mut simulation = Simulation::new(script);
        let mut report = RunReport::default();
        let result = timeout(RUN_MAX, simulation.run_script(script, &mut report)).await;
        let result = result.unwrap_or_else(|_elapsed| {
            Err(format!(
                "possible deadlock: the run has not finished after {}",
                GoDuration(RUN_MAX)
            ))
        });
        let dns = simulation.dns.take_report();
        report.dns_answers = dns.checked;
        report.violations.extend(simulation.health.take_violations());
        report.violations.extend(result.err().into_iter().chain(dns.failures));
        report.virtual_time = started.elapsed();
        report
    })
}

pub(super) struct Simulation {
    pub(super) servers: SimServers,
    /// The client agents.
    pub(super) agents: SimAgents,
    recorder: HistoryRecorder,
    dns: DnsMonitor,
    pub(super) health: HealthMonitor,
    /// Every server that has been part of the run, including stopped ones.
    pub(super) server_numbers: BTreeSet<u8>,
    /// The server processes whose disk writes fail.
    pub(super) failed_disks: Vec<Arc<ProcessControl>>,
    /// The running copies of machines, which [`Self::all_hosts`] does not include.
    pub(super) copies: Vec<AgentProcess>,
    pub(super) operator_requests: UnboundedSender<OperatorRequest>,
    /// The task that sends the operator's requests.
    operator: AbortHandle,
    pub(super) membership_requests: UnboundedSender<MembershipRequest>,
    pub(super) tasks: JoinSet<()>,
    pub(super) rng: Rng,
}

impl Simulation {
    fn new(script: &SimScript) -> Self {
        let mut rng = Rng::with_seed(script.seed);
        let servers = SimServers::new(rng.u64(..), script.servers);
        if script.purges_logs_early {
            servers.enable_early_raft_log_purge();
        }
        let mut site = Site { protection: script.protection, ..servers.site() };
        if script.has_updates {
            UpdateClient::configure(&mut site);
        }
        servers.set_site(site);
        let agents = SimAgents::new(&servers, script.agents, !script.seed);
        let (membership_requests, receiver) = unbounded_channel();
        let mut tasks = JoinSet::new();
        tasks.spawn(apply_membership_changes(servers.clone(), receiver));
        let (operator_requests, receiver) = unbounded_channel();
        let operator = tasks.spawn(send_operator_requests(servers.clone(), receiver));
        Self {
            dns: DnsMonitor::new(&servers, &agents),
            health: HealthMonitor::new(
                Hosts { servers: servers.clone(), agents: agents.clone() },
                script,
            ),
            servers,
            agents,
            recorder: HistoryRecorder::new(),
            server_numbers: (1..=script.servers).collect(),
            failed_disks: Vec::new(),
            copies: Vec::new(),
            operator_requests,
            operator,
            membership_requests,
            tasks,
            rng,
        }
    }

    /// Executes the script's steps under client load, then heals all faults and checks that the
    /// cluster recovers.
    async fn run_script(
        &mut self,
        script: &SimScript,
        report: &mut RunReport,
    ) -> Result<(), String> {
        self.create_cluster(script).await?;
        if script.is_unrepaired {
            report.has_said_ok = self.run_unrepaired(script).await?;
            self.servers.clone().stop().await;
            return Ok(());
        }
        let stop = CancellationToken::new();
        let claims = Arc::default();
        let agent_history = Arc::default();
        let mut clients = self.start_clients(script, &claims, &stop);
        // A restore brings back earlier verdicts.
        if !script.has_restore() {
            self.tasks.spawn(self.health.clone().run(self.all_hosts()));
        }
        if script.is_fleet {
            self.start_all();
            self.health.create_sessions().await;
        } else if 0 < script.agents {
            self.start_agents(&agent_history, &stop, &mut clients).await?;
        }
        let applications = script.has_applications.then(|| {
            ApiWorkload::start(
                &self.hosts(),
                &self.all_hosts(),
                script.protection,
                &self.recorder,
                self.rng.fork(),
            )
        });
        let databases = (script.has_databases && !script.has_restore())
            .then(|| DatabaseWorkload::start(&self.hosts(), &self.health, script));
        let hosts = self.hosts();
        let rng = Rng::with_seed(script.seed);
        let expected = tokio::select! {
            biased;
            expected = self.apply_steps(script, applications.as_ref()) => expected?,
            problem = wait_for_real_problem(&hosts), if script.is_routine => return Err(problem),
            () = change_problems(hosts.clone(), rng), if script.has_applications => unreachable!(),
        };
        if let Some(leader) =
            current_leader(&self.servers).filter(|it| self.servers.is_replacement(*it))
        {
            return Err(format!("the empty server n{leader} leads a second cluster"));
        }
        applications.iter().for_each(ApiWorkload::stop_changes);
        databases.iter().for_each(DatabaseWorkload::stop_changes);
        self.heal_all_faults(script).await?;
        let recovery_deadline = Instant::now() + RECOVERY_DEADLINE;
        // Delayed packets and their replies are still in flight after the repair.
        sleep(2 * script.lag_max()).await;
        let recovered = self.await_recovery(recovery_deadline).await;
        stop.cancel();
        if let Some(applications) = applications {
            sleep_until(recovery_deadline).await;
            let leader = current_leader(&self.servers).unwrap_or(1);
            let catalog = self.servers.reader(leader).load_full();
            let result = applications.finish(&catalog, script.has_restore()).await;
            report.api_operations = result.operations;
            report.violations.extend(result.violations);
        }
        let stopped = timeout_at(Instant::now() + RECOVERY_MAX, clients.join_all()).await;
        report.agent_history = std::mem::take(&mut *agent_history.lock());
        if recovered.is_ok() && stopped.is_ok() {
            report.claims = std::mem::take(&mut *claims.lock());
            self.check_final_state(script, recovery_deadline, report).await;
        }
        if let Some(databases) = &databases {
            report.violations.extend(databases.find_violations().await);
        }
        report.history = self.recorder.take_operations();
        if !script.has_restore() {
            report.violations.extend(find_violations(&report.history));
        }
        report.violations.extend(find_windows_without_successful_write(&report.history, &expected));
        recovered?;
        stopped.map_err(|_elapsed| "a client never got an answer".to_owned())?;
        report.violations.extend(await_rest(&hosts).await.err());
        report.violations.extend(find_wrong_history(&self.servers).await);
        self.servers.clone().stop().await;
        Ok(())
    }

    /// Starts the servers, and creates the tokens and the services that never change.
    async fn create_cluster(&mut self, script: &SimScript) -> Result<(), String> {
        // Only the first server of an enrolled cluster needs no join token.
        let founders = if script.protection == Protection::Enrolled { 1 } else { script.servers };
        (1..=founders).for_each(|number| self.start(HostId::Server(number)));
        self.wait_until("there is a first leader", |servers| current_leader(servers).is_some())
            .await?;
        let leader = current_leader(&self.servers).and_then(|it| self.servers.server(it)).unwrap();
        let agents: Vec<_> =
            self.agents.numbers().map(|it| HostId::Agent(it).to_string()).collect();
        let mut site = self.servers.site();
        site.create_tokens(&leader, &agents).await;
        self.servers.set_site(site);
        (1..=script.servers).for_each(|number| self.start(HostId::Server(number)));
        self.wait_until("all servers are voters", |_| {
            let peers = leader.node.cluster_status().peers;
            peers.iter().filter(|peer| peer.is_voter).count() == usize::from(script.servers)
        })
        .await?;
        self.dns.register_services(&leader).await;
        Ok(())
    }

    /// Applies the script's steps, and waits until its outages are over. Returns the start and the
    /// length of each period in which the script expects a write.
    async fn apply_steps(
        &mut self,
        script: &SimScript,
        applications: Option<&ApiWorkload>,
    ) -> Result<Vec<(Duration, Duration)>, String> {
        let traffic = match script.link {
            Some(capacity) => Some(TrafficAtRest::measure(&self.servers.net, capacity).await),
            None => None,
        };
        let started = Instant::now();
        let offset = self.recorder.now().time;
        let mut expected = Vec::new();
        let mut end = Duration::ZERO;
        for step in &script.steps {
            sleep_until(started + step.at).await;
            self.dns.exempt_services_affected_by(&step.action);
            applications.inspect(|it| it.record_fault(&step.action));
            self.apply(&step.action);
            if let ScriptAction::ExpectWrite(within) = step.action {
                expected.push((offset + step.at, within));
            }
            if let ScriptAction::ExpectWrite(time) | ScriptAction::Outage(time) = step.action {
                end = end.max(step.at + time);
            }
            if let ScriptAction::NodeAction(NodeAction::Renumber, _) = step.action {
                end = end.max(step.at + SETTLING_TIME);
            }
        }
        sleep_until(started + end).await;
        if let Some(traffic) = traffic {
            traffic.check_recovery(&self.servers.net).await?;
            expected.push((
                self.recorder.now().time.saturating_sub(RECOVERED_WRITE_TIME),
                RECOVERED_WRITE_TIME,
            ));
        }
        sleep(SETTLE_TIME).await;
        Ok(expected)
    }

    /// Checks that the replicas, the caches and DNS agree with each other and with the clients.
    async fn check_final_state(
        &mut self,
        script: &SimScript,
        deadline: Instant,
        report: &mut RunReport,
    ) {
        let catalog = self.check_server_catalogs_match(report).await;
        let violations = &mut report.violations;
        violations.extend(self.await_cache_convergence(script).await.err());
        let deadline = deadline.max(Instant::now() + CACHE_LAG_MAX);
        if 0 < script.agents {
            let services = [&[STEADY_SERVICE], &CHURNED_SERVICES[..]].concat();
            violations.extend(self.await_dns_convergence(&services, deadline).await.err());
        }
        violations.extend(await_problem_convergence(&self.hosts(), deadline).await.err());
        if !script.has_restore() {
            violations.extend(report.agent_history.find_violations(&catalog));
            violations
                .extend(self.await_dynamic_zone_convergence(&report.claims, deadline).await.err());
        }
    }

    fn start_clients(
        &mut self,
        script: &SimScript,
        claims: &Arc<Mutex<NameClaims>>,
        stop: &CancellationToken,
    ) -> JoinSet<()> {
        let mut clients = JoinSet::new();
        let monitoring = stop.clone().run_until_cancelled_owned(self.dns.clone().run());
        clients.spawn(async { monitoring.await.unwrap_or_default() });
        for number in 1..=script.clients {
            let client = self.new_client(number, &script.request_kinds);
            clients.spawn(client.run(stop.clone()));
        }
        if script.has_updates {
            for number in 1..=2 {
                let address = [192, 0, 2, number].into();
                let claims = Arc::clone(claims);
                let updater =
                    UpdateClient { address, hosts: self.hosts(), claims, rng: self.rng.fork() };
                clients.spawn(updater.run(stop.clone()));
            }
        }
        clients
    }

    /// Starts the client agents and the workload that uses them.
    async fn start_agents(
        &mut self,
        history: &Arc<Mutex<AgentHistory>>,
        stop: &CancellationToken,
        tasks: &mut JoinSet<()>,
    ) -> Result<(), String> {
        let mut workload = InstanceWorkload {
            hosts: self.hosts(),
            recorder: self.recorder.clone(),
            history: Arc::clone(history),
            rng: self.rng.fork(),
        };
        workload.register_always_healthy_service().await;
        let is_replicated = |servers: &SimServers| {
            let running = servers.running_numbers();
            running
                .iter()
                .all(|number| servers.reader(*number).load().service(STEADY_SERVICE).is_some())
        };
        self.wait_until("all servers have the first service", is_replicated).await?;
        self.agents.numbers().for_each(|number| self.start(HostId::Agent(number)));
        workload.start(stop, tasks);
        Ok(())
    }

    pub(super) fn new_client(&mut self, number: u8, kinds: &[KvRequestKind]) -> KvClient {
        let servers = self.servers.clone();
        let recorder = self.recorder.clone();
        let kinds = if kinds.is_empty() {
            REQUEST_KINDS.map(|(_, kind)| kind).to_vec()
        } else {
            kinds.to_vec()
        };
        KvClient { number, servers, recorder, kinds, rng: self.rng.fork() }
    }

    pub(super) fn hosts(&self) -> Hosts {
        Hosts { servers: self.servers.clone(), agents: self.agents.clone() }
    }

    /// Returns every machine that has been part of the run.
    pub(super) fn all_hosts(&self) -> Vec<HostId> {
        let servers = self.server_numbers.iter().copied().map(HostId::Server);
        servers.chain(self.agents.numbers().map(HostId::Agent)).collect()
    }

    /// Starts an agent, and restarts it after each fatal error.
    pub(super) fn start(&mut self, host: HostId) {
        if let HostId::Server(number) = host {
            self.server_numbers.insert(number);
        }
        self.tasks.spawn(self.hosts().start(host));
    }

    pub(super) fn start_all(&mut self) {
        for host in self.all_hosts() {
            self.start(host);
        }
    }

    pub(super) async fn heal_all_faults(&mut self, script: &SimScript) -> Result<(), String> {
        self.operator.abort();
        self.servers.net.heal();
        self.servers.net.set_delay_max(Duration::ZERO);
        self.failed_disks.drain(..).for_each(|process| process.kill());
        for disk in self.server_numbers.iter().filter_map(|number| self.servers.disk(*number)) {
            disk.set_sync_latency(Duration::ZERO);
            disk.set_nearly_full(false);
        }
        let hosts = self.hosts();
        let all = self.all_hosts();
        let processes: Vec<_> = all.iter().filter_map(|host| hosts.process(*host)).collect();
        for control in &processes {
            control.process.resume();
            // Certificates need correct clocks. Any other cluster must recover without them.
            if script.protection == Protection::Enrolled {
                control
                    .process
                    .set_clock(|_| SIM_START_TIME.after(self.servers.start_time.elapsed()));
            }
        }
        self.start_all();
        for stopping in processes.iter().filter(|it| it.terminate.is_cancelled()) {
            stopping.wait_for_exit().await;
        }
        self.start_all();
        self.wait_until("all agents are running again", |_| hosts.running().len() == all.len())
            .await
    }

    /// Returns whether the leader lists the server as a cluster member.
    pub(super) fn is_raft_member(&self, number: u8) -> bool {
        let leader = current_leader(&self.servers);
        let server = self.servers.server(number);
        let cluster = leader.map(|leader| self.servers.raft_node(leader).cluster_status());
        // Without a leader the membership is unknown. Assume that the server is a member, so that
        // callers do not skip their checks for it.
        cluster.is_none_or(|cluster| {
            server
                .is_some_and(|server| cluster.peers.iter().any(|peer| peer.id == server.node.id()))
        })
    }

    /// Reads every key and checks that all members have the same catalog. Returns that catalog.
    async fn check_server_catalogs_match(&mut self, report: &mut RunReport) -> Arc<View> {
        let mut checker = self.new_client(CHECKER_CLIENT, &[]);
        let members: Vec<u8> = self
            .server_numbers
            .iter()
            .copied()
            .filter(|number| self.is_raft_member(*number))
            .collect();
        let keys = self.recorder.keys();
        let are_running =
            |servers: &SimServers| members.iter().all(|number| servers.server(*number).is_some());
        for number in &members {
            // A server may be restarting after a fatal error.
            let running = self.wait_until("all servers are running again", are_running).await;
            report.violations.extend(running.err());
            if !checker.send_and_record_request(*number, KvRequestKind::Consistent, 0).await {
                report.violations.push(format!("n{number} does not answer a consistent read"));
            }
        }
        // Poll until all servers have the same catalog revision. They can differ for a while,
        // because unacknowledged writes may still be applied and a server may restart.
        let is_same = |servers: &SimServers| {
            let revisions = members.iter().map(|number| {
                let server = servers.server(*number)?;
                Some(server.reader.load().revision())
            });
            let revisions: Option<BTreeSet<_>> = revisions.collect();
            revisions.is_some_and(|revisions| revisions.len() <= 1)
        };
        let mut compared = self.wait_until("all servers have the same revision", is_same).await;
        for key in keys {
            checker.send_and_record_request(members[0], KvRequestKind::Stale, key).await;
        }
        if compared.is_ok() {
            compared = self.wait_until("all servers still have the same revision", is_same).await;
        }
        report.violations.extend(compared.err());
        let views = members.iter().map(|number| self.servers.reader(*number).load_full());
        let views: Vec<_> = views.collect();
        for (number, view) in members.iter().zip(&views) {
            if !view.rows().eq(views[0].rows()) {
                report
                    .violations
                    .push(format!("n{number} has a different catalog than n{}", members[0]));
            }
            let audited = view.find_violations();
            report
                .violations
                .extend(audited.into_iter().map(|violation| format!("n{number}: {violation}")));
        }
        let terms =
            members.iter().map(|number| self.servers.raft_node(*number).cluster_status().term);
        report.terms = terms.max().unwrap_or_default();
        Arc::clone(&views[0])
    }

    pub(super) async fn wait_until(
        &self,
        what: &str,
        condition: impl Fn(&SimServers) -> bool,
    ) -> Result<(), String> {
        let deadline = Instant::now() + RECOVERY_MAX;
        while !condition(&self.servers) {
            if deadline <= Instant::now() {
                return Err(format!("it took more than {} until {what}", GoDuration(RECOVERY_MAX)));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Returns the number of the running server that reports itself as the leader.
pub(super) fn current_leader(servers: &SimServers) -> Option<u8> {
    let is_leader = |number: &u8| {
        let cluster = servers.server(*number).map(|server| server.node.cluster_status());
        cluster.is_some_and(|cluster| cluster.is_leader)
    };
    servers.running_numbers().into_iter().find(is_leader)
}

/// Maximum virtual duration of a run.
const RUN_MAX: Duration = Duration::from_secs(600);

/// How long the clients keep running after the script's last step, before all faults are removed.
const SETTLE_TIME: Duration = Duration::from_millis(300);

/// Maximum time for a cluster without faults to become operational.
const RECOVERY_MAX: Duration = Duration::from_secs(20);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The final period of a run on a narrow link, in which a write must succeed.
const RECOVERED_WRITE_TIME: Duration = Duration::from_secs(5);
