//! Decides whether a node's agent is alive: gossip accuses, and the leader confirms.
//!
//! The leader opens an inquiry as soon as gossip suspects an agent. It pings the agent, and asks all
//! servers for their latest RPC contact with it. Either is a sign of life.
//!
//! Invariants:
//! - A node fails only if gossip accuses it, and this leader has looked for a sign of life for the
//!   whole timeout. Evidence from before its term, or from a time without a quorum, is not used.
//! - A failed node passes again only after a sign of life, and after time to sync its checks.
//! - Without a verdict, `serfHealth` does not change.

mod nodes;

mod silence;

mod takeover;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::cluster::member::PingOutcome;
use lictor_base::model::limits::{
    CLOSED_PORT_EXTRA_TIME, OLD_RESULT_TIME, PRIMARY_FAILURE_TIME, PRIMARY_RETURN_TIME,
};
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;
use lictor_state::catalog::command::FailoverAction;

use self::nodes::{GossipOpinion, NodeRole};
pub use self::nodes::{NodeSources, ObservedNode};
use self::silence::{ClientCensus, SilenceDetector};
pub use self::takeover::Departure;
use self::takeover::TakeoverTimers;

/// The leader's inquiries during one uninterrupted period with a quorum. Times are monotonic.
#[derive(Debug)]
pub struct LivenessJudge {
    timeouts: LivenessTimeouts,
    inquiries: BTreeMap<NodeName, Inquiry>,
    silence: SilenceDetector,
    takeovers: TakeoverTimers,
    last_poll: Option<Now>,
    next_contact_query: Now,
    pings_running_max: usize,
}

#[derive(Clone, Copy, Debug)]
pub struct LivenessTimeouts {
    /// The setting `node_failure_timeout`.
    pub failure: Duration,
    /// The setting `mass_failure_grace`. Zero disables the grace.
    pub mass_failure_grace: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeLiveness {
    /// The agent answers pings.
    Alive,
    /// The agent calls a server, but does not answer pings.
    AliveOverRpc,
    Failed,
    /// The node must fail in the same write as all others with this verdict.
    FailedTogether,
}

pub type Verdicts = BTreeMap<NodeName, NodeLiveness>;

/// The result of [`LivenessJudge::poll`].
#[derive(Debug, Default)]
pub struct LivenessPlan {
    pub verdicts: Verdicts,
    /// The commands that end the wait for primaries that have left.
    pub takeovers: Vec<FailoverAction>,
    /// The agents to ping. The caller passes each outcome to [`LivenessJudge::record_ping`].
    pub pings: Vec<(NodeName, SocketAddr)>,
    /// The callers about which to ask every server, for [`LivenessJudge::record_contacts`].
    pub callers: Vec<SocketAddr>,
    /// The agents that have long been alive only over RPC, with their gossip addresses.
    pub blocked: Vec<(NodeName, SocketAddr)>,
    /// Whether failures are held back, because no client agent responds.
    pub is_holding_back: bool,
    /// When to poll again even if nothing changes. `None` if there is no inquiry.
    pub next_poll: Option<Duration>,
}

/// The evidence about one agent.
#[derive(Debug)]
struct Inquiry {
    node: ObservedNode,
    /// The start of the current doubt. Earlier silence does not count.
    since: Now,
    /// Whether the agent may first have to find a server, and so gets `RECONNECT_TIME` in addition.
    may_be_reconnecting: bool,
    /// Whether all client agents were silent during this doubt, as after a power cut.
    may_be_booting: bool,
    ping_sent_at: Option<Now>,
    is_ping_running: bool,
    last_ping: Option<PingOutcome>,
    answered_at: Option<Now>,
    called_at: Option<Now>,
    /// Since when the agent has been able to sync its checks.
    connected_since: Option<Now>,
}

impl LivenessJudge {
    #[must_use]
    pub fn new(timeouts: LivenessTimeouts) -> Self {
        Self {
            timeouts,
            inquiries: BTreeMap::new(),
            silence: SilenceDetector::default(),
            takeovers: TakeoverTimers::default(),
            last_poll: None,
            next_contact_query: Now::default(),
            pings_running_max: PINGS_RUNNING_DEFAULT,
        }
    }

