//! Distinguishes a secondary datacenter's replicated policies and roles from its local ones.
//!
//! A replica has a marker at the end of its description, which the API hides. Unlike a new field, a
//! description survives servers of every version and snapshots unchanged.

use std::sync::Arc;

use lictor_base::model::number::Revision;
use serde::{Deserialize, Serialize};

use crate::acl::stored::{AclPolicy, AclRole};

/// All policies and roles of the primary datacenter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrimaryAcls {
    /// Revision of the primary's last change to any token, policy or role.
    pub revision: Revision,
    /// Policies come before the roles that refer to them.
    pub rows: Vec<ReplicatedAcl>,
}

/// A policy or role of the primary datacenter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicatedAcl {
    Policy(Arc<AclPolicy>),
    Role(Arc<AclRole>),
}

/// Returns the marked description for a replica whose original was last modified at `revision`.
#[must_use]
pub fn add_replication_suffix(description: &str, revision: Revision) -> String {
    format!("{}{MARKER}{}]", public_description(description), revision.0)
}

/// Extracts the primary's revision from a description, or returns `None` if it is not a replica's.
#[must_use]
pub fn replicated_revision(description: &str) -> Option<Revision> {
    split_replication_suffix(description).map(|(_, revision)| revision)
}

/// Returns the description without the replication marker.
#[must_use]
pub fn public_description(description: &str) -> &str {
    split_replication_suffix(description).map_or(description, |(public, _)| public)
}

fn split_replication_suffix(description: &str) -> Option<(&str, Revision)> {
    let (public, revision) = description.strip_suffix(']')?.rsplit_once(MARKER)?;
    Some((public, Revision(revision.parse().ok()?)))
}

const MARKER: &str = " [replicated from the primary datacenter at index ";
