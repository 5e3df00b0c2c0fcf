//! Which recursor is asked next: what each one did so far → an order, and the form it understands.
//!
//! Pure: time and the generator for a random order come in. Nobody is left out for having failed, only asked
//! later; who forwards to ourselves is left out.

use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::forward_config::RecursorStrategy;
use lictor_base::model::time::Now;

use crate::forward::wire::{EdnsMode, QnameCase, QueryFormat, QueryTransport};

/// The recursors, and what they did so far.
#[derive(Clone, Debug)]
pub(in crate::forward) struct RecursorSelector {
    /// In the order stated.
    recursors: Vec<RecursorState>,
    /// Who is asked first.
    strategy: RecursorStrategy,
}

#[derive(Clone, Debug)]
struct RecursorState {
    address: SocketAddr,
    /// How it is asked first.
    format: QueryFormat,
    /// Times that it was silent or useless since it last answered.
    failures: u32,
    /// Until when others are asked first.
    lame_until: Now,
    /// Whether the last probe was answered; nothing as long as none was. Some recursors never answer such a name.
    answers_probes: Option<bool>,
    /// Whether it forwards to us.
    path: ForwardingPath,
}

/// Where the questions go that a recursor gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::forward) enum ForwardingPath {
    Onward,
    Loop,
}

/// How a recursor does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecursorStatus {
    /// It answers, or was not asked yet.
    Good,
    /// It failed a moment ago, and is asked after the others.
    Lame,
    /// It forwards to us, and is not asked.
    Loops,
}

/// A recursor that is to be asked, and how.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::forward) struct RecursorCandidate {
    pub(in crate::forward) address: SocketAddr,
    /// How it is asked first.
    pub(in crate::forward) format: QueryFormat,
    /// Whether it is asked in the place of one that is stated before it. That one may know names that others do not.
    pub(in crate::forward) is_fallback: bool,
}

impl RecursorState {
    /// Whether others are asked first.
    fn is_lame(&self, now: Now) -> bool {
        let is_down = 0 < self.failures && self.answers_probes == Some(false);
        is_down || now < self.lame_until
    }
}

impl RecursorSelector {
    /// Recursors of whom nothing is known yet.
    pub(in crate::forward) fn new(addresses: &[SocketAddr], strategy: RecursorStrategy) -> Self {
        let recursor = |address: &SocketAddr| RecursorState {
            address: *address,
            format: INITIAL_FORMAT,
            failures: 0,
            lame_until: Now::default(),
            answers_probes: None,
            path: ForwardingPath::Onward,
        };
        Self { recursors: addresses.iter().map(recursor).collect(), strategy }
    }

    /// Who is asked, in this order: first who did not fail, then who did, the one whose failure is longest ago
    /// first.
    pub(in crate::forward) fn candidates(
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
        // Stable: who is equally good stays in the strategy's order.
        recursors.sort_by_key(|recursor| recursor.is_lame(now).then_some(recursor.lame_until));
        let candidate = |recursor: &&RecursorState| {
            let is_fallback = first.is_some_and(|first| first != recursor.address);
            RecursorCandidate { address: recursor.address, format: recursor.format, is_fallback }
        };
        recursors.iter().map(candidate).collect()
    }

    /// A recursor answered; whether it had failed before.
    pub(in crate::forward) fn record_success(&mut self, address: SocketAddr) -> bool {
        let mut has_recovered = false;
        self.update_recursor(address, |recursor| {
            has_recovered = 0 < recursor.failures;
            recursor.failures = 0;
            recursor.lame_until = Now::default();
        });
        has_recovered
    }

    /// A recursor did not answer a probe.
    pub(in crate::forward) fn record_missed_probe(&mut self, address: SocketAddr) {
        self.update_recursor(address, |recursor| {
            recursor.answers_probes = recursor.answers_probes.map(|_| false)
        });
    }

    /// A recursor answered a probe that was sent in [`INITIAL_FORMAT`], of which it understood all if `is_understood`. Whether
    /// it was away before: one that answers probes and nothing else stays last.
    pub(in crate::forward) fn record_probe_response(
        &mut self,
        address: SocketAddr,
        is_understood: bool,
    ) -> bool {
        let mut was_down = false;
        self.update_recursor(address, |recursor| {
            was_down = recursor.answers_probes.replace(true) == Some(false);
            if is_understood {
                recursor.format = INITIAL_FORMAT;
            }
        });
        was_down && self.record_success(address)
    }

    /// Whether a recursor is asked last or not at all, so that it should be seen soon when that is over.
    pub(in crate::forward) fn is_any_unhealthy(&self) -> bool {
        let is_unhealthy = |recursor: &RecursorState| {
            recursor.path == ForwardingPath::Loop
                || recursor.answers_probes == Some(false)
                || 0 < recursor.failures
        };
        self.recursors.iter().any(is_unhealthy)
    }

    /// A recursor was silent, or said what helps nobody. Each time in a row it is put last for longer.
    pub(in crate::forward) fn record_failure(&mut self, address: SocketAddr, now: Now) {
        self.update_recursor(address, |recursor| {
            let doublings = recursor.failures.min(LAME_DOUBLINGS_MAX);
            recursor.failures = recursor.failures.saturating_add(1);
            recursor.lame_until = now.after(LAME_PERIOD_MIN * 2_u32.pow(doublings));
        });
    }

    /// A recursor does not repeat letters.
    pub(in crate::forward) fn disable_case_randomization(&mut self, address: SocketAddr) {
        self.update_recursor(address, |recursor| recursor.format.case = QnameCase::Lowercase);
    }

    /// A recursor stumbles over EDNS.
    pub(in crate::forward) fn disable_edns(&mut self, address: SocketAddr) {
        self.update_recursor(address, |recursor| recursor.format.edns = EdnsMode::None);
    }

    /// Notes where a recursor's questions go; whether that is news.
    pub(in crate::forward) fn set_path(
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

    /// Whether there are recursors, and all of them forward to us.
    pub(in crate::forward) fn is_all_looping(&self) -> bool {
        !self.recursors.is_empty()
            && self.recursors.iter().all(|recursor| recursor.path == ForwardingPath::Loop)
    }

    /// Every recursor, and how it does.
    pub(in crate::forward) fn statuses(&self, now: Now) -> Vec<(SocketAddr, RecursorStatus)> {
        let status = |recursor: &RecursorState| match recursor.path {
            ForwardingPath::Loop => RecursorStatus::Loops,
            ForwardingPath::Onward if recursor.is_lame(now) => RecursorStatus::Lame,
            ForwardingPath::Onward => RecursorStatus::Good,
        };
        self.recursors.iter().map(|recursor| (recursor.address, status(recursor))).collect()
    }

    fn update_recursor(&mut self, address: SocketAddr, change: impl FnOnce(&mut RecursorState)) {
        if let Some(recursor) =
            self.recursors.iter_mut().find(|recursor| recursor.address == address)
        {
            change(recursor);
        }
    }
}

/// How a recursor is asked of whom nothing is known.
pub(in crate::forward) const INITIAL_FORMAT: QueryFormat = QueryFormat {
    transport: QueryTransport::Udp,
    case: QnameCase::Randomized,
    edns: EdnsMode::Edns,
};

/// For how long a recursor that failed once is asked last. Short, since it may be the only one that knows some names.
const LAME_PERIOD_MIN: Duration = Duration::from_secs(2);

/// How often that time is doubled.
const LAME_DOUBLINGS_MAX: u32 = 3;

#[cfg(test)]
mod tests;
