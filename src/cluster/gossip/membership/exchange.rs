//! Starts, answers and merges state exchanges, in which two agents send each other member records
//! over TCP (like memberlist's push/pull). They are used for periodic syncs, liveness checks,
//! rejoins and reconnects.

use std::net::SocketAddr;
use std::time::Duration;

use foca::{Message, State};
use lictor_base::model::cluster::member::MemberStatus;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::budget::{INDIRECT_PROBE_BYTES, RECORD_BYTES, STREAM_BYTES};
use crate::gossip::membership::failure::CheckRound;
use crate::gossip::membership::fallback::TEST_PROBE;
use crate::gossip::membership::local::LocalMemberState;
use crate::gossip::membership::outbox::TimerEvent;
use crate::gossip::membership::reconnect::{choose_reconnect_target, disagrees_on_member_death};
use crate::gossip::membership::rejoin::{PreviousMembers, SavedMember};
use crate::gossip::membership::roster::MemberFingerprint;
use crate::gossip::membership::{BACKLOG_MAX, GossipAction, Membership};
use crate::gossip::wire::{DatagramError, MemberBroadcast, MemberFilter, MemberRecord};

#[derive(Clone, Debug)]
pub(in crate::gossip) enum ExchangePurpose {
    /// Synchronizes the member lists.
    Sync,
    /// Checks whether an unresponsive member is alive.
    LivenessCheck(MemberIdentity),
    /// Asks another member why this agent was declared dead: by mistake, or because a newer agent
    /// has taken its name.
    DeathInquiry,
    /// Checks whether an agent with this agent's name or node ID is alive.
    Rival(MemberIdentity),
    /// Asks another member whether the agent with this agent's name or node ID is alive.
    Witness,
}

impl ExchangePurpose {
    /// Returns whether the response came from a different agent than the intended target.
    pub(in crate::gossip) fn is_wrong_responder(&self, responder: &NodeName) -> bool {
        matches!(self, Self::LivenessCheck(target) | Self::Rival(target) if target.name != *responder)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gossip) enum ExchangeOutcome {
    Answered,
    /// Another agent than the expected one responded at the address, so the expected agent is gone.
    Replaced,
    /// Both the TCP and the UDP port are closed, so no agent is running there.
    Refused,
    /// The TCP port is closed, but no ICMP error confirmed that the UDP port is closed too. Kernels
    /// rate-limit those errors, so the agent may or may not be running.
    HalfClosed,
    /// Neither a response nor a refusal arrived in time.
    Silent,
}

impl Membership {
    /// Returns the member records to send to another agent.
    pub(in crate::gossip) fn member_records_for_filter(
        &mut self,
        filter: &MemberFilter,
    ) -> Vec<MemberRecord> {
        let now = self.outbox.now;
        let local = self.local_record().into_iter();
        match filter {
            MemberFilter::Rival(_) => local.collect(),
            MemberFilter::One(name) if *name == self.swim.identity().name => local.collect(),
            MemberFilter::One(name) => {
                let known = self.roster.record_by_name(name, now);
                self.update_members_from_swim(known.iter().map(|it| &it.identity));
                local.chain(self.roster.record_by_name(name, now)).collect()
            }
            MemberFilter::Changes(checksum) if *checksum == self.member_list_checksum() => {
                local.collect()
            }
            MemberFilter::All | MemberFilter::Changes(_) => {
                self.update_selected_members_from_swim(|_| true);
                local.chain(self.roster.records(now)).collect()
            }
        }
    }

    /// Returns an order-independent checksum of the member list. Agents with identical lists
    /// compute the same value.
    pub(in crate::gossip) fn member_list_checksum(&self) -> u32 {
        let local = MemberFingerprint {
            identity: self.swim.identity(),
            status: self.local_status(),
            tags_version: self.local.tags.version,
        };
        self.roster
            .member_checksum_inputs()
            .chain([local])
            .fold(0, |sum, one| sum.wrapping_add(one.hash()))
    }

    /// Returns the records to send in a join request. A new agent sends none until it has checked
    /// for identity conflicts.
    pub(in crate::gossip) fn records_for_join_request(&mut self) -> Vec<MemberRecord> {
        if self.local.is_new {
            Vec::new()
        } else {
            self.member_records_for_filter(&MemberFilter::All)
        }
    }

