//! Runs several servers in one process, with a simulated network, simulated disks and paused time.
//!
//! A killed server loses any data that was not fsynced, and can be restarted.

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

/// The simulated servers `n1`, `n2`, … and their network. Clones share the same state.
#[derive(Clone)]
pub(crate) struct SimServers {
    pub(crate) net: SimNetwork,
    /// When the simulation started.
    pub(super) start_time: Instant,
    state: Arc<Mutex<SimServersState>>,
}

struct SimServersState {
    /// Number of servers that bootstrap the cluster automatically. If 0, gossip is disabled and the
    /// test manages the membership.
    bootstrap_expect: u8,
    /// The numbers of the servers, if any, that are started with empty disks in place of the
    /// original cluster. Instead of the original servers, their `retry_join` lists only the host
    /// name `seed`.
    replacements: Option<RangeInclusive<u8>>,
    /// Whether servers purge applied Raft log entries early, so that lagging servers receive
    /// snapshots.
    purges_logs_early: bool,
    /// Overrides the default of the `bootstrap_wait` setting.
    bootstrap_wait: Option<Duration>,
    /// The dynamic zones and TSIG keys of all servers and client agents.
    primary: PrimaryConfig,
    started: BTreeMap<u8, StartedServer>,
    disks: BTreeMap<u8, SimDisk>,
    /// Number of data directories created so far.
    data_dirs: u64,
    /// The parent of all data directories.
    dir: TempDir,
    /// The third octet of the IP address of each server that was moved to a new address.
    subnets: BTreeMap<u8, u8>,
    rng: Rng,
}

/// A server that is starting or running.
struct StartedServer {
    process: SimProcess,
    host: SimHost,
    ended: CancellationToken,
    /// `None` until startup completes.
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
    /// Runs `work` in the server's process. Returns `None` if the server is killed first.
    pub(crate) async fn run_in_process<T>(
        &self,
        work: impl Future<Output = T> + Send,
    ) -> Option<T> {
        self.ended.run_until_cancelled(self.process.run(work)).await
    }
}

impl Default for SimServers {
    fn default() -> Self {
        Self::new(0, 0)
    }
}

impl SimServers {
    /// Creates a cluster that bootstraps itself once `bootstrap_expect` servers run. If it is 0,
    /// the test must call `bootstrap`.
    pub(crate) fn new(seed: u64, bootstrap_expect: u8) -> Self {
        let mut rng = Rng::with_seed(seed);
        let net = SimNetwork::new(rng.u64(..));
        let state = SimServersState {
            bootstrap_expect,
            replacements: None,
            purges_logs_early: false,
            bootstrap_wait: None,
            primary: PrimaryConfig::default(),
            started: BTreeMap::new(),
            disks: BTreeMap::new(),
            data_dirs: 0,
            dir: create_temp_dir(),
            subnets: BTreeMap::new(),
            rng,
        };
        (1..=bootstrap_expect).for_each(|number| {
            net.set_hostname(server_node_name(number).to_string(), state.ip(number));
        });
        Self { net, start_time: Instant::now(), state: Arc::new(Mutex::new(state)) }
    }

    /// Makes servers created from now on purge their Raft logs early, which forces snapshot
    /// transfers.
    pub(crate) fn enable_early_raft_log_purge(&self) {
        lock(&self.state).purges_logs_early = true;
    }

    /// Configures the servers in `numbers` to be started in place of the original cluster. They use
    /// the same `bootstrap_expect`, but their `retry_join` lists only the address `seed`.
    pub(super) fn configure_replacement_servers(&self, numbers: RangeInclusive<u8>, seed: IpAddr) {
        self.net.set_hostname("seed".to_owned(), seed);
        lock(&self.state).replacements = Some(numbers);
    }

    /// Sets `bootstrap_wait` for servers started from now on. `None` selects the default.
    pub(super) fn set_bootstrap_wait(&self, wait: Option<Duration>) {
        lock(&self.state).bootstrap_wait = wait;
    }