    /// Lets up to `sockets` pings run at once. A verdict needs a ping, so this determines how fast a
    /// mass failure leaves DNS.
    #[must_use]
    pub fn with_sockets(self, sockets: usize) -> Self {
        Self { pings_running_max: sockets.max(PINGS_RUNNING_DEFAULT), ..self }
    }

    /// Updates the inquiries from the current `nodes`, and returns the verdicts and the next probes.
    pub fn poll(
        &mut self,
        now: Now,
        nodes: Vec<ObservedNode>,
        departures: Vec<Departure>,
    ) -> LivenessPlan {
        let last_poll = self.last_poll.replace(now);
        let was_paused = !self.inquiries.is_empty()
            && last_poll.is_some_and(|last| PAUSE_MIN <= now.since(last));
        let has_silence_ended = self.update_silence(now, &nodes);
        self.update_inquiries(now, nodes, &departures);
        if last_poll.is_none() || was_paused || has_silence_ended {
            // The accusations may result from a network fault that is only now being repaired.
            for inquiry in self.inquiries.values_mut() {
                inquiry.since = now;
                inquiry.may_be_reconnecting |= has_silence_ended || inquiry.node.is_accused();
                inquiry.may_be_booting |= has_silence_ended;
            }
        }
        if was_paused {
            self.takeovers = TakeoverTimers::default();
        }
        let mut plan = LivenessPlan::default();
        self.add_verdicts(now, &mut plan);
        self.takeovers.delay_failures(now, &self.inquiries, &mut plan);
        self.add_probes(now, &mut plan);
        if !departures.is_empty() {
            plan.next_poll = Some(POLL_INTERVAL);
        }
        let is_isolated = self.silence.is_total();
        plan.takeovers =
            self.takeovers.plan_takeovers(now, &self.inquiries, departures, is_isolated);
        plan
    }

    pub fn record_ping(&mut self, now: Now, name: &NodeName, outcome: PingOutcome) {
        let Some(inquiry) = self.inquiries.get_mut(name) else { return };
        inquiry.is_ping_running = false;
        inquiry.last_ping = Some(outcome);
        if outcome == PingOutcome::Answered {
            inquiry.answered_at = Some(now);
        }
    }

    /// Records how long ago one server received the latest call from each address.
    pub fn record_contacts(&mut self, now: Now, ages: &BTreeMap<SocketAddr, Duration>) {
        for inquiry in self.inquiries.values_mut() {
            let age = inquiry.node.caller_address.and_then(|address| ages.get(&address));
            if let Some(offset) = age.and_then(|age| now.since(inquiry.since).checked_sub(*age)) {
                inquiry.called_at = inquiry.called_at.max(Some(inquiry.since.after(offset)));
                // The only sign of life stops while the agent fails over to another server.
                inquiry.may_be_reconnecting |=
                    inquiry.node.is_accused() && age.is_some_and(|age| *age <= IDLE_INTERVAL);
            }
        }
    }

    /// Returns `true` if a total silence of the client agents has just ended.
    fn update_silence(&mut self, now: Now, nodes: &[ObservedNode]) -> bool {
        let passing = || nodes.iter().filter(|node| node.is_passing_client());
        let clients = self.inquiries.values().filter(|it| it.node.role == NodeRole::Client);
        let census = ClientCensus {
            passing: passing().count(),
            has_doubts: passing().any(|node| !node.is_undisputed()),
            last_response: clients.filter_map(Inquiry::last_sign_of_life).max(),
        };
        !self.timeouts.mass_failure_grace.is_zero()
            && self.silence.update(now, census, self.timeouts.failure * 2 / 3)
    }

