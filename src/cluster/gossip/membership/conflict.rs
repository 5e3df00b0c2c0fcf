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
use crate::gossip::membership::outbox::Due;
use crate::gossip::membership::own::{Overheard, Standing};
use crate::gossip::membership::{Action, Contact, Membership, Purpose};
use crate::gossip::wire::{Record, Tags, Wanted};

/// Two live agents that cannot both be in the pool.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::gossip) struct IdentityConflict {
    pub(in crate::gossip) shared: SharedIdentity,
    /// Where this agent is.
    pub(in crate::gossip) own: SocketAddr,
    pub(in crate::gossip) other: Party,
    /// Whether this agent is the one that does not take part.
    pub(in crate::gossip) is_aside: bool,
}

/// What no two agents may share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::gossip) enum SharedIdentity {
    Name,
    /// Copies of one machine have it.
    NodeId(String),
    /// The same, where the copy was given no name of its own.
    Both(String),
}

/// An agent in a conflict.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::gossip) struct Party {
    pub(in crate::gossip) name: NodeName,
    pub(in crate::gossip) address: SocketAddr,
}

/// Why this agent stands aside, and what it has found out since.
pub(super) struct Contest {
    shared: SharedIdentity,
    rival: MemberIdentity,
    /// Agents that know whether the rival is there.
    witnesses: Vec<SocketAddr>,
    begun: Now,
    next_look: Now,
    /// When the rival answered last.
    answered_at: Option<Now>,
    /// When anybody last said that it is alive.
    named_at: Now,
    /// Whether the state that came last says so.
    is_named: bool,
    /// Whether it is certain that both live. The log says so then.
    is_settled: bool,
}

impl Membership {
    /// Listens for other agents of this agent's name, and for what others think of this one. `tags` are those of the
    /// other agent, if they are known.
    pub(super) fn hear_of_own_name(
        &mut self,
        identity: &MemberIdentity,
        state: State,
        tags: Option<&Tags>,
    ) {
        let own = self.swim.identity();
        if identity.name != own.name || self.own.is_leaving() {
            return;
        }
        if identity == own {
            if state == State::Down {
                self.own.renewal = Some(0);
            }
            return;
        }
        let is_beaten = !own.win_addr_conflict(identity);
        let is_there = state != State::Down
            && identity.address != own.address
            && self.own.cleared.as_ref() != Some(identity);
        if is_there && (is_beaten || self.own.is_new) {
            let id = self.own_node_id().filter(|id| node_id(tags) == Some(*id)).cloned();
            self.stand_aside(identity, id.map_or(SharedIdentity::Name, SharedIdentity::Both));
        } else if is_beaten {
            self.own.renewal = Some(identity.generation);
        }
    }

    /// Looks whether a member has the node id of this agent, as soon as it is alive and its tags are known.
    pub(super) fn compare_id_of(&mut self, name: &NodeName) {
        let Some(entry) = self.roster.get(name).filter(|entry| entry.is_active()) else { return };
        if let (Some(swim), Some(tags)) = (&entry.swim, &entry.tags) {
            let (identity, tags) = (swim.id().clone(), tags.clone());
            self.compare_id(&identity, &tags);
        }
    }

    /// The same for a member that is alive as another agent knows it.
    pub(super) fn compare_id(&mut self, identity: &MemberIdentity, tags: &Tags) {
        let own = self.swim.identity();
        // One at this agent's address is an earlier run of it, under another name.
        let is_other = identity.name != own.name
            && identity.address != own.address
            && self.own.cleared.as_ref() != Some(identity);
        let is_newer = !self.own.is_new && own.win_addr_conflict(identity);
        if !is_other || is_newer || self.own.is_leaving() {
            return;
        }
        if let Some(id) = self.own_node_id().filter(|id| node_id(Some(tags)) == Some(*id)).cloned()
        {
            self.stand_aside(identity, SharedIdentity::NodeId(id));
        }
    }

    fn own_node_id(&self) -> Option<&String> {
        node_id(Some(&self.own.tags))
    }

    /// Goes silent, until it is known whether the rival is there, and for as long as it is.
    fn stand_aside(&mut self, rival: &MemberIdentity, shared: SharedIdentity) {
        if matches!(self.own.standing, Standing::Aside(_)) {
            return;
        }
        if 0 < self.swim.num_members() {
            // Members that know two agents of a name speak of the newer one alone. That one of two with one node id is gone
            // has to be said.
            let _ = match &shared {
                SharedIdentity::Name | SharedIdentity::Both(_) => {
                    self.swim.leave_cluster(&mut Overheard(0))
                }
                SharedIdentity::NodeId(_) => self.swim.leave_cluster(&mut self.outbox),
            };
        }
        let now = self.outbox.now;
        self.own.standing = Standing::Aside(Contest {
            shared,
            rival: rival.clone(),
            witnesses: self.addresses(MemberStatus::Alive),
            begun: now,
            next_look: now,
            answered_at: None,
            named_at: now,
            is_named: false,
            is_settled: false,
        });
        self.is_list_old = true;
        self.outbox.remind(Due::Look, Duration::ZERO);
    }

