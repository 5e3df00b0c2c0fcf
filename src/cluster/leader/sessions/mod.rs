//! Expires sessions whose TTL has not been renewed.
//!
//! A TTL guarantees that a session lives at least that long after a renewal. As in Consul, a
//! session expires after twice its TTL, so that a client with a slow clock or network does not lose
//! its locks. Timers exist only in the leader's memory. A new leader does not know when sessions
//! were last renewed, so it restarts every timer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lictor_base::model::session::SessionId;
use lictor_base::model::time::Now;
use lictor_state::catalog::command::SessionDestroy;
use lictor_state::catalog::diff::diff_maps;
use lictor_state::catalog::state::SessionTable;
use lictor_state::catalog::{Command, View};

/// The leader's session expiry timers. Each leadership term starts with fresh timers.
#[derive(Debug, Default)]
pub struct SessionTimers {
    /// One timer for each session that has a TTL.
    timers: BTreeMap<SessionId, SessionTimer>,
    /// The session timers, ordered by deadline.
    deadlines: BTreeSet<(Now, SessionId)>,
    /// The sessions with which the timers were last synchronized.
    synced: SessionTable,
}

#[derive(Clone, Copy, Debug)]
struct SessionTimer {
    /// Time from a renewal to expiry.
    lifetime: Duration,
    expires_at: Now,
}

impl SessionTimers {
    /// Starts and removes timers to match the sessions in `view`, restarts the timers of the
    /// `renewed` sessions, and returns commands that destroy the expired sessions.
    ///
    /// Call this when sessions are created, destroyed or renewed, and at `next_deadline`. `now`
    /// must be monotonic, but may have any epoch. If an expired session still exists after ten
    /// seconds, its command is returned again.
    #[must_use = "a session does not expire until the command is proposed"]
    pub fn poll(
        &mut self,
        now: Now,
        view: &View,
        renewed: impl IntoIterator<Item = SessionId>,
    ) -> Vec<Command> {
        self.sync_with_view(now, view);
        for id in renewed {
            if let Some(lifetime) = self.timers.get(&id).map(|timer| timer.lifetime) {
                self.set_timer(id, SessionTimer { lifetime, expires_at: now.after(lifetime) });
            }
        }
        let mut commands = Vec::new();
        while let Some((due, id)) = self.deadlines.first().copied()
            && due <= now
        {
            let lifetime = self.timers.get(&id).map_or(RETRY_DELAY, |timer| timer.lifetime);
            self.set_timer(id, SessionTimer { lifetime, expires_at: now.after(RETRY_DELAY) });
            commands.push(Command::SessionDestroy(SessionDestroy { id, is_expired: true }));
        }
        commands
    }

    /// Returns the time at which the next session expires and `poll` must be called.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Now> {
        self.deadlines.first().map(|(due, _)| *due)
    }

    /// Returns the number of running timers.
    #[must_use]
    pub fn count(&self) -> usize {
        self.timers.len()
    }

    /// Starts timers for new sessions, and removes the timers of destroyed sessions.
    fn sync_with_view(&mut self, now: Now, view: &View) {
        let before = std::mem::replace(&mut self.synced, view.session_table().clone());
        for (&id, _, session) in diff_maps(&before, view.session_table()) {
            match session.and_then(|session| session.ttl()) {
                Some(_) if self.timers.contains_key(&id) => {}
                Some(ttl) => {
                    let lifetime = ttl * TTL_FACTOR;
                    self.set_timer(id, SessionTimer { lifetime, expires_at: now.after(lifetime) });
                }
                None => {
                    if let Some(timer) = self.timers.remove(&id) {
                        self.deadlines.remove(&(timer.expires_at, id));
                    }
                }
            }
        }
    }

    fn set_timer(&mut self, id: SessionId, timer: SessionTimer) {
        if let Some(before) = self.timers.insert(id, timer) {
            self.deadlines.remove(&(before.expires_at, id));
        }
        self.deadlines.insert((timer.expires_at, id));
    }
}

/// A session expires after this many TTLs without a renewal (Consul's `SessionTTLMultiplier`).
const TTL_FACTOR: u32 = 2;

/// Delay before proposing again to destroy an expired session that still exists.
const RETRY_DELAY: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