    /// Merges another agent's records, and returns the records for the response.
    pub(in crate::gossip) fn respond_to_state_exchange(
        &mut self,
        sender: &MemberIdentity,
        records: Vec<MemberRecord>,
        filter: &MemberFilter,
        now: Now,
    ) -> Result<Vec<MemberRecord>, DatagramError> {
        self.merge_records(records, now)?;
        self.detect_conflict_with_sender(sender, filter);
        Ok(self.member_records_for_filter(filter))
    }

    /// Merges the member records received from another agent.
    pub(in crate::gossip) fn merge_records(
        &mut self,
        records: Vec<MemberRecord>,
        now: Now,
    ) -> Result<(), DatagramError> {
        // This agent may have contacted itself, if its own address is among the join addresses. It
        // counts as having joined only once it receives a record of another agent.
        let local = &self.swim.identity().name;
        let is_from_peer = records.iter().any(|record| record.identity.name != *local);
        self.merge_record_chunk(records, now)?;
        if is_from_peer && matches!(self.local.state, LocalMemberState::Active) {
            self.local.is_new = false;
        }
        Ok(())
    }

    /// Merges one chunk of another agent's member records.
    pub(in crate::gossip) fn merge_record_chunk(
        &mut self,
        records: Vec<MemberRecord>,
        now: Now,
    ) -> Result<(), DatagramError> {
        self.outbox.now = now;
        self.outbox.timers.postpone_after_process_pause(now);
        self.update_members_from_swim(records.iter().map(|record| &record.identity));
        self.enforce_member_limit(records.iter().map(|record| &record.identity.name))?;
        for record in &records {
            let tags = record.tags.as_ref();
            let state = if record.is_alive() { record.state } else { State::Down };
            self.detect_name_conflict(&record.identity, state, tags);
            if record.is_alive()
                && let Some(tags) = tags
            {
                self.detect_node_id_conflict(&record.identity, tags);
            }
        }
        self.record_conflicting_agent_status(&records);
        if self.local.is_new && self.conflicting_agent().is_some() {
            // A new agent with an identity conflict stays out of the pool.
            return Ok(());
        }
        // While this agent joins, every record that it receives is already known to the other
        // members, so it does not rebroadcast any.
        let is_joining = self.swim.num_members() == 0;
        if !is_joining {
            self.outbox.charge(records.len() * RECORD_BYTES);
        }
        let event_time = records.iter().filter_map(|record| record.event_time).max();
        self.user_events.observe_lamport_time(event_time.unwrap_or_default(), now);
        let mut updates = Vec::new();
        let mut broadcasts = Vec::new();
        let mut gone = Vec::new();
        let mut disputed = Vec::new();
        for record in records {
            if disagrees_on_member_death(&self.roster, &record) {
                disputed.push(record.identity.clone());
            } else if self.should_apply_record_to_swim(&record) {
                updates.push(record.to_swim_member());
            }
            if record.reap_in_secs.is_some() && self.roster.get(&record.identity.name).is_none() {
                gone.push(record.clone());
            }
            let MemberRecord { identity: MemberIdentity { name, .. }, tags, left, .. } = record;
            broadcasts.extend(
                left.map(|generation| {
                    MemberBroadcast::leave_announcement(&name, generation, false)
                }),
            );
            broadcasts.extend(tags.map(|tags| MemberBroadcast::tags_update(&name, tags)));
        }
        self.outbox.changed.extend(updates.iter().map(|it| it.id().clone()));
        let should_broadcast = !is_joining && updates.len() < BACKLOG_MAX;
        let applied = self.swim.apply_many(updates.into_iter(), should_broadcast, &mut self.outbox);
        for item in broadcasts {
            if is_joining && item.name != self.swim.identity().name {
                self.is_list_dirty |= self.roster.apply_broadcast_if_newer(&item, now);
            } else {
                self.handle_broadcast(item);
            }
        }
        self.handle_swim_notifications(None);
        self.notify_members_declared_dead(&disputed);
        for record in gone {
            self.roster.adopt_earlier_removal_deadline(&record, now);
        }
        Ok(applied?)
    }

    /// Returns whether the SWIM library (foca) must process a received member record: the record
    /// differs from the known state of another member, or it suspects this agent.
    fn should_apply_record_to_swim(&self, record: &MemberRecord) -> bool {
        let Some(swim) =
            self.roster.get(&record.identity.name).and_then(|entry| entry.swim.as_ref())
        else {
            // Of the records with this agent's own name, pass only suspicions to foca. `local.rs`
            // and `conflict.rs` handle the others.
            let is_local = record.identity.name == self.swim.identity().name;
            let is_suspicion = record.state == State::Suspect;
            let is_self_suspected = is_suspicion && record.identity == *self.swim.identity();
            let is_withdrawn = matches!(
                self.local.state,
                LocalMemberState::Yielding(_) | LocalMemberState::AddressLost
            );
            return !is_local || is_self_suspected && !is_withdrawn;
        };
        *swim != record.to_swim_member()
    }

