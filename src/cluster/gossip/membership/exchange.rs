//! Starts, answers and merges state exchanges over streams: periodic syncs, liveness checks, rejoins and reconnects.

use std::net::SocketAddr;
use std::time::Duration;

use foca::{Message, State};
use lictor_base::model::member::MemberStatus;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::local::LocalMemberState;
use crate::gossip::membership::outbox::TimerEvent;
use crate::gossip::membership::reconnect::{choose_reconnect_target, is_liveness_disputed};
use crate::gossip::membership::rejoin::{PreviousMembers, SavedMember};
use crate::gossip::membership::roster::MemberFingerprint;
use crate::gossip::membership::{GossipAction, Membership};
use crate::gossip::wire::{DatagramError, MemberBroadcast, MemberFilter, MemberRecord};

/// Why states are exchanged.
#[derive(Clone, Debug)]
pub(in crate::gossip) enum ExchangePurpose {
    /// To know what the other knows.
    Sync,
    /// To see whether a member is alive that does not answer.
    LivenessCheck(MemberIdentity),
    /// To hear why this agent counts as dead.
    DeathInquiry,
    /// To see whether an agent is there that has the name or node id of this one.
    Rival(MemberIdentity),
    /// To hear whether others see that one.
    Witness,
}

impl ExchangePurpose {
    /// Whether the agent that answered is not the one that was asked.
    pub(in crate::gossip) fn is_wrong_responder(&self, responder: &NodeName) -> bool {
        matches!(self, Self::LivenessCheck(target) | Self::Rival(target) if target.name != *responder)
    }
}

