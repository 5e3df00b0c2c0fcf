//! Consul's HTTP API: request → Command or View → JSON. The only room that knows JSON shapes and status
//! codes.
//!
//! ```text
//!   head, body → request/ ──► endpoint/ ──► answer/ → status, headers, body
//!                                │  ▲
//!                                ▼  │ read/ waits for a newer View
//!                        Command, View
//! ```
//! [`routes`] is the one list of paths; [`serve`] is what happens around every endpoint. An agent that is no server passes
//! most requests on to one ([`relay`]). The web page ([`page`]) is a client of this API.
//!
//! Invariants
//! - Parameters are parsed once, into types (`request::call`); refusals become a status and a text in one place
//!   (`fault`); field names stand in one place (`json`).
//! - Reads take one View and are serialised straight from it; nothing is copied but the answer's bytes.
//! - A blocking query is woken only for what it asked about, and answers only when its own result is newer
//!   than what the client has seen and another one, or at the end of its wait.
//! - A stop answers what waits: blocking queries with the data of that moment, as at the end of their wait.
//! - Every handler asks what the caller's token may do, before anything is proposed, and leaves out of a
//!   list what it may not see (`request::guard`). `tests/authorisation.rs` refuses a route that does not.
//! - A bug in a handler is a 500 on that request, not a dropped connection.
//! - Bodies are held in memory only as far as a budget for all of them goes.
//!
//! Deliberately absent: the service mesh, whose lists are empty.
//!
//! Limits: bodies by [`lictor_base::model::limits::HTTP_BODY_BYTES_MAX`] and [`ApiOptions::kv_value_bytes_max`],
//! nesting by [`lictor_base::model::limits::DOCUMENT_DEPTH_MAX`], time by
//! [`lictor_base::model::limits::HTTP_BODY_TIMEOUT`], waits by [`ApiOptions::wait_max`]. Heads and
//! connections are bounded by whoever serves the router.

pub mod login;

mod routes;

pub mod router;

mod serve;

pub mod request;

pub mod read;

mod endpoint;

pub mod response;

pub mod relay;

mod json;

mod page;

mod error;

mod not_found;

mod telemetry;

mod request_log;

pub mod fixture;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use lictor_base::model::dns_config::DnsSettings;
use lictor_base::model::event::UserEvent;
use lictor_base::model::explanation::{DnsExplanation, ExplainRequest};
use lictor_base::model::gossip_key::{KeyringOperation, MemberKeyringReport};
use lictor_base::model::history::HistoryLog;
use lictor_base::model::member::Member;
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::principal::Principal;
use lictor_base::model::time::Now;
use lictor_config::{ConfigOutline, LogLevel, UiSettings};
use lictor_state::acl::{Authorizer, DnsPermissions, MissingRule, TokenResolver};
use lictor_state::catalog::Command;
use lictor_state::cluster::Proposer;
use lictor_state::publish::ViewReader;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::endpoint::acl::VerifierCache;
use crate::endpoint::snapshot::SnapshotLimiter;
use crate::error::ApiError;
use crate::relay::{DatacenterDirectory, DatacenterServers, Relay, RelayingAgent};
use crate::request::call::ApiCall;
use lictor_agent::Agent;

pub use self::request::authorize::is_command_allowed;
pub use self::router::Router;
pub use self::routes::router;
pub use self::serve::HttpRules;

/// What the program did about a request, once it is done. The error is a text for people.
pub type BackendFuture<'a, T = ()> = Pin<Box<dyn Future<Output = Result<T, String>> + Send + 'a>>;

/// What the members of a pool say to an order about keys.
pub type KeyringFuture<'a> = Pin<Box<dyn Future<Output = Vec<MemberKeyringReport>> + Send + 'a>>;

/// Why DNS answers as it does, once what that takes was fetched; nothing where a server makes the answer, and has to
/// explain it. The error is a text for people.
pub type ExplainFuture<'a> =
    Pin<Box<dyn Future<Output = Result<Option<DnsExplanation>, String>> + Send + 'a>>;

/// What this agent and the servers remember, and the servers that did not answer.
pub type FanOutFuture<'a, T> = Pin<Box<dyn Future<Output = (T, Vec<NodeName>)> + Send + 'a>>;

