//! Queries the DNS of every running agent throughout a simulation, and records each failure to
//! resolve a healthy service.
//!
//! The monitor registers its own services, which never change:
//! - `fixed`, which is queried constantly, and `cold-N`, which are queried in turn, so that their
//!   first lookup may coincide with a fault. Their node has no agent, so they are always healthy.
//! - `on-aN` in the configuration of each client agent. It is considered healthy until the script injects a
//!   fault into that agent or the network.
//!
//! An agent is required to resolve a service once it has returned that service in an answer or has
//! prefetched all services. This also applies after a restart, unless the agent had no time or no
//! working disk to persist the service.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Message, ResponseCode};
use lictor_base::model::time::GoDuration;
use lictor_cluster::raft::fixture::SimDisk;
use lictor_cluster::remote::PrefetchState;
use parking_lot::Mutex;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::sim::agents::{SimAgent, SimAgents, file_service_name};
use crate::sim::process::AgentHandle;
use crate::sim::script::{NodeSelector, ScriptAction};
use crate::sim::servers::{SimServer, SimServers};
use crate::sim::site::{APP_TOKEN, put_until_accepted};

/// Checks DNS availability during a run. Clones share the same state.
#[derive(Clone)]
pub(super) struct DnsMonitor {
    servers: SimServers,
    agents: SimAgents,
    state: Arc<Mutex<MonitorState>>,
}

#[derive(Default)]
struct MonitorState {
    /// The (host, service) pairs for which the host must be able to resolve the service, each with
    /// the number of rounds of DNS queries in which the host had the service's data and a working disk.
    rounds_cached: BTreeMap<(String, String), u32>,
    /// Services that a fault may have made unhealthy, so that failures to resolve them are not
    /// reported.
    disturbed: BTreeSet<String>,
    report: DnsReport,
}

#[derive(Debug, Default)]
pub(super) struct DnsReport {
    /// Number of queries that were required to succeed.
    pub(super) checked: usize,
    /// The first `FAILURES_MAX` failures.
    pub(super) failures: Vec<String>,
}

enum MonitoredProcess {
    Server(SimServer, SimDisk),
    Client(SimAgent),
}

impl DnsMonitor {
    pub(super) fn new(servers: &SimServers, agents: &SimAgents) -> Self {
        Self { servers: servers.clone(), agents: agents.clone(), state: Arc::default() }
    }

    /// Registers the services that are always healthy. The service named `fixed` is registered
    /// last, so an agent that resolves it has also received all the others.
    pub(super) async fn register_services(&self, server: &AgentHandle) {
        for name in
            (0..COLD_SERVICES).map(rarely_queried_service_name).chain([FIXED_SERVICE.to_owned()])
        {
            let body =
                json!({"Node": EXTERNAL_NODE, "Address": "10.3.0.1", "Service": {"Service": name}});
            put_until_accepted(server, APP_TOKEN, "/v1/catalog/register", body).await;
        }
    }

    /// Exempts from checking the services that a fault may make unhealthy, so that failing to
    /// resolve them is not an error. Call this before applying `action`.
    pub(super) fn exempt_services_affected_by(&self, action: &ScriptAction) {
        let is_disturbed = |number: &u8| match action {
            ScriptAction::Partition(_)
            | ScriptAction::Outage(_)
            | ScriptAction::RestoreSnapshot => true,
            ScriptAction::NodeAction(_, selectors) => {
                selectors.contains(&NodeSelector::Agent(*number))
            }
            _ => false,
        };
        self.state
            .lock()
            .disturbed
            .extend(self.agents.numbers().filter(is_disturbed).map(file_service_name));
    }

    pub(super) fn take_report(&self) -> DnsReport {
        std::mem::take(&mut self.state.lock().report)
    }

    /// Starts querying each agent process as soon as it is running. Never returns.
    pub(super) async fn run(self) {
        let mut monitored = BTreeSet::new();
        let mut tasks = JoinSet::new();
        loop {
            while let Some(ended) = tasks.try_join_next() {
                monitored.remove(&ended.unwrap());
            }
            for (machine, target) in self.running_processes() {
                if monitored.insert(machine.clone()) {
                    tasks.spawn(self.clone().query_until_process_exits(machine, target));
                }
            }
            sleep(START_POLL_INTERVAL).await;
        }
    }

    /// Returns the running servers and client agents with their host names. A name
    /// includes its disk ID, so that after a wipe it is not expected to have its earlier data.
    fn running_processes(&self) -> Vec<(String, MonitoredProcess)> {
        let servers = self.servers.running_numbers().into_iter().filter_map(|number| {
            let disk = self.servers.disk(number)?;
            let machine = format!("n{number} (disk {})", disk.id);
            Some((machine, MonitoredProcess::Server(self.servers.server(number)?, disk)))
        });
        let clients = self.agents.numbers().filter_map(|number| {
            let agent = self.agents.agent(number)?;
            let disk = agent.control.machine.data_dir.file_name()?.display().to_string();
            Some((format!("a{number} (disk {disk})"), MonitoredProcess::Client(agent)))
        });
        servers.chain(clients).collect()
    }

