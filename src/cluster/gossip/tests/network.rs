//! A network of agents in memory, on a clock of its own: datagrams take time and get lost, machines fail, links are cut.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use foca::State;
use lictor_base::model::limits::GOSSIP_FALLBACK_TIMEOUT;
use lictor_base::model::member::{Member, MemberStatus};
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::time::Now;

use crate::gossip::coordinates::Locator;
use crate::gossip::membership::{
    Acquaintance, Action, Contact, FallbackReply, IdentityConflict, Membership, Purpose,
};
use crate::gossip::wire::{EventItem, Record, Wanted};
use crate::gossip::{PoolOptions, Seal, Timing};

/// All agents, and what is on its way between them.
pub(super) struct Network {
    pub(super) now: Now,
    pub(super) agents: Vec<Agent>,
    /// What happens next, by moment and order.
    events: BTreeMap<(Now, u64), Event>,
    event_count: u64,
    rng: fastrand::Rng,
    /// Of so many datagrams in a hundred.
    pub(super) loss_percent: u8,
    /// Bytes that were sent, in datagrams and over streams.
    pub(super) sent_bytes: usize,
    /// Pairs of sender and receiver between which UDP is dropped.
    pub(super) udp_blocks: BTreeSet<(usize, usize)>,
    /// TCP connections that the fallback has opened.
    pub(super) fallback_count: usize,
    timing: Timing,
    /// Agents show their members only to [`Network::look`]: lists of all for all take minutes in a large pool.
    is_large: bool,
}

/// A machine with an agent.
pub(super) struct Agent {
    pub(super) name: NodeName,
    pub(super) address: SocketAddr,
    membership: Membership,
    pub(super) locator: Locator,
    /// Milliseconds from one end of the network, which datagrams take.
    pub(super) place: u64,
    /// The earliest [`Event::Wake`] that is under way.
    wake: Option<Now>,
    pub(super) condition: Condition,
    /// What came while it was stopped.
    inbox: Vec<Event>,
    /// When its kernel last said to another agent that a port is closed.
    closed_said: BTreeMap<usize, Now>,
    /// Machines reach only those on the same side.
    pub(super) side: u8,
    pub(super) members: BTreeMap<NodeName, Member>,
    /// Behaves like a version without the TCP fallback.
    pub(super) is_legacy: bool,
    /// The members to which it reports UDP as blocked.
    pub(super) udp_blocked: Vec<SocketAddr>,
    /// Its open fallback connections.
    pub(super) fallback_streams: usize,
    pub(super) conflicts: Vec<IdentityConflict>,
    /// User events of others, in the order in which they came.
    pub(super) events: Vec<EventItem>,
    /// What its file would hold.
    pub(super) remembered: Vec<Acquaintance>,
    /// Each change of another member that this agent saw.
    pub(super) history: Vec<(Now, NodeName, MemberStatus)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Running,
    /// Stopped by a signal: its ports are open, and nobody answers.
    Stopped,
    /// The process is gone: its ports are closed.
    Killed,
    /// The machine is gone.
    Off,
}

enum Event {
    Wake(usize),
    Datagram {
        to: usize,
        bytes: Vec<u8>,
    },
    TcpDatagram {
        by: usize,
        to: usize,
        bytes: Vec<u8>,
        /// Whether the sender still waits for the response.
        is_awaited: bool,
    },
    TcpReply {
        from: SocketAddr,
        to: usize,
        reply: FallbackReply,
    },
    /// A state arrives over a stream.
    Asked {
        by: usize,
        to: usize,
        wanted: Wanted,
        records: Vec<Record>,
        purpose: Purpose,
    },
    Answered {
        by: usize,
        to: usize,
        records: Vec<Record>,
        purpose: Purpose,
    },
    /// There is no answer.
    Ended {
        to: usize,
        purpose: Purpose,
        contact: Contact,
    },
}

impl Agent {
    pub(super) fn has_said_goodbye(&self) -> bool {
        self.membership.has_said_goodbye()
    }
}

impl Network {
    pub(super) fn new(seed: u64, count: usize) -> Self {
        Self::with_timing(seed, count, Timing::default())
    }

    pub(super) fn with_timing(seed: u64, count: usize, timing: Timing) -> Self {
        let mut network = Self {
            now: Now::default(),
            agents: Vec::new(),
            events: BTreeMap::new(),
            event_count: 0,
            rng: fastrand::Rng::with_seed(seed),
            loss_percent: 0,
            sent_bytes: 0,
            udp_blocks: BTreeSet::new(),
            fallback_count: 0,
            timing,
            is_large: false,
        };
        for number in 0..count {
            network.add(&format!("n{number}"), number);
        }
        network
    }

