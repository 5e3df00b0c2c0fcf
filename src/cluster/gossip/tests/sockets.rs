//! Tests pools on real loopback sockets.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lictor_base::accept::TcpListeners;
use lictor_base::model::cluster::event::{EventFilter, UserEvent};
use lictor_base::model::cluster::gossip_key::{GossipKey, KeyringOperation};
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::name::{Datacenter, NodeName};
use tokio::net::{TcpListener, UdpSocket};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::gossip::tests::log_capture::LogCapture;
use crate::gossip::{
    DatagramSocket, GossipError, GossipPool, GossipTiming, Keyring, MemberFile, PoolOptions,
    PoolSockets,
};

/// A test agent that listens on its own loopback port.
pub(super) struct SocketAgent {
    pub(super) pool: GossipPool,
    pub(super) address: SocketAddr,
    stop: CancellationToken,
}

pub(super) async fn start_agent(name: &str, datacenter: &str) -> SocketAgent {
    start_agent_on(name, datacenter, bind_sockets().await, None, None)
}

pub(super) fn start_agent_on(
    name: &str,
    datacenter: &str,
    sockets: (UdpSocket, TcpListener),
    file: Option<MemberFile>,
    id: Option<&str>,
) -> SocketAgent {
    let options = pool_options(name, datacenter, sockets.0.local_addr().unwrap(), id);
    start_with_options(&PoolOptions { member_file: file, ..options }, sockets)
}

fn start_with_options(options: &PoolOptions, (udp, tcp): (UdpSocket, TcpListener)) -> SocketAgent {
    let address = udp.local_addr().unwrap();
    let stop = CancellationToken::new();
    let pool = GossipPool::start(options, PoolSockets::new(udp, tcp), stop.clone()).unwrap();
    SocketAgent { pool, address, stop }
}

fn pool_options(
    name: &str,
    datacenter: &str,
    address: SocketAddr,
    id: Option<&str>,
) -> PoolOptions {
    let tags = [("role", Some("consul")), ("id", id)];
    let tags =
        tags.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?.to_owned())));
    PoolOptions {
        local_member: Member {
            name: NodeName::new(name).unwrap(),
            address: address.ip(),
            port: address.port(),
            tags: Arc::new(tags.collect()),
            status: MemberStatus::Alive,
        },
        datacenter: Datacenter::new(datacenter).unwrap(),
        allowed_networks: Vec::new(),
        join_refusal: None,
        timing: GossipTiming::default(),
        member_file: None,
        has_coordinates: true,
        keyring: Keyring::default(),
        seed: u64::from(address.port()),
        generation: current_generation(),
    }
}

/// Returns the milliseconds since the Unix epoch.
#[expect(clippy::disallowed_methods, reason = "these agents use the system clock")]
pub(super) fn current_generation() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    since.as_millis().try_into().unwrap()
}

/// Binds a UDP socket and a TCP listener to the same port. Retries if another process has the TCP
/// port.
pub(super) async fn bind_sockets() -> (UdpSocket, TcpListener) {
    loop {
        let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()).await {
            return (udp, tcp);
        }
    }
}

