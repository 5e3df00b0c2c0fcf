//! RuleSet → Authorizer: what somebody may see and do, asked in the field's words.
//!
//! Invariants
//! - A rule for exactly a name goes before the rule for the longest prefix of it, and that before the default.
//! - Names of nodes and services are compared folded, as everywhere: a rule about `web` is about `WEB` too.
//! - An Authorizer that allows everything costs its users one branch, and no memory.
//!
//! The catalog has what [`stored`] describes, and makes [`TokenGrants`] of it. Whoever serves clients has an implementation of
//! [`TokenResolver`], which says what each of them may do.
//!
//! Deliberately absent: the text form of rules (`intake`), and clocks.

pub mod auth_method;

mod bind_name;

mod rule_set;

mod rules;

mod tokens;

pub mod stored;

pub mod replication;

mod templates;

mod grants;

mod missing;

mod dns_permissions;

mod hcl_string;

use std::sync::{Arc, LazyLock};

use lictor_base::model::name::{NodeName, ServiceName};

pub use self::bind_name::BindNameTemplate;
pub use self::dns_permissions::{CatalogRules, DnsPermissions};
pub use self::grants::{RuleSettings, TokenGrants};
pub use self::hcl_string::quote_hcl_string;
pub use self::missing::{MissingRule, MissingRules};
pub use self::rule_set::{
    AccessLevel, AclRule, ClusterResource, DefaultPolicy, NamedResource, RuleSet, RuleSubject,
};
pub use self::templates::PolicyTemplate;
pub use self::tokens::{
    AclsDisabled, AgentTokenKind, RemoteTokenChangeFuture, TokenError, TokenLookupFuture,
    TokenResolver,
};

/// Answers what a token may see and do.
///
/// `read` lets see, `list` ask for all keys below a prefix, `write` change; `write` includes `list`, and
/// that `read`.
#[derive(Clone, Debug)]
pub struct Authorizer(AuthorizerKind);

#[derive(Clone, Debug)]
enum AuthorizerKind {
    /// Nothing: everything is allowed.
    AllowAll,
    Rules(Arc<RuleSet>),
}

impl Authorizer {
    /// Allows everything: what holds as long as ACLs are off, and for a management token.
    #[must_use]
    pub const fn allow_all() -> Self {
        Self(AuthorizerKind::AllowAll)
    }

    /// Allows nothing: what holds for a token that is not known.
    #[must_use]
    pub fn deny_all() -> Self {
        static DENY_ALL: LazyLock<Arc<RuleSet>> =
            LazyLock::new(|| Arc::new(RuleSet::new(DefaultPolicy::Deny)));
        Self(AuthorizerKind::Rules(Arc::clone(&DENY_ALL)))
    }

    /// Allows what rules say.
    #[must_use]
    pub fn from_rules(rules: RuleSet) -> Self {
        Self(AuthorizerKind::Rules(Arc::new(rules)))
    }

