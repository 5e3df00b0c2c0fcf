//! Sends and receives gossip datagrams over TCP while UDP is blocked (the TCP fallback).
//! `membership/fallback.rs` decides which datagrams need it.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use lictor_base::model::limits::GOSSIP_FALLBACK_TIMEOUT;
use lictor_base::supervise::{self, in_current_sim_process};
use lictor_base::util::list::abbreviate_list;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::gossip::driver::PoolDriver;
use crate::gossip::keyring::Keyring;
use crate::gossip::membership::FallbackReply;
use crate::gossip::sockets::StreamDialer;
use crate::gossip::wire::{self, StreamFrame};

/// Members that reply to probes over TCP but not over UDP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockedUdp {
    /// This agent's gossip port. The blocked-UDP warning names it as well as the other members'
    /// ports, because the firewall may be on either side.
    pub local_port: u16,
    /// The gossip addresses of the members; never empty.
    pub members: Vec<SocketAddr>,
}

/// The outgoing TCP connections that carry gossip datagrams while UDP is blocked.
pub(in crate::gossip) struct FallbackStreams {
    pub(in crate::gossip) running: JoinSet<(SocketAddr, FallbackReply)>,
    dialer: Arc<dyn StreamDialer>,
    blocked: watch::Sender<Option<BlockedUdp>>,
    /// Set while the host lacks the advertised address, which has the symptoms of a blocked port.
    pub(in crate::gossip) is_address_missing: Arc<AtomicBool>,
}

impl FallbackStreams {
    pub(in crate::gossip) fn new(
        dialer: Arc<dyn StreamDialer>,
        blocked: watch::Sender<Option<BlockedUdp>>,
    ) -> Self {
        Self { running: JoinSet::new(), dialer, blocked, is_address_missing: Arc::default() }
    }
}

impl PoolDriver {
    pub(in crate::gossip) fn send_over_tcp(&mut self, to: SocketAddr, datagram: Vec<u8>) {
        let request = self.build_datagram_frame(vec![datagram]);
        let dialer = Arc::clone(&self.fallback.dialer);
        let keyring = self.keyring.clone();
        self.fallback.running.spawn(in_current_sim_process(async move {
            let reply = exchange_datagrams_over_tcp(to, &request, &*dialer, &keyring);
            (to, supervise::catch_panic_async(reply).await.unwrap_or(FallbackReply::Failed))
        }));
    }

    /// Processes the gossip datagrams that another agent sent over TCP because UDP is blocked, and
    /// returns a frame with the replies.
    pub(in crate::gossip) fn receive_over_tcp(
        &mut self,
        sender: SocketAddr,
        datagrams: &[Bytes],
        source: IpAddr,
    ) -> StreamFrame {
        let now = self.clock.now();
        let replies = datagrams.first().map(|datagram| {
            self.membership.receive_over_tcp(sender, datagram, now).unwrap_or_else(|error| {
                self.log.log_rejected_message(source, &error, now);
                Vec::new()
            })
        });
        self.build_datagram_frame(replies.unwrap_or_default())
    }

    /// Publishes and logs the members to which UDP is blocked.
    pub(in crate::gossip) fn report_blocked_udp(&mut self, members: Vec<SocketAddr>) {
        let local_port = self.membership.identity().address.port();
        let is_blocked =
            !members.is_empty() && !self.fallback.is_address_missing.load(Ordering::Relaxed);
        let blocked = is_blocked.then_some(BlockedUdp { local_port, members });
        let before = self.fallback.blocked.send_replace(blocked.clone());
        match (before, blocked) {
            (None, Some(blocked)) => tracing::warn!("{blocked}"),
            (Some(_), None) => tracing::info!(
                "gossip on port {local_port} no longer needs TCP: no live member has UDP blocked"
            ),
            (None, None) | (Some(_), Some(_)) => {}
        }
    }

    fn build_datagram_frame(&self, datagrams: Vec<Vec<u8>>) -> StreamFrame {
        let datagrams = Some(datagrams.into_iter().map(Bytes::from).collect());
        let local = self.membership.identity().clone();
        StreamFrame { datagrams, ..StreamFrame::new(local, self.datacenter.clone()) }
    }
}

impl fmt::Display for BlockedUdp {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let listed = abbreviate_list(&self.members, MEMBERS_LISTED_MAX);
        write!(out, "UDP is blocked between port {} of this agent and {listed}", self.local_port)?;
        out.write_str("; gossip uses TCP until UDP is allowed in both directions")
    }
}

/// Sends one frame on a new connection, and reads the response.
async fn exchange_datagrams_over_tcp(
    to: SocketAddr,
    request: &StreamFrame,
    dialer: &dyn StreamDialer,
    keyring: &Keyring,
) -> FallbackReply {
    let response = timeout(GOSSIP_FALLBACK_TIMEOUT, async {
        let mut stream = dialer.dial(to).await?;
        wire::write_frame(&mut stream, request, keyring).await?;
        wire::read_frame(&mut stream, keyring).await
    });
    match response.await {
        Ok(Ok(StreamFrame { datagrams: Some(datagrams), .. })) => {
            FallbackReply::Datagrams(datagrams.into_iter().map(Vec::from).collect())
        }
        Ok(Ok(_) | Err(_)) | Err(_) => FallbackReply::Failed,
    }
}

/// Maximum number of addresses listed in the blocked-UDP warning.
const MEMBERS_LISTED_MAX: usize = 3;