    /// Keeps an inquiry for each disputed node, for the standbys that may take over, and for the
    /// witnesses: undisputed client agents whose responses show that the servers are not isolated.
    fn update_inquiries(&mut self, now: Now, nodes: Vec<ObservedNode>, departures: &[Departure]) {
        let mut previous = std::mem::take(&mut self.inquiries);
        let standbys =
            nodes.iter().map(|it| &it.standbys).chain(departures.iter().map(|it| &it.standbys));
        let standbys: BTreeSet<NodeName> = standbys.flatten().cloned().collect();
        let (mut witnesses, disputed): (Vec<_>, Vec<_>) =
            nodes.into_iter().partition(|it| it.is_undisputed() && !standbys.contains(&it.name));
        // With its gossip port blocked, the leader learns of a dead agent only by probing it.
        let clients = || previous.values().filter(|it| it.node.is_passing_client());
        let is_blocked = clients().any(|it| it.has_failed_ping() && it.called_at.is_some())
            && clients().all(|it| it.last_ping != Some(PingOutcome::Answered));
        let witness_count = match self.silence.duration(now) {
            None => 0,
            Some(silence) if silence < WIDE_SEARCH_AFTER && !is_blocked => WITNESSES,
            Some(_) => usize::MAX,
        };
        witnesses.retain(|node| 0 < witness_count && node.is_passing_client());
        witnesses
            .sort_by_cached_key(|it| previous.get(&it.name).and_then(Inquiry::last_sign_of_life));
        for node in disputed.into_iter().chain(witnesses.into_iter().rev().take(witness_count)) {
            let inquiry = match previous.remove(&node.name) {
                Some(inquiry) if node.is_undisputed() => {
                    Inquiry { node, may_be_reconnecting: false, may_be_booting: false, ..inquiry }
                }
                Some(inquiry) if inquiry.node.is_marked_failed && !node.is_marked_failed => {
                    Inquiry { node, since: now, ..inquiry }
                }
                // The address stays taken even if gossip forgets the agent that took it.
                Some(inquiry)
                    if node.is_accused()
                        && node.is_marked_failed
                        && node.caller_address.and(inquiry.node.caller_address).is_none() =>
                {
                    Inquiry {
                        node: ObservedNode { caller_address: None, ..node },
                        called_at: None,
                        ..inquiry
                    }
                }
                Some(inquiry) => Inquiry { node, ..inquiry },
                None => Inquiry::new(node, now),
            };
            self.inquiries.insert(inquiry.node.name.clone(), inquiry);
        }
    }

    fn add_verdicts(&mut self, now: Now, plan: &mut LivenessPlan) {
        let LivenessTimeouts { failure, mass_failure_grace } = self.timeouts;
        let silence = self.silence.duration(now).unwrap_or_default();
        let is_in_grace = self.silence.is_total() && silence < mass_failure_grace;
        plan.is_holding_back = is_in_grace && failure + CLOSED_PORT_EXTRA_TIME <= silence;
        for (name, inquiry) in &mut self.inquiries {
            let Some(verdict) = inquiry.decide(now, failure) else { continue };
            if verdict == NodeLiveness::Failed && is_in_grace && inquiry.node.is_passing_client() {
                continue;
            }
            plan.verdicts.insert(name.clone(), verdict);
            if verdict == NodeLiveness::AliveOverRpc && inquiry.is_gossip_port_blocked(now) {
                plan.blocked.extend(inquiry.node.gossip_address.map(|it| (name.clone(), it)));
            }
        }
    }

    fn add_probes(&mut self, now: Now, plan: &mut LivenessPlan) {
        if self.inquiries.is_empty() {
            return;
        }
        let is_idle = self.inquiries.values().all(Inquiry::is_settled);
        plan.next_poll = Some(if is_idle { IDLE_INTERVAL } else { POLL_INTERVAL });
        if self.next_contact_query <= now {
            self.next_contact_query = now.after(PROBE_INTERVAL);
            plan.callers =
                self.inquiries.values().filter_map(|it| it.node.caller_address).collect();
        }
        let running = self.inquiries.values().filter(|it| it.is_ping_running).count();
        let mut due: Vec<_> =
            self.inquiries.values_mut().filter(|it| it.is_ping_due(now)).collect();
        due.sort_by_key(|inquiry| (inquiry.has_failed_ping(), inquiry.ping_sent_at));
        // Repeating a failed ping must leave sockets for those that a verdict still needs.
        let needed = due.partition_point(|it| !it.has_failed_ping());
        let limit = (running + needed).clamp(PINGS_RUNNING_DEFAULT, self.pings_running_max);
        for inquiry in due.into_iter().take(limit.saturating_sub(running)) {
            inquiry.ping_sent_at = Some(now);
            inquiry.is_ping_running = true;
            plan.pings
                .extend(inquiry.node.gossip_address.map(|to| (inquiry.node.name.clone(), to)));
        }
    }
}

impl Inquiry {
    fn new(node: ObservedNode, now: Now) -> Self {
        Self {
            since: now,
            may_be_reconnecting: node.opinion == GossipOpinion::Absent,
            may_be_booting: false,
            ping_sent_at: None,
            is_ping_running: false,
            last_ping: node.gossip_address.is_none().then_some(PingOutcome::Unanswered),
            answered_at: None,
            called_at: None,
            connected_since: None,
            node,
        }
    }

