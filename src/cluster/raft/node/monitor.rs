//! Polls the other servers, and caches their reports, command levels and round-trip times.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::join_all;
use lictor_base::model::lock::lock;
use lictor_base::model::name::NodeName;
use lictor_state::catalog::CommandLevel;
use lictor_state::cluster::{PeerReport, ProposeError, RpcError, RpcMethod};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::raft::config::Pace;
use crate::raft::network::Network;
use crate::raft::node::consensus::Consensus;
use crate::raft::node::levels::{PeerLevels, probe_level, too_old};
use crate::raft::node::pace::PaceEstimator;
use crate::raft::types::Proposal;

/// This server's knowledge of the other servers.
///
/// The async methods take the [`ArcSwap`], because the consensus may restart while they wait for a reply.
pub(super) struct PeerMonitor {
    /// The name of this server.
    name: NodeName,
    network: Network,
    /// The latest report of each other server and when it arrived, sorted by Raft ID.
    reports: Mutex<Vec<(PeerReport, Instant)>>,
    levels: PeerLevels,
    pace: PaceEstimator,
}

impl PeerMonitor {
    pub(super) fn new(name: NodeName, network: Network, pace_min: Pace) -> Self {
        let pace = PaceEstimator::new(network.own, pace_min);
        Self { name, network, reports: Mutex::default(), levels: PeerLevels::default(), pace }
    }

    /// Requests a report from every other server.
    pub(super) async fn poll(&self, consensus: &ArcSwap<Consensus>) {
        let metrics = consensus.load().metrics();
        let others = metrics.membership_config.nodes().filter(|(id, _)| **id != self.network.own);
        let asked = others.map(|(id, peer)| self.measure(consensus, (*id, peer.address)));
        let answers = join_all(asked).await;
        let mut reports = lock(&self.reports);
        for report in answers.into_iter().flatten() {
            reports.retain(|(old, _)| old.id != report.id);
            reports.push((report, Instant::now()));
        }
        reports.retain(|(_, at)| at.elapsed() < REPORT_AGE_MAX);
        reports.sort_by_key(|(report, _)| report.id);
    }

    /// The reports that have not expired, sorted by Raft ID.
    pub(super) fn reports(&self) -> Vec<PeerReport> {
        let reports = lock(&self.reports);
        let fresh = reports.iter().filter(|(_, at)| at.elapsed() < REPORT_AGE_MAX);
        fresh.map(|(report, _)| report.clone()).collect()
    }

    /// The pace that this server needs.
    pub(super) fn own_pace(&self, consensus: &Consensus) -> Pace {
        self.pace.estimate(consensus)
    }

    /// The pace that all voters need.
    pub(super) fn common_pace(&self, consensus: &Consensus) -> Pace {
        let members = consensus.metrics().membership_config;
        let reports = lock(&self.reports);
        let voters = reports.iter().map(|(report, _)| report);
        let voters = voters.filter(|report| members.voter_ids().any(|voter| voter == report.id));
        let others = voters.map(|report| Pace::new(report.pace)).max();
        let own = self.own_pace(consensus);
        others.map_or(own, |others| own.max(others))
    }

    /// The proposal in a form that every server supports.
    ///
    /// # Errors
    /// [`ProposeError::Peers`] with the name of the oldest server, if there is no such form.
    pub(super) async fn fit_to_servers(
        &self,
        consensus: &ArcSwap<Consensus>,
        proposal: Proposal,
    ) -> Result<Proposal, ProposeError> {
        if !proposal.is_supported() {
            return Err(too_old(&self.name));
        }
        if proposal.command().level() == CommandLevel::BASE {
            return Ok(proposal);
        }
        let members = consensus.load().metrics().membership_config;
        let others = || members.nodes().filter(|(id, _)| **id != self.network.own);
        // The periodic reports have not covered a server that has just been added, or any server of a new cluster.
        let unasked = others().filter(|(id, _)| !self.levels.has_asked(**id));
        let unasked: Vec<_> = unasked.map(|(id, peer)| (*id, peer.address)).collect();
        join_all(unasked.into_iter().map(|server| self.measure(consensus, server))).await;
        self.levels.fit(proposal, others())
    }

    /// Requests a server's report, and records the round-trip time and the server's command level.
    async fn measure(
        &self,
        consensus: &ArcSwap<Consensus>,
        server: (u64, SocketAddr),
    ) -> Result<PeerReport, RpcError> {
        let begun = Instant::now();
        let report = request_report(&self.network, server, REPORT_TIMEOUT).await;
        if report.is_ok() {
            self.pace.record_round_trip(server.0, begun.elapsed());
        }
        let level = match report.as_ref().ok() {
            Some(PeerReport { level: None, .. }) => probe_level(&self.network, server).await,
            report => report.and_then(|report| report.level),
        };
        let members = consensus.load().metrics().membership_config;
        self.levels.record(server.0, level, &members);
        report
    }
}

/// The request for a [`PeerReport`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LogProgress {}

pub(super) async fn request_report(
    network: &Network,
    server: (u64, SocketAddr),
    timeout: Duration,
) -> Result<PeerReport, RpcError> {
    network.ask(server, (RpcMethod::Progress, timeout), LogProgress {}).await
}

/// How long an answer may take.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long an answer counts.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);
