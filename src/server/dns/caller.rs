//! Identifies the DNS client of a query, whether it queried this agent directly or another agent
//! forwarded its query.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use lictor_base::model::config::dns::{AnswerFormat, SelectionPolicy};
use lictor_cluster::remote::{CrossDcQuery, ResolveRequest};
use lictor_dns::responder::upstream::RemoteCaller;
use lictor_state::acl::{Authorizer, DnsPermissions, TokenResolver};
use lictor_state::catalog::prepared::ResolvedQuery;
use lictor_state::catalog::selection::DnsProfile;

/// The properties of a query's origin that affect its answer.
pub(crate) struct DnsCaller {
    pub(super) client: IpAddr,
    /// Whether the client gets WAN addresses for names in other datacenters.
    pub(super) wants_wan: bool,
    /// Whether the query has arrived in an RPC call.
    pub(super) is_rpc: bool,
    /// Set if the query comes from another datacenter.
    pub(super) remote: Option<RemoteCaller>,
    /// The profile of the agent that forwarded the query, and the authorizer for its permissions.
    /// They apply instead of this agent's DNS token and selection policy.
    delegated: Option<(DnsProfile, Authorizer)>,
}

impl DnsCaller {
    /// Describes a DNS client in this datacenter. `profile` is set if a client agent forwarded the
    /// query.
    pub(super) fn new(client: IpAddr, wants_wan: bool, profile: Option<DnsProfile>) -> Self {
        let delegated = profile.map(|profile| {
            let acl = profile.permissions.rules.to_authorizer();
            (profile, acl)
        });
        Self { client, wants_wan, is_rpc: false, remote: None, delegated }
    }

    /// Describes the DNS client of a query that another agent forwarded to this server. `tokens` is
    /// this server's token resolver.
    pub(super) async fn from_forwarded_request(
        request: ResolveRequest,
        tokens: &dyn TokenResolver,
    ) -> Self {
        let ResolveRequest { client, wants_wan, visit, rights, selection, format, .. } = request;
        let mut selection = selection.unwrap_or_default();
        if visit.is_some() {
            // A node with the same name in this datacenter is another machine.
            Arc::make_mut(&mut selection).node = None;
        }
        let profile = rights.map(|permissions| DnsProfile { permissions, selection, format });
        let Some(visit) = visit else {
            return Self { is_rpc: true, ..Self::new(client, wants_wan, profile) };
        };
        let query = visit.query.map(ResolvedQuery::from_remote_datacenter);
        let remote = Some(RemoteCaller { wants_wan: visit.wants_wan, query });
        let acl = match &profile {
            Some(profile) => Some(profile.permissions.authorizer_for_cross_dc_query(tokens).await),
            None => None,
        };
        Self { client, wants_wan, is_rpc: true, remote, delegated: profile.zip(acl) }
    }

    /// Returns the authorizer to use instead of this agent's DNS token, if any.
    pub(super) fn forwarding_agent_authorizer(&self) -> Option<&Authorizer> {
        self.delegated.as_ref().map(|(_, acl)| acl)
    }

    /// Returns the selection policy to use instead of this agent's, if any.
    pub(super) fn forwarding_agent_policy(&self) -> Option<&SelectionPolicy> {
        self.delegated.as_ref().map(|(profile, _)| &*profile.selection)
    }

    pub(super) fn forwarding_agent_format(&self) -> Option<&Arc<AnswerFormat>> {
        self.delegated.as_ref()?.0.format.as_ref()
    }

    /// Returns whether the query was forwarded by another agent, which has already checked the
    /// client against its own access lists.
    pub(super) fn is_forwarded_by_other_agent(&self) -> bool {
        self.remote.is_some() || self.delegated.is_some()
    }

    /// Returns the caller information to send with a forwarded query. The arguments are
    /// this agent's.
    pub(super) fn to_forwarded(
        &self,
        tokens: &dyn TokenResolver,
        selection: &Arc<SelectionPolicy>,
        format: Option<Arc<AnswerFormat>>,
    ) -> ForwardedCaller {
        let profile = match &self.delegated {
            Some((profile, _)) => profile.clone(),
            None => DnsProfile {
                permissions: DnsPermissions::from_token_resolver(tokens),
                selection: Arc::clone(selection),
                format,
            },
        };
        ForwardedCaller { client: self.client, wants_wan: self.wants_wan, profile }
    }
}

/// The part of a [`DnsCaller`] that is sent to a server or to another datacenter.
pub(super) struct ForwardedCaller {
    client: IpAddr,
    pub(super) wants_wan: bool,
    pub(super) profile: DnsProfile,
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
            wants_revision: visit.is_none(),
            visit,
            rights: Some(self.profile.permissions.clone()),
            selection: self.profile.selection_if_configured(),
            format: self.profile.format.clone(),
            nonce: None,
        }
    }
}
