//! Sends one query to one recursor and waits for the matching reply.
//!
//! hickory-net's `UdpClientStream` is not used. It stops waiting after one malformed or wrong-case
//! datagram with the right ID, accepts unlimited mismatched replies, logs a warning for each, and
//! retransmits on its own schedule.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use lictor_base::model::limits::{MISMATCHED_REPLIES_MAX, UDP_REPLY_BYTES_MAX};
use nix::sys::socket::{MsgFlags, recv};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

use crate::forward::sockets::SocketPool;
use crate::forward::telemetry;
use crate::forward::wire::{EncodedQuery, QueryTransport, ReplyVerdict, classify_reply};

/// The reason why an exchange has no reply.
#[derive(Debug, thiserror::Error)]
pub(in crate::forward) enum ExchangeError {
    #[error("timed out")]
    TimedOut(Option<Box<LateReply>>),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A UDP query that has timed out. Its socket stays open, so that a slow server can still reply.
#[derive(Debug)]
pub(in crate::forward) struct LateReply {
    socket: UdpSocket,
    sent_query: EncodedQuery,
    wrong_replies: usize,
}

impl LateReply {
    /// Waits without a time limit.
    pub(in crate::forward) async fn receive(&mut self) -> io::Result<ReplyVerdict> {
        receive_udp(&self.socket, &self.sent_query, &mut self.wrong_replies).await
    }
}

/// Sends a query and waits for a matching reply. After [`MISMATCHED_REPLIES_MAX`] mismatched
/// replies, returns the verdict for the last one.
///
/// # Errors
/// Returns an error if the recursor is unreachable or does not reply within `time_limit`.
pub(in crate::forward) async fn exchange_with_recursor(
    sockets: &SocketPool,
    recursor: SocketAddr,
    sent_query: &EncodedQuery,
    transport: QueryTransport,
    time_limit: Duration,
) -> Result<ReplyVerdict, ExchangeError> {
    if transport == QueryTransport::Tcp {
        // Boxed, so that this rare case does not enlarge every UDP exchange.
        let reply = Box::pin(timeout(time_limit, exchange_tcp(recursor, sent_query))).await;
        return Ok(reply.map_err(|_| ExchangeError::TimedOut(None))??);
    }
    let socket = sockets.connect(recursor)?;
    let mut wrong_replies = 0;
    // Retransmit the query once in case of packet loss. The ID, letter case and source port stay
    // the same, so an attacker who forges replies gets no second set of values to hit.
    for _ in 0..2 {
        let attempt = async {
            socket.send(&sent_query.bytes).await?;
            receive_udp(&socket, sent_query, &mut wrong_replies).await
        };
        if let Ok(verdict) = timeout(time_limit / 2, attempt).await {
            return Ok(verdict.inspect(|_| sockets.recycle(recursor, socket))?);
        }
    }
    let late = LateReply { socket, sent_query: sent_query.clone(), wrong_replies };
    Err(ExchangeError::TimedOut(Some(Box::new(late))))
}

async fn receive_udp(
    socket: &UdpSocket,
    sent_query: &EncodedQuery,
    wrong_replies: &mut usize,
) -> io::Result<ReplyVerdict> {
    // The buffer is on the stack, so that a waiting query has none.
    let receive = || {
        let mut buffer = [0; UDP_REPLY_BYTES_MAX];
        let length = recv(socket.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
        Ok(classify_reply(
            sent_query,
            QueryTransport::Udp,
            buffer.get(..length).unwrap_or_default(),
        ))
    };
    loop {
        let verdict = socket.async_io(Interest::READABLE | Interest::ERROR, receive).await?;
        if !tolerate_mismatched_reply(&verdict, wrong_replies) {
            return Ok(verdict);
        }
    }
}

async fn exchange_tcp(recursor: SocketAddr, sent_query: &EncodedQuery) -> io::Result<ReplyVerdict> {
    let mut stream = TcpStream::connect(recursor).await?;
    // Send the length and the message in one segment (RFC 7766 §8).
    let length = u16::try_from(sent_query.bytes.len()).map_err(io::Error::other)?;
    let message = [&length.to_be_bytes(), sent_query.bytes.as_slice()].concat();
    stream.write_all(&message).await?;
    let mut wrong_replies = 0;
    loop {
        let length = stream.read_u16().await?;
        let mut buffer = vec![0; usize::from(length)];
        stream.read_exact(&mut buffer).await?;
        let verdict = classify_reply(sent_query, QueryTransport::Tcp, &buffer);
        if !tolerate_mismatched_reply(&verdict, &mut wrong_replies) {
            return Ok(verdict);
        }
    }
}

/// Returns whether to wait for another reply, which is the case after a mismatched reply until
/// `MISMATCHED_REPLIES_MAX` is reached. Counts mismatched replies in `wrong_replies`.
fn tolerate_mismatched_reply(verdict: &ReplyVerdict, wrong_replies: &mut usize) -> bool {
    let ReplyVerdict::Wrong(reason) = verdict else { return false };
    *wrong_replies += 1;
    telemetry::count_mismatched_reply();
    tracing::trace!(why = ?reason, "a reply does not match the query");
    *wrong_replies < MISMATCHED_REPLIES_MAX
}
