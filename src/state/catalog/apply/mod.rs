//! `Command × Catalog → Reply + Changes`, at one log position. Pure: the same catalog and command give
//! the same result on every peer.
//!
//! The maps of the catalog change in `catalog/edit.rs` (nodes, services, checks) and `catalog/edit_locks.rs` (keys,
//! sessions, locks).

mod macros;

mod kv;

mod session;

mod coordinates;

mod registration;

mod autopilot;

mod restore;

mod transaction;

mod prepared_query;

mod acl;

mod excerpt;

mod serial;

mod zones;

use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::PreparedQuery;
use lictor_base::model::session::Session;
use lictor_base::model::time::Now;
use lictor_base::model::zone_update::ZoneUpdate;

pub use self::autopilot::AutopilotSet;
pub use self::excerpt::{advance_revision, put_cached_grants, put_node_excerpt};
pub use self::macros::CommandMetricNames;
use self::macros::{commands, endpoint_metrics, fsm_metrics, kv_metrics};
use self::serial::DnsTables;
pub use self::serial::{DnsSettingsChanged, is_newer_serial};
use crate::acl::auth_method::{AuthMethod, BindingRule};
use crate::acl::stored::{AclPolicy, AclRole, AclToken};
use crate::catalog::apply::acl::auth_method;
use crate::catalog::command::{
    AbortRestore, AclBootstrap, AclDelete, AclLogin, AuthMethodDelete, CommitRestore,
    CoordinateUpdate, Deregistration, KvDelete, KvDeleteTree, KvLock, KvSet, PreparedQueryDelete,
    ReapTombstones, Registration, SessionDestroy, StageRestorePart, Transaction,
};
use crate::catalog::reply::{Changes, Reply};
use crate::catalog::row::RowKey;
use crate::catalog::state::Catalog;

/// Applies one command at `revision`, the position that the log gave it, which was proposed at `now`.
///
/// A command that is refused, or that changes nothing, touches no topic, and no row but the tables' own and
/// those of lock delays that have passed.
pub fn apply(
    catalog: &mut Catalog,
    revision: Revision,
    now: Now,
    command: &Command,
) -> (Reply, Changes) {
    let mut changes = Changes::default();
    catalog.tables.clock = now;
    session::expire_lock_delays(catalog, &mut changes);
    let before = DnsTables::from_catalog(catalog);
    let reply = command.execute(catalog, revision, &mut changes);
    if before.has_visible_change(&DnsTables::from_catalog(catalog), &changes) {
        serial::advance_serial(catalog);
    }
    for entry in &mut changes.history {
        (entry.revision, entry.time) = (revision, now);
    }
    // A backup that was restored may be ahead of the log; whoever counts goes on from there.
    catalog.tables.applied = catalog.tables.applied.max(revision);
    changes.rows.insert(RowKey::Tables);
    (reply, changes)
}

