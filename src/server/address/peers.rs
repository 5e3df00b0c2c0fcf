//! Tests an address of this host against the agents on other machines.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::ready;
use futures_util::stream::{self, FuturesUnordered, StreamExt as _};
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_cluster::connect_from;
use lictor_cluster::gossip::CallbackOutcome;
use lictor_cluster::raft::RaftNode;
use lictor_config::{Config, NetworkInterfaces, SeedAddress};
use tokio::time::timeout;

use crate::catalog_access::CatalogAccess;
use crate::cluster::pool::PoolHandle;

/// The agents that can tell whether an address works.
pub(super) struct Peers<'a> {
    pool: &'a PoolHandle,
    catalog: &'a CatalogAccess,
    interfaces: &'a NetworkInterfaces,
    /// The servers may have new addresses too, under the same host names.
    seeds: &'a [SeedAddress],
    /// The gossip addresses of the other servers, and of the agents that the operator has joined.
    servers: Vec<SocketAddr>,
    rpc_addresses: Vec<SocketAddr>,
    clients: Vec<SocketAddr>,
}

impl<'a> Peers<'a> {
    /// Includes failed members, because this agent may not have received their datagrams.
    pub(super) fn list(
        config: &'a Config,
        pool: &'a PoolHandle,
        catalog: &'a CatalogAccess,
        interfaces: &'a NetworkInterfaces,
    ) -> Self {
        let members = pool.members();
        // The host still reaches its own addresses on an interface that is down.
        let is_remote = |to: &SocketAddr| !interfaces.is_assigned(to.ip());
        let others = |is_server: bool| {
            let statuses = [MemberStatus::Alive, MemberStatus::Failed].into_iter();
            let found = statuses
                .flat_map(|status| members.iter().skip(1).filter(move |it| it.status == status));
            found.filter(move |it| it.is_server() == is_server).map(Member::gossip_address)
        };
        let own_id = catalog.backend.raft().map(RaftNode::id);
        let peers = catalog.proposer.cluster_status().peers.into_iter();
        Self {
            pool,
            catalog,
            interfaces,
            seeds: &config.join.retry_join,
            servers: others(true)
                .chain(pool.recently_joined().into_iter().take(CONTACTED_MAX))
                .filter(is_remote)
                .collect(),
            rpc_addresses: peers
                .filter(|it| Some(it.id) != own_id)
                .map(|it| it.address)
                .filter(is_remote)
                .collect(),
            clients: others(false).filter(is_remote).take(CONTACTED_MAX).collect(),
        }
    }

    /// The seeds of the only voter do not count, because they usually name that server itself.
    pub(super) fn exist(&self) -> bool {
        [&self.servers, &self.rpc_addresses, &self.clients].iter().any(|it| !it.is_empty())
            || (!self.seeds.is_empty() && !self.catalog.is_only_voter())
    }

    pub(super) fn server_ips(&self) -> BTreeSet<IpAddr> {
        self.servers.iter().chain(&self.rpc_addresses).map(SocketAddr::ip).collect()
    }

    /// Returns whether a server accepts a connection from `source`, on either port because one may be
    /// blocked. With `accepts_clients`, a client agent suffices, which then spreads the address.
    pub(super) async fn connect_from(&self, source: IpAddr, accepts_clients: bool) -> bool {
        let targets =
            self.gossip_addresses(accepts_clients).chain(self.rpc_addresses.iter().copied());
        let network = &self.catalog.dialer.network;
        let connect = async |to| network.connect(to, connect_from(source, to)).await.is_ok();
        self.ask(targets.collect(), connect, true, CONNECT_TIMEOUT).await == Some(true)
    }

    pub(super) async fn request_callback(&self, ip: IpAddr) -> CallbackOutcome {
        let request = |witness| self.pool.request_callback(witness, ip);
        let witnesses = self.gossip_addresses(false).collect();
        let best = self.ask(witnesses, request, CallbackOutcome::Reached, CALLBACK_TIMEOUT).await;
        best.unwrap_or(CallbackOutcome::Unanswered)
    }

    fn gossip_addresses(&self, accepts_clients: bool) -> impl Iterator<Item = SocketAddr> {
        let accepts_clients =
            accepts_clients || self.servers.is_empty() || self.catalog.is_only_voter();
        self.servers.iter().chain(self.clients.iter().filter(move |_| accepts_clients)).copied()
    }

    /// Runs `probe` for the `targets` and the seeds at once. Returns `success` as soon as one gives
    /// it, and otherwise the greatest result.
    async fn ask<T: Copy + Ord, F: Future<Output = T>>(
        &self,
        targets: BTreeSet<SocketAddr>,
        probe: impl Fn(SocketAddr) -> F,
        success: T,
        time_limit: Duration,
    ) -> Option<T> {
        let start = |all: BTreeSet<_>| all.into_iter().map(&probe).collect::<FuturesUnordered<_>>();
        let through_seeds = async {
            let mut seeds = BTreeSet::from_iter(self.pool.resolve(self.seeds).await);
            seeds.retain(|to| !targets.contains(to) && !self.interfaces.is_assigned(to.ip()));
            start(seeds)
        };
        let results = stream::select(start(targets.clone()), stream::once(through_seeds).flatten());
        let mut best = None;
        let search = results.any(|result| {
            best = best.max(Some(result));
            ready(result == success)
        });
        // The results that have arrived in time count.
        let _ = timeout(time_limit, search).await;
        best
    }
}

/// Allows for one lost SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Limits the lookup of the seeds. A witness takes less time, unless it hangs.
const CALLBACK_TIMEOUT: Duration = Duration::from_secs(4);

/// Applies to the client agents, and to the joined addresses.
const CONTACTED_MAX: usize = 8;
