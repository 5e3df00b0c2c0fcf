//! Manages this agent's own tags and membership state, and how they are announced to other members.
//!
//! A leaving agent notifies each member directly, and retries until the member acknowledges.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BufMut as _;
use foca::{Codec as _, Header, Message, Notification, Runtime, State, Timer};
use lictor_base::model::cluster::member::{Member, MemberStatus, MemberTags};
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::gossip::GossipError;
use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::budget::RECORD_BYTES;
use crate::gossip::membership::conflict::{Claimant, ConflictKind, NameConflict};
use crate::gossip::membership::outbox::TimerEvent;
use crate::gossip::membership::{BACKLOG_MAX, CATCH_UP_WAIT, Membership};
use crate::gossip::wire::{
    GossipDatagram, MemberBroadcast, MemberRecord, SwimCodec, VersionedTags, WireUserEvent,
};

/// This agent's own tags and membership state.
pub(super) struct LocalMember {
    pub(super) tags: VersionedTags,
    pub(super) state: LocalMemberState,
    /// Set until this agent has first received another agent's member list. Until then it does not
    /// announce itself, because its name or node ID may be in use.
    pub(super) is_new: bool,
    /// Set if this agent must rejoin under a new SWIM identity, for example because it was declared
    /// dead. The new generation number must exceed this value.
    pub(super) renew_above: Option<u64>,
    /// An agent with this agent's name or node ID that is known to be gone, even if other members
    /// still list it as alive.
    pub(super) departed_rival: Option<MemberIdentity>,
    /// The agent whose name or node ID this agent has taken over. If that agent returns, this agent
    /// withdraws from the pool again.
    pub(super) displaced_owner: Option<(ConflictKind, Claimant)>,
    /// The last agent logged for claiming this agent's name, to avoid repeating the warning.
    pub(super) logged_claimant: Option<Claimant>,
    /// The address for all further identities, if the agent has moved since its start.
    pub(super) moved_to: Option<IpAddr>,
    /// When this agent announced its leave.
    pub(super) leaving_since: Option<Now>,
    /// How many more times the tags are sent to the servers. A timer is pending unless this is zero.
    tag_deliveries_left: u8,
}

pub(super) enum LocalMemberState {
    Active,
    /// This agent was declared dead, and is asking another member why.
    DeclaredDead,
    /// Another agent has the same name or node ID. This agent stays out of the pool while that
    /// agent is alive.
    Yielding(NameConflict),
    /// The host lacks the advertised address, so this agent only exchanges member lists.
    AddressLost,
    Leaving(LeaveState),
    Left,
}

/// The members that have not yet acknowledged this agent's leave.
pub(super) struct LeaveState(BTreeSet<NodeName>);

impl LocalMember {
    pub(super) fn new(tags: &MemberTags, generation: u64) -> Self {
        let tags = VersionedTags { version: generation, values: Arc::new(tags.clone()) };
        Self {
            tags,
            state: LocalMemberState::Active,
            is_new: true,
            renew_above: None,
            departed_rival: None,
            displaced_owner: None,
            logged_claimant: None,
            moved_to: None,
            leaving_since: None,
            tag_deliveries_left: 0,
        }
    }

