//! Starts, answers and merges state exchanges over streams: periodic syncs, liveness checks, rejoins and reconnects.

use std::net::SocketAddr;
use std::time::Duration;

use foca::{Message, State};
use lictor_base::model::member::MemberStatus;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::outbox::Due;
use crate::gossip::membership::own::Standing;
use crate::gossip::membership::reconnect::{choose_target, is_disputed};
use crate::gossip::membership::rejoin::{Acquaintance, PreviousMembers};
use crate::gossip::membership::roster::Fingerprint;
use crate::gossip::membership::{Action, Membership};
use crate::gossip::wire::{DatagramFault, News, Record, Wanted};

/// Why states are exchanged.
#[derive(Clone, Debug)]
pub(in crate::gossip) enum Purpose {
    /// To know what the other knows.
    Sync,
    /// To see whether a member is alive that does not answer.
    Check(MemberIdentity),
    /// To hear why this agent counts as dead.
    Return,
    /// To see whether an agent is there that has the name or node id of this one.
    Rival(MemberIdentity),
    /// To hear whether others see that one.
    Witness,
}

impl Purpose {
    /// Whether the agent that answered is not the one that was asked.
    pub(in crate::gossip) fn is_about_another(&self, answered: &NodeName) -> bool {
        matches!(self, Self::Check(asked) | Self::Rival(asked) if asked.name != *answered)
    }
}

/// How the other side took it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gossip) enum Contact {
    Answered,
    /// Another agent answered: this one took the place of the one that was asked.
    Replaced,
    /// Its ports are closed: no agent runs there.
    Refused,
    /// It takes no streams, and its machine did not say whether datagrams arrive: a kernel tells that seldom.
    HalfClosed,
    /// Neither an answer nor a refusal came in time.
    Silent,
}

impl Membership {
    /// What this agent knows, for another one.
    pub(in crate::gossip) fn records(&mut self, wanted: &Wanted) -> Vec<Record> {
        let now = self.outbox.now;
        let own = self.own_record().into_iter();
        match wanted {
            Wanted::One(name) if *name == self.swim.identity().name => own.collect(),
            Wanted::One(name) => own.chain(self.roster.record(name, now)).collect(),
            Wanted::Changes(checksum) if *checksum == self.checksum() => own.collect(),
            Wanted::All | Wanted::Changes(_) => own.chain(self.roster.records(now)).collect(),
        }
    }

    /// The same for all agents that know the same of all members.
    fn checksum(&self) -> u32 {
        let own = Fingerprint {
            identity: self.swim.identity(),
            status: self.own_status(),
            tags_version: self.own.tags.version,
        };
        self.roster.fingerprints().chain([own]).fold(0, |sum, one| sum.wrapping_add(one.hash()))
    }

    /// What this agent says first to another one: nothing, as long as it does not know whether it may take part.
    pub(in crate::gossip) fn introduction(&mut self) -> Vec<Record> {
        if self.own.is_new { Vec::new() } else { self.records(&Wanted::All) }
    }

    /// Takes over what another agent knows; what it is told in return.
    pub(in crate::gossip) fn answer(
        &mut self,
        sender: &MemberIdentity,
        records: Vec<Record>,
        wanted: &Wanted,
        now: Now,
    ) -> Result<Vec<Record>, DatagramFault> {
        self.refute_unstated_suspicion(wanted, &records);
        self.merge(records, now)?;
        self.meet(sender);
        Ok(self.records(wanted))
    }

