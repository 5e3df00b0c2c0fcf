//! Other agents with the name or the node id of this one → who was there stays.
//!
//! An agent that starts tells nothing of itself until it has heard what the pool knows. If another agent has its name or
//! its node id, it asks that one whether it is there, and others whether they see it. One that answers keeps its place: the
//! newcomer stands aside, says so in its log, and takes part as soon as the other one is gone for a while. One that is gone
//! was an earlier run of this agent at another address, say, and loses its place at once.
//!
//! Where both take part already, the newer one stays: two pools met, or one of the agents is of a version that does not
//! ask. SWIM has no other way to tell them apart.

use std::net::SocketAddr;
use std::time::Duration;

use foca::{Identity, State};
use lictor_base::model::member::MemberStatus;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::local::{IncarnationCapture, LocalMemberState};
use crate::gossip::membership::outbox::TimerEvent;
use crate::gossip::membership::{ExchangeOutcome, ExchangePurpose, GossipAction, Membership};
use crate::gossip::wire::{MemberFilter, MemberRecord, VersionedTags};

/// Two live agents that cannot both be in the pool.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::gossip) struct IdentityConflict {
    pub(in crate::gossip) kind: ConflictKind,
    /// Where this agent is.
    pub(in crate::gossip) local: SocketAddr,
    pub(in crate::gossip) other: Claimant,
    /// Whether this agent is the one that does not take part.
    pub(in crate::gossip) is_yielding: bool,
}

/// What no two agents may share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::gossip) enum ConflictKind {
    Name,
    /// Copies of one machine have it.
    NodeId(String),
    /// The same, where the copy was given no name of its own.
    Both(String),
}

/// An agent in a conflict.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::gossip) struct Claimant {
    pub(in crate::gossip) name: NodeName,
    pub(in crate::gossip) address: SocketAddr,
}

/// Why this agent stands aside, and what it has found out since.
pub(super) struct NameConflict {
    kind: ConflictKind,
    rival: MemberIdentity,
    /// Agents that know whether the rival is there.
    witnesses: Vec<SocketAddr>,
    started_at: Now,
    next_poll: Now,
    /// When the rival answered last.
    answered_at: Option<Now>,
    /// When anybody last said that it is alive.
    reported_alive_at: Now,
    /// Whether the state that came last says so.
    is_reported_alive: bool,
    /// Whether it is certain that both live. The log says so then.
    is_confirmed: bool,
}

