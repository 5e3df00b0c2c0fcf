//! Pools on real sockets of this machine.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lictor_base::accept::TcpListeners;
use lictor_base::model::event::{EventFilter, UserEvent};
use lictor_base::model::gossip_key::{GossipKey, KeyringOperation};
use lictor_base::model::member::{Member, MemberStatus};
use lictor_base::model::name::{Datacenter, NodeName};
use tokio::net::{TcpListener, UdpSocket};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::gossip::tests::lines::Lines;
use crate::gossip::{
    DatagramSocket, GossipFault, MemberFile, Pool, PoolOptions, PoolSockets, Seal, Timing,
};

/// An agent that listens on a port of its own.
pub(super) struct Agent {
    pub(super) pool: Pool,
    pub(super) address: SocketAddr,
    stop: CancellationToken,
}

pub(super) async fn start(name: &str, datacenter: &str) -> Agent {
    start_with(name, datacenter, bind().await, None, None)
}

pub(super) fn start_with(
    name: &str,
    datacenter: &str,
    sockets: (UdpSocket, TcpListener),
    file: Option<MemberFile>,
    id: Option<&str>,
) -> Agent {
    let options = options(name, datacenter, sockets.0.local_addr().unwrap(), id);
    start_by(&PoolOptions { file, ..options }, sockets)
}

fn start_by(options: &PoolOptions, (udp, tcp): (UdpSocket, TcpListener)) -> Agent {
    let (address, stop) = (udp.local_addr().unwrap(), CancellationToken::new());
    let pool = Pool::start(options, PoolSockets::new(udp, tcp), stop.clone()).unwrap();
    Agent { pool, address, stop }
}

fn options(name: &str, datacenter: &str, address: SocketAddr, id: Option<&str>) -> PoolOptions {
    let tags = [("role", Some("consul")), ("id", id)];
    let tags =
        tags.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?.to_owned())));
    PoolOptions {
        own: Member {
            name: NodeName::new(name).unwrap(),
            address: address.ip(),
            port: address.port(),
            tags: Arc::new(tags.collect()),
            status: MemberStatus::Alive,
        },
        datacenter: Datacenter::new(datacenter).unwrap(),
        allowed: Vec::new(),
        timing: Timing::default(),
        file: None,
        is_located: true,
        seal: Seal::default(),
        seed: u64::from(address.port()),
        generation: generation(),
    }
}

/// The time of day in milliseconds.
#[expect(clippy::disallowed_methods, reason = "these agents run on the clock of the system")]
pub(super) fn generation() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    since.as_millis().try_into().unwrap()
}

/// Both sockets on one port, which another program may take in between.
pub(super) async fn bind() -> (UdpSocket, TcpListener) {
    loop {
        let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()).await {
            return (udp, tcp);
        }
    }
}

/// Waits until an agent sees these members.
pub(super) async fn expect(agent: &Agent, expected: &[(&str, MemberStatus)]) {
    let mut members = agent.pool.members();
    let is_expected = |members: &Arc<Vec<Member>>| {
        let mut seen: Vec<_> =
            members.iter().map(|member| (member.name.as_str(), member.status)).collect();
        seen.sort_by_key(|(name, _)| *name);
        seen == expected
    };
    let reached = timeout(Duration::from_secs(20), members.wait_for(is_expected)).await;
    let reached = reached.map(|members| drop(members.unwrap()));
    assert!(reached.is_ok(), "expected {expected:?}, not {:?}", agent.pool.members().borrow());
}

#[tokio::test]
async fn agents_join_and_notice_who_is_gone() {
    let [a, b, c] = [start("a", "dc1").await, start("b", "dc1").await, start("c", "dc1").await];
    for agent in [&b, &c] {
        let joined = agent.pool.join(&[a.address]).await;
        assert_eq!(joined.answered, [NodeName::new("a").unwrap()], "{:?}", joined.faults);
    }
    let all_alive = ["a", "b", "c"].map(|name| (name, MemberStatus::Alive));
    for agent in [&a, &b, &c] {
        expect(agent, &all_alive).await;
    }
    b.stop.cancel();
    b.pool.stopped().await;
    a.pool.probe(&NodeName::new("b").unwrap());
    let [a_alive, _, c_alive] = all_alive;
    for agent in [&a, &c] {
        expect(agent, &[a_alive, ("b", MemberStatus::Failed), c_alive]).await;
    }
}

