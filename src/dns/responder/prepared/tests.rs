use std::fmt::Write as _;

use expect_test::{Expect, expect};
use lictor_base::model::address::Address;
use lictor_base::model::cluster::coordinate::{Coordinate, CoordinateValues};
use lictor_base::model::number::Revision;
use lictor_base::model::prepared_query::PreparedQueryId;
use lictor_base::model::time::Now;
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::command::{
    CoordinateUpdate, NodeAttributes, PreparedQueryDelete, Registration,
};
use lictor_state::catalog::{Catalog, Command};
use serde_json::json;

use super::*;
use crate::responder::tests::{client_address, query_context, test_config, test_service};
use crate::responder::{
    DnsTransport, DnsWorker, IncomingQuery, QueryDisposition, QueryOptions, ResponderConfig,
    build_query, respond, text,
};

/// Parses one test command:
/// - `SERVICE on NODE ADDRESS` registers an instance.
/// - `place NODE SECONDS` sets a node's network coordinate.
/// - `query SERVICE [NEAR]` creates or updates the prepared query `q`.
/// - `delete query` deletes it.
fn parse_command(line: &str, has_query: bool) -> Command {
    let id = "11111111-0000-0000-0000-000000000000";
    match *line.split(' ').collect::<Vec<&str>>() {
        ["place", node, seconds] => {
            let vec = [seconds.parse().unwrap(), 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0];
            let numbers = CoordinateValues { vec, error: 1.5, adjustment: 0.0, height: 0.0 };
            let coordinate = Coordinate::new(&numbers).unwrap();
            let node = NodeName::new(node).unwrap();
            let segment = String::new();
            Command::UpdateCoordinate(Box::new(CoordinateUpdate { node, segment, coordinate }))
        }
        ["query", service, ref rest @ ..] => {
            let near = rest.first().copied().unwrap_or_default();
            let stored =
                json!({"id": id, "name": "q", "service": {"service": service, "near": near}});
            let stored = Box::new(serde_json::from_value(stored).unwrap());
            if has_query {
                Command::PreparedQueryUpdate(stored)
            } else {
                Command::PreparedQueryCreate(stored)
            }
        }
        ["delete", "query"] => {
            let id = PreparedQueryId::new(id).unwrap();
            Command::PreparedQueryDelete(PreparedQueryDelete { id })
        }
        [name, "on", node, address] => {
            let (tagged_addresses, meta) = Default::default();
            let address = Address::new(address).unwrap();
            let node_input = Some(NodeAttributes {
                id: String::new(),
                address,
                tagged_addresses,
                meta,
                locality: None,
            });
            let service = Some(test_service(name));
            let node = NodeName::new(node).unwrap();
            let checks = Vec::new();
            Command::Register(Box::new(Registration {
                node,
                node_info: node_input,
                service,
                checks,
            }))
        }
        _ => panic!("no command: {line}"),
    }
}

/// Applies each line and records the answer for `q.query.consul`, marking cache hits. Also checks
/// that a worker without a cache returns the same answer.
fn check(lines: &str, expected: &Expect) {
    let mut catalog = Catalog::default();
    let mut text = String::new();
    let config = Arc::new(ResponderConfig::new(test_config()));
    let mut worker = DnsWorker::new(fastrand::Rng::with_seed(1));
    let bytes = build_query("q.query.consul", "A", &QueryOptions::default(), 7).unwrap();
    let incoming =
        IncomingQuery { bytes: &bytes, transport: DnsTransport::Udp, source: client_address(5353) };
    for (revision, line) in (1..).zip(lines.lines().map(str::trim)) {
        let command = parse_command(line, catalog.prepared_queries().next().is_some());
        let _ = apply(&mut catalog, Revision(revision), Now(0), &command);
        let view = View::new(catalog.clone());
        let run_query = |worker: &mut DnsWorker| {
            worker.rng = fastrand::Rng::with_seed(1);
            let mut reply = Vec::new();
            let disposition =
                respond(&query_context(&view, &config), &incoming, worker, &mut reply);
            let QueryDisposition::Reply(stats) = disposition else { panic!("no reply") };
            (text::format_message(&reply), stats.is_cached)
        };
        let (uncached, _) = run_query(&mut DnsWorker::without_cache(fastrand::Rng::with_seed(1)));
        let (actual, is_cached) = run_query(&mut worker);
        assert_eq!(actual, uncached, "after {line}");
        let answers = uncached.lines().filter(|line| line.starts_with("answer"));
        let answers: Vec<&str> = answers.filter_map(|line| line.rsplit(' ').next()).collect();
        let cached = if is_cached { ", cached" } else { "" };
        let rcode = uncached.split([' ', ',']).nth(1).unwrap();
        writeln!(text, "{line}: {rcode} {}{cached}", answers.join(" ")).unwrap();
    }
    expected.assert_eq(&text);
}

