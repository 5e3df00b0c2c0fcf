//! Implements the membership state machine of the gossip pool, without sockets or a clock.
//!
//! [foca] runs SWIM: each agent probes the members in turn, directly and indirectly, and propagates
//! what it learns. This module adds what SWIM leaves open:
//!
//! - A suspected member is checked over TCP and through witnesses (`failure.rs`).
//! - All traffic beyond the regular probes shares one budget (`budget.rs`).
//! - Live members that this agent cannot reach directly are reported (`unreachable.rs`).
//! - Datagrams are also sent over TCP to members that UDP does not reach (`fallback.rs`).
//! - Full state is exchanged over streams on join and periodically (`exchange.rs`).
//! - Two agents with the same name or node ID determine which of them joined first (`conflict.rs`).
//! - Failed members are contacted periodically and notified of their status, so that they can
//!   refute it (`reconnect.rs`).
//! - A restarted agent contacts the members of its previous run (`rejoin.rs`).
//! - User events are delivered to each member once (`user_events.rs`).
//! - A leaving agent notifies each member directly (`local.rs`).
//! - Tags are broadcast, and members that are down are retained for a while (`roster.rs`).
//!
//! Call [`Membership::tick`] at [`Membership::next_deadline`], and execute
//! [`Membership::take_actions`] after every call.

mod outbox;

mod budget;

mod roster;

mod exchange;

mod failure;

mod fallback;

mod unreachable;

mod local;

mod address;

mod conflict;

mod reconnect;

mod rejoin;

mod user_events;

use std::net::SocketAddr;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

use foca::{Foca, Identity, Message, PeriodicParams, State, Timer};
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::limits::{GOSSIP_FALLBACK_REPLIES_MAX, MEMBERS_MAX};
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::gossip::PoolOptions;
use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::budget::{STREAM_BYTES, Urgency};
use crate::gossip::membership::failure::FailureDetector;
use crate::gossip::membership::fallback::{GossipTransport, TEST_PROBE, TcpFallback};
use crate::gossip::membership::local::{LocalMember, LocalMemberState};
use crate::gossip::membership::outbox::{SwimOutbox, TimerEvent};
use crate::gossip::membership::rejoin::{PreviousMembers, SaveThrottle};
use crate::gossip::membership::roster::MemberRoster;
use crate::gossip::membership::unreachable::UnreachableMembers;
use crate::gossip::membership::user_events::EventHistory;
use crate::gossip::timing::{GossipTiming, LARGE_POOL_MIN};
use crate::gossip::wire::{
    BroadcastClassifier, DatacenterHash, DatagramError, GossipDatagram, MESSAGE_BYTES_MAX,
    MemberFilter, MemberRecord, ProbeMessage, SwimCodec, WireUserEvent,
};

pub(in crate::gossip) use crate::gossip::membership::conflict::{
    Claimant, ConflictKind, IdentityConflict,
};
pub(in crate::gossip) use crate::gossip::membership::exchange::{ExchangeOutcome, ExchangePurpose};
pub(in crate::gossip) use crate::gossip::membership::fallback::FallbackReply;
pub(in crate::gossip) use crate::gossip::membership::rejoin::SavedMember;

/// One agent's membership state machine for a gossip pool.
pub(in crate::gossip) struct Membership {
    swim: Swim,
    outbox: SwimOutbox,
    roster: MemberRoster,
    local: LocalMember,
    detector: FailureDetector,
    fallback: TcpFallback,
    unreachable: UnreachableMembers,
    previous: PreviousMembers,
    save_throttle: SaveThrottle,
    user_events: EventHistory,
    timing: GossipTiming,
    rng: fastrand::Rng,
    /// Whether the member list has changed since the last call to `members_if_changed`.
    is_list_dirty: bool,
    /// Whether this agent knows no other live member.
    is_alone: bool,
    /// The number of members that have returned since `TimerEvent::Merged` was scheduled.
    returned_members: usize,
    /// Whether a timer is pending that requests the tags of members whose tags are still unknown.
    is_tag_fetch_scheduled: bool,
}

/// The SWIM state machine.
type Swim = Foca<MemberIdentity, SwimCodec, SmallRng, BroadcastClassifier>;

