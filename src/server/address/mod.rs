//! Chooses the advertised address, and reacts when the host loses it.
//!
//! [`decision`] has the rules, and this module runs its probes and actions. The listeners for DNS and
//! HTTP do not move.

mod decision;

mod choice;

mod start;

mod history;

mod peers;

pub(crate) mod interfaces;

mod report;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt as _;
use lictor_agent::Agent;
use lictor_base::model::cluster::member::MemberTags;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::time::GoDuration;
use lictor_base::problems::ProblemSource;
use lictor_base::supervise::{TaskSupervisor, spawn_blocking};
use lictor_base::util::backoff::Backoff;
use lictor_cluster::gossip::CallbackOutcome;
use lictor_cluster::rpc::RpcClient;
use lictor_config::{Config, NetworkInterfaces};
use lictor_state::catalog::command::NodeAttributes;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::choice::{AddressChoice, AddressHistory};
use self::decision::{
    Action, AddressProbe, Decision, EARLIER_ADDRESSES_MAX, Observation, ProbeResults,
};
pub(crate) use self::decision::{AddressState, SETTLING_TIME};
use self::interfaces::HostInterfaces;
use self::peers::Peers;
pub(crate) use self::report::describe_lost_member;
pub(crate) use self::start::{InitialAddress, match_templates};
use crate::api_backend::{MainLoopRequest, RunningAgentHandle};
use crate::catalog_access::CatalogAccess;
use crate::cluster::pool::PoolHandle;
use crate::cluster::sockets::SocketRebinder;
use crate::cluster::{ClusterContext, ClusterService};
use crate::start::settings::{AgentIdentity, advertised_wan_address, node_attributes};

/// The task that keeps the advertised address on the host.
pub(crate) struct AddressMonitor {
    /// The configuration of the start, with the templates' results for the current address.
    config: Config,
    identity: AgentIdentity,
    state: AddressState,
    /// The addresses that the agent has left. Listeners and instances may have stayed there.
    left: Vec<IpAddr>,
    /// The content of the data directory.
    history: AddressHistory,
    host: Arc<dyn HostInterfaces>,
    sockets: SocketRebinder,
    lan_pool: PoolHandle,
    wan_pool: Option<PoolHandle>,
    rpc: Arc<RpcClient>,
    catalog: CatalogAccess,
    agent: Agent,
    requests: mpsc::Sender<MainLoopRequest>,
}

/// The part of a move that the main loop applies, because it has the reloaded services.
pub(crate) struct AddressMove {
    pub(crate) address: IpAddr,
    pub(crate) node: NodeAttributes,
    /// The interfaces with which the templates give the new addresses.
    pub(crate) interfaces: NetworkInterfaces,
    pub(crate) notice: Option<String>,
}

impl AddressMonitor {
    pub(crate) fn new(
        ClusterContext { config, identity, catalog, .. }: ClusterContext<'_>,
        state: AddressState,
        cluster: &ClusterService,
        handle: &RunningAgentHandle,
        host: Arc<dyn HostInterfaces>,
    ) -> Self {
        Self {
            config: Config { services: Vec::new(), checks: Vec::new(), ..config.clone() },
            identity: identity.clone(),
            state,
            left: Vec::new(),
            history: AddressHistory::load(config),
            host,
            sockets: cluster.sockets.clone(),
            lan_pool: cluster.lan_pool.clone(),
            wan_pool: cluster.wan_pool.clone(),
            rpc: Arc::clone(&cluster.rpc_client),
            catalog: catalog.clone(),
            agent: handle.agent.clone(),
            requests: handle.requests.clone(),
        }
    }

    pub(crate) async fn run_until_stopped(mut self, stop: CancellationToken) {
        let mut supervisor = TaskSupervisor::new("advertised address", &stop);
        let supervised = async { while supervisor.run_and_back_off_on_panic(self.run()).await {} };
        stop.run_until_cancelled(supervised).await;
    }

    async fn run(&mut self) {
        if self.identity.advertised.is_loopback() {
            return;
        }
        let mut changes = self.host.watch();
        let mut backoff = Backoff::new(CHECK_INTERVAL, CALLBACK_INTERVAL_MAX);
        let mut lost = Vec::new();
        loop {
            let mut results = ProbeResults::default();
            let is_settled = Box::pin(self.check(&mut results, &mut lost)).await == Some(true);
            sleep(CHECK_INTERVAL).await;
            if results.callbacks.iter().all(|(_, it)| *it == CallbackOutcome::Unanswered) {
                backoff.reset();
            } else if !self.state.is_working() {
                let _ = timeout(backoff.next_delay(), changes.next()).await;
            }
            if is_settled {
                changes.next().await;
            }
        }
    }

