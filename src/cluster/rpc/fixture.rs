//! Provides an in-memory RPC network for tests, whose links can be broken or made to stop
//! transferring data.

#![allow(clippy::unwrap_used, clippy::must_use_candidate, reason = "only tests call it")]

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lictor_base::accept::{Accept, ConnectionLimiter};
use lictor_base::model::limits::{RPC_BODY_BYTES_MAX, RPC_HANDSHAKE_TIMEOUT};
use lictor_base::tls::PeerRestriction;
use lictor_state::cluster::{
    RpcCall, RpcError, RpcFuture, RpcHandler, RpcMethod, RpcTransport as _,
};
use parking_lot::Mutex;
use tokio::io::{DuplexStream, copy_bidirectional, duplex};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::rpc::serve::{IncomingStream, serve_streams};
use crate::rpc::{
    Dialer, DisconnectCallback, HttpConnectionHandler, RPC_CONNECTION_METRICS, RpcClient,
    RpcClientOptions, RpcServerOptions,
};

pub struct RpcTestNetwork {
    pub client: Arc<RpcClient<MemoryDialer>>,
    /// The RPC address that the client advertises in its handshake.
    pub client_addr: SocketAddr,
    pub dialer: MemoryDialer,
}

/// Opens in-memory streams to servers in this process.
#[derive(Clone, Default)]
pub struct MemoryDialer(Arc<Mutex<MemoryDialerState>>);

#[derive(Default)]
struct MemoryDialerState {
    listeners: HashMap<SocketAddr, mpsc::UnboundedSender<DuplexStream>>,
    links: HashMap<SocketAddr, watch::Sender<LinkStatus>>,
    dial_count: usize,
    /// Simulated latency of opening a connection.
    delay: Duration,
    disconnects: Vec<SocketAddr>,
    /// Tasks that copy bytes between the two ends of each connection.
    copy_tasks: JoinSet<()>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum LinkStatus {
    #[default]
    Up,
    /// Existing connections break, and new attempts hang.
    Cut,
    /// Connections stay open but transfer no data.
    Frozen,
}

/// An in-memory RPC server that records the calls that it handles.
pub struct TestRpcServer {
    pub address: SocketAddr,
    client: Arc<RpcClient<MemoryDialer>>,
    handler: Arc<ScriptedHandler>,
    stop: CancellationToken,
    server: tokio::sync::Mutex<JoinSet<()>>,
}

/// A handler whose behavior is selected by the request body, such as `wait 100` or `refuse`.
#[derive(Default)]
pub struct ScriptedHandler {
    started: watch::Sender<Vec<String>>,
    finished: watch::Sender<usize>,
}

/// Counts a call as finished when dropped.
struct RunningCallGuard<'a>(&'a ScriptedHandler);

impl Default for RpcTestNetwork {
    fn default() -> Self {
        let dialer = MemoryDialer::default();
        let client_addr = server_address(100);
        let options = RpcClientOptions {
            local_addr: Some(client_addr),
            on_disconnect: dialer.disconnect_callback(),
        };
        Self {
            client: Arc::new(RpcClient::with_dialer(dialer.clone(), options)),
            client_addr,
            dialer,
        }
    }
}

impl RpcTestNetwork {
    /// Starts a server that accepts at most three connections.
    pub fn start_server(&self, number: u8) -> TestRpcServer {
        self.start_server_with_http(number, None)
    }

    /// Starts a server with an optional handler for HTTP connections.
    pub fn start_server_with_http(
        &self,
        number: u8,
        http: Option<Arc<dyn HttpConnectionHandler>>,
    ) -> TestRpcServer {
        let address = server_address(number);
        let handler = Arc::new(ScriptedHandler::default());
        let stop = CancellationToken::new();
        let limiter = Arc::new(ConnectionLimiter::new(RPC_CONNECTION_METRICS, 100, 3));
        let options = RpcServerOptions {
            handshake_timeout: RPC_HANDSHAKE_TIMEOUT,
            limiter,
            on_disconnect: self.dialer.disconnect_callback(),
            http,
            enrolment: None,
        };
        let listener = self.dialer.listen(address);
        let mut server = JoinSet::new();
        server.spawn(serve_streams(listener, handler.clone(), options, stop.clone()));
        let client = Arc::clone(&self.client);
        let server = tokio::sync::Mutex::new(server);
        TestRpcServer { address, client, handler, stop, server }
    }

    /// Opens a raw stream to a server, without the RPC handshake.
    pub async fn connect(&self, agent: &TestRpcServer) -> DuplexStream {
        self.dialer.dial(agent.address).await.unwrap()
    }

    pub fn cut_link(&self, number: u8) {
        self.set_link_status(number, LinkStatus::Cut);
    }

    pub fn freeze_link(&self, number: u8) {
        self.set_link_status(number, LinkStatus::Frozen);
    }

    pub fn restore_link(&self, number: u8) {
        self.set_link_status(number, LinkStatus::Up);
    }

    fn set_link_status(&self, number: u8, status: LinkStatus) {
        let address = server_address(number);
        self.dialer.0.lock().links.entry(address).or_default().send_replace(status);
    }

    /// Returns the number of connection attempts so far.
    pub fn dial_count(&self) -> usize {
        self.dialer.0.lock().dial_count
    }

