//! Defines ACL tokens, policies and roles as the servers store them.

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

/// An ACL token: a secret and the permissions that it grants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclToken {
    /// The public ID used in listings and logs. It grants no access.
    pub accessor: UuidText,
    pub secret: TokenSecret,
    /// An optional label, which need not be unique.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(default)]
    pub description: String,
    #[serde(default)]
    pub policies: Vec<UuidText>,
    #[serde(default)]
    pub roles: Vec<UuidText>,
    #[serde(default)]
    pub identities: AclIdentities,
    /// Whether the token is valid only in its own datacenter.
    #[serde(default)]
    pub is_local: bool,
    #[serde(default)]
    pub created: Now,
    #[serde(default)]
    pub expires: Option<Now>,
    /// Name of the auth method that issued the token, if it came from a login.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// The type and inline rules of a legacy token from Consul before 1.4. `None` for all other
    /// tokens.
    #[serde(default)]
    pub legacy: Option<LegacyRules>,
    #[serde(default)]
    pub create_revision: Revision,
    #[serde(default)]
    pub modify_revision: Revision,
}

/// The inline rules of a legacy token, which has no policies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LegacyRules {
    /// Whether the token's type is `management`, which allows everything, rather than `client`.
    pub is_management: bool,
    /// The source text of the rules.
    pub text: String,
    /// The parsed rules. In the legacy syntax, every name is a prefix.
    pub rules: Vec<AclRule>,
}

/// A named set of rules that tokens and roles refer to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclPolicy {
    pub id: UuidText,
    /// The policy's name. It must be unique among policies, ignoring case.
    pub name: String,
    #[serde(default)]
    pub description: String,
    /// The source text of the rules.
    #[serde(default)]
    pub text: String,
    #[serde(default)]
    pub rules: Vec<AclRule>,
    /// The datacenters in which the policy applies; empty means all.
    #[serde(default)]
    pub datacenters: Vec<String>,
    #[serde(default)]
    pub create_revision: Revision,
    #[serde(default)]
    pub modify_revision: Revision,
}

/// A named set of policies and identities that tokens refer to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclRole {
    pub id: UuidText,
    /// The role's name. It must be unique among roles, ignoring case.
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

/// The service identities, node identities and templated policies of a token or role. Each expands
/// to a predefined set of rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclIdentities {
    #[serde(default)]
    pub services: Vec<ServiceIdentity>,
    #[serde(default)]
    pub nodes: Vec<NodeIdentity>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub templated: Vec<TemplatedPolicy>,
}

/// Grants the permissions that a service needs to register itself and discover others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceIdentity {
    pub service: String,
    /// The datacenters in which the identity applies; empty means all.
    #[serde(default)]
    pub datacenters: Vec<String>,
}

/// Grants the permissions that an agent needs to register its node and discover services.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentity {
    pub node: String,
    pub datacenter: String,
}

/// A policy generated from a built-in template.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemplatedPolicy {
    /// The template's name. An unknown template from a newer version grants nothing.
    pub template: String,
    /// The template's argument, such as the service or node name that the generated rules apply to.
    /// Empty if the template takes none.
    #[serde(default)]
    pub name: String,
    /// The datacenters in which the policy applies; empty means all.
    #[serde(default)]
    pub datacenters: Vec<String>,
}

/// The SHA-256 hash of a token secret. Tokens are looked up by hash, so that comparison timing does
/// not reveal how much of a guess is correct.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretHash([u8; 32]);

impl SecretHash {
    #[must_use]
    pub fn from_secret(secret: &str) -> Self {
        Self(Sha256::digest(secret.as_bytes()).into())
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretHash(hidden)")
    }
}

impl AclToken {
    /// Returns the default anonymous token, which applies to clients without a token and grants
    /// nothing.
    #[must_use]
    pub fn anonymous() -> Arc<Self> {
        static ANONYMOUS: LazyLock<Arc<AclToken>> = LazyLock::new(|| {
            Arc::new(AclToken {
                description: "Anonymous Token".to_owned(),
                ..AclToken::new(
                    parse_builtin_id(ANONYMOUS_ACCESSOR),
                    TokenSecret::new(ANONYMOUS_SECRET),
                )
            })
        });
        Arc::clone(&ANONYMOUS)
    }

