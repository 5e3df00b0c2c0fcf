//! Routes requests to other datacenters, and sorts the datacenters by round-trip time.

mod failures;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use lictor_api::relay::{DatacenterDirectory, DatacenterServers, Relay};
use lictor_base::model::cluster::coordinate::Coordinate;
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_base::supervise::process::new_rng;
use lictor_cluster::leader::alive_servers;
use lictor_cluster::remote::{RemoteQueryError, ResolveRequest, ServerRoute};
use lictor_cluster::rpc::TcpDialer;
use lictor_config::Config;
use lictor_state::cluster::{RpcCall, RpcError, RpcMethod, RpcTransport};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use self::failures::{ObservedRelay, RequestFailures};
use crate::cluster::pool::PoolHandle;
use crate::relay::ServerRelay;

/// A server's routing table for all known datacenters. Clones share the same state.
#[derive(Clone)]
pub(crate) struct DatacenterRouter(Arc<DatacenterRouterInner>);

struct DatacenterRouterInner {
    local: Datacenter,
    transport: Arc<dyn RpcTransport>,
    dialer: TcpDialer,
    /// How long a forwarded HTTP request waits for a server of the remote datacenter to become
    /// available.
    hold_timeout: Duration,
    /// When cancelled, makes forwarded blocking queries return.
    stop: CancellationToken,
    /// Whether any WAN join addresses are configured.
    joins_wan: bool,
    /// Whether another datacenter has been known at any time since the start.
    has_joined: AtomicBool,
    /// The primary datacenter's name and the servers to call there, or `None` if this datacenter is
    /// the primary.
    primary: Option<(Datacenter, ServerRoute)>,
    /// The local datacenter first, then the others by round-trip time.
    entries: ArcSwap<Vec<DatacenterEntry>>,
}

#[derive(Clone)]
struct DatacenterEntry {
    area: DatacenterServers,
    route: ServerRoute,
    relay: Arc<dyn Relay>,
    failures: RequestFailures,
}

impl DatacenterRouter {
    /// Creates a router that knows only the local datacenter until [`Self::watch_wan_pool`] runs.
    pub(crate) fn new(
        config: &Config,
        transport: Arc<dyn RpcTransport>,
        dialer: TcpDialer,
        stop: CancellationToken,
    ) -> Self {
        let local = config.datacenter.clone();
        let hold_timeout = config.settings.leader_hold;
        let joins_wan = !config.join_wan.has_no_join_addresses();
        let primary = config
            .remote_primary_datacenter()
            .map(|name| (name.clone(), new_randomized_server_route()));
        let entries = ArcSwap::default();
        Self(Arc::new(DatacenterRouterInner {
            local,
            transport,
            dialer,
            hold_timeout,
            stop,
            joins_wan,
            has_joined: AtomicBool::new(false),
            primary,
            entries,
        }))
    }

    /// Forwards a subscription request from an agent of this datacenter to the primary datacenter.
    /// Returns `None` if this datacenter is the primary.
    pub(crate) async fn forward_subscription_to_primary_dc(
        &self,
        body: Bytes,
    ) -> Option<Result<Bytes, RpcError>> {
        let route = self.route_to_primary_datacenter()?;
        Some(route.forward_subscription_to_primary_dc(&*self.0.transport, body).await)
    }

    /// Returns the route to the primary datacenter's servers, or `None` if this datacenter is the
    /// primary.
    pub(crate) fn route_to_primary_datacenter(&self) -> Option<ServerRoute> {
        self.0.primary.as_ref().map(|(_, route)| route.clone())
    }

    pub(crate) fn transport(&self) -> Arc<dyn RpcTransport> {
        Arc::clone(&self.0.transport)
    }

