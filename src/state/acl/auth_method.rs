//! Auth methods and binding rules, as the servers store them: how people and programs that another system knows come by
//! a token.

use std::fmt;

use lictor_base::model::number::Revision;
use lictor_base::model::uuid_text::UuidText;
use serde::{Deserialize, Serialize};

/// Another system that says who somebody is.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthMethod {
    /// Unique in any case of letters.
    pub name: String,
    /// `jwt` or `kubernetes`; it stays as it is.
    pub kind: String,
    /// The name for people.
    #[serde(default)]
    pub display_name: String,
    #[serde(default)]
    pub description: String,
    /// How many milliseconds its tokens live; for ever, if zero.
    #[serde(default)]
    pub token_life: u64,
    /// `local`, `global`, or empty where nothing was stated.
    #[serde(default)]
    pub locality: String,
    /// How the other system is asked: JSON, as it was stated.
    #[serde(default)]
    pub config: String,
    #[serde(default)]
    pub create_revision: Revision,
    #[serde(default)]
    pub modify_revision: Revision,
}

/// What a token gets if an auth method says something of its owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindingRule {
    pub id: UuidText,
    #[serde(default)]
    pub description: String,
    /// The name of the auth method.
    pub method: String,
    /// What must be true of the owner: a filter; everybody, if it is empty.
    #[serde(default)]
    pub selector: String,
    /// What kind of thing the token gets.
    pub kind: BindingKind,
    /// The name of that thing, with `${…}` where something of the owner is put in.
    pub name: String,
    #[serde(default)]
    pub create_revision: Revision,
    #[serde(default)]
    pub modify_revision: Revision,
}

/// What a binding rule gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BindingKind {
    /// The identity of a service.
    Service,
    /// The identity of a node of this datacenter.
    Node,
    /// A role, if there is one of that name.
    Role,
    /// What a newer version has: it gives nothing here.
    #[serde(other)]
    Unknown,
}

impl AuthMethod {
    /// The name by which it is found.
    #[must_use]
    pub fn folded_name(&self) -> String {
        self.name.to_lowercase()
    }
}

/// Settings may hold a secret.
impl fmt::Debug for AuthMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("AuthMethod");
        debug.field("name", &self.name).field("kind", &self.kind).finish_non_exhaustive()
    }
}

impl BindingKind {
    /// The kind of a word of the API.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Service, Self::Node, Self::Role].into_iter().find(|kind| kind.as_str() == name)
    }

    /// The word of the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Node => "node",
            Self::Role => "role",
            Self::Unknown => "unknown",
        }
    }
}
