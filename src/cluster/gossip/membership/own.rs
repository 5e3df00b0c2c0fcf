//! This agent's tags, and its place in the pool: what others are told of it.
//!
//! An agent that leaves notifies each member directly, and repeats that until the member confirms.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::BufMut as _;
use foca::{Codec as _, Header, Message, Notification, Runtime, State, Timer};
use lictor_base::model::member::{Member, MemberStatus};
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::gossip::GossipFault;
use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::Membership;
use crate::gossip::membership::conflict::{Contest, Party, SharedIdentity};
use crate::gossip::membership::outbox::Due;
use crate::gossip::wire::{Datagram, EventItem, News, Record, SwimCodec, Tags};

/// This agent, as it wants to be seen.
pub(super) struct OwnMember {
    pub(super) tags: Tags,
    pub(super) standing: Standing,
    /// It does not know yet what the pool knows, and tells nothing of itself.
    pub(super) is_new: bool,
    /// It needs a new identity, above this generation: others take the present one for dead.
    pub(super) renewal: Option<u64>,
    /// An agent with the name or node id of this one that is gone, whatever others say.
    pub(super) cleared: Option<MemberIdentity>,
    /// What this agent has of one that it stood aside for, and gives back when that one returns.
    pub(super) lent: Option<(SharedIdentity, Party)>,
    /// The last agent of this agent's name that the log spoke of.
    pub(super) namesake: Option<Party>,
    /// When this agent announced its leave.
    pub(super) leaving_since: Option<Now>,
}

/// Whether this agent belongs to the pool.
pub(super) enum Standing {
    Member,
    /// It asks why others take it for dead.
    Asking,
    /// Another agent has its name or node id: it is silent as long as that one lives.
    Aside(Contest),
    Leaving(Farewell),
    Left,
}

/// Members that have not confirmed yet that this agent left.
pub(super) struct Farewell(BTreeSet<NodeName>);

impl OwnMember {
    pub(super) fn new(tags: &BTreeMap<String, String>, generation: u64) -> Self {
        let tags = Tags { version: generation, values: Arc::new(tags.clone()) };
        Self {
            tags,
            standing: Standing::Member,
            is_new: true,
            renewal: None,
            cleared: None,
            lent: None,
            namesake: None,
            leaving_since: None,
        }
    }

    /// Whether it goes, and no longer minds who takes its place.
    pub(super) fn is_leaving(&self) -> bool {
        matches!(self.standing, Standing::Leaving(_) | Standing::Left)
    }
}

impl Membership {
    pub(super) fn own_member(&self) -> Member {
        let identity = self.swim.identity();
        Member {
            name: identity.name.clone(),
            address: identity.address.ip(),
            port: identity.address.port(),
            tags: Arc::clone(&self.own.tags.values),
            status: self.own_status(),
        }
    }

    pub(super) fn own_status(&self) -> MemberStatus {
        match self.own.standing {
            Standing::Member | Standing::Asking => MemberStatus::Alive,
            // A newcomer is there for itself.
            Standing::Aside(_) if self.own.is_new => MemberStatus::Alive,
            Standing::Aside(_) | Standing::Left => MemberStatus::Left,
            Standing::Leaving(_) => MemberStatus::Leaving,
        }
    }

    /// What others are told of this agent, if it is one of them.
    pub(super) fn own_record(&mut self) -> Option<Record> {
        let left = match self.own.standing {
            Standing::Member => None,
            Standing::Leaving(_) => Some(self.swim.identity().generation),
            Standing::Asking | Standing::Aside(_) | Standing::Left => return None,
        };
        Some(self.record_of_self(left))
    }

    pub(super) fn record_of_self(&mut self, left: Option<u64>) -> Record {
        Record {
            identity: self.swim.identity().clone(),
            incarnation: self.own_incarnation(),
            state: State::Alive,
            tags: Some(self.own.tags.clone()),
            left,
            forgotten_in_secs: None,
            event_time: Some(self.user_events.time()),
        }
    }

    /// foca shows its own incarnation only in what it sends.
    pub(super) fn own_incarnation(&mut self) -> foca::Incarnation {
        let mut overheard = Overheard(0);
        let _ = self.swim.announce(self.swim.identity().clone(), &mut overheard);
        overheard.0
    }

