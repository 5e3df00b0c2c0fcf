//! What happens in the pool → lines of the log. A stranger who sends much gets few lines.

use std::fmt::Display;
use std::net::IpAddr;

use lictor_base::model::member::{Member, MemberStatus};
use lictor_base::model::repeats::RepeatSuppressor;
use lictor_base::model::time::Now;

use crate::gossip::membership::{IdentityConflict, Party, SharedIdentity};

/// What the log said until now.
#[derive(Default)]
pub(in crate::gossip) struct Log {
    repeats: RepeatSuppressor<PoolEvent>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PoolEvent {
    Stranger(IpAddr),
    Conflict(IdentityConflict),
    LostEvents,
}

impl Log {
    /// Tells of something from another machine that does not count.
    pub(in crate::gossip) fn complain(&mut self, source: IpAddr, reason: &dyn Display, now: Now) {
        if self.is_told(&PoolEvent::Stranger(source), now) {
            tracing::warn!(%source, %reason, "refused a message for the pool of agents");
        }
    }

    pub(in crate::gossip) fn report_lost_events(&mut self, now: Now) {
        if self.is_told(&PoolEvent::LostEvents, now) {
            tracing::warn!("user events come faster than this agent can read them; some were lost");
        }
    }

    pub(in crate::gossip) fn report(&mut self, conflict: &IdentityConflict, now: Now) {
        if !self.is_told(&PoolEvent::Conflict(conflict.clone()), now) {
            return;
        }
        let IdentityConflict { shared, own, other: Party { name, address }, is_aside } = conflict;
        if !is_aside {
            tracing::warn!(
                "another agent at {address} has the same name as this agent, `{name}` at {own}, and stays out of the pool. \
                 To run both, start it with another name (`-node`)"
            );
            return;
        }
        let (what, remedy) = match shared {
            SharedIdentity::Name => ("name".to_owned(), "another name (`-node`)"),
            SharedIdentity::NodeId(id) => (
                format!("node id {id}"),
                "another node id: delete the file `node-id` in its data dir, or set `-node-id`",
            ),
            SharedIdentity::Both(id) => (
                format!("name and node id {id}"),
                "another name (`-node`), and delete the file `node-id` in its data dir",
            ),
        };
        tracing::error!(
            "the agent `{name}` at {address} has the same {what} as this agent at {own}, which stays out of the pool until \
             that one is gone. To run both, start this agent with {remedy}"
        );
    }

    /// Tells which members came, went, or answer no more.
    pub(in crate::gossip) fn tell_changes(before: &[Member], after: &[Member]) {
        // The first one is this agent, and the others stand in the order of their names.
        let before = before.get(1..).unwrap_or_default();
        for member in after.iter().skip(1) {
            let Member { name, address, port, status, .. } = member;
            let known = before.binary_search_by(|known| known.name.cmp(name)).ok();
            let was = known.and_then(|index| before.get(index)).map(|known| known.status);
            if was == Some(*status) {
                continue;
            }
            match status {
                MemberStatus::Alive => {
                    tracing::info!("member `{name}` at {address}:{port} is alive");
                }
                MemberStatus::Leaving => {}
                MemberStatus::Left => tracing::info!("member `{name}` at {address}:{port} left"),
                MemberStatus::Failed => {
                    tracing::warn!(
                        "member `{name}` at {address}:{port} does not answer and counts as failed"
                    );
                }
            }
        }
    }

    fn is_told(&mut self, subject: &PoolEvent, now: Now) -> bool {
        // Those that are not told are only counted: how often a stranger tries is of no interest.
        let _ = self.repeats.poll(now);
        self.repeats.record(subject, now)
    }
}
