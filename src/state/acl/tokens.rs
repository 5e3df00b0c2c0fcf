//! Defines the interface for resolving a `Principal` to an `Authorizer`.

use std::pin::Pin;

use lictor_base::model::marker::{PERMISSION_DENIED, UNKNOWN_TOKEN};
use lictor_base::model::number::Revision;
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_base::model::uuid_text::UuidText;
use serde::{Deserialize, Serialize};

use crate::acl::{Authorizer, DefaultPolicy};

/// A future that completes when a token's permissions have been fetched from a lictor server.
pub type TokenLookupFuture = Pin<Box<dyn Future<Output = Result<(), TokenError>> + Send>>;

/// A future that completes when a token may have changed since the future was created.
pub type TokenChangeFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Maps the caller of a request (a `Principal`, such as a client's token or the DNS server) to its
/// ACL permissions.
pub trait TokenResolver: Send + Sync + 'static {
    /// Returns the authorizer for `principal`.
    ///
    /// # Errors
    /// Returns an error if the principal's secret cannot be resolved to a token.
    fn authorizer(&self, principal: &Principal) -> Result<Authorizer, TokenError>;

    fn is_acl_enabled(&self) -> bool {
        true
    }

    /// Returns the decision for a request that matches no rule, which is `Allow` without ACLs.
    fn default_policy(&self) -> DefaultPolicy {
        DefaultPolicy::Allow
    }

    /// Returns whether this is a client agent whose servers have enabled its ACLs, or may still do
    /// so. Such an agent may hold definitions from callers that it has not authorized.
    fn depends_on_server_acls(&self) -> bool {
        false
    }

    /// Returns whether this agent may have to fetch a token from a lictor server, with
    /// `fetch_token`, before it can authorize a request.
    fn needs_server_lookup(&self) -> bool {
        false
    }

    /// Returns a future that fetches the principal's token from a lictor server. Await it before
    /// calling `authorizer`. Returns `None` if nothing needs to be fetched.
    fn fetch_token(&self, _principal: &Principal) -> Option<TokenLookupFuture> {
        None
    }

    /// Returns a future that completes when the permissions of `principal` may have changed, or
    /// `None` if they never change. Use it through [`TokenWatch`](crate::acl::TokenWatch).
    fn watch_token(&self, _principal: &Principal) -> Option<TokenChangeFuture> {
        None
    }

    /// Returns a future that completes when one of the agent's own tokens is set or cleared, or
    /// when its ACL settings change.
    fn watch_agent_tokens(&self) -> Option<TokenChangeFuture> {
        None
    }

    /// Returns whether this agent has resolved the principal's token in the primary datacenter.
    fn is_primary_token(&self, _principal: &Principal) -> bool {
        false
    }

    /// Returns the secret of the token that applies to `principal`, or `None` if it needs no token.
    fn token_secret_for_principal(&self, _principal: &Principal) -> Option<TokenSecret> {
        None
    }

    /// Returns the secret of the agent's token for services from files and containers, if it has one.
    fn file_services_secret(&self) -> Option<TokenSecret> {
        None
    }

    /// Returns the accessor ID of the token that applies to `principal`, if this agent knows it.
    fn token_accessor(&self, _principal: &Principal) -> Option<UuidText> {
        None
    }

    /// Sets or clears one of the agent's own tokens.
    ///
    /// # Errors
    /// Returns a user-facing message if the token cannot be stored.
    fn set_agent_token(
        &self,
        _token: AgentTokenKind,
        _secret: Option<TokenSecret>,
    ) -> Result<(), String> {
        Err("the tokens of this agent cannot be changed".to_owned())
    }

    /// Returns the index that an operator wrote to the `acl-bootstrap-reset` file, if any. ACLs can
    /// be bootstrapped again if it equals the revision of the previous bootstrap.
    fn bootstrap_reset_revision(&self) -> Option<Revision> {
        None
    }
}

/// The purpose of one of the agent's own tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentTokenKind {
    /// Used for clients that present no token.
    Default,
    /// Used for the agent's writes about its own node.
    Agent,
    /// The `agent_recovery` token, which grants access to the agent's own API even while no server
    /// is reachable.
    Recovery,
    /// Consul's token for replicating tokens between datacenters, which lictor does not do.
    Replication,
    Dns,
    /// Used to register the services in configuration files whose definitions have no token of
    /// their own.
    FileServices,
}

impl AgentTokenKind {
    /// Parses a token name from an API path, accepting the names from all Consul versions.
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

/// The error for a secret that cannot be resolved. Clients search for these exact messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum TokenError {
    /// No token has this secret.
    #[error("{UNKNOWN_TOKEN}")]
    Unknown,
    /// The token cannot be looked up right now, so access is denied until a lookup succeeds.
    #[error("{PERMISSION_DENIED}")]
    Denied,
}

/// The resolver used when ACLs are disabled. It allows everything, regardless of the secret.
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
