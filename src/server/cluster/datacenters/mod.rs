//! The servers of all datacenters → the way to each of the others, and how far it is.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use lictor_api::relay::{DatacenterDirectory, DatacenterServers, Relay};
use lictor_base::model::coordinate::Coordinate;
use lictor_base::model::member::{Member, MemberStatus};
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::tls::AgentTls;
use lictor_cluster::leader::alive_servers;
use lictor_cluster::remote::{RemoteQueryError, ResolveRequest, ServerRoute};
use lictor_cluster::rpc::TcpDialer;
use lictor_config::{Config, JoinSettings};
use lictor_state::cluster::{RpcError, RpcTransport};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::server::cluster::members::Members;
use crate::server::relay::ServerRelay;

/// All datacenters, as a server knows them. Clones are the same ones.
#[derive(Clone)]
pub(in crate::server) struct KnownDatacenters(Arc<DatacentersInner>);

struct DatacentersInner {
    own: Datacenter,
    transport: Arc<dyn RpcTransport>,
    tls: AgentTls,
    bind_addr: IpAddr,
    /// How long a request waits for a server.
    hold: Duration,
    /// Ends the waits of requests that were passed on.
    stop: CancellationToken,
    /// Whether it is told to join other datacenters.
    joins_others: bool,
    /// The way to the primary datacenter, if that is another one.
    primary: Option<(Datacenter, ServerRoute)>,
    /// This datacenter first, then the nearest.
    places: ArcSwap<Vec<KnownDatacenter>>,
}

#[derive(Clone)]
struct KnownDatacenter {
    area: DatacenterServers,
    route: ServerRoute,
    relay: Arc<dyn Relay>,
}

impl KnownDatacenters {
    /// Knows only this datacenter, until somebody [follows](Self::follow) the pool of all servers.
    pub(in crate::server) fn new(
        config: &Config,
        transport: Arc<dyn RpcTransport>,
        tls: AgentTls,
        stop: CancellationToken,
    ) -> Self {
        let (own, hold) = (config.datacenter.clone(), config.settings.leader_hold);
        let JoinSettings { start_join: start, retry_join: retry, .. } = &config.join_wan;
        let joins_others = !start.is_empty() || !retry.is_empty();
        let primary = config.primary_datacenter().map(|name| (name.clone(), new_route()));
        let places = ArcSwap::default();
        Self(Arc::new(DatacentersInner {
            own,
            transport,
            tls,
            bind_addr: config.bind_addr,
            hold,
            stop,
            joins_others,
            primary,
            places,
        }))
    }

    /// Has a server of the primary datacenter answer an agent of this one; nothing where this is the primary one.
    pub(in crate::server) async fn follow_primary(
        &self,
        body: Bytes,
    ) -> Option<Result<Bytes, RpcError>> {
        let route = self.route_to_primary()?;
        Some(route.forward_subscription(&*self.0.transport, body).await)
    }

    /// The way to the primary datacenter, if that is another one.
    pub(in crate::server) fn route_to_primary(&self) -> Option<ServerRoute> {
        self.0.primary.as_ref().map(|(_, route)| route.clone())
    }

    pub(super) fn transport(&self) -> Arc<dyn RpcTransport> {
        Arc::clone(&self.0.transport)
    }

    /// Whether a datacenter is another one that is known, by its folded name. Until a server that is told to join others
    /// has found any, each name may be one of theirs.
    pub(in crate::server) fn has_other(&self, folded: &str) -> bool {
        let (own, places) = (&self.0.own, self.0.places.load());
        let is_waiting =
            || self.0.joins_others && places.iter().all(|place| place.area.datacenter == *own);
        folded != own.folded() && (places.iter().any(|place| place.is(folded)) || is_waiting())
    }

    /// The other datacenters, the nearest first.
    pub(in crate::server) fn others(&self) -> Vec<Datacenter> {
        let places = self.0.places.load();
        let names = places.iter().map(|place| place.area.datacenter.clone());
        names.filter(|name| *name != self.0.own).collect()
    }

    /// Has a server of another datacenter answer a DNS query.
    ///
    /// # Errors
    /// [`RemoteQueryError`], where none does in time.
    pub(in crate::server) async fn resolve(
        &self,
        folded: &str,
        request: &ResolveRequest,
        patience: Duration,
    ) -> Result<Bytes, RemoteQueryError> {
        let place = self.0.places.load().iter().find(|place| place.is(folded)).cloned();
        let route = place.map(|place| place.route).filter(|route| route.current().is_some());
        let none = || RemoteQueryError::Unreachable(format!("no server of `{folded}` is alive"));
        let route = route.ok_or_else(none)?;
        route.resolve(&*self.0.transport, request, patience).await
    }