impl Membership {
    /// Listens for other agents of this agent's name, and for what others think of this one. `tags` are those of the
    /// other agent, if they are known.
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
            let id = self.local_node_id().filter(|id| node_id_tag(tags) == Some(*id)).cloned();
            self.yield_to_rival(identity, id.map_or(ConflictKind::Name, ConflictKind::Both));
        } else if is_superseded {
            self.local.renew_above = Some(identity.generation);
        }
    }

    /// Looks whether a member has the node id of this agent, as soon as it is alive and its tags are known.
    pub(super) fn check_member_node_id(&mut self, name: &NodeName) {
        let Some(entry) = self.roster.get(name).filter(|entry| entry.is_active()) else { return };
        if let (Some(swim), Some(tags)) = (&entry.swim, &entry.tags) {
            let (identity, tags) = (swim.id().clone(), tags.clone());
            self.detect_node_id_conflict(&identity, &tags);
        }
    }

    /// The same for a member that is alive as another agent knows it.
    pub(super) fn detect_node_id_conflict(
        &mut self,
        identity: &MemberIdentity,
        tags: &VersionedTags,
    ) {
        let local = self.swim.identity();
        // One at this agent's address is an earlier run of it, under another name.
        let is_other = identity.name != local.name
            && identity.address != local.address
            && self.local.departed_rival.as_ref() != Some(identity);
        let is_newer = !self.local.is_new && local.win_addr_conflict(identity);
        if !is_other || is_newer || self.local.is_leaving() {
            return;
        }
        if let Some(id) =
            self.local_node_id().filter(|id| node_id_tag(Some(tags)) == Some(*id)).cloned()
        {
            self.yield_to_rival(identity, ConflictKind::NodeId(id));
        }
    }

    fn local_node_id(&self) -> Option<&String> {
        node_id_tag(Some(&self.local.tags))
    }

    /// Goes silent, until it is known whether the rival is there, and for as long as it is.
    fn yield_to_rival(&mut self, rival: &MemberIdentity, kind: ConflictKind) {
        if matches!(self.local.state, LocalMemberState::Yielding(_)) {
            return;
        }
        if 0 < self.swim.num_members() {
            // Members that know two agents of a name speak of the newer one alone. That one of two with one node id is gone
            // has to be said.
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
            is_confirmed: false,
        });
        self.is_list_dirty = true;
        self.outbox.schedule(TimerEvent::PollRival, Duration::ZERO);
    }

    /// Notes what a state of another agent says of the rival.
    pub(super) fn record_rival_status(&mut self, records: &[MemberRecord]) {
        let LocalMemberState::Yielding(conflict) = &mut self.local.state else { return };
        let alive = records.iter().filter(|record| record.is_alive());
        let (rivals, others): (Vec<_>, Vec<_>) =
            alive.partition(|record| record.identity.name == conflict.rival.name);
        conflict.is_reported_alive = !rivals.is_empty();
        if conflict.witnesses.is_empty() {
            let others = others.iter().map(|record| record.identity.address);
            conflict.witnesses = others.take(WITNESSES_MAX).collect();
        }
    }

    /// Asks the rival whether it is there, and another agent what it knows.
    pub(super) fn poll_rival(&mut self) {
        let now = self.outbox.now;
        let LocalMemberState::Yielding(conflict) = &mut self.local.state else { return };
        if now < conflict.next_poll {
            return;
        }
        let waited = now.since(conflict.started_at);
        // A machine that moved to another address is not at the old one. Its copy is, and answers.
        let has_moved = matches!(conflict.kind, ConflictKind::Both(_))
            && conflict.answered_at.is_none()
            && MOVED_AFTER <= waited;
        if has_moved || SILENCE_MAX <= now.since(conflict.reported_alive_at) {
            return self.claim_identity(has_moved);
        }
        let period = if conflict.is_confirmed { POLL_PERIOD } else { INITIAL_POLL_PERIOD };
        conflict.next_poll = now.after(period);
        let (rival, witness) =
            (conflict.rival.clone(), self.rng.choice(conflict.witnesses.clone()));
        self.outbox.schedule(TimerEvent::PollRival, period);
        if UNCONFIRMED_MAX <= waited {
            self.confirm_conflict();
        }
        let filter = MemberFilter::One(rival.name.clone());
        let mut start_exchange = |to, purpose| {
            let (filter, records) = (filter.clone(), Vec::new());
            self.outbox.actions.push(GossipAction::Exchange { to, filter, records, purpose });
        };
        if let Some(witness) = witness {
            start_exchange(witness, ExchangePurpose::Witness);
        }
        start_exchange(rival.address, ExchangePurpose::Rival(rival));
    }

    /// Notes how a question about the rival ended, after the answer went through [`record_rival_status`](Self::record_rival_status).
    /// `is_direct` says whether the rival itself was asked.
    pub(super) fn finish_rival_poll(&mut self, is_direct: bool, outcome: ExchangeOutcome) {
        let now = self.outbox.now;
        let LocalMemberState::Yielding(conflict) = &mut self.local.state else { return };
        if std::mem::take(&mut conflict.is_reported_alive) && outcome == ExchangeOutcome::Answered {
            conflict.reported_alive_at = now;
            if is_direct {
                conflict.answered_at = Some(now);
                self.confirm_conflict();
            }
            return;
        }
        let is_gone = match outcome {
            ExchangeOutcome::Answered | ExchangeOutcome::Replaced => true,
            ExchangeOutcome::Refused => is_direct,
            ExchangeOutcome::HalfClosed | ExchangeOutcome::Silent => false,
        };
        // One that restarts has to get its place back.
        let (since, grace) = match conflict.answered_at {
            Some(answered_at) => (answered_at, FREE_AFTER),
            None => (conflict.started_at, GONE_AFTER),
        };
        if is_gone && grace <= now.since(since) {
            self.claim_identity(true);
        }
    }

    /// Says that both live.
    fn confirm_conflict(&mut self) {
        let LocalMemberState::Yielding(conflict) = &mut self.local.state else { return };
        if !std::mem::replace(&mut conflict.is_confirmed, true) {
            let (kind, other) = (conflict.kind.clone(), Claimant::from_identity(&conflict.rival));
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
        }));
    }

    /// Takes part from now on. `is_certain` says whether the rival is gone, or only silent.
    fn claim_identity(&mut self, is_certain: bool) {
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
        self.renew_identity(rival.generation);
        self.local.departed_rival = is_certain.then_some(rival);
        for witness in witnesses.into_iter().take(WITNESSES_MAX) {
            self.start_exchange(witness, MemberFilter::All, ExchangePurpose::Sync);
        }
    }

    /// Meets an agent that asks something: the one that had this agent's place before, or one that wants it.
    pub(super) fn check_sender_conflict(&mut self, other: &MemberIdentity) {
        let (local, claimant) = (self.swim.identity(), Claimant::from_identity(other));
        let has_same_name = other.name == local.name && other.address != local.address;
        if !matches!(self.local.state, LocalMemberState::Active) {
            return;
        }
        let displaced = self.local.displaced_owner.clone().filter(|(_, owner)| *owner == claimant);
        if let Some((kind, _)) = displaced {
            self.yield_to_rival(other, kind);
            let now = self.outbox.now;
            if let LocalMemberState::Yielding(conflict) = &mut self.local.state {
                conflict.answered_at = Some(now);
            }
            self.confirm_conflict();
        } else if has_same_name && self.local.logged_claimant.as_ref() != Some(&claimant) {
            self.local.logged_claimant = Some(claimant.clone());
            self.report_conflict(ConflictKind::Name, claimant, false);
        }
    }

    /// Whether this agent waits for word of an agent with its name or node id.
    pub(in crate::gossip) fn is_conflict_pending(&self) -> bool {
        matches!(&self.local.state, LocalMemberState::Yielding(conflict) if !conflict.is_confirmed)
    }

    /// Whether this agent may not know the servers: with the node id of its rival, it would take that one's services out of
    /// the catalog.
    pub(super) fn should_hide_members(&self) -> bool {
        let is_server = self.local.tags.values.get("role").is_some_and(|role| role == "consul");
        let LocalMemberState::Yielding(conflict) = &self.local.state else { return false };
        !is_server && conflict.kind != ConflictKind::Name
    }

    /// The agent for which this one stands aside.
    pub(in crate::gossip) fn rival(&self) -> Option<Claimant> {
        match &self.local.state {
            LocalMemberState::Yielding(conflict) => Some(Claimant::from_identity(&conflict.rival)),
            _ => None,
        }
    }

    /// Returns to the pool under a new identity, which replaces all up to a generation.
    pub(super) fn renew_identity(&mut self, generation: u64) {
        if !matches!(self.local.state, LocalMemberState::Active | LocalMemberState::DeclaredDead) {
            return;
        }
        let local = self.swim.identity();
        let identity = local.with_generation(local.generation.max(generation) + 1);
        self.local.state = LocalMemberState::Active;
        // Both fail only where the identity cannot be encoded, and the one before could.
        let _ = self.swim.change_identity(identity, &mut self.outbox);
        let _ = self.swim.apply_many(std::iter::empty(), true, &mut self.outbox);
        self.outbox.needs_full_refresh = true;
    }

    /// Others take this agent for dead. Either they were wrong, or its name has a newer owner.
    pub(super) fn start_death_inquiry(&mut self, source: Option<SocketAddr>) {
        if !matches!(self.local.state, LocalMemberState::Active) {
            return;
        }
        let Some(to) = source.or_else(|| self.addresses_with_status(MemberStatus::Alive).pop())
        else {
            return self.renew_identity(0);
        };
        self.local.state = LocalMemberState::DeclaredDead;
        self.start_exchange(
            to,
            MemberFilter::One(self.swim.identity().name.clone()),
            ExchangePurpose::DeathInquiry,
        );
    }

    /// Whoever was asked said nothing of a newer agent: this one would stand aside.
    pub(super) fn finish_death_inquiry(&mut self) {
        if matches!(self.local.state, LocalMemberState::DeclaredDead) {
            self.renew_identity(0);
        }
    }
}

impl Claimant {
    fn from_identity(identity: &MemberIdentity) -> Self {
        Self { name: identity.name.clone(), address: identity.address }
    }
}

fn node_id_tag(tags: Option<&VersionedTags>) -> Option<&String> {
    tags?.values.get(NODE_ID_TAG)
}

/// Consul's key of the node id among the tags.
const NODE_ID_TAG: &str = "id";

/// Time between two looks until it is known whether the rival is there, and after that.
const INITIAL_POLL_PERIOD: Duration = Duration::from_millis(250);

const POLL_PERIOD: Duration = Duration::from_secs(5);

/// How long the ports of a rival are closed before its place is free: an agent that restarts opens them again.
const GONE_AFTER: Duration = Duration::from_millis(900);

/// The same for one that was there when this agent came: its machine may restart, or its link be off for a while.
const FREE_AFTER: Duration = Duration::from_secs(15);

/// How long a machine that moved may be sought at its old address.
const MOVED_AFTER: Duration = Duration::from_millis(2_500);

/// How long a rival may be alive for others and silent here before this agent's log speaks of it.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(10);

/// After how long without any word of the rival this agent goes on alone. It asks again as soon as it meets others.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Agents that are asked about the rival.
const WITNESSES_MAX: usize = 8;
