//! Obtains and renews this agent's certificate from the cluster CA, and issues those of others.
//!
//! ```text
//!   first_start ─ Join ──┐                    ┌─ Command::Enrol ─► Raft
//!   renewal ─ Renew ─────┼─ enrolment lane ─► issuer
//!   renewal ─ AutoEncrypt┘                    └─ signs with the CA key in the catalog
//! ```
//!
//! Invariants:
//! - The private key never leaves the data directory, and is stored before the first request.
//! - A renewal needs no client certificate, so an agent whose certificate has expired recovers.
//! - A signing request can be replayed, so a renewal returns nothing but certificates. The agent
//!   token needs a join token, and the gossip keys need a join token or a machine's certificate.

mod first_start;

mod earlier_cluster;

mod token_check;

mod issuer;

mod renewal;

mod gossip_keys;

mod recovered;

mod stagger;

#[cfg(test)]
mod tests;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use lictor_base::durable;
use lictor_base::model::cluster::enrolment::{
    AgentCredentials, Authority, CREDENTIALS_FILE, EnrolmentError, IssuedCertificate, Membership,
    PrivateKeyPem, ServerAddress,
};
use lictor_base::model::cluster::gossip_key::GossipKey;
use lictor_base::model::cluster::invitation::JoinSecret;
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::principal::TokenSecret;
use lictor_base::model::uuid_text::UuidText;
use lictor_base::supervise::process::new_rng;
use lictor_base::tls::authority::{self, AgentRole, CertificateOrder, RequestedKey};
use lictor_base::tls::{ServerCertNames, TlsError};
use lictor_cluster::rpc::{EnrolmentCallError, ServerTrust, TcpDialer, call_enrolment};
use lictor_state::acl::stored::{AclIdentities, AclToken, NodeIdentity};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub(crate) use self::earlier_cluster::DuplicateGuard;
pub(crate) use self::first_start::enrol_at_first_start;
pub(crate) use self::gossip_keys::GossipKeyFetcher;
pub(crate) use self::issuer::CertificateIssuer;
pub(crate) use self::recovered::RecoveredIdentity;
pub(crate) use self::renewal::{CertificateRenewer, load_certificate};
use crate::clock;
use crate::cluster::pool::PoolHandle;
use crate::cluster::unavailability::MachineRejection;

/// The JSON request for a certificate on the enrolment lane.
#[derive(Serialize, Deserialize)]
struct CertificateRequest {
    node: NodeName,
    /// A PEM signing request, of which the server uses only the public key.
    signing_request: String,
    proof: RequestProof,
}

/// The reason why a server should issue the certificate.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RequestProof {
    Join {
        secret: JoinSecret,
        node_id: String,
        is_server: bool,
    },
    /// The key belongs to an enrolled machine.
    Renew,
    AutoEncrypt {
        token: Option<TokenSecret>,
        dns_names: Vec<String>,
        addresses: Vec<IpAddr>,
    },
}

#[derive(Serialize, Deserialize)]
struct CertificateGrant {
    certificate: IssuedCertificate,
    /// Only set in response to [`RequestProof::Join`].
    membership: Option<Membership>,
    /// A leader's CA is the current one, even if a restore has lowered its generation.
    #[serde(default)]
    is_from_leader: bool,
}

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
enum CertificateError {
    /// A retry would get the same result.
    #[error("{0}")]
    Refused(String),
    /// Another server, or a later attempt, may succeed.
    #[error("{0}")]
    Unavailable(String),
    #[error(
        "the join token is for another cluster, or the cluster's CA was replaced after the token \
         was created"
    )]
    OtherCluster,
}

impl CertificateError {
    /// Recognizes a rejection by its message, because released servers send no error codes.
    fn rejection(&self) -> Option<MachineRejection> {
        match self {
            Self::Refused(reason) if *reason == EnrolmentError::Removed.to_string() => {
                Some(MachineRejection::Removed)
            }
            Self::Unavailable(reason) if reason == UNKNOWN_MACHINE => {
                Some(MachineRejection::Unknown)
            }
            Self::Refused(_) | Self::Unavailable(_) | Self::OtherCluster => None,
        }
    }
}

async fn request_certificate(
    server: SocketAddr,
    dialer: &TcpDialer,
    trust: ServerTrust<'_>,
    request: &CertificateRequest,
) -> Result<CertificateGrant, CertificateError> {
    send_request(server, dialer, trust, request).await
}

async fn send_request<T: DeserializeOwned>(
    server: SocketAddr,
    dialer: &TcpDialer,
    trust: ServerTrust<'_>,
    request: &impl Serialize,
) -> Result<T, CertificateError> {
    let unavailable = |reason: String| CertificateError::Unavailable(format!("{server}: {reason}"));
    let request = serde_json::to_vec(request).map_err(|error| unavailable(error.to_string()))?;
    match call_enrolment(server, dialer, trust, &request).await {
        // The error of serde_json could quote a secret.
        Ok(response) => serde_json::from_slice(&response)
            .map_err(|_| unavailable("its response is invalid".to_owned()))?,
        Err(EnrolmentCallError::OtherCluster) => Err(CertificateError::OtherCluster),
        Err(EnrolmentCallError::Failed(reason)) => Err(unavailable(reason)),
    }
}

