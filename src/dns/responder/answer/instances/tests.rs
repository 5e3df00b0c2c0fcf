use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use lictor_base::fixture::scaled;
use lictor_base::model::address::Address;
use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::command::{NodeAttributes, Registration};
use lictor_state::catalog::{Catalog, Command, View};

use super::*;
use crate::responder::tests::{client_address, query_context, test_config, test_service};
use crate::responder::{
    DnsTransport, DnsWorker, IncomingQuery, QueryContext, QueryDisposition, QueryOptions,
    ResponderConfig, build_query, respond, text,
};

/// Builds a view with `instances` nodes, which each run `web` and share `addresses` distinct IP
/// addresses.
fn view_with_instances(instances: u32, addresses: u32) -> View {
    let mut catalog = Catalog::default();
    for at in 0..instances {
        let address = Address::Ip(Ipv4Addr::from(0x0a00_0000 + at % addresses).into());
        let (id, tagged_addresses, meta) = Default::default();
        let registration = Registration {
            node: NodeName::new(&format!("n{at}")).unwrap(),
            node_info: Some(NodeAttributes { id, address, tagged_addresses, meta, locality: None }),
            service: Some(test_service("web")),
            checks: Vec::new(),
        };
        let command = Command::Register(Box::new(registration));
        let _ = apply(&mut catalog, Revision(u64::from(at) + 1), Now(0), &command);
    }
    View::new(catalog)
}

/// Queries `web.service.consul`, and returns the answer records and whether TC is set.
fn query_answers(
    context: &QueryContext<'_>,
    qtype: &str,
    transport: DnsTransport,
    worker: &mut DnsWorker,
) -> (BTreeSet<String>, bool) {
    let bytes = build_query("web.service.consul", qtype, &QueryOptions::default(), 7).unwrap();
    let incoming = IncomingQuery { bytes: &bytes, transport, source: client_address(5353) };
    let mut reply = Vec::new();
    let disposition = respond(context, &incoming, worker, &mut reply);
    let QueryDisposition::Reply(stats) = disposition else { panic!("no reply") };
    let text = text::format_message(&reply);
    let answers = text.lines().filter(|line| line.starts_with("answer")).map(str::to_owned);
    (answers.collect(), stats.is_truncated)
}

#[test]
fn large_service_is_resampled_every_second() {
    let view = view_with_instances(5_000, 5_000);
    let config = Arc::new(ResponderConfig::new(test_config()));
    let mut worker = DnsWorker::new(fastrand::Rng::with_seed(1));
    for qtype in ["A", "SRV"] {
        let mut query_at = |now| {
            let context = QueryContext { now: Now(now), ..query_context(&view, &config) };
            let (answers, is_truncated) =
                query_answers(&context, qtype, DnsTransport::Tcp, &mut worker);
            assert!(!is_truncated && 1_000 < answers.len(), "{qtype} {}", answers.len());
            answers
        };
        // The cached answer holds a random subset of the instances for one second. Each response
        // omits a few records of that subset, so a second response within that second may still
        // show a few new ones.
        let mut all = query_at(1_000);
        let sampled = all.len();
        all.extend(query_at(1_999));
        assert!(all.len() < sampled + 100, "{qtype}: {sampled}, then {}", all.len());
        all.extend(query_at(2_000));
        assert!(sampled + 500 < all.len(), "{qtype}: {sampled}, then {}", all.len());
        for now in 3..scaled(8, 60) {
            all.extend(query_at(now * 1_000));
        }
        // At least seven random subsets of 1,000 or more records were drawn from the 5,000
        // instances, so about 4,000 or more distinct records are expected.
        assert!((scaled(3_500, 5_000)..=5_000).contains(&all.len()), "{qtype}: {}", all.len());
    }
}

#[test]
fn shared_addresses_are_deduplicated_not_sampled() {
    let view = view_with_instances(5_000, 50);
    let config = Arc::new(ResponderConfig::new(test_config()));
    let context = query_context(&view, &config);
    for seed in 0..10 {
        let mut worker = DnsWorker::without_cache(fastrand::Rng::with_seed(seed));
        let (answers, is_truncated) = query_answers(&context, "A", DnsTransport::Udp, &mut worker);
        assert_eq!((answers.len(), is_truncated), (50, false));
    }
}
