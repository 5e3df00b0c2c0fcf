//! Decides on other agents' certificate requests, and signs them with the cluster CA.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::cluster::enrolment::{EnrolmentError, IssuedCertificate, Membership};
use lictor_base::model::cluster::gossip_key::KeyringOperation;
use lictor_base::model::config::tls::Issuance;
use lictor_base::model::name::NodeName;
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_base::model::report::audit::{
    AuditKind, AuditResult, AuditedChange, Credential, Requester,
};
use lictor_base::model::report::recent_changes::Author;
use lictor_base::supervise::LogThrottle;
use lictor_base::tls::ServerCertNames;
use lictor_base::tls::authority::{self, AgentRole, CertificateOrder, RequestedKey};
use lictor_cluster::raft::RaftNode;
use lictor_cluster::rpc::{EnrolmentHandler, EnrolmentPeer};
use lictor_state::acl::TokenResolver;
use lictor_state::acl::stored::ANONYMOUS_SECRET;
use lictor_state::audit::Auditor;
use lictor_state::catalog::command::Enrolment;
use lictor_state::catalog::reply::Rejection;
use lictor_state::catalog::{Command, Reply};
use lictor_state::cluster::{Proposer, ReadConsistency};
use lictor_state::publish::ViewReader;

use crate::clock;
use crate::cluster::ClusterContext;
use crate::cluster::pool::PoolHandle;
use crate::enrolment::gossip_keys::{GossipKeysRequest, grant_gossip_keys};
use crate::enrolment::{
    CertificateError, CertificateGrant, CertificateRequest, RequestProof, UNKNOWN_MACHINE,
    build_agent_token, generate_secret, live_servers,
};
use crate::start::settings;

/// A server's access to the cluster CA.
pub(crate) struct CertificateIssuer {
    pub(super) allows_auto_encrypt: bool,
    pub(super) names: ServerCertNames,
    /// The same names under `alt_domain`, which `dns_san` must not claim either.
    pub(super) alt_names: Option<ServerCertNames>,
    pub(super) lifetime: Duration,
    pub(super) reader: ViewReader,
    pub(super) proposer: Arc<dyn Proposer>,
    /// Identifies this server's cluster and its predecessors.
    pub(super) raft: Option<RaftNode>,
    pub(super) members: PoolHandle,
    pub(super) tokens: Arc<dyn TokenResolver>,
    pub(super) auditor: Option<Arc<Auditor>>,
    pub(super) refusal_warning: LogThrottle,
}

impl CertificateIssuer {
    /// Returns `None` unless this agent is a server that has a cluster CA.
    pub(crate) fn new(
        ClusterContext { config, catalog, .. }: ClusterContext<'_>,
        members: &PoolHandle,
    ) -> Option<Arc<Self>> {
        let has_authority =
            matches!(config.tls.issuance, Issuance::Enrolled | Issuance::AutoEncryptServer);
        (config.server && has_authority).then(|| {
            Arc::new(Self {
                allows_auto_encrypt: config.tls.issuance == Issuance::AutoEncryptServer,
                names: settings::server_cert_names(config),
                alt_names: config.alt_domain.clone().map(|domain| ServerCertNames {
                    datacenter: config.datacenter.clone(),
                    domain,
                }),
                lifetime: config.enrolment.certificate_ttl,
                reader: catalog.reader.clone(),
                proposer: Arc::clone(&catalog.proposer),
                raft: catalog.backend.raft().cloned(),
                members: members.clone(),
                tokens: Arc::clone(&catalog.resolver),
                auditor: catalog.diagnostics.auditor(),
                refusal_warning: LogThrottle::default(),
            })
        })
    }

