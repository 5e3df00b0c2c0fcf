//! Transfers the primary datacenter's ACL policies and roles to the leader of a secondary
//! datacenter.
//!
//! The transfer reuses the RPC method `SubscribeCrossDc` with a different body.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::number::Revision;
use lictor_state::acl::replication::{PrimaryAcls, ReplicatedAcl};
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use lictor_state::cluster::{RpcError, RpcMethod, RpcTransport};
use lictor_state::publish::ViewReader;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use crate::remote::ServerRoute;
use crate::remote::message::{decode_message, encode_message};

/// Polls the primary datacenter, and caches its last response so that unchanged ACLs are not sent
/// again.
pub struct ReplicationClient {
    transport: Arc<dyn RpcTransport>,
    route: ServerRoute,
    version: Option<AclVersion>,
    acls: PrimaryAcls,
}

/// A request for one page of ACL policies and roles.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ReplicationRequest {
    /// The version of the policies and roles that the caller last received completely. The server
    /// does not send that version again.
    known: Option<AclVersion>,
    /// The number of policies and roles to skip, because earlier pages contained them.
    offset: usize,
    /// How long the server waits for a version other than `known`.
    wait: Duration,
}

/// Wraps the body of both the request and the response.
#[derive(Serialize, Deserialize)]
struct ReplicationEnvelope<T> {
    replication: T,
}

#[derive(Serialize, Deserialize)]
struct ReplicationPage {
    version: AclVersion,
    /// The revision of the last ACL change in the primary datacenter.
    revision: Revision,
    /// The policies and roles of this page. Empty if the caller already has this version.
    rows: Vec<ReplicatedAcl>,
}

/// Identifies a version of the set of ACL policies and roles. Any change alters it: a write or a
/// snapshot restore raises `modified`, and a deletion lowers `count`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct AclVersion {
    modified: Revision,
    count: usize,
}

impl ReplicationClient {
    #[must_use]
    pub fn new(transport: Arc<dyn RpcTransport>, route: ServerRoute) -> Self {
        Self { transport, route, version: None, acls: PrimaryAcls::default() }
    }

    /// Returns the current policies and roles, after waiting up to `wait` for a change.
    ///
    /// # Errors
    /// Returns an error if the primary datacenter is unreachable or has no leader.
    pub async fn fetch_acls(&mut self, wait: Duration) -> Result<&PrimaryAcls, RpcError> {
        let mut rows = Vec::new();
        let mut loading = None;
        loop {
            let request = ReplicationRequest { known: self.version, offset: rows.len(), wait };
            let page = self.fetch_acl_page(request).await?;
            if self.version == Some(page.version) {
                self.acls.revision = page.revision;
                return Ok(&self.acls);
            }
            let is_stuck = page.rows.is_empty() && page.version.count != 0;
            if *loading.get_or_insert(page.version) != page.version || is_stuck {
                return Err(RpcError::Refused("the ACLs changed during the transfer".to_owned()));
            }
            rows.extend(page.rows);
            if page.version.count <= rows.len() {
                self.version = Some(page.version);
                self.acls = PrimaryAcls { revision: page.revision, rows };
                return Ok(&self.acls);
            }
        }
    }

    async fn fetch_acl_page(
        &self,
        request: ReplicationRequest,
    ) -> Result<ReplicationPage, RpcError> {
        let unknown = || RpcError::Refused("none of its servers is known to be alive".to_owned());
        let server = self.route.current().ok_or_else(unknown)?;
        let body = encode_message(&ReplicationEnvelope { replication: request });
        let timeout = request.wait + RESPONSE_TIMEOUT;
        let response = self.route.call_and_track_reachability(
            &*self.transport,
            server,
            RpcMethod::SubscribeCrossDc,
            body,
            timeout,
        );
        Ok(decode_message::<ReplicationEnvelope<ReplicationPage>>(&response.await?)?.replication)
    }
}

impl ReplicationRequest {
    /// Decodes the body of an [`RpcMethod::SubscribeCrossDc`] call. Returns `None` if it is a token
    /// subscription instead.
    #[must_use]
    pub fn from_body(body: &[u8]) -> Option<Self> {
        Some(decode_message::<ReplicationEnvelope<Self>>(body).ok()?.replication)
    }

