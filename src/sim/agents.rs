//! Agents that are no servers.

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
use crate::sim::network::Host;
use crate::sim::servers::{Servers, agent_config, make_folder};

/// Agents `a1`, `a2`, …; clones are the same ones.
#[derive(Clone)]
pub(super) struct Agents {
    servers: Servers,
    count: u8,
    state: Arc<Mutex<AgentsState>>,
}

struct AgentsState {
    started: BTreeMap<u8, StartedAgent>,
    tasks: JoinSet<()>,
    /// The third number of an agent's address, if it was moved.
    subnets: BTreeMap<u8, u8>,
    rng: Rng,
    /// Where agents keep what they hold and whom they know.
    folder: TempDir,
}

/// An agent that runs, or is about to.
struct StartedAgent {
    process: SimProcess,
    host: Host,
    ended: CancellationToken,
    /// Nothing, until it has started.
    agent: Option<Agent>,
}

/// An agent that runs.
#[derive(Clone)]
pub(super) struct Agent {
    pub(super) running: FixtureAgent,
    pub(super) held: CatalogCache,
    /// The server that its calls go to.
    pub(super) route: ServerRoute,
    pub(super) servers: Arc<dyn Proposer>,
    pub(super) process: SimProcess,
    /// Cancelled once it is told to end in order.
    stopping: CancellationToken,
    /// Cancelled when it has ended.
    ended: CancellationToken,
}

impl Agent {
    /// Has the agent do something for a client. Nothing, where it ends meanwhile.
    pub(super) async fn call<T>(&self, work: impl Future<Output = T> + Send) -> Option<T> {
        self.ended.run_until_cancelled(self.process.run(work)).await
    }
}

impl Agents {
    /// So many agents, none of which runs yet.
    pub(super) fn new(servers: &Servers, count: u8, seed: u64) -> Self {
        let state = AgentsState {
            started: BTreeMap::new(),
            tasks: JoinSet::new(),
            subnets: BTreeMap::new(),
            rng: Rng::with_seed(seed),
            folder: make_folder(),
        };
        Self { servers: servers.clone(), count, state: Arc::new(Mutex::new(state)) }
    }

    pub(super) fn numbers(&self) -> impl Iterator<Item = u8> + use<> {
        1..=self.count
    }

    pub(super) fn ip(&self, number: u8) -> IpAddr {
        lock(&self.state).ip(number)
    }

    /// An agent, if it runs.
    pub(super) fn agent(&self, number: u8) -> Option<Agent> {
        lock(&self.state).started.get(&number)?.agent.clone()
    }

    /// Starts an agent with what it kept, unless it runs.
    pub(super) fn start(&self, number: u8) {
        let state = &mut *lock(&self.state);
        if state.started.contains_key(&number) {
            return;
        }
        let node = node_of(number);
        let process = SimProcess::new(node.as_str(), state.rng.u64(..), self.servers.beginning);
        let (host, ended) = (self.servers.net.host(state.ip(number)), CancellationToken::new());
        let data_dir = state.folder.path().join(node.as_str());
        fs_err::create_dir_all(&data_dir).unwrap();
        let mut config = agent_config(node, format!("a{number:07}-0000-4000-8000-000000000000"));
        config.data_dir = Some(data_dir);
        config.dns_primary.zones = self.servers.primary().zones;
        config.join.retry_join = self.servers.seeds();
        let seed = state.rng.u64(..);
        let machine = FixtureOptions { config, host: host.clone(), disk: None, seed };
        let starting = process.run(fixture::start(machine));
        let (agents, until) = (self.clone(), ended.clone());
        state.started.insert(number, StartedAgent { process, host, ended, agent: None });
        state.tasks.spawn(async move {
            if let Some(running) = until.run_until_cancelled(starting).await {
                agents.add(number, running.unwrap());
            }
        });
    }

    fn add(&self, number: u8, running: FixtureAgent) {
        let mut state = lock(&self.state);
        let Some(started) = state.started.get_mut(&number) else { return };
        let (held, route) =
            running.remote_catalog().map(|(held, route)| (held.clone(), route.clone())).unwrap();
        started.agent = Some(Agent {
            held,
            route,
            servers: running.proposer(),
            running,
            process: started.process.clone(),
            stopping: CancellationToken::new(),
            ended: started.ended.clone(),
        });
    }

    /// Has an agent end in order, if it runs: it keeps what it holds.
    pub(super) fn stop(&self, number: u8) {
        let Some(agent) = self.agent(number).filter(|agent| !agent.stopping.is_cancelled()) else {
            return;
        };
        agent.stopping.cancel();
        let agents = self.clone();
        lock(&self.state).tasks.spawn(async move {
            if agent.call(agent.running.stop()).await.is_some() {
                agents.kill(number);
            }
        });
    }

    /// Has an agent run whose faults are over.
    pub(super) async fn repair(&self, number: u8) {
        while let Some(agent) = self.agent(number) {
            agent.process.resume();
            if !agent.stopping.is_cancelled() {
                return;
            }
            agent.ended.cancelled().await;
        }
        self.start(number);
    }

    /// Ends an agent at once, if it runs.
    pub(super) fn kill(&self, number: u8) {
        let started = lock(&self.state).started.remove(&number);
        let Some(StartedAgent { process, host, ended, .. }) = started else { return };
        process.kill();
        host.close();
        ended.cancel();
    }

    /// Gives the machine of an agent a new address, unless the agent runs.
    pub(super) fn relocate(&self, number: u8) {
        let mut state = lock(&self.state);
        if !state.started.contains_key(&number) {
            self.servers.net.vacate(state.ip(number));
            *state.subnets.entry(number).or_default() += 1;
        }
    }
}

impl AgentsState {
    fn ip(&self, number: u8) -> IpAddr {
        let subnet = self.subnets.get(&number).copied().unwrap_or_default();
        IpAddr::from([10, 1, subnet, number])
    }
}

/// The node of an agent.
pub(super) fn node_of(number: u8) -> NodeName {
    NodeName::new(&format!("a{number}")).unwrap()
}
