//! Runs several servers in one process, with a simulated network, simulated disks and paused time.
//!
//! A killed server loses any data that was not fsynced, and can be restarted.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::{Deref, RangeInclusive};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use lictor_base::model::name::{KvKey, NodeName};
use lictor_base::model::principal::Principal;
use lictor_cluster::raft::RaftNode;
use lictor_cluster::raft::fixture::SimDisk;
use lictor_state::catalog::command::KvSet;
use lictor_state::catalog::{Command, Reply};
use lictor_state::cluster::{ProposeError, Proposer as _, RaftPeer};
use lictor_state::publish::ViewReader;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::time::Instant;

use crate::sim::network::SimNetwork;
use crate::sim::process::{AgentHandle, AgentProcess, Machine, ProcessControl};
use crate::sim::site::{Identity, Protection, Site};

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
    replacements: BTreeSet<u8>,
    read_replicas: BTreeSet<u8>,
    /// Whether servers purge applied Raft log entries early, so that lagging servers receive
    /// snapshots.
    purges_logs_early: bool,
    site: Site,
    /// The latest process of each server.
    processes: BTreeMap<u8, AgentProcess>,
    disks: BTreeMap<u8, SimDisk>,
    /// Number of data directories created so far.
    data_dirs: u64,
    /// The parent of all data directories.
    dir: TempDir,
    /// The third octet of the IP address of each server that was moved to a new address.
    subnets: BTreeMap<u8, u8>,
    /// How often each server has been renamed.
    renames: BTreeMap<u8, u8>,
    rng: Rng,
}

/// A handle to a running server.
#[derive(Clone)]
pub(crate) struct SimServer {
    pub(crate) handle: AgentHandle,
    pub(crate) node: RaftNode,
    pub(crate) reader: ViewReader,
}

impl Deref for SimServer {
    type Target = AgentHandle;

    fn deref(&self) -> &AgentHandle {
        &self.handle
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
            replacements: BTreeSet::new(),
            read_replicas: BTreeSet::new(),
            purges_logs_early: false,
            site: Site {
                seeds: (1..=bootstrap_expect).map(|it| server_node_name(it).to_string()).collect(),
                ..Site::default()
            },
            processes: BTreeMap::new(),
            disks: BTreeMap::new(),
            data_dirs: 0,
            dir: create_temp_dir(),
            subnets: BTreeMap::new(),
            renames: BTreeMap::new(),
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
        self.state.lock().purges_logs_early = true;
    }

    /// Configures the servers in `numbers` to be started in place of the original cluster. They use
    /// the same `bootstrap_expect`, but their `retry_join` lists only the address `seed`.
    pub(super) fn configure_replacement_servers(&self, numbers: RangeInclusive<u8>, seed: IpAddr) {
        self.net.set_hostname("seed".to_owned(), seed);
        self.state.lock().replacements.extend(numbers);
    }

    pub(super) fn configure_read_replica(&self, number: u8) {
        self.state.lock().read_replicas.insert(number);
    }

    pub(super) fn is_replacement(&self, number: u8) -> bool {
        self.state.lock().replacements.contains(&number)
    }

    pub(super) fn site(&self) -> Site {
        self.state.lock().site.clone()
    }

