//! Drives the [`Membership`] state machine: feeds it datagrams and timeouts, and executes the
//! actions that it returns.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ipnet::IpNet;
use lictor_base::model::cluster::member::{Member, MemberTags};
use lictor_base::model::limits::{GOSSIP_DATAGRAM_BYTES_MAX, GOSSIP_STREAM_TIMEOUT};
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::time::Now;
use lictor_base::supervise::{self, in_current_sim_process};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, broadcast, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::gossip::clock::GossipClock;
use crate::gossip::coordinates::{CoordinateTracker, PoolCoordinates};
use crate::gossip::fallback::FallbackStreams;
use crate::gossip::identity::MemberIdentity;
use crate::gossip::inbound::FrameResponse;
use crate::gossip::join::DeferredJoin;
use crate::gossip::keyring::Keyring;
use crate::gossip::log::GossipLogger;
use crate::gossip::member_file::MemberFileWriter;
use crate::gossip::membership::{ExchangeOutcome, ExchangePurpose, GossipAction, Membership};
use crate::gossip::pool::NameStatus;
use crate::gossip::pool::is_source_allowed;
use crate::gossip::sockets::{DatagramSocket, StreamDialer};
use crate::gossip::stream::{self, ExchangeError, StateMessage};
use crate::gossip::wire::{
    DatagramError, FrameError, MemberFilter, MemberRecord, StreamFrame, WireFormatError,
    WireUserEvent,
};
use crate::gossip::{GossipError, pause_after_pass};

/// A request to the task that owns the pool's state.
pub(in crate::gossip) enum PoolRequest {
    Join {
        address: SocketAddr,
        reply: JoinReplySender,
    },
    SetTags(MemberTags),
    SetAddress(Option<IpAddr>),
    ReplaceSocket(Box<dyn DatagramSocket>),
    ForceLeave {
        name: NodeName,
        is_pruned: bool,
        reply: oneshot::Sender<Result<(), GossipError>>,
    },
    Probe(NodeName),
    /// Fires a user event. The reply is the event's Lamport time.
    FireEvent {
        event: WireUserEvent,
        reply: oneshot::Sender<Result<u64, GossipError>>,
    },
    /// Leaves the pool. The reply is sent once the agent has left.
    Leave(oneshot::Sender<()>),
    /// Handles a `StreamFrame` that another agent sent over a TCP connection.
    HandleFrame {
        frame: Box<StreamFrame>,
        source: IpAddr,
        reply: oneshot::Sender<FrameResponse>,
    },
    /// Logs an invalid message received over a stream.
    LogRejected {
        source: IpAddr,
        reason: String,
    },
    /// Reports the source of a stream that is encrypted with an unknown key.
    ReportForeignAgent(IpAddr),
}

/// Receives the result of a join: the name of the agent that responded.
pub(in crate::gossip) type JoinReplySender = oneshot::Sender<Result<NodeName, GossipError>>;

/// The task that owns the pool's state.
pub(in crate::gossip) struct PoolDriver {
    pub(in crate::gossip) membership: Membership,
    pub(in crate::gossip) datacenter: Datacenter,
    pub(in crate::gossip) join_refusal: Option<String>,
    /// Source networks from which gossip is accepted. Empty allows all.
    pub(in crate::gossip) allowed: Arc<[IpNet]>,
    pub(in crate::gossip) clock: GossipClock,
    pub(in crate::gossip) socket: Box<dyn DatagramSocket>,
    pub(in crate::gossip) keyring: Keyring,
    pub(in crate::gossip) requests: mpsc::Receiver<PoolRequest>,
    pub(in crate::gossip) members: watch::Sender<Arc<Vec<Member>>>,
    pub(in crate::gossip) pruned: watch::Sender<Vec<Member>>,
    pub(in crate::gossip) publishing_paused_until: Option<Now>,
    /// The encoded member list of a large pool, and its expiry.
    pub(in crate::gossip) shared_list: Option<(Now, Bytes)>,
    pub(in crate::gossip) suspects: watch::Sender<Vec<NodeName>>,
    pub(in crate::gossip) unreachable: watch::Sender<Vec<SocketAddr>>,
    pub(in crate::gossip) name_status: watch::Sender<NameStatus>,
    /// Delivers user events fired by other agents.
    pub(in crate::gossip) events: mpsc::Sender<WireUserEvent>,
    /// `None` if network coordinates are disabled.
    pub(in crate::gossip) coordinate_tracker: Option<CoordinateTracker>,
    pub(in crate::gossip) coordinates: watch::Sender<PoolCoordinates>,
    pub(in crate::gossip) foreign_agent: watch::Sender<Option<IpAddr>>,
    pub(in crate::gossip) foreign_callers: broadcast::Sender<IpAddr>,
    pub(in crate::gossip) exchanges: StateExchanges,
    pub(in crate::gossip) fallback: FallbackStreams,
    pub(in crate::gossip) log: GossipLogger,
    pub(in crate::gossip) file: Option<MemberFileWriter>,
}

