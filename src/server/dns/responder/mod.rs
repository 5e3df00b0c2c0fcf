//! Query bytes → reply bytes: what every DNS listener calls.

mod age;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use bytes::Bytes;
use hickory_proto::op::ResponseCode;
use lictor_base::model::dns_config::DnsConfig;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;
use lictor_base::supervise::{CaughtPanic, catch_panic, catch_panic_async};
use lictor_cluster::remote::ResolveRequest;
use lictor_dns::forward::Forwarder;
use lictor_dns::responder::upstream::{PendingLookup, UpstreamSource};
use lictor_dns::responder::{
    self, AnswerStats, CookieSecret, DnsTransport, DnsWorker, IncomingQuery, QueryContext,
    QueryDisposition, ResponderConfig,
};
use lictor_dns::zone::ZoneSet;
use lictor_state::acl::{Authorizer, TokenResolver};
use lictor_state::catalog::View;
use lictor_state::cluster::RpcError;
use lictor_state::publish::ViewReader;
use tracing::Level;

use crate::server::clock;
use crate::server::dns::DnsCatalog;
use crate::server::dns::caller::DnsCaller;
use crate::server::dns::explain::log_empty_answer_reason;
use crate::server::dns::fetch::{FetchResults, PendingQuery, UpstreamFetcher};
use crate::server::dns::primary::PrimaryState;
use crate::server::dns::query_metrics::QueryMetrics;
use crate::server::dns::responder::age::CatalogAge;
use crate::server::dns::servers::ServerResolver;
use crate::server::dns::token::DnsToken;
use crate::server::dns::zone_state::ZoneState;

/// The View and the settings that answers are made of.
pub(in crate::server) struct DnsResponder {
    pub(in crate::server::dns) reader: ViewReader,
    /// Says what clients may see.
    pub(in crate::server) token: DnsToken,
    /// The settings; a reload swaps them.
    pub(in crate::server) config: ArcSwap<ResponderConfig>,
    pub(in crate::server::dns) zones: ZoneState,
    pub(in crate::server::dns) primary: PrimaryState,
    /// At a server: how long ago the catalog was last known to be current.
    age: CatalogAge,
    /// What cookies are made with.
    cookie_secret: CookieSecret,
    /// What the listeners' generators start from.
    seed: u64,
    /// Answers what needs others.
    pub(in crate::server::dns) fetcher: UpstreamFetcher,
    node: NodeName,
}

/// All that a batch of answers is made of, loaded once.
pub(in crate::server) struct ResponderSnapshot {
    view: Guard<Arc<View>>,
    /// What the agent's token may see of it.
    acl: Authorizer,
    /// Whether a server has to say that first.
    needs_token_lookup: bool,
    config: Guard<Arc<ResponderConfig>>,
    zones: Guard<Arc<ZoneSet>>,
    now: Now,
    /// How long ago the catalog was last known to be current.
    age: Duration,
}

impl DnsResponder {
    /// A front whose shuffles and cookies come from `rng`.
    pub(in crate::server) fn new(
        catalog: DnsCatalog,
        tokens: Arc<dyn TokenResolver>,
        config: DnsConfig,
        zones: ZoneSet,
        forwarder: Arc<Forwarder>,
        rng: &mut fastrand::Rng,
    ) -> Self {
        let (reader, servers, datacenters, proposer) = match catalog {
            DnsCatalog::Local(reader, datacenters, proposer) => {
                (reader, None, datacenters, proposer)
            }
            DnsCatalog::Cached(cache) => {
                (cache.reader(), Some(ServerResolver::new(cache)), None, None)
            }
        };
        let cookie_secret = CookieSecret(rng.u128(..).to_ne_bytes());
        let (node, seed) = (config.node.clone(), rng.u64(..));
        let responder = Self {
            reader,
            token: DnsToken::new(tokens),
            config: ArcSwap::from_pointee(effective_config(config, &forwarder)),
            zones: ZoneState::default(),
            primary: PrimaryState::new(proposer, seed),
            age: CatalogAge::new(),
            cookie_secret,
            seed,
            fetcher: UpstreamFetcher::new(forwarder, servers, datacenters, &node, rng.fork()),
            node,
        };
        responder.publish_zones(Some(zones));
        responder
    }

    /// What is known now. Hold it for one batch: it keeps old state alive.
    pub(in crate::server) fn snapshot(&self) -> ResponderSnapshot {
        let now = clock::now();
        let (acl, needs_token_lookup) = self.token.current_authorizer(now);
        ResponderSnapshot {
            view: self.reader.load(),
            acl,
            needs_token_lookup,
            config: self.config.load(),
            zones: self.zones.published.load(),
            now,
            age: self.age(),
        }
    }

