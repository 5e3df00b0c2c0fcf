//! Turns query bytes into reply bytes. Every DNS listener calls this module.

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

use crate::clock;
use crate::dns::DnsCatalog;
use crate::dns::caller::DnsCaller;
use crate::dns::explain::log_empty_answer_reason;
use crate::dns::fetch::{FetchResults, PendingQuery, UpstreamFetcher};
use crate::dns::primary::PrimaryState;
use crate::dns::query_metrics::QueryMetrics;
use crate::dns::responder::age::CatalogAge;
use crate::dns::servers::ServerResolver;
use crate::dns::token::DnsToken;
use crate::dns::zone_state::ZoneState;

/// Answers DNS queries from the catalog view, the zones and the settings.
pub(crate) struct DnsResponder {
    pub(in crate::dns) reader: ViewReader,
    /// The ACL token that determines which data DNS clients may see.
    pub(crate) token: DnsToken,
    /// The DNS settings, which are replaced when the configuration is reloaded.
    pub(crate) config: ArcSwap<ResponderConfig>,
    pub(in crate::dns) zones: ZoneState,
    pub(in crate::dns) primary: PrimaryState,
    /// Time since the last contact with the Raft leader. Only updated on servers.
    age: CatalogAge,
    cookie_secret: CookieSecret,
    /// Seeds the random number generator of each listener's worker.
    seed: u64,
    /// Handles queries that need upstream lookups.
    pub(in crate::dns) fetcher: UpstreamFetcher,
    node: NodeName,
}

/// The state needed to answer a batch of queries, loaded once per batch.
pub(crate) struct ResponderSnapshot {
    view: Guard<Arc<View>>,
    /// The permissions of the agent's DNS token.
    acl: Authorizer,
    is_token_resolved: bool,
    config: Guard<Arc<ResponderConfig>>,
    zones: Guard<Arc<ZoneSet>>,
    now: Now,
    /// Time since the catalog was last known to be current.
    age: Duration,
}

