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
//! Call [`Membership::tick`] at [`Membership::next`], and carry out [`Membership::take_actions`] after every call.

mod outbox;

mod roster;

mod exchange;

mod failure;

mod fallback;

mod own;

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
use crate::gossip::membership::fallback::{Fallback, GossipTransport, TEST_PROBE};
use crate::gossip::membership::outbox::{Due, Outbox};
use crate::gossip::membership::own::{OwnMember, Standing};
use crate::gossip::membership::rejoin::{PreviousMembers, SaveThrottle};
use crate::gossip::membership::roster::Roster;
use crate::gossip::membership::user_events::EventHistory;
use crate::gossip::timing::Timing;
use crate::gossip::wire::{
    Datagram, DatagramFault, EventItem, MESSAGE_BYTES_MAX, Mark, NewsKeys, Record, SwimCodec,
    Wanted,
};

pub(in crate::gossip) use crate::gossip::membership::conflict::{
    IdentityConflict, Party, SharedIdentity,
};
pub(in crate::gossip) use crate::gossip::membership::exchange::{Contact, Purpose};
pub(in crate::gossip) use crate::gossip::membership::fallback::FallbackReply;
pub(in crate::gossip) use crate::gossip::membership::rejoin::Acquaintance;

/// The pool as one agent sees it.
pub(in crate::gossip) struct Membership {
    swim: Swim,
    outbox: Outbox,
    roster: Roster,
    own: OwnMember,
    detector: FailureDetector,
    fallback: Fallback,
    previous: PreviousMembers,
    save_throttle: SaveThrottle,
    user_events: EventHistory,
    timing: Timing,
    rng: fastrand::Rng,
    /// Members came, went or changed since the list was taken last.
    is_list_old: bool,
    /// It knows no other member.
    is_alone: bool,
    /// It is going to ask for tags that do not come by themselves.
    expects_tags: bool,
}

/// The SWIM state machine.
type Swim = Foca<MemberIdentity, SwimCodec, SmallRng, NewsKeys>;

/// What the shell is to do.
#[derive(Debug)]
pub(in crate::gossip) enum Action {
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
        wanted: Wanted,
        records: Vec<Record>,
        purpose: Purpose,
    },
    /// Write to the log.
    Report(IdentityConflict),
    /// Write down for the next run.
    Remember(Vec<Acquaintance>),
    /// Hand this agent a user event of another one.
    Deliver(EventItem),
}