    /// The same, with the rights of a caller that has its own.
    pub(in crate::server::dns) fn snapshot_for(
        &self,
        caller: Option<&DnsCaller>,
    ) -> ResponderSnapshot {
        match caller.and_then(DnsCaller::delegated_acl) {
            Some(acl) => ResponderSnapshot { acl: acl.clone(), ..self.snapshot() },
            None => self.snapshot(),
        }
    }

    fn age(&self) -> Duration {
        self.fetcher.servers().map_or_else(|| self.age.get(), ServerResolver::age)
    }

    /// Makes the answer to one query, into `out`, of what is known.
    pub(in crate::server) fn respond(
        &self,
        snapshot: &ResponderSnapshot,
        incoming: &IncomingQuery<'_>,
        worker: &mut DnsWorker,
        out: &mut Vec<u8>,
    ) -> QueryDisposition {
        if snapshot.needs_token_lookup && !responder::primary::is_signed_update(incoming) {
            return QueryDisposition::Fetch(Vec::new());
        }
        let upstream = self.fetcher.upstream_source(FetchResults::NONE, None);
        match self.respond_with(snapshot, &upstream, incoming, worker, out) {
            QueryDisposition::Reply(AnswerStats { rcode: ResponseCode::ServFail, .. })
                if self.is_loading_stored_catalog() =>
            {
                QueryDisposition::Fetch(Vec::new())
            }
            outgoing => outgoing,
        }
    }

    /// Makes the answer to a query that [`QueryDisposition::Fetch`] came of. Takes a time.
    pub(in crate::server) async fn resolve_pending(
        self: Arc<Self>,
        lookups: Vec<PendingLookup>,
        bytes: Vec<u8>,
        transport: DnsTransport,
        source: SocketAddr,
    ) -> Option<Vec<u8>> {
        let caller = DnsCaller::new(source.ip(), self.config.load().translate_wan_addrs, None);
        let pending = PendingQuery { lookups, bytes: bytes.clone(), transport, source, caller };
        catch_panic_async(self.fetcher.resolve_pending(&self, pending)).await.unwrap_or_else(
            |panic| {
                let mut reply = Vec::new();
                let has_reply =
                    matches!(handle_panic(&panic, &bytes, &mut reply), QueryDisposition::Reply(_));
                has_reply.then_some(reply)
            },
        )
    }

    /// Answers a query that an agent which is no server passes on, or a server of another datacenter.
    ///
    /// # Errors
    /// A refusal, where the body is no query that can be answered from here.
    pub(in crate::server) async fn answer_forwarded(
        self: &Arc<Self>,
        body: &[u8],
    ) -> Result<Bytes, RpcError> {
        let refused = || RpcError::Refused("such a query is not answered".to_owned());
        let request = ResolveRequest::from_body(body)?;
        let (query, nonce) = (request.query.clone(), request.nonce);
        self.token.ensure_resolved().await;
        let caller = DnsCaller::from_request(request, self.token.tokens()).await;
        let (source, transport) = (SocketAddr::new(caller.client, UNKNOWN_PORT), DnsTransport::Tcp);
        let upstream = self.fetcher.upstream_source(FetchResults::NONE, Some(&caller));
        let incoming = IncomingQuery { bytes: &query, transport, source };
        // No transfer comes this way: the agent could name any client.
        if responder::primary::is_signed_update(&incoming) {
            let mut replies = self.start_with_nonce(&incoming, nonce).ok_or_else(refused)?.await;
            return replies.next().map(Bytes::from).ok_or_else(refused);
        }
        let is_outdated = !self.reader.load().is_ready()
            || self.config.load().settings.stale_age_max < self.age();
        let reply = match self.fetcher.try_answer(self, &upstream, &incoming) {
            Ok(reply) => reply,
            // Agents ask their own recursors.
            Err(lookups)
                if lookups.iter().any(|lookup| matches!(lookup, PendingLookup::Recursor(_))) =>
            {
                None
            }
            Err(lookups) => {
                let bytes = query.to_vec();
                let pending = PendingQuery { lookups, bytes, transport, source, caller };
                self.fetcher.resolve_pending(self, pending).await
            }
        };
        // SERVFAIL would reach the client. After a refusal, the agent asks another server or repeats an earlier answer.
        if is_outdated && reply.as_deref().is_some_and(is_servfail) {
            return Err(RpcError::Refused("this server has no current catalog".to_owned()));
        }
        reply.map(Bytes::from).ok_or_else(refused)
    }

