use std::sync::Arc;
use std::time::Duration;

use hickory_proto::rr::RecordType;
use lictor_base::model::config::dns::DnsConfig;
use lictor_base::model::name::{Datacenter, NodeName};
use lictor_base::model::time::Now;
use lictor_state::acl::{AclsDisabled, Authorizer};
use lictor_state::catalog::View;

use super::*;
use crate::responder::upstream::NoUpstream;
use crate::responder::wire::qname::QName;
use crate::responder::{CookieSecret, ResponderConfig};

fn check(name: &str, expected: &str) {
    let mut config =
        DnsConfig::new(Datacenter::new("dc1").unwrap(), NodeName::new("agent").unwrap());
    config.alt_domain = Some("alt.consul".to_owned());
    let query =
        crate::responder::build_query(name, "A", &crate::responder::QueryOptions::default(), 7)
            .unwrap();
    let qname = QName::parse(&query[12..]).unwrap();
    let question = QuestionSection { name: qname, qtype: RecordType::A, class: 1 };
    let view = View::not_ready();
    let config = Arc::new(ResponderConfig::new(config));
    let zones = Arc::default();
    let context = QueryContext {
        view: &view,
        acl: &Authorizer::allow_all(),
        is_token_resolved: true,
        tokens: &AclsDisabled,
        config: &config,
        now: Now(0),
        age: Duration::ZERO,
        cookie_secret: CookieSecret([0; 16]),
        zones: &zones,
        upstream: &NoUpstream,
    };
    let target = classify_name(&question, &context);
    assert_eq!(format!("{:?} {:?}", target.zone, target.kind), expected, "{name}");
}

#[test]
fn rightmost_keyword_decides() {
    check(
        "web.service.consul",
        r#"Domain("consul") Service(ServiceLookup { name: "web", tag: None, port_name: None })"#,
    );
    check(
        "node.service.consul",
        r#"Domain("consul") Service(ServiceLookup { name: "node", tag: None, port_name: None })"#,
    );
    check("service.node.consul", r#"Domain("consul") Node { name: "service" }"#);
    check("7f000001.addr.node.consul", r#"Domain("consul") Node { name: "7f000001.addr" }"#);
}

#[test]
fn labels_left_of_service_form_one_tag() {
    check(
        "a.b.web.service.consul",
        r#"Domain("consul") Service(ServiceLookup { name: "web", tag: Some("a.b"), port_name: None })"#,
    );
    check(
        "_a._b.web.service.consul",
        r#"Domain("consul") Service(ServiceLookup { name: "web", tag: Some("_a._b"), port_name: None })"#,
    );
    check(
        "x._web._tcp.service.consul",
        r#"Domain("consul") Service(ServiceLookup { name: "_tcp", tag: Some("x._web"), port_name: None })"#,
    );
}

#[test]
fn rfc_2782_labels_give_service_and_tag() {
    check(
        "_web._tcp.service.consul",
        r#"Domain("consul") Service(ServiceLookup { name: "web", tag: None, port_name: None })"#,
    );
    check(
        "_WEB._V1.Service.Consul",
        r#"Domain("consul") Service(ServiceLookup { name: "web", tag: Some("v1"), port_name: None })"#,
    );
    check(
        "_web._tcp.consul",
        r#"Domain("consul") Service(ServiceLookup { name: "web", tag: None, port_name: None })"#,
    );
    check(
        "_web._.service.consul",
        r#"Domain("consul") Service(ServiceLookup { name: "_", tag: Some("_web"), port_name: None })"#,
    );
}

#[test]
fn longest_domain_wins() {
    check(
        "web.service.alt.consul",
        r#"Domain("alt.consul") Service(ServiceLookup { name: "web", tag: None, port_name: None })"#,
    );
    check("alt.consul", r#"Domain("alt.consul") Apex"#);
    check("consul", r#"Domain("consul") Apex"#);
    check("xconsul", "Outside Elsewhere");
    check("consul.example", "Outside Elsewhere");
}

#[test]
fn datacenter_follows_the_keyword() {
    check("n.node.DC1.consul", r#"Domain("consul") Node { name: "n" }"#);
    check("n.node.dc1.dc.consul", r#"Domain("consul") Node { name: "n" }"#);
    let other = |otherwise| {
        format!(r#"Domain("consul") InDatacenter {{ name: "dc2", otherwise: {otherwise} }}"#)
    };
    check("n.node.dc2.consul", &other("Datacenter"));
    check("n.node.dc1.x.consul", r#"Domain("consul") Absent(Form)"#);
    check("dc1.consul", r#"Domain("consul") Empty"#);
    check("dc.consul", r#"Domain("consul") Empty"#);
    check("dc2.consul", &other("Form"));
}

#[test]
fn reverse_names_parse_to_addresses() {
    check("4.3.2.1.in-addr.arpa", "Reverse4 Reverse(1.2.3.4)");
    check("0.0.0.0.in-addr.arpa", "Reverse4 Reverse(0.0.0.0)");
    check("3.2.1.in-addr.arpa", "Reverse4 Network(1.2.3.0/24)");
    check("in-addr.arpa", "Reverse4 Apex");
    check("00.3.2.1.in-addr.arpa", "Reverse4 Absent(Address)");
    check("+4.3.2.1.in-addr.arpa", "Reverse4 Absent(Address)");
    check("2.1.in-addr.arpa", "Reverse4 Supernet");
    check("f.ip6.arpa", "Reverse6 Supernet");
    let network = format!("2.{}8.b.d.0.1.0.0.2.ip6.arpa", "0.".repeat(7));
    check(&network, "Reverse6 Network(2001:db8:0:2::/64)");
    check(&format!("1.{network}"), "Reverse6 Empty");
    check("ff.ip6.arpa", "Reverse6 Absent(Address)");
    let loopback = format!("1.{}ip6.arpa", "0.".repeat(31));
    check(&loopback, "Reverse6 Reverse(::1)");
    check(&format!("1.{loopback}"), "Reverse6 Absent(Address)");
    check("arpa", "Outside Elsewhere");
}