/// An I/O action that the caller of the state machine must perform.
#[derive(Debug)]
pub(in crate::gossip) enum GossipAction {
    Send {
        to: SocketAddr,
        datagram: Vec<u8>,
    },
    /// Send a datagram on a new TCP connection; then call [`Membership::handle_tcp_fallback_reply`].
    SendOverTcp {
        to: SocketAddr,
        datagram: Vec<u8>,
    },
    /// Report the new set of members that reply only over TCP.
    UdpBlocked(Vec<SocketAddr>),
    /// Exchange state over a stream; then call `Membership::merge_records` and
    /// `Membership::finish_exchange`.
    Exchange {
        to: SocketAddr,
        filter: MemberFilter,
        records: Vec<MemberRecord>,
        purpose: ExchangePurpose,
    },
    LogConflict(IdentityConflict),
    /// An agent at this address stays out of the pool, because it has this agent's name or node ID.
    RecordClaimant(SocketAddr),
    /// Persist these members, so that the agent can rejoin after a restart.
    SaveMembers(Vec<SavedMember>),
    /// Deliver a user event fired by another agent.
    DeliverEvent(WireUserEvent),
}

impl Membership {
    /// Creates a pool whose only member is this agent.
    pub(in crate::gossip) fn new(options: &PoolOptions, now: Now) -> Self {
        let PoolOptions { local_member: local, datacenter, timing, seed, generation, .. } = options;
        let address = SocketAddr::new(local.address, local.port);
        let identity = MemberIdentity::new(local.name.clone(), address, *generation);
        let swim = Foca::with_custom_broadcast(
            identity,
            swim_config(timing, 1),
            SmallRng::seed_from_u64(*seed),
            SwimCodec,
            BroadcastClassifier::default(),
        );
        let mut outbox = SwimOutbox::new(DatacenterHash::new(datacenter), timing.probe_period, now);
        // Add jitter, so that agents that start together do not all sync at the same time.
        let mut rng = fastrand::Rng::with_seed(*seed);
        outbox.schedule(TimerEvent::Sync, timing.sync_period.mul_f32(0.5 + rng.f32()));
        outbox.schedule(TimerEvent::Reconnect, timing.reconnect_period);
        outbox.schedule(TimerEvent::Reap, REAP_PERIOD);
        Self {
            swim,
            outbox,
            roster: MemberRoster::new(timing.failed_retention, timing.left_retention),
            local: LocalMember::new(&local.tags, *generation),
            detector: FailureDetector::new(timing.suspicion_timeout, now),
            fallback: TcpFallback::default(),
            unreachable: UnreachableMembers::default(),
            previous: PreviousMembers::default(),
            save_throttle: SaveThrottle::default(),
            user_events: EventHistory::default(),
            timing: timing.clone(),
            rng,
            is_list_dirty: true,
            is_alone: true,
            returned_members: 0,
            is_tag_fetch_scheduled: false,
        }
    }

    /// Returns this agent's current SWIM identity.
    pub(in crate::gossip) fn identity(&self) -> &MemberIdentity {
        self.swim.identity()
    }

    /// Processes a datagram that arrived over UDP. Returns an error if it is rejected.
    pub(in crate::gossip) fn receive_over_udp(
        &mut self,
        bytes: &[u8],
        now: Now,
    ) -> Result<(), DatagramError> {
        self.handle_datagram(GossipTransport::Udp, bytes, now)
    }

    /// Processes a datagram that arrived over TCP, and returns the replies for the same connection.
    pub(in crate::gossip) fn receive_over_tcp(
        &mut self,
        sender: SocketAddr,
        datagram: &[u8],
        now: Now,
    ) -> Result<Vec<Vec<u8>>, DatagramError> {
        self.handle_datagram(GossipTransport::Tcp, datagram, now)?;
        let mut replies = Vec::new();
        for action in std::mem::take(&mut self.outbox.actions) {
            match action {
                GossipAction::Send { to, datagram }
                    if to == sender && replies.len() < GOSSIP_FALLBACK_REPLIES_MAX =>
                {
                    replies.push(datagram);
                }
                other => self.outbox.actions.push(other),
            }
        }
        Ok(replies)
    }