#[tokio::test]
async fn datagrams_use_the_socket_of_their_address_family() {
    let Ok(ipv6) = UdpSocket::bind("[::1]:0").await else { return };
    let (ipv4, tcp) = bind().await;
    let addresses = [&ipv4, &ipv6].map(|socket| socket.local_addr().unwrap());
    for socket in [&ipv4, &ipv6] {
        socket.writable().await.unwrap();
    }
    let sockets = PoolSockets::per_family(vec![ipv4, ipv6], TcpListeners::new(vec![tcp])).datagrams;
    for address in addresses {
        sockets.send(b"ping", address);
        let readable = std::future::poll_fn(|context| sockets.poll_readable(context));
        timeout(Duration::from_secs(20), readable).await.unwrap();
        assert_eq!(sockets.try_receive(&mut [0; 8]).unwrap(), (4, address));
        assert!(sockets.try_receive(&mut [0; 8]).is_err());
    }
}

#[tokio::test]
async fn an_agent_that_leaves_counts_as_left() {
    let [a, b] = [start("a", "dc1").await, start("b", "dc1").await];
    b.pool.join(&[a.address]).await;
    b.pool.leave().await;
    expect(&a, &[("a", MemberStatus::Alive), ("b", MemberStatus::Left)]).await;
}

#[tokio::test]
async fn an_event_comes_to_the_others_as_it_was_fired() {
    let [a, b] = [start("a", "dc1").await, start("b", "dc1").await];
    b.pool.join(&[a.address]).await;
    let audience = EventFilter::new("^a", "web", "v1").unwrap();
    let fired = UserEvent::new(7, "deploy", vec![0, 255], audience).unwrap();
    assert_eq!(b.pool.fire(&fired).await.unwrap(), 1);
    let event = timeout(Duration::from_secs(20), a.pool.next_event()).await.unwrap().unwrap();
    assert_eq!(format!("{event:?}"), format!("{:?}", UserEvent { lamport_time: 1, ..fired }));
    b.pool.leave().await;
    assert!(matches!(b.pool.fire(&event).await, Err(GossipFault::Left)));
    assert!(b.pool.next_event().await.is_none());
}

#[tokio::test]
async fn an_agent_finds_the_pool_again_unless_it_left() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("members.json");
    let file = MemberFile { path: path.clone(), rejoins_after_leave: false };
    let remembered = || fs_err::read_to_string(&path).unwrap().matches("address").count();
    let start_b = async || start_with("b", "dc1", bind().await, Some(file.clone()), None);
    let [a, b] = [start("a", "dc1").await, start_b().await];
    b.pool.join(&[a.address]).await;
    b.stop.cancel();
    b.pool.stopped().await;
    assert_eq!(remembered(), 1);

    let b = start_b().await;
    let both = ["a", "b"].map(|name| (name, MemberStatus::Alive));
    expect(&b, &both).await;
    expect(&a, &both).await;
    b.pool.leave().await;
    assert_eq!(remembered(), 0);
}

#[tokio::test]
async fn agents_of_other_networks_cannot_join() {
    let (sockets, b) = (bind().await, start("b", "dc1").await);
    let options = options("a", "dc1", sockets.0.local_addr().unwrap(), None);
    let allowed = vec!["10.0.0.0/8".parse().unwrap()];
    let a = start_by(&PoolOptions { allowed, ..options }, sockets);
    let joined = b.pool.join(&[a.address]).await;
    assert!(joined.answered.is_empty(), "{joined:?}");
    expect(&a, &[("a", MemberStatus::Alive)]).await;
}

#[tokio::test]
async fn only_agents_with_the_key_join() {
    let own = [1; 16];
    let [a, b] = [sealed("a", own, true).await, sealed("b", own, true).await];
    let joined = b.pool.join(&[a.address]).await;
    assert_eq!(joined.answered, [NodeName::new("a").unwrap()], "{:?}", joined.faults);
    let (plain, other) = (start("c", "dc1").await, sealed("d", [2; 16], true).await);
    for stranger in [&plain, &other] {
        for (from, to) in [(stranger, &a), (&a, stranger)] {
            let joined = from.pool.join(&[to.address]).await;
            assert!(joined.answered.is_empty() && joined.faults.len() == 1, "{joined:?}");
            assert!(joined.faults[0].to_string().contains("`encrypt`"), "{}", joined.faults[0]);
        }
    }
    let both = ["a", "b"].map(|name| (name, MemberStatus::Alive));
    expect(&a, &both).await;
    expect(&b, &both).await;
}

#[tokio::test]
async fn encryption_is_introduced_agent_by_agent() {
    let [plain, new] = [start("a", "dc1").await, sealed("b", [1; 16], false).await];
    let joined = new.pool.join(&[plain.address]).await;
    assert_eq!(joined.answered.len(), 1, "{:?}", joined.faults);
    let strict = sealed("c", [1; 16], true).await;
    assert_eq!(new.pool.join(&[strict.address]).await.answered.len(), 0);
    let joined = strict.pool.join(&[new.address]).await;
    assert_eq!(joined.answered.len(), 0, "it accepts no plain answer: {joined:?}");
    expect(&plain, &["a", "b"].map(|name| (name, MemberStatus::Alive))).await;
}

