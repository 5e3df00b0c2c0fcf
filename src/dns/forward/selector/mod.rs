//! Chooses the order of recursors, and the query form for each, based on their past behavior.
//!
//! The caller supplies the time and the random number generator. A failing recursor is only moved
//! to the end of the order; a recursor that forwards back to this agent is excluded.

use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::config::forward::RecursorStrategy;
use lictor_base::model::time::Now;
use lictor_base::util::backoff::Backoff;

use crate::forward::form::{FormMemory, QueryForm};
use crate::forward::health::{RecursorDefect, RecursorHealth};

/// Tracks the health and capabilities of each recursor.
#[derive(Clone, Debug)]
pub(in crate::forward) struct RecursorSelector {
    /// The recursors in configured order.
    recursors: Vec<RecursorState>,
    strategy: RecursorStrategy,
}

#[derive(Clone, Debug)]
struct RecursorState {
    address: SocketAddr,
    forms: FormMemory,
    /// Whether a query has failed, and neither a liveness probe nor an answer has followed yet.
    is_suspected: bool,
    /// Number of confirmed failures since the last answer.
    failures: u32,
    /// The end of the backoff after a failure. Until then, this recursor is queried only after the
    /// healthy ones.
    lame_until: Now,
    /// Whether the recursor answered the latest probe (the periodic test query for loops and
    /// recovery). It is `None` until the recursor has answered one, so that a recursor that always
    /// ignores probes is not considered down.
    answers_probes: Option<bool>,
    has_missed_probe: bool,
    path: ForwardingPath,
    health: RecursorHealth,
}

/// Whether a recursor resolves queries itself or sends them back to this agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::forward) enum ForwardingPath {
    Onward,
    Loop,
}

#[cfg(test)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::forward) enum RecursorStatus {
    /// The recursor is answering, or has not been queried yet.
    Good,
    /// The recursor failed recently and is queried after the others.
    Lame,
    /// The recursor forwards back to this agent and is not queried.
    Loops,
}

/// A recursor to query, and what is known about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::forward) struct RecursorCandidate {
    pub(in crate::forward) address: SocketAddr,
    /// The form to begin with, if the full form does not work.
    pub(in crate::forward) needed_form: Option<QueryForm>,
    /// Whether another recursor is preferred and may know names that this one does not. With the
    /// sequential strategy, this holds for every recursor after the first one that does not loop.
    /// With the random strategy, it is always false.
    pub(in crate::forward) is_fallback: bool,
    /// Whether its latest loop probe timed out, so that it probably resolves only its own names.
    pub(in crate::forward) has_missed_probe: bool,
}

impl RecursorState {
    /// Returns whether this recursor should be queried after the others.
    fn is_demoted_after_failure(&self, now: Now) -> bool {
        let is_down = 0 < self.failures && self.answers_probes == Some(false);
        is_down || now < self.lame_until
    }
}

impl RecursorSelector {
    pub(in crate::forward) fn new(addresses: &[SocketAddr], strategy: RecursorStrategy) -> Self {
        let recursor = |address: &SocketAddr| RecursorState {
            address: *address,
            forms: FormMemory::default(),
            is_suspected: false,
            failures: 0,
            lame_until: Now::default(),
            answers_probes: None,
            has_missed_probe: false,
            path: ForwardingPath::Onward,
            health: RecursorHealth::new(),
        };
        Self { recursors: addresses.iter().map(recursor).collect(), strategy }
    }