    pub(in crate::gossip) fn set_tags(&mut self, tags: BTreeMap<String, String>, now: Now) {
        self.outbox.now = now;
        self.own.tags = Tags { version: self.own.tags.version + 1, values: Arc::new(tags) };
        self.is_list_old = true;
        self.spread_tags();
    }

    pub(super) fn spread_tags(&mut self) {
        let news = News::of_tags(&self.swim.identity().name, self.own.tags.clone());
        self.spread(&news);
    }

    /// Has foca append news to what it sends next.
    pub(super) fn spread(&mut self, news: &News) {
        // It fails only for news that is too long for any datagram, which `take_news` and `Pool` let nobody give.
        let _ = self.swim.add_broadcast(&news.encode());
    }

    /// Takes news from another agent, and passes on what is new.
    pub(super) fn take_news(&mut self, news: News) {
        if NEWS_BYTES_MAX < news.encode().len() {
            return;
        }
        if news.name != self.swim.identity().name {
            if self.roster.note(&news, self.outbox.now) {
                self.is_list_old = true;
                self.spread(&news);
                self.compare_id_of(&news.name);
            }
            return;
        }
        if let Some(tags) = news.tags
            && (self.own.tags.version < tags.version
                || self.own.tags.version == tags.version && self.own.tags != tags)
        {
            // An earlier run of this agent said so, by a clock that was ahead.
            self.own.tags.version = tags.version + 1;
            self.spread_tags();
        }
        let generation = self.swim.identity().generation;
        if Some(generation) <= news.left && matches!(self.own.standing, Standing::Member) {
            // Somebody had this agent removed that did not know it to be alive.
            self.own.renewal = Some(generation);
        }
    }

    /// Fires an event, and returns the Lamport time that it got.
    pub(in crate::gossip) fn fire(
        &mut self,
        event: EventItem,
        now: Now,
    ) -> Result<u64, GossipFault> {
        self.outbox.now = now;
        if !matches!(self.own.standing, Standing::Member | Standing::Asking) {
            return Err(GossipFault::Left);
        }
        Ok(self.user_events.fire(event, &mut self.swim))
    }

    /// Tells the others that this agent leaves. Once [`has_said_goodbye`](Self::has_said_goodbye), call
    /// [`depart`](Self::depart).
    pub(in crate::gossip) fn leave(&mut self, now: Now) {
        self.outbox.now = now;
        if self.rival().is_some() {
            // The others count on another agent of its name.
            return self.depart(now);
        }
        let alive = self.roster.with_status(MemberStatus::Alive).map(|member| member.name.clone());
        self.own.standing = Standing::Leaving(Farewell(alive.collect()));
        self.own.leaving_since = Some(now);
        self.is_list_old = true;
        self.say_goodbye();
    }

    pub(super) fn say_goodbye(&mut self) {
        let Standing::Leaving(Farewell(untold)) = &self.own.standing else { return };
        let entries = untold.iter().take(TOLD_AT_ONCE_MAX).filter_map(|name| self.roster.get(name));
        let members: Vec<MemberIdentity> =
            entries.filter_map(|entry| Some(entry.swim.as_ref()?.id().clone())).collect();
        let own = self.swim.identity().clone();
        let news = News::of_leave(&own.name, own.generation, false);
        self.write_to(&members, &Message::Gossip, |_| own.clone(), Some(&news));
        self.outbox.remind(Due::Goodbye, GOODBYE_PERIOD);
    }

    /// Notes who answers that this agent does not count any more. Nothing else matters now.
    pub(super) fn hear_goodbye(&mut self, datagram: &Datagram<'_>) {
        if let Standing::Leaving(Farewell(untold)) = &mut self.own.standing
            && datagram.is_refusal
        {
            untold.remove(&datagram.source.name);
        }
    }

    /// Whether the leave takes longer than a UDP round trip may. A leaving agent sends no probes, so this is its only sign
    /// of a blocked port.
    pub(super) fn is_leave_overdue(&self) -> bool {
        let is_overdue = |since| self.timing.probe_timeout <= self.outbox.now.since(since);
        self.own.leaving_since.is_some_and(is_overdue)
    }

    /// Whether a timer of foca counts while this agent leaves: user events still have to spread.
    pub(super) fn is_over(&self, timer: &Timer<MemberIdentity>) -> bool {
        self.own.is_leaving() && !matches!(timer, Timer::PeriodicGossip(_))
    }

