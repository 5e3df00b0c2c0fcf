//! The agents: each holds what it follows of the catalog, as `remote` does it in the real ones.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lictor_base::model::address::Address;
use lictor_base::model::member::{Member, MemberStatus};
use lictor_base::model::name::{Datacenter, NodeName, ServiceId, ServiceName};
use lictor_base::model::number::{Revision, Weights};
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

use crate::fault;
use crate::server::Server;

pub(crate) struct Crowd {
    /// Writes for all of them.
    writer: RemoteProposer,
    /// Their pools, which end when they are dropped.
    pools: Vec<GossipPool>,
    tasks: JoinSet<()>,
    /// What agents see: their number, the highest port of the service, and when.
    seen: mpsc::UnboundedReceiver<(usize, u16, Instant)>,
    sees: mpsc::UnboundedSender<(usize, u16, Instant)>,
    agents: usize,
}

impl Crowd {
    /// Nobody but one that writes.
    pub(crate) fn new(server: &Server) -> Self {
        let mut tasks = JoinSet::new();
        let held = hold(server, "writer", Ipv4Addr::LOCALHOST, &mut tasks);
        let hold = Duration::from_secs(10);
        let writer = RemoteProposer::new(held, name("writer"), Vec::new, hold);
        let (sees, seen) = mpsc::unbounded_channel();
        Self { writer, pools: Vec::new(), tasks, seen, sees, agents: 0 }
    }

    /// Registers the service, each instance on a node of its own.
    pub(crate) async fn register(&self, instances: u16) -> io::Result<()> {
        for number in 0..instances {
            self.put(number, 1).await?;
        }
        Ok(())
    }

    /// Puts an instance of the service in place.
    async fn put(&self, number: u16, port: u16) -> io::Result<()> {
        let [high, low] = number.to_be_bytes();
        let address = Address::Ip(Ipv4Addr::new(10, 0, high, low).into());
        let (tagged_addresses, meta) = (BTreeMap::new(), BTreeMap::new());
        let machine = NodeAttributes { id: String::new(), address, tagged_addresses, meta };
        let service = Service {
            id: ServiceId::new(SERVICE).map_err(io::Error::other)?,
            name: service(),
            tags: Vec::new(),
            address: None,
            tagged_addresses: BTreeMap::new(),
            meta: BTreeMap::new(),
            port,
            weights: Weights::default(),
            enable_tag_override: false,
            mesh: None,
            create_revision: Revision(0),
            modify_revision: Revision(0),
        };
        let registration = Registration {
            node: name(&format!("web-{number}")),
            node_info: Some(machine),
            service: Some(service),
            checks: Vec::new(),
        };
        let command = Command::Register(Box::new(registration));
        let reply = self.writer.propose(&Principal::Agent, command).await;
        match reply.map_err(io::Error::other)?.into_result() {
            Ok(true) => Ok(()),
            refused => Err(fault(format!("a registration was refused: {refused:?}"))),
        }
    }

    /// Starts agents, the first ones in the pool, and waits until each follows the service, and the leader knows its node if
    /// it is in the pool.
    pub(crate) async fn join(
        &mut self,
        server: &Server,
        agents: u16,
        in_pool: u16,
    ) -> io::Result<()> {
        let mut started = Vec::new();
        for number in 0..agents {
            let node = format!("agent-{number}");
            let [high, low] = number.to_be_bytes();
            let address = Ipv4Addr::new(127, 1, high, low);
            let held = hold(server, &node, address, &mut self.tasks);
            if number < in_pool {
                self.pools.push(join_pool(server, &node, address, number).await?);
            }
            started.push((held, node));
        }
        for (number, (held, node)) in started.into_iter().enumerate() {
            let followed = timeout(HANG, follow(&held)).await;
            if followed != Ok(SubscribeOutcome::Cached) {
                return Err(fault(format!("an agent cannot follow the service: {followed:?}")));
            }
            if number < usize::from(in_pool) {
                let known = timeout(HANG, is_in_catalog(&held, &node)).await;
                known.map_err(|_| fault(format!("{node} is not in the catalog")))?;
            }
            self.tasks.spawn(watch(held, number, self.sees.clone()));
        }
        self.agents = usize::from(agents);
        Ok(())
    }