    /// Returns the recursors in the order to query them: healthy ones first, then failing ones by
    /// the end of their backoff.
    pub(in crate::forward) fn candidates_in_query_order(
        &self,
        now: Now,
        rng: &mut fastrand::Rng,
    ) -> Vec<RecursorCandidate> {
        let mut recursors: Vec<&RecursorState> = self
            .recursors
            .iter()
            .filter(|recursor| recursor.path == ForwardingPath::Onward)
            .collect();
        let first = match self.strategy {
            RecursorStrategy::Sequential => recursors.first().map(|recursor| recursor.address),
            RecursorStrategy::Random => {
                rng.shuffle(&mut recursors);
                None
            }
        };
        // The sort is stable, so equally healthy recursors stay in the strategy's order.
        recursors.sort_by_key(|recursor| {
            recursor.is_demoted_after_failure(now).then_some(recursor.lame_until)
        });
        let candidate = |recursor: &&RecursorState| {
            let is_fallback = first.is_some_and(|first| first != recursor.address);
            RecursorCandidate {
                address: recursor.address,
                needed_form: recursor.forms.needed_form(now),
                is_fallback,
                has_missed_probe: recursor.has_missed_probe,
            }
        };
        recursors.iter().map(candidate).collect()
    }

    /// Records an answer from a recursor. Returns `true` if it had been failing.
    pub(in crate::forward) fn record_success(&mut self, address: SocketAddr) -> bool {
        let mut has_recovered = false;
        self.update_recursor(address, |recursor| {
            has_recovered = 0 < recursor.failures;
            recursor.is_suspected = false;
            recursor.failures = 0;
            recursor.lame_until = Now::default();
        });
        has_recovered
    }

    /// Records that a recursor did not answer a probe.
    pub(in crate::forward) fn record_missed_probe(&mut self, address: SocketAddr) {
        self.update_recursor(address, |recursor| {
            recursor.answers_probes = recursor.answers_probes.map(|_| false);
            recursor.has_missed_probe = true;
        });
    }

    /// Records that a recursor answered a probe query. `is_late` means that it did so only after a
    /// timeout that the queries of clients would suffer too.
    ///
    /// Returns `true` if the recursor has recovered, that is, it had missed the previous probe and
    /// had also failed client queries. If it never missed a probe, its failures are not cleared,
    /// since it may answer probes and still fail other queries, unless its lateness explains them.
    pub(in crate::forward) fn record_probe_response(
        &mut self,
        address: SocketAddr,
        is_late: bool,
    ) -> bool {
        let mut was_down = false;
        self.update_recursor(address, |recursor| {
            recursor.has_missed_probe = is_late;
            was_down = recursor.answers_probes.replace(true) == Some(false);
        });
        (was_down || is_late) && self.record_success(address)
    }

    /// Returns whether any recursor is failing or looping, in which case probes should run more
    /// often.
    pub(in crate::forward) fn is_any_recursor_unhealthy(&self, now: Now) -> bool {
        let is_unhealthy = |recursor: &RecursorState| {
            recursor.path == ForwardingPath::Loop
                || recursor.answers_probes == Some(false)
                || 0 < recursor.failures
                || recursor.health.is_suspect(now)
        };
        self.recursors.iter().any(is_unhealthy)
    }

    /// Sets whether a recursor awaits the result of a liveness probe. Returns the previous value.
    pub(in crate::forward) fn replace_suspicion(
        &mut self,
        address: SocketAddr,
        mut is_suspected: bool,
    ) -> bool {
        self.update_recursor(address, |recursor| {
            std::mem::swap(&mut recursor.is_suspected, &mut is_suspected);
        });
        is_suspected
    }

    pub(in crate::forward) fn has_failures(&self, address: SocketAddr) -> bool {
        self.recursors.iter().any(|recursor| recursor.address == address && 0 < recursor.failures)
    }

    /// Returns whether the recursor answered the latest probe, but only after a timeout.
    pub(in crate::forward) fn is_slow(&self, address: SocketAddr) -> bool {
        let mut recursors = self.recursors.iter().filter(|recursor| recursor.address == address);
        recursors.any(|recursor| recursor.has_missed_probe && recursor.answers_probes == Some(true))
    }

    /// Records that both a query and the liveness probe have failed. Each consecutive failure demotes
    /// the recursor for longer.
    pub(in crate::forward) fn record_failure(&mut self, address: SocketAddr, now: Now) {
        self.update_recursor(address, |recursor| {
            let period = Backoff::new(LAME_PERIOD_MIN, LAME_PERIOD_MAX).peek(recursor.failures);
            recursor.failures = recursor.failures.saturating_add(1);
            recursor.lame_until = now.after(period);
            recursor.health.record_outage();
        });
    }

