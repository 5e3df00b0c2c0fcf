//! Runs an agent on a simulated host, through the same code as `lictor agent`, and gives the
//! simulator access to it.

use std::io;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use lictor_base::accept::Accept;
use lictor_base::model::cluster::gossip_key::{GossipKey, KeyringOperation};
use lictor_base::model::cluster::member::Member;
use lictor_base::network::Network;
use lictor_base::supervise::TaskGroup;
use lictor_base::tls::AgentTls;
use lictor_cluster::raft::fixture::{SimDisk, start_on_sim_disk};
use lictor_cluster::raft::{RaftNode, RaftNodeError, RaftOptions};
use lictor_cluster::remote::{CatalogCache, ServerRoute};
use lictor_config::{Config, ConfigSources};
pub(crate) use lictor_dns::responder::primary::sign_request;
use lictor_dns::responder::query::QueryOptions;
use lictor_dns::responder::{self, DnsTransport, IncomingQuery};
use lictor_state::cluster::Proposer;
use lictor_state::publish::{ViewPublisher, ViewReader};
use parking_lot::Mutex;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::address::interfaces::HostInterfaces;
use crate::api_backend::RunningAgentHandle;
use crate::catalog_access::{CatalogBackend, RemoteCatalog};
use crate::cluster::ClusterRole;
use crate::cluster::sockets::{ClusterSockets, RpcListener};
use crate::diagnostics::problems::ProblemExchange;
use crate::dns::DnsSockets;
use crate::dns::handler::DnsHandler;
use crate::host::{Host, ProcessResources};
use crate::http::HttpListener;
use crate::process::banner::Banner;
use crate::process::open_files::OpenFileBudget;
use crate::running::{AgentSignals, StopSignal};
use crate::sim::SimHost;
pub(crate) use crate::sim::SimListener;
use crate::sockets::ServerSockets;
use crate::telemetry::log::LogHandle;
use crate::telemetry::metrics::MetricsRecorder;
use crate::{ServerError, load_config, run_agent};

pub(crate) struct FixtureOptions {
    pub(crate) sources: ConfigSources,
    pub(crate) host: SimHost,
    /// The server's simulated disk. `None` for a client agent.
    pub(crate) disk: Option<SimDisk>,
    /// Cancelling this token acts as SIGTERM.
    pub(crate) terminate: CancellationToken,
    /// Cancelling this parent of `terminate` acts as SIGINT instead.
    pub(crate) interrupt: CancellationToken,
    /// Is called as soon as the agent serves requests.
    pub(crate) on_start: Box<dyn Fn(FixtureAgent) + Send + Sync>,
}

/// Runs an agent until it exits.
pub(crate) async fn run(options: FixtureOptions) -> Result<ExitCode, ServerError> {
    let parent = options.interrupt.clone();
    let stop = stream::once(options.terminate.clone().cancelled_owned()).map(move |()| {
        if parent.is_cancelled() { StopSignal::Interrupt } else { StopSignal::Terminate }
    });
    let signals = AgentSignals {
        stop: stop.chain(stream::pending()).boxed(),
        hangup: stream::pending().boxed(),
    };
    let (http, connections) = mpsc::unbounded_channel();
    let host = SimulatedHost { options, http, connections: Mutex::new(Some(connections)) };
    let sources = &host.options.sources;
    run_agent(load_config(sources)?, sources, &host, signals).await
}

struct SimulatedHost {
    options: FixtureOptions,
    http: mpsc::UnboundedSender<DuplexStream>,
    connections: Mutex<Option<mpsc::UnboundedReceiver<DuplexStream>>>,
}

impl Host for SimulatedHost {
    fn network(&self) -> Network {
        Network::Simulated(Arc::new(self.options.host.clone()))
    }

    fn interfaces(&self) -> Arc<dyn HostInterfaces> {
        Arc::new(self.options.host.clone())
    }

    fn bind_cluster_sockets(&self, config: &Config) -> Result<ClusterSockets, ServerError> {
        let host = &self.options.host;
        let rpc_port = if config.server { config.ports.server } else { None };
        Ok(ClusterSockets {
            rpc: rpc_port.map(|port| RpcListener::Simulated(host.listen(port), port)),
            lan: config.ports.serf_lan.map(|port| host.bind_gossip_sockets(port)),
            ..ClusterSockets::default()
        })
    }

    fn bind_sockets(&self, config: &Config, _: &AgentTls) -> Result<ServerSockets, ServerError> {
        let cluster = self.bind_cluster_sockets(config)?;
        let loopback = LoopbackListener(self.connections.lock().take().unwrap().into());
        Ok(ServerSockets {
            http: vec![HttpListener::Simulated(loopback)],
            dns: DnsSockets::default(),
            cluster,
            cluster_bind_error: None,
            warnings: Vec::new(),
        })
    }

