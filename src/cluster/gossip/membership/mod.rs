//! Datagrams, states and time → who is alive, and what to send.
//!
//! The pool's decisions without sockets or a clock. [foca] runs SWIM: each agent probes one member after the other,
//! directly and through others, and passes on what it learns. This room adds what SWIM leaves open:
//!
//! - A suspected member is asked over a stream (`failure.rs`). Its answer ends the suspicion whatever the datagrams
//!   that were lost, and a closed port says that it is gone, long before the time of the suspicion is over.
//! - Datagrams are also sent over TCP to members that UDP does not reach (`fallback.rs`).
//! - States are exchanged over streams at a join, and now and then (`exchange.rs`).
//! - Two agents of one name or node id find out which of them was there before (`conflict.rs`).
//! - Members that count as failed are tried again, and hear of it, so that they can refute it (`reconnect.rs`).
//! - An agent that starts again looks for those that it knew (`rejoin.rs`).
//! - User events reach everybody once (`user_events.rs`).
//! - An agent that leaves says so to each member (`own.rs`).
//! - Tags spread as news, and members that are down are kept for a while (`roster.rs`).
//!
//! Call [`Membership::tick`] at [`Membership::next_deadline`], and carry out [`Membership::take_actions`] after every call.

mod outbox;

mod roster;

mod exchange;

mod failure;

mod fallback;

mod local;

mod conflict;

mod reconnect;

mod rejoin;

mod user_events;

use std::net::SocketAddr;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

use foca::{Foca, Message, PeriodicParams, State, Timer};
use lictor_base::model::limits::{GOSSIP_FALLBACK_REPLIES_MAX, MEMBERS_MAX};
use lictor_base::model::member::{Member, MemberStatus};
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::gossip::PoolOptions;
use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::failure::FailureDetector;
use crate::gossip::membership::fallback::{GossipTransport, TEST_PROBE, TcpFallback};
use crate::gossip::membership::local::{LocalMember, LocalMemberState};
use crate::gossip::membership::outbox::{SwimOutbox, TimerEvent};
use crate::gossip::membership::rejoin::{PreviousMembers, SaveThrottle};
use crate::gossip::membership::roster::MemberRoster;
use crate::gossip::membership::user_events::EventHistory;
use crate::gossip::timing::GossipTiming;
use crate::gossip::wire::{
    BroadcastClassifier, DatacenterHash, DatagramError, GossipDatagram, MESSAGE_BYTES_MAX,
    MemberFilter, MemberRecord, SwimCodec, WireUserEvent,
};

pub(in crate::gossip) use crate::gossip::membership::conflict::{
    Claimant, ConflictKind, IdentityConflict,
};
pub(in crate::gossip) use crate::gossip::membership::exchange::{ExchangeOutcome, ExchangePurpose};
pub(in crate::gossip) use crate::gossip::membership::fallback::FallbackReply;
pub(in crate::gossip) use crate::gossip::membership::rejoin::SavedMember;

/// The pool as one agent sees it.
pub(in crate::gossip) struct Membership {
    swim: Swim,
    outbox: SwimOutbox,
    roster: MemberRoster,
    local: LocalMember,
    detector: FailureDetector,
    fallback: TcpFallback,
    previous: PreviousMembers,
    save_throttle: SaveThrottle,
    user_events: EventHistory,
    timing: GossipTiming,
    rng: fastrand::Rng,
    /// Members came, went or changed since the list was taken last.
    is_list_dirty: bool,
    /// It knows no other member.
    is_alone: bool,
    /// It is going to ask for tags that do not come by themselves.
    is_tag_fetch_scheduled: bool,
}

/// The SWIM state machine.
type Swim = Foca<MemberIdentity, SwimCodec, SmallRng, BroadcastClassifier>;