/// The member list exchanges over TCP (push/pull) that this agent has started and that are still in
/// progress.
pub(in crate::gossip) struct StateExchanges {
    running: JoinSet<FinishedExchange>,
    dialer: Arc<dyn StreamDialer>,
    /// Limits the number of concurrent exchanges.
    permits: Arc<Semaphore>,
    /// Join requests that wait while this agent checks whether another live agent has its name or
    /// node ID.
    pub(in crate::gossip) deferred_joins: Vec<DeferredJoin>,
}

struct FinishedExchange {
    to: SocketAddr,
    origin: ExchangeOrigin,
    result: Result<(MemberIdentity, Vec<MemberRecord>), ExchangeError>,
}

/// The initiator of a state exchange.
pub(in crate::gossip) enum ExchangeOrigin {
    Membership(ExchangePurpose),
    /// A request to join the pool. A new agent joins in two exchanges: it first fetches the member
    /// list to check for a name or node ID conflict, then announces itself. `is_last` is set for
    /// the second exchange.
    Join {
        reply: JoinReplySender,
        is_last: bool,
    },
}

impl StateExchanges {
    pub(in crate::gossip) fn new(dialer: Arc<dyn StreamDialer>) -> Self {
        let permits = Arc::new(Semaphore::new(EXCHANGES_MAX));
        Self { running: JoinSet::new(), dialer, permits, deferred_joins: Vec::new() }
    }

    pub(in crate::gossip) fn start(
        &mut self,
        to: SocketAddr,
        message: StateMessage,
        origin: ExchangeOrigin,
        keyring: &Keyring,
    ) {
        let permits = Arc::clone(&self.permits);
        let dialer = Arc::clone(&self.dialer);
        let keyring = keyring.clone();
        let time_limit = match origin {
            ExchangeOrigin::Membership(
                ExchangePurpose::LivenessCheck(_) | ExchangePurpose::DeathInquiry,
            ) => CHECK_TIMEOUT,
            ExchangeOrigin::Membership(ExchangePurpose::Rival(_) | ExchangePurpose::Witness) => {
                RIVAL_TIMEOUT
            }
            ExchangeOrigin::Membership(ExchangePurpose::Sync) | ExchangeOrigin::Join { .. } => {
                GOSSIP_STREAM_TIMEOUT
            }
        };
        self.running.spawn(in_current_sim_process(async move {
            // Cannot fail: the semaphore is never closed.
            let _permit = permits.acquire().await;
            let exchange =
                stream::exchange_member_records(to, message, time_limit, &*dialer, &keyring);
            let result = supervise::catch_panic_async(exchange).await;
            let result = result.unwrap_or(Err(ExchangeError::TimedOut));
            FinishedExchange { to, origin, result }
        }));
    }
}

