//! Simulates a network of agents on virtual time, with latency, packet loss, host failures and
//! partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::limits::GOSSIP_FALLBACK_TIMEOUT;
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::time::Now;

use crate::gossip::coordinates::CoordinateTracker;
use crate::gossip::membership::{
    ExchangeOutcome, ExchangePurpose, FallbackReply, GossipAction, IdentityConflict, Membership,
    SavedMember,
};
use crate::gossip::wire::{MemberFilter, MemberRecord, WireUserEvent};
use crate::gossip::{GossipTiming, Keyring, PoolOptions};

/// A simulated network: the agents and the messages in flight between them.
pub(super) struct GossipNetwork {
    pub(super) now: Now,
    pub(super) agents: Vec<VirtualAgent>,
    /// The agents that have had each address, oldest first.
    agents_by_address: BTreeMap<SocketAddr, Vec<usize>>,
    /// Pending events, ordered by time and sequence number.
    events: BTreeMap<(Now, u64), NetworkEvent>,
    event_count: u64,
    rng: fastrand::Rng,
    /// Percentage of packets that are dropped.
    pub(super) loss_percent: u8,
    /// Total bytes sent in datagrams and over streams.
    pub(super) sent_bytes: usize,
    /// `(sender, receiver)` pairs for which UDP is dropped.
    pub(super) udp_blocks: BTreeSet<(usize, usize)>,
    /// Pairs of agents that cannot reach each other at all.
    pub(super) cut_links: BTreeSet<(usize, usize)>,
    /// Number of TCP connections that were opened to carry gossip datagrams.
    pub(super) fallback_count: usize,
    pub(super) exchange_count: usize,
    timing: GossipTiming,
    /// If set, member lists are updated only by [`GossipNetwork::refresh_members`]. Updating them
    /// after every event takes minutes in a large pool.
    is_large: bool,
}

/// A simulated host that runs one agent.
pub(super) struct VirtualAgent {
    pub(super) name: NodeName,
    pub(super) address: SocketAddr,
    membership: Membership,
    pub(super) coordinate_tracker: CoordinateTracker,
    /// The host's position on an imaginary line, in milliseconds. The one-way latency between two
    /// agents is the distance between their positions.
    pub(super) position_ms: u64,
    /// When this agent's timers are next scheduled to run, that is, the time of its earliest
    /// pending `NetworkEvent::Wake`.
    wake: Option<Now>,
    pub(super) state: ProcessState,
    /// Events that arrived while the process was stopped.
    inbox: Vec<NetworkEvent>,
    /// When this host last sent an ICMP "port unreachable" error to each other agent.
    last_icmp_at: BTreeMap<usize, Now>,
    /// The side of a network partition. Only hosts on the same side can reach each other.
    pub(super) side: u8,
    pub(super) members: BTreeMap<NodeName, Member>,
    /// The members to which this agent reports UDP as blocked.
    pub(super) udp_blocked: Vec<SocketAddr>,
    /// Number of open TCP connections that carry this agent's gossip datagrams.
    pub(super) fallback_streams: usize,
    pub(super) conflicts: Vec<IdentityConflict>,
    /// User events received from other agents, in order of arrival.
    pub(super) events: Vec<WireUserEvent>,
    /// The simulated contents of the member file.
    pub(super) saved_members: Vec<SavedMember>,
    /// Every member status change that this agent has observed.
    pub(super) history: Vec<(Now, NodeName, MemberStatus)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProcessState {
    Running,
    /// Stopped by a signal: the ports are open, but the agent does not respond.
    Stopped,
    /// The process has exited, and its ports are closed.
    Killed,
    /// The host does not respond at all.
    PoweredOff,
}

enum NetworkEvent {
    Wake(usize),
    Datagram {
        to: usize,
        bytes: Vec<u8>,
    },
    TcpDatagram {
        by: usize,
        to: usize,
        bytes: Vec<u8>,
        /// Whether the sender is still waiting for the response.
        is_awaited: bool,
    },
    TcpReply {
        from: SocketAddr,
        to: usize,
        reply: FallbackReply,
    },
    ExchangeRequest {
        by: usize,
        to: usize,
        filter: MemberFilter,
        records: Vec<MemberRecord>,
        purpose: ExchangePurpose,
    },
    ExchangeResponse {
        by: usize,
        to: usize,
        records: Vec<MemberRecord>,
        purpose: ExchangePurpose,
    },
    ExchangeFailed {
        to: usize,
        purpose: ExchangePurpose,
        outcome: ExchangeOutcome,
    },
}

impl VirtualAgent {
    pub(super) fn is_leave_acknowledged(&self) -> bool {
        self.membership.is_leave_acknowledged()
    }
}

impl GossipNetwork {
    pub(super) fn new(seed: u64, count: usize) -> Self {
        Self::with_timing(seed, count, GossipTiming::default())
    }

