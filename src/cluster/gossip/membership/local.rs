//! This agent's tags, and its place in the pool: what others are told of it.
//!
//! An agent that leaves notifies each member directly, and repeats that until the member confirms.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::BufMut as _;
use foca::{Codec as _, Header, Message, Notification, Runtime, State, Timer};
use lictor_base::model::member::{Member, MemberStatus};
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::gossip::GossipError;
use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::Membership;
use crate::gossip::membership::conflict::{Claimant, ConflictKind, NameConflict};
use crate::gossip::membership::outbox::TimerEvent;
use crate::gossip::wire::{
    GossipDatagram, MemberBroadcast, MemberRecord, SwimCodec, VersionedTags, WireUserEvent,
};

/// This agent, as it wants to be seen.
pub(super) struct LocalMember {
    pub(super) tags: VersionedTags,
    pub(super) state: LocalMemberState,
    /// It does not know yet what the pool knows, and tells nothing of itself.
    pub(super) is_new: bool,
    /// It needs a new identity, above this generation: others take the present one for dead.
    pub(super) renew_above: Option<u64>,
    /// An agent with the name or node id of this one that is gone, whatever others say.
    pub(super) departed_rival: Option<MemberIdentity>,
    /// What this agent has of one that it stood aside for, and gives back when that one returns.
    pub(super) displaced_owner: Option<(ConflictKind, Claimant)>,
    /// The last agent of this agent's name that the log spoke of.
    pub(super) logged_claimant: Option<Claimant>,
    /// When this agent announced its leave.
    pub(super) leaving_since: Option<Now>,
}

/// Whether this agent belongs to the pool.
pub(super) enum LocalMemberState {
    Active,
    /// It asks why others take it for dead.
    DeclaredDead,
    /// Another agent has its name or node id: it is silent as long as that one lives.
    Yielding(NameConflict),
    Leaving(LeaveState),
    Left,
}

/// Members that have not confirmed yet that this agent left.
pub(super) struct LeaveState(BTreeSet<NodeName>);

impl LocalMember {
    pub(super) fn new(tags: &BTreeMap<String, String>, generation: u64) -> Self {
        let tags = VersionedTags { version: generation, values: Arc::new(tags.clone()) };
        Self {
            tags,
            state: LocalMemberState::Active,
            is_new: true,
            renew_above: None,
            departed_rival: None,
            displaced_owner: None,
            logged_claimant: None,
            leaving_since: None,
        }
    }

    /// Whether it goes, and no longer minds who takes its place.
    pub(super) fn is_leaving(&self) -> bool {
        matches!(self.state, LocalMemberState::Leaving(_) | LocalMemberState::Left)
    }
}

impl Membership {
    pub(super) fn local_member(&self) -> Member {
        let identity = self.swim.identity();
        Member {
            name: identity.name.clone(),
            address: identity.address.ip(),
            port: identity.address.port(),
            tags: Arc::clone(&self.local.tags.values),
            status: self.local_status(),
        }
    }

    pub(super) fn local_status(&self) -> MemberStatus {
        match self.local.state {
            LocalMemberState::Active | LocalMemberState::DeclaredDead => MemberStatus::Alive,
            // A newcomer is there for itself.
            LocalMemberState::Yielding(_) if self.local.is_new => MemberStatus::Alive,
            LocalMemberState::Yielding(_) | LocalMemberState::Left => MemberStatus::Left,
            LocalMemberState::Leaving(_) => MemberStatus::Leaving,
        }
    }

    /// What others are told of this agent, if it is one of them.
    pub(super) fn local_record(&mut self) -> Option<MemberRecord> {
        let left = match self.local.state {
            LocalMemberState::Active => None,
            LocalMemberState::Leaving(_) => Some(self.swim.identity().generation),
            LocalMemberState::DeclaredDead
            | LocalMemberState::Yielding(_)
            | LocalMemberState::Left => return None,
        };
        Some(self.build_local_record(left))
    }

    pub(super) fn build_local_record(&mut self, left: Option<u64>) -> MemberRecord {
        MemberRecord {
            identity: self.swim.identity().clone(),
            incarnation: self.local_incarnation(),
            state: State::Alive,
            tags: Some(self.local.tags.clone()),
            left,
            reap_in_secs: None,
            event_time: Some(self.user_events.lamport_time()),
        }
    }

    /// foca shows its own incarnation only in what it sends.
    pub(super) fn local_incarnation(&mut self) -> foca::Incarnation {
        let mut capture = IncarnationCapture(0);
        let _ = self.swim.announce(self.swim.identity().clone(), &mut capture);
        capture.0
    }

