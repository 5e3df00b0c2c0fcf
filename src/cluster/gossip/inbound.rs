//! Accepts streams from other agents and responds to their frames.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ipnet::IpNet;
use lictor_base::accept::{
    ConnectionLimiter, ConnectionMetrics, PeerAddress, accept_until_stopped,
    shutdown_and_discard_input,
};
use lictor_base::model::cluster::member::Member;
use lictor_base::model::limits::{
    GOSSIP_STREAM_TIMEOUT, GOSSIP_STREAMS_MAX, GOSSIP_STREAMS_PER_ADDRESS_MAX,
};
use lictor_base::model::name::Datacenter;
use lictor_base::model::report::agent_problem::ProblemReport;
use lictor_base::model::time::Now;
use lictor_base::supervise::in_current_sim_process;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::gossip::callback::Callbacks;
use crate::gossip::driver::{PoolDriver, PoolRequest};
use crate::gossip::keyring::Keyring;
use crate::gossip::pool::is_source_allowed;
use crate::gossip::sockets::{GossipStream, IncomingStreams};
use crate::gossip::stream::{self, StateMessage};
use crate::gossip::timing::pause_after_pass;
use crate::gossip::wire::{
    self, DatagramError, ENCRYPTED_BYTE, FrameError, MemberFilter, StreamFrame, VERSION_BYTE,
    WireFormatError,
};

/// The parts of the pool that respond to requests.
#[derive(Clone)]
pub(in crate::gossip) struct StreamHandler {
    pub(in crate::gossip) requests: mpsc::Sender<PoolRequest>,
    pub(in crate::gossip) keyring: Keyring,
    pub(in crate::gossip) members: watch::Receiver<Arc<Vec<Member>>>,
    pub(in crate::gossip) problems: watch::Receiver<ProblemReport>,
    pub(in crate::gossip) callbacks: Callbacks,
}

/// Serves incoming streams until `stop` is cancelled. Streams over the connection limits are closed
/// immediately; the peer retries.
pub(in crate::gossip) async fn serve_incoming_gossip_streams(
    incoming: IncomingStreams,
    allowed: Arc<[IpNet]>,
    handler: StreamHandler,
    stop: CancellationToken,
) {
    let limiter = Arc::new(ConnectionLimiter::new(
        METRICS,
        GOSSIP_STREAMS_MAX,
        GOSSIP_STREAMS_PER_ADDRESS_MAX,
    ));
    let mut streams = JoinSet::new();
    let on_accept = |streams: &mut JoinSet<()>, stream: GossipStream, source: SocketAddr| {
        if !is_source_allowed(&allowed, source.ip()) {
            return;
        }
        let Some(permit) = limiter.try_acquire(PeerAddress::Ip(source.ip())) else { return };
        let handler = handler.clone();
        let stop = stop.clone();
        streams.spawn(in_current_sim_process(async move {
            handle_stream(stream, source, &handler, stop).await;
            drop(permit);
        }));
    };
    accept_until_stopped(&incoming, "gossip", &mut streams, &stop, on_accept).await;
}

async fn handle_stream(
    mut stream: GossipStream,
    source: SocketAddr,
    handler: &StreamHandler,
    stop: CancellationToken,
) {
    let requests = &handler.requests;
    let processing = read_request_and_respond(&mut stream, source, handler);
    let timed = timeout(GOSSIP_STREAM_TIMEOUT, processing);
    match timed.await {
        Ok(Ok(()) | Err(FrameError::Io(_))) | Err(_) => {}
        Ok(Err(FrameError::Version(WireFormatError::UnsupportedVersion(_)))) => {
            // Reply with the local protocol version, so that the peer can report the mismatch to
            // its user.
            let _ = stream.write_u8(VERSION_BYTE).await;
            shutdown_and_discard_input(stream, LINGER_TIME, &stop).await;
        }
        Ok(Err(error)) => {
            let request = if matches!(error, FrameError::Version(WireFormatError::WrongKey)) {
                PoolRequest::ReportForeignAgent(source.ip())
            } else {
                PoolRequest::LogRejected { source: source.ip(), reason: error.to_string() }
            };
            let _ = requests.send(request).await;
            // Only one side uses encryption, or the keys differ. Reply with an empty frame, from
            // whose first byte the peer can detect the mismatch.
            let first = match error {
                FrameError::Version(WireFormatError::MissingKey) => VERSION_BYTE,
                FrameError::Version(WireFormatError::Unencrypted | WireFormatError::WrongKey) => {
                    ENCRYPTED_BYTE
                }
                _ => return,
            };
            let _ = stream.write_all(&[first, 0, 0, 0, 0]).await;
            shutdown_and_discard_input(stream, LINGER_TIME, &stop).await;
        }
    }
}

