//! Distinguishes the policies and roles that a secondary datacenter replicates from its own.
//!
//! A replica carries a marker at the end of its description, which the API hides. A description passes unchanged through
//! the servers of every version and through snapshots, which a new field would not.

use std::sync::Arc;

use lictor_base::model::number::Revision;
use serde::{Deserialize, Serialize};

use crate::acl::stored::{AclPolicy, AclRole};

/// All policies and roles of the primary datacenter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrimaryAcls {
    /// The primary's last change of any token, policy or role.
    pub revision: Revision,
    /// Policies come before roles, which link to them.
    pub rows: Vec<ReplicatedAcl>,
}

/// A policy or role of the primary datacenter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicatedAcl {
    Policy(Arc<AclPolicy>),
    Role(Arc<AclRole>),
}

/// The description of a replica whose original was last modified at `revision`.
#[must_use]
pub fn replica_description(description: &str, revision: Revision) -> String {
    format!("{}{MARKER}{}]", public_description(description), revision.0)
}

/// The primary's revision of a policy or role with this description; `None` if it is not a replica.
#[must_use]
pub fn replicated_revision(description: &str) -> Option<Revision> {
    split_marker(description).map(|(_, revision)| revision)
}

/// A description without the marker.
#[must_use]
pub fn public_description(description: &str) -> &str {
    split_marker(description).map_or(description, |(public, _)| public)
}

fn split_marker(description: &str) -> Option<(&str, Revision)> {
    let (public, revision) = description.strip_suffix(']')?.rsplit_once(MARKER)?;
    Some((public, Revision(revision.parse().ok()?)))
}

const MARKER: &str = " [replicated from the primary datacenter at index ";