    /// Returns whether the lowercase name `folded` belongs to a known remote datacenter. If WAN
    /// join addresses are configured but no remote datacenter has been discovered yet, returns
    /// `true` for every name except the local datacenter's.
    pub(crate) fn is_remote_datacenter(&self, folded: &str) -> bool {
        let local = &self.0.local;
        let entries = self.0.entries.load();
        let is_waiting =
            || self.0.joins_wan && entries.iter().all(|entry| entry.area.datacenter == *local);
        folded != local.folded()
            && (entries.iter().any(|entry| entry.has_name(folded)) || is_waiting())
    }

    /// Returns whether WAN join addresses are configured, but no other datacenter has ever responded.
    pub(crate) fn has_never_joined(&self) -> bool {
        self.0.joins_wan && !self.0.has_joined.load(Ordering::Relaxed)
    }

    /// Returns the remote datacenters, nearest first.
    pub(crate) fn remote_datacenters(&self) -> Vec<Datacenter> {
        let entries = self.0.entries.load();
        let names = entries.iter().map(|entry| entry.area.datacenter.clone());
        names.filter(|name| *name != self.0.local).collect()
    }

    /// Forwards a DNS query to a server in another datacenter.
    ///
    /// # Errors
    /// Returns an error if no server responds within `timeout`.
    pub(crate) async fn forward_dns_query(
        &self,
        folded: &str,
        request: &ResolveRequest,
        timeout: Duration,
    ) -> Result<Bytes, RemoteQueryError> {
        let entry = self.0.entries.load().iter().find(|entry| entry.has_name(folded)).cloned();
        let entry = entry.filter(|entry| entry.route.current().is_some());
        let no_server =
            || RemoteQueryError::Unreachable(format!("no server of `{folded}` is alive"));
        let DatacenterEntry { route, failures, .. } = entry.ok_or_else(no_server)?;
        let result = route.forward_dns_query(&*self.0.transport, request, timeout).await;
        match result {
            Ok(_) => failures.record_success(),
            Err(RemoteQueryError::Unreachable(_)) => failures.record_failure(),
            Err(RemoteQueryError::Overloaded) => {}
        }
        result
    }

    /// Returns whether a server of another datacenter responds on its RPC port.
    pub(crate) async fn is_reachable(&self, server: SocketAddr) -> bool {
        let call = RpcCall {
            method: RpcMethod::Resolve,
            body: Bytes::new(),
            timeout: PROBE_TIMEOUT,
            connect_timeout: PROBE_TIMEOUT,
        };
        // The server refuses this empty query.
        matches!(self.0.transport.call(server, call).await, Ok(_) | Err(RpcError::Refused(_)))
    }

    /// Keeps each datacenter's server list in sync with the WAN gossip pool, and reports the
    /// datacenters to which requests keep failing.
    pub(super) async fn watch_wan_pool(self, mut servers: PoolHandle, problems: ProblemList) {
        let mut ticker = tokio::time::interval(SORT_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.rebuild_routes(&servers.members(), servers.coordinate(), &servers.coordinates());
            let entries = self.0.entries.load_full();
            let failing =
                entries.iter().filter_map(|it| it.failures.to_problem(&it.area.datacenter));
            problems.set(ProblemSource::DatacenterRequests, failing);
            tokio::select! {
                biased;
                () = servers.changed() => {}
                _ = ticker.tick() => {}
            }
        }
    }

