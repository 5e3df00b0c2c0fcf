//! Starts and stops the agents of a dev cluster by name, and queries their state.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use lictor_base::http_client::{self, ProxyUse};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::cluster::dev::addresses::ListenAddresses;
use crate::cluster::dev::cluster_dir::ClusterDir;
use crate::cluster::dev::process::{self, LaunchSpec, ProcessAction, ProcessState};
use crate::cluster::dev::secure::ClusterSecurity;
use crate::error::CliError;

/// The observed state of an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum AgentRole {
    Leader,
    Follower,
    /// A client agent that can reach a server.
    Client,
    /// The agent is running but knows no leader.
    Leaderless,
    /// The agent does not respond to HTTP requests.
    Silent,
    /// The process has exited, for this reason.
    Ended(String),
}

impl AgentRole {
    /// Returns whether the agent has a role in the cluster or has exited. `Leaderless` and `Silent`
    /// are transient states, as during startup or an election.
    pub(super) fn has_role_or_has_exited(&self) -> bool {
        matches!(self, Self::Leader | Self::Follower | Self::Client | Self::Ended(_))
    }
}

/// The state of one agent, as `lictor dev status` prints it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServerReport {
    pub(super) name: String,
    #[serde(default)]
    pub(super) is_client: bool,
    #[serde(default)]
    pub(super) datacenter: String,
    pub(super) http: SocketAddr,
    pub(super) dns: SocketAddr,
    /// `None` if the process is not running.
    pub(super) pid: Option<u32>,
    pub(super) role: AgentRole,
    pub(super) log: PathBuf,
}

/// The agents of a dev cluster and their processes.
pub(super) struct DevCluster {
    agents: Vec<DevAgent>,
    /// Whether the user has started or stopped an agent with `lictor dev start` or
    /// `lictor dev stop`.
    was_controlled: AtomicBool,
    http: reqwest::Client,
    /// The management token, if the cluster is secure.
    token: Option<String>,
}

struct DevAgent {
    addresses: ListenAddresses,
    log: PathBuf,
    actions: mpsc::Sender<ProcessAction>,
    state: watch::Receiver<ProcessState>,
}

impl DevCluster {
    /// Starts the agents. Their supervisors run in `tasks`, and terminate them when the returned
    /// value is dropped.
    pub(super) fn start(
        all_addresses: &[ListenAddresses],
        cluster_dir: &ClusterDir,
        security: Option<&ClusterSecurity>,
        flags: &[OsString],
        tasks: &mut JoinSet<Result<(), CliError>>,
    ) -> Result<Self, CliError> {
        let http = http_client::builder(None, ProxyUse::Never).timeout(RESPONSE_TIMEOUT);
        let http = http.build().map_err(|error| CliError::Message(error.to_string()))?;
        let servers = all_addresses.iter().map(|addresses| {
            let (actions, receiver) = mpsc::channel(1);
            let (sender, state) = watch::channel(ProcessState::Starting);
            let log = cluster_dir.log_path(&addresses.name);
            let mut arguments = build_agent_arguments(addresses, all_addresses, cluster_dir);
            let file = security.map(|security| security.agent_config_path(&addresses.name));
            arguments
                .extend(file.into_iter().flat_map(|file| ["-config-file".into(), file.into()]));
            arguments.extend(flags.iter().cloned());
            tasks.spawn(process::supervise_agent_process(
                LaunchSpec { arguments, log: log.clone() },
                receiver,
                sender,
            ));
            DevAgent { addresses: addresses.clone(), log, actions, state }
        });
        let all = servers.collect();
        let was_controlled = AtomicBool::new(false);
        let token = security.map(|security| security.token.clone());
        Ok(Self { agents: all, was_controlled, http, token })
    }

