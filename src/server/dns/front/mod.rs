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
use crate::server::dns::all_zones::AllZones;
use crate::server::dns::caller::Caller;
use crate::server::dns::explain::tell_reason;
use crate::server::dns::fetch::{FetchedFacts, Fetcher, WaitingQuery};
use crate::server::dns::front::age::CatalogAge;
use crate::server::dns::meter::Meter;
use crate::server::dns::primary::Primary;
use crate::server::dns::servers::DnsServers;
use crate::server::dns::token::DnsToken;

/// The View and the settings that answers are made of.
pub(in crate::server) struct Front {
    pub(in crate::server::dns) reader: ViewReader,
    /// Says what clients may see.
    pub(in crate::server) token: DnsToken,
    /// The settings; a reload swaps them.
    pub(in crate::server) config: ArcSwap<ResponderConfig>,
    pub(in crate::server::dns) zones: AllZones,
    pub(in crate::server::dns) primary: Primary,
    /// At a server: how long ago the catalog was last known to be current.
    age: CatalogAge,
    /// What cookies are made with.
    cookie_secret: CookieSecret,
    /// What the listeners' generators start from.
    seed: u64,
    /// Answers what needs others.
    pub(in crate::server::dns) fetcher: Fetcher,
    node: NodeName,
}

/// All that a batch of answers is made of, loaded once.
pub(in crate::server) struct Moment {
    view: Guard<Arc<View>>,
    /// What the agent's token may see of it.
    acl: Authorizer,
    /// Whether a server has to say that first.
    lacks_token: bool,
    config: Guard<Arc<ResponderConfig>>,
    zones: Guard<Arc<ZoneSet>>,
    now: Now,
    /// How long ago the catalog was last known to be current.
    age: Duration,
}

impl Front {
    /// A front whose shuffles and cookies come from `rng`.
    pub(in crate::server) fn new(
        catalog: DnsCatalog,
        tokens: Arc<dyn TokenResolver>,
        config: DnsConfig,
        zones: ZoneSet,
        forwarder: Arc<Forwarder>,
        rng: &mut fastrand::Rng,
    ) -> Self {
        let (reader, servers, datacenters, propose) = match catalog {
            DnsCatalog::Own(reader, datacenters, propose) => (reader, None, datacenters, propose),
            DnsCatalog::Held(held) => (held.reader(), Some(DnsServers::new(held)), None, None),
        };
        let cookie_secret = CookieSecret(rng.u128(..).to_ne_bytes());
        let (node, seed) = (config.node.clone(), rng.u64(..));
        let front = Self {
            reader,
            token: DnsToken::new(tokens),
            config: ArcSwap::from_pointee(effective(config, &forwarder)),
            zones: AllZones::default(),
            primary: Primary::new(propose, seed),
            age: CatalogAge::new(),
            cookie_secret,
            seed,
            fetcher: Fetcher::new(forwarder, servers, datacenters, &node, rng.fork()),
            node,
        };
        front.show_zones(Some(zones));
        front
    }

    /// What is known now. Hold it for one batch: it keeps old state alive.
    pub(in crate::server) fn moment(&self) -> Moment {
        let now = clock::now();
        let (acl, lacks_token) = self.token.judge(now);
        Moment {
            view: self.reader.load(),
            acl,
            lacks_token,
            config: self.config.load(),
            zones: self.zones.shown.load(),
            now,
            age: self.age(),
        }
    }

    /// The same, with the rights of a caller that has its own.
    pub(in crate::server::dns) fn moment_for(&self, caller: Option<&Caller>) -> Moment {
        match caller.and_then(Caller::delegated_acl) {
            Some(acl) => Moment { acl: acl.clone(), ..self.moment() },
            None => self.moment(),
        }
    }

    fn age(&self) -> Duration {
        self.fetcher.servers().map_or_else(|| self.age.get(), DnsServers::age)
    }

    /// Makes the answer to one query, into `out`, of what is known.
    pub(in crate::server) fn respond(
        &self,
        moment: &Moment,
        incoming: &IncomingQuery<'_>,
        worker: &mut DnsWorker,
        out: &mut Vec<u8>,
    ) -> QueryDisposition {
        if moment.lacks_token && !responder::primary::is_signed_update(incoming) {
            return QueryDisposition::Fetch(Vec::new());
        }
        let outside = self.fetcher.heard(FetchedFacts::NONE, None);
        match self.respond_with(moment, &outside, incoming, worker, out) {
            QueryDisposition::Reply(AnswerStats { rcode: ResponseCode::ServFail, .. })
                if self.is_loading_stored_catalog() =>
            {
                QueryDisposition::Fetch(Vec::new())
            }
            outgoing => outgoing,
        }
    }

    /// Makes the answer to a query that [`QueryDisposition::Fetch`] came of. Takes a time.
    pub(in crate::server) async fn complete(
        self: Arc<Self>,
        lacks: Vec<PendingLookup>,
        bytes: Vec<u8>,
        transport: DnsTransport,
        source: SocketAddr,
    ) -> Option<Vec<u8>> {
        let caller = Caller::new(source.ip(), self.config.load().translate_wan_addrs, None);
        let waiting = WaitingQuery { lacks, bytes: bytes.clone(), transport, source, caller };
        catch_panic_async(self.fetcher.complete(&self, waiting)).await.unwrap_or_else(|panic| {
            let mut reply = Vec::new();
            let is_due = matches!(tell_bug(&panic, &bytes, &mut reply), QueryDisposition::Reply(_));
            is_due.then_some(reply)
        })
    }