    /// So many agents that start at one time, for tests that look at their members seldom.
    pub(super) fn large(seed: u64, count: usize) -> Self {
        let mut network = Self::new(seed, 0);
        network.is_large = true;
        for number in 0..count {
            network.add(&format!("n{number}"), number);
        }
        network
    }

    /// Starts an agent on the machine of a number; its number among the agents.
    pub(super) fn add(&mut self, name: &str, machine: usize) -> usize {
        let machine = u32::try_from(machine).unwrap();
        let ip = IpAddr::V4(Ipv4Addr::from_bits(0x0a00_0001 + machine));
        let (name, address) = (NodeName::new(name).unwrap(), SocketAddr::new(ip, 8301));
        let (membership, locator) = (self.start(&name, address), self.locator());
        self.agents.push(Agent {
            name,
            address,
            membership,
            locator,
            place: 0,
            wake: None,
            condition: Condition::Running,
            inbox: Vec::new(),
            closed_said: BTreeMap::new(),
            side: 0,
            members: BTreeMap::new(),
            is_legacy: false,
            udp_blocked: Vec::new(),
            fallback_streams: 0,
            conflicts: Vec::new(),
            events: Vec::new(),
            remembered: Vec::new(),
            history: Vec::new(),
        });
        let agent = self.agents.len() - 1;
        self.settle(agent);
        agent
    }