/// Waits until the agent's member list equals `expected`.
pub(super) async fn expect_members(agent: &SocketAgent, expected: &[(&str, MemberStatus)]) {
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
async fn agents_join_and_detect_failure() {
    let [a, b, c] = [
        start_agent("a", "dc1").await,
        start_agent("b", "dc1").await,
        start_agent("c", "dc1").await,
    ];
    for agent in [&b, &c] {
        let outcome = agent.pool.join(&[a.address]).await;
        assert_eq!(outcome.joined, [NodeName::new("a").unwrap()], "{:?}", outcome.errors);
    }
    let all_alive = ["a", "b", "c"].map(|name| (name, MemberStatus::Alive));
    for agent in [&a, &b, &c] {
        expect_members(agent, &all_alive).await;
    }
    b.stop.cancel();
    b.pool.wait_until_stopped().await;
    a.pool.probe(&NodeName::new("b").unwrap());
    let [a_alive, _, c_alive] = all_alive;
    for agent in [&a, &c] {
        expect_members(agent, &[a_alive, ("b", MemberStatus::Failed), c_alive]).await;
    }
}

#[tokio::test]
#[ignore = "needs IPv6"]
async fn datagrams_use_the_socket_of_their_address_family_on_ipv6_host() {
    let ipv6 = UdpSocket::bind("[::1]:0").await.unwrap();
    let (ipv4, tcp) = bind_sockets().await;
    let addresses = [&ipv4, &ipv6].map(|socket| socket.local_addr().unwrap());
    for socket in [&ipv4, &ipv6] {
        socket.writable().await.unwrap();
    }
    let sockets =
        PoolSockets::from_dual_stack_sockets(vec![ipv4, ipv6], TcpListeners::new(vec![tcp]))
            .datagrams;
    for address in addresses {
        sockets.send(b"ping", address);
        let readable = std::future::poll_fn(|context| sockets.poll_readable(context));
        timeout(Duration::from_secs(20), readable).await.unwrap();
        assert_eq!(sockets.try_receive(&mut [0; 8]).unwrap(), (4, address));
        assert!(sockets.try_receive(&mut [0; 8]).is_err());
    }
}

#[tokio::test]
async fn leaving_agent_is_reported_as_left() {
    let [a, b] = [start_agent("a", "dc1").await, start_agent("b", "dc1").await];
    b.pool.join(&[a.address]).await;
    b.pool.leave().await;
    expect_members(&a, &[("a", MemberStatus::Alive), ("b", MemberStatus::Left)]).await;
}

#[tokio::test]
async fn user_event_is_delivered_unchanged() {
    let [a, b] = [start_agent("a", "dc1").await, start_agent("b", "dc1").await];
    b.pool.join(&[a.address]).await;
    let filter = EventFilter::new("^a", "web", "v1").unwrap();
    let fired = UserEvent::new(7, "deploy", vec![0, 255], filter).unwrap();
    assert_eq!(b.pool.fire_event(&fired).await.unwrap(), 1);
    let event = timeout(Duration::from_secs(20), a.pool.next_event()).await.unwrap().unwrap();
    assert_eq!(format!("{event:?}"), format!("{:?}", UserEvent { lamport_time: 1, ..fired }));
    b.pool.leave().await;
    assert!(matches!(b.pool.fire_event(&event).await, Err(GossipError::Left)));
    assert!(b.pool.next_event().await.is_none());
}

#[tokio::test]
async fn restarted_agent_rejoins_unless_it_left() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("members.json");
    let file = MemberFile { path: path.clone(), rejoins_after_leave: false };
    let saved_count = || fs_err::read_to_string(&path).unwrap().matches("address").count();
    let start_b =
        async || start_agent_on("b", "dc1", bind_sockets().await, Some(file.clone()), None);
    let [a, b] = [start_agent("a", "dc1").await, start_b().await];
    b.pool.join(&[a.address]).await;
    b.stop.cancel();
    b.pool.wait_until_stopped().await;
    assert_eq!(saved_count(), 1);

    let b = start_b().await;
    let both = ["a", "b"].map(|name| (name, MemberStatus::Alive));
    expect_members(&b, &both).await;
    expect_members(&a, &both).await;
    b.pool.leave().await;
    assert_eq!(saved_count(), 0);
}

#[tokio::test]
async fn agent_outside_allowed_networks_cannot_join() {
    let sockets = bind_sockets().await;
    let b = start_agent("b", "dc1").await;
    let options = pool_options("a", "dc1", sockets.0.local_addr().unwrap(), None);
    let allowed = vec!["10.0.0.0/8".parse().unwrap()];
    let a = start_with_options(&PoolOptions { allowed_networks: allowed, ..options }, sockets);
    let outcome = b.pool.join(&[a.address]).await;
    assert!(outcome.joined.is_empty(), "{outcome:?}");
    expect_members(&a, &[("a", MemberStatus::Alive)]).await;
}

#[tokio::test]
async fn join_requires_matching_key() {
    let key = [1; 16];
    let [a, b] =
        [start_encrypted_agent("a", key, true).await, start_encrypted_agent("b", key, true).await];
    let outcome = b.pool.join(&[a.address]).await;
    assert_eq!(outcome.joined, [NodeName::new("a").unwrap()], "{:?}", outcome.errors);
    let plain = start_agent("c", "dc1").await;
    let other = start_encrypted_agent("d", [2; 16], true).await;
    for outsider in [&plain, &other] {
        for (from, to) in [(outsider, &a), (&a, outsider)] {
            let outcome = from.pool.join(&[to.address]).await;
            assert!(outcome.joined.is_empty() && outcome.errors.len() == 1, "{outcome:?}");
            assert!(outcome.errors[0].to_string().contains("`encrypt`"), "{}", outcome.errors[0]);
        }
    }
    let both = ["a", "b"].map(|name| (name, MemberStatus::Alive));
    expect_members(&a, &both).await;
    expect_members(&b, &both).await;
}

#[tokio::test]
async fn encryption_can_be_enabled_agent_by_agent() {
    let [plain, new] =
        [start_agent("a", "dc1").await, start_encrypted_agent("b", [1; 16], false).await];
    let outcome = new.pool.join(&[plain.address]).await;
    assert_eq!(outcome.joined.len(), 1, "{:?}", outcome.errors);
    let strict = start_encrypted_agent("c", [1; 16], true).await;
    assert_eq!(new.pool.join(&[strict.address]).await.joined.len(), 0);
    let outcome = strict.pool.join(&[new.address]).await;
    assert_eq!(
        outcome.joined.len(),
        0,
        "a strict agent must reject a plaintext response: {outcome:?}"
    );
    expect_members(&plain, &["a", "b"].map(|name| (name, MemberStatus::Alive))).await;
}

