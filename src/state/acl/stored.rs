//! Tokens, policies and roles, as the servers store them.

use std::fmt;
use std::sync::{Arc, LazyLock};

use lictor_base::model::name::Datacenter;
use lictor_base::model::number::Revision;
use lictor_base::model::principal::TokenSecret;
use lictor_base::model::time::Now;
use lictor_base::model::uuid_text::UuidText;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::acl::{
    AccessLevel, AclRule, ClusterResource, NamedResource, PolicyTemplate, RuleSubject,
};

/// A secret, and what it allows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclToken {
    /// Names the token in lists and logs. It opens nothing.
    pub accessor: UuidText,
    pub secret: TokenSecret,
    #[serde(default)]
    pub description: String,
    #[serde(default)]
    pub policies: Vec<UuidText>,
    #[serde(default)]
    pub roles: Vec<UuidText>,
    #[serde(default)]
    pub identities: AclIdentities,
    /// Whether it is valid only in its own datacenter.
    #[serde(default)]
    pub is_local: bool,
    #[serde(default)]
    pub created: Now,
    /// From when on it opens nothing.
    #[serde(default)]
    pub expires: Option<Now>,
    /// The name of the auth method by which its owner logged in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// What a token of Consul before 1.4 allows, beside all else.
    #[serde(default)]
    pub legacy: Option<LegacyRules>,
    #[serde(default)]
    pub create_revision: Revision,
    #[serde(default)]
    pub modify_revision: Revision,
}

/// The rules of a token that has no policies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LegacyRules {
    /// Whether everything is allowed (`management` instead of `client`).
    pub is_management: bool,
    /// As they were stated.
    pub text: String,
    /// What they mean: each name is a prefix.
    pub rules: Vec<AclRule>,
}

/// Rules that tokens and roles share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclPolicy {
    pub id: UuidText,
    /// Unique in any case of letters.
    pub name: String,
    #[serde(default)]
    pub description: String,
    /// The rules as they were stated.
    #[serde(default)]
    pub text: String,
    #[serde(default)]
    pub rules: Vec<AclRule>,
    /// Where they apply; everywhere if there are none.
    #[serde(default)]
    pub datacenters: Vec<String>,
    #[serde(default)]
    pub create_revision: Revision,
    #[serde(default)]
    pub modify_revision: Revision,
}

/// Policies and identities that tokens share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclRole {
    pub id: UuidText,
    /// Unique in any case of letters.
    pub name: String,
    #[serde(default)]
    pub description: String,
    #[serde(default)]
    pub policies: Vec<UuidText>,
    #[serde(default)]
    pub identities: AclIdentities,
    #[serde(default)]
    pub create_revision: Revision,
    #[serde(default)]
    pub modify_revision: Revision,
}

/// Services and nodes that a token is for: each stands for the rules that such a thing needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclIdentities {
    #[serde(default)]
    pub services: Vec<ServiceIdentity>,
    #[serde(default)]
    pub nodes: Vec<NodeIdentity>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub templated: Vec<TemplatedPolicy>,
}

/// A service that registers itself and looks for others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceIdentity {
    pub service: String,
    /// Where it applies; everywhere if there are none.
    #[serde(default)]
    pub datacenters: Vec<String>,
}

/// An agent that registers its node and looks for services.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentity {
    pub node: String,
    pub datacenter: String,
}

/// A policy that a template makes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemplatedPolicy {
    /// The template's name. One that only a newer version has grants nothing here.
    pub template: String,
    /// What its rules name; empty where the template needs no name.
    #[serde(default)]
    pub name: String,
    /// Where it applies; everywhere if there are none.
    #[serde(default)]
    pub datacenters: Vec<String>,
}

/// The SHA-256 of a secret: tokens are looked up by it, so that no comparison tells how much of a guess is right.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretHash([u8; 32]);

impl SecretHash {
    /// The hash of a secret.
    #[must_use]
    pub fn from_secret(secret: &str) -> Self {
        Self(Sha256::digest(secret.as_bytes()).into())
    }
}

impl fmt::Debug for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretHash(hidden)")
    }
}

impl AclToken {
    /// The token of those who show none, as long as nobody changes it: it allows nothing.
    #[must_use]
    pub fn anonymous() -> Arc<Self> {
        static ANONYMOUS: LazyLock<Arc<AclToken>> = LazyLock::new(|| {
            Arc::new(AclToken {
                description: "Anonymous Token".to_owned(),
                ..AclToken::new(builtin_id(ANONYMOUS_ACCESSOR), TokenSecret::new(ANONYMOUS_SECRET))
            })
        });
        Arc::clone(&ANONYMOUS)
    }

    /// A token that allows nothing.
    #[must_use]
    pub fn new(accessor: UuidText, secret: TokenSecret) -> Self {
        Self {
            accessor,
            secret,
            description: String::new(),
            policies: Vec::new(),
            roles: Vec::new(),
            identities: AclIdentities::default(),
            is_local: false,
            created: Now::default(),
            expires: None,
            method: None,
            legacy: None,
            create_revision: Revision(0),
            modify_revision: Revision(0),
        }
    }

    /// The same token, allowed to do everything.
    #[must_use]
    pub fn with_global_management(self) -> Self {
        Self { policies: vec![builtin_id(GLOBAL_MANAGEMENT_ID)], ..self }
    }

