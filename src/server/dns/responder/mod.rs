//! Turns query bytes into reply bytes. Every DNS listener calls this module.

mod age;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use hickory_proto::op::ResponseCode;
use lictor_base::model::config::dns::{AnswerFormat, DnsConfig};
use lictor_base::model::name::NodeName;
use lictor_base::model::report::consumers::{ConsumerLog, LookupProtocol, LookupRecorder};
use lictor_base::model::time::Now;
use lictor_base::supervise::{CaughtPanic, catch_panic};
use lictor_cluster::remote::PrefetchState;
use lictor_dns::forward::Forwarder;
use lictor_dns::responder::upstream::UpstreamSource;
use lictor_dns::responder::{
    self, AnswerStats, CookieSecret, DnsTransport, DnsWorker, IncomingQuery, QueryContext,
    QueryDisposition, ResponderConfig,
};
use lictor_dns::zone::ZoneSet;
use lictor_state::acl::{Authorizer, TokenResolver};
use lictor_state::audit::Auditor;
use lictor_state::catalog::View;
use lictor_state::cluster::Proposer;
use lictor_state::publish::ViewReader;
use tokio::sync::Notify;
use tracing::Level;

use crate::clock;
use crate::dns::DnsCatalog;
use crate::dns::caller::{DnsCaller, ForwardedCaller};
use crate::dns::explain::{log_empty_answer_reason, log_query};
use crate::dns::fetch::UpstreamFetcher;
use crate::dns::overlay::{DnsOverlay, OverlayInputs};
use crate::dns::query_metrics::QueryMetrics;
use crate::dns::responder::age::CatalogAge;
use crate::dns::servers::ServerResolver;
use crate::dns::token::DnsToken;
use crate::dns::zone_state::ZoneState;

/// Answers DNS queries from the catalog view, the zones and the settings.
pub(crate) struct DnsResponder {
    pub(in crate::dns) reader: ViewReader,
    pub(crate) overlay: Arc<DnsOverlay>,
    /// The ACL token that determines which data DNS clients may see.
    pub(crate) token: DnsToken,
    /// The DNS settings, which are replaced when the configuration is reloaded.
    pub(crate) config: Arc<ArcSwap<ResponderConfig>>,
    /// Notified after a reload, for a task that sleeps while its feature is not configured.
    pub(in crate::dns) reconfigured: Notify,
    pub(crate) zones: Arc<ZoneState>,
    /// `None` on a client agent.
    pub(in crate::dns) proposer: Option<Arc<dyn Proposer>>,
    /// Time since the last contact with the Raft leader. Only updated on servers.
    pub(in crate::dns) age: CatalogAge,
    cookie_secret: CookieSecret,
    /// Seeds the random number generator of each listener's worker.
    seed: u64,
    /// Performs upstream lookups, and provides their cached results.
    pub(in crate::dns) fetcher: UpstreamFetcher,
    pub(in crate::dns) node: NodeName,
    /// `None` if consumers are not tracked.
    pub(in crate::dns) consumers: Option<Arc<ConsumerLog>>,
    pub(in crate::dns) auditor: Option<Arc<Auditor>>,
}