    pub(in crate::gossip) fn set_tags(&mut self, tags: BTreeMap<String, String>, now: Now) {
        self.outbox.now = now;
        self.local.tags =
            VersionedTags { version: self.local.tags.version + 1, values: Arc::new(tags) };
        self.is_list_dirty = true;
        self.broadcast_tags();
    }

    pub(super) fn broadcast_tags(&mut self) {
        let broadcast =
            MemberBroadcast::tags_update(&self.swim.identity().name, self.local.tags.clone());
        self.queue_broadcast(&broadcast);
    }

    /// Has foca append news to what it sends next.
    pub(super) fn queue_broadcast(&mut self, broadcast: &MemberBroadcast) {
        // It fails only for news that is too long for any datagram, which `take_news` and `Pool` let nobody give.
        let _ = self.swim.add_broadcast(&broadcast.encode());
    }

    /// Takes news from another agent, and passes on what is new.
    pub(super) fn handle_broadcast(&mut self, broadcast: MemberBroadcast) {
        if BROADCAST_BYTES_MAX < broadcast.encode().len() {
            return;
        }
        if broadcast.name != self.swim.identity().name {
            if self.roster.apply_broadcast(&broadcast, self.outbox.now) {
                self.is_list_dirty = true;
                self.queue_broadcast(&broadcast);
                self.check_member_node_id(&broadcast.name);
            }
            return;
        }
        if let Some(tags) = broadcast.tags
            && (self.local.tags.version < tags.version
                || self.local.tags.version == tags.version && self.local.tags != tags)
        {
            // An earlier run of this agent said so, by a clock that was ahead.
            self.local.tags.version = tags.version + 1;
            self.broadcast_tags();
        }
        let generation = self.swim.identity().generation;
        if Some(generation) <= broadcast.left
            && matches!(self.local.state, LocalMemberState::Active)
        {
            // Somebody had this agent removed that did not know it to be alive.
            self.local.renew_above = Some(generation);
        }
    }

    /// Fires an event, and returns the Lamport time that it got.
    pub(in crate::gossip) fn fire_event(
        &mut self,
        event: WireUserEvent,
        now: Now,
    ) -> Result<u64, GossipError> {
        self.outbox.now = now;
        if !matches!(self.local.state, LocalMemberState::Active | LocalMemberState::DeclaredDead) {
            return Err(GossipError::Left);
        }
        Ok(self.user_events.fire(event, &mut self.swim))
    }

    /// Tells the others that this agent leaves. Once [`is_leave_acknowledged`](Self::is_leave_acknowledged), call
    /// [`finish_leave`](Self::finish_leave).
    pub(in crate::gossip) fn start_leave(&mut self, now: Now) {
        self.outbox.now = now;
        if self.rival().is_some() {
            // The others count on another agent of its name.
            return self.finish_leave(now);
        }
        let alive = self.roster.with_status(MemberStatus::Alive).map(|member| member.name.clone());
        self.local.state = LocalMemberState::Leaving(LeaveState(alive.collect()));
        self.local.leaving_since = Some(now);
        self.is_list_dirty = true;
        self.announce_leave();
    }

    pub(super) fn announce_leave(&mut self) {
        let LocalMemberState::Leaving(LeaveState(unconfirmed)) = &self.local.state else { return };
        let entries =
            unconfirmed.iter().take(LEAVE_BATCH_MAX).filter_map(|name| self.roster.get(name));
        let members: Vec<MemberIdentity> =
            entries.filter_map(|entry| Some(entry.swim.as_ref()?.id().clone())).collect();
        let local = self.swim.identity().clone();
        let broadcast = MemberBroadcast::leave_notice(&local.name, local.generation, false);
        self.send_down_notices(&members, &Message::Gossip, |_| local.clone(), Some(&broadcast));
        self.outbox.schedule(TimerEvent::AnnounceLeave, LEAVE_RETRY_PERIOD);
    }

    /// Notes who answers that this agent does not count any more. Nothing else matters now.
    pub(super) fn record_leave_ack(&mut self, datagram: &GossipDatagram<'_>) {
        if let LocalMemberState::Leaving(LeaveState(unconfirmed)) = &mut self.local.state
            && datagram.is_turn_undead
        {
            unconfirmed.remove(&datagram.source.name);
        }
    }

    /// Whether the leave takes longer than a UDP round trip may. A leaving agent sends no probes, so this is its only sign
    /// of a blocked port.
    pub(super) fn is_leave_overdue(&self) -> bool {
        let is_overdue = |since| self.timing.probe_timeout <= self.outbox.now.since(since);
        self.local.leaving_since.is_some_and(is_overdue)
    }

    /// Whether a timer of foca counts while this agent leaves: user events still have to spread.
    pub(super) fn should_skip_timer(&self, timer: &Timer<MemberIdentity>) -> bool {
        self.local.is_leaving() && !matches!(timer, Timer::PeriodicGossip(_))
    }

