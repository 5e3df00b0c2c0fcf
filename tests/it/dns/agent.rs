//! The questions of the `.dns` files once more, asked of an agent that is no server: it begins with nothing, gets from a
//! server what it lacks, and says the same.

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

/// What the agent got for one question.
struct Agent<'s> {
    server: &'s QueryContext<'s>,
    client: IpAddr,
    excerpts: ExcerptStore,
    missing: Vec<ExcerptKey>,
    served: Vec<(UpstreamQuery, UpstreamResult)>,
}

/// What an agent answers that asks such a server, as [`text::normalize`] shows it, and whether the server answered for it.
/// Recursors are asked by `server.outside`; `fetch` has it know what they say.
pub(super) fn ask_agent(
    server: &QueryContext<'_>,
    incoming: &IncomingQuery<'_>,
    rng: &fastrand::Rng,
    fetch: impl Fn(UpstreamQuery),
) -> (String, bool) {
    let (excerpts, client) = (ExcerptStore::default(), incoming.source.ip());
    let mut agent = Agent { server, client, excerpts, missing: Vec::new(), served: Vec::new() };
    // An agent follows its own node from the start.
    agent.follow(ExcerptKey::Node(server.config.node.clone()));
    let agent = RefCell::new(agent);
    loop {
        let view = agent.borrow().excerpts.view();
        let outside = AgentOutside(&agent);
        let known = QueryContext { view: &view, upstream: &outside, ..*server };
        let (mut worker, mut bytes) = (DnsWorker::without_cache(rng.clone()), Vec::new());
        let lacks = match respond(&known, incoming, &mut worker, &mut bytes) {
            QueryDisposition::ForPrimary => panic!("this agent has no keys"),
            QueryDisposition::Ignore => return ("ignored\n".to_owned(), false),
            QueryDisposition::Reply(_) => {
                let is_served = !agent.borrow().served.is_empty();
                return (text::normalize(&text::format_message(&bytes)), is_served);
            }
            QueryDisposition::Fetch(lacks) => lacks,
        };
        for (place, lack) in lacks.iter().enumerate() {
            // Both addresses of a host lack the same.
            if lacks[..place].contains(lack) {
                continue;
            }
            match lack.clone() {
                PendingLookup::Recursor(ask) => fetch(ask),
                PendingLookup::Excerpt(key) => agent.borrow_mut().follow(key),
                PendingLookup::Server(ask)
                | PendingLookup::Datacenter(_, ask)
                | PendingLookup::Failover(.., ask) => {
                    agent.borrow_mut().ask(ask);
                }
            }
        }
    }
}

impl Agent<'_> {
    fn follow(&mut self, key: ExcerptKey) {
        assert!(!self.missing.contains(&key), "{key:?} is asked for twice");
        let excerpt = self.server.view.excerpt(&key, Revision(0));
        if excerpt.nodes.is_empty() {
            self.missing.push(key);
        } else {
            self.excerpts.put(&key, Revision(0), excerpt, Now(0)).unwrap();
        }
    }

    fn ask(&mut self, ask: UpstreamQuery) {
        assert!(self.served.iter().all(|(asked, _)| *asked != ask), "{ask:?} is asked twice");
        let query = ServerQuery::new(&ask).unwrap();
        let source = (self.client, 53).into();
        let incoming = IncomingQuery { bytes: query.bytes(), transport: DnsTransport::Tcp, source };
        let mut worker = DnsWorker::without_cache(fastrand::Rng::with_seed(1));
        let mut reply = Vec::new();
        let outgoing = respond(self.server, &incoming, &mut worker, &mut reply);
        assert!(matches!(outgoing, QueryDisposition::Reply(_)), "{outgoing:?}");
        let told = query.parse_reply(&reply).map(|told| UpstreamResult::Answered(Arc::new(told)));
        self.served.push((ask, told.unwrap_or(UpstreamResult::Failed(UpstreamError::Useless))));
    }
}

struct AgentOutside<'a, 's>(&'a RefCell<Agent<'s>>);

impl UpstreamSource for AgentOutside<'_, '_> {
    fn recursor_result(&self, ask: &UpstreamQuery) -> Option<UpstreamResult> {
        self.0.borrow().server.upstream.recursor_result(ask)
    }

    fn excerpt_miss(&self, key: &ExcerptKey) -> Option<ExcerptMiss> {
        self.0.borrow().missing.contains(key).then_some(ExcerptMiss::NotFound)
    }

    fn server_result(&self, ask: &UpstreamQuery) -> Option<UpstreamResult> {
        let agent = self.0.borrow();
        agent.served.iter().find(|(asked, _)| asked == ask).map(|(_, fetched)| fetched.clone())
    }

    fn can_reach_datacenter(&self, _: &str) -> bool {
        true
    }
}

/// The empty View of an agent is no reason to say nothing.
#[test]
fn the_view_of_an_agent_is_ready_and_has_nothing() {
    let view: View = ExcerptStore::default().view();
    assert!(view.is_ready() && !view.is_complete() && !view.covers_service("web"));
}
