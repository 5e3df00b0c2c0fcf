//! Sockets and time → calls of [`Membership`]; what it wants done → datagrams, streams and lines of the log.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use lictor_base::model::limits::{GOSSIP_DATAGRAM_BYTES_MAX, GOSSIP_STREAM_TIMEOUT};
use lictor_base::model::member::Member;
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::supervise::{self, in_current_process};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::gossip::GossipFault;
use crate::gossip::clock::Clock;
use crate::gossip::coordinates::{Locations, Locator};
use crate::gossip::fallback::FallbackStreams;
use crate::gossip::identity::MemberIdentity;
use crate::gossip::log::Log;
use crate::gossip::member_file::MemberFileWriter;
use crate::gossip::membership::{Action, Contact, Membership, Purpose};
use crate::gossip::pool::is_allowed;
use crate::gossip::seal::Seal;
use crate::gossip::sockets::{DatagramSocket, StreamDialer};
use crate::gossip::stream::{self, Statement, StreamFault};
use crate::gossip::visitors::Heard;
use crate::gossip::wire::{DatagramFault, EventItem, Record, StatePart, VersionFault, Wanted};

/// What others want of the pool's task.
pub(in crate::gossip) enum Request {
    Join {
        address: SocketAddr,
        answer: JoinAnswer,
    },
    SetTags(BTreeMap<String, String>),
    ForceLeave {
        name: NodeName,
        is_pruned: bool,
        answer: oneshot::Sender<Result<(), GossipFault>>,
    },
    Probe(NodeName),
    /// Answered with the Lamport time of the event.
    Fire {
        event: EventItem,
        answer: oneshot::Sender<Result<u64, GossipFault>>,
    },
    /// Answered when the agent has left.
    Leave(oneshot::Sender<()>),
    /// Another agent told a part of its state over a stream.
    Hear {
        part: StatePart,
        source: IpAddr,
        answer: oneshot::Sender<Heard>,
    },
    /// Somebody sent over a stream what cannot be understood.
    Complain {
        source: IpAddr,
        reason: String,
    },
}

/// Takes the name of the agent that answered.
pub(in crate::gossip) type JoinAnswer = oneshot::Sender<Result<NodeName, GossipFault>>;

/// The task that owns the pool's state.
pub(in crate::gossip) struct Task {
    pub(in crate::gossip) membership: Membership,
    pub(in crate::gossip) datacenter: Datacenter,
    /// The networks that other agents may speak from.
    pub(in crate::gossip) allowed: Arc<[IpNet]>,
    pub(in crate::gossip) clock: Clock,
    pub(in crate::gossip) socket: Box<dyn DatagramSocket>,
    pub(in crate::gossip) seal: Seal,
    pub(in crate::gossip) requests: mpsc::Receiver<Request>,
    pub(in crate::gossip) members: watch::Sender<Arc<Vec<Member>>>,
    /// User events of other agents.
    pub(in crate::gossip) events: mpsc::Sender<EventItem>,
    /// Nothing where this agent tells nobody where it is.
    pub(in crate::gossip) locator: Option<Locator>,
    pub(in crate::gossip) locations: watch::Sender<Locations>,
    pub(in crate::gossip) exchanges: Exchanges,
    pub(in crate::gossip) fallback: FallbackStreams,
    pub(in crate::gossip) log: Log,
    pub(in crate::gossip) file: Option<MemberFileWriter>,
}

/// Exchanges of states that are under way.
pub(in crate::gossip) struct Exchanges {
    running: JoinSet<ExchangeEnd>,
    dialer: Arc<dyn StreamDialer>,
    /// Lets so many run at one time.
    places: Arc<Semaphore>,
    /// Joins that wait until it is known whether this agent may take part.
    pub(in crate::gossip) joins: Vec<(SocketAddr, JoinAnswer)>,
}

/// How an exchange ended.
struct ExchangeEnd {
    to: SocketAddr,
    goal: Goal,
    result: Result<(MemberIdentity, Vec<Record>), StreamFault>,
}

/// Who wanted an exchange.
pub(in crate::gossip) enum Goal {
    Membership(Purpose),
    /// `is_last` says whether the other one then knows this agent.
    Join {
        answer: JoinAnswer,
        is_last: bool,
    },
}

impl Exchanges {
    pub(in crate::gossip) fn new(dialer: Arc<dyn StreamDialer>) -> Self {
        let places = Arc::new(Semaphore::new(EXCHANGES_MAX));
        Self { running: JoinSet::new(), dialer, places, joins: Vec::new() }
    }