impl PoolDriver {
    /// Runs until `stop` is cancelled or the agent has left the pool.
    pub(in crate::gossip) async fn run(&mut self, stop: &CancellationToken) {
        let mut buffer = [0; GOSSIP_DATAGRAM_BYTES_MAX + 1];
        let mut yielded_at = self.clock.now();
        loop {
            self.execute_membership_actions();
            self.resume_deferred_joins();
            // During a mass failure, a datagram or a timer is always ready. The runtime would
            // interrupt this task only after thousands of datagrams, which take a second.
            if self.membership.is_large_pool() && TIME_SLICE <= self.clock.now().since(yielded_at) {
                tokio::task::yield_now().await;
                yielded_at = self.clock.now();
            }
            tokio::select! {
                // Poll the socket last, so that a flood of datagrams cannot starve the other
                // branches.
                biased;
                () = stop.cancelled() => return,
                () = self.clock.sleep_until_deadline(self.membership.next_deadline()) => {
                    // Process pending datagrams first, so that a probe does not time out while its
                    // ack is queued.
                    self.receive_pending_datagrams(&mut buffer, DATAGRAMS_BEFORE_TICK_MAX);
                    self.membership.tick(self.clock.now());
                    self.shared_list.take_if(|(expiry, _)| *expiry <= self.clock.now());
                }
                () = self.clock.sleep_until_deadline(self.publishing_paused_until) => {}
                Some(Ok(finished)) = self.exchanges.running.join_next() => self.handle_finished_state_exchange(finished),
                Some(Ok((to, reply))) = self.fallback.running.join_next() => {
                    self.membership.handle_tcp_fallback_reply(to, reply, self.clock.now());
                }
                request = self.requests.recv() => match request {
                    Some(PoolRequest::Leave(answer)) => {
                        self.leave(stop).await;
                        self.save_member_file_on_shutdown().await;
                        let _ = answer.send(());
                        return;
                    }
                    Some(request) => self.handle_request(request),
                    None => return,
                },
                // Read several datagrams per loop iteration. The member list is rebuilt after each
                // iteration that changed it, which would otherwise happen once per datagram while
                // many agents join.
                () = wait_readable(&*self.socket) => self.receive_pending_datagrams(&mut buffer, DATAGRAM_BATCH_MAX),
            }
        }
    }

    /// Processes up to `count_max` pending datagrams.
    fn receive_pending_datagrams(&mut self, buffer: &mut [u8], count_max: usize) {
        for _ in 0..count_max {
            // Ignore errors: one caused by an earlier send does not affect the next datagram.
            let Ok((length, source)) = self.socket.try_receive(buffer) else { return };
            self.handle_datagram(buffer.get(..length).unwrap_or_default(), source);
        }
    }

    fn handle_datagram(&mut self, datagram: &[u8], source: SocketAddr) {
        if !is_source_allowed(&self.allowed, source.ip()) {
            return;
        }
        let datagram = match self.keyring.decrypt_datagram(datagram) {
            Ok(datagram) => datagram,
            Err(WireFormatError::WrongKey) => {
                return self.log.log_wrong_key(source.ip(), self.clock.now());
            }
            Err(error) => {
                return self.log.log_rejected_message(source.ip(), &error, self.clock.now());
            }
        };
        if let Some(tracker) = &mut self.coordinate_tracker
            && tracker.try_update_coordinate_from_ack(&datagram, self.clock.elapsed())
        {
            self.coordinates.send_replace(tracker.coordinates());
        }
        // Ignore empty datagrams: other agents send them only to test whether this UDP port is
        // open.
        if !datagram.is_empty()
            && let Err(error) = self.membership.receive_over_udp(&datagram, self.clock.now())
        {
            match error {
                // Log an unsupported protocol version at debug level: it is frequent during a
                // rolling upgrade or while encryption is being enabled.
                DatagramError::Version(WireFormatError::UnsupportedVersion(_)) => {
                    tracing::debug!(%source, reason = %error, "ignored a datagram");
                }
                error => self.log.log_rejected_message(source.ip(), &error, self.clock.now()),
            }
        }
    }

    /// Publishes the members and the suspects if they have changed. Many tasks then visit the whole
    /// list, so a large pool publishes many changes together.
    fn publish_members(&mut self) {
        let now = self.clock.now();
        self.publishing_paused_until.take_if(|until| *until <= now);
        if self.publishing_paused_until.is_some() {
            return;
        }
        let members = self.membership.members_if_changed();
        let has_new_suspects = !self.suspects.borrow().iter().eq(self.membership.suspects());
        let has_changed = members.is_some() || has_new_suspects;
        if members.is_some() {
            self.pruned.send_replace(self.membership.pruned_members());
        }
        if let Some(members) = members.filter(|it| *it != **self.members.borrow()) {
            GossipLogger::log_status_changes(&self.members.borrow(), &members);
            if let Some(tracker) = &mut self.coordinate_tracker {
                tracker.forget_former_members(&members);
            }
            self.members.send_replace(Arc::new(members));
        }
        if has_new_suspects {
            self.suspects.send_replace(self.membership.suspects().cloned().collect());
        }
        let pause = pause_after_pass(self.members.borrow().len());
        self.publishing_paused_until = (has_changed && !pause.is_zero()).then(|| now.after(pause));
    }