/// Writes the credentials durably: a machine that lost its key could not use its name again.
fn save_credentials(data_dir: &Path, credentials: &AgentCredentials) -> io::Result<()> {
    durable::write_atomically(&data_dir.join(CREDENTIALS_FILE), &serde_json::to_vec(credentials)?)?;
    fs_err::File::open(data_dir)?.sync_all()
}

/// Issues the certificate of a server that has no running cluster yet.
fn issue_own_certificate(
    ca: &Authority,
    key: &PrivateKeyPem,
    node: &NodeName,
    names: &ServerCertNames,
    lifetime: Duration,
) -> Result<IssuedCertificate, TlsError> {
    let key = &RequestedKey::from_signing_request(&authority::signing_request(key)?)?;
    let role = AgentRole::Server;
    let now = clock::now();
    authority::issue_certificate(ca, CertificateOrder { key, node, role, names, now, lifetime })
}

/// Writes the keyring of the LAN pool and, for a server, that of the WAN pool.
pub(crate) fn write_keyrings(
    data_dir: &Path,
    keys: &[GossipKey],
    is_server: bool,
) -> io::Result<()> {
    fs_err::create_dir_all(data_dir.join("serf"))?;
    let keys = serde_json::to_vec(keys)?;
    durable::write_atomically(&data_dir.join("serf/local.keyring"), &keys)?;
    if is_server {
        durable::write_atomically(&data_dir.join("serf/remote.keyring"), &keys)?;
    }
    Ok(())
}

fn write_management_token(data_dir: &Path, token: &TokenSecret) -> io::Result<()> {
    let line = format!("{}\n", token.as_str());
    durable::write_atomically(&data_dir.join(MANAGEMENT_TOKEN_FILE), line.as_bytes())
}

pub(crate) const MANAGEMENT_TOKEN_FILE: &str = "management.token";

/// Stores a new certificate. The local clock times its renewal, so that a skewed clock cannot make
/// the agent renew continuously.
fn accept_certificate(credentials: &mut AgentCredentials, certificate: IssuedCertificate) {
    credentials.renew_at = clock::now().after(certificate.lifetime / 2);
    credentials.certificate = Some(certificate);
}

/// Returns the RPC addresses of the live servers in random order, or else the stored ones.
///
/// Without the gossip key, an agent cannot learn of servers that have replaced the stored ones, so
/// the result then also has the hosts that it has met with another key.
fn other_servers(pool: &PoolHandle, credentials: Option<&AgentCredentials>) -> Vec<SocketAddr> {
    let members = pool.members();
    let mut servers = live_servers(members.get(1..).unwrap_or_default());
    if servers.is_empty()
        && let Some(membership) = credentials.and_then(|it| it.membership.as_ref())
    {
        let own = live_servers(members.get(..1).unwrap_or_default());
        servers.extend(membership.servers.iter().filter(|server| !own.contains(server)));
        for ip in pool.hosts_with_other_key() {
            if servers.iter().all(|server| server.ip != ip) {
                servers.extend(membership.servers.first().map(|it| ServerAddress { ip, ..*it }));
            }
        }
    }
    let first = new_rng().usize(..servers.len().max(1));
    servers.rotate_left(first);
    servers.iter().map(|server| SocketAddr::new(server.ip, server.rpc_port)).collect()
}

fn live_servers(members: &[Member]) -> Vec<ServerAddress> {
    let servers = members.iter().filter(|it| it.is_server() && it.status == MemberStatus::Alive);
    let address = |server: &Member| {
        let rpc_port = server.tags.rpc_port()?;
        Some(ServerAddress { ip: server.address, rpc_port, gossip_port: server.port })
    };
    let mut addresses: Vec<ServerAddress> = servers.filter_map(address).collect();
    addresses.sort_by_key(|server| (server.ip, server.rpc_port));
    addresses
}

fn generate_secret() -> TokenSecret {
    TokenSecret::new(&Uuid::new_v4().to_string())
}

fn build_agent_token(node: &NodeName, datacenter: &Datacenter, secret: TokenSecret) -> AclToken {
    let accessor = UuidText::from(Uuid::new_v4());
    let identity = NodeIdentity { node: node.to_string(), datacenter: datacenter.to_string() };
    AclToken {
        description: format!("Agent token of machine {node}"),
        identities: AclIdentities { nodes: vec![identity], ..AclIdentities::default() },
        is_local: true,
        created: clock::now(),
        ..AclToken::new(accessor, secret)
    }
}

/// The reason with which a server declines to renew a stranger's certificate.
const UNKNOWN_MACHINE: &str = "this server does not know the machine";
