//! Resolves conflicts with agents that have this agent's name or node ID, in favor of the existing
//! member.
//!
//! A starting agent does not announce itself until it has received the pool's state. If another
//! agent (the *rival*) has its name or node ID, it polls the rival directly, and asks other members
//! (*witnesses*) whether they see it. A rival that responds keeps the identity: the newcomer
//! yields, logs the conflict, and joins once the rival has been gone for a while. A rival that is
//! already gone, such as an earlier run of this agent at another address, loses the identity
//! immediately. A witness may be cut off itself, so its report applies only if no other contradicts it.
//!
//! If both agents are already members, the newer one wins. This happens when two pools merge, or
//! when one agent runs a version without this check. SWIM has no other way to distinguish them.

use std::net::SocketAddr;
use std::time::Duration;

use foca::{Identity, State};
use lictor_base::model::cluster::member::MemberStatus;
use lictor_base::model::cluster::name_claim::NameClaim;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::local::{IncarnationCapture, LocalMemberState};
use crate::gossip::membership::outbox::TimerEvent;
use crate::gossip::membership::{
    CATCH_UP_WAIT, ExchangeOutcome, ExchangePurpose, GossipAction, Membership,
};
use crate::gossip::wire::{MemberFilter, MemberRecord, VersionedTags};

/// A conflict between two live agents that have the same name or node ID.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::gossip) struct IdentityConflict {
    pub(in crate::gossip) kind: ConflictKind,
    /// This agent's gossip address.
    pub(in crate::gossip) local: SocketAddr,
    pub(in crate::gossip) other: Claimant,
    /// Whether this agent, rather than the other one, stays out of the pool.
    pub(in crate::gossip) is_yielding: bool,
    /// Whether this agent is a server, whose data directory also has a Raft ID.
    pub(in crate::gossip) is_server: bool,
}

/// The identifier that two conflicting agents share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::gossip) enum ConflictKind {
    Name,
    /// The same node ID, typically on a cloned host.
    NodeId(String),
    /// The same name and node ID, typically on a cloned host that was not renamed.
    Both(String),
}

/// One of the agents in a name or node ID conflict.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::gossip) struct Claimant {
    pub(in crate::gossip) name: NodeName,
    pub(in crate::gossip) address: SocketAddr,
}

/// The state of an agent that stays out of the pool because another agent (the rival) has its name
/// or node ID.
pub(super) struct NameConflict {
    kind: ConflictKind,
    rival: MemberIdentity,
    /// Addresses of other members that this agent asks whether the agent with the same name or node
    /// ID is still alive.
    witnesses: Vec<SocketAddr>,
    started_at: Now,
    next_poll: Now,
    /// When the conflicting agent last responded.
    answered_at: Option<Now>,
    /// When any agent last reported the conflicting agent as alive.
    reported_alive_at: Now,
    /// Whether the most recently received member records list the agent with the same name or node
    /// ID as alive.
    is_reported_alive: bool,
    /// When a witness reported the conflicting agent as gone, unless it was reported alive since.
    reported_gone_at: Option<Now>,
    /// Whether the conflict is confirmed, i.e. both agents are alive, and has been logged.
    is_confirmed: bool,
}

impl Membership {
    /// Checks a received member record for another agent with this agent's name, or for a report
    /// that this agent is down. `tags` are the tags of the record, if known.
    pub(super) fn detect_name_conflict(
        &mut self,
        identity: &MemberIdentity,
        state: State,
        tags: Option<&VersionedTags>,
    ) {
        let local = self.swim.identity();
        if identity.name != local.name || self.local.is_leaving() {
            return;
        }
        if identity == local {
            if state == State::Down {
                self.local.renew_above = Some(0);
            }
            return;
        }
        let is_superseded = !local.win_addr_conflict(identity);
        let is_live_rival = state != State::Down
            && identity.address != local.address
            && self.local.departed_rival.as_ref() != Some(identity);
        if is_live_rival && (is_superseded || self.local.is_new) {
            let id = tags.and_then(|tags| self.shared_node_id(tags));
            self.withdraw_from_pool_on_conflict(
                identity,
                id.map_or(ConflictKind::Name, ConflictKind::Both),
            );
        } else if is_superseded {
            self.local.renew_above = Some(identity.generation);
        }
    }

