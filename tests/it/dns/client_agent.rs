//! Repeats the queries of the `.dns` files against a simulated client agent. It starts with an
//! empty cache, fetches missing data from a server, and must give the same answers.

use std::cell::RefCell;
use std::net::IpAddr;
use std::sync::Arc;

use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_cluster::remote::ExcerptStore;
use lictor_dns::forward::ServerQuery;
use lictor_dns::responder::upstream::{
    ExcerptMiss, PendingLookup, UpstreamError, UpstreamQuery, UpstreamResult, UpstreamSource,
};
use lictor_dns::responder::{
    DnsTransport, DnsWorker, IncomingQuery, QueryContext, QueryDisposition, respond, text,
};
use lictor_state::catalog::{ExcerptKey, View};

/// A simulated client agent, with the data that it has fetched from the server for one query.
struct FakeClientAgent<'s> {
    server: &'s QueryContext<'s>,
    client: IpAddr,
    excerpts: ExcerptStore,
    missing: Vec<ExcerptKey>,
    server_results: Vec<(UpstreamQuery, UpstreamResult)>,
}

/// Answers `incoming` as a client agent of `server` would.
///
/// Returns the response, normalized by [`text::normalize_for_comparison`], and whether any lookup
/// was forwarded to the server. Recursor results come from `server.upstream`; `fetch` is called to
/// make one available there.
pub(super) fn query_client_agent(
    server: &QueryContext<'_>,
    incoming: &IncomingQuery<'_>,
    rng: &fastrand::Rng,
    fetch: impl Fn(UpstreamQuery),
) -> (String, bool) {
    let excerpts = ExcerptStore::default();
    let client = incoming.source.ip();
    let mut agent = FakeClientAgent {
        server,
        client,
        excerpts,
        missing: Vec::new(),
        server_results: Vec::new(),
    };
    // A client agent subscribes to its own node at startup.
    agent.subscribe(ExcerptKey::Node(server.config.node.clone()));
    let agent = RefCell::new(agent);
    loop {
        let view = agent.borrow().excerpts.view();
        let upstream = ClientAgentUpstream(&agent);
        let context = QueryContext { view: &view, upstream: &upstream, ..*server };
        let mut worker = DnsWorker::without_cache(rng.clone());
        let mut bytes = Vec::new();
        let lookups = match respond(&context, incoming, &mut worker, &mut bytes) {
            QueryDisposition::ForPrimary => panic!("this agent has no keys"),
            QueryDisposition::Ignore => return ("ignored\n".to_owned(), false),
            QueryDisposition::Reply(_) => {
                let is_from_server = !agent.borrow().server_results.is_empty();
                return (
                    text::normalize_for_comparison(&text::format_message(&bytes)),
                    is_from_server,
                );
            }
            QueryDisposition::Fetch(lookups) => lookups,
        };
        for (index, lookup) in lookups.iter().enumerate() {
            // Skip duplicates: the A and AAAA records of a host need the same lookup.
            if lookups[..index].contains(lookup) {
                continue;
            }
            match lookup.clone() {
                PendingLookup::Recursor(upstream_query) => fetch(upstream_query),
                PendingLookup::Excerpt(key) => agent.borrow_mut().subscribe(key),
                PendingLookup::Server(upstream_query)
                | PendingLookup::Datacenter(_, upstream_query)
                | PendingLookup::Failover(.., upstream_query) => {
                    agent.borrow_mut().query_server(upstream_query);
                }
            }
        }
    }
}

impl FakeClientAgent<'_> {
    fn subscribe(&mut self, key: ExcerptKey) {
        assert!(!self.missing.contains(&key), "{key:?} was requested twice");
        let excerpt = self.server.view.collect_for_client_cache(&key, Revision(0));
        if excerpt.nodes.is_empty() {
            self.missing.push(key);
        } else {
            self.excerpts.apply_update(&key, Revision(0), excerpt, Now(0)).unwrap();
        }
    }

    fn query_server(&mut self, upstream_query: UpstreamQuery) {
        assert!(
            self.server_results.iter().all(|(sent, _)| *sent != upstream_query),
            "{upstream_query:?} was sent twice"
        );
        let query = ServerQuery::new(&upstream_query).unwrap();
        let source = (self.client, 53).into();
        let incoming = IncomingQuery { bytes: query.bytes(), transport: DnsTransport::Tcp, source };
        let mut worker = DnsWorker::without_cache(fastrand::Rng::with_seed(1));
        let mut reply = Vec::new();
        let disposition = respond(self.server, &incoming, &mut worker, &mut reply);
        assert!(matches!(disposition, QueryDisposition::Reply(_)), "{disposition:?}");
        let answer =
            query.parse_reply(&reply).map(|answer| UpstreamResult::Answered(Arc::new(answer)));
        self.server_results.push((
            upstream_query,
            answer.unwrap_or(UpstreamResult::Failed(UpstreamError::Useless)),
        ));
    }
}

struct ClientAgentUpstream<'a, 's>(&'a RefCell<FakeClientAgent<'s>>);

impl UpstreamSource for ClientAgentUpstream<'_, '_> {
    fn recursor_result(&self, upstream_query: &UpstreamQuery) -> Option<UpstreamResult> {
        self.0.borrow().server.upstream.recursor_result(upstream_query)
    }

    fn catalog_cache_fill_failure(&self, key: &ExcerptKey) -> Option<ExcerptMiss> {
        self.0.borrow().missing.contains(key).then_some(ExcerptMiss::NotFound)
    }

    fn server_result(&self, upstream_query: &UpstreamQuery) -> Option<UpstreamResult> {
        let agent = self.0.borrow();
        agent
            .server_results
            .iter()
            .find(|(sent, _)| sent == upstream_query)
            .map(|(_, result)| result.clone())
    }

    fn can_reach_datacenter(&self, _: &str) -> bool {
        true
    }
}

/// A client agent must answer queries even while its view is empty.
#[test]
fn empty_client_view_is_ready_but_incomplete() {
    let view: View = ExcerptStore::default().view();
    assert!(view.is_ready() && !view.has_entire_catalog() && !view.can_answer_for_service("web"));
}
