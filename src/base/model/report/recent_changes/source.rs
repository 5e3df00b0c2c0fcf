//! Names the source of a change to the catalog.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::model::principal::{Principal, RemotePrincipal};
use crate::model::report::audit::Requester;
use crate::model::uuid_text::UuidText;

#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum ChangeSource {
    File,
    Api,
    Container,
    /// Another client changed a service's tags in the catalog (`enable_tag_override`).
    Catalog,
    /// The agent deregistered a service whose check was critical for too long.
    Reaper,
    Kubernetes,
    Leader,
    /// The node's agent. Unknown sources from later versions also deserialize to this.
    #[default]
    #[serde(other)]
    Agent,
}

/// The source of a command, as its proposer states it. It has no effect on authorization.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    pub source: ChangeSource,
    /// The API caller. It is identified by its secret, so that an agent can name only a token that
    /// it has seen.
    pub caller: Option<RemotePrincipal>,
    /// Whether the author has edited the command's first check. The catalog lacks the definitions
    /// of an agent's checks, so the command itself looks like a result.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_edited_check: bool,
    /// Whether the author's change has already reached the catalog. The command is then the agent's
    /// own, such as a repair.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_already_synced: bool,
    /// Set by the server that has received the request, for its audit log.
    #[serde(skip)]
    pub requester: Option<Box<Requester>>,
}

/// The source of a change, as the Raft log and the history store it. It contains no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Attribution {
    pub source: ChangeSource,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accessor: Option<UuidText>,
    /// The token's description at the time of the change.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
}

impl ChangeSource {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Api => "api",
            Self::Container => "container",
            Self::Catalog => "catalog",
            Self::Reaper => "deregister_critical_service_after",
            Self::Kubernetes => "kubernetes",
            Self::Leader => "leader",
            Self::Agent => "agent",
        }
    }
}

impl From<ChangeSource> for Author {
    fn from(source: ChangeSource) -> Self {
        Self { source, ..Self::default() }
    }
}

impl From<&Principal> for Author {
    fn from(principal: &Principal) -> Self {
        match principal {
            Principal::Agent | Principal::Dns => ChangeSource::Leader.into(),
            Principal::Token(_) | Principal::Anonymous => Self {
                source: ChangeSource::Api,
                caller: Some(principal.into()),
                ..Self::default()
            },
        }
    }
}

impl Attribution {
    /// Returns whether the agent or the leader made the change without being asked to.
    #[must_use]
    pub fn is_automatic(&self) -> bool {
        matches!(self.source, ChangeSource::Agent | ChangeSource::Leader)
    }
}

/// Formats the words that follow "by".
impl fmt::Display for Attribution {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.accessor.as_ref().map(ToString::to_string), self.description.as_str()) {
            (Some(accessor), "") => write!(out, "token {accessor:.8}"),
            (Some(accessor), description) => write!(out, "{description} ({accessor:.8})"),
            (None, _) => out.write_str(match self.source {
                ChangeSource::File => "its agent's files",
                ChangeSource::Api | ChangeSource::Catalog => "an API client",
                ChangeSource::Container => "its container",
                ChangeSource::Reaper => self.source.as_str(),
                ChangeSource::Kubernetes => "Kubernetes",
                ChangeSource::Leader => "the leader",
                ChangeSource::Agent => "its agent",
            }),
        }
    }
}
