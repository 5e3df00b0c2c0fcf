//! Logs pool events. Repeated messages are suppressed, so that a remote host cannot flood the log.

use std::fmt::Display;
use std::net::IpAddr;

use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::time::Now;
use lictor_base::supervise::repeats::RepeatSuppressor;

use crate::gossip::MISSED_ROTATION_REMEDY;
use crate::gossip::membership::{Claimant, ConflictKind, IdentityConflict};
use crate::gossip::wire::WireFormatError;

/// Logs pool events, suppressing repeats.
#[derive(Default)]
pub(in crate::gossip) struct GossipLogger {
    repeats: RepeatSuppressor<GossipLogSubject>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum GossipLogSubject {
    RejectedMessage(IpAddr),
    Conflict(IdentityConflict),
    LostEvents,
}

impl GossipLogger {
    /// Logs that a message from `source` was rejected.
    pub(in crate::gossip) fn log_rejected_message(
        &mut self,
        source: IpAddr,
        reason: &dyn Display,
        now: Now,
    ) {
        if self.should_log(&GossipLogSubject::RejectedMessage(source), now) {
            tracing::warn!(%source, %reason, "rejected a gossip message");
        }
    }

    pub(in crate::gossip) fn log_wrong_key(&mut self, source: IpAddr, now: Now) {
        if self.should_log(&GossipLogSubject::RejectedMessage(source), now) {
            let reason = WireFormatError::WrongKey;
            let hint = MISSED_ROTATION_REMEDY;
            tracing::warn!(%source, %reason, hint, "rejected a gossip message");
        }
    }

    pub(in crate::gossip) fn log_dropped_user_events(&mut self, now: Now) {
        if self.should_log(&GossipLogSubject::LostEvents, now) {
            tracing::warn!(
                "user events arrive faster than this agent can process them; some were dropped"
            );
        }
    }

    pub(in crate::gossip) fn log_identity_conflict(
        &mut self,
        conflict: &IdentityConflict,
        now: Now,
    ) {
        if !self.should_log(&GossipLogSubject::Conflict(conflict.clone()), now) {
            return;
        }
        let IdentityConflict {
            kind,
            local,
            other: Claimant { name, address },
            is_yielding,
            is_server,
        } = conflict;
        if !is_yielding {
            tracing::warn!(
                "another agent at {address} has the same name as this agent, `{name}` at {local}, and stays out of the pool. \
                 To run both, start it with another name (`-node`)"
            );
            return;
        }
        let (what, remedy) = match kind {
            ConflictKind::Name => ("name".to_owned(), "another name (`-node`)"),
            ConflictKind::NodeId(id) | ConflictKind::Both(id) if *is_server => {
                (format!("node id {id}"), "a name of its own (`-node`) and an empty data dir")
            }
            ConflictKind::NodeId(id) => (
                format!("node id {id}"),
                "another node id: delete the file `node-id` in its data dir, or set `-node-id`",
            ),
            ConflictKind::Both(id) => (
                format!("name and node id {id}"),
                "another name (`-node`), and delete the file `node-id` in its data dir",
            ),
        };
        tracing::error!(
            "the agent `{name}` at {address} has the same {what} as this agent at {local}, which \
             stays out of the pool until the other agent is gone. To run both, start this agent \
             with {remedy}"
        );
    }

    /// Logs the members that have joined, left or failed.
    pub(in crate::gossip) fn log_status_changes(before: &[Member], after: &[Member]) {
        // The first entry is this agent; the rest are sorted by name.
        let before = before.get(1..).unwrap_or_default();
        for member in after.iter().skip(1) {
            let Member { name, address, port, status, .. } = member;
            let previous = before.binary_search_by(|previous| previous.name.cmp(name)).ok();
            let old_status =
                previous.and_then(|index| before.get(index)).map(|previous| previous.status);
            if old_status == Some(*status) {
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
                        "member `{name}` at {address}:{port} is not responding and is marked as failed"
                    );
                }
            }
        }
    }

    fn should_log(&mut self, subject: &GossipLogSubject, now: Now) -> bool {
        // Discard the counts of suppressed messages: how often a remote host retries is not worth
        // logging.
        let _ = self.repeats.take_due_summaries(now);
        self.repeats.record_and_should_log(subject, now)
    }
}
