//! Implements Consul's HTTP API. Only this crate knows JSON shapes and status codes.
//!
//! ```text
//!   head, body → request/ ──► endpoint/ ──► response/ → status, headers, body
//!                                │  ▲
//!                                ▼  │ read/ waits for a newer View
//!                        Command, View
//! ```
//! [`routes`] lists all paths, and [`serve`] wraps every endpoint. A client agent forwards most
//! requests to a server ([`relay`]), and caches some responses. The web UI ([`page`]) is a client
//! of this API.
//!
//! Invariants
//! - Parameters are parsed once, into types (`request::call`). Only `error` maps errors to a status
//!   and a message, and only `json` defines field names.
//! - A read loads one View and serializes directly from it, copying only the response bytes.
//! - A blocking query wakes only for its own topics. It returns when its result or its source rows
//!   have changed since the client's index, or when its wait expires.
//! - On shutdown, blocking queries return the current data, as if their wait had expired.
//! - Every handler checks the caller's permissions before it proposes a command, and omits list
//!   items that the caller may not see (`request::guard`). `tests/authorisation.rs` fails for a
//!   route that does not.
//! - A panic in a handler results in a 500 for that request, not in a dropped connection.
//! - Buffered bodies share one memory budget.
//! - Work that grows with the catalog runs on the read pool (`read::scan`).
//!
//! The service mesh is deliberately not implemented; its endpoints return empty lists.
//!
//! Limits: body size by [`lictor_base::model::limits::HTTP_BODY_BYTES_MAX`] and
//! [`ApiOptions::kv_value_bytes_max`], nesting by
//! [`lictor_base::model::limits::DOCUMENT_DEPTH_MAX`], body read time by
//! [`lictor_base::model::limits::HTTP_BODY_TIMEOUT`], waits by [`ApiOptions::wait_max`]. The HTTP
//! server that runs the router must limit request heads and connections.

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

mod summary;

mod caveats;

mod page;

mod error;

mod not_found;

mod telemetry;

mod request_log;

pub mod fixture;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use lictor_base::model::cluster::coordinate::Coordinate;
use lictor_base::model::cluster::event::UserEvent;
use lictor_base::model::cluster::gossip_key::{KeyringOperation, MemberKeyringReport};
use lictor_base::model::cluster::member::Member;
use lictor_base::model::config::dns::{AnswerFormat, DnsSettings};
use lictor_base::model::locality::Locality;
use lictor_base::model::name::{Datacenter, NodeName, ServiceName};
use lictor_base::model::principal::Principal;
use lictor_base::model::report::agent_problem::AgentReport;
use lictor_base::model::report::audit::{AuditQuery, AuditReport, Credential, Requester};
use lictor_base::model::report::consumers::{ConsumerLog, ConsumerRecords};
use lictor_base::model::report::explanation::{DnsExplanation, ExplainRequest};
use lictor_base::model::report::history::{HistoryExtract, HistoryQuery};
use lictor_base::model::report::key_history::{KeyHistoryError, KeyHistoryQuery, KeyHistoryReport};
use lictor_base::model::report::recent_changes::{Author, RecentChanges};
use lictor_base::model::time::Now;
use lictor_config::{ConfigOutline, DownPolicy, LogLevel, ReloadCount, ReloadOutcome, UiSettings};
use lictor_state::acl::stored::SecretHash;
use lictor_state::acl::{Authorizer, MissingRule, TokenResolver};
use lictor_state::audit::Auditor;
use lictor_state::catalog::archive::{ArchiveMeta, RecoverySettings};
use lictor_state::catalog::selection::DnsProfile;
use lictor_state::catalog::severity::OutageHistory;
use lictor_state::catalog::{Command, Reply};
use lictor_state::cluster::{ProposeFuture, Proposer};
use lictor_state::publish::ViewReader;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::endpoint::acl::VerifierCache;
use crate::endpoint::deletions::DeletionLog;
use crate::endpoint::snapshot::SnapshotLimiter;
use crate::error::ApiError;
use crate::read::pool::ReadPool;
use crate::read::scan::ScanKey;
use crate::relay::cache::ResponseCache;
use crate::relay::{DatacenterDirectory, DatacenterServers, Relay, RelayingAgent};
use crate::request::call::ApiCall;
use lictor_agent::Agent;

pub use self::router::Router;
pub use self::routes::router;
pub use self::serve::HttpRules;
pub use self::summary::summarize_cluster;

