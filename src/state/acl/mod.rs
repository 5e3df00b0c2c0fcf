//! Evaluates ACL rules to decide what a token may read and write.
//!
//! Invariants:
//! - An exact-name rule takes precedence over the longest matching prefix rule, which takes
//!   precedence over the default policy.
//! - Node and service names compare case-insensitively, so a rule for `web` also applies to `WEB`.
//! - An `Authorizer` that allows everything costs one branch per check and allocates nothing.
//!
//! The catalog holds the types in [`stored`] and resolves them to [`TokenGrants`]. Code that serves
//! clients uses a [`TokenResolver`] to get each client's permissions.
//!
//! This module does not parse rules (the config crate does) and does not read the clock.

pub mod auth_method;

mod bind_name;

mod denial;

mod rule_set;

mod rules;

mod tokens;

mod watch;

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
pub use self::denial::Denial;
pub use self::dns_permissions::{CatalogRules, DnsPermissions};
pub use self::grants::{RuleSettings, TokenGrants};
pub use self::hcl_string::quote_hcl_string;
pub use self::missing::{MissingRule, MissingRules};
pub use self::rule_set::{
    AccessLevel, AclRule, ClusterResource, DefaultPolicy, NamedResource, RuleSet, RuleSubject,
};
pub use self::templates::PolicyTemplate;
pub use self::tokens::{
    AclsDisabled, AgentTokenKind, TokenChangeFuture, TokenError, TokenLookupFuture, TokenResolver,
};
pub use self::watch::{TokenResolution, TokenWatch};

/// Decides what a token may read and write.
///
/// `read` allows viewing, `list` allows listing the keys under a prefix, and `write` allows
/// modifying. `write` implies `list`, which implies `read`.
#[derive(Clone, Debug)]
pub struct Authorizer(AuthorizerKind);

#[derive(Clone, Debug)]
enum AuthorizerKind {
    AllowAll,
    Rules(Arc<RuleSet>),
}

impl Authorizer {
    /// Returns an authorizer that allows everything, for management tokens and when ACLs are
    /// disabled.
    #[must_use]
    pub const fn allow_all() -> Self {
        Self(AuthorizerKind::AllowAll)
    }

    /// Returns an authorizer that denies everything, for unknown tokens.
    #[must_use]
    pub fn deny_all() -> Self {
        static DENY_ALL: LazyLock<Arc<RuleSet>> =
            LazyLock::new(|| Arc::new(RuleSet::new(DefaultPolicy::Deny)));
        Self(AuthorizerKind::Rules(Arc::clone(&DENY_ALL)))
    }

    #[must_use]
    pub fn from_rules(rules: RuleSet) -> Self {
        Self(AuthorizerKind::Rules(Arc::new(rules)))
    }