/// What the API asks of the running program.
pub trait AgentBackend: Send + Sync + 'static {
    /// Reads the configuration again.
    fn reload(&self) -> BackendFuture<'_>;
    /// What the configuration files state, without their secrets.
    fn config_outline(&self, source: OutlineSource) -> BackendFuture<'_, ConfigOutline>;
    /// Leaves the cluster and ends the program in order. The answer comes once others know.
    fn leave(&self) -> BackendFuture<'_>;
    /// Who is seen by the gossip; this machine at least.
    fn members(&self) -> Vec<Member>;
    /// The servers of all datacenters, as their pool names them.
    fn wan_members(&self) -> Vec<Member>;
    /// Has all members of a pool list or change the keys of its gossip.
    fn run_keyring_operation(&self, is_wan: bool, operation: KeyringOperation)
    -> KeyringFuture<'_>;
    /// Joins the pool of the agent at this address: `host` or `host:port`. The pool may be that of all datacenters.
    fn join(&self, address: String, is_wan: bool) -> BackendFuture<'_>;
    /// Has a failed member count as one that left; pruned, it is also forgotten.
    fn force_leave(&self, name: NodeName, is_pruned: bool) -> BackendFuture<'_>;
    /// Makes this server give up the earlier cluster that it waits for.
    fn abandon_previous_cluster(&self) -> BackendFuture<'_>;
    /// Fires a user event for all agents, this one too.
    fn fire_event(&self, event: UserEvent) -> BackendFuture<'_>;
    /// `DebugConfig` of `/v1/agent/self`: the configuration as JSON.
    fn debug_config(&self) -> serde_json::Value;
    /// `Stats` of `/v1/agent/self`: section → key → value.
    fn stats(&self) -> BTreeMap<String, BTreeMap<String, String>>;
    /// What was counted in the last whole interval.
    fn metrics(&self, window: MetricsWindow) -> MetricsSnapshot;
    /// Why DNS answers a question as it does, as far as the viewer may see it. `rights` replace this agent's DNS token
    /// when it explains for a client agent.
    ///
    /// # Errors
    /// A text for people, where there is no such question.
    fn explain_dns<'a>(
        &'a self,
        request: &'a ExplainRequest,
        viewer: &'a Authorizer,
        permissions: Option<DnsPermissions>,
    ) -> ExplainFuture<'a>;
    /// What `dns_config` says at present.
    fn dns_settings(&self) -> DnsSettings;
    /// The last changes of checks, services, nodes and members.
    fn history(&self) -> FanOutFuture<'_, HistoryLog>;
    /// The rules that tokens have missed; other servers check the rights of the client too.
    fn missing_rules(&self, client: Principal) -> FanOutFuture<'_, Vec<MissingRule>>;
    /// `/v1/agent/host`: the machine, as JSON.
    fn host_info(&self) -> serde_json::Value;
    /// Begins to watch the log.
    ///
    /// # Errors
    /// A text for people, where too many watch already.
    fn monitor_log(&self, level: LogLevel, is_json: bool) -> Result<LogSubscription, String>;
    /// The moment, from the program's clock.
    fn now(&self) -> Now;
}

#[derive(Clone, Copy, Debug)]
pub enum OutlineSource {
    /// What the agent runs with.
    Running,
    /// What a reload would read now.
    Files,
}

/// The log as it grows, for one who watches it.
pub struct LogSubscription {
    /// Lines, each with its end.
    pub lines: mpsc::Receiver<Bytes>,
    /// Watches as long as it is there.
    pub guard: Box<dyn Send + Sync>,
}

/// Which time counted numbers are of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricsWindow {
    /// The last whole interval of ten seconds: what Consul's JSON shows.
    Interval,
    /// Since the start: what Prometheus reads.
    Cumulative,
}

/// What was counted; rendered as Consul's JSON or as Prometheus text by this room.
#[derive(Clone, Debug, Default)]
pub struct MetricsSnapshot {
    /// When the interval began, or the moment of the snapshot: `2026-11-23 16:17:10 +0000 UTC`.
    pub timestamp: String,
    /// Numbers that only grow.
    pub counters: Vec<Metric>,
    /// Numbers that go up and down.
    pub gauges: Vec<Metric>,
    pub samples: Vec<MetricSample>,
}

/// One number by name and labels.
#[derive(Clone, Debug)]
pub struct Metric {
    pub name: String,
    /// Labels, in order.
    pub labels: Vec<(String, String)>,
    pub value: f64,
}

#[derive(Clone, Debug)]
pub struct MetricSample {
    pub name: String,
    /// Labels, in order.
    pub labels: Vec<(String, String)>,
    pub count: u64,
    pub sum: f64,
    pub min: f64,
    pub max: f64,
    pub mean: f64,
    pub stddev: f64,
    /// Quantile, 0 to 1, and its value.
    pub quantiles: Vec<(f64, f64)>,
}