/// The result of an [`AgentBackend`] operation. The error is a human-readable message.
pub type BackendFuture<'a, T = ()> = Pin<Box<dyn Future<Output = Result<T, String>> + Send + 'a>>;

/// Resolves to the result of a keyring operation on each member of the gossip pool.
pub type KeyringFuture<'a> = Pin<Box<dyn Future<Output = Vec<MemberKeyringReport>> + Send + 'a>>;

/// Resolves to a step-by-step explanation of how a DNS query is answered, or to a human-readable
/// error.
///
/// `None` means that this agent would forward the DNS query to a lictor server, so the request for
/// an explanation must be forwarded too.
pub type ExplainFuture<'a> =
    Pin<Box<dyn Future<Output = Result<Option<DnsExplanation>, String>> + Send + 'a>>;

/// The result of querying this agent and all servers: their merged data, and the names of the
/// servers that did not respond.
pub type FanOutFuture<'a, T> = Pin<Box<dyn Future<Output = (T, Vec<NodeName>)> + Send + 'a>>;

/// The operations that the API needs from the running agent.
pub trait AgentBackend: OutageHistory + Send + Sync + 'static {
    /// Reloads the configuration. The list of changes is empty unless `report` requests it.
    fn reload_config(&self, report: ReloadReport) -> BackendFuture<'_, ReloadOutcome>;
    fn reload_count(&self) -> ReloadCount {
        ReloadCount::default()
    }
    /// Returns a summary of the running or on-disk configuration, without secrets.
    fn summarize_config(&self, source: OutlineSource) -> BackendFuture<'_, ConfigOutline>;
    /// Leaves the cluster and shuts down gracefully. Resolves once other members know of the leave.
    fn leave_cluster(&self, caller: Principal) -> BackendFuture<'_>;
    /// Returns the members of the LAN gossip pool, always including this node.
    fn members(&self) -> Arc<Vec<Member>>;
    /// Returns the members of the WAN gossip pool, i.e. the servers of all datacenters, named
    /// `NODE.DATACENTER`.
    fn wan_members(&self) -> Vec<Member>;
    /// Returns this node's network coordinate, as measured in the LAN gossip pool.
    fn coordinate(&self) -> Coordinate;
    /// Lists or changes the gossip keys on all members of a pool.
    fn run_keyring_operation(&self, is_wan: bool, operation: KeyringOperation)
    -> KeyringFuture<'_>;
    /// Joins the LAN or WAN pool through the agent at `address` (`host` or `host:port`).
    fn join_gossip_pool(&self, address: String, is_wan: bool) -> BackendFuture<'_>;
    /// Marks a failed member as left. If `is_pruned`, also removes it from the member list.
    fn force_leave(&self, name: NodeName, is_pruned: bool) -> BackendFuture<'_>;
    /// Like `force_leave`, but changes only the WAN pool. `name` has the form `NODE.DATACENTER`.
    fn force_leave_wan(&self, name: String, is_pruned: bool) -> BackendFuture<'_>;
    /// Handles `lictor operator start-over`: if this server is waiting for the servers of an
    /// earlier Raft cluster to return, it stops waiting, so that a new cluster can be bootstrapped.
    fn abandon_previous_cluster(&self) -> BackendFuture<'_>;
    /// Returns a message for the operator while this new cluster may duplicate an earlier one.
    fn duplicate_cluster_warning(&self) -> Option<String> {
        None
    }
    /// Returns what a backup needs besides the catalog. `None` on a client agent.
    fn recovery_settings(&self) -> Option<RecoverySettings> {
        None
    }
    /// Returns the IDs of this cluster and of those that it was recovered from.
    fn own_cluster_ids(&self) -> Vec<u64> {
        Vec::new()
    }
    /// Makes the leader save its state as a snapshot with the cluster's description from `meta`.
    /// Returns `None` if the leader has no data directory.
    fn save_undo_file(&self, _meta: ArchiveMeta) -> BackendFuture<'_, Option<UndoFile>> {
        Box::pin(async { Ok(None) })
    }
    /// Fires a user event on all agents, including this one.
    fn fire_event(&self, event: UserEvent) -> BackendFuture<'_>;
    /// Returns the configuration as JSON, for `DebugConfig` in `/v1/agent/self`.
    fn debug_config(&self) -> serde_json::Value;
    /// Returns why this agent has no server or no leader, if the cause is known. Callers without a
    /// token receive the message, so it contains no names or addresses.
    fn unavailability_hint(&self) -> Option<String> {
        None
    }
    /// Returns `Stats` for `/v1/agent/self`, keyed by section and then by name.
    fn stats(&self, acl: &Authorizer) -> BTreeMap<String, BTreeMap<String, String>>;
    /// Returns the metrics collected in `window`.
    fn metrics(&self, window: MetricsWindow) -> MetricsSnapshot;
    /// Returns a receiver that is notified at the end of each metrics interval.
    fn watch_metrics_intervals(&self) -> watch::Receiver<()>;
    /// Explains a DNS answer, limited to what `viewer` may see. `profile` replaces this agent's
    /// own when a server explains on behalf of a client agent.
    ///
    /// # Errors
    /// Returns a human-readable message if the question is invalid.
    fn explain_dns<'a>(
        &'a self,
        request: &'a ExplainRequest,
        viewer: &'a Authorizer,
        profile: Option<DnsProfile>,
    ) -> ExplainFuture<'a>;
    /// Returns whether this agent's DNS server fails to find an address for a host name.
    fn is_unresolvable<'a>(&'a self, _host: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async { false })
    }

    /// Returns the current `dns_config` settings.
    fn dns_settings(&self) -> DnsSettings;
    /// Returns the settings that a client agent sends with its DNS queries.
    fn forwarded_dns_format(&self) -> Option<Arc<AnswerFormat>> {
        None
    }
    /// Returns the recent changes to checks, services, nodes and members.
    fn collect_recent_changes(&self) -> FanOutFuture<'_, RecentChanges>;
    /// Returns the part of that history that this agent has without asking a server.
    fn own_recent_changes(&self) -> RecentChanges {
        RecentChanges::default()
    }
    /// Returns the reports of the live agents that have problems or cannot report them.
    fn agent_reports(&self) -> Vec<AgentReport> {
        Vec::new()
    }
    /// Collects, from this agent and all servers, the ACL rules that requests needed but their
    /// tokens lacked. `client` identifies the API caller, so that each server can check its
    /// permissions.
    fn collect_missing_acl_rules(&self, client: Principal) -> FanOutFuture<'_, Vec<MissingRule>>;
    /// Collects from all servers the audit records that `caller` may read. Also returns whether
    /// others were hidden.
    fn collect_audit_records<'a>(
        &'a self,
        _query: AuditQuery,
        _caller: &'a Principal,
    ) -> BoxFuture<'a, (AuditReport, bool)> {
        Box::pin(async { Default::default() })
    }
    /// Reads the history of keys at the server that has the longest.
    fn query_key_history<'a>(
        &'a self,
        _query: KeyHistoryQuery,
        _caller: &'a Principal,
    ) -> BoxFuture<'a, Result<KeyHistoryReport, KeyHistoryError>> {
        Box::pin(async { Err(KeyHistoryError::Disabled) })
    }
    /// Collects the history of services from all servers.
    fn collect_histories(&self, query: HistoryQuery) -> FanOutFuture<'_, Vec<HistoryExtract>>;

    /// Ends the alarm for a vanished service on all servers. Returns whether it had vanished.
    fn dismiss_vanished_service<'a>(
        &'a self,
        service: ServiceName,
        caller: &'a Principal,
    ) -> FanOutFuture<'a, bool>;

    /// Collects from all servers the consumers of `services` or, if that is empty, of the names that
    /// do not exist.
    fn collect_consumers(
        &self,
        services: BTreeSet<ServiceName>,
    ) -> FanOutFuture<'_, ConsumerRecords>;
    /// Returns host information as JSON, for `/v1/agent/host`.
    fn host_info(&self) -> serde_json::Value;
    /// Subscribes to the log.
    ///
    /// # Errors
    /// Returns a human-readable message if there are too many subscribers.
    fn subscribe_to_log(&self, level: LogLevel, is_json: bool) -> Result<LogSubscription, String>;
    /// Returns the current time from the agent's clock.
    fn now(&self) -> Now;
}

