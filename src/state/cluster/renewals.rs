//! Passes session renewals to the leader's session timers. Renewals are kept in memory and write no
//! log entry.

use std::collections::BTreeSet;
use std::sync::Arc;

use lictor_base::model::session::SessionId;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The set of sessions that clients have renewed but whose TTL timers the leader has not restarted
/// yet. Clones share the set. It needs no size limit, because callers add only sessions that exist.
#[derive(Clone, Debug, Default)]
pub struct SessionRenewals {
    shared: Arc<SessionRenewalsInner>,
}

#[derive(Debug, Default)]
struct SessionRenewalsInner {
    renewed: Mutex<BTreeSet<SessionId>>,
    /// Wakes [`SessionRenewals::wait_for_renewal`].
    notify: Notify,
}

impl SessionRenewals {
    /// Records that a session was renewed, and wakes the task that runs the TTL timers.
    pub fn record_renewal(&self, session: SessionId) {
        self.shared.renewed.lock().insert(session);
        self.shared.notify.notify_one();
    }

    /// Removes and returns the sessions that were added since the last call.
    #[must_use = "renewals that are not passed to the timers are lost"]
    pub fn take_renewed_sessions(&self) -> BTreeSet<SessionId> {
        std::mem::take(&mut *self.shared.renewed.lock())
    }

    /// Waits until a session has been renewed since the previous wait.
    pub async fn wait_for_renewal(&self) {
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
    async fn renewals_are_shared_by_clones_and_taken_once() {
        let renewals = SessionRenewals::default();
        let clone = renewals.clone();
        assert_eq!(renewals.take_renewed_sessions(), BTreeSet::new());
        for number in [2, 1, 2] {
            clone.record_renewal(session(number));
        }
        // The waiter wakes up even though the renewal was recorded before it started waiting.
        renewals.wait_for_renewal().await;
        assert_eq!(renewals.take_renewed_sessions(), BTreeSet::from([session(1), session(2)]));
        assert_eq!(clone.take_renewed_sessions(), BTreeSet::new());
    }

    #[tokio::test]
    async fn waiter_blocks_until_next_renewal() {
        let renewals = SessionRenewals::default();
        renewals.record_renewal(session(1));
        renewals.wait_for_renewal().await;
        assert_eq!(renewals.wait_for_renewal().now_or_never(), None);
        renewals.record_renewal(session(2));
        assert_eq!(renewals.wait_for_renewal().now_or_never(), Some(()));
    }
}
