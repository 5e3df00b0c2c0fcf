//! Routes each DNS message to the part that answers it. No part calls one above it.
//!
//! ```text
//!   listeners ─► DnsHandler ─► DnsPrimary ─► PendingResolver ─► DnsResponder ─► UpstreamFetcher
//!                              (signed, updates,  (must wait)    (local data)
//!                               transfers)
//! ```

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hickory_proto::op::{Message, ResponseCode};
use lictor_cluster::remote::{ResolveRequest, prepend_revision};
use lictor_dns::responder::primary::is_signed_update;
use lictor_dns::responder::query::QueryOptions;
use lictor_dns::responder::upstream::PendingLookup;
use lictor_dns::responder::{
    AnswerStats, DnsTransport, DnsWorker, IncomingQuery, QueryDisposition, build_query,
};
use lictor_state::cluster::RpcError;

use crate::dns::caller::DnsCaller;
use crate::dns::fetch::FetchResults;
use crate::dns::pending::{OwnedQuery, PendingResolver, Prerequisite};
use crate::dns::primary::{DnsPrimary, DnsReplies};
use crate::dns::responder::{DnsResponder, ResponderSnapshot, UNKNOWN_PORT};

/// The entry point for DNS messages. Clones share the same state.
#[derive(Clone)]
pub(crate) struct DnsHandler {
    pub(crate) responder: Arc<DnsResponder>,
    pending: Arc<PendingResolver>,
    pub(super) primary: Arc<DnsPrimary>,
}

/// What a listener must do with a message.
pub(crate) enum MessageOutcome {
    /// Send the reply in the output buffer.
    Reply(AnswerStats),
    /// Send the replies when the future completes, without delaying other messages.
    Deferred(BoxFuture<'static, DnsReplies>),
    /// Too many signed messages and transfers are in progress.
    Overloaded,
    Ignore,
}

impl DnsHandler {
    pub(crate) fn new(responder: DnsResponder, rng: &mut fastrand::Rng) -> Self {
        let responder = Arc::new(responder);
        let pending = Arc::new(PendingResolver::new(&responder, rng.fork()));
        let primary = Arc::new(DnsPrimary::new(&responder, &pending, rng.u64(..)));
        Self { responder, pending, primary }
    }

    /// Answers a message from local and cached data if possible, writing the reply to `out`.
    pub(crate) fn handle(
        &self,
        snapshot: &ResponderSnapshot,
        incoming: &IncomingQuery<'_>,
        worker: &mut DnsWorker,
        out: &mut Vec<u8>,
    ) -> MessageOutcome {
        let responder = &*self.responder;
        if !snapshot.is_token_resolved
            && responder.token.is_lookup_due(snapshot.now)
            && !is_signed_update(incoming)
        {
            return self.defer(incoming, Prerequisite::TokenAndCatalog);
        }
        let upstream = responder.fetcher.results_as_upstream_source(FetchResults::NONE, None);
        // Hiding the cache defers only the queries that need it, and not those for other domains.
        let hidden = snapshot.is_awaiting_refresh.then(|| responder.snapshot_without_catalog());
        let snapshot = hidden.as_ref().unwrap_or(snapshot);
        match responder.respond(snapshot, &upstream, incoming, worker, out) {
            QueryDisposition::Reply(AnswerStats { rcode: ResponseCode::ServFail, .. })
                if hidden.is_some()
                    || responder.age.is_loading_catalog_after_restart(&snapshot.view) =>
            {
                self.defer(incoming, Prerequisite::TokenAndCatalog)
            }
            QueryDisposition::Reply(stats) => MessageOutcome::Reply(stats),
            QueryDisposition::Fetch(lookups) => {
                self.defer(incoming, Prerequisite::Lookups(lookups))
            }
            QueryDisposition::ForPrimary => self
                .primary
                .start_request(incoming)
                .map_or(MessageOutcome::Overloaded, MessageOutcome::Deferred),
            QueryDisposition::Ignore => MessageOutcome::Ignore,
        }
    }

    fn defer(&self, incoming: &IncomingQuery<'_>, prerequisite: Prerequisite) -> MessageOutcome {
        let pending = Arc::clone(&self.pending);
        let query = OwnedQuery::from_incoming(incoming);
        let replies =
            async move { pending.resolve(&query.as_incoming(), prerequisite).await.into() };
        MessageOutcome::Deferred(Box::pin(replies))
    }