    /// Rebuilds each datacenter's server list from the WAN pool's members, and sorts the
    /// datacenters by the round-trip times that their network coordinates predict.
    pub(crate) fn rebuild_routes(
        &self,
        servers: &[Member],
        local: Coordinate,
        coordinates: &BTreeMap<NodeName, Coordinate>,
    ) {
        let mut by_datacenter: BTreeMap<Datacenter, Vec<Member>> = BTreeMap::new();
        for server in servers.iter().filter(|server| server.status != MemberStatus::Left) {
            let name = server.tags.datacenter().and_then(|name| Datacenter::new(name).ok());
            if let Some(name) = name {
                by_datacenter.entry(name).or_default().push(server.clone());
            }
        }
        if by_datacenter.keys().any(|name| *name != self.0.local) {
            self.0.has_joined.store(true, Ordering::Relaxed);
        }
        let before = self.0.entries.load_full();
        let mut addresses = BTreeMap::new();
        let entries = by_datacenter.into_iter().map(|(datacenter, servers)| {
            let existing = before.iter().find(|entry| entry.area.datacenter == datacenter);
            let mut entry = existing.cloned().unwrap_or_else(|| self.build_entry(&datacenter));
            let alive: Vec<_> = alive_servers(&servers).iter().map(|peer| peer.address).collect();
            entry.route.set_servers(&alive);
            addresses.extend(alive.into_iter().map(|address| (address, datacenter.clone())));
            let servers = servers.into_iter().map(|server| {
                let coordinate = coordinates.get(&server.name).copied();
                (server.name, coordinate)
            });
            entry.area = DatacenterServers { datacenter, servers: servers.collect() };
            entry
        });
        let mut entries: Vec<DatacenterEntry> = entries.collect();
        entries.sort_by_cached_key(|entry| {
            let is_remote = entry.area.datacenter != self.0.local;
            (is_remote, entry.median_rtt(&local), entry.area.datacenter.clone())
        });
        self.0.dialer.tls.set_server_datacenters(addresses);
        self.0.entries.store(Arc::new(entries));
    }

    fn build_entry(&self, datacenter: &Datacenter) -> DatacenterEntry {
        let DatacenterRouterInner { dialer, hold_timeout, stop, primary, .. } = &*self.0;
        let existing = primary.as_ref().filter(|(name, _)| name == datacenter);
        let route = existing.map_or_else(new_randomized_server_route, |(_, route)| route.clone());
        let relay = ServerRelay::new(dialer.clone(), route.clone(), *hold_timeout, stop.clone());
        let failures = RequestFailures::default();
        DatacenterEntry {
            area: DatacenterServers { datacenter: datacenter.clone(), servers: Vec::new() },
            route,
            relay: Arc::new(ObservedRelay { relay, failures: failures.clone() }),
            failures,
        }
    }
}

/// Creates a `ServerRoute` that tries a remote datacenter's servers in random order, which spreads
/// the load over them.
fn new_randomized_server_route() -> ServerRoute {
    ServerRoute::new(new_rng().u64(..))
}

impl DatacenterEntry {
    fn has_name(&self, folded: &str) -> bool {
        self.area.datacenter.folded() == folded
    }

    /// Returns the median round-trip time to the datacenter's servers, or `Duration::MAX` if none
    /// has a coordinate.
    fn median_rtt(&self, local: &Coordinate) -> Duration {
        let measured = self.area.servers.iter().filter_map(|(_, coordinate)| coordinate.as_ref());
        let mut times: Vec<Duration> =
            measured.map(|coordinate| local.estimate_rtt(coordinate)).collect();
        times.sort_unstable();
        times.get(times.len() / 2).copied().unwrap_or(Duration::MAX)
    }
}

impl DatacenterDirectory for DatacenterRouter {
    fn list_datacenters(&self) -> Vec<DatacenterServers> {
        let entries = self.0.entries.load();
        let mut areas: Vec<DatacenterServers> =
            entries.iter().map(|entry| entry.area.clone()).collect();
        if areas.is_empty() {
            areas.push(DatacenterServers { datacenter: self.0.local.clone(), servers: Vec::new() });
        }
        areas
    }

    fn relay_to_datacenter(&self, datacenter: &str) -> Option<Arc<dyn Relay>> {
        if !self.is_remote_datacenter(datacenter) {
            return None;
        }
        let entries = self.0.entries.load();
        let entry = entries.iter().find(|entry| entry.has_name(datacenter))?;
        entry.route.current().map(|_| Arc::clone(&entry.relay))
    }
}

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// How often the datacenters are re-sorted by round-trip time.
const SORT_INTERVAL: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests;
