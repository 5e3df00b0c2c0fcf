//! This agent leaves, or has a failed member removed → all others know.
//!
//! Each member is told directly, until it confirms that it no longer counts on this agent.

use std::collections::BTreeSet;
use std::time::Duration;

use foca::{Message, Timer};
use lictor_base::model::member::MemberStatus;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;

use crate::gossip::GossipFault;
use crate::gossip::identity::MemberIdentity;
use crate::gossip::membership::Membership;
use crate::gossip::membership::outbox::Due;
use crate::gossip::membership::own::{Overheard, Standing};
use crate::gossip::wire::{Datagram, News};

/// Members that have not confirmed yet that this agent left.
pub(super) struct Farewell(BTreeSet<NodeName>);

impl Membership {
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
}

/// Time between two letters to a member that did not confirm. The answer comes to the second one at the earliest.
const GOODBYE_PERIOD: Duration = Duration::from_millis(50);

/// Members that are told at one time.
const TOLD_AT_ONCE_MAX: usize = 256;