/// What the shell is to do.
#[derive(Debug)]
pub(in crate::gossip) enum GossipAction {
    Send {
        to: SocketAddr,
        datagram: Vec<u8>,
    },
    /// Send a datagram on a new TCP connection; then call [`Membership::finish_tcp_send`].
    SendOverTcp {
        to: SocketAddr,
        datagram: Vec<u8>,
    },
    /// Report the new set of members that reply only over TCP.
    UdpBlocked(Vec<SocketAddr>),
    /// Exchange states over a stream; then call [`Membership::merge`] and [`Membership::conclude`].
    Exchange {
        to: SocketAddr,
        filter: MemberFilter,
        records: Vec<MemberRecord>,
        purpose: ExchangePurpose,
    },
    /// Write to the log.
    LogConflict(IdentityConflict),
    /// Write down for the next run.
    SaveMembers(Vec<SavedMember>),
    /// Hand this agent a user event of another one.
    DeliverEvent(WireUserEvent),
}

impl Membership {
    /// A pool of this agent alone.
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
        let mut outbox = SwimOutbox::new(DatacenterHash::new(datacenter), now);
        // Agents that start at one time do not all ask at one time.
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
            previous: PreviousMembers::default(),
            save_throttle: SaveThrottle::default(),
            user_events: EventHistory::default(),
            timing: timing.clone(),
            rng,
            is_list_dirty: true,
            is_alone: true,
            is_tag_fetch_scheduled: false,
        }
    }

    /// This agent, as SWIM knows it.
    pub(in crate::gossip) fn identity(&self) -> &MemberIdentity {
        self.swim.identity()
    }

    /// Takes a datagram. A fault says why it does not count.
    pub(in crate::gossip) fn receive(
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

    /// Must be called exactly once for each [`GossipAction::SendOverTcp`].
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
                    let _ = self.handle_datagram(GossipTransport::Tcp, &datagram, now);
                }
                false
            }
            FallbackReply::Unsupported => {
                self.fallback.record_ack(GossipTransport::Tcp, to, &mut self.outbox);
                true
            }
            FallbackReply::Failed => return,
        };
        self.fallback.set_legacy(to, is_legacy);
    }

    fn handle_datagram(
        &mut self,
        transport: GossipTransport,
        bytes: &[u8],
        now: Now,
    ) -> Result<(), DatagramError> {
        self.outbox.now = now;
        self.outbox.timers.compensate_for_pause(now);
        let datagram = GossipDatagram::decode(bytes, self.outbox.datacenter_hash())?;
        let names = datagram.updates.iter().map(|record| &record.identity.name);
        self.check_capacity(names.chain([&datagram.source.name]))?;
        for record in &datagram.updates {
            self.detect_name_conflict(&record.identity, record.state, None);
        }
        self.detect_name_conflict(&datagram.source, State::Alive, None);
        self.record_leave_ack(&datagram);
        if datagram.is_ack {
            self.fallback.record_ack(transport, datagram.source.address, &mut self.outbox);
        }
        if self.rival().is_some() || self.local.is_leaving() {
            // foca would answer accusations.
            return Ok(());
        }
        self.detector.record_datagram(now);
        let handled = self.swim.handle_data(datagram.message, &mut self.outbox);
        for broadcast in datagram.broadcasts {
            self.handle_broadcast(broadcast);
        }
        for event in datagram.events {
            self.user_events.receive(event, &mut self.swim, &mut self.outbox);
        }
        self.process_swim_events(Some(datagram.source.address));
        Ok(handled?)
    }

    /// Does what is due. To be called at [`next_deadline`](Self::next_deadline); later is no fault.
    pub(in crate::gossip) fn tick(&mut self, now: Now) {
        self.outbox.now = now;
        self.outbox.timers.compensate_for_pause(now);
        while let Some(event) = self.outbox.timers.pop_expired(now) {
            self.handle_timer(event);
            self.process_swim_events(None);
        }
    }

    pub(in crate::gossip) fn next_deadline(&self) -> Option<Now> {
        self.outbox.timers.next_deadline()
    }

    /// All members, this agent first, if the list changed since the last call.
    pub(in crate::gossip) fn take_members(&mut self) -> Option<Vec<Member>> {
        if !std::mem::take(&mut self.is_list_dirty) {
            return None;
        }
        let others = self.roster.members().filter(|_| !self.should_hide_members());
        Some([self.local_member()].into_iter().chain(others).collect())
    }

    /// Returns the pending actions, with a TCP copy of each datagram that needs one.
    pub(in crate::gossip) fn take_actions(&mut self) -> Vec<GossipAction> {
        let is_leave_overdue = self.is_leave_overdue();
        self.fallback.take_actions(&mut self.outbox, self.timing.probe_period, is_leave_overdue)
    }

    /// The members to look for after a restart.
    pub(in crate::gossip) fn members_to_save(&self) -> Vec<SavedMember> {
        self.previous.members_to_save(&self.roster)
    }

    fn handle_timer(&mut self, event: TimerEvent) {
        match event {
            TimerEvent::Swim(timer) if self.should_skip_timer(&timer) => {}
            TimerEvent::Swim(Timer::ChangeSuspectToDown { member_id, incarnation, .. }) => {
                let suspected = foca::Member::new(member_id, incarnation, State::Suspect);
                self.expire_suspicion(&suspected);
            }
            TimerEvent::Swim(timer) => {
                if matches!(timer, Timer::SendIndirectProbe { .. }) {
                    self.fallback.retry_probe_over_tcp();
                }
                // foca complains of probes that a pause cut short, and repairs them itself.
                let _ = self.swim.handle_timer(timer, &mut self.outbox);
            }
            TimerEvent::Sync => self.run_periodic_sync(),
            TimerEvent::CatchUp => self.sync_with_random_member(),
            TimerEvent::Reconnect => self.reconnect(),
            TimerEvent::Recheck(name) => self.retry_liveness_check(&name),
            TimerEvent::SuspicionTimeout(member) => self.expire_suspicion(&member),
            TimerEvent::TestUdp => self.test_udp(),
            TimerEvent::FetchTags => self.fetch_tags(),
            TimerEvent::PollRival => self.poll_rival(),
            TimerEvent::AnnounceLeave => self.announce_leave(),
            TimerEvent::Rejoin => self.rejoin(),
            TimerEvent::SaveMembers => self.save_members(),
            TimerEvent::Reap => self.reap_members(),
        }
    }

    /// Follows up on what foca said during a call. `source` is who caused it, if somebody did.
    fn process_swim_events(&mut self, source: Option<SocketAddr>) {
        let is_defunct = std::mem::take(&mut self.outbox.is_defunct);
        match self.local.renew_above.take() {
            Some(generation) => self.renew_identity(generation),
            None if is_defunct => self.start_death_inquiry(source),
            None => {}
        }
        for suspect in std::mem::take(&mut self.outbox.suspects) {
            self.start_liveness_check(&suspect);
        }
        let was_alone = std::mem::replace(&mut self.is_alone, self.swim.num_members() == 0);
        if was_alone && !self.is_alone {
            // They do not know this agent yet.
            self.broadcast_tags();
            let _ = self.swim.gossip(&mut self.outbox);
            self.outbox.schedule(TimerEvent::CatchUp, CATCH_UP_WAIT);
        }
        let changed = std::mem::take(&mut self.outbox.changed);
        if std::mem::take(&mut self.outbox.needs_full_refresh) {
            self.refresh_roster();
        } else if !changed.is_empty() {
            self.refresh_roster_where(|identity| changed.contains(identity));
        }
    }

    /// Brings the list in line with SWIM.
    fn refresh_roster(&mut self) {
        self.refresh_roster_where(|_| true);
    }

    /// The same for some members: to look at all for each that comes takes too long where hundreds do.
    fn refresh_roster_where(&mut self, is_selected: impl Fn(&MemberIdentity) -> bool) {
        self.is_list_dirty = true;
        let local = &self.swim.identity().name;
        let members = self.swim.iter_membership_state().filter(|member| is_selected(member.id()));
        let members = members.filter(|member| member.id().name != *local);
        for name in self.roster.refresh(members, self.outbox.now) {
            self.check_member_node_id(&name);
            if self.roster.get(&name).is_some_and(|entry| entry.tags.is_none()) {
                self.schedule_tag_fetch(TAGS_WAIT);
            }
        }
        self.save_throttle.schedule(self.swim.num_members(), &mut self.outbox);
        // What depends on the size of the pool. foca refuses only changes of the rhythm.
        let _ = self.swim.set_config(swim_config(&self.timing, self.swim.num_members() + 1));
    }

    /// Keeps strangers from filling the memory with members.
    fn check_capacity<'a>(
        &self,
        names: impl Iterator<Item = &'a NodeName>,
    ) -> Result<(), DatagramError> {
        let new = names.filter(|name| self.roster.get(name).is_none()).count();
        let is_full = 0 < new && MEMBERS_MAX < self.roster.len() + new;
        if is_full { Err(DatagramError::TooManyMembers) } else { Ok(()) }
    }

    /// Probes the members that need TCP, in rotation. SWIM alone probes each member too rarely in a large pool to
    /// distinguish a blocked port from packet loss, or to notice that the port is open again.
    fn test_udp(&mut self) {
        let members = self.fallback.prune_paths(&self.roster);
        let was_blocked = self.fallback.has_reported_blocked();
        if let Some(blocked) = self.fallback.take_blocked() {
            if !was_blocked {
                // Updates may have been lost before the fallback started.
                self.sync_with_random_member();
            }
            self.outbox.actions.push(GossipAction::UdpBlocked(blocked));
        }
        let members = self.fallback.schedule_tests(members, &mut self.outbox);
        if !matches!(self.local.state, LocalMemberState::Active) {
            return;
        }
        for member in members {
            let to = member.address;
            if let Some(datagram) = self.encode_header_only(member, Message::Ping(TEST_PROBE)) {
                self.fallback.send_test(to, datagram, self.outbox.now);
            }
        }
    }

    fn save_members(&mut self) {
        self.save_throttle.record_save(self.outbox.now);
        let members = self.members_to_save();
        self.outbox.actions.push(GossipAction::SaveMembers(members));
    }

    fn reap_members(&mut self) {
        self.outbox.schedule(TimerEvent::Reap, REAP_PERIOD);
        self.fallback.prune_paths(&self.roster);
        for identity in self.roster.reap(self.outbox.now) {
            self.is_list_dirty = true;
            let _ = self.swim.handle_timer(Timer::RemoveDown(identity), &mut self.outbox);
        }
    }

    /// Addresses of the members of a status, in any order.
    fn addresses_with_status(&self, status: MemberStatus) -> Vec<SocketAddr> {
        self.roster.with_status(status).map(|identity| identity.address).collect()
    }
}