    /// Handles the reply to, or the failure of, a datagram that was sent over TCP. Must be called
    /// exactly once for each `GossipAction::SendOverTcp`, because it also counts that connection as
    /// closed.
    pub(in crate::gossip) fn handle_tcp_fallback_reply(
        &mut self,
        to: SocketAddr,
        reply: FallbackReply,
        now: Now,
    ) {
        self.outbox.now = now;
        self.fallback.record_stream_closed(to);
        match reply {
            FallbackReply::Datagrams(datagrams) => {
                self.outbox.charge(STREAM_BYTES);
                for datagram in datagrams {
                    // Ignore errors: an invalid reply is treated like a lost datagram.
                    let _ = self.handle_datagram(GossipTransport::Tcp, &datagram, now);
                }
            }
            FallbackReply::Failed if self.fallback.is_awaiting_udp_ack(to) => {
                self.unreachable.record_failed_probe(to, &mut self.outbox);
            }
            FallbackReply::Failed => {}
        }
    }

    fn handle_datagram(
        &mut self,
        transport: GossipTransport,
        bytes: &[u8],
        now: Now,
    ) -> Result<(), DatagramError> {
        self.outbox.now = now;
        self.outbox.timers.postpone_after_process_pause(now);
        let datagram = GossipDatagram::decode(bytes, self.outbox.datacenter_hash())?;
        let names = datagram.updates.iter().map(|record| &record.identity.name);
        self.enforce_member_limit(names.chain([&datagram.source.name]))?;
        for record in &datagram.updates {
            self.detect_name_conflict(&record.identity, record.state, None);
        }
        self.detect_name_conflict(&datagram.source, State::Alive, None);
        self.record_leave_ack(&datagram);
        if datagram.is_ack {
            self.fallback.record_probe_ack(transport, datagram.source.address, &mut self.outbox);
            if self.unreachable.record_ack(datagram.source.address)
                && self.roster.is_server(&datagram.source.name)
            {
                self.schedule_tag_delivery();
            }
            self.detector.record_reply(&datagram.source);
            let is_latest = self.fallback.is_ack_of_latest_ping(datagram.source.address, bytes);
            let is_regular = is_latest
                || ProbeMessage::from_datagram(bytes) != Some(ProbeMessage::Ack(TEST_PROBE));
            let shortest_rtt = self.roster.shortest_rtt_mut(&datagram.source.name);
            if is_regular && self.outbox.budget.record_ack(shortest_rtt, is_latest, now) {
                self.detector.record_successful_probe(now);
            }
        }
        if let Some(origin) = &datagram.forwarded_ack {
            self.detector.record_reply(origin);
        }
        if !matches!(self.local.state, LocalMemberState::Active | LocalMemberState::DeclaredDead) {
            // This agent is leaving or has withdrawn from the pool. Do not pass the datagram to
            // foca, which would refute the reports that this agent is suspect or down.
            return Ok(());
        }
        self.detector.record_datagram(&datagram.source, &self.roster, now);
        let handled = self.swim.handle_data(datagram.message, &mut self.outbox);
        if self.local.tags.values.is_server() {
            for rumor in datagram.updates.iter().map(MemberRecord::to_swim_member) {
                self.detector.check_if_suspected(&rumor, &self.swim, &mut self.outbox);
            }
        }
        for broadcast in datagram.broadcasts {
            self.handle_broadcast(broadcast);
        }
        for event in datagram.events {
            self.user_events.deliver_and_rebroadcast_if_new(
                event,
                &mut self.swim,
                &mut self.outbox,
            );
        }
        self.handle_swim_notifications(Some(datagram.source.address));
        Ok(handled?)
    }

    /// Fires all expired timers. Call this at [`next_deadline`](Self::next_deadline); a late call
    /// is harmless.
    pub(in crate::gossip) fn tick(&mut self, now: Now) {
        self.outbox.now = now;
        self.outbox.timers.postpone_after_process_pause(now);
        while let Some(event) = self.outbox.timers.pop_expired(now) {
            self.handle_timer(event);
            self.handle_swim_notifications(None);
        }
    }

