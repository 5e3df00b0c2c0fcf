//! The questions of the `.dns` files once more, asked of an agent that is no server: it begins with nothing, gets from a
//! server what it lacks, and says the same.

use std::cell::RefCell;
use std::net::IpAddr;
use std::sync::Arc;

use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_cluster::remote::Excerpts;
use lictor_dns::forward::ServerQuery;
use lictor_dns::responder::outside::{Ask, Failure, Fetched, Lack, NoExcerpt, Outside};
use lictor_dns::responder::{DnsTransport, Incoming, Known, Outgoing, Worker, respond, text};
use lictor_state::catalog::{ExcerptKey, View};

/// What the agent got for one question.
struct Agent<'s> {
    server: &'s Known<'s>,
    client: IpAddr,
    excerpts: Excerpts,
    missing: Vec<ExcerptKey>,
    served: Vec<(Ask, Fetched)>,
}

/// What an agent answers that asks such a server, as [`text::normalise`] shows it, and whether the server answered for it.
/// Recursors are asked by `server.outside`; `fetch` has it know what they say.
pub(super) fn ask_agent(
    server: &Known<'_>,
    incoming: &Incoming<'_>,
    rng: &fastrand::Rng,
    fetch: impl Fn(Ask),
) -> (String, bool) {
    let (excerpts, client) = (Excerpts::default(), incoming.source.ip());
    let mut agent = Agent { server, client, excerpts, missing: Vec::new(), served: Vec::new() };
    // An agent follows its own node from the start.
    agent.follow(ExcerptKey::Node(server.config.node.clone()));
    let agent = RefCell::new(agent);
    loop {
        let view = agent.borrow().excerpts.view();
        let outside = AgentOutside(&agent);
        let known = Known { view: &view, outside: &outside, ..*server };
        let (mut worker, mut bytes) = (Worker::without_cache(rng.clone()), Vec::new());
        let lacks = match respond(&known, incoming, &mut worker, &mut bytes) {
            Outgoing::ForPrimary => panic!("this agent has no keys"),
            Outgoing::Ignore => return ("ignored\n".to_owned(), false),
            Outgoing::Reply(_) => {
                let is_served = !agent.borrow().served.is_empty();
                return (text::normalise(&text::show(&bytes)), is_served);
            }
            Outgoing::Fetch(lacks) => lacks,
        };
        for (place, lack) in lacks.iter().enumerate() {
            // Both addresses of a host lack the same.
            if lacks[..place].contains(lack) {
                continue;
            }
            match lack.clone() {
                Lack::Ask(ask) => fetch(ask),
                Lack::Excerpt(key) => agent.borrow_mut().follow(key),
                Lack::Server(ask) | Lack::Datacenter(_, ask) | Lack::Failover(.., ask) => {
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

    fn ask(&mut self, ask: Ask) {
        assert!(self.served.iter().all(|(asked, _)| *asked != ask), "{ask:?} is asked twice");
        let query = ServerQuery::new(&ask).unwrap();
        let source = (self.client, 53).into();
        let incoming = Incoming { bytes: query.bytes(), transport: DnsTransport::Tcp, source };
        let mut worker = Worker::without_cache(fastrand::Rng::with_seed(1));
        let mut reply = Vec::new();
        let outgoing = respond(self.server, &incoming, &mut worker, &mut reply);
        assert!(matches!(outgoing, Outgoing::Reply(_)), "{outgoing:?}");
        let told = query.told(&reply).map(|told| Fetched::Told(Arc::new(told)));
        self.served.push((ask, told.unwrap_or(Fetched::Failed(Failure::Useless))));
    }
}

struct AgentOutside<'a, 's>(&'a RefCell<Agent<'s>>);

impl Outside for AgentOutside<'_, '_> {
    fn look(&self, ask: &Ask) -> Option<Fetched> {
        self.0.borrow().server.outside.look(ask)
    }

    fn excerpt(&self, key: &ExcerptKey) -> Option<NoExcerpt> {
        self.0.borrow().missing.contains(key).then_some(NoExcerpt::Absent)
    }

    fn look_at_server(&self, ask: &Ask) -> Option<Fetched> {
        let agent = self.0.borrow();
        agent.served.iter().find(|(asked, _)| asked == ask).map(|(_, fetched)| fetched.clone())
    }

    fn reaches(&self, _: &str) -> bool {
        true
    }
}

/// The empty View of an agent is no reason to say nothing.
#[test]
fn the_view_of_an_agent_is_ready_and_has_nothing() {
    let view: View = Excerpts::default().view();
    assert!(view.is_ready() && !view.is_complete() && !view.covers_service("web"));
}
