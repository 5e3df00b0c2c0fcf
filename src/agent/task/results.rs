//! Results of checks → the next LocalView, and whether the catalog needs it too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::CheckId;
use lictor_base::model::time::{GoDuration, Now};
use lictor_state::catalog::reply::Topic;

use crate::clock::Clock;
use crate::keep::KeptState;
use crate::local::{self, WordChange};
use crate::sync::task::Generation;
use crate::task::{FinishedRun, STATES_DELAY, Task};
use crate::{alias, history};

/// Who needs a new LocalView.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PublishTo {
    /// Readers in this process only.
    Readers,
    /// The catalog as well.
    Catalog,
}

impl Task {
    pub(super) fn take_results(&mut self, batch: &mut Vec<FinishedRun>) {
        let mut change = WordChange::Nothing;
        for FinishedRun { due, finding } in batch.drain(..) {
            let found = finding.as_ref().map(|finding| finding.status);
            let Some(status) = self.runs.finish(&due, found) else { continue };
            let output = finding.map(|finding| finding.output).unwrap_or_default();
            change = larger(change, self.say(&due.id, status, output));
        }
        self.tell(change);
    }

    /// Notes what a check says.
    pub(super) fn say(&mut self, id: &CheckId, status: HealthStatus, output: String) -> WordChange {
        let before = self.local.checks.get(id).map(|check| check.status);
        let change = self.set_word(id, status, output);
        // A check is critical before it ever ran: that it fails indeed is news too.
        let is_first = status != HealthStatus::Passing && self.runs.note_failure(id);
        if (is_first || change == WordChange::Status)
            && let Some(check) = self.local.checks.get(id)
        {
            self.log.note_word(id, check, before, self.clock.now());
        }
        change
    }

    fn set_word(&mut self, id: &CheckId, status: HealthStatus, output: String) -> WordChange {
        let hold = GoDuration(self.options.flap_hold);
        let (status, output) = if self.runs.is_held(id, status, hold.0, self.clock.now()) {
            (HealthStatus::Critical, format!("Flapping: critical until it has passed for {hold}"))
        } else {
            (status, output)
        };
        let output = if self.options.discard_check_output { String::new() } else { output };
        let change = local::set_word(&mut self.local, id, status, output);
        if change == WordChange::Status {
            self.runs.note_status(id, status, self.clock.now());
            self.keep_states_within(STATES_DELAY);
        }
        change
    }

    /// Turns TTL checks critical that nobody spoke for in time.
    pub(super) fn expire(&mut self, now: Now) -> WordChange {
        let mut change = WordChange::Nothing;
        for id in self.runs.expire(now) {
            let Some(check) = self.local.checks.get(&id) else { continue };
            let output = match check.output.as_str() {
                "" => "TTL expired".to_owned(),
                last => format!("TTL expired (last output before timeout follows): {last}"),
            };
            change = larger(change, self.set_word(&id, HealthStatus::Critical, output));
            if let Some(check) = self.local.checks.get(&id) {
                self.log.note_expiry(&id, check, now);
            }
        }
        change
    }

    /// Goes on with the TTL checks of an earlier process. One that expired while no agent ran is critical
    /// from the start: whoever should have spoken for it may be long gone.
    pub(super) fn resume(&mut self, states: &BTreeMap<CheckId, KeptState>) {
        let (now, wall) = (self.clock.now(), Clock::wall());
        for (id, state) in states {
            let Some(check) = self.local.checks.get(id) else { continue };
            match state.until {
                Some(until) => self.runs.resume(id, Some(until.since(wall)), now),
                // It expired before the stop, and does not do so twice.
                None if (state.status, check.status)
                    == (HealthStatus::Critical, HealthStatus::Critical) =>
                {
                    self.runs.resume(id, None, now);
                }
                // From before such moments were kept, or the catalog knew better: nobody knows how old it is.
                None => {}
            }
        }
        self.expire(now);
    }

    /// Until when the words of TTL checks count, by the wall's clock: what outlives this process.
    pub(super) fn kept_until(&self) -> BTreeMap<CheckId, Now> {
        let (now, wall) = (self.clock.now(), Clock::wall());
        let moments = self.runs.deadlines();
        moments.map(|(at, id)| (id.clone(), wall.after(at.since(now)))).collect()
    }

    /// Has what checks say written soon.
    pub(super) fn keep_states_within(&mut self, delay: Duration) {
        let due = self.clock.now().after(delay);
        self.states_due = Some(self.states_due.map_or(due, |before| before.min(due)));
    }

    /// Publishes what was said.
    pub(super) fn tell(&mut self, change: WordChange) -> Option<Generation> {
        let is_aliased = change != WordChange::Nothing && self.settle();
        match change {
            WordChange::Nothing => None,
            WordChange::Output
                if !is_aliased && self.options.check_update_interval != Duration::ZERO =>
            {
                self.publish(PublishTo::Readers)
            }
            WordChange::Output | WordChange::Reason | WordChange::Status => {
                self.publish(PublishTo::Catalog)
            }
        }
    }

    /// Brings aliases up to date; whether one changed.
    pub(super) fn settle(&mut self) -> bool {
        let nodes = alias::nodes_followed(&self.local, &mut self.index, &self.options.node);
        if nodes != self.followed.0 {
            let topics: Vec<Topic> = nodes.iter().cloned().map(Topic::Node).collect();
            // Before the catalog is read, so that no change falls between the two.
            let waiter = (!topics.is_empty()).then(|| self.reader.register_waiter(topics));
            self.followed = (nodes, waiter);
        }
        let view = self.reader.load();
        let is_changed = alias::settle(&mut self.local, &mut self.index, &view, &self.options.node);
        if is_changed {
            self.runs.align(&self.local, self.clock.now());
        }
        is_changed
    }

    /// Another node that an alias follows changed.
    pub(super) fn follow(&mut self) {
        if self.settle() {
            self.publish(PublishTo::Catalog);
        }
    }

    pub(super) fn publish(&self, audience: PublishTo) -> Option<Generation> {
        let before = self.published.swap(Arc::new(self.local.clone()));
        match audience {
            PublishTo::Readers => None,
            PublishTo::Catalog => {
                let (node, now) = (&self.options.node, Clock::wall());
                self.history.extend(history::changes(node, &before, &self.local, now));
                let next = Generation(self.stated.borrow().0.saturating_add(1));
                self.stated.send_replace(next);
                Some(next)
            }
        }
    }
}

/// What a batch of words changed, all in all.
pub(super) fn larger(one: WordChange, other: WordChange) -> WordChange {
    match (one, other) {
        (WordChange::Status, _) | (_, WordChange::Status) => WordChange::Status,
        (WordChange::Reason, _) | (_, WordChange::Reason) => WordChange::Reason,
        (WordChange::Output, _) | (_, WordChange::Output) => WordChange::Output,
        (WordChange::Nothing, WordChange::Nothing) => WordChange::Nothing,
    }
}
