//! Tests the output of `lictor dig -explain` for a given catalog and configuration.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use expect_test::{Expect, expect};
use lictor_base::model::address::Address;
use lictor_base::model::check::{SERF_HEALTH, format_awaiting_agent_output};
use lictor_base::model::config::dns::DnsConfig;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::{CheckId, Datacenter, NodeName, ServiceId, ServiceName, Tag};
use lictor_base::model::number::Revision;
use lictor_base::model::service::Service;
use lictor_base::model::time::Now;
use lictor_state::acl::{AclsDisabled, Authorizer};
use lictor_state::catalog::apply::apply;
use lictor_state::catalog::command::{CheckRegistration, NodeAttributes, Registration};
use lictor_state::catalog::{Catalog, Command, View};

use crate::responder::explain::instances::describe_check;
use crate::responder::explain::{explain, render_explanation};
use crate::responder::query::{EdnsOptions, QueryOptions};
use crate::responder::upstream::NoUpstream;
use crate::responder::{
    CookieSecret, DnsTransport, DnsWorker, IncomingQuery, QueryContext, ResponderConfig,
    build_query, respond, tests,
};
use crate::zone::ZoneSet;

mod acl;

mod prepared;

mod verdicts;

/// Registers an instance from a line of the form `NODE ADDRESS [KEY=VALUE ...]`.
///
/// `id=`, `name=`, `tags=` and `own=` (the service address) describe the service. `node=STATUS` and
/// `service=STATUS` add checks. `awaited=TIME` simulates a node restored from a snapshot, whose
/// agent has until that time to rejoin.
fn register(catalog: &mut Catalog, line: &str) {
    let words: Vec<&str> = line.split(' ').collect();
    if words[0] == "query" {
        return prepared::store_query(catalog, &words);
    }
    let value = |key: &str| words.iter().find_map(|rendered| rendered.strip_prefix(key));
    let node = NodeName::new(words[0]).unwrap();
    let node_input = NodeAttributes {
        id: String::new(),
        address: Address::new(words[1]).unwrap(),
        tagged_addresses: BTreeMap::new(),
        meta: BTreeMap::new(),
        locality: None,
    };
    let name = ServiceName::new(value("name=").unwrap_or("web")).unwrap();
    let id = ServiceId::new(value("id=").unwrap_or("web")).unwrap();
    let tags: Arc<[Tag]> = value("tags=")
        .into_iter()
        .flat_map(|tags| tags.split(','))
        .map(|tag| Tag::new(tag).unwrap())
        .collect();
    let check = |kind: &str, service_id: Option<ServiceId>| {
        let status = HealthStatus::parse(value(&format!("{kind}="))?).unwrap();
        let id = CheckId::new(&format!("{kind}-check")).unwrap();
        let (name, notes, output, kind) = Default::default();
        Some(CheckRegistration {
            name,
            notes,
            output,
            service_id,
            kind,
            ..CheckRegistration::new(id, status)
        })
    };
    let awaited = value("awaited=").map(|until| CheckRegistration {
        id: CheckId::new(SERF_HEALTH).unwrap(),
        output: format_awaiting_agent_output(Now(until.parse().unwrap())),
        ..check("node", None).unwrap()
    });
    let health = awaited.or_else(|| check("node", None));
    let checks = [health, check("service", Some(id.clone()))];
    let service = Service {
        id,
        name,
        tags,
        address: value("own=").map(|own| Address::new(own).unwrap()),
        ..tests::test_service("web")
    };
    let checks = checks.into_iter().flatten().collect();
    let registration = Registration {
        node: node.clone(),
        node_info: Some(node_input),
        service: Some(service),
        checks,
    };
    let revision = Revision(catalog.table_revisions().applied.0 + 1);
    let _ = apply(catalog, revision, Now(0), &Command::Register(Box::new(registration)));
}

/// A query, and the catalog and configuration to answer it from.
struct ExplainCase<'c> {
    lines: &'c [&'c str],
    question: &'c str,
    transport: DnsTransport,
    edns: Option<EdnsOptions>,
    configure: fn(&mut DnsConfig),
}