    /// Returns and clears the addresses passed to the disconnect callback, sorted.
    pub fn take_disconnects(&self) -> Vec<SocketAddr> {
        let mut disconnects = std::mem::take(&mut self.dialer.0.lock().disconnects);
        disconnects.sort();
        disconnects
    }
}

impl MemoryDialer {
    /// Returns a listener that accepts future connections to `address`.
    pub fn listen(&self, address: SocketAddr) -> MemoryListener {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.0.lock().listeners.insert(address, sender);
        MemoryListener(tokio::sync::Mutex::new(receiver))
    }

    pub fn set_dial_delay(&self, delay: Duration) {
        self.0.lock().delay = delay;
    }

    fn disconnect_callback(&self) -> DisconnectCallback {
        let dialer = self.clone();
        Arc::new(move |address| dialer.0.lock().disconnects.push(address))
    }
}

impl IncomingStream for DuplexStream {
    type Stream = Self;

    async fn accept_tls(self) -> io::Result<(Self, PeerRestriction)> {
        Ok((self, PeerRestriction::default()))
    }
}

impl Dialer for MemoryDialer {
    type Stream = DuplexStream;
    type RawStream = DuplexStream;

    async fn upgrade_tls(&self, stream: DuplexStream, _: SocketAddr) -> io::Result<DuplexStream> {
        Ok(stream)
    }

    async fn dial(&self, to: SocketAddr) -> io::Result<DuplexStream> {
        let (mut status, delay) = {
            let mut state = self.0.lock();
            state.dial_count += 1;
            (state.links.entry(to).or_default().subscribe(), state.delay)
        };
        sleep(delay).await;
        let _ = status.wait_for(|status| *status != LinkStatus::Cut).await;
        let (near, mut near_end) = duplex(64 * 1024);
        let (far, mut far_end) = duplex(64 * 1024);
        let mut state = self.0.lock();
        let listener = state.listeners.get(&to).filter(|listener| listener.send(far).is_ok());
        if listener.is_none() {
            return Err(io::Error::new(io::ErrorKind::ConnectionRefused, "connection refused"));
        }
        state.copy_tasks.spawn(async move {
            tokio::select! {
                biased;
                _ = status.wait_for(|status| *status != LinkStatus::Up) => {}
                _ = copy_bidirectional(&mut near_end, &mut far_end) => return,
            }
            let _ = status.wait_for(|status| *status == LinkStatus::Cut).await;
        });
        Ok(near)
    }
}

pub struct MemoryListener(tokio::sync::Mutex<mpsc::UnboundedReceiver<DuplexStream>>);

impl Accept for MemoryListener {
    type Stream = DuplexStream;
    type Peer = SocketAddr;

    async fn accept_connection(&self) -> io::Result<(DuplexStream, SocketAddr)> {
        match self.0.lock().await.recv().await {
            Some(stream) => Ok((stream, SocketAddr::from(([10, 0, 0, 100], 40_000)))),
            None => std::future::pending().await,
        }
    }
}

impl TestRpcServer {
    /// Calls the server with a one-minute timeout, and returns the response or the error as a
    /// string.
    pub async fn request(&self, body: &str) -> String {
        format_response(self.client.call(self.address, test_call(body)).await)
    }

    /// Stops the server and waits for it to exit.
    pub async fn stop(&self) {
        self.stop.cancel();
        while self.server.lock().await.join_next().await.is_some() {}
    }

    /// Returns the bodies of the calls that have started, in order.
    pub fn started_calls(&self) -> Vec<String> {
        self.handler.started.borrow().clone()
    }

    /// Waits until the server has started a call with this body.
    pub async fn wait_until_started(&self, body: &str) {
        let mut started = self.handler.started.subscribe();
        started.wait_for(|started| started.iter().any(|started| started == body)).await.unwrap();
    }

    /// Waits until `count` calls have completed or been cancelled.
    pub async fn wait_until_finished(&self, count: usize) {
        self.handler.finished.subscribe().wait_for(|finished| count <= *finished).await.unwrap();
    }
}

pub fn server_address(number: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, number], 8300))
}

pub fn test_call(body: &str) -> RpcCall {
    let body = Bytes::copy_from_slice(body.as_bytes());
    let timeout = Duration::from_secs(60);
    RpcCall { method: RpcMethod::Propose, body, timeout, connect_timeout: timeout }
}

/// Returns the response body or the error message as a string.
pub fn format_response(response: Result<Bytes, RpcError>) -> String {
    match response {
        Ok(body) => String::from_utf8(body.to_vec()).unwrap(),
        Err(error) => error.to_string(),
    }
}

impl RpcHandler for ScriptedHandler {
    fn handle(&self, _method: RpcMethod, body: Bytes) -> RpcFuture<'_> {
        if *body == *b"fixed" {
            return Box::pin(async { Ok(Bytes::from_static(b"fixed")) });
        }
        let text = String::from_utf8(body.to_vec()).unwrap();
        assert!(text != "panic", "at once");
        self.started.send_modify(|started| started.push(text.clone()));
        let running = RunningCallGuard(self);
        Box::pin(async move {
            let _running = running;
            let to = SocketAddr::from(([10, 0, 0, 9], 8300));
            let reason = "gone".to_owned();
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

impl Drop for RunningCallGuard<'_> {
    fn drop(&mut self) {
        self.0.finished.send_modify(|finished| *finished += 1);
    }
}
