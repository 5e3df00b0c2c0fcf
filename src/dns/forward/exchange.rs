//! Sends one query to one recursor and waits for the matching reply.
//!
//! hickory-net's `UdpClientStream` is not used. It stops waiting after one malformed or wrong-case
//! datagram with the right ID, accepts unlimited mismatched replies, logs a warning for each, and
//! retransmits on its own schedule.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::address::wildcard_bind_address;
use lictor_base::model::limits::{MISMATCHED_REPLIES_MAX, UDP_REPLY_BYTES_MAX};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, timeout, timeout_at};

use crate::forward::telemetry;
use crate::forward::wire::{EncodedQuery, QueryTransport, ReplyVerdict, classify_reply};

/// Sends a query and waits for a matching reply. After [`MISMATCHED_REPLIES_MAX`] mismatched
/// replies, returns the verdict for the last one.
///
/// # Errors
/// Returns an error if the recursor is unreachable or does not reply within `time_limit`.
pub(in crate::forward) async fn exchange_with_recursor(
    recursor: SocketAddr,
    sent_query: &EncodedQuery,
    transport: QueryTransport,
    time_limit: Duration,
) -> io::Result<ReplyVerdict> {
    let deadline = Instant::now() + time_limit;
    let verdict = match transport {
        QueryTransport::Udp => {
            timeout_at(deadline, exchange_udp(recursor, sent_query, time_limit / 2)).await
        }
        QueryTransport::Tcp => timeout_at(deadline, exchange_tcp(recursor, sent_query)).await,
    };
    verdict.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// Exchanges a query over a new UDP socket. The kernel picks a random port, and connecting the
/// socket filters out other senders (RFC 5452 §9.2).
async fn exchange_udp(
    recursor: SocketAddr,
    sent_query: &EncodedQuery,
    resend_after: Duration,
) -> io::Result<ReplyVerdict> {
    let socket = UdpSocket::bind(wildcard_bind_address(recursor)).await?;
    socket.connect(recursor).await?;
    socket.send(&sent_query.bytes).await?;
    // Retransmit the query once in case of packet loss. The ID, letter case and source port stay
    // the same, so an attacker who forges replies gets no second set of values to hit.
    let mut wrong_replies = 0;
    match timeout(resend_after, receive_matching_udp_reply(&socket, sent_query, &mut wrong_replies))
        .await
    {
        Ok(verdict) => verdict,
        Err(_) => {
            socket.send(&sent_query.bytes).await?;
            receive_matching_udp_reply(&socket, sent_query, &mut wrong_replies).await
        }
    }
}

async fn receive_matching_udp_reply(
    socket: &UdpSocket,
    sent_query: &EncodedQuery,
    wrong_replies: &mut usize,
) -> io::Result<ReplyVerdict> {
    let mut buffer = vec![0; UDP_REPLY_BYTES_MAX];
    loop {
        let length = socket.recv(&mut buffer).await?;
        let verdict = classify_reply(
            sent_query,
            QueryTransport::Udp,
            buffer.get(..length).unwrap_or_default(),
        );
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
