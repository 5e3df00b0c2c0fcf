//! Tracks the time since a server last confirmed that the cached catalog is current.

use std::time::Duration;

use tokio::time::Instant;

/// Tracks whether a client agent is in contact with a server and, if not, how stale its cache is.
///
/// A long-polling call that is still waiting for its response counts as contact, because its
/// connection would fail within about two seconds if the server were down.
pub(super) struct ServerContact {
    is_connected: bool,
    /// How stale the cache already was at the instant `since`. Only meaningful while disconnected.
    age: Duration,
    since: Instant,
    /// Whether the cache has any data, without which `age` is only the time since the start.
    has_data: bool,
}

impl ServerContact {
    /// Creates the disconnected state for a cache that was last confirmed `age` ago, or is empty.
    pub(super) fn disconnected(age: Option<Duration>) -> Self {
        let has_data = age.is_some();
        let age = age.unwrap_or_default();
        Self { is_connected: false, age, since: Instant::now(), has_data }
    }

    /// Records a server's response. `age` is set if that server has lost contact with the leader,
    /// and is the time since its last contact. The cache then counts as equally stale, unless another
    /// server has confirmed it since.
    pub(super) fn record_response(&mut self, age: Option<Duration>) {
        match age {
            None => (self.is_connected, self.has_data) = (true, true),
            Some(age) if !self.is_connected && self.has_data && self.age() <= age => {}
            Some(_) => *self = Self::disconnected(age),
        }
    }

    /// Records a failed call or a broken connection. If the agent was connected, the cache starts
    /// to age from zero.
    pub(super) fn record_disconnect(&mut self) {
        if self.is_connected {
            *self = Self::disconnected(Some(Duration::ZERO));
        }
    }

    pub(super) fn is_connected(&self) -> bool {
        self.is_connected
    }

    pub(super) fn age(&self) -> Duration {
        // The sum saturates, because a server that never had a leader reports `Duration::MAX`.
        if self.is_connected {
            Duration::ZERO
        } else {
            self.age.saturating_add(self.since.elapsed())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn age_grows_until_server_responds() {
        let secs = Duration::from_secs;
        let mut contact = ServerContact::disconnected(Some(secs(5)));
        tokio::time::advance(secs(2)).await;
        // Further failures do not reset the age.
        contact.record_disconnect();
        assert_eq!(contact.age(), secs(7));
        contact.record_response(Some(secs(3_600)));
        assert_eq!(contact.age(), secs(7));
        contact.record_response(None);
        tokio::time::advance(secs(2)).await;
        assert_eq!(contact.age(), secs(0));
        contact.record_disconnect();
        tokio::time::advance(secs(1)).await;
        assert_eq!(contact.age(), secs(1));
    }
}