    /// Handles the outcome of an exchange. Call this after merging the response.
    pub(in crate::gossip) fn finish_exchange(
        &mut self,
        purpose: &ExchangePurpose,
        outcome: ExchangeOutcome,
        now: Now,
    ) {
        self.outbox.now = now;
        if outcome == ExchangeOutcome::Answered {
            self.outbox.charge(STREAM_BYTES);
        }
        match purpose {
            ExchangePurpose::Sync => {}
            ExchangePurpose::LivenessCheck(identity) => {
                self.detector.apply_exchange_outcome(
                    identity,
                    outcome,
                    &mut self.swim,
                    &mut self.outbox,
                );
            }
            ExchangePurpose::DeathInquiry => self.rejoin_if_declared_dead(),
            ExchangePurpose::Rival(_) => self.handle_conflict_poll_outcome(true, outcome),
            ExchangePurpose::Witness => self.handle_conflict_poll_outcome(false, outcome),
        }
        self.handle_swim_notifications(None);
    }

    pub(super) fn start_state_exchange(
        &mut self,
        to: SocketAddr,
        filter: MemberFilter,
        purpose: ExchangePurpose,
    ) {
        let records =
            if self.local.is_new { Vec::new() } else { self.member_records_for_filter(&filter) };
        self.outbox.actions.push(GossipAction::Exchange { to, filter, records, purpose });
    }

    /// Syncs with a random member and schedules the next sync.
    pub(super) fn run_periodic_sync(&mut self) {
        // Lengthen the interval in large pools, since the total sync cost is quadratic in the
        // number of members.
        let factor = (self.swim.num_members() / 32).max(1).ilog2() + 1;
        let jitter = 0.75 + 0.5 * self.rng.f32();
        self.outbox.schedule(TimerEvent::Sync, (self.timing.sync_period * factor).mul_f32(jitter));
        self.sync_with_random_member();
    }

    /// Requests the member list of a random live member, which sends it only if the checksums
    /// differ.
    pub(super) fn sync_with_random_member(&mut self) {
        if let Some(to) = self.rng.choice(self.addresses_with_status(MemberStatus::Alive)) {
            let filter = MemberFilter::Changes(self.member_list_checksum());
            let purpose = ExchangePurpose::Sync;
            let records = self.local_record().into_iter().collect();
            self.outbox.actions.push(GossipAction::Exchange { to, filter, records, purpose });
        }
    }

    /// Starts contacting the members saved by the previous run of this agent.
    pub(in crate::gossip) fn start_rejoin(&mut self, members: Vec<SavedMember>, now: Now) {
        self.outbox.now = now;
        let expires_at = now.after(self.timing.failed_retention);
        self.previous = PreviousMembers::new(members, &self.swim.identity().name, expires_at);
        self.outbox.schedule(TimerEvent::Rejoin, Duration::ZERO);
    }

    /// Contacts a few of the members that were saved before this agent restarted, and retries with
    /// backoff until a live member is known. `reconnect_to_failed_member` later contacts the
    /// remaining saved members, because agents that all restarted at once may have formed separate
    /// pools.
    pub(super) fn contact_saved_members(&mut self) {
        if 0 < self.swim.num_members() || self.timing.reconnect_period < self.previous.backoff() {
            return;
        }
        for address in
            self.previous.choose_rejoin_addresses(&self.roster, self.outbox.now, &mut self.rng)
        {
            self.start_state_exchange(address, MemberFilter::All, ExchangePurpose::Sync);
        }
        self.previous.schedule_retry(&mut self.outbox);
    }

    /// Contacts a member that has failed, or has not been seen since this agent started. A failed
    /// member learns from the exchange that it was declared dead.
    pub(super) fn reconnect_to_failed_member(&mut self) {
        self.outbox.schedule(TimerEvent::Reconnect, self.timing.reconnect_period);
        let mut failed = self.addresses_with_status(MemberStatus::Failed);
        failed
            .extend(self.previous.addresses_not_seen_since_restart(&self.roster, self.outbox.now));
        let agents = self.swim.num_members() + 1;
        // In a cloud, a replacement with another name often gets the address of a failed member.
        if let Some(address) = choose_reconnect_target(failed, agents, &mut self.rng)
            && address != self.swim.identity().address
            && self.swim.iter_members().all(|it| it.id().address != address)
        {
            self.start_state_exchange(address, MemberFilter::All, ExchangePurpose::Sync);
        }
    }

