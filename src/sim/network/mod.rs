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
pub(crate) struct Network {
    shared: Arc<Wires>,
    _carrier: Arc<JoinSet<()>>,
}

struct Wires {
    links: Mutex<Links>,
    /// Wakes the carrier: something is to arrive earlier than all else.
    hurried: Notify,
}

struct Links {
    /// Who has an address: the number of the process that uses it, if one runs there.
    machines: BTreeMap<IpAddr, Option<u64>>,
    /// What the DNS of the machines says.
    names: BTreeMap<String, IpAddr>,
    inboxes: BTreeMap<SocketAddr, Inbox>,
    listeners: BTreeMap<SocketAddr, Backlog>,
    connections: BTreeMap<u64, SimConnection>,
    /// Ways on which everything is lost, by sender and receiver.
    cut: BTreeSet<(IpAddr, IpAddr)>,
    /// Machines whose firewall drops incoming datagrams.
    udp_blocked: BTreeSet<IpAddr>,
    /// Everything is lost before this moment.
    off_until: Option<Instant>,
    /// The longest time that something takes.
    delay_max: Duration,
    /// What is on its way, by the moment of its arrival.
    arrivals: BTreeMap<(Instant, u64), NetworkArrival>,
    /// How many numbers were given to arrivals, connections and processes.
    count: u64,
    rng: Rng,
}

/// Where connections go that nobody has accepted yet, with the addresses that they are from.
type Backlog = mpsc::UnboundedSender<(SimStream, SocketAddr)>;

/// Datagrams that nobody has taken yet.
struct Inbox {
    /// The process that it belongs to.
    process: u64,
    datagrams: VecDeque<(Vec<u8>, SocketAddr)>,
    waker: Option<Waker>,
}

enum NetworkArrival {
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

impl Network {
    /// Needs a Tokio runtime.
    pub(crate) fn new(seed: u64) -> Self {
        let links = Links {
            machines: BTreeMap::new(),
            names: BTreeMap::new(),
            inboxes: BTreeMap::new(),
            listeners: BTreeMap::new(),
            connections: BTreeMap::new(),
            cut: BTreeSet::new(),
            udp_blocked: BTreeSet::new(),
            off_until: None,
            delay_max: DELAY_MIN,
            arrivals: BTreeMap::new(),
            count: 0,
            rng: Rng::with_seed(seed),
        };
        let shared = Arc::new(Wires { links: Mutex::new(links), hurried: Notify::new() });
        let mut carrier = JoinSet::new();
        carrier.spawn(carry(Arc::clone(&shared)));
        Self { shared, _carrier: Arc::new(carrier) }
    }

    /// The network as a new process on the machine at `ip` uses it.
    pub(crate) fn host(&self, ip: IpAddr) -> Host {
        let mut links = self.shared.lock();
        let process = links.number();
        links.machines.insert(ip, Some(process));
        Host { shared: Arc::clone(&self.shared), ip, process }
    }

    /// Has a name stand for an address from now on.
    pub(crate) fn name(&self, name: String, ip: IpAddr) {
        self.shared.lock().names.insert(name, ip);
    }

    /// Has nobody be at an address any more.
    pub(crate) fn vacate(&self, ip: IpAddr) {
        self.shared.lock().machines.remove(&ip);
    }

    /// Loses what one machine sends to another from now on.
    pub(crate) fn cut(&self, from: IpAddr, to: IpAddr) {
        self.shared.lock().cut.insert((from, to));
    }

    /// Loses nothing of that any more.
    pub(crate) fn connect(&self, from: IpAddr, to: IpAddr) {
        self.shared.lock().cut.remove(&(from, to));
    }

    /// Drops all datagrams to a machine from now on. Streams are not affected.
    pub(crate) fn block_udp(&self, to: IpAddr) {
        self.shared.lock().udp_blocked.insert(to);
    }

    /// Loses everything for a time.
    pub(crate) fn switch_off(&self, time: Duration) {
        self.shared.lock().off_until = Some(Instant::now() + time);
    }

    /// Loses nothing any more.
    pub(crate) fn heal(&self) {
        let mut links = self.shared.lock();
        links.cut.clear();
        links.udp_blocked.clear();
        links.off_until = None;
    }