/// foca's settings for a pool of so many members.
fn swim_config(timing: &GossipTiming, members: usize) -> foca::Config {
    // An agent misses an update with a chance of about e^-n, where all pass it on n times. There are as many updates
    // as members after a partition, and each may be missed by each: n has to grow with the square of the pool.
    let transmissions = u8::try_from(8 + 2 * members.ilog2()).unwrap_or(u8::MAX);
    let transmissions = NonZeroU8::new(transmissions).unwrap_or(NonZeroU8::MIN);
    foca::Config {
        probe_period: timing.probe_period,
        probe_rtt: timing.probe_timeout,
        num_indirect_probes: FANOUT,
        max_transmissions: transmissions,
        suspect_to_down_after: timing.suspicion_timeout,
        // The roster says when a member is forgotten.
        remove_down_after: None,
        max_packet_size: NonZeroUsize::new(MESSAGE_BYTES_MAX).unwrap_or(NonZeroUsize::MIN),
        notify_down_members: true,
        // States are exchanged over streams instead.
        periodic_announce: None,
        periodic_announce_to_down_members: None,
        periodic_gossip: Some(PeriodicParams {
            frequency: timing.gossip_period,
            num_members: FANOUT,
        }),
    }
}

/// Members that are asked to probe another one, and that hear news in one round.
const FANOUT: NonZeroUsize = NonZeroUsize::new(3).unwrap();

/// Time between two looks for members to forget.
const REAP_PERIOD: Duration = Duration::from_secs(60);

/// How long after its join an agent compares what it knows with another one: where many join at one time, news misses a
/// few of them.
const CATCH_UP_WAIT: Duration = Duration::from_secs(5);

/// How long the tags of new members may take to come as news.
const TAGS_WAIT: Duration = Duration::from_millis(500);
