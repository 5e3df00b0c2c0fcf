//! Several servers in one process, on a simulated network and simulated disks, on paused time.
//!
//! A server that is killed loses what was not synced, and can be started again.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fastrand::Rng;
use lictor_base::model::lock::lock;
use lictor_base::model::name::{KvKey, NodeName};
use lictor_base::model::primary_config::PrimaryConfig;
use lictor_base::model::principal::Principal;
use lictor_base::supervise::process::SimProcess;
use lictor_cluster::raft::RaftNode;
use lictor_cluster::raft::fixture::SimDisk;
use lictor_config::{Config, SeedAddress};
use lictor_state::catalog::command::KvSet;
use lictor_state::catalog::{Command, Reply};
use lictor_state::cluster::{ProposeError, Proposer as _, RaftPeer};
use lictor_state::publish::ViewReader;
use tempfile::TempDir;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::server::fixture::{self, FixtureAgent, FixtureOptions};
use crate::sim::network::{SimHost, SimNetwork};

/// Servers `n1`, `n2`, … and the network between them; clones are the same ones.
#[derive(Clone)]
pub(crate) struct SimServers {
    pub(crate) net: SimNetwork,
    /// When the simulation began.
    pub(super) start_time: Instant,
    state: Arc<Mutex<SimServersState>>,
}

struct SimServersState {
    /// How many servers wait for each other, to found a cluster. Without any, the servers have no pool, and do only what
    /// they are told.
    bootstrap_expect: u8,
    /// Further servers that bootstrap together, and join only the host `seed`.
    replacements: Option<RangeInclusive<u8>>,
    /// Whether logs forget what is applied, so that servers which were away are sent the whole state.
    purges_logs_early: bool,
    /// The dynamic zones and keys of all servers and agents.
    primary: PrimaryConfig,
    started: BTreeMap<u8, StartedServer>,
    disks: BTreeMap<u8, SimDisk>,
    /// How many data dirs there were.
    data_dirs: u64,
    /// Where the data dirs are.
    dir: TempDir,
    /// The third number of a server's address, if it was moved.
    subnets: BTreeMap<u8, u8>,
    rng: Rng,
}

/// A server that runs, or is about to.
struct StartedServer {
    process: SimProcess,
    host: SimHost,
    ended: CancellationToken,
    /// Nothing, until the server has started.
    server: Option<SimServer>,
}

#[derive(Clone)]
pub(crate) struct SimServer {
    pub(crate) agent: FixtureAgent,
    pub(crate) node: RaftNode,
    pub(crate) reader: ViewReader,
    pub(crate) process: SimProcess,
    pub(crate) started: Instant,
    /// Cancelled when the server is killed.
    pub(crate) ended: CancellationToken,
}

impl SimServer {
    /// Has the server do something for a client. Nothing, where it is killed meanwhile.
    pub(crate) async fn call<T>(&self, work: impl Future<Output = T> + Send) -> Option<T> {
        self.ended.run_until_cancelled(self.process.run(work)).await
    }
}

impl Default for SimServers {
    fn default() -> Self {
        Self::new(0, 0)
    }
}

impl SimServers {
    /// Servers of which so many found a cluster by themselves. Without any, the test has to see to it.
    pub(crate) fn new(seed: u64, bootstrap_expect: u8) -> Self {
        let mut rng = Rng::with_seed(seed);
        let net = SimNetwork::new(rng.u64(..));
        let state = SimServersState {
            bootstrap_expect,
            replacements: None,
            purges_logs_early: false,
            primary: PrimaryConfig::default(),
            started: BTreeMap::new(),
            disks: BTreeMap::new(),
            data_dirs: 0,
            dir: create_temp_dir(),
            subnets: BTreeMap::new(),
            rng,
        };
        (1..=bootstrap_expect).for_each(|number| {
            net.set_hostname(server_node_name(number).to_string(), state.ip(number))
        });
        Self { net, start_time: Instant::now(), state: Arc::new(Mutex::new(state)) }
    }

    /// Has the logs of servers that are new from now on forget what is applied, so that whole states are sent.
    pub(crate) fn purge_logs_early(&self) {
        lock(&self.state).purges_logs_early = true;
    }

    /// Gives these servers the `bootstrap_expect` of the first ones, and `seed` as their `retry_join`.
    pub(super) fn configure_replacements(&self, numbers: RangeInclusive<u8>, seed: IpAddr) {
        self.net.set_hostname("seed".to_owned(), seed);
        lock(&self.state).replacements = Some(numbers);
    }

    /// Gives servers and agents that start from now on these zones and keys.
    pub(super) fn set_primary_config(&self, primary: PrimaryConfig) {
        lock(&self.state).primary = primary;
    }

    pub(super) fn primary_config(&self) -> PrimaryConfig {
        lock(&self.state).primary.clone()
    }

