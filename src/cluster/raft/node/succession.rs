//! Decides whether a recovery has superseded this server's cluster.
//!
//! A server is superseded if a server of a successor reports the recovery over RPC, this process
//! started after the recovery, and no peer reports a quorum that has lasted since before it. The
//! last condition distinguishes a rehearsal from a loss. An unreachable peer may refute it later, and
//! so may the [record](super::quorum_record) of any server that has restarted since.
//!
//! A superseded server exchanges only status reports with its peers, so it counts for no quorum.

use std::io;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use lictor_base::model::name::NodeName;
use lictor_state::cluster::{LineageReport, PeerReport, ProposeError, RaftPeer};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::raft::lineage::{Lineage, LineageStore, Successor};
use crate::raft::network::SUPERSEDED_REASON;
use crate::raft::node::monitor::request_status_report;
use crate::raft::node::{RaftNode, RaftNodeInner};

impl RaftNode {
    /// Returns the server of the successor that has superseded this server, if there is one.
    #[must_use]
    pub fn superseded_by(&self) -> Option<NodeName> {
        self.inner.lineage().load().superseded_by.as_ref().map(|it| it.server.clone())
    }

    /// Returns the IDs of the clusters that this one was recovered from.
    #[must_use]
    pub fn predecessors(&self) -> Vec<u64> {
        self.inner.lineage().load().predecessors.keys().copied().collect()
    }

    /// Returns a superseded server to its cluster for good. Its peers follow when they poll it.
    ///
    /// # Errors
    /// Returns an error if the decision cannot be persisted.
    pub async fn ignore_successor(&self) -> io::Result<()> {
        let ignore = |lineage: &mut Lineage| {
            lineage.ignored_successors.extend(lineage.superseded_by.take().map(|it| it.cluster));
        };
        self.update_lineage(ignore).await
    }

    /// Applies the peers' reports, and asks the servers of other clusters whether they were
    /// recovered from this one.
    ///
    /// # Errors
    /// Returns an error if the result cannot be persisted. It applies nevertheless.
    pub async fn check_for_successor(&self, foreign_servers: &[RaftPeer]) -> io::Result<()> {
        let reports = self.inner.monitor.reports();
        let now = (self.inner.clock)();
        self.update_lineage(|lineage| {
            for report in &reports {
                report.lineage.iter().for_each(|report| lineage.merge(report, now));
                lineage.superseded_by.take_if(|successor| self.is_refuted_by(report, successor));
            }
        })
        .await?;
        if self.inner.lineage().is_superseded() {
            return Ok(());
        }
        let mut responses: FuturesUnordered<_> =
            foreign_servers.iter().map(|server| self.identify_successor(server)).collect();
        while let Some(response) = responses.next().await {
            if let Some(successor) = response {
                return self.evaluate_successor(successor).await;
            }
        }
        Ok(())
    }

    pub(super) fn build_lineage_report(&self) -> Option<LineageReport> {
        let lineage = self.inner.lineage().load();
        let now = (self.inner.clock)();
        let predecessors = lineage.predecessors.iter().map(|(id, time)| (*id, now.since(*time)));
        Some(LineageReport {
            cluster: self.cluster_id()?,
            quorum_age: self.inner.quorum_age.get(),
            predecessors: predecessors.collect(),
            ignored_successors: lineage.ignored_successors.clone(),
        })
    }

    /// Adopts the oldest quorum that a peer reports, so that its age survives a rolling restart.
    pub(super) fn update_quorum_age(&self) {
        let inner = &self.inner;
        let is_lost = inner.lineage().is_superseded()
            || QUORUM_GAP_MAX <= inner.leader_contact_status().last_contact;
        let reports = inner.monitor.reports();
        let age = reports.iter().map(reported_quorum_age).fold(inner.quorum_age.get(), Ord::max);
        *inner.quorum_age.0.lock() = (!is_lost).then(|| (age, Instant::now()));
    }

    /// Returns the cluster of `server` if it is a successor that this cluster does not ignore.
    async fn identify_successor(&self, server: &RaftPeer) -> Option<Successor> {
        let network = self.inner.network.for_other_cluster();
        let target = (server.id, server.address);
        let report = request_status_report(&network, target, REPORT_TIMEOUT).await.ok()?;
        let LineageReport { cluster, predecessors, .. } = report.lineage?;
        let age = *predecessors.get(&self.cluster_id().filter(|own| *own != cluster)?)?;
        let lineage = self.inner.lineage().load();
        let mut clusters = predecessors.keys().chain([&cluster]);
        let is_ignored = clusters.any(|id| lineage.ignored_successors.contains(id));
        let recovered_at = (self.inner.clock)().before(age);
        (!is_ignored).then(|| Successor { cluster, server: server.node.clone(), recovered_at })
    }

