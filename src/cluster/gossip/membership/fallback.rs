//! Decides which datagrams are also sent over TCP, so that the pool keeps working while UDP is blocked.
//!
//! A probe that gets no UDP reply within the probe timeout is repeated over TCP. If the member replies there, all further
//! datagrams for it are sent over both transports, until it replies over UDP again. While no member replies over UDP, the
//! same applies to members that were not probed yet. SWIM tolerates the duplicates.
//!
//! Each connection carries one datagram and the immediate replies to it. Nothing is queued: a datagram that exceeds the
//! connection limits is dropped, as UDP may drop it. On a healthy network no connection is opened.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use foca::{Message, ProbeNumber, State};
use lictor_base::model::limits::{
    GOSSIP_FALLBACK_REPLIES_MAX, GOSSIP_FALLBACK_STREAMS_MAX,
    GOSSIP_FALLBACK_STREAMS_PER_MEMBER_MAX,
};
use lictor_base::model::member::MemberStatus;
use lictor_base::model::time::Now;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::outbox::Due;
use crate::gossip::membership::own::Standing;
use crate::gossip::membership::{Action, Membership};
use crate::gossip::wire::{DatagramFault, ProbeStep, Record, Wanted};

/// The state of the TCP fallback.
#[derive(Default)]
pub(super) struct Fallback {
    /// Members whose latest probe has no UDP reply yet.
    paths: BTreeMap<SocketAddr, Path>,
    /// SWIM's current probe, kept for a retry over TCP.
    probe: Option<(SocketAddr, Vec<u8>)>,
    /// Open connections by member.
    streams: BTreeMap<SocketAddr, usize>,
    last_udp_ack: Option<Now>,
    /// Whether any member needs TCP. [`Due::TestUdp`] is scheduled while this is set.
    is_active: bool,
    /// The members in the last [`Action::UdpBlocked`].
    reported: Vec<SocketAddr>,
    /// Actions whose transport is already chosen.
    actions: Vec<Action>,
}

/// What is known about the network path to one member.
#[derive(Default)]
struct Path {
    /// Consecutive probes that were answered only over TCP.
    tcp_acks: u8,
    /// The member runs a version without the fallback.
    is_legacy: bool,
    tested_at: Option<Now>,
}

/// The transport over which a datagram arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GossipTransport {
    Udp,
    Tcp,
}

/// The result of an [`Action::SendOverTcp`].
#[derive(Debug)]
pub(in crate::gossip) enum FallbackReply {
    /// The member processed the datagram, and these are its replies.
    Datagrams(Vec<Vec<u8>>),
    /// The member runs a version without the fallback: it responded, but ignored the datagram.
    Unsupported,
    Failed,
}

impl Membership {
    /// Processes a datagram that arrived over TCP, and returns the replies for the same connection.
    pub(in crate::gossip) fn receive_over_tcp(
        &mut self,
        sender: SocketAddr,
        datagram: &[u8],
        now: Now,
    ) -> Result<Vec<Vec<u8>>, DatagramFault> {
        self.receive_over(GossipTransport::Tcp, datagram, now)?;
        let mut replies = Vec::new();
        for action in std::mem::take(&mut self.outbox.actions) {
            match action {
                Action::Send { to, datagram }
                    if to == sender && replies.len() < GOSSIP_FALLBACK_REPLIES_MAX =>
                {
                    replies.push(datagram);
                }
                other => self.outbox.actions.push(other),
            }
        }
        Ok(replies)
    }

    /// Must be called exactly once for each [`Action::SendOverTcp`].
    pub(in crate::gossip) fn finish_tcp_send(
        &mut self,
        to: SocketAddr,
        reply: FallbackReply,
        now: Now,
    ) {
        self.outbox.now = now;
        self.fallback.close_stream(to);
        let is_legacy = match reply {
            FallbackReply::Datagrams(datagrams) => {
                for datagram in datagrams {
                    // A rejected reply is equivalent to a lost one.
                    let _ = self.receive_over(GossipTransport::Tcp, &datagram, now);
                }
                false
            }
            FallbackReply::Unsupported => {
                self.note_ack(GossipTransport::Tcp, to);
                true
            }
            FallbackReply::Failed => return,
        };
        if let Some(path) = self.fallback.paths.get_mut(&to) {
            path.is_legacy = is_legacy;
        }
    }