#[derive(Clone, Copy, Debug)]
pub enum OutlineSource {
    /// The configuration in effect.
    Running,
    /// The configuration that a reload would read now.
    Files,
}

/// The snapshot that a server has saved before a restore.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UndoFile {
    pub server: NodeName,
    /// The absolute path on that server.
    pub path: String,
}

/// Selects the result of a reload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReloadReport {
    /// Only success or failure, and the warnings.
    Nothing,
    /// Also the changes. Comparing large zones takes seconds.
    Changes,
}

/// A live stream of log lines.
pub struct LogSubscription {
    /// Each line includes its trailing newline.
    pub lines: mpsc::Receiver<Bytes>,
    /// Dropping this guard ends the subscription.
    pub guard: Box<dyn Send + Sync>,
}

/// The time period over which the values in a `MetricsSnapshot` are aggregated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricsWindow {
    /// The last complete ten-second interval, as shown in Consul's JSON format.
    Interval,
    /// Totals since startup, as scraped by Prometheus.
    Cumulative,
}

/// Metric values, to be rendered as Consul's JSON or as Prometheus text.
#[derive(Clone, Debug, Default)]
pub struct MetricsSnapshot {
    /// Start of the interval, or the time of the snapshot, e.g. `2026-11-23 16:17:10 +0000 UTC`.
    pub timestamp: String,
    pub counters: Vec<Metric>,
    pub gauges: Vec<Metric>,
    pub samples: Vec<MetricSample>,
}