    async fn evaluate_successor(&self, successor: Successor) -> io::Result<()> {
        let inner = &self.inner;
        let recovery_age = (inner.clock)().since(successor.recovered_at);
        if inner.quorum_record.had_lasting_leader_at(successor.recovered_at) {
            self.update_lineage(|lineage| lineage.ignore_successor(successor.cluster)).await?;
        } else if recovery_age < inner.quorum_age.get() {
            // The age outlasts a lost quorum briefly, so only a leader with a lease decides this.
            if inner.leader_contact_status().has_lease {
                self.update_lineage(|lineage| lineage.ignore_successor(successor.cluster)).await?;
            }
        } else if inner.contact.uptime() <= recovery_age
            && !self.is_refuted_by_peers(&successor).await
        {
            self.update_lineage(|lineage| lineage.superseded_by = Some(successor.clone())).await?;
        }
        Ok(())
    }

    /// Polls the other voters, because a server that has just started has no reports yet. Every
    /// quorum overlaps a majority, so the remaining responses are not awaited.
    async fn is_refuted_by_peers(&self, successor: &Successor) -> bool {
        let mut voters = self.collect_cluster_status().peers;
        voters.retain(|peer| peer.is_voter);
        let network = &self.inner.network;
        let mut responses: FuturesUnordered<_> = voters
            .iter()
            .filter(|peer| peer.id != self.id())
            .map(|peer| request_status_report(network, (peer.id, peer.address), REPORT_TIMEOUT))
            .collect();
        let mut agreeing = voters.len() - responses.len();
        while agreeing <= voters.len() / 2 {
            match responses.next().await {
                Some(Ok(report)) if self.is_refuted_by(&report, successor) => return true,
                Some(Ok(_)) => agreeing += 1,
                Some(Err(_)) => {}
                None => break,
            }
        }
        false
    }

    /// Returns whether a peer's report shows that `successor` does not supersede this cluster.
    fn is_refuted_by(&self, report: &PeerReport, successor: &Successor) -> bool {
        (self.inner.clock)().since(successor.recovered_at) < reported_quorum_age(report)
            || report.lineage.iter().any(|it| it.ignored_successors.contains(&successor.cluster))
    }

    async fn update_lineage(&self, change: impl Fn(&mut Lineage)) -> io::Result<()> {
        let lineage = self.inner.lineage();
        let was_superseded = lineage.is_superseded();
        let result = lineage.update(change).await;
        if was_superseded != lineage.is_superseded() {
            self.inner.shedding.set_redirecting_clients(!was_superseded);
        }
        result
    }
}

impl RaftNodeInner {
    pub(super) async fn record_quorum(&self) {
        let contact = self.leader_contact_status();
        if contact.has_leader && contact.last_contact < QUORUM_GAP_MAX {
            let now = (self.clock)().before(contact.last_contact);
            let age = self.quorum_age.get().saturating_sub(contact.last_contact);
            self.quorum_record.record(now, age).await;
        }
    }

    pub(super) fn lineage(&self) -> &LineageStore {
        &self.network.cluster.lineage
    }

    /// Returns the error for a write if this server is superseded.
    pub(super) fn ensure_not_superseded(&self) -> Result<(), ProposeError> {
        if self.lineage().is_superseded() {
            return Err(ProposeError::Storage(SUPERSEDED_REASON.to_owned()));
        }
        Ok(())
    }
}

/// For how long the cluster has had a quorum, and when that was measured. `None` without a quorum.
#[derive(Default)]
pub(super) struct QuorumAge(Mutex<Option<(Duration, Instant)>>);

impl QuorumAge {
    fn get(&self) -> Duration {
        self.0.lock().map_or(Duration::ZERO, |(age, at)| age.saturating_add(at.elapsed()))
    }
}

fn reported_quorum_age(report: &PeerReport) -> Duration {
    report.lineage.as_ref().map_or(Duration::ZERO, |lineage| lineage.quorum_age)
}

/// The time without a leader after which the quorum counts as lost. It exceeds a slow election.
const QUORUM_GAP_MAX: Duration = Duration::from_secs(15);

const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