impl DnsResponder {
    /// Creates a responder. `rng` seeds record shuffling and the cookie secret.
    pub(crate) fn new(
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
            config: ArcSwap::from_pointee(build_responder_config(config, &forwarder)),
            zones: ZoneState::default(),
            primary: PrimaryState::new(proposer, seed),
            age: CatalogAge::new(),
            cookie_secret,
            seed,
            fetcher: UpstreamFetcher::new(forwarder, servers, datacenters, &node, rng.fork()),
            node,
        };
        responder.refresh_catalog_age();
        responder.rebuild_served_zones(Some(zones));
        responder
    }

    /// Captures the current catalog view, settings, zones and DNS permissions. Hold the result for
    /// one batch of queries only, because it keeps old versions of them in memory.
    pub(crate) fn snapshot(&self) -> ResponderSnapshot {
        let acl = self.token.authorizer();
        ResponderSnapshot {
            view: self.reader.load(),
            is_token_resolved: acl.is_some(),
            acl: acl.unwrap_or_else(Authorizer::deny_all),
            config: self.config.load(),
            zones: self.zones.published.load(),
            now: clock::now(),
            age: self.age(),
        }
    }

    /// Like `snapshot`, but a forwarded query gets the forwarding agent's permissions instead of
    /// those of this agent's DNS token.
    pub(in crate::dns) fn state_with_forwarded_acl(
        &self,
        caller: Option<&DnsCaller>,
    ) -> ResponderSnapshot {
        match caller.and_then(DnsCaller::forwarding_agent_authorizer) {
            Some(acl) => {
                ResponderSnapshot { acl: acl.clone(), is_token_resolved: true, ..self.snapshot() }
            }
            None => self.snapshot(),
        }
    }

    fn age(&self) -> Duration {
        self.fetcher.servers().map_or_else(|| self.age.get(), ServerResolver::age)
    }

    /// Answers one query from local and cached data, writing the reply to `out`.
    pub(crate) fn respond(
        &self,
        snapshot: &ResponderSnapshot,
        incoming: &IncomingQuery<'_>,
        worker: &mut DnsWorker,
        out: &mut Vec<u8>,
    ) -> QueryDisposition {
        if !snapshot.is_token_resolved
            && self.token.is_lookup_due(snapshot.now)
            && !responder::primary::is_signed_update(incoming)
        {
            return QueryDisposition::Fetch(Vec::new());
        }
        let upstream = self.fetcher.results_as_upstream_source(FetchResults::NONE, None);
        match self.respond_with_upstream(snapshot, &upstream, incoming, worker, out) {
            QueryDisposition::Reply(AnswerStats { rcode: ResponseCode::ServFail, .. })
                if self.is_loading_catalog_after_restart() =>
            {
                QueryDisposition::Fetch(Vec::new())
            }
            outgoing => outgoing,
        }
    }

    /// Answers a query for which `respond` returned [`QueryDisposition::Fetch`], waiting for its
    /// upstream lookups.
    pub(crate) async fn resolve_pending_query(
        self: Arc<Self>,
        lookups: Vec<PendingLookup>,
        bytes: Vec<u8>,
        transport: DnsTransport,
        source: SocketAddr,
    ) -> Option<Vec<u8>> {
        let caller = DnsCaller::new(source.ip(), self.config.load().translate_wan_addrs, None);
        let pending = PendingQuery { lookups, bytes: bytes.clone(), transport, source, caller };
        catch_panic_async(self.fetcher.resolve_pending_query(&self, pending)).await.unwrap_or_else(
            |panic| {
                let mut reply = Vec::new();
                let has_reply = matches!(
                    log_panic_and_write_servfail(&panic, &bytes, &mut reply),
                    QueryDisposition::Reply(_)
                );
                has_reply.then_some(reply)
            },
        )
    }

    /// Answers a query forwarded by a client agent or by a server in another datacenter.
    /// # Errors
    /// Returns an RPC refusal if the body is not a query that this server can answer.
    pub(crate) async fn answer_forwarded_query(
        self: &Arc<Self>,
        body: &[u8],
    ) -> Result<Bytes, RpcError> {
        let refused =
            || RpcError::Refused("the agent does not answer this kind of query".to_owned());
        let request = ResolveRequest::from_body(body)?;
        let (query, nonce) = (request.query.clone(), request.nonce);
        self.token.fetch_unless_cached().await;
        let caller = DnsCaller::from_forwarded_request(request, self.token.tokens()).await;
        let (source, transport) = (SocketAddr::new(caller.client, UNKNOWN_PORT), DnsTransport::Tcp);
        let upstream = self.fetcher.results_as_upstream_source(FetchResults::NONE, Some(&caller));
        let incoming = IncomingQuery { bytes: &query, transport, source };
        // Accept forwarded dynamic updates, which are TSIG-signed. Do not accept forwarded zone
        // transfer requests, because the forwarding agent could claim any client address.
        if responder::primary::is_signed_update(&incoming) {
            let mut replies =
                self.start_signed_request_with_nonce(&incoming, nonce).ok_or_else(refused)?.await;
            return replies.next().map(Bytes::from).ok_or_else(refused);
        }
        let is_outdated = !self.reader.load().is_ready()
            || self.config.load().settings.stale_age_max < self.age();
        let reply = match self.fetcher.try_answer_from_available_data(self, &upstream, &incoming) {
            Ok(reply) => reply,
            // Refuse a query that needs a recursor, because the forwarding agent is expected to
            // query its own recursors.
            Err(lookups)
                if lookups.iter().any(|lookup| matches!(lookup, PendingLookup::Recursor(_))) =>
            {
                None
            }
            Err(lookups) => {
                let bytes = query.to_vec();
                let pending = PendingQuery { lookups, bytes, transport, source, caller };
                self.fetcher.resolve_pending_query(self, pending).await
            }
        };
        // If the query failed while this server's catalog is missing or too stale, refuse the RPC.
        // The forwarding agent then tries another server or uses a cached answer, whereas it would
        // pass a SERVFAIL on to its DNS client.
        if is_outdated && reply.as_deref().is_some_and(is_servfail) {
            return Err(RpcError::Refused("this server has no current catalog".to_owned()));
        }
        reply.map(Bytes::from).ok_or_else(refused)
    }

    /// Answers one query from `snapshot` and the results in `upstream`, writing the reply to `out`.
    pub(crate) fn respond_with_upstream(
        &self,
        snapshot: &ResponderSnapshot,
        upstream: &dyn UpstreamSource,
        incoming: &IncomingQuery<'_>,
        worker: &mut DnsWorker,
        out: &mut Vec<u8>,
    ) -> QueryDisposition {
        let context = self.query_context(snapshot, upstream);
        // A panic caused by one query must not kill the thread that answers the others.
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
                log_panic_and_write_servfail(&panic, incoming.bytes, out)
            }
        }
    }

    pub(in crate::dns) fn query_context<'a>(
        &'a self,
        snapshot: &'a ResponderSnapshot,
        upstream: &'a dyn UpstreamSource,
    ) -> QueryContext<'a> {
        QueryContext {
            view: &snapshot.view,
            acl: &snapshot.acl,
            is_token_resolved: snapshot.is_token_resolved,
            tokens: self.token.tokens(),
            config: &snapshot.config,
            now: snapshot.now,
            age: snapshot.age,
            cookie_secret: self.cookie_secret,
            zones: &snapshot.zones,
            upstream,
        }
    }

    /// Creates the reusable state with which one listener answers queries, such as its answer cache
    /// and random number generator.
    pub(crate) fn new_worker(&self) -> DnsWorker {
        // All listeners can use the same seed, because shuffling only has to be uniform, not
        // unpredictable.
        DnsWorker::new(fastrand::Rng::with_seed(self.seed))
    }

    /// Creates the metrics for one listener.
    pub(crate) fn new_metrics(&self, transport: DnsTransport) -> QueryMetrics {
        QueryMetrics::new(transport, &self.node)
    }

    /// Replaces the settings and zones that queries are answered from.
    pub(crate) fn replace_settings_and_zones(&self, mut config: DnsConfig, zones: ZoneSet) {
        // The agent's services keep their locality until a restart, so the agent must keep it too.
        let locality = self.config.load().settings.selection.locality.clone();
        Arc::make_mut(&mut config.settings.selection).locality = locality;
        let config = build_responder_config(config, self.fetcher.forwarder());
        self.config.rcu(|old| config.with_duplicate_cluster(old.is_duplicate_cluster()));
        self.rebuild_served_zones(Some(zones));
        self.primary.reconfigured.notify_one();
    }

    /// Sets whether negative answers from the catalog become SERVFAIL. Replacing the settings also
    /// clears the answer caches.
    pub(crate) fn set_duplicate_cluster(&self, is_duplicate: bool) {
        self.config.rcu(|old| old.with_duplicate_cluster(is_duplicate));
    }
}

