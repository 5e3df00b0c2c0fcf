use std::fmt::Write as _;

use expect_test::{Expect, expect};
use lictor_base::model::principal::Principal;
use lictor_base::model::report::explanation::DnsExplanation;
use lictor_state::acl::{
    AccessLevel, DefaultPolicy, NamedResource, RuleSet, TokenError, TokenResolver,
};

use super::*;

/// Two nodes that run `web`, and one that runs `db` with a separate service address.
const REGISTRATIONS: &[&str] =
    &["n1 10.0.0.1", "n2 10.0.0.2 service=critical", "n3 10.0.0.3 id=db name=db own=10.0.9.9"];

/// A token resolver that accepts only the secret `master`, which has all permissions.
struct MasterTokenOnly;

impl TokenResolver for MasterTokenOnly {
    fn authorizer(&self, principal: &Principal) -> Result<Authorizer, TokenError> {
        match principal.secret() {
            Some("master") => Ok(Authorizer::allow_all()),
            _ => Err(TokenError::Unknown),
        }
    }
}

const QUESTIONS: &[&str] = &[
    "web.service.consul A",
    "db.service.consul A",
    "nope.service.consul A",
    "n1.node.consul A",
    "nope.node.consul A",
    "1.0.0.10.in-addr.arpa PTR",
    "9.9.0.10.in-addr.arpa PTR",
    "0a000001.addr.consul A",
];

/// Runs `QUESTIONS` under a given ACL and summarizes the rcode, answers, extended errors and
/// instance verdicts.
struct AclFixture {
    view: View,
    config: Arc<ResponderConfig>,
    zones: Arc<ZoneSet>,
    /// Shared across ACLs, to check that answers cached under one ACL are not served under another.
    worker: DnsWorker,
}

impl AclFixture {
    fn new() -> Self {
        let mut catalog = Catalog::default();
        for line in REGISTRATIONS {
            register(&mut catalog, line);
        }
        let node = NodeName::new("agent").unwrap();
        let config = DnsConfig::new(Datacenter::new("dc1").unwrap(), node);
        Self {
            view: View::new(catalog),
            config: Arc::new(ResponderConfig::new(config)),
            zones: Arc::default(),
            worker: DnsWorker::new(fastrand::Rng::with_seed(1)),
        }
    }

    fn check(&mut self, acl: &Authorizer, viewer: &Authorizer, expected: &Expect) {
        let mut text = String::new();
        for question in QUESTIONS {
            text += &self.explain_query(question, acl, viewer);
        }
        expected.assert_eq(&text);
    }

    fn explain_query(&mut self, question: &str, acl: &Authorizer, viewer: &Authorizer) -> String {
        let context = QueryContext {
            view: &self.view,
            acl,
            is_token_resolved: true,
            tokens: &MasterTokenOnly,
            config: &self.config,
            now: Now(1_000),
            age: Duration::ZERO,
            cookie_secret: CookieSecret([7; 16]),
            zones: &self.zones,
            upstream: &NoUpstream,
        };
        let (name, kind) = question.split_once(' ').unwrap();
        let edns = Some(EdnsOptions::default());
        let bytes =
            build_query(name, kind, &QueryOptions { edns, ..QueryOptions::default() }, 7).unwrap();
        let source = SocketAddr::new(IpAddr::from(Ipv4Addr::LOCALHOST), 5353);
        let incoming = IncomingQuery { bytes: &bytes, transport: DnsTransport::Udp, source };
        let mut uncached = DnsWorker::without_cache(fastrand::Rng::with_seed(1));
        let mut expected = Vec::new();
        let _ = respond(&context, &incoming, &mut uncached, &mut expected);
        for _ in 0..2 {
            self.worker.rng = fastrand::Rng::with_seed(1);
            let mut actual = Vec::new();
            let _ = respond(&context, &incoming, &mut self.worker, &mut actual);
            assert_eq!(actual, expected, "with the cache: {question}");
        }
        let mut rng = fastrand::Rng::with_seed(1);
        summarize(question, &explain(&context, &incoming, &mut rng, viewer).unwrap())
    }
}

fn summarize(question: &str, explanation: &DnsExplanation) -> String {
    let answer = explanation.answer.as_ref().unwrap();
    let answers: Vec<&str> = answer.answers.iter().filter_map(|a| a.rsplit(' ').next()).collect();
    let mut text = format!("{question}: {} {}", answer.rcode, answers.join(" "));
    for error in &answer.errors {
        write!(text, "[{} {}]", error.code, error.text).unwrap();
    }
    for instance in explanation.names.iter().flat_map(|name| &name.instances) {
        write!(text, " {}={}", instance.node, instance.verdict.as_str()).unwrap();
    }
    text + "\n"
}