#[tokio::test]
async fn the_key_changes_on_all_agents_while_they_talk() {
    let [a, b] = [sealed("a", [1; 16], true).await, sealed("b", [1; 16], true).await];
    assert_eq!(b.pool.join(&[a.address]).await.answered.len(), 1);
    let both = [("a", MemberStatus::Alive), ("b", MemberStatus::Alive)];
    for agent in [&a, &b] {
        expect(agent, &both).await;
    }
    let key = |byte| GossipKey::from_bytes(&[byte; 16]).unwrap();
    let answers = a.pool.order_keys(&KeyringOperation::Use(key(2))).await;
    assert!(answers.iter().all(|answer| answer.report.refusal.is_some()), "{answers:?}");
    for order in [
        KeyringOperation::Install(key(2)),
        KeyringOperation::Use(key(2)),
        KeyringOperation::Remove(key(1)),
    ] {
        let answers = a.pool.order_keys(&order).await;
        let names: Vec<&str> = answers.iter().map(|answer| answer.node.as_str()).collect();
        assert_eq!(names, ["a", "b"], "{order:?}");
        assert!(answers.iter().all(|answer| answer.report.refusal.is_none()), "{answers:?}");
    }
    let c = sealed("c", [2; 16], true).await;
    assert_eq!(c.pool.join(&[b.address]).await.answered.len(), 1);
    // Whoever has no key is not asked for its own, and cannot ask.
    let plain = start("d", "dc1").await;
    let answers = plain.pool.order_keys(&KeyringOperation::List).await;
    assert!(answers.len() == 1 && answers[0].report.refusal.is_some(), "{answers:?}");
}

#[tokio::test]
async fn encrypted_pool_falls_back_to_tcp_and_logs_the_blocked_port() {
    let lines = Lines::begin();
    let is_blocked = Arc::new(AtomicBool::new(true));
    let start = async |name: &str| {
        let (socket, tcp) = bind().await;
        let address = socket.local_addr().unwrap();
        let seal = Seal::new(&GossipKey::from_bytes(&[1; 16]).unwrap(), false, false);
        let options = PoolOptions { seal, ..options(name, "dc1", address, None) };
        let datagrams = Box::new(FirewalledSocket { socket, is_blocked: Arc::clone(&is_blocked) });
        let mut sockets = PoolSockets::new(bind().await.0, tcp);
        sockets.datagrams = datagrams;
        let stop = CancellationToken::new();
        Agent { pool: Pool::start(&options, sockets, stop.clone()).unwrap(), address, stop }
    };
    let [a, b] = [start("a").await, start("b").await];
    b.pool.join(&[a.address]).await;
    let port = a.address.port();
    let warning = format!(
        "UDP is blocked between port {port} of this agent and {}; gossip uses TCP until UDP is allowed in both directions",
        b.address
    );
    lines.expect(&warning).await;
    assert_eq!(a.pool.blocked_udp().borrow().as_ref().unwrap().members, [b.address]);

    // Only datagrams carry user events.
    b.pool
        .fire(&UserEvent::new(7, "deploy", vec![], EventFilter::default()).unwrap())
        .await
        .unwrap();
    timeout(Duration::from_secs(20), a.pool.next_event()).await.unwrap().unwrap();

    is_blocked.store(false, Ordering::Relaxed);
    lines.expect(&format!("port {port} no longer needs TCP: no live member has UDP blocked")).await;
    assert_eq!(*a.pool.blocked_udp().borrow(), None);

    is_blocked.store(true, Ordering::Relaxed);
    b.pool.leave().await;
    expect(&a, &[("a", MemberStatus::Alive), ("b", MemberStatus::Left)]).await;
    assert!(!lines.all().contains("counts as failed"), "{}", lines.all());
}

/// A UDP socket whose outgoing datagrams are dropped while the flag is set.
struct FirewalledSocket {
    socket: UdpSocket,
    is_blocked: Arc<AtomicBool>,
}

impl DatagramSocket for FirewalledSocket {
    fn poll_readable(&self, context: &mut Context<'_>) -> Poll<()> {
        self.socket.poll_readable(context)
    }

    fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.socket.try_receive(buffer)
    }

    fn send(&self, datagram: &[u8], to: SocketAddr) {
        if !self.is_blocked.load(Ordering::Relaxed) {
            DatagramSocket::send(&self.socket, datagram, to);
        }
    }
}

/// An agent with a key, which talks to those without one unless it is strict.
async fn sealed(name: &str, key: [u8; 16], is_strict: bool) -> Agent {
    let sockets = bind().await;
    let options = options(name, "dc1", sockets.0.local_addr().unwrap(), None);
    let key = GossipKey::from_bytes(&key).unwrap();
    start_by(&PoolOptions { seal: Seal::new(&key, !is_strict, !is_strict), ..options }, sockets)
}