/// Returns whether a complete reply has an error rcode or an empty answer section.
fn is_negative_answer(stats: &AnswerStats, reply: &[u8]) -> bool {
    // RFC 1035 §4.1.1: ANCOUNT is the seventh and eighth octets of the header.
    !stats.is_truncated
        && (stats.rcode != ResponseCode::NoError || reply.get(6..8) == Some(&[0, 0]))
}

fn is_servfail(reply: &[u8]) -> bool {
    // RFC 1035 §4.1.1: RCODE is the low four bits of the fourth octet.
    reply.get(3).is_some_and(|flags| flags & 0x0f == ResponseCode::ServFail.low())
}

/// Builds the responder's configuration. Recursion is enabled only if there are recursors.
fn build_responder_config(config: DnsConfig, forwarder: &Forwarder) -> ResponderConfig {
    ResponderConfig::new(DnsConfig { is_recursive: forwarder.has_recursors(), ..config })
}

/// Source port assumed for a DNS client whose real port is unknown, as in a forwarded query. Any
/// nonzero value works.
pub(in crate::dns) const UNKNOWN_PORT: u16 = 53;

/// Logs and counts a panic caused by a query, and writes a SERVFAIL reply.
fn log_panic_and_write_servfail(
    panic: &CaughtPanic,
    query: &[u8],
    out: &mut Vec<u8>,
) -> QueryDisposition {
    metrics::counter!("lictor.dns.panics").increment(1);
    let CaughtPanic { reason, location } = panic;
    tracing::error!(
        reason,
        place = location,
        ?query,
        "a DNS query panicked; please report it with this line"
    );
    write_servfail(query, out)
}

/// Writes a minimal SERVFAIL reply: the query's header with QR set and all sections empty.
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
        is_failing_open: false,
    })
}

#[cfg(test)]
mod tests;
