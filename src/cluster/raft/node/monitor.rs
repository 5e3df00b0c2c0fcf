//! Polls the other servers, and caches their status, the version of the command set that they
//! support, and their round-trip times.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::join_all;
use lictor_base::model::name::NodeName;
use lictor_base::supervise::spawn_blocking;
use lictor_state::catalog::CommandLevel;
use lictor_state::cluster::{PeerReport, ProposeError, RpcError, RpcMethod};
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::raft::config::RaftTiming;
use crate::raft::network::PeerNetwork;
use crate::raft::node::consensus::Consensus;
use crate::raft::node::levels::PeerCommandLevels;
use crate::raft::node::timing::{TimingEstimator, measure_round_trip};
use crate::raft::types::EncodedCommand;

/// Caches the status of the other servers.
///
/// The async methods take the [`ArcSwap`], because openraft may restart while they wait for a
/// response.
pub(super) struct PeerMonitor {
    /// This server's node name.
    name: NodeName,
    network: PeerNetwork,
    /// The latest status report from each other server with its arrival time, sorted by Raft ID.
    reports: Mutex<Vec<(PeerReport, Instant)>>,
    /// Set while the leader reports that it has no quorum.
    quorum_loss: Mutex<Option<QuorumLoss>>,
    levels: PeerCommandLevels,
    pub(super) timing: TimingEstimator,
}

/// A leader's report that it has no quorum. Such a leader still sends heartbeats, so the followers
/// that it reaches cannot detect the loss themselves.
#[derive(Clone, Copy)]
struct QuorumLoss {
    term: u64,
    /// The age of the leader's catalog at `reported_at`.
    age: Duration,
    reported_at: Instant,
}

impl PeerMonitor {
    pub(super) fn new(
        name: NodeName,
        network: PeerNetwork,
        timing_min: RaftTiming,
        data_dir: Option<PathBuf>,
    ) -> Self {
        let timing = TimingEstimator::new(network.local_id, timing_min);
        Self {
            name,
            network,
            reports: Mutex::default(),
            quorum_loss: Mutex::default(),
            levels: PeerCommandLevels::open(data_dir),
            timing,
        }
    }

    /// Requests a status report from every other server, and caches the responses.
    pub(super) async fn poll_all_peers(&self, consensus: &ArcSwap<Consensus>) {
        let metrics = consensus.load().metrics();
        let others =
            metrics.membership_config.nodes().filter(|(id, _)| **id != self.network.local_id);
        let requests = others.map(|(id, peer)| self.poll_peer(consensus, (*id, peer.address)));
        let responses = join_all(requests).await;
        if let Some(save) = self.levels.pending_save() {
            // Do not wait for the disk, which may stall for longer than the reports stay valid.
            drop(spawn_blocking(save));
        }
        let mut reports = self.reports.lock();
        for report in responses.into_iter().flatten() {
            reports.retain(|(old, _)| old.id != report.id);
            reports.push((report, Instant::now()));
        }
        reports.retain(|(_, at)| at.elapsed() < REPORT_AGE_MAX);
        reports.sort_by_key(|(report, _)| report.id);
    }

    /// Returns the other servers' status reports that are newer than `REPORT_AGE_MAX`, sorted by
    /// Raft ID.
    pub(super) fn reports(&self) -> Vec<PeerReport> {
        let reports = self.reports.lock();
        let fresh = reports.iter().filter(|(_, at)| at.elapsed() < REPORT_AGE_MAX);
        fresh.map(|(report, _)| report.clone()).collect()
    }

    /// Returns for how long the leader of `term` has had no quorum, or zero if it has one.
    pub(super) fn time_since_leader_lost_quorum(&self, term: u64) -> Duration {
        let loss = self.quorum_loss.lock().filter(|loss| loss.term == term);
        loss.map_or(Duration::ZERO, |loss| loss.age.saturating_add(loss.reported_at.elapsed()))
    }

    /// Records that the leader has just proven that it has a quorum.
    pub(super) fn clear_leader_quorum_loss(&self) {
        *self.quorum_loss.lock() = None;
    }

    /// Returns the level that each peer last reported to this server.
    pub(super) fn peer_levels(&self) -> BTreeMap<u64, CommandLevel> {
        self.levels.direct_levels()
    }

    /// Returns the highest level that all servers of known version support.
    pub(super) fn command_level(&self, consensus: &Consensus) -> CommandLevel {
        let members = Arc::clone(&consensus.metrics_rx.borrow_watched().membership_config);
        let ids = members.nodes().map(|(id, _)| *id);
        self.levels.common_level(ids.filter(|id| *id != self.network.local_id))
    }