    /// Sets the configuration of the servers and client agents that start from now on.
    pub(super) fn set_site(&self, site: Site) {
        self.state.lock().site = site;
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
            let server = self.server(*number).unwrap();
            let bootstrap = server.node.bootstrap_cluster(peers.clone());
            server.run_in_process(bootstrap).await.unwrap().unwrap();
        }
    }

    /// Starts a server, and waits until it serves requests or is killed.
    pub(crate) async fn start(&self, number: u8) {
        if let Some(process) = self.launch(number) {
            process.wait_for_startup().await;
        }
    }

    /// Starts a server from its existing disk. Returns `None` if it is already running.
    pub(super) fn launch(&self, number: u8) -> Option<Arc<ProcessControl>> {
        let state = &mut *self.state.lock();
        if state.process(number).is_some() {
            return None;
        }
        let disk = state.disks.entry(number).or_insert_with(|| {
            state.data_dirs += 1;
            let data_dir = state.dir.path().join(state.data_dirs.to_string());
            SimDisk::new(state.data_dirs, &data_dir, state.rng.u64(..), state.purges_logs_early)
        });
        let disk = disk.clone();
        let machine = Machine {
            name: state.node_name(number).to_string(),
            host: self.net.attach_process(state.ip(number)),
            data_dir: disk.data_dir().to_owned(),
            config: state.config(number, &disk),
            disk: Some(disk),
        };
        let process = AgentProcess::start(machine, state.rng.u64(..), self.start_time);
        state.processes.insert(number, process);
        state.process(number)
    }

    /// Returns the server's process, unless it has ended.
    pub(super) fn process(&self, number: u8) -> Option<Arc<ProcessControl>> {
        self.state.lock().process(number)
    }

    /// Kills a server immediately, if it is running, and discards its unsynced writes.
    pub(crate) fn kill(&self, number: u8) {
        let process = self.state.lock().processes.remove(&number);
        process.inspect(|process| process.control().kill());
    }

    /// Erases a stopped server's disk. Does nothing if it is running.
    pub(crate) fn wipe_disk(&self, number: u8) {
        let mut state = self.state.lock();
        if state.process(number).is_none() {
            state.disks.remove(&number);
        }
    }

    /// Saves a copy of a stopped server's data directory. Does nothing if it is running.
    pub(super) fn copy_disk(&self, number: u8) {
        if let (None, Some(disk)) = (self.process(number), self.disk(number)) {
            let copy = disk.data_dir().with_extension("copy");
            if copy.exists() {
                fs_err::remove_dir_all(&copy).unwrap();
            }
            copy_directory(disk.data_dir(), &copy);
        }
    }

    /// Replaces a stopped server's data directory with its copy, if there is one.
    pub(super) fn roll_back_disk(&self, number: u8) {
        if let (None, Some(disk)) = (self.process(number), self.disk(number))
            && let copy = disk.data_dir().with_extension("copy")
            && copy.exists()
        {
            fs_err::remove_dir_all(disk.data_dir()).unwrap();
            fs_err::rename(copy, disk.data_dir()).unwrap();
        }
    }

    /// Changes the node name with which a server starts. Its host name stays.
    pub(super) fn rename(&self, number: u8) {
        *self.state.lock().renames.entry(number).or_default() += 1;
    }

    pub(super) fn node_name(&self, number: u8) -> NodeName {
        let state = self.state.lock();
        match state.process(number) {
            Some(process) => NodeName::new(&process.machine.name).unwrap(),
            None => state.node_name(number),
        }
    }

    pub(crate) fn assign_new_ip(&self, number: u8) {
        let mut state = self.state.lock();
        self.net.remove_host(state.ip(number));
        *state.subnets.entry(number).or_default() += 1;
        self.net.set_hostname(server_node_name(number).to_string(), state.ip(number));
        state.process(number).inspect(|it| it.machine.host.change_address(state.ip(number)));
    }

    pub(crate) fn disk(&self, number: u8) -> Option<SimDisk> {
        self.state.lock().disks.get(&number).cloned()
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
        let state = self.state.lock();
        let running = state.processes.iter().filter(|(_, process)| process.handle().is_some());
        running.map(|(number, _)| *number).collect()
    }

    /// Returns the server, or `None` if it is not running.
    pub(crate) fn server(&self, number: u8) -> Option<SimServer> {
        let handle = self.state.lock().processes.get(&number)?.handle()?;
        let node = handle.agent.raft()?.clone();
        let reader = handle.agent.reader();
        Some(SimServer { handle, node, reader })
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
        Some(RaftPeer { id, node: self.node_name(number), address, is_voter: true })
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
        let key = KvKey::new(key).unwrap();
        let value = "value".to_owned().into();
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
        self.state.lock().ip(number)
    }

    pub(crate) async fn stop(self) {
        for number in self.running_numbers() {
            self.raft_node(number).shutdown().await.unwrap();
        }
    }
}

impl SimServersState {
    fn node_name(&self, number: u8) -> NodeName {
        match self.renames.get(&number) {
            Some(count) => NodeName::new(&format!("n{number}-{count}")).unwrap(),
            None => server_node_name(number),
        }
    }

    fn ip(&self, number: u8) -> IpAddr {
        let subnet = self.subnets.get(&number).copied().unwrap_or_default();
        IpAddr::from([10, 0, subnet, number])
    }

    fn process(&self, number: u8) -> Option<Arc<ProcessControl>> {
        self.processes.get(&number).map(AgentProcess::control).filter(|it| !it.has_ended()).cloned()
    }

    /// Returns a server's configuration in HCL.
    fn config(&self, number: u8, disk: &SimDisk) -> String {
        let mut site = self.site.clone();
        let expect = self.bootstrap_expect;
        let is_replacement = self.replacements.contains(&number);
        if is_replacement {
            site.seeds = vec!["seed".to_owned()];
        }
        let membership = if expect == 0 {
            "ports { serf_lan = -1 }".to_owned()
        } else if self.read_replicas.contains(&number) {
            "read_replica = true".to_owned()
        } else if site.protection == Protection::Enrolled {
            // The first server creates the cluster, and the others join it.
            String::new()
        } else if number <= expect || is_replacement {
            format!("bootstrap_expect = {expect}")
        } else {
            String::new()
        };
        let name = self.node_name(number);
        let data_dir = disk.data_dir();
        let name = name.as_str();
        let data_dir_id = disk.id;
        site.config(&Identity { name, is_server: true, data_dir, data_dir_id }) + &membership
    }
}

/// Creates a temporary directory, in `/dev/shm` if possible because a run performs thousands of
/// fsyncs.
pub(super) fn create_temp_dir() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

pub(super) fn copy_directory(from: &Path, to: &Path) {
    fs_err::create_dir_all(to).unwrap();
    for entry in fs_err::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_directory(&entry.path(), &target);
        } else {
            fs_err::copy(entry.path(), target).unwrap();
        }
    }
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
