//! Gives a server access to targets outside the cluster, and lets it ask other servers to try too.
//!
//! The leader's own firewall, route or credentials must not remove a healthy service from DNS.
//!
//! The leader asks the others only after a failure. Dividing the checks among the servers would give
//! each a single observer, and need coordination.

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
use lictor_base::model::report::condition::Condition;
use lictor_base::network::Network;
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_cluster::remote::{decode_message, encode_message};
use lictor_config::{Config, KubernetesConfig};
use lictor_state::acl::TokenResolver;
use lictor_state::cluster::{Proposer, RaftPeer, RpcCall, RpcError, RpcMethod, RpcTransport};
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
    pub(crate) tokens: Arc<dyn TokenResolver>,
    prober: ExternalProber,
    transport: Arc<dyn RpcTransport>,
}

/// The body of an [`RpcMethod::SecondOpinion`] call, whose response is an `Option<ExternalResult>`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum OpinionRequest {
    /// A server refuses this unless it runs external checks, and may probe all of these networks.
    HasNetworks(Vec<String>),
    /// A server refuses this unless it has the cluster's block.
    HasCluster(NodeName),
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
            tokens: Arc::clone(&catalog.resolver),
            prober: ExternalProber::new(endpoint.dialer.network.clone()),
            transport: Arc::clone(&endpoint.transport),
        })
    }

    pub(crate) fn reload(&self, config: &Config) {
        self.prober.reload_roots();
        self.kubernetes
            .send_if_modified(|it| std::mem::replace(it, config.kubernetes.clone()) != *it);
        self.checks
            .send_if_modified(|it| std::mem::replace(it, config.external_checks.clone()) != *it);
    }

    /// Runs a check. A failure counts only if no other server finds the target healthy.
    pub(crate) async fn run_check(&self, check: &Check) -> Option<ExternalResult> {
        let definition = check.definition.as_ref()?;
        let networks = self.checks.borrow().networks.clone();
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
        let mut deadline = Instant::now() + timeout + RPC_MARGIN;
        let mut is_confirmed = calls.is_empty();
        while let Ok(Some(response)) = timeout_at(deadline, calls.next()).await {
            let result = response.ok().flatten();
            match result.as_ref().and_then(|it| it.status) {
                Some(HealthStatus::Passing | HealthStatus::Warning) => return result,
                Some(HealthStatus::Critical) => {
                    deadline = deadline.min(Instant::now() + RPC_MARGIN / 2);
                    is_confirmed = true;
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
        let method = RpcMethod::SecondOpinion;
        let body = encode_message(request);
        let call =
            RpcCall { method, body, timeout: timeout + RPC_MARGIN, connect_timeout: RPC_MARGIN };
        decode_message(&self.transport.call(server, call).await?)
    }

    /// Answers another server, within this server's own settings.
    pub(crate) async fn give_opinion(&self, body: Bytes) -> Result<Bytes, RpcError> {
        let networks = self.checks.borrow().networks.clone();
        let result = match decode_message(&body)? {
            OpinionRequest::HasNetworks(_) | OpinionRequest::Check(..) if networks.is_empty() => {
                return Err(RpcError::Refused("external checks are disabled".to_owned()));
            }
            OpinionRequest::HasNetworks(list) if list.iter().all(|it| networks.contains(it)) => {
                None
            }
            OpinionRequest::HasCluster(name)
                if self.kubernetes.borrow().iter().any(|it| it.node == name) =>
            {
                None
            }
            OpinionRequest::HasNetworks(_) | OpinionRequest::HasCluster(_) => {
                return Err(RpcError::Refused("this server has other settings".to_owned()));
            }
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

    /// Reports the servers that lack some of this one's settings. Never returns.
    pub(crate) async fn compare_settings_with_peers(&self) {
        let mut checks = self.checks.subscribe();
        let mut blocks = self.kubernetes.subscribe();
        loop {
            let networks: Vec<_> =
                checks.borrow_and_update().networks.0.iter().map(ToString::to_string).collect();
            let clusters: Vec<_> =
                blocks.borrow_and_update().iter().map(|it| it.node.clone()).collect();
            let mut problems = Vec::new();
            let status = self.proposer.cluster_status();
            for peer in status.peers.iter().filter(|_| 1 < status.peers.len()) {
                problems.extend(
                    self.compare_networks(peer, &networks, status.leader == Some(peer.id)).await,
                );
                for name in &clusters {
                    if self.is_refused(peer, OpinionRequest::HasCluster(name.clone())).await {
                        problems.push(AgentProblem::warning(
                            &format!("kubernetes {name} at {}", peer.node),
                            &format!("the server {} cannot confirm or sync {name}", peer.node),
                            "upgrade that server, and add the `kubernetes` block on it",
                        ));
                    }
                }
            }
            self.problems.set(ProblemSource::ExternalChecks, problems);
            if networks.is_empty() && clusters.is_empty() {
                tokio::select! {
                    biased;
                    _ = checks.changed() => {}
                    _ = blocks.changed() => {}
                }
            }
            sleep(COMPARISON_INTERVAL).await;
        }
    }

    async fn compare_networks(
        &self,
        peer: &RaftPeer,
        networks: &[String],
        is_leader: bool,
    ) -> Option<AgentProblem> {
        let lacks =
            |list: &[String]| self.is_refused(peer, OpinionRequest::HasNetworks(list.to_vec()));
        if networks.is_empty() || !lacks(networks).await {
            return None;
        }
        let problem = AgentProblem::warning(
            &format!("external checks at {}", peer.node),
            &format!("the server {} cannot check all external services", peer.node),
            "upgrade that server, and give it the same `external_checks.allowed_networks`",
        );
        if is_leader && lacks(&[]).await {
            return Some(problem.caused_by(Condition::ExternalChecksStopped));
        }
        Some(problem)
    }

    async fn is_refused(&self, peer: &RaftPeer, request: OpinionRequest) -> bool {
        matches!(self.ask(peer.address, &request, Duration::ZERO).await, Err(RpcError::Refused(_)))
    }
}

/// Two opinions are enough even if one server is down.
const OPINIONS_MAX: usize = 2;
/// The leader uses its own result if no server responds within the timeout plus twice this margin.
const RPC_MARGIN: Duration = Duration::from_secs(2);
const COMPARISON_INTERVAL: Duration = Duration::from_secs(10);