    /// Checks whether a member has this agent's node ID, provided that it is alive and its tags are
    /// known.
    pub(super) fn check_for_duplicate_node_id(&mut self, name: &NodeName) {
        let Some(entry) = self.roster.get(name).filter(|entry| entry.is_active()) else { return };
        if let (Some(swim), Some(tags)) = (&entry.swim, &entry.tags) {
            let identity = swim.id().clone();
            let tags = tags.clone();
            self.detect_node_id_conflict(&identity, &tags);
        }
    }

    /// Checks whether the live member `identity` has this agent's node ID. If so, this agent
    /// withdraws from the pool. The exception is when this agent has already joined and has the
    /// higher generation (started later), in which case it stays.
    pub(super) fn detect_node_id_conflict(
        &mut self,
        identity: &MemberIdentity,
        tags: &VersionedTags,
    ) {
        let local = self.swim.identity();
        // A member at this agent's address is an earlier run of this agent under another name.
        let is_other = identity.name != local.name
            && identity.address != local.address
            && self.local.departed_rival.as_ref() != Some(identity);
        let is_newer = !self.local.is_new && local.win_addr_conflict(identity);
        if !is_other || is_newer || self.local.is_leaving() {
            return;
        }
        if let Some(id) = self.shared_node_id(tags) {
            self.withdraw_from_pool_on_conflict(identity, ConflictKind::NodeId(id));
        }
    }

    /// Returns this agent's node ID if `tags` have the same one.
    fn shared_node_id(&self, tags: &VersionedTags) -> Option<String> {
        let id = self.local.tags.values.node_id()?;
        (tags.values.node_id() == Some(id)).then(|| id.to_owned())
    }

    /// Withdraws from the pool until the conflicting agent is known to be gone.
    fn withdraw_from_pool_on_conflict(&mut self, rival: &MemberIdentity, kind: ConflictKind) {
        if matches!(self.local.state, LocalMemberState::Yielding(_)) {
            return;
        }
        if 0 < self.swim.num_members() {
            // On a name conflict, leave without sending a message: the other members store one
            // identity per name, and have already replaced this agent's with the newer one. On a
            // node ID conflict they list both agents, so they must be notified that this one is
            // leaving.
            let _ = match &kind {
                ConflictKind::Name | ConflictKind::Both(_) => {
                    self.swim.leave_cluster(&mut IncarnationCapture(0))
                }
                ConflictKind::NodeId(_) => self.swim.leave_cluster(&mut self.outbox),
            };
        }
        let now = self.outbox.now;
        self.local.state = LocalMemberState::Yielding(NameConflict {
            kind,
            rival: rival.clone(),
            witnesses: self.addresses_with_status(MemberStatus::Alive),
            started_at: now,
            next_poll: now,
            answered_at: None,
            reported_alive_at: now,
            is_reported_alive: false,
            reported_gone_at: None,
            is_confirmed: false,
        });
        self.is_list_dirty = true;
        self.outbox.schedule(TimerEvent::PollRival, Duration::ZERO);
    }

    /// Records whether `records` list the agent that has this agent's name or node ID as alive. If
    /// no other members are known that could be asked about that agent, picks some from `records`.
    pub(super) fn record_conflicting_agent_status(&mut self, records: &[MemberRecord]) {
        let LocalMemberState::Yielding(conflict) = &mut self.local.state else { return };
        let alive = records.iter().filter(|record| record.is_alive());
        let (rivals, others): (Vec<_>, Vec<_>) =
            alive.partition(|record| record.identity.name == conflict.rival.name);
        // A record with this agent's address describes its own previous run.
        let own_address = self.swim.identity().address;
        conflict.is_reported_alive = rivals.iter().any(|it| it.identity.address != own_address);
        if conflict.witnesses.is_empty() {
            let others = others.iter().map(|record| record.identity.address);
            conflict.witnesses = others.take(WITNESSES_MAX).collect();
        }
    }