    /// Whether the leader made it, because its configuration states it.
    #[must_use]
    pub fn is_initial_management(&self) -> bool {
        self.description == INITIAL_MANAGEMENT_DESCRIPTION
    }

    /// Whether it is that of those who show none.
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        self.accessor.as_str() == ANONYMOUS_ACCESSOR
    }
}

impl AclPolicy {
    /// The policy that allows everything. It is always there, and stays as it is.
    #[must_use]
    pub fn global_management() -> Arc<Self> {
        static POLICY: LazyLock<Arc<AclPolicy>> = LazyLock::new(|| {
            let named = NAMED_RESOURCES.map(|kind| RuleSubject::Prefix(kind, String::new()));
            let cluster_wide =
                [ClusterResource::Acl, ClusterResource::Keyring, ClusterResource::Operator]
                    .map(RuleSubject::ClusterWide);
            let subjects = named.into_iter().chain(cluster_wide);
            Arc::new(AclPolicy {
                id: builtin_id(GLOBAL_MANAGEMENT_ID),
                name: "global-management".to_owned(),
                description: "Builtin Policy that grants unlimited access".to_owned(),
                text: GLOBAL_MANAGEMENT_RULES.to_owned(),
                rules: subjects
                    .map(|subject| AclRule { subject, access: AccessLevel::Write })
                    .collect(),
                datacenters: Vec::new(),
                create_revision: Revision(1),
                modify_revision: Revision(1),
            })
        });
        Arc::clone(&POLICY)
    }

    /// Whether it is the one that allows everything.
    #[must_use]
    pub fn is_global_management(&self) -> bool {
        self.id.as_str() == GLOBAL_MANAGEMENT_ID
    }

    /// Whether it is none that somebody stored, but stands for an identity.
    #[must_use]
    pub fn is_synthetic(&self) -> bool {
        self.id.as_str() == SYNTHETIC_POLICY_ID
    }

    /// Whether it applies in a datacenter.
    #[must_use]
    pub fn applies_in(&self, datacenter: &Datacenter) -> bool {
        let is_match = |name: &String| name.to_lowercase() == datacenter.folded();
        self.datacenters.is_empty() || self.datacenters.iter().any(is_match)
    }
}

impl AclIdentities {
    /// The policies that they stand for, as in Consul.
    pub fn policies(&self) -> impl Iterator<Item = Arc<AclPolicy>> + '_ {
        let services = self.services.iter().map(|identity| {
            let rules = PolicyTemplate::Service.rules(&identity.service);
            synthetic_policy(&identity.service, rules, identity.datacenters.clone())
        });
        let nodes = self.nodes.iter().map(|identity| {
            let rules = PolicyTemplate::Node.rules(&identity.node);
            synthetic_policy(&identity.node, rules, vec![identity.datacenter.clone()])
        });
        let templated = self.templated.iter().map(|policy| {
            let template = PolicyTemplate::from_name_or_id(&policy.template);
            let rules = template.map(|template| template.rules(&policy.name)).unwrap_or_default();
            synthetic_policy(&policy.template, rules, policy.datacenters.clone())
        });
        services.chain(nodes).chain(templated)
    }
}

fn synthetic_policy(name: &str, rules: Vec<AclRule>, datacenters: Vec<String>) -> Arc<AclPolicy> {
    Arc::new(AclPolicy {
        id: builtin_id(SYNTHETIC_POLICY_ID),
        name: name.to_owned(),
        description: String::new(),
        text: String::new(),
        rules,
        datacenters,
        create_revision: Revision(0),
        modify_revision: Revision(0),
    })
}

fn builtin_id(id: &str) -> UuidText {
    match UuidText::new(id) {
        Ok(id) => id,
        Err(error) => unreachable!("a constant is no UUID: {error}"),
    }
}

/// Everything that rules name.
const NAMED_RESOURCES: [NamedResource; 7] = [
    NamedResource::Agent,
    NamedResource::Event,
    NamedResource::Key,
    NamedResource::Node,
    NamedResource::Query,
    NamedResource::Service,
    NamedResource::Session,
];

/// The id of the policy that allows everything; Consul's.
pub const GLOBAL_MANAGEMENT_ID: &str = "00000000-0000-0000-0000-000000000001";

/// The accessor of the anonymous token; Consul's.
pub const ANONYMOUS_ACCESSOR: &str = "00000000-0000-0000-0000-000000000002";

/// What a client shows that shows no token; Consul's.
pub const ANONYMOUS_SECRET: &str = "anonymous";

/// The description of the token that `acl.tokens.initial_management` states.
pub const INITIAL_MANAGEMENT_DESCRIPTION: &str = "Initial Management Token";

/// The id of policies that nobody stored.
const SYNTHETIC_POLICY_ID: &str = "00000000-0000-0000-0000-000000000000";

/// The rules of the policy that allows everything, as its readers see them.
const GLOBAL_MANAGEMENT_RULES: &str = r#"
acl = "write"
agent_prefix "" {
	policy = "write"
}
event_prefix "" {
	policy = "write"
}
key_prefix "" {
	policy = "write"
}
keyring = "write"
node_prefix "" {
	policy = "write"
}
operator = "write"
query_prefix "" {
	policy = "write"
}
service_prefix "" {
	policy = "write"
	intentions = "write"
}
session_prefix "" {
	policy = "write"
}"#;
