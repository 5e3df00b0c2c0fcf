//! Applies commands to the catalog. The same catalog and command produce the same result on every
//! server.
//!
//! The catalog's maps are modified in `catalog/edit.rs` (nodes, services, checks) and
//! `catalog/edit_locks.rs` (keys, sessions, locks).

mod macros;

mod kv;

mod session;

mod coordinates;

mod registration;

mod maintenance;

mod failover;

mod autopilot;

mod restore;

pub mod replay;

mod transaction;

mod prepared_query;

mod acl;

mod pki;

mod excerpt;

mod overlay;

mod serial;

mod zones;

use lictor_base::model::cluster::enrolment::{Authority, JoinToken};
use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::PreparedQuery;
use lictor_base::model::session::Session;
use lictor_base::model::time::Now;
use lictor_base::model::zone_update::ZoneUpdate;

pub use self::autopilot::AutopilotSet;
pub use self::excerpt::CachedCatalog;
pub use self::macros::CommandMetricNames;
use self::macros::{commands, endpoint_metric_names, fsm_metric_names, kv_metric_names};
pub use self::overlay::{OutageBaseline, overlay_node_health, overlay_own_commands};
pub(crate) use self::registration::has_node_attributes;
use self::serial::DnsTables;
pub use self::serial::{DnsSettingsChanged, is_newer_serial};
use crate::acl::auth_method::{AuthMethod, BindingRule};
use crate::acl::stored::{AclPolicy, AclRole, AclToken};
use crate::catalog::apply::acl::auth_method;
use crate::catalog::command::{
    AbortRestore, AclBootstrap, AclDelete, AclLogin, AclRevocationsRecord, AuthMethodDelete,
    CommitRestore, CoordinateUpdate, Deregistration, Enrolment, FailoverUpdate, JoinTokenRevoke,
    KvDelete, KvDeleteTree, KvForget, KvLock, KvLossRecord, KvSet, MachineRemove, MaintenanceEnd,
    MaintenanceStart, PreparedQueryDelete, ReapTombstones, Registration, SessionDestroy,
    StageRestorePart, Transaction,
};
use crate::catalog::reply::{Changes, Reply};
use crate::catalog::row::RowKey;
use crate::catalog::{Catalog, CommandLevel};

/// Applies one command. `revision` is derived from its log position, and `now` is the time at which
/// it was proposed.
///
/// A rejected or no-op command wakes no blocking query. It still updates the catalog's last applied
/// revision and clock, and removes expired lock delays.
pub fn apply(
    catalog: &mut Catalog,
    revision: Revision,
    now: Now,
    command: &Command,
) -> (Reply, Changes) {
    apply_at_level(catalog, revision, now, command, CommandLevel::CURRENT)
}

/// Like [`apply`], for a log entry that may be older than this release. See [`replay`].
pub fn apply_at_level(
    catalog: &mut Catalog,
    revision: Revision,
    now: Now,
    command: &Command,
    level: CommandLevel,
) -> (Reply, Changes) {
    let before = DnsTables::from_catalog(catalog);
    let (reply, mut changes) = apply_own_effects(catalog, revision, now, command, level);
    // In the same step as the command, so that no `View` has an instance without its maintenance.
    maintenance::update_checks_of_changed_rows(catalog, revision, Some(command), &mut changes);
    failover::review_changed_services(catalog, revision, level, &mut changes);
    if before.has_dns_visible_change(&DnsTables::from_catalog(catalog), &changes) {
        serial::advance_catalog_zone_serial(catalog);
    }
    catalog.add_subscriber_topics(revision, &mut changes);
    // Restoring a backup can set the catalog's revision higher than `revision`, which is derived
    // from the Raft log index. Keep the higher of the two.
    catalog.tables.applied = catalog.tables.applied.max(revision);
    changes.rows.insert(RowKey::Tables);
    (reply, changes)
}