impl Default for ExplainCase<'_> {
    fn default() -> Self {
        let edns = Some(EdnsOptions::default());
        Self {
            lines: WEB,
            question: "web.service.consul A",
            transport: DnsTransport::Udp,
            edns,
            configure: |_| {},
        }
    }
}

fn build_context<'a>(
    view: &'a View,
    acl: &'a Authorizer,
    config: &'a Arc<ResponderConfig>,
    zones: &'a Arc<ZoneSet>,
) -> QueryContext<'a> {
    QueryContext {
        view,
        acl,
        is_token_resolved: true,
        tokens: &AclsDisabled,
        config,
        now: Now(1_000),
        age: Duration::ZERO,
        cookie_secret: CookieSecret([7; 16]),
        zones,
        upstream: &NoUpstream,
    }
}

fn check(case: ExplainCase<'_>, expected: &Expect) {
    expected.assert_eq(&render_explanation(&explain_and_verify(case)));
}

/// Explains a query, and checks the explanation against the real response.
fn explain_and_verify(case: ExplainCase<'_>) -> super::DnsExplanation {
    let mut catalog = Catalog::default();
    for line in case.lines {
        register(&mut catalog, line);
    }
    let view = if case.lines.is_empty() { View::not_ready() } else { View::new(catalog) };
    let node = NodeName::new("agent").unwrap();
    let mut config = DnsConfig::new(Datacenter::new("dc1").unwrap(), node);
    (case.configure)(&mut config);
    let config = Arc::new(ResponderConfig::new(config));
    let zones = Arc::<ZoneSet>::default();
    let acl = Authorizer::allow_all();
    let context = build_context(&view, &acl, &config, &zones);
    let (name, kind) = case.question.split_once(' ').unwrap();
    let options = QueryOptions { edns: case.edns, ..QueryOptions::default() };
    let bytes = build_query(name, kind, &options, 7).unwrap();
    let source = SocketAddr::new(IpAddr::from(Ipv4Addr::LOCALHOST), 5353);
    let incoming = IncomingQuery { bytes: &bytes, transport: case.transport, source };
    let explanation =
        explain(&context, &incoming, &mut fastrand::Rng::with_seed(1), &Authorizer::allow_all());
    let explanation = explanation.unwrap();
    let json = serde_json::to_string(&explanation).unwrap();
    assert_eq!(serde_json::from_str::<super::DnsExplanation>(&json).unwrap(), explanation);
    let mut out = Vec::new();
    let mut worker = DnsWorker::without_cache(fastrand::Rng::with_seed(1));
    let _ = respond(&context, &incoming, &mut worker, &mut out);
    if let Some(message) = &explanation.message {
        assert_eq!(message.bytes, out.len());
        let rendered = crate::responder::text::format_message(&out);
        let rcode = &explanation.answer.as_ref().unwrap().rcode;
        assert!(rendered.starts_with(&format!("status {rcode},")), "{rendered}");
    }
    explanation
}

#[test]
fn text_lists_every_failing_instance_first_and_counts_the_healthy_ones() {
    let status = |number| if number % 4 == 3 { "critical" } else { "passing" };
    let lines: Vec<_> =
        (0..100).map(|it| format!("n{it} 192.0.2.{it} service={}", status(it))).collect();
    let lines: Vec<_> = lines.iter().map(String::as_str).collect();
    let case =
        ExplainCase { lines: &lines, transport: DnsTransport::Tcp, ..ExplainCase::default() };
    let explanation = explain_and_verify(case);
    let text = render_explanation(&explanation);
    let labels = text.lines().skip(4).filter_map(|it| it.split_whitespace().next());
    let labels: Vec<_> = labels.take_while(|it| *it != "answer").collect();
    assert_eq!(labels, [&["critical"; 25][..], &["included"; 20], &["included:"]].concat());
    assert!(text.contains("included: 55 more, 75 in all\n"), "{text}");
    assert!(text.contains("records: 55 more, 75 in all\n"), "{text}");
    assert_eq!(explanation.answer.unwrap().answers.len(), 75);
}