    pub(super) fn with_timing(seed: u64, count: usize, timing: GossipTiming) -> Self {
        let mut network = Self {
            now: Now::default(),
            agents: Vec::new(),
            agents_by_address: BTreeMap::new(),
            events: BTreeMap::new(),
            event_count: 0,
            rng: fastrand::Rng::with_seed(seed),
            loss_percent: 0,
            sent_bytes: 0,
            udp_blocks: BTreeSet::new(),
            cut_links: BTreeSet::new(),
            fallback_count: 0,
            exchange_count: 0,
            timing,
            is_large: false,
        };
        for number in 0..count {
            network.add_agent(&format!("n{number}"), number);
        }
        network
    }

    /// Creates a network of `count` agents whose member lists are refreshed only on request. Only the
    /// first [`SERVERS`] are servers.
    pub(super) fn large(seed: u64, count: usize) -> Self {
        let mut network = Self::new(seed, 0);
        network.is_large = true;
        for number in 0..count {
            network.add_agent(&format!("n{number}"), number);
        }
        network
    }

    /// Starts an agent on the host with number `host`, and returns the agent's index.
    pub(super) fn add_agent(&mut self, name: &str, host: usize) -> usize {
        let host = u32::try_from(host).unwrap();
        let ip = IpAddr::V4(Ipv4Addr::from_bits(0x0a00_0001 + host));
        let name = NodeName::new(name).unwrap();
        let address = SocketAddr::new(ip, 8301);
        let membership = self.new_membership(&name, address);
        let coordinate_tracker = self.new_coordinate_tracker();
        self.agents.push(VirtualAgent {
            name,
            address,
            membership,
            coordinate_tracker,
            position_ms: 0,
            wake: None,
            state: ProcessState::Running,
            inbox: Vec::new(),
            last_icmp_at: BTreeMap::new(),
            side: 0,
            members: BTreeMap::new(),
            udp_blocked: Vec::new(),
            fallback_streams: 0,
            conflicts: Vec::new(),
            events: Vec::new(),
            saved_members: Vec::new(),
            history: Vec::new(),
        });
        let agent = self.agents.len() - 1;
        self.agents_by_address.entry(address).or_default().push(agent);
        self.execute_actions(agent);
        agent
    }

    fn new_membership(&mut self, name: &NodeName, address: SocketAddr) -> Membership {
        let role = if self.is_large && SERVERS <= self.agents.len() { "node" } else { "consul" };
        let tags = [("role", role), ("dc", "dc1"), ("id", &format!("id of {name} at {address}"))];
        let options = PoolOptions {
            local_member: Member {
                name: name.clone(),
                address: address.ip(),
                port: address.port(),
                tags: Arc::new(tags.into_iter().collect()),
                status: MemberStatus::Alive,
            },
            datacenter: Datacenter::new("dc1").unwrap(),
            allowed_networks: Vec::new(),
            join_refusal: None,
            timing: self.timing.clone(),
            member_file: None,
            has_coordinates: true,
            keyring: Keyring::default(),
            seed: self.rng.u64(..),
            generation: 1_000_000 + self.now.0,
        };
        Membership::new(&options, self.now)
    }

    fn new_coordinate_tracker(&mut self) -> CoordinateTracker {
        CoordinateTracker::new(&Datacenter::new("dc1").unwrap(), self.rng.u64(..))
    }

    /// Restarts an agent as a new process, with the members that the previous process saved.
    pub(super) fn restart(&mut self, agent: usize) {
        let name = self.agents[agent].name.clone();
        let address = self.agents[agent].address;
        self.agents[agent].membership = self.new_membership(&name, address);
        self.agents[agent].state = ProcessState::Running;
        self.agents[agent].inbox.clear();
        let saved_members = self.agents[agent].saved_members.clone();
        self.with_membership(agent, |membership, now| membership.start_rejoin(saved_members, now));
    }

    /// Resumes a stopped agent and delivers its queued events.
    pub(super) fn resume(&mut self, agent: usize) {
        self.agents[agent].state = ProcessState::Running;
        for event in std::mem::take(&mut self.agents[agent].inbox) {
            self.handle_event(event);
        }
        self.agents[agent].membership.tick(self.now);
        self.execute_actions(agent);
    }