    /// Treats a seed as a witness, and its member list, which has just been merged, as its first
    /// response. The addresses of all other witnesses may be outdated.
    pub(in crate::gossip) fn add_seed_as_witness(&mut self, name: &NodeName, address: SocketAddr) {
        let LocalMemberState::Yielding(NameConflict { rival, witnesses, .. }) =
            &mut self.local.state
        else {
            return;
        };
        if *name != rival.name && address != self.swim.identity().address {
            if !witnesses.contains(&address) {
                witnesses.insert(0, address);
            }
            self.handle_conflict_poll_outcome(false, ExchangeOutcome::Answered);
            self.handle_swim_notifications(None);
        }
    }

    /// Checks whether the conflicting agent is alive, by querying both the agent itself and a
    /// random other member, or several after one has reported it as gone.
    pub(super) fn poll_conflicting_agent(&mut self) {
        let now = self.outbox.now;
        let LocalMemberState::Yielding(conflict) = &mut self.local.state else { return };
        if now < conflict.next_poll {
            return;
        }
        let waited = now.since(conflict.started_at);
        // If the other agent has both this agent's name and its node ID but has never responded,
        // assume that it is this same host at its previous address. If this host were a clone, the
        // original would respond.
        let has_moved = matches!(conflict.kind, ConflictKind::Both(_))
            && conflict.answered_at.is_none()
            && MOVED_AFTER <= waited;
        if has_moved || SILENCE_MAX <= now.since(conflict.reported_alive_at) {
            return self.take_over_name_or_id(has_moved);
        }
        let (period, count) = match conflict.reported_gone_at {
            Some(_) => (SHORT_POLL_PERIOD, WITNESSES_MAX),
            None if conflict.is_confirmed => (POLL_PERIOD, 1),
            None => (SHORT_POLL_PERIOD, 1),
        };
        conflict.next_poll = now.after(period);
        let rival = conflict.rival.clone();
        let witnesses = self.rng.choose_multiple(conflict.witnesses.iter().copied(), count);
        self.outbox.schedule(TimerEvent::PollRival, period);
        if UNCONFIRMED_MAX <= waited {
            self.confirm_and_log_conflict();
        }
        let mut start_exchange = |to, filter, purpose| {
            let records = Vec::new();
            self.outbox.actions.push(GossipAction::Exchange { to, filter, records, purpose });
        };
        for witness in witnesses {
            start_exchange(
                witness,
                MemberFilter::One(rival.name.clone()),
                ExchangePurpose::Witness,
            );
        }
        let filter = MemberFilter::Rival(rival.name.clone());
        start_exchange(rival.address, filter, ExchangePurpose::Rival(rival));
    }

    /// Handles the outcome of a query about the agent that has this agent's name or node ID, and
    /// takes over the name or ID if that agent is gone. `is_direct` is set if that agent itself was
    /// queried, rather than another member. The response must already have been passed to
    /// `record_conflicting_agent_status`.
    pub(super) fn handle_conflict_poll_outcome(
        &mut self,
        is_direct: bool,
        outcome: ExchangeOutcome,
    ) {
        let now = self.outbox.now;
        let LocalMemberState::Yielding(conflict) = &mut self.local.state else { return };
        if std::mem::take(&mut conflict.is_reported_alive) && outcome == ExchangeOutcome::Answered {
            conflict.reported_alive_at = now;
            conflict.reported_gone_at = None;
            if is_direct {
                conflict.answered_at = Some(now);
                self.confirm_and_log_conflict();
            }
            return;
        }
        let is_gone = match outcome {
            ExchangeOutcome::Answered | ExchangeOutcome::Replaced => true,
            ExchangeOutcome::Refused => is_direct,
            ExchangeOutcome::HalfClosed | ExchangeOutcome::Silent => false,
        };
        // Allow a grace period, so that a conflicting agent that is only restarting keeps its
        // identity.
        let (since, grace) = match conflict.answered_at {
            Some(answered_at) => (answered_at, FREE_AFTER),
            None => (conflict.started_at, GONE_AFTER),
        };
        if !is_gone || now.since(since) < grace {
            return;
        }
        if is_direct || GONE_AFTER <= now.since(*conflict.reported_gone_at.get_or_insert(now)) {
            self.take_over_name_or_id(true);
        } else if now.after(SHORT_POLL_PERIOD) < conflict.next_poll {
            conflict.next_poll = now.after(SHORT_POLL_PERIOD);
            self.outbox.schedule(TimerEvent::PollRival, SHORT_POLL_PERIOD);
        }
    }

