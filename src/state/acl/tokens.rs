//! Principal → Authorizer: the interface of the part that knows the tokens.

use std::pin::Pin;

use lictor_base::model::number::Revision;
use lictor_base::model::principal::{Principal, TokenSecret};

use crate::acl::Authorizer;

/// Has a server say what a token grants.
pub type LookUp = Pin<Box<dyn Future<Output = Result<(), TokenFault>> + Send>>;

/// Ends when tokens of another datacenter may grant something else.
pub type ElsewhereChanged = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Knows what each [`Principal`] may do.
pub trait Tokens: Send + Sync + 'static {
    /// What a principal may see and do.
    ///
    /// # Errors
    /// [`TokenFault`], where no token has the secret that was shown.
    fn authorizer(&self, principal: &Principal) -> Result<Authorizer, TokenFault>;

    /// Whether anybody is asked for a token.
    fn are_enabled(&self) -> bool {
        true
    }

    /// Whether a server may have to be asked about a secret: [`Tokens::look_up`].
    fn ask_servers(&self) -> bool {
        false
    }

    /// What has to be awaited before [`Tokens::authorizer`] knows a principal; nothing where it does.
    fn look_up(&self, _principal: &Principal) -> Option<LookUp> {
        None
    }

    /// Waits for a change of tokens that the catalog does not announce; nothing where it announces all.
    fn elsewhere_changed(&self) -> Option<ElsewhereChanged> {
        None
    }

    /// The secret whose token decides for a principal; nothing for who needs none.
    fn secret_of(&self, _principal: &Principal) -> Option<TokenSecret> {
        None
    }

    /// Has this agent use another token for something, or none.
    ///
    /// # Errors
    /// A text for people, where it cannot be kept.
    fn replace(&self, _token: OwnToken, _secret: Option<TokenSecret>) -> Result<(), String> {
        Err("the tokens of this agent cannot be changed".to_owned())
    }

    /// The revision of the first management token that the operator of this machine declares lost.
    fn bootstrap_reset(&self) -> Option<Revision> {
        None
    }
}

/// What an agent uses a token of its own for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnToken {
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

impl OwnToken {
    /// The token that a path of Consul's API names, in the words of all versions.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Self> {
        match word {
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
pub enum TokenFault {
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

impl Tokens for AclsDisabled {
    fn authorizer(&self, _principal: &Principal) -> Result<Authorizer, TokenFault> {
        Ok(Authorizer::allow_all())
    }

    fn are_enabled(&self) -> bool {
        false
    }
}