    pub(super) fn join(&mut self, agent: usize, seed: usize) {
        let records = self.agents[agent].membership.records_for_join_request();
        let to = self.agents[seed].address;
        self.start_exchange(agent, to, MemberFilter::All, records, ExchangePurpose::Sync);
    }

    /// Calls `act` on an agent's state machine, then executes the resulting actions.
    pub(super) fn with_membership<T>(
        &mut self,
        agent: usize,
        act: impl FnOnce(&mut Membership, Now) -> T,
    ) -> T {
        let result = act(&mut self.agents[agent].membership, self.now);
        self.execute_actions(agent);
        result
    }

    /// Runs the simulation until `is_reached` returns `true`. Returns the elapsed time, or `None`
    /// on timeout.
    pub(super) fn run_until(
        &mut self,
        timeout: Duration,
        is_reached: impl Fn(&Self) -> bool,
    ) -> Option<Duration> {
        let started = self.now;
        let deadline = started.after(timeout);
        while !is_reached(self) {
            let ((at, _), event) = self.events.pop_first()?;
            if deadline < at {
                self.events.insert((at, 0), event);
                self.now = deadline;
                return None;
            }
            self.now = self.now.max(at);
            self.handle_event(event);
        }
        Some(self.now.since(started))
    }

    pub(super) fn run_for(&mut self, time: Duration) {
        assert_eq!(self.run_until(time, |_| false), None);
    }

    /// Returns whether all other running agents see `member` with the given status.
    pub(super) fn all_see_status(&self, member: usize, status: Option<MemberStatus>) -> bool {
        let name = &self.agents[member].name;
        let mut others = self.running_agents().filter(|agent| agent.name != *name);
        others.all(|agent| agent.members.get(name).map(|member| member.status) == status)
    }

    /// Returns whether all running agents see each other as alive.
    pub(super) fn is_converged(&self) -> bool {
        let running: Vec<_> = self.running_agents().collect();
        let sees = |agent: &VirtualAgent, other: &VirtualAgent| {
            let member = agent.members.get(&other.name);
            member.is_some_and(|member| {
                member.status == MemberStatus::Alive && member.address == other.address.ip()
            })
        };
        running.iter().all(|agent| running.iter().all(|other| sees(agent, other)))
    }

    pub(super) fn running_agents(&self) -> impl Iterator<Item = &VirtualAgent> {
        self.agents.iter().filter(|agent| agent.state == ProcessState::Running)
    }

    fn handle_event(&mut self, event: NetworkEvent) {
        let agent = match &event {
            NetworkEvent::Wake(agent) => *agent,
            NetworkEvent::Datagram { to, .. }
            | NetworkEvent::TcpDatagram { to, .. }
            | NetworkEvent::TcpReply { to, .. }
            | NetworkEvent::ExchangeRequest { to, .. }
            | NetworkEvent::ExchangeResponse { to, .. }
            | NetworkEvent::ExchangeFailed { to, .. } => *to,
        };
        if matches!(event, NetworkEvent::Wake(_)) {
            self.agents[agent].wake = None;
        }
        match self.agents[agent].state {
            ProcessState::Running => {}
            ProcessState::Stopped => return self.agents[agent].inbox.push(event),
            ProcessState::Killed | ProcessState::PoweredOff => return,
        }
        let now = self.now;
        let requester = match &event {
            NetworkEvent::ExchangeRequest { by, .. } => {
                Some(self.agents[*by].membership.identity().clone())
            }
            _ => None,
        };
        let names: Vec<NodeName> = match &event {
            NetworkEvent::ExchangeResponse { by, .. } => vec![self.agents[*by].name.clone()],
            _ => Vec::new(),
        };
        let membership = &mut self.agents[agent].membership;
        match event {
            NetworkEvent::Wake(_) => membership.tick(now),
            NetworkEvent::Datagram { bytes, .. } => {
                // Ignore errors: a restarted agent may reject datagrams addressed to its previous
                // identity.
                let _ = membership.receive_over_udp(&bytes, now);
                self.agents[agent]
                    .coordinate_tracker
                    .try_update_coordinate_from_ack(&bytes, now.since(Now::default()));
            }
            NetworkEvent::TcpDatagram { by, bytes, is_awaited, .. } => {
                let reply = self.receive_over_tcp(by, agent, &bytes);
                if is_awaited {
                    let from = self.agents[agent].address;
                    self.schedule(
                        self.latency(by, agent),
                        NetworkEvent::TcpReply { from, to: by, reply },
                    );
                }
            }
            NetworkEvent::TcpReply { from, reply, .. } => {
                membership.handle_tcp_fallback_reply(from, reply, now);
                let open = &mut self.agents[agent].fallback_streams;
                *open = open.saturating_sub(1);
            }
            NetworkEvent::ExchangeRequest { by, filter, records, purpose, .. } => {
                let records = membership
                    .respond_to_state_exchange(&requester.unwrap(), records, &filter, now)
                    .unwrap();
                self.sent_bytes += encoded_size(&records);
                self.schedule(
                    self.jitter(),
                    NetworkEvent::ExchangeResponse { by: agent, to: by, records, purpose },
                );
            }
            NetworkEvent::ExchangeResponse { records, purpose, .. } => {
                membership.merge_records(records, now).unwrap();
                let is_replaced = names.iter().any(|name| purpose.is_wrong_responder(name));
                let outcome =
                    if is_replaced { ExchangeOutcome::Replaced } else { ExchangeOutcome::Answered };
                membership.finish_exchange(&purpose, outcome, now);
            }
            NetworkEvent::ExchangeFailed { purpose, outcome, .. } => {
                membership.finish_exchange(&purpose, outcome, now);
            }
        }
        self.execute_actions(agent);
    }