    /// Executes the state machine's pending actions.
    fn execute_membership_actions(&mut self) {
        // Publish first, so that other agents do not learn of a change before this agent's API does.
        let claim = self.membership.name_claim();
        let rival = self.membership.live_rival().map(|it| (it.name, it.address));
        self.name_status.send_if_modified(|status| {
            let is_changed = status.claim != claim || status.rival != rival;
            status.claim = claim;
            status.rival = rival;
            is_changed
        });
        self.publish_members();
        if !self.unreachable.borrow().iter().eq(self.membership.unreachable_members()) {
            self.unreachable.send_replace(self.membership.unreachable_members().copied().collect());
        }
        for action in self.membership.take_actions() {
            match action {
                GossipAction::Send { to, mut datagram } => {
                    if let Some(tracker) = &mut self.coordinate_tracker {
                        tracker.time_ping_or_append_coordinate(
                            to,
                            &mut datagram,
                            self.clock.elapsed(),
                        );
                    }
                    self.socket.send(&self.keyring.encrypt_datagram(datagram), to);
                }
                GossipAction::SendOverTcp { to, datagram } => self.send_over_tcp(to, datagram),
                GossipAction::UdpBlocked(members) => self.report_blocked_udp(members),
                GossipAction::Exchange { to, filter, records, purpose } => {
                    let message = self.build_state_message(filter, records);
                    self.exchanges.start(
                        to,
                        message,
                        ExchangeOrigin::Membership(purpose),
                        &self.keyring,
                    );
                }
                GossipAction::DeliverEvent(event) => {
                    if let Err(TrySendError::Full(_)) = self.events.try_send(event) {
                        self.log.log_dropped_user_events(self.clock.now());
                    }
                }
                GossipAction::LogConflict(conflict) => {
                    self.log.log_identity_conflict(&conflict, self.clock.now());
                }
                GossipAction::RecordClaimant(address) => {
                    let claimant = Some((address, tokio::time::Instant::now()));
                    self.name_status.send_modify(|it| it.claimant = claimant);
                }
                GossipAction::SaveMembers(members) => {
                    if let Some(file) = &mut self.file {
                        file.write_in_background(members);
                    }
                }
            }
        }
    }

    pub(in crate::gossip) fn build_state_message(
        &self,
        filter: MemberFilter,
        records: Vec<MemberRecord>,
    ) -> StateMessage {
        let sender = self.membership.identity().clone();
        StateMessage { sender, datacenter: self.datacenter.clone(), filter, records }
    }

    fn handle_finished_state_exchange(&mut self, finished: FinishedExchange) {
        let FinishedExchange { to, origin, result } = finished;
        let now = self.clock.now();
        if let Err(ExchangeError::Frame(FrameError::Version(WireFormatError::WrongKey))) = &result {
            self.foreign_agent.send_replace(Some(to.ip().to_canonical()));
        }
        let fetched = match (&origin, &result) {
            (ExchangeOrigin::Join { is_last: false, .. }, Ok((_, records))) => {
                records.iter().map(|it| (it.identity.name.clone(), it.clone())).collect()
            }
            _ => BTreeMap::new(),
        };
        let result = match result {
            Ok((sender, records)) => match self.membership.merge_records(records, now) {
                Ok(()) => Ok(sender.name),
                Err(error) => Err(ExchangeError::Refused(error.to_string())),
            },
            Err(error) => Err(error),
        };
        match origin {
            ExchangeOrigin::Membership(purpose) => {
                let outcome = match &result {
                    Ok(name) if purpose.is_wrong_responder(name) => ExchangeOutcome::Replaced,
                    Ok(_) => ExchangeOutcome::Answered,
                    Err(ExchangeError::Closed) => ExchangeOutcome::Refused,
                    Err(ExchangeError::HalfClosed) => ExchangeOutcome::HalfClosed,
                    Err(_) => ExchangeOutcome::Silent,
                };
                self.membership.finish_exchange(&purpose, outcome, now);
            }
            ExchangeOrigin::Join { reply, is_last } => {
                let result = match result {
                    Ok(seed) if !is_last => {
                        self.membership.add_seed_as_witness(&seed, to);
                        return self.exchanges.deferred_joins.push(DeferredJoin {
                            to,
                            reply,
                            fetched,
                        });
                    }
                    Ok(name) => Ok(name),
                    Err(ExchangeError::Refused(reason)) => {
                        Err(GossipError::Refused { address: to, reason })
                    }
                    Err(ExchangeError::Frame(FrameError::Version(error)))
                        if error.is_key_mismatch() =>
                    {
                        Err(GossipError::KeyMismatch { address: to, reason: error.to_string() })
                    }
                    Err(error) => {
                        Err(GossipError::Unreachable { address: to, reason: error.to_string() })
                    }
                };
                let _ = reply.send(result);
            }
        }
    }

