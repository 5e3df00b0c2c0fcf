//! Simulates client agents, each with the same catalog cache that a real client agent uses.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lictor_base::model::address::Address;
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::name::{Datacenter, NodeName, ServiceId, ServiceName};
use lictor_base::model::principal::Principal;
use lictor_base::model::service::Service;
use lictor_base::model::time::Now;
use lictor_cluster::gossip::{GossipPool, GossipTiming, Keyring, PoolOptions, PoolSockets};
use lictor_cluster::remote::{
    CatalogCache, CatalogCacheOptions, RemoteProposer, ServerRoute, SubscribeOutcome,
};
use lictor_cluster::rpc::{Dialer, RpcClient, RpcClientOptions};
use lictor_state::catalog::command::{NodeAttributes, Registration};
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Command, ExcerptKey};
use lictor_state::cluster::{Proposer as _, RpcMethod};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::io_error;
use crate::server::BenchServer;

pub(crate) struct AgentFleet {
    /// Proposes the catalog writes on behalf of all agents.
    writer: RemoteProposer,
    /// The agents' gossip pools, which stop when dropped.
    pools: Vec<GossipPool>,
    tasks: JoinSet<()>,
    /// Updates seen by the agents, as (agent index, highest port of the service, time).
    update_receiver: mpsc::UnboundedReceiver<(usize, u16, Instant)>,
    update_sender: mpsc::UnboundedSender<(usize, u16, Instant)>,
    agents: usize,
}

impl AgentFleet {
    /// Creates a fleet that has a writer but no agents yet.
    pub(crate) fn new(server: &BenchServer) -> Self {
        let mut tasks = JoinSet::new();
        let cache = start_cache(server, "writer", Ipv4Addr::LOCALHOST, &mut tasks);
        let leader_hold = Duration::from_secs(10);
        let writer = RemoteProposer::new(cache, node_name("writer"), Vec::new, leader_hold);
        let (update_sender, update_receiver) = mpsc::unbounded_channel();
        Self { writer, pools: Vec::new(), tasks, update_receiver, update_sender, agents: 0 }
    }

    /// Registers the service's instances, each on its own node.
    pub(crate) async fn register_instances(&self, instances: u16) -> io::Result<()> {
        for number in 0..instances {
            self.register_instance(number, 1).await?;
        }
        Ok(())
    }

    async fn register_instance(&self, number: u16, port: u16) -> io::Result<()> {
        let [high, low] = number.to_be_bytes();
        let address = Address::Ip(Ipv4Addr::new(10, 0, high, low).into());
        let (tagged_addresses, meta) = (BTreeMap::new(), BTreeMap::new());
        let node_info =
            NodeAttributes { id: String::new(), address, tagged_addresses, meta, locality: None };
        let service = Service {
            port,
            ..Service::new(ServiceId::new(SERVICE).map_err(io::Error::other)?, service_name())
        };
        let registration = Registration {
            node: node_name(&format!("web-{number}")),
            node_info: Some(node_info),
            service: Some(service),
            checks: Vec::new(),
        };
        let command = Command::Register(Box::new(registration));
        let reply = self.writer.propose(&Principal::Agent, command).await;
        match reply.map_err(io::Error::other)?.into_result() {
            Ok(true) => Ok(()),
            rejected => Err(io_error(format!("a registration was refused: {rejected:?}"))),
        }
    }

    /// Starts `agents` agents, of which the first `in_pool` join the gossip pool. Waits until all
    /// have subscribed to the service and the leader has registered the pool members.
    pub(crate) async fn start_agents(
        &mut self,
        server: &BenchServer,
        agents: u16,
        in_pool: u16,
    ) -> io::Result<()> {
        let mut started = Vec::new();
        for number in 0..agents {
            let node = format!("agent-{number}");
            let [high, low] = number.to_be_bytes();
            let address = Ipv4Addr::new(127, 1, high, low);
            let cache = start_cache(server, &node, address, &mut self.tasks);
            if number < in_pool {
                self.pools.push(join_pool(server, &node, address, number).await?);
            }
            started.push((cache, node));
        }
        for (number, (cache, node)) in started.into_iter().enumerate() {
            let subscription = timeout(HANG_TIMEOUT, subscribe_to_service(&cache)).await;
            if subscription != Ok(SubscribeOutcome::Cached) {
                return Err(io_error(format!(
                    "an agent cannot subscribe to the service: {subscription:?}"
                )));
            }
            if number < usize::from(in_pool) {
                let registered = timeout(HANG_TIMEOUT, wait_until_registered(&cache, &node)).await;
                registered.map_err(|_| io_error(format!("{node} is not in the catalog")))?;
            }
            self.tasks.spawn(report_updates(cache, number, self.update_sender.clone()));
        }
        self.agents = usize::from(agents);
        Ok(())
    }

    /// Changes an instance and returns the time until the last agent has seen the change.
    pub(crate) async fn measure_propagation(&mut self, change: u16) -> io::Result<Duration> {
        let port = change + 1;
        let started = Instant::now();
        self.register_instance(0, port).await?;
        let (mut updated, mut last) = (BTreeSet::new(), started);
        while updated.len() < self.agents {
            let update_receiver = timeout(HANG_TIMEOUT, self.update_receiver.recv()).await;
            let Ok(Some((agent, newest, at))) = update_receiver else {
                return Err(io_error(format!("only {} agents received the change", updated.len())));
            };
            if newest == port && updated.insert(agent) {
                last = last.max(at);
            }
        }
        Ok(last - started)
    }
}

