//! The pool as the rest of the program uses it.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures_util::StreamExt as _;
use ipnet::IpNet;
use lictor_base::model::coordinate::Coordinate;
use lictor_base::model::event::UserEvent;
use lictor_base::model::gossip_key::{KeyringOperation, KeyringReport, MemberKeyringReport};
use lictor_base::model::limits::{EVENTS_WAITING_MAX, MEMBER_TAGS_BYTES_MAX};
use lictor_base::model::member::{Member, MemberStatus};
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::supervise::{TaskSupervisor, in_current_process};
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::gossip::clock::Clock;
use crate::gossip::coordinates::{Locations, Locator};
use crate::gossip::fallback::{BlockedUdp, FallbackStreams};
use crate::gossip::identity::MemberIdentity;
use crate::gossip::log::Log;
use crate::gossip::member_file::{MemberFile, MemberFileWriter};
use crate::gossip::membership::Membership;
use crate::gossip::run::{Exchanges, Request, Task};
use crate::gossip::seal::Seal;
use crate::gossip::sockets::{PoolSockets, StreamDialer};
use crate::gossip::stream::{self, StreamFault};
use crate::gossip::timing::Timing;
use crate::gossip::wire::{EventItem, StatePart};
use crate::gossip::{GossipFault, visitors};

/// What the pool has to know.
#[derive(Clone, Debug)]
pub struct PoolOptions {
    /// This agent, with the address and port that others reach its gossip at, and its tags.
    pub own: Member,
    /// Agents of other datacenters are refused. [`Datacenter::all`] is the pool of all servers.
    pub datacenter: Datacenter,
    /// The networks that other agents may speak from; all, where it is empty.
    pub allowed: Vec<IpNet>,
    /// How often agents speak to each other.
    pub timing: Timing,
    /// Where the members are remembered for the next start, if anywhere.
    pub file: Option<MemberFile>,
    /// Whether this agent measures where it is in the network, and tells the others.
    pub is_located: bool,
    /// How messages are encrypted.
    pub seal: Seal,
    /// For all that is left to chance.
    pub seed: u64,
    /// The time of the start in milliseconds since 1970, by which this run of the agent is newer than the one before it.
    pub generation: u64,
}

/// The pool of agents; clones are the same one.
#[derive(Clone)]
pub struct Pool {
    requests: mpsc::Sender<Request>,
    members: watch::Receiver<Arc<Vec<Member>>>,
    locations: watch::Receiver<Locations>,
    blocked_udp: watch::Receiver<Option<BlockedUdp>>,
    events: Arc<Mutex<mpsc::Receiver<EventItem>>>,
    seal: Seal,
    dialer: Arc<dyn StreamDialer>,
    /// This agent, as it presents itself.
    own: (MemberIdentity, Datacenter),
    tasks: TaskTracker,
}

/// How a join went.
#[derive(Debug, Default)]
pub struct Joined {
    /// Agents that answered. This agent's own address may be among those that were asked, and counts like others.
    pub answered: Vec<NodeName>,
    /// Why the others did not.
    pub faults: Vec<GossipFault>,
}

