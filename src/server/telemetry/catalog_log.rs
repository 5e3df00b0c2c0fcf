//! Logs leader changes, catalog changes on other nodes, and sessions that ended while holding
//! locks.
//!
//! Changes to this agent's own node are logged by the local agent, which also knows what caused
//! them.

use std::time::{Duration, Instant};

use lictor_agent::CheckStatusChange;
use lictor_base::model::check::Check;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::LOCKS_LISTED_MAX;
use lictor_base::model::name::{CheckId, NodeName, ServiceId};
use lictor_base::model::session::SessionBehavior;
use lictor_base::model::time::{GoDuration, Now};
use lictor_base::supervise::repeats::{RepeatSummary, RepeatSuppressor};
use lictor_state::catalog::history::{CatalogVersion, RowChange};
use lictor_state::catalog::reply::{InvalidatedSession, InvalidationCause};
use lictor_state::cluster::{ClusterStatus, Proposer};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::clock;

pub(crate) struct CatalogChangeLogger {
    node: NodeName,
    repeats: Mutex<RepeatSuppressor<LogSubject>>,
    started: Instant,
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
    pub(crate) fn new(node: NodeName) -> Self {
        Self { node, repeats: Mutex::default(), started: clock::monotonic() }
    }

    pub(crate) fn log_lost_locks(&self, ended: &InvalidatedSession) {
        let InvalidatedSession { session, locks, cause } = ended;
        if !self.admit(&LogSubject::Locks(session.node.clone())) {
            return;
        }
        let name = Some(session.name.as_str()).filter(|name| !name.is_empty());
        let node = session.node.as_str();
        let named: Vec<String> =
            locks.iter().take(LOCKS_LISTED_MAX).map(ToString::to_string).collect();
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

    /// Must be called every few seconds.
    pub(crate) fn log_suppressed_counts(&self) {
        self.repeats.lock().take_due_summaries(self.now()).iter().for_each(log_repeat_summary);
    }

    pub(crate) fn log_change(
        &self,
        name: &NodeName,
        change: RowChange<'_>,
        version: &CatalogVersion,
    ) {
        let subject = match change {
            _ if *name == self.node || !tracing::enabled!(tracing::Level::INFO) => return,
            RowChange::Node(None, _) | RowChange::Node(_, None) => LogSubject::Node(name.clone()),
            RowChange::Service(_, None) if version.has_removed_node => return,
            RowChange::Service(_, Some(it)) | RowChange::Service(Some(it), _) => {
                LogSubject::Service(name.clone(), it.id.clone())
            }
            RowChange::Check(old, Some(new)) if has_new_result(old, new) => {
                LogSubject::Check(name.clone(), new.id.clone())
            }
            _ => return,
        };
        if self.admit(&subject) {
            log_row(name.as_str(), change);
        }
    }

    fn admit(&self, subject: &LogSubject) -> bool {
        self.repeats.lock().record_and_should_log(subject, self.now())
    }

    fn now(&self) -> Now {
        Now::default().after(clock::monotonic() - self.started)
    }
}

/// A new probe is logged with its result, so that a normal start causes no warning.
fn has_new_result(old: Option<&Check>, new: &Check) -> bool {
    let result =
        |it: &Check| (it.has_result != Some(false) || it.settings.is_none()).then_some(it.status);
    result(new).is_some() && result(new) != old.map_or(Some(HealthStatus::Passing), result)
}

/// Logs at most one change a second, so that an ordinary election causes no warning.
pub(crate) async fn log_leader_changes(proposer: &dyn Proposer) {
    let mut leadership = proposer.watch_leadership();
    let mut logged = None;
    loop {
        let ClusterStatus { leader, is_leader, term, peers, .. } = proposer.cluster_status();
        if logged != leader && leader.is_none() {
            tracing::warn!(
                "cluster leadership lost: writes must wait until a new leader is elected"
            );
        } else if logged != leader {
            if is_leader {
                tracing::info!(term, "cluster leadership acquired");
            }
            let name = peers.iter().find(|it| Some(it.id) == leader).map(|it| it.node.as_str());
            tracing::info!(payload = name, term, "New leader elected");
        }
        logged = leader;
        let Ok(()) = leadership.changed().await else { return };
        sleep(POLL_INTERVAL).await;
    }
}

fn log_row(node: &str, change: RowChange<'_>) {
    let by = "catalog";
    match change {
        RowChange::Node(_, Some(new)) => {
            tracing::info!(node, address = %new.address, by, "Registered node");
        }
        RowChange::Node(..) => tracing::info!(node, by, "Deregistered node"),
        RowChange::Service(None, Some(new)) => {
            let service = new.id.as_str();
            let name = new.name.as_str();
            tracing::info!(service, name, port = new.port, node, by, "Registered service");
            if let Some(warning) = new.name.dns_warning() {
                tracing::warn!(service, node, "{warning}");
            }
        }
        RowChange::Service(_, Some(new)) => {
            tracing::info!(service = new.id.as_str(), node, by, "Changed service");
        }
        RowChange::Service(Some(old), None) => {
            tracing::info!(service = old.id.as_str(), node, by, "Deregistered service");
        }
        RowChange::Check(old, Some(new)) => {
            CheckStatusChange::from_remote(new, old.map(|it| it.status)).log();
        }
        RowChange::Service(None, None) | RowChange::Check(_, None) | RowChange::Exclusion(..) => {}
    }
}

fn log_repeat_summary(summary: &RepeatSummary<LogSubject>) {
    let RepeatSummary { subject, count, span } = summary;
    let during = GoDuration(*span);
    let (node, service, check) = match subject {
        Some(LogSubject::Node(node)) => (Some(node.as_str()), None, None),
        Some(LogSubject::Service(node, id)) => (Some(node.as_str()), Some(id.as_str()), None),
        Some(LogSubject::Check(node, id)) => (Some(node.as_str()), None, Some(id.as_str())),
        Some(LogSubject::Locks(node)) => {
            let node = node.as_str();
            return tracing::info!(node, changes = count, %during, "Sessions ended and lost locks");
        }
        None => (None, None, None),
    };
    tracing::info!(
        node, service, check, changes = count, %during, by = "catalog",
        "Registrations change repeatedly"
    );
}

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn new_probe_is_logged_with_its_result_and_a_ttl_check_at_once() {
        let check = |interval: Option<&str>, has_result: bool| -> Check {
            let check = json!({
                "node": "n1", "id": "c", "status": HealthStatus::Critical, "has_result": has_result,
                "settings": interval.map(|it| json!({"interval": it})),
            });
            serde_json::from_value(check).unwrap()
        };
        let starting = check(Some("5s"), false);
        let failed = check(Some("5s"), true);
        assert!(!has_new_result(None, &starting));
        assert!(has_new_result(Some(&starting), &failed));
        assert!(!has_new_result(Some(&failed), &failed));
        assert!(has_new_result(None, &check(None, false)));
    }
}