/// A counter or gauge.
#[derive(Clone, Debug)]
pub struct Metric {
    pub name: String,
    pub labels: Vec<(String, String)>,
    pub value: f64,
}

#[derive(Clone, Debug)]
pub struct MetricSample {
    pub name: String,
    pub labels: Vec<(String, String)>,
    pub count: u64,
    pub sum: f64,
    pub min: f64,
    pub max: f64,
    pub mean: f64,
    pub stddev: f64,
    /// Pairs of quantile (0 to 1) and value.
    pub quantiles: Vec<(f64, f64)>,
}

/// The API's configuration and this node's identity.
#[derive(Clone)]
pub struct ApiOptions {
    pub node: NodeName,
    /// The node's UUID.
    pub node_id: String,
    /// The agent's locality, which its services inherit.
    pub locality: Option<Arc<Locality>>,
    pub datacenter: Datacenter,
    /// The primary datacenter, whose tokens are also valid here. `None` if this is the primary.
    pub primary_datacenter: Option<Datacenter>,
    pub is_server: bool,
    /// Whether all JSON responses are indented (`-dev`).
    pub pretty: bool,
    /// The `translate_wan_addrs` setting: whether nodes in other datacenters are reported with
    /// their WAN addresses.
    pub translate_wan_addrs: bool,
    pub kv_value_bytes_max: usize,
    /// Maximum size of a transaction's request body.
    pub txn_bytes_max: usize,
    /// Wait time of a blocking query without `?wait`.
    pub wait_default: Duration,
    /// Maximum wait time of a blocking query.
    pub wait_max: Duration,
    /// The time for which a request waits for a server and a leader (`rpc_hold_timeout`).
    pub leader_hold: Duration,
    pub session_ttl_min: Duration,
    /// Lifetime of the certificates that the cluster CA issues. After a rotation, the old CA stays
    /// trusted for this long.
    pub certificate_ttl: Duration,
    /// Whether this agent got its identity from `-init` or a join token.
    pub is_enrolled: bool,
    /// The `discovery_max_stale` setting. A catalog read that requests no consistency mode is
    /// served from local state if the leader was last contacted within this time. If `None`, such
    /// reads always consult the leader.
    pub discovery_stale_max: Option<Duration>,
    /// Whether this node stores its network coordinate (for round-trip time estimates) in the
    /// catalog.
    pub coordinates_enabled: bool,
    /// Whether metrics are available in Prometheus format.
    pub prometheus_enabled: bool,
    /// Whether this agent records the ACL rules that requests needed but their tokens did not have
    /// (`acl.log_missing_rules`).
    pub logs_missing_rules: bool,
    /// The decision if no ACL rule matches. `Allow` if ACLs are disabled.
    pub acl_down_policy: DownPolicy,
    /// The hash of `acl.tokens.initial_management`, if this is a server that has the setting.
    pub initial_management: Option<SecretHash>,
    /// The domain for which the DNS server answers service and node lookups, e.g. `consul`.
    pub domain: String,
    pub ui: UiSettings,
}

/// Handles to the components that the API depends on.
pub struct ApiServices {
    pub reader: ViewReader,
    pub proposer: Arc<dyn Proposer>,
    /// The local agent, which owns this node's services and checks.
    pub agent: Agent,
    pub tokens: Arc<dyn TokenResolver>,
    pub backend: Arc<dyn AgentBackend>,
    /// `None` if consumers are not tracked.
    pub consumers: Option<Arc<ConsumerLog>>,
    /// `None` on a client agent, and if the audit log is turned off.
    pub auditor: Option<Arc<Auditor>>,
    /// The configured HTTP restrictions and response headers, which apply to all endpoints.
    pub rules: Arc<ArcSwap<HttpRules>>,
    /// Cancelled on shutdown to end blocking queries, which would otherwise delay it by minutes.
    pub stop: CancellationToken,
    /// Forwards the requests that a client agent cannot serve itself to a server. `None` on a
    /// server.
    pub relay: Option<Arc<dyn Relay>>,
    /// Lists the known datacenters and forwards requests to them. `None` on a client agent.
    pub datacenters: Option<Arc<dyn DatacenterDirectory>>,
}

