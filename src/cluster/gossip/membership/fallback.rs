//! Decides which datagrams are also sent over TCP, so that the pool keeps working while UDP is
//! blocked.
//!
//! A probe that gets no UDP reply within the probe timeout is repeated over TCP. If the member
//! replies there, all further datagrams for it are sent over both transports, until it replies over
//! UDP again. While no member replies over UDP, the same applies to members that were not probed
//! yet. SWIM tolerates the duplicates.
//!
//! Each connection carries one datagram and the immediate replies to it. Nothing is queued: a
//! datagram that exceeds the connection limits is dropped, as UDP may drop it. On a healthy network
//! no connection is opened.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use foca::ProbeNumber;
use lictor_base::model::cluster::member::MemberStatus;
use lictor_base::model::limits::{
    GOSSIP_FALLBACK_STREAMS_MAX, GOSSIP_FALLBACK_STREAMS_PER_MEMBER_MAX,
};
use lictor_base::model::time::Now;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::GossipAction;
use crate::gossip::membership::budget::CONNECT_BYTES;
use crate::gossip::membership::outbox::{SwimOutbox, TimerEvent};
use crate::gossip::membership::roster::MemberRoster;
use crate::gossip::wire::ProbeMessage;

#[derive(Default)]
pub(super) struct TcpFallback {
    /// The UDP reachability of each member that has not yet answered its latest probe over UDP, by
    /// gossip address.
    paths: BTreeMap<SocketAddr, PathState>,
    /// The target and datagram of the latest SWIM ping. It is sent again over TCP if no UDP reply
    /// arrives in time.
    probe: Option<(SocketAddr, Vec<u8>)>,
    latest_ping: Option<(SocketAddr, ProbeNumber)>,
    /// Number of open connections per member.
    streams: BTreeMap<SocketAddr, usize>,
    last_udp_ack: Option<Now>,
    /// Whether any member currently replies only over TCP. While this is set, a
    /// `TimerEvent::TestUdp` timer periodically tests whether UDP works again.
    is_active: bool,
    /// The members most recently reported as reachable only over TCP (`GossipAction::UdpBlocked`).
    reported: Vec<SocketAddr>,
    /// Pending sends that originate here: TCP copies of datagrams, and the pings that test whether
    /// UDP is blocked. They are never duplicated over TCP themselves.
    actions: Vec<GossipAction>,
}

/// Tracks whether UDP datagrams reach one member, or gossip to it must use TCP.
#[derive(Default)]
struct PathState {
    /// Consecutive probes that were answered only over TCP.
    tcp_acks: u8,
    tested_at: Option<Now>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GossipTransport {
    Udp,
    Tcp,
}

/// The result of a [`GossipAction::SendOverTcp`].
#[derive(Debug)]
pub(in crate::gossip) enum FallbackReply {
    /// The member processed the datagram, and these are its replies.
    Datagrams(Vec<Vec<u8>>),
    Failed,
}

impl TcpFallback {
    /// Takes the pending actions from `outbox`. For each UDP datagram to a member that UDP may not
    /// reach, adds an action that also sends it over TCP.
    pub(super) fn take_actions_with_tcp_copies(
        &mut self,
        outbox: &mut SwimOutbox,
        probe_period: Duration,
        is_leave_overdue: bool,
    ) -> Vec<GossipAction> {
        let mut actions = std::mem::take(&mut outbox.actions);
        let silence_min = probe_period * SILENT_PROBES_MIN;
        let is_recent = |ack: Now| outbox.now.since(ack) < silence_min;
        let is_isolated = self.is_active && !self.last_udp_ack.is_some_and(is_recent);
        let needs_tcp_for_all = is_isolated || is_leave_overdue;
        for action in &actions {
            if let GossipAction::Send { to, datagram } = action {
                self.duplicate_over_tcp_if_needed(*to, datagram, needs_tcp_for_all);
            }
        }
        actions.append(&mut self.actions);
        for action in &actions {
            match action {
                GossipAction::SendOverTcp { datagram, .. } => {
                    outbox.charge(CONNECT_BYTES + datagram.len());
                }
                GossipAction::Exchange { .. } => outbox.charge(CONNECT_BYTES),
                _ => {}
            }
        }
        actions
    }

    /// Records a member's reply to a direct probe.
    pub(super) fn record_probe_ack(
        &mut self,
        transport: GossipTransport,
        member: SocketAddr,
        outbox: &mut SwimOutbox,
    ) {
        match transport {
            GossipTransport::Udp => {
                self.last_udp_ack = Some(outbox.now);
                self.paths.remove(&member);
            }
            GossipTransport::Tcp => {
                // The member's entry in `paths` is removed when it replies over UDP. If it is
                // missing, UDP works, and this TCP reply is only a duplicate.
                let Some(path) = self.paths.get_mut(&member) else { return };
                path.tcp_acks = path.tcp_acks.saturating_add(1);
                if !std::mem::replace(&mut self.is_active, true) {
                    outbox.schedule(TimerEvent::TestUdp, TEST_PERIOD);
                }
            }
        }
    }

    /// Returns whether `datagram` answers a SWIM probe before the next one has started.
    pub(super) fn is_ack_of_latest_ping(&self, from: SocketAddr, datagram: &[u8]) -> bool {
        let expected = self.latest_ping.filter(|(to, _)| *to == from);
        expected.is_some_and(|(_, it)| {
            ProbeMessage::from_datagram(datagram) == Some(ProbeMessage::Ack(it))
        })
    }