#[tokio::test]
async fn key_rotation_reaches_all_agents() {
    let [a, b] = [
        start_encrypted_agent("a", [1; 16], true).await,
        start_encrypted_agent("b", [1; 16], true).await,
    ];
    assert_eq!(b.pool.join(&[a.address]).await.joined.len(), 1);
    let both = [("a", MemberStatus::Alive), ("b", MemberStatus::Alive)];
    for agent in [&a, &b] {
        expect_members(agent, &both).await;
    }
    let key = |byte| GossipKey::from_bytes(&[byte; 16]).unwrap();
    let answers = a.pool.execute_keyring_op(&KeyringOperation::Use(key(2))).await;
    assert!(answers.iter().all(|answer| answer.report.refusal.is_some()), "{answers:?}");
    for operation in [
        KeyringOperation::Install(key(2)),
        KeyringOperation::Use(key(2)),
        KeyringOperation::Remove(key(1)),
    ] {
        let answers = a.pool.execute_keyring_op(&operation).await;
        let names: Vec<&str> = answers.iter().map(|answer| answer.node.as_str()).collect();
        assert_eq!(names, ["a", "b"], "{operation:?}");
        assert!(answers.iter().all(|answer| answer.report.refusal.is_none()), "{answers:?}");
    }
    let c = start_encrypted_agent("c", [2; 16], true).await;
    assert_eq!(c.pool.join(&[b.address]).await.joined.len(), 1);
    // An agent without a key runs the operation only locally, where it fails.
    let plain = start_agent("d", "dc1").await;
    let answers = plain.pool.execute_keyring_op(&KeyringOperation::List).await;
    assert!(answers.len() == 1 && answers[0].report.refusal.is_some(), "{answers:?}");
}

#[tokio::test]
async fn encrypted_pool_falls_back_to_tcp_and_logs_it() {
    let log = LogCapture::start();
    let is_blocked = Arc::new(AtomicBool::new(true));
    let start = async |name: &str| {
        let (socket, tcp) = bind_sockets().await;
        let address = socket.local_addr().unwrap();
        let keyring = Keyring::new(&GossipKey::from_bytes(&[1; 16]).unwrap(), false, false);
        let options = PoolOptions { keyring, ..pool_options(name, "dc1", address, None) };
        let datagrams = Box::new(FirewalledSocket { socket, is_blocked: Arc::clone(&is_blocked) });
        let mut sockets = PoolSockets::new(bind_sockets().await.0, tcp);
        sockets.datagrams = datagrams;
        let stop = CancellationToken::new();
        SocketAgent {
            pool: GossipPool::start(&options, sockets, stop.clone()).unwrap(),
            address,
            stop,
        }
    };
    let [a, b] = [start("a").await, start("b").await];
    b.pool.join(&[a.address]).await;
    let port = a.address.port();
    let warning = format!(
        "UDP is blocked between port {port} of this agent and {}; gossip uses TCP until UDP is allowed in both directions",
        b.address
    );
    log.expect_line(&warning).await;
    assert_eq!(a.pool.watch_blocked_udp().borrow().as_ref().unwrap().members, [b.address]);

    // User events are sent only in datagrams, so this tests that datagrams are carried over TCP
    // while UDP is blocked.
    b.pool
        .fire_event(&UserEvent::new(7, "deploy", vec![], EventFilter::default()).unwrap())
        .await
        .unwrap();
    timeout(Duration::from_secs(20), a.pool.next_event()).await.unwrap().unwrap();

    is_blocked.store(false, Ordering::Relaxed);
    log.expect_line(&format!("port {port} no longer needs TCP: no live member has UDP blocked"))
        .await;
    assert_eq!(*a.pool.watch_blocked_udp().borrow(), None);

    is_blocked.store(true, Ordering::Relaxed);
    b.pool.leave().await;
    expect_members(&a, &[("a", MemberStatus::Alive), ("b", MemberStatus::Left)]).await;
    assert!(!log.contents().contains("marked as failed"), "{}", log.contents());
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

/// Starts an agent with an encryption key. Unless `is_strict` is set, it sends and accepts
/// plaintext.
async fn start_encrypted_agent(name: &str, key: [u8; 16], is_strict: bool) -> SocketAgent {
    let sockets = bind_sockets().await;
    let options = pool_options(name, "dc1", sockets.0.local_addr().unwrap(), None);
    let key = GossipKey::from_bytes(&key).unwrap();
    start_with_options(
        &PoolOptions { keyring: Keyring::new(&key, !is_strict, !is_strict), ..options },
        sockets,
    )
}