    /// Returns the state of every agent, in the order of their names.
    pub(super) async fn query_agent_states(&self) -> Vec<ServerReport> {
        join_all(self.agents.iter().map(|server| async {
            let state = server.state.borrow().clone();
            let (pid, role) = match state {
                ProcessState::Starting => (None, AgentRole::Silent),
                ProcessState::Running(pid) => (Some(pid), self.query_role(server).await),
                ProcessState::Exited(reason) => (None, AgentRole::Ended(reason)),
            };
            ServerReport {
                name: server.addresses.name.clone(),
                is_client: server.addresses.is_client,
                datacenter: server.addresses.datacenter.clone(),
                http: server.addresses.http(),
                dns: server.addresses.dns(),
                pid,
                role,
                log: server.log.clone(),
            }
        }))
        .await
    }

    /// Starts, stops or kills the named agents, and waits until their processes have started or
    /// exited.
    ///
    /// The name `leader` selects the current leader.
    pub(super) async fn start_or_stop_agents(
        &self,
        names: &[String],
        action: ProcessAction,
    ) -> Result<(), String> {
        let report = self.query_agent_states().await;
        let mut chosen = Vec::new();
        for name in names {
            let candidates = self.agents.iter().zip(&report);
            let mut found = candidates.filter(|(server, report)| {
                server.addresses.name == *name
                    || (name == "leader" && report.role == AgentRole::Leader)
            });
            let missing = || match name.as_str() {
                "leader" => "there is no leader at the moment".to_owned(),
                _ => format!("unknown server {name}: `lictor dev status` lists the servers"),
            };
            chosen.push(found.next().ok_or_else(missing)?.0);
        }
        self.was_controlled.store(true, Ordering::Relaxed);
        for server in chosen {
            start_or_stop_agent(server, action).await;
        }
        Ok(())
    }

    /// Stops the client agents, so that they can leave gracefully while the servers are still
    /// running.
    pub(super) async fn stop_clients(&self) {
        let clients = self.agents.iter().filter(|agent| agent.addresses.is_client);
        join_all(clients.map(|client| start_or_stop_agent(client, ProcessAction::Stop))).await;
    }

    /// Returns whether the user has started or stopped an agent with `lictor dev start` or
    /// `lictor dev stop`. After that, an agent's exit is not a startup error.
    pub(super) fn was_controlled(&self) -> bool {
        self.was_controlled.load(Ordering::Relaxed)
    }

    pub(super) fn agent_names(&self) -> Vec<String> {
        self.agents.iter().map(|server| server.addresses.name.clone()).collect()
    }