impl Pool {
    /// Starts a pool of this agent alone, which others can join. It ends with `stop`. To be called on a Tokio runtime.
    ///
    /// # Errors
    /// [`GossipFault::TagsTooLong`].
    pub fn start(
        options: &PoolOptions,
        sockets: PoolSockets,
        stop: CancellationToken,
    ) -> Result<Self, GossipFault> {
        check_tags(&options.own.tags)?;
        let clock = Clock::start();
        let mut membership = Membership::new(options, clock.now());
        let file = options.file.clone().map(|file| {
            let (writer, members) = MemberFileWriter::open(file, options.datacenter.clone());
            membership.look_for(members, clock.now());
            writer
        });
        let own = (membership.identity().clone(), options.datacenter.clone());
        let members = membership.take_members().unwrap_or_default();
        let (members_sender, members) = watch::channel(Arc::new(members));
        let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
        let (events_sender, events) = mpsc::channel(EVENTS_WAITING_MAX);
        let (locations_sender, locations) = watch::channel(Locations::default());
        let (blocked_sender, blocked_udp) = watch::channel(None);
        let allowed: Arc<[IpNet]> = options.allowed.as_slice().into();
        let tasks = TaskTracker::new();
        let mut task = Task {
            membership,
            datacenter: options.datacenter.clone(),
            allowed: Arc::clone(&allowed),
            clock,
            socket: sockets.datagrams,
            seal: options.seal.clone(),
            requests: receiver,
            members: members_sender,
            events: events_sender,
            locator: options.is_located.then(|| Locator::new(&options.datacenter, options.seed)),
            locations: locations_sender,
            exchanges: Exchanges::new(Arc::clone(&sockets.dialer)),
            fallback: FallbackStreams::new(Arc::clone(&sockets.dialer), blocked_sender),
            log: Log::default(),
            file,
        };
        let (token, visitors_requests) = (stop.clone(), requests.clone());
        tasks.spawn(in_current_process(async move {
            let mut part = TaskSupervisor::new("gossip", &token);
            while part.should_restart_after(task.run(&token)).await {}
            task.finish().await;
        }));
        let seal = options.seal.clone();
        let visited = visitors::serve(sockets.incoming, allowed, visitors_requests, seal, stop);
        tasks.spawn(in_current_process(visited));
        tasks.close();
        let events = Arc::new(Mutex::new(events));
        let (seal, dialer) = (options.seal.clone(), sockets.dialer);
        Ok(Self { requests, members, locations, blocked_udp, events, seal, dialer, own, tasks })
    }

    /// All members whatever their status, this agent first. Wakes the receiver when they change.
    #[must_use]
    pub fn members(&self) -> watch::Receiver<Arc<Vec<Member>>> {
        self.members.clone()
    }

    /// The members to which UDP is blocked, if any. Wakes the receiver when they change.
    #[must_use]
    pub fn blocked_udp(&self) -> watch::Receiver<Option<BlockedUdp>> {
        self.blocked_udp.clone()
    }

    /// Where this agent is in the network, as far as it has measured.
    #[must_use]
    pub fn coordinate(&self) -> Coordinate {
        self.locations.borrow().own
    }

    /// Where the members are that answered this agent's probes; only in the pool of all datacenters.
    #[must_use]
    pub fn others(&self) -> BTreeMap<NodeName, Coordinate> {
        self.locations.borrow().others.clone()
    }

    /// Where a machine of this name is now.
    ///
    /// # Errors
    /// The system's.
    pub async fn look_up(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        self.dialer.look_up(host, port).await
    }

    /// Joins the pools of the agents at these addresses.
    pub async fn join(&self, addresses: &[SocketAddr]) -> Joined {
        let mut answers = Vec::new();
        for address in addresses {
            let (answer, answered) = oneshot::channel();
            let _ = self.requests.send(Request::Join { address: *address, answer }).await;
            answers.push(answered);
        }
        let mut joined = Joined::default();
        for answered in answers {
            match answered.await.unwrap_or(Err(GossipFault::Left)) {
                Ok(name) => joined.answered.push(name),
                Err(fault) => joined.faults.push(fault),
            }
        }
        joined
    }

    /// Replaces what this agent says of itself.
    ///
    /// # Errors
    /// [`GossipFault::TagsTooLong`] and [`GossipFault::Left`].
    pub async fn set_tags(&self, tags: BTreeMap<String, String>) -> Result<(), GossipFault> {
        check_tags(&tags)?;
        self.requests.send(Request::SetTags(tags)).await.map_err(|_| GossipFault::Left)
    }

    /// Fires a user event for all agents that are in the pool now, and returns the Lamport time that it got.
    ///
    /// # Errors
    /// [`GossipFault::Left`].
    pub async fn fire(&self, event: &UserEvent) -> Result<u64, GossipFault> {
        let (answer, answered) = oneshot::channel();
        let _ = self.requests.send(Request::Fire { event: EventItem::new(event), answer }).await;
        answered.await.unwrap_or(Err(GossipFault::Left))
    }

