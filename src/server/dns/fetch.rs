//! Queries that wait for others: `dns` says what it lacks, recursors and servers are asked for it, and `dns` answers.
//!
//! All of this happens beside the listeners: whoever asks for names of our own never waits behind it.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use lictor_base::model::limits::{DNS_CNAME_CHAIN_MAX, DNS_QUERIES_WAITING_MAX};
use lictor_base::model::lock::lock;
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::prepared_query::QueryFailover;
use lictor_base::supervise::catch_panic;
use lictor_dns::forward::Forwarder;
use lictor_dns::responder::upstream::{
    ExcerptMiss, PendingLookup, RemoteCaller, UpstreamError, UpstreamQuery, UpstreamResult,
    UpstreamSource,
};
use lictor_dns::responder::{
    self, DnsTransport, DnsWorker, IncomingQuery, QueryContext, QueryDisposition,
};
use lictor_state::catalog::view::ExcerptSet;
use lictor_state::catalog::{Catalog, ExcerptKey, View};
use tokio::sync::Semaphore;

use crate::server::cluster::datacenters::KnownDatacenters;
use crate::server::dns::caller::Caller;
use crate::server::dns::datacenters;
use crate::server::dns::front::Front;
use crate::server::dns::meter::Meter;
use crate::server::dns::servers::DnsServers;

/// A query that waits.
pub(in crate::server) struct WaitingQuery {
    pub(in crate::server) lacks: Vec<PendingLookup>,
    pub(in crate::server) bytes: Vec<u8>,
    pub(in crate::server) transport: DnsTransport,
    pub(in crate::server) source: SocketAddr,
    pub(in crate::server) caller: Caller,
}

/// What answers queries that wait.
pub(in crate::server) struct Fetcher {
    forwarder: Arc<Forwarder>,
    /// Who asks servers, at an agent that is none.
    servers: Option<DnsServers>,
    /// Who asks other datacenters, at a server.
    datacenters: Option<KnownDatacenters>,
    /// Places for queries that wait.
    places: Semaphore,
    /// Makes and counts their answers, which nobody asks for twice: the forwarder remembers what they are
    /// made of.
    desk: Mutex<(DnsWorker, Meter)>,
}

/// What came of what a query lacks.
#[derive(Default)]
pub(in crate::server) struct FetchedFacts {
    asked: Vec<(UpstreamQuery, UpstreamResult)>,
    missing: Vec<(ExcerptKey, ExcerptMiss)>,
    served: Vec<(UpstreamQuery, UpstreamResult)>,
}

enum FetchOutcome {
    Asked(UpstreamQuery, UpstreamResult),
    /// The View has it now.
    Held,
    Missing(ExcerptKey, ExcerptMiss),
    Served(UpstreamQuery, UpstreamResult),
}

impl Fetcher {
    pub(in crate::server) fn new(
        forwarder: Arc<Forwarder>,
        servers: Option<DnsServers>,
        datacenters: Option<KnownDatacenters>,
        node: &NodeName,
        rng: fastrand::Rng,
    ) -> Self {
        let desk = (DnsWorker::without_cache(rng), Meter::waiting(node));
        let places = Semaphore::new(DNS_QUERIES_WAITING_MAX);
        Self { forwarder, servers, datacenters, places, desk: Mutex::new(desk) }
    }

    pub(in crate::server) fn forwarder(&self) -> &Forwarder {
        &self.forwarder
    }

    /// Who asks servers, at an agent that is none.
    pub(in crate::server) fn servers(&self) -> Option<&DnsServers> {
        self.servers.as_ref()
    }

    /// Fetches what a query lacks, and what that leads to, and answers it. Nothing where nothing is due.
    pub(in crate::server) async fn complete(
        &self,
        front: &Front,
        waiting: WaitingQuery,
    ) -> Option<Vec<u8>> {
        front.token.look_up().await;
        let mut findings = FetchedFacts::default();
        let mut lacks = waiting.lacks;
        let caller = &waiting.caller;
        let place = self.places.try_acquire();
        if place.is_ok() && lacks.is_empty() {
            front.await_stored_catalog().await;
        }
        for lack in &lacks {
            if let PendingLookup::Recursor(ask) = lack {
                self.forwarder.observe_client_query(caller.client, ask);
            }
        }
        // Each round follows an alias further; chains are bounded, and so are rounds. A service that is too large to be
        // held takes one more.
        for round in 0..=DNS_CNAME_CHAIN_MAX + 1 {
            let may_fetch = place.is_ok() && round <= DNS_CNAME_CHAIN_MAX;
            let found = lacks.into_iter().map(|lack| self.fetch(front, lack, caller, may_fetch));
            findings.extend(join_all(found).await);
            let outside = self.heard(&findings, Some(caller));
            let (bytes, transport) = (&*waiting.bytes, waiting.transport);
            let incoming = IncomingQuery { bytes, transport, source: waiting.source };
            match self.answer(front, &outside, &incoming) {
                Ok(reply) => return reply,
                Err(more) => lacks = more,
            }
        }
        None
    }