    /// Makes and applies one decision. `lost` are the left addresses that the host lacked last time.
    /// Returns whether the next one can wait for a change of the interfaces, or `None` without their list.
    async fn check(&mut self, results: &mut ProbeResults, lost: &mut Vec<IpAddr>) -> Option<bool> {
        let before = self.state.clone();
        let (action, interfaces) = self.decide(results).await?;
        let loss = self.apply(&before, action, &interfaces).await;
        self.pools().for_each(|pool| pool.set_address_missing(!self.state.is_working()));
        // Wait at the best candidate, where the operator's `join` and the other servers look for it.
        let candidate = results.listens.iter().find(|(_, it)| loss.is_some() && it.is_ok());
        let address = candidate.map_or(self.identity.advertised, |(ip, _)| *ip);
        let is_listening = self.listen(address, &interfaces).await.is_ok();

        // The services have not followed yet, so the next check reports a newly lost address.
        lost.retain(|ip| !interfaces.has(*ip) && self.left.contains(ip));
        let leftovers = report::describe_leftovers(&self.config, &self.agent.local(), lost);
        let all_lost: Vec<_> =
            self.left.iter().copied().filter(|ip| !interfaces.has(*ip)).collect();
        let is_unchanged = all_lost.len() == lost.len() && self.state == before;
        if all_lost.len() != lost.len() && self.state.is_working() {
            *lost = all_lost;
            // A reload may have rendered the templates while the host had both addresses.
            self.update_registrations(&interfaces).await;
        }
        // A problem may end without a change of the interfaces.
        let is_settled =
            is_unchanged && is_listening && leftovers.is_empty() && self.state.is_settled();
        self.catalog.problems.set(ProblemSource::Address, loss.into_iter().chain(leftovers));
        self.update_history(&interfaces).await;
        Some(is_settled)
    }

    /// Reads the interfaces again after each probe, which may take seconds.
    async fn decide(&mut self, results: &mut ProbeResults) -> Option<(Action, NetworkInterfaces)> {
        loop {
            let interfaces = self.host.read()?;
            let peers = Peers::list(&self.config, &self.lan_pool, &self.catalog, &interfaces);
            let sources =
                peers.server_ips().into_iter().filter_map(|it| self.host.source_towards(it));
            let sources: Vec<_> = sources.collect();
            let observation = Observation {
                choice: AddressChoice {
                    config: &self.config,
                    interfaces: &interfaces,
                    sources: &sources,
                },
                is_only_voter: self.catalog.is_only_voter(),
                has_peers: peers.exist(),
                now: self.lan_pool.uptime(),
                results,
            };
            match self.state.decide(observation) {
                Decision::Act(action) => return Some((action, interfaces)),
                Decision::Probe(AddressProbe::Listen(ip)) => {
                    results.listens.push((ip, self.listen(ip, &interfaces).await));
                }
                Decision::Probe(AddressProbe::Connect(ip)) => {
                    // The other servers may have been renumbered too.
                    let own = interfaces.find(ip).zip(self.state.origin());
                    let accepts_clients = self.config.server
                        && own.is_some_and(|(own, origin)| origin.includes(&own));
                    results.connects.push((ip, peers.connect_from(ip, accepts_clients).await));
                }
                Decision::Probe(AddressProbe::Callback(ip)) => {
                    results.callbacks.push((ip, peers.request_callback(ip).await));
                }
            }
        }
    }

    /// Returns the problem of an agent that is left without an address.
    async fn apply(
        &mut self,
        before: &AddressState,
        action: Action,
        interfaces: &NetworkInterfaces,
    ) -> Option<AgentProblem> {
        let old = self.identity.advertised;
        match action {
            Action::Stay if before.is_working() && !self.state.is_working() => {
                let loss = report::describe_loss(old, interfaces);
                tracing::warn!("{loss}; waiting {} for its return", GoDuration(SETTLING_TIME));
            }
            Action::Stay | Action::Resume => {
                if !before.is_working() && self.state.is_working() {
                    tracing::info!("the advertised address {old} is usable");
                }
                if action == Action::Resume {
                    self.announce_address().await;
                    // This bypasses the main loop, which may still be waiting for the registration.
                    let node = node_attributes(&self.config, &self.identity);
                    drop(self.agent.move_node(node, Vec::new()).await);
                }
            }
            Action::Move(address) => {
                tracing::warn!(
                    "{}",
                    report::describe_move(old, address, interfaces, self.config.server)
                );
                self.left.retain(|it| *it != address);
                self.left.insert(0, old);
                self.left.truncate(EARLIER_ADDRESSES_MAX);
                self.config = self.config_for(address, interfaces);
                self.identity.advertised = address;
                self.announce_address().await;
                self.update_registrations(interfaces).await;
            }
            Action::Fail(obstacle) => {
                if self.state.is_withdrawn() && !before.is_withdrawn() {
                    self.withdraw().await;
                }
                return Some(report::describe_failure(&obstacle, &self.state, interfaces));
            }
        }
        None
    }