// For each Command: the function that applies it, its metrics, and how `operator recover` shows it.
commands! {
    |it|
    /// Puts a node, one of its services and some of its checks in place.
    Register(Box<Registration>) {
        handler: registration::register(it),
        metrics: endpoint_metrics("consul.catalog.register", "consul.fsm.register", ""),
        description: it.describe(),
    }
    /// The same, but a node that is there stays as it is: said by who knows less of it than its agent.
    Welcome(Box<Registration>) {
        handler: registration::register_keeping_node(it),
        metrics: endpoint_metrics("consul.catalog.register", "consul.fsm.register", ""),
        description: it.describe(),
    }
    /// Takes a node, a service or a check away.
    Deregister(Deregistration) {
        handler: registration::deregister(it),
        metrics: endpoint_metrics("consul.catalog.deregister", "consul.fsm.deregister", ""),
        description: it.describe(),
    }
    /// Puts a value under a key.
    KvSet(KvSet) {
        handler: kv::set_key(it),
        metrics: kv_metrics(if it.cas.is_some() { "cas" } else { "set" }),
        description: format!("set key `{}`", it.key),
    }
    /// Puts a value under a key and takes its lock.
    KvAcquire(KvLock) {
        handler: kv::acquire_lock(it),
        metrics: kv_metrics("lock"),
        description: format!("lock key `{}`", it.key),
    }
    /// Puts a value under a key and gives its lock back.
    KvRelease(KvLock) {
        handler: kv::release_lock(it),
        metrics: kv_metrics("unlock"),
        description: format!("unlock key `{}`", it.key),
    }
    /// Takes a key away.
    KvDelete(KvDelete) {
        handler: kv::delete_key(it),
        metrics: kv_metrics(if it.cas.is_some() { "delete-cas" } else { "delete" }),
        description: format!("delete key `{}`", it.key),
    }
    /// Takes all keys away that begin with a text.
    KvDeleteTree(KvDeleteTree) {
        handler: kv::delete_tree(it),
        metrics: kv_metrics("delete-tree"),
        description: format!("delete keys below `{}`", String::from_utf8_lossy(it.prefix.as_bytes())),
    }
    /// Begins a session. Its revisions are ignored.
    SessionCreate(Box<Session>) {
        handler: session::create(it),
        metrics: endpoint_metrics("consul.session.apply", "consul.fsm.session", "create"),
        description: format!("create session {}", it.id),
    }
    SessionDestroy(SessionDestroy) {
        handler: session::destroy(it),
        metrics: endpoint_metrics("consul.session.apply", "consul.fsm.session", "destroy"),
        description: format!("destroy session {}", it.id),
    }
    /// Does several things together or none of them, in their order.
    Transact(Transaction) {
        handler: transaction::apply_transaction(&it.operations),
        metrics: endpoint_metrics("consul.txn.apply", "consul.fsm.txn", ""),
        description: format!("a transaction of {} operations", it.operations.len()),
    }
    /// Forgets deletions up to a revision.
    ReapTombstones(ReapTombstones) {
        handler: kv::reap_tombstones(it),
        metrics: fsm_metrics("consul.fsm.tombstone", "reap"),
        description: "forget old deletions",
    }
    /// Says where a node is in the network.
    UpdateCoordinate(Box<CoordinateUpdate>) {
        handler: coordinates::update_coordinate(it),
        metrics: fsm_metrics("consul.fsm.coordinate.batch-update", ""),
        description: format!("coordinate of node `{}`", it.node),
    }
    /// Changes what the leader does with servers by itself.
    AutopilotSet(AutopilotSet) {
        handler: autopilot::set_config(it),
        metrics: fsm_metrics("consul.fsm.autopilot", ""),
        description: "change the settings of autopilot",
    }
    /// Sets a part of a backup aside.
    StagePart(StageRestorePart) {
        handler: restore::stage_part(it),
        metrics: None,
        description: "a part of a restore",
    }
    /// Puts the backup whose parts were set aside in the place of everything.
    Restore(CommitRestore) {
        handler: restore::restore(it),
        metrics: fsm_metrics("consul.raft.fsm.restore", ""),
        description: "restore a snapshot",
    }
    /// Forgets the parts of a restore that nobody goes on with.
    DropStaged(AbortRestore) {
        handler: restore::drop_staged(it),
        metrics: None,
        description: "a part of a restore",
    }
    /// Stores a prepared query under a new id.
    PreparedQueryCreate(Box<PreparedQuery>) {
        handler: prepared_query::create(it),
        metrics: endpoint_metrics("consul.prepared-query.apply", "consul.fsm.prepared-query", "create"),
        description: "create a prepared query",
    }
    /// Puts a prepared query in the place of the one with its id.
    PreparedQueryUpdate(Box<PreparedQuery>) {
        handler: prepared_query::update(it),
        metrics: endpoint_metrics("consul.prepared-query.apply", "consul.fsm.prepared-query", "update"),
        description: "change a prepared query",
    }
    /// Takes a prepared query away.
    PreparedQueryDelete(PreparedQueryDelete) {
        handler: prepared_query::delete(it),
        metrics: endpoint_metrics("consul.prepared-query.apply", "consul.fsm.prepared-query", "delete"),
        description: "delete a prepared query",
    }
    /// Stores the first token that may do everything.
    AclBootstrap(Box<AclBootstrap>) {
        handler: acl::bootstrap(it),
        metrics: fsm_metrics("consul.fsm.acl.token", "upsert"),
        description: "store a token",
    }
    /// Puts a token in place.
    AclTokenSet(Box<AclToken>) {
        handler: acl::put_token(it),
        metrics: fsm_metrics("consul.fsm.acl.token", "upsert"),
        description: "store a token",
    }
    /// Stores the token of who logged in.
    AclLogin(Box<AclLogin>) {
        handler: auth_method::log_in(it),
        metrics: fsm_metrics("consul.fsm.acl.token", "upsert"),
        description: "store a token",
    }
    AclTokenDelete(AclDelete) {
        handler: acl::delete_token(&it.id),
        metrics: fsm_metrics("consul.fsm.acl.token", "delete"),
        description: "delete a token",
    }
    /// Puts a policy in place.
    AclPolicySet(Box<AclPolicy>) {
        handler: acl::put_policy(it),
        metrics: fsm_metrics("consul.fsm.acl.policy", "upsert"),
        description: "store a policy",
    }
    AclPolicyDelete(AclDelete) {
        handler: acl::delete_policy(&it.id),
        metrics: fsm_metrics("consul.fsm.acl.policy", "delete"),
        description: "delete a policy",
    }
    /// Puts a role in place.
    AclRoleSet(Box<AclRole>) {
        handler: acl::put_role(it),
        metrics: fsm_metrics("consul.fsm.acl.role", "upsert"),
        description: "store a role",
    }
    AclRoleDelete(AclDelete) {
        handler: acl::delete_role(&it.id),
        metrics: fsm_metrics("consul.fsm.acl.role", "delete"),
        description: "delete a role",
    }
    /// Puts an auth method in place.
    AuthMethodSet(Box<AuthMethod>) {
        handler: auth_method::put_method(it),
        metrics: fsm_metrics("consul.fsm.acl.authmethod", "upsert"),
        description: "store an auth method",
    }
    /// Deletes an auth method, its binding rules and its tokens.
    AuthMethodDelete(AuthMethodDelete) {
        handler: auth_method::delete_method(&it.name),
        metrics: fsm_metrics("consul.fsm.acl.authmethod", "delete"),
        description: "delete an auth method",
    }
    /// Puts a binding rule in place.
    BindingRuleSet(Box<BindingRule>) {
        handler: auth_method::put_rule(it),
        metrics: fsm_metrics("consul.fsm.acl.bindingrule", "upsert"),
        description: "store a binding rule",
    }
    /// Deletes a binding rule.
    BindingRuleDelete(AclDelete) {
        handler: auth_method::delete_rule(&it.id),
        metrics: fsm_metrics("consul.fsm.acl.bindingrule", "delete"),
        description: "delete a binding rule",
    }
    /// Changes records of a zone, if its prerequisites hold.
    ZoneUpdate(Box<ZoneUpdate>) {
        handler: zones::update_zone(it),
        metrics: fsm_metrics("consul.fsm.zone", "update"),
        description: format!("update zone `{}`", it.zone),
    }
    /// Gives the live domain a new serial.
    DnsSettingsChanged(DnsSettingsChanged) {
        handler: serial::record_dns_settings(it.digest),
        metrics: None,
        description: "note new settings of DNS",
    }
}

#[cfg(test)]
mod tests;
