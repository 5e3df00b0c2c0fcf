//! Consistency → a wait until the published View is as fresh.

use std::time::Duration;

use lictor_base::model::session::SessionId;
use lictor_state::cluster::{Method, ProposeFault};
use openraft::LinearizerOption;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{LinearizableReadError, RaftError};
use serde::{Deserialize, Serialize};

use crate::raft::config::LEASE;
use crate::raft::node::RaftNode;
use crate::raft::node::lease::Voters;
use crate::raft::node::order::{LeaderOrder, Performed};

/// A question for the last log entry that a fresh read must show.
#[derive(Serialize, Deserialize)]
pub(super) struct Barrier {
    /// Whether a majority has to confirm the leader first; its lease is enough otherwise.
    is_linearizable: bool,
}

impl LeaderOrder for Barrier {
    const METHOD: Method = Method::Barrier;
    const IS_REPEATABLE: bool = true;
    type Result = ();

    async fn perform(&self, node: &RaftNode) -> Result<Performed<()>, ProposeFault> {
        let consensus = node.inner.consensus.load_full();
        if node.inner.is_between_runs() {
            return Ok(Performed::NotLeader);
        }
        let voters = Voters::of(&consensus.watched.borrow_watched(), node.inner.id);
        // The lease of a leader that was removed binds nobody: the last voter elects itself at once.
        let has_lease = !self.is_linearizable && voters != Voters::Others;
        // On a slow network a lease is over before it is known: then a quorum is asked, as without one.
        let age_max = if has_lease { LEASE } else { Duration::ZERO };
        let confirmed = LinearizerOption::new(Some(age_max), true);
        match consensus.raft.get_read_linearizer(confirmed).await {
            Ok(read) => Ok(Performed::Done { index: read.read_log_id().index(), result: () }),
            Err(RaftError::APIError(
                LinearizableReadError::ForwardToLeader(_)
                | LinearizableReadError::QuorumNotEnough(_),
            )) => Ok(Performed::NotLeader),
            Err(RaftError::Fatal(_)) if node.inner.is_between_runs() => Ok(Performed::NotLeader),
            Err(RaftError::Fatal(fatal)) => Err(node.explain(&fatal)),
        }
    }
}

/// A session that a client renewed. Its timer is in the leader's memory.
#[derive(Serialize, Deserialize)]
pub(super) struct Renewal {
    pub(super) session: SessionId,
}

impl LeaderOrder for Renewal {
    const METHOD: Method = Method::Renew;
    const IS_REPEATABLE: bool = true;
    type Result = ();

    async fn perform(&self, node: &RaftNode) -> Result<Performed<()>, ProposeFault> {
        // A server that only believes that it leads must not say that the session lives on.
        let outcome = Barrier { is_linearizable: false }.perform(node).await?;
        if let Performed::Done { .. } = outcome {
            node.inner.renewals.note(self.session);
        }
        Ok(outcome)
    }
}

impl RaftNode {
    pub(super) async fn confirm(&self, is_linearizable: bool) -> Result<(), ProposeFault> {
        let inner = &self.inner;
        if inner.is_stopping() {
            return Err(ProposeFault::Stopping);
        }
        // A sole voter is its own majority: without it nothing can have been agreed on, so what it published
        // is the newest there is, even when its disk failed.
        if self.is_stopped_sole_voter() || (!is_linearizable && inner.holds_lease()) {
            return Ok(());
        }
        match self.order(&Barrier { is_linearizable }).await {
            // The disk may have failed meanwhile.
            Err(_) if self.is_stopped_sole_voter() => Ok(()),
            confirmed => confirmed,
        }
    }

    fn is_stopped_sole_voter(&self) -> bool {
        let inner = &self.inner;
        let is_sole = || {
            let consensus = inner.consensus.load();
            let metrics = consensus.watched.borrow_watched();
            Voters::of(&metrics, inner.id) == Voters::Own
        };
        inner.health.check().is_err() && is_sole()
    }
}
