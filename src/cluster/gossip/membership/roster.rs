//! What SWIM knows of members × their tags and leaves → the list that everybody reads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use foca::State;
use lictor_base::model::member::{Member, MemberStatus};
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::wire::{News, Record, Tags};

/// All members but this agent.
pub(super) struct Roster {
    entries: BTreeMap<NodeName, RosterEntry>,
    /// How long failed and left members are kept.
    failed_kept: Duration,
    left_kept: Duration,
}

/// What is known of one.
#[derive(Clone, Default)]
pub(super) struct RosterEntry {
    /// As SWIM has it; nothing where only news came until now.
    pub(super) swim: Option<foca::Member<MemberIdentity>>,
    pub(super) tags: Option<Tags>,
    /// The last generation that said it leaves.
    left: Option<u64>,
    /// Shown to nobody, and kept for a while only so that no other agent's state brings it back.
    is_pruned: bool,
    /// When it is forgotten; nothing while it is alive.
    forgotten_at: Option<Now>,
}

/// What two agents compare of a member before they tell each other more. Suspicions are left out: they pass.
pub(super) struct Fingerprint<'a> {
    pub(super) identity: &'a MemberIdentity,
    pub(super) status: MemberStatus,
    pub(super) tags_version: u64,
}

impl Fingerprint<'_> {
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
        let says_goodbye = Some(swim.id().generation) <= self.left;
        Some(match (swim.state(), says_goodbye) {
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
    fn record(&self, now: Now) -> Option<Record> {
        let record = Record::new(self.swim.as_ref()?);
        let forgotten_in_secs = self.forgotten_at.map(|moment| moment.since(now).as_secs());
        Some(Record { tags: self.tags.clone(), left: self.left, forgotten_in_secs, ..record })
    }

    /// What readers see. A member counts once its tags are known: without them it could be anything.
    fn shown(&self) -> Option<Member> {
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

impl Roster {
    pub(super) fn new(failed_kept: Duration, left_kept: Duration) -> Self {
        Self { entries: BTreeMap::new(), failed_kept, left_kept }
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
                entry.forgotten_at = None;
                entry.is_pruned = false;
            }
            if entry.is_active() && !was_active {
                new.push(name.clone());
            }
            self.date(name, now);
        }
        new
    }

    /// Sets when a member that is down is forgotten, unless that is known.
    fn date(&mut self, name: &NodeName, now: Now) {
        let Some(entry) = self.entries.get_mut(name) else { return };
        let kept = match entry.status() {
            Some(MemberStatus::Alive | MemberStatus::Leaving) => return,
            Some(MemberStatus::Failed) => self.failed_kept,
            Some(MemberStatus::Left) => self.left_kept,
            None => NEWS_KEPT,
        };
        entry.forgotten_at.get_or_insert(now.after(kept));
    }

    /// Notes news of a member; whether it was any.
    pub(super) fn note(&mut self, news: &News, now: Now) -> bool {
        let entry = self.entries.entry(news.name.clone()).or_default();
        let mut is_new = false;
        if let Some(tags) = &news.tags
            && entry.tags.as_ref().map(|known| known.version) < Some(tags.version)
        {
            entry.tags = Some(tags.clone());
            is_new = true;
        }
        let generation = entry.swim.as_ref().map(|swim| swim.id().generation);
        let is_pruned = news.is_pruned && !entry.is_pruned && generation <= news.left;
        if entry.left < news.left || is_pruned {
            entry.left = entry.left.max(news.left);
            entry.is_pruned |= is_pruned;
            // The time until it is forgotten depends on how it went.
            entry.forgotten_at = is_pruned.then(|| now.after(PRUNED_KEPT));
            is_new = true;
        }
        self.date(&news.name, now);
        is_new
    }

    /// Keeps a member that went before this agent knew it for as long as others do.
    pub(super) fn date_as_others(&mut self, record: &Record, now: Now) {
        let Some(secs) = record.forgotten_in_secs else { return };
        if let Some(entry) = self.entries.get_mut(&record.identity.name) {
            let moment = now.after(Duration::from_secs(secs));
            entry.forgotten_at = entry.forgotten_at.map(|known| known.min(moment));
        }
    }

    /// Forgets whose time has come; what SWIM has to forget with them.
    pub(super) fn forget(&mut self, now: Now) -> Vec<MemberIdentity> {
        let mut gone = Vec::new();
        self.entries.retain(|_, entry| {
            let is_over = entry.forgotten_at.is_some_and(|moment| moment <= now);
            gone.extend(entry.swim.as_ref().filter(|_| is_over).map(|swim| swim.id().clone()));
            !is_over
        });
        gone
    }

    pub(super) fn records(&self, now: Now) -> impl Iterator<Item = Record> {
        self.entries.values().filter(|entry| !entry.is_pruned).filter_map(move |e| e.record(now))
    }

    pub(super) fn fingerprints(&self) -> impl Iterator<Item = Fingerprint<'_>> {
        self.entries.values().filter(|entry| !entry.is_pruned).filter_map(|entry| {
            let tags_version = entry.tags.as_ref().map_or(0, |tags| tags.version);
            let identity = entry.swim.as_ref()?.id();
            Some(Fingerprint { identity, status: entry.status()?, tags_version })
        })
    }

    pub(super) fn record(&self, name: &NodeName, now: Now) -> Option<Record> {
        self.entries.get(name)?.record(now)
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
        self.entries.values().filter_map(RosterEntry::shown)
    }
}

/// How long news of a member is kept that nobody else speaks of.
const NEWS_KEPT: Duration = Duration::from_secs(60);

/// How long a pruned member is kept out of sight: until all agents know that it was pruned.
const PRUNED_KEPT: Duration = Duration::from_secs(600);