    pub(in crate::gossip) fn has_said_goodbye(&self) -> bool {
        let is_spread = self.swim.num_members() == 0 || self.swim.custom_broadcast_backlog() == 0;
        let is_told = |Farewell(untold): &Farewell| untold.is_empty();
        !matches!(&self.own.standing, Standing::Leaving(farewell) if !is_told(farewell) || !is_spread)
    }

    pub(in crate::gossip) fn has_left(&self) -> bool {
        matches!(self.own.standing, Standing::Left)
    }

    /// Is silent from now on.
    pub(in crate::gossip) fn depart(&mut self, now: Now) {
        self.outbox.now = now;
        self.own.standing = Standing::Left;
        self.is_list_old = true;
        let _ = self.swim.leave_cluster(&mut Overheard(0));
        self.outbox.timers.clear();
    }

    /// Has a failed member count as one that left, or vanish.
    pub(in crate::gossip) fn force_leave(
        &mut self,
        name: &NodeName,
        is_pruned: bool,
        now: Now,
    ) -> Result<(), GossipFault> {
        self.outbox.now = now;
        let entry = self.roster.get(name);
        let member = entry.and_then(|entry| Some((entry.swim.as_ref()?, entry.status()?)));
        match member {
            None => Err(GossipFault::UnknownMember(name.clone())),
            Some((_, MemberStatus::Alive | MemberStatus::Leaving)) => {
                Err(GossipFault::Alive(name.clone()))
            }
            Some((swim, MemberStatus::Failed | MemberStatus::Left)) => {
                let news = News::of_leave(name, swim.id().generation, is_pruned);
                self.take_news(news);
                Ok(())
            }
        }
    }

    /// Encodes a datagram without updates, bypassing foca.
    pub(super) fn encode_header_only(
        &mut self,
        dst: MemberIdentity,
        message: Message<MemberIdentity>,
    ) -> Option<Vec<u8>> {
        let (src, src_incarnation) = (self.swim.identity().clone(), self.own_incarnation());
        let mut bytes = Vec::new();
        SwimCodec.encode_header(&Header { src, src_incarnation, dst, message }, &mut bytes).ok()?;
        Some(self.outbox.mark().wrap(&bytes))
    }

    /// Tells members, past foca, that an identity is dead: their own, or that of this agent.
    pub(super) fn write_to(
        &mut self,
        members: &[MemberIdentity],
        message: &Message<MemberIdentity>,
        dead: impl Fn(&MemberIdentity) -> MemberIdentity,
        news: Option<&News>,
    ) {
        if members.is_empty() {
            return;
        }
        let src_incarnation = self.own_incarnation();
        for member in members {
            let (src, dst) = (self.swim.identity().clone(), member.clone());
            let header = Header { src, src_incarnation, dst, message: message.clone() };
            let mut bytes = Vec::new();
            let written = SwimCodec.encode_header(&header, &mut bytes).and_then(|()| {
                bytes.put_u16(1);
                SwimCodec.encode_member(&foca::Member::down(dead(member)), &mut bytes)
            });
            if let Some(news) = news.map(News::encode) {
                bytes.put_u16(u16::try_from(news.len()).unwrap_or_default());
                bytes.put_slice(&news);
            }
            // Nothing in it can fail to be written to memory.
            if written.is_ok() {
                self.outbox.send_to(member.clone(), &bytes);
            }
        }
    }
}

/// Takes what foca sends, and keeps its incarnation.
pub(super) struct Overheard(pub(super) foca::Incarnation);

impl Runtime<MemberIdentity> for Overheard {
    fn notify(&mut self, _: Notification<'_, MemberIdentity>) {}

    fn send_to(&mut self, _: MemberIdentity, message: &[u8]) {
        let header = foca::Codec::decode_header(&mut SwimCodec, message);
        self.0 = header.map_or(0, |header| header.src_incarnation);
    }

    fn submit_after(&mut self, _: Timer<MemberIdentity>, _: Duration) {}
}

/// The longest news, in bytes: a name, tags, and what stands around them.
const NEWS_BYTES_MAX: usize = 1_024;

/// Time between two letters to a member that did not confirm. The answer comes to the second one at the earliest.
const GOODBYE_PERIOD: Duration = Duration::from_millis(50);

/// Members that are told at one time.
const TOLD_AT_ONCE_MAX: usize = 256;