    /// Creates a token without any permissions.
    #[must_use]
    pub fn new(accessor: UuidText, secret: TokenSecret) -> Self {
        Self {
            accessor,
            secret,
            name: String::new(),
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

    /// Replaces the token's policies with `global-management`, which allows everything.
    #[must_use]
    pub fn with_global_management(self) -> Self {
        Self { policies: vec![parse_builtin_id(GLOBAL_MANAGEMENT_ID)], ..self }
    }

    /// Returns whether the leader created this token from `acl.tokens.initial_management`.
    #[must_use]
    pub fn is_initial_management(&self) -> bool {
        self.description == INITIAL_MANAGEMENT_DESCRIPTION
    }

    #[must_use]
    pub fn is_expired(&self, now: Now) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        self.accessor.as_str() == ANONYMOUS_ACCESSOR
    }
}

impl AclPolicy {
    /// Returns the built-in policy that allows everything. It always exists and cannot be changed.
    #[must_use]
    pub fn global_management() -> Arc<Self> {
        static POLICY: LazyLock<Arc<AclPolicy>> = LazyLock::new(|| {
            let named = NAMED_RESOURCES.map(|kind| RuleSubject::Prefix(kind, String::new()));
            let cluster_wide =
                [ClusterResource::Acl, ClusterResource::Keyring, ClusterResource::Operator]
                    .map(RuleSubject::ClusterWide);
            let subjects = named.into_iter().chain(cluster_wide);
            Arc::new(AclPolicy {
                id: parse_builtin_id(GLOBAL_MANAGEMENT_ID),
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

    /// Returns the built-in policy that allows reading everything except secrets. The API always
    /// lists it, but stores it only when a token or role first links to it. It is then an ordinary
    /// row, which older servers, secondary datacenters and Consul's snapshot restore all understand.
    #[must_use]
    pub fn global_read_only() -> Arc<Self> {
        static POLICY: LazyLock<Arc<AclPolicy>> = LazyLock::new(|| {
            let mut policy = AclPolicy::clone(&AclPolicy::global_management());
            policy.rules.retain(|rule| !rule.is_for_keyring());
            for rule in &mut policy.rules {
                rule.access = AccessLevel::Read;
            }
            let text = GLOBAL_MANAGEMENT_RULES.replace("keyring = \"write\"\n", "");
            let text = text.replace("write", "read");
            Arc::new(AclPolicy {
                id: parse_builtin_id(GLOBAL_READ_ONLY_ID),
                name: GLOBAL_READ_ONLY_NAME.to_owned(),
                description: GLOBAL_READ_ONLY_DESCRIPTION.to_owned(),
                text: format!("{text}\nmesh = \"read\"\npeering = \"read\""),
                ..policy
            })
        });
        Arc::clone(&POLICY)
    }

    /// Returns whether this is `builtin/global-read-only`. A restored policy that has only its ID
    /// or only its name is an ordinary policy.
    #[must_use]
    pub fn is_global_read_only(&self) -> bool {
        self.id.as_str() == GLOBAL_READ_ONLY_ID && self.name == GLOBAL_READ_ONLY_NAME
    }

    /// Returns the rules that are evaluated.
    ///
    /// Consul and earlier releases store `builtin/global-read-only` with a rule that reveals the
    /// gossip keys. That rule is skipped here instead of being deleted from the row, so that the
    /// replicas of all versions stay identical.
    pub(in crate::acl) fn effective_rules(&self) -> impl Iterator<Item = &AclRule> {
        let skips_keyring = self.is_global_read_only();
        self.rules.iter().filter(move |rule| !(skips_keyring && rule.is_for_keyring()))
    }

    /// Returns the source text of the rules that are evaluated.
    #[must_use]
    pub fn effective_text(&self) -> &str {
        static READ_ONLY: LazyLock<Arc<AclPolicy>> = LazyLock::new(AclPolicy::global_read_only);
        if self.is_global_read_only() { &READ_ONLY.text } else { &self.text }
    }

    #[must_use]
    pub fn is_global_management(&self) -> bool {
        self.id.as_str() == GLOBAL_MANAGEMENT_ID
    }

    /// Returns whether the policy was generated from a service identity, node identity or policy
    /// template, rather than stored in the catalog.
    #[must_use]
    pub fn is_generated_from_identity(&self) -> bool {
        self.id.as_str() == SYNTHETIC_POLICY_ID
    }

    #[must_use]
    pub fn applies_in_datacenter(&self, datacenter: &Datacenter) -> bool {
        let is_match = |name: &String| name.to_lowercase() == datacenter.folded();
        self.datacenters.is_empty() || self.datacenters.iter().any(is_match)
    }
}

impl AclIdentities {
    /// Generates an ACL policy for each service identity, node identity and policy template. Consul
    /// calls these unstored policies "synthetic".
    pub fn generate_policies(&self) -> impl Iterator<Item = Arc<AclPolicy>> + '_ {
        let services = self.services.iter().map(|identity| {
            let rules = PolicyTemplate::Service.generate_rules(&identity.service);
            build_identity_policy(&identity.service, rules, identity.datacenters.clone())
        });
        let nodes = self.nodes.iter().map(|identity| {
            let rules = PolicyTemplate::Node.generate_rules(&identity.node);
            build_identity_policy(&identity.node, rules, vec![identity.datacenter.clone()])
        });
        let templated = self.templated.iter().map(|policy| {
            let template = PolicyTemplate::from_name_or_id(&policy.template);
            let rules = template.map_or_default(|template| template.generate_rules(&policy.name));
            build_identity_policy(&policy.template, rules, policy.datacenters.clone())
        });
        services.chain(nodes).chain(templated)
    }
}

fn build_identity_policy(
    name: &str,
    rules: Vec<AclRule>,
    datacenters: Vec<String>,
) -> Arc<AclPolicy> {
    Arc::new(AclPolicy {
        id: parse_builtin_id(SYNTHETIC_POLICY_ID),
        name: name.to_owned(),
        description: String::new(),
        text: String::new(),
        rules,
        datacenters,
        create_revision: Revision(0),
        modify_revision: Revision(0),
    })
}

fn parse_builtin_id(id: &str) -> UuidText {
    match UuidText::new(id) {
        Ok(id) => id,
        Err(error) => unreachable!("a built-in ID is not a UUID: {error}"),
    }
}

const NAMED_RESOURCES: [NamedResource; 7] = [
    NamedResource::Agent,
    NamedResource::Event,
    NamedResource::Key,
    NamedResource::Node,
    NamedResource::Query,
    NamedResource::Service,
    NamedResource::Session,
];

/// ID of the `global-management` policy, as in Consul.
pub const GLOBAL_MANAGEMENT_ID: &str = "00000000-0000-0000-0000-000000000001";

/// ID of the `builtin/global-read-only` policy, as in Consul.
const GLOBAL_READ_ONLY_ID: &str = "00000000-0000-0000-0000-000000000002";

const GLOBAL_READ_ONLY_NAME: &str = "builtin/global-read-only";

const GLOBAL_READ_ONLY_DESCRIPTION: &str =
    "Builtin Policy that grants unlimited read-only access to all components";

/// Accessor ID of the anonymous token, as in Consul.
pub const ANONYMOUS_ACCESSOR: &str = "00000000-0000-0000-0000-000000000002";

/// Secret of the anonymous token, as in Consul.
pub const ANONYMOUS_SECRET: &str = "anonymous";

/// Description of the token configured in `acl.tokens.initial_management`.
pub const INITIAL_MANAGEMENT_DESCRIPTION: &str = "Initial Management Token";

/// Placeholder ID of the policies that are generated from service identities, node identities and
/// policy templates, and are never stored.
const SYNTHETIC_POLICY_ID: &str = "00000000-0000-0000-0000-000000000000";

/// The rule text that the API returns for the `global-management` policy.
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