    pub(in crate::gossip) fn is_leave_acknowledged(&self) -> bool {
        let is_drained = self.swim.num_members() == 0 || self.swim.custom_broadcast_backlog() == 0;
        let is_confirmed = |LeaveState(unconfirmed): &LeaveState| unconfirmed.is_empty();
        !matches!(&self.local.state, LocalMemberState::Leaving(leave) if !is_confirmed(leave) || !is_drained)
    }

    pub(in crate::gossip) fn has_left(&self) -> bool {
        matches!(self.local.state, LocalMemberState::Left)
    }

    /// Is silent from now on.
    pub(in crate::gossip) fn finish_leave(&mut self, now: Now) {
        self.outbox.now = now;
        self.local.state = LocalMemberState::Left;
        self.is_list_dirty = true;
        let _ = self.swim.leave_cluster(&mut IncarnationCapture(0));
        self.outbox.timers.clear();
    }

    /// Has a failed member count as one that left, or vanish.
    pub(in crate::gossip) fn force_leave(
        &mut self,
        name: &NodeName,
        is_pruned: bool,
        now: Now,
    ) -> Result<(), GossipError> {
        self.outbox.now = now;
        let entry = self.roster.get(name);
        let member = entry.and_then(|entry| Some((entry.swim.as_ref()?, entry.status()?)));
        match member {
            None => Err(GossipError::UnknownMember(name.clone())),
            Some((_, MemberStatus::Alive | MemberStatus::Leaving)) => {
                Err(GossipError::MemberAlive(name.clone()))
            }
            Some((swim, MemberStatus::Failed | MemberStatus::Left)) => {
                let broadcast =
                    MemberBroadcast::leave_notice(name, swim.id().generation, is_pruned);
                self.handle_broadcast(broadcast);
                Ok(())
            }
        }
    }

    /// Encodes a datagram without updates, bypassing foca.
    pub(super) fn encode_header_only(
        &mut self,
        dst: MemberIdentity,
        message: Message<MemberIdentity>,
    ) -> Option<Vec<u8>> {
        let (src, src_incarnation) = (self.swim.identity().clone(), self.local_incarnation());
        let mut bytes = Vec::new();
        SwimCodec.encode_header(&Header { src, src_incarnation, dst, message }, &mut bytes).ok()?;
        Some(self.outbox.datacenter_hash().wrap_message(&bytes))
    }

    /// Tells members, past foca, that an identity is dead: their own, or that of this agent.
    pub(super) fn send_down_notices(
        &mut self,
        members: &[MemberIdentity],
        message: &Message<MemberIdentity>,
        down_identity: impl Fn(&MemberIdentity) -> MemberIdentity,
        broadcast: Option<&MemberBroadcast>,
    ) {
        if members.is_empty() {
            return;
        }
        let src_incarnation = self.local_incarnation();
        for member in members {
            let (src, dst) = (self.swim.identity().clone(), member.clone());
            let header = Header { src, src_incarnation, dst, message: message.clone() };
            let mut bytes = Vec::new();
            let written = SwimCodec.encode_header(&header, &mut bytes).and_then(|()| {
                bytes.put_u16(1);
                SwimCodec.encode_member(&foca::Member::down(down_identity(member)), &mut bytes)
            });
            if let Some(broadcast) = broadcast.map(MemberBroadcast::encode) {
                bytes.put_u16(u16::try_from(broadcast.len()).unwrap_or_default());
                bytes.put_slice(&broadcast);
            }
            // Nothing in it can fail to be written to memory.
            if written.is_ok() {
                self.outbox.send_to(member.clone(), &bytes);
            }
        }
    }
}

/// Takes what foca sends, and keeps its incarnation.
pub(super) struct IncarnationCapture(pub(super) foca::Incarnation);

impl Runtime<MemberIdentity> for IncarnationCapture {
    fn notify(&mut self, _: Notification<'_, MemberIdentity>) {}

    fn send_to(&mut self, _: MemberIdentity, message: &[u8]) {
        let header = foca::Codec::decode_header(&mut SwimCodec, message);
        self.0 = header.map_or(0, |header| header.src_incarnation);
    }

    fn submit_after(&mut self, _: Timer<MemberIdentity>, _: Duration) {}
}

/// The longest news, in bytes: a name, tags, and what stands around them.
const BROADCAST_BYTES_MAX: usize = 1_024;

/// Time between two letters to a member that did not confirm. The answer comes to the second one at the earliest.
const LEAVE_RETRY_PERIOD: Duration = Duration::from_millis(50);

/// Members that are told at one time.
const LEAVE_BATCH_MAX: usize = 256;