    /// Waits until the cluster has reacted to a start or stop, for at most `SETTLE_TIMEOUT`, and
    /// returns the agents' states.
    ///
    /// If a majority of the servers is running, it waits until every running agent knows a leader.
    /// Otherwise it only waits until they all respond to HTTP.
    pub(super) async fn wait_for_stable_agent_states(&self) -> Vec<ServerReport> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            let report = self.query_agent_states().await;
            let servers = report.iter().filter(|agent| !agent.is_client);
            let running = servers.clone().filter(|server| server.pid.is_some()).count();
            let has_quorum = servers.count() < running * 2;
            let is_settled = if has_quorum {
                is_cluster_ready(&report)
            } else {
                self.are_all_responding(&report).await
            };
            if is_settled || deadline < Instant::now() {
                return report;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether all running agents respond to a request that needs no leader.
    async fn are_all_responding(&self, report: &[ServerReport]) -> bool {
        let running = report.iter().filter(|agent| agent.pid.is_some());
        let urls = running.map(|agent| format!("http://{}/v1/agent/self", agent.http));
        join_all(urls.map(|url| self.http.get(url).send())).await.iter().all(Result::is_ok)
    }

    /// Determines an agent's role by querying it for the leader's address.
    async fn query_role(&self, server: &DevAgent) -> AgentRole {
        let url = format!("http://{}/v1/status/leader", server.addresses.http());
        let Ok(response) = self.http.get(url).send().await else { return AgentRole::Silent };
        let Ok(text) = response.text().await else { return AgentRole::Silent };
        let leader = text.trim().trim_matches('"').parse::<SocketAddr>();
        match leader {
            // In a `-secure` cluster, report an agent as `Leaderless` (not ready) until it accepts
            // the management token. The token is only created shortly after the first election, and
            // then has to reach this agent.
            Ok(_) if !self.accepts_management_token(server).await => AgentRole::Leaderless,
            Ok(_) if server.addresses.is_client => AgentRole::Client,
            Ok(leader) if leader == server.addresses.rpc() => AgentRole::Leader,
            Ok(_) => AgentRole::Follower,
            Err(_) => AgentRole::Leaderless,
        }
    }

    /// Returns whether an agent accepts the management token. Always true if the cluster is not
    /// secure.
    async fn accepts_management_token(&self, server: &DevAgent) -> bool {
        let Some(token) = &self.token else { return true };
        let url = format!("http://{}/v1/acl/token/self", server.addresses.http());
        let response = self.http.get(url).header("X-Consul-Token", token).send().await;
        response.is_ok_and(|response| response.status().is_success())
    }
}

/// Starts, stops or kills one agent, and waits until its process has started or exited.
async fn start_or_stop_agent(server: &DevAgent, action: ProcessAction) {
    // Ignore a send error: it means that the agent's supervisor task could not start the process,
    // and that task's error makes `lictor dev` exit.
    let _ = server.actions.send(action).await;
    let should_run = action == ProcessAction::Start;
    let mut state = server.state.clone();
    let _ = state.wait_for(|state| matches!(state, ProcessState::Running(_)) == should_run).await;
}

/// Returns whether every datacenter has a leader, and every running agent responds and knows its
/// leader.
pub(super) fn is_cluster_ready(report: &[ServerReport]) -> bool {
    let mut running = report.iter().filter(|server| server.pid.is_some());
    has_leader_in_every_datacenter(report)
        && running.all(|agent| agent.role.has_role_or_has_exited())
}

/// Returns whether every datacenter has a leader.
pub(super) fn has_leader_in_every_datacenter(report: &[ServerReport]) -> bool {
    let leaders = report.iter().filter(|server| server.role == AgentRole::Leader);
    let led: BTreeSet<&str> = leaders.map(|leader| leader.datacenter.as_str()).collect();
    report.iter().all(|server| led.contains(server.datacenter.as_str()))
}

/// Builds the command line of an agent, including the flags that join it to the servers.
fn build_agent_arguments(
    addresses: &ListenAddresses,
    all: &[ListenAddresses],
    cluster_dir: &ClusterDir,
) -> Vec<OsString> {
    let mut data = OsString::from("-data-dir=");
    data.push(cluster_dir.data_dir(&addresses.name));
    let is_local = |other: &&ListenAddresses| other.datacenter == addresses.datacenter;
    let servers = all.iter().filter(|other| !other.is_client);
    let remote = servers.clone().filter(|other| !is_local(other));
    let wan = remote.filter_map(|other| Some(format!("{}:{}", other.address, other.wan?)));
    let wan = wan.map(|address| format!("-retry-join-wan={address}"));
    let servers = servers.filter(is_local);
    let for_servers = [
        "-server".to_owned(),
        format!("-bootstrap-expect={}", servers.clone().count()),
        format!("-server-port={}", addresses.rpc),
    ];
    let others = servers.filter(|other| other.name != addresses.name);
    let args = [
        format!("-node={}", addresses.name),
        format!("-bind={}", addresses.address),
        format!("-client={}", addresses.address),
        format!("-http-port={}", addresses.http),
        format!("-dns-port={}", addresses.dns),
        format!("-serf-lan-port={}", addresses.gossip),
        format!("-datacenter={}", addresses.datacenter),
        format!("-serf-wan-port={}", addresses.wan.map_or(-1, i32::from)),
        "-retry-interval=1s".to_owned(),
    ];
    let args = args.into_iter().chain(others.map(|o| format!("-retry-join={}", o.gossip())));
    let args = args.chain(for_servers.into_iter().chain(wan).filter(|_| !addresses.is_client));
    let args = std::iter::once("agent".to_owned()).chain(args);
    args.map(OsString::from).chain([data]).collect()
}

/// Timeout for a status request to an agent.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// How long `lictor dev status`, `start` and `stop` wait for a leader before they report the
/// agents' states without one.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Interval between polls while waiting for a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