/// The origin of an HTTP request.
#[derive(Clone)]
pub struct HttpCaller {
    /// The IP address of the connected peer.
    pub client: IpAddr,
    /// The listener's port, if the request arrived as plain HTTP at a loopback address.
    pub loopback_port: Option<u16>,
    /// The agent that forwarded the request on behalf of its own client, if any.
    pub agent: Option<Arc<RelayingAgent>>,
}

/// A response extension that marks an endless stream, such as `/v1/agent/monitor`, which lasts
/// until the client disconnects.
#[derive(Clone, Copy)]
pub struct EndlessStream;

/// State shared by all handlers. It is a single pointer because every request clones it.
#[derive(Clone)]
struct Api(Arc<ApiInner>);

struct ApiInner {
    options: ApiOptions,
    services: ApiServices,
    /// Limits the number of concurrent snapshot requests.
    snapshot_limiter: SnapshotLimiter,
    /// The cached bearer token verifier of each auth method, for `/v1/acl/login`.
    verifiers: VerifierCache,
    read_pool: ReadPool<ScanKey>,
    /// Stays empty on a server.
    cache: ResponseCache,
    deletions: DeletionLog,
}

impl Api {
    /// Returns all datacenters: the local one first, then by distance. Without a WAN pool, returns
    /// only the local datacenter with its Raft peers.
    fn datacenters(&self) -> Vec<DatacenterServers> {
        let directory =
            self.services.datacenters.as_ref().map(|directory| directory.list_datacenters());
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

    /// Proposes a command on behalf of the caller. Returns `false` only if a check-and-set or lock
    /// operation failed.
    ///
    /// # Errors
    /// Returns an error if the command cannot be committed or the catalog rejects it.
    async fn propose(&self, call: &ApiCall, command: Command) -> Result<bool, ApiError> {
        self.submit(call, command).await?.into_result().map_err(|mut rejection| {
            rejection.redact_for(&call.acl);
            ApiError::Rejected(rejection)
        })
    }

    /// Like [`Api::propose`], but returns the whole reply.
    fn submit<'a>(&'a self, call: &'a ApiCall, command: Command) -> ProposeFuture<'a, Reply> {
        let proposer = &self.services.proposer;
        let author = self.describe_author(call, &call.principal, Credential::CallerToken);
        if call.route.rate == request::rate::RateClass::Exempt {
            proposer.propose_from(author, &call.principal, command)
        } else {
            proposer.propose_rate_limited(author, &call.principal, command)
        }
    }

    /// Proposes a command that belongs to an admitted request, such as a part of a restore.
    fn submit_without_rate_limit<'a>(
        &'a self,
        call: &'a ApiCall,
        command: Command,
    ) -> ProposeFuture<'a, Reply> {
        let author = self.describe_author(call, &call.principal, Credential::CallerToken);
        self.services.proposer.propose_from(author, &call.principal, command)
    }

    /// Proposes a command on this server's own authority. Only for a request whose `credential` is not
    /// a token, after the handler has verified it.
    async fn propose_as_server(
        &self,
        call: &ApiCall,
        credential: String,
        command: Command,
    ) -> Result<(), ApiError> {
        let principal = &Principal::Agent;
        let author = self.describe_author(call, principal, Credential::Other(credential));
        let reply = self.services.proposer.propose_rate_limited(author, principal, command).await?;
        reply.into_result().map(drop).map_err(ApiError::Rejected)
    }

    fn describe_author(
        &self,
        call: &ApiCall,
        principal: &Principal,
        credential: Credential,
    ) -> Author {
        let agent = Some(call.origin_agent_node(&self.options).clone());
        let requester = Some(Requester { agent, address: Some(call.peer), credential }.into());
        Author { requester, ..principal.into() }
    }

    /// Proposes a command that is neither a check-and-set nor a lock operation.
    ///
    /// # Errors
    /// See [`Api::propose`].
    async fn propose_unconditional(
        &self,
        call: &ApiCall,
        command: Command,
    ) -> Result<(), ApiError> {
        if self.propose(call, command).await? {
            Ok(())
        } else {
            Err(ApiError::Internal("an unconditional command was not applied".to_owned()))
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