    /// Raises this agent's incarnation if an exchange is a liveness check that lists it as alive.
    ///
    /// Versions without the fallback omit their suspicion from the check, and declare the member dead although it
    /// responded. A higher incarnation in the response refutes the suspicion.
    fn refute_unstated_suspicion(&mut self, wanted: &Wanted, records: &[Record]) {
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

    /// Takes over what another agent knows.
    pub(in crate::gossip) fn merge(
        &mut self,
        records: Vec<Record>,
        now: Now,
    ) -> Result<(), DatagramFault> {
        // Its own answer, where its address is among those that it joins, says nothing.
        let own = &self.swim.identity().name;
        let is_word = records.iter().any(|record| record.identity.name != *own);
        self.merge_part(records, now)?;
        if is_word && matches!(self.own.standing, Standing::Member) {
            self.own.is_new = false;
        }
        Ok(())
    }

    /// Takes over a part of what another agent knows.
    pub(in crate::gossip) fn merge_part(
        &mut self,
        records: Vec<Record>,
        now: Now,
    ) -> Result<(), DatagramFault> {
        self.outbox.now = now;
        self.outbox.timers.forgive_pause(now);
        self.refresh();
        self.admit(records.iter().map(|record| &record.identity.name))?;
        for record in &records {
            let tags = record.tags.as_ref();
            let state = if record.is_alive() { record.state } else { State::Down };
            self.hear_of_own_name(&record.identity, state, tags);
            if let Some(tags) = tags.filter(|_| record.is_alive()) {
                self.compare_id(&record.identity, tags);
            }
        }
        self.note_rival(&records);
        if self.own.is_new && self.rival().is_some() {
            // It does not take part.
            return Ok(());
        }
        // Who joins hears what the others know already, and does not have to tell them.
        let is_joining = self.swim.num_members() == 0;
        let event_time = records.iter().filter_map(|record| record.event_time).max();
        self.user_events.hear_time(event_time.unwrap_or_default(), now);
        let mut updates = Vec::new();
        let mut news = Vec::new();
        let mut gone = Vec::new();
        let mut disputed = Vec::new();
        for record in records {
            if is_disputed(&self.roster, &record) {
                disputed.push(record.identity.clone());
            } else if self.is_update(&record) {
                updates.push(record.to_member());
            }
            if record.forgotten_in_secs.is_some()
                && self.roster.get(&record.identity.name).is_none()
            {
                gone.push(record.clone());
            }
            let Record { identity: MemberIdentity { name, .. }, tags, left, .. } = record;
            news.extend(left.map(|generation| News::of_leave(&name, generation, false)));
            news.extend(tags.map(|tags| News::of_tags(&name, tags)));
        }
        let applied = self.swim.apply_many(updates.into_iter(), !is_joining, &mut self.outbox);
        for item in news {
            if is_joining && item.name != self.swim.identity().name {
                self.roster.note(&item, now);
            } else {
                self.take_news(item);
            }
        }
        self.outbox.has_changed = true;
        self.settle(None);
        self.tell_accused(&disputed);
        for record in gone {
            self.roster.date_as_others(&record, now);
        }
        Ok(applied?)
    }

    /// Whether SWIM is to hear of a record.
    fn is_update(&self, record: &Record) -> bool {
        let Some(swim) =
            self.roster.get(&record.identity.name).and_then(|entry| entry.swim.as_ref())
        else {
            // Of the own name, SWIM hears only suspicions: `own.rs` deals with all else.
            let is_own = record.identity.name == self.swim.identity().name;
            let is_suspicion = record.state == State::Suspect;
            let is_accused = is_suspicion && record.identity == *self.swim.identity();
            return !is_own || is_accused && self.rival().is_none();
        };
        *swim != record.to_member()
    }

    /// Notes how an exchange ended, after its answer was merged.
    pub(in crate::gossip) fn conclude(&mut self, purpose: &Purpose, contact: Contact, now: Now) {
        self.outbox.now = now;
        match purpose {
            Purpose::Sync => {}
            Purpose::Check(identity) => {
                self.detector.note_check(identity, contact, &mut self.swim, &mut self.outbox);
            }
            Purpose::Return => self.end_return(),
            Purpose::Rival(_) => self.hear_of_rival(true, contact),
            Purpose::Witness => self.hear_of_rival(false, contact),
        }
        self.settle(None);
    }

    pub(super) fn exchange(&mut self, to: SocketAddr, wanted: Wanted, purpose: Purpose) {
        let records = if self.own.is_new { Vec::new() } else { self.records(&wanted) };
        self.outbox.actions.push(Action::Exchange { to, wanted, records, purpose });
    }

    /// Compares what is known here with another member, again and again.
    pub(super) fn sync(&mut self) {
        // All agents together cause as much work as there are members, times what each of them knows.
        let factor = (self.swim.num_members() / 32).max(1).ilog2() + 1;
        let jitter = 0.75 + 0.5 * self.rng.f32();
        self.outbox.remind(Due::Sync, (self.timing.sync_period * factor).mul_f32(jitter));
        self.compare_with_any();
    }

    /// Asks any member for what it knows, if that is not the same as here.
    pub(super) fn compare_with_any(&mut self) {
        if let Some(to) = self.rng.choice(self.addresses(MemberStatus::Alive)) {
            let (wanted, purpose) = (Wanted::Changes(self.checksum()), Purpose::Sync);
            let records = self.own_record().into_iter().collect();
            self.outbox.actions.push(Action::Exchange { to, wanted, records, purpose });
        }
    }

    /// Starts looking for the members of an earlier run.
    pub(in crate::gossip) fn look_for(&mut self, members: Vec<Acquaintance>, now: Now) {
        self.outbox.now = now;
        let given_up_at = now.after(self.timing.failed_kept);
        self.previous = PreviousMembers::new(members, &self.swim.identity().name, given_up_at);
        self.outbox.remind(Due::Rejoin, Duration::ZERO);
    }

    /// Contacts a few members of an earlier run while this agent is alone. Later, `reconnect` contacts one now and then:
    /// the pool may have split when all of its agents restarted at once.
    pub(super) fn rejoin(&mut self) {
        if 0 < self.swim.num_members() || self.timing.reconnect_period < self.previous.pause() {
            return;
        }
        for address in self.previous.choose(&self.roster, self.outbox.now, &mut self.rng) {
            self.exchange(address, Wanted::All, Purpose::Sync);
        }
        self.previous.schedule_retry(&mut self.outbox);
    }

    /// Tries a member again that failed, or was not found since this agent started. The state
    /// that it is sent says that it counts as dead.
    pub(super) fn reconnect(&mut self) {
        self.outbox.remind(Due::Reconnect, self.timing.reconnect_period);
        let mut failed = self.addresses(MemberStatus::Failed);
        failed.extend(self.previous.addresses(&self.roster, self.outbox.now));
        let agents = self.swim.num_members() + 1;
        if let Some(address) = choose_target(failed, agents, &mut self.rng) {
            self.exchange(address, Wanted::All, Purpose::Sync);
        }
    }

    /// Asks a member at once whether it is alive: a connection to it broke.
    pub(in crate::gossip) fn probe(&mut self, name: &NodeName, now: Now) {
        self.outbox.now = now;
        let entry = self.roster.get(name).filter(|entry| entry.is_active());
        if let Some(identity) = entry.and_then(|entry| Some(entry.swim.as_ref()?.id().clone())) {
            self.check(&identity);
        }
    }

    /// Starts a liveness check, unless one is running.
    pub(super) fn check(&mut self, identity: &MemberIdentity) {
        if self.detector.start_check(identity) {
            self.ask(identity);
        }
    }

    pub(super) fn recheck(&mut self, name: &NodeName) {
        if let Some(identity) = self.detector.recheck(name, &self.swim) {
            self.ask(&identity);
        }
    }

    fn ask(&mut self, identity: &MemberIdentity) {
        // foca does not notify of suspicions, and the member can only refute one that the check includes.
        self.roster.refresh(
            self.swim.iter_membership_state().filter(|it| it.id() == identity),
            self.outbox.now,
        );
        let purpose = Purpose::Check(identity.clone());
        self.exchange(identity.address, Wanted::One(identity.name.clone()), purpose);
    }

    pub(super) fn end_suspicion(&mut self, suspected: &foca::Member<MemberIdentity>) {
        if self.detector.end_suspicion(suspected, &mut self.swim, &mut self.outbox) {
            // A member that is alive refutes this.
            self.tell_accused(std::slice::from_ref(suspected.id()));
        }
    }

    /// Tells members that they count as dead. Who is not there does not answer, and SWIM finds that out.
    fn tell_accused(&mut self, accused: &[MemberIdentity]) {
        if matches!(self.own.standing, Standing::Member) {
            self.write_to(accused, &Message::TurnUndead, MemberIdentity::clone, None);
        }
    }

    /// Asks for tags later, unless that is planned.
    pub(super) fn expect_tags(&mut self, wait: Duration) {
        if !std::mem::replace(&mut self.expects_tags, true) {
            self.outbox.remind(Due::FetchTags, wait);
        }
    }

    /// Asks for the tags of members that came without them.
    pub(super) fn fetch_tags(&mut self) {
        self.expects_tags = false;
        let missing: Vec<_> = self.roster.without_tags().cloned().collect();
        if TAGS_ASKED_MAX < missing.len() {
            // Where hundreds join at one time, anybody knows most of them.
            self.compare_with_any();
            self.expect_tags(super::CATCH_UP_WAIT);
        } else if !missing.is_empty() {
            for MemberIdentity { name, address, .. } in missing {
                self.exchange(address, Wanted::One(name), Purpose::Sync);
            }
            self.expect_tags(super::TAGS_WAIT);
        }
    }
}

/// Members that are asked for their own tags at one time.
const TAGS_ASKED_MAX: usize = 8;
