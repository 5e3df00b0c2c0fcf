//! Streams that other agents open → what they tell, and the answer.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use lictor_base::accept::{
    ConnectionLimiter, ConnectionMetrics, PeerAddress, accept_until_stopped, lingering_close,
};
use lictor_base::model::limits::{
    GOSSIP_STREAM_TIMEOUT, GOSSIP_STREAMS_MAX, GOSSIP_STREAMS_PER_ADDRESS_MAX,
};
use lictor_base::model::name::Datacenter;
use lictor_base::supervise::in_current_process;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::gossip::pool::is_allowed;
use crate::gossip::run::{Request, Task};
use crate::gossip::seal::Seal;
use crate::gossip::sockets::{Incoming, Stream};
use crate::gossip::stream::{self, Statement};
use crate::gossip::wire::{
    self, FrameFault, SEALED_BYTE, StatePart, VERSION_BYTE, VersionFault, Wanted,
};

/// Serves streams until `stop`. One beyond the limits is closed at once: its agent comes again.
pub(in crate::gossip) async fn serve(
    incoming: Incoming,
    allowed: Arc<[IpNet]>,
    requests: mpsc::Sender<Request>,
    seal: Seal,
    stop: CancellationToken,
) {
    let clients = Arc::new(ConnectionLimiter::new(
        METRICS,
        GOSSIP_STREAMS_MAX,
        GOSSIP_STREAMS_PER_ADDRESS_MAX,
    ));
    let mut streams = JoinSet::new();
    let take = |streams: &mut JoinSet<()>, stream: Stream, source: SocketAddr| {
        if !is_allowed(&allowed, source.ip()) {
            return;
        }
        let Some(admission) = clients.try_acquire(PeerAddress::Ip(source.ip())) else { return };
        let (requests, seal, stop) = (requests.clone(), seal.clone(), stop.clone());
        streams.spawn(in_current_process(async move {
            attend(stream, source, requests, &seal, stop).await;
            drop(admission);
        }));
    };
    accept_until_stopped(&incoming, "gossip", &mut streams, &stop, take).await;
}

async fn attend(
    mut stream: Stream,
    source: SocketAddr,
    requests: mpsc::Sender<Request>,
    seal: &Seal,
    stop: CancellationToken,
) {
    let conversing = converse(&mut stream, source, &requests, seal);
    let conversation = timeout(GOSSIP_STREAM_TIMEOUT, conversing);
    match conversation.await {
        Ok(Ok(()) | Err(FrameFault::Broken(_))) | Err(_) => {}
        Ok(Err(FrameFault::Version(VersionFault::Other(_)))) => {
            // The other agent learns the version from it, and says to its user what is wrong.
            let _ = stream.write_u8(VERSION_BYTE).await;
            lingering_close(stream, LINGER_TIME, &stop).await;
        }
        Ok(Err(fault)) => {
            let (source, reason) = (source.ip(), fault.to_string());
            let _ = requests.send(Request::Complain { source, reason }).await;
            // So it learns that it lacks the key.
            let first = match fault {
                FrameFault::Version(VersionFault::Sealed) => VERSION_BYTE,
                FrameFault::Version(VersionFault::Plain | VersionFault::Key) => SEALED_BYTE,
                _ => return,
            };
            let _ = stream.write_all(&[first, 0, 0, 0, 0]).await;
            lingering_close(stream, LINGER_TIME, &stop).await;
        }
    }
}

/// Merges each part as it comes, so that a large state takes no memory here, then answers.
async fn converse(
    stream: &mut Stream,
    source: SocketAddr,
    requests: &mpsc::Sender<Request>,
    seal: &Seal,
) -> Result<(), FrameFault> {
    loop {
        let part = wire::read(stream, seal).await?;
        if let Some(order) = &part.key_order {
            let key_report = Some(seal.carry_out(order));
            let answer = StatePart { key_report, ..StatePart::of(part.sender, part.datacenter) };
            return wire::write(stream, &answer, seal).await;
        }
        let (answer, answered) = oneshot::channel();
        let _ = requests.send(Request::Hear { part, source: source.ip(), answer }).await;
        match answered.await {
            Ok(Heard::Part) => {}
            Ok(Heard::All(statement)) => return stream::tell(stream, statement, seal).await,
            Ok(Heard::Refused(part) | Heard::Datagrams(part)) => {
                return wire::write(stream, &part, seal).await;
            }
            // The pool stops.
            Err(_) => return Ok(()),
        }
    }
}

impl Task {
    /// Merges a part of another agent's state.
    pub(in crate::gossip) fn hear(&mut self, part: StatePart, source: IpAddr) -> Heard {
        if let Some(datagrams) = &part.datagrams {
            return Heard::Datagrams(self.receive_over_tcp(part.sender.address, datagrams, source));
        }
        let now = self.clock.now();
        let reason = if part.datacenter == self.datacenter {
            let heard = if part.continues {
                self.membership.merge_part(part.records, now).map(|()| Heard::Part)
            } else {
                let answer = self.membership.answer(&part.sender, part.records, &part.wanted, now);
                answer.map(|records| Heard::All(self.statement(Wanted::All, records)))
            };
            match heard {
                Ok(heard) => return heard,
                Err(fault) => fault.to_string(),
            }
        } else {
            let (theirs, ours) = (name_pool(&part.datacenter), name_pool(&self.datacenter));
            format!("it belongs to {ours}, and `{}` to {theirs}", part.sender.name)
        };
        self.log.complain(source, &reason, now);
        let part = StatePart::of(self.membership.identity().clone(), self.datacenter.clone());
        Heard::Refused(StatePart { refusal: Some(reason), ..part })
    }
}

fn name_pool(datacenter: &Datacenter) -> String {
    if *datacenter == Datacenter::all() {
        "the pool of all datacenters (`join -wan`)".to_owned()
    } else {
        format!("datacenter `{datacenter}`")
    }
}

/// What the pool says to a part of another agent's state.
pub(in crate::gossip) enum Heard {
    /// More of it is to come.
    Part,
    /// It was the last one; here is the answer.
    All(Statement),
    /// It does not count.
    Refused(StatePart),
    /// It carried a datagram of the TCP fallback; this is the response.
    Datagrams(StatePart),
}

const METRICS: ConnectionMetrics =
    ConnectionMetrics { connections: "lictor.gossip.streams", refused: "lictor.gossip.refused" };

/// How long an agent of another version may take to read the answer.
const LINGER_TIME: Duration = Duration::from_secs(1);
