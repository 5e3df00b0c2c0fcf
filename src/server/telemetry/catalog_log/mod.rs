//! Logs leader changes, catalog changes on other nodes, and sessions that ended while holding
//! locks.
//!
//! Changes to this agent's own node are logged by the local agent, which also knows what caused
//! them. A comparison follows a second after a change, so that a busy catalog costs at most one
//! per second.

mod diff;

use std::sync::Arc;
use std::time::Duration;

use lictor_agent::CheckStatusChange;
use lictor_base::model::limits::LOCKS_LISTED_MAX;
use lictor_base::model::name::{CheckId, KvPrefix, NodeName, ServiceId};
use lictor_base::model::session::SessionBehavior;
use lictor_base::model::time::{GoDuration, Now};
use lictor_base::supervise::repeats::{RepeatSummary, RepeatSuppressor};
use lictor_state::catalog::View;
use lictor_state::catalog::reply::{InvalidatedSession, InvalidationCause, Topic};
use lictor_state::cluster::{ClusterStatus, Proposer};
use lictor_state::publish::ViewReader;
use tokio::time::sleep;
use tracing::Level;

use crate::clock;
use crate::telemetry::catalog_log::diff::{CatalogChange, diff_views};

/// Logs the changes of the catalog and of the leader.
pub(crate) struct CatalogChangeLogger {
    node: NodeName,
    reader: ViewReader,
    proposer: Arc<dyn Proposer>,
    /// The catalog view at the previous poll.
    last_view: Arc<View>,
    /// The leader's Raft ID at the previous poll.
    leader: Option<u64>,
    repeats: RepeatSuppressor<LogSubject>,
}

/// The object that a log line refers to. Repeated lines are suppressed per subject.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum LogSubject {
    Node(NodeName),
    Service(NodeName, ServiceId),
    Check(NodeName, CheckId),
    /// The KV locks that were released because sessions of the named node ended.
    Locks(NodeName),
}

impl CatalogChangeLogger {
    /// Creates a logger that reports changes relative to the current view.
    pub(crate) fn new(node: &NodeName, reader: &ViewReader, proposer: &Arc<dyn Proposer>) -> Self {
        Self {
            node: node.clone(),
            reader: reader.clone(),
            proposer: Arc::clone(proposer),
            last_view: reader.load_full(),
            leader: None,
            repeats: RepeatSuppressor::default(),
        }
    }

