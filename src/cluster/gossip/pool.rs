//! Provides `GossipPool`, the public handle to a gossip pool.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::StreamExt as _;
use ipnet::IpNet;
use lictor_base::model::cluster::coordinate::Coordinate;
use lictor_base::model::cluster::event::UserEvent;
use lictor_base::model::cluster::gossip_key::{
    KeyringOperation, KeyringReport, MemberKeyringReport,
};
use lictor_base::model::cluster::member::{Member, MemberStatus, MemberTags, PingOutcome};
use lictor_base::model::cluster::name_claim::NameClaim;
use lictor_base::model::limits::{EVENTS_WAITING_MAX, MEMBER_TAGS_BYTES_MAX};
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::report::agent_problem::ProblemReport;
use lictor_base::supervise::{TaskSupervisor, in_current_sim_process};
use tokio::net::UdpSocket;
use tokio::sync::{Mutex, broadcast, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::gossip::callback::{CallbackOutcome, Callbacks};
use crate::gossip::clock::GossipClock;
use crate::gossip::coordinates::{CoordinateTracker, PoolCoordinates};
use crate::gossip::driver::{PoolDriver, PoolRequest, StateExchanges};
use crate::gossip::fallback::{BlockedUdp, FallbackStreams};
use crate::gossip::identity::MemberIdentity;
use crate::gossip::keyring::Keyring;
use crate::gossip::log::GossipLogger;
use crate::gossip::member_file::{MemberFile, MemberFileWriter};
use crate::gossip::membership::Membership;
use crate::gossip::sockets::{PoolSockets, StreamDialer, enlarge_receive_buffer};
use crate::gossip::stream::{self, ExchangeError};
use crate::gossip::timing::GossipTiming;
use crate::gossip::wire::{FrameError, MemberFilter, StreamFrame, WireUserEvent};
use crate::gossip::{GossipError, inbound};

#[derive(Clone, Debug)]
pub struct PoolOptions {
    /// This agent, with its advertised gossip address, port and tags.
    pub local_member: Member,
    /// Agents of other datacenters are rejected. [`Datacenter::all`] selects the WAN pool.
    pub datacenter: Datacenter,
    /// Source networks from which gossip is accepted. Empty allows all.
    pub allowed_networks: Vec<IpNet>,
    /// If set, every join is refused with this reason.
    pub join_refusal: Option<String>,
    pub timing: GossipTiming,
    /// The file in which members are persisted across restarts, if any.
    pub member_file: Option<MemberFile>,
    /// Whether this agent computes and advertises its network coordinate.
    pub has_coordinates: bool,
    pub keyring: Keyring,
    /// Seed for the random number generators.
    pub seed: u64,
    /// The agent's start time in milliseconds since the Unix epoch. Other members prefer the
    /// identity with the higher value, so a restarted agent replaces its earlier run.
    pub generation: u64,
}

/// A handle to a gossip pool. Clones refer to the same pool.
#[derive(Clone)]
pub struct GossipPool {
    requests: mpsc::Sender<PoolRequest>,
    members: watch::Receiver<Arc<Vec<Member>>>,
    pruned: watch::Receiver<Vec<Member>>,
    suspects: watch::Receiver<Vec<NodeName>>,
    unreachable: watch::Receiver<Vec<SocketAddr>>,
    name_status: watch::Receiver<NameStatus>,
    coordinates: watch::Receiver<PoolCoordinates>,
    blocked_udp: watch::Receiver<Option<BlockedUdp>>,
    foreign_agent: watch::Receiver<Option<IpAddr>>,
    foreign_callers: broadcast::Sender<IpAddr>,
    events: Arc<Mutex<mpsc::Receiver<WireUserEvent>>>,
    keyring: Keyring,
    dialer: Arc<dyn StreamDialer>,
    problems: watch::Sender<ProblemReport>,
    /// This agent's first identity, and its datacenter.
    local: (MemberIdentity, Datacenter),
    is_address_missing: Arc<AtomicBool>,
    /// See [`Self::recently_joined`].
    joined: Arc<parking_lot::Mutex<Vec<SocketAddr>>>,
    callbacks: Callbacks,
    tasks: TaskTracker,
}

/// Whether this agent has its name, and whether another agent wants it.
#[derive(Clone, Debug, Default)]
pub struct NameStatus {
    pub claim: NameClaim,
    /// The running agent to which this agent yields, and its gossip address.
    pub rival: Option<(NodeName, SocketAddr)>,
    /// The last agent that has called with this agent's name or node ID, and the time of that call.
    pub claimant: Option<(SocketAddr, tokio::time::Instant)>,
}

#[derive(Debug, Default)]
pub struct JoinOutcome {
    /// The agents that responded. This includes the local agent if its own address was among the
    /// join addresses.
    pub joined: Vec<NodeName>,
    /// One error for each address that could not be joined.
    pub errors: Vec<GossipError>,
}

impl GossipPool {
    /// Starts a pool whose only member is this agent. It runs until `stop` is cancelled. Must be
    /// called within a Tokio runtime.
    ///
    /// # Errors
    /// Returns [`GossipError::TagsTooLong`] if the tags exceed the size limit.
    pub fn start(
        options: &PoolOptions,
        sockets: PoolSockets,
        stop: CancellationToken,
    ) -> Result<Self, GossipError> {
        validate_tags(&options.local_member.tags)?;
        let clock = GossipClock::start();
        let mut membership = Membership::new(options, clock.now());
        membership.withdraw_if_address_lost();
        let file = options.member_file.clone().map(|file| {
            let (writer, members) = MemberFileWriter::open(file, options.datacenter.clone());
            membership.start_rejoin(members, clock.now());
            writer
        });
        let local = (membership.identity().clone(), options.datacenter.clone());
        let members = membership.members_if_changed().unwrap_or_default();
        let (members_sender, members) = watch::channel(Arc::new(members));
        let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
        let (events_sender, events) = mpsc::channel(EVENTS_WAITING_MAX);
        let (coordinates_sender, coordinates) = watch::channel(PoolCoordinates::default());
        let (blocked_sender, blocked_udp) = watch::channel(None);
        let (foreign_sender, foreign_agent) = watch::channel(None);
        let foreign_callers = broadcast::Sender::new(FOREIGN_CALLERS_WAITING_MAX);
        let allowed: Arc<[IpNet]> = options.allowed_networks.as_slice().into();
        let tasks = TaskTracker::new();
        let task = PoolDriver {
            membership,
            datacenter: options.datacenter.clone(),
            join_refusal: options.join_refusal.clone(),
            allowed: Arc::clone(&allowed),
            clock,
            socket: sockets.datagrams,
            keyring: options.keyring.clone(),
            requests: receiver,
            members: members_sender,
            pruned: watch::Sender::default(),
            publishing_paused_until: None,
            shared_list: None,
            suspects: watch::Sender::default(),
            unreachable: watch::Sender::default(),
            name_status: watch::Sender::new(NameStatus {
                claim: NameClaim::Unverified,
                ..NameStatus::default()
            }),
            events: events_sender,
            coordinate_tracker: options
                .has_coordinates
                .then(|| CoordinateTracker::new(&options.datacenter, options.seed)),
            coordinates: coordinates_sender,
            foreign_agent: foreign_sender,
            foreign_callers: foreign_callers.clone(),
            exchanges: StateExchanges::new(Arc::clone(&sockets.dialer)),
            fallback: FallbackStreams::new(Arc::clone(&sockets.dialer), blocked_sender),
            log: GossipLogger::default(),
            file,
        };
        let suspects = task.suspects.subscribe();
        let unreachable = task.unreachable.subscribe();
        let name_status = task.name_status.subscribe();
        let pruned = task.pruned.subscribe();
        let is_address_missing = Arc::clone(&task.fallback.is_address_missing);
        is_address_missing.store(options.local_member.tags.has_lost_address(), Ordering::Relaxed);
        tasks.spawn(in_current_sim_process(supervise_driver(task, stop.clone())));
        let problems = watch::Sender::default();
        let callbacks = Callbacks::new(options, Arc::clone(&sockets.dialer));
        let handler = inbound::StreamHandler {
            callbacks: callbacks.clone(),
            requests: requests.clone(),
            keyring: options.keyring.clone(),
            members: members.clone(),
            problems: problems.subscribe(),
        };
        let inbound =
            inbound::serve_incoming_gossip_streams(sockets.incoming, allowed, handler, stop);
        tasks.spawn(in_current_sim_process(inbound));
        tasks.close();
        let events = Arc::new(Mutex::new(events));
        let keyring = options.keyring.clone();
        let dialer = sockets.dialer;
        Ok(Self {
            requests,
            members,
            pruned,
            suspects,
            unreachable,
            name_status,
            coordinates,
            blocked_udp,
            foreign_agent,
            foreign_callers,
            events,
            keyring,
            dialer,
            problems,
            local,
            is_address_missing,
            joined: Arc::default(),
            callbacks,
            tasks,
        })
    }

    /// Returns a watch on the list of all members of any status, this agent first.
    #[must_use]
    pub fn members(&self) -> watch::Receiver<Arc<Vec<Member>>> {
        self.members.clone()
    }

    /// Returns the members that `force-leave -prune` has recently removed from the list.
    #[must_use]
    pub fn pruned_members(&self) -> Vec<Member> {
        self.pruned.borrow().clone()
    }

    /// Returns a watch on the sorted names of the members whose liveness this agent is checking.
    #[must_use]
    pub fn watch_suspects(&self) -> watch::Receiver<Vec<NodeName>> {
        self.suspects.clone()
    }

    #[must_use]
    pub fn watch_name_status(&self) -> watch::Receiver<NameStatus> {
        self.name_status.clone()
    }

    /// Returns members that are alive, but that this agent reaches over neither UDP nor TCP.
    #[must_use]
    pub fn unreachable_members(&self) -> Vec<(NodeName, SocketAddr)> {
        let addresses = self.unreachable.borrow().clone();
        let members = self.members.borrow();
        let find = |address| {
            let candidates = members.iter().filter(|member| member.gossip_address() == address);
            candidates.max_by_key(|member| member.status == MemberStatus::Alive)
        };
        addresses.into_iter().filter_map(|to| Some((find(to)?.name.clone(), to))).collect()
    }

    /// Waits until there is an unreachable member. Returns false if the pool has stopped.
    pub async fn wait_for_unreachable_member(&self) -> bool {
        self.unreachable.clone().wait_for(|it| !it.is_empty()).await.is_ok()
    }

    /// Tests over TCP whether the agent `name` runs at `to`. It need not be a member, and no member
    /// list changes.
    ///
    /// # Errors
    /// Returns [`GossipError::KeyMismatch`] if the agent at `to` uses another gossip key.
    pub async fn ping(&self, name: &NodeName, to: SocketAddr) -> Result<PingOutcome, GossipError> {
        let (local, datacenter) = self.sender();
        let filter = MemberFilter::One(name.clone());
        let frame = StreamFrame { filter, ..StreamFrame::new(local, datacenter) };
        match stream::send_request(to, frame, &*self.dialer, &self.keyring).await {
            // An agent that has withdrawn from the pool omits its own record.
            Ok(reply) if reply.sender.name == *name && !reply.records.is_empty() => {
                Ok(PingOutcome::Answered)
            }
            Err(ExchangeError::Connect(error))
                if error.kind() == io::ErrorKind::ConnectionRefused =>
            {
                Ok(PingOutcome::PortClosed)
            }
            Err(ExchangeError::Frame(FrameError::Version(error))) if error.is_key_mismatch() => {
                Err(GossipError::KeyMismatch { address: to, reason: error.to_string() })
            }
            Ok(_) | Err(_) => Ok(PingOutcome::Unanswered),
        }
    }

    /// Returns a watch on the members to which UDP is blocked, if any.
    #[must_use]
    pub fn watch_blocked_udp(&self) -> watch::Receiver<Option<BlockedUdp>> {
        self.blocked_udp.clone()
    }

    /// Returns a watch on the address of the latest agent that used an unknown key on a stream.
    #[must_use]
    pub fn watch_foreign_agent(&self) -> watch::Receiver<Option<IpAddr>> {
        self.foreign_agent.clone()
    }

    /// Returns a receiver for the source of each incoming stream that uses an unknown key.
    #[must_use]
    pub fn subscribe_to_foreign_callers(&self) -> broadcast::Receiver<IpAddr> {
        self.foreign_callers.subscribe()
    }

    /// Returns this agent's current network coordinate.
    #[must_use]
    pub fn coordinate(&self) -> Coordinate {
        self.coordinates.borrow().local
    }

    /// Returns the coordinates of the members that have answered this agent's probes. Empty except
    /// in the WAN pool.
    #[must_use]
    pub fn peer_coordinates(&self) -> BTreeMap<NodeName, Coordinate> {
        self.coordinates.borrow().peers.clone()
    }

    /// Resolves a host name to socket addresses.
    ///
    /// # Errors
    /// Returns the error of the system resolver.
    pub async fn resolve_host(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        self.dialer.resolve_host(host, port).await
    }

    /// Joins the pools of the agents at these addresses.
    pub async fn join(&self, addresses: &[SocketAddr]) -> JoinOutcome {
        let mut responses = Vec::new();
        for address in addresses {
            let (reply, response) = oneshot::channel();
            let _ = self.requests.send(PoolRequest::Join { address: *address, reply }).await;
            responses.push(response);
        }
        let mut outcome = JoinOutcome::default();
        for (address, response) in addresses.iter().zip(responses) {
            match response.await.unwrap_or(Err(GossipError::Left)) {
                Ok(name) => {
                    if self.is_address_missing() {
                        let mut joined = self.joined.lock();
                        joined.retain(|it| it != address);
                        joined.insert(0, *address);
                        joined.truncate(JOINED_ADDRESSES_MAX);
                    }
                    outcome.joined.push(name);
                }
                Err(error) => outcome.errors.push(error),
            }
        }
        outcome
    }

    /// Replaces this agent's tags.
    ///
    /// # Errors
    /// Returns [`GossipError::TagsTooLong`] or [`GossipError::Left`].
    pub async fn set_tags(&self, tags: MemberTags) -> Result<(), GossipError> {
        validate_tags(&tags)?;
        self.requests.send(PoolRequest::SetTags(tags)).await.map_err(|_| GossipError::Left)
    }

    /// Rejoins the pool at `address`, as a restarted agent would. With `None`, this agent stops
    /// refuting suspicions, so that the others declare it dead.
    pub async fn set_address(&self, address: Option<IpAddr>) {
        // The request fails only after this agent has left.
        let _ = self.requests.send(PoolRequest::SetAddress(address)).await;
        let joined = address.map(|_| std::mem::take(&mut *self.joined.lock()));
        for address in joined.unwrap_or_default() {
            let reply = oneshot::channel().0;
            let _ = self.requests.send(PoolRequest::Join { address, reply }).await;
        }
    }

    /// Returns the addresses that this agent has joined while its own was missing. If those agents
    /// have lost theirs too, the member list lacks the new ones.
    #[must_use]
    pub fn recently_joined(&self) -> Vec<SocketAddr> {
        self.joined.lock().clone()
    }

    /// Asks the agent at `witness` to connect to this agent at `ip`. No member list changes.
    pub async fn request_callback(&self, witness: SocketAddr, ip: IpAddr) -> CallbackOutcome {
        let (local, datacenter) = self.sender();
        self.callbacks.request(witness, ip, StreamFrame::new(local, datacenter)).await
    }

    /// Suspends the reports of blocked UDP while the host lacks the advertised address.
    pub fn set_address_missing(&self, is_missing: bool) {
        self.is_address_missing.store(is_missing, Ordering::Relaxed);
        self.joined.lock().retain(|_| is_missing);
    }

    #[must_use]
    pub fn is_address_missing(&self) -> bool {
        self.is_address_missing.load(Ordering::Relaxed)
    }

    pub async fn replace_udp_socket(&self, socket: UdpSocket) {
        enlarge_receive_buffer(&socket);
        let _ = self.requests.send(PoolRequest::ReplaceSocket(Box::new(socket))).await;
    }

    /// Returns the identity and the datacenter that this agent sends in its requests.
    fn sender(&self) -> (MemberIdentity, Datacenter) {
        let (mut identity, datacenter) = self.local.clone();
        identity.address =
            self.members.borrow().first().map_or(identity.address, Member::gossip_address);
        (identity, datacenter)
    }

    /// Broadcasts a user event to the current members, and returns its Lamport time.
    ///
    /// # Errors
    /// Returns [`GossipError::Left`] if this agent has left the pool.
    pub async fn fire_event(&self, event: &UserEvent) -> Result<u64, GossipError> {
        let (reply, response) = oneshot::channel();
        let _ = self
            .requests
            .send(PoolRequest::FireEvent { event: WireUserEvent::new(event), reply })
            .await;
        response.await.unwrap_or(Err(GossipError::Left))
    }

    /// Waits for the next user event from another agent. Returns `None` once the pool has stopped.
    /// Each event is delivered to only one clone of this handle.
    pub async fn next_event(&self) -> Option<UserEvent> {
        let mut events = self.events.lock().await;
        loop {
            let item = events.recv().await?;
            match item.to_event() {
                Ok(event) => return Some(event),
                Err(error) => tracing::debug!(reason = %error, "ignored a user event"),
            }
        }
    }

    /// Runs a keyring operation on all live members, this agent first. Without encryption it runs
    /// only locally, since keys cannot be sent securely.
    pub async fn execute_keyring_op(
        &self,
        operation: &KeyringOperation,
    ) -> Vec<MemberKeyringReport> {
        let members = Arc::clone(&self.members.borrow());
        let mut responses = vec![self.execute_local_keyring_op(operation)];
        let others = members.iter().skip(1).filter(|member| member.status == MemberStatus::Alive);
        let others: Vec<Member> = others.filter(|_| self.keyring.has_keys()).cloned().collect();
        let remote: Vec<MemberKeyringReport> = futures_util::stream::iter(others)
            .map(|member| self.execute_remote_keyring_op(member, operation))
            .buffered(KEYRING_CONCURRENCY)
            .collect()
            .await;
        responses.extend(remote);
        responses
    }

    /// Runs a keyring operation on this agent only.
    #[must_use]
    pub fn execute_local_keyring_op(&self, operation: &KeyringOperation) -> MemberKeyringReport {
        MemberKeyringReport {
            node: self.local.0.name.clone(),
            report: self.keyring.list_or_change_keys(operation),
        }
    }

    /// Runs a keyring operation on one other member.
    pub async fn execute_remote_keyring_op(
        &self,
        member: Member,
        operation: &KeyringOperation,
    ) -> MemberKeyringReport {
        let (local, datacenter) = self.sender();
        let keyring_operation = Some(operation.clone());
        let frame = StreamFrame { keyring_operation, ..StreamFrame::new(local, datacenter) };
        let to = member.gossip_address();
        let response = stream::send_request(to, frame, &*self.dialer, &self.keyring).await;
        let too_old = "it does not support keyring operations: upgrade it";
        let report = response
            .and_then(|it| it.key_report.ok_or_else(|| ExchangeError::Refused(too_old.to_owned())));
        let failed = |error: ExchangeError| {
            let refusal = Some(error.to_string());
            KeyringReport { keys: Vec::new(), refusal }
        };
        MemberKeyringReport { node: member.name, report: report.unwrap_or_else(failed) }
    }

    /// Replaces the report that servers can fetch from this agent.
    pub fn set_problems(&self, report: ProblemReport) {
        self.problems.send_replace(report);
    }

    /// Fetches the report of a member's problems. Returns `None` if the member does not send it.
    pub async fn fetch_problems(&self, member: &Member) -> Option<ProblemReport> {
        let (local, datacenter) = self.sender();
        let problems = Some(ProblemReport::default());
        let frame = StreamFrame { problems, ..StreamFrame::new(local, datacenter) };
        let to = member.gossip_address();
        stream::send_request(to, frame, &*self.dialer, &self.keyring).await.ok()?.problems
    }

    /// Leaves the pool: announces the leave, waits up to 3 s for acknowledgements, then stops
    /// gossiping.
    pub async fn leave(&self) {
        let (reply, response) = oneshot::channel();
        let _ = self.requests.send(PoolRequest::Leave(reply)).await;
        // A dropped sender means that the agent has already left.
        let _ = response.await;
    }

    /// Marks a failed member as left. If `is_pruned` is set, also removes it from all member lists.
    ///
    /// # Errors
    /// Returns [`GossipError::UnknownMember`], [`GossipError::MemberAlive`] or
    /// [`GossipError::Left`].
    pub async fn force_leave(&self, name: &NodeName, is_pruned: bool) -> Result<(), GossipError> {
        let (reply, response) = oneshot::channel();
        let _ = self
            .requests
            .send(PoolRequest::ForceLeave { name: name.clone(), is_pruned, reply })
            .await;
        response.await.unwrap_or(Err(GossipError::Left))
    }

    /// Probes a member immediately, e.g. because a connection to it broke. The result appears in
    /// the member list.
    pub fn probe(&self, name: &NodeName) {
        // If the queue is full, drop the request: SWIM's regular probes will reach the member soon.
        let _ = self.requests.try_send(PoolRequest::Probe(name.clone()));
    }

    /// Waits until the pool has stopped.
    pub async fn wait_until_stopped(&self) {
        self.tasks.wait().await;
    }
}

async fn supervise_driver(mut driver: PoolDriver, stop: CancellationToken) {
    let mut supervisor = TaskSupervisor::new("gossip", &stop);
    while supervisor.run_and_back_off_on_panic(driver.run(&stop)).await {}
    driver.save_member_file_on_shutdown().await;
}

/// Returns whether gossip is accepted from `source`. An empty list allows all addresses.
pub(in crate::gossip) fn is_source_allowed(allowed: &[IpNet], source: IpAddr) -> bool {
    allowed.is_empty() || allowed.iter().any(|network| network.contains(&source.to_canonical()))
}

fn validate_tags(tags: &MemberTags) -> Result<(), GossipError> {
    let bytes = rmp_serde::to_vec(tags).map_or(usize::MAX, |bytes| bytes.len());
    if MEMBER_TAGS_BYTES_MAX < bytes { Err(GossipError::TagsTooLong(bytes)) } else { Ok(()) }
}

/// Maximum number of concurrent keyring requests to other members.
const KEYRING_CONCURRENCY: usize = 32;

const JOINED_ADDRESSES_MAX: usize = 256;

/// Capacity of the pool task's request queue.
const REQUESTS_MAX: usize = 256;

/// A subscriber that lags further behind misses the oldest callers.
const FOREIGN_CALLERS_WAITING_MAX: usize = 64;
