//! A simulated network: machines with addresses, between which datagrams and streams travel on virtual time.
//!
//! All that is sent takes a time. While its way is cut, a datagram is lost, and a stream repeats what it sends after ever
//! longer pauses, as TCP does. Ways are cut in each direction by itself.

mod stream;

mod sockets;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Waker;
use std::time::Duration;

use fastrand::Rng;
use lictor_base::model::lock::lock;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::sim::network::stream::{SimConnection, SimStream};

/// The network; clones are the same one.
#[derive(Clone)]
pub(crate) struct SimNetwork {
    shared: Arc<SharedNetwork>,
    _delivery_task: Arc<JoinSet<()>>,
}

struct SharedNetwork {
    state: Mutex<NetworkState>,
    /// Wakes the carrier: something is to arrive earlier than all else.
    reschedule: Notify,
}

struct NetworkState {
    /// Who has an address: the number of the process that uses it, if one runs there.
    hosts: BTreeMap<IpAddr, Option<u64>>,
    /// What the DNS of the machines says.
    hostnames: BTreeMap<String, IpAddr>,
    inboxes: BTreeMap<SocketAddr, DatagramInbox>,
    listeners: BTreeMap<SocketAddr, AcceptBacklog>,
    connections: BTreeMap<u64, SimConnection>,
    /// Ways on which everything is lost, by sender and receiver.
    cut_links: BTreeSet<(IpAddr, IpAddr)>,
    /// Machines whose firewall drops incoming datagrams.
    udp_blocked: BTreeSet<IpAddr>,
    /// Everything is lost before this moment.
    outage_until: Option<Instant>,
    /// The longest time that something takes.
    delay_max: Duration,
    /// What is on its way, by the moment of its arrival.
    in_flight: BTreeMap<(Instant, u64), Packet>,
    /// How many numbers were given to arrivals, connections and processes.
    last_id: u64,
    rng: Rng,
}

/// Where connections go that nobody has accepted yet, with the addresses that they are from.
type AcceptBacklog = mpsc::UnboundedSender<(SimStream, SocketAddr)>;

/// Datagrams that nobody has taken yet.
struct DatagramInbox {
    /// The process that it belongs to.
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
    /// What one end of a connection has sent.
    Bytes {
        connection: u64,
        end: usize,
    },
    /// The other side knows nothing of the connection.
    Reset {
        connection: u64,
        end: usize,
    },
}

