//! Starts, stops and kills the simulated client agents.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;

use fastrand::Rng;
use lictor_cluster::remote::{CatalogCache, ServerRoute};
use lictor_state::cluster::Proposer;
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::sim::process::{AgentHandle, AgentProcess, Machine, ProcessControl};
use crate::sim::servers::{SimServers, create_temp_dir};
use crate::sim::site::Identity;

/// The simulated client agents `a1`, `a2`, …. Clones share the same state.
#[derive(Clone)]
pub(super) struct SimAgents {
    servers: SimServers,
    count: u8,
    state: Arc<Mutex<SimAgentsState>>,
}

struct SimAgentsState {
    /// The latest process of each agent.
    processes: BTreeMap<u8, AgentProcess>,
    /// The third octet of the IP address of each agent that was moved to a new address.
    subnets: BTreeMap<u8, u8>,
    /// How often each agent has lost its data directory.
    wipes: BTreeMap<u8, u64>,
    rng: Rng,
    /// Contains the agents' data directories.
    dir: TempDir,
}

/// A handle to a running client agent.
#[derive(Clone)]
pub(super) struct SimAgent {
    pub(super) handle: AgentHandle,
    pub(super) cache: CatalogCache,
    /// Selects the server that receives the agent's RPCs.
    pub(super) route: ServerRoute,
    pub(super) proposer: Arc<dyn Proposer>,
}

impl Deref for SimAgent {
    type Target = AgentHandle;

    fn deref(&self) -> &AgentHandle {
        &self.handle
    }
}

impl SimAgents {
    /// Creates `count` client agents without starting them.
    pub(super) fn new(servers: &SimServers, count: u8, seed: u64) -> Self {
        let state = SimAgentsState {
            processes: BTreeMap::new(),
            subnets: BTreeMap::new(),
            wipes: BTreeMap::new(),
            rng: Rng::with_seed(seed),
            dir: create_temp_dir(),
        };
        Self { servers: servers.clone(), count, state: Arc::new(Mutex::new(state)) }
    }

    pub(super) fn numbers(&self) -> impl Iterator<Item = u8> + use<> {
        1..=self.count
    }

    pub(super) fn ip(&self, number: u8) -> IpAddr {
        self.state.lock().ip(number)
    }

    /// Returns the agent, or `None` if it is not running.
    pub(super) fn agent(&self, number: u8) -> Option<SimAgent> {
        let handle = self.state.lock().processes.get(&number)?.handle()?;
        let (cache, route) = handle.agent.remote_catalog()?;
        let cache = cache.clone();
        let route = route.clone();
        let proposer = handle.agent.proposer();
        Some(SimAgent { handle, cache, route, proposer })
    }

    /// Returns the agent's process, unless it has ended.
    pub(super) fn process(&self, number: u8) -> Option<Arc<ProcessControl>> {
        self.state.lock().process(number)
    }

    /// Starts an agent from its existing data directory. Returns `None` if it is already running.
    pub(super) fn start(&self, number: u8) -> Option<Arc<ProcessControl>> {
        let state = &mut *self.state.lock();
        if state.process(number).is_some() {
            return None;
        }
        let name = format!("a{number}");
        let ip = state.ip(number);
        let data_dir_id = state.wipes.get(&number).unwrap_or(&0) * 100 + u64::from(number);
        let data_dir = state.dir.path().join(data_dir_id.to_string());
        let identity = Identity { name: &name, is_server: false, data_dir: &data_dir, data_dir_id };
        let service = format!(r#"service {{ name = "{}" }}"#, file_service_name(number));
        let config = self.servers.site().config(&identity) + &service;
        let host = self.servers.net.attach_process(ip);
        let machine = Machine { name, host, data_dir, disk: None, config };
        let process = AgentProcess::start(machine, state.rng.u64(..), self.servers.start_time);
        state.processes.insert(number, process);
        state.process(number)
    }

    /// Kills an agent immediately, if it is running.
    pub(super) fn kill(&self, number: u8) {
        let process = self.state.lock().processes.remove(&number);
        process.inspect(|process| process.control().kill());
    }

    /// Erases a stopped agent's data directory. Does nothing if it is running.
    pub(super) fn wipe_disk(&self, number: u8) {
        let mut state = self.state.lock();
        if state.process(number).is_none() {
            *state.wipes.entry(number).or_default() += 1;
        }
    }

    pub(super) fn assign_new_ip(&self, number: u8) {
        let mut state = self.state.lock();
        self.servers.net.remove_host(state.ip(number));
        *state.subnets.entry(number).or_default() += 1;
        state.process(number).inspect(|it| it.machine.host.change_address(state.ip(number)));
    }
}

impl SimAgentsState {
    fn ip(&self, number: u8) -> IpAddr {
        let subnet = self.subnets.get(&number).copied().unwrap_or_default();
        IpAddr::from([10, 1, subnet, number])
    }

    fn process(&self, number: u8) -> Option<Arc<ProcessControl>> {
        self.processes.get(&number).map(AgentProcess::control).filter(|it| !it.has_ended()).cloned()
    }
}

/// Returns the name of the service in a client agent's configuration. It has no checks.
pub(super) fn file_service_name(agent: u8) -> String {
    format!("on-a{agent}")
}