    /// Returns whether the member's latest probe has had no reply over UDP.
    pub(super) fn is_awaiting_udp_ack(&self, member: SocketAddr) -> bool {
        self.paths.contains_key(&member)
    }

    /// Repeats the current probe over TCP, unless the member has replied over UDP.
    pub(super) fn retry_probe_over_tcp(&mut self) {
        if let Some((to, datagram)) = self.probe.take()
            && self.is_awaiting_udp_ack(to)
        {
            self.send_over_tcp(to, datagram);
        }
    }

    /// Selects which of `members` to ping now to test whether UDP to them is blocked, least
    /// recently tested first. Schedules the next round of tests unless `members` is empty.
    pub(super) fn select_members_for_udp_test(
        &mut self,
        mut members: Vec<MemberIdentity>,
        outbox: &mut SwimOutbox,
    ) -> Vec<MemberIdentity> {
        members
            .sort_by_key(|member| self.paths.get(&member.address).and_then(|path| path.tested_at));
        self.is_active = !members.is_empty();
        if self.is_active {
            outbox.schedule(TimerEvent::TestUdp, TEST_PERIOD);
        }
        members.truncate(TESTS_PER_PERIOD_MAX);
        members
    }

    /// Sends a probe over UDP to test whether the member's port is blocked. Also sends it over TCP,
    /// until enough TCP-only replies have confirmed the block, or if TCP `is_in_doubt` too.
    pub(super) fn send_test_probe(
        &mut self,
        to: SocketAddr,
        datagram: Vec<u8>,
        is_in_doubt: bool,
        now: Now,
    ) {
        let path = self.paths.entry(to).or_default();
        path.tested_at = Some(now);
        if is_in_doubt || !path.is_udp_confirmed_blocked() {
            self.send_over_tcp(to, datagram.clone());
        }
        self.actions.push(GossipAction::Send { to, datagram });
    }

    /// Drops the UDP reachability state of members that are no longer alive, and returns the live
    /// members that have replied only over TCP.
    pub(super) fn prune_and_list_tcp_only_members(
        &mut self,
        roster: &MemberRoster,
    ) -> Vec<MemberIdentity> {
        let mut before = std::mem::take(&mut self.paths);
        let mut members = Vec::new();
        for member in roster.identities_with_status(MemberStatus::Alive) {
            let Some(path) = before.remove(&member.address) else { continue };
            if path.needs_tcp() {
                members.push(member.clone());
            }
            self.paths.insert(member.address, path);
        }
        members
    }

    /// Returns whether the last [`GossipAction::UdpBlocked`] listed any member.
    pub(super) fn has_reported_blocked_udp(&self) -> bool {
        !self.reported.is_empty()
    }

    /// Returns the members that reply only over TCP, if they have changed since the last call.
    pub(super) fn take_udp_blocked_members_update(&mut self) -> Option<Vec<SocketAddr>> {
        let blocked = self.paths.iter().filter(|(_, path)| path.is_udp_confirmed_blocked());
        let blocked: Vec<SocketAddr> = blocked.map(|(address, _)| *address).collect();
        if blocked == self.reported {
            return None;
        }
        self.reported.clone_from(&blocked);
        Some(blocked)
    }

    /// Inspects a datagram that is sent over UDP, and sends a copy over TCP if necessary.
    fn duplicate_over_tcp_if_needed(
        &mut self,
        to: SocketAddr,
        datagram: &[u8],
        needs_tcp_for_all: bool,
    ) {
        let path = self.paths.get(&to);
        let needs_tcp = needs_tcp_for_all || path.is_some_and(PathState::needs_tcp);
        let is_copied = match ProbeMessage::from_datagram(datagram) {
            Some(ProbeMessage::Ping(number)) => {
                self.latest_ping = Some((to, number));
                self.paths.entry(to).or_default();
                self.probe = (!needs_tcp).then(|| (to, datagram.to_vec()));
                needs_tcp
            }
            // Never duplicate an ack over TCP: it is returned on the transport on which its ping
            // arrived.
            Some(ProbeMessage::Ack(_)) => false,
            None => needs_tcp,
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
            self.actions.push(GossipAction::SendOverTcp { to, datagram });
        }
    }

    pub(super) fn record_stream_closed(&mut self, to: SocketAddr) {
        if let Some(open) = self.streams.remove(&to).filter(|open| 1 < *open) {
            self.streams.insert(to, open - 1);
        }
    }
}

impl PathState {
    fn needs_tcp(&self) -> bool {
        0 < self.tcp_acks
    }

    fn is_udp_confirmed_blocked(&self) -> bool {
        BLOCKED_ACKS_MIN <= self.tcp_acks
    }
}

/// Number of consecutive probes answered only over TCP after which UDP to a member is reported as
/// blocked. At 5 % packet loss, such a sequence occurs by chance about once in 10^8 probes.
const BLOCKED_ACKS_MIN: u8 = 8;

/// If some member replies only over TCP, and no member has replied over UDP for this many probe
/// periods, gossip to all members is also sent over TCP.
const SILENT_PROBES_MIN: u32 = 2;

/// Interval between two rounds of the probes that test whether UDP is blocked.
const TEST_PERIOD: Duration = Duration::from_millis(500);

/// Maximum number of members that are probed for a blocked UDP port in one round.
const TESTS_PER_PERIOD_MAX: usize = 16;

/// The sequence number of the probes outside SWIM's regular cycle. It is odd, because pings with
/// even numbers measure round-trip times for network coordinates.
pub(super) const TEST_PROBE: ProbeNumber = 1;