impl SimNetwork {
    /// Needs a Tokio runtime.
    pub(crate) fn new(seed: u64) -> Self {
        let state = NetworkState {
            hosts: BTreeMap::new(),
            hostnames: BTreeMap::new(),
            inboxes: BTreeMap::new(),
            listeners: BTreeMap::new(),
            connections: BTreeMap::new(),
            cut_links: BTreeSet::new(),
            udp_blocked: BTreeSet::new(),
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

    /// The network as a new process on the machine at `ip` uses it.
    pub(crate) fn attach_host(&self, ip: IpAddr) -> SimHost {
        let mut state = self.shared.lock();
        let process = state.next_id();
        state.hosts.insert(ip, Some(process));
        SimHost { shared: Arc::clone(&self.shared), ip, process }
    }

    /// Has a name stand for an address from now on.
    pub(crate) fn set_hostname(&self, name: String, ip: IpAddr) {
        self.shared.lock().hostnames.insert(name, ip);
    }

    /// Has nobody be at an address any more.
    pub(crate) fn remove_host(&self, ip: IpAddr) {
        self.shared.lock().hosts.remove(&ip);
    }

    /// Loses what one machine sends to another from now on.
    pub(crate) fn cut_link(&self, from: IpAddr, to: IpAddr) {
        self.shared.lock().cut_links.insert((from, to));
    }

    /// Loses nothing of that any more.
    pub(crate) fn restore_link(&self, from: IpAddr, to: IpAddr) {
        self.shared.lock().cut_links.remove(&(from, to));
    }

    /// Drops all datagrams to a machine from now on. Streams are not affected.
    pub(crate) fn block_udp(&self, to: IpAddr) {
        self.shared.lock().udp_blocked.insert(to);
    }

    /// Loses everything for a time.
    pub(crate) fn start_outage(&self, time: Duration) {
        self.shared.lock().outage_until = Some(Instant::now() + time);
    }

    /// Loses nothing any more.
    pub(crate) fn heal(&self) {
        let mut state = self.shared.lock();
        state.cut_links.clear();
        state.udp_blocked.clear();
        state.outage_until = None;
    }

    /// What is sent takes up to this time from now on.
    pub(crate) fn set_delay_max(&self, max: Duration) {
        self.shared.lock().delay_max = max;
    }
}

/// The network as one process uses it; clones are the same process.
#[derive(Clone)]
pub(crate) struct SimHost {
    shared: Arc<SharedNetwork>,
    pub(crate) ip: IpAddr,
    process: u64,
}

impl SimHost {
    /// Ends all connections of the process, and everything that listens, as the system does when a process is killed.
    pub(crate) fn close(&self) {
        let mut state = self.shared.lock();
        if state.hosts.get(&self.ip) == Some(&Some(self.process)) {
            state.hosts.insert(self.ip, None);
            state.inboxes.retain(|address, _| address.ip() != self.ip);
            state.listeners.retain(|address, _| address.ip() != self.ip);
        }
        let connections: Vec<u64> = state.connections.keys().copied().collect();
        for number in connections {
            for end in 0..2 {
                let is_own = |connection: &SimConnection| connection.is_owned_by(end, self.process);
                if state.connections.get(&number).is_some_and(is_own) {
                    state.close_end(&self.shared, number, end);
                }
            }
        }
    }

    /// Waits as long as a question to another machine takes, and the answer; whether both arrive.
    async fn ping(&self, peer: IpAddr) -> bool {
        for (from, to) in [(self.ip, peer), (peer, self.ip)] {
            let time = self.shared.lock().random_latency();
            sleep(time).await;
            let state = self.shared.lock();
            if !state.is_link_up(from, to) || !state.hosts.contains_key(&peer) {
                return false;
            }
        }
        true
    }
}

impl SharedNetwork {
    fn lock(&self) -> MutexGuard<'_, NetworkState> {
        lock(&self.state)
    }
}

impl NetworkState {
    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn random_latency(&mut self) -> Duration {
        let more = self.delay_max.saturating_sub(DELAY_MIN);
        DELAY_MIN + more.mul_f64(self.rng.f64())
    }

    fn is_link_up(&self, from: IpAddr, to: IpAddr) -> bool {
        let is_off = self.outage_until.is_some_and(|until| Instant::now() < until);
        !is_off && !self.cut_links.contains(&(from, to))
    }

    /// Has something arrive at a moment.
    fn schedule(&mut self, shared: &SharedNetwork, at: Instant, packet: Packet) {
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
                let is_lost =
                    !self.is_link_up(from.ip(), to.ip()) || self.udp_blocked.contains(&to.ip());
                if let Some(inbox) = self.inboxes.get_mut(&to).filter(|_| !is_lost)
                    && inbox.datagrams.len() < DATAGRAMS_MAX
                {
                    inbox.datagrams.push_back((bytes, from));
                    inbox.waker.take().into_iter().for_each(Waker::wake);
                }
            }
            Packet::Bytes { connection, end } => self.deliver_segments(shared, connection, end),
            Packet::Reset { connection, end } => self.reset(connection, end),
        }
    }
}

/// Has everything arrive when its time has come.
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

/// The shortest time that something takes.
const DELAY_MIN: Duration = Duration::from_micros(500);

/// Datagrams that the system keeps for a process.
const DATAGRAMS_MAX: usize = 1_024;
