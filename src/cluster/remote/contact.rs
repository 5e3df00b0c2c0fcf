//! What became of an agent's calls → how long ago a server last confirmed what the agent holds.

use std::time::Duration;

use tokio::time::Instant;

/// The contact to the servers. While a call waits for news, the connection itself says that the server is there: it
/// breaks within about two seconds otherwise.
pub(super) struct ServerContact {
    is_connected: bool,
    /// The age at `since`, where the contact is lost.
    age: Duration,
    since: Instant,
}

impl ServerContact {
    /// No contact yet; what is held was confirmed so long ago.
    pub(super) fn disconnected(age: Duration) -> Self {
        Self { is_connected: false, age, since: Instant::now() }
    }

    /// A server answered. One that is cut off from the others says how old its catalog is.
    pub(super) fn record_response(&mut self, age: Option<Duration>) {
        match age {
            None => self.is_connected = true,
            Some(age) => *self = Self::disconnected(age),
        }
    }

    /// A server did not answer, or the connection to it broke. Until then it was there.
    pub(super) fn record_disconnect(&mut self) {
        if self.is_connected {
            *self = Self::disconnected(Duration::ZERO);
        }
    }

    pub(super) fn is_connected(&self) -> bool {
        self.is_connected
    }

    pub(super) fn age(&self) -> Duration {
        // A server that never heard a leader is as old as can be.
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
        let mut contact = ServerContact::disconnected(secs(5));
        tokio::time::advance(secs(2)).await;
        // Each further call that fails says nothing new.
        contact.record_disconnect();
        assert_eq!(contact.age(), secs(7));
        contact.record_response(None);
        tokio::time::advance(secs(2)).await;
        assert_eq!(contact.age(), secs(0));
        contact.record_disconnect();
        tokio::time::advance(secs(1)).await;
        assert_eq!(contact.age(), secs(1));
    }
}