    /// Starts so many servers, which found a cluster together, and waits until one leads.
    pub(crate) async fn start_cluster(count: u8) -> Self {
        let servers = Self::default();
        for number in 1..=count {
            servers.start(number).await;
        }
        servers.bootstrap(&(1..=count).collect::<Vec<_>>()).await;
        servers.wait_for_leader().await;
        servers
    }

    /// Has these servers found a cluster together.
    pub(crate) async fn bootstrap(&self, numbers: &[u8]) {
        let peers: Vec<_> = numbers.iter().filter_map(|number| self.peer(*number)).collect();
        for number in numbers {
            let SimServer { node, process, .. } = self.server(*number).unwrap();
            process.run(node.bootstrap_cluster(peers.clone())).await.unwrap();
        }
    }

    /// Starts a server, with what is on its disk, unless it runs. It may be killed before this returns.
    pub(crate) async fn start(&self, number: u8) {
        let process =
            SimProcess::new(server_node_name(number).as_str(), self.random_seed(), self.start_time);
        let ended = CancellationToken::new();
        let machine = {
            let state = &mut *lock(&self.state);
            if state.started.contains_key(&number) {
                return;
            }
            let disk = state.disks.entry(number).or_insert_with(|| {
                state.data_dirs += 1;
                let data_dir = state.dir.path().join(state.data_dirs.to_string());
                SimDisk::new(state.data_dirs, &data_dir, state.rng.u64(..), state.purges_logs_early)
            });
            let disk = disk.clone();
            let config = state.config(number, disk.id);
            let host = self.net.attach_host(state.ip(number));
            let (process, ended) = (process.clone(), ended.clone());
            let started = StartedServer { process, host: host.clone(), ended, server: None };
            state.started.insert(number, started);
            FixtureOptions { config, host, disk: Some(disk), seed: state.rng.u64(..) }
        };
        let starting = process.run(fixture::start(machine));
        let Some(agent) = ended.run_until_cancelled(starting).await else { return };
        let agent = agent.unwrap();
        let (node, reader) = (agent.raft().unwrap().clone(), agent.reader());
        let server = SimServer { agent, node, reader, process, started: Instant::now(), ended };
        if let Some(started) = lock(&self.state).started.get_mut(&number)
            && !server.ended.is_cancelled()
        {
            started.server = Some(server);
        }
    }

    /// Ends a server at once, if it runs.
    pub(crate) fn kill(&self, number: u8) {
        let state = &mut *lock(&self.state);
        let Some(StartedServer { process, host, ended, .. }) = state.started.remove(&number) else {
            return;
        };
        process.kill();
        host.close();
        ended.cancel();
        state.disks[&number].lose_power();
    }

    /// Empties the disk of a server, unless it runs.
    pub(crate) fn wipe_disk(&self, number: u8) {
        let mut state = lock(&self.state);
        if !state.started.contains_key(&number) {
            state.disks.remove(&number);
        }
    }

    /// Gives the machine of a server a new address, unless the server runs.
    pub(crate) fn relocate(&self, number: u8) {
        let mut state = lock(&self.state);
        if !state.started.contains_key(&number) {
            self.net.remove_host(state.ip(number));
            *state.subnets.entry(number).or_default() += 1;
            self.net.set_hostname(server_node_name(number).to_string(), state.ip(number));
        }
    }

    /// The disk of a server, if it has one.
    pub(crate) fn disk(&self, number: u8) -> Option<SimDisk> {
        lock(&self.state).disks.get(&number).cloned()
    }

    /// Cuts all links between a server and the others.
    pub(crate) fn isolate(&self, number: u8) {
        for other in self.running().into_iter().filter(|other| *other != number) {
            self.net.cut_link(self.ip(number), self.ip(other));
            self.net.cut_link(self.ip(other), self.ip(number));
        }
    }

    /// Joins two servers again.
    pub(crate) fn reconnect(&self, number: u8, other: u8) {
        self.net.restore_link(self.ip(number), self.ip(other));
        self.net.restore_link(self.ip(other), self.ip(number));
    }

    /// The servers that run.
    pub(crate) fn running(&self) -> Vec<u8> {
        let state = lock(&self.state);
        let running = state.started.iter().filter(|(_, started)| started.server.is_some());
        running.map(|(number, _)| *number).collect()
    }

    /// A server, if it runs.
    pub(crate) fn server(&self, number: u8) -> Option<SimServer> {
        lock(&self.state).started.get(&number)?.server.clone()
    }

    pub(crate) fn node(&self, number: u8) -> RaftNode {
        self.server(number).unwrap().node
    }

    pub(crate) fn reader(&self, number: u8) -> ViewReader {
        self.server(number).unwrap().reader
    }