    /// Returns the pending actions, with a TCP copy of each datagram that needs one.
    pub(in crate::gossip) fn take_actions(&mut self) -> Vec<Action> {
        let mut actions = std::mem::take(&mut self.outbox.actions);
        let silence_min = self.timing.probe_period * SILENT_PROBES_MIN;
        let is_recent = |ack: Now| self.outbox.now.since(ack) < silence_min;
        let is_isolated =
            self.fallback.is_active && !self.fallback.last_udp_ack.is_some_and(is_recent);
        let needs_tcp_for_all = is_isolated || self.is_leave_overdue();
        for action in &actions {
            if let Action::Send { to, datagram } = action {
                self.fallback.route(*to, datagram, needs_tcp_for_all);
            }
        }
        actions.append(&mut self.fallback.actions);
        actions
    }

    /// Records a member's reply to a direct probe.
    pub(super) fn note_ack(&mut self, transport: GossipTransport, member: SocketAddr) {
        match transport {
            GossipTransport::Udp => {
                self.fallback.last_udp_ack = Some(self.outbox.now);
                self.fallback.paths.remove(&member);
            }
            GossipTransport::Tcp => {
                // Without an entry, the UDP reply was faster.
                let Some(path) = self.fallback.paths.get_mut(&member) else { return };
                path.tcp_acks = path.tcp_acks.saturating_add(1);
                if !std::mem::replace(&mut self.fallback.is_active, true) {
                    self.outbox.remind(Due::TestUdp, TEST_PERIOD);
                }
            }
        }
    }

    /// Repeats the current probe over TCP, unless the member has replied over UDP.
    pub(super) fn retry_probe_over_tcp(&mut self) {
        if let Some((to, datagram)) = self.fallback.probe.take()
            && self.fallback.paths.contains_key(&to)
        {
            self.fallback.send_over_tcp(to, datagram);
        }
    }

    /// Probes the members that need TCP, in rotation. SWIM alone probes each member too rarely in a large pool to
    /// distinguish a blocked port from packet loss, or to notice that the port is open again.
    pub(super) fn test_udp(&mut self) {
        let mut members = self.prune_paths();
        self.report_blocked();
        let tested_at = |member: &MemberIdentity| {
            self.fallback.paths.get(&member.address).and_then(|path| path.tested_at)
        };
        members.sort_by_key(tested_at);
        self.fallback.is_active = !members.is_empty();
        if self.fallback.is_active {
            self.outbox.remind(Due::TestUdp, TEST_PERIOD);
        }
        if !matches!(self.own.standing, Standing::Member) {
            return;
        }
        for member in members.into_iter().take(TESTS_PER_PERIOD_MAX) {
            let to = member.address;
            let Some(datagram) = self.encode_header_only(member, Message::Ping(TEST_PROBE)) else {
                continue;
            };
            let Some(path) = self.fallback.paths.get_mut(&to) else { continue };
            path.tested_at = Some(self.outbox.now);
            if !path.is_blocked() {
                self.fallback.send_over_tcp(to, datagram.clone());
            }
            self.fallback.actions.push(Action::Send { to, datagram });
        }
    }

    /// Removes the paths of members that are down, and returns the members that need TCP.
    pub(super) fn prune_paths(&mut self) -> Vec<MemberIdentity> {
        let mut before = std::mem::take(&mut self.fallback.paths);
        let mut members = Vec::new();
        for member in self.roster.with_status(MemberStatus::Alive) {
            let Some(path) = before.remove(&member.address) else { continue };
            if path.needs_tcp() {
                members.push(member.clone());
            }
            self.fallback.paths.insert(member.address, path);
        }
        members
    }

