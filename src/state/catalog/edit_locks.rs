//! Modifies keys, sessions and lock delays while keeping their indexes consistent.

use std::sync::Arc;

use imbl::OrdSet;
use lictor_base::model::kv::KvPair;
use lictor_base::model::name::KvKey;
use lictor_base::model::session::{Session, SessionId};
use lictor_base::model::time::Now;

use crate::catalog::state::Catalog;

impl Catalog {
    /// Inserts or replaces a key/value pair, and updates `session_keys`, the index of the keys that
    /// each session has locked.
    pub(in crate::catalog) fn put_kv_pair(&mut self, pair: &Arc<KvPair>) -> Option<Arc<KvPair>> {
        let before = self.kv.insert(pair.key.clone(), Arc::clone(pair));
        self.record_change_in_folders(&pair.key, pair.modify_revision);
        self.remove_from_session_locks(before.as_deref());
        if let Some(session) = pair.session {
            self.session_keys.entry(session).or_default().insert(pair.key.clone());
        }
        before
    }

    /// Removes a key/value pair and its lock, and returns the pair.
    pub(in crate::catalog) fn remove_kv_pair(&mut self, key: &KvKey) -> Option<Arc<KvPair>> {
        let before = self.kv.remove(key);
        self.remove_from_session_locks(before.as_deref());
        before
    }

    /// If the replaced or deleted key/value pair `before` was locked, removes its key from the lock
    /// holder's entry in `session_keys`.
    fn remove_from_session_locks(&mut self, before: Option<&KvPair>) {
        let Some((key, session)) = before.and_then(|pair| Some((&pair.key, pair.session?))) else {
            return;
        };
        let Some(keys) = self.session_keys.get_mut(&session) else { return };
        keys.remove(key);
        if keys.is_empty() {
            self.session_keys.remove(&session);
        }
    }

    /// Inserts a session, which must not exist yet.
    pub(in crate::catalog) fn put_session(&mut self, session: &Arc<Session>) {
        let node = &session.node;
        let id = session.id;
        self.node_sessions.insert((node.clone(), id));
        for check in session.check_ids() {
            self.check_sessions.insert((node.clone(), check.clone(), id));
        }
        self.sessions.insert(id, Arc::clone(session));
    }

    /// Removes a session. The caller must release its locks, which remain in
    /// [`Catalog::session_keys`].
    pub(in crate::catalog) fn remove_session(&mut self, id: SessionId) -> Option<Arc<Session>> {
        let session = self.sessions.remove(&id)?;
        self.node_sessions.remove(&(session.node.clone(), id));
        for check in session.check_ids() {
            self.check_sessions.remove(&(session.node.clone(), check.clone(), id));
        }
        Some(session)
    }

    pub(in crate::catalog) fn keys_locked_by(&self, id: SessionId) -> OrdSet<KvKey> {
        self.session_keys.get(&id).cloned().unwrap_or_default()
    }

    /// Prevents a key's lock from being acquired before `until`.
    pub(in crate::catalog) fn set_lock_delay(&mut self, key: &KvKey, until: Now) {
        self.clear_lock_delay(key);
        self.lock_delays.insert(key.clone(), until);
        self.lock_delays_by_expiry.insert((until, key.clone()));
    }

    pub(in crate::catalog) fn clear_lock_delay(&mut self, key: &KvKey) {
        if let Some(until) = self.lock_delays.remove(key) {
            self.lock_delays_by_expiry.remove(&(until, key.clone()));
        }
    }
}