    /// A server as the others address it, if it has a disk.
    pub(crate) fn peer(&self, number: u8) -> Option<RaftPeer> {
        let id = self.disk(number)?.id;
        let address = SocketAddr::new(self.ip(number), RPC_PORT);
        Some(RaftPeer { id, node: server_node_name(number), address, is_voter: true })
    }

    /// Waits until a server leads that a majority answers, and returns its number.
    pub(crate) async fn wait_for_leader(&self) -> u8 {
        let has_lease = |number: &u8| self.node(*number).leader_contact().has_lease;
        self.wait_for("a leader", || self.running().into_iter().find(has_lease)).await
    }

    /// Waits until `find` finds something.
    pub(super) async fn wait_for<T>(&self, what: &str, find: impl Fn() -> Option<T>) -> T {
        for _ in 0..WAIT_MS_MAX {
            if let Some(found) = find() {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let clusters: Vec<_> =
            self.running().into_iter().map(|number| self.node(number).cluster_status()).collect();
        panic!("waited too long for {what}: {clusters:#?}");
    }

    /// Writes a key through a server.
    pub(crate) async fn set_key(&self, number: u8, key: &str) -> Result<Reply, ProposeError> {
        let (key, value) = (KvKey::new(key).unwrap(), "value".to_owned().into());
        let set = Command::KvSet(KvSet { key, value, flags: 0, cas: None });
        self.node(number).propose(&Principal::Agent, set).await
    }

    /// The keys that a server shows, in their order.
    pub(crate) fn keys(&self, number: u8) -> Vec<String> {
        let view = self.reader(number).load_full();
        view.keys().map(|key| String::from_utf8_lossy(key.as_bytes()).into_owned()).collect()
    }

    /// Waits until a server shows a key.
    pub(crate) async fn wait_for_key(&self, number: u8, key: &str) {
        let is_visible = || self.reader(number).load().kv_pair(key).map(|_| ());
        self.wait_for(&format!("{key} at n{number}"), is_visible).await;
    }

    /// Where the machine of a server is.
    pub(crate) fn ip(&self, number: u8) -> IpAddr {
        lock(&self.state).ip(number)
    }

    /// Where agents that start now look for others.
    pub(crate) fn seeds(&self) -> Vec<SeedAddress> {
        lock(&self.state).seeds()
    }

    fn random_seed(&self) -> u64 {
        lock(&self.state).rng.u64(..)
    }

    pub(crate) async fn stop(self) {
        for number in self.running() {
            self.node(number).shutdown().await.unwrap();
        }
    }
}

impl SimServersState {
    fn ip(&self, number: u8) -> IpAddr {
        let subnet = self.subnets.get(&number).copied().unwrap_or_default();
        IpAddr::from([10, 0, subnet, number])
    }

    fn seeds(&self) -> Vec<SeedAddress> {
        let hosts = (1..=self.bootstrap_expect).map(|number| server_node_name(number).to_string());
        hosts.map(|host| SeedAddress { host, port: None }).collect()
    }

    /// What an operator writes for a server.
    fn config(&self, number: u8, disk: u64) -> Config {
        let mut config = agent_config(
            server_node_name(number),
            format!("{disk:08}-0000-4000-8000-000000000000"),
        );
        (config.server, config.dns_primary) = (true, self.primary.clone());
        config.data_dir = Some(self.dir.path().join(disk.to_string()));
        config.join.retry_join = self.seeds();
        if self.bootstrap_expect == 0 {
            config.ports.serf_lan = None;
        } else if number <= self.bootstrap_expect {
            config.bootstrap_expect = self.bootstrap_expect.into();
        } else if self.replacements.as_ref().is_some_and(|it| it.contains(&number)) {
            config.bootstrap_expect = self.bootstrap_expect.into();
            config.join.retry_join = vec![SeedAddress { host: "seed".to_owned(), port: None }];
        }
        config
    }
}

/// A folder for data dirs, in memory where the system has one there: a run waits for thousands of syncs.
pub(super) fn create_temp_dir() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

/// The settings that all simulated agents have in common.
pub(super) fn agent_config(node: NodeName, id: String) -> Config {
    let mut config = Config::new(false);
    (config.node_name, config.node_id) = (Some(node), Some(id));
    config.settings.disable_coordinates = true;
    config.ports.serf_wan = None;
    config
}

fn server_node_name(number: u8) -> NodeName {
    NodeName::new(&format!("n{number}")).unwrap()
}

/// Where servers listen for the calls of other agents.
pub(super) const RPC_PORT: u16 = 8_300;

/// How long to wait for something that has to happen.
const WAIT_MS_MAX: u64 = 30_000;

/// How long a write waits for a leader, and then for the View that shows it.
pub(crate) const LEADER_HOLD: Duration = Duration::from_secs(7);
