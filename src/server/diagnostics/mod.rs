//! Collects diagnostics that are not part of the catalog: the recent changes, the audit
//! log, the agents' problems, the consumers of services, and the ACL rules that tokens would need if
//! the default policy were `deny`.
//!
//! Only the history and the audit log are saved to disk. Servers observe different events and start
//! at different times, so all of them are queried.

pub(crate) mod audit;

mod age;

mod consumers;

mod denied_queries;

mod recent_changes;

mod history;
mod key_history;
mod missing_rules;

pub(crate) mod listeners;

pub(crate) mod problems;

pub(crate) mod reachability;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use lictor_base::model::marker::PERMISSION_DENIED;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::principal::{Principal, RemotePrincipal};
use lictor_base::model::report::audit::AuditQuery;
use lictor_base::model::report::consumers::{ConsumerLog, ConsumerRecord};
use lictor_base::model::report::history::HistoryQuery;
use lictor_base::model::report::key_history::{KeyHistoryQuery, KeyScope};
use lictor_base::model::time::Now;
use lictor_cluster::raft::RaftNode;
use lictor_cluster::remote::{decode_message, encode_message};
use lictor_config::Config;
use lictor_state::acl::{Authorizer, MissingRule, MissingRules, TokenResolver};
use lictor_state::audit::Auditor;
use lictor_state::cluster::{Proposer, RpcCall, RpcError, RpcMethod, RpcTransport};
use lictor_state::publish::ViewReader;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::clock;
use crate::cluster::RpcEndpoint;
use crate::diagnostics::audit::AuditLog;
use crate::diagnostics::denied_queries::DeniedQueries;
use crate::diagnostics::history::HistoryRecorder;

pub(crate) struct ClusterDiagnostics {
    node: NodeName,
    started: Now,
    is_server: bool,
    pub(crate) history: HistoryRecorder,
    /// Has the history of keys. It is not set on a client agent.
    pub(crate) raft: OnceLock<RaftNode>,
    /// `None` on a client agent, and if the audit log is turned off.
    pub(crate) audit: Option<AuditLog>,
    /// ACL rules that tokens used on this agent would need if the default policy were `deny`.
    local_missing: MissingRules,
    /// Missing ACL rules that client agents have reported to this server.
    reported_missing: MissingRules,
    /// `None` if tracking is disabled.
    pub(crate) consumers: Option<Arc<ConsumerLog>>,
    denied_queries: DeniedQueries,
    reader: ViewReader,
    proposer: Arc<dyn Proposer>,
    transport: Arc<dyn RpcTransport>,
}

/// The body of an [`RpcMethod::Diagnostics`] call.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum DiagnosticsRequest {
    /// Requests the recent changes. The server checks no token, because the calling
    /// agent checks the token of its own API client.
    #[serde(rename = "history")]
    RecentChanges,
    /// Requests the missing ACL rules. The principal needs ACL read access.
    MissingRules(RemotePrincipal),
    /// Reports a client agent's missing ACL rules, with the counts since its last report.
    Report(Vec<MissingRule>),
    /// Requests the consumers of these services or, if there are none, of the names that do not
    /// exist. The calling server checks the token.
    Consumers(BTreeSet<ServiceName>),
    /// Reports the DNS lookups at a client agent since its last report.
    Lookups(Vec<ConsumerRecord>),
    /// Requests the history of services. The calling server checks the token.
    #[serde(rename = "timeline")]
    History(HistoryQuery),
    /// Ends the alarm for a vanished service at this time. The principal needs write access to it.
    Dismiss(ServiceName, RemotePrincipal, Now),
    /// Requests the dismissals of these services, which the calling server may have missed.
    Dismissals(BTreeSet<ServiceName>),
    /// Requests the audit records that the principal may read.
    Audit(AuditQuery, RemotePrincipal),
    /// Records that this server leaves at the request of the principal, which needs `agent:write`.
    Leave(NodeName, RemotePrincipal),
    /// Requests the gaps in the history of these keys.
    KeyHistoryGaps(KeyScope),
    /// Requests the part of the history of keys that the principal may read.
    KeyHistory(KeyHistoryQuery, RemotePrincipal),
}