    /// What is sent takes up to this time from now on.
    pub(crate) fn delay(&self, max: Duration) {
        self.shared.lock().delay_max = max;
    }
}

/// The network as one process uses it; clones are the same process.
#[derive(Clone)]
pub(crate) struct Host {
    shared: Arc<Wires>,
    pub(crate) ip: IpAddr,
    process: u64,
}

impl Host {
    /// Ends all connections of the process, and everything that listens, as the system does when a process is killed.
    pub(crate) fn close(&self) {
        let mut links = self.shared.lock();
        if links.machines.get(&self.ip) == Some(&Some(self.process)) {
            links.machines.insert(self.ip, None);
            links.inboxes.retain(|address, _| address.ip() != self.ip);
            links.listeners.retain(|address, _| address.ip() != self.ip);
        }
        let connections: Vec<u64> = links.connections.keys().copied().collect();
        for number in connections {
            for end in 0..2 {
                let is_own = |connection: &SimConnection| connection.is_of(end, self.process);
                if links.connections.get(&number).is_some_and(is_own) {
                    links.hang_up(&self.shared, number, end);
                }
            }
        }
    }

    /// Waits as long as a question to another machine takes, and the answer; whether both arrive.
    async fn is_answered(&self, by: IpAddr) -> bool {
        for (from, to) in [(self.ip, by), (by, self.ip)] {
            let time = self.shared.lock().latency();
            sleep(time).await;
            let links = self.shared.lock();
            if !links.is_whole(from, to) || !links.machines.contains_key(&by) {
                return false;
            }
        }
        true
    }
}

impl Wires {
    fn lock(&self) -> MutexGuard<'_, Links> {
        lock(&self.links)
    }
}

impl Links {
    fn number(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    fn latency(&mut self) -> Duration {
        let more = self.delay_max.saturating_sub(DELAY_MIN);
        DELAY_MIN + more.mul_f64(self.rng.f64())
    }

    fn is_whole(&self, from: IpAddr, to: IpAddr) -> bool {
        let is_off = self.off_until.is_some_and(|until| Instant::now() < until);
        !is_off && !self.cut.contains(&(from, to))
    }

    /// Has something arrive at a moment.
    fn send(&mut self, shared: &Wires, at: Instant, arrival: NetworkArrival) {
        let is_first = self.arrivals.first_key_value().is_none_or(|((first, _), _)| at < *first);
        let number = self.number();
        self.arrivals.insert((at, number), arrival);
        if is_first {
            shared.hurried.notify_one();
        }
    }

    fn arrive(&mut self, shared: &Wires, arrival: NetworkArrival) {
        match arrival {
            NetworkArrival::Datagram { from, to, bytes } => {
                let is_lost =
                    !self.is_whole(from.ip(), to.ip()) || self.udp_blocked.contains(&to.ip());
                if let Some(inbox) = self.inboxes.get_mut(&to).filter(|_| !is_lost)
                    && inbox.datagrams.len() < DATAGRAMS_MAX
                {
                    inbox.datagrams.push_back((bytes, from));
                    inbox.waker.take().into_iter().for_each(Waker::wake);
                }
            }
            NetworkArrival::Bytes { connection, end } => self.deliver(shared, connection, end),
            NetworkArrival::Reset { connection, end } => self.reset(connection, end),
        }
    }
}

/// Has everything arrive when its time has come.
async fn carry(shared: Arc<Wires>) {
    loop {
        let next = shared.lock().arrivals.first_key_value().map(|((at, _), _)| *at);
        let due = async {
            match next {
                Some(next) => sleep_until(next).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = due => {}
            () = shared.hurried.notified() => continue,
        }
        let now = Instant::now();
        let mut links = shared.lock();
        while let Some(first) = links.arrivals.first_entry().filter(|first| first.key().0 <= now) {
            let arrival = first.remove();
            links.arrive(&shared, arrival);
        }
    }
}

/// The shortest time that something takes.
const DELAY_MIN: Duration = Duration::from_micros(500);

/// Datagrams that the system keeps for a process.
const DATAGRAMS_MAX: usize = 1_024;