    /// Notes what a state of another agent says of the rival.
    pub(super) fn note_rival(&mut self, records: &[Record]) {
        let Standing::Aside(contest) = &mut self.own.standing else { return };
        let alive = records.iter().filter(|record| record.is_alive());
        let (rivals, others): (Vec<_>, Vec<_>) =
            alive.partition(|record| record.identity.name == contest.rival.name);
        contest.is_named = !rivals.is_empty();
        if contest.witnesses.is_empty() {
            let others = others.iter().map(|record| record.identity.address);
            contest.witnesses = others.take(WITNESSES_MAX).collect();
        }
    }

    /// Asks the rival whether it is there, and another agent what it knows.
    pub(super) fn look(&mut self) {
        let now = self.outbox.now;
        let Standing::Aside(contest) = &mut self.own.standing else { return };
        if now < contest.next_look {
            return;
        }
        let waited = now.since(contest.begun);
        // A machine that moved to another address is not at the old one. Its copy is, and answers.
        let has_moved = matches!(contest.shared, SharedIdentity::Both(_))
            && contest.answered_at.is_none()
            && MOVED_AFTER <= waited;
        if has_moved || SILENCE_MAX <= now.since(contest.named_at) {
            return self.take_place(has_moved);
        }
        let pause = if contest.is_settled { LOOK_PERIOD } else { FIRST_LOOK_PERIOD };
        contest.next_look = now.after(pause);
        let (rival, witness) = (contest.rival.clone(), self.rng.choice(contest.witnesses.clone()));
        self.outbox.remind(Due::Look, pause);
        if UNCLEAR_MAX <= waited {
            self.settle_contest();
        }
        let wanted = Wanted::One(rival.name.clone());
        let mut ask = |to, purpose| {
            let (wanted, records) = (wanted.clone(), Vec::new());
            self.outbox.actions.push(Action::Exchange { to, wanted, records, purpose });
        };
        if let Some(witness) = witness {
            ask(witness, Purpose::Witness);
        }
        ask(rival.address, Purpose::Rival(rival));
    }

    /// Notes how a question about the rival ended, after the answer went through [`note_rival`](Self::note_rival).
    /// `is_direct` says whether the rival itself was asked.
    pub(super) fn hear_of_rival(&mut self, is_direct: bool, contact: Contact) {
        let now = self.outbox.now;
        let Standing::Aside(contest) = &mut self.own.standing else { return };
        if std::mem::take(&mut contest.is_named) && contact == Contact::Answered {
            contest.named_at = now;
            if is_direct {
                contest.answered_at = Some(now);
                self.settle_contest();
            }
            return;
        }
        let is_gone = match contact {
            Contact::Answered | Contact::Replaced => true,
            Contact::Refused => is_direct,
            Contact::HalfClosed | Contact::Silent => false,
        };
        // One that restarts has to get its place back.
        let (since, patience) = match contest.answered_at {
            Some(answered_at) => (answered_at, FREE_AFTER),
            None => (contest.begun, GONE_AFTER),
        };
        if is_gone && patience <= now.since(since) {
            self.take_place(true);
        }
    }

    /// Says that both live.
    fn settle_contest(&mut self) {
        let Standing::Aside(contest) = &mut self.own.standing else { return };
        if !std::mem::replace(&mut contest.is_settled, true) {
            let (shared, other) = (contest.shared.clone(), Party::of(&contest.rival));
            self.report(shared, other, true);
        }
    }

    fn report(&mut self, shared: SharedIdentity, other: Party, is_aside: bool) {
        let own = self.swim.identity().address;
        self.outbox.actions.push(Action::Report(IdentityConflict { shared, own, other, is_aside }));
    }

    /// Takes part from now on. `is_certain` says whether the rival is gone, or only silent.
    fn take_place(&mut self, is_certain: bool) {
        let standing = std::mem::replace(&mut self.own.standing, Standing::Member);
        let Standing::Aside(Contest { shared, rival, witnesses, answered_at, .. }) = standing
        else {
            self.own.standing = standing;
            return;
        };
        if self.own.is_new && answered_at.is_some() {
            self.own.lent = Some((shared, Party::of(&rival)));
        }
        self.come_back(rival.generation);
        self.own.cleared = is_certain.then_some(rival);
        for witness in witnesses.into_iter().take(WITNESSES_MAX) {
            self.exchange(witness, Wanted::All, Purpose::Sync);
        }
    }