    fn handle_request(&mut self, request: PoolRequest) {
        let now = self.clock.now();
        match request {
            PoolRequest::Join { address, reply } => self.start_join_exchange(address, reply, None),
            PoolRequest::SetTags(tags) => self.membership.set_tags(tags, now),
            PoolRequest::SetAddress(address) => self.membership.set_address(address, now),
            PoolRequest::ReplaceSocket(socket) => self.socket = socket,
            PoolRequest::ForceLeave { name, is_pruned, reply } => {
                let _ = reply.send(self.membership.force_leave(&name, is_pruned, now));
            }
            PoolRequest::Probe(name) => self.membership.check_member_liveness_now(&name, now),
            PoolRequest::FireEvent { event, reply } => {
                let _ = reply.send(self.membership.fire_event(event, now));
            }
            PoolRequest::HandleFrame { frame, source, reply } => {
                let _ = reply.send(self.handle_frame(*frame, source));
            }
            PoolRequest::LogRejected { source, reason } => {
                self.log.log_rejected_message(source, &reason, now);
            }
            PoolRequest::ReportForeignAgent(source) => {
                self.log.log_wrong_key(source, now);
                self.foreign_agent.send_replace(Some(source.to_canonical()));
                let _ = self.foreign_callers.send(source.to_canonical());
            }
            // `PoolDriver::run` handles a leave request itself, so it never arrives here.
            PoolRequest::Leave(_) => {}
        }
    }

    /// Saves the members to the member file for the next start.
    pub(in crate::gossip) async fn save_member_file_on_shutdown(&mut self) {
        let members = self.membership.members_to_save();
        let has_left = self.membership.has_left();
        if let Some(file) = &mut self.file {
            file.write_on_shutdown(members, has_left).await;
        }
    }

    /// Announces that this agent is leaving, and waits for the other members to acknowledge it.
    async fn leave(&mut self, stop: &CancellationToken) {
        let now = self.clock.now();
        self.membership.start_leave(now);
        let deadline = now.after(LEAVE_TIMEOUT);
        let mut buffer = [0; GOSSIP_DATAGRAM_BYTES_MAX + 1];
        while !self.membership.is_leave_acknowledged() && self.clock.now() < deadline {
            self.execute_membership_actions();
            let next = self.membership.next_deadline().map_or(deadline, |next| next.min(deadline));
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = self.clock.sleep_until_deadline(Some(next)) => self.membership.tick(self.clock.now()),
                Some(Ok((to, reply))) = self.fallback.running.join_next() => {
                    self.membership.handle_tcp_fallback_reply(to, reply, self.clock.now());
                }
                () = wait_readable(&*self.socket) => self.receive_pending_datagrams(&mut buffer, DATAGRAM_BATCH_MAX),
            }
        }
        self.membership.finish_leave(self.clock.now());
        self.publishing_paused_until = None;
        self.execute_membership_actions();
    }
}

async fn wait_readable(socket: &dyn DatagramSocket) {
    poll_fn(|context| socket.poll_readable(context)).await;
}

/// Maximum number of concurrent state exchanges. Further exchanges wait.
const EXCHANGES_MAX: usize = 128;

/// Timeout for the TCP exchange that checks whether an unresponsive member is still alive.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout for querying another agent that claims this agent's name or node ID. It allows for a
/// high-latency link.
const RIVAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum time to wait for other members to acknowledge a leave.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

const TIME_SLICE: Duration = Duration::from_millis(10);

/// Maximum number of datagrams to process before handling other events.
const DATAGRAM_BATCH_MAX: usize = 64;

/// Maximum number of pending datagrams to process before firing an expired timer.
const DATAGRAMS_BEFORE_TICK_MAX: usize = 1_024;
