//! Gossips on behalf of all light agents, from one pair of sockets.
//!
//! They join, answer probes and exchanges, and report dead members to the servers. They do not gossip
//! with each other, which the simulation in `src/cluster/gossip/tests` covers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::mem::MaybeUninit;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lictor_cluster::gossip::LARGE_POOL_MIN;
use lictor_cluster::remote::{decode_message, encode_message};
use nix::libc::MSG_TRUNC;
use parking_lot::Mutex;
use serde_json::{Value, json};
use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, interval, timeout};

use crate::io_error;
use crate::machine::Machine;
use crate::site::{SERVERS, address};

pub(crate) struct LightPool {
    socket: UdpSocket,
    /// The members that have joined, and have not lost power.
    live: Mutex<BTreeSet<Machine>>,
    /// The generation of each member that has had to refute its death.
    generations: Mutex<BTreeMap<Machine, u64>>,
    /// The gossip identities of the servers, by address.
    servers: Mutex<BTreeMap<SocketAddr, Value>>,
    /// Keeps the joins within the open file limit.
    streams: Semaphore,
}

impl LightPool {
    /// The caller must be in a network namespace that has only loopback addresses.
    ///
    /// The pool answers on `runtime`, which must have no other work. A real agent answers a probe at
    /// once, however busy the other agents are.
    pub(crate) fn start(runtime: &Handle, tasks: &mut JoinSet<()>) -> io::Result<Arc<Self>> {
        let wildcard = SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT));
        let _context = runtime.enter();
        let listener = TcpSocket::new_v4()?;
        let socket = std::net::UdpSocket::bind(wildcard)?;
        listener.bind(wildcard)?;
        socket.set_nonblocking(true)?;
        SockRef::from(&socket).set_recv_buffer_size(1 << 22)?;
        let socket = UdpSocket::from_std(socket)?;
        let streams = Semaphore::new(STREAMS_MAX);
        let pool = Arc::new(Self {
            socket,
            live: Mutex::default(),
            generations: Mutex::default(),
            servers: Mutex::default(),
            streams,
        });
        tasks.spawn(Arc::clone(&pool).serve_datagrams());
        tasks.spawn(Arc::clone(&pool).serve_streams(listener.listen(4_096)?));
        Ok(pool)
    }

    pub(crate) fn is_live(&self, machine: Machine) -> bool {
        self.live.lock().contains(&machine)
    }

    /// Makes one attempt to join, and returns the bytes that the seeds have sent.
    pub(crate) async fn join(&self, machine: Machine) -> Option<u64> {
        let is_large = LARGE_POOL_MIN <= self.live.lock().len();
        let join = |offset| self.join_seed(machine, machine.server(offset), is_large);
        let mut first = Box::pin(join(0));
        let bytes = match timeout(HEAD_START * is_large.into(), &mut first).await {
            Ok(Some(bytes)) if is_large => bytes,
            early => {
                let first = async { if let Ok(result) = early { result } else { first.await } };
                let results = <[_; 3]>::from(tokio::join!(first, join(1), join(2)));
                results.into_iter().flatten().reduce(|sum, bytes| sum + bytes)?
            }
        };
        Some(bytes)
    }

    /// Announces a member and its tags to the servers that it has not joined.
    pub(crate) fn deliver_tags(&self, machine: Machine) {
        let tags = encode_message(&json!({"n": machine.name(), "t": versioned_tags(machine)}));
        let length = u16::try_from(tags.len()).unwrap_or_default().to_be_bytes();
        self.send_to_servers(
            machine,
            &[&self.encode_update(machine, ALIVE), &length[..], &tags].concat(),
        );
    }

    /// Silences `dead`. Each survivor then keeps probing random members, and reports the dead ones.
    pub(crate) async fn lose_power(self: Arc<Self>, dead: Vec<Machine>) {
        self.live.lock().retain(|it| dead.binary_search(it).is_err());
        let live = Vec::from_iter(self.live.lock().clone());
        let mut rng = fastrand::Rng::with_seed(1);
        let mut suspicions = VecDeque::new();
        let mut ticks = interval(PROBE_PERIOD / TICKS_PER_PROBE);
        ticks.reset_after(PROBE_PERIOD);
        for probers in live.chunks(live.len().div_ceil(TICKS_PER_PROBE as usize)).cycle() {
            ticks.tick().await;
            for &prober in probers {
                if let Some(&suspect) = dead.get(rng.usize(..live.len() + dead.len())) {
                    self.send_to_servers(prober, &self.encode_update(suspect, SUSPECT));
                    suspicions.push_back((Instant::now() + SUSPICION_TIMEOUT, prober, suspect));
                }
            }
            let due = suspicions.partition_point(|(deadline, ..)| *deadline <= Instant::now());
            for (_, prober, suspect) in suspicions.drain(..due) {
                self.send_to_servers(prober, &self.encode_update(suspect, DOWN));
            }
        }
    }

    async fn join_seed(&self, machine: Machine, seed: u8, is_large: bool) -> Option<u64> {
        let exchange = async |frame: Value| {
            let _permit = self.streams.acquire().await;
            let exchange = async {
                let mut stream = machine.connect(address(seed, 8301)).await?;
                stream.write_all(&encode_frame(&frame)).await?;
                discard_input(&stream).await
            };
            timeout(EXCHANGE_TIMEOUT, exchange).await.ok()?.ok().filter(|bytes| 0 < *bytes)
        };
        let list_bytes = exchange(json!({"m": self.identity(machine), "d": "dc1"})).await?;
        self.live.lock().insert(machine);
        let filter = if is_large { json!({"n": machine.name()}) } else { json!({"c": 0}) };
        let own = json!({"m": self.identity(machine), "d": "dc1", "r": [self.record(machine)], "w": filter});
        Some(list_bytes + exchange(own).await?)
    }

    async fn serve_datagrams(self: Arc<Self>) {
        let mut buffer = [0; 1_500];
        while let Ok((length, source)) = self.socket.recv_from(&mut buffer).await {
            if let Some(Ok(header)) = buffer.get(5..length).map(decode_message) {
                self.answer_probe(&header, source);
            }
        }
    }

    fn answer_probe(&self, header: &Value, source: SocketAddr) -> Option<()> {
        let sender = header.get("f")?;
        let target = header.get("t")?;
        if (0..SERVERS).any(|it| address(it, 8301) == source) {
            self.servers.lock().insert(source, sender.clone());
        }
        let find_machine = |it: &Value| Machine::at(it.get("a")?.as_str()?.parse().ok()?);
        let is_live = |it| find_machine(it).map(|it| self.is_live(it));
        let kind = match header.get("k")?.as_u64().filter(|_| is_live(target) == Some(true))? {
            PING => ACK,
            PING_REQUEST if is_live(header.get("o")?)? => FORWARDED_ACK,
            DECLARED_DEAD => {
                let machine = find_machine(target)?;
                let generation = target.get("g")?.as_u64()? + 1;
                self.generations
                    .lock()
                    .entry(machine)
                    .and_modify(|it| *it = generation.max(*it))
                    .or_insert(generation);
                self.deliver_tags(machine);
                return None;
            }
            _ => return None,
        };
        let probe = header.get("p");
        let other = header.get("o");
        let reply = json!({"f": target, "i": 0, "t": sender, "k": kind, "p": probe, "o": other});
        self.send(source, &reply, &[0, 0]);
        Some(())
    }

    fn send_to_servers(&self, sender: Machine, payload: &[u8]) {
        for (to, server) in &*self.servers.lock() {
            self.send(
                *to,
                &json!({"f": self.identity(sender), "i": 0, "t": server, "k": GOSSIP}),
                payload,
            );
        }
    }

    fn send(&self, to: SocketAddr, header: &Value, payload: &[u8]) {
        let mut datacenter = flate2::Crc::new();
        datacenter.update(b"dc1");
        let datagram =
            [&[VERSION], &datacenter.sum().to_be_bytes()[..], &encode_message(header), payload];
        // Gossip tolerates a lost datagram.
        let _ = self.socket.try_send_to(&datagram.concat(), to);
    }

    async fn serve_streams(self: Arc<Self>, listener: TcpListener) {
        let mut streams = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            while streams.try_join_next().is_some() {}
            streams.spawn(Arc::clone(&self).answer_exchange(stream));
        }
    }

    async fn answer_exchange(self: Arc<Self>, mut stream: TcpStream) -> io::Result<u64> {
        let machine =
            Machine::at(stream.local_addr()?).ok_or_else(|| io_error("no such member"))?;
        if self.is_live(machine) {
            stream.read_u8().await?;
            let mut request = vec![0; stream.read_u32().await? as usize];
            stream.read_exact(&mut request).await?;
            let request: Value = decode_message(&request).map_err(io::Error::other)?;
            let members: Vec<_> = match request.pointer("/w/n") {
                Some(_) => vec![machine],
                None => self.live.lock().iter().copied().collect(),
            };
            for chunk in members.chunks(RECORDS_PER_FRAME) {
                let records: Vec<_> = chunk.iter().map(|it| self.record(*it)).collect();
                let continues = chunk.last() != members.last();
                let frame =
                    json!({"m": self.identity(machine), "d": "dc1", "r": records, "c": continues});
                stream.write_all(&encode_frame(&frame)).await?;
                yield_now().await;
            }
        }
        discard_input(&stream).await
    }

    fn identity(&self, machine: Machine) -> Value {
        let generation = self.generations.lock().get(&machine).copied();
        let generation = generation.unwrap_or(GENERATION + u64::from(machine.0));
        json!({"n": machine.name(), "a": gossip_address(machine), "g": generation})
    }

    fn record(&self, machine: Machine) -> Value {
        json!({"m": self.identity(machine), "i": 0, "s": ALIVE, "t": versioned_tags(machine)})
    }

    fn encode_update(&self, machine: Machine, state: u8) -> Vec<u8> {
        [&[0, 1], &*encode_message(&json!({"m": self.identity(machine), "i": 0, "s": state}))]
            .concat()
    }
}