    /// Returns the heartbeat and election timeouts that this server's network and disk latency
    /// requires.
    pub(super) fn timeouts_for_local_latency(&self, consensus: &Consensus) -> RaftTiming {
        self.timing.estimate_required_timing(consensus)
    }

    /// Returns the longest heartbeat and election timeouts that this server or any voter requires.
    pub(super) fn timeouts_for_slowest_voter(&self, consensus: &Consensus) -> RaftTiming {
        let members = consensus.metrics().membership_config;
        let reports = self.reports.lock();
        let voters = reports.iter().map(|(report, _)| report);
        let voters = voters.filter(|report| members.voter_ids().any(|voter| voter == report.id));
        let others = voters.map(|report| RaftTiming::new(report.pace)).max();
        let local = self.timeouts_for_local_latency(consensus);
        others.map_or(local, |others| local.max(others))
    }

    /// Returns whether no server is known to lack `level`.
    pub(super) async fn is_supported_by_all(
        &self,
        consensus: &ArcSwap<Consensus>,
        level: CommandLevel,
    ) -> bool {
        self.find_server_below(consensus, level).await.is_none()
    }

    /// Keeps a command out of the log if a server would stop at it.
    ///
    /// # Errors
    /// Returns [`ProposeError::Peers`] with the name of that server.
    pub(super) async fn ensure_all_servers_support(
        &self,
        consensus: &ArcSwap<Consensus>,
        encoded: &EncodedCommand,
    ) -> Result<(), ProposeError> {
        if !encoded.is_supported() {
            return Err(ProposeError::outdated_server(&self.name));
        }
        match self.find_server_below(consensus, encoded.level()).await {
            None => Ok(()),
            Some(server) => Err(ProposeError::outdated_server(&server)),
        }
    }

    /// Returns a server that is known not to support `level`.
    async fn find_server_below(
        &self,
        consensus: &ArcSwap<Consensus>,
        level: CommandLevel,
    ) -> Option<NodeName> {
        if level <= CommandLevel::FLOOR {
            return None;
        }
        let members = consensus.load().metrics().membership_config;
        let others = || members.nodes().filter(|(id, _)| **id != self.network.local_id);
        // Ask each server that the periodic poll has not queried yet, such as a newly added one. Ask
        // again while a majority is unknown, as after a cold start, because the cluster would lose its
        // quorum if those servers stopped at the command.
        let voters = members.voter_ids().filter(|id| *id != self.network.local_id);
        let is_majority_known = self.levels.is_majority_known(voters);
        let due = others().filter(|(id, _)| !is_majority_known || !self.levels.was_queried(**id));
        let due: Vec<_> = due.map(|(id, peer)| (*id, peer.address)).collect();
        join_all(due.into_iter().map(|server| self.poll_peer(consensus, server))).await;
        let (_, server) = others().find(|(id, _)| self.levels.is_known_below(**id, level))?;
        Some(server.name.clone())
    }

    /// Requests a server's status report, and records the round-trip time and the version of the
    /// command set that the server supports.
    async fn poll_peer(
        &self,
        consensus: &ArcSwap<Consensus>,
        server: (u64, SocketAddr),
    ) -> Result<PeerReport, RpcError> {
        let started = Instant::now();
        let before = consensus.load().metrics();
        let report = request_status_report(&self.network, server, REPORT_TIMEOUT).await;
        let report = report.map(|it| PeerReport { requested_at_log: before.last_log_index, ..it });
        if let Ok(report) = &report {
            let response_time = started.elapsed();
            if before.current_leader == Some(server.0) {
                // A leader with a quorum reports an age of zero.
                let term = before.current_term;
                let age = report.last_contact;
                let loss = QuorumLoss { term, age, reported_at: Instant::now() };
                *self.quorum_loss.lock() = (!age.is_zero()).then_some(loss);
            }
            let round_trip = measure_round_trip(&self.network, server, response_time).await;
            self.timing.record_round_trip(server.0, round_trip);
        }
        let level = report.as_ref().ok().map(|report| report.level);
        let members = consensus.load().metrics().membership_config;
        if let Ok(report) = &report {
            self.levels.record_relayed_levels(server.0, report.peer_levels.clone(), &members);
        }
        self.levels.record_level(server.0, level, &members);
        report
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ReportRequest {}

pub(in crate::raft) async fn request_status_report(
    network: &PeerNetwork,
    server: (u64, SocketAddr),
    timeout: Duration,
) -> Result<PeerReport, RpcError> {
    network.call(server, (RpcMethod::Progress, timeout), ReportRequest {}).await
}

const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long another server's cached status report stays valid.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);