    pub(in crate::gossip) fn start(
        &mut self,
        to: SocketAddr,
        statement: Statement,
        goal: Goal,
        seal: &Seal,
    ) {
        let (places, dialer) = (Arc::clone(&self.places), Arc::clone(&self.dialer));
        let seal = seal.clone();
        let patience = match goal {
            Goal::Membership(Purpose::Check(_) | Purpose::Return) => CHECK_TIMEOUT,
            Goal::Membership(Purpose::Rival(_) | Purpose::Witness) => RIVAL_TIMEOUT,
            Goal::Membership(Purpose::Sync) | Goal::Join { .. } => GOSSIP_STREAM_TIMEOUT,
        };
        self.running.spawn(in_current_process(async move {
            // Nobody closes it.
            let _place = places.acquire().await;
            let exchange = stream::exchange(to, statement, patience, &*dialer, &seal);
            let result = supervise::catch_panic_async(exchange).await;
            let result = result.unwrap_or(Err(StreamFault::TimedOut));
            ExchangeEnd { to, goal, result }
        }));
    }
}

impl Task {
    /// Runs until `stop`, or until the agent has left.
    pub(in crate::gossip) async fn run(&mut self, stop: &CancellationToken) {
        let mut buffer = [0; GOSSIP_DATAGRAM_BYTES_MAX + 1];
        loop {
            self.carry_out();
            self.go_on_joining();
            tokio::select! {
                // Datagrams go last, since anybody can send any number of them.
                biased;
                () = stop.cancelled() => return,
                () = self.clock.reached(self.membership.next()) => {
                    // What has arrived counts before silence does.
                    self.receive_waiting(&mut buffer, DATAGRAMS_BEFORE_TICK_MAX);
                    self.membership.tick(self.clock.now());
                }
                Some(Ok(exchanged)) = self.exchanges.running.join_next() => self.conclude(exchanged),
                Some(Ok((to, reply))) = self.fallback.running.join_next() => {
                    self.membership.finish_tcp_send(to, reply, self.clock.now());
                }
                request = self.requests.recv() => match request {
                    Some(Request::Leave(answer)) => {
                        self.leave(stop).await;
                        self.finish().await;
                        let _ = answer.send(());
                        return;
                    }
                    Some(request) => self.attend_to(request),
                    None => return,
                },
                // Several at once: where many agents join, each datagram has news, and the list of members is made anew
                // after each step.
                () = readable(&*self.socket) => self.receive_waiting(&mut buffer, DATAGRAMS_AT_ONCE_MAX),
            }
        }
    }

    /// Takes datagrams that have arrived, up to so many.
    fn receive_waiting(&mut self, buffer: &mut [u8], count_max: usize) {
        for _ in 0..count_max {
            // What befell a datagram that was sent says nothing about the next one.
            let Ok((length, source)) = self.socket.try_receive(buffer) else { return };
            self.receive(buffer.get(..length).unwrap_or_default(), source);
        }
    }

    fn receive(&mut self, datagram: &[u8], source: SocketAddr) {
        if !is_allowed(&self.allowed, source.ip()) {
            return;
        }
        let datagram = match self.seal.open(datagram) {
            Ok(datagram) => datagram,
            Err(fault) => return self.log.complain(source.ip(), &fault, self.clock.now()),
        };
        if let Some(locator) = &mut self.locator
            && locator.receive(&datagram, self.clock.elapsed())
        {
            self.locations.send_replace(locator.locations());
        }
        // An empty one only asks whether the port is open.
        if !datagram.is_empty()
            && let Err(fault) = self.membership.receive(&datagram, self.clock.now())
        {
            match fault {
                // While agents are brought up to date, or encryption is introduced, many of them come.
                DatagramFault::Version(VersionFault::Other(_)) => {
                    tracing::debug!(%source, reason = %fault, "ignored a datagram");
                }
                fault => self.log.complain(source.ip(), &fault, self.clock.now()),
            }
        }
    }

    /// Does what the membership wants done, and shows the members if they changed.
    fn carry_out(&mut self) {
        // First, so that whoever hears from this agent finds the same in its list.
        if let Some(members) = self.membership.take_members() {
            Log::tell_changes(&self.members.borrow(), &members);
            if let Some(locator) = &mut self.locator {
                locator.retain(&members);
            }
            self.members.send_replace(Arc::new(members));
        }
        for action in self.membership.take_actions() {
            match action {
                Action::Send { to, mut datagram } => {
                    if let Some(locator) = &mut self.locator {
                        locator.send(to, &mut datagram, self.clock.elapsed());
                    }
                    self.socket.send(&self.seal.close(datagram), to);
                }
                Action::SendOverTcp { to, datagram } => self.send_over_tcp(to, datagram),
                Action::UdpBlocked(members) => self.report_blocked_udp(members),
                Action::Exchange { to, wanted, records, purpose } => {
                    let statement = self.statement(wanted, records);
                    self.exchanges.start(to, statement, Goal::Membership(purpose), &self.seal);
                }
                Action::Deliver(event) => {
                    if let Err(TrySendError::Full(_)) = self.events.try_send(event) {
                        self.log.report_lost_events(self.clock.now());
                    }
                }
                Action::Report(conflict) => self.log.report(&conflict, self.clock.now()),
                Action::Remember(members) => {
                    if let Some(file) = &mut self.file {
                        file.write(members);
                    }
                }
            }
        }
    }

