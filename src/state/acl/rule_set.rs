//! Indexes ACL rules by resource and evaluates them, falling back to the default policy.

use std::fmt;
use std::str::FromStr;

use lictor_base::model::uuid_text::UuidText;
use serde::{Deserialize, Serialize};

use crate::acl::hcl_string::quote_hcl_string;
use crate::acl::missing::{MissingRule, MissingRules};
use crate::acl::rules::{ResourceRules, merge_access};

/// The access that a rule grants. Each level includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessLevel {
    Deny,
    Read,
    /// Allows listing the keys under a prefix.
    List,
    Write,
}

/// The decision if no rule matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DefaultPolicy {
    /// Allows everything except ACL management.
    Allow,
    Deny,
}

impl DefaultPolicy {
    /// Returns the value of the `default_policy` setting.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Deny => "deny",
        }
    }
}

/// A kind of resource that rules match by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NamedResource {
    Agent,
    /// User events, matched by event name.
    Event,
    Key,
    Node,
    Query,
    Service,
    /// Sessions, matched by node name.
    Session,
}

/// A cluster-wide resource, which has no name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClusterResource {
    /// Tokens, policies and roles. Write access amounts to full management.
    Acl,
    /// The gossip encryption keys.
    Keyring,
    Operator,
}

impl FromStr for AccessLevel {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "deny" => Ok(Self::Deny),
            "read" => Ok(Self::Read),
            "list" => Ok(Self::List),
            "write" => Ok(Self::Write),
            _ => Err(()),
        }
    }
}

impl FromStr for NamedResource {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "agent" => Ok(Self::Agent),
            "event" => Ok(Self::Event),
            "key" => Ok(Self::Key),
            "node" => Ok(Self::Node),
            "query" => Ok(Self::Query),
            "service" => Ok(Self::Service),
            "session" => Ok(Self::Session),
            _ => Err(()),
        }
    }
}

impl FromStr for ClusterResource {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "acl" => Ok(Self::Acl),
            "keyring" => Ok(Self::Keyring),
            "operator" => Ok(Self::Operator),
            _ => Err(()),
        }
    }
}

/// The resource, or set of resources, that a rule applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RuleSubject {
    Exact(NamedResource, String),
    /// All names with this prefix.
    Prefix(NamedResource, String),
    #[serde(rename = "whole")]
    ClusterWide(ClusterResource),
}

impl RuleSubject {
    /// Ranks this rule subject as a match for `requested`: an exact name ranks highest, and a
    /// longer prefix above a shorter one. Returns `None` if it does not match.
    pub(in crate::acl) fn match_specificity(&self, requested: &Self) -> Option<usize> {
        match (self, requested) {
            (Self::ClusterWide(own), Self::ClusterWide(requested)) => {
                (own == requested).then_some(0)
            }
            (Self::Exact(kind, own), Self::Exact(requested, name)) if kind == requested => {
                (normalize_name(*kind, own) == normalize_name(*kind, name)).then_some(usize::MAX)
            }
            (
                Self::Prefix(kind, own),
                Self::Exact(requested, name) | Self::Prefix(requested, name),
            ) if kind == requested => normalize_name(*kind, name)
                .starts_with(&normalize_name(*kind, own))
                .then_some(own.len()),
            _ => None,
        }
    }
}

impl fmt::Display for AclRule {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |text: &dyn fmt::Debug| format!("{text:?}").to_lowercase();
        let access = text(&self.access);
        match &self.subject {
            RuleSubject::Exact(kind, name) => {
                write!(out, "{} {} {{ policy = {access:?} }}", text(kind), quote_hcl_string(name))
            }
            RuleSubject::Prefix(kind, name) => {
                write!(
                    out,
                    "{}_prefix {} {{ policy = {access:?} }}",
                    text(kind),
                    quote_hcl_string(name)
                )
            }
            RuleSubject::ClusterWide(kind) => write!(out, "{} = {access:?}", text(kind)),
        }
    }
}

/// A single rule of an ACL policy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AclRule {
    pub subject: RuleSubject,
    pub access: AccessLevel,
}

impl AclRule {
    pub(in crate::acl) fn is_for_keyring(&self) -> bool {
        self.subject == RuleSubject::ClusterWide(ClusterResource::Keyring)
    }
}

/// A set of ACL rules and a default policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleSet {
    pub(in crate::acl) default: DefaultPolicy,
    agents: ResourceRules,
    events: ResourceRules,
    keys: ResourceRules,
    nodes: ResourceRules,
    queries: ResourceRules,
    services: ResourceRules,
    sessions: ResourceRules,
    /// Whether listing keys requires the separate `list` permission.
    enable_key_list_policy: bool,
    acl: Option<AccessLevel>,
    keyring: Option<AccessLevel>,
    operator: Option<AccessLevel>,
    /// The log in which to record accesses that match no rule and are allowed by the default
    /// policy, and the token's accessor ID to record them under. `None` disables recording.
    missing_rules: Option<(MissingRules, UuidText)>,
}

