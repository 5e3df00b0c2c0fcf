//! What the consensus says of itself → the [`Cluster`] that people and autopilot see.

use std::net::SocketAddr;
use std::sync::Weak;
use std::time::Duration;

use lictor_base::model::lock::lock;
use lictor_state::cluster::{CallFault, Cluster, Method, PeerReport, RaftPeer};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::raft::node::{Inner, RaftNode};
use crate::raft::types::{LogId, PeerNode};

/// What servers ask each other for.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LogProgress {}

impl RaftNode {
    pub(super) fn describe(&self) -> Cluster {
        let inner = &self.inner;
        let consensus = inner.consensus.load_full();
        let metrics = self.metrics();
        let is_running = inner.is_running(&metrics);
        let contact = inner.leader_contact();
        let leader = metrics.current_leader.filter(|_| contact.has_leader);
        let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
        let peers = metrics.membership_config.nodes();
        let peers = peers.map(|(id, node)| to_peer(*id, node, voters.contains(id)));
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        let term = |id: Option<LogId>| id.map_or(0, |id| id.leader_id.term);
        let last_log = consensus.log.last();
        let is_leader = leader == Some(inner.id);
        Cluster {
            peers: peers.collect(),
            leader,
            is_leader,
            last_contact: if is_leader { Duration::ZERO } else { contact.last_contact },
            term: metrics.current_term,
            last_log: index(last_log),
            last_log_term: term(last_log),
            committed: index(metrics.local_committed),
            applied: index(metrics.last_applied),
            saved: index(metrics.snapshot),
            saved_term: term(metrics.snapshot),
            configured: index(*metrics.membership_config.log_id()),
            is_sound: is_running,
            unchanged_for: inner.health.failed_since().unwrap_or_else(|| inner.contact.uptime()),
            heartbeat: consensus.pace.heartbeat(),
            is_disk_full: inner.health.is_full(),
            reports: self.reports(),
        }
    }

    /// What this server says of itself when another asks.
    pub(super) fn report(&self) -> PeerReport {
        let pace = self.own_pace().factor();
        let report = self.describe().own_report(self.inner.id);
        let is_sound = report.is_sound && !self.inner.health.is_impaired();
        PeerReport { is_sound, pace, ..report }
    }

    /// Asks another server how it is.
    pub(super) async fn ask_report(
        &self,
        server: (u64, SocketAddr),
        patience: Duration,
    ) -> Result<PeerReport, CallFault> {
        self.inner.network.ask(server, (Method::Progress, patience), LogProgress {}).await
    }

    /// The same, and notes how far away it is and which commands it supports.
    pub(super) async fn measure(
        &self,
        id: u64,
        address: SocketAddr,
    ) -> Result<PeerReport, CallFault> {
        let begun = Instant::now();
        let report = self.ask_report((id, address), REPORT_TIMEOUT).await;
        if report.is_ok() {
            self.inner.round_trips.note(id, begun.elapsed());
        }
        self.record_level((id, address), report.as_ref().ok()).await;
        report
    }

    /// The other servers' answers that are not too old, in the order of their numbers.
    fn reports(&self) -> Vec<PeerReport> {
        let reports = lock(&self.inner.reports);
        let fresh = reports.iter().filter(|(_, at)| at.elapsed() < REPORT_AGE_MAX);
        fresh.map(|(report, _)| report.clone()).collect()
    }
}

/// Asks all other servers how they are, so that each server can answer for all of them.
pub(super) async fn gather_reports(inner: Weak<Inner>) {
    let mut calm_since = None;
    loop {
        let Some(inner) = inner.upgrade() else { return };
        let node = RaftNode { inner };
        let metrics = node.metrics();
        let others = metrics.membership_config.nodes().filter(|(id, _)| **id != node.inner.id);
        let asked = others.map(|(id, peer)| node.measure(*id, peer.address));
        let answers = futures_util::future::join_all(asked).await;
        {
            let mut reports = lock(&node.inner.reports);
            for report in answers.into_iter().flatten() {
                reports.retain(|(old, _)| old.id != report.id);
                reports.push((report, Instant::now()));
            }
            reports.retain(|(_, at)| at.elapsed() < REPORT_AGE_MAX);
            reports.sort_by_key(|(report, _)| report.id);
        }
        node.follow_pace(&mut calm_since).await;
        let has_leader = node.inner.leader_contact().has_leader;
        drop(node);
        // The servers may need another pace to find a leader.
        sleep(if has_leader { REPORT_INTERVAL } else { REPORT_INTERVAL / 4 }).await;
    }
}

pub(super) fn to_peer(id: u64, node: &PeerNode, is_voter: bool) -> RaftPeer {
    RaftPeer { id, node: node.name.clone(), address: node.address, is_voter }
}

/// How often a server asks the others.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// How long an answer may take.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long an answer counts.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);
