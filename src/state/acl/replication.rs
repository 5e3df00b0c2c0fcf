//! Distinguishes the policies and roles that a secondary datacenter replicated from the primary
//! from those created locally.
//!
//! The description of a replicated policy or role ends in `[replicated from the primary datacenter
//! at index N]`, which the API hides. A suffix is used instead of a new field because snapshots and
//! servers of every version preserve descriptions.

use std::sync::Arc;

use lictor_base::model::marker::ACL_REPLICA_INFIX;
use lictor_base::model::number::Revision;
use serde::{Deserialize, Serialize};

use crate::acl::stored::{AclPolicy, AclRole};

/// All ACL policies and roles of the primary datacenter, as fetched by a secondary datacenter that
/// replicates them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrimaryAcls {
    /// Revision of the primary's last change to any token, policy or role.
    pub revision: Revision,
    /// The policies, followed by the roles. Roles come last because they link to policies.
    pub rows: Vec<ReplicatedAcl>,
}

/// A policy or role of the primary datacenter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicatedAcl {
    Policy(Arc<AclPolicy>),
    Role(Arc<AclRole>),
}

/// Appends the suffix that identifies a policy or role as replicated from the primary datacenter,
/// where it was last modified at `revision`.
#[must_use]
pub fn add_replication_suffix(description: &str, revision: Revision) -> String {
    format!("{}{ACL_REPLICA_INFIX}{}]", strip_replication_suffix(description), revision.0)
}

/// Parses the primary datacenter's revision from the description of a replicated policy or role.
/// Returns `None` for one that was created locally.
#[must_use]
pub fn revision_from_replication_suffix(description: &str) -> Option<Revision> {
    split_replication_suffix(description).map(|(_, revision)| revision)
}

/// Returns the description without its `[replicated from the primary datacenter …]` suffix, if it
/// has one.
#[must_use]
pub fn strip_replication_suffix(description: &str) -> &str {
    split_replication_suffix(description).map_or(description, |(public, _)| public)
}

fn split_replication_suffix(description: &str) -> Option<(&str, Revision)> {
    let (public, revision) = description.strip_suffix(']')?.rsplit_once(ACL_REPLICA_INFIX)?;
    Some((public, Revision(revision.parse().ok()?)))
}
