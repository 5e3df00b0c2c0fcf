//! Describes whom a query is answered for: a client of this agent, or a client of the agent that forwarded the query.

use std::net::IpAddr;

use bytes::Bytes;
use lictor_cluster::remote::{CrossDcQuery, ResolveRequest};
use lictor_dns::responder::upstream::RemoteCaller;
use lictor_state::acl::{Authorizer, DnsPermissions, TokenResolver};
use lictor_state::catalog::prepared::ResolvedQuery;

/// The origin of a query, as far as the answer depends on it.
pub(in crate::server) struct Caller {
    pub(super) client: IpAddr,
    /// Whether the client gets WAN addresses for names of other datacenters.
    pub(super) wants_wan: bool,
    /// Set if the query comes from another datacenter.
    pub(super) visitor: Option<RemoteCaller>,
    /// The rights of the forwarding agent, and the authorizer that replaces this agent's DNS token for them.
    delegated: Option<(DnsPermissions, Authorizer)>,
}

impl Caller {
    /// A client of this agent, or, with `rights`, of a client agent of this datacenter.
    pub(super) fn new(client: IpAddr, wants_wan: bool, rights: Option<DnsPermissions>) -> Self {
        let delegated = rights.map(|rights| {
            let acl = rights.rules.authorizer();
            (rights, acl)
        });
        Self { client, wants_wan, visitor: None, delegated }
    }

    /// The caller of a forwarded query. `tokens` are this server's.
    pub(super) async fn of_request(request: ResolveRequest, tokens: &dyn TokenResolver) -> Self {
        let ResolveRequest { client, wants_wan, visit, rights, .. } = request;
        let Some(visit) = visit else { return Self::new(client, wants_wan, rights) };
        let query = visit.query.map(ResolvedQuery::from_remote_datacenter);
        let visitor = Some(RemoteCaller { wants_wan: visit.wants_wan, query });
        let acl = match &rights {
            Some(rights) => Some(rights.cross_dc_authorizer(tokens).await),
            None => None,
        };
        Self { client, wants_wan, visitor, delegated: rights.zip(acl) }
    }

    /// The authorizer for the answer, if it is not this agent's own.
    pub(super) fn delegated_acl(&self) -> Option<&Authorizer> {
        self.delegated.as_ref().map(|(_, acl)| acl)
    }

    /// Whether another agent has checked the client against its access lists.
    pub(super) fn is_admitted(&self) -> bool {
        self.visitor.is_some() || self.delegated.is_some()
    }

    /// What to send along when the query is forwarded. `tokens` are this agent's.
    pub(super) fn forwarded(&self, tokens: &dyn TokenResolver) -> ForwardedCaller {
        let rights = match &self.delegated {
            Some((rights, _)) => rights.clone(),
            None => DnsPermissions::from_tokens(tokens),
        };
        ForwardedCaller { client: self.client, wants_wan: self.wants_wan, rights }
    }
}

/// A [`Caller`] as a server or another datacenter learns of it.
pub(super) struct ForwardedCaller {
    client: IpAddr,
    pub(super) wants_wan: bool,
    pub(super) rights: DnsPermissions,
}

impl ForwardedCaller {
    /// The request for a server; with `visit`, for one of another datacenter.
    pub(super) fn request(&self, query: &[u8], visit: Option<CrossDcQuery>) -> ResolveRequest {
        ResolveRequest {
            query: Bytes::copy_from_slice(query),
            client: self.client,
            wants_wan: self.wants_wan && visit.is_none(),
            visit,
            rights: Some(self.rights.clone()),
            nonce: None,
        }
    }
}