    fn start(&mut self, name: &NodeName, address: SocketAddr) -> Membership {
        let tags =
            [("role", "consul"), ("dc", "dc1"), ("id", &format!("id of {name} at {address}"))];
        let options = PoolOptions {
            own: Member {
                name: name.clone(),
                address: address.ip(),
                port: address.port(),
                tags: Arc::new(tags.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
                status: MemberStatus::Alive,
            },
            datacenter: Datacenter::new("dc1").unwrap(),
            allowed: Vec::new(),
            timing: self.timing.clone(),
            file: None,
            is_located: true,
            seal: Seal::default(),
            seed: self.rng.u64(..),
            generation: 1_000_000 + self.now.0,
        };
        Membership::new(&options, self.now)
    }

    fn locator(&mut self) -> Locator {
        Locator::new(&Datacenter::new("dc1").unwrap(), self.rng.u64(..))
    }

    /// Starts the agent of a machine again, as a new process that knows what the last one wrote down.
    pub(super) fn restart(&mut self, agent: usize) {
        let (name, address) = (self.agents[agent].name.clone(), self.agents[agent].address);
        self.agents[agent].membership = self.start(&name, address);
        self.agents[agent].condition = Condition::Running;
        self.agents[agent].inbox.clear();
        let remembered = self.agents[agent].remembered.clone();
        self.call(agent, |membership, now| membership.look_for(remembered, now));
    }

    /// Lets an agent that was stopped go on.
    pub(super) fn resume(&mut self, agent: usize) {
        self.agents[agent].condition = Condition::Running;
        for event in std::mem::take(&mut self.agents[agent].inbox) {
            self.handle(event);
        }
        self.agents[agent].membership.tick(self.now);
        self.settle(agent);
    }

    pub(super) fn join(&mut self, agent: usize, seed: usize) {
        let records = self.agents[agent].membership.introduction();
        let to = self.agents[seed].address;
        self.ask(agent, to, Wanted::All, records, Purpose::Sync);
    }

    /// Calls an agent's membership, then does what it wants done.
    pub(super) fn call<T>(
        &mut self,
        agent: usize,
        act: impl FnOnce(&mut Membership, Now) -> T,
    ) -> T {
        let result = act(&mut self.agents[agent].membership, self.now);
        self.settle(agent);
        result
    }

    /// Lets time pass until a condition holds; how long that took, or nothing where it takes too long.
    pub(super) fn run_until(
        &mut self,
        longest: Duration,
        is_reached: impl Fn(&Self) -> bool,
    ) -> Option<Duration> {
        let started = self.now;
        let latest = started.after(longest);
        while !is_reached(self) {
            let ((moment, _), event) = self.events.pop_first()?;
            if latest < moment {
                self.events.insert((moment, 0), event);
                self.now = latest;
                return None;
            }
            self.now = self.now.max(moment);
            self.handle(event);
        }
        Some(self.now.since(started))
    }

    pub(super) fn run(&mut self, time: Duration) {
        assert_eq!(self.run_until(time, |_| false), None);
    }

    /// Whether all running agents see a member in a status.
    pub(super) fn all_see(&self, member: usize, status: Option<MemberStatus>) -> bool {
        let name = &self.agents[member].name;
        let mut others = self.running().filter(|agent| agent.name != *name);
        others.all(|agent| agent.members.get(name).map(|member| member.status) == status)
    }

    /// Whether all running agents see each other alive.
    pub(super) fn is_whole(&self) -> bool {
        let running: Vec<_> = self.running().collect();
        let sees = |agent: &Agent, other: &Agent| {
            let member = agent.members.get(&other.name);
            member.is_some_and(|member| {
                member.status == MemberStatus::Alive && member.address == other.address.ip()
            })
        };
        running.iter().all(|agent| running.iter().all(|other| sees(agent, other)))
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Agent> {
        self.agents.iter().filter(|agent| agent.condition == Condition::Running)
    }

    fn handle(&mut self, event: Event) {
        let agent = match &event {
            Event::Wake(agent) => *agent,
            Event::Datagram { to, .. }
            | Event::TcpDatagram { to, .. }
            | Event::TcpReply { to, .. }
            | Event::Asked { to, .. }
            | Event::Answered { to, .. }
            | Event::Ended { to, .. } => *to,
        };
        if matches!(event, Event::Wake(_)) {
            self.agents[agent].wake = None;
        }
        match self.agents[agent].condition {
            Condition::Running => {}
            Condition::Stopped => return self.agents[agent].inbox.push(event),
            Condition::Killed | Condition::Off => return,
        }
        let now = self.now;
        let asking = match &event {
            Event::Asked { by, .. } => Some(self.agents[*by].membership.identity().clone()),
            _ => None,
        };
        let names: Vec<NodeName> = match &event {
            Event::Answered { by, .. } => vec![self.agents[*by].name.clone()],
            _ => Vec::new(),
        };
        let membership = &mut self.agents[agent].membership;
        match event {
            Event::Wake(_) => membership.tick(now),
            Event::Datagram { bytes, .. } => {
                // What arrives for an agent that was restarted since may be refused.
                let _ = membership.receive(&bytes, now);
                self.agents[agent].locator.receive(&bytes, now.since(Now::default()));
            }
            Event::TcpDatagram { by, bytes, is_awaited, .. } => {
                let reply = self.receive_over_tcp(by, agent, &bytes);
                if is_awaited {
                    let from = self.agents[agent].address;
                    self.later(self.transit(by, agent), Event::TcpReply { from, to: by, reply });
                }
            }
            Event::TcpReply { from, reply, .. } => {
                membership.finish_tcp_send(from, reply, now);
                let open = &mut self.agents[agent].fallback_streams;
                *open = open.saturating_sub(1);
            }
            Event::Asked { by, wanted, records, purpose, .. } => {
                let records = membership.answer(&asking.unwrap(), records, &wanted, now).unwrap();
                self.sent_bytes += size(&records);
                self.later(self.delay(), Event::Answered { by: agent, to: by, records, purpose });
            }
            Event::Answered { records, purpose, .. } => {
                membership.merge(records, now).unwrap();
                let is_replaced = names.iter().any(|name| purpose.is_about_another(name));
                let contact = if is_replaced { Contact::Replaced } else { Contact::Answered };
                membership.conclude(&purpose, contact, now);
            }
            Event::Ended { purpose, contact, .. } => membership.conclude(&purpose, contact, now),
        }
        self.settle(agent);
    }

    fn settle(&mut self, agent: usize) {
        for action in self.agents[agent].membership.take_actions() {
            match action {
                Action::Send { to, datagram } => self.send(agent, to, datagram),
                Action::SendOverTcp { to, datagram } => self.send_over_tcp(agent, to, datagram),
                Action::UdpBlocked(members) => self.agents[agent].udp_blocked = members,
                Action::Exchange { to, wanted, mut records, purpose } => {
                    if self.agents[agent].is_legacy && matches!(purpose, Purpose::Check(_)) {
                        for record in records.iter_mut().filter(|it| it.state == State::Suspect) {
                            record.state = State::Alive;
                        }
                    }
                    self.ask(agent, to, wanted, records, purpose);
                }
                Action::Report(conflict) => self.agents[agent].conflicts.push(conflict),
                Action::Remember(members) => self.agents[agent].remembered = members,
                Action::Deliver(event) => self.agents[agent].events.push(event),
            }
        }
        if !self.is_large {
            self.look(agent);
        }
        let now = self.now;
        let agent_state = &mut self.agents[agent];
        let next = agent_state.membership.next().map(|next| next.max(now));
        if let Some(next) = next
            && agent_state.wake.is_none_or(|wake| next < wake)
        {
            agent_state.wake = Some(next);
            self.later(next.since(now), Event::Wake(agent));
        }
    }

    /// Takes an agent's list of members, if it has a new one.
    pub(super) fn look(&mut self, agent: usize) {
        let now = self.now;
        let agent_state = &mut self.agents[agent];
        if let Some(members) = agent_state.membership.take_members() {
            for member in &members {
                let before = agent_state.members.get(&member.name).map(|member| member.status);
                if before != Some(member.status) {
                    agent_state.history.push((now, member.name.clone(), member.status));
                }
            }
            agent_state.members =
                members.into_iter().map(|member| (member.name.clone(), member)).collect();
        }
    }

    fn is_lost(&mut self) -> bool {
        self.rng.u8(..100) < self.loss_percent
    }

    fn send(&mut self, by: usize, to: SocketAddr, mut bytes: Vec<u8>) {
        self.agents[by].locator.send(to, &mut bytes, self.now.since(Now::default()));
        assert!(bytes.len() <= 1_400, "a datagram of {} bytes", bytes.len());
        self.sent_bytes += HEADER_BYTES + bytes.len();
        let Some(to) = self.reached(by, to) else { return };
        if !self.is_lost() && !self.udp_blocks.contains(&(by, to)) {
            self.later(self.transit(by, to), Event::Datagram { to, bytes });
        }
    }

    /// The one-way latency between two agents.
    fn transit(&self, by: usize, to: usize) -> Duration {
        self.delay() + Duration::from_millis(self.agents[by].place.abs_diff(self.agents[to].place))
    }

    fn send_over_tcp(&mut self, by: usize, address: SocketAddr, bytes: Vec<u8>) {
        if self.agents[by].is_legacy {
            return;
        }
        self.fallback_count += 1;
        self.agents[by].fallback_streams += 1;
        self.sent_bytes += HEADER_BYTES + bytes.len();
        let failure = Event::TcpReply { from: address, to: by, reply: FallbackReply::Failed };
        let Some(to) = self.reached(by, address).filter(|_| !self.is_lost() && !self.is_lost())
        else {
            return self.later(GOSSIP_FALLBACK_TIMEOUT, failure);
        };
        // The handshake takes one round trip.
        let arrival = self.transit(by, to) * 3;
        let is_awaited = match self.agents[to].condition {
            Condition::Running => true,
            Condition::Killed => return self.later(arrival, failure),
            Condition::Stopped | Condition::Off => {
                self.later(GOSSIP_FALLBACK_TIMEOUT, failure);
                false
            }
        };
        self.later(arrival, Event::TcpDatagram { by, to, bytes, is_awaited });
    }

    fn receive_over_tcp(&mut self, by: usize, to: usize, bytes: &[u8]) -> FallbackReply {
        if self.agents[to].is_legacy {
            return FallbackReply::Unsupported;
        }
        let sender = self.agents[by].address;
        let replies = self.agents[to].membership.receive_over_tcp(sender, bytes, self.now);
        FallbackReply::Datagrams(replies.unwrap_or_default())
    }

    fn ask(
        &mut self,
        by: usize,
        to: SocketAddr,
        wanted: Wanted,
        records: Vec<Record>,
        purpose: Purpose,
    ) {
        let silence = |purpose| Event::Ended { to: by, purpose, contact: Contact::Silent };
        self.sent_bytes += size(&records);
        // A packet that opens a stream is sent again after a second, which is too late for most.
        let Some(to) = self.reached(by, to).filter(|_| !self.is_lost() && !self.is_lost()) else {
            return self.later(Duration::from_secs(1), silence(purpose));
        };
        match self.agents[to].condition {
            Condition::Running => {
                self.later(self.delay(), Event::Asked { by, to, wanted, records, purpose });
            }
            Condition::Stopped => {
                self.later(Duration::from_secs(1), silence(purpose.clone()));
                self.later(self.delay(), Event::Asked { by, to, wanted, records, purpose });
            }
            Condition::Killed => {
                // A kernel says to each machine once a second that a port is closed.
                let now = self.now;
                let said = self.agents[to].closed_said.entry(by).or_default();
                let contact =
                    if *said == Now::default() || Duration::from_secs(1) <= now.since(*said) {
                        *said = now;
                        Contact::Refused
                    } else {
                        Contact::HalfClosed
                    };
                self.later(self.delay(), Event::Ended { to: by, purpose, contact });
            }
            Condition::Off => self.later(Duration::from_secs(1), silence(purpose)),
        }
    }

    /// The agent at an address, if there is a way.
    fn reached(&self, by: usize, address: SocketAddr) -> Option<usize> {
        let is_there =
            |agent: &Agent| agent.address == address && agent.condition != Condition::Off;
        let to = self.agents.iter().rposition(is_there)?;
        (self.agents[to].side == self.agents[by].side).then_some(to)
    }

    /// Up to 3 ms, as in one building with busy machines.
    fn delay(&self) -> Duration {
        Duration::from_millis(self.event_count % 3 + 1)
    }

    fn later(&mut self, after: Duration, event: Event) {
        self.event_count += 1;
        self.events.insert((self.now.after(after), self.event_count), event);
    }
}

/// What a state takes on a stream, without the handshake.
fn size(records: &Vec<Record>) -> usize {
    HEADER_BYTES + rmp_serde::to_vec_named(records).unwrap().len()
}

/// What IP and UDP put in front of a datagram.
const HEADER_BYTES: usize = 28;
