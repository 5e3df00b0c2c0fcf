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
use crate::server::cluster::ServerCalls;

pub(in crate::server) struct Recall {
    begun: Now,
    /// Changes of members and of the leader; apart from the catalog's, so that no flapping check pushes them out.
    members: ChangeHistory,
    /// The rules that were missed in this agent's own decisions.
    pub(in crate::server) missing: MissingRules,
    /// At a server: those that client agents have reported.
    reported: MissingRules,
    reader: ViewReader,
    propose: Arc<dyn Proposer>,
    transport: Arc<dyn RpcTransport>,
}

/// The body of [`RpcMethod::Recall`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RecallRequest {
    /// Like the catalog itself, it is open to every agent; that agent asks for the token of its client.
    History,
    /// The missing rules, for a client that may read ACLs.
    MissingRules(Principal),
    /// Rules that were missed at a client agent, with the counts since its last report.
    Report(Vec<MissingRule>),
}

impl Recall {
    pub(in crate::server) fn new(
        reader: &ViewReader,
        propose: Arc<dyn Proposer>,
        calls: &ServerCalls,
    ) -> Arc<Self> {
        Arc::new(Self {
            begun: clock::now(),
            members: ChangeHistory::default(),
            missing: MissingRules::default(),
            reported: MissingRules::default(),
            reader: reader.clone(),
            propose,
            transport: Arc::clone(&calls.transport),
        })
    }

    /// Answers the call of another agent.
    pub(in crate::server) async fn answer(
        &self,
        tokens: &dyn TokenResolver,
        body: &[u8],
    ) -> Result<Bytes, RpcError> {
        match decode_message(body)? {
            RecallRequest::History => Ok(encode_message(&self.own_history())),
            RecallRequest::MissingRules(principal) => {
                Ok(encode_message(&self.show_missing(tokens, &principal).await?))
            }
            RecallRequest::Report(rules) => {
                self.take_report(rules);
                Ok(encode_message(&()))
            }
        }
    }

    /// Asks all servers but this agent at once. Returns their answers, and the names of those that gave none.
    async fn ask_servers<T: DeserializeOwned>(
        &self,
        own: &NodeName,
        request: &RecallRequest,
    ) -> (Vec<T>, Vec<NodeName>) {
        let mut servers = self.propose.cluster_status().peers;
        servers.retain(|server| server.node != *own);
        let results =
            join_all(servers.iter().map(|server| self.ask(server.address, request))).await;
        let silent = servers.into_iter().zip(&results).filter(|(_, result)| result.is_err());
        let silent = silent.map(|(server, _)| server.node).collect();
        (results.into_iter().flatten().collect(), silent)
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        server: SocketAddr,
        request: &RecallRequest,
    ) -> Result<T, RpcError> {
        let (method, body) = (RpcMethod::Recall, encode_message(request));
        let call =
            RpcCall { method, body, timeout: ANSWER_TIMEOUT, connect_timeout: CONNECT_TIMEOUT };
        decode_message(&self.transport.call(server, call).await?)
    }
}

/// People ask most when a server is down, and should not wait long for it.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