    pub(in crate::gossip) fn next_deadline(&self) -> Option<Now> {
        self.outbox.timers.next_deadline()
    }

    /// Returns all members, this agent first, or `None` if the list has not changed since the last
    /// call.
    pub(in crate::gossip) fn members_if_changed(&mut self) -> Option<Vec<Member>> {
        if !std::mem::take(&mut self.is_list_dirty) {
            return None;
        }
        let others = self.roster.members().filter(|_| !self.should_hide_members_during_conflict());
        Some([self.local_member()].into_iter().chain(others).collect())
    }

    /// Returns the members whose liveness is being checked, in order.
    pub(in crate::gossip) fn suspects(&self) -> impl Iterator<Item = &NodeName> {
        self.detector.suspects()
    }

    /// Returns the addresses of live members that this agent cannot reach directly, in order.
    pub(in crate::gossip) fn unreachable_members(&self) -> impl Iterator<Item = &SocketAddr> {
        self.unreachable.confirmed()
    }

    /// Takes the pending I/O actions. A UDP datagram to a member that UDP may not reach is
    /// accompanied by an action that also sends it over TCP.
    pub(in crate::gossip) fn take_actions(&mut self) -> Vec<GossipAction> {
        let is_leave_overdue = self.is_leave_ack_overdue();
        self.fallback.take_actions_with_tcp_copies(
            &mut self.outbox,
            self.timing.probe_period,
            is_leave_overdue,
        )
    }

    /// Returns the members to contact after a restart.
    pub(in crate::gossip) fn members_to_save(&self) -> Vec<SavedMember> {
        self.previous.members_to_save(&self.roster)
    }

    fn handle_timer(&mut self, event: TimerEvent) {
        match event {
            TimerEvent::Swim(timer) if self.should_skip_timer_while_leaving(&timer) => {}
            TimerEvent::Swim(Timer::PeriodicGossip(_))
            | TimerEvent::Sync
            | TimerEvent::CatchUp
            | TimerEvent::Merged
            | TimerEvent::Reconnect
            | TimerEvent::TestUnreachable
            | TimerEvent::TestUdp
            | TimerEvent::FetchTags
            | TimerEvent::DeliverTags
                if !self.outbox.can_afford(Urgency::Normal) =>
            {
                // The jitter gives each postponed task a chance to be the first.
                self.outbox
                    .schedule(event, self.timing.gossip_period.mul_f32(0.5 + self.rng.f32()));
            }
            TimerEvent::Swim(timer) => {
                if matches!(timer, Timer::SendIndirectProbe { .. }) {
                    self.fallback.retry_probe_over_tcp();
                }
                // Ignore errors: foca reports probes that a process pause interrupted, but recovers
                // by itself.
                let _ = self.swim.handle_timer(timer, &mut self.outbox);
            }
            TimerEvent::Sync => self.run_periodic_sync(),
            TimerEvent::CatchUp => self.sync_with_random_member(),
            TimerEvent::Merged => self.catch_up_after_partition(),
            TimerEvent::Reconnect => self.reconnect_to_failed_member(),
            TimerEvent::Check(name, number) => self.run_liveness_check_round(&name, number),
            TimerEvent::TestUnreachable => self.probe_unreachable_members(),
            TimerEvent::TestUdp => self.probe_tcp_only_members(),
            TimerEvent::FetchTags => self.fetch_missing_member_tags(),
            TimerEvent::DeliverTags => self.deliver_tags_to_servers(),
            TimerEvent::PollRival => self.poll_conflicting_agent(),
            TimerEvent::AnnounceLeave => self.announce_leave(),
            TimerEvent::Rejoin => self.contact_saved_members(),
            TimerEvent::SaveMembers => self.save_members(),
            TimerEvent::Reap => self.remove_expired_members(),
        }
    }