    /// Answers a query that an agent which is no server passes on, or a server of another datacenter.
    ///
    /// # Errors
    /// A refusal, where the body is no query that can be answered from here.
    pub(in crate::server) async fn answer_agent(
        self: &Arc<Self>,
        body: &[u8],
    ) -> Result<Bytes, RpcError> {
        let refused = || RpcError::Refused("such a query is not answered".to_owned());
        let request = ResolveRequest::from_body(body)?;
        let (query, nonce) = (request.query.clone(), request.nonce);
        self.token.look_up().await;
        let caller = Caller::of_request(request, self.token.tokens()).await;
        let (source, transport) = (SocketAddr::new(caller.client, UNKNOWN_PORT), DnsTransport::Tcp);
        let outside = self.fetcher.heard(FetchedFacts::NONE, Some(&caller));
        let incoming = IncomingQuery { bytes: &query, transport, source };
        // No transfer comes this way: the agent could name any client.
        if responder::primary::is_signed_update(&incoming) {
            let mut replies = self.begin_with_nonce(&incoming, nonce).ok_or_else(refused)?.await;
            return replies.next().map(Bytes::from).ok_or_else(refused);
        }
        let is_outdated = !self.reader.load().is_ready()
            || self.config.load().settings.stale_age_max < self.age();
        let reply = match self.fetcher.answer(self, &outside, &incoming) {
            Ok(reply) => reply,
            // Agents ask their own recursors.
            Err(lacks) if lacks.iter().any(|lack| matches!(lack, PendingLookup::Recursor(_))) => {
                None
            }
            Err(lacks) => {
                let bytes = query.to_vec();
                let waiting = WaitingQuery { lacks, bytes, transport, source, caller };
                self.fetcher.complete(self, waiting).await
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
        moment: &Moment,
        outside: &dyn UpstreamSource,
        incoming: &IncomingQuery<'_>,
        worker: &mut DnsWorker,
        out: &mut Vec<u8>,
    ) -> QueryDisposition {
        let known = self.known(moment, outside);
        // A bug that one query finds must not take the thread that others are answered by.
        match catch_panic(|| responder::respond(&known, incoming, worker, out)) {
            Ok(outgoing) => {
                if let QueryDisposition::Reply(said) = &outgoing
                    && found_nothing(said, out)
                    && tracing::enabled!(Level::DEBUG)
                {
                    tell_reason(&known, incoming);
                }
                outgoing
            }
            Err(panic) => {
                *worker = self.worker();
                tell_bug(&panic, incoming.bytes, out)
            }
        }
    }

    pub(in crate::server::dns) fn known<'a>(
        &'a self,
        moment: &'a Moment,
        outside: &'a dyn UpstreamSource,
    ) -> QueryContext<'a> {
        QueryContext {
            view: &moment.view,
            acl: &moment.acl,
            tokens: self.token.tokens(),
            config: &moment.config,
            now: moment.now,
            age: moment.age,
            cookie_secret: self.cookie_secret,
            zones: &moment.zones,
            upstream: outside,
        }
    }

    /// A worker for one listener.
    pub(in crate::server) fn worker(&self) -> DnsWorker {
        // Listeners may share a sequence: shuffles need to be even, not secret.
        DnsWorker::new(fastrand::Rng::with_seed(self.seed))
    }

    /// Counts what a listener answers.
    pub(in crate::server) fn meter(&self, transport: DnsTransport) -> Meter {
        Meter::new(transport, &self.node)
    }

    /// Answers by these settings and from these zones from now on.
    pub(in crate::server) fn configure(&self, config: DnsConfig, zones: ZoneSet) {
        let config = effective(config, self.fetcher.forwarder());
        self.config.store(Arc::new(config));
        self.show_zones(Some(zones));
        self.primary.reconfigured.notify_one();
    }
}

/// Whether an answer holds no record that was asked for.
fn found_nothing(said: &AnswerStats, reply: &[u8]) -> bool {
    // RFC 1035 §4.1.1: the number of answers stands in the seventh and eighth octet.
    !said.is_truncated && (said.rcode != ResponseCode::NoError || reply.get(6..8) == Some(&[0, 0]))
}

fn is_servfail(reply: &[u8]) -> bool {
    // RFC 1035 §4.1.1: RCODE is the low half of the fourth octet.
    reply.get(3).is_some_and(|flags| flags & 0x0f == ResponseCode::ServFail.low())
}

/// The settings as they take effect: whether others are asked depends on whether there are any.
fn effective(config: DnsConfig, forwarder: &Forwarder) -> ResponderConfig {
    ResponderConfig::new(DnsConfig { is_recursive: forwarder.has_recursors(), ..config })
}

/// The port of clients whose own one is not known: any but 0 would do.
pub(in crate::server::dns) const UNKNOWN_PORT: u16 = 53;

/// Counts and tells of a query that met a bug, and answers it.
fn tell_bug(panic: &CaughtPanic, query: &[u8], out: &mut Vec<u8>) -> QueryDisposition {
    metrics::counter!("lictor.dns.panics").increment(1);
    let CaughtPanic { reason, location: place } = panic;
    tracing::error!(
        reason,
        place,
        ?query,
        "a DNS query met a bug; please report it with this line"
    );
    servfail(query, out)
}

/// The shortest way to say that we failed: the query's head with QR and SERVFAIL.
pub(super) fn servfail(query: &[u8], out: &mut Vec<u8>) -> QueryDisposition {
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