    /// Builds the response from this server's catalog. The caller must ensure that the catalog is
    /// current.
    pub async fn respond(self, reader: &ViewReader) -> Bytes {
        let deadline = Instant::now() + self.wait.min(WAIT_MAX);
        let mut waiter = reader.register_waiter(vec![Topic::Acl]);
        loop {
            let (page, tables) = {
                let view = reader.load();
                (self.build_acl_page(&view), view.policy_and_role_tables())
            };
            if self.known != Some(page.version) {
                return encode_message(&ReplicationEnvelope { replication: page });
            }
            // Most changes concern tokens, which are not replicated.
            let changed = async {
                while reader.load().policy_and_role_tables() == tables {
                    waiter.changed().await;
                }
            };
            if timeout_at(deadline, changed).await.is_err() {
                let replication = self.build_acl_page(&reader.load());
                return encode_message(&ReplicationEnvelope { replication });
            }
        }
    }

    fn build_acl_page(&self, view: &View) -> ReplicationPage {
        let policies = view.acl_policies().into_iter().filter(|it| !it.is_global_management());
        let roles = view.acl_roles().cloned().map(ReplicatedAcl::Role);
        let all: Vec<_> = policies.map(ReplicatedAcl::Policy).chain(roles).collect();
        let revisions = all.iter().map(|row| match row {
            ReplicatedAcl::Policy(policy) => policy.modify_revision,
            ReplicatedAcl::Role(role) => role.modify_revision,
        });
        let modified = revisions.fold(view.table_revisions().restored, Revision::max);
        let version = AclVersion { modified, count: all.len() };
        let mut rows = Vec::new();
        let mut bytes = 0;
        if self.known != Some(version) {
            for row in all.into_iter().skip(self.offset) {
                if PAGE_BYTES <= bytes {
                    break;
                }
                bytes += encode_message(&row).len();
                rows.push(row);
            }
        }
        ReplicationPage { version, revision: view.table_revisions().acl, rows }
    }
}

/// Soft size limit of one response: it ends with the policy or role that reaches this limit. A
/// single policy or role is no larger than a Raft command, so the response still fits into an RPC
/// message.
const PAGE_BYTES: usize = 1024 * 1024;

const WAIT_MAX: Duration = Duration::from_secs(60);

/// Time allowed for a read barrier and for transferring one page over the WAN.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

#[cfg(test)]
mod tests {
    use lictor_base::model::time::Now;
    use lictor_state::catalog::{Catalog, Command, apply};
    use lictor_state::cluster::{RpcCall, RpcFuture};
    use lictor_state::publish::view_channel;
    use serde_json::json;

    use super::*;

    struct FakePrimary {
        reader: ViewReader,
    }

    impl RpcTransport for FakePrimary {
        fn call(&self, _: std::net::SocketAddr, call: RpcCall) -> RpcFuture<'_> {
            Box::pin(async move {
                let response =
                    ReplicationRequest::from_body(&call.body).unwrap().respond(&self.reader).await;
                assert!(response.len() < 2 * PAGE_BYTES);
                Ok(response)
            })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn large_set_arrives_in_pages() {
        let mut catalog = Catalog::default();
        for number in 2..8 {
            let policy = json!({
                "id": format!("10000000-0000-0000-0000-{number:012}"),
                "name": format!("p{number}"),
                "text": " ".repeat(PAGE_BYTES / 2),
            });
            let command = Command::AclPolicySet(serde_json::from_value(policy).unwrap());
            apply::apply(&mut catalog, Revision(number), Now(0), &command);
        }
        let (publisher, reader) = view_channel();
        publisher.publish_and_wake_all(View::new(catalog));
        let route = ServerRoute::new(0);
        route.set_servers(&[([192, 0, 2, 1], 8300).into()]);
        let mut client = ReplicationClient::new(Arc::new(FakePrimary { reader }), route);
        for _ in 0..2 {
            let acls = client.fetch_acls(Duration::from_secs(1)).await.unwrap();
            assert_eq!(acls.rows.len(), 6);
        }
    }
}