    pub(super) async fn decide(
        &self,
        CertificateRequest { node, signing_request, proof }: CertificateRequest,
        peer: Option<SocketAddr>,
    ) -> Result<CertificateGrant, CertificateError> {
        let key = RequestedKey::from_signing_request(&signing_request).map_err(refused)?;
        let (role, membership) = match proof {
            RequestProof::Join { secret, node_id, is_server } => {
                let enrolment = Enrolment {
                    secret_hash: Some(secret.hash()),
                    node: node.clone(),
                    node_id,
                    key: key.digest(),
                    is_server,
                    agent_token: build_agent_token(
                        &node,
                        &self.names.datacenter,
                        generate_secret(),
                    ),
                };
                (machine_role(is_server), Some(self.enrol(enrolment, peer).await?))
            }
            RequestProof::Renew => {
                let view = self.reader.load();
                match view.pki().machine(&node).filter(|machine| machine.key == key.digest()) {
                    Some(machine) => (machine_role(machine.is_server), None),
                    None if view.pki().is_revoked(&key.digest()) => {
                        return Err(refused(EnrolmentError::Removed));
                    }
                    None if view.is_ready() && self.proposer.leader_contact().has_leader => {
                        return Err(unavailable(UNKNOWN_MACHINE));
                    }
                    // After a restart, the catalog may still lack machines that are in the log.
                    None => return Err(unavailable("this server's catalog may be incomplete")),
                }
            }
            RequestProof::AutoEncrypt { token, dns_names, addresses } => {
                self.authorize_auto_encrypt(&node, token).await?;
                if let Some(names) = &self.alt_names {
                    for name in &dns_names {
                        authority::check_client_name(name, &node, names).map_err(refused)?;
                    }
                }
                self.create_missing_authority().await?;
                (AgentRole::Client { dns_names, addresses }, None)
            }
        };
        let is_from_leader = self.proposer.cluster_status().is_leader;
        Ok(CertificateGrant {
            certificate: self.sign(&key, &node, role)?,
            membership,
            is_from_leader,
        })
    }

    /// Consumes one use of the join token, and returns the new machine's gossip keys and agent token.
    async fn enrol(
        &self,
        enrolment: Enrolment,
        peer: Option<SocketAddr>,
    ) -> Result<Membership, CertificateError> {
        if uuid::Uuid::try_parse(&enrolment.node_id).is_err() {
            return Err(refused("the node ID is not a UUID"));
        }
        // Validate the token before proposing, so that an invalid one adds nothing to the Raft log.
        // The barrier ensures that this server knows a token that was just created.
        self.proposer.read_barrier(ReadConsistency::Lease).await.map_err(unavailable)?;
        let requester = self.describe_requester(&enrolment, peer);
        if let Err(error) = self.reader.load().check_enrolment(&enrolment, clock::now()) {
            if let Some(auditor) = &self.auditor {
                let change = AuditedChange::new(AuditKind::Enrolment, "enrol machine", "");
                let change = AuditedChange { node: Some(enrolment.node), ..change };
                auditor.record_request(
                    requester,
                    &Principal::Anonymous,
                    change,
                    AuditResult::Denied,
                );
            }
            return Err(refused(error));
        }
        let author =
            Author { requester: Some(requester.into()), ..Author::from(&Principal::Agent) };
        let node = enrolment.node.clone();
        let is_server = enrolment.is_server;
        let key = enrolment.key;
        let command = Command::Enrol(Box::new(enrolment));
        let reply = self.proposer.propose_from(author, &Principal::Agent, command).await;
        match reply.map_err(unavailable)? {
            Reply::Done(_) => {}
            Reply::Rejected(Rejection::Enrolment(error)) => return Err(refused(error)),
            _ => return Err(unavailable("the enrolment was not applied")),
        }
        tracing::info!(node = node.as_str(), server = is_server, "enrolled a machine");
        let view = self.reader.load();
        let machine = view.pki().machine(&node).filter(|machine| machine.key == key);
        let token = machine.and_then(|machine| view.acl_token(&machine.accessor));
        let keyring = self.members.apply_keyring_op_locally(&KeyringOperation::List);
        let (Some(token), Some(keyring)) = (token, keyring) else {
            return Err(unavailable("this server lacks the agent token or the gossip keys"));
        };
        Ok(Membership {
            node,
            is_server,
            datacenter: self.names.datacenter.clone(),
            domain: self.names.domain.clone(),
            gossip_keys: keyring.report.keys,
            agent_token: token.secret.clone(),
            servers: live_servers(&self.members.members()),
        })
    }