/// The state needed to answer a batch of queries, loaded once per batch.
pub(crate) struct ResponderSnapshot {
    pub(in crate::dns) view: Guard<Arc<View>>,
    /// The permissions of the agent's DNS token.
    acl: Authorizer,
    pub(in crate::dns) is_token_resolved: bool,
    /// Whether `view` comes from a client agent's cache file, and queries should wait for a server.
    pub(in crate::dns) is_awaiting_refresh: bool,
    config: Guard<Arc<ResponderConfig>>,
    zones: Guard<Arc<ZoneSet>>,
    pub(in crate::dns) now: Now,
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
        let node = config.node.clone();
        let seed = rng.u64(..);
        let config = Arc::new(ArcSwap::from_pointee(build_responder_config(config, &forwarder)));
        let cache = servers.as_ref().map(|servers| servers.cache.clone());
        Self {
            overlay: Arc::new(DnsOverlay::new(node.clone(), Arc::clone(&tokens), cache)),
            token: DnsToken::new(tokens),
            reconfigured: Notify::new(),
            zones: Arc::new(ZoneState::new(&reader, &config, zones)),
            age: CatalogAge::new(&reader, proposer.clone()),
            fetcher: UpstreamFetcher::new(forwarder, servers, datacenters),
            reader,
            config,
            proposer,
            cookie_secret,
            seed,
            node,
            consumers: None,
            auditor: None,
        }
    }

    /// Captures the current catalog view, settings, zones and DNS permissions. Hold the result for
    /// one batch of queries only, because it keeps old versions of them in memory.
    pub(crate) fn snapshot(&self) -> ResponderSnapshot {
        // The order matters. The local view is dropped only after a sync has changed the catalog,
        // the baseline is set before failures arrive, and a token is unknown until the view is ready.
        let is_awaiting_refresh =
            self.fetcher.servers().is_some_and(|it| it.cache.is_awaiting_first_refresh());
        let local = self.overlay.unsynced_local_view();
        let mut view = self.reader.load();
        let now = clock::now();
        let (age, baseline) = match self.fetcher.servers() {
            Some(servers) => servers.cache.age_and_outage_baseline(),
            None => (self.age.get(now), None),
        };
        if local.is_some() || baseline.is_some() {
            let inputs = OverlayInputs { view: Guard::into_inner(view), local, baseline };
            view = Guard::from_inner(self.overlay.view(inputs));
        }
        let acl = self.token.authorizer();
        ResponderSnapshot {
            view,
            is_token_resolved: acl.is_some(),
            is_awaiting_refresh,
            acl: acl.unwrap_or_else(Authorizer::deny_all),
            config: self.config.load(),
            zones: self.zones.published.load(),
            now,
            age,
        }
    }

    /// Like `snapshot`, for zone transfers: all servers must send the same records for one serial.
    pub(in crate::dns) fn snapshot_without_overlay(&self) -> ResponderSnapshot {
        ResponderSnapshot { view: self.reader.load(), ..self.snapshot() }
    }

    /// Like `snapshot`, but every query that needs the catalog gets SERVFAIL.
    pub(in crate::dns) fn snapshot_without_catalog(&self) -> ResponderSnapshot {
        ResponderSnapshot {
            view: Guard::from_inner(Arc::new(View::not_ready())),
            ..self.snapshot()
        }
    }

    /// After a restart, waits a limited time for the stored catalog or the cache to become current.
    pub(in crate::dns) async fn wait_for_catalog(&self) {
        match self.fetcher.servers() {
            Some(servers) => servers.cache.wait_for_first_refresh().await,
            None => self.age.wait_until_catalog_loaded().await,
        }
    }

    /// Like `snapshot`, but a forwarded query gets the forwarding agent's permissions, domains,
    /// TTLs and answer limits.
    pub(in crate::dns) fn snapshot_for_caller(&self, caller: &DnsCaller) -> ResponderSnapshot {
        let mut snapshot = self.snapshot();
        if let Some(acl) = caller.forwarding_agent_authorizer() {
            snapshot.acl = acl.clone();
            snapshot.is_token_resolved = true;
        }
        if let Some(format) =
            caller.forwarding_agent_format().filter(|it| **it != snapshot.config.answer_format)
        {
            snapshot.config = Guard::from_inner(Arc::new(snapshot.config.for_client_agent(format)));
        }
        snapshot
    }

    /// Returns the settings that a client agent sends with its queries, or `None` on a server.
    pub(crate) fn forwarded_format(&self) -> Option<Arc<AnswerFormat>> {
        self.fetcher.servers().map(|_| Arc::clone(&self.config.load().answer_format))
    }

    /// Describes `caller` to a server, with this agent's permissions unless it has its own.
    pub(in crate::dns) fn to_forwarded_caller(&self, caller: &DnsCaller) -> ForwardedCaller {
        caller.to_forwarded(
            self.token.tokens(),
            &self.config.load().settings.selection,
            self.forwarded_format(),
        )
    }

    pub(in crate::dns) fn age(&self) -> Duration {
        self.fetcher.servers().map_or_else(|| self.age.get(clock::now()), ServerResolver::age)
    }

    pub(crate) fn recursor_notice(&self) -> Option<String> {
        self.fetcher.forwarder().notice()
    }

    /// Returns whether this agent has prefetched all services, or `None` on a server.
    pub(crate) fn prefetch_state(&self) -> Option<PrefetchState> {
        self.fetcher.servers().map(|servers| servers.cache.prefetch_state())
    }

    /// Answers one query from `snapshot` and the results in `upstream`, writing the reply to `out`.
    pub(crate) fn respond(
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
                    && tracing::enabled!(Level::DEBUG)
                {
                    log_query(incoming, stats);
                    if is_negative_answer(stats, out) {
                        log_empty_answer_reason(&context, incoming);
                    }
                }
                outgoing
            }
            Err(panic) => {
                worker.recorder = std::mem::replace(worker, self.new_worker()).recorder;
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

    /// Like `new_worker`, for queries that count as lookups by consumers.
    pub(crate) fn new_recording_worker(&self) -> DnsWorker {
        let mut worker = self.new_worker();
        worker.recorder =
            self.consumers.clone().map(|log| LookupRecorder::new(log, LookupProtocol::Dns));
        worker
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
        self.zones.rebuild(Some(zones));
        self.reconfigured.notify_one();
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

/// Builds the responder's configuration. Recursion is enabled only if there are recursors.
fn build_responder_config(config: DnsConfig, forwarder: &Forwarder) -> ResponderConfig {
    ResponderConfig::new(DnsConfig { is_recursive: forwarder.has_recursors(), ..config })
}

/// Source port assumed for a DNS client whose real port is unknown, as in a forwarded query. Any
/// nonzero value works.
pub(in crate::dns) const UNKNOWN_PORT: u16 = 53;

/// Logs and counts a panic caused by a query, and writes a SERVFAIL reply.
pub(super) fn log_panic_and_write_servfail(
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
    let response = 0x80;
    let opcode_and_rd = flags & 0x79;
    let code = 2;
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