    /// Returns whether this agent is leaving or has left. Identity conflicts are then ignored.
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
            LocalMemberState::Active
            | LocalMemberState::DeclaredDead
            | LocalMemberState::AddressLost => MemberStatus::Alive,
            // An agent that could never join, because another agent has its name or node ID, still
            // shows itself as alive in its own member list.
            LocalMemberState::Yielding(_) if self.local.is_new => MemberStatus::Alive,
            LocalMemberState::Yielding(_) | LocalMemberState::Left => MemberStatus::Left,
            LocalMemberState::Leaving(_) => MemberStatus::Leaving,
        }
    }

    /// Returns this agent's record for state exchanges, or `None` if it is not currently a member.
    pub(super) fn local_record(&mut self) -> Option<MemberRecord> {
        let left = match self.local.state {
            LocalMemberState::Active => None,
            // The tags carry the reason to the other members.
            LocalMemberState::AddressLost => {
                return Some(MemberRecord { state: State::Down, ..self.build_local_record(None) });
            }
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

    /// Returns this agent's SWIM incarnation number. The SWIM library (foca) has no accessor for
    /// it, so it is read from a message that foca generates and that is never sent.
    pub(super) fn local_incarnation(&mut self) -> foca::Incarnation {
        let mut capture = IncarnationCapture(0);
        let _ = self.swim.announce(self.swim.identity().clone(), &mut capture);
        capture.0
    }

    pub(in crate::gossip) fn set_tags(&mut self, tags: MemberTags, now: Now) {
        self.outbox.now = now;
        self.local.tags =
            VersionedTags { version: self.local.tags.version + 1, values: Arc::new(tags) };
        self.is_list_dirty = true;
        self.broadcast_tags();
        self.schedule_tag_delivery();
    }

    /// Sends this agent's tags to the members that it has just found.
    pub(super) fn announce_join(&mut self) {
        self.broadcast_tags();
        // A datagram would show a withdrawn agent as alive. The catch-up sends its record instead.
        if !matches!(self.local.state, LocalMemberState::AddressLost) {
            let _ = self.swim.gossip(&mut self.outbox);
        }
        self.outbox.schedule(TimerEvent::CatchUp, CATCH_UP_WAIT);
        if self.is_large_pool() {
            // This agent may have contacted only one server.
            self.schedule_tag_delivery();
        }
    }

    pub(super) fn schedule_tag_delivery(&mut self) {
        if std::mem::replace(&mut self.local.tag_deliveries_left, TAG_DELIVERIES) == 0 {
            self.outbox.schedule(TimerEvent::DeliverTags, Duration::ZERO);
        }
    }

    /// Sends this agent's tags directly to the servers, which learn of its problems from them. A
    /// broadcast alone can be spent on unreachable members, or omitted for lack of budget.
    pub(super) fn deliver_tags_to_servers(&mut self) {
        self.local.tag_deliveries_left = self.local.tag_deliveries_left.saturating_sub(1);
        if 0 < self.local.tag_deliveries_left {
            self.outbox.schedule(TimerEvent::DeliverTags, CATCH_UP_WAIT);
        }
        if !matches!(self.local.state, LocalMemberState::Active) || self.local.is_new {
            return;
        }
        let local = self.build_local_record(None).to_swim_member();
        let broadcast = MemberBroadcast::tags_update(&local.id().name, self.local.tags.clone());
        self.send_to_servers(&local, Some(&broadcast));
    }

    pub(super) fn send_to_servers(
        &mut self,
        update: &foca::Member<MemberIdentity>,
        broadcast: Option<&MemberBroadcast>,
    ) {
        let servers: Vec<_> =
            self.roster.live_servers().take(SERVER_RECIPIENTS_MAX).cloned().collect();
        self.outbox
            .charge(servers.len() * (RECORD_BYTES + broadcast.map_or(0, |it| it.encode().len())));
        self.send_member_updates(&servers, &Message::Gossip, |_| update.clone(), broadcast);
    }

    pub(super) fn broadcast_tags(&mut self) {
        let broadcast =
            MemberBroadcast::tags_update(&self.swim.identity().name, self.local.tags.clone());
        self.queue_broadcast(&broadcast);
    }

    /// Queues a broadcast for foca to piggyback on outgoing datagrams.
    pub(super) fn queue_broadcast(&mut self, broadcast: &MemberBroadcast) {
        // Fails only if the broadcast exceeds a datagram, which `handle_broadcast` and `GossipPool`
        // prevent.
        let _ = self.swim.add_broadcast(&broadcast.encode());
    }

    /// Applies a broadcast, and rebroadcasts it if it is new.
    pub(super) fn handle_broadcast(&mut self, broadcast: MemberBroadcast) {
        if BROADCAST_BYTES_MAX < broadcast.encode().len() {
            return;
        }
        if broadcast.name != self.swim.identity().name {
            if self.roster.apply_broadcast_if_newer(&broadcast, self.outbox.now) {
                self.is_list_dirty = true;
                let has_client_tags =
                    broadcast.tags.as_ref().is_some_and(|it| !it.values.is_server());
                if !has_client_tags || self.swim.custom_broadcast_backlog() < BACKLOG_MAX {
                    self.queue_broadcast(&broadcast);
                }
                self.check_for_duplicate_node_id(&broadcast.name);
            }
            return;
        }
        if let Some(tags) = broadcast.tags
            && (self.local.tags.version < tags.version
                || self.local.tags.version == tags.version && self.local.tags != tags)
        {
            // The broadcast carries tags from an earlier run of this agent, with a version that is
            // not lower than the current one because the clock was ahead then. Raise the version of
            // the current tags, so that the other members prefer them.
            self.local.tags.version = tags.version + 1;
            self.broadcast_tags();
        }
        let generation = self.swim.identity().generation;
        if Some(generation) <= broadcast.left
            && matches!(self.local.state, LocalMemberState::Active)
        {
            // This agent was force-removed although it is alive. Rejoin with a new identity.
            self.local.renew_above = Some(generation);
        }
    }

    /// Fires a user event and returns its Lamport time.
    pub(in crate::gossip) fn fire_event(
        &mut self,
        event: WireUserEvent,
        now: Now,
    ) -> Result<u64, GossipError> {
        self.outbox.now = now;
        if !matches!(self.local.state, LocalMemberState::Active | LocalMemberState::DeclaredDead) {
            return Err(GossipError::Left);
        }
        Ok(self.user_events.broadcast_local_event(event, &mut self.swim))
    }

    /// Announces that this agent is leaving. Once
    /// [`is_leave_acknowledged`](Self::is_leave_acknowledged) returns `true`, call
    /// [`finish_leave`](Self::finish_leave).
    pub(in crate::gossip) fn start_leave(&mut self, now: Now) {
        self.outbox.now = now;
        if self.conflicting_agent().is_some() {
            // Do not announce the leave: another agent has this agent's name or node ID, and the
            // other members would apply the announcement to that agent.
            return self.finish_leave(now);
        }
        let alive = self
            .roster
            .identities_with_status(MemberStatus::Alive)
            .map(|member| member.name.clone());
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
        let broadcast = MemberBroadcast::leave_announcement(&local.name, local.generation, false);
        self.send_member_updates(
            &members,
            &Message::Gossip,
            |_| foca::Member::down(local.clone()),
            Some(&broadcast),
        );
        self.outbox.schedule(TimerEvent::AnnounceLeave, LEAVE_RETRY_PERIOD);
    }

    /// Checks whether a received datagram acknowledges this agent's leave, and records it if so. A
    /// member acknowledges by replying that it considers this agent down.
    pub(super) fn record_leave_ack(&mut self, datagram: &GossipDatagram<'_>) {
        if let LocalMemberState::Leaving(LeaveState(unconfirmed)) = &mut self.local.state
            && datagram.is_turn_undead
        {
            unconfirmed.remove(&datagram.source.name);
        }
    }

    /// Returns whether some member has not acknowledged this agent's leave within the probe
    /// timeout. A leaving agent sends no probes, so this is its only sign that UDP is blocked and
    /// that it should use TCP.
    pub(super) fn is_leave_ack_overdue(&self) -> bool {
        let is_overdue = |since| self.timing.probe_timeout <= self.outbox.now.since(since);
        self.local.leaving_since.is_some_and(is_overdue)
    }

    /// Returns whether to ignore a foca timer. A leaving agent runs only periodic gossip, so that
    /// pending user events still propagate.
    pub(super) fn should_skip_timer_while_leaving(&self, timer: &Timer<MemberIdentity>) -> bool {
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

    /// Completes the leave and cancels all timers. The agent sends no further messages.
    pub(in crate::gossip) fn finish_leave(&mut self, now: Now) {
        self.outbox.now = now;
        self.local.state = LocalMemberState::Left;
        self.is_list_dirty = true;
        let _ = self.swim.leave_cluster(&mut IncarnationCapture(0));
        self.outbox.timers.clear();
    }

    /// Marks a failed member as left. If `is_pruned` is set, also removes it from the member list.
    pub(in crate::gossip) fn force_leave(
        &mut self,
        name: &NodeName,
        is_pruned: bool,
        now: Now,
    ) -> Result<(), GossipError> {
        self.outbox.now = now;
        self.detector.declare_dead_early(name, &mut self.swim, &mut self.outbox);
        self.handle_swim_notifications(None);
        let entry = self.roster.get(name);
        let member = entry.and_then(|entry| Some((entry.swim.as_ref()?, entry.status()?)));
        match member {
            None => Err(GossipError::UnknownMember(name.clone())),
            Some((_, MemberStatus::Alive | MemberStatus::Leaving)) => {
                Err(GossipError::MemberAlive(name.clone()))
            }
            Some((swim, MemberStatus::Failed | MemberStatus::Left)) => {
                let broadcast =
                    MemberBroadcast::leave_announcement(name, swim.id().generation, is_pruned);
                self.handle_broadcast(broadcast);
                Ok(())
            }
        }
    }

    /// Returns the members that were recently removed from the member list with `force_leave`.
    pub(in crate::gossip) fn pruned_members(&self) -> Vec<Member> {
        self.roster.pruned_members().collect()
    }

    /// Encodes a SWIM message as a datagram without any piggybacked membership updates. The message
    /// does not pass through foca's state machine.
    pub(super) fn encode_datagram_without_updates(
        &mut self,
        dst: MemberIdentity,
        message: Message<MemberIdentity>,
    ) -> Option<Vec<u8>> {
        let src = self.swim.identity().clone();
        let src_incarnation = self.local_incarnation();
        let mut bytes = Vec::new();
        SwimCodec.encode_header(&Header { src, src_incarnation, dst, message }, &mut bytes).ok()?;
        Some(self.outbox.datacenter_hash().build_datagram(&bytes))
    }

    /// Sends each of `members` a message with one membership update, without using foca's broadcast
    /// queue. `update` returns the update for each recipient.
    pub(super) fn send_member_updates(
        &mut self,
        members: &[MemberIdentity],
        message: &Message<MemberIdentity>,
        update: impl Fn(&MemberIdentity) -> foca::Member<MemberIdentity>,
        broadcast: Option<&MemberBroadcast>,
    ) {
        if members.is_empty() {
            return;
        }
        let src_incarnation = self.local_incarnation();
        for member in members {
            let src = self.swim.identity().clone();
            let dst = member.clone();
            let header = Header { src, src_incarnation, dst, message: message.clone() };
            let mut bytes = Vec::new();
            let written = SwimCodec.encode_header(&header, &mut bytes).and_then(|()| {
                bytes.put_u16(1);
                SwimCodec.encode_member(&update(member), &mut bytes)
            });
            if let Some(broadcast) = broadcast.map(MemberBroadcast::encode) {
                bytes.put_u16(u16::try_from(broadcast.len()).unwrap_or_default());
                bytes.put_slice(&broadcast);
            }
            // Encoding into a `Vec` cannot fail.
            if written.is_ok() {
                self.outbox.send(member, &bytes);
            }
        }
    }
}

/// A foca `Runtime` that sends nothing, and only records the SWIM incarnation number in the
/// messages that foca generates.
pub(super) struct IncarnationCapture(pub(super) foca::Incarnation);

impl Runtime<MemberIdentity> for IncarnationCapture {
    fn notify(&mut self, _: Notification<'_, MemberIdentity>) {}

    fn send_to(&mut self, _: MemberIdentity, message: &[u8]) {
        let header = foca::Codec::decode_header(&mut SwimCodec, message);
        self.0 = header.map_or(0, |header| header.src_incarnation);
    }

    fn submit_after(&mut self, _: Timer<MemberIdentity>, _: Duration) {}
}

/// Maximum encoded size of a broadcast: a name, tags and framing.
const BROADCAST_BYTES_MAX: usize = 1_024;

/// The second delivery follows a partition that is too short for any probe to reveal.
const TAG_DELIVERIES: u8 = 2;

/// More than a datacenter's servers, but it bounds the traffic in the WAN pool.
const SERVER_RECIPIENTS_MAX: usize = 9;

/// Interval at which a leave announcement is repeated to a member that has not acknowledged it. At
/// least two are needed: the first makes the member mark this agent as down, and only the second
/// triggers the acknowledging reply.
const LEAVE_RETRY_PERIOD: Duration = Duration::from_millis(50);

/// Maximum number of members to which this agent announces its leave in one round.
const LEAVE_BATCH_MAX: usize = 256;