/// Dials from an agent's own source address, because the server limits connections per address.
struct BoundDialer(Ipv4Addr);

impl Dialer for BoundDialer {
    type Stream = TcpStream;
    type RawStream = TcpStream;

    async fn upgrade_tls(&self, stream: TcpStream, _: SocketAddr) -> io::Result<TcpStream> {
        Ok(stream)
    }

    async fn dial(&self, to: SocketAddr) -> io::Result<TcpStream> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((self.0, 0).into())?;
        let stream = socket.connect(to).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}

/// Starts an agent's catalog cache, with its own connection to the server.
fn start_cache(
    server: &BenchServer,
    node: &str,
    address: Ipv4Addr,
    tasks: &mut JoinSet<()>,
) -> CatalogCache {
    let options = RpcClientOptions { local_addr: None, on_disconnect: Arc::new(|_| {}) };
    let client = RpcClient::with_dialer(BoundDialer(address), options);
    let route = ServerRoute::new(1);
    route.set_servers(&[server.rpc]);
    let options = CatalogCacheOptions {
        method: RpcMethod::Subscribe,
        pinned: vec![ExcerptKey::Node(node_name(node))],
        file: None,
        now: now(),
    };
    let cache = CatalogCache::new(Arc::new(client), route, options);
    tasks.spawn(cache.clone().run(CancellationToken::new()));
    cache
}

fn now() -> Now {
    Now::default().after(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// Joins an agent to the server's gossip pool.
async fn join_pool(
    server: &BenchServer,
    node: &str,
    address: Ipv4Addr,
    number: u16,
) -> io::Result<GossipPool> {
    let (tcp, udp) = loop {
        let tcp = TcpListener::bind((address, 0)).await?;
        // Retry if the same port is already in use for UDP.
        if let Ok(udp) = UdpSocket::bind(tcp.local_addr()?).await {
            break (tcp, udp);
        }
    };
    let address: SocketAddr = tcp.local_addr()?;
    let tags = [("role", "node"), ("dc", "dc1"), ("vsn", "2")];
    let local = Member {
        name: node_name(node),
        address: address.ip(),
        port: address.port(),
        tags: Arc::new(tags.into_iter().collect()),
        status: MemberStatus::Alive,
    };
    let options = PoolOptions {
        local_member: local,
        datacenter: Datacenter::new("dc1").map_err(io::Error::other)?,
        allowed_networks: Vec::new(),
        timing: GossipTiming::default(),
        member_file: None,
        has_coordinates: true,
        keyring: Keyring::default(),
        seed: number.into(),
        generation: now().0,
    };
    let pool = GossipPool::start(&options, PoolSockets::new(udp, tcp), CancellationToken::new());
    let pool = pool.map_err(io::Error::other)?;
    let joined = pool.join(&[server.pool]).await;
    match joined.errors.first() {
        Some(reason) => Err(io_error(format!("{node} cannot join: {reason}"))),
        None => Ok(pool),
    }
}

/// Subscribes to the service, retrying on errors. The server may exceed the timeout while many
/// agents are joining.
async fn subscribe_to_service(cache: &CatalogCache) -> SubscribeOutcome {
    loop {
        if let Ok(subscription) = cache.subscribe(&ExcerptKey::Service(service_name())).await {
            return subscription;
        }
    }
}

/// Waits until the leader has registered `node` in the catalog.
async fn wait_until_registered(cache: &CatalogCache, node: &str) {
    let reader = cache.reader();
    let mut changed = reader.register_waiter(vec![Topic::Node(node_name(node))]);
    while reader.load().node(node).is_none() {
        changed.changed().await;
    }
}

/// Sends an update to `update_sender` whenever the agent sees the service change.
async fn report_updates(
    cache: CatalogCache,
    agent: usize,
    update_sender: mpsc::UnboundedSender<(usize, u16, Instant)>,
) {
    let reader = cache.reader();
    let mut changed = reader.register_waiter(vec![Topic::Service(service_name())]);
    loop {
        changed.changed().await;
        let view = reader.load_full();
        let instances =
            view.service(SERVICE).into_iter().flat_map(|entry| entry.instances.values());
        let newest = instances.map(|instance| instance.service.port).max().unwrap_or_default();
        // The receiver is dropped when the benchmark ends.
        let _ = update_sender.send((agent, newest, Instant::now()));
    }
}

#[expect(clippy::expect_used, reason = "the benchmark only uses short names")]
fn node_name(node: &str) -> NodeName {
    NodeName::new(node).expect("a short name is valid")
}

#[expect(clippy::expect_used, reason = "the benchmark only uses short names")]
fn service_name() -> ServiceName {
    ServiceName::new(SERVICE).expect("a short name is valid")
}

/// The service that all agents subscribe to.
const SERVICE: &str = "web";

/// Timeout for every step of the benchmark.
const HANG_TIMEOUT: Duration = Duration::from_secs(60);
