//! Decides whether a server keeps failing, and describes a route without a usable server.
//!
//! A single broken name can make client queries fail, so they mostly just trigger probes. A recursor
//! without Internet access never resolves a probe, so each probe is compared with the outcome that
//! the server gave while it worked. A server can also answer probes and nothing else, so it fails as
//! well if it loses the queries for many names, and answers none.

use std::net::SocketAddr;
use std::time::Duration;

use hickory_proto::rr::Name;
use lictor_base::model::config::forward::Recursor;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::time::Now;

use crate::zone::format_name;

/// The recent probes and client queries of one server.
#[derive(Clone, Debug)]
pub(in crate::forward) struct RecursorHealth {
    /// A worse outcome than this is a failure.
    expected: ProbeOutcome,
    latest: ProbeOutcome,
    /// Number of consecutive failures since the last answer to a client query.
    failed_probes: u32,
    has_answered_client: bool,
    /// The latest names whose queries were lost since the last answer, oldest first, each with the
    /// time of its last loss. A query is lost if it times out or its reply is discarded.
    lost_names: Vec<(Name, Now)>,
    /// The time of the first loss since the last answer.
    losing_since: Now,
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
    LosesQueries,
}

/// What the agent reports about one route.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::forward) struct RouteFindings {
    pub(in crate::forward) problem: Option<AgentProblem>,
    pub(in crate::forward) notice: Option<String>,
}

impl RecursorHealth {
    pub(in crate::forward) fn new() -> Self {
        Self {
            expected: ProbeOutcome::Error,
            latest: ProbeOutcome::NoReply,
            failed_probes: 0,
            has_answered_client: false,
            lost_names: Vec::new(),
            losing_since: Now::default(),
        }
    }

    pub(in crate::forward) fn record_probe(&mut self, outcome: ProbeOutcome) {
        self.latest = outcome;
        self.expected = self.expected.max(outcome);
        if outcome < self.expected {
            self.failed_probes = self.failed_probes.saturating_add(1);
            return;
        }
        // If the probes have seen an outage, its end also explains the lost queries.
        if FAILED_PROBES_MIN <= std::mem::take(&mut self.failed_probes) {
            self.lost_names.clear();
        }
    }

    /// Records an answer to a client query, which proves that the latest probe was no failure.
    pub(in crate::forward) fn record_answer(&mut self) {
        self.expected = self.latest;
        self.failed_probes = 0;
        self.has_answered_client = true;
        self.lost_names.clear();
    }

    /// Records an error reply to a client query. A server that has never returned anything else,
    /// not even to a probe, probably denies this agent.
    pub(in crate::forward) fn record_error_reply(&mut self) {
        if !self.has_answered_client {
            self.expected = ProbeOutcome::Resolved;
        }
    }

    /// Records that both a client query and the liveness probe have failed. A silent probe is then a
    /// failure, even if the server has answered clients beside silent probes before.
    pub(in crate::forward) fn record_outage(&mut self) {
        self.expected = self.expected.max(ProbeOutcome::Error);
    }

    pub(in crate::forward) fn record_lost_query(&mut self, name: &Name, now: Now) {
        self.lost_names.retain(|(_, lost_at)| now.since(*lost_at) < LOSS_LIFETIME);
        if self.lost_names.is_empty() {
            self.losing_since = now;
        }
        self.lost_names.retain(|(lost, _)| lost != name);
        if self.lost_names.len() == LOST_NAMES_MIN {
            self.lost_names.remove(0);
        }
        self.lost_names.push((name.clone(), now));
    }

    /// Returns whether the server has a defect, or may soon have one.
    pub(in crate::forward) fn is_suspect(&self, now: Now) -> bool {
        0 < self.failed_probes || self.has_lost_many_names(now)
    }

    pub(in crate::forward) fn defect(&self, now: Now) -> Option<RecursorDefect> {
        if FAILED_PROBES_MIN <= self.failed_probes {
            Some(RecursorDefect::Fails)
        } else if self.has_lost_many_names(now) && LOSING_TIME_MIN <= now.since(self.losing_since) {
            Some(RecursorDefect::LosesQueries)
        } else {
            None
        }
    }

    fn has_lost_many_names(&self, now: Now) -> bool {
        let recent = self.lost_names.iter().filter(|(_, at)| now.since(*at) < LOSS_LIFETIME);
        LOST_NAMES_MIN <= recent.count()
    }
}

impl RouteFindings {
    /// Describes the route of the forwarded zone at `apex`, or else that of the recursors.
    /// `addresses` are those of its `configured` servers.
    pub(in crate::forward) fn new(
        apex: Option<&Name>,
        configured: &[Recursor],
        addresses: &[(SocketAddr, Option<RecursorDefect>)],
    ) -> Self {
        let zone = apex.map(|apex| format_name(apex).trim_end_matches('.').to_owned());
        let problem = find_problem(zone.as_deref(), configured, addresses);
        let notice = describe_failing_servers(zone.as_deref(), addresses);
        Self { notice: notice.filter(|_| problem.is_none()), problem }
    }
}