    fn describe_requester(&self, enrolment: &Enrolment, peer: Option<SocketAddr>) -> Requester {
        let view = self.reader.load();
        let name = match enrolment.secret_hash.and_then(|it| view.pki().join_token(&it)) {
            Some(token) => format!("join token {}", token.id()),
            None => "unknown join token".to_owned(),
        };
        let address = peer.map(|it| it.ip().to_canonical());
        Requester { agent: None, address, credential: Credential::Other(name) }
    }

    async fn authorize_auto_encrypt(
        &self,
        node: &NodeName,
        token: Option<TokenSecret>,
    ) -> Result<(), CertificateError> {
        if !self.allows_auto_encrypt {
            return Err(refused("`auto_encrypt.allow_tls` is not set on this server"));
        }
        // `Principal::Anonymous` would get the permissions of this server's default token.
        let principal =
            Principal::Token(token.unwrap_or_else(|| TokenSecret::new(ANONYMOUS_SECRET)));
        let tokens = &self.tokens;
        if let Some(lookup) = tokens.fetch_token(&principal) {
            let _ = lookup.await;
        }
        if !tokens.authorizer(&principal).is_ok_and(|acl| acl.can_write_node(node)) {
            return Err(refused(
                "Permission denied: the agent token lacks `node:write` on its node",
            ));
        }
        match self.reader.load().pki().machine(node) {
            Some(_) => Err(refused(EnrolmentError::NameTaken)),
            None => Ok(()),
        }
    }

    /// Creates the CA for `auto_encrypt`, once the first client agent needs a certificate.
    async fn create_missing_authority(&self) -> Result<(), CertificateError> {
        if self.reader.load().pki().authority().is_none() {
            let created = authority::create_authority(clock::now()).map_err(unavailable)?;
            // Of several concurrent proposals, only the first applies.
            let command = Command::AuthoritySet(created.into());
            self.proposer.propose(&Principal::Agent, command).await.map_err(unavailable)?;
        }
        Ok(())
    }

    fn sign(
        &self,
        key: &RequestedKey,
        node: &NodeName,
        role: AgentRole,
    ) -> Result<IssuedCertificate, CertificateError> {
        let view = self.reader.load();
        let ca = view.pki().authority().ok_or_else(|| unavailable("the cluster has no CA yet"))?;
        let names = &self.names;
        let lifetime = self.lifetime;
        let order = CertificateOrder { key, node, role, names, now: clock::now(), lifetime };
        authority::issue_certificate(ca, order).map_err(refused)
    }
}

impl EnrolmentHandler for CertificateIssuer {
    fn handle(
        &self,
        request: Bytes,
        EnrolmentPeer { address: peer, key }: EnrolmentPeer,
    ) -> Pin<Box<dyn Future<Output = Bytes> + Send + '_>> {
        Box::pin(async move {
            if let Ok(request) = serde_json::from_slice::<GossipKeysRequest>(&request) {
                let result = grant_gossip_keys(self, &request, key).await;
                return serde_json::to_vec(&result).unwrap_or_default().into();
            }
            let result = match serde_json::from_slice(&request) {
                Ok(request) => self.decide(request, Some(peer)).await,
                Err(_) => Err(refused("this server does not understand the request")),
            };
            if let Err(CertificateError::Refused(reason)) = &result
                && self.refusal_warning.should_log()
            {
                tracing::warn!(%peer, reason, "refused a certificate request");
            }
            serde_json::to_vec(&result).unwrap_or_default().into()
        })
    }
}

fn machine_role(is_server: bool) -> AgentRole {
    if is_server {
        return AgentRole::Server;
    }
    AgentRole::Client { dns_names: Vec::new(), addresses: Vec::new() }
}

pub(super) fn refused(reason: impl std::fmt::Display) -> CertificateError {
    CertificateError::Refused(reason.to_string())
}

pub(super) fn unavailable(reason: impl std::fmt::Display) -> CertificateError {
    CertificateError::Unavailable(reason.to_string())
}