    /// Fetches what servers have to say for a query to be answered, and what that leads to. Recursors are not asked.
    pub(in crate::server) async fn hold(
        &self,
        front: &Front,
        incoming: &IncomingQuery<'_>,
        caller: &Caller,
    ) -> FetchedFacts {
        let mut findings = FetchedFacts::default();
        let Some(servers) = &self.servers else { return findings };
        front.token.look_up().await;
        // What is held may lag behind a change of this moment.
        join_all(self.needs(front, incoming).iter().map(|key| servers.renew(key))).await;
        for _ in 0..=DNS_CNAME_CHAIN_MAX {
            let QueryDisposition::Fetch(mut lacks) = ({
                let outside = self.heard(&findings, None);
                let (moment, mut worker) = (front.moment(), front.worker());
                front.respond_with(&moment, &outside, incoming, &mut worker, &mut Vec::new())
            }) else {
                break;
            };
            lacks.retain(|lack| !matches!(lack, PendingLookup::Recursor(_)));
            if lacks.is_empty() {
                break;
            }
            let found = lacks.into_iter().map(|lack| self.fetch(front, lack, caller, true));
            findings.extend(join_all(found).await);
        }
        findings
    }

    /// What an answer takes of the catalog, be it held or not.
    fn needs(&self, front: &Front, incoming: &IncomingQuery<'_>) -> Vec<ExcerptKey> {
        let (moment, outside) = (front.moment(), self.heard(FetchedFacts::NONE, None));
        let nothing = View::from_excerpts(Catalog::default(), ExcerptSet::default());
        let known = QueryContext { view: &nothing, ..front.known(&moment, &outside) };
        let answer = || responder::respond(&known, incoming, &mut front.worker(), &mut Vec::new());
        let Ok(QueryDisposition::Fetch(lacks)) = catch_panic(answer) else { return Vec::new() };
        let needs = lacks.into_iter().filter_map(|lack| match lack {
            PendingLookup::Excerpt(key) => Some(key),
            PendingLookup::Recursor(_)
            | PendingLookup::Server(_)
            | PendingLookup::Datacenter(..)
            | PendingLookup::Failover(..) => None,
        });
        needs.collect()
    }

    /// What others said, for a caller; without one, for a client of this agent.
    pub(in crate::server) fn heard<'a>(
        &'a self,
        findings: &'a FetchedFacts,
        caller: Option<&'a Caller>,
    ) -> Heard<'a> {
        Heard { fetcher: self, findings, caller }
    }

    /// Answers a query of what is known and was found.
    ///
    /// # Errors
    /// What is still missing.
    pub(in crate::server) fn answer(
        &self,
        front: &Front,
        outside: &Heard<'_>,
        incoming: &IncomingQuery<'_>,
    ) -> Result<Option<Vec<u8>>, Vec<PendingLookup>> {
        let mut desk = lock(&self.desk);
        let (worker, meter) = &mut *desk;
        let mut reply = Vec::new();
        let moment = front.moment_for(outside.caller);
        match front.respond_with(&moment, outside, incoming, worker, &mut reply) {
            QueryDisposition::Reply(said) => {
                meter.count(&said);
                Ok(Some(reply))
            }
            QueryDisposition::Fetch(lacks) => Err(lacks),
            QueryDisposition::Ignore | QueryDisposition::ForPrimary => Ok(None),
        }
    }

    async fn fetch(
        &self,
        front: &Front,
        lack: PendingLookup,
        caller: &Caller,
        may_fetch: bool,
    ) -> FetchOutcome {
        let forwarded = || caller.forwarded(front.token.tokens());
        let datacenters = self.datacenters.as_ref().filter(|_| may_fetch);
        let servers = self.servers.as_ref().filter(|_| may_fetch);
        match (lack, servers) {
            (PendingLookup::Recursor(ask), _) if may_fetch => {
                let fetched = self.forwarder.fetch(ask.clone()).await;
                FetchOutcome::Asked(ask, fetched)
            }
            (PendingLookup::Recursor(ask), _) => {
                FetchOutcome::Asked(ask, UpstreamResult::Failed(UpstreamError::Overloaded))
            }
            (PendingLookup::Excerpt(key), Some(servers)) => match servers.follow(&key).await {
                None => FetchOutcome::Held,
                Some(why) => FetchOutcome::Missing(key, why),
            },
            (PendingLookup::Excerpt(key), None) => FetchOutcome::Missing(key, ExcerptMiss::Failed),
            // A server knows the way to other datacenters.
            (
                PendingLookup::Server(ask)
                | PendingLookup::Datacenter(_, ask)
                | PendingLookup::Failover(.., ask),
                Some(servers),
            ) => {
                let fetched = servers.ask(&ask, &forwarded()).await;
                FetchOutcome::Served(ask, fetched)
            }
            (PendingLookup::Server(ask), None) => {
                FetchOutcome::Served(ask, UpstreamResult::Failed(UpstreamError::Overloaded))
            }
            (PendingLookup::Datacenter(name, ask), None) => {
                let fetched = match datacenters {
                    Some(known) => datacenters::ask(known, &name, &ask, &forwarded()).await,
                    None => UpstreamResult::Failed(UpstreamError::Overloaded),
                };
                FetchOutcome::Served(ask, fetched)
            }
            (PendingLookup::Failover(query, candidates, ask), None) => {
                let fetched = match datacenters {
                    Some(known) => {
                        datacenters::fail_over(known, &query, &candidates, &ask, &forwarded()).await
                    }
                    None => UpstreamResult::Failed(UpstreamError::Overloaded),
                };
                FetchOutcome::Served(ask, fetched)
            }
        }
    }
}