    fn set_up_process(
        &self,
        config: &Config,
        _: &Banner<'_>,
    ) -> Result<ProcessResources, ServerError> {
        Ok(ProcessResources {
            log: LogHandle::detached(),
            metrics: MetricsRecorder::new(config.metric_names.clone()),
            files: OpenFileBudget::from_limit(OPEN_FILES),
        })
    }

    fn start_raft(
        &self,
        options: RaftOptions,
        publisher: ViewPublisher,
    ) -> BoxFuture<'_, Result<RaftNode, RaftNodeError>> {
        Box::pin(start_on_sim_disk(self.options.disk.as_ref().unwrap(), options, publisher))
    }

    fn attach(
        &self,
        handle: &Arc<RunningAgentHandle>,
        backend: &CatalogBackend,
        _: &mut TaskGroup<'_>,
    ) {
        let handle = Arc::clone(handle);
        let backend = backend.clone();
        let http = self.http.clone();
        (self.options.on_start)(FixtureAgent { handle, backend, http });
    }

    fn report_ready(&self, _: &Config, _: &Banner<'_>) {}
}

/// Accepts the HTTP connections of programs on the agent's host, which no network fault affects.
pub(crate) struct LoopbackListener(tokio::sync::Mutex<mpsc::UnboundedReceiver<DuplexStream>>);

impl Accept for LoopbackListener {
    type Stream = DuplexStream;
    type Peer = ();

    async fn accept_connection(&self) -> io::Result<(DuplexStream, ())> {
        let stream = self.0.lock().await.recv().await;
        Ok((stream.expect("the host has a sender"), ()))
    }
}

/// A running simulated agent. Clones refer to the same agent.
#[derive(Clone)]
pub(crate) struct FixtureAgent {
    handle: Arc<RunningAgentHandle>,
    backend: CatalogBackend,
    http: mpsc::UnboundedSender<DuplexStream>,
}

impl FixtureAgent {
    pub(crate) fn reader(&self) -> ViewReader {
        self.handle.reader.clone()
    }

    pub(crate) fn local_view(&self) -> Arc<lictor_agent::LocalView> {
        self.handle.agent.local()
    }

    pub(crate) fn proposer(&self) -> Arc<dyn Proposer> {
        Arc::clone(&self.handle.proposer)
    }

    /// Returns the members of the LAN pool, with this agent first.
    pub(crate) fn members(&self) -> Arc<Vec<Member>> {
        self.handle.members.members()
    }

    pub(crate) fn gossip_keys(&self) -> Vec<GossipKey> {
        let keyring = self.handle.members.apply_keyring_op_locally(&KeyringOperation::List);
        keyring.map_or_default(|it| it.report.keys)
    }

    pub(crate) fn problems(&self) -> &ProblemExchange {
        &self.handle.problems
    }

    pub(crate) fn role(&self) -> &ClusterRole {
        &self.handle.role
    }

    /// Returns the Raft node, or `None` on a client agent.
    pub(crate) fn raft(&self) -> Option<&RaftNode> {
        self.backend.raft()
    }

    /// Returns a client agent's catalog cache and server route, or `None` on a server.
    pub(crate) fn remote_catalog(&self) -> Option<(&CatalogCache, &ServerRoute)> {
        match &self.backend {
            CatalogBackend::Raft(_) => None,
            CatalogBackend::Remote(RemoteCatalog { cache, route, .. }) => Some((cache, route)),
        }
    }

    /// Opens a connection to the HTTP API. It is closed at once if the agent no longer listens.
    pub(crate) fn connect_http(&self) -> DuplexStream {
        let (client, server) = duplex(SOCKET_BUFFER_BYTES);
        drop(self.http.send(server));
        client
    }

    /// Sends a DNS query to this agent and returns the encoded response.
    pub(crate) async fn query_dns(&self, name: &str, qtype: &str) -> Option<Vec<u8>> {
        self.exchange_dns(responder::build_query(name, qtype, &QueryOptions::default(), 1).unwrap())
            .await
    }

    pub(crate) fn dns(&self) -> &DnsHandler {
        &self.handle.dns
    }

    /// Sends a raw DNS message to this agent and returns the first response message.
    pub(crate) async fn exchange_dns(&self, bytes: Vec<u8>) -> Option<Vec<u8>> {
        let source = SocketAddr::from(([127, 0, 0, 1], 5_353));
        let transport = DnsTransport::Tcp;
        let incoming = IncomingQuery { bytes: &bytes, transport, source };
        Some(self.handle.dns.exchange(&incoming).await?.0)
    }
}

/// The simulated open file limit.
const OPEN_FILES: u64 = 4_096;

const SOCKET_BUFFER_BYTES: usize = 256 * 1024;
