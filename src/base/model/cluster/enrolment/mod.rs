//! Defines the cluster CA, join tokens, enrolled machines and the credentials that an agent stores.
//!
//! *Enrolment* issues a machine's first certificate in exchange for a join token. A *machine* is an
//! enrolled node. `Debug` redacts every secret in these types.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use serde::{Deserialize, Serialize};

use crate::model::cluster::gossip_key::GossipKey;
use crate::model::cluster::invitation::JOIN_TOKEN_ID_DIGITS;
use crate::model::name::{Datacenter, NodeName, ServiceName};
use crate::model::principal::TokenSecret;
use crate::model::service::CONSUL_SERVICE;
use crate::model::time::Now;
use crate::model::uuid_text::UuidText;

/// The cluster CA.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// Starts at 1 and increases with each rotation.
    pub generation: u64,
    /// The self-signed CA certificate, in PEM.
    pub certificate: String,
    pub key: PrivateKeyPem,
    pub created: Now,
    /// The CAs that this one replaced, newest first.
    pub retired: Vec<RetiredAuthority>,
}

/// A CA that was replaced by a rotation. Its private key is discarded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetiredAuthority {
    /// The CA certificate, in PEM. `None` after `operator ca rotate -now`.
    pub certificate: Option<String>,
    /// The successor's certificate, cross-signed by this CA, in PEM.
    pub bridge: String,
    pub trusted_until: Now,
}

/// A join token as the servers store it. They never store its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    pub secret_hash: Digest,
    /// Whether the token enrols servers instead of client agents.
    pub is_server: bool,
    pub uses_max: u32,
    pub uses: u32,
    /// Becomes [`Machine::services`].
    pub services: Vec<String>,
    pub created: Now,
    pub expires: Now,
    pub is_revoked: bool,
}

impl JoinToken {
    /// Returns the public ID: the first 12 hex digits of the secret's hash.
    #[must_use]
    pub fn id(&self) -> String {
        join_token_id(self.secret_hash)
    }
}

/// Returns the public ID of the join token whose secret has this hash.
#[must_use]
pub fn join_token_id(secret_hash: Digest) -> String {
    secret_hash.to_string().chars().take(JOIN_TOKEN_ID_DIGITS).collect()
}

/// An enrolled node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    pub node: NodeName,
    pub node_id: String,
    /// The hash of the DER-encoded SubjectPublicKeyInfo of the machine's key.
    pub key: Digest,
    pub is_server: bool,
    /// The service names that the machine may register. A trailing `*` matches any suffix, and an
    /// empty list allows all names.
    pub services: Vec<String>,
    /// The hash of the join token that was used. `None` for the first server.
    pub join_token: Option<Digest>,
    /// The accessor ID of the machine's agent token.
    pub accessor: UuidText,
    pub enrolled: Now,
}

impl Machine {
    /// Returns whether the machine's agent token may register this service on its own node. Only
    /// the leader registers `consul`, because that name resolves to the servers.
    #[must_use]
    pub fn may_register(&self, service: &ServiceName) -> bool {
        let name = service.folded();
        let is_match = |pattern: &String| {
            let pattern = pattern.to_lowercase();
            pattern.strip_suffix('*').map_or(name == pattern, |prefix| name.starts_with(prefix))
        };
        name != CONSUL_SERVICE && (self.services.is_empty() || self.services.iter().any(is_match))
    }

    /// Returns whether the machine may use this node ID: its own, or the empty one.
    #[must_use]
    pub fn may_use_node_id(&self, id: &str) -> bool {
        id.is_empty() || id.eq_ignore_ascii_case(&self.node_id)
    }
}

