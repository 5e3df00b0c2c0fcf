//! Rejects a snapshot if restoring it into this cluster looks like a mistake.
//!
//! A cluster's own snapshots are not checked, because restoring a backup is a deliberate rollback.

use lictor_base::model::imported_node::{IMPORT_LOCK_KEY, IMPORTED_META_KEY};
use lictor_base::model::kv::{BACKUP_DEADLINE_KEY, KvPair};
use lictor_base::model::name::Datacenter;
use lictor_base::model::number::Revision;
use lictor_state::acl::replication::revision_from_replication_suffix;
use lictor_state::acl::stored::{AclToken, SecretHash};
use lictor_state::catalog::archive::{Archive, ArchiveMeta};
use lictor_state::catalog::{Catalog, View};
use sha2::{Digest as _, Sha256};

use crate::Api;
use crate::endpoint::operator::raft_servers_to_json;
use crate::error::ApiError;

/// Identifies the cluster that saved a snapshot. Returns `None` for this cluster and for those
/// that it was recovered from.
pub(super) fn identify_foreign_source(api: &Api, meta: &ArchiveMeta) -> Option<u64> {
    if let Some(id) = meta.cluster_id() {
        return (!api.services.backend.own_cluster_ids().contains(&id)).then_some(id);
    }
    // Servers keep their IDs in a migration from Consul.
    let cluster = api.services.proposer.cluster_status();
    let servers = raft_servers_to_json(api, &cluster, &api.services.reader.load());
    let ids = || meta.configuration.servers.iter().map(|it| it.id.as_str());
    if ids().any(|id| servers.iter().any(|server| server.id == id)) {
        return None;
    }
    let hash = Sha256::digest(ids().min().unwrap_or_default());
    Some(u64::from_be_bytes(hash.first_chunk().copied().unwrap_or_default()))
}

/// Rejects the snapshot of the foreign cluster `source` if it would replace this cluster's own data.
pub(super) fn validate_foreign_restore(
    archive: &Archive,
    source: u64,
    caller: Option<SecretHash>,
    view: &View,
) -> Result<(), ApiError> {
    // The data of an earlier snapshot from the same source is not this cluster's own.
    let tables = view.table_revisions();
    let (since, incoming) = if tables.restored_from == Some(source) {
        (tables.restored, &archive.catalog)
    } else {
        (Revision(0), &Catalog::default())
    };
    let own_data = find_lost_key(view, incoming, since)
        .or_else(|| find_lost_external_service(view, incoming, since))
        .or_else(|| find_lost_token(view, incoming, since, caller));
    let Some(own_data) = own_data else { return Ok(()) };
    let datacenter = archive.provenance.datacenter.as_ref();
    let datacenter = datacenter.map_or_default(|name| format!(" (datacenter {name:?})"));
    Err(refusal(&format!(
        "this snapshot is from another cluster{datacenter}, and this cluster has data of its own, \
         such as {own_data}. Check the agent's address"
    )))
}

/// Rejects a Consul snapshot if restoring it looks like a mistake in a migration.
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
    Err(refusal(&message))
}

fn refusal(reason: &str) -> ApiError {
    ApiError::Refused(format!(
        "{reason}. Nothing was changed; `-force` (`?force`) restores it anyway"
    ))
}

/// Names one key, prepared query or ACL object that restoring `incoming` would overwrite and that a
/// client wrote after the previous restore (or at any time, if there was none). Services are
/// ignored, because agents register them again.
fn describe_write_lost_by_restore(view: &View, incoming: &Catalog) -> Option<String> {
    let restored = view.table_revisions().restored;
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
    find_lost_key(view, incoming, restored)
        .or(query.map(|query| format!("the prepared query {}", query.id.as_str())))
        .or(policy.map(|policy| format!("the policy {:?}", policy.name)))
        .or(role.map(|role| format!("the role {:?}", role.name)))
        .or(token.map(|token| format!("the token {}", token.accessor)))
}

/// Names a key that a client wrote after `since`, and that `incoming` would delete or change.
fn find_lost_key(view: &View, incoming: &Catalog, since: Revision) -> Option<String> {
    let is_lost = |pair: &KvPair| {
        // A key can be modified without a client write: when a session from the previous restore
        // expires, its keys are unlocked. So ignore unlocked keys whose value and flags equal those
        // in the snapshot.
        let is_preserved = incoming
            .kv_pair(pair.key.as_bytes())
            .is_some_and(|it| it.value == pair.value && it.flags == pair.flags);
        pair.key.as_bytes() != IMPORT_LOCK_KEY.as_bytes()
            && pair.key.as_bytes() != BACKUP_DEADLINE_KEY.as_bytes()
            && (!is_preserved || pair.session.is_some())
    };
    let pair =
        view.kv_pairs_with_prefix(b"").find(|it| it.modify_revision > since && is_lost(it))?;
    Some(format!("the key {:?}", pair.key.to_string()))
}

/// Names an instance that `incoming` lacks, and that no agent or sync would register again.
fn find_lost_external_service(view: &View, incoming: &Catalog, since: Revision) -> Option<String> {
    let mut nodes = view.nodes().filter(|entry| {
        entry.serf_health().is_none()
            && !entry.is_kubernetes_cluster()
            && !entry.node.meta.contains_key(IMPORTED_META_KEY)
    });
    nodes.find_map(|entry| {
        let restored = incoming.node(entry.node.name.folded());
        let service = entry.services.values().find(|service| {
            service.modify_revision > since
                && restored.is_none_or(|it| !it.services.contains_key(&service.id))
        })?;
        Some(format!("the external service {:?}", service.name.as_str()))
    })
}

/// Names a token that `incoming` lacks, apart from those that every restore retains.
fn find_lost_token(
    view: &View,
    incoming: &Catalog,
    since: Revision,
    caller: Option<SecretHash>,
) -> Option<String> {
    let is_lost = |token: &AclToken| {
        let secret = SecretHash::from_secret(token.secret.as_str());
        let is_retained = token.is_anonymous()
            || token.is_initial_management()
            || caller == Some(secret)
            || view.pki().machine_by_accessor(&token.accessor).is_some();
        !is_retained && incoming.acl_token_by_secret(secret).is_none()
    };
    let token =
        view.acl_tokens().into_iter().find(|it| it.modify_revision > since && is_lost(it))?;
    Some(format!("the token {}", token.accessor))
}
