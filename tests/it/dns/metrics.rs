//! Tests the DNS metrics in the Prometheus output of `/v1/agent/metrics`.

use lictor_dns::responder::{QueryOptions, build_query};

use super::live::query_tcp;
use crate::harness::TestAgent;

/// Returns the value of the metric `name` that has all of `labels`.
fn metric_value(agent: &TestAgent, name: &str, labels: &[&str]) -> usize {
    let text = agent.http_ok("GET", "/v1/agent/metrics?format=prometheus", "");
    let is_match = |line: &&str| {
        let rest = line.strip_prefix(name).unwrap_or("none");
        rest.starts_with(['{', ' ']) && labels.iter().all(|label| rest.contains(label))
    };
    let line =
        text.lines().find(is_match).unwrap_or_else(|| panic!("no {name} {labels:?}:\n{text}"));
    line.rsplit(' ').next().unwrap().parse().unwrap()
}

#[test]
fn answers_are_counted_by_qtype_and_rcode() {
    let agent = TestAgent::dev().start();
    // All TCP connections share one answer cache, so the second query is a cache hit.
    for (name, qtype) in [
        ("n1.node.consul", "A"),
        ("n1.node.consul", "A"),
        ("nobody.node.consul", "A"),
        ("www.example.org", "MX"),
        ("9.9.9.10.in-addr.arpa", "PTR"),
    ] {
        let query = build_query(name, qtype, &QueryOptions::default(), 7).unwrap();
        query_tcp(agent.dns, &query).expect("an answer");
    }
    query_tcp(agent.dns, &[0; 12]).expect("an answer");
    query_tcp(agent.dns, &[0xff; 12]);
    let answers = |qtype: &str, rcode: &str| {
        let labels = [qtype, rcode].map(|label| format!("\"{label}\""));
        metric_value(&agent, "lictor_dns_answers", &[&labels[0], &labels[1], "\"tcp\""])
    };
    assert_eq!(answers("A", "NOERROR"), 2);
    assert_eq!(answers("A", "NXDOMAIN"), 1);
    assert_eq!(answers("PTR", "NXDOMAIN"), 1);
    assert_eq!(answers("other", "REFUSED"), 1);
    assert_eq!(answers("none", "FORMERR"), 1);
    assert_eq!(metric_value(&agent, "lictor_dns_cache", &["\"hit\""]), 1);
    assert_eq!(metric_value(&agent, "lictor_dns_cache", &["\"miss\""]), 5);
    assert_eq!(metric_value(&agent, "lictor_dns_ignored", &["\"tcp\""]), 1);
    assert_eq!(metric_value(&agent, "consul_dns_queries", &["\"tcp\""]), 7);
    assert_eq!(metric_value(&agent, "consul_dns_domain_query_count", &[]), 5);
    assert_eq!(metric_value(&agent, "consul_dns_ptr_query_count", &[]), 1);
}