impl ClusterDiagnostics {
    pub(crate) fn new(
        config: &Config,
        node: &NodeName,
        reader: &ViewReader,
        proposer: Arc<dyn Proposer>,
        (tokens, local_missing): (&Arc<dyn TokenResolver>, MissingRules),
        endpoint: &RpcEndpoint,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            started: clock::now(),
            audit: AuditLog::new(config, node, reader, tokens, Arc::clone(&proposer)),
            is_server: config.server,
            history: HistoryRecorder::new(config, node, reader.clone(), Arc::clone(&proposer)),
            raft: OnceLock::new(),
            local_missing,
            reported_missing: MissingRules::default(),
            consumers: (!config.settings.disable_consumer_tracking).then(Arc::default),
            denied_queries: DeniedQueries::new(node.clone(), Arc::clone(tokens)),
            reader: reader.clone(),
            proposer,
            transport: Arc::clone(&endpoint.transport),
        })
    }

    pub(crate) fn auditor(&self) -> Option<Arc<Auditor>> {
        self.audit.as_ref().map(|it| Arc::clone(&it.auditor))
    }

    /// Handles a diagnostics call from another agent.
    pub(crate) async fn handle_request(
        &self,
        tokens: &dyn TokenResolver,
        body: &[u8],
    ) -> Result<Bytes, RpcError> {
        match decode_message(body)? {
            DiagnosticsRequest::RecentChanges => Ok(encode_message(&self.local_changes())),
            DiagnosticsRequest::MissingRules(principal) => {
                Ok(encode_message(&self.serve_missing_rules(tokens, (&principal).into()).await?))
            }
            DiagnosticsRequest::Consumers(services) => {
                let disabled = || RpcError::Refused("consumers are not tracked".to_owned());
                Ok(encode_message(&self.local_consumers(&services).ok_or_else(disabled)?))
            }
            DiagnosticsRequest::History(query) => {
                Ok(encode_message(&self.history.extract(query).await))
            }
            DiagnosticsRequest::Dismiss(service, caller, time) => {
                Ok(encode_message(&self.dismiss(tokens, service, &(&caller).into(), time).await?))
            }
            DiagnosticsRequest::Dismissals(services) => {
                Ok(encode_message(&self.history.find_dismissals(&services).await))
            }
            DiagnosticsRequest::Audit(query, caller) => {
                Ok(encode_message(&self.read_audit_log(tokens, query, &(&caller).into()).await?))
            }
            DiagnosticsRequest::Leave(server, caller) => {
                Ok(encode_message(&self.record_leave(tokens, server, &(&caller).into()).await?))
            }
            DiagnosticsRequest::KeyHistoryGaps(scope) => {
                Ok(encode_message(&self.list_own_key_history_gaps(scope).await))
            }
            DiagnosticsRequest::KeyHistory(query, caller) => {
                Ok(encode_message(&self.serve_key_history(tokens, query, &(&caller).into()).await?))
            }
            DiagnosticsRequest::Lookups(records) => {
                self.store_lookups(records);
                Ok(encode_message(&()))
            }
            DiagnosticsRequest::Report(rules) => {
                self.record_rules_from_client_agent(rules);
                Ok(encode_message(&()))
            }
        }
    }

    /// Queries all other servers concurrently. Returns their responses, and the names of the
    /// servers that failed to respond.
    async fn query_all_servers<T: DeserializeOwned>(
        &self,
        local_node: &NodeName,
        request: &DiagnosticsRequest,
    ) -> (Vec<T>, Vec<NodeName>) {
        let mut servers = self.proposer.cluster_status().peers;
        servers.retain(|server| server.node != *local_node);
        let results =
            join_all(servers.iter().map(|server| self.query_server(server.address, request))).await;
        let unreachable = servers.into_iter().zip(&results).filter(|(_, result)| result.is_err());
        let unreachable = unreachable.map(|(server, _)| server.node).collect();
        (results.into_iter().flatten().collect(), unreachable)
    }

    /// Returns whether another server has accepted the report.
    async fn report_to_any_server(&self, report: &DiagnosticsRequest) -> bool {
        // On a client agent, `leader` is its current server, to which it already has a connection.
        let mut status = self.proposer.cluster_status();
        status.peers.retain(|server| server.node != self.node);
        status.peers.sort_by_key(|it| Some(it.id) != status.leader);
        for server in status.peers {
            if self.query_server::<()>(server.address, report).await.is_ok() {
                return true;
            }
        }
        false
    }

    async fn query_server<T: DeserializeOwned>(
        &self,
        server: SocketAddr,
        request: &DiagnosticsRequest,
    ) -> Result<T, RpcError> {
        let method = RpcMethod::Diagnostics;
        let body = encode_message(request);
        let timeout = match request {
            DiagnosticsRequest::Audit(..) => audit::READ_TIMEOUT,
            DiagnosticsRequest::KeyHistory(..) => key_history::READ_TIMEOUT,
            _ => RESPONSE_TIMEOUT,
        };
        let call = RpcCall { method, body, timeout, connect_timeout: CONNECT_TIMEOUT };
        decode_message(&self.transport.call(server, call).await?)
    }
}

/// Refuses a call unless the caller's token passes `is_allowed`.
async fn authorize(
    tokens: &dyn TokenResolver,
    caller: &Principal,
    is_allowed: impl FnOnce(&Authorizer) -> bool,
) -> Result<Authorizer, RpcError> {
    if let Some(lookup) = tokens.fetch_token(caller) {
        // This only loads the token into the cache. A failure can be ignored, because the token
        // is checked below.
        let _ = lookup.await;
    }
    let acl = tokens.authorizer(caller).ok().filter(is_allowed);
    acl.ok_or_else(|| RpcError::Refused(PERMISSION_DENIED.to_owned()))
}

/// Timeout for connecting to a server. It is short, because operators often request diagnostics
/// while a server is down.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