pub(crate) fn gossip_address(machine: Machine) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(machine.ip()), PORT)
}

/// Counts the bytes until the end of the stream. With `MSG_TRUNC`, the kernel does not copy them.
async fn discard_input(stream: &TcpStream) -> io::Result<u64> {
    let discard =
        || SockRef::from(stream).recv_with_flags(&mut [MaybeUninit::uninit(); 1 << 14], MSG_TRUNC);
    let mut total = 0;
    loop {
        match stream.async_io(Interest::READABLE, discard).await? {
            0 => return Ok(total),
            bytes => total += bytes as u64,
        }
    }
}

fn versioned_tags(machine: Machine) -> Value {
    json!({"v": GENERATION, "t": {
        "role": "node", "dc": "dc1", "id": machine.id(), "build": "1.8.7:0123abcd", "acls": "0",
        "segment": "", "vsn": "2", "vsn_min": "2", "vsn_max": "3", "problems": "none",
    }})
}

fn encode_frame(frame: &Value) -> Bytes {
    let body = encode_message(frame);
    let length = u32::try_from(body.len()).unwrap_or_default().to_be_bytes();
    [&[VERSION], &length[..], &body].concat().into()
}

const PORT: u16 = 7301;
const STREAMS_MAX: usize = 4_096;
const TICKS_PER_PROBE: u32 = 50;
const GENERATION: u64 = 1_790_000_000_000;

// The timing of a real agent.
const HEAD_START: Duration = Duration::from_millis(500);
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_PERIOD: Duration = Duration::from_millis(500);
const SUSPICION_TIMEOUT: Duration = Duration::from_secs(3);

// The wire format, which `src/cluster/gossip/wire` describes.
const VERSION: u8 = 0x81;
const RECORDS_PER_FRAME: usize = 48;
const PING: u64 = 1;
const ACK: u64 = 2;
const PING_REQUEST: u64 = 3;
const FORWARDED_ACK: u64 = 6;
const GOSSIP: u64 = 9;
const DECLARED_DEAD: u64 = 11;
const ALIVE: u8 = 1;
const SUSPECT: u8 = 2;
const DOWN: u8 = 3;