/// What an operator decided about the API, and who this machine is.
#[derive(Clone)]
pub struct ApiOptions {
    pub node: NodeName,
    /// Its UUID.
    pub node_id: String,
    pub datacenter: Datacenter,
    /// The datacenter whose tokens count here too, if that is another one.
    pub primary_datacenter: Option<Datacenter>,
    /// Whether it is a server.
    pub is_server: bool,
    /// All answers indented (`-dev`).
    pub pretty: bool,
    /// Whether answers say that addresses of other datacenters are translated (`translate_wan_addrs`).
    pub translate_wan_addrs: bool,
    /// Largest KV value, in bytes.
    pub kv_value_bytes_max: usize,
    /// Largest body of a transaction, in bytes.
    pub txn_bytes_max: usize,
    /// Wait of a blocking query that does not set one.
    pub wait_default: Duration,
    /// Longest wait of a blocking query.
    pub wait_max: Duration,
    /// Shortest TTL of a session.
    pub session_ttl_min: Duration,
    /// For how long the leader may be silent while reads of the catalog that do not say how fresh they have to be are
    /// answered from what is here (`discovery_max_stale`); the leader is asked where nothing was set.
    pub discovery_stale_max: Option<Duration>,
    /// Whether this machine says where it is in the network.
    pub coordinates_enabled: bool,
    /// Whether Prometheus is told what was counted.
    pub prometheus_enabled: bool,
    /// Whether rules that tokens miss are noted here (`acl.log_missing_rules`).
    pub logs_missing_rules: bool,
    /// What the DNS names of services end in.
    pub domain: String,
    pub ui: UiSettings,
}

/// The parts of the program that the API speaks with.
pub struct ApiServices {
    /// Where Views are read.
    pub reader: ViewReader,
    pub proposer: Arc<dyn Proposer>,
    /// What this machine says is true.
    pub agent: Agent,
    /// Who knows what a token may do.
    pub tokens: Arc<dyn TokenResolver>,
    pub backend: Arc<dyn AgentBackend>,
    /// What an operator decided about all endpoints.
    pub rules: Arc<ArcSwap<HttpRules>>,
    /// Ends the waits of blocking queries, which would otherwise outlive a stop by minutes.
    pub stop: CancellationToken,
    /// Has a server answer what is not about this agent alone; nothing at a server.
    pub relay: Option<Arc<dyn Relay>>,
    /// The datacenters, as a server knows them.
    pub datacenters: Option<Arc<dyn DatacenterDirectory>>,
}

/// Who makes a request.
#[derive(Clone)]
pub struct HttpCaller {
    /// The client that is connected.
    pub client: IpAddr,
    /// The agent that passes the request on for a client of its own, if one does.
    pub agent: Option<Arc<RelayingAgent>>,
}

/// Marks an answer that goes on until its client hangs up.
#[derive(Clone, Copy)]
pub struct EndlessStream;

/// What every handler is handed: one pointer, since each request has its own.
#[derive(Clone)]
struct Api(Arc<ApiInner>);

/// What the API is made of.
struct ApiInner {
    options: ApiOptions,
    /// Whom to speak with.
    services: ApiServices,
    /// How many snapshots may be under way.
    snapshot_limiter: SnapshotLimiter,
    /// Who says who somebody is that logs in.
    verifiers: VerifierCache,
}

impl Api {
    /// All datacenters: the server's own first, then the nearest. Its servers stand for themselves where there is no pool
    /// of all datacenters.
    fn datacenters(&self) -> Vec<DatacenterServers> {
        let directory = self.services.datacenters.as_ref().map(|directory| directory.list());
        directory
            .filter(|datacenters| {
                datacenters.iter().any(|datacenter| !datacenter.servers.is_empty())
            })
            .unwrap_or_else(|| {
                let peers = self.services.proposer.cluster_status().peers;
                let servers = peers.into_iter().map(|peer| (peer.node, None)).collect();
                vec![DatacenterServers { datacenter: self.options.datacenter.clone(), servers }]
            })
    }

    /// Proposes a command for the client that made the call, and returns whether it was done. A command that neither
    /// compares nor locks always is.
    ///
    /// # Errors
    /// [`ApiError`], where nobody could agree on it, or what is there forbids it.
    async fn propose(&self, call: &ApiCall, command: Command) -> Result<bool, ApiError> {
        let reply = self.services.proposer.propose(&call.principal, command).await?;
        reply.into_result().map_err(ApiError::Rejected)
    }

    /// The same of a command that neither compares nor locks.
    ///
    /// # Errors
    /// As [`Api::propose`].
    async fn propose_unconditional(
        &self,
        call: &ApiCall,
        command: Command,
    ) -> Result<(), ApiError> {
        if self.propose(call, command).await? {
            Ok(())
        } else {
            Err(ApiError::Internal("what neither compares nor locks was not done".to_owned()))
        }
    }
}

impl Deref for Api {
    type Target = ApiInner;

    fn deref(&self) -> &ApiInner {
        &self.0
    }
}

#[cfg(test)]
mod tests;
