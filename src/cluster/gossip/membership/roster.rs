//! What SWIM knows of members × their tags and leaves → the list that everybody reads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use foca::State;
use lictor_base::model::member::{Member, MemberStatus};
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::wire::{MemberBroadcast, MemberRecord, VersionedTags};

/// All members but this agent.
pub(super) struct MemberRoster {
    entries: BTreeMap<NodeName, RosterEntry>,
    /// How long failed and left members are kept.
    failed_retention: Duration,
    left_retention: Duration,
}

/// What is known of one.
#[derive(Clone, Default)]
pub(super) struct RosterEntry {
    /// As SWIM has it; nothing where only news came until now.
    pub(super) swim: Option<foca::Member<MemberIdentity>>,
    pub(super) tags: Option<VersionedTags>,
    /// The last generation that said it leaves.
    left: Option<u64>,
    /// Shown to nobody, and kept for a while only so that no other agent's state brings it back.
    is_pruned: bool,
    /// When it is forgotten; nothing while it is alive.
    reap_at: Option<Now>,
}

/// What two agents compare of a member before they tell each other more. Suspicions are left out: they pass.
pub(super) struct MemberFingerprint<'a> {
    pub(super) identity: &'a MemberIdentity,
    pub(super) status: MemberStatus,
    pub(super) tags_version: u64,
}

impl MemberFingerprint<'_> {
    /// The same on all machines, and for all versions of this program.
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

    /// What another agent is told of it.
    fn to_record(&self, now: Now) -> Option<MemberRecord> {
        let record = MemberRecord::new(self.swim.as_ref()?);
        let reap_in_secs = self.reap_at.map(|deadline| deadline.since(now).as_secs());
        Some(MemberRecord { tags: self.tags.clone(), left: self.left, reap_in_secs, ..record })
    }

    /// What readers see. A member counts once its tags are known: without them it could be anything.
    fn to_member(&self) -> Option<Member> {
        let identity = self.swim.as_ref()?.id();
        let tags = self.tags.as_ref().filter(|_| !self.is_pruned)?;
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
        Self { entries: BTreeMap::new(), failed_retention, left_retention }
    }

    pub(super) fn get(&self, name: &NodeName) -> Option<&RosterEntry> {
        self.entries.get(name)
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Takes over what SWIM knows now; the members that are new.
    pub(super) fn refresh<'a>(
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
            self.schedule_reap(name, now);
        }
        new
    }

    /// Sets when a member that is down is forgotten, unless that is known.
    fn schedule_reap(&mut self, name: &NodeName, now: Now) {
        let Some(entry) = self.entries.get_mut(name) else { return };
        let retention = match entry.status() {
            Some(MemberStatus::Alive | MemberStatus::Leaving) => return,
            Some(MemberStatus::Failed) => self.failed_retention,
            Some(MemberStatus::Left) => self.left_retention,
            None => BROADCAST_RETENTION,
        };
        entry.reap_at.get_or_insert(now.after(retention));
    }

    /// Notes news of a member; whether it was any.
    pub(super) fn apply_broadcast(&mut self, broadcast: &MemberBroadcast, now: Now) -> bool {
        let entry = self.entries.entry(broadcast.name.clone()).or_default();
        let mut is_new = false;
        if let Some(tags) = &broadcast.tags
            && entry.tags.as_ref().map(|current| current.version) < Some(tags.version)
        {
            entry.tags = Some(tags.clone());
            is_new = true;
        }
        let generation = entry.swim.as_ref().map(|swim| swim.id().generation);
        let is_pruned = broadcast.is_pruned && !entry.is_pruned && generation <= broadcast.left;
        if entry.left < broadcast.left || is_pruned {
            entry.left = entry.left.max(broadcast.left);
            entry.is_pruned |= is_pruned;
            // The time until it is forgotten depends on how it went.
            entry.reap_at = is_pruned.then(|| now.after(PRUNED_RETENTION));
            is_new = true;
        }
        self.schedule_reap(&broadcast.name, now);
        is_new
    }

    /// Keeps a member that went before this agent knew it for as long as others do.
    pub(super) fn adopt_reap_deadline(&mut self, record: &MemberRecord, now: Now) {
        let Some(secs) = record.reap_in_secs else { return };
        if let Some(entry) = self.entries.get_mut(&record.identity.name) {
            let deadline = now.after(Duration::from_secs(secs));
            entry.reap_at = entry.reap_at.map(|current| current.min(deadline));
        }
    }

    /// Forgets whose time has come; what SWIM has to forget with them.
    pub(super) fn reap(&mut self, now: Now) -> Vec<MemberIdentity> {
        let mut reaped = Vec::new();
        self.entries.retain(|_, entry| {
            let is_expired = entry.reap_at.is_some_and(|deadline| deadline <= now);
            reaped.extend(entry.swim.as_ref().filter(|_| is_expired).map(|swim| swim.id().clone()));
            !is_expired
        });
        reaped
    }

    pub(super) fn records(&self, now: Now) -> impl Iterator<Item = MemberRecord> {
        self.entries.values().filter(|entry| !entry.is_pruned).filter_map(move |e| e.to_record(now))
    }

    pub(super) fn fingerprints(&self) -> impl Iterator<Item = MemberFingerprint<'_>> {
        self.entries.values().filter(|entry| !entry.is_pruned).filter_map(|entry| {
            let tags_version = entry.tags.as_ref().map_or(0, |tags| tags.version);
            let identity = entry.swim.as_ref()?.id();
            Some(MemberFingerprint { identity, status: entry.status()?, tags_version })
        })
    }

    pub(super) fn record(&self, name: &NodeName, now: Now) -> Option<MemberRecord> {
        self.entries.get(name)?.to_record(now)
    }

    pub(super) fn with_status(
        &self,
        status: MemberStatus,
    ) -> impl Iterator<Item = &MemberIdentity> {
        let entries = self.entries.values().filter(move |entry| entry.status() == Some(status));
        entries.filter(|entry| !entry.is_pruned).filter_map(|entry| Some(entry.swim.as_ref()?.id()))
    }

    /// Members that are there, and of which nobody said what they are.
    pub(super) fn without_tags(&self) -> impl Iterator<Item = &MemberIdentity> {
        let entries = self.entries.values();
        let entries = entries.filter(|entry| entry.is_active() && entry.tags.is_none());
        entries.filter_map(|entry| Some(entry.swim.as_ref()?.id()))
    }

    pub(super) fn members(&self) -> impl Iterator<Item = Member> {
        self.entries.values().filter_map(RosterEntry::to_member)
    }
}

/// How long news of a member is kept that nobody else speaks of.
const BROADCAST_RETENTION: Duration = Duration::from_secs(60);

/// How long a pruned member is kept out of sight: until all agents know that it was pruned.
const PRUNED_RETENTION: Duration = Duration::from_secs(600);