    /// Marks the conflict as confirmed, and logs it once.
    fn confirm_and_log_conflict(&mut self) {
        let LocalMemberState::Yielding(conflict) = &mut self.local.state else { return };
        if !std::mem::replace(&mut conflict.is_confirmed, true) {
            let kind = conflict.kind.clone();
            let other = Claimant::from_identity(&conflict.rival);
            self.report_conflict(kind, other, true);
        }
    }

    fn report_conflict(&mut self, kind: ConflictKind, other: Claimant, is_yielding: bool) {
        let local = self.swim.identity().address;
        self.outbox.actions.push(GossipAction::LogConflict(IdentityConflict {
            kind,
            local,
            other,
            is_yielding,
            is_server: self.local.tags.values.is_server(),
        }));
    }

    /// Ends a conflict by joining the pool with the name or node ID that the other agent used.
    /// `is_certain` is set if that agent is known to be gone rather than just unresponsive.
    fn take_over_name_or_id(&mut self, is_certain: bool) {
        let state = std::mem::replace(&mut self.local.state, LocalMemberState::Active);
        let LocalMemberState::Yielding(NameConflict {
            kind, rival, witnesses, answered_at, ..
        }) = state
        else {
            self.local.state = state;
            return;
        };
        if self.local.is_new && answered_at.is_some() {
            self.local.displaced_owner = Some((kind, Claimant::from_identity(&rival)));
        }
        self.rejoin_with_higher_generation(rival.generation);
        self.withdraw_if_address_lost();
        self.local.departed_rival = is_certain.then_some(rival);
        for witness in witnesses.into_iter().take(WITNESSES_MAX) {
            self.start_state_exchange(witness, MemberFilter::All, ExchangePurpose::Sync);
        }
    }

    /// Checks whether the agent that started a member list exchange has this agent's name or node
    /// ID. If this agent took them over while that agent was gone, it withdraws from the pool
    /// again. If the sender is a newcomer with this agent's name, only logs a warning.
    pub(super) fn detect_conflict_with_sender(
        &mut self,
        other: &MemberIdentity,
        filter: &MemberFilter,
    ) {
        let local = self.swim.identity();
        let claimant = Claimant::from_identity(other);
        let has_same_name = other.name == local.name && other.address != local.address;
        if !matches!(self.local.state, LocalMemberState::Active) {
            return;
        }
        // The name alone proves nothing: this agent may have called itself before its address changed.
        if matches!(filter, MemberFilter::Rival(name) if *name == local.name) {
            self.outbox.actions.push(GossipAction::RecordClaimant(other.address));
        }
        let displaced = self.local.displaced_owner.clone().filter(|(_, owner)| *owner == claimant);
        if let Some((kind, _)) = displaced {
            self.withdraw_from_pool_on_conflict(other, kind);
            let now = self.outbox.now;
            if let LocalMemberState::Yielding(conflict) = &mut self.local.state {
                conflict.answered_at = Some(now);
            }
            self.confirm_and_log_conflict();
        } else if has_same_name && self.local.logged_claimant.as_ref() != Some(&claimant) {
            self.local.logged_claimant = Some(claimant.clone());
            self.report_conflict(ConflictKind::Name, claimant, false);
        }
    }

    /// Returns whether this agent is still checking if an agent with its name or node ID is alive.
    pub(in crate::gossip) fn is_verifying_identity_conflict(&self) -> bool {
        matches!(&self.local.state, LocalMemberState::Yielding(conflict) if !conflict.is_confirmed)
    }

    /// Returns whether this agent must omit all other members from its member list, which applies
    /// to a client agent whose node ID another agent has. If it discovered the servers, its
    /// anti-entropy would deregister the other agent's services from the catalog.
    pub(super) fn should_hide_members_during_conflict(&self) -> bool {
        let LocalMemberState::Yielding(conflict) = &self.local.state else { return false };
        !self.local.tags.values.is_server() && conflict.kind != ConflictKind::Name
    }

    pub(in crate::gossip) fn name_claim(&self) -> NameClaim {
        match self.local.state {
            LocalMemberState::Yielding(_) => NameClaim::Yielded,
            _ if self.local.is_new => NameClaim::Unverified,
            _ => NameClaim::Held,
        }
    }