    /// Makes the answer to one query, into `out`, of what is known and what others said.
    pub(in crate::server) fn respond_with(
        &self,
        snapshot: &ResponderSnapshot,
        upstream: &dyn UpstreamSource,
        incoming: &IncomingQuery<'_>,
        worker: &mut DnsWorker,
        out: &mut Vec<u8>,
    ) -> QueryDisposition {
        let context = self.query_context(snapshot, upstream);
        // A bug that one query finds must not take the thread that others are answered by.
        match catch_panic(|| responder::respond(&context, incoming, worker, out)) {
            Ok(outgoing) => {
                if let QueryDisposition::Reply(stats) = &outgoing
                    && is_negative_answer(stats, out)
                    && tracing::enabled!(Level::DEBUG)
                {
                    log_empty_answer_reason(&context, incoming);
                }
                outgoing
            }
            Err(panic) => {
                *worker = self.new_worker();
                handle_panic(&panic, incoming.bytes, out)
            }
        }
    }

    pub(in crate::server::dns) fn query_context<'a>(
        &'a self,
        snapshot: &'a ResponderSnapshot,
        upstream: &'a dyn UpstreamSource,
    ) -> QueryContext<'a> {
        QueryContext {
            view: &snapshot.view,
            acl: &snapshot.acl,
            tokens: self.token.tokens(),
            config: &snapshot.config,
            now: snapshot.now,
            age: snapshot.age,
            cookie_secret: self.cookie_secret,
            zones: &snapshot.zones,
            upstream,
        }
    }

    /// A worker for one listener.
    pub(in crate::server) fn new_worker(&self) -> DnsWorker {
        // Listeners may share a sequence: shuffles need to be even, not secret.
        DnsWorker::new(fastrand::Rng::with_seed(self.seed))
    }

    /// Counts what a listener answers.
    pub(in crate::server) fn new_metrics(&self, transport: DnsTransport) -> QueryMetrics {
        QueryMetrics::new(transport, &self.node)
    }

    /// Answers by these settings and from these zones from now on.
    pub(in crate::server) fn configure(&self, config: DnsConfig, zones: ZoneSet) {
        let config = effective_config(config, self.fetcher.forwarder());
        self.config.store(Arc::new(config));
        self.publish_zones(Some(zones));
        self.primary.reconfigured.notify_one();
    }
}

/// Whether an answer holds no record that was asked for.
fn is_negative_answer(stats: &AnswerStats, reply: &[u8]) -> bool {
    // RFC 1035 §4.1.1: the number of answers stands in the seventh and eighth octet.
    !stats.is_truncated
        && (stats.rcode != ResponseCode::NoError || reply.get(6..8) == Some(&[0, 0]))
}

fn is_servfail(reply: &[u8]) -> bool {
    // RFC 1035 §4.1.1: RCODE is the low half of the fourth octet.
    reply.get(3).is_some_and(|flags| flags & 0x0f == ResponseCode::ServFail.low())
}

/// The settings as they take effect: whether others are asked depends on whether there are any.
fn effective_config(config: DnsConfig, forwarder: &Forwarder) -> ResponderConfig {
    ResponderConfig::new(DnsConfig { is_recursive: forwarder.has_recursors(), ..config })
}

/// The port of clients whose own one is not known: any but 0 would do.
pub(in crate::server::dns) const UNKNOWN_PORT: u16 = 53;

/// Counts and tells of a query that met a bug, and answers it.
fn handle_panic(panic: &CaughtPanic, query: &[u8], out: &mut Vec<u8>) -> QueryDisposition {
    metrics::counter!("lictor.dns.panics").increment(1);
    let CaughtPanic { reason, location } = panic;
    tracing::error!(
        reason,
        place = location,
        ?query,
        "a DNS query met a bug; please report it with this line"
    );
    write_servfail(query, out)
}

/// The shortest way to say that we failed: the query's head with QR and SERVFAIL.
pub(super) fn write_servfail(query: &[u8], out: &mut Vec<u8>) -> QueryDisposition {
    let Some([id_high, id_low, flags, ..]) = query.get(..12) else {
        return QueryDisposition::Ignore;
    };
    let (response, opcode_and_rd, code) = (0x80, flags & 0x79, 2);
    out.clear();
    out.extend([*id_high, *id_low, response | opcode_and_rd, code, 0, 0, 0, 0, 0, 0, 0, 0]);
    QueryDisposition::Reply(AnswerStats {
        qtype: None,
        rcode: ResponseCode::ServFail,
        is_truncated: false,
        is_cached: false,
        is_stale: false,
    })
}

#[cfg(test)]
mod tests;