#[test]
fn names_hidden_by_acl_return_nxdomain() {
    let mut fixture = AclFixture::new();
    let all = Authorizer::allow_all();
    fixture.check(
        &all,
        &all,
        &expect![[r#"
            web.service.consul A: NOERROR 10.0.0.1 n1=included n2=critical
            db.service.consul A: NOERROR 10.0.9.9 n3=included
            nope.service.consul A: NXDOMAIN [0 no such service]
            n1.node.consul A: NOERROR 10.0.0.1
            nope.node.consul A: NXDOMAIN [0 no such node]
            1.0.0.10.in-addr.arpa PTR: NOERROR n1.node.dc1.consul.
            9.9.0.10.in-addr.arpa PTR: NOERROR db.service.dc1.consul.
            0a000001.addr.consul A: NOERROR 10.0.0.1
        "#]],
    );
    let rules = RuleSet::new(DefaultPolicy::Deny)
        .with_prefix_rule(NamedResource::Service, "", AccessLevel::Read)
        .with_exact_rule(NamedResource::Node, "n2", AccessLevel::Read)
        .with_exact_rule(NamedResource::Node, "n3", AccessLevel::Read);
    fixture.check(
        &Authorizer::from_rules(rules),
        &all,
        &expect![[r#"
            web.service.consul A: NXDOMAIN [0 0 of 1 instances passing] n1=hidden n2=critical
            db.service.consul A: NOERROR 10.0.9.9 n3=included
            nope.service.consul A: NXDOMAIN [0 no such service]
            n1.node.consul A: NXDOMAIN [17 the agent's token may not read this name]
            nope.node.consul A: NXDOMAIN [17 the agent's token may not read this name]
            1.0.0.10.in-addr.arpa PTR: NXDOMAIN [0 no node or service uses this address]
            9.9.0.10.in-addr.arpa PTR: NOERROR db.service.dc1.consul.
            0a000001.addr.consul A: NOERROR 10.0.0.1
        "#]],
    );
    let rules = RuleSet::new(DefaultPolicy::Deny)
        .with_exact_rule(NamedResource::Service, "web", AccessLevel::Read)
        .with_prefix_rule(NamedResource::Node, "", AccessLevel::Read);
    fixture.check(
        &Authorizer::from_rules(rules),
        &all,
        &expect![[r#"
            web.service.consul A: NOERROR 10.0.0.1 n1=included n2=critical
            db.service.consul A: NXDOMAIN [17 the agent's token may not read this name] n3=hidden
            nope.service.consul A: NXDOMAIN [17 the agent's token may not read this name]
            n1.node.consul A: NOERROR 10.0.0.1
            nope.node.consul A: NXDOMAIN [0 no such node]
            1.0.0.10.in-addr.arpa PTR: NOERROR n1.node.dc1.consul.
            9.9.0.10.in-addr.arpa PTR: NXDOMAIN [0 no node or service uses this address]
            0a000001.addr.consul A: NOERROR 10.0.0.1
        "#]],
    );
    fixture.check(&Authorizer::deny_all(), &all, &expect![[r#"
        web.service.consul A: NXDOMAIN [17 the agent's token may not read this name] n1=hidden n2=hidden
        db.service.consul A: NXDOMAIN [17 the agent's token may not read this name] n3=hidden
        nope.service.consul A: NXDOMAIN [17 the agent's token may not read this name]
        n1.node.consul A: NXDOMAIN [17 the agent's token may not read this name]
        nope.node.consul A: NXDOMAIN [17 the agent's token may not read this name]
        1.0.0.10.in-addr.arpa PTR: NXDOMAIN [0 no node or service uses this address]
        9.9.0.10.in-addr.arpa PTR: NXDOMAIN [0 no node or service uses this address]
        0a000001.addr.consul A: NOERROR 10.0.0.1
    "#]]);
    // Answers cached under the restrictive ACLs must not be served under this one, and vice versa.
    fixture.check(
        &all,
        &all,
        &expect![[r#"
            web.service.consul A: NOERROR 10.0.0.1 n1=included n2=critical
            db.service.consul A: NOERROR 10.0.9.9 n3=included
            nope.service.consul A: NXDOMAIN [0 no such service]
            n1.node.consul A: NOERROR 10.0.0.1
            nope.node.consul A: NXDOMAIN [0 no such node]
            1.0.0.10.in-addr.arpa PTR: NOERROR n1.node.dc1.consul.
            9.9.0.10.in-addr.arpa PTR: NOERROR db.service.dc1.consul.
            0a000001.addr.consul A: NOERROR 10.0.0.1
        "#]],
    );
}

#[test]
fn explanation_omits_instances_hidden_from_the_caller() {
    let mut fixture = AclFixture::new();
    let viewer = RuleSet::new(DefaultPolicy::Deny)
        .with_exact_rule(NamedResource::Service, "web", AccessLevel::Read)
        .with_exact_rule(NamedResource::Node, "n1", AccessLevel::Read);
    fixture.check(
        &Authorizer::deny_all(),
        &Authorizer::from_rules(viewer),
        &expect![[r#"
        web.service.consul A: NXDOMAIN [17 the agent's token may not read this name] n1=hidden
        db.service.consul A: NXDOMAIN [17 the agent's token may not read this name]
        nope.service.consul A: NXDOMAIN [17 the agent's token may not read this name]
        n1.node.consul A: NXDOMAIN [17 the agent's token may not read this name]
        nope.node.consul A: NXDOMAIN [17 the agent's token may not read this name]
        1.0.0.10.in-addr.arpa PTR: NXDOMAIN [0 no node or service uses this address]
        9.9.0.10.in-addr.arpa PTR: NXDOMAIN [0 no node or service uses this address]
        0a000001.addr.consul A: NOERROR 10.0.0.1
    "#]],
    );
    fixture.check(
        &Authorizer::allow_all(),
        &Authorizer::deny_all(),
        &expect![[r#"
        web.service.consul A: NOERROR 10.0.0.1
        db.service.consul A: NOERROR 10.0.9.9
        nope.service.consul A: NXDOMAIN [0 no such service]
        n1.node.consul A: NOERROR 10.0.0.1
        nope.node.consul A: NXDOMAIN [0 no such node]
        1.0.0.10.in-addr.arpa PTR: NOERROR n1.node.dc1.consul.
        9.9.0.10.in-addr.arpa PTR: NOERROR db.service.dc1.consul.
        0a000001.addr.consul A: NOERROR 10.0.0.1
    "#]],
    );
}

#[test]
fn ns_records_are_filtered_by_acl() {
    let mut fixture = AclFixture::new();
    let mut catalog = Catalog::default();
    register(&mut catalog, "s1 10.0.0.1 id=consul name=consul");
    register(&mut catalog, "agent 10.0.0.9");
    fixture.view = View::new(catalog);
    let all = Authorizer::allow_all();
    let rules = |node: &str| {
        let rules = RuleSet::new(DefaultPolicy::Deny).with_prefix_rule(
            NamedResource::Service,
            "",
            AccessLevel::Read,
        );
        Authorizer::from_rules(rules.with_exact_rule(NamedResource::Node, node, AccessLevel::Read))
    };
    let results = [&all, &rules("s1"), &rules("agent"), &Authorizer::deny_all()];
    let results: String =
        results.into_iter().map(|acl| fixture.explain_query("consul NS", acl, &all)).collect();
    expect![[r#"
        consul NS: NOERROR s1.node.dc1.consul.
        consul NS: NOERROR s1.node.dc1.consul.
        consul NS: NOERROR agent.node.dc1.consul.
        consul NS: NOERROR ns.consul.
    "#]]
    .assert_eq(&results);
}

#[test]
fn prepared_query_uses_its_own_token() {
    let mut fixture = AclFixture::new();
    let mut catalog = Catalog::default();
    for line in REGISTRATIONS.iter().chain(&[
        "query plain web",
        "query own web token=master",
        "query lost web token=gone",
        "query none nope",
    ]) {
        register(&mut catalog, line);
    }
    fixture.view = View::new(catalog);
    let names = ["plain", "own", "lost", "none", "nobodys"];
    let mut explain_all = |acl: &Authorizer| -> String {
        let question = |name| format!("{name}.query.consul A");
        names
            .map(|name| fixture.explain_query(&question(name), acl, &Authorizer::allow_all()))
            .concat()
    };
    expect![[r#"
        plain.query.consul A: NOERROR 10.0.0.1 n1=included n2=critical
        own.query.consul A: NOERROR 10.0.0.1 n1=included n2=critical
        lost.query.consul A: SERVFAIL [0 the token of the prepared query was rejected]
        none.query.consul A: NXDOMAIN [0 no such service]
        nobodys.query.consul A: NXDOMAIN [0 no such prepared query]
    "#]]
    .assert_eq(&explain_all(&Authorizer::allow_all()));
    expect![[r#"
        plain.query.consul A: NXDOMAIN [17 the agent's token may not read this name] n1=hidden n2=hidden
        own.query.consul A: NOERROR 10.0.0.1 n1=included n2=critical
        lost.query.consul A: SERVFAIL [0 the token of the prepared query was rejected]
        none.query.consul A: NXDOMAIN [17 the agent's token may not read this name]
        nobodys.query.consul A: NXDOMAIN [0 no such prepared query]
    "#]].assert_eq(&explain_all(&Authorizer::deny_all()));
}
