//! Describes whom a query is answered for: a client of this agent, or a client of the agent that forwarded the query.

use std::net::IpAddr;

use bytes::Bytes;
use lictor_cluster::remote::{CrossDcQuery, ResolveRequest};
use lictor_dns::responder::upstream::RemoteCaller;
use lictor_state::acl::{Authorizer, DnsPermissions, TokenResolver};
use lictor_state::catalog::prepared::ResolvedQuery;

/// The origin of a query, as far as the answer depends on it.
pub(in crate::server) struct DnsCaller {
    pub(super) client: IpAddr,
    /// Whether the client gets WAN addresses for names of other datacenters.
    pub(super) wants_wan: bool,
    /// Set if the query comes from another datacenter.
    pub(super) remote: Option<RemoteCaller>,
    /// The rights of the forwarding agent, and the authorizer that replaces this agent's DNS token for them.
    delegated: Option<(DnsPermissions, Authorizer)>,
}

impl DnsCaller {
    /// A client of this agent, or, with `rights`, of a client agent of this datacenter.
    pub(super) fn new(
        client: IpAddr,
        wants_wan: bool,
        permissions: Option<DnsPermissions>,
    ) -> Self {
        let delegated = permissions.map(|permissions| {
            let acl = permissions.rules.authorizer();
            (permissions, acl)
        });
        Self { client, wants_wan, remote: None, delegated }
    }

    /// The caller of a forwarded query. `tokens` are this server's.
    pub(super) async fn from_request(request: ResolveRequest, tokens: &dyn TokenResolver) -> Self {
        let ResolveRequest { client, wants_wan, visit, rights: permissions, .. } = request;
        let Some(visit) = visit else { return Self::new(client, wants_wan, permissions) };
        let query = visit.query.map(ResolvedQuery::from_remote_datacenter);
        let remote = Some(RemoteCaller { wants_wan: visit.wants_wan, query });
        let acl = match &permissions {
            Some(permissions) => Some(permissions.cross_dc_authorizer(tokens).await),
            None => None,
        };
        Self { client, wants_wan, remote, delegated: permissions.zip(acl) }
    }

    /// The authorizer for the answer, if it is not this agent's own.
    pub(super) fn delegated_acl(&self) -> Option<&Authorizer> {
        self.delegated.as_ref().map(|(_, acl)| acl)
    }

    /// Whether another agent has checked the client against its access lists.
    pub(super) fn is_admitted(&self) -> bool {
        self.remote.is_some() || self.delegated.is_some()
    }

    /// What to send along when the query is forwarded. `tokens` are this agent's.
    pub(super) fn to_forwarded(&self, tokens: &dyn TokenResolver) -> ForwardedCaller {
        let permissions = match &self.delegated {
            Some((permissions, _)) => permissions.clone(),
            None => DnsPermissions::from_tokens(tokens),
        };
        ForwardedCaller { client: self.client, wants_wan: self.wants_wan, permissions }
    }
}

/// A [`DnsCaller`] as a server or another datacenter learns of it.
pub(super) struct ForwardedCaller {
    client: IpAddr,
    pub(super) wants_wan: bool,
    pub(super) permissions: DnsPermissions,
}

impl ForwardedCaller {
    /// The request for a server; with `visit`, for one of another datacenter.
    pub(super) fn build_request(
        &self,
        query: &[u8],
        visit: Option<CrossDcQuery>,
    ) -> ResolveRequest {
        ResolveRequest {
            query: Bytes::copy_from_slice(query),
            client: self.client,
            wants_wan: self.wants_wan && visit.is_none(),
            visit,
            rights: Some(self.permissions.clone()),
            nonce: None,
        }
    }
}