    /// Handles the notifications that foca emitted during the last call. `source` is the sender of
    /// the datagram that caused them, if any.
    fn handle_swim_notifications(&mut self, source: Option<SocketAddr>) {
        let is_defunct = std::mem::take(&mut self.outbox.is_defunct);
        match self.local.renew_above.take() {
            Some(generation) => self.rejoin_with_higher_generation(generation),
            None if is_defunct => self.ask_why_declared_dead(source),
            None => {}
        }
        for suspect in std::mem::take(&mut self.outbox.suspects) {
            self.detector.start_check(&suspect, &mut self.outbox);
        }
        let was_alone = std::mem::replace(&mut self.is_alone, self.swim.num_members() == 0);
        if was_alone && !self.is_alone {
            self.announce_join();
        }
        let changed = std::mem::take(&mut self.outbox.changed);
        if std::mem::take(&mut self.outbox.needs_full_refresh) {
            self.is_list_dirty = true;
            self.update_selected_members_from_swim(|_| true);
        } else if !changed.is_empty() {
            self.is_list_dirty = true;
            self.update_members_from_swim(&changed);
        }
    }

    /// Updates the entries that have the names of `members`.
    fn update_members_from_swim<'a>(
        &mut self,
        members: impl IntoIterator<Item = &'a MemberIdentity>,
    ) {
        let mut names: Vec<u64> = members.into_iter().map(Identity::addr).collect();
        names.sort_unstable();
        if !names.is_empty() {
            self.update_selected_members_from_swim(|it| names.binary_search(&it.addr()).is_ok());
        }
    }

    /// Copies foca's SWIM state of the selected members to the `MemberRoster`. foca reports no
    /// suspicions or incarnations, so this must precede any use of them.
    fn update_selected_members_from_swim(&mut self, is_selected: impl Fn(&MemberIdentity) -> bool) {
        let local = &self.swim.identity().name;
        let members = self.swim.iter_membership_state().filter(|member| is_selected(member.id()));
        let members = members.filter(|member| member.id().name != *local);
        for name in self.roster.update_from_swim_state(members, self.outbox.now) {
            self.check_for_duplicate_node_id(&name);
            if self.roster.get(&name).is_some_and(|entry| entry.tags.is_none()) {
                self.schedule_tag_fetch(TAGS_WAIT);
                continue;
            }
            self.outbox.budget.record_reconnection(self.outbox.now);
            self.returned_members += 1;
            if self.returned_members == 1 {
                self.outbox.schedule(TimerEvent::Merged, CATCH_UP_WAIT);
            }
        }
        self.save_throttle.schedule_member_file_write(self.swim.num_members(), &mut self.outbox);
        // Update the settings that depend on the pool size. This cannot fail: foca only rejects
        // changes to the timing.
        let _ = self.swim.set_config(swim_config(&self.timing, self.swim.num_members() + 1));
    }

    /// The end of a partition causes so many updates that gossip can lose one. If several members
    /// have returned and others have not, this fetches the member list.
    fn catch_up_after_partition(&mut self) {
        let returned = std::mem::take(&mut self.returned_members);
        if 1 < returned && !self.addresses_with_status(MemberStatus::Failed).is_empty() {
            self.sync_with_random_member();
        }
    }

    /// Returns an error if adding `names` would exceed `MEMBERS_MAX`, so that remote hosts cannot
    /// exhaust memory.
    fn enforce_member_limit<'a>(
        &self,
        names: impl Iterator<Item = &'a NodeName>,
    ) -> Result<(), DatagramError> {
        let new = names.filter(|name| self.roster.get(name).is_none()).count();
        let is_full = 0 < new && MEMBERS_MAX < self.roster.len() + new;
        if is_full { Err(DatagramError::TooManyMembers) } else { Ok(()) }
    }

    /// Pings the members that reply only over TCP, a few at a time, to test whether UDP to them is
    /// blocked. In a large pool, SWIM's regular probes reach each member too rarely to distinguish
    /// a blocked port from packet loss, or to notice that the port is open again.
    fn probe_tcp_only_members(&mut self) {
        let members = self.fallback.prune_and_list_tcp_only_members(&self.roster);
        let was_blocked = self.fallback.has_reported_blocked_udp();
        if let Some(blocked) = self.fallback.take_udp_blocked_members_update() {
            if !was_blocked {
                // UDP has just been found to be blocked. Membership updates may have been lost
                // before gossip switched to TCP, so fetch a full member list.
                self.sync_with_random_member();
            }
            self.outbox.actions.push(GossipAction::UdpBlocked(blocked));
        }
        let members = self.fallback.select_members_for_udp_test(members, &mut self.outbox);
        self.send_test_probes(members);
    }

    fn probe_unreachable_members(&mut self) {
        let is_suspect = |member: &MemberIdentity| self.detector.is_checking(member);
        let members = self.unreachable.start_test(&self.roster, is_suspect, &mut self.outbox);
        self.send_test_probes(members);
    }

    fn send_test_probes(&mut self, members: Vec<MemberIdentity>) {
        if !matches!(self.local.state, LocalMemberState::Active) {
            return;
        }
        for member in members {
            let to = member.address;
            if let Some(datagram) =
                self.encode_datagram_without_updates(member, Message::Ping(TEST_PROBE))
            {
                self.outbox.charge(datagram.len());
                let is_in_doubt = self.unreachable.is_testing(to);
                self.fallback.send_test_probe(to, datagram, is_in_doubt, self.outbox.now);
            }
        }
    }

    fn save_members(&mut self) {
        self.save_throttle.record_save(self.outbox.now);
        let members = self.members_to_save();
        self.outbox.actions.push(GossipAction::SaveMembers(members));
    }

    fn remove_expired_members(&mut self) {
        self.outbox.schedule(TimerEvent::Reap, REAP_PERIOD);
        self.fallback.prune_and_list_tcp_only_members(&self.roster);
        for identity in self.roster.remove_expired(self.outbox.now) {
            self.is_list_dirty = true;
            let _ = self.swim.handle_timer(Timer::RemoveDown(identity), &mut self.outbox);
        }
    }

    pub(in crate::gossip) fn is_large_pool(&self) -> bool {
        LARGE_POOL_MIN <= self.roster.len() + 1
    }

    /// Returns the addresses of the members that have `status`, in unspecified order.
    fn addresses_with_status(&self, status: MemberStatus) -> Vec<SocketAddr> {
        self.roster.identities_with_status(status).map(|identity| identity.address).collect()
    }
}

