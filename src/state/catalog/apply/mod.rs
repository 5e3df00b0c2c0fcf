//! `Command × Catalog → Reply + Changes`, at one log position. Pure: the same catalog and command give
//! the same result on every peer.
//!
//! The maps of the catalog change in `catalog/edit.rs` (nodes, services, checks) and `catalog/edit_locks.rs` (keys,
//! sessions, locks).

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

use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;

pub use self::excerpt::{put_grants, put_node, skip_to};
use crate::catalog::apply::acl::auth_method;
use crate::catalog::command::Command;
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
    session::forget_lock_delays(catalog, &mut changes);
    let reply = decide(catalog, revision, command, &mut changes);
    // A backup that was restored may be ahead of the log; whoever counts goes on from there.
    catalog.tables.applied = catalog.tables.applied.max(revision);
    changes.rows.insert(RowKey::Tables);
    (reply, changes)
}

/// What a command does to the tables.
fn decide(
    catalog: &mut Catalog,
    revision: Revision,
    command: &Command,
    changes: &mut Changes,
) -> Reply {
    match command {
        Command::Register(it) => registration::register(catalog, revision, it, changes),
        Command::Welcome(it) => registration::welcome(catalog, revision, it, changes),
        Command::Deregister(it) => registration::deregister(catalog, revision, it, changes),
        Command::KvSet(it) => kv::set(catalog, revision, it, changes),
        Command::KvAcquire(it) => kv::acquire(catalog, revision, it, changes),
        Command::KvRelease(it) => kv::release(catalog, revision, it, changes),
        Command::KvDelete(it) => kv::delete(catalog, revision, it, changes),
        Command::KvDeleteTree(it) => kv::delete_tree(catalog, revision, it, changes),
        Command::ReapTombstones(it) => kv::reap_tombstones(catalog, revision, it, changes),
        Command::SessionCreate(it) => session::create(catalog, revision, it, changes),
        Command::SessionDestroy(it) => session::destroy(catalog, revision, it, changes),
        Command::UpdateCoordinate(it) => coordinates::update(catalog, revision, it, changes),
        Command::AutopilotSet(it) => autopilot::set(catalog, revision, it, changes),
        Command::StagePart(it) => restore::stage(catalog, revision, it, changes),
        Command::Restore(it) => restore::restore(catalog, revision, it, changes),
        Command::DropStaged(it) => restore::drop_staged(catalog, revision, it, changes),
        Command::Transact(it) => transaction::transact(catalog, revision, &it.operations, changes),
        Command::PreparedQueryCreate(it) => prepared_query::create(catalog, revision, it, changes),
        Command::PreparedQueryUpdate(it) => prepared_query::update(catalog, revision, it, changes),
        Command::PreparedQueryDelete(it) => prepared_query::delete(catalog, revision, it, changes),
        Command::AclBootstrap(it) => acl::bootstrap(catalog, revision, it, changes),
        Command::AclTokenSet(it) => acl::put_token(catalog, revision, it, changes),
        Command::AclLogin(it) => auth_method::log_in(catalog, revision, it, changes),
        Command::AclTokenDelete(it) => acl::delete_token(catalog, revision, &it.id, changes),
        Command::AclPolicySet(it) => acl::put_policy(catalog, revision, it, changes),
        Command::AclPolicyDelete(it) => acl::delete_policy(catalog, revision, &it.id, changes),
        Command::AclRoleSet(it) => acl::put_role(catalog, revision, it, changes),
        Command::AclRoleDelete(it) => acl::delete_role(catalog, revision, &it.id, changes),
        Command::AuthMethodSet(it) => auth_method::put(catalog, revision, it, changes),
        Command::AuthMethodDelete(it) => auth_method::delete(catalog, revision, &it.name, changes),
        Command::BindingRuleSet(it) => auth_method::put_rule(catalog, revision, it, changes),
        Command::BindingRuleDelete(it) => {
            auth_method::delete_rule(catalog, revision, &it.id, changes)
        }
        Command::Unknown => Reply::Done(revision),
    }
}

#[cfg(test)]
mod tests;
