//! Sessions with a TTL × renewals × Now → those that are over.
//!
//! A TTL is a promise that a session lives at least so long after it was renewed; Consul ends it after twice
//! that, so that a client whose clock or network is slow does not lose what it holds. Timers are the leader's
//! memory: a new leader, which cannot know when anybody renewed, starts each with its full time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lictor_base::model::number::Revision;
use lictor_base::model::session::SessionId;
use lictor_base::model::time::Now;
use lictor_state::catalog::command::SessionDestroy;
use lictor_state::catalog::{Command, View};

/// The timers of one leader. Another leader, or the same in another term, begins with new ones.
#[derive(Debug, Default)]
pub struct SessionTimers {
    /// Each session with a TTL.
    timers: BTreeMap<SessionId, SessionTimer>,
    /// The same in the order in which they are due.
    deadlines: BTreeSet<(Now, SessionId)>,
    /// Up to when the sessions are known; nothing before the first look.
    synced_revision: Option<Revision>,
}

/// How long a session has.
#[derive(Clone, Copy, Debug)]
struct SessionTimer {
    /// From one renewal to the next.
    lifetime: Duration,
    /// When it is over.
    expires_at: Now,
}

impl SessionTimers {
    /// Learns which sessions there are and which were renewed; what to propose for those that are over. To be
    /// called when sessions begin or end, when some are renewed, and at [`SessionTimers::next_deadline`]; `now` is a
    /// clock that never goes back, counted from anywhere. What was proposed and comes to nothing is proposed
    /// again after ten seconds.
    #[must_use = "a session lives on until the Command is proposed"]
    pub fn poll(
        &mut self,
        now: Now,
        view: &View,
        renewed: impl IntoIterator<Item = SessionId>,
    ) -> Vec<Command> {
        if self.synced_revision != Some(view.tables().sessions) {
            self.synced_revision = Some(view.tables().sessions);
            self.sync_with_view(now, view);
        }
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

    /// When to poll again, if nothing happens before.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Now> {
        self.deadlines.first().map(|(due, _)| *due)
    }

    /// How many timers run.
    #[must_use]
    pub fn count(&self) -> usize {
        self.timers.len()
    }

    /// Starts the timers of sessions that are new, and drops those of sessions that ended.
    fn sync_with_view(&mut self, now: Now, view: &View) {
        let due = &mut self.deadlines;
        self.timers.retain(|id, timer| {
            let exists = view.session(*id).is_some();
            if !exists {
                due.remove(&(timer.expires_at, *id));
            }
            exists
        });
        for session in view.sessions() {
            let Some(ttl) = session.ttl() else { continue };
            if !self.timers.contains_key(&session.id) {
                let lifetime = ttl * TTL_FACTOR;
                self.set_timer(
                    session.id,
                    SessionTimer { lifetime, expires_at: now.after(lifetime) },
                );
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

/// How many TTLs a session lives without being renewed (Consul's `SessionTTLMultiplier`).
const TTL_FACTOR: u32 = 2;

/// After how long the end of a session is proposed again, if it is still there.
const RETRY_DELAY: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