/// Reads the frames of a request, then sends the response. Each frame's member records are merged
/// on arrival, so that a large member list is never buffered.
async fn read_request_and_respond(
    stream: &mut GossipStream,
    source: SocketAddr,
    StreamHandler { requests, keyring, members, problems, callbacks }: &StreamHandler,
) -> Result<(), FrameError> {
    loop {
        let frame = wire::read_frame(stream, keyring).await?;
        if let Some(operation) = &frame.keyring_operation {
            let key_report = Some(keyring.list_or_change_keys(operation));
            let reply =
                StreamFrame { key_report, ..StreamFrame::new(frame.sender, frame.datacenter) };
            return wire::write_frame(stream, &reply, keyring).await;
        }
        if frame.callback.is_some() {
            return wire::write_frame(stream, &callbacks.respond(frame).await, keyring).await;
        }
        if frame.problems.is_some() {
            // Reports quote paths and errors, so without encryption only servers may read them.
            let is_source =
                |it: &Member| it.is_server() && it.address == source.ip().to_canonical();
            let is_trusted = keyring.check_plaintext_allowed().is_err()
                || members.borrow().iter().any(is_source);
            let problems = is_trusted.then(|| problems.borrow().clone());
            let reply =
                StreamFrame { problems, ..StreamFrame::new(frame.sender, frame.datacenter) };
            return wire::write_frame(stream, &reply, keyring).await;
        }
        let (reply, response) = oneshot::channel();
        let frame = Box::new(frame);
        let _ = requests.send(PoolRequest::HandleFrame { frame, source: source.ip(), reply }).await;
        match response.await {
            Ok(FrameResponse::Continue) => {}
            Ok(FrameResponse::State(shared, message)) => {
                stream.write_all(&shared).await?;
                return stream::write_member_record_frames(stream, message, keyring).await;
            }
            Ok(FrameResponse::Refused(frame) | FrameResponse::Datagrams(frame)) => {
                return wire::write_frame(stream, &frame, keyring).await;
            }
            // The pool is shutting down.
            Err(_) => return Ok(()),
        }
    }
}

impl PoolDriver {
    /// Handles one frame from another agent: merges its member records, or processes the gossip
    /// datagram that it carries while UDP is blocked.
    pub(in crate::gossip) fn handle_frame(
        &mut self,
        frame: StreamFrame,
        source: IpAddr,
    ) -> FrameResponse {
        if let Some(datagrams) = &frame.datagrams {
            return FrameResponse::Datagrams(self.receive_over_tcp(
                frame.sender.address,
                datagrams,
                source,
            ));
        }
        let now = self.clock.now();
        let reason = if let Some(reason) = &self.join_refusal {
            reason.clone()
        } else if frame.datacenter == self.datacenter {
            let response = if frame.continues {
                self.membership
                    .merge_record_chunk(frame.records, now)
                    .map(|()| FrameResponse::Continue)
            } else {
                self.respond_with_members(frame, now)
            };
            match response {
                Ok(response) => return response,
                Err(error) => error.to_string(),
            }
        } else {
            let remote_pool = describe_pool(&frame.datacenter);
            let local_pool = describe_pool(&self.datacenter);
            format!("it belongs to {local_pool}, and `{}` to {remote_pool}", frame.sender.name)
        };
        self.log.log_rejected_message(source, &reason, now);
        let frame = StreamFrame::new(self.membership.identity().clone(), self.datacenter.clone());
        FrameResponse::Refused(StreamFrame { refusal: Some(reason), ..frame })
    }

    fn respond_with_members(
        &mut self,
        request: StreamFrame,
        now: Now,
    ) -> Result<FrameResponse, DatagramError> {
        let StreamFrame { sender, records, filter, .. } = request;
        let may_share = self.membership.is_large_pool()
            && !matches!(filter, MemberFilter::One(_) | MemberFilter::Rival(_));
        // The records of both agents must be current, so they follow the shared list.
        let current = if may_share { &MemberFilter::One(sender.name.clone()) } else { &filter };
        let records = self.membership.respond_to_state_exchange(&sender, records, current, now)?;
        let needs_list = may_share
            && !matches!(filter, MemberFilter::Changes(it) if it == self.membership.member_list_checksum());
        let shared = if needs_list { self.encode_shared_list(now) } else { Bytes::new() };
        Ok(FrameResponse::State(shared, self.build_state_message(MemberFilter::All, records)))
    }

    /// Returns the frames of a recent member list. After a power cut, hundreds of agents request it
    /// every second.
    fn encode_shared_list(&mut self, now: Now) -> Bytes {
        if let Some((_, encoded)) = self.shared_list.as_ref().filter(|(expiry, _)| now < *expiry) {
            return encoded.clone();
        }
        let mut records = self.membership.member_records_for_filter(&MemberFilter::All);
        let expiry = now.after(PASSES_PER_ENCODING * pause_after_pass(records.len()));
        records.retain(|it| it.identity.name != self.membership.identity().name);
        let frames = self.build_state_message(MemberFilter::All, records).into_frames();
        // Encoding into a `Vec` cannot fail.
        let frames = frames.flat_map(|it| {
            wire::encode_frame(&StreamFrame { continues: true, ..it }, &self.keyring)
        });
        self.shared_list.insert((expiry, frames.collect::<Vec<_>>().concat().into())).1.clone()
    }
}

fn describe_pool(datacenter: &Datacenter) -> String {
    if *datacenter == Datacenter::all() {
        "the pool of all datacenters (`join -wan`)".to_owned()
    } else {
        format!("datacenter `{datacenter}`")
    }
}

/// The pool's response to an incoming frame.
pub(in crate::gossip) enum FrameResponse {
    /// The request continues in further frames, so no response is sent yet.
    Continue,
    /// The last frame of the request has been merged. The response consists of these encoded frames,
    /// if any, and of these member records.
    State(Bytes, StateMessage),
    /// The frame was rejected; the response carries the reason.
    Refused(StreamFrame),
    /// The replies to a gossip datagram that arrived over TCP because UDP is blocked.
    Datagrams(StreamFrame),
}

/// Encoding the member list takes about as long as this many other passes over it.
const PASSES_PER_ENCODING: u32 = 4;

const METRICS: ConnectionMetrics = ConnectionMetrics {
    connections: "lictor.gossip.streams",
    refused: "lictor.gossip.refused",
    subject: "gossip streams",
    total_hint: "too many are open",
    per_client_hint: "this address has too many open",
};

/// How long a connection stays open after a protocol version or encryption mismatch, so that the
/// other agent can read the error response.
const LINGER_TIME: Duration = Duration::from_secs(1);