#[test]
fn restored_node_is_reported_as_awaiting_agent() {
    check(
        ExplainCase {
            lines: &["n1 192.0.2.1 node=passing awaited=3600000"],
            ..ExplainCase::default()
        },
        &expect![[r#"
            question  web.service.consul. IN A, udp from 127.0.0.1, flags rd
                      edns udp 1232
            target    service `web`, in the domain consul.
            outcome   1 of 1 instance eligible; revision 1
                      included  n1  web  192.0.2.1:80  its check passes; its node was restored from a snapshot, and its agent has until 1970-01-01T01:00:00Z to join
            answer    NOERROR, authoritative
                      web.service.consul. 0 IN A 192.0.2.1
                      cached while service `web` stays at revision 1
            message   63 bytes of 1232 at most; records: 1 answer, 0 authority, 0 additional"#]],
    );
}

/// Three nodes: one with a critical node check, one whose service check warns, and a healthy one
/// with two instances.
const WEB: &[&str] = &[
    "n1 192.0.2.1 tags=v1 node=critical service=passing",
    "n2 192.0.2.2 tags=v1,v2 node=passing service=warning",
    "n3 192.0.2.3 tags=v2 node=passing service=passing",
    "n3 192.0.2.3 id=web-b service=passing",
];

#[test]
fn each_instance_reports_the_deciding_rule() {
    check(
        ExplainCase::default(),
        &expect![[r#"
            question  web.service.consul. IN A, udp from 127.0.0.1, flags rd
                      edns udp 1232
            target    service `web`, in the domain consul.
            outcome   3 of 4 instances eligible, 1 critical; revision 4
                      critical   n1  web    192.0.2.1:80  node check `node-check` is critical
                      duplicate  n3  web-b  192.0.2.3:80  `web` on `n3` has the same record, which is sent once
                      included   n2  web    192.0.2.2:80  service check `service-check` is warning, and `only_passing` is not set
                      included   n3  web    192.0.2.3:80  its check passes
            answer    NOERROR, authoritative, shuffled for each message
                      web.service.consul. 0 IN A 192.0.2.2
                      web.service.consul. 0 IN A 192.0.2.3
                      cached while service `web` stays at revision 4
            message   79 bytes of 1232 at most; records: 2 answer, 0 authority, 0 additional"#]],
    );
}

#[test]
fn srv_answer_lists_additional_records() {
    check(
        ExplainCase { question: "v2.web.service.consul SRV", ..ExplainCase::default() },
        &expect![[r#"
            question  v2.web.service.consul. IN SRV, udp from 127.0.0.1, flags rd
                      edns udp 1232
            target    service `web`, tag `v2`, in the domain consul.
            outcome   2 of 4 instances eligible, 2 with another tag; revision 4
                      other_tag  n1  web    192.0.2.1:80  its tags are v1
                      other_tag  n3  web-b  192.0.2.3:80  it has no tags
                      included   n2  web    192.0.2.2:80  service check `service-check` is warning, and `only_passing` is not set
                      included   n3  web    192.0.2.3:80  its check passes
            answer    NOERROR, authoritative, shuffled for each message
                      v2.web.service.consul. 0 IN SRV 1 1 80 n2.node.dc1.consul.
                      v2.web.service.consul. 0 IN SRV 1 1 80 n3.node.dc1.consul.
                      additional n2.node.dc1.consul. 0 IN A 192.0.2.2
                      additional n3.node.dc1.consul. 0 IN A 192.0.2.3
                      cached while service `web` stays at revision 4
            message   158 bytes of 1232 at most; records: 2 answer, 0 authority, 2 additional"#]],
    );
}

#[test]
fn only_passing_excludes_warning_instances() {
    let configure: fn(&mut DnsConfig) = |config| config.settings.only_passing = true;
    let lines = &WEB[..2];
    check(
        ExplainCase { lines, configure, ..ExplainCase::default() },
        &expect![[r#"
        question  web.service.consul. IN A, udp from 127.0.0.1, flags rd
                  edns udp 1232
        target    service `web`, in the domain consul.
        outcome   no such name: 0 of 2 instances passing, 1 warning; revision 2
                  critical  n1  web  192.0.2.1:80  node check `node-check` is critical
                  warning   n2  web  192.0.2.2:80  service check `service-check` is warning, and `only_passing` is set
        answer    NXDOMAIN, authoritative
                  authority service.consul. 0 IN SOA ns.consul. hostmaster.consul. 2 3600 600 86400 0
                  ede 0: 0 of 2 instances passing, 1 warning
                  not cached: rebuilt for each query
        message   138 bytes of 1232 at most; records: 0 answer, 1 authority, 0 additional"#]],
    );
}

#[test]
fn unknown_tag_is_explained() {
    check(
        ExplainCase { question: "v9.web.service.consul A", ..ExplainCase::default() },
        &expect![[r#"
        question  v9.web.service.consul. IN A, udp from 127.0.0.1, flags rd
                  edns udp 1232
        target    service `web`, tag `v9`, in the domain consul.
        outcome   no such name: 0 of 4 instances carry the tag; revision 4
                  other_tag  n1  web    192.0.2.1:80  its tags are v1
                  other_tag  n2  web    192.0.2.2:80  its tags are v1, v2
                  other_tag  n3  web    192.0.2.3:80  its tags are v2
                  other_tag  n3  web-b  192.0.2.3:80  it has no tags
        answer    NXDOMAIN, authoritative
                  authority service.consul. 0 IN SOA ns.consul. hostmaster.consul. 4 3600 600 86400 0
                  ede 0: 0 of 4 instances carry the tag
                  not cached: rebuilt for each query
        message   136 bytes of 1232 at most; records: 0 answer, 1 authority, 0 additional"#]],
    );
}

#[test]
fn unknown_service_is_explained() {
    check(
        ExplainCase { question: "nope.service.consul A", ..ExplainCase::default() },
        &expect![[r#"
        question  nope.service.consul. IN A, udp from 127.0.0.1, flags rd
                  edns udp 1232
        target    service `nope`, in the domain consul.
        outcome   no such name: no such service; revision 0
        answer    NXDOMAIN, authoritative
                  authority service.consul. 0 IN SOA ns.consul. hostmaster.consul. 4 3600 600 86400 0
                  ede 0: no such service
                  cached only on servers, and only if the query is repeated
        message   119 bytes of 1232 at most; records: 0 answer, 1 authority, 0 additional"#]],
    );
}

#[test]
fn address_family_mismatch_is_explained() {
    let lines = &["n1 192.0.2.1", "n2 2001:db8::2", "n3 192.0.2.3 own=db.example.com"];
    check(
        ExplainCase { lines, question: "web.service.consul AAAA", ..ExplainCase::default() },
        &expect![[r#"
            question  web.service.consul. IN AAAA, udp from 127.0.0.1, flags rd
                      edns udp 1232
            target    service `web`, in the domain consul.
            outcome   3 of 3 instances eligible; revision 3
                      cname_conflict  n3  web  db.example.com:80  `db.example.com` needs a CNAME, but other instances have IP addresses; see `resolve_host_names`
                      other_type      n1  web  192.0.2.1:80       its address 192.0.2.1 does not match the query type AAAA
                      included        n2  web  [2001:db8::2]:80   it has no checks
            answer    NOERROR, authoritative
                      web.service.consul. 0 IN AAAA 2001:db8::2
                      cached while service `web` stays at revision 3
            message   75 bytes of 1232 at most; records: 1 answer, 0 authority, 0 additional"#]],
    );
}

#[test]
fn instances_over_the_limit_are_reported() {
    let edns = None;
    let lines: Vec<String> = (1..=5).map(|at| format!("n{at} 192.0.2.{at}")).collect();
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    check(
        ExplainCase { lines: &lines, edns: edns.clone(), ..ExplainCase::default() },
        &expect![[r#"
            question  web.service.consul. IN A, udp from 127.0.0.1, flags rd
                      no edns
            target    service `web`, in the domain consul.
            outcome   5 of 5 instances eligible; revision 5
                      included    n1  web  192.0.2.1:80  it has no checks
                      over_limit  n2  web  192.0.2.2:80  `udp_answer_limit` is 3; records are selected for each message
                      included    n3  web  192.0.2.3:80  it has no checks
                      included    n4  web  192.0.2.4:80  it has no checks
                      over_limit  n5  web  192.0.2.5:80  `udp_answer_limit` is 3; records are selected for each message
            answer    NOERROR, authoritative, shuffled for each message
                      web.service.consul. 0 IN A 192.0.2.1
                      web.service.consul. 0 IN A 192.0.2.2
                      web.service.consul. 0 IN A 192.0.2.3
                      web.service.consul. 0 IN A 192.0.2.4
                      web.service.consul. 0 IN A 192.0.2.5
                      cached while service `web` stays at revision 5
            message   84 bytes of 512 at most; records: 3 answer, 0 authority, 0 additional
                      left out: 2 of 5 answers: `udp_answer_limit` is 3"#]],
    );
    let configure: fn(&mut DnsConfig) = |config| config.settings.a_record_limit = 2;
    check(
        ExplainCase { lines: &lines, configure, ..ExplainCase::default() },
        &expect![[r#"
            question  web.service.consul. IN A, udp from 127.0.0.1, flags rd
                      edns udp 1232
            target    service `web`, in the domain consul.
            outcome   5 of 5 instances eligible; revision 5
                      included    n1  web  192.0.2.1:80  it has no checks
                      over_limit  n2  web  192.0.2.2:80  `a_record_limit` is 2; records are selected for each message
                      over_limit  n3  web  192.0.2.3:80  `a_record_limit` is 2; records are selected for each message
                      included    n4  web  192.0.2.4:80  it has no checks
                      over_limit  n5  web  192.0.2.5:80  `a_record_limit` is 2; records are selected for each message
            answer    NOERROR, authoritative, shuffled for each message, at most 2 sent
                      web.service.consul. 0 IN A 192.0.2.1
                      web.service.consul. 0 IN A 192.0.2.2
                      web.service.consul. 0 IN A 192.0.2.3
                      web.service.consul. 0 IN A 192.0.2.4
                      web.service.consul. 0 IN A 192.0.2.5
                      cached while service `web` stays at revision 5
            message   79 bytes of 1232 at most; records: 2 answer, 0 authority, 0 additional
                      left out: 3 of 5 answers: `a_record_limit` is 2"#]],
    );
}

#[test]
fn cname_is_followed_within_the_domain() {
    let lines = &["n1 192.0.2.1 own=n2.node.consul", "n2 192.0.2.2 name=other"];
    check(
        ExplainCase { lines, ..ExplainCase::default() },
        &expect![[r#"
            question  web.service.consul. IN A, udp from 127.0.0.1, flags rd
                      edns udp 1232
            target    service `web`, in the domain consul.
            outcome   1 of 1 instance eligible; revision 1
                      included  n1  web  n2.node.consul:80  it has no checks
            cname     n2.node.consul.
            target    node `n2`, in the domain consul.
            outcome   node `n2` at 192.0.2.2; revision 2
            answer    NOERROR, authoritative
                      web.service.consul. 0 IN CNAME n2.node.consul.
                      n2.node.consul. 0 IN A 192.0.2.2
                      not cached: rebuilt for each query
            message   85 bytes of 1232 at most; records: 2 answer, 0 authority, 0 additional"#]],
    );
}

#[test]
fn explain_does_not_query_recursors() {
    let configure: fn(&mut DnsConfig) = |config| config.is_recursive = true;
    check(
        ExplainCase { question: "example.com A", configure, ..ExplainCase::default() },
        &expect![[r#"
        question  example.com. IN A, udp from 127.0.0.1, flags rd
                  edns udp 1232
        target    an external name, outside the served domains and zones
        outcome   is left to the forwarder of the queried agent
        pending   recursor query for example.com. A"#]],
    );
    check(
        ExplainCase { question: "example.com A", ..ExplainCase::default() },
        &expect![[r#"
        question  example.com. IN A, udp from 127.0.0.1, flags rd
                  edns udp 1232
        target    an external name, outside the served domains and zones
        outcome   the name is outside the served domains
        answer    REFUSED
                  ede 20: the name is outside the served domains
                  not cached: rebuilt for each query
        message   84 bytes of 1232 at most; records: 0 answer, 0 authority, 0 additional"#]],
    );
}

#[test]
fn node_and_ptr_answers_report_cache_dependency() {
    check(
        ExplainCase { question: "n3.node.consul A", ..ExplainCase::default() },
        &expect![[r#"
        question  n3.node.consul. IN A, udp from 127.0.0.1, flags rd
                  edns udp 1232
        target    node `n3`, in the domain consul.
        outcome   node `n3` at 192.0.2.3; revision 4
        answer    NOERROR, authoritative
                  n3.node.consul. 0 IN A 192.0.2.3
                  cached while node `n3` stays at revision 4
        message   59 bytes of 1232 at most; records: 1 answer, 0 authority, 0 additional"#]],
    );
    check(
        ExplainCase { question: "3.2.0.192.in-addr.arpa PTR", ..ExplainCase::default() },
        &expect![[r#"
        question  3.2.0.192.in-addr.arpa. IN PTR, udp from 127.0.0.1, flags rd
                  edns udp 1232
        target    reverse lookup of 192.0.2.3, in in-addr.arpa.
        outcome   node `n3`; revision 4
        answer    NOERROR, authoritative
                  3.2.0.192.in-addr.arpa. 0 IN PTR n3.node.dc1.consul.
                  cached while the catalog stays at revision 4
        message   83 bytes of 1232 at most; records: 1 answer, 0 authority, 0 additional"#]],
    );
}

#[test]
fn unready_catalog_is_reported() {
    check(
        ExplainCase { lines: &[], ..ExplainCase::default() },
        &expect![[r#"
            question  web.service.consul. IN A, udp from 127.0.0.1, flags rd
                      edns udp 1232
            target    service `web`, in the domain consul.
            outcome   the agent has not loaded the catalog yet
            answer    SERVFAIL
                      ede 14: the agent has not loaded the catalog yet
                      not cached: rebuilt for each query
            message   93 bytes of 1232 at most; records: 0 answer, 0 authority, 0 additional"#]],
    );
}

#[test]
fn rejected_queries_have_no_lookup() {
    check(
        ExplainCase { question: "consul AXFR", ..ExplainCase::default() },
        &expect![[r#"
        question  consul. IN AXFR, udp from 127.0.0.1, flags rd
                  edns udp 1232
        answer    NOTIMP
                  not cached: rebuilt for each query
        message   35 bytes of 1232 at most; records: 0 answer, 0 authority, 0 additional"#]],
    );
    let configure: fn(&mut DnsConfig) =
        |config| config.access.denied = vec!["127.0.0.0/8".parse().unwrap()];
    check(
        ExplainCase { configure, transport: DnsTransport::Tcp, ..ExplainCase::default() },
        &expect![[r#"
        question  web.service.consul. IN A, tcp from 127.0.0.1, flags rd
                  edns udp 1232
        answer    REFUSED
                  ede 18: client is not permitted
                  not cached: rebuilt for each query
        message   76 bytes of 65535 at most; records: 0 answer, 0 authority, 0 additional"#]],
    );
}

#[test]
fn check_description_has_time_and_first_output_line() {
    let show = |check: serde_json::Value, expected: &str| {
        let mut all = serde_json::json!({ "node": "n1", "id": "c", "status": "critical" });
        all.as_object_mut().unwrap().extend(check.as_object().unwrap().clone());
        let check = serde_json::from_value(all).unwrap();
        assert_eq!(describe_check(Some(&Arc::new(check)), Now(0)), expected);
    };
    show(serde_json::json!({ "has_result": false }), "node check `c` is starting");
    let output = "\n \u{1b}[2Jdisk \u{202e}full\nmore";
    let since = 1_795_450_370_000_u64;
    show(
        serde_json::json!({ "output": output, "status_since": since }),
        "node check `c` is critical since 2026-11-23T16:12:50Z: \" [2Jdisk  full\"",
    );
    show(
        serde_json::json!({ "id": "_node_maintenance", "notes": "new disk" }),
        "its node is in maintenance: \"new disk\"",
    );
    let unexplained = "Maintenance mode is enabled for this node, but no reason was provided. This is a default message.";
    show(
        serde_json::json!({ "id": "_node_maintenance", "notes": unexplained }),
        "its node is in maintenance",
    );
}
