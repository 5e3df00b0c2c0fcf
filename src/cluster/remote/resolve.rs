//! DNS queries that take the whole catalog → the replies of a server. To this room, both are bytes.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::prepared_query::PreparedQuery;
use lictor_state::acl::DnsPermissions;
use lictor_state::cluster::{RpcError, RpcMethod, RpcTransport};
use serde::{Deserialize, Serialize};

use crate::remote::ServerRoute;
use crate::remote::held::{FollowFault, HeldCatalog};
use crate::remote::message::{decode, encode};

/// The body of [`RpcMethod::Resolve`]. The answer's body is the reply, of any length that TCP carries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolveRequest {
    pub query: Bytes,
    /// The client that the answer is for: prepared queries may prefer what is near to it.
    pub client: IpAddr,
    /// Whether the client gets addresses that are meant for other datacenters, if the name is in one.
    #[serde(default)]
    pub wants_wan: bool,
    /// What belongs to a query from another datacenter.
    #[serde(default)]
    pub visit: Option<Visit>,
    /// The rights of the agent that received the query, which has also checked its access lists. If an agent sends
    /// none, the server applies its own token and lists.
    #[serde(default)]
    pub rights: Option<DnsPermissions>,
    /// Distinguishes a signed update from identical earlier ones. It stays the same when the agent retries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nonce: Option<u64>,
}

/// How another datacenter's server asks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Visit {
    /// Whether it wants addresses that are meant for other datacenters.
    pub wants_wan: bool,
    /// The prepared query that the name means there. It has no instances for it.
    #[serde(default)]
    pub query: Option<PreparedQuery>,
}

impl ResolveRequest {
    /// Reads a request.
    ///
    /// # Errors
    /// A refusal, where the bytes are none.
    pub fn read(body: &[u8]) -> Result<Self, RpcError> {
        decode(body)
    }
}

impl HeldCatalog {
    /// Has a server answer a DNS query.
    ///
    /// # Errors
    /// [`FollowFault`], where none does within `patience`.
    pub async fn resolve(
        &self,
        request: &ResolveRequest,
        patience: Duration,
    ) -> Result<Bytes, FollowFault> {
        self.shared.route.resolve(&*self.shared.transport, request, patience).await
    }
}

impl ServerRoute {
    /// Has one of these servers answer a DNS query.
    ///
    /// # Errors
    /// [`FollowFault`], where none does within `patience`.
    pub async fn resolve(
        &self,
        transport: &dyn RpcTransport,
        request: &ResolveRequest,
        patience: Duration,
    ) -> Result<Bytes, FollowFault> {
        self.retry((patience, true), || async {
            let server = self.known().await;
            let body = encode(request);
            let answered = self.call(transport, server, RpcMethod::Resolve, body, RESOLVE_TIMEOUT);
            answered.await.map_err(|fault| fault.to_string())
        })
        .await
    }
}

/// How long a server may take for an answer: it may have to ask other datacenters.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);
