//! A client and some agents that are connected in memory, and whose connections a test cuts or freezes.

#![allow(clippy::unwrap_used, clippy::must_use_candidate, reason = "only tests call it")]

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use lictor_base::accept::{Accept, ConnectionLimiter};
use lictor_base::model::limits::RPC_BODY_BYTES_MAX;
use lictor_base::tls::PeerRestriction;
use lictor_state::cluster::{
    RpcCall, RpcError, RpcFuture, RpcHandler, RpcMethod, RpcTransport as _,
};
use tokio::io::{DuplexStream, copy_bidirectional, duplex};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::rpc::serve::{Arrival, serve_streams};
use crate::rpc::{CLIENT_METRICS, Client, ClientOptions, Dial, HttpHandler, Lost, ServeOptions};

pub struct Network {
    pub client: Arc<Client<Memory>>,
    /// The address that the client says it serves.
    pub own: SocketAddr,
    pub memory: Memory,
}

/// Opens streams to agents in this process.
#[derive(Clone, Default)]
pub struct Memory(Arc<Mutex<Map>>);

#[derive(Default)]
struct Map {
    listeners: HashMap<SocketAddr, mpsc::UnboundedSender<DuplexStream>>,
    /// How each agent is connected.
    cables: HashMap<SocketAddr, watch::Sender<Cable>>,
    dialled: usize,
    /// How long a connection takes to open.
    delay: Duration,
    lost: Vec<SocketAddr>,
    /// What carries bytes from one end to the other.
    carriers: JoinSet<()>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Cable {
    #[default]
    Whole,
    /// Connections break, and new ones do not come about.
    Cut,
    /// Connections stay, and carry nothing.
    Frozen,
}

/// A server, and what it did.
pub struct Agent {
    pub address: SocketAddr,
    client: Arc<Client<Memory>>,
    log: Arc<Log>,
    stop: CancellationToken,
    server: tokio::sync::Mutex<JoinSet<()>>,
}

/// Answers as the body says.
#[derive(Default)]
pub struct Log {
    begun: watch::Sender<Vec<String>>,
    ended: watch::Sender<usize>,
}

/// Counts a call as ended when it is dropped.
struct Running<'a>(&'a Log);

impl Default for Network {
    fn default() -> Self {
        let memory = Memory::default();
        let own = address(100);
        let options = ClientOptions { own: Some(own), lost: memory.lost() };
        Self { client: Arc::new(Client::with(memory.clone(), options)), own, memory }
    }
}

impl Network {
    /// Starts an agent that takes three connections at most.
    pub fn agent(&self, number: u8) -> Agent {
        self.agent_with(number, None)
    }

    /// The same of one that answers HTTP.
    pub fn agent_with(&self, number: u8, http: Option<Arc<dyn HttpHandler>>) -> Agent {
        let address = address(number);
        let (log, stop) = (Arc::new(Log::default()), CancellationToken::new());
        let clients = Arc::new(ConnectionLimiter::new(CLIENT_METRICS, 100, 3));
        let options = ServeOptions { clients, lost: self.memory.lost(), http };
        let listener = self.memory.listen(address);
        let mut server = JoinSet::new();
        server.spawn(serve_streams(listener, log.clone(), options, stop.clone()));
        let (client, server) = (Arc::clone(&self.client), tokio::sync::Mutex::new(server));
        Agent { address, client, log, stop, server }
    }

    /// A stream to an agent, for a client that is none of ours.
    pub async fn connect(&self, agent: &Agent) -> DuplexStream {
        self.memory.dial(agent.address).await.unwrap()
    }

    pub fn cut(&self, number: u8) {
        self.set(number, Cable::Cut);
    }

    pub fn freeze(&self, number: u8) {
        self.set(number, Cable::Frozen);
    }

    pub fn mend(&self, number: u8) {
        self.set(number, Cable::Whole);
    }

    fn set(&self, number: u8, cable: Cable) {
        let address = address(number);
        self.memory.0.lock().unwrap().cables.entry(address).or_default().send_replace(cable);
    }

    /// How many connections were attempted.
    pub fn dialled(&self) -> usize {
        self.memory.0.lock().unwrap().dialled
    }

    /// Whose connections broke, in the order of their addresses; forgets them.
    pub fn lost(&self) -> Vec<SocketAddr> {
        let mut lost = std::mem::take(&mut self.memory.0.lock().unwrap().lost);
        lost.sort();
        lost
    }
}

impl Memory {
    /// Takes the streams that are opened to an address from now on.
    pub fn listen(&self, address: SocketAddr) -> Listener {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.0.lock().unwrap().listeners.insert(address, sender);
        Listener(tokio::sync::Mutex::new(receiver))
    }

    /// Connections take so long to open from now on.
    pub fn delay(&self, delay: Duration) {
        self.0.lock().unwrap().delay = delay;
    }

    fn lost(&self) -> Lost {
        let memory = self.clone();
        Arc::new(move |address| memory.0.lock().unwrap().lost.push(address))
    }
}