    /// Waits for the next user event of another agent; nothing once the pool has stopped. Each event comes once,
    /// whichever clone asks.
    pub async fn next_event(&self) -> Option<UserEvent> {
        let mut events = self.events.lock().await;
        loop {
            let item = events.recv().await?;
            match item.to_event() {
                Ok(event) => return Some(event),
                Err(fault) => tracing::debug!(reason = %fault, "ignored a user event"),
            }
        }
    }

    /// Has all members that are there list or change their keys, this agent first. Without encryption only this one is
    /// asked: nothing could be kept secret.
    pub async fn order_keys(&self, order: &KeyringOperation) -> Vec<MemberKeyringReport> {
        let members = Arc::clone(&self.members.borrow());
        let mut answers = vec![self.order_own_keys(order)];
        let others = members.iter().skip(1).filter(|member| member.status == MemberStatus::Alive);
        let others: Vec<Member> = others.filter(|_| self.seal.has_keys()).cloned().collect();
        let asked: Vec<MemberKeyringReport> = futures_util::stream::iter(others)
            .map(|member| self.order_keys_of(member, order))
            .buffered(KEY_ORDERS_AT_ONCE)
            .collect()
            .await;
        answers.extend(asked);
        answers
    }

    /// Lists or changes this agent's own keys.
    #[must_use]
    pub fn order_own_keys(&self, order: &KeyringOperation) -> MemberKeyringReport {
        MemberKeyringReport { node: self.own.0.name.clone(), report: self.seal.carry_out(order) }
    }

    async fn order_keys_of(&self, member: Member, order: &KeyringOperation) -> MemberKeyringReport {
        let (own, datacenter) = self.own.clone();
        let key_order = Some(order.clone());
        let part = StatePart { key_order, ..StatePart::of(own, datacenter) };
        let to = SocketAddr::new(member.address, member.port);
        let report = stream::order_keys(to, part, &*self.dialer, &self.seal).await;
        let failed = |fault: StreamFault| {
            let refusal = Some(fault.to_string());
            KeyringReport { keys: Vec::new(), refusal }
        };
        MemberKeyringReport { node: member.name, report: report.unwrap_or_else(failed) }
    }

    /// Leaves the pool: says so, waits up to 3 s until others have heard it, and is silent from then on.
    pub async fn leave(&self) {
        let (answer, answered) = oneshot::channel();
        let _ = self.requests.send(Request::Leave(answer)).await;
        // No answer means that it has left before.
        let _ = answered.await;
    }

    /// Has a failed member count as one that left; pruned, it vanishes from all lists.
    ///
    /// # Errors
    /// [`GossipFault::UnknownMember`], [`GossipFault::Alive`] and [`GossipFault::Left`].
    pub async fn force_leave(&self, name: &NodeName, is_pruned: bool) -> Result<(), GossipFault> {
        let (answer, answered) = oneshot::channel();
        let _ =
            self.requests.send(Request::ForceLeave { name: name.clone(), is_pruned, answer }).await;
        answered.await.unwrap_or(Err(GossipFault::Left))
    }

    /// Probes a member at once, out of turn: a connection to it broke. The list of members tells the result.
    pub fn probe(&self, name: &NodeName) {
        // Where so much is to be done that it is lost, the member's turn comes soon anyway.
        let _ = self.requests.try_send(Request::Probe(name.clone()));
    }

    /// Waits until the pool has stopped.
    pub async fn stopped(&self) {
        self.tasks.wait().await;
    }
}

/// Whether an agent may speak from an address.
pub(in crate::gossip) fn is_allowed(allowed: &[IpNet], source: IpAddr) -> bool {
    allowed.is_empty() || allowed.iter().any(|network| network.contains(&source.to_canonical()))
}

fn check_tags(tags: &BTreeMap<String, String>) -> Result<(), GossipFault> {
    let bytes = rmp_serde::to_vec(tags).map_or(usize::MAX, |bytes| bytes.len());
    if MEMBER_TAGS_BYTES_MAX < bytes { Err(GossipFault::TagsTooLong(bytes)) } else { Ok(()) }
}

/// Members that are asked about keys at one time.
const KEY_ORDERS_AT_ONCE: usize = 32;

/// Requests that may wait for the pool's task.
const REQUESTS_MAX: usize = 256;