/// Applies the effects that the command's caller is responsible for.
pub(super) fn apply_own_effects(
    catalog: &mut Catalog,
    revision: Revision,
    now: Now,
    command: &Command,
    level: CommandLevel,
) -> (Reply, Changes) {
    let mut changes = Changes::default();
    catalog.tables.clock = now;
    session::remove_expired_lock_delays(catalog, &mut changes);
    (command.execute(catalog, revision, level, &mut changes), changes)
}

// Each entry defines a command's handler, its metrics, and the description that `operator recover`
// prints.
commands! {
    |it, level|
    /// Creates or updates a node, one of its services and any number of its checks.
    Register(Box<Registration>) {
        handler: registration::register(it),
        metrics: endpoint_metric_names("consul.catalog.register", "consul.fsm.register", ""),
        description: it.describe(),
    }
    /// Like `Register`, but if the node already exists, its address and other attributes are left
    /// unchanged. This avoids overwriting what the node's own agent registered.
    Welcome(Box<Registration>) {
        handler: registration::register_without_node_update(it),
        metrics: endpoint_metric_names("consul.catalog.register", "consul.fsm.register", ""),
        description: it.describe(),
    }
    /// Deletes a node, a service or a check.
    Deregister(Deregistration) {
        handler: registration::deregister(it),
        metrics: endpoint_metric_names("consul.catalog.deregister", "consul.fsm.deregister", ""),
        description: it.describe(),
    }
    KvSet(KvSet) {
        handler: kv::set_key(it),
        metrics: kv_metric_names(if it.cas.is_some() { "cas" } else { "set" }),
        description: format!("set key `{}`", it.key),
    }
    /// Sets a key's value and acquires its lock.
    KvAcquire(KvLock) {
        handler: kv::acquire_lock(it),
        metrics: kv_metric_names("lock"),
        description: format!("lock key `{}`", it.key),
    }
    /// Sets a key's value and releases its lock.
    KvRelease(KvLock) {
        handler: kv::release_lock(it),
        metrics: kv_metric_names("unlock"),
        description: format!("unlock key `{}`", it.key),
    }
    KvDelete(KvDelete) {
        handler: kv::delete_key(it),
        metrics: kv_metric_names(if it.cas.is_some() { "delete-cas" } else { "delete" }),
        description: format!("delete key `{}`", it.key),
    }
    /// Deletes all keys with a given prefix.
    KvDeleteTree(KvDeleteTree) {
        handler: kv::delete_tree(it),
        metrics: kv_metric_names("delete-tree"),
        description: format!("delete keys below `{}`", String::from_utf8_lossy(it.prefix.as_bytes())),
    }
    /// Removes the old values of keys from their [history](crate::key_history).
    KvForget(KvForget) {
        handler: kv::change_history(it),
        metrics: None,
        description: format!("forget the old values of `{}`", String::from_utf8_lossy(it.scope.as_bytes())),
    }
    /// Restarts the history of keys after a recovery, which may have lost acknowledged writes.
    KvLossRecord(KvLossRecord) {
        handler: kv::change_history(it),
        metrics: None,
        description: "restart the history of keys",
    }
    /// Creates a session. The revisions in the payload are ignored.
    SessionCreate(Box<Session>) {
        handler: session::create(it),
        metrics: endpoint_metric_names("consul.session.apply", "consul.fsm.session", "create"),
        description: format!("create session {}", it.id),
    }
    SessionDestroy(SessionDestroy) {
        handler: session::destroy(it),
        metrics: endpoint_metric_names("consul.session.apply", "consul.fsm.session", "destroy"),
        description: format!("destroy session {}", it.id),
    }
    /// Applies several operations atomically, in order.
    Transact(Transaction) {
        handler: transaction::apply_transaction(&it.operations),
        metrics: endpoint_metric_names("consul.txn.apply", "consul.fsm.txn", ""),
        description: format!("a transaction of {} operations", it.operations.len()),
    }
    /// Removes the tombstones of deleted keys up to a revision.
    ReapTombstones(ReapTombstones) {
        handler: kv::reap_tombstones(it),
        metrics: fsm_metric_names("consul.fsm.tombstone", "reap"),
        description: "remove old tombstones",
    }
    /// Sets a node's network coordinate.
    UpdateCoordinate(Box<CoordinateUpdate>) {
        handler: coordinates::update_coordinate(it),
        metrics: fsm_metric_names("consul.fsm.coordinate.batch-update", ""),
        description: format!("coordinate of node `{}`", it.node),
    }
    /// Sets the autopilot configuration.
    AutopilotSet(AutopilotSet) {
        handler: autopilot::set_config(it),
        metrics: fsm_metric_names("consul.fsm.autopilot", ""),
        description: "change the autopilot configuration",
    }
    /// Uploads one chunk of a backup. The catalog buffers the chunks until a `Restore` command.
    StagePart(StageRestorePart) {
        handler: restore::store_uploaded_backup_chunk(it),
        metrics: None,
        description: "a part of a restore",
    }
    /// Replaces the entire catalog with the backup whose chunks were uploaded by earlier
    /// `StagePart` commands.
    Restore(CommitRestore) {
        handler: restore::restore(it, level),
        metrics: fsm_metric_names("consul.raft.fsm.restore", ""),
        description: "restore a snapshot",
    }
    /// Aborts a restore and discards the backup chunks uploaded so far.
    DropStaged(AbortRestore) {
        handler: restore::abort_restore(it),
        metrics: None,
        description: "a part of a restore",
    }
    PreparedQueryCreate(Box<PreparedQuery>) {
        handler: prepared_query::create(it),
        metrics: endpoint_metric_names("consul.prepared-query.apply", "consul.fsm.prepared-query", "create"),
        description: "create a prepared query",
    }
    /// Replaces the prepared query that has the same ID.
    PreparedQueryUpdate(Box<PreparedQuery>) {
        handler: prepared_query::update(it),
        metrics: endpoint_metric_names("consul.prepared-query.apply", "consul.fsm.prepared-query", "update"),
        description: "change a prepared query",
    }
    PreparedQueryDelete(PreparedQueryDelete) {
        handler: prepared_query::delete(it),
        metrics: endpoint_metric_names("consul.prepared-query.apply", "consul.fsm.prepared-query", "delete"),
        description: "delete a prepared query",
    }
    /// Stores the initial management token.
    AclBootstrap(Box<AclBootstrap>) {
        handler: acl::bootstrap(it),
        metrics: fsm_metric_names("consul.fsm.acl.token", "upsert"),
        description: "store a token",
    }
    /// Creates or updates a token.
    AclTokenSet(Box<AclToken>) {
        handler: acl::put_token(it),
        metrics: fsm_metric_names("consul.fsm.acl.token", "upsert"),
        description: "store a token",
    }
    /// Stores the token created by a login through an auth method.
    AclLogin(Box<AclLogin>) {
        handler: auth_method::log_in(it),
        metrics: fsm_metric_names("consul.fsm.acl.token", "upsert"),
        description: "store a token",
    }
    AclTokenDelete(AclDelete) {
        handler: acl::delete_token(&it.id),
        metrics: fsm_metric_names("consul.fsm.acl.token", "delete"),
        description: "delete a token",
    }
    /// Starts to record the removal of tokens, and records an initial management secret as created.
    AclRevocationsRecord(AclRevocationsRecord) {
        handler: acl::record_revocations(it),
        metrics: None,
        description: "record revoked tokens",
    }
    /// Creates or updates a policy.
    AclPolicySet(Box<AclPolicy>) {
        handler: acl::put_policy(it),
        metrics: fsm_metric_names("consul.fsm.acl.policy", "upsert"),
        description: "store a policy",
    }
    AclPolicyDelete(AclDelete) {
        handler: acl::delete_policy(&it.id),
        metrics: fsm_metric_names("consul.fsm.acl.policy", "delete"),
        description: "delete a policy",
    }
    /// Creates or updates a role.
    AclRoleSet(Box<AclRole>) {
        handler: acl::put_role(it),
        metrics: fsm_metric_names("consul.fsm.acl.role", "upsert"),
        description: "store a role",
    }
    AclRoleDelete(AclDelete) {
        handler: acl::delete_role(&it.id),
        metrics: fsm_metric_names("consul.fsm.acl.role", "delete"),
        description: "delete a role",
    }
    /// Creates or updates an auth method.
    AuthMethodSet(Box<AuthMethod>) {
        handler: auth_method::put_method(it),
        metrics: fsm_metric_names("consul.fsm.acl.authmethod", "upsert"),
        description: "store an auth method",
    }
    /// Deletes an auth method, its binding rules and its tokens.
    AuthMethodDelete(AuthMethodDelete) {
        handler: auth_method::delete_method(&it.name),
        metrics: fsm_metric_names("consul.fsm.acl.authmethod", "delete"),
        description: "delete an auth method",
    }
    /// Creates or updates a binding rule.
    BindingRuleSet(Box<BindingRule>) {
        handler: auth_method::put_rule(it),
        metrics: fsm_metric_names("consul.fsm.acl.bindingrule", "upsert"),
        description: "store a binding rule",
    }
    BindingRuleDelete(AclDelete) {
        handler: auth_method::delete_rule(&it.id),
        metrics: fsm_metric_names("consul.fsm.acl.bindingrule", "delete"),
        description: "delete a binding rule",
    }
    /// Applies a dynamic DNS update to a zone if the update's prerequisites are met.
    ZoneUpdate(Box<ZoneUpdate>) {
        handler: zones::update_zone(it),
        metrics: fsm_metric_names("consul.fsm.zone", "update"),
        description: format!("update zone `{}`", it.zone),
    }
    /// Advances the SOA serial of the service discovery domain after a server's DNS settings
    /// changed.
    DnsSettingsChanged(DnsSettingsChanged) {
        handler: serial::store_dns_settings_digest(it.digest),
        metrics: None,
        description: "record new DNS settings",
    }
    /// Creates or rotates the cluster CA. Its generation must be the stored one plus 1.
    AuthoritySet(Box<Authority>) {
        handler: pki::set_authority(it),
        metrics: None,
        description: "store the cluster CA",
    }
    JoinTokenCreate(Box<JoinToken>) {
        handler: pki::create_join_token(it),
        metrics: None,
        description: format!("create join token {}", it.id()),
    }
    JoinTokenRevoke(JoinTokenRevoke) {
        handler: pki::revoke_join_token(it),
        metrics: None,
        description: "revoke a join token",
    }
    /// Uses a join token once, and stores the machine and its agent token.
    Enrol(Box<Enrolment>) {
        handler: pki::enrol(it),
        metrics: None,
        description: format!("enrol machine `{}`", it.node),
    }
    /// Deletes a machine, its agent token and its node, and revokes its key.
    MachineRemove(MachineRemove) {
        handler: pki::remove_machine(&it.node),
        metrics: None,
        description: format!("remove machine `{}`", it.node),
    }
    /// Starts a maintenance, or replaces its reason and its end.
    MaintenanceStart(Box<MaintenanceStart>) {
        handler: maintenance::start(it),
        metrics: None,
        description: format!("start maintenance of {}", it.target),
    }
    MaintenanceEnd(MaintenanceEnd) {
        handler: maintenance::end(it),
        metrics: None,
        description: format!("end maintenance of {}", it.target),
    }
    Failover(FailoverUpdate) {
        handler: failover::update(it, level),
        metrics: None,
        description: "update a failover record",
    }
}

#[cfg(test)]
mod check_tests;

#[cfg(test)]
mod tests;
