//! Simulates a network that carries datagrams and streams between hosts on virtual time.
//!
//! Every packet has a random latency. While a link is cut, datagrams are lost and streams
//! retransmit with exponential backoff, as in TCP. Each direction of a link can be cut
//! independently.

mod stream;

mod sockets;

mod gray;

mod link;

mod address;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use fastrand::Rng;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

pub(super) use self::gray::FirewallRule;
use self::gray::GrayFaults;
pub(super) use self::link::LinkCapacity;
use self::link::{SYN_BYTES, SharedLink};
pub(crate) use self::sockets::SimListener;
use crate::sim::network::stream::{SimConnection, SimStream};

/// A handle to the simulated network. Clones share the same state.
#[derive(Clone)]
pub(crate) struct SimNetwork {
    shared: Arc<SharedNetwork>,
    _delivery_task: Arc<JoinSet<()>>,
}

struct SharedNetwork {
    state: Mutex<NetworkState>,
    /// Wakes the delivery task when a newly sent packet arrives earlier than all packets already in
    /// flight.
    reschedule: Notify,
}

struct NetworkState {
    /// The existing hosts, each with the ID of its running process, if any.
    hosts: BTreeMap<IpAddr, Option<u64>>,
    /// The simulated DNS that hosts use to resolve host names.
    hostnames: BTreeMap<String, IpAddr>,
    inboxes: BTreeMap<SocketAddr, DatagramInbox>,
    listeners: BTreeMap<SocketAddr, AcceptBacklog>,
    connections: BTreeMap<u64, SimConnection>,
    /// Links that drop all packets, as (sender, receiver) pairs.
    cut_links: BTreeSet<(IpAddr, IpAddr)>,
    /// Hosts whose firewall drops incoming datagrams.
    udp_blocked: BTreeSet<IpAddr>,
    gray: GrayFaults,
    link: SharedLink,
    /// Hosts that neither send nor receive until a process starts on them.
    powered_off: BTreeSet<IpAddr>,
    /// The addresses that a host has on `eth1` instead of `eth0`.
    second_interfaces: BTreeSet<IpAddr>,
    /// All packets are dropped until this time.
    outage_until: Option<Instant>,
    /// Maximum one-way latency.
    delay_max: Duration,
    /// Packets in flight, ordered by arrival time.
    in_flight: BTreeMap<(Instant, u64), Packet>,
    /// The last ID assigned to a packet, connection or process.
    last_id: u64,
    rng: Rng,
}

/// A listener's queue of connections waiting to be accepted, with their peer addresses.
type AcceptBacklog = mpsc::UnboundedSender<(SimStream, SocketAddr)>;

/// The receive queue of a UDP socket.
struct DatagramInbox {
    /// The ID of the process that owns the socket.
    process: u64,
    datagrams: VecDeque<(Vec<u8>, SocketAddr)>,
    waker: Option<Waker>,
}

enum Packet {
    Datagram {
        from: SocketAddr,
        to: SocketAddr,
        bytes: Vec<u8>,
    },
    /// Triggers delivery of the TCP segments that one side of a connection has sent. `end` is the
    /// index of that side, 0 or 1.
    Bytes {
        connection: u64,
        end: usize,
    },
    /// A TCP reset for one side of a connection, whose peer has closed it. `end` is the index of
    /// the receiving side, 0 or 1.
    Reset {
        connection: u64,
        end: usize,
    },
}

impl SimNetwork {
    /// Creates a network. Must be called within a Tokio runtime.
    pub(crate) fn new(seed: u64) -> Self {
        let state = NetworkState {
            hosts: BTreeMap::new(),
            hostnames: BTreeMap::new(),
            inboxes: BTreeMap::new(),
            listeners: BTreeMap::new(),
            connections: BTreeMap::new(),
            cut_links: BTreeSet::new(),
            udp_blocked: BTreeSet::new(),
            gray: GrayFaults::default(),
            link: SharedLink::default(),
            powered_off: BTreeSet::new(),
            second_interfaces: BTreeSet::new(),
            outage_until: None,
            delay_max: DELAY_MIN,
            in_flight: BTreeMap::new(),
            last_id: 0,
            rng: Rng::with_seed(seed),
        };
        let shared =
            Arc::new(SharedNetwork { state: Mutex::new(state), reschedule: Notify::new() });
        let mut delivery_task = JoinSet::new();
        delivery_task.spawn(deliver_packets(Arc::clone(&shared)));
        Self { shared, _delivery_task: Arc::new(delivery_task) }
    }

    /// Attaches a new process to the host at `ip` and returns its handle to the network.
    pub(crate) fn attach_process(&self, ip: IpAddr) -> SimHost {
        let mut state = self.shared.lock();
        let process = state.next_id();
        state.hosts.insert(ip, Some(process));
        state.powered_off.remove(&ip);
        SimHost { shared: Arc::clone(&self.shared), address: watch::Sender::new(ip), process }
    }

    /// Makes `name` resolve to `ip`.
    pub(crate) fn set_hostname(&self, name: String, ip: IpAddr) {
        self.shared.lock().hostnames.insert(name, ip);
    }

    /// Removes the host at `ip`, making the address unreachable.
    pub(crate) fn remove_host(&self, ip: IpAddr) {
        self.shared.lock().hosts.remove(&ip);
    }

    pub(super) fn power_off(&self, ip: IpAddr) {
        self.shared.lock().powered_off.insert(ip);
    }

    /// Drops all packets from `from` to `to` until the link is restored.
    pub(crate) fn cut_link(&self, from: IpAddr, to: IpAddr) {
        self.shared.lock().cut_links.insert((from, to));
    }

