//! Rejects a Consul snapshot if restoring it into this cluster looks like a migration mistake.
//!
//! lictor's own snapshots are not checked, because restoring a backup is a deliberate rollback.

use lictor_base::model::imported_node::IMPORT_LOCK_KEY;
use lictor_base::model::kv::BACKUP_DEADLINE_KEY;
use lictor_base::model::name::Datacenter;
use lictor_state::acl::replication::revision_from_replication_suffix;
use lictor_state::catalog::archive::Archive;
use lictor_state::catalog::{Catalog, View};

use crate::error::ApiError;

pub(super) fn validate_consul_restore(
    Archive { provenance: snapshot, catalog, .. }: &Archive,
    datacenter: &Datacenter,
    view: &View,
) -> Result<(), ApiError> {
    let other =
        snapshot.datacenter.as_ref().filter(|name| name.to_lowercase() != datacenter.folded());
    let message = if snapshot.is_enterprise {
        "this snapshot is from Consul Enterprise, and lictor has neither namespaces nor \
         partitions: `lictor snapshot inspect` shows what would be left out"
            .to_owned()
    } else if let Some(other) = other {
        format!(
            "this snapshot is from the datacenter {other:?}, but this cluster is {:?}: set `datacenter` on the servers",
            datacenter.as_str()
        )
    } else if let Some(written) = describe_write_lost_by_restore(view, catalog) {
        format!(
            "this cluster is in use: {written} was written here, and would be lost. Back it up with `lictor snapshot save`"
        )
    } else {
        return Ok(());
    };
    Err(ApiError::Refused(format!(
        "{message}. Nothing was changed; `-force` (`?force`) restores it anyway"
    )))
}

/// Names one key, prepared query or ACL object that restoring `incoming` would overwrite and that a
/// client wrote after the previous restore (or at any time, if there was none). Services are
/// ignored, because agents register them again.
fn describe_write_lost_by_restore(view: &View, incoming: &Catalog) -> Option<String> {
    let restored = view.table_revisions().restored;
    let mut pairs = view.kv_pairs_with_prefix(b"").filter(|pair| restored < pair.modify_revision);
    let key = pairs.find(|pair| {
        // A key can be modified without a client write: when a session from the previous restore
        // expires, its keys are unlocked. So ignore unlocked keys whose value and flags equal those
        // in the snapshot.
        let is_preserved = incoming
            .kv_pair(pair.key.as_bytes())
            .is_some_and(|it| it.value == pair.value && it.flags == pair.flags);
        pair.key.as_bytes() != IMPORT_LOCK_KEY.as_bytes()
            && pair.key.as_bytes() != BACKUP_DEADLINE_KEY.as_bytes()
            && (!is_preserved || pair.session.is_some())
    });
    let query = view.prepared_queries().find(|it| restored < it.modify_revision);
    // ACL objects count only if a restore has happened and they were written after it. Those
    // written before the first restore were only needed to set up the new cluster.
    let is_new = |revision| 0 < restored.0 && restored < revision;
    // Replicated policies and roles are not at risk, because they are fetched again from the
    // primary datacenter.
    let is_local = |description: &str| revision_from_replication_suffix(description).is_none();
    let policy = view
        .acl_policies()
        .into_iter()
        .filter(|it| !it.is_global_read_only())
        .find(|it| is_new(it.modify_revision) && is_local(&it.description));
    let role = view.acl_roles().find(|it| is_new(it.modify_revision) && is_local(&it.description));
    let token = view
        .acl_tokens()
        .into_iter()
        .find(|it| is_new(it.modify_revision) && !it.is_initial_management());
    key.map(|pair| format!("the key {:?}", pair.key.to_string()))
        .or(query.map(|query| format!("the prepared query {}", query.id.as_str())))
        .or(policy.map(|policy| format!("the policy {:?}", policy.name)))
        .or(role.map(|role| format!("the role {:?}", role.name)))
        .or(token.map(|token| format!("the token {}", token.accessor)))
}