    /// Keeps up with the servers until the stop.
    pub(super) async fn follow(self, mut servers: Members, stop: CancellationToken) {
        let mut clock = tokio::time::interval(DISTANCE_INTERVAL);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.update(&servers.load(), servers.coordinate(), &servers.coordinates());
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = servers.changed() => {}
                _ = clock.tick() => {}
            }
        }
    }

    /// Knows these servers from now on, and where they are.
    pub(in crate::server) fn update(
        &self,
        servers: &[Member],
        own: Coordinate,
        coordinates: &BTreeMap<NodeName, Coordinate>,
    ) {
        let mut by_datacenter: BTreeMap<Datacenter, Vec<Member>> = BTreeMap::new();
        for server in servers.iter().filter(|server| server.status != MemberStatus::Left) {
            let name = server.tags.get("dc").and_then(|name| Datacenter::new(name).ok());
            if let Some(name) = name {
                by_datacenter.entry(name).or_default().push(server.clone());
            }
        }
        let before = self.0.places.load_full();
        let mut addresses = BTreeMap::new();
        let places = by_datacenter.into_iter().map(|(datacenter, servers)| {
            let known = before.iter().find(|place| place.area.datacenter == datacenter);
            let (route, relay) = match known {
                Some(place) => (place.route.clone(), Arc::clone(&place.relay)),
                None => self.way(&datacenter),
            };
            let alive: Vec<_> = alive_servers(&servers).iter().map(|peer| peer.address).collect();
            route.set_servers(&alive);
            addresses.extend(alive.into_iter().map(|address| (address, datacenter.clone())));
            let servers = servers.into_iter().map(|server| {
                let at = coordinates.get(&server.name).copied();
                (server.name, at)
            });
            KnownDatacenter {
                area: DatacenterServers { datacenter, servers: servers.collect() },
                route,
                relay,
            }
        });
        let mut places: Vec<KnownDatacenter> = places.collect();
        places.sort_by_cached_key(|place| {
            let is_other = place.area.datacenter != self.0.own;
            (is_other, place.distance(&own), place.area.datacenter.clone())
        });
        self.0.tls.set_server_datacenters(addresses);
        self.0.places.store(Arc::new(places));
    }

    fn way(&self, datacenter: &Datacenter) -> (ServerRoute, Arc<dyn Relay>) {
        let DatacentersInner { tls, bind_addr, hold, stop, primary, .. } = &*self.0;
        let known = primary.as_ref().filter(|(name, _)| name == datacenter);
        let route = known.map_or_else(new_route, |(_, route)| route.clone());
        let dial = TcpDialer { tls: tls.clone(), bind_addr: Some(*bind_addr) };
        let relay = ServerRelay::new(dial, route.clone(), *hold, stop.clone());
        (route, Arc::new(relay))
    }
}

/// A route of its own order, so that servers spread over those of another datacenter.
#[expect(clippy::disallowed_methods, reason = "nothing is decided by it but who gets whose calls")]
fn new_route() -> ServerRoute {
    ServerRoute::new(fastrand::u64(..))
}

impl KnownDatacenter {
    fn is(&self, folded: &str) -> bool {
        self.area.datacenter.folded() == folded
    }

    /// The usual round trip to its servers; the longest where nothing was measured.
    fn distance(&self, own: &Coordinate) -> Duration {
        let measured = self.area.servers.iter().filter_map(|(_, at)| at.as_ref());
        let mut times: Vec<Duration> = measured.map(|at| own.estimate_rtt(at)).collect();
        times.sort_unstable();
        times.get(times.len() / 2).copied().unwrap_or(Duration::MAX)
    }
}

impl DatacenterDirectory for KnownDatacenters {
    fn list(&self) -> Vec<DatacenterServers> {
        let places = self.0.places.load();
        let mut areas: Vec<DatacenterServers> =
            places.iter().map(|place| place.area.clone()).collect();
        if areas.is_empty() {
            areas.push(DatacenterServers { datacenter: self.0.own.clone(), servers: Vec::new() });
        }
        areas
    }

    fn relay_to(&self, datacenter: &str) -> Option<Arc<dyn Relay>> {
        if !self.has_other(datacenter) {
            return None;
        }
        let places = self.0.places.load();
        let place = places.iter().find(|place| place.is(datacenter))?;
        place.route.current().map(|_| Arc::clone(&place.relay))
    }
}

/// How often the datacenters are put in order anew.
const DISTANCE_INTERVAL: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests;
