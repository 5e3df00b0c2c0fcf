//! Creates and invalidates sessions. Invalidating a session always releases its locks.

mod checks;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::limits::LOCK_DELAY_MAX;
use lictor_base::model::name::{CheckId, KvKey, NodeName};
use lictor_base::model::number::Revision;
use lictor_base::model::session::{Session, SessionBehavior, SessionId};

use crate::catalog::apply::{kv, prepared_query};
use crate::catalog::command::SessionDestroy;
use crate::catalog::reply::{
    Changes, InvalidatedSession, InvalidationCause, Rejection, Reply, Topic,
};
use crate::catalog::row::RowKey;
use crate::catalog::state::Catalog;

/// Creates a session. If the ID already exists, the command is a duplicate and changes nothing.
pub(super) fn create(
    catalog: &mut Catalog,
    revision: Revision,
    session: &Session,
    changes: &mut Changes,
) -> Reply {
    if catalog.sessions.contains_key(&session.id) {
        return Reply::Done(revision);
    }
    if let Err(reject) = validate_session(catalog, session) {
        return Reply::Rejected(reject);
    }
    let create_revision = revision;
    let modify_revision = revision;
    let session = Session { create_revision, modify_revision, ..session.clone() };
    record_session_change(catalog, revision, &session, changes);
    checks::mark_passing(catalog, revision, &session, changes);
    catalog.put_session(&Arc::new(session));
    Reply::Done(revision)
}

/// Destroys a session on a client's request or on TTL expiry. Succeeds if the session does not
/// exist.
pub(super) fn destroy(
    catalog: &mut Catalog,
    revision: Revision,
    destroy: &SessionDestroy,
    changes: &mut Changes,
) -> Reply {
    let cause =
        if destroy.is_expired { InvalidationCause::Expired } else { InvalidationCause::Destroyed };
    invalidate_session(catalog, revision, (destroy.id, cause), changes);
    Reply::Done(revision)
}

pub(super) fn invalidate_sessions_on_node(
    catalog: &mut Catalog,
    revision: Revision,
    node: &NodeName,
    changes: &mut Changes,
) {
    let session_ids: Vec<SessionId> =
        catalog.sessions_on_node(node).map(|session| session.id).collect();
    for id in session_ids {
        invalidate_session(catalog, revision, (id, InvalidationCause::NodeDeregistered), changes);
    }
}

/// Invalidates the sessions that depend on a check.
pub(super) fn invalidate_sessions_using_check(
    catalog: &mut Catalog,
    revision: Revision,
    node: &NodeName,
    check: &CheckId,
    changes: &mut Changes,
) {
    for id in sessions_using_check(catalog, node, check) {
        invalidate_session(
            catalog,
            revision,
            (id, InvalidationCause::CheckFailed(check.clone())),
            changes,
        );
    }
}

/// Removes the lock delays that have expired, so that their keys can be locked again. Also removes
/// those that end more than `LOCK_DELAY_MAX` in the future, which only a skewed clock can have set.
pub(super) fn remove_expired_lock_delays(catalog: &mut Catalog, changes: &mut Changes) {
    let now = catalog.tables.clock;
    let latest = now.after(LOCK_DELAY_MAX);
    let mut expire = |catalog: &mut Catalog, key: KvKey| {
        catalog.clear_lock_delay(&key);
        changes.rows.insert(RowKey::LockDelay(key));
    };
    while let Some((until, key)) = catalog.lock_delays_by_expiry.get_min().cloned()
        && until <= now
    {
        expire(catalog, key);
    }
    while let Some((until, key)) = catalog.lock_delays_by_expiry.get_max().cloned()
        && latest < until
    {
        expire(catalog, key);
    }
}

fn validate_session(catalog: &Catalog, session: &Session) -> Result<(), Rejection> {
    let entry = catalog.nodes.get(&session.node).ok_or(Rejection::SessionNodeUnknown)?;
    for id in session.check_ids() {
        let check =
            entry.checks.get(id).ok_or_else(|| Rejection::SessionCheckUnknown(id.clone()))?;
        if !check.allows_session() {
            return Err(Rejection::SessionCheckCritical(id.clone()));
        }
    }
    Ok(())
}

fn sessions_using_check(catalog: &Catalog, node: &NodeName, check: &CheckId) -> Vec<SessionId> {
    let start = (node.clone(), check.clone(), SessionId::MIN);
    let entries = catalog.check_sessions.range(start..);
    entries
        .take_while(|(entry_node, entry_check, _)| entry_node == node && entry_check == check)
        .map(|(_, _, id)| *id)
        .collect()
}

/// Ends a session and fails its session checks, which ends the sessions that depend on those.
///
/// The cascade uses a queue, because clients control its depth. It stays on one node, and ends each
/// session and fails each check at most once.
fn invalidate_session(
    catalog: &mut Catalog,
    revision: Revision,
    first: (SessionId, InvalidationCause),
    changes: &mut Changes,
) {
    let mut pending = VecDeque::from([first]);
    while let Some(next) = pending.pop_front() {
        let Some(session) = delete_session(catalog, revision, next, changes) else { continue };
        for check in checks::mark_critical(catalog, revision, &session, changes) {
            for id in sessions_using_check(catalog, &session.node, &check) {
                pending.push_back((id, InvalidationCause::CheckFailed(check.clone())));
            }
        }
    }
}

/// Deletes a session, releases or deletes the keys that it locked, and starts their lock delay.
/// Returns the session if it existed.
fn delete_session(
    catalog: &mut Catalog,
    revision: Revision,
    (id, cause): (SessionId, InvalidationCause),
    changes: &mut Changes,
) -> Option<Arc<Session>> {
    let session = catalog.remove_session(id)?;
    record_session_change(catalog, revision, &session, changes);
    catalog.tables.session_extinction = revision;
    let delay = Duration::from_nanos(session.lock_delay_ns).min(LOCK_DELAY_MAX);
    let until = catalog.tables.clock.after(delay);
    let locks = catalog.keys_locked_by(id);
    if !locks.is_empty() {
        let session = Arc::clone(&session);
        let locks = locks.clone();
        changes.invalidated_sessions.push(InvalidatedSession { session, locks, cause });
    }
    for key in locks {
        match session.behavior {
            SessionBehavior::Release => kv::force_unlock(catalog, revision, &key, changes),
            SessionBehavior::Delete => kv::remove_key(catalog, revision, &key, changes),
        }
        if catalog.tables.clock < until {
            catalog.set_lock_delay(&key, until);
            changes.rows.insert(RowKey::LockDelay(key));
        }
    }
    prepared_query::delete_queries_of_session(catalog, revision, id, changes);
    Some(session)
}

fn record_session_change(
    catalog: &mut Catalog,
    revision: Revision,
    session: &Session,
    changes: &mut Changes,
) {
    catalog.tables.sessions = revision;
    changes.rows.insert(RowKey::Session(session.id));
    changes.topics.insert(Topic::Sessions);
    changes.topics.insert(Topic::NodeSessions(session.node.clone()));
    changes.topics.insert(Topic::Session(session.id));
}

#[cfg(test)]
mod tests;
