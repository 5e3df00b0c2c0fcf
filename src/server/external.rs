//! Gives a server access to targets outside the cluster, and lets it ask other servers to try too.
//!
//! The leader's own firewall, route or credentials must not remove a healthy service from DNS.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use lictor_agent::{CheckConcurrency, ExternalProber, ExternalResult};
use lictor_base::model::check::{Check, ExternalCheckDefinition};
use lictor_base::model::external::ExternalCheckSettings;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{CheckId, NodeName};
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::network::Network;
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_cluster::remote::{decode_message, encode_message};
use lictor_config::{Config, KubernetesConfig};
use lictor_state::cluster::{Proposer, RpcCall, RpcError, RpcMethod, RpcTransport};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use crate::cluster::{ClusterContext, RpcEndpoint};
use crate::kubernetes::access::find_access_problem;

pub(crate) struct ExternalAccess {
    pub(crate) checks: watch::Sender<ExternalCheckSettings>,
    pub(crate) checks_running_max: CheckConcurrency,
    pub(crate) kubernetes: watch::Sender<Vec<KubernetesConfig>>,
    pub(crate) network: Network,
    pub(crate) problems: ProblemList,
    pub(crate) proposer: Arc<dyn Proposer>,
    prober: ExternalProber,
    transport: Arc<dyn RpcTransport>,
}

/// The body of an [`RpcMethod::SecondOpinion`] call, whose response is an `Option<ExternalResult>`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum OpinionRequest {
    /// A server that runs no external checks refuses this.
    RunsChecks,
    Check(CheckId, Box<ExternalCheckDefinition>),
    Kubernetes(NodeName),
}

impl ExternalAccess {
    pub(crate) fn new(
        ClusterContext { config, catalog, .. }: ClusterContext<'_>,
        endpoint: &RpcEndpoint,
        checks_running_max: CheckConcurrency,
    ) -> Arc<Self> {
        Arc::new(Self {
            checks: watch::Sender::new(config.external_checks.clone()),
            checks_running_max,
            kubernetes: watch::Sender::new(config.kubernetes.clone()),
            network: endpoint.dialer.network.clone(),
            problems: catalog.problems.clone(),
            proposer: Arc::clone(&catalog.proposer),
            prober: ExternalProber::new(endpoint.dialer.network.clone()),
            transport: Arc::clone(&endpoint.transport),
        })
    }

    pub(crate) fn reload(&self, config: &Config) {
        self.kubernetes
            .send_if_modified(|it| std::mem::replace(it, config.kubernetes.clone()) != *it);
        self.checks
            .send_if_modified(|it| std::mem::replace(it, config.external_checks.clone()) != *it);
    }

    /// Runs a check. A failure counts only if no other server finds the target healthy.
    pub(crate) async fn run_check(&self, check: &Check) -> Option<ExternalResult> {
        let (definition, networks) =
            (check.definition.as_ref()?, self.checks.borrow().networks.clone());
        let own = self.prober.run(&check.id, definition, networks).await?;
        metrics::counter!("lictor.external_checks.runs").increment(1);
        if own.status != Some(HealthStatus::Critical) {
            return Some(own);
        }
        let request = OpinionRequest::Check(check.id.clone(), definition.clone());
        let timeout = definition.to_probe()?.timing()?.timeout;
        let Some(other) = self.find_contrary_opinion(&request, timeout).await else {
            return Some(own);
        };
        metrics::counter!("lictor.external_checks.overruled").increment(1);
        Some(other)
    }

