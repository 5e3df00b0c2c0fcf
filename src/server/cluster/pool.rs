//! Wraps an optional gossip pool for the rest of the agent. If gossip is disabled, this agent is
//! the only member.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use lictor_agent::Agent;
use lictor_base::model::cluster::coordinate::Coordinate;
use lictor_base::model::cluster::event::UserEvent;
use lictor_base::model::cluster::gossip_key::{GossipKey, KeyringOperation, MemberKeyringReport};
use lictor_base::model::cluster::member::{
    LAN_MEMBER_FILE, Member, MemberStatus, MemberTags, PingOutcome, WAN_MEMBER_FILE,
};
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::report::agent_problem::ProblemReport;
use lictor_base::supervise::TaskGroup;
use lictor_cluster::gossip::NameStatus;
use lictor_cluster::gossip::{
    BlockedUdp, CallbackOutcome, GossipError, GossipPool, GossipTiming, MemberFile, PoolOptions,
    PoolSockets,
};
use lictor_config::{Config, LOOPBACK_REMEDY, SeedAddress};
use parking_lot::Mutex;
use tokio::net::UdpSocket;
use tokio::sync::{Notify, broadcast, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::cluster::join_error::JoinError;
use crate::cluster::pool_kind::{PoolKind, keyring_from_config};
use crate::cluster::seeds::{ResolvedSeed, join_seeds, resolve_seeds};
use crate::cluster::unavailability::MachineRejection;
use crate::{ServerError, clock};

/// A handle to the LAN or WAN gossip pool. Clones refer to the same pool.
#[derive(Clone)]
pub(crate) struct PoolHandle {
    kind: PoolKind,
    pool: Option<GossipPool>,
    members: watch::Receiver<Arc<Vec<Member>>>,
    /// The source of `members` if gossip is disabled.
    own_member: watch::Sender<Arc<Vec<Member>>>,
    started: Instant,
    /// The ports to try, in order, for a seed address without one.
    seed_ports: Arc<[u16]>,
    /// Whether the ports are not at the advertised address, so that no member could reach them.
    is_on_loopback: bool,
    /// The error of the latest attempt to join the `retry_join` addresses, if it failed.
    join_error: Arc<Mutex<Option<JoinError>>>,
    /// The servers that have called this agent with another gossip key since it was cut off. Not
    /// every one of them can provide the current keys.
    calling_servers: Arc<Mutex<BTreeSet<IpAddr>>>,
    rejection: Arc<Mutex<Option<MachineRejection>>>,
    /// Is notified when this agent may have a new problem with its cluster membership.
    pub(crate) needs_diagnosis: Arc<Notify>,
    /// This agent's latest tags. `members` lags behind, so concurrent changes that were based on it
    /// would overwrite each other.
    own_tags: Arc<tokio::sync::Mutex<MemberTags>>,
}

impl PoolHandle {
    /// Starts a gossip pool on `sockets`. Without sockets, the local agent remains the only member.
    pub(crate) fn start(
        kind: PoolKind,
        config: &Config,
        own: Member,
        sockets: Option<PoolSockets>,
        seed: u64,
        stop: &CancellationToken,
    ) -> Result<Self, ServerError> {
        let (own_member, members) = watch::channel(Arc::new(vec![own.clone()]));
        let alone = Self {
            kind,
            pool: None,
            members,
            own_member,
            started: clock::monotonic(),
            seed_ports: kind.seed_ports(config),
            is_on_loopback: config.is_cluster_on_loopback,
            join_error: Arc::default(),
            calling_servers: Arc::default(),
            rejection: Arc::default(),
            needs_diagnosis: Arc::default(),
            own_tags: Arc::new(tokio::sync::Mutex::new((*own.tags).clone())),
        };
        let Some(sockets) = sockets else { return Ok(alone) };
        let (join, timing, datacenter, file) = match kind {
            PoolKind::Lan => {
                let suspicion_timeout = config.settings.node_failure_timeout;
                let timing = GossipTiming { suspicion_timeout, ..GossipTiming::default() };
                (&config.join, timing, config.datacenter.clone(), LAN_MEMBER_FILE)
            }
            PoolKind::Wan => {
                let timing = GossipTiming::wan();
                (&config.join_wan, timing, Datacenter::all(), WAN_MEMBER_FILE)
            }
        };
        let file = config.data_dir.as_ref().map(|dir| MemberFile {
            path: dir.join(file),
            rejoins_after_leave: join.rejoin_after_leave,
        });
        let options = PoolOptions {
            local_member: own,
            datacenter,
            allowed_networks: join.allowed_cidrs.clone(),
            // An agent on this machine could join, but would then call the advertised address.
            join_refusal: config.is_cluster_on_loopback.then(|| {
                format!("its RPC and gossip ports listen only on loopback: {LOOPBACK_REMEDY}")
            }),
            timing: GossipTiming { failed_retention: join.reconnect_timeout, ..timing },
            member_file: file,
            has_coordinates: !config.settings.disable_coordinates,
            keyring: keyring_from_config(kind, config),
            seed,
            generation: clock::now().0,
        };
        let pool =
            GossipPool::start(&options, sockets, stop.clone()).map_err(ServerError::Gossip)?;
        Ok(Self { members: pool.members(), pool: Some(pool), ..alone })
    }

    pub(super) fn kind(&self) -> PoolKind {
        self.kind
    }

    /// Returns all members regardless of status, with the local agent first.
    pub(crate) fn members(&self) -> Arc<Vec<Member>> {
        Arc::clone(&self.members.borrow())
    }

    /// Like [`Self::members`], but appends the pruned members, which have left. The leader must
    /// remove them from the catalog and from Raft, like any other member that has left.
    pub(crate) fn members_including_pruned(&self) -> Arc<Vec<Member>> {
        let mut members = self.members();
        let mut pruned = self.pool.as_ref().map_or_default(GossipPool::pruned_members);
        if !pruned.is_empty() {
            // The two lists are published one after the other.
            let names: HashSet<_> = members.iter().map(|member| &member.name).collect();
            pruned.retain(|it| !names.contains(&it.name));
            Arc::make_mut(&mut members).extend(pruned);
        }
        members
    }

    /// Returns the members that are unreachable over UDP, if any.
    pub(crate) fn members_unreachable_over_udp(&self) -> Option<BlockedUdp> {
        self.pool.as_ref()?.watch_blocked_udp().borrow().clone()
    }

    /// Returns members that are alive, but that this agent reaches over neither UDP nor TCP.
    pub(crate) fn unreachable_members(&self) -> Vec<(NodeName, SocketAddr)> {
        self.pool.as_ref().map_or_default(GossipPool::unreachable_members)
    }

    /// Waits until there is an unreachable member. Returns false without gossip.
    pub(crate) async fn wait_for_unreachable_member(&self) -> bool {
        let Some(pool) = &self.pool else { return false };
        pool.wait_for_unreachable_member().await
    }

    /// Exchanges the member list with a member, and returns whether it has responded. Other agents may
    /// still list a stopped agent as alive, with its old tags.
    pub(super) async fn join_member(&self, member: &Member) -> bool {
        let seed = SeedAddress { host: member.address.to_string(), port: Some(member.port) };
        self.join(&[seed]).await.is_ok()
    }

    /// Without gossip, the watch is closed, and the agent has its name.
    pub(crate) fn watch_name_status(&self) -> watch::Receiver<NameStatus> {
        let closed = || watch::channel(NameStatus::default()).1;
        self.pool.as_ref().map_or_else(closed, GossipPool::watch_name_status)
    }

    /// Returns a watch on the sorted names of the suspected members. Without gossip, it is closed.
    pub(crate) fn watch_suspects(&self) -> watch::Receiver<Vec<NodeName>> {
        self.pool.as_ref().map_or_else(|| watch::channel(Vec::new()).1, GossipPool::watch_suspects)
    }

    pub(crate) async fn ping(
        &self,
        name: &NodeName,
        to: SocketAddr,
    ) -> Result<PingOutcome, GossipError> {
        let Some(pool) = &self.pool else { return Ok(PingOutcome::Unanswered) };
        pool.ping(name, to).await
    }

    /// Returns a watch on the latest agent with another gossip key, unless gossip is disabled.
    pub(crate) fn watch_foreign_agent(&self) -> Option<watch::Receiver<Option<IpAddr>>> {
        self.pool.as_ref().map(GossipPool::watch_foreign_agent)
    }

    /// Returns a receiver for the hosts that call with another gossip key, unless gossip is disabled.
    pub(crate) fn subscribe_to_foreign_callers(&self) -> Option<broadcast::Receiver<IpAddr>> {
        self.pool.as_ref().map(GossipPool::subscribe_to_foreign_callers)
    }

    /// Returns this agent's network coordinate, or the origin if gossip is disabled.
    pub(crate) fn coordinate(&self) -> Coordinate {
        self.pool.as_ref().map_or_else(Coordinate::origin, GossipPool::coordinate)
    }

    /// Returns the known network coordinates of the WAN pool's members.
    pub(crate) fn coordinates(&self) -> BTreeMap<NodeName, Coordinate> {
        self.pool.as_ref().map_or_default(GossipPool::peer_coordinates)
    }

    /// Returns `true` for the LAN pool. For the WAN pool, returns whether it has members from more
    /// than one datacenter; until then, a WAN join does not count as successful.
    pub(super) fn is_lan_or_has_remote_member(&self) -> bool {
        let members = self.members.borrow();
        let mut datacenters = members.iter().map(|member| member.tags.datacenter());
        let first = datacenters.next();
        self.kind == PoolKind::Lan || datacenters.any(|other| Some(other) != first)
    }

    /// Returns whether another server is alive. In the WAN pool, only servers in other datacenters
    /// count.
    pub(crate) fn has_other_servers(&self) -> bool {
        contains_other_server(&self.members.borrow(), self.kind)
    }

    /// Waits until no other server is alive.
    pub(super) async fn wait_until_no_other_servers(&mut self) {
        let kind = self.kind;
        if self.members.wait_for(|members| !contains_other_server(members, kind)).await.is_err() {
            // The pool has stopped, so the members will never change.
            std::future::pending::<()>().await;
        }
    }

    pub(super) async fn wait_until_own_address_changes(&mut self) {
        let own_address = |pool: &Self| pool.members().first().map(|it| it.address);
        let before = own_address(self);
        while own_address(self) == before {
            self.changed().await;
        }
    }

    /// Returns the time since the pool was started.
    pub(crate) fn uptime(&self) -> Duration {
        clock::monotonic() - self.started
    }

    /// Waits until the member list changes.
    pub(crate) async fn changed(&mut self) {
        if self.members.changed().await.is_err() {
            // The pool has stopped, so the members will never change.
            std::future::pending::<()>().await;
        }
    }

    /// Joins the given seeds, and returns how many responded.
    ///
    /// # Errors
    /// Returns the combined error messages if none responded.
    pub(crate) async fn join(&self, seeds: &[SeedAddress]) -> Result<usize, JoinError> {
        let Some(pool) = &self.pool else {
            let key = self.kind.port_setting_name();
            return Err(JoinError::other(format!(
                "this agent has no port for other agents (`{key}`)"
            )));
        };
        if self.is_on_loopback {
            return Err(JoinError::other(format!(
                "this server's RPC and gossip ports listen only on loopback: {LOOPBACK_REMEDY}"
            )));
        }
        let (resolved, errors) = resolve_seeds(pool, seeds, &self.seed_ports).await;
        let mut errors: Vec<_> = errors.into_iter().map(JoinError::other).collect();
        let mut answered = 0;
        for result in join_seeds(pool, &resolved).await {
            match result {
                Ok(()) => answered += 1,
                Err(reason) => errors.push(reason),
            }
        }
        if answered == 0 { Err(JoinError::combine(&errors)) } else { Ok(answered) }
    }

    /// Records the result of an attempt to join the `retry_join` addresses, for
    /// [`Self::join_error`].
    pub(super) fn set_join_error(&self, error: Option<JoinError>) {
        *self.join_error.lock() = error;
        self.needs_diagnosis.notify_one();
    }

    /// Returns why the latest attempt to join the `retry_join` addresses failed.
    pub(super) fn join_error(&self) -> Option<JoinError> {
        self.join_error.lock().clone()
    }

    pub(crate) fn add_calling_server(&self, server: IpAddr) {
        self.calling_servers.lock().insert(server);
    }

    pub(crate) fn calling_servers(&self) -> BTreeSet<IpAddr> {
        self.calling_servers.lock().clone()
    }

    pub(crate) fn clear_calling_servers(&self) {
        self.calling_servers.lock().clear();
    }

    /// Returns the `retry_join` hosts whose gossip key has prevented the latest attempt to join, and
    /// the servers that have called with another key.
    pub(crate) fn hosts_with_other_key(&self) -> Vec<IpAddr> {
        let mut hosts = self.join_error().map_or_default(|error| error.hosts_with_other_key);
        hosts.extend(self.calling_servers());
        hosts
    }

    /// Records why the servers refuse this machine's key. Returns whether that has changed.
    pub(crate) fn set_rejection(&self, rejection: Option<MachineRejection>) -> bool {
        let previous = std::mem::replace(&mut *self.rejection.lock(), rejection);
        self.needs_diagnosis.notify_one();
        previous != rejection
    }

    pub(crate) fn rejection(&self) -> Option<MachineRejection> {
        *self.rejection.lock()
    }

    /// Joins the seed addresses that do not belong to a live member of the pool. `known` collects
    /// the addresses that were joined successfully, and these are skipped on later calls. Otherwise
    /// a member that advertises an address other than its seed address would be joined every time.
    pub(super) async fn join_seeds_missing_from_pool(
        &self,
        seeds: &[SeedAddress],
        known: &mut BTreeSet<ResolvedSeed>,
    ) {
        let Some(pool) = &self.pool else { return };
        let (resolved, _) = resolve_seeds(pool, seeds, &self.seed_ports).await;
        let members = self.members();
        let alive = || members.iter().filter(|member| member.status == MemberStatus::Alive);
        known.retain(|seed| resolved.contains(seed));
        let unknown = resolved.into_iter().filter(|seed| {
            !known.contains(seed) && !alive().any(|member| seed.is_address_of(member))
        });
        let joined =
            join_all(unknown.map(async |seed| seed.join(pool, &members).await.ok().map(|()| seed)));
        let joined = joined.await;
        known.extend(joined.into_iter().flatten());
    }

    /// Tries to join each of `seeds` (the `retry_join` addresses), and returns those that do not
    /// respond.
    ///
    /// `servers` are the servers that are about to bootstrap a new cluster, and an unreachable seed
    /// may be a server of an earlier cluster that they would replace. If `seeds` lists all of
    /// `servers`, they are the intended servers, so no seed is contacted and the result is empty.
    pub(super) async fn find_unreachable_earlier_servers(
        &self,
        seeds: &[SeedAddress],
        mut servers: impl Iterator<Item = &Member>,
    ) -> Vec<String> {
        let Some(pool) = &self.pool else { return Vec::new() };
        let (listed, _) = resolve_seeds(pool, seeds, &self.seed_ports).await;
        if servers.all(|server| listed.iter().any(|seed| seed.is_address_of(server))) {
            return Vec::new();
        }
        let unreachable = seeds.iter().map(async |seed| {
            self.join(std::slice::from_ref(seed)).await.err().map(|_| seed.to_string())
        });
        join_all(unreachable).await.into_iter().flatten().collect()
    }

    /// Sets this agent's gossip tags. A value of `None` removes the tag.
    pub(crate) async fn set_tags<const N: usize>(&self, changes: [(&str, Option<String>); N]) {
        let Some(pool) = &self.pool else { return };
        let mut own_tags = self.own_tags.lock().await;
        let mut tags = own_tags.clone();
        for (key, value) in changes {
            tags.set(key, value);
        }
        if tags == *own_tags {
            return;
        }
        match pool.set_tags(tags.clone()).await {
            Ok(()) => *own_tags = tags,
            Err(error) => tracing::debug!(reason = %error, "cannot change the tags of this agent"),
        }
    }

    /// Rejoins the pool at `address`, or withdraws from it if there is none.
    pub(crate) async fn set_address(&self, address: Option<IpAddr>) {
        match (&self.pool, address) {
            (Some(pool), _) => pool.set_address(address).await,
            (None, Some(address)) => self.own_member.send_modify(|members| {
                for own in Arc::make_mut(members) {
                    own.address = address;
                }
            }),
            (None, None) => {}
        }
    }

    pub(crate) fn set_address_missing(&self, is_missing: bool) {
        self.pool.iter().for_each(|pool| pool.set_address_missing(is_missing));
    }

    pub(crate) fn is_address_missing(&self) -> bool {
        self.pool.as_ref().is_some_and(GossipPool::is_address_missing)
    }

    pub(crate) fn recently_joined(&self) -> Vec<SocketAddr> {
        self.pool.as_ref().map_or_default(GossipPool::recently_joined)
    }

    pub(crate) async fn request_callback(
        &self,
        witness: SocketAddr,
        ip: IpAddr,
    ) -> CallbackOutcome {
        let Some(pool) = &self.pool else { return CallbackOutcome::Unanswered };
        pool.request_callback(witness, ip).await
    }

    pub(super) async fn replace_udp_socket(&self, socket: UdpSocket) {
        if let Some(pool) = &self.pool {
            pool.replace_udp_socket(socket).await;
        }
    }

    /// Returns the addresses of the seeds that can be resolved.
    pub(crate) async fn resolve(&self, seeds: &[SeedAddress]) -> Vec<SocketAddr> {
        let Some(pool) = &self.pool else { return Vec::new() };
        let (resolved, _) = resolve_seeds(pool, seeds, &self.seed_ports).await;
        resolved.into_iter().flat_map(|seed| seed.0).collect()
    }

    /// Offers a report of this agent's problems to the servers.
    pub(crate) async fn publish_problems(&self, report: ProblemReport) {
        let Some(pool) = &self.pool else { return };
        let tag = report.tag.clone();
        let notices = report.notices_tag.clone();
        pool.set_problems(report);
        self.set_tags([(MemberTags::PROBLEMS, Some(tag)), (MemberTags::NOTICES, notices)]).await;
    }

    pub(crate) async fn fetch_problems(&self, member: &Member) -> Option<ProblemReport> {
        self.pool.as_ref()?.fetch_problems(member).await
    }

    /// Marks a failed member as left.
    ///
    /// # Errors
    /// Returns the gossip pool's error message if it rejects the request.
    pub(crate) async fn force_leave(&self, name: &NodeName, is_pruned: bool) -> Result<(), String> {
        let Some(pool) = &self.pool else { return Ok(()) };
        if self.members().first().is_some_and(|own| own.name == *name) {
            return Ok(());
        }
        let deadline = clock::monotonic() + FAILURE_DETECTION_TIMEOUT;
        loop {
            match pool.force_leave(name, is_pruned).await {
                // Gossip may not have detected yet that the member has just died. Probe it to speed
                // that up, and retry.
                Err(GossipError::MemberAlive(_)) if clock::monotonic() < deadline => {
                    pool.probe(name);
                    sleep(POLL_INTERVAL).await;
                }
                // Like Consul, ignore the request for a live member, which would rejoin
                // immediately.
                Err(GossipError::MemberAlive(_)) => return Ok(()),
                result => return result.map_err(|error| error.to_string()),
            }
        }
    }

    /// Probes a member immediately to check whether it is alive.
    pub(crate) fn probe(&self, name: &NodeName) {
        if let Some(pool) = &self.pool {
            pool.probe(name);
        }
    }

    /// Broadcasts a user event to the other agents, and sets its Lamport time.
    ///
    /// # Errors
    /// Returns the gossip pool's error message if it rejects the event.
    pub(crate) async fn fire_event(&self, event: &mut UserEvent) -> Result<(), String> {
        if let Some(pool) = &self.pool {
            event.lamport_time = pool.fire_event(event).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Lists or changes the gossip encryption keys on all members, and returns each member's
    /// result.
    pub(crate) async fn broadcast_keyring_op(
        &self,
        operation: &KeyringOperation,
    ) -> Vec<MemberKeyringReport> {
        match &self.pool {
            Some(pool) => pool.execute_keyring_op(operation).await,
            None => Vec::new(),
        }
    }

    /// Lists or changes the gossip encryption keys on this agent only.
    pub(crate) fn apply_keyring_op_locally(
        &self,
        operation: &KeyringOperation,
    ) -> Option<MemberKeyringReport> {
        self.pool.as_ref().map(|pool| pool.execute_local_keyring_op(operation))
    }

    /// Returns this agent's gossip keys, with the primary key first.
    pub(crate) fn keys(&self) -> Vec<GossipKey> {
        let listed = self.apply_keyring_op_locally(&KeyringOperation::List);
        listed.map_or_default(|it| it.report.keys)
    }

    /// Returns the gossip keys of a member, or none if it does not respond.
    pub(crate) async fn fetch_keys(&self, member: &Member) -> Vec<GossipKey> {
        let is_own = self.members().first().is_some_and(|own| own.name == member.name);
        match &self.pool {
            Some(pool) if !is_own => {
                let list = KeyringOperation::List;
                pool.execute_remote_keyring_op(member.clone(), &list).await.report.keys
            }
            Some(_) | None => self.keys(),
        }
    }

    /// Spawns the task that delivers user events from the gossip pool to the local agent.
    pub(crate) fn spawn_event_delivery(&self, agent: &Agent, tasks: &mut TaskGroup<'_>) {
        let Some(pool) = self.pool.clone() else { return };
        let agent = agent.clone();
        tasks.spawn("user events", || deliver_user_events(pool, agent));
    }

    pub(crate) async fn leave(&self) {
        if let Some(pool) = &self.pool {
            pool.leave().await;
        }
    }

    pub(crate) async fn wait_until_stopped(&self) {
        if let Some(pool) = &self.pool {
            pool.wait_until_stopped().await;
        }
    }
}

fn contains_other_server(members: &[Member], kind: PoolKind) -> bool {
    let Some((own, others)) = members.split_first() else { return false };
    let is_remote_dc = |other: &Member| other.tags.datacenter() != own.tags.datacenter();
    others.iter().any(|other| {
        other.status == MemberStatus::Alive
            && other.is_server()
            && (kind == PoolKind::Lan || is_remote_dc(other))
    })
}

async fn deliver_user_events(pool: GossipPool, agent: Agent) {
    while let Some(event) = pool.next_event().await {
        agent.handle_user_event(event);
    }
}

/// Maximum time that `force_leave` waits for a member to prove unresponsive.
const FAILURE_DETECTION_TIMEOUT: Duration = Duration::from_secs(4);

/// How often `force_leave` retries while the member still counts as alive.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// Starts a pool on the loopback address, and returns it with its port.
    async fn start_pool(name: &str, stop: &CancellationToken) -> (PoolHandle, u16) {
        let mut bound = None;
        for _ in 0..16 {
            let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = tcp.local_addr().unwrap();
            if let Ok(udp) = UdpSocket::bind(address).await {
                bound = Some((PoolSockets::new(udp, tcp), address));
                break;
            }
        }
        let (sockets, address) = bound.expect("a port is free for both TCP and UDP");
        let own = Member {
            name: NodeName::new(name).unwrap(),
            address: address.ip(),
            port: address.port(),
            tags: Arc::default(),
            status: MemberStatus::Alive,
        };
        let config = Config::new(false);
        let pool = PoolHandle::start(PoolKind::Lan, &config, own, Some(sockets), 1, stop);
        (pool.unwrap(), address.port())
    }

    #[tokio::test]
    async fn join_continues_to_the_first_port_of_another_agent() {
        let stop = CancellationToken::new();
        let (own, own_port) = start_pool("own", &stop).await;
        let (mut first, first_port) = start_pool("first", &stop).await;
        let (second, second_port) = start_pool("second", &stop).await;
        // A socket that is bound but not listening refuses connections.
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let ports = [closed.local_addr().unwrap().port(), own_port, first_port, second_port];
        let own = PoolHandle { seed_ports: ports.into(), ..own };
        assert_eq!(own.join(&[SeedAddress::parse("127.0.0.1").unwrap()]).await, Ok(1));
        let joined = first.members.wait_for(|members| members.len() == 2);
        tokio::time::timeout(Duration::from_secs(20), joined).await.unwrap().unwrap();
        assert_eq!(second.members().len(), 1);
        stop.cancel();
    }
}