    /// Starts a liveness check of a member immediately, e.g. because a connection to it broke.
    pub(in crate::gossip) fn check_member_liveness_now(&mut self, name: &NodeName, now: Now) {
        self.outbox.now = now;
        let entry = self.roster.get(name).filter(|entry| entry.is_active());
        if let Some(identity) = entry.and_then(|entry| Some(entry.swim.as_ref()?.id().clone())) {
            self.detector.start_urgent_check(&identity, &mut self.outbox);
        }
    }

    pub(super) fn run_liveness_check_round(&mut self, name: &NodeName, number: u64) {
        match self.detector.next_round(name, number, &mut self.swim, &mut self.outbox) {
            None => {}
            Some(CheckRound::NotifyDead(identity)) => {
                self.report_to_servers(&foca::Member::down(identity.clone()));
                self.notify_members_declared_dead(&[identity]);
            }
            Some(CheckRound::Probe { member, needs_exchange, is_first }) => {
                if is_first && member.state() == State::Suspect {
                    self.report_to_servers(&member);
                }
                if needs_exchange {
                    self.send_liveness_check(member.id());
                }
                if matches!(self.local.state, LocalMemberState::Active) {
                    let witnesses = self.detector.choose_witnesses(&self.roster, &mut self.rng);
                    self.outbox.charge(witnesses.len() * INDIRECT_PROBE_BYTES);
                    let probe =
                        Message::PingReq { target: member.id().clone(), probe_number: TEST_PROBE };
                    self.send_member_updates(&witnesses, &probe, |_| member.clone(), None);
                }
            }
        }
    }

    /// Sends a suspicion or a verdict directly to the servers. Gossip carries only about 400 updates a
    /// second, so the leader would hear of a lost zone too late.
    fn report_to_servers(&mut self, member: &foca::Member<MemberIdentity>) {
        let is_credible = matches!(self.local.state, LocalMemberState::Active)
            && !self.outbox.budget.is_congested()
            && !self.detector.may_be_cut_off(self.outbox.now);
        if is_credible && self.is_large_pool() && !self.local.tags.values.is_server() {
            self.send_to_servers(member, None);
        }
    }

    fn send_liveness_check(&mut self, identity: &MemberIdentity) {
        let purpose = ExchangePurpose::LivenessCheck(identity.clone());
        self.start_state_exchange(
            identity.address,
            MemberFilter::One(identity.name.clone()),
            purpose,
        );
    }

    /// Sends each of `members` a message that it was declared dead. A member that is in fact alive
    /// then rejoins with a new identity.
    fn notify_members_declared_dead(&mut self, members: &[MemberIdentity]) {
        if matches!(self.local.state, LocalMemberState::Active) {
            self.send_member_updates(
                members,
                &Message::TurnUndead,
                |member| foca::Member::down(member.clone()),
                None,
            );
        }
    }

    /// Schedules a fetch of missing tags, unless one is already scheduled.
    pub(super) fn schedule_tag_fetch(&mut self, wait: Duration) {
        if !std::mem::replace(&mut self.is_tag_fetch_scheduled, true) {
            self.outbox.schedule(TimerEvent::FetchTags, wait);
        }
    }

    /// Requests the tags of live members whose tags are still unknown.
    pub(super) fn fetch_missing_member_tags(&mut self) {
        self.is_tag_fetch_scheduled = false;
        let missing: Vec<_> = self.roster.live_members_without_tags().cloned().collect();
        if TAG_FETCHES_MAX < missing.len() {
            // When hundreds of agents join at once, a sync with any member provides most of their
            // tags.
            self.sync_with_random_member();
            self.schedule_tag_fetch(super::CATCH_UP_WAIT);
        } else if !missing.is_empty() {
            for MemberIdentity { name, address, .. } in missing {
                self.start_state_exchange(address, MemberFilter::One(name), ExchangePurpose::Sync);
            }
            self.schedule_tag_fetch(super::TAGS_WAIT);
        }
    }
}

/// Maximum number of members with unknown tags that are each asked for their tags directly. If
/// there are more, this agent fetches a random member's whole member list instead.
const TAG_FETCHES_MAX: usize = 8;