impl Membership {
    /// A pool of this agent alone.
    pub(in crate::gossip) fn new(options: &PoolOptions, now: Now) -> Self {
        let PoolOptions { own, datacenter, timing, seed, generation, .. } = options;
        let address = SocketAddr::new(own.address, own.port);
        let identity = MemberIdentity::new(own.name.clone(), address, *generation);
        let swim = Foca::with_custom_broadcast(
            identity,
            config(timing, 1),
            SmallRng::seed_from_u64(*seed),
            SwimCodec,
            NewsKeys::default(),
        );
        let mut outbox = Outbox::new(Mark::new(datacenter), now);
        // Agents that start at one time do not all ask at one time.
        let mut rng = fastrand::Rng::with_seed(*seed);
        outbox.remind(Due::Sync, timing.sync_period.mul_f32(0.5 + rng.f32()));
        outbox.remind(Due::Reconnect, timing.reconnect_period);
        outbox.remind(Due::Forget, FORGET_PERIOD);
        Self {
            swim,
            outbox,
            roster: Roster::new(timing.failed_kept, timing.left_kept),
            own: OwnMember::new(&own.tags, *generation),
            detector: FailureDetector::new(timing.suspicion, now),
            fallback: Fallback::default(),
            previous: PreviousMembers::default(),
            save_throttle: SaveThrottle::default(),
            user_events: EventHistory::default(),
            timing: timing.clone(),
            rng,
            is_list_old: true,
            is_alone: true,
            expects_tags: false,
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
    ) -> Result<(), DatagramFault> {
        self.receive_over(GossipTransport::Udp, bytes, now)
    }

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
                self.fallback.note_ack(GossipTransport::Tcp, to, &mut self.outbox);
                true
            }
            FallbackReply::Failed => return,
        };
        self.fallback.set_legacy(to, is_legacy);
    }

    fn receive_over(
        &mut self,
        transport: GossipTransport,
        bytes: &[u8],
        now: Now,
    ) -> Result<(), DatagramFault> {
        self.outbox.now = now;
        self.outbox.timers.forgive_pause(now);
        let datagram = Datagram::read(bytes, self.outbox.mark())?;
        let names = datagram.updates.iter().map(|record| &record.identity.name);
        self.admit(names.chain([&datagram.source.name]))?;
        for record in &datagram.updates {
            self.hear_of_own_name(&record.identity, record.state, None);
        }
        self.hear_of_own_name(&datagram.source, State::Alive, None);
        self.hear_goodbye(&datagram);
        if datagram.is_ack {
            self.fallback.note_ack(transport, datagram.source.address, &mut self.outbox);
        }
        if self.rival().is_some() || self.own.is_leaving() {
            // foca would answer accusations.
            return Ok(());
        }
        self.detector.record_datagram(now);
        let handled = self.swim.handle_data(datagram.message, &mut self.outbox);
        for news in datagram.news {
            self.take_news(news);
        }
        for event in datagram.events {
            self.user_events.receive(event, &mut self.swim, &mut self.outbox);
        }
        self.settle(Some(datagram.source.address));
        Ok(handled?)
    }

    /// Does what is due. To be called at [`next`](Self::next); later is no fault.
    pub(in crate::gossip) fn tick(&mut self, now: Now) {
        self.outbox.now = now;
        self.outbox.timers.forgive_pause(now);
        while let Some(due) = self.outbox.timers.pop(now) {
            self.attend_to(due);
            self.settle(None);
        }
    }

    pub(in crate::gossip) fn next(&self) -> Option<Now> {
        self.outbox.timers.next()
    }

    /// All members, this agent first, if the list changed since the last call.
    pub(in crate::gossip) fn take_members(&mut self) -> Option<Vec<Member>> {
        if !std::mem::take(&mut self.is_list_old) {
            return None;
        }
        let others = self.roster.members().filter(|_| !self.is_shut_out());
        Some([self.own_member()].into_iter().chain(others).collect())
    }

    /// Returns the pending actions, with a TCP copy of each datagram that needs one.
    pub(in crate::gossip) fn take_actions(&mut self) -> Vec<Action> {
        let is_leave_overdue = self.is_leave_overdue();
        self.fallback.take_actions(&mut self.outbox, self.timing.probe_period, is_leave_overdue)
    }

    /// The members to look for after a restart.
    pub(in crate::gossip) fn acquaintances(&self) -> Vec<Acquaintance> {
        self.previous.acquaintances(&self.roster)
    }

    fn attend_to(&mut self, due: Due) {
        match due {
            Due::Swim(timer) if self.is_over(&timer) => {}
            Due::Swim(Timer::ChangeSuspectToDown { member_id, incarnation, .. }) => {
                let suspected = foca::Member::new(member_id, incarnation, State::Suspect);
                self.end_suspicion(&suspected);
            }
            Due::Swim(timer) => {
                if matches!(timer, Timer::SendIndirectProbe { .. }) {
                    self.fallback.retry_probe_over_tcp();
                }
                // foca complains of probes that a pause cut short, and repairs them itself.
                let _ = self.swim.handle_timer(timer, &mut self.outbox);
            }
            Due::Sync => self.sync(),
            Due::CatchUp => self.compare_with_any(),
            Due::Reconnect => self.reconnect(),
            Due::Recheck(name) => self.recheck(&name),
            Due::Suspicion(member) => self.end_suspicion(&member),
            Due::TestUdp => self.test_udp(),
            Due::FetchTags => self.fetch_tags(),
            Due::Look => self.look(),
            Due::Goodbye => self.say_goodbye(),
            Due::Rejoin => self.rejoin(),
            Due::Remember => self.remember(),
            Due::Forget => self.forget(),
        }
    }

    /// Follows up on what foca said during a call. `source` is who caused it, if somebody did.
    fn settle(&mut self, source: Option<SocketAddr>) {
        let is_defunct = std::mem::take(&mut self.outbox.is_defunct);
        match self.own.renewal.take() {
            Some(generation) => self.come_back(generation),
            None if is_defunct => self.ask_why_dead(source),
            None => {}
        }
        for suspect in std::mem::take(&mut self.outbox.suspects) {
            self.check(&suspect);
        }
        let was_alone = std::mem::replace(&mut self.is_alone, self.swim.num_members() == 0);
        if was_alone && !self.is_alone {
            // They do not know this agent yet.
            self.spread_tags();
            let _ = self.swim.gossip(&mut self.outbox);
            self.outbox.remind(Due::CatchUp, CATCH_UP_WAIT);
        }
        let changed = std::mem::take(&mut self.outbox.changed);
        if std::mem::take(&mut self.outbox.has_changed) {
            self.refresh();
        } else if !changed.is_empty() {
            self.refresh_where(|identity| changed.contains(identity));
        }
    }

    /// Brings the list in line with SWIM.
    fn refresh(&mut self) {
        self.refresh_where(|_| true);
    }

    /// The same for some members: to look at all for each that comes takes too long where hundreds do.
    fn refresh_where(&mut self, is_meant: impl Fn(&MemberIdentity) -> bool) {
        self.is_list_old = true;
        let own = &self.swim.identity().name;
        let members = self.swim.iter_membership_state().filter(|member| is_meant(member.id()));
        let members = members.filter(|member| member.id().name != *own);
        for name in self.roster.refresh(members, self.outbox.now) {
            self.compare_id_of(&name);
            if self.roster.get(&name).is_some_and(|entry| entry.tags.is_none()) {
                self.expect_tags(TAGS_WAIT);
            }
        }
        self.save_throttle.schedule(self.swim.num_members(), &mut self.outbox);
        // What depends on the size of the pool. foca refuses only changes of the rhythm.
        let _ = self.swim.set_config(config(&self.timing, self.swim.num_members() + 1));
    }

    /// Keeps strangers from filling the memory with members.
    fn admit<'a>(&self, names: impl Iterator<Item = &'a NodeName>) -> Result<(), DatagramFault> {
        let new = names.filter(|name| self.roster.get(name).is_none()).count();
        let is_full = 0 < new && MEMBERS_MAX < self.roster.len() + new;
        if is_full { Err(DatagramFault::TooManyMembers) } else { Ok(()) }
    }

    /// Probes the members that need TCP, in rotation. SWIM alone probes each member too rarely in a large pool to
    /// distinguish a blocked port from packet loss, or to notice that the port is open again.
    fn test_udp(&mut self) {
        let members = self.fallback.prune_paths(&self.roster);
        let was_blocked = self.fallback.has_reported_blocked();
        if let Some(blocked) = self.fallback.take_blocked() {
            if !was_blocked {
                // Updates may have been lost before the fallback started.
                self.compare_with_any();
            }
            self.outbox.actions.push(Action::UdpBlocked(blocked));
        }
        let members = self.fallback.schedule_tests(members, &mut self.outbox);
        if !matches!(self.own.standing, Standing::Member) {
            return;
        }
        for member in members {
            let to = member.address;
            if let Some(datagram) = self.encode_header_only(member, Message::Ping(TEST_PROBE)) {
                self.fallback.send_test(to, datagram, self.outbox.now);
            }
        }
    }

    fn remember(&mut self) {
        self.save_throttle.record_save(self.outbox.now);
        let acquaintances = self.acquaintances();
        self.outbox.actions.push(Action::Remember(acquaintances));
    }

    fn forget(&mut self) {
        self.outbox.remind(Due::Forget, FORGET_PERIOD);
        self.fallback.prune_paths(&self.roster);
        for identity in self.roster.forget(self.outbox.now) {
            self.is_list_old = true;
            let _ = self.swim.handle_timer(Timer::RemoveDown(identity), &mut self.outbox);
        }
    }

    /// Addresses of the members of a status, in any order.
    fn addresses(&self, status: MemberStatus) -> Vec<SocketAddr> {
        self.roster.with_status(status).map(|identity| identity.address).collect()
    }
}