    /// Moves the sockets to where they belong while `address` is advertised.
    async fn listen(
        &mut self,
        address: IpAddr,
        interfaces: &NetworkInterfaces,
    ) -> Result<(), String> {
        let moved =
            (address != self.identity.advertised).then(|| self.config_for(address, interfaces));
        let config = moved.as_ref().unwrap_or(&self.config);
        let bound = self.sockets.rebind(config, &self.lan_pool, self.wan_pool.as_ref()).await;
        bound.map_err(|error| error.to_string())
    }

    fn config_for(&self, address: IpAddr, interfaces: &NetworkInterfaces) -> Config {
        let mut config = self.config.clone();
        config.render_node_addresses(&self.interfaces_for(address, interfaces));
        config
    }

    /// Returns the interfaces with which the templates give `address`, and none that the agent has left.
    fn interfaces_for(&self, address: IpAddr, interfaces: &NetworkInterfaces) -> NetworkInterfaces {
        let left = self.left.iter().chain([&self.identity.advertised]).filter(|it| **it != address);
        let interfaces = &left.fold(interfaces.clone(), |rest, ip| rest.without(*ip));
        AddressChoice { config: &self.config, interfaces, sources: &[] }.interfaces_for(address)
    }

    async fn announce_address(&self) {
        self.reconnect(Some(self.identity.advertised));
        let addresses =
            [self.identity.advertised, advertised_wan_address(&self.config, &self.identity)];
        for (pool, address) in self.pools().zip(addresses) {
            pool.set_tags([(MemberTags::ADDRESS_LOST, None)]).await;
            pool.set_address(Some(address)).await;
        }
    }

    async fn withdraw(&self) {
        self.reconnect(None);
        let shares_address =
            advertised_wan_address(&self.config, &self.identity) == self.identity.advertised;
        for pool in
            [&self.lan_pool].into_iter().chain(self.wan_pool.iter().filter(|_| shares_address))
        {
            pool.set_tags([(MemberTags::ADDRESS_LOST, Some(self.identity.advertised.to_string()))])
                .await;
            pool.set_address(None).await;
        }
    }

    /// Replaces the connections to the servers. `address` identifies this agent on the new ones.
    fn reconnect(&self, address: Option<IpAddr>) {
        self.catalog.dialer.address_epoch.fetch_add(1, Ordering::Relaxed);
        self.rpc.set_local_ip(address);
    }

    async fn update_registrations(&self, interfaces: &NetworkInterfaces) {
        let address = self.identity.advertised;
        let describe =
            |first| report::describe_move(first, address, interfaces, self.config.server);
        let moved = AddressMove {
            address,
            node: node_attributes(&self.config, &self.identity),
            interfaces: self.interfaces_for(address, interfaces),
            notice: self.state.first_address().map(describe),
        };
        // The main loop is gone only during a shutdown.
        drop(self.requests.send(MainLoopRequest::Move(Box::new(moved))).await);
    }

    async fn update_history(&mut self, interfaces: &NetworkInterfaces) {
        let choice = AddressChoice { config: &self.config, interfaces, sources: &[] };
        let Some(history) = self.state.history(choice).filter(|it| *it != self.history) else {
            return;
        };
        self.history = history.clone();
        let config = self.config.clone();
        drop(spawn_blocking(move || history.store(&config)).await);
    }

    /// Returns the LAN pool, and then a server's WAN pool.
    fn pools(&self) -> impl Iterator<Item = &PoolHandle> {
        [&self.lan_pool].into_iter().chain(&self.wan_pool)
    }
}

/// Also limits the cost of a host whose containers keep adding interfaces.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Each callback costs the servers a connection, so failed ones slow down to this interval.
const CALLBACK_INTERVAL_MAX: Duration = Duration::from_secs(15);