    /// Returns the agent that keeps this agent out of the pool, once it has responded itself.
    pub(in crate::gossip) fn live_rival(&self) -> Option<Claimant> {
        let LocalMemberState::Yielding(conflict) = &self.local.state else { return None };
        conflict.answered_at.map(|_| Claimant::from_identity(&conflict.rival))
    }

    /// Returns the conflicting agent that keeps this agent out of the pool, if any.
    pub(in crate::gossip) fn conflicting_agent(&self) -> Option<Claimant> {
        match &self.local.state {
            LocalMemberState::Yielding(conflict) => Some(Claimant::from_identity(&conflict.rival)),
            _ => None,
        }
    }

    /// Rejoins the pool under a new SWIM identity whose generation number exceeds both `generation`
    /// and the current one, so that the other members prefer it.
    pub(super) fn rejoin_with_higher_generation(&mut self, generation: u64) {
        if !matches!(self.local.state, LocalMemberState::Active | LocalMemberState::DeclaredDead) {
            return;
        }
        let local = self.swim.identity();
        let mut identity = local.with_generation(local.generation.max(generation) + 1);
        identity.address.set_ip(self.local.moved_to.unwrap_or(local.address.ip()));
        self.local.state = LocalMemberState::Active;
        self.detector.restart_checks();
        // Both calls fail only if the new identity cannot be encoded. It differs from the previous
        // one only in its generation and address, so it can.
        let _ = self.swim.change_identity(identity, &mut self.outbox);
        let _ = self.swim.apply_many(std::iter::empty(), true, &mut self.outbox);
        self.outbox.needs_full_refresh = true;
        // An agent that was declared dead was cut off, and has missed the broadcasts of that time.
        self.outbox.schedule(TimerEvent::CatchUp, CATCH_UP_WAIT);
    }

    /// Asks a member why this agent was declared dead: either by mistake, or because a newer agent
    /// has taken its name.
    pub(super) fn ask_why_declared_dead(&mut self, source: Option<SocketAddr>) {
        if !matches!(self.local.state, LocalMemberState::Active) {
            return;
        }
        let Some(to) = source.or_else(|| self.addresses_with_status(MemberStatus::Alive).pop())
        else {
            return self.rejoin_with_higher_generation(0);
        };
        self.local.state = LocalMemberState::DeclaredDead;
        self.start_state_exchange(
            to,
            MemberFilter::One(self.swim.identity().name.clone()),
            ExchangePurpose::DeathInquiry,
        );
    }

    /// Rejoins with a new SWIM identity after this agent has asked a member why it was declared
    /// dead. Does nothing if the response listed a newer agent with the same name, because this
    /// agent has then withdrawn from the pool.
    pub(super) fn rejoin_if_declared_dead(&mut self) {
        if matches!(self.local.state, LocalMemberState::DeclaredDead) {
            self.rejoin_with_higher_generation(0);
        }
    }
}

impl Claimant {
    fn from_identity(identity: &MemberIdentity) -> Self {
        Self { name: identity.name.clone(), address: identity.address }
    }
}

/// Interval between checks whether an agent with the same name or node ID is alive, until the
/// conflict is confirmed, and after a witness has reported it as gone. Otherwise `POLL_PERIOD` applies.
const SHORT_POLL_PERIOD: Duration = Duration::from_millis(250);

const POLL_PERIOD: Duration = Duration::from_secs(5);

/// How long to wait before taking over the name or node ID of a conflicting agent that appears to
/// be gone and has never responded, since it may be restarting. Witnesses have as long to
/// contradict each other.
const GONE_AFTER: Duration = Duration::from_millis(900);

/// Grace period before taking over the identity of a conflicting agent that has responded before.
/// Long enough for a reboot or a brief network outage.
const FREE_AFTER: Duration = Duration::from_secs(15);

/// Time to wait for an agent with the same name and node ID to respond, before assuming that this
/// host has changed its address.
const MOVED_AFTER: Duration = Duration::from_millis(2_500);

/// Time after which a conflict counts as confirmed and is logged, even if the conflicting agent has
/// not responded to this agent directly.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(10);

/// If no agent reports the conflicting agent as alive for this long, this agent takes over the name
/// or node ID. The conflict is detected again if later member records still list that agent.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Maximum number of members to ask about the conflicting agent.
const WITNESSES_MAX: usize = 8;