    pub(crate) fn restore_link(&self, from: IpAddr, to: IpAddr) {
        self.shared.lock().cut_links.remove(&(from, to));
    }

    /// Drops all datagrams to a host. Streams are not affected.
    pub(crate) fn block_udp(&self, to: IpAddr) {
        self.shared.lock().udp_blocked.insert(to);
    }

    /// Drops all packets for the given duration.
    pub(crate) fn start_outage(&self, time: Duration) {
        self.shared.lock().outage_until = Some(Instant::now() + time);
    }

    /// Restores all links, and ends any outage and all gray faults.
    pub(crate) fn heal(&self) {
        let mut state = self.shared.lock();
        state.cut_links.clear();
        state.udp_blocked.clear();
        state.gray = GrayFaults::default();
        state.outage_until = None;
    }

    /// Sets the maximum one-way latency.
    pub(crate) fn set_delay_max(&self, max: Duration) {
        self.shared.lock().delay_max = max;
    }
}

/// One process's handle to the network. Clones belong to the same process.
#[derive(Clone)]
pub(crate) struct SimHost {
    shared: Arc<SharedNetwork>,
    address: watch::Sender<IpAddr>,
    process: u64,
}

impl fmt::Debug for SimHost {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.ip().fmt(out)
    }
}

impl SimHost {
    /// Closes all of the process's connections and sockets, as the OS does when a process is
    /// killed.
    pub(crate) fn close_all_sockets(&self) {
        let mut state = self.shared.lock();
        if state.hosts.get(&self.ip()) == Some(&Some(self.process)) {
            state.hosts.insert(self.ip(), None);
            state.inboxes.retain(|address, _| address.ip() != self.ip());
            state.listeners.retain(|address, _| address.ip() != self.ip());
        }
        let connections: Vec<u64> = state.connections.keys().copied().collect();
        for number in connections {
            for end in 0..2 {
                let is_own = |connection: &SimConnection| connection.is_owned_by(end, self.process);
                if state.connections.get(&number).is_some_and(is_own) {
                    state.close_connection_side(&self.shared, number, end);
                }
            }
        }
    }

    /// Simulates one round trip to `peer`. Returns whether both packets arrived.
    async fn ping(&self, peer: SocketAddr) -> bool {
        let local = SocketAddr::new(self.ip(), 0);
        for (from, to) in [(local, peer), (peer, local)] {
            let time = self.shared.lock().random_latency(from.ip(), to.ip());
            let Some(queued) = self.shared.lock().link.send_packet(SYN_BYTES) else { return false };
            sleep(queued + time).await;
            let mut state = self.shared.lock();
            let arrives = state.is_rejected(from.ip(), to.ip()) || state.is_delivered(from, to);
            if !arrives || !state.hosts.contains_key(&peer.ip()) {
                return false;
            }
        }
        true
    }
}

impl SharedNetwork {
    fn lock(&self) -> MutexGuard<'_, NetworkState> {
        self.state.lock()
    }
}

impl NetworkState {
    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn random_latency(&mut self, from: IpAddr, to: IpAddr) -> Duration {
        let more = self.delay_max.saturating_sub(DELAY_MIN);
        DELAY_MIN + more.mul_f64(self.rng.f64()) + self.gray.lag(from, to)
    }

    fn is_link_up(&self, from: IpAddr, to: IpAddr) -> bool {
        let is_off = self.outage_until.is_some_and(|until| Instant::now() < until);
        let has_power = ![from, to].iter().any(|host| self.powered_off.contains(host));
        !is_off && has_power && !self.cut_links.contains(&(from, to))
    }

    /// Schedules `packet` to arrive at time `at`.
    fn schedule_packet_arrival(&mut self, shared: &SharedNetwork, at: Instant, packet: Packet) {
        let is_first = self.in_flight.first_key_value().is_none_or(|((first, _), _)| at < *first);
        let number = self.next_id();
        self.in_flight.insert((at, number), packet);
        if is_first {
            shared.reschedule.notify_one();
        }
    }

    fn handle_arrival(&mut self, shared: &SharedNetwork, packet: Packet) {
        match packet {
            Packet::Datagram { from, to, bytes } => {
                let is_lost = !self.is_delivered(from, to)
                    || self.udp_blocked.contains(&to.ip())
                    || self.gray.exceeds_mtu(to.ip(), bytes.len());
                if !is_lost
                    && let Some(inbox) = self.inboxes.get_mut(&to)
                    && inbox.datagrams.len() < DATAGRAMS_MAX
                {
                    inbox.datagrams.push_back((bytes, from));
                    inbox.waker.take().into_iter().for_each(Waker::wake);
                }
            }
            Packet::Bytes { connection, end } => self.deliver_segments(shared, connection, end),
            Packet::Reset { connection, end } => self.handle_tcp_reset(connection, end),
        }
    }
}

/// Delivers each packet at its arrival time.
async fn deliver_packets(shared: Arc<SharedNetwork>) {
    loop {
        let next = shared.lock().in_flight.first_key_value().map(|((at, _), _)| *at);
        let due = async {
            match next {
                Some(next) => sleep_until(next).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = due => {}
            () = shared.reschedule.notified() => continue,
        }
        let now = Instant::now();
        let mut state = shared.lock();
        while let Some(first) = state.in_flight.first_entry().filter(|first| first.key().0 <= now) {
            let packet = first.remove();
            state.handle_arrival(&shared, packet);
        }
    }
}

/// Minimum one-way latency.
const DELAY_MIN: Duration = Duration::from_micros(500);

/// Capacity of a UDP socket's receive queue.
const DATAGRAMS_MAX: usize = 1_024;
