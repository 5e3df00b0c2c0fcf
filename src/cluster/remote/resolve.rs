//! Forwards DNS queries that need the full catalog to a server. This module treats queries and
//! replies as opaque bytes.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::config::dns::{AnswerFormat, SelectionPolicy};
use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::PreparedQuery;
use lictor_state::acl::DnsPermissions;
use lictor_state::cluster::{RpcError, RpcMethod, RpcTransport};
use serde::{Deserialize, Serialize};

use crate::remote::ServerRoute;
use crate::remote::cache::{CatalogCache, RemoteQueryError};
use crate::remote::message::{decode_message, encode_message};

/// The body of an [`RpcMethod::Resolve`] call. The response body is the DNS reply, which may
/// exceed the size of a reply over TCP by some additional records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolveRequest {
    pub query: Bytes,
    /// The DNS client's address. Prepared queries can use it to prefer nearby instances.
    pub client: IpAddr,
    /// Whether to return WAN addresses if the queried name is in another datacenter.
    #[serde(default)]
    pub wants_wan: bool,
    /// Set if the query comes from another datacenter.
    #[serde(default)]
    pub visit: Option<CrossDcQuery>,
    /// The DNS permissions of the forwarding agent, which has already checked the client against
    /// its own access lists. If `None`, the server applies its own DNS token and access lists.
    #[serde(default)]
    pub rights: Option<DnsPermissions>,
    /// The forwarding agent's `prefer` and `fail_open` settings; `None` if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selection: Option<Arc<SelectionPolicy>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<Arc<AnswerFormat>>,
    /// An ID for a signed DNS UPDATE, which stays the same when the agent retries this RPC call. It
    /// lets the server distinguish such a retry from a separate, identical UPDATE message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nonce: Option<u64>,
    /// Asks the server to [`prepend_revision`] to its reply.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wants_revision: bool,
}

/// The version of the catalog from which a server has built a reply.
#[derive(Clone, Copy, Debug)]
pub struct ReplyVersion {
    epoch: u64,
    revision: Option<Revision>,
}

impl ReplyVersion {
    /// Returns `false` if the versions cannot be compared.
    #[must_use]
    pub fn is_older_than(self, other: Self) -> bool {
        self.epoch == other.epoch && self.revision.is_some() && self.revision < other.revision
    }
}

#[must_use]
pub fn prepend_revision(revision: Revision, reply: &[u8]) -> Vec<u8> {
    [&REVISION_MARKER[..], &revision.0.to_be_bytes(), reply].concat()
}

fn take_revision(response: &mut Bytes) -> Option<Revision> {
    let (revision, reply) = response.strip_prefix(&REVISION_MARKER)?.split_first_chunk()?;
    let revision = Revision(u64::from_be_bytes(*revision));
    *response = response.slice_ref(reply);
    Some(revision)
}

/// Additional parameters of a DNS query from a server in another datacenter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CrossDcQuery {
    /// Whether to return WAN addresses.
    pub wants_wan: bool,
    /// The prepared query to run as a cross-datacenter failover. The requesting datacenter matched
    /// the DNS name to this prepared query, but found no instances of its own.
    #[serde(default)]
    pub query: Option<PreparedQuery>,
}

impl ResolveRequest {
    /// Decodes a request.
    ///
    /// # Errors
    /// Returns `RpcError::Refused` if the body is malformed.
    pub fn from_body(body: &[u8]) -> Result<Self, RpcError> {
        decode_message(body)
    }
}

impl CatalogCache {
    /// Forwards a DNS query to a server, and returns its reply.
    ///
    /// # Errors
    /// Returns an error if no server responds within `timeout`.
    pub async fn forward_dns_query(
        &self,
        request: &ResolveRequest,
        timeout: Duration,
    ) -> Result<(Bytes, ReplyVersion), RemoteQueryError> {
        let epoch = self.shared.state.lock().epoch;
        let mut reply =
            self.shared.route.forward_dns_query(&*self.shared.transport, request, timeout).await?;
        let revision = take_revision(&mut reply);
        let mut state = self.shared.state.lock();
        if state.epoch == epoch
            && let Some(revision) = revision
        {
            // The subscription then moves to a server with this revision, or detects a rollback.
            state.revision_min = state.revision_min.max(revision);
        }
        Ok((reply, ReplyVersion { epoch, revision }))
    }
}

impl ServerRoute {
    /// Forwards a DNS query to one of the route's servers, and returns its reply.
    ///
    /// # Errors
    /// Returns an error if no server responds within `timeout`.
    pub async fn forward_dns_query(
        &self,
        transport: &dyn RpcTransport,
        request: &ResolveRequest,
        timeout: Duration,
    ) -> Result<Bytes, RemoteQueryError> {
        self.retry_with_backoff((timeout, true), || async {
            let server = self.wait_for_server().await;
            let body = encode_message(request);
            let response = self.call_and_track_reachability(
                transport,
                server,
                RpcMethod::Resolve,
                body,
                RESOLVE_TIMEOUT,
            );
            response.await.map_err(|error| error.to_string())
        })
        .await
    }
}

/// Timeout for one DNS query that is forwarded to a lictor server. It includes time for that server
/// to query other datacenters.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// No DNS reply starts like this, because its third octet has the QR bit (RFC 1035 §4.1.1).
const REVISION_MARKER: [u8; 3] = [0; 3];