    /// Sets the dynamic zones and TSIG keys for servers and client agents started from now on.
    pub(super) fn set_primary_config(&self, primary: PrimaryConfig) {
        lock(&self.state).primary = primary;
    }

    pub(super) fn primary_config(&self) -> PrimaryConfig {
        lock(&self.state).primary.clone()
    }

    /// Starts `count` servers, bootstraps a cluster and waits for a leader.
    pub(crate) async fn start_cluster(count: u8) -> Self {
        let servers = Self::default();
        for number in 1..=count {
            servers.start(number).await;
        }
        servers.bootstrap(&(1..=count).collect::<Vec<_>>()).await;
        servers.wait_for_leader().await;
        servers
    }

    /// Bootstraps a cluster from the given servers.
    pub(crate) async fn bootstrap(&self, numbers: &[u8]) {
        let peers: Vec<_> = numbers.iter().filter_map(|number| self.raft_peer(*number)).collect();
        for number in numbers {
            let SimServer { node, process, .. } = self.server(*number).unwrap();
            process.run(node.bootstrap_cluster(peers.clone())).await.unwrap();
        }
    }

    /// Starts a server from its existing disk, unless it is already running. The server may be
    /// killed before this returns.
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
            let host = self.net.attach_process(state.ip(number));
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

    /// Kills a server immediately, if it is running, and discards its unsynced writes.
    pub(crate) fn kill(&self, number: u8) {
        let state = &mut *lock(&self.state);
        let Some(StartedServer { process, host, ended, .. }) = state.started.remove(&number) else {
            return;
        };
        process.kill();
        host.close_all_sockets();
        ended.cancel();
        state.disks[&number].simulate_power_loss();
    }

    /// Erases a stopped server's disk. Does nothing if it is running.
    pub(crate) fn wipe_disk(&self, number: u8) {
        let mut state = lock(&self.state);
        if !state.started.contains_key(&number) {
            state.disks.remove(&number);
        }
    }

    /// Assigns a new IP address to a stopped server. Does nothing if it is running.
    pub(crate) fn assign_new_ip(&self, number: u8) {
        let mut state = lock(&self.state);
        if !state.started.contains_key(&number) {
            self.net.remove_host(state.ip(number));
            *state.subnets.entry(number).or_default() += 1;
            self.net.set_hostname(server_node_name(number).to_string(), state.ip(number));
        }
    }

    pub(crate) fn disk(&self, number: u8) -> Option<SimDisk> {
        lock(&self.state).disks.get(&number).cloned()
    }

    /// Cuts all links between a server and the other running servers.
    pub(crate) fn isolate(&self, number: u8) {
        for other in self.running_numbers().into_iter().filter(|other| *other != number) {
            self.net.cut_link(self.ip(number), self.ip(other));
            self.net.cut_link(self.ip(other), self.ip(number));
        }
    }

    /// Restores the link between two servers in both directions.
    pub(crate) fn reconnect(&self, number: u8, other: u8) {
        self.net.restore_link(self.ip(number), self.ip(other));
        self.net.restore_link(self.ip(other), self.ip(number));
    }

    /// Returns the numbers of the running servers.
    pub(crate) fn running_numbers(&self) -> Vec<u8> {
        let state = lock(&self.state);
        let running = state.started.iter().filter(|(_, started)| started.server.is_some());
        running.map(|(number, _)| *number).collect()
    }

    /// Returns the server, or `None` if it is not running.
    pub(crate) fn server(&self, number: u8) -> Option<SimServer> {
        lock(&self.state).started.get(&number)?.server.clone()
    }

    pub(crate) fn raft_node(&self, number: u8) -> RaftNode {
        self.server(number).unwrap().node
    }

    pub(crate) fn reader(&self, number: u8) -> ViewReader {
        self.server(number).unwrap().reader
    }

    /// Returns a server's Raft peer entry, or `None` if it has no disk.
    pub(crate) fn raft_peer(&self, number: u8) -> Option<RaftPeer> {
        let id = self.disk(number)?.id;
        let address = SocketAddr::new(self.ip(number), RPC_PORT);
        Some(RaftPeer { id, node: server_node_name(number), address, is_voter: true })
    }

