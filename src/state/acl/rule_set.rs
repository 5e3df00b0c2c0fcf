//! Rules by what they are about, and the default → a decision.

use std::fmt;
use std::str::FromStr;

use lictor_base::model::uuid_text::UuidText;
use serde::{Deserialize, Serialize};

use crate::acl::hcl_string::hcl_string;
use crate::acl::missing::{MissingRule, MissingRules};
use crate::acl::rules::{Rules, stronger};

/// How much a rule grants; each step includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Access {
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
pub enum Named {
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
pub enum Whole {
    /// Tokens, policies and roles; who writes them manages everything.
    Acl,
    /// The keys that the gossip is encrypted with.
    Keyring,
    Operator,
}

impl FromStr for Access {
    type Err = ();

    fn from_str(word: &str) -> Result<Self, ()> {
        match word {
            "deny" => Ok(Self::Deny),
            "read" => Ok(Self::Read),
            "list" => Ok(Self::List),
            "write" => Ok(Self::Write),
            _ => Err(()),
        }
    }
}

impl FromStr for Named {
    type Err = ();

    fn from_str(word: &str) -> Result<Self, ()> {
        match word {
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

impl FromStr for Whole {
    type Err = ();

    fn from_str(word: &str) -> Result<Self, ()> {
        match word {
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
    Exact(Named, String),
    /// All names that begin so.
    Prefix(Named, String),
    /// What the cluster has one of.
    Whole(Whole),
}

impl RuleSubject {
    /// How near a rule with this subject is to another one; nothing where it is about something else.
    pub(in crate::acl) fn nearness(&self, asked: &Self) -> Option<usize> {
        match (self, asked) {
            (Self::Whole(own), Self::Whole(asked)) => (own == asked).then_some(0),
            (Self::Exact(kind, own), Self::Exact(asked, name)) if kind == asked => {
                (fold(*kind, own) == fold(*kind, name)).then_some(usize::MAX)
            }
            (Self::Prefix(kind, own), Self::Exact(asked, name) | Self::Prefix(asked, name))
                if kind == asked =>
            {
                fold(*kind, name).starts_with(&fold(*kind, own)).then_some(own.len())
            }
            _ => None,
        }
    }
}

impl fmt::Display for AclRule {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = |word: &dyn fmt::Debug| format!("{word:?}").to_lowercase();
        let access = word(&self.access);
        match &self.subject {
            RuleSubject::Exact(kind, name) => {
                write!(out, "{} {} {{ policy = {access:?} }}", word(kind), hcl_string(name))
            }
            RuleSubject::Prefix(kind, name) => {
                write!(out, "{}_prefix {} {{ policy = {access:?} }}", word(kind), hcl_string(name))
            }
            RuleSubject::Whole(kind) => write!(out, "{} = {access:?}", word(kind)),
        }
    }
}

/// A rule of a policy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AclRule {
    /// What it is about.
    pub subject: RuleSubject,
    /// How much it grants.
    pub access: Access,
}

/// Rules, and what holds without one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleSet {
    /// What holds where no rule applies.
    pub(in crate::acl) default: DefaultPolicy,
    agents: Rules,
    /// Rules about user events.
    events: Rules,
    keys: Rules,
    nodes: Rules,
    /// Rules about prepared queries.
    queries: Rules,
    services: Rules,
    sessions: Rules,
    /// Whether listing keys is a right of its own.
    lists_by_rule: bool,
    /// The rule about ACLs.
    acl: Option<Access>,
    /// The rule about the keyring.
    keyring: Option<Access>,
    /// The rule about the cluster.
    operator: Option<Access>,
    /// Where decisions by the default are noted, and for which token.
    missing: Option<(MissingRules, UuidText)>,
}

impl RuleSet {
    /// A policy without rules.
    #[must_use]
    pub fn new(default: DefaultPolicy) -> Self {
        Self {
            default,
            agents: Rules::default(),
            events: Rules::default(),
            keys: Rules::default(),
            nodes: Rules::default(),
            queries: Rules::default(),
            services: Rules::default(),
            sessions: Rules::default(),
            lists_by_rule: false,
            acl: None,
            keyring: None,
            operator: None,
            missing: None,
        }
    }

    /// Adds a rule of a policy.
    #[must_use]
    pub fn with(self, rule: &AclRule) -> Self {
        match &rule.subject {
            RuleSubject::Exact(kind, name) => self.exact(*kind, name, rule.access),
            RuleSubject::Prefix(kind, prefix) => self.prefix(*kind, prefix, rule.access),
            RuleSubject::Whole(kind) => self.whole(*kind, rule.access),
        }
    }

    /// Adds the rule for exactly a name. Of two for the same, `Deny` wins, and else the one that grants more.
    #[must_use]
    pub fn exact(mut self, kind: Named, name: &str, access: Access) -> Self {
        self.rules_mut(kind).add_exact(fold(kind, name), access);
        self
    }

    /// Adds the rule for all names that begin so.
    #[must_use]
    pub fn prefix(mut self, kind: Named, prefix: &str, access: Access) -> Self {
        self.rules_mut(kind).add_prefix(fold(kind, prefix), access);
        self
    }

    /// Adds the rule for what the cluster has one of. Of two, the same wins as of two for a name.
    #[must_use]
    pub fn whole(mut self, kind: Whole, access: Access) -> Self {
        let rule = match kind {
            Whole::Acl => &mut self.acl,
            Whole::Keyring => &mut self.keyring,
            Whole::Operator => &mut self.operator,
        };
        *rule = Some(rule.map_or(access, |old| stronger(old, access)));
        self
    }

    /// Makes the listing of keys a right of its own: `enable_key_list_policy`.
    #[must_use]
    pub fn list_by_rule(mut self) -> Self {
        self.lists_by_rule = true;
        self
    }

    /// Has each decision that rests on a default of `allow` noted as a rule that this token misses.
    #[must_use]
    pub fn noting_in(self, missing: &MissingRules, accessor: UuidText) -> Self {
        Self { missing: Some((missing.clone(), accessor)), ..self }
    }

    /// Whether the keys below a prefix may be listed; who reads them one by one decides about each.
    pub(in crate::acl) fn allows_list(&self, prefix: &[u8]) -> bool {
        !self.lists_by_rule || self.allows(Named::Key, prefix, Access::List)
    }

    /// Whether a name may be seen or changed. Names of nodes and services come folded.
    pub(in crate::acl) fn allows(&self, kind: Named, name: &[u8], wanted: Access) -> bool {
        let subject = || Some(RuleSubject::Exact(kind, String::from_utf8_lossy(name).into()));
        self.grants(self.rules(kind).of(name), wanted, subject)
    }

    /// Whether all names below a prefix may be, those that rules are about included.
    pub(in crate::acl) fn allows_below(&self, kind: Named, prefix: &[u8], wanted: Access) -> bool {
        let (rules, subject) = (self.rules(kind), || {
            Some(RuleSubject::Prefix(kind, String::from_utf8_lossy(prefix).into()))
        });
        rules.below(prefix).all(|access| wanted <= access)
            && self.grants(rules.of_longest_prefix(prefix), wanted, subject)
    }

    /// Whether what the cluster has one of may be.
    pub(in crate::acl) fn allows_whole(&self, kind: Whole, wanted: Access) -> bool {
        self.grants(self.rule_of(kind), wanted, || Some(RuleSubject::Whole(kind)))
    }

    /// The same decisions for a client that only asks what it may do, and so misses no rule.
    pub(in crate::acl) fn would_allow(&self, subject: &RuleSubject, wanted: Access) -> bool {
        let rule = match subject {
            RuleSubject::Exact(kind, name) | RuleSubject::Prefix(kind, name) => {
                self.rules(*kind).of(&fold(*kind, name))
            }
            RuleSubject::Whole(kind) => self.rule_of(*kind),
        };
        self.grants(rule, wanted, || None)
    }

    fn rule_of(&self, kind: Whole) -> Option<Access> {
        match kind {
            // Management is never a default: it would make every token a master key.
            Whole::Acl => self.acl.or(Some(Access::Deny)),
            Whole::Keyring => self.keyring,
            Whole::Operator => self.operator,
        }
    }

    fn grants(
        &self,
        rule: Option<Access>,
        wanted: Access,
        missed: impl FnOnce() -> Option<RuleSubject>,
    ) -> bool {
        match (rule, self.default) {
            (Some(access), _) => wanted <= access,
            (None, DefaultPolicy::Deny) => false,
            (None, DefaultPolicy::Allow) => {
                if let Some((missing, accessor)) = &self.missing
                    && let Some(subject) = missed()
                {
                    let rule = AclRule { subject, access: wanted };
                    missing.add(MissingRule { accessor: accessor.clone(), rule, count: 1 });
                }
                true
            }
        }
    }

    pub(in crate::acl) fn rules(&self, kind: Named) -> &Rules {
        match kind {
            Named::Agent => &self.agents,
            Named::Event => &self.events,
            Named::Key => &self.keys,
            Named::Node => &self.nodes,
            Named::Query => &self.queries,
            Named::Service => &self.services,
            Named::Session => &self.sessions,
        }
    }

    fn rules_mut(&mut self, kind: Named) -> &mut Rules {
        match kind {
            Named::Agent => &mut self.agents,
            Named::Event => &mut self.events,
            Named::Key => &mut self.keys,
            Named::Node => &mut self.nodes,
            Named::Query => &mut self.queries,
            Named::Service => &mut self.services,
            Named::Session => &mut self.sessions,
        }
    }
}

/// The form that a rule's name is compared by.
pub(in crate::acl) fn fold(kind: Named, name: &str) -> Vec<u8> {
    match kind {
        Named::Agent | Named::Node | Named::Service | Named::Session => {
            name.to_lowercase().into_bytes()
        }
        Named::Event | Named::Key | Named::Query => name.as_bytes().to_vec(),
    }
}
