//! What an agent remembers outside of the catalog, and what the servers do. It is in memory only, and each server saw
//! other things or started at another time, so that all of them are asked.

mod history;

mod missing_rules;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use lictor_base::model::history::ChangeHistory;
use lictor_base::model::name::NodeName;
use lictor_base::model::principal::Principal;
use lictor_base::model::time::Now;
use lictor_cluster::remote::{decode_message, encode_message};
use lictor_state::acl::{MissingRule, MissingRules, TokenResolver};
use lictor_state::cluster::{Proposer, RpcCall, RpcError, RpcMethod, RpcTransport};
use lictor_state::publish::ViewReader;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::server::clock;
use crate::server::cluster::RpcEndpoint;

pub(in crate::server) struct ClusterDiagnostics {
    started: Now,
    /// Changes of members and of the leader; apart from the catalog's, so that no flapping check pushes them out.
    member_history: ChangeHistory,
    /// The rules that were missed in this agent's own decisions.
    pub(in crate::server) local_missing: MissingRules,
    /// At a server: those that client agents have reported.
    reported_missing: MissingRules,
    reader: ViewReader,
    proposer: Arc<dyn Proposer>,
    transport: Arc<dyn RpcTransport>,
}

/// The body of [`RpcMethod::Diagnostics`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum DiagnosticsRequest {
    /// Like the catalog itself, it is open to every agent; that agent asks for the token of its client.
    History,
    /// The missing rules, for a client that may read ACLs.
    MissingRules(Principal),
    /// Rules that were missed at a client agent, with the counts since its last report.
    Report(Vec<MissingRule>),
}

impl ClusterDiagnostics {
    pub(in crate::server) fn new(
        reader: &ViewReader,
        proposer: Arc<dyn Proposer>,
        endpoint: &RpcEndpoint,
    ) -> Arc<Self> {
        Arc::new(Self {
            started: clock::now(),
            member_history: ChangeHistory::default(),
            local_missing: MissingRules::default(),
            reported_missing: MissingRules::default(),
            reader: reader.clone(),
            proposer,
            transport: Arc::clone(&endpoint.transport),
        })
    }

    /// Answers the call of another agent.
    pub(in crate::server) async fn handle_request(
        &self,
        tokens: &dyn TokenResolver,
        body: &[u8],
    ) -> Result<Bytes, RpcError> {
        match decode_message(body)? {
            DiagnosticsRequest::History => Ok(encode_message(&self.local_history())),
            DiagnosticsRequest::MissingRules(principal) => {
                Ok(encode_message(&self.serve_missing_rules(tokens, &principal).await?))
            }
            DiagnosticsRequest::Report(rules) => {
                self.record_report(rules);
                Ok(encode_message(&()))
            }
        }
    }

    /// Asks all servers but this agent at once. Returns their answers, and the names of those that gave none.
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

    async fn query_server<T: DeserializeOwned>(
        &self,
        server: SocketAddr,
        request: &DiagnosticsRequest,
    ) -> Result<T, RpcError> {
        let (method, body) = (RpcMethod::Diagnostics, encode_message(request));
        let call =
            RpcCall { method, body, timeout: RESPONSE_TIMEOUT, connect_timeout: CONNECT_TIMEOUT };
        decode_message(&self.transport.call(server, call).await?)
    }
}

/// People ask most when a server is down, and should not wait long for it.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