    /// Returns the result of `change`, or `None` if the address is unknown.
    pub(in crate::forward) fn update_forms<T>(
        &mut self,
        address: SocketAddr,
        change: impl FnOnce(&mut FormMemory) -> T,
    ) -> Option<T> {
        self.update_recursor(address, |recursor| change(&mut recursor.forms))
    }

    /// Records whether a recursor sends forwarded queries back to this agent. Returns `true` if
    /// that differs from the previous state.
    pub(in crate::forward) fn record_forwarding_loop_status(
        &mut self,
        address: SocketAddr,
        path: ForwardingPath,
    ) -> bool {
        let mut has_changed = false;
        self.update_recursor(address, |recursor| {
            has_changed = recursor.path != path;
            recursor.path = path;
        });
        has_changed
    }

    /// Returns whether there is at least one recursor and all of them forward back to this agent.
    pub(in crate::forward) fn are_all_recursors_looping(&self) -> bool {
        !self.recursors.is_empty()
            && self.recursors.iter().all(|recursor| recursor.path == ForwardingPath::Loop)
    }

    /// Updates the health of a recursor. Returns `true` if it began or ceased to be failing.
    pub(in crate::forward) fn update_health(
        &mut self,
        address: SocketAddr,
        now: Now,
        change: impl FnOnce(&mut RecursorHealth),
    ) -> bool {
        let mut has_changed = false;
        self.update_recursor(address, |recursor| {
            let was_failing = recursor.health.defect(now).is_some();
            change(&mut recursor.health);
            has_changed = recursor.health.defect(now).is_some() != was_failing;
        });
        has_changed
    }

    /// Copies earlier probe results and failures, so that a reload neither interrupts a problem nor
    /// sends queries to a dead recursor. Running probes and trials report only to `previous`.
    pub(in crate::forward) fn inherit_probe_results(&mut self, previous: &Self) {
        for old in &previous.recursors {
            self.update_recursor(old.address, |new| {
                *new = RecursorState { is_suspected: false, ..old.clone() };
                new.forms.cancel_trials();
            });
        }
    }

    /// Returns each recursor with the reason why it is unusable, if it is.
    pub(in crate::forward) fn defects(
        &self,
        now: Now,
    ) -> Vec<(SocketAddr, Option<RecursorDefect>)> {
        let defect = |recursor: &RecursorState| match recursor.path {
            ForwardingPath::Loop => Some(RecursorDefect::Loops),
            ForwardingPath::Onward => recursor.health.defect(now),
        };
        self.recursors.iter().map(|recursor| (recursor.address, defect(recursor))).collect()
    }

    #[cfg(test)]
    pub(in crate::forward) fn statuses(&self, now: Now) -> Vec<(SocketAddr, RecursorStatus)> {
        let status = |recursor: &RecursorState| match recursor.path {
            ForwardingPath::Loop => RecursorStatus::Loops,
            ForwardingPath::Onward if recursor.is_demoted_after_failure(now) => {
                RecursorStatus::Lame
            }
            ForwardingPath::Onward => RecursorStatus::Good,
        };
        self.recursors.iter().map(|recursor| (recursor.address, status(recursor))).collect()
    }

    fn update_recursor<T>(
        &mut self,
        address: SocketAddr,
        change: impl FnOnce(&mut RecursorState) -> T,
    ) -> Option<T> {
        self.recursors.iter_mut().find(|recursor| recursor.address == address).map(change)
    }
}

/// How long a recursor is moved to the end of the query order after its first failure. The period
/// is short, because that recursor may be the only one that can resolve some internal names.
const LAME_PERIOD_MIN: Duration = Duration::from_secs(2);
const LAME_PERIOD_MAX: Duration = Duration::from_secs(16);

#[cfg(test)]
mod tests;
