//! What the cluster and the catalog say → lines of the log: who leads, what came and went on other nodes, and sessions
//! that ended while they held locks.
//!
//! Of its own node the agent tells by itself, with who changed it. The rest is looked at once a second, so that a
//! catalog that changes all the time costs no more than one comparison in that time.

mod difference;

use std::sync::Arc;
use std::time::Duration;

use lictor_agent::CheckStatusChange;
use lictor_base::model::limits::LOCKS_LISTED_MAX;
use lictor_base::model::name::{CheckId, NodeName, ServiceId};
use lictor_base::model::repeats::{RepeatSummary, RepeatSuppressor};
use lictor_base::model::session::SessionBehavior;
use lictor_base::model::time::{GoDuration, Now};
use lictor_state::catalog::View;
use lictor_state::catalog::reply::{InvalidatedSession, InvalidationCause};
use lictor_state::cluster::{ClusterStatus, Proposer};
use lictor_state::publish::ViewReader;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tracing::Level;

use crate::server::clock;
use crate::server::telemetry::catalog_log::difference::{Changed, differences};

/// What is looked at, and what was seen of it.
pub(in crate::server) struct CatalogLog {
    node: NodeName,
    reader: ViewReader,
    propose: Arc<dyn Proposer>,
    /// The catalog at the last look.
    seen: Arc<View>,
    /// The leader's number at the last look.
    leader: Option<u64>,
    repeats: RepeatSuppressor<LogSubject>,
}

/// What a line is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum LogSubject {
    Node(NodeName),
    /// A service on a node.
    Service(NodeName, ServiceId),
    /// A check on a node.
    Check(NodeName, CheckId),
    /// The locks that sessions of a node lost.
    Locks(NodeName),
}

impl CatalogLog {
    /// Tells of what happens from now on.
    pub(in crate::server) fn new(
        node: &NodeName,
        reader: &ViewReader,
        propose: &Arc<dyn Proposer>,
    ) -> Self {
        Self {
            node: node.clone(),
            reader: reader.clone(),
            propose: Arc::clone(propose),
            seen: reader.load_full(),
            leader: None,
            repeats: RepeatSuppressor::default(),
        }
    }

    /// Looks and tells until `stop`.
    pub(in crate::server) async fn run(mut self, stop: CancellationToken) {
        let begun = clock::monotonic();
        let mut ticks = tokio::time::interval(LOOK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            self.look(Now::default().after(clock::monotonic() - begun));
        }
    }

    fn look(&mut self, now: Now) {
        self.look_at_leader();
        for ended in self.reader.take_ended_sessions() {
            if self.repeats.record(&LogSubject::Locks(ended.session.node.clone()), now) {
                tell_ended(&ended);
            }
        }
        let view = self.reader.load_full();
        let seen = std::mem::replace(&mut self.seen, Arc::clone(&view));
        // A restored backup is told as one event, by who restored it.
        let is_comparable = seen.is_ready() && seen.tables().restored == view.tables().restored;
        if is_comparable && seen.revision() < view.revision() && tracing::enabled!(Level::INFO) {
            for changed in differences(&seen, &view, &self.node) {
                if self.repeats.record(&changed.subject(), now) {
                    tell(&changed);
                }
            }
        }
        for summary in self.repeats.poll(now) {
            sum_up(&summary);
        }
    }

    fn look_at_leader(&mut self) {
        let cluster = self.propose.cluster_status();
        let before = std::mem::replace(&mut self.leader, cluster.leader);
        if before == cluster.leader {
            return;
        }
        match cluster.leader {
            Some(leader) => {
                if cluster.is_leader {
                    tracing::info!(term = cluster.term, "cluster leadership acquired");
                }
                let name = name_of(&cluster, leader);
                tracing::info!(payload = name, term = cluster.term, "New leader elected");
            }
            None => tracing::warn!("cluster leadership lost: nobody leads, so writes have to wait"),
        }
    }
}

fn name_of(cluster: &ClusterStatus, id: u64) -> Option<&str> {
    cluster.peers.iter().find(|peer| peer.id == id).map(|peer| peer.node.as_str())
}

fn tell(changed: &Changed<'_>) {
    let by = "catalog";
    match *changed {
        Changed::NodeCame(node) => {
            let (name, address) = (node.name.as_str(), &node.address);
            tracing::info!(node = name, %address, by, "Registered node");
        }
        Changed::NodeWent(node) => tracing::info!(node = node.as_str(), by, "Deregistered node"),
        Changed::ServiceCame(node, service) => {
            let (id, name) = (service.id.as_str(), service.name.as_str());
            let (node, port) = (node.as_str(), service.port);
            tracing::info!(service = id, name, port, node, by, "Registered service");
        }
        Changed::Service(node, service) => {
            let (service, node) = (service.id.as_str(), node.as_str());
            tracing::info!(service, node, by, "Changed service");
        }
        Changed::ServiceWent(node, service) => {
            let (service, node) = (service.as_str(), node.as_str());
            tracing::info!(service, node, by, "Deregistered service");
        }
        Changed::Word(check, before) => {
            CheckStatusChange::from_remote(check).with_previous(before).log();
        }
    }
}

fn tell_ended(ended: &InvalidatedSession) {
    let InvalidatedSession { session, locks, cause } = ended;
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

fn sum_up(summary: &RepeatSummary<LogSubject>) {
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
        "Registrations change again and again"
    );
}

/// From one look to the next.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
