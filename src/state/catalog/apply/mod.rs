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
    let reply = command.decide(catalog, revision, &mut changes);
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
        rule: registration::register(it),
        metrics: endpoint_metrics("consul.catalog.register", "consul.fsm.register", ""),
        shown: it.describe(),
    }
    /// The same, but a node that is there stays as it is: said by who knows less of it than its agent.
    Welcome(Box<Registration>) {
        rule: registration::register_keeping_node(it),
        metrics: endpoint_metrics("consul.catalog.register", "consul.fsm.register", ""),
        shown: it.describe(),
    }
    /// Takes a node, a service or a check away.
    Deregister(Deregistration) {
        rule: registration::deregister(it),
        metrics: endpoint_metrics("consul.catalog.deregister", "consul.fsm.deregister", ""),
        shown: it.describe(),
    }
    /// Puts a value under a key.
    KvSet(KvSet) {
        rule: kv::set_key(it),
        metrics: kv_metrics(if it.cas.is_some() { "cas" } else { "set" }),
        shown: format!("set key `{}`", it.key),
    }
    /// Puts a value under a key and takes its lock.
    KvAcquire(KvLock) {
        rule: kv::acquire_lock(it),
        metrics: kv_metrics("lock"),
        shown: format!("lock key `{}`", it.key),
    }
    /// Puts a value under a key and gives its lock back.
    KvRelease(KvLock) {
        rule: kv::release_lock(it),
        metrics: kv_metrics("unlock"),
        shown: format!("unlock key `{}`", it.key),
    }
    /// Takes a key away.
    KvDelete(KvDelete) {
        rule: kv::delete_key(it),
        metrics: kv_metrics(if it.cas.is_some() { "delete-cas" } else { "delete" }),
        shown: format!("delete key `{}`", it.key),
    }
    /// Takes all keys away that begin with a text.
    KvDeleteTree(KvDeleteTree) {
        rule: kv::delete_tree(it),
        metrics: kv_metrics("delete-tree"),
        shown: format!("delete keys below `{}`", String::from_utf8_lossy(it.prefix.as_bytes())),
    }
    /// Begins a session. Its revisions are ignored.
    SessionCreate(Box<Session>) {
        rule: session::create(it),
        metrics: endpoint_metrics("consul.session.apply", "consul.fsm.session", "create"),
        shown: format!("create session {}", it.id),
    }
    SessionDestroy(SessionDestroy) {
        rule: session::destroy(it),
        metrics: endpoint_metrics("consul.session.apply", "consul.fsm.session", "destroy"),
        shown: format!("destroy session {}", it.id),
    }
    /// Does several things together or none of them, in their order.
    Transact(Transaction) {
        rule: transaction::apply_transaction(&it.operations),
        metrics: endpoint_metrics("consul.txn.apply", "consul.fsm.txn", ""),
        shown: format!("a transaction of {} operations", it.operations.len()),
    }
    /// Forgets deletions up to a revision.
    ReapTombstones(ReapTombstones) {
        rule: kv::reap_tombstones(it),
        metrics: fsm_metrics("consul.fsm.tombstone", "reap"),
        shown: "forget old deletions",
    }
    /// Says where a node is in the network.
    UpdateCoordinate(Box<CoordinateUpdate>) {
        rule: coordinates::update_coordinate(it),
        metrics: fsm_metrics("consul.fsm.coordinate.batch-update", ""),
        shown: format!("coordinate of node `{}`", it.node),
    }
    /// Changes what the leader does with servers by itself.
    AutopilotSet(AutopilotSet) {
        rule: autopilot::set_config(it),
        metrics: fsm_metrics("consul.fsm.autopilot", ""),
        shown: "change the settings of autopilot",
    }
    /// Sets a part of a backup aside.
    StagePart(StageRestorePart) {
        rule: restore::stage_part(it),
        metrics: None,
        shown: "a part of a restore",
    }
    /// Puts the backup whose parts were set aside in the place of everything.
    Restore(CommitRestore) {
        rule: restore::restore(it),
        metrics: fsm_metrics("consul.raft.fsm.restore", ""),
        shown: "restore a snapshot",
    }
    /// Forgets the parts of a restore that nobody goes on with.
    DropStaged(AbortRestore) {
        rule: restore::drop_staged(it),
        metrics: None,
        shown: "a part of a restore",
    }
    /// Stores a prepared query under a new id.
    PreparedQueryCreate(Box<PreparedQuery>) {
        rule: prepared_query::create(it),
        metrics: endpoint_metrics("consul.prepared-query.apply", "consul.fsm.prepared-query", "create"),
        shown: "create a prepared query",
    }
    /// Puts a prepared query in the place of the one with its id.
    PreparedQueryUpdate(Box<PreparedQuery>) {
        rule: prepared_query::update(it),
        metrics: endpoint_metrics("consul.prepared-query.apply", "consul.fsm.prepared-query", "update"),
        shown: "change a prepared query",
    }
    /// Takes a prepared query away.
    PreparedQueryDelete(PreparedQueryDelete) {
        rule: prepared_query::delete(it),
        metrics: endpoint_metrics("consul.prepared-query.apply", "consul.fsm.prepared-query", "delete"),
        shown: "delete a prepared query",
    }
    /// Stores the first token that may do everything.
    AclBootstrap(Box<AclBootstrap>) {
        rule: acl::bootstrap(it),
        metrics: fsm_metrics("consul.fsm.acl.token", "upsert"),
        shown: "store a token",
    }
    /// Puts a token in place.
    AclTokenSet(Box<AclToken>) {
        rule: acl::put_token(it),
        metrics: fsm_metrics("consul.fsm.acl.token", "upsert"),
        shown: "store a token",
    }
    /// Stores the token of who logged in.
    AclLogin(Box<AclLogin>) {
        rule: auth_method::log_in(it),
        metrics: fsm_metrics("consul.fsm.acl.token", "upsert"),
        shown: "store a token",
    }
    AclTokenDelete(AclDelete) {
        rule: acl::delete_token(&it.id),
        metrics: fsm_metrics("consul.fsm.acl.token", "delete"),
        shown: "delete a token",
    }
    /// Puts a policy in place.
    AclPolicySet(Box<AclPolicy>) {
        rule: acl::put_policy(it),
        metrics: fsm_metrics("consul.fsm.acl.policy", "upsert"),
        shown: "store a policy",
    }
    AclPolicyDelete(AclDelete) {
        rule: acl::delete_policy(&it.id),
        metrics: fsm_metrics("consul.fsm.acl.policy", "delete"),
        shown: "delete a policy",
    }
    /// Puts a role in place.
    AclRoleSet(Box<AclRole>) {
        rule: acl::put_role(it),
        metrics: fsm_metrics("consul.fsm.acl.role", "upsert"),
        shown: "store a role",
    }
    AclRoleDelete(AclDelete) {
        rule: acl::delete_role(&it.id),
        metrics: fsm_metrics("consul.fsm.acl.role", "delete"),
        shown: "delete a role",
    }
    /// Puts an auth method in place.
    AuthMethodSet(Box<AuthMethod>) {
        rule: auth_method::put_method(it),
        metrics: fsm_metrics("consul.fsm.acl.authmethod", "upsert"),
        shown: "store an auth method",
    }
    /// Deletes an auth method, its binding rules and its tokens.
    AuthMethodDelete(AuthMethodDelete) {
        rule: auth_method::delete_method(&it.name),
        metrics: fsm_metrics("consul.fsm.acl.authmethod", "delete"),
        shown: "delete an auth method",
    }
    /// Puts a binding rule in place.
    BindingRuleSet(Box<BindingRule>) {
        rule: auth_method::put_rule(it),
        metrics: fsm_metrics("consul.fsm.acl.bindingrule", "upsert"),
        shown: "store a binding rule",
    }
    /// Deletes a binding rule.
    BindingRuleDelete(AclDelete) {
        rule: auth_method::delete_rule(&it.id),
        metrics: fsm_metrics("consul.fsm.acl.bindingrule", "delete"),
        shown: "delete a binding rule",
    }
    /// Changes records of a zone, if its prerequisites hold.
    ZoneUpdate(Box<ZoneUpdate>) {
        rule: zones::update_zone(it),
        metrics: fsm_metrics("consul.fsm.zone", "update"),
        shown: format!("update zone `{}`", it.zone),
    }
    /// Gives the live domain a new serial.
    DnsSettingsChanged(DnsSettingsChanged) {
        rule: serial::record_dns_settings(it.digest),
        metrics: None,
        shown: "note new settings of DNS",
    }
}

#[cfg(test)]
mod tests;