    fn execute_actions(&mut self, agent: usize) {
        for action in self.agents[agent].membership.take_actions() {
            match action {
                GossipAction::Send { to, datagram } => self.send_datagram(agent, to, datagram),
                GossipAction::SendOverTcp { to, datagram } => {
                    self.send_over_tcp(agent, to, datagram);
                }
                GossipAction::UdpBlocked(members) => self.agents[agent].udp_blocked = members,
                GossipAction::Exchange { to, filter, records, purpose } => {
                    self.start_exchange(agent, to, filter, records, purpose);
                }
                GossipAction::LogConflict(conflict) => self.agents[agent].conflicts.push(conflict),
                GossipAction::RecordClaimant(_) => {}
                GossipAction::SaveMembers(members) => self.agents[agent].saved_members = members,
                GossipAction::DeliverEvent(event) => self.agents[agent].events.push(event),
            }
        }
        if !self.is_large {
            self.refresh_members(agent);
        }
        let now = self.now;
        let agent_state = &mut self.agents[agent];
        let next = agent_state.membership.next_deadline().map(|next| next.max(now));
        if let Some(next) = next
            && agent_state.wake.is_none_or(|wake| next < wake)
        {
            agent_state.wake = Some(next);
            self.schedule(next.since(now), NetworkEvent::Wake(agent));
        }
    }

