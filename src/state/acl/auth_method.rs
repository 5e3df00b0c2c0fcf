//! Defines the stored auth methods and binding rules, through which users and programs exchange an
//! external identity for an ACL token.

use std::fmt;

use lictor_base::model::number::Revision;
use lictor_base::model::uuid_text::UuidText;
use serde::{Deserialize, Serialize};

/// An external identity provider whose credentials, such as JWTs, clients can exchange for an ACL
/// token by logging in.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthMethod {
    /// The auth method's name. It must be unique among auth methods, ignoring case.
    pub name: String,
    /// Either `jwt` or `kubernetes`. Cannot be changed after creation.
    pub kind: String,
    #[serde(default)]
    pub display_name: String,
    #[serde(default)]
    pub description: String,
    /// Lifetime of issued tokens in milliseconds; 0 means that they never expire.
    #[serde(default)]
    pub token_life: u64,
    /// Whether issued tokens are valid in this datacenter only (`local`) or in all (`global`).
    /// Empty if unset.
    #[serde(default)]
    pub locality: String,
    /// Template for the names of issued tokens. If empty, they have no name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub token_name_format: String,
    /// The provider's configuration, as the JSON that the client sent.
    #[serde(default)]
    pub config: String,
    #[serde(default)]
    pub create_revision: Revision,
    #[serde(default)]
    pub modify_revision: Revision,
}

/// A rule that attaches a role, a policy or an identity to the token issued by a login, if the
/// caller's identity attributes match `selector`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindingRule {
    pub id: UuidText,
    #[serde(default)]
    pub description: String,
    /// Name of the auth method that this rule belongs to.
    pub method: String,
    /// A filter expression over the identity attributes that the auth method verified, such as JWT
    /// claims. An empty selector matches every login.
    #[serde(default)]
    pub selector: String,
    pub kind: BindingKind,
    /// Name of the role, policy, identity or template to grant. May interpolate identity attributes
    /// with `${…}`.
    pub name: String,
    /// The argument of a templated policy (`BindVars.Name`). May interpolate attributes too.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub template_argument: String,
    #[serde(default)]
    pub create_revision: Revision,
    #[serde(default)]
    pub modify_revision: Revision,
}

/// The kind of permission that a binding rule grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BindingKind {
    /// Grants a service identity.
    Service,
    /// Grants a node identity in the local datacenter.
    Node,
    /// Grants a role, if one with that name exists.
    Role,
    /// Grants a policy, if one with that name exists.
    Policy,
    /// Grants a templated policy.
    TemplatedPolicy,
    /// A `BindType` that a newer lictor version added and this version does not know. It grants
    /// nothing.
    #[serde(other)]
    Unknown,
}

impl AuthMethod {
    /// Returns the auth method's name in lowercase, which is its key in the catalog.
    #[must_use]
    pub fn lowercase_name(&self) -> String {
        self.name.to_lowercase()
    }
}

/// Omits the configuration, which may contain secrets.
impl fmt::Debug for AuthMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("AuthMethod");
        debug.field("name", &self.name).field("kind", &self.kind).finish_non_exhaustive()
    }
}

impl BindingKind {
    /// Parses the `BindType` field of a binding rule in the HTTP API.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Service, Self::Node, Self::Role, Self::Policy, Self::TemplatedPolicy]
            .into_iter()
            .find(|kind| kind.as_str() == name)
    }

    /// Returns the value of a binding rule's `BindType` field in the HTTP API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Node => "node",
            Self::Role => "role",
            Self::Policy => "policy",
            Self::TemplatedPolicy => "templated-policy",
            Self::Unknown => "unknown",
        }
    }
}