    /// Sends DNS queries to one agent process until it exits, then returns its host name,
    /// `machine`.
    async fn query_until_process_exits(self, machine: String, target: MonitoredProcess) -> String {
        let is_retained = |(owner, _): &(String, String), rounds: &mut u32| {
            *owner != machine || ROUNDS_UNTIL_DURABLE <= *rounds
        };
        self.state.lock().rounds_cached.retain(is_retained);
        let agents: Vec<u8> = self.agents.numbers().collect();
        let mut hosted = agents.iter().cycle();
        loop {
            let elapsed = self.servers.start_time.elapsed();
            let cold = rarely_queried_service_name(elapsed.as_secs() % COLD_SERVICES);
            let hosted = hosted.by_ref().take(agents.len().min(HOSTED_PER_ROUND_MAX)).copied();
            let hosted: Vec<_> = hosted.map(file_service_name).collect();
            for service in [FIXED_SERVICE.to_owned(), cold].into_iter().chain(hosted) {
                let must_answer = self.is_expected_to_resolve(&machine, &service);
                let started = Instant::now();
                let Some(result) = target.query(&service).await else { return machine };
                self.record_result((&machine, &service), must_answer, started, result);
            }
            self.update_expectations_after_query_round(&machine, &target);
            sleep(ROUND_INTERVAL).await;
        }
    }

    fn is_expected_to_resolve(&self, machine: &str, service: &str) -> bool {
        self.state.lock().rounds_cached.contains_key(&(machine.to_owned(), service.to_owned()))
    }

    fn record_result(
        &self,
        (machine, service): (&str, &str),
        must_answer: bool,
        started: Instant,
        result: Result<(), String>,
    ) {
        let state = &mut *self.state.lock();
        let must_answer = must_answer && !state.disturbed.contains(service);
        state.report.checked += usize::from(must_answer);
        match result {
            Ok(()) => drop(
                state.rounds_cached.entry((machine.to_owned(), service.to_owned())).or_default(),
            ),
            Err(reply) if must_answer && state.report.failures.len() < FAILURES_MAX => {
                let at = GoDuration(started - self.servers.start_time);
                let text = format!(
                    "at {at}, the DNS of {machine} returns {reply} for the healthy service {service}"
                );
                state.report.failures.push(text);
            }
            Err(_) => {}
        }
    }

    fn update_expectations_after_query_round(&self, machine: &str, target: &MonitoredProcess) {
        let has_all = match target {
            MonitoredProcess::Server(..) => self.is_expected_to_resolve(machine, FIXED_SERVICE),
            MonitoredProcess::Client(agent) => {
                agent.cache.prefetch_state() == PrefetchState::Complete
            }
        };
        let rounds_cached = &mut self.state.lock().rounds_cached;
        if has_all {
            for service in (0..COLD_SERVICES).map(rarely_queried_service_name) {
                rounds_cached.entry((machine.to_owned(), service)).or_default();
            }
        }
        // A server applies what the majority has stored, even if its own disk takes no writes.
        if matches!(target, MonitoredProcess::Server(_, disk) if !disk.completes_writes()) {
            return;
        }
        rounds_cached
            .iter_mut()
            .filter(|((owner, _), _)| owner == machine)
            .for_each(|(_, rounds)| *rounds += 1);
    }
}

impl MonitoredProcess {
    /// Sends an A query for `service`. Returns `Err` if the reply has no address, and `None` if the
    /// process has exited.
    async fn query(&self, service: &str) -> Option<Result<(), String>> {
        let name = format!("{service}.service.consul");
        let handle = match self {
            Self::Server(server, _) => &server.handle,
            Self::Client(agent) => &agent.handle,
        };
        let reply = handle.run_in_process(handle.agent.query_dns(&name, "A")).await?;
        let Some(reply) = reply else { return Some(Err("nothing".to_owned())) };
        let message = Message::from_vec(&reply).unwrap();
        Some(match message.metadata.response_code {
            ResponseCode::NoError if message.answers.is_empty() => {
                Err("an empty answer".to_owned())
            }
            ResponseCode::NoError => Ok(()),
            rcode => Err(format!("{rcode:?}")),
        })
    }
}

fn rarely_queried_service_name(number: u64) -> String {
    format!("cold-{number}")
}

/// The node without an agent or checks that has the services which are always healthy.
pub(super) const EXTERNAL_NODE: &str = "m0";

const FIXED_SERVICE: &str = "fixed";

/// Number of services named `cold-N`. The monitor queries a different one each second, so that
/// agents have to look up services for the first time while faults are active.
const COLD_SERVICES: u64 = 12;

/// With more client agents than this, their services are queried in turn.
const HOSTED_PER_ROUND_MAX: usize = 3;

/// The pause between two rounds of queries to one process.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

/// Number of rounds of DNS queries after which an agent is assumed to have persisted a cached
/// service, so that it must still resolve it after a restart.
const ROUNDS_UNTIL_DURABLE: u32 = 5;

/// How often the monitor looks for newly started processes.
const START_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Maximum number of failures reported per run.
const FAILURES_MAX: usize = 5;