/// Returns the foca configuration for a pool of the given size.
fn swim_config(timing: &GossipTiming, members: usize) -> foca::Config {
    // If every agent transmits an update n times, a given agent misses it with a probability of
    // about e^-n. After a partition, each of N members needs an update about each of the N members,
    // which makes N² chances of a miss. n therefore grows with log(N²) = 2 log(N).
    let transmissions = u8::try_from(8 + 2 * members.ilog2()).unwrap_or(u8::MAX);
    let transmissions = NonZeroU8::new(transmissions).unwrap_or(NonZeroU8::MIN);
    foca::Config {
        probe_period: timing.probe_period,
        probe_rtt: timing.probe_timeout,
        num_indirect_probes: FANOUT,
        max_transmissions: transmissions,
        suspect_to_down_after: timing.suspicion_timeout,
        // `MemberRoster` decides when to remove members that are down.
        remove_down_after: None,
        max_packet_size: NonZeroUsize::new(MESSAGE_BYTES_MAX).unwrap_or(NonZeroUsize::MIN),
        notify_down_members: true,
        // Disable foca's periodic `Announce` messages, which discover members. lictor exchanges
        // member lists over TCP instead.
        periodic_announce: None,
        periodic_announce_to_down_members: None,
        periodic_gossip: Some(PeriodicParams {
            frequency: timing.gossip_period,
            num_members: FANOUT,
        }),
    }
}

/// Number of members used for an indirect probe, and for one gossip round.
const FANOUT: NonZeroUsize = NonZeroUsize::new(3).unwrap();

/// More new members than this spread faster through member lists than through gossip, in which they
/// would delay leaves and user events for minutes.
const BACKLOG_MAX: usize = 128;

/// Interval between scans for expired members.
const REAP_PERIOD: Duration = Duration::from_secs(60);

/// Delay after joining or rejoining before this agent fetches the member list once more. When many
/// agents join at once, some of them miss the broadcasts about the others.
const CATCH_UP_WAIT: Duration = Duration::from_secs(5);

/// Time to wait for a new member's tags to arrive by broadcast before fetching them.
const TAGS_WAIT: Duration = Duration::from_millis(500);
