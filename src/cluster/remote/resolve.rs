//! DNS queries that take the whole catalog → the replies of a server. To this room, both are bytes.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::prepared_query::PreparedQuery;
use lictor_state::acl::DnsPermissions;
use lictor_state::cluster::{RpcError, RpcMethod, RpcTransport};
use serde::{Deserialize, Serialize};

use crate::remote::ServerRoute;
use crate::remote::cache::{CatalogCache, RemoteQueryError};
use crate::remote::message::{decode_message, encode_message};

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
    pub visit: Option<CrossDcQuery>,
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
pub struct CrossDcQuery {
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
    pub fn from_body(body: &[u8]) -> Result<Self, RpcError> {
        decode_message(body)
    }
}

impl CatalogCache {
    /// Has a server answer a DNS query.
    ///
    /// # Errors
    /// [`RemoteQueryError`], where none does within `patience`.
    pub async fn resolve(
        &self,
        request: &ResolveRequest,
        timeout: Duration,
    ) -> Result<Bytes, RemoteQueryError> {
        self.shared.route.resolve(&*self.shared.transport, request, timeout).await
    }
}

impl ServerRoute {
    /// Has one of these servers answer a DNS query.
    ///
    /// # Errors
    /// [`RemoteQueryError`], where none does within `patience`.
    pub async fn resolve(
        &self,
        transport: &dyn RpcTransport,
        request: &ResolveRequest,
        timeout: Duration,
    ) -> Result<Bytes, RemoteQueryError> {
        self.retry((timeout, true), || async {
            let server = self.wait_for_server().await;
            let body = encode_message(request);
            let response = self.call(transport, server, RpcMethod::Resolve, body, RESOLVE_TIMEOUT);
            response.await.map_err(|error| error.to_string())
        })
        .await
    }
}

/// How long a server may take for an answer: it may have to ask other datacenters.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);