/// The reason why the servers refuse an enrolment or a change to the join tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum EnrolmentError {
    #[error("the join token is unknown to this cluster; create a new one with `lictor invite`")]
    UnknownToken,
    #[error("the join token has expired; create a new one with `lictor invite`")]
    Expired,
    #[error("the join token is used up; create a new one with `lictor invite`")]
    UsedUp,
    #[error("the join token was revoked; create a new one with `lictor invite`")]
    Revoked,
    #[error(
        "the join token is for a client agent; create one for a server with `lictor invite -server`"
    )]
    NeedsServerToken,
    #[error("the join token is for a server; create one for a client agent with `lictor invite`")]
    NeedsClientToken,
    #[error(
        "the node name is already in use; choose another with `-node`, or take it over with a \
         token from `lictor invite -replace NAME`"
    )]
    NameTaken,
    #[error(
        "another node has this node ID; if the data directory was copied, start with an empty one"
    )]
    NodeIdTaken,
    #[error(
        "another machine has this private key; if the data directory was copied, start with an \
         empty one"
    )]
    KeyTaken,
    /// Agents recognize this error by its message, so that must be the same in all versions.
    #[error(
        "this machine was removed from the cluster; start it with an empty data directory and a \
         new join token"
    )]
    Removed,
    #[error(
        "the cluster has too many join tokens; each is deleted 7 days after it expires, so use \
         fewer tokens with `-uses`"
    )]
    TooManyTokens,
    #[error("the cluster is already initialized; use `-join-token` instead of `-init`")]
    AlreadyFounded,
}

/// A certificate that the cluster CA issued to an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedCertificate {
    /// The certificate chain in PEM, leaf first.
    pub chain: String,
    pub roots: Vec<TrustedRoot>,
    /// The generation of the CA that signed the leaf.
    pub generation: u64,
    pub lifetime: Duration,
}

/// A CA certificate against which an agent verifies its peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrustedRoot {
    /// The CA certificate, in PEM.
    pub certificate: String,
    /// The time at which trust in a retired CA ends. `None` for the current CA.
    pub until: Option<Now>,
}

/// The contents of [`CREDENTIALS_FILE`], stored as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentCredentials {
    pub key: PrivateKeyPem,
    pub certificate: Option<IssuedCertificate>,
    pub renew_at: Now,
    /// `None` until the machine is enrolled, and with `auto_encrypt`.
    pub membership: Option<Membership>,
    pub founding: Option<Founding>,
}

/// The settings that a machine receives when it enrols.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    pub node: NodeName,
    pub is_server: bool,
    pub datacenter: Datacenter,
    pub domain: String,
    /// The gossip keyring, primary key first.
    pub gossip_keys: Vec<GossipKey>,
    pub agent_token: TokenSecret,
    pub servers: Vec<ServerAddress>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerAddress {
    pub ip: IpAddr,
    pub rpc_port: u16,
    pub gossip_port: u16,
}

/// The secrets that `-init` created and that the first server has not yet stored in Raft.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    pub authority: Authority,
    pub management_token: TokenSecret,
}

/// A private key in PEM. `Debug` redacts it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PrivateKeyPem(pub String);

impl fmt::Debug for PrivateKeyPem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("PrivateKeyPem(hidden)")
    }
}

/// A SHA-256 hash. It is displayed and serialized in lowercase hex.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Digest(pub [u8; 32]);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a SHA-256 hash must be 64 hex digits")]
pub struct DigestError;

impl Digest {
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        let mut hash = [0; 32];
        hash.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, bytes).as_ref());
        Self(hash)
    }
}

impl FromStr for Digest {
    type Err = DigestError;

    fn from_str(text: &str) -> Result<Self, DigestError> {
        let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).map_err(|_| DigestError)?;
        bytes.try_into().map(Self).map_err(|_| DigestError)
    }
}

impl TryFrom<String> for Digest {
    type Error = DigestError;

    fn try_from(text: String) -> Result<Self, DigestError> {
        text.parse()
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> Self {
        digest.to_string()
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Digest({self})")
    }
}

/// The file in the data directory that holds [`AgentCredentials`].
pub const CREDENTIALS_FILE: &str = "identity.json";

/// A name in every server's certificate. An enrolling machine verifies this name, because it does
/// not know the datacenter and domain yet.
pub const ENROLMENT_SERVER_NAME: &str = "server.lictor.invalid";

#[cfg(test)]
mod tests;