    /// Logs changes.
    pub(crate) async fn run(mut self) {
        let started = clock::monotonic();
        let mut leadership = self.proposer.watch_leadership();
        // Keys are not logged, but `last_view` would keep their old values in memory.
        let keys = Topic::KeyPrefix(KvPrefix::new(b""));
        let mut changed = self.reader.register_waiter(vec![
            Topic::Nodes,
            Topic::Services,
            Topic::Checks,
            Topic::Sessions,
            keys,
        ]);
        loop {
            self.log_changes_since_last_poll(Now::default().after(clock::monotonic() - started));
            if self.repeats.next_deadline().is_none() {
                tokio::select! {
                    biased;
                    () = changed.changed() => {}
                    Ok(()) = leadership.changed() => {}
                    () = sleep(VIEW_AGE_MAX) => {}
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn log_changes_since_last_poll(&mut self, now: Now) {
        self.log_leader_change();
        for invalidated in self.reader.take_ended_sessions_with_locks() {
            if self
                .repeats
                .record_and_should_log(&LogSubject::Locks(invalidated.session.node.clone()), now)
            {
                log_lost_locks(&invalidated);
            }
        }
        let view = self.reader.load_full();
        let previous = std::mem::replace(&mut self.last_view, Arc::clone(&view));
        // Skip the diff after a snapshot restore, which is logged elsewhere as a single event.
        let is_comparable = previous.is_ready()
            && previous.table_revisions().restored == view.table_revisions().restored;
        if is_comparable && previous.revision() < view.revision() && tracing::enabled!(Level::INFO)
        {
            for change in diff_views(&previous, &view, &self.node) {
                if self.repeats.record_and_should_log(&change.subject(), now) {
                    log_change(&change);
                }
            }
        }
        for summary in self.repeats.take_due_summaries(now) {
            log_repeat_summary(&summary);
        }
    }

    fn log_leader_change(&mut self) {
        let cluster = self.proposer.cluster_status();
        let before = std::mem::replace(&mut self.leader, cluster.leader);
        if before == cluster.leader {
            return;
        }
        match cluster.leader {
            Some(leader) => {
                if cluster.is_leader {
                    tracing::info!(term = cluster.term, "cluster leadership acquired");
                }
                let name = peer_name(&cluster, leader);
                tracing::info!(payload = name, term = cluster.term, "New leader elected");
            }
            None => tracing::warn!(
                "cluster leadership lost: writes must wait until a new leader is elected"
            ),
        }
    }
}

fn peer_name(cluster: &ClusterStatus, id: u64) -> Option<&str> {
    cluster.peers.iter().find(|peer| peer.id == id).map(|peer| peer.node.as_str())
}

fn log_change(change: &CatalogChange<'_>) {
    let by = "catalog";
    match *change {
        CatalogChange::NodeAdded(node) => {
            let (name, address) = (node.name.as_str(), &node.address);
            tracing::info!(node = name, %address, by, "Registered node");
        }
        CatalogChange::NodeRemoved(node) => {
            tracing::info!(node = node.as_str(), by, "Deregistered node");
        }
        CatalogChange::ServiceAdded(node, service) => {
            let (id, name) = (service.id.as_str(), service.name.as_str());
            let (node, port) = (node.as_str(), service.port);
            tracing::info!(service = id, name, port, node, by, "Registered service");
            if let Some(warning) = service.name.dns_warning() {
                tracing::warn!(service = id, node, "{warning}");
            }
        }
        CatalogChange::ServiceUpdated(node, service) => {
            let (service, node) = (service.id.as_str(), node.as_str());
            tracing::info!(service, node, by, "Changed service");
        }
        CatalogChange::ServiceRemoved(node, service) => {
            let (service, node) = (service.as_str(), node.as_str());
            tracing::info!(service, node, by, "Deregistered service");
        }
        CatalogChange::CheckStatus(check, before) => {
            CheckStatusChange::from_remote(check).with_previous(before).log();
        }
    }
}

fn log_lost_locks(invalidated: &InvalidatedSession) {
    let InvalidatedSession { session, locks, cause } = invalidated;
    let name = Some(session.name.as_str()).filter(|name| !name.is_empty());
    let node = session.node.as_str();
    let named: Vec<String> = locks.iter().take(LOCKS_LISTED_MAX).map(ToString::to_string).collect();
    let more = Some(locks.len().saturating_sub(named.len())).filter(|more| 0 < *more);
    let (cause, check) = match cause {
        InvalidationCause::Destroyed => ("destroyed", None),
        InvalidationCause::Expired => ("TTL expired", None),
        InvalidationCause::NodeDeregistered => ("its node is gone", None),
        InvalidationCause::CheckFailed(check) => ("its check failed", Some(check.as_str())),
    };
    let keys = match session.behavior {
        SessionBehavior::Release => "released",
        SessionBehavior::Delete => "deleted",
    };
    tracing::info!(
        session = %session.id, name, node, cause, check, locks = named.join(","), more, keys,
        "Session ended and lost its locks"
    );
}

fn log_repeat_summary(summary: &RepeatSummary<LogSubject>) {
    let RepeatSummary { subject, count, span } = summary;
    let (node, service, check) = match subject {
        Some(LogSubject::Node(node)) => (Some(node), None, None),
        Some(LogSubject::Service(node, id)) => (Some(node), Some(id.as_str()), None),
        Some(LogSubject::Check(node, id)) => (Some(node), None, Some(id.as_str())),
        Some(LogSubject::Locks(node)) => {
            let (node, during) = (node.as_str(), GoDuration(*span));
            return tracing::info!(node, changes = count, %during, "Sessions ended and lost locks");
        }
        None => (None, None, None),
    };
    let (node, during) = (node.map(NodeName::as_str), GoDuration(*span));
    tracing::info!(
        node, service, check, changes = count, %during, by = "catalog",
        "Registrations change repeatedly"
    );
}

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Releases the old rows of the tables that wake no waiter of this module.
const VIEW_AGE_MAX: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests;