    /// Waits until a server holds the leader lease, and returns its number.
    pub(crate) async fn wait_for_leader(&self) -> u8 {
        let has_lease = |number: &u8| self.raft_node(*number).leader_contact().has_lease;
        self.wait_for("a leader", || self.running_numbers().into_iter().find(has_lease)).await
    }

    /// Polls `find` until it returns `Some`. Panics on timeout.
    pub(super) async fn wait_for<T>(&self, what: &str, find: impl Fn() -> Option<T>) -> T {
        for _ in 0..WAIT_MS_MAX {
            if let Some(found) = find() {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let clusters: Vec<_> = self
            .running_numbers()
            .into_iter()
            .map(|number| self.raft_node(number).cluster_status())
            .collect();
        panic!("waited too long for {what}: {clusters:#?}");
    }

    /// Writes a key through a server.
    pub(crate) async fn set_key(&self, number: u8, key: &str) -> Result<Reply, ProposeError> {
        let (key, value) = (KvKey::new(key).unwrap(), "value".to_owned().into());
        let set = Command::KvSet(KvSet { key, value, flags: 0, cas: None });
        self.raft_node(number).propose(&Principal::Agent, set).await
    }

    /// Returns the KV keys in a server's view, in sorted order.
    pub(crate) fn kv_keys(&self, number: u8) -> Vec<String> {
        let view = self.reader(number).load_full();
        view.kv_keys().map(|key| String::from_utf8_lossy(key.as_bytes()).into_owned()).collect()
    }

    /// Waits until `key` is visible on a server.
    pub(crate) async fn wait_for_key(&self, number: u8, key: &str) {
        let is_visible = || self.reader(number).load().kv_pair(key).map(|_| ());
        self.wait_for(&format!("{key} at n{number}"), is_visible).await;
    }

    pub(crate) fn ip(&self, number: u8) -> IpAddr {
        lock(&self.state).ip(number)
    }

    /// Returns the `retry_join` addresses for newly started agents.
    pub(crate) fn retry_join_addresses(&self) -> Vec<SeedAddress> {
        lock(&self.state).retry_join_addresses()
    }

    fn random_seed(&self) -> u64 {
        lock(&self.state).rng.u64(..)
    }

    pub(crate) async fn stop(self) {
        for number in self.running_numbers() {
            self.raft_node(number).shutdown().await.unwrap();
        }
    }
}

impl SimServersState {
    fn ip(&self, number: u8) -> IpAddr {
        let subnet = self.subnets.get(&number).copied().unwrap_or_default();
        IpAddr::from([10, 0, subnet, number])
    }

    fn retry_join_addresses(&self) -> Vec<SeedAddress> {
        let hosts = (1..=self.bootstrap_expect).map(|number| server_node_name(number).to_string());
        hosts.map(|host| SeedAddress { host, port: None }).collect()
    }

    /// Builds the configuration of a server.
    fn config(&self, number: u8, disk: u64) -> Config {
        let mut config = agent_config(
            server_node_name(number),
            format!("{disk:08}-0000-4000-8000-000000000000"),
        );
        (config.server, config.dns_primary) = (true, self.primary.clone());
        config.data_dir = Some(self.dir.path().join(disk.to_string()));
        config.join.retry_join = self.retry_join_addresses();
        if let Some(wait) = self.bootstrap_wait {
            config.settings.bootstrap_wait = wait;
        }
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

/// Creates a temporary directory, in `/dev/shm` if possible because a run performs thousands of
/// fsyncs.
pub(super) fn create_temp_dir() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

/// Returns the configuration shared by all simulated agents.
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

pub(super) const RPC_PORT: u16 = 8_300;

/// Timeout of `SimServers::wait_for`.
const WAIT_MS_MAX: u64 = 30_000;

/// How long a write waits for a leader to be available, and afterwards for the server that received
/// the write to apply it locally.
pub(crate) const LEADER_HOLD: Duration = Duration::from_secs(7);