impl RuleSet {
    /// Creates an empty rule set.
    #[must_use]
    pub fn new(default: DefaultPolicy) -> Self {
        Self {
            default,
            agents: ResourceRules::default(),
            events: ResourceRules::default(),
            keys: ResourceRules::default(),
            nodes: ResourceRules::default(),
            queries: ResourceRules::default(),
            services: ResourceRules::default(),
            sessions: ResourceRules::default(),
            enable_key_list_policy: false,
            acl: None,
            keyring: None,
            operator: None,
            missing_rules: None,
        }
    }

    #[must_use]
    pub fn with_rule(self, rule: &AclRule) -> Self {
        match &rule.subject {
            RuleSubject::Exact(kind, name) => self.with_exact_rule(*kind, name, rule.access),
            RuleSubject::Prefix(kind, prefix) => self.with_prefix_rule(*kind, prefix, rule.access),
            RuleSubject::ClusterWide(kind) => self.with_cluster_rule(*kind, rule.access),
        }
    }

    /// Adds an exact-name rule. If the name already has one, `Deny` wins, and otherwise the higher
    /// access level.
    #[must_use]
    pub fn with_exact_rule(mut self, kind: NamedResource, name: &str, access: AccessLevel) -> Self {
        self.rules_for_resource_mut(kind).add_exact_name_rule(normalize_name(kind, name), access);
        self
    }

    /// Adds a rule for all names that start with `prefix`.
    #[must_use]
    pub fn with_prefix_rule(
        mut self,
        kind: NamedResource,
        prefix: &str,
        access: AccessLevel,
    ) -> Self {
        self.rules_for_resource_mut(kind).add_prefix_rule(normalize_name(kind, prefix), access);
        self
    }

    /// Adds a rule for a cluster-wide resource. Duplicates are merged as in `with_exact_rule`.
    #[must_use]
    pub fn with_cluster_rule(mut self, kind: ClusterResource, access: AccessLevel) -> Self {
        let rule = match kind {
            ClusterResource::Acl => &mut self.acl,
            ClusterResource::Keyring => &mut self.keyring,
            ClusterResource::Operator => &mut self.operator,
        };
        *rule = Some(rule.map_or(access, |old| merge_access(old, access)));
        self
    }

    /// Makes listing keys require the `list` permission (`enable_key_list_policy`).
    #[must_use]
    pub fn with_key_list_policy(mut self) -> Self {
        self.enable_key_list_policy = true;
        self
    }

    /// Makes the rule set record in `missing`, under the token ID `accessor`, each access that
    /// matches no rule and is allowed by the default policy.
    #[must_use]
    pub fn with_missing_rule_log(self, missing: &MissingRules, accessor: UuidText) -> Self {
        Self { missing_rules: Some((missing.clone(), accessor)), ..self }
    }

    /// Returns a copy that records no missing rules, or `None` if this rule set records none either.
    pub(in crate::acl) fn without_missing_rule_log(&self) -> Option<Self> {
        self.missing_rules.is_some().then(|| Self { missing_rules: None, ..self.clone() })
    }

    /// Checks permission to list the keys under a prefix. The caller must still check read access
    /// to each key.
    pub(in crate::acl) fn allows_listing_keys(&self, prefix: &[u8]) -> bool {
        !self.enable_key_list_policy
            || self.allows_named_resource(NamedResource::Key, prefix, AccessLevel::List)
    }

    /// Checks access to a named resource. Node and service names must already be case-folded.
    pub(in crate::acl) fn allows_named_resource(
        &self,
        kind: NamedResource,
        name: &[u8],
        required: AccessLevel,
    ) -> bool {
        let subject = || Some(RuleSubject::Exact(kind, String::from_utf8_lossy(name).into()));
        self.allows_by_rule_or_default(
            self.rules_for_resource(kind).access_level_for_name(name),
            required,
            subject,
        )
    }

    /// Checks access to all names under a prefix, including those with more specific rules.
    pub(in crate::acl) fn allows_all_under_prefix(
        &self,
        kind: NamedResource,
        prefix: &[u8],
        required: AccessLevel,
    ) -> bool {
        let rules = self.rules_for_resource(kind);
        let subject = || Some(RuleSubject::Prefix(kind, String::from_utf8_lossy(prefix).into()));
        rules.access_levels_under(prefix).all(|access| required <= access)
            && self.allows_by_rule_or_default(
                rules.longest_prefix_access(prefix),
                required,
                subject,
            )
    }

