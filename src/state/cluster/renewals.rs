//! Sessions that clients renewed → the leader's session timers. Kept in memory; a renewal writes no log entry.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use lictor_base::model::lock::lock;
use lictor_base::model::session::SessionId;
use tokio::sync::Notify;

/// A set of renewed sessions that the timers have not read yet; all clones share it. Callers add only sessions that
/// exist, so it holds at most one entry per session.
#[derive(Clone, Debug, Default)]
pub struct Renewals {
    shared: Arc<NotedRenewals>,
}

/// What all clones share.
#[derive(Debug, Default)]
struct NotedRenewals {
    renewed: Mutex<BTreeSet<SessionId>>,
    /// Wakes [`Renewals::noted`].
    notify: Notify,
}

impl Renewals {
    /// Adds a renewed session.
    pub fn note(&self, session: SessionId) {
        lock(&self.shared.renewed).insert(session);
        self.shared.notify.notify_one();
    }

    /// Removes and returns the sessions that were added since the last call.
    #[must_use = "what is taken and not handed to the timers is lost"]
    pub fn take(&self) -> BTreeSet<SessionId> {
        std::mem::take(&mut *lock(&self.shared.renewed))
    }

    /// Waits until a session was added since the last wait.
    pub async fn noted(&self) {
        self.shared.notify.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn session(number: u8) -> SessionId {
        SessionId::parse(&format!("00000000-0000-0000-0000-0000000000{number:02}")).unwrap()
    }

    #[tokio::test]
    async fn what_is_noted_is_taken_once_by_whichever_clone() {
        let renewals = Renewals::default();
        let clone = renewals.clone();
        assert_eq!(renewals.take(), BTreeSet::new());
        for number in [2, 1, 2] {
            clone.note(session(number));
        }
        // Who waits is woken, although it was noted before.
        renewals.noted().await;
        assert_eq!(renewals.take(), BTreeSet::from([session(1), session(2)]));
        assert_eq!(clone.take(), BTreeSet::new());
    }

    #[tokio::test]
    async fn waiter_sleeps_until_the_next_is_noted() {
        let renewals = Renewals::default();
        renewals.note(session(1));
        renewals.noted().await;
        assert_eq!(renewals.noted().now_or_never(), None);
        renewals.note(session(2));
        assert_eq!(renewals.noted().now_or_never(), Some(()));
    }
}
