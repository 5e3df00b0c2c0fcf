use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use lictor_base::model::address::Address;
use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::command::{NodeAttributes, Registration};
use lictor_state::catalog::{Catalog, Command, View};

use super::*;
use crate::responder::tests::{config, known, service, source};
use crate::responder::{
    DnsTransport, Incoming, Known, Outgoing, QueryOptions, Setup, Worker, query, respond, text,
};

/// So many machines with an instance of `web` each, which share so many addresses.
fn view(instances: u32, addresses: u32) -> View {
    let mut catalog = Catalog::default();
    for at in 0..instances {
        let address = Address::Ip(Ipv4Addr::from(0x0a00_0000 + at % addresses).into());
        let (id, tagged_addresses, meta) = Default::default();
        let registration = Registration {
            node: NodeName::new(&format!("n{at}")).unwrap(),
            node_info: Some(NodeAttributes { id, address, tagged_addresses, meta }),
            service: Some(service("web")),
            checks: Vec::new(),
        };
        let command = Command::Register(Box::new(registration));
        let _ = apply(&mut catalog, Revision(u64::from(at) + 1), Now(0), &command);
    }
    View::new(catalog)
}

/// What the answer section of a reply tells, and whether TC is set.
fn ask(
    known: &Known<'_>,
    kind: &str,
    transport: DnsTransport,
    worker: &mut Worker,
) -> (BTreeSet<String>, bool) {
    let bytes = query("web.service.consul", kind, &QueryOptions::default(), 7).unwrap();
    let (incoming, mut reply) =
        (Incoming { bytes: &bytes, transport, source: source(5353) }, Vec::new());
    let outgoing = respond(known, &incoming, worker, &mut reply);
    let Outgoing::Reply(said) = outgoing else { panic!("no reply") };
    let shown = text::show(&reply);
    let answers = shown.lines().filter(|line| line.starts_with("answer")).map(str::to_owned);
    (answers.collect(), said.is_truncated)
}

#[test]
fn of_a_large_service_others_have_their_turn_each_second() {
    let (view, config) = (view(5_000, 5_000), Arc::new(Setup::new(config())));
    let mut worker = Worker::new(fastrand::Rng::with_seed(1));
    for kind in ["A", "SRV"] {
        let mut ask = |now| {
            let known = Known { now: Now(now), ..known(&view, &config) };
            let (answers, is_truncated) = ask(&known, kind, DnsTransport::Tcp, &mut worker);
            assert!(is_truncated && 1_000 < answers.len(), "{kind} {}", answers.len());
            answers
        };
        // One message leaves out a few of those that were drawn.
        let mut all = ask(1_000);
        let drawn = all.len();
        all.extend(ask(1_999));
        assert!(all.len() < drawn + 100, "{kind}: {drawn}, then {}", all.len());
        all.extend(ask(2_000));
        assert!(drawn + 500 < all.len(), "{kind}: {drawn}, then {}", all.len());
        for now in 3..60 {
            all.extend(ask(now * 1_000));
        }
        assert_eq!(all.len(), 5_000, "{kind}");
    }
}

#[test]
fn instances_that_share_addresses_are_told_whole_however_many_they_are() {
    let (view, config) = (view(5_000, 50), Arc::new(Setup::new(config())));
    let known = known(&view, &config);
    for seed in 0..10 {
        let mut worker = Worker::without_cache(fastrand::Rng::with_seed(seed));
        let (answers, is_truncated) = ask(&known, "A", DnsTransport::Udp, &mut worker);
        assert_eq!((answers.len(), is_truncated), (50, false));
    }
}