    /// Returns whether one authorizer is a clone of the other, without comparing their rules. If
    /// so, a response that was filtered and cached for one is valid for the other.
    #[must_use]
    pub fn is_clone_of(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (AuthorizerKind::AllowAll, AuthorizerKind::AllowAll) => true,
            (AuthorizerKind::Rules(one), AuthorizerKind::Rules(other)) => Arc::ptr_eq(one, other),
            (AuthorizerKind::AllowAll, AuthorizerKind::Rules(_))
            | (AuthorizerKind::Rules(_), AuthorizerKind::AllowAll) => false,
        }
    }

    /// Returns whether both authorizers have the same rules.
    #[must_use]
    pub fn has_same_rules(&self, other: &Self) -> bool {
        self.is_clone_of(other)
            || matches!(
                (&self.0, &other.0),
                (AuthorizerKind::Rules(one), AuthorizerKind::Rules(other)) if one == other
            )
    }

    /// Returns `previous` if it has the same rules as `self`, and otherwise `self`. Caches compare
    /// authorizers by pointer, so reusing `previous` keeps their entries valid.
    #[must_use]
    pub fn reuse_previous_if_equal(self, previous: &Self) -> Self {
        if self.has_same_rules(previous) { previous.clone() } else { self }
    }

    /// Returns the same permissions without `log_missing_rules`, for an access that is also checked
    /// elsewhere.
    #[must_use]
    pub fn without_missing_rule_log(self) -> Self {
        match &self.0 {
            AuthorizerKind::Rules(rules) => {
                rules.without_missing_rule_log().map_or(self, Self::from_rules)
            }
            AuthorizerKind::AllowAll => self,
        }
    }

    /// Returns whether this authorizer never denies or filters anything.
    #[must_use]
    pub const fn allows_all(&self) -> bool {
        matches!(self.0, AuthorizerKind::AllowAll)
    }

    #[must_use]
    pub fn can_read_key(&self, key: impl AsRef<[u8]>) -> bool {
        self.check_named_resource_access(NamedResource::Key, key.as_ref(), AccessLevel::Read)
    }

    /// Checks permission to list the keys under a prefix. Without `enable_key_list_policy` this is
    /// always allowed, and [`Authorizer::can_read_key`] filters the result.
    #[must_use]
    pub fn can_list_keys(&self, prefix: impl AsRef<[u8]>) -> bool {
        match &self.0 {
            AuthorizerKind::AllowAll => true,
            AuthorizerKind::Rules(policy) => policy.allows_listing_keys(prefix.as_ref()),
        }
    }

    /// Checks permission to modify, lock or delete a key.
    #[must_use]
    pub fn can_write_key(&self, key: impl AsRef<[u8]>) -> bool {
        self.check_named_resource_access(NamedResource::Key, key.as_ref(), AccessLevel::Write)
    }

    /// Checks permission to delete all keys under a prefix. Every rule under the prefix must grant
    /// `write`.
    #[must_use]
    pub fn can_write_key_prefix(&self, prefix: impl AsRef<[u8]>) -> bool {
        match &self.0 {
            AuthorizerKind::AllowAll => true,
            AuthorizerKind::Rules(policy) => policy.allows_all_under_prefix(
                NamedResource::Key,
                prefix.as_ref(),
                AccessLevel::Write,
            ),
        }
    }

    /// Returns whether the token may read every possible resource of this kind. The result reveals
    /// nothing about the resources that exist.
    #[must_use]
    pub fn can_read_all(&self, kind: NamedResource) -> bool {
        self.can_read_all_with_prefix(kind, b"")
    }

    /// Like [`Authorizer::can_read_all`], for the names that start with `prefix`.
    #[must_use]
    pub fn can_read_all_with_prefix(&self, kind: NamedResource, prefix: &[u8]) -> bool {
        match self.clone().without_missing_rule_log().0 {
            AuthorizerKind::AllowAll => true,
            AuthorizerKind::Rules(policy) => {
                policy.allows_all_under_prefix(kind, prefix, AccessLevel::Read)
            }
        }
    }

    #[must_use]
    pub fn can_read_any_with_prefix(&self, kind: NamedResource, prefix: &[u8]) -> bool {
        match &self.0 {
            AuthorizerKind::AllowAll => true,
            AuthorizerKind::Rules(policy) => {
                policy.allows_any_under_prefix(kind, prefix, AccessLevel::Read)
            }
        }
    }

    /// Returns whether some name is readable, and ignores the rules that `counts` rejects.
    pub fn can_read_any(&self, kind: NamedResource, counts: impl Fn(&RuleSubject) -> bool) -> bool {
        match &self.0 {
            AuthorizerKind::AllowAll => true,
            AuthorizerKind::Rules(policy) => policy.allows_reading_any(kind, counts),
        }
    }

    #[must_use]
    pub fn can_write_any(&self, kind: NamedResource) -> bool {
        match &self.0 {
            AuthorizerKind::AllowAll => true,
            AuthorizerKind::Rules(policy) => {
                policy.allows_any_under_prefix(kind, b"", AccessLevel::Write)
            }
        }
    }

    /// Checks permission to read a service, its instances and their checks.
    #[must_use]
    pub fn can_read_service(&self, name: &ServiceName) -> bool {
        self.check_named_resource_access(
            NamedResource::Service,
            name.folded().as_bytes(),
            AccessLevel::Read,
        )
    }

    /// Checks permission to register and deregister a service's instances and their checks.
    #[must_use]
    pub fn can_write_service(&self, name: &ServiceName) -> bool {
        self.check_named_resource_access(
            NamedResource::Service,
            name.folded().as_bytes(),
            AccessLevel::Write,
        )
    }

    /// Checks permission to read a node, its node-level checks and its coordinates.
    #[must_use]
    pub fn can_read_node(&self, name: &NodeName) -> bool {
        self.check_named_resource_access(
            NamedResource::Node,
            name.folded().as_bytes(),
            AccessLevel::Read,
        )
    }

    /// Checks permission to read an instance, which requires access to both its node and its
    /// service.
    #[must_use]
    pub fn can_read_instance(&self, node: &NodeName, service: &ServiceName) -> bool {
        // Reading the names would miss the CPU's cache twice for each instance.
        matches!(self.0, AuthorizerKind::AllowAll)
            || (self.can_read_node(node) && self.can_read_service(service))
    }

    /// Checks permission to register and deregister a node and its node-level checks.
    #[must_use]
    pub fn can_write_node(&self, name: &NodeName) -> bool {
        self.check_named_resource_access(
            NamedResource::Node,
            name.folded().as_bytes(),
            AccessLevel::Write,
        )
    }

    /// Checks permission to read an agent's configuration, metrics and logs.
    #[must_use]
    pub fn can_read_agent(&self, node: &NodeName) -> bool {
        self.check_named_resource_access(
            NamedResource::Agent,
            node.folded().as_bytes(),
            AccessLevel::Read,
        )
    }

    /// Checks permission to make an agent join, leave, reload or change its tokens.
    #[must_use]
    pub fn can_write_agent(&self, node: &NodeName) -> bool {
        self.check_named_resource_access(
            NamedResource::Agent,
            node.folded().as_bytes(),
            AccessLevel::Write,
        )
    }

    /// Checks permission to read a node's sessions.
    #[must_use]
    pub fn can_read_session(&self, node: &NodeName) -> bool {
        self.check_named_resource_access(
            NamedResource::Session,
            node.folded().as_bytes(),
            AccessLevel::Read,
        )
    }

    /// Checks permission to create, renew and destroy a node's sessions.
    #[must_use]
    pub fn can_write_session(&self, node: &NodeName) -> bool {
        self.check_named_resource_access(
            NamedResource::Session,
            node.folded().as_bytes(),
            AccessLevel::Write,
        )
    }

    /// Checks permission to read user events with this name.
    #[must_use]
    pub fn can_read_event(&self, name: &str) -> bool {
        self.check_named_resource_access(NamedResource::Event, name.as_bytes(), AccessLevel::Read)
    }

    /// Checks permission to fire user events with this name.
    #[must_use]
    pub fn can_write_event(&self, name: &str) -> bool {
        self.check_named_resource_access(NamedResource::Event, name.as_bytes(), AccessLevel::Write)
    }

    /// Checks permission to read a prepared query. Unnamed queries require
    /// [`Authorizer::can_write_acl`] instead.
    #[must_use]
    pub fn can_read_query(&self, name: &str) -> bool {
        self.check_named_resource_access(NamedResource::Query, name.as_bytes(), AccessLevel::Read)
    }

    /// Checks permission to create, update and delete a prepared query.
    #[must_use]
    pub fn can_write_query(&self, name: &str) -> bool {
        self.check_named_resource_access(NamedResource::Query, name.as_bytes(), AccessLevel::Write)
    }

    /// Checks permission to read operator data: Raft peers, autopilot, usage and agent host
    /// information.
    #[must_use]
    pub fn can_read_operator(&self) -> bool {
        self.check_cluster_resource_access(ClusterResource::Operator, AccessLevel::Read)
    }

    /// Checks permission to change cluster settings and to force members to leave.
    #[must_use]
    pub fn can_write_operator(&self) -> bool {
        self.check_cluster_resource_access(ClusterResource::Operator, AccessLevel::Write)
    }

    /// Checks permission to read the gossip encryption keys.
    #[must_use]
    pub fn can_read_keyring(&self) -> bool {
        self.check_cluster_resource_access(ClusterResource::Keyring, AccessLevel::Read)
    }

    /// Checks permission to change the gossip encryption keys.
    #[must_use]
    pub fn can_write_keyring(&self) -> bool {
        self.check_cluster_resource_access(ClusterResource::Keyring, AccessLevel::Write)
    }

    /// Checks permission to read tokens, policies and roles.
    #[must_use]
    pub fn can_read_acl(&self) -> bool {
        self.check_cluster_resource_access(ClusterResource::Acl, AccessLevel::Read)
    }

    /// Checks permission to change tokens, policies and roles, which amounts to management access.
    #[must_use]
    pub fn can_write_acl(&self) -> bool {
        self.check_cluster_resource_access(ClusterResource::Acl, AccessLevel::Write)
    }

    /// Checks permission to save and restore snapshots. This requires `acl:write`, because
    /// snapshots contain all secrets.
    #[must_use]
    pub fn can_save_and_restore_snapshots(&self) -> bool {
        self.check_cluster_resource_access(ClusterResource::Acl, AccessLevel::Write)
    }

    /// Checks access to a named resource such as a key or a service. Unlike the `can_…` methods,
    /// this does not record an access that only the default policy allows (`log_missing_rules`).
    #[must_use]
    pub fn allows_named_resource(
        &self,
        kind: NamedResource,
        name: &str,
        required: AccessLevel,
    ) -> bool {
        self.allows_without_logging(&RuleSubject::Exact(kind, name.to_owned()), required)
    }

    /// Checks access to a cluster-wide resource such as `operator` or `keyring`. Unlike the `can_…`
    /// methods, this does not record an access that only the default policy allows
    /// (`log_missing_rules`).
    #[must_use]
    pub fn allows_cluster_wide(&self, kind: ClusterResource, required: AccessLevel) -> bool {
        self.allows_without_logging(&RuleSubject::ClusterWide(kind), required)
    }

    fn allows_without_logging(&self, subject: &RuleSubject, required: AccessLevel) -> bool {
        match &self.0 {
            AuthorizerKind::AllowAll => true,
            AuthorizerKind::Rules(policy) => policy.allows_without_logging(subject, required),
        }
    }

    fn check_named_resource_access(
        &self,
        kind: NamedResource,
        name: &[u8],
        required: AccessLevel,
    ) -> bool {
        match &self.0 {
            AuthorizerKind::AllowAll => true,
            AuthorizerKind::Rules(policy) => policy.allows_named_resource(kind, name, required),
        }
    }

    fn check_cluster_resource_access(&self, kind: ClusterResource, required: AccessLevel) -> bool {
        match &self.0 {
            AuthorizerKind::AllowAll => true,
            AuthorizerKind::Rules(policy) => policy.allows_cluster_wide(kind, required),
        }
    }
}

#[cfg(test)]
mod tests;
