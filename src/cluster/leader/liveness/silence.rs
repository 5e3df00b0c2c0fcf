//! Detects that the servers have lost all client agents together. The servers' own network is then
//! the likelier cause, so the failures of client agents are held back for a limited time.

use std::time::Duration;

use lictor_base::model::time::Now;

/// Tracks whether any client agent responds while others are in doubt.
#[derive(Debug, Default)]
pub(super) struct SilenceDetector {
    /// The later of the first doubt and the last response. `None` while no agent is in doubt.
    silent_since: Option<Now>,
    is_total: bool,
}

/// The state of the client agents whose `serfHealth` is not critical.
#[derive(Clone, Copy)]
pub(super) struct ClientCensus {
    pub(super) passing: usize,
    pub(super) has_doubts: bool,
    /// The latest sign of life from any client agent.
    pub(super) last_response: Option<Now>,
}

impl SilenceDetector {
    /// Returns `true` if a total silence has just ended. `threshold` is the time without a response
    /// after which the silence is total.
    pub(super) fn update(&mut self, now: Now, clients: ClientCensus, threshold: Duration) -> bool {
        // A total silence continues if `force-leave` reduces the number of agents.
        let applies = (self.is_total && 0 < clients.passing)
            || (clients.has_doubts && CLIENTS_MIN <= clients.passing);
        let since = self.silent_since.or(Some(now)).max(clients.last_response);
        self.silent_since = if applies { since } else { None };
        let is_total = self.duration(now).is_some_and(|time| threshold <= time);
        std::mem::replace(&mut self.is_total, is_total) && !is_total
    }

    /// Returns for how long no client agent has responded, or `None` if that does not matter.
    pub(super) fn duration(&self, now: Now) -> Option<Duration> {
        self.silent_since.map(|since| now.since(since))
    }

    pub(super) fn is_total(&self) -> bool {
        self.is_total
    }
}

/// Fewer client agents than this may well fail together.
const CLIENTS_MIN: usize = 3;
