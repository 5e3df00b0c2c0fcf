//! What became of an agent's calls → how long ago a server last confirmed what the agent holds.

use std::time::Duration;

use tokio::time::Instant;

/// The contact to the servers. While a call waits for news, the connection itself says that the server is there: it
/// breaks within about two seconds otherwise.
pub(super) struct Contact {
    is_open: bool,
    /// The age at `since`, where the contact is lost.
    age: Duration,
    since: Instant,
}

impl Contact {
    /// No contact yet; what is held was confirmed so long ago.
    pub(super) fn lost(age: Duration) -> Self {
        Self { is_open: false, age, since: Instant::now() }
    }

    /// A server answered. One that is cut off from the others says how old its catalog is.
    pub(super) fn hear(&mut self, age: Option<Duration>) {
        match age {
            None => self.is_open = true,
            Some(age) => *self = Self::lost(age),
        }
    }

    /// A server did not answer, or the connection to it broke. Until then it was there.
    pub(super) fn lose(&mut self) {
        if self.is_open {
            *self = Self::lost(Duration::ZERO);
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(super) fn age(&self) -> Duration {
        // A server that never heard a leader is as old as can be.
        if self.is_open { Duration::ZERO } else { self.age.saturating_add(self.since.elapsed()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_is_held_ages_until_a_server_answers() {
        let secs = Duration::from_secs;
        let mut contact = Contact::lost(secs(5));
        tokio::time::advance(secs(2)).await;
        // Each further call that fails says nothing new.
        contact.lose();
        assert_eq!(contact.age(), secs(7));
        contact.hear(None);
        tokio::time::advance(secs(2)).await;
        assert_eq!(contact.age(), secs(0));
        contact.lose();
        tokio::time::advance(secs(1)).await;
        assert_eq!(contact.age(), secs(1));
    }
}
