//! Builds the member list by combining each member's SWIM state with the tags and leave
//! announcements that it has broadcast.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use foca::State;
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::budget::ShortestRtt;
use crate::gossip::wire::{MemberBroadcast, MemberRecord, VersionedTags};

/// All known members except this agent.
pub(super) struct MemberRoster {
    entries: BTreeMap<NodeName, RosterEntry>,
    /// The entries whose tags describe a server.
    servers: BTreeSet<NodeName>,
    failed_retention: Duration,
    left_retention: Duration,
}

#[derive(Clone, Default)]
pub(super) struct RosterEntry {
    /// The member's SWIM state. `None` if only broadcasts about it have arrived so far.
    pub(super) swim: Option<foca::Member<MemberIdentity>>,
    pub(super) tags: Option<VersionedTags>,
    /// The highest generation number of this member's identity for which a leave was announced. A
    /// later generation means that the member has rejoined.
    left: Option<u64>,
    /// Whether the member was removed with `force-leave -prune`. Its entry is hidden but retained
    /// for a while, so that a state exchange cannot add it again.
    is_pruned: bool,
    /// When to remove this entry. `None` while the member is alive.
    reap_at: Option<Now>,
    shortest_rtt: ShortestRtt,
}

/// The fields of a member from which the checksum of the member list is computed. Suspicions are
/// excluded because they are transient.
pub(super) struct MemberFingerprint<'a> {
    pub(super) identity: &'a MemberIdentity,
    pub(super) status: MemberStatus,
    pub(super) tags_version: u64,
}

impl MemberFingerprint<'_> {
    /// Returns a hash that is stable across hosts and lictor versions.
    pub(super) fn hash(&self) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(self.identity.name.folded().as_bytes());
        for number in [self.identity.generation, self.tags_version] {
            hasher.update(&number.to_be_bytes());
        }
        hasher.update(self.status.as_str().as_bytes());
        hasher.finalize()
    }
}

impl RosterEntry {
    pub(super) fn status(&self) -> Option<MemberStatus> {
        let swim = self.swim.as_ref()?;
        let has_announced_leave = Some(swim.id().generation) <= self.left;
        Some(match (swim.state(), has_announced_leave) {
            (State::Alive | State::Suspect, false) => MemberStatus::Alive,
            (State::Alive | State::Suspect, true) => MemberStatus::Leaving,
            (State::Down, true) => MemberStatus::Left,
            (State::Down, false) => MemberStatus::Failed,
        })
    }

    pub(super) fn is_active(&self) -> bool {
        self.swim.as_ref().is_some_and(|swim| swim.state() != State::Down)
    }

    /// Converts the entry to a record for a state exchange.
    fn to_record(&self, now: Now) -> Option<MemberRecord> {
        let record = MemberRecord::new(self.swim.as_ref()?);
        let reap_in_secs = self.reap_at.map(|deadline| deadline.since(now).as_secs());
        Some(MemberRecord { tags: self.tags.clone(), left: self.left, reap_in_secs, ..record })
    }

    /// Converts the entry to a public `Member`. Returns `None` until its tags, which define its
    /// role, are known.
    fn to_member(&self) -> Option<Member> {
        let identity = self.swim.as_ref()?.id();
        let tags = self.tags.as_ref()?;
        Some(Member {
            name: identity.name.clone(),
            address: identity.address.ip(),
            port: identity.address.port(),
            tags: Arc::clone(&tags.values),
            status: self.status()?,
        })
    }
}

impl MemberRoster {
    pub(super) fn new(failed_retention: Duration, left_retention: Duration) -> Self {
        Self {
            entries: BTreeMap::new(),
            servers: BTreeSet::new(),
            failed_retention,
            left_retention,
        }
    }

    pub(super) fn get(&self, name: &NodeName) -> Option<&RosterEntry> {
        self.entries.get(name)
    }

    pub(super) fn shortest_rtt_mut(&mut self, name: &NodeName) -> Option<&mut ShortestRtt> {
        self.entries.get_mut(name).map(|it| &mut it.shortest_rtt)
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Copies foca's SWIM state into the member list. Returns the names of the members that are now
    /// alive or suspect, and were down or unknown before.
    pub(super) fn update_from_swim_state<'a>(
        &mut self,
        members: impl Iterator<Item = &'a foca::Member<MemberIdentity>>,
        now: Now,
    ) -> Vec<NodeName> {
        let mut new = Vec::new();
        for member in members {
            let name = &member.id().name;
            let entry = match self.entries.get_mut(name) {
                Some(entry) if entry.swim.as_ref() == Some(member) => continue,
                Some(entry) => entry,
                None => self.entries.entry(name.clone()).or_default(),
            };
            let was_active = entry.is_active();
            entry.swim = Some(member.clone());
            if entry.is_active() {
                entry.reap_at = None;
                entry.is_pruned = false;
            }
            if entry.is_active() && !was_active {
                new.push(name.clone());
            }
            self.schedule_removal_if_down(name, now);
        }
        new
    }

    /// Sets the removal deadline of a member that is down, unless it already has one.
    fn schedule_removal_if_down(&mut self, name: &NodeName, now: Now) {
        let Some(entry) = self.entries.get_mut(name) else { return };
        let retention = match entry.status() {
            Some(MemberStatus::Alive | MemberStatus::Leaving) => return,
            Some(MemberStatus::Failed) => self.failed_retention,
            Some(MemberStatus::Left) => self.left_retention,
            None => BROADCAST_RETENTION,
        };
        entry.reap_at.get_or_insert(now.after(retention));
    }