/// Returns a problem if servers are `configured` and none of their `addresses` is usable.
fn find_problem(
    zone: Option<&str>,
    configured: &[Recursor],
    addresses: &[(SocketAddr, Option<RecursorDefect>)],
) -> Option<AgentProblem> {
    if configured.is_empty() {
        return None;
    }
    let describe = |(address, defect): &(SocketAddr, Option<RecursorDefect>)| {
        let server = Recursor::Address(*address);
        Some(match (*defect)? {
            RecursorDefect::Loops => format!("{server} forwards back to this agent"),
            RecursorDefect::Fails => format!("{server} does not resolve names"),
            RecursorDefect::LosesQueries => {
                format!("{server} gives no usable reply to the queries of clients")
            }
        })
    };
    let mut reasons = addresses.iter().map(describe).collect::<Option<Vec<_>>>()?;
    let (subject, effect, setting) = match zone {
        None => (
            "recursors".to_owned(),
            "no recursor is usable, so external names fail".to_owned(),
            "recursors",
        ),
        Some(zone) => (
            format!("forwarded zone {zone}"),
            format!("no server of the forwarded zone `{zone}` is usable, so its names fail"),
            "dns_config.forward_zones",
        ),
    };
    let next_step = if addresses.is_empty() {
        let describe = |server: &Recursor| match server {
            Recursor::Host(host, _) if host.contains('%') => {
                format!("the interface of `{server}` does not exist")
            }
            _ => format!("`{server}` yields no server other than this agent"),
        };
        reasons.extend(configured.iter().map(describe));
        format!("set `{setting}` to the addresses of DNS servers")
    } else if let Some(zone) = zone {
        format!(
            "repair these servers or the route to them, and let them deny the zone's unknown names \
             themselves (dnsmasq: `local=/{zone}/`), or change `{setting}`"
        )
    } else {
        format!("repair these servers or the route to them, or change `{setting}`")
    };
    let cause = format!("{effect}: {}", reasons.join(", "));
    Some(AgentProblem::critical(&subject, &cause, &next_step))
}

fn describe_failing_servers(
    zone: Option<&str>,
    addresses: &[(SocketAddr, Option<RecursorDefect>)],
) -> Option<String> {
    let failing = addresses.iter().filter(|(_, defect)| {
        matches!(defect, Some(RecursorDefect::Fails | RecursorDefect::LosesQueries))
    });
    let list: Vec<_> = failing.map(|(it, _)| Recursor::Address(*it).to_string()).collect();
    let servers = zone.map_or_else(
        || "recursors".to_owned(),
        |zone| format!("servers of the forwarded zone `{zone}`"),
    );
    (!list.is_empty()).then(|| {
        format!(
            "Some {servers} do not resolve names, so the agent relies on the others: {}",
            list.join(", ")
        )
    })
}

/// Number of consecutive failed probes from which a server is unusable.
const FAILED_PROBES_MIN: u32 = 2;

// A server is also unusable once it has lost the queries for this many names, and has answered none
// for this long.
const LOST_NAMES_MIN: usize = 10;
const LOSING_TIME_MIN: Duration = Duration::from_secs(30);

/// How long a lost query counts. Clients may stop asking, and then no answer ends the defect.
const LOSS_LIFETIME: Duration = Duration::from_mins(5);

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
            ("silent client-answer outage silent silent", true),
        ] {
            let mut health = RecursorHealth::new();
            for event in events.split(' ') {
                match event {
                    "silent" => health.record_probe(ProbeOutcome::NoReply),
                    "error" => health.record_probe(ProbeOutcome::Error),
                    "resolved" => health.record_probe(ProbeOutcome::Resolved),
                    "client-answer" => health.record_answer(),
                    "outage" => health.record_outage(),
                    "client-error" => health.record_error_reply(),
                    _ => unreachable!("{event}"),
                }
            }
            assert_eq!(health.defect(Now(0)).is_some(), is_failing, "{events}");
        }
    }

    #[test]
    fn recursor_fails_if_it_loses_ten_names_and_answers_none_for_30_seconds() {
        for (events, is_failing) in [
            ("10-names 30-seconds", true),
            ("10-names 30-seconds resolved", true),
            ("1-names 30-seconds 10-names", true),
            ("10-names 29-seconds", false),
            ("9-names 9-names 30-seconds", false),
            ("10-names client-answer 30-seconds", false),
            ("1-names 30-seconds client-answer 10-names", false),
            ("10-names 300-seconds", false),
            ("10-names 300-seconds 10-names", false),
            ("10-names 30-seconds silent silent resolved", false),
        ] {
            let mut health = RecursorHealth::new();
            let mut now = Now(0);
            for event in events.split(' ') {
                match event.split_once('-') {
                    Some((count, "names")) => (0..count.parse().unwrap()).for_each(|it: u8| {
                        health.record_lost_query(&Name::from_ascii(it.to_string()).unwrap(), now);
                    }),
                    Some((count, "seconds")) => {
                        now = now.after(Duration::from_secs(count.parse().unwrap()));
                    }
                    Some(("client", "answer")) => health.record_answer(),
                    None if event == "silent" => health.record_probe(ProbeOutcome::NoReply),
                    None if event == "resolved" => health.record_probe(ProbeOutcome::Resolved),
                    _ => unreachable!("{event}"),
                }
            }
            assert_eq!(health.defect(now).is_some(), is_failing, "{events}");
        }
    }
}
