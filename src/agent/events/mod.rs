//! Filters user events for this agent, retains the most recent ones, and recognizes the events that
//! announce `lictor exec` jobs.
//!
//! `UserEventLog` holds the logic and does no I/O. Events fired on this agent come from the HTTP
//! API, and those of other agents from the gossip pool. `SharedEventLog` adds locking and wakes
//! waiters.

use std::collections::VecDeque;
use std::sync::Arc;

use lictor_base::model::cluster::event::UserEvent;
use lictor_base::model::cluster::remote_job::REMOTE_JOB_EVENT;
use lictor_base::model::limits::EVENTS_RETAINED_MAX;
use lictor_base::model::name::{NodeName, Tag};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::LocalView;

/// The recent user events that this agent has received.
#[derive(Debug)]
pub(crate) struct UserEventLog {
    node: NodeName,
    /// The most recent events whose filters matched this agent, at most [`EVENTS_RETAINED_MAX`].
    events: VecDeque<Arc<UserEvent>>,
    /// Lamport clock, greater than the time of every event seen so far.
    clock: u64,
}

impl UserEventLog {
    pub(crate) fn new(node: NodeName) -> Self {
        Self { node, events: VecDeque::new(), clock: 1 }
    }

    /// Processes an event that was fired locally or by another agent.
    pub(crate) fn filter_and_store_event(
        &mut self,
        mut event: UserEvent,
        local: &LocalView,
    ) -> EventOutcome {
        if event.lamport_time == 0 {
            // Assign the Lamport time here: the gossip pool normally does so, but this event was
            // fired on an agent that runs without gossip.
            event.lamport_time = self.clock;
        }
        self.clock = self.clock.max(event.lamport_time.saturating_add(1));
        if !self.matches_filters(&event, local) {
            return EventOutcome::Filtered;
        }
        if event.name == REMOTE_JOB_EVENT {
            return EventOutcome::RemoteJob(Box::new(event));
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
        audience.matches_node(self.node.as_str())
            && (!audience.has_service_filter() || has_service())
    }
}

/// The result of processing a user event.
#[derive(Debug)]
pub(crate) enum EventOutcome {
    /// The event's node, service or tag filter excludes this agent.
    Filtered,
    /// The event was added to the list of recent events that the HTTP API returns.
    Stored,
    /// The event announces a `lictor exec` job, and is hidden from API clients.
    RemoteJob(Box<UserEvent>),
}

/// A thread-safe `UserEventLog` that notifies waiters of new events.
#[derive(Debug)]
pub(crate) struct SharedEventLog {
    log: Mutex<UserEventLog>,
    /// The number of user events stored so far. Blocking queries watch it to wake up when an event
    /// arrives.
    count: watch::Sender<u64>,
}

impl SharedEventLog {
    pub(crate) fn new(node: NodeName) -> Self {
        Self { log: Mutex::new(UserEventLog::new(node)), count: watch::Sender::new(0) }
    }

    /// Processes a local or remote event, and wakes waiters if the event is stored.
    pub(crate) fn store_event_and_notify(
        &self,
        event: UserEvent,
        local: &LocalView,
    ) -> EventOutcome {
        let outcome = self.lock().filter_and_store_event(event, local);
        if matches!(outcome, EventOutcome::Stored) {
            self.count.send_modify(|count| *count += 1);
        }
        outcome
    }

    /// Returns the retained events, oldest first.
    pub(crate) fn list(&self) -> Vec<Arc<UserEvent>> {
        self.lock().events.iter().cloned().collect()
    }

    /// Returns the Lamport time, which is greater than that of every event seen so far.
    pub(crate) fn lamport_time(&self) -> u64 {
        self.lock().clock
    }

    /// Subscribes to a counter that is incremented for each stored event.
    pub(crate) fn count(&self) -> watch::Receiver<u64> {
        self.count.subscribe()
    }

    fn lock(&self) -> MutexGuard<'_, UserEventLog> {
        self.log.lock()
    }
}

#[cfg(test)]
mod tests;
