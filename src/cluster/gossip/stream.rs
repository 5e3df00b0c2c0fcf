//! An agent's address × what is known here → what is known there, over a stream.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::gossip_key::KeyringReport;
use lictor_base::model::limits::{GOSSIP_STREAM_TIMEOUT, MEMBERS_MAX};
use lictor_base::model::name::Datacenter;
use tokio::time::timeout;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::seal::Seal;
use crate::gossip::sockets::{Stream, StreamDialer};
use crate::gossip::wire::{self, FrameFault, Record, StatePart, Wanted};

/// What one agent tells another, before it is divided into frames.
#[derive(Clone, Debug)]
pub(in crate::gossip) struct Statement {
    pub(in crate::gossip) sender: MemberIdentity,
    pub(in crate::gossip) datacenter: Datacenter,
    pub(in crate::gossip) wanted: Wanted,
    pub(in crate::gossip) records: Vec<Record>,
}

/// Why an agent did not answer.
#[derive(Debug, thiserror::Error)]
pub(in crate::gossip) enum StreamFault {
    #[error("no agent listens there")]
    Closed,
    #[error("it takes no connections")]
    HalfClosed,
    #[error("{0}")]
    Connect(#[source] io::Error),
    #[error("it does not answer in time")]
    TimedOut,
    #[error(transparent)]
    Frame(#[from] FrameFault),
    #[error("it sent more members than an agent can know")]
    TooMany,
    /// The words of the other agent.
    #[error("{0}")]
    Refused(String),
}

/// Tells an agent what is known here; who it is, and what it knows.
pub(in crate::gossip) async fn exchange(
    to: SocketAddr,
    statement: Statement,
    patience: Duration,
    dialer: &dyn StreamDialer,
    seal: &Seal,
) -> Result<(MemberIdentity, Vec<Record>), StreamFault> {
    let result = timeout(patience, async {
        let dialing = timeout(DIAL_TIMEOUT, dialer.dial(to)).await;
        let dialed = dialing.map_err(|_elapsed| StreamFault::TimedOut)?;
        let mut stream = dialed.map_err(StreamFault::Connect)?;
        tell(&mut stream, statement, seal).await?;
        listen(&mut stream, seal).await
    });
    match result.await.unwrap_or(Err(StreamFault::TimedOut)) {
        Err(StreamFault::Connect(fault)) if fault.kind() == io::ErrorKind::ConnectionRefused => {
            // A firewall may refuse streams to an agent that is well: both ports have to be closed.
            Err(if dialer.is_closed(to).await {
                StreamFault::Closed
            } else {
                StreamFault::HalfClosed
            })
        }
        result => result,
    }
}

/// Has an agent list or change its keys.
pub(in crate::gossip) async fn order_keys(
    to: SocketAddr,
    part: StatePart,
    dialer: &dyn StreamDialer,
    seal: &Seal,
) -> Result<KeyringReport, StreamFault> {
    let result = timeout(GOSSIP_STREAM_TIMEOUT, async {
        let mut stream = dialer.dial(to).await.map_err(StreamFault::Connect)?;
        wire::write(&mut stream, &part, seal).await?;
        let StatePart { key_report, refusal, .. } = wire::read(&mut stream, seal).await?;
        let unknown = || refusal.unwrap_or_else(|| "it cannot change keys: update it".to_owned());
        key_report.ok_or_else(|| StreamFault::Refused(unknown()))
    });
    result.await.unwrap_or(Err(StreamFault::TimedOut))
}

/// Sends a statement in as many frames as it takes.
pub(in crate::gossip) async fn tell(
    stream: &mut Stream,
    statement: Statement,
    seal: &Seal,
) -> Result<(), FrameFault> {
    let Statement { sender, datacenter, wanted, records } = statement;
    let mut chunks = records.chunks(RECORDS_PER_FRAME).peekable();
    loop {
        let records = chunks.next().unwrap_or_default().to_vec();
        let continues = chunks.peek().is_some();
        let (sender, datacenter, wanted) = (sender.clone(), datacenter.clone(), wanted.clone());
        let part = StatePart { wanted, records, continues, ..StatePart::of(sender, datacenter) };
        wire::write(stream, &part, seal).await?;
        if !continues {
            return Ok(());
        }
    }
}

async fn listen(
    stream: &mut Stream,
    seal: &Seal,
) -> Result<(MemberIdentity, Vec<Record>), StreamFault> {
    let mut records = Vec::new();
    loop {
        let part = wire::read(stream, seal).await?;
        if let Some(reason) = part.refusal {
            return Err(StreamFault::Refused(reason));
        }
        records.extend(part.records);
        if MEMBERS_MAX < records.len() {
            return Err(StreamFault::TooMany);
        }
        if !part.continues {
            return Ok((part.sender, records));
        }
    }
}

/// How long a machine may take to accept a connection. The system asks a silent one ever more seldom: a new connection
/// finds it sooner once it is back.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Members of one frame: even those with the longest names and tags fit.
const RECORDS_PER_FRAME: usize = 48;
