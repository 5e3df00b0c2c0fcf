//! Principal → Authorizer: the interface of the part that knows the tokens.

use std::pin::Pin;

use lictor_base::model::number::Revision;
use lictor_base::model::principal::{Principal, TokenSecret};

use crate::acl::Authorizer;

/// Has a server say what a token grants.
pub type TokenLookupFuture = Pin<Box<dyn Future<Output = Result<(), TokenError>> + Send>>;

/// Ends when tokens of another datacenter may grant something else.
pub type RemoteTokenChangeFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Knows what each [`Principal`] may do.
pub trait TokenResolver: Send + Sync + 'static {
    /// What a principal may see and do.
    ///
    /// # Errors
    /// [`TokenError`], where no token has the secret that was shown.
    fn authorizer(&self, principal: &Principal) -> Result<Authorizer, TokenError>;

    /// Whether anybody is asked for a token.
    fn is_acl_enabled(&self) -> bool {
        true
    }

    /// Whether a server may have to be asked about a secret: [`TokenResolver::fetch_token`].
    fn needs_server_lookup(&self) -> bool {
        false
    }

    /// What has to be awaited before [`TokenResolver::authorizer`] knows a principal; nothing where it does.
    fn fetch_token(&self, _principal: &Principal) -> Option<TokenLookupFuture> {
        None
    }

    /// Waits for a change of tokens that the catalog does not announce; nothing where it announces all.
    fn remote_tokens_changed(&self) -> Option<RemoteTokenChangeFuture> {
        None
    }

    /// The secret whose token decides for a principal; nothing for who needs none.
    fn secret_for(&self, _principal: &Principal) -> Option<TokenSecret> {
        None
    }

    /// Has this agent use another token for something, or none.
    ///
    /// # Errors
    /// A text for people, where it cannot be kept.
    fn set_agent_token(
        &self,
        _token: AgentTokenKind,
        _secret: Option<TokenSecret>,
    ) -> Result<(), String> {
        Err("the tokens of this agent cannot be changed".to_owned())
    }

    /// The revision of the first management token that the operator of this machine declares lost.
    fn bootstrap_reset_revision(&self) -> Option<Revision> {
        None
    }
}

/// What an agent uses a token of its own for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentTokenKind {
    /// Clients that show none.
    Default,
    /// What it writes about its own node.
    Agent,
    /// Access to itself while no server can be asked.
    Recovery,
    /// Copies of tokens from other datacenters, which lictor does not make.
    Replication,
    Dns,
    /// Services of files that state none.
    FileServices,
}

impl AgentTokenKind {
    /// The token that a path of Consul's API names, in the words of all versions.
    #[must_use]
    pub fn from_api_name(name: &str) -> Option<Self> {
        match name {
            "default" | "acl_token" => Some(Self::Default),
            "agent" | "acl_agent_token" => Some(Self::Agent),
            "agent_master" | "agent_recovery" | "acl_agent_master_token" => Some(Self::Recovery),
            "replication" | "acl_replication_token" => Some(Self::Replication),
            "dns" => Some(Self::Dns),
            "config_file_service_registration" => Some(Self::FileServices),
            _ => None,
        }
    }
}

/// Why a secret opens nothing; the texts are those that clients search for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// Nobody has it.
    #[error("ACL not found")]
    Unknown,
    /// It cannot be looked up, and nothing is allowed meanwhile.
    #[error("Permission denied")]
    Denied,
}

/// ACLs are off: whatever secret is shown, everything is allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AclsDisabled;

impl TokenResolver for AclsDisabled {
    fn authorizer(&self, _principal: &Principal) -> Result<Authorizer, TokenError> {
        Ok(Authorizer::allow_all())
    }

    fn is_acl_enabled(&self) -> bool {
        false
    }
}