#[test]
fn answer_is_cached_until_query_or_service_changes() {
    check(
        "web on n1 192.0.2.1
        query web
        db on n2 192.0.2.2
        web on n3 192.0.2.3
        place n3 1
        query db
        query web
        delete query
        query web",
        &expect![[r#"
            web on n1 192.0.2.1: NXDOMAIN 
            query web: NOERROR 192.0.2.1
            db on n2 192.0.2.2: NOERROR 192.0.2.1, cached
            web on n3 192.0.2.3: NOERROR 192.0.2.3 192.0.2.1
            place n3 1: NOERROR 192.0.2.3 192.0.2.1, cached
            query db: NOERROR 192.0.2.2
            query web: NOERROR 192.0.2.3 192.0.2.1
            delete query: NXDOMAIN 
            query web: NOERROR 192.0.2.3 192.0.2.1
        "#]],
    );
}

#[test]
fn nearest_instance_is_first_and_ranking_is_not_cached() {
    check(
        "web on n1 192.0.2.1
        web on n2 192.0.2.2
        web on n3 192.0.2.3
        web on n4 192.0.2.4
        query web n3
        place n3 1
        place n1 5
        place n2 2
        place n4 9
        place n4 1.5
        query web n9
        query web _agent
        web on agent 192.0.2.9
        place agent 6",
        &expect![[r#"
            web on n1 192.0.2.1: NXDOMAIN 
            web on n2 192.0.2.2: NXDOMAIN 
            web on n3 192.0.2.3: NXDOMAIN 
            web on n4 192.0.2.4: NXDOMAIN 
            query web n3: NOERROR 192.0.2.3 192.0.2.4 192.0.2.2 192.0.2.1
            place n3 1: NOERROR 192.0.2.3 192.0.2.4 192.0.2.2 192.0.2.1
            place n1 5: NOERROR 192.0.2.3 192.0.2.1 192.0.2.4 192.0.2.2
            place n2 2: NOERROR 192.0.2.3 192.0.2.2 192.0.2.1 192.0.2.4
            place n4 9: NOERROR 192.0.2.3 192.0.2.2 192.0.2.1 192.0.2.4
            place n4 1.5: NOERROR 192.0.2.3 192.0.2.4 192.0.2.2 192.0.2.1
            query web n9: NOERROR 192.0.2.4 192.0.2.3 192.0.2.2 192.0.2.1
            query web _agent: NOERROR 192.0.2.4 192.0.2.3 192.0.2.2 192.0.2.1
            web on agent 192.0.2.9: NOERROR 192.0.2.9 192.0.2.3 192.0.2.2 192.0.2.1 192.0.2.4
            place agent 6: NOERROR 192.0.2.9 192.0.2.1 192.0.2.2 192.0.2.4 192.0.2.3
        "#]],
    );
}

#[test]
fn large_service_is_ranked_once_per_second() {
    let mut catalog = Catalog::default();
    let lines = (1..=5_000_u32).map(|at| {
        let address = std::net::Ipv4Addr::from(0x0a00_0000 + at);
        format!("web on n{at} {address}")
    });
    for (revision, line) in (1..).zip(lines.chain(["query web n3".to_owned()])) {
        let _ = apply(&mut catalog, Revision(revision), Now(0), &parse_command(&line, false));
    }
    let view = View::new(catalog);
    let config = Arc::new(ResponderConfig::new(test_config()));
    let mut worker = DnsWorker::new(fastrand::Rng::with_seed(1));
    let bytes = build_query("q.query.consul", "A", &QueryOptions::default(), 7).unwrap();
    let incoming =
        IncomingQuery { bytes: &bytes, transport: DnsTransport::Udp, source: client_address(5353) };
    for (now, should_be_cached) in [(1_000, false), (1_999, true), (2_000, false), (2_001, true)] {
        let context = QueryContext { now: Now(now), ..query_context(&view, &config) };
        let mut reply = Vec::new();
        let disposition = respond(&context, &incoming, &mut worker, &mut reply);
        let QueryDisposition::Reply(stats) = disposition else { panic!("no reply") };
        assert_eq!(stats.is_cached, should_be_cached, "at {now}");
        let text = text::format_message(&reply);
        let first = text.lines().find(|line| line.starts_with("answer")).unwrap();
        assert!(first.ends_with(" A 10.0.0.3"), "{first}");
    }
}