    /// Answers a query forwarded by a client agent or by a server in another datacenter.
    /// # Errors
    /// Returns an RPC refusal if the body is not a query that this server can answer.
    pub(crate) async fn answer_forwarded_query(&self, body: &[u8]) -> Result<Bytes, RpcError> {
        let refused =
            || RpcError::Refused("the agent does not answer this kind of query".to_owned());
        let responder = &*self.responder;
        let request = ResolveRequest::from_body(body)?;
        let query = request.query.clone();
        let nonce = request.nonce;
        let wants_revision = request.wants_revision;
        responder.token.fetch_unless_cached().await;
        let caller = DnsCaller::from_forwarded_request(request, responder.token.tokens()).await;
        let source = SocketAddr::new(caller.client, UNKNOWN_PORT);
        let transport = DnsTransport::Tcp;
        let incoming = IncomingQuery { bytes: &query, transport, source };
        // Accept forwarded dynamic updates, which are TSIG-signed. Do not accept forwarded zone
        // transfer requests, because the forwarding agent could claim any client address.
        if is_signed_update(&incoming) {
            let mut replies =
                self.primary.start_request_with_nonce(&incoming, nonce).ok_or_else(refused)?.await;
            return replies.next().map(Bytes::from).ok_or_else(refused);
        }
        let is_outdated = !responder.reader.load().is_ready()
            || responder.config.load().settings.stale_age_max < responder.age();
        let mut revision = wants_revision.then(|| responder.reader.load().revision());
        let reply = match self.pending.try_answer(&incoming, &caller, FetchResults::NONE) {
            Ok(reply) => reply,
            // Refuse a query that needs a recursor, because the forwarding agent is expected to
            // query its own recursors.
            Err(lookups)
                if lookups.iter().any(|lookup| matches!(lookup, PendingLookup::Recursor(_))) =>
            {
                None
            }
            Err(lookups) => {
                // Another datacenter's reply does not depend on this server's catalog.
                revision.take_if(|_| {
                    lookups.iter().all(|it| matches!(it, PendingLookup::Datacenter(..)))
                });
                self.pending
                    .resolve_for_caller(&incoming, Prerequisite::Lookups(lookups), &caller)
                    .await
            }
        };
        // If the query failed while this server's catalog is missing or too stale, refuse the RPC.
        // The forwarding agent then tries another server or uses a cached answer, whereas it would
        // pass a SERVFAIL on to its DNS client.
        if is_outdated && reply.as_deref().is_some_and(is_servfail) {
            return Err(RpcError::Refused("this server has no current catalog".to_owned()));
        }
        let reply = reply.ok_or_else(refused)?;
        Ok(revision.map(|it| prepend_revision(it, &reply)).unwrap_or(reply).into())
    }

    /// Returns whether a local client would get no address for `host`.
    pub(crate) async fn is_unresolvable(&self, host: &str) -> bool {
        for qtype in ["A", "AAAA"] {
            let Ok(bytes) = build_query(host, qtype, &QueryOptions::default(), 0) else { break };
            let source = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), UNKNOWN_PORT);
            let query = IncomingQuery { bytes: &bytes, transport: DnsTransport::Tcp, source };
            let reply = self.pending.resolve(&query, Prerequisite::Lookups(Vec::new())).await;
            let reply = reply.and_then(|it| Message::from_vec(&it).ok());
            if reply
                .is_none_or(|it| it.answers.iter().any(|record| record.record_type().is_ip_addr()))
            {
                return false;
            }
        }
        true
    }

    /// Handles a message as a listener does. Returns the first reply, and whether it was deferred.
    #[cfg(test)]
    pub(crate) async fn exchange(&self, incoming: &IncomingQuery<'_>) -> Option<(Vec<u8>, bool)> {
        let responder = &self.responder;
        let mut reply = Vec::new();
        let outcome = self.handle(
            &responder.snapshot(),
            incoming,
            &mut responder.new_recording_worker(),
            &mut reply,
        );
        match outcome {
            MessageOutcome::Reply(_) => Some((reply, false)),
            MessageOutcome::Deferred(replies) => Some((replies.await.next()?, true)),
            MessageOutcome::Overloaded | MessageOutcome::Ignore => None,
        }
    }
}

fn is_servfail(reply: &[u8]) -> bool {
    // RFC 1035 §4.1.1: RCODE is the low four bits of the fourth octet.
    reply.get(3).is_some_and(|flags| flags & 0x0f == ResponseCode::ServFail.low())
}
