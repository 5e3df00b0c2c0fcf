//! Implements the client side of state exchanges and other requests over a stream.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::limits::{GOSSIP_STREAM_TIMEOUT, MEMBERS_MAX};
use lictor_base::model::name::Datacenter;
use tokio::time::timeout;

use crate::gossip::identity::MemberIdentity;
use crate::gossip::keyring::Keyring;
use crate::gossip::sockets::{GossipStream, StreamDialer};
use crate::gossip::wire::{self, FrameError, MemberFilter, MemberRecord, StreamFrame};

/// The member records that one agent sends to another in a request or response over TCP, before
/// they are split into frames.
#[derive(Clone, Debug)]
pub(in crate::gossip) struct StateMessage {
    pub(in crate::gossip) sender: MemberIdentity,
    pub(in crate::gossip) datacenter: Datacenter,
    pub(in crate::gossip) filter: MemberFilter,
    pub(in crate::gossip) records: Vec<MemberRecord>,
}

#[derive(Debug, thiserror::Error)]
pub(in crate::gossip) enum ExchangeError {
    #[error("no agent listens there")]
    Closed,
    #[error("it refuses TCP connections")]
    HalfClosed,
    #[error("{0}")]
    Connect(#[source] io::Error),
    #[error("it did not respond in time")]
    TimedOut,
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("its member list exceeds the size limit")]
    TooManyMembers,
    /// The remote agent rejected the request with this message.
    #[error("{0}")]
    Refused(String),
}

/// Sends `message` to the agent at `to`, and returns that agent's identity and member records.
pub(in crate::gossip) async fn exchange_member_records(
    to: SocketAddr,
    message: StateMessage,
    time_limit: Duration,
    dialer: &dyn StreamDialer,
    keyring: &Keyring,
) -> Result<(MemberIdentity, Vec<MemberRecord>), ExchangeError> {
    let result = timeout(time_limit, async {
        let dialing = timeout(DIAL_TIMEOUT, dialer.dial(to)).await;
        let dialed = dialing.map_err(|_elapsed| ExchangeError::TimedOut)?;
        let mut stream = dialed.map_err(ExchangeError::Connect)?;
        write_member_record_frames(&mut stream, message, keyring).await?;
        read_member_record_frames(&mut stream, keyring).await
    });
    match result.await.unwrap_or(Err(ExchangeError::TimedOut)) {
        Err(ExchangeError::Connect(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
            // A firewall may reject TCP to a healthy agent, so the agent is considered gone only if
            // its UDP port is closed too.
            Err(if dialer.is_udp_port_closed(to).await {
                ExchangeError::Closed
            } else {
                ExchangeError::HalfClosed
            })
        }
        result => result,
    }
}

/// Sends a request of one frame to another agent, and returns its response.
pub(in crate::gossip) async fn send_request(
    to: SocketAddr,
    frame: StreamFrame,
    dialer: &dyn StreamDialer,
    keyring: &Keyring,
) -> Result<StreamFrame, ExchangeError> {
    let result = timeout(GOSSIP_STREAM_TIMEOUT, async {
        let mut stream = dialer.dial(to).await.map_err(ExchangeError::Connect)?;
        wire::write_frame(&mut stream, &frame, keyring).await?;
        let mut response = wire::read_frame(&mut stream, keyring).await?;
        response.refusal.take().map_or(Ok(response), |reason| Err(ExchangeError::Refused(reason)))
    });
    result.await.unwrap_or(Err(ExchangeError::TimedOut))
}

/// Writes a state message, split into as many frames as needed.
pub(in crate::gossip) async fn write_member_record_frames(
    stream: &mut GossipStream,
    message: StateMessage,
    keyring: &Keyring,
) -> Result<(), FrameError> {
    for frame in message.into_frames() {
        wire::write_frame(stream, &frame, keyring).await?;
    }
    Ok(())
}

impl StateMessage {
    /// Even a message without records has one frame.
    pub(in crate::gossip) fn into_frames(self) -> impl Iterator<Item = StreamFrame> {
        let Self { sender, datacenter, filter, records } = self;
        let count = records.len().div_ceil(RECORDS_PER_FRAME).max(1);
        let mut records = records.into_iter();
        (1..=count).map(move |number| StreamFrame {
            filter: filter.clone(),
            records: records.by_ref().take(RECORDS_PER_FRAME).collect(),
            continues: number < count,
            ..StreamFrame::new(sender.clone(), datacenter.clone())
        })
    }
}

async fn read_member_record_frames(
    stream: &mut GossipStream,
    keyring: &Keyring,
) -> Result<(MemberIdentity, Vec<MemberRecord>), ExchangeError> {
    let mut records = Vec::new();
    loop {
        let frame = wire::read_frame(stream, keyring).await?;
        if let Some(reason) = frame.refusal {
            return Err(ExchangeError::Refused(reason));
        }
        records.extend(frame.records);
        if MEMBERS_MAX < records.len() {
            return Err(ExchangeError::TooManyMembers);
        }
        if !frame.continues {
            return Ok((frame.sender, records));
        }
    }
}

/// Connect timeout. The kernel retransmits SYNs with increasing backoff, so a fresh connection
/// reaches a recovered host sooner.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Number of member records per frame, chosen so that they fit even with the longest names and
/// tags.
const RECORDS_PER_FRAME: usize = 48;