    fn report_blocked(&mut self) {
        let blocked = self.fallback.paths.iter().filter(|(_, path)| path.is_blocked());
        let blocked: Vec<SocketAddr> = blocked.map(|(address, _)| *address).collect();
        if blocked == self.fallback.reported {
            return;
        }
        if self.fallback.reported.is_empty() {
            // Updates may have been lost before the fallback started.
            self.compare_with_any();
        }
        self.fallback.reported.clone_from(&blocked);
        self.outbox.actions.push(Action::UdpBlocked(blocked));
    }

    /// Raises this agent's incarnation if an exchange is a liveness check that lists it as alive.
    ///
    /// Versions without the fallback omit their suspicion from the check, and declare the member dead although it
    /// responded. A higher incarnation in the response refutes the suspicion.
    pub(super) fn refute_unstated_suspicion(&mut self, wanted: &Wanted, records: &[Record]) {
        let own = self.swim.identity().clone();
        let is_check = matches!(wanted, Wanted::One(name) if *name == own.name);
        // A record without tags is a request for them.
        let is_listed_alive = |record: &Record| {
            record.identity == own && record.state == State::Alive && record.tags.is_some()
        };
        if is_check
            && records.iter().any(is_listed_alive)
            && matches!(self.own.standing, Standing::Member)
        {
            let suspicion = foca::Member::new(own, self.own_incarnation(), State::Suspect);
            // It fails only if this agent's identity cannot be encoded.
            let _ = self.swim.apply_many([suspicion].into_iter(), false, &mut self.outbox);
        }
    }
}

impl Fallback {
    /// Inspects a datagram that is sent over UDP, and sends a copy over TCP if necessary.
    fn route(&mut self, to: SocketAddr, datagram: &[u8], needs_tcp_for_all: bool) {
        let path = self.paths.get(&to);
        let needs_tcp = needs_tcp_for_all || path.is_some_and(Path::needs_tcp);
        let is_copied = match ProbeStep::of(datagram) {
            Some(ProbeStep::Ping(_)) => {
                self.paths.entry(to).or_default();
                self.probe = (!needs_tcp).then(|| (to, datagram.to_vec()));
                needs_tcp
            }
            // The reply to a probe uses the transport of the probe.
            Some(ProbeStep::Ack(_)) => false,
            None => needs_tcp && !path.is_some_and(|path| path.is_legacy),
        };
        if is_copied {
            self.send_over_tcp(to, datagram.to_vec());
        }
    }

    fn send_over_tcp(&mut self, to: SocketAddr, datagram: Vec<u8>) {
        if GOSSIP_FALLBACK_STREAMS_MAX <= self.streams.values().sum() {
            return;
        }
        let open = self.streams.entry(to).or_default();
        if *open < GOSSIP_FALLBACK_STREAMS_PER_MEMBER_MAX {
            *open += 1;
            self.actions.push(Action::SendOverTcp { to, datagram });
        }
    }

    fn close_stream(&mut self, to: SocketAddr) {
        if let Some(open) = self.streams.remove(&to).filter(|open| 1 < *open) {
            self.streams.insert(to, open - 1);
        }
    }
}

impl Path {
    fn needs_tcp(&self) -> bool {
        0 < self.tcp_acks
    }

    fn is_blocked(&self) -> bool {
        BLOCKED_ACKS_MIN <= self.tcp_acks
    }
}

/// Consecutive TCP-only replies after which UDP is reported as blocked. At 5 % packet loss, one probe in 10^8 starts such
/// a sequence by chance.
const BLOCKED_ACKS_MIN: u8 = 8;

/// Probe periods without any UDP reply after which TCP is used for all members.
const SILENT_PROBES_MIN: u32 = 2;

/// Interval between two rounds of test probes.
const TEST_PERIOD: Duration = Duration::from_millis(500);

/// Members that are tested in one round.
const TESTS_PER_PERIOD_MAX: usize = 16;

/// The number of test probes. It is odd, because replies to even probes are used for network coordinates.
const TEST_PROBE: ProbeNumber = 1;
