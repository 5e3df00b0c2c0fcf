//! User events × what this agent states → those that are for it; the last of them are kept, and those that announce a
//! remote job are handed on.
//!
//! [`UserEventLog`] decides and does no I/O: the API hands in what is fired here, and the pool what others fired.
//! [`SharedEventLog`] shares it, and wakes who waits.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use lictor_base::model::event::UserEvent;
use lictor_base::model::limits::EVENTS_RETAINED_MAX;
use lictor_base::model::lock::lock;
use lictor_base::model::name::{NodeName, Tag};
use lictor_base::model::remote_job::REMOTE_JOB_EVENT;
use tokio::sync::watch;

use crate::LocalView;

/// The events that an agent got.
#[derive(Debug)]
pub(crate) struct UserEventLog {
    node: NodeName,
    /// The last events that were for it, at most [`EVENTS_RETAINED_MAX`].
    events: VecDeque<Arc<UserEvent>>,
    /// Lamport's clock: later than every event that was seen.
    clock: u64,
}

impl UserEventLog {
    /// Nothing was seen yet.
    pub(crate) fn new(node: NodeName) -> Self {
        Self { node, events: VecDeque::new(), clock: 1 }
    }

    /// Takes an event, wherever it was fired.
    pub(crate) fn receive(&mut self, mut event: UserEvent, local: &LocalView) -> EventOutcome {
        if event.lamport_time == 0 {
            // It was fired by an agent without a pool, which gives events their time otherwise.
            event.lamport_time = self.clock;
        }
        self.clock = self.clock.max(event.lamport_time.saturating_add(1));
        if !self.matches_filters(&event, local) {
            return EventOutcome::Filtered;
        }
        if event.name == REMOTE_JOB_EVENT {
            return EventOutcome::RemoteJob(event);
        }
        if EVENTS_RETAINED_MAX <= self.events.len() {
            self.events.pop_front();
        }
        self.events.push_back(Arc::new(event));
        EventOutcome::Stored
    }

    fn matches_filters(&self, event: &UserEvent, local: &LocalView) -> bool {
        let audience = &event.filter;
        let has_service = || {
            local.services.values().any(|service| {
                let definition = &service.definition;
                let tags = definition.tags.iter().map(Tag::as_str);
                audience.matches_service(definition.name.as_str(), tags)
            })
        };
        audience.matches_node(self.node.as_str()) && (!audience.requires_service() || has_service())
    }
}

/// What became of an event.
#[derive(Debug)]
pub(crate) enum EventOutcome {
    /// This agent is none of those that it is for.
    Filtered,
    /// Clients find it in the list.
    Stored,
    /// It announces a job, and clients do not see it.
    RemoteJob(UserEvent),
}

/// The events that an agent got, for all who want to know.
#[derive(Debug)]
pub(crate) struct SharedEventLog {
    log: Mutex<UserEventLog>,
    /// How many came, to wait for more.
    count: watch::Sender<u64>,
}

impl SharedEventLog {
    /// Nothing was seen yet.
    pub(crate) fn new(node: NodeName) -> Self {
        Self { log: Mutex::new(UserEventLog::new(node)), count: watch::Sender::new(0) }
    }

    /// Takes an event, wherever it was fired, and wakes who waits for those that are kept.
    pub(crate) fn receive(&self, event: UserEvent, local: &LocalView) -> EventOutcome {
        let outcome = self.lock().receive(event, local);
        if matches!(outcome, EventOutcome::Stored) {
            self.count.send_modify(|count| *count += 1);
        }
        outcome
    }

    /// The events that are kept, the oldest first.
    pub(crate) fn list(&self) -> Vec<Arc<UserEvent>> {
        self.lock().events.iter().cloned().collect()
    }

    /// Lamport's time: later than every event that was seen.
    pub(crate) fn lamport_time(&self) -> u64 {
        self.lock().clock
    }

    /// Changes whenever another event is kept.
    pub(crate) fn count(&self) -> watch::Receiver<u64> {
        self.count.subscribe()
    }

    fn lock(&self) -> MutexGuard<'_, UserEventLog> {
        lock(&self.log)
    }
}

#[cfg(test)]
mod tests;