    /// Whether two answer alike because they are the same one. What was kept under one of them is right under
    /// the other; two that happen to hold equal rules are not the same.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (AuthorizerKind::AllowAll, AuthorizerKind::AllowAll) => true,
            (AuthorizerKind::Rules(one), AuthorizerKind::Rules(other)) => Arc::ptr_eq(one, other),
            (AuthorizerKind::AllowAll, AuthorizerKind::Rules(_))
            | (AuthorizerKind::Rules(_), AuthorizerKind::AllowAll) => false,
        }
    }

    /// The same authorizer as before, if that answers alike: what was kept under it stays right.
    #[must_use]
    pub fn reuse_if_equal(self, previous: &Self) -> Self {
        let is_equal = match (&self.0, &previous.0) {
            (AuthorizerKind::Rules(one), AuthorizerKind::Rules(other)) => one == other,
            (AuthorizerKind::AllowAll, _) | (_, AuthorizerKind::AllowAll) => false,
        };
        if is_equal { previous.clone() } else { self }
    }

    /// Whether nothing is ever refused or left out.
    #[must_use]
    pub const fn allows_all(&self) -> bool {
        matches!(self.0, AuthorizerKind::AllowAll)
    }

    /// See a key and its value.
    #[must_use]
    pub fn can_read_key(&self, key: impl AsRef<[u8]>) -> bool {
        self.check_named(NamedResource::Key, key.as_ref(), AccessLevel::Read)
    }

    /// Ask for all keys below a prefix. Unless the operator made that a right of its own, it is allowed, and
    /// [`Authorizer::can_read_key`] decides which of them are shown.
    #[must_use]
    pub fn can_list_keys(&self, prefix: impl AsRef<[u8]>) -> bool {
        match &self.0 {
            AuthorizerKind::AllowAll => true,
            AuthorizerKind::Rules(policy) => policy.allows_list(prefix.as_ref()),
        }
    }

    /// Change, lock or delete a key.
    #[must_use]
    pub fn can_write_key(&self, key: impl AsRef<[u8]>) -> bool {
        self.check_named(NamedResource::Key, key.as_ref(), AccessLevel::Write)
    }

    /// Delete all keys below a prefix: no rule below it may say less than `write`.
    #[must_use]
    pub fn can_write_key_prefix(&self, prefix: impl AsRef<[u8]>) -> bool {
        match &self.0 {
            AuthorizerKind::AllowAll => true,
            AuthorizerKind::Rules(policy) => {
                policy.allows_prefix(NamedResource::Key, prefix.as_ref(), AccessLevel::Write)
            }
        }
    }

    /// See a service, its instances and their checks.
    #[must_use]
    pub fn can_read_service(&self, name: &ServiceName) -> bool {
        self.check_named(NamedResource::Service, name.folded().as_bytes(), AccessLevel::Read)
    }

    /// Register and deregister instances of a service and their checks.
    #[must_use]
    pub fn can_write_service(&self, name: &ServiceName) -> bool {
        self.check_named(NamedResource::Service, name.folded().as_bytes(), AccessLevel::Write)
    }

    /// See a node, its own checks and its coordinates.
    #[must_use]
    pub fn can_read_node(&self, name: &NodeName) -> bool {
        self.check_named(NamedResource::Node, name.folded().as_bytes(), AccessLevel::Read)
    }

    /// See an instance: its node and its service.
    #[must_use]
    pub fn can_read_instance(&self, node: &NodeName, service: &ServiceName) -> bool {
        self.can_read_node(node) && self.can_read_service(service)
    }

    /// Register and deregister a node and its own checks.
    #[must_use]
    pub fn can_write_node(&self, name: &NodeName) -> bool {
        self.check_named(NamedResource::Node, name.folded().as_bytes(), AccessLevel::Write)
    }

    /// See the settings, metrics and logs of a node's agent.
    #[must_use]
    pub fn can_read_agent(&self, node: &NodeName) -> bool {
        self.check_named(NamedResource::Agent, node.folded().as_bytes(), AccessLevel::Read)
    }

    /// Tell a node's agent to join, leave, reload or use other tokens.
    #[must_use]
    pub fn can_write_agent(&self, node: &NodeName) -> bool {
        self.check_named(NamedResource::Agent, node.folded().as_bytes(), AccessLevel::Write)
    }

    /// See the sessions of a node.
    #[must_use]
    pub fn can_read_session(&self, node: &NodeName) -> bool {
        self.check_named(NamedResource::Session, node.folded().as_bytes(), AccessLevel::Read)
    }

    /// Create, renew and destroy sessions of a node.
    #[must_use]
    pub fn can_write_session(&self, node: &NodeName) -> bool {
        self.check_named(NamedResource::Session, node.folded().as_bytes(), AccessLevel::Write)
    }

    /// See user events of a name.
    #[must_use]
    pub fn can_read_event(&self, name: &str) -> bool {
        self.check_named(NamedResource::Event, name.as_bytes(), AccessLevel::Read)
    }

    /// Fire user events of a name.
    #[must_use]
    pub fn can_write_event(&self, name: &str) -> bool {
        self.check_named(NamedResource::Event, name.as_bytes(), AccessLevel::Write)
    }

    /// See a prepared query. One without a name is seen by those who may [`Authorizer::can_write_acl`].
    #[must_use]
    pub fn can_read_query(&self, name: &str) -> bool {
        self.check_named(NamedResource::Query, name.as_bytes(), AccessLevel::Read)
    }

    /// Create, change and delete a prepared query.
    #[must_use]
    pub fn can_write_query(&self, name: &str) -> bool {
        self.check_named(NamedResource::Query, name.as_bytes(), AccessLevel::Write)
    }

    /// See the cluster's settings: Raft peers, autopilot, usage, the hosts of agents.
    #[must_use]
    pub fn can_read_operator(&self) -> bool {
        self.check_cluster_wide(ClusterResource::Operator, AccessLevel::Read)
    }

    /// Change the cluster's settings, and declare members gone.
    #[must_use]
    pub fn can_write_operator(&self) -> bool {
        self.check_cluster_wide(ClusterResource::Operator, AccessLevel::Write)
    }

    /// See the keys that the gossip is encrypted with.
    #[must_use]
    pub fn can_read_keyring(&self) -> bool {
        self.check_cluster_wide(ClusterResource::Keyring, AccessLevel::Read)
    }

    /// Change the keys that the gossip is encrypted with.
    #[must_use]
    pub fn can_write_keyring(&self) -> bool {
        self.check_cluster_wide(ClusterResource::Keyring, AccessLevel::Write)
    }

    /// See tokens, policies and roles.
    #[must_use]
    pub fn can_read_acl(&self) -> bool {
        self.check_cluster_wide(ClusterResource::Acl, AccessLevel::Read)
    }

    /// Change tokens, policies and roles: management.
    #[must_use]
    pub fn can_write_acl(&self) -> bool {
        self.check_cluster_wide(ClusterResource::Acl, AccessLevel::Write)
    }

    /// Save and restore backups, which hold every secret there is: management.
    #[must_use]
    pub fn can_snapshot(&self) -> bool {
        self.check_cluster_wide(ClusterResource::Acl, AccessLevel::Write)
    }

    /// Whether a name may be seen or changed, in the words of rules.
    #[must_use]
    pub fn allows(&self, kind: NamedResource, name: &str, required: AccessLevel) -> bool {
        self.would_allow(&RuleSubject::Exact(kind, name.to_owned()), required)
    }

    /// Whether what the cluster has one of may be seen or changed.
    #[must_use]
    pub fn allows_cluster_wide(&self, kind: ClusterResource, required: AccessLevel) -> bool {
        self.would_allow(&RuleSubject::ClusterWide(kind), required)
    }

    fn would_allow(&self, subject: &RuleSubject, required: AccessLevel) -> bool {
        match &self.0 {
            AuthorizerKind::AllowAll => true,
            AuthorizerKind::Rules(policy) => policy.would_allow(subject, required),
        }
    }

    fn check_named(&self, kind: NamedResource, name: &[u8], required: AccessLevel) -> bool {
        match &self.0 {
            AuthorizerKind::AllowAll => true,
            AuthorizerKind::Rules(policy) => policy.allows(kind, name, required),
        }
    }

    fn check_cluster_wide(&self, kind: ClusterResource, required: AccessLevel) -> bool {
        match &self.0 {
            AuthorizerKind::AllowAll => true,
            AuthorizerKind::Rules(policy) => policy.allows_cluster_wide(kind, required),
        }
    }
}

#[cfg(test)]
mod tests;
