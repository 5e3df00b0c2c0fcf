//! Starts, stops and kills the simulated client agents.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use fastrand::Rng;
use lictor_base::model::lock::lock;
use lictor_base::model::name::NodeName;
use lictor_base::supervise::process::SimProcess;
use lictor_cluster::remote::{CatalogCache, ServerRoute};
use lictor_state::cluster::Proposer;
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::server::fixture::{self, FixtureAgent, FixtureOptions};
use crate::sim::network::SimHost;
use crate::sim::servers::{SimServers, agent_config, create_temp_dir};

/// The simulated client agents `a1`, `a2`, …. Clones share the same state.
#[derive(Clone)]
pub(super) struct SimAgents {
    servers: SimServers,
    count: u8,
    state: Arc<Mutex<SimAgentsState>>,
}

struct SimAgentsState {
    started: BTreeMap<u8, StartedAgent>,
    tasks: JoinSet<()>,
    /// The third octet of the IP address of each agent that was moved to a new address.
    subnets: BTreeMap<u8, u8>,
    rng: Rng,
    /// Contains the agents' data directories, which store their caches and known peers.
    dir: TempDir,
}

/// A client agent that is starting or running.
struct StartedAgent {
    process: SimProcess,
    host: SimHost,
    ended: CancellationToken,
    /// `None` until startup completes.
    agent: Option<SimAgent>,
}

/// A handle to a running client agent.
#[derive(Clone)]
pub(super) struct SimAgent {
    pub(super) running: FixtureAgent,
    pub(super) cache: CatalogCache,
    /// Selects the server that receives the agent's RPCs.
    pub(super) route: ServerRoute,
    pub(super) proposer: Arc<dyn Proposer>,
    pub(super) process: SimProcess,
    /// Cancelled when a graceful shutdown is requested.
    stopping: CancellationToken,
    /// Cancelled when the agent has exited.
    ended: CancellationToken,
}

impl SimAgent {
    /// Runs `work` in the agent's process. Returns `None` if the agent exits first.
    pub(super) async fn run_in_process<T>(
        &self,
        work: impl Future<Output = T> + Send,
    ) -> Option<T> {
        self.ended.run_until_cancelled(self.process.run(work)).await
    }
}

impl SimAgents {
    /// Creates `count` client agents without starting them.
    pub(super) fn new(servers: &SimServers, count: u8, seed: u64) -> Self {
        let state = SimAgentsState {
            started: BTreeMap::new(),
            tasks: JoinSet::new(),
            subnets: BTreeMap::new(),
            rng: Rng::with_seed(seed),
            dir: create_temp_dir(),
        };
        Self { servers: servers.clone(), count, state: Arc::new(Mutex::new(state)) }
    }

    pub(super) fn numbers(&self) -> impl Iterator<Item = u8> + use<> {
        1..=self.count
    }

    pub(super) fn ip(&self, number: u8) -> IpAddr {
        lock(&self.state).ip(number)
    }

    /// Returns the agent, or `None` if it is not running.
    pub(super) fn agent(&self, number: u8) -> Option<SimAgent> {
        lock(&self.state).started.get(&number)?.agent.clone()
    }

    /// Starts an agent from its existing data directory. Does nothing if it is already running.
    pub(super) fn start(&self, number: u8) {
        let state = &mut *lock(&self.state);
        if state.started.contains_key(&number) {
            return;
        }
        let node = agent_node_name(number);
        let process = SimProcess::new(node.as_str(), state.rng.u64(..), self.servers.start_time);
        let (host, ended) =
            (self.servers.net.attach_process(state.ip(number)), CancellationToken::new());
        let data_dir = state.dir.path().join(node.as_str());
        fs_err::create_dir_all(&data_dir).unwrap();
        let mut config = agent_config(node, format!("a{number:07}-0000-4000-8000-000000000000"));
        config.data_dir = Some(data_dir);
        config.dns_primary.zones = self.servers.primary_config().zones;
        config.join.retry_join = self.servers.retry_join_addresses();
        let seed = state.rng.u64(..);
        let machine = FixtureOptions { config, host: host.clone(), disk: None, seed };
        let starting = process.run(fixture::start(machine));
        let (agents, until) = (self.clone(), ended.clone());
        state.started.insert(number, StartedAgent { process, host, ended, agent: None });
        state.tasks.spawn(async move {
            if let Some(running) = until.run_until_cancelled(starting).await {
                agents.record_startup_complete(number, running.unwrap());
            }
        });
    }

    fn record_startup_complete(&self, number: u8, running: FixtureAgent) {
        let mut state = lock(&self.state);
        let Some(started) = state.started.get_mut(&number) else { return };
        let (cache, route) =
            running.remote_catalog().map(|(cache, route)| (cache.clone(), route.clone())).unwrap();
        started.agent = Some(SimAgent {
            cache,
            route,
            proposer: running.proposer(),
            running,
            process: started.process.clone(),
            stopping: CancellationToken::new(),
            ended: started.ended.clone(),
        });
    }

    /// Shuts down a running agent gracefully, so that it persists its cache.
    pub(super) fn stop(&self, number: u8) {
        let Some(agent) = self.agent(number).filter(|agent| !agent.stopping.is_cancelled()) else {
            return;
        };
        agent.stopping.cancel();
        let agents = self.clone();
        lock(&self.state).tasks.spawn(async move {
            if agent.run_in_process(agent.running.stop()).await.is_some() {
                agents.kill(number);
            }
        });
    }

    /// Ensures that an agent is running: resumes it if it is suspended, and restarts it if it has
    /// exited or is shutting down.
    pub(super) async fn ensure_running(&self, number: u8) {
        while let Some(agent) = self.agent(number) {
            agent.process.resume();
            if !agent.stopping.is_cancelled() {
                return;
            }
            agent.ended.cancelled().await;
        }
        self.start(number);
    }

    /// Kills an agent immediately, if it is running.
    pub(super) fn kill(&self, number: u8) {
        let started = lock(&self.state).started.remove(&number);
        let Some(StartedAgent { process, host, ended, .. }) = started else { return };
        process.kill();
        host.close_all_sockets();
        ended.cancel();
    }

    /// Assigns a new IP address to a stopped agent. Does nothing if it is running.
    pub(super) fn assign_new_ip(&self, number: u8) {
        let mut state = lock(&self.state);
        if !state.started.contains_key(&number) {
            self.servers.net.remove_host(state.ip(number));
            *state.subnets.entry(number).or_default() += 1;
        }
    }
}

impl SimAgentsState {
    fn ip(&self, number: u8) -> IpAddr {
        let subnet = self.subnets.get(&number).copied().unwrap_or_default();
        IpAddr::from([10, 1, subnet, number])
    }
}

pub(super) fn agent_node_name(number: u8) -> NodeName {
    NodeName::new(&format!("a{number}")).unwrap()
}