impl Arrival for DuplexStream {
    type Stream = Self;

    async fn open(self) -> io::Result<(Self, PeerRestriction)> {
        Ok((self, PeerRestriction::default()))
    }
}

impl Dial for Memory {
    type Stream = DuplexStream;
    type Raw = DuplexStream;

    async fn secure(&self, stream: DuplexStream, _: SocketAddr) -> io::Result<DuplexStream> {
        Ok(stream)
    }

    async fn dial(&self, to: SocketAddr) -> io::Result<DuplexStream> {
        let (mut cable, delay) = {
            let mut map = self.0.lock().unwrap();
            map.dialled += 1;
            (map.cables.entry(to).or_default().subscribe(), map.delay)
        };
        sleep(delay).await;
        let _ = cable.wait_for(|cable| *cable != Cable::Cut).await;
        let (near, mut near_end) = duplex(64 * 1024);
        let (far, mut far_end) = duplex(64 * 1024);
        let mut map = self.0.lock().unwrap();
        let listener = map.listeners.get(&to).filter(|listener| listener.send(far).is_ok());
        if listener.is_none() {
            return Err(io::Error::new(io::ErrorKind::ConnectionRefused, "connection refused"));
        }
        map.carriers.spawn(async move {
            tokio::select! {
                biased;
                _ = cable.wait_for(|cable| *cable != Cable::Whole) => {}
                _ = copy_bidirectional(&mut near_end, &mut far_end) => return,
            }
            let _ = cable.wait_for(|cable| *cable == Cable::Cut).await;
        });
        Ok(near)
    }
}

/// Where streams to an agent arrive.
pub struct Listener(tokio::sync::Mutex<mpsc::UnboundedReceiver<DuplexStream>>);

impl Accept for Listener {
    type Stream = DuplexStream;
    type Peer = SocketAddr;

    async fn accept(&self) -> io::Result<(DuplexStream, SocketAddr)> {
        match self.0.lock().await.recv().await {
            Some(stream) => Ok((stream, SocketAddr::from(([10, 0, 0, 100], 40_000)))),
            None => std::future::pending().await,
        }
    }
}

impl Agent {
    /// Calls it, with a minute's time; the answer, or why there is none.
    pub async fn ask(&self, body: &str) -> String {
        text(self.client.call(self.address, call(body)).await)
    }

    /// Stops it, and waits until it has.
    pub async fn stop(&self) {
        self.stop.cancel();
        while self.server.lock().await.join_next().await.is_some() {}
    }

    /// The calls that it has begun with, in their order.
    pub fn begun(&self) -> Vec<String> {
        self.log.begun.borrow().clone()
    }

    /// Waits until it has begun with a call.
    pub async fn begun_with(&self, body: &str) {
        let mut begun = self.log.begun.subscribe();
        begun.wait_for(|begun| begun.iter().any(|begun| begun == body)).await.unwrap();
    }

    /// Waits until so many calls have ended, with an answer or without.
    pub async fn ended(&self, count: usize) {
        self.log.ended.subscribe().wait_for(|ended| count <= *ended).await.unwrap();
    }
}

pub fn address(number: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, number], 8300))
}

pub fn call(body: &str) -> RpcCall {
    let body = Bytes::copy_from_slice(body.as_bytes());
    let timeout = Duration::from_secs(60);
    RpcCall { method: RpcMethod::Propose, body, timeout, connect_timeout: timeout }
}

/// An answer, or why there is none.
pub fn text(answer: Result<Bytes, RpcError>) -> String {
    match answer {
        Ok(body) => String::from_utf8(body.to_vec()).unwrap(),
        Err(fault) => fault.to_string(),
    }
}

impl RpcHandler for Log {
    fn handle(&self, _method: RpcMethod, body: Bytes) -> RpcFuture<'_> {
        if *body == *b"fixed" {
            return Box::pin(async { Ok(Bytes::from_static(b"fixed")) });
        }
        let text = String::from_utf8(body.to_vec()).unwrap();
        assert!(text != "panic", "at once");
        self.begun.send_modify(|begun| begun.push(text.clone()));
        let running = Running(self);
        Box::pin(async move {
            let _running = running;
            let (to, reason) = (SocketAddr::from(([10, 0, 0, 9], 8300)), "gone".to_owned());
            if let Some(ms) = text.strip_prefix("wait ") {
                sleep(Duration::from_millis(ms.trim_end().parse().unwrap())).await;
            }
            match text.as_str() {
                "refuse" => Err(RpcError::Refused("not now".to_owned())),
                "unsent" => Err(RpcError::Unsent { to, reason }),
                "unanswered" => Err(RpcError::Unanswered { to, reason }),
                "panic later" => {
                    sleep(Duration::from_millis(1)).await;
                    panic!("later")
                }
                "too much" => Ok(vec![0; RPC_BODY_BYTES_MAX + 1].into()),
                _ => Ok(body),
            }
        })
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.ended.send_modify(|ended| *ended += 1);
    }
}