/// foca's settings for a pool of so many members.
fn config(timing: &Timing, members: usize) -> foca::Config {
    // An agent misses an update with a chance of about e^-n, where all pass it on n times. There are as many updates
    // as members after a partition, and each may be missed by each: n has to grow with the square of the pool.
    let transmissions = u8::try_from(8 + 2 * members.ilog2()).unwrap_or(u8::MAX);
    let transmissions = NonZeroU8::new(transmissions).unwrap_or(NonZeroU8::MIN);
    foca::Config {
        probe_period: timing.probe_period,
        probe_rtt: timing.probe_timeout,
        num_indirect_probes: PEERS_ASKED,
        max_transmissions: transmissions,
        suspect_to_down_after: timing.suspicion,
        // The roster says when a member is forgotten.
        remove_down_after: None,
        max_packet_size: NonZeroUsize::new(MESSAGE_BYTES_MAX).unwrap_or(NonZeroUsize::MIN),
        notify_down_members: true,
        // States are exchanged over streams instead.
        periodic_announce: None,
        periodic_announce_to_down_members: None,
        periodic_gossip: Some(PeriodicParams {
            frequency: timing.gossip_period,
            num_members: PEERS_ASKED,
        }),
    }
}

/// Members that are asked to probe another one, and that hear news in one round.
const PEERS_ASKED: NonZeroUsize = NonZeroUsize::new(3).unwrap();

/// Time between two looks for members to forget.
const FORGET_PERIOD: Duration = Duration::from_secs(60);

/// How long after its join an agent compares what it knows with another one: where many join at one time, news misses a
/// few of them.
const CATCH_UP_WAIT: Duration = Duration::from_secs(5);

/// How long the tags of new members may take to come as news.
const TAGS_WAIT: Duration = Duration::from_millis(500);
