//! Identifies the DNS client of a query, whether it queried this agent directly or another agent
//! forwarded its query.

use std::net::IpAddr;

use bytes::Bytes;
use lictor_cluster::remote::{CrossDcQuery, ResolveRequest};
use lictor_dns::responder::upstream::RemoteCaller;
use lictor_state::acl::{Authorizer, DnsPermissions, TokenResolver};
use lictor_state::catalog::prepared::ResolvedQuery;

/// The properties of a query's origin that affect its answer.
pub(in crate::server) struct DnsCaller {
    pub(super) client: IpAddr,
    /// Whether the client gets WAN addresses for names in other datacenters.
    pub(super) wants_wan: bool,
    /// Set if the query comes from another datacenter.
    pub(super) remote: Option<RemoteCaller>,
    /// The DNS permissions of the agent that forwarded the query, and the authorizer built from
    /// them. They apply instead of this agent's DNS token.
    delegated: Option<(DnsPermissions, Authorizer)>,
}

impl DnsCaller {
    /// Describes a DNS client in this datacenter. `permissions` is set if a client agent forwarded
    /// the query, and holds that agent's DNS permissions.
    pub(super) fn new(
        client: IpAddr,
        wants_wan: bool,
        permissions: Option<DnsPermissions>,
    ) -> Self {
        let delegated = permissions.map(|permissions| {
            let acl = permissions.rules.to_authorizer();
            (permissions, acl)
        });
        Self { client, wants_wan, remote: None, delegated }
    }

    /// Describes the DNS client of a query that another agent forwarded to this server. `tokens` is
    /// this server's token resolver.
    pub(super) async fn from_forwarded_request(
        request: ResolveRequest,
        tokens: &dyn TokenResolver,
    ) -> Self {
        let ResolveRequest { client, wants_wan, visit, rights: permissions, .. } = request;
        let Some(visit) = visit else { return Self::new(client, wants_wan, permissions) };
        let query = visit.query.map(ResolvedQuery::from_remote_datacenter);
        let remote = Some(RemoteCaller { wants_wan: visit.wants_wan, query });
        let acl = match &permissions {
            Some(permissions) => Some(permissions.authorizer_for_cross_dc_query(tokens).await),
            None => None,
        };
        Self { client, wants_wan, remote, delegated: permissions.zip(acl) }
    }

    /// Returns the authorizer to use instead of this agent's DNS token, if any.
    pub(super) fn forwarding_agent_authorizer(&self) -> Option<&Authorizer> {
        self.delegated.as_ref().map(|(_, acl)| acl)
    }

    /// Returns whether the query was forwarded by another agent, which has already checked the
    /// client against its own access lists.
    pub(super) fn is_forwarded_by_other_agent(&self) -> bool {
        self.remote.is_some() || self.delegated.is_some()
    }

    /// Returns the caller information to send with a forwarded query. `tokens` is this agent's
    /// token resolver.
    pub(super) fn to_forwarded(&self, tokens: &dyn TokenResolver) -> ForwardedCaller {
        let permissions = match &self.delegated {
            Some((permissions, _)) => permissions.clone(),
            None => DnsPermissions::from_token_resolver(tokens),
        };
        ForwardedCaller { client: self.client, wants_wan: self.wants_wan, permissions }
    }
}

/// The part of a [`DnsCaller`] that is sent to a server or to another datacenter.
pub(super) struct ForwardedCaller {
    client: IpAddr,
    pub(super) wants_wan: bool,
    pub(super) permissions: DnsPermissions,
}

impl ForwardedCaller {
    /// Builds the RPC request that forwards the DNS message `query` to a lictor server. `visit` is
    /// set if that server is in another datacenter.
    pub(super) fn build_resolve_request(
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