    /// Applies a member's tag update or leave announcement. Returns `true` if it contained new
    /// information.
    pub(super) fn apply_broadcast_if_newer(
        &mut self,
        broadcast: &MemberBroadcast,
        now: Now,
    ) -> bool {
        let entry = self.entries.entry(broadcast.name.clone()).or_default();
        let mut is_new = false;
        if let Some(tags) = &broadcast.tags
            && entry.tags.as_ref().map(|current| current.version) < Some(tags.version)
        {
            entry.tags = Some(tags.clone());
            if tags.values.is_server() {
                self.servers.insert(broadcast.name.clone());
            } else {
                self.servers.remove(&broadcast.name);
            }
            is_new = true;
        }
        let generation = entry.swim.as_ref().map(|swim| swim.id().generation);
        let is_pruned = broadcast.is_pruned && !entry.is_pruned && generation <= broadcast.left;
        if entry.left < broadcast.left || is_pruned {
            entry.left = entry.left.max(broadcast.left);
            entry.is_pruned |= is_pruned;
            // Reset the removal deadline, since retention differs for failed, left and pruned
            // members.
            entry.reap_at = is_pruned.then(|| now.after(PRUNED_RETENTION));
            is_new = true;
        }
        self.schedule_removal_if_down(&broadcast.name, now);
        is_new
    }

    /// Brings the time at which a failed or left member is removed from the list forward to the
    /// time in another agent's `record`. Otherwise an agent that learns of the member late would
    /// retain it for a full retention period.
    pub(super) fn adopt_earlier_removal_deadline(&mut self, record: &MemberRecord, now: Now) {
        let Some(secs) = record.reap_in_secs else { return };
        if let Some(entry) = self.entries.get_mut(&record.identity.name) {
            let deadline = now.after(Duration::from_secs(secs));
            entry.reap_at = entry.reap_at.map(|current| current.min(deadline));
        }
    }

    /// Removes expired entries. Returns the identities that must also be removed from SWIM.
    pub(super) fn remove_expired(&mut self, now: Now) -> Vec<MemberIdentity> {
        let mut reaped = Vec::new();
        self.entries.retain(|_, entry| {
            let is_expired = entry.reap_at.is_some_and(|deadline| deadline <= now);
            if is_expired && let Some(swim) = &entry.swim {
                reaped.push(swim.id().clone());
            }
            !is_expired
        });
        self.servers.retain(|name| self.entries.contains_key(name));
        reaped
    }

    pub(super) fn records(&self, now: Now) -> impl Iterator<Item = MemberRecord> {
        self.entries.values().filter(|entry| !entry.is_pruned).filter_map(move |e| e.to_record(now))
    }

    pub(super) fn member_checksum_inputs(&self) -> impl Iterator<Item = MemberFingerprint<'_>> {
        self.entries.values().filter(|entry| !entry.is_pruned).filter_map(|entry| {
            let tags_version = entry.tags.as_ref().map_or(0, |tags| tags.version);
            let identity = entry.swim.as_ref()?.id();
            Some(MemberFingerprint { identity, status: entry.status()?, tags_version })
        })
    }

    pub(super) fn record_by_name(&self, name: &NodeName, now: Now) -> Option<MemberRecord> {
        self.entries.get(name)?.to_record(now)
    }

    pub(super) fn identities_with_status(
        &self,
        status: MemberStatus,
    ) -> impl Iterator<Item = &MemberIdentity> {
        let entries = self.entries.values().filter(move |entry| entry.status() == Some(status));
        entries.filter(|entry| !entry.is_pruned).filter_map(|entry| Some(entry.swim.as_ref()?.id()))
    }

    pub(super) fn is_server(&self, name: &NodeName) -> bool {
        self.servers.contains(name)
    }

    pub(super) fn live_servers(&self) -> impl Iterator<Item = &MemberIdentity> {
        let entries =
            self.servers.iter().filter_map(|name| self.get(name)).filter(|it| it.is_active());
        entries.filter_map(|entry| Some(entry.swim.as_ref()?.id()))
    }

    /// Returns the live members whose tags are unknown.
    pub(super) fn live_members_without_tags(&self) -> impl Iterator<Item = &MemberIdentity> {
        let entries = self.entries.values();
        let entries = entries.filter(|entry| entry.is_active() && entry.tags.is_none());
        entries.filter_map(|entry| Some(entry.swim.as_ref()?.id()))
    }

    pub(super) fn members(&self) -> impl Iterator<Item = Member> {
        self.entries.values().filter(|entry| !entry.is_pruned).filter_map(RosterEntry::to_member)
    }

    pub(super) fn pruned_members(&self) -> impl Iterator<Item = Member> {
        self.entries.values().filter(|entry| entry.is_pruned).filter_map(RosterEntry::to_member)
    }
}

/// How long to retain the tags or leave announcement of a member for which no SWIM state has
/// arrived.
const BROADCAST_RETENTION: Duration = Duration::from_secs(60);

/// Retention period for the hidden entry of a pruned member, long enough for all agents to learn of
/// the pruning.
const PRUNED_RETENTION: Duration = Duration::from_secs(600);