impl FetchedFacts {
    pub(in crate::server) const NONE: &'static Self =
        &Self { asked: Vec::new(), missing: Vec::new(), served: Vec::new() };

    /// Whether a server made an answer.
    pub(in crate::server) fn is_any_served(&self) -> bool {
        !self.served.is_empty()
    }

    fn extend(&mut self, findings: Vec<FetchOutcome>) {
        for finding in findings {
            match finding {
                FetchOutcome::Asked(ask, fetched) => self.asked.push((ask, fetched)),
                FetchOutcome::Held => {}
                FetchOutcome::Missing(key, why) => self.missing.push((key, why)),
                FetchOutcome::Served(ask, fetched) => self.served.push((ask, fetched)),
            }
        }
    }
}

/// What others said: what was fetched for one query, and else what is remembered.
pub(in crate::server) struct Heard<'a> {
    /// What remembers, and knows whom to ask.
    fetcher: &'a Fetcher,
    findings: &'a FetchedFacts,
    /// `None` for a client of this agent.
    caller: Option<&'a Caller>,
}

impl UpstreamSource for Heard<'_> {
    fn recursor_result(&self, ask: &UpstreamQuery) -> Option<UpstreamResult> {
        if let Some((_, fetched)) = self.findings.asked.iter().find(|(asked, _)| asked == ask) {
            return Some(fetched.clone());
        }
        // A probe that comes back proves a loop, and would go round in it.
        let forwarder = &self.fetcher.forwarder;
        if forwarder.intercept_loop_probe(&ask.name) {
            return Some(UpstreamResult::Failed(UpstreamError::Loop));
        }
        forwarder.lookup_cached(ask)
    }

    fn excerpt_miss(&self, key: &ExcerptKey) -> Option<ExcerptMiss> {
        self.findings.missing.iter().find(|(missing, _)| missing == key).map(|(_, why)| *why)
    }

    fn server_result(&self, ask: &UpstreamQuery) -> Option<UpstreamResult> {
        let served = self.findings.served.iter().find(|(asked, _)| asked == ask);
        served.map(|(_, fetched)| fetched.clone())
    }

    fn can_reach_datacenter(&self, folded_datacenter: &str) -> bool {
        // Nobody asks on for somebody else: two datacenters may each take a name for the other's.
        self.remote_caller().is_none()
            && match &self.fetcher.datacenters {
                Some(known) => known.has_other(folded_datacenter),
                None => self.fetcher.servers.is_some(),
            }
    }

    fn failover_datacenters(&self, failover: &QueryFailover) -> Vec<Datacenter> {
        // A query that another datacenter sent along is asked here only; its own servers go on.
        let is_lent = self.remote_caller().is_some_and(|visitor| visitor.query.is_some());
        let known = self.fetcher.datacenters.as_ref().filter(|_| !is_lent);
        known.map(|known| failover.candidates(&known.others())).unwrap_or_default()
    }

    fn remote_caller(&self) -> Option<&RemoteCaller> {
        self.caller?.visitor.as_ref()
    }

    fn has_lost_all_servers(&self) -> bool {
        self.fetcher.servers.as_ref().is_some_and(|servers| servers.held.has_lost_all_servers())
    }

    fn is_client_admitted(&self) -> bool {
        self.caller.is_some_and(Caller::is_admitted)
    }
}