    /// Updates the recorded member list of an agent, if it has changed.
    pub(super) fn refresh_members(&mut self, agent: usize) {
        let now = self.now;
        let agent_state = &mut self.agents[agent];
        if let Some(members) = agent_state.membership.members_if_changed() {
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

    fn should_drop_packet(&mut self) -> bool {
        self.rng.u8(..100) < self.loss_percent
    }

    fn send_datagram(&mut self, by: usize, to: SocketAddr, mut bytes: Vec<u8>) {
        self.agents[by].coordinate_tracker.time_ping_or_append_coordinate(
            to,
            &mut bytes,
            self.now.since(Now::default()),
        );
        assert!(bytes.len() <= 1_400, "a datagram of {} bytes", bytes.len());
        self.sent_bytes += HEADER_BYTES + bytes.len();
        let Some(to) = self.reachable_agent(by, to) else { return };
        if !self.should_drop_packet() && !self.udp_blocks.contains(&(by, to)) {
            self.schedule(self.latency(by, to), NetworkEvent::Datagram { to, bytes });
        }
    }

    /// Returns the one-way latency between two agents.
    fn latency(&self, by: usize, to: usize) -> Duration {
        self.jitter()
            + Duration::from_millis(
                self.agents[by].position_ms.abs_diff(self.agents[to].position_ms),
            )
    }

    fn send_over_tcp(&mut self, by: usize, address: SocketAddr, bytes: Vec<u8>) {
        self.fallback_count += 1;
        self.agents[by].fallback_streams += 1;
        self.sent_bytes += HEADER_BYTES + bytes.len();
        let failure =
            NetworkEvent::TcpReply { from: address, to: by, reply: FallbackReply::Failed };
        let Some(to) = self
            .reachable_agent(by, address)
            .filter(|_| !self.should_drop_packet() && !self.should_drop_packet())
        else {
            return self.schedule(GOSSIP_FALLBACK_TIMEOUT, failure);
        };
        // Data arrives after three one-way latencies: two for the TCP handshake and one for the
        // data.
        let arrival = self.latency(by, to) * 3;
        let is_awaited = match self.agents[to].state {
            ProcessState::Running => true,
            ProcessState::Killed => return self.schedule(arrival, failure),
            ProcessState::Stopped | ProcessState::PoweredOff => {
                self.schedule(GOSSIP_FALLBACK_TIMEOUT, failure);
                false
            }
        };
        self.schedule(arrival, NetworkEvent::TcpDatagram { by, to, bytes, is_awaited });
    }

    fn receive_over_tcp(&mut self, by: usize, to: usize, bytes: &[u8]) -> FallbackReply {
        let sender = self.agents[by].address;
        let replies = self.agents[to].membership.receive_over_tcp(sender, bytes, self.now);
        FallbackReply::Datagrams(replies.unwrap_or_default())
    }

    fn start_exchange(
        &mut self,
        by: usize,
        to: SocketAddr,
        filter: MemberFilter,
        records: Vec<MemberRecord>,
        purpose: ExchangePurpose,
    ) {
        self.exchange_count += 1;
        let silence = |purpose| NetworkEvent::ExchangeFailed {
            to: by,
            purpose,
            outcome: ExchangeOutcome::Silent,
        };
        self.sent_bytes += encoded_size(&records);
        // Model a lost handshake packet as a failure: it is retransmitted after a second, too late
        // for most exchanges.
        let Some(to) = self
            .reachable_agent(by, to)
            .filter(|_| !self.should_drop_packet() && !self.should_drop_packet())
        else {
            return self.schedule(Duration::from_secs(1), silence(purpose));
        };
        match self.agents[to].state {
            ProcessState::Running => {
                self.schedule(
                    self.jitter(),
                    NetworkEvent::ExchangeRequest { by, to, filter, records, purpose },
                );
            }
            ProcessState::Stopped => {
                self.schedule(Duration::from_secs(1), silence(purpose.clone()));
                self.schedule(
                    self.jitter(),
                    NetworkEvent::ExchangeRequest { by, to, filter, records, purpose },
                );
            }
            ProcessState::Killed => {
                // Model the kernel's ICMP rate limit: one "port unreachable" error per host per
                // second.
                let now = self.now;
                let last_icmp = self.agents[to].last_icmp_at.entry(by).or_default();
                let outcome = if *last_icmp == Now::default()
                    || Duration::from_secs(1) <= now.since(*last_icmp)
                {
                    *last_icmp = now;
                    ExchangeOutcome::Refused
                } else {
                    ExchangeOutcome::HalfClosed
                };
                self.schedule(
                    self.jitter(),
                    NetworkEvent::ExchangeFailed { to: by, purpose, outcome },
                );
            }
            ProcessState::PoweredOff => self.schedule(Duration::from_secs(1), silence(purpose)),
        }
    }

    /// Returns the index of the agent at `address`, if agent `by` can reach it.
    fn reachable_agent(&self, by: usize, address: SocketAddr) -> Option<usize> {
        let is_listening = |agent: &&usize| self.agents[**agent].state != ProcessState::PoweredOff;
        let to = *self.agents_by_address.get(&address)?.iter().rfind(is_listening)?;
        let is_cut = self.cut_links.contains(&(by, to)) || self.cut_links.contains(&(to, by));
        (self.agents[to].side == self.agents[by].side && !is_cut).then_some(to)
    }

    /// Returns a delay of 1 to 3 ms, typical of a LAN with busy hosts.
    fn jitter(&self) -> Duration {
        Duration::from_millis(self.event_count % 3 + 1)
    }

    fn schedule(&mut self, after: Duration, event: NetworkEvent) {
        self.event_count += 1;
        self.events.insert((self.now.after(after), self.event_count), event);
    }
}

/// Returns the number of bytes that `records` occupy on a stream, excluding the handshake.
fn encoded_size(records: &Vec<MemberRecord>) -> usize {
    HEADER_BYTES + rmp_serde::to_vec_named(records).unwrap().len()
}

/// Size of the IP and UDP headers.
const HEADER_BYTES: usize = 28;

pub(super) const SERVERS: usize = 3;