    /// Returns whether a rule or the default policy grants `required` for some name with this prefix.
    pub(in crate::acl) fn allows_any_under_prefix(
        &self,
        kind: NamedResource,
        prefix: &[u8],
        required: AccessLevel,
    ) -> bool {
        let rules = self.rules_for_resource(kind);
        let inherited = rules.longest_prefix_access(prefix);
        rules.access_levels_under(prefix).any(|access| access >= required)
            || self.allows_by_rule_or_default(inherited, required, || None)
    }

    /// Returns whether the default policy, or a rule that `counts` accepts, allows reading some name.
    pub(in crate::acl) fn allows_reading_any(
        &self,
        kind: NamedResource,
        counts: impl Fn(&RuleSubject) -> bool,
    ) -> bool {
        let rules = self.rules_for_resource(kind);
        let inherited = rules.longest_prefix_access(b"");
        self.allows_by_rule_or_default(inherited, AccessLevel::Read, || None)
            || rules
                .to_acl_rules(kind)
                .any(|it| it.access >= AccessLevel::Read && counts(&it.subject))
    }

    /// Checks access to a cluster-wide resource such as `operator` or `keyring`.
    pub(in crate::acl) fn allows_cluster_wide(
        &self,
        kind: ClusterResource,
        required: AccessLevel,
    ) -> bool {
        self.allows_by_rule_or_default(self.cluster_resource_access(kind), required, || {
            Some(RuleSubject::ClusterWide(kind))
        })
    }

    /// Checks access without recording a missing rule (`log_missing_rules`). Use it when a client
    /// only asks what it is allowed to do, and accesses nothing.
    pub(in crate::acl) fn allows_without_logging(
        &self,
        subject: &RuleSubject,
        required: AccessLevel,
    ) -> bool {
        let rule = match subject {
            RuleSubject::Exact(kind, name) | RuleSubject::Prefix(kind, name) => {
                self.rules_for_resource(*kind).access_level_for_name(&normalize_name(*kind, name))
            }
            RuleSubject::ClusterWide(kind) => self.cluster_resource_access(*kind),
        };
        self.allows_by_rule_or_default(rule, required, || None)
    }

    fn cluster_resource_access(&self, kind: ClusterResource) -> Option<AccessLevel> {
        match kind {
            // Without an `acl` rule, deny access instead of using the default policy. Otherwise a
            // default of `allow` would let every token create management tokens.
            ClusterResource::Acl => self.acl.or(Some(AccessLevel::Deny)),
            ClusterResource::Keyring => self.keyring,
            ClusterResource::Operator => self.operator,
        }
    }

    fn allows_by_rule_or_default(
        &self,
        rule: Option<AccessLevel>,
        required: AccessLevel,
        missing_subject: impl FnOnce() -> Option<RuleSubject>,
    ) -> bool {
        match (rule, self.default) {
            (Some(access), _) => required <= access,
            (None, DefaultPolicy::Deny) => false,
            (None, DefaultPolicy::Allow) => {
                if let Some((missing, accessor)) = &self.missing_rules
                    && let Some(subject) = missing_subject()
                {
                    let rule = AclRule { subject, access: required };
                    missing.record_missing_rule(MissingRule {
                        accessor: accessor.clone(),
                        rule,
                        count: 1,
                    });
                }
                true
            }
        }
    }

    pub(in crate::acl) fn rules_for_resource(&self, kind: NamedResource) -> &ResourceRules {
        match kind {
            NamedResource::Agent => &self.agents,
            NamedResource::Event => &self.events,
            NamedResource::Key => &self.keys,
            NamedResource::Node => &self.nodes,
            NamedResource::Query => &self.queries,
            NamedResource::Service => &self.services,
            NamedResource::Session => &self.sessions,
        }
    }

    fn rules_for_resource_mut(&mut self, kind: NamedResource) -> &mut ResourceRules {
        match kind {
            NamedResource::Agent => &mut self.agents,
            NamedResource::Event => &mut self.events,
            NamedResource::Key => &mut self.keys,
            NamedResource::Node => &mut self.nodes,
            NamedResource::Query => &mut self.queries,
            NamedResource::Service => &mut self.services,
            NamedResource::Session => &mut self.sessions,
        }
    }
}

/// Returns the form in which a rule's name is compared: lowercase for node and service names,
/// otherwise unchanged.
pub(in crate::acl) fn normalize_name(kind: NamedResource, name: &str) -> Vec<u8> {
    match kind {
        NamedResource::Agent
        | NamedResource::Node
        | NamedResource::Service
        | NamedResource::Session => name.to_lowercase().into_bytes(),
        NamedResource::Event | NamedResource::Key | NamedResource::Query => {
            name.as_bytes().to_vec()
        }
    }
}