/// How the other side took it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gossip) enum ExchangeOutcome {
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
    pub(in crate::gossip) fn records(&mut self, filter: &MemberFilter) -> Vec<MemberRecord> {
        let now = self.outbox.now;
        let local = self.local_record().into_iter();
        match filter {
            MemberFilter::One(name) if *name == self.swim.identity().name => local.collect(),
            MemberFilter::One(name) => local.chain(self.roster.record(name, now)).collect(),
            MemberFilter::Changes(checksum) if *checksum == self.checksum() => local.collect(),
            MemberFilter::All | MemberFilter::Changes(_) => {
                local.chain(self.roster.records(now)).collect()
            }
        }
    }

    /// The same for all agents that know the same of all members.
    fn checksum(&self) -> u32 {
        let local = MemberFingerprint {
            identity: self.swim.identity(),
            status: self.local_status(),
            tags_version: self.local.tags.version,
        };
        self.roster.fingerprints().chain([local]).fold(0, |sum, one| sum.wrapping_add(one.hash()))
    }

    /// What this agent says first to another one: nothing, as long as it does not know whether it may take part.
    pub(in crate::gossip) fn join_records(&mut self) -> Vec<MemberRecord> {
        if self.local.is_new { Vec::new() } else { self.records(&MemberFilter::All) }
    }

    /// Takes over what another agent knows; what it is told in return.
    pub(in crate::gossip) fn answer_exchange(
        &mut self,
        sender: &MemberIdentity,
        records: Vec<MemberRecord>,
        filter: &MemberFilter,
        now: Now,
    ) -> Result<Vec<MemberRecord>, DatagramError> {
        self.refute_implicit_suspicion(filter, &records);
        self.merge(records, now)?;
        self.check_sender_conflict(sender);
        Ok(self.records(filter))
    }

    /// Raises this agent's incarnation if an exchange is a liveness check that lists it as alive.
    ///
    /// Versions without the fallback omit their suspicion from the check, and declare the member dead although it
    /// responded. A higher incarnation in the response refutes the suspicion.
    fn refute_implicit_suspicion(&mut self, filter: &MemberFilter, records: &[MemberRecord]) {
        let local = self.swim.identity().clone();
        let is_check = matches!(filter, MemberFilter::One(name) if *name == local.name);
        // A record without tags is a request for them.
        let is_listed_alive = |record: &MemberRecord| {
            record.identity == local && record.state == State::Alive && record.tags.is_some()
        };
        if is_check
            && records.iter().any(is_listed_alive)
            && matches!(self.local.state, LocalMemberState::Active)
        {
            let suspicion = foca::Member::new(local, self.local_incarnation(), State::Suspect);
            // It fails only if this agent's identity cannot be encoded.
            let _ = self.swim.apply_many([suspicion].into_iter(), false, &mut self.outbox);
        }
    }

    /// Takes over what another agent knows.
    pub(in crate::gossip) fn merge(
        &mut self,
        records: Vec<MemberRecord>,
        now: Now,
    ) -> Result<(), DatagramError> {
        // Its own answer, where its address is among those that it joins, says nothing.
        let local = &self.swim.identity().name;
        let is_from_peer = records.iter().any(|record| record.identity.name != *local);
        self.merge_partial(records, now)?;
        if is_from_peer && matches!(self.local.state, LocalMemberState::Active) {
            self.local.is_new = false;
        }
        Ok(())
    }

    /// Takes over a part of what another agent knows.
    pub(in crate::gossip) fn merge_partial(
        &mut self,
        records: Vec<MemberRecord>,
        now: Now,
    ) -> Result<(), DatagramError> {
        self.outbox.now = now;
        self.outbox.timers.compensate_for_pause(now);
        self.refresh_roster();
        self.check_capacity(records.iter().map(|record| &record.identity.name))?;
        for record in &records {
            let tags = record.tags.as_ref();
            let state = if record.is_alive() { record.state } else { State::Down };
            self.detect_name_conflict(&record.identity, state, tags);
            if let Some(tags) = tags.filter(|_| record.is_alive()) {
                self.detect_node_id_conflict(&record.identity, tags);
            }
        }
        self.record_rival_status(&records);
        if self.local.is_new && self.rival().is_some() {
            // It does not take part.
            return Ok(());
        }
        // Who joins hears what the others know already, and does not have to tell them.
        let is_joining = self.swim.num_members() == 0;
        let event_time = records.iter().filter_map(|record| record.event_time).max();
        self.user_events.witness_time(event_time.unwrap_or_default(), now);
        let mut updates = Vec::new();
        let mut broadcasts = Vec::new();
        let mut gone = Vec::new();
        let mut disputed = Vec::new();
        for record in records {
            if is_liveness_disputed(&self.roster, &record) {
                disputed.push(record.identity.clone());
            } else if self.is_swim_update(&record) {
                updates.push(record.to_swim_member());
            }
            if record.reap_in_secs.is_some() && self.roster.get(&record.identity.name).is_none() {
                gone.push(record.clone());
            }
            let MemberRecord { identity: MemberIdentity { name, .. }, tags, left, .. } = record;
            broadcasts.extend(
                left.map(|generation| MemberBroadcast::leave_notice(&name, generation, false)),
            );
            broadcasts.extend(tags.map(|tags| MemberBroadcast::tags_update(&name, tags)));
        }
        let applied = self.swim.apply_many(updates.into_iter(), !is_joining, &mut self.outbox);
        for item in broadcasts {
            if is_joining && item.name != self.swim.identity().name {
                self.roster.apply_broadcast(&item, now);
            } else {
                self.handle_broadcast(item);
            }
        }
        self.outbox.needs_full_refresh = true;
        self.process_swim_events(None);
        self.notify_declared_dead(&disputed);
        for record in gone {
            self.roster.adopt_reap_deadline(&record, now);
        }
        Ok(applied?)
    }

    /// Whether SWIM is to hear of a record.
    fn is_swim_update(&self, record: &MemberRecord) -> bool {
        let Some(swim) =
            self.roster.get(&record.identity.name).and_then(|entry| entry.swim.as_ref())
        else {
            // Of the own name, SWIM hears only suspicions: `own.rs` deals with all else.
            let is_local = record.identity.name == self.swim.identity().name;
            let is_suspicion = record.state == State::Suspect;
            let is_self_suspected = is_suspicion && record.identity == *self.swim.identity();
            return !is_local || is_self_suspected && self.rival().is_none();
        };
        *swim != record.to_swim_member()
    }

    /// Notes how an exchange ended, after its answer was merged.
    pub(in crate::gossip) fn finish_exchange(
        &mut self,
        purpose: &ExchangePurpose,
        outcome: ExchangeOutcome,
        now: Now,
    ) {
        self.outbox.now = now;
        match purpose {
            ExchangePurpose::Sync => {}
            ExchangePurpose::LivenessCheck(identity) => {
                self.detector.record_check_outcome(
                    identity,
                    outcome,
                    &mut self.swim,
                    &mut self.outbox,
                );
            }
            ExchangePurpose::DeathInquiry => self.finish_death_inquiry(),
            ExchangePurpose::Rival(_) => self.finish_rival_poll(true, outcome),
            ExchangePurpose::Witness => self.finish_rival_poll(false, outcome),
        }
        self.process_swim_events(None);
    }

    pub(super) fn start_exchange(
        &mut self,
        to: SocketAddr,
        filter: MemberFilter,
        purpose: ExchangePurpose,
    ) {
        let records = if self.local.is_new { Vec::new() } else { self.records(&filter) };
        self.outbox.actions.push(GossipAction::Exchange { to, filter, records, purpose });
    }

    /// Compares what is known here with another member, again and again.
    pub(super) fn run_periodic_sync(&mut self) {
        // All agents together cause as much work as there are members, times what each of them knows.
        let factor = (self.swim.num_members() / 32).max(1).ilog2() + 1;
        let jitter = 0.75 + 0.5 * self.rng.f32();
        self.outbox.schedule(TimerEvent::Sync, (self.timing.sync_period * factor).mul_f32(jitter));
        self.sync_with_random_member();
    }

    /// Asks any member for what it knows, if that is not the same as here.
    pub(super) fn sync_with_random_member(&mut self) {
        if let Some(to) = self.rng.choice(self.addresses_with_status(MemberStatus::Alive)) {
            let (filter, purpose) = (MemberFilter::Changes(self.checksum()), ExchangePurpose::Sync);
            let records = self.local_record().into_iter().collect();
            self.outbox.actions.push(GossipAction::Exchange { to, filter, records, purpose });
        }
    }

    /// Starts looking for the members of an earlier run.
    pub(in crate::gossip) fn start_rejoin(&mut self, members: Vec<SavedMember>, now: Now) {
        self.outbox.now = now;
        let expires_at = now.after(self.timing.failed_retention);
        self.previous = PreviousMembers::new(members, &self.swim.identity().name, expires_at);
        self.outbox.schedule(TimerEvent::Rejoin, Duration::ZERO);
    }

    /// Contacts a few members of an earlier run while this agent is alone. Later, `reconnect` contacts one now and then:
    /// the pool may have split when all of its agents restarted at once.
    pub(super) fn rejoin(&mut self) {
        if 0 < self.swim.num_members() || self.timing.reconnect_period < self.previous.backoff() {
            return;
        }
        for address in self.previous.choose_targets(&self.roster, self.outbox.now, &mut self.rng) {
            self.start_exchange(address, MemberFilter::All, ExchangePurpose::Sync);
        }
        self.previous.schedule_retry(&mut self.outbox);
    }

    /// Tries a member again that failed, or was not found since this agent started. The state
    /// that it is sent says that it counts as dead.
    pub(super) fn reconnect(&mut self) {
        self.outbox.schedule(TimerEvent::Reconnect, self.timing.reconnect_period);
        let mut failed = self.addresses_with_status(MemberStatus::Failed);
        failed.extend(self.previous.pending_addresses(&self.roster, self.outbox.now));
        let agents = self.swim.num_members() + 1;
        if let Some(address) = choose_reconnect_target(failed, agents, &mut self.rng) {
            self.start_exchange(address, MemberFilter::All, ExchangePurpose::Sync);
        }
    }

    /// Asks a member at once whether it is alive: a connection to it broke.
    pub(in crate::gossip) fn probe(&mut self, name: &NodeName, now: Now) {
        self.outbox.now = now;
        let entry = self.roster.get(name).filter(|entry| entry.is_active());
        if let Some(identity) = entry.and_then(|entry| Some(entry.swim.as_ref()?.id().clone())) {
            self.start_liveness_check(&identity);
        }
    }

    /// Starts a liveness check, unless one is running.
    pub(super) fn start_liveness_check(&mut self, identity: &MemberIdentity) {
        if self.detector.start_check(identity) {
            self.send_liveness_check(identity);
        }
    }

    pub(super) fn retry_liveness_check(&mut self, name: &NodeName) {
        if let Some(identity) = self.detector.recheck(name, &self.swim) {
            self.send_liveness_check(&identity);
        }
    }

    fn send_liveness_check(&mut self, identity: &MemberIdentity) {
        // foca does not notify of suspicions, and the member can only refute one that the check includes.
        self.roster.refresh(
            self.swim.iter_membership_state().filter(|it| it.id() == identity),
            self.outbox.now,
        );
        let purpose = ExchangePurpose::LivenessCheck(identity.clone());
        self.start_exchange(identity.address, MemberFilter::One(identity.name.clone()), purpose);
    }

    pub(super) fn expire_suspicion(&mut self, suspected: &foca::Member<MemberIdentity>) {
        if self.detector.expire_suspicion(suspected, &mut self.swim, &mut self.outbox) {
            // A member that is alive refutes this.
            self.notify_declared_dead(std::slice::from_ref(suspected.id()));
        }
    }

    /// Tells members that they count as dead. Who is not there does not answer, and SWIM finds that out.
    fn notify_declared_dead(&mut self, members: &[MemberIdentity]) {
        if matches!(self.local.state, LocalMemberState::Active) {
            self.send_down_notices(members, &Message::TurnUndead, MemberIdentity::clone, None);
        }
    }

    /// Asks for tags later, unless that is planned.
    pub(super) fn schedule_tag_fetch(&mut self, wait: Duration) {
        if !std::mem::replace(&mut self.is_tag_fetch_scheduled, true) {
            self.outbox.schedule(TimerEvent::FetchTags, wait);
        }
    }

    /// Asks for the tags of members that came without them.
    pub(super) fn fetch_tags(&mut self) {
        self.is_tag_fetch_scheduled = false;
        let missing: Vec<_> = self.roster.without_tags().cloned().collect();
        if TAG_FETCHES_MAX < missing.len() {
            // Where hundreds join at one time, anybody knows most of them.
            self.sync_with_random_member();
            self.schedule_tag_fetch(super::CATCH_UP_WAIT);
        } else if !missing.is_empty() {
            for MemberIdentity { name, address, .. } in missing {
                self.start_exchange(address, MemberFilter::One(name), ExchangePurpose::Sync);
            }
            self.schedule_tag_fetch(super::TAGS_WAIT);
        }
    }
}

/// Members that are asked for their own tags at one time.
const TAG_FETCHES_MAX: usize = 8;