    /// On the leader, returns the result of another server for which the target works. Each needs
    /// up to `timeout` for its attempt.
    pub(crate) async fn find_contrary_opinion(
        &self,
        request: &OpinionRequest,
        timeout: Duration,
    ) -> Option<ExternalResult> {
        let mut cluster = self.proposer.cluster_status();
        cluster.peers.retain(|peer| Some(peer.id) != cluster.leader);
        cluster
            .peers
            .sort_by_key(|peer| !cluster.reports.iter().any(|it| it.id == peer.id && it.is_sound));
        let peers = cluster.peers.iter().take(OPINIONS_MAX);
        let mut calls: FuturesUnordered<_> =
            peers.map(|peer| self.ask(peer.address, request, timeout)).collect();
        let (mut deadline, mut is_confirmed) =
            (Instant::now() + timeout + RPC_MARGIN, calls.is_empty());
        while let Ok(Some(response)) = timeout_at(deadline, calls.next()).await {
            let result = response.ok().flatten();
            match result.as_ref().and_then(|it| it.status) {
                Some(HealthStatus::Passing | HealthStatus::Warning) => return result,
                Some(HealthStatus::Critical) => {
                    (deadline, is_confirmed) =
                        (deadline.min(Instant::now() + RPC_MARGIN / 2), true);
                }
                None => {}
            }
        }
        if !is_confirmed {
            // A leader that has lost its whole network also loses its term in this time.
            sleep(RPC_MARGIN).await;
        }
        None
    }

    async fn ask(
        &self,
        server: SocketAddr,
        request: &OpinionRequest,
        timeout: Duration,
    ) -> Result<Option<ExternalResult>, RpcError> {
        let (method, body) = (RpcMethod::SecondOpinion, encode_message(request));
        let call =
            RpcCall { method, body, timeout: timeout + RPC_MARGIN, connect_timeout: RPC_MARGIN };
        decode_message(&self.transport.call(server, call).await?)
    }

    /// Answers another server, within this server's own settings.
    pub(crate) async fn give_opinion(&self, body: Bytes) -> Result<Bytes, RpcError> {
        let networks = self.checks.borrow().networks.clone();
        let result = match decode_message(&body)? {
            OpinionRequest::RunsChecks | OpinionRequest::Check(..) if networks.is_empty() => {
                return Err(RpcError::Refused("external checks are disabled".to_owned()));
            }
            OpinionRequest::RunsChecks => None,
            OpinionRequest::Kubernetes(name) => self.test_cluster(&name).await,
            OpinionRequest::Check(id, definition) => {
                self.prober.run(&id, &definition, networks).await
            }
        };
        Ok(encode_message(&result))
    }

    async fn test_cluster(&self, name: &NodeName) -> Option<ExternalResult> {
        let config = self.kubernetes.borrow().iter().find(|it| it.node == *name)?.clone();
        let problem = find_access_problem(&config, &self.network).await;
        let status = problem.map_or(HealthStatus::Passing, |_| HealthStatus::Critical);
        Some(ExternalResult { status: Some(status), output: String::new() })
    }

    /// Reports the servers that would run no external checks although this one would. Never returns.
    pub(crate) async fn compare_settings_with_peers(&self) {
        let mut settings = self.checks.subscribe();
        loop {
            let is_enabled = !settings.borrow_and_update().networks.is_empty();
            let mut problems = Vec::new();
            let peers = self.proposer.cluster_status().peers;
            for peer in peers.iter().filter(|_| is_enabled && 1 < peers.len()) {
                let response = self.ask(peer.address, &OpinionRequest::RunsChecks, Duration::ZERO);
                if let Err(RpcError::Refused(_)) = response.await {
                    problems.push(AgentProblem::warning(
                        &format!("external checks at {}", peer.node),
                        &format!(
                            "external services are not checked while {} is the leader",
                            peer.node
                        ),
                        "upgrade that server, and set `external_checks.allowed_networks` on it",
                    ));
                }
            }
            self.problems.set(ProblemSource::ExternalChecks, problems);
            if !is_enabled {
                _ = settings.changed().await;
            }
            sleep(COMPARISON_INTERVAL).await;
        }
    }
}

/// Two opinions are enough even if one server is down.
const OPINIONS_MAX: usize = 2;
const RPC_MARGIN: Duration = Duration::from_secs(2);
const COMPARISON_INTERVAL: Duration = Duration::from_secs(10);