    pub(in crate::gossip) fn statement(&self, wanted: Wanted, records: Vec<Record>) -> Statement {
        let sender = self.membership.identity().clone();
        Statement { sender, datacenter: self.datacenter.clone(), wanted, records }
    }

    fn conclude(&mut self, exchanged: ExchangeEnd) {
        let ExchangeEnd { to, goal, result } = exchanged;
        let now = self.clock.now();
        let result = match result {
            Ok((sender, records)) => match self.membership.merge(records, now) {
                Ok(()) => Ok(sender.name),
                Err(fault) => Err(StreamFault::Refused(fault.to_string())),
            },
            Err(fault) => Err(fault),
        };
        match goal {
            Goal::Membership(purpose) => {
                let contact = match &result {
                    Ok(name) if purpose.is_about_another(name) => Contact::Replaced,
                    Ok(_) => Contact::Answered,
                    Err(StreamFault::Closed) => Contact::Refused,
                    Err(StreamFault::HalfClosed) => Contact::HalfClosed,
                    Err(_) => Contact::Silent,
                };
                self.membership.conclude(&purpose, contact, now);
            }
            Goal::Join { answer, is_last } => {
                let result = match result {
                    Ok(_) if !is_last => return self.exchanges.joins.push((to, answer)),
                    Ok(name) => Ok(name),
                    Err(StreamFault::Refused(reason)) => {
                        Err(GossipFault::Refused { address: to, reason })
                    }
                    Err(fault) => {
                        Err(GossipFault::Unreachable { address: to, reason: fault.to_string() })
                    }
                };
                let _ = answer.send(result);
            }
        }
    }

    fn attend_to(&mut self, request: Request) {
        let now = self.clock.now();
        match request {
            Request::Join { address, answer } => self.join(address, answer, false),
            Request::SetTags(tags) => self.membership.set_tags(tags, now),
            Request::ForceLeave { name, is_pruned, answer } => {
                let _ = answer.send(self.membership.force_leave(&name, is_pruned, now));
            }
            Request::Probe(name) => self.membership.probe(&name, now),
            Request::Fire { event, answer } => {
                let _ = answer.send(self.membership.fire(event, now));
            }
            Request::Hear { part, source, answer } => {
                let _ = answer.send(self.hear(part, source));
            }
            Request::Complain { source, reason } => self.log.complain(source, &reason, now),
            // `run` does that itself.
            Request::Leave(_) => {}
        }
    }

    /// Writes down what the next run has to know.
    pub(in crate::gossip) async fn finish(&mut self) {
        let (members, has_left) = (self.membership.acquaintances(), self.membership.has_left());
        if let Some(file) = &mut self.file {
            file.finish(members, has_left).await;
        }
    }

    /// Says goodbye, and goes once others have heard it.
    async fn leave(&mut self, stop: &CancellationToken) {
        let now = self.clock.now();
        self.membership.leave(now);
        let latest = now.after(LEAVE_TIMEOUT);
        let mut buffer = [0; GOSSIP_DATAGRAM_BYTES_MAX + 1];
        while !self.membership.has_said_goodbye() && self.clock.now() < latest {
            self.carry_out();
            let next = self.membership.next().map_or(latest, |next| next.min(latest));
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = self.clock.reached(Some(next)) => self.membership.tick(self.clock.now()),
                Some(Ok((to, reply))) = self.fallback.running.join_next() => {
                    self.membership.finish_tcp_send(to, reply, self.clock.now());
                }
                () = readable(&*self.socket) => self.receive_waiting(&mut buffer, DATAGRAMS_AT_ONCE_MAX),
            }
        }
        self.membership.depart(self.clock.now());
        self.carry_out();
    }
}

/// Waits until a datagram has arrived.
async fn readable(socket: &dyn DatagramSocket) {
    poll_fn(|context| socket.poll_readable(context)).await;
}

/// Exchanges that run at one time; others wait.
const EXCHANGES_MAX: usize = 128;

/// How long a member may take that is asked whether it is alive.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The same for one that has the name or node id of this agent, which may be far away.
const RIVAL_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a goodbye may take to spread.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Datagrams that are taken before others have their turn.
const DATAGRAMS_AT_ONCE_MAX: usize = 64;

/// Datagrams that are taken before a timer has its turn.
const DATAGRAMS_BEFORE_TICK_MAX: usize = 1_024;
