//! Rules by what they are about, and the default → a decision.

use std::fmt;
use std::str::FromStr;

use lictor_base::model::uuid_text::UuidText;
use serde::{Deserialize, Serialize};

use crate::acl::hcl_string::quote_hcl_string;
use crate::acl::missing::{MissingRule, MissingRules};
use crate::acl::rules::{ResourceRules, merge_access};

/// How much a rule grants; each step includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessLevel {
    Deny,
    Read,
    /// To ask for all keys below a prefix.
    List,
    Write,
}

/// What holds where no rule applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DefaultPolicy {
    /// Everything is allowed but management.
    Allow,
    Deny,
}

/// What rules are about that have names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NamedResource {
    Agent,
    /// User events of a name.
    Event,
    Key,
    Node,
    Query,
    Service,
    /// The sessions of a node.
    Session,
}

/// What rules are about that the cluster has one of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClusterResource {
    /// Tokens, policies and roles; who writes them manages everything.
    Acl,
    /// The keys that the gossip is encrypted with.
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

/// What a rule is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RuleSubject {
    Exact(NamedResource, String),
    /// All names that begin so.
    Prefix(NamedResource, String),
    /// What the cluster has one of.
    #[serde(rename = "whole")]
    ClusterWide(ClusterResource),
}

impl RuleSubject {
    /// How near a rule with this subject is to another one; nothing where it is about something else.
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

/// A rule of a policy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AclRule {
    /// What it is about.
    pub subject: RuleSubject,
    /// How much it grants.
    pub access: AccessLevel,
}

/// Rules, and what holds without one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleSet {
    /// What holds where no rule applies.
    pub(in crate::acl) default: DefaultPolicy,
    agents: ResourceRules,
    /// Rules about user events.
    events: ResourceRules,
    keys: ResourceRules,
    nodes: ResourceRules,
    /// Rules about prepared queries.
    queries: ResourceRules,
    services: ResourceRules,
    sessions: ResourceRules,
    /// Whether listing keys is a right of its own.
    enable_key_list_policy: bool,
    /// The rule about ACLs.
    acl: Option<AccessLevel>,
    /// The rule about the keyring.
    keyring: Option<AccessLevel>,
    /// The rule about the cluster.
    operator: Option<AccessLevel>,
    /// Where decisions by the default are noted, and for which token.
    missing_rules: Option<(MissingRules, UuidText)>,
}

impl RuleSet {
    /// A policy without rules.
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

    /// Adds a rule of a policy.
    #[must_use]
    pub fn with_rule(self, rule: &AclRule) -> Self {
        match &rule.subject {
            RuleSubject::Exact(kind, name) => self.with_exact_rule(*kind, name, rule.access),
            RuleSubject::Prefix(kind, prefix) => self.with_prefix_rule(*kind, prefix, rule.access),
            RuleSubject::ClusterWide(kind) => self.with_cluster_rule(*kind, rule.access),
        }
    }

    /// Adds the rule for exactly a name. Of two for the same, `Deny` wins, and else the one that grants more.
    #[must_use]
    pub fn with_exact_rule(mut self, kind: NamedResource, name: &str, access: AccessLevel) -> Self {
        self.rules_mut(kind).add_exact(normalize_name(kind, name), access);
        self
    }

    /// Adds the rule for all names that begin so.
    #[must_use]
    pub fn with_prefix_rule(
        mut self,
        kind: NamedResource,
        prefix: &str,
        access: AccessLevel,
    ) -> Self {
        self.rules_mut(kind).add_prefix(normalize_name(kind, prefix), access);
        self
    }

    /// Adds the rule for what the cluster has one of. Of two, the same wins as of two for a name.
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

    /// Makes the listing of keys a right of its own: `enable_key_list_policy`.
    #[must_use]
    pub fn with_key_list_policy(mut self) -> Self {
        self.enable_key_list_policy = true;
        self
    }

    /// Has each decision that rests on a default of `allow` noted as a rule that this token misses.
    #[must_use]
    pub fn with_missing_rule_log(self, missing: &MissingRules, accessor: UuidText) -> Self {
        Self { missing_rules: Some((missing.clone(), accessor)), ..self }
    }

    /// Whether the keys below a prefix may be listed; who reads them one by one decides about each.
    pub(in crate::acl) fn allows_list(&self, prefix: &[u8]) -> bool {
        !self.enable_key_list_policy || self.allows(NamedResource::Key, prefix, AccessLevel::List)
    }

    /// Whether a name may be seen or changed. Names of nodes and services come folded.
    pub(in crate::acl) fn allows(
        &self,
        kind: NamedResource,
        name: &[u8],
        required: AccessLevel,
    ) -> bool {
        let subject = || Some(RuleSubject::Exact(kind, String::from_utf8_lossy(name).into()));
        self.decide(self.rules(kind).access_for(name), required, subject)
    }

    /// Whether all names below a prefix may be, those that rules are about included.
    pub(in crate::acl) fn allows_prefix(
        &self,
        kind: NamedResource,
        prefix: &[u8],
        required: AccessLevel,
    ) -> bool {
        let (rules, subject) = (self.rules(kind), || {
            Some(RuleSubject::Prefix(kind, String::from_utf8_lossy(prefix).into()))
        });
        rules.access_levels_under(prefix).all(|access| required <= access)
            && self.decide(rules.longest_prefix_access(prefix), required, subject)
    }

    /// Whether what the cluster has one of may be.
    pub(in crate::acl) fn allows_cluster_wide(
        &self,
        kind: ClusterResource,
        required: AccessLevel,
    ) -> bool {
        self.decide(self.cluster_rule(kind), required, || Some(RuleSubject::ClusterWide(kind)))
    }

    /// The same decisions for a client that only asks what it may do, and so misses no rule.
    pub(in crate::acl) fn would_allow(&self, subject: &RuleSubject, required: AccessLevel) -> bool {
        let rule = match subject {
            RuleSubject::Exact(kind, name) | RuleSubject::Prefix(kind, name) => {
                self.rules(*kind).access_for(&normalize_name(*kind, name))
            }
            RuleSubject::ClusterWide(kind) => self.cluster_rule(*kind),
        };
        self.decide(rule, required, || None)
    }

    fn cluster_rule(&self, kind: ClusterResource) -> Option<AccessLevel> {
        match kind {
            // Management is never a default: it would make every token a master key.
            ClusterResource::Acl => self.acl.or(Some(AccessLevel::Deny)),
            ClusterResource::Keyring => self.keyring,
            ClusterResource::Operator => self.operator,
        }
    }

    fn decide(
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
                    missing.add(MissingRule { accessor: accessor.clone(), rule, count: 1 });
                }
                true
            }
        }
    }

    pub(in crate::acl) fn rules(&self, kind: NamedResource) -> &ResourceRules {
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

    fn rules_mut(&mut self, kind: NamedResource) -> &mut ResourceRules {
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

/// The form that a rule's name is compared by.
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
