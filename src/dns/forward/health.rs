//! Decides whether a recursor keeps failing, and describes the problem that none is usable.
//!
//! Failed client queries are no evidence, because a single broken name can cause them. They only
//! trigger probes. A recursor without Internet access never resolves a probe, so each probe is
//! compared with the outcome that the recursor gave while it worked.

use std::net::SocketAddr;

use lictor_base::model::config::forward::Recursor;
use lictor_base::model::report::agent_problem::AgentProblem;

/// The recent probes of one recursor.
#[derive(Clone, Copy, Debug)]
pub(in crate::forward) struct RecursorHealth {
    /// A worse outcome than this is a failure.
    expected: ProbeOutcome,
    latest: ProbeOutcome,
    /// Number of consecutive failures since the last answer to a client query.
    failed_probes: u32,
    has_answered_client: bool,
}

/// The outcomes of a probe, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::forward) enum ProbeOutcome {
    NoReply,
    /// A reply such as SERVFAIL or REFUSED.
    Error,
    Resolved,
}

/// Why a recursor cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::forward) enum RecursorDefect {
    Loops,
    Fails,
}

impl RecursorHealth {
    pub(in crate::forward) fn new() -> Self {
        let expected = ProbeOutcome::Error;
        let latest = ProbeOutcome::NoReply;
        Self { expected, latest, failed_probes: 0, has_answered_client: false }
    }

    pub(in crate::forward) fn record_probe(&mut self, outcome: ProbeOutcome) {
        self.latest = outcome;
        self.expected = self.expected.max(outcome);
        self.failed_probes =
            if outcome < self.expected { self.failed_probes.saturating_add(1) } else { 0 };
    }

    /// Records an answer to a client query, which proves that the latest probe was no failure.
    pub(in crate::forward) fn record_answer(&mut self) {
        *self =
            Self { expected: self.latest, failed_probes: 0, has_answered_client: true, ..*self };
    }

    /// Records an error reply to a client query. A recursor that has never returned anything else,
    /// not even to a probe, probably denies this agent.
    pub(in crate::forward) fn record_error_reply(&mut self) {
        if !self.has_answered_client {
            self.expected = ProbeOutcome::Resolved;
        }
    }

    pub(in crate::forward) fn has_failed_probe(self) -> bool {
        0 < self.failed_probes
    }

    pub(in crate::forward) fn is_failing(self) -> bool {
        FAILED_PROBES_MIN <= self.failed_probes
    }
}

/// Returns a problem if recursors are `configured` and none of their `addresses` is usable.
pub(in crate::forward) fn find_problem(
    configured: &[Recursor],
    addresses: &[(SocketAddr, Option<RecursorDefect>)],
) -> Option<AgentProblem> {
    let describe = |(address, defect): &(SocketAddr, Option<RecursorDefect>)| {
        let recursor = Recursor::Address(*address);
        Some(match (*defect)? {
            RecursorDefect::Loops => format!("{recursor} forwards back to this agent"),
            RecursorDefect::Fails => format!("{recursor} does not resolve names"),
        })
    };
    let mut reasons = addresses.iter().map(describe).collect::<Option<Vec<_>>>()?;
    let next_step = if addresses.is_empty() {
        let describe = |it| format!("`{it}` yields no server other than this agent");
        reasons.extend(configured.iter().map(describe));
        "set `recursors` to the addresses of DNS servers"
    } else {
        "repair these servers or the route to them, or change `recursors`"
    };
    let cause = format!("no recursor is usable, so external names fail: {}", reasons.join(", "));
    (!configured.is_empty()).then(|| AgentProblem::critical("recursors", &cause, next_step))
}

pub(in crate::forward) fn describe_failing_recursors(
    addresses: &[(SocketAddr, Option<RecursorDefect>)],
) -> Option<String> {
    let failing = addresses.iter().filter(|(_, defect)| *defect == Some(RecursorDefect::Fails));
    let list: Vec<_> = failing.map(|(it, _)| Recursor::Address(*it).to_string()).collect();
    (!list.is_empty()).then(|| {
        format!(
            "Some recursors do not resolve names, so the agent relies on the others: {}",
            list.join(", ")
        )
    })
}

/// Number of consecutive failed probes from which a recursor is unusable.
const FAILED_PROBES_MIN: u32 = 2;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recursor_fails_only_if_probes_get_worse() {
        for (events, is_failing) in [
            ("silent", false),
            ("silent silent", true),
            ("silent silent resolved", false),
            ("resolved error error", true),
            ("resolved silent resolved silent", false),
            ("resolved client-error resolved client-error resolved", false),
            // The recursor denies this agent.
            ("error client-error error error", true),
            // The recursor serves only internal names.
            ("error error error", false),
            ("error client-answer client-error error error", false),
            ("error client-answer silent silent", true),
            ("error client-answer silent silent error", false),
            ("silent silent client-answer silent silent", false),
        ] {
            let mut health = RecursorHealth::new();
            for event in events.split(' ') {
                match event {
                    "silent" => health.record_probe(ProbeOutcome::NoReply),
                    "error" => health.record_probe(ProbeOutcome::Error),
                    "resolved" => health.record_probe(ProbeOutcome::Resolved),
                    "client-answer" => health.record_answer(),
                    "client-error" => health.record_error_reply(),
                    _ => unreachable!("{event}"),
                }
            }
            assert_eq!(health.is_failing(), is_failing, "{events}");
        }
    }
}