    fn decide(&mut self, now: Now, timeout: Duration) -> Option<NodeLiveness> {
        let is_recent = |time: Option<Now>| time.is_some_and(|time| now.since(time) < timeout);
        let is_leader = self.node.role == NodeRole::Leader;
        let has_answered = is_leader || is_recent(self.answered_at);
        let has_called = is_recent(self.called_at);
        let is_connected = is_leader || has_called;
        self.connected_since = if is_connected { self.connected_since.or(Some(now)) } else { None };
        if !self.node.is_accused() && !self.node.is_marked_failed {
            return None;
        }
        if has_answered || has_called {
            let verdict =
                if has_answered { NodeLiveness::Alive } else { NodeLiveness::AliveOverRpc };
            let has_synced = self.connected_since.is_some_and(|it| RESYNC_TIME <= now.since(it));
            // A call may also come from a new agent at that address, which gossip will soon report.
            let must_wait = self.node.has_old_results || (self.is_settled() && !has_answered);
            return (has_synced || !must_wait).then_some(verdict);
        }
        let extra_time = match self.last_ping? {
            PingOutcome::Answered => return None,
            _ if self.may_be_reconnecting || self.node.opinion == GossipOpinion::Absent => {
                RECONNECT_TIME
            }
            PingOutcome::PortClosed => CLOSED_PORT_EXTRA_TIME,
            PingOutcome::Unanswered => Duration::ZERO,
        };
        let may_be_booting = self.may_be_booting || self.node.opinion == GossipOpinion::Absent;
        let time_min = match (self.node.has_primary, may_be_booting) {
            (false, _) => Duration::ZERO,
            (true, false) => PRIMARY_FAILURE_TIME,
            (true, true) => PRIMARY_RETURN_TIME,
        };
        let silent_for = now.since(self.last_sign_of_life().unwrap_or_default().max(self.since));
        (self.node.is_accused() && time_min.max(timeout + extra_time) <= silent_for)
            .then_some(NodeLiveness::Failed)
    }

    fn last_sign_of_life(&self) -> Option<Now> {
        self.answered_at.max(self.called_at)
    }

    fn is_gossip_port_blocked(&self, now: Now) -> bool {
        let unanswered_for = now.since(self.answered_at.unwrap_or_default().max(self.since));
        self.node.is_accused()
            && !self.node.is_marked_failed
            && self.node.caller_address.is_some()
            && RECONNECT_TIME <= unanswered_for
    }

    /// Returns whether gossip and the catalog agree that the agent has failed. Gossip keeps trying
    /// to reach it, so the leader only watches for calls.
    fn is_settled(&self) -> bool {
        self.node.is_accused() && self.node.is_marked_failed
    }

    fn has_failed_ping(&self) -> bool {
        self.last_ping.is_some_and(|it| it != PingOutcome::Answered)
    }

    fn is_ping_due(&self, now: Now) -> bool {
        let is_possible = self.node.gossip_address.is_some() && !self.is_ping_running;
        let is_due = self.ping_sent_at.is_none_or(|sent| PROBE_INTERVAL <= now.since(sent));
        is_possible && is_due && !self.is_settled()
    }
}

/// Added to the timeout of an agent that may still be starting, or looking for a server.
const RECONNECT_TIME: Duration = Duration::from_secs(5);

/// The time that a returning agent gets to replace the check results from before its failure. It
/// exceeds the time for which a restarted agent withholds an expired result.
const RESYNC_TIME: Duration = OLD_RESULT_TIME.saturating_add(Duration::from_millis(500));

/// Minimum interval between two pings of an agent, and between two queries of the servers.
const PROBE_INTERVAL: Duration = Duration::from_millis(400);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The poll interval while all inquiries concern nodes that have already failed.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// A longer gap between two polls shows that the leader's process was paused.
const PAUSE_MIN: Duration = Duration::from_millis(1_500);

const PINGS_RUNNING_DEFAULT: usize = 128;

/// The number of undisputed client agents that the leader probes while another one is in doubt.
const WITNESSES: usize = 3;

/// If none of those responds for this long, the leader probes all client agents.
const WIDE_SEARCH_AFTER: Duration = Duration::from_millis(800);

#[cfg(test)]
mod tests;
