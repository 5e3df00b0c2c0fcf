//! Chooses the advertised address, and reacts when the host loses it.
//!
//! | the address | the agent |
//! |---|---|
//! | was never on this host, or returns within [`SETTLING_TIME`] | does nothing |
//! | is gone, and its rule gives one that reaches the cluster | moves there |
//! | is gone, without such a replacement | gives no more signs of life, unless it is the only voter |
//! | replaced an earlier one that has returned | moves back |
//!
//! The listeners for DNS and HTTP do not move.

pub(crate) mod choice;

pub(crate) mod interfaces;

mod report;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::ready;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use lictor_agent::Agent;
use lictor_base::model::cluster::member::{Member, MemberStatus, MemberTags};
use lictor_base::model::time::GoDuration;
use lictor_base::problems::ProblemSource;
use lictor_base::supervise::{TaskSupervisor, spawn_blocking};
use lictor_cluster::connect_from;
use lictor_cluster::rpc::RpcClient;
use lictor_config::{Config, NetworkInterfaces};
use lictor_state::catalog::command::NodeAttributes;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::choice::{AdvertisedAddress, is_usable_for_move};
use self::interfaces::HostInterfaces;
use self::report::Obstacle;
pub(crate) use self::report::describe_lost_member;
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
    /// The addresses that this agent has had to leave, the first one first.
    earlier: Vec<IpAddr>,
    /// The address from which the agent has last moved back.
    temporary: Option<TemporaryAddress>,
    /// The interface that has, or last had, the advertised address.
    interface: Option<String>,
    host: Arc<dyn HostInterfaces>,
    sockets: SocketRebinder,
    lan_pool: PoolHandle,
    wan_pool: Option<PoolHandle>,
    rpc: Arc<RpcClient>,
    catalog: CatalogAccess,
    agent: Agent,
    requests: mpsc::Sender<MainLoopRequest>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum AddressState {
    /// The address has never been on this host, as behind NAT.
    Foreign,
    Present,
    /// The address is present, and an earlier one has also been since this time.
    Superfluous(Instant),
    /// The address has been missing since this time.
    Missing(Instant),
    /// The address is missing, and the other agents no longer get signs of life.
    Withdrawn,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct TemporaryAddress {
    ip: IpAddr,
    is_lost: bool,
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
        cluster: &ClusterService,
        handle: &RunningAgentHandle,
        host: Arc<dyn HostInterfaces>,
    ) -> Self {
        let is_chosen = choice::configured_address(config).is_none();
        Self {
            config: Config { services: Vec::new(), checks: Vec::new(), ..config.clone() },
            identity: identity.clone(),
            state: if is_chosen { AddressState::Present } else { AddressState::Foreign },
            earlier: Vec::new(),
            temporary: None,
            interface: None,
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
        loop {
            let interfaces = self.host.read();
            let before = (self.identity.advertised, self.temporary);
            if let Some(interfaces) = &interfaces {
                Box::pin(self.check(interfaces)).await;
            }
            sleep(CHECK_INTERVAL).await;
            let is_settled = before == (self.identity.advertised, self.temporary)
                && matches!(self.state, AddressState::Foreign | AddressState::Present);
            // A problem may end without a change of the interfaces.
            let has_problems = !self.catalog.problems.of_source(ProblemSource::Address).is_empty();
            if interfaces.is_some() && is_settled && !has_problems {
                changes.next().await;
            }
        }
    }

    async fn check(&mut self, interfaces: &NetworkInterfaces) {
        let is_present = interfaces.has(self.identity.advertised);
        // This excludes what this check discovers, because the services have not followed yet.
        let temporary = self.temporary.filter(|it| it.is_lost).map(|it| it.ip);
        let former = self.earlier.iter().copied().chain(temporary);
        let lost: Vec<_> = former.filter(|ip| !interfaces.has(*ip)).collect();
        for pool in self.wan_pool.iter().chain([&self.lan_pool]) {
            pool.set_address_missing(!is_present && self.state != AddressState::Foreign);
        }
        let obstacle = if is_present {
            self.interface = interface_of(interfaces, self.identity.advertised).map(str::to_owned);
            if let Some(temporary) = &mut self.temporary
                && !temporary.is_lost
                && !interfaces.has(temporary.ip)
            {
                temporary.is_lost = true;
                // A reload may have rendered the templates while the host had both addresses.
                self.update_registrations(interfaces.clone()).await;
            }
            self.stay_or_move_back(interfaces).await;
            None
        } else {
            self.move_or_withdraw(interfaces).await
        };
        let loss = obstacle.map(|it| it.describe(self.identity.advertised, self.is_only_voter()));
        let leftovers = report::describe_leftovers(&self.config, &self.agent.local(), &lost);
        self.catalog.problems.set(ProblemSource::Address, loss.into_iter().chain(leftovers));
    }

    async fn stay_or_move_back(&mut self, interfaces: &NetworkInterfaces) {
        if let Err(error) =
            self.sockets.rebind(&self.config, &self.lan_pool, self.wan_pool.as_ref()).await
        {
            return tracing::debug!(%error, "cannot listen on the returned address yet");
        }
        if matches!(self.state, AddressState::Missing(_) | AddressState::Withdrawn) {
            tracing::info!("the machine has its address {} again", self.identity.advertised);
        }
        if self.state == AddressState::Withdrawn {
            self.announce_address().await;
        }
        let returned = self.earlier.iter().copied().find(|ip| is_usable_for_move(interfaces, *ip));
        self.state = match (returned, self.state) {
            (None, _) => AddressState::Present,
            (Some(_), state @ AddressState::Superfluous(_)) => state,
            (Some(_), _) => AddressState::Superfluous(Instant::now()),
        };
        if let (Some(returned), AddressState::Superfluous(since)) = (returned, self.state)
            && SETTLING_TIME <= since.elapsed()
        {
            self.state = AddressState::Superfluous(Instant::now());
            // With both addresses, a template may give either.
            let others = interfaces.without(self.identity.advertised);
            if let Ok((address, config)) = self.apply_rule(&others)
                && address == returned
                && self.reaches_cluster(address, interfaces).await
                && self
                    .sockets
                    .rebind(&config, &self.lan_pool, self.wan_pool.as_ref())
                    .await
                    .is_ok()
            {
                self.move_to(address, config, others).await;
            }
        }
    }

    /// Returns why the agent is left without an address, if it is.
    async fn move_or_withdraw(&mut self, interfaces: &NetworkInterfaces) -> Option<Obstacle> {
        match self.state {
            AddressState::Foreign => return None,
            AddressState::Present | AddressState::Superfluous(_) => {
                let loss = report::describe_loss(self.identity.advertised);
                tracing::warn!("{loss}; waiting {} for its return", GoDuration(SETTLING_TIME));
                self.state = AddressState::Missing(Instant::now());
                return None;
            }
            AddressState::Missing(since) if since.elapsed() < SETTLING_TIME => return None,
            AddressState::Missing(_) | AddressState::Withdrawn => {}
        }
        let obstacle = self.try_to_move(interfaces).await.err()?;
        if self.state != AddressState::Withdrawn && !self.is_only_voter() {
            self.state = AddressState::Withdrawn;
            self.reconnect(None);
            self.lan_pool.set_tags([(MemberTags::ADDRESS_LOST, Some("1".to_owned()))]).await;
            self.lan_pool.set_address(None).await;
            if let Some(pool) = &self.wan_pool
                && advertised_wan_address(&self.config, &self.identity) == self.identity.advertised
            {
                pool.set_address(None).await;
            }
        }
        Some(obstacle)
    }

    async fn try_to_move(&mut self, interfaces: &NetworkInterfaces) -> Result<(), Obstacle> {
        let (address, config) = self.apply_rule(interfaces)?;
        // Listen first. If all servers have new addresses, each waits until it reaches another.
        let bound = self.sockets.rebind(&config, &self.lan_pool, self.wan_pool.as_ref()).await;
        bound.map_err(|error| Obstacle::Unbound(error.to_string()))?;
        if !self.reaches_cluster(address, interfaces).await {
            return Err(Obstacle::Unreachable(address));
        }
        self.move_to(address, config, interfaces.clone()).await;
        Ok(())
    }

    /// Returns the address that the agent would choose among `interfaces`, with its configuration.
    fn apply_rule(&self, interfaces: &NetworkInterfaces) -> Result<(IpAddr, Config), Obstacle> {
        if self.config.has_literal_address() {
            return Err(Obstacle::Literal);
        }
        if !self.config.settings.follow_address_changes {
            return Err(Obstacle::Disabled);
        }
        let mut config = self.config.clone();
        config.render_node_addresses(interfaces);
        let servers = self.other_servers().into_iter();
        let sources: Vec<_> = servers.filter_map(|it| self.host.source_towards(it.ip())).collect();
        let address =
            AdvertisedAddress::choose_replacement(&config, interfaces, &self.earlier, &sources);
        let address = address.filter(|it| it.is_ipv4() == self.identity.advertised.is_ipv4());
        Ok((address.ok_or(Obstacle::NoReplacement)?, config))
    }

    /// Returns whether another agent accepts a connection from `source`, or none has to.
    ///
    /// That must be a server, unless this is a server whose peers may have moved too, or that has none.
    /// The client agents then spread its address.
    async fn reaches_cluster(&self, source: IpAddr, interfaces: &NetworkInterfaces) -> bool {
        let (mut targets, seeds) = (self.other_servers(), &self.config.join.retry_join);
        let is_renumbered = self.config.server && self.is_on_same_interface(source, interfaces);
        let is_alone = self.is_only_voter() || (targets.is_empty() && seeds.is_empty());
        if is_renumbered || is_alone {
            targets.extend(self.some_client_agents());
        }
        if is_alone && (is_renumbered || targets.is_empty()) {
            return true;
        }
        let connect_to_any = async |targets: Vec<SocketAddr>| {
            // The host still reaches its own addresses on an interface that is down.
            let remote = targets.into_iter().filter(|to| !interfaces.is_assigned(to.ip()));
            let network = &self.catalog.dialer.network;
            let attempts = remote.map(|to| network.connect(to, connect_from(source, to)));
            attempts.collect::<FuturesUnordered<_>>().any(|it| ready(it.is_ok())).await
        };
        // The servers may have new addresses too, under the same host names.
        let through_seeds = async { connect_to_any(self.lan_pool.resolve(seeds).await).await };
        let connecting = async {
            tokio::select! {
                biased;
                true = connect_to_any(targets) => true,
                true = through_seeds => true,
                else => false,
            }
        };
        timeout(CONNECT_TIMEOUT, connecting).await == Ok(true)
    }

    async fn move_to(&mut self, address: IpAddr, config: Config, interfaces: NetworkInterfaces) {
        let left = std::mem::replace(&mut self.identity.advertised, address);
        (self.config, self.state) = (config, AddressState::Present);
        let notice = report::describe_move(left, address, self.config.server);
        if let Some(position) = self.earlier.iter().position(|it| *it == address) {
            self.earlier.truncate(position);
            self.temporary = Some(TemporaryAddress { ip: left, is_lost: false });
            tracing::warn!("this agent moves from {left} back to its earlier address {address}");
        } else {
            self.earlier.truncate(EARLIER_ADDRESSES_MAX - 1);
            self.earlier.push(left);
            self.temporary = None;
            tracing::warn!("{notice}");
        }
        self.announce_address().await;
        // After a move to another interface, the next start still prefers the original address.
        let is_preferred =
            self.temporary.is_some() || self.is_on_same_interface(address, &interfaces);
        self.update_registrations(interfaces).await;
        if is_preferred && let Some(data_dir) = self.config.data_dir.clone() {
            drop(spawn_blocking(move || choice::store_preference(&data_dir, address)).await);
        }
    }

    async fn update_registrations(&self, interfaces: NetworkInterfaces) {
        let (address, node) =
            (self.identity.advertised, node_attributes(&self.config, &self.identity));
        let first = self.earlier.first();
        let notice = first.map(|it| report::describe_move(*it, address, self.config.server));
        let moved = Box::new(AddressMove { address, node, interfaces, notice });
        // The main loop is gone only during a shutdown.
        drop(self.requests.send(MainLoopRequest::Move(moved)).await);
    }

    async fn announce_address(&self) {
        self.reconnect(Some(self.identity.advertised));
        self.lan_pool.set_tags([(MemberTags::ADDRESS_LOST, None)]).await;
        self.lan_pool.set_address(Some(self.identity.advertised)).await;
        if let Some(pool) = &self.wan_pool {
            pool.set_address(Some(advertised_wan_address(&self.config, &self.identity))).await;
        }
    }

    /// Replaces the connections to the servers. `address` identifies this agent on the new ones.
    fn reconnect(&self, address: Option<IpAddr>) {
        self.catalog.dialer.address_epoch.fetch_add(1, Ordering::Relaxed);
        self.rpc.set_local_ip(address);
    }

    /// Returns the gossip and RPC addresses of the other servers, because either port may be blocked.
    fn other_servers(&self) -> Vec<SocketAddr> {
        let (members, peers) =
            (self.lan_pool.members(), self.catalog.proposer.cluster_status().peers);
        let members =
            members.iter().skip(1).filter(|it| it.is_server() && it.status != MemberStatus::Left);
        let peers = peers.iter().filter(|it| it.node != self.identity.node).map(|it| it.address);
        members.map(Member::gossip_address).chain(peers).collect()
    }

    /// Includes failed members, because this agent has not received their datagrams.
    fn some_client_agents(&self) -> Vec<SocketAddr> {
        let members = self.lan_pool.members();
        let clients = [MemberStatus::Alive, MemberStatus::Failed].into_iter().flat_map(|status| {
            members.iter().skip(1).filter(move |it| !it.is_server() && it.status == status)
        });
        clients.take(CONTACTED_CLIENTS_MAX).map(Member::gossip_address).collect()
    }

    fn is_on_same_interface(&self, ip: IpAddr, interfaces: &NetworkInterfaces) -> bool {
        self.interface.as_deref().is_none_or(|own| interface_of(interfaces, ip) == Some(own))
    }

    fn is_only_voter(&self) -> bool {
        let peers = self.catalog.proposer.cluster_status().peers;
        let voters = peers.iter().filter(|it| it.is_voter).map(|it| it.id);
        self.catalog.backend.raft().is_some_and(|raft| voters.eq([raft.id()]))
    }
}

fn interface_of(interfaces: &NetworkInterfaces, ip: IpAddr) -> Option<&str> {
    interfaces.active_addresses().find_map(|(name, own)| (own == ip).then_some(name))
}

/// A DHCP client or a network manager may remove an address and add it again.
pub(crate) const SETTLING_TIME: Duration = Duration::from_secs(5);

/// Also limits the cost of a host whose containers keep adding interfaces.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Allows for one lost SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);

const EARLIER_ADDRESSES_MAX: usize = 8;

const CONTACTED_CLIENTS_MAX: usize = 8;