    /// Changes an instance; the time until the last agent knows it.
    pub(crate) async fn change(&mut self, change: u16) -> io::Result<Duration> {
        let port = change + 1;
        let begun = Instant::now();
        self.put(0, port).await?;
        let (mut know, mut last) = (BTreeSet::new(), begun);
        while know.len() < self.agents {
            let seen = timeout(HANG, self.seen.recv()).await;
            let Ok(Some((agent, newest, at))) = seen else {
                return Err(fault(format!("only {} agents know of a change", know.len())));
            };
            if newest == port && know.insert(agent) {
                last = last.max(at);
            }
        }
        Ok(last - begun)
    }
}

/// Connects from the address of one agent: a server bounds how many connections come from each.
struct DialFrom(Ipv4Addr);

impl Dialer for DialFrom {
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

/// An agent's part of the catalog, over a connection of its own.
fn hold(server: &Server, node: &str, address: Ipv4Addr, tasks: &mut JoinSet<()>) -> CatalogCache {
    let options = RpcClientOptions { local_addr: None, on_disconnect: Arc::new(|_| {}) };
    let client = RpcClient::with_dialer(DialFrom(address), options);
    let route = ServerRoute::new(1);
    route.set_servers(&[server.rpc]);
    let options = CatalogCacheOptions {
        method: RpcMethod::Subscribe,
        pinned: vec![ExcerptKey::Node(name(node))],
        file: None,
        now: now(),
    };
    let held = CatalogCache::new(Arc::new(client), route, options);
    tasks.spawn(held.clone().run(CancellationToken::new()));
    held
}

fn now() -> Now {
    Now::default().after(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// Makes an agent a member of the server's pool.
async fn join_pool(
    server: &Server,
    node: &str,
    address: Ipv4Addr,
    number: u16,
) -> io::Result<GossipPool> {
    let (tcp, udp) = loop {
        let tcp = TcpListener::bind((address, 0)).await?;
        // The port may be taken for UDP.
        if let Ok(udp) = UdpSocket::bind(tcp.local_addr()?).await {
            break (tcp, udp);
        }
    };
    let address: SocketAddr = tcp.local_addr()?;
    let tags = [("role", "node"), ("dc", "dc1"), ("vsn", "2")];
    let own = Member {
        name: name(node),
        address: address.ip(),
        port: address.port(),
        tags: Arc::new(tags.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
        status: MemberStatus::Alive,
    };
    let options = PoolOptions {
        local_member: own,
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
        Some(reason) => Err(fault(format!("{node} cannot join: {reason}"))),
        None => Ok(pool),
    }
}

/// Has an agent follow the service. While so many join, a server may take longer than an agent waits for it.
async fn follow(held: &CatalogCache) -> SubscribeOutcome {
    loop {
        if let Ok(followed) = held.subscribe(&ExcerptKey::Service(service())).await {
            return followed;
        }
    }
}

/// Waits until the leader has registered an agent.
async fn is_in_catalog(held: &CatalogCache, node: &str) {
    let reader = held.reader();
    let mut changed = reader.register_waiter(vec![Topic::Node(name(node))]);
    while reader.load().node(node).is_none() {
        changed.changed().await;
    }
}

/// Tells of each change of the service that an agent sees.
async fn watch(
    held: CatalogCache,
    agent: usize,
    sees: mpsc::UnboundedSender<(usize, u16, Instant)>,
) {
    let reader = held.reader();
    let mut changed = reader.register_waiter(vec![Topic::Service(service())]);
    loop {
        changed.changed().await;
        let view = reader.load_full();
        let instances =
            view.service(SERVICE).into_iter().flat_map(|entry| entry.instances.values());
        let newest = instances.map(|instance| instance.service.port).max().unwrap_or_default();
        // Nobody listens at the end.
        let _ = sees.send((agent, newest, Instant::now()));
    }
}

#[expect(clippy::expect_used, reason = "the names of this program are short")]
fn name(node: &str) -> NodeName {
    NodeName::new(node).expect("a short name is one")
}

#[expect(clippy::expect_used, reason = "the names of this program are short")]
fn service() -> ServiceName {
    ServiceName::new(SERVICE).expect("a short name is one")
}

/// What all agents follow.
const SERVICE: &str = "web";

/// How long anything may take.
const HANG: Duration = Duration::from_secs(60);