    /// Meets an agent that asks something: the one that had this agent's place before, or one that wants it.
    pub(super) fn meet(&mut self, other: &MemberIdentity) {
        let (own, party) = (self.swim.identity(), Party::of(other));
        let is_namesake = other.name == own.name && other.address != own.address;
        if !matches!(self.own.standing, Standing::Member) {
            return;
        }
        let lent = self.own.lent.clone().filter(|(_, owner)| *owner == party);
        if let Some((shared, _)) = lent {
            self.stand_aside(other, shared);
            let now = self.outbox.now;
            if let Standing::Aside(contest) = &mut self.own.standing {
                contest.answered_at = Some(now);
            }
            self.settle_contest();
        } else if is_namesake && self.own.namesake.as_ref() != Some(&party) {
            self.own.namesake = Some(party.clone());
            self.report(SharedIdentity::Name, party, false);
        }
    }

    /// Whether this agent waits for word of an agent with its name or node id.
    pub(in crate::gossip) fn is_undecided(&self) -> bool {
        matches!(&self.own.standing, Standing::Aside(contest) if !contest.is_settled)
    }

    /// Whether this agent may not know the servers: with the node id of its rival, it would take that one's services out of
    /// the catalog.
    pub(super) fn is_shut_out(&self) -> bool {
        let is_server = self.own.tags.values.get("role").is_some_and(|role| role == "consul");
        let Standing::Aside(contest) = &self.own.standing else { return false };
        !is_server && contest.shared != SharedIdentity::Name
    }

    /// The agent for which this one stands aside.
    pub(in crate::gossip) fn rival(&self) -> Option<Party> {
        match &self.own.standing {
            Standing::Aside(contest) => Some(Party::of(&contest.rival)),
            _ => None,
        }
    }

    /// Returns to the pool under a new identity, which replaces all up to a generation.
    pub(super) fn come_back(&mut self, generation: u64) {
        if !matches!(self.own.standing, Standing::Member | Standing::Asking) {
            return;
        }
        let own = self.swim.identity();
        let identity = own.renewed(own.generation.max(generation) + 1);
        self.own.standing = Standing::Member;
        // Both fail only where the identity cannot be encoded, and the one before could.
        let _ = self.swim.change_identity(identity, &mut self.outbox);
        let _ = self.swim.apply_many(std::iter::empty(), true, &mut self.outbox);
        self.outbox.has_changed = true;
    }

    /// Others take this agent for dead. Either they were wrong, or its name has a newer owner.
    pub(super) fn ask_why_dead(&mut self, source: Option<SocketAddr>) {
        if !matches!(self.own.standing, Standing::Member) {
            return;
        }
        let Some(to) = source.or_else(|| self.addresses(MemberStatus::Alive).pop()) else {
            return self.come_back(0);
        };
        self.own.standing = Standing::Asking;
        self.exchange(to, Wanted::One(self.swim.identity().name.clone()), Purpose::Return);
    }

    /// Whoever was asked said nothing of a newer agent: this one would stand aside.
    pub(super) fn end_return(&mut self) {
        if matches!(self.own.standing, Standing::Asking) {
            self.come_back(0);
        }
    }
}

impl Party {
    fn of(identity: &MemberIdentity) -> Self {
        Self { name: identity.name.clone(), address: identity.address }
    }
}

fn node_id(tags: Option<&Tags>) -> Option<&String> {
    tags?.values.get(NODE_ID_TAG)
}

/// Consul's key of the node id among the tags.
const NODE_ID_TAG: &str = "id";

/// Time between two looks until it is known whether the rival is there, and after that.
const FIRST_LOOK_PERIOD: Duration = Duration::from_millis(250);

const LOOK_PERIOD: Duration = Duration::from_secs(5);

/// How long the ports of a rival are closed before its place is free: an agent that restarts opens them again.
const GONE_AFTER: Duration = Duration::from_millis(900);

/// The same for one that was there when this agent came: its machine may restart, or its link be off for a while.
const FREE_AFTER: Duration = Duration::from_secs(15);

/// How long a machine that moved may be sought at its old address.
const MOVED_AFTER: Duration = Duration::from_millis(2_500);

/// How long a rival may be alive for others and silent here before this agent's log speaks of it.
const UNCLEAR_MAX: Duration = Duration::from_secs(10);

/// After how long without any word of the rival this agent goes on alone. It asks again as soon as it meets others.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Agents that are asked about the rival.
const WITNESSES_MAX: usize = 8;
