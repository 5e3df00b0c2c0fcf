use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::LazyLock;

use expect_test::{Expect, expect};
use lictor_base::fixture::scaled;
use lictor_base::model::address::Address;
use lictor_base::model::config::dns::DnsConfig;
use lictor_base::model::name::{Datacenter, NodeName, ServiceId, ServiceName};
use lictor_base::model::node::Meta;
use lictor_base::model::number::Revision;
use lictor_base::model::report::consumers::{ConsumerLog, LookupProtocol};
use lictor_base::model::service::Service;
use lictor_base::model::time::Now;
use lictor_state::acl::{AclsDisabled, Authorizer};
use lictor_state::catalog::apply::{apply, overlay_own_commands};
use lictor_state::catalog::command::{
    Deregistration, DeregistrationTarget, NodeAttributes, Registration,
};
use lictor_state::catalog::{Catalog, Command};
use lictor_state::publish::view_channel;

use super::query::EdnsOptions;
use super::*;
use crate::zone::{NoIncludes, parse_zone_file};

pub(super) fn test_config() -> DnsConfig {
    DnsConfig::new(Datacenter::new("dc1").unwrap(), NodeName::new("agent").unwrap())
}

/// Creates a service whose id and name are both `name`.
pub(super) fn test_service(name: &str) -> Service {
    Service {
        port: 80,
        ..Service::new(ServiceId::new(name).unwrap(), ServiceName::new(name).unwrap())
    }
}

/// Registers one node with one instance of `web`.
fn register(catalog: &mut Catalog, revision: u64, at: u32, meta: Meta) {
    let address = Address::Ip(Ipv4Addr::from(0x0a00_0000 + at).into());
    let node_input = NodeAttributes {
        id: String::new(),
        address,
        tagged_addresses: BTreeMap::new(),
        meta,
        locality: None,
    };
    let registration = Registration {
        node: NodeName::new(&format!("n{at}")).unwrap(),
        node_info: Some(node_input),
        service: Some(test_service("web")),
        checks: Vec::new(),
    };
    let _ = apply(catalog, Revision(revision), Now(0), &Command::Register(Box::new(registration)));
}

pub(super) fn view_with_instances(instances: u32) -> View {
    let mut catalog = Catalog::default();
    for at in 1..=instances {
        register(&mut catalog, u64::from(at), at, Meta::new());
    }
    View::new(catalog)
}

pub(super) fn client_address(port: u16) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, 254], port))
}

pub(super) fn query_context<'a>(
    view: &'a View,
    config: &'a Arc<ResponderConfig>,
) -> QueryContext<'a> {
    static ALLOW_ALL: Authorizer = Authorizer::allow_all();
    static ZONES: LazyLock<Arc<ZoneSet>> = LazyLock::new(Arc::default);
    QueryContext {
        view,
        acl: &ALLOW_ALL,
        is_token_resolved: true,
        tokens: &AclsDisabled,
        config,
        now: Now(1_000),
        age: Duration::ZERO,
        cookie_secret: CookieSecret([7; 16]),
        zones: &ZONES,
        upstream: &upstream::NoUpstream,
    }
}

/// Returns the response to a query, or `None` if it is ignored. Also checks that a caching worker
/// returns the same bytes as an uncached one, on both a cache miss and a hit.
fn respond_and_compare(
    context: &QueryContext<'_>,
    incoming: &IncomingQuery<'_>,
    worker: &mut DnsWorker,
    seed: u64,
) -> Option<Vec<u8>> {
    let mut uncached = DnsWorker::without_cache(fastrand::Rng::with_seed(seed));
    let mut expected = Vec::new();
    let disposition = respond(context, incoming, &mut uncached, &mut expected);
    for _ in 0..2 {
        worker.rng = fastrand::Rng::with_seed(seed);
        let mut actual = Vec::new();
        let repeated = respond(context, incoming, worker, &mut actual);
        assert_eq!(
            text::format_message(&actual),
            text::format_message(&expected),
            "{:02x?}",
            incoming.bytes
        );
        assert_eq!(actual, expected, "{:02x?}", incoming.bytes);
        assert_eq!(
            matches!(repeated, QueryDisposition::Ignore),
            matches!(disposition, QueryDisposition::Ignore)
        );
    }
    matches!(disposition, QueryDisposition::Reply(_)).then_some(expected)
}

fn respond_to_bytes(
    view: &View,
    bytes: &[u8],
    transport: DnsTransport,
    seed: u64,
) -> Option<Vec<u8>> {
    let incoming = IncomingQuery { bytes, transport, source: client_address(5353) };
    let mut worker = DnsWorker::new(fastrand::Rng::with_seed(seed));
    respond_and_compare(
        &query_context(view, &Arc::new(ResponderConfig::new(test_config()))),
        &incoming,
        &mut worker,
        seed,
    )
}

fn respond_to_name(
    view: &View,
    name: &str,
    qtype: &str,
    transport: DnsTransport,
    seed: u64,
) -> Vec<u8> {
    let bytes = build_query(name, qtype, &QueryOptions::default(), 7).unwrap();
    respond_to_bytes(view, &bytes, transport, seed).expect("a reply")
}

fn check(view: &View, name: &str, qtype: &str, expected: &Expect) {
    expected.assert_eq(&text::format_message(&respond_to_name(
        view,
        name,
        qtype,
        DnsTransport::Udp,
        1,
    )));
}

#[test]
fn cached_answers_follow_overlays_with_the_same_revision() {
    let view = view_with_instances(3);
    let config = Arc::new(ResponderConfig::new(test_config()));
    let without_node = |id| {
        let mut overlay = view.to_overlay(id);
        let node = NodeName::new(&format!("n{id}")).unwrap();
        let removal = Deregistration { node: node.clone(), target: DeregistrationTarget::Node };
        overlay_own_commands(&mut overlay, &node, &[Command::Deregister(removal)], Now(0));
        overlay
    };
    let bytes = build_query("web.service.consul", "A", &QueryOptions::default(), 7).unwrap();
    let transport = DnsTransport::Udp;
    let source = client_address(5353);
    let incoming = IncomingQuery { bytes: &bytes, transport, source };
    let mut worker = DnsWorker::new(fastrand::Rng::with_seed(1));
    for view in [&view, &without_node(1), &without_node(2), &view] {
        respond_and_compare(&query_context(view, &config), &incoming, &mut worker, 1).unwrap();
    }
}

#[test]
fn cached_answers_follow_published_changes() {
    let mut catalog = Catalog::default();
    let (publisher, reader) = view_channel();
    let mut rng = fastrand::Rng::with_seed(1);
    let config = Arc::new(ResponderConfig::new(test_config()));
    let mut worker = DnsWorker::new(rng.fork());
    let names = ["web", "api", "cache"];
    for revision in 1..400 {
        let node = ["n1", "n2"][rng.usize(..2)];
        let name = names[rng.usize(..3)];
        let address = ["10.0.0.1", "10.0.0.2", "2001:db8::1"][rng.usize(..3)];
        let node = NodeName::new(node).unwrap();
        let command = if rng.u8(..8) == 0 {
            Command::Deregister(Deregistration::of_node(node))
        } else {
            let id = String::new();
            let address = Address::new(address).unwrap();
            let (tagged_addresses, meta) = Default::default();
            let info = NodeAttributes { id, address, tagged_addresses, meta, locality: None };
            let service = Some(Service { port: rng.u16(1..), ..test_service(name) });
            let node_info = (rng.u8(..4) == 0).then_some(info);
            Command::Register(Box::new(Registration {
                node,
                node_info,
                service,
                checks: Vec::new(),
            }))
        };
        let (_, changes) = apply(&mut catalog, Revision(revision), Now(0), &command);
        publisher.publish_changes(View::new(catalog.clone()), &changes);
        for qtype in ["A", "AAAA", "SRV"] {
            let name = format!("{}.service.consul", names[rng.usize(..3)]);
            let bytes = build_query(&name, qtype, &QueryOptions::default(), 7).unwrap();
            let transport = DnsTransport::Udp;
            let source = client_address(5353);
            let incoming = IncomingQuery { bytes: &bytes, transport, source };
            respond_and_compare(&query_context(&reader.load(), &config), &incoming, &mut worker, 1)
                .unwrap();
        }
    }
}

#[test]
fn unready_view_returns_servfail_not_nxdomain() {
    let view = View::not_ready();
    let failed = expect![[r"
        status SERVFAIL, flags qr rd, 93 bytes
        edns version 0, udp 1232, flags none
        ede 14 Not Ready: the agent has not loaded the catalog yet
        question web.service.consul. IN A
    "]];
    check(&view, "web.service.consul", "A", &failed);
    for name in
        ["consul", "nonsense.consul", "service.consul", "7f000001.addr.consul", "1.in-addr.arpa"]
    {
        let formatted =
            text::format_message(&respond_to_name(&view, name, "SOA", DnsTransport::Udp, 1));
        assert!(formatted.starts_with("status SERVFAIL"), "{name}: {formatted}");
    }
    let refused =
        text::format_message(&respond_to_name(&view, "example.com", "A", DnsTransport::Udp, 1));
    assert!(refused.starts_with("status REFUSED, flags qr rd"), "{refused}");
}

#[test]
fn soa_serial_counts_changes_not_revisions() {
    let mut catalog = Catalog::default();
    register(&mut catalog, 0x1_0000_0005, 1, Meta::new());
    check(
        &View::new(catalog),
        "nobody.consul",
        "A",
        &expect![[r#"
            status NXDOMAIN, flags qr aa rd, 119 bytes
            edns version 0, udp 1232, flags none
            ede 0 Other: unknown lookup format
            question nobody.consul. IN A
            authority consul. 0 IN SOA ns.consul. hostmaster.consul. 1 3600 600 86400 0
        "#]],
    );
}

#[test]
fn udp_query_from_port_zero_is_ignored() {
    let bytes = build_query("consul", "SOA", &QueryOptions::default(), 7).unwrap();
    let view = view_with_instances(0);
    let config = Arc::new(ResponderConfig::new(test_config()));
    let mut worker = DnsWorker::new(fastrand::Rng::with_seed(1));
    let mut check = |transport, port| {
        let incoming = IncomingQuery { bytes: &bytes, transport, source: client_address(port) };
        respond_and_compare(&query_context(&view, &config), &incoming, &mut worker, 1).is_some()
    };
    assert!(!check(DnsTransport::Udp, 0));
    assert!(check(DnsTransport::Tcp, 0));
    // Queries from source port 7 (echo) and from port 53, which some resolvers use, are answered
    // like any others.
    assert!(check(DnsTransport::Udp, 7));
    assert!(check(DnsTransport::Udp, 53));
}

#[test]
fn only_a_new_set_of_zones_clears_the_cache() {
    let config = Arc::new(ResponderConfig::new(test_config()));
    let view = view_with_instances(3);
    let mut worker = DnsWorker::new(fastrand::Rng::with_seed(1));
    let mut count_entries_after = |qtype, zones: ZoneSet| {
        let bytes = build_query("web.service.consul", qtype, &QueryOptions::default(), 7).unwrap();
        let transport = DnsTransport::Udp;
        let incoming = IncomingQuery { bytes: &bytes, transport, source: client_address(53) };
        let context = QueryContext { zones: &Arc::new(zones), ..query_context(&view, &config) };
        let _ = respond(&context, &incoming, &mut worker, &mut Vec::new());
        worker.cache.as_ref().unwrap().entry_count()
    };
    let zones = ZoneSet::default();
    assert_eq!(count_entries_after("A", zones.clone()), 1);
    // A dynamic update publishes such a copy, in which it has replaced one zone.
    assert_eq!(count_entries_after("SRV", zones), 2);
    assert_eq!(count_entries_after("A", ZoneSet::default()), 1);
}

#[test]
fn updated_reverse_zone_replaces_the_answer_of_the_catalog() {
    let mut config = test_config();
    config.primary.zones.insert("10.in-addr.arpa.".to_owned());
    let config = Arc::new(ResponderConfig::new(config));
    let view = view_with_instances(1);
    let parse = |records: &str| {
        let text =
            format!("$ORIGIN 10.in-addr.arpa.\n@ 60 SOA ns. a. 1 1 1 1 1\n@ NS ns.\n{records}");
        Arc::new(parse_zone_file("zone", text.as_bytes(), None, &mut NoIncludes).unwrap().zone)
    };
    let bytes = build_query("1.0.0.10.in-addr.arpa", "PTR", &QueryOptions::default(), 7).unwrap();
    let transport = DnsTransport::Udp;
    let incoming = IncomingQuery { bytes: &bytes, transport, source: client_address(5353) };
    let mut worker = DnsWorker::new(fastrand::Rng::with_seed(1));
    let mut zones = ZoneSet::new([parse("")]);
    let [from_catalog, from_zone] = ["", "1.0.0 PTR own.test.\n"].map(|records| {
        zones.replace(parse(records));
        let context =
            QueryContext { zones: &Arc::new(zones.clone()), ..query_context(&view, &config) };
        respond_and_compare(&context, &incoming, &mut worker, 1).unwrap()
    });
    assert_ne!(from_catalog, from_zone);
}

#[test]
fn answer_of_a_deleted_service_leaves_the_cache() {
    let config = Arc::new(ResponderConfig::new(test_config()));
    let mut worker = DnsWorker::new(fastrand::Rng::with_seed(1));
    let mut count_entries_after = |name, view: &View, now| {
        let bytes = build_query(name, "A", &QueryOptions::default(), 7).unwrap();
        let incoming = IncomingQuery {
            bytes: &bytes,
            transport: DnsTransport::Udp,
            source: client_address(53),
        };
        let context = QueryContext { now: Now(now), ..query_context(view, &config) };
        let _ = respond(&context, &incoming, &mut worker, &mut Vec::new());
        worker.cache.as_ref().unwrap().entry_count()
    };
    let with_service = view_with_instances(3);
    let without = view_with_instances(0);
    assert_eq!(count_entries_after("web.service.consul", &with_service, 1_000), 1);
    assert_eq!(count_entries_after("other.service.consul", &without, 1_001), 1);
    assert_eq!(count_entries_after("other.service.consul", &without, 2_000), 0);
}

#[test]
fn only_repeated_unknown_services_are_cached_until_they_are_registered() {
    let config = Arc::new(ResponderConfig::new(test_config()));
    let mut worker = DnsWorker::new(fastrand::Rng::with_seed(1));
    let mut ask = |name: &str, view: &View| {
        let bytes = build_query(name, "A", &QueryOptions::default(), 7).unwrap();
        let transport = DnsTransport::Udp;
        let source = client_address(53);
        let mut reply = Vec::new();
        let incoming = IncomingQuery { bytes: &bytes, transport, source };
        let _ = respond(&query_context(view, &config), &incoming, &mut worker, &mut reply);
        (text::format_message(&reply), worker.cache.as_ref().unwrap().entry_count())
    };
    let with_service = view_with_instances(1);
    let without = view_with_instances(0);
    for number in 0..50_000 {
        assert_eq!(ask(&format!("n{number}.service.consul"), &without).1, 0);
    }
    let (denial, _) = ask("web.service.consul", &without);
    for _ in 0..3 {
        ask("web.service.consul", &without);
        // This name shares the encoding, but has another extended error.
        ask("webxyz.node.consul", &without);
    }
    assert_eq!(ask("web.service.consul", &without), (denial, 1));
    assert!(ask("web.service.consul", &with_service).0.starts_with("status NOERROR"));
    let (denial, count) = ask("absent.web.service.consul", &with_service);
    for _ in 0..3 {
        assert_eq!(ask("absent.web.service.consul", &with_service).0, denial);
    }
    assert_eq!(ask("absent.web.service.consul", &with_service).1, count + 1);
    assert_ne!(ask("absent.web.service.consul", &view_with_instances(2)).0, denial);
}

#[test]
fn shuffle_puts_every_instance_first_sometimes() {
    let view = view_with_instances(5);
    let first = |seed| {
        let formatted = text::format_message(&respond_to_name(
            &view,
            "web.service.consul",
            "A",
            DnsTransport::Udp,
            seed,
        ));
        formatted.lines().find(|line| line.starts_with("answer")).unwrap().to_owned()
    };
    let seen: BTreeSet<String> = (0..100).map(first).collect();
    assert_eq!(seen.len(), 5);
}

#[test]
fn tcp_answer_ends_at_65535_bytes_without_tc() {
    let view = view_with_instances(5_000);
    for qtype in ["A", "SRV"] {
        let reply = respond_to_name(&view, "web.service.consul", qtype, DnsTransport::Tcp, 1);
        let formatted = text::format_message(&reply);
        assert!(formatted.starts_with("status NOERROR, flags qr aa rd"), "{qtype}");
        assert!(formatted.contains("\nedns version 0"), "{qtype}");
        let answers = formatted.lines().filter(|line| line.starts_with("answer")).count();
        assert!(65_000 < reply.len() && 1_000 < answers && answers <= 4_096, "{qtype} {answers}");
    }
}

#[test]
fn additional_rrsets_are_complete_or_absent() {
    let mut catalog = Catalog::default();
    let meta: Meta = (0..9).map(|at| (format!("key{at}"), "x".repeat(180))).collect();
    register(&mut catalog, 1, 1, meta);
    let view = View::new(catalog);
    let formatted = |transport| {
        let formatted = text::format_message(&respond_to_name(
            &view,
            "web.service.consul",
            "SRV",
            transport,
            1,
        ));
        let texts = formatted.lines().filter(|line| line.contains(" TXT ")).count();
        (texts, formatted.contains(" IN A 10.0.0.1"), formatted.contains(" tc "))
    };
    // Five of the nine TXT records would fit over UDP, but all are dropped. The address remains,
    // and TC is not set.
    assert_eq!(formatted(DnsTransport::Udp), (0, true, false));
    assert_eq!(formatted(DnsTransport::Tcp), (9, true, false));
}

#[test]
fn special_characters_in_meta_keys_are_quoted() {
    let pairs =
        [("a=b", "c"), ("tick`", "t`"), (" edge ", "x"), ("RFC1035-", "bare=1"), ("ä", "ö")];
    let meta = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let data: Vec<String> = record::meta_to_txt(&meta).map(|data| data.to_string()).collect();
    assert_eq!(data, ["` edge` =x", "bare=1", "a`=b=c", "tick``=t``", "ä=ö"]);
}

/// Returns a variety of valid queries for the fuzz test to mutate.
fn seed_queries() -> Vec<Vec<u8>> {
    let names =
        ["web.service.consul", "_web._tcp.service.dc1.consul", "n1.node.consul", "consul", "x"];
    let edns = EdnsOptions {
        dnssec_ok: true,
        options: vec![(10, vec![1; 8]), (8, vec![0, 1, 24, 0, 192, 0, 2])],
        ..EdnsOptions::default()
    };
    let shapes = [
        QueryOptions::default(),
        QueryOptions { edns: None, ..QueryOptions::default() },
        QueryOptions { edns: Some(edns), ..QueryOptions::default() },
    ];
    let kinds = ["A", "SRV", "ANY", "SOA", "TXT"];
    let mut seeds = Vec::new();
    for shape in &shapes {
        for (name, qtype) in names.iter().zip(kinds) {
            seeds.push(build_query(name, qtype, shape, 0x1c70).unwrap());
        }
    }
    seeds
}

fn mangle(packet: &mut Vec<u8>, rng: &mut fastrand::Rng) {
    for _ in 0..=rng.usize(..4) {
        let at = rng.usize(..=packet.len());
        match rng.u8(..6) {
            0 => packet.truncate(at),
            1 => packet.insert(at, rng.u8(..)),
            2 => packet.extend_from_within(at..),
            3 => drop(packet.drain(at..(at + 3).min(packet.len()))),
            _ if at < packet.len() => packet[at] ^= 1 << rng.u8(..8),
            _ => packet.push(0xC0),
        }
    }
}

#[test]
fn mangled_packets_are_answered_or_ignored() {
    let view = view_with_instances(40);
    let seeds = seed_queries();
    let config = Arc::new(ResponderConfig::new(test_config()));
    let mut rng = fastrand::Rng::with_seed(20_260);
    let mut worker = DnsWorker::new(fastrand::Rng::with_seed(1));
    let mut replies = 0;
    let rounds = scaled(4_000, 20_000);
    for round in 0..rounds {
        let mut packet = rng.choice(&seeds).unwrap().clone();
        mangle(&mut packet, &mut rng);
        let transport = if rng.bool() { DnsTransport::Udp } else { DnsTransport::Tcp };
        let incoming = IncomingQuery { bytes: &packet, transport, source: client_address(5353) };
        let reply =
            respond_and_compare(&query_context(&view, &config), &incoming, &mut worker, round);
        let is_query = 12 <= packet.len() && packet[2] & 0x80 == 0;
        let Some(reply) = reply else {
            assert!(!is_query, "a query is ignored: {packet:02x?}");
            continue;
        };
        assert!(is_query, "a non-query is answered: {packet:02x?}");
        replies += 1;
        assert_eq!(reply[..2], packet[..2], "the id: {packet:02x?}");
        assert_eq!(reply[2] & 0x80, 0x80, "QR: {packet:02x?}");
        assert!(transport == DnsTransport::Tcp || reply.len() <= 1_232, "size: {packet:02x?}");
        let formatted = text::format_message(&reply);
        assert!(formatted.starts_with("status"), "{packet:02x?} {formatted}");
        assert_eq!(respond_to_bytes(&view, &reply, transport, 1), None);
        // The formatter must also handle arbitrary input.
        let mut mangled = reply;
        mangle(&mut mangled, &mut rng);
        assert!(text::format_message(&mangled).ends_with('\n'));
    }
    assert!(rounds / 2 < replies, "{replies} of the packets were queries");
}

#[test]
fn unparsable_message_is_formatted_as_hex() {
    let formatted = text::format_message(&[0x1c, 0x70, 0x81]);
    assert!(formatted.starts_with("unreadable, 3 bytes: "), "{formatted}");
    assert!(formatted.ends_with("\nhex 1c7081\n"), "{formatted}");
    let long = text::format_message(&[0xff; 70]);
    assert_eq!(long.lines().map(str::len).skip(1).collect::<Vec<_>>(), [68, 68, 16]);
}

#[test]
fn queries_are_formatted_like_answers() {
    let edns = EdnsOptions {
        version: 1,
        dnssec_ok: true,
        flags: 0x40,
        options: vec![(10, vec![1, 2]), (15, vec![0, 3, b'o', b'l', b'd']), (100, vec![])],
        ..EdnsOptions::default()
    };
    let options = QueryOptions {
        recursion_desired: false,
        authentic_data: true,
        checking_disabled: true,
        reserved: true,
        opcode: 4,
        class: 3,
        edns: Some(edns),
    };
    let bytes = build_query(r#"a\.b.\255\".x"#, "type1000", &options, 7).unwrap();
    expect![[r#"
        status NOERROR, opcode 4, flags z ad cd, 56 bytes
        edns version 1, udp 1232, flags do 0x0040
        option 10 0102
        ede 3 Stale Answer: old
        option 100 none
        question a\.b.\255\".x. CH TYPE1000
    "#]]
    .assert_eq(&text::format_message(&bytes));
}

#[test]
fn normalize_sorts_sections_and_hides_serials() {
    let formatted = "status NOERROR\nquestion b\nanswer z\nanswer a\n\
        authority consul. 0 IN SOA a. b. 17 1 2 3 4\nadditional y\nadditional x\n";
    let expected = "status NOERROR\nquestion b\nanswer a\nanswer z\n\
        authority consul. 0 IN SOA a. b. SERIAL 1 2 3 4\nadditional x\nadditional y\n";
    assert_eq!(text::normalize_for_comparison(formatted), expected);
    assert_eq!(text::normalize_for_comparison(expected), expected);
}

/// Counts the allocations for answering the same question twice, and returns both counts.
fn count_allocations(view: &View, name: &str, qtype: &str) -> (u64, u64) {
    let config = Arc::new(ResponderConfig::new(test_config()));
    let bytes = build_query(name, qtype, &QueryOptions::default(), 7).unwrap();
    let incoming =
        IncomingQuery { bytes: &bytes, transport: DnsTransport::Udp, source: client_address(5353) };
    let mut worker = DnsWorker::new(fastrand::Rng::with_seed(1));
    worker.recorder = Some(LookupRecorder::new(Arc::default(), LookupProtocol::Dns));
    let mut out = Vec::with_capacity(1_232);
    // Warm up the worker, so that one-time allocations and buffer growth are not counted.
    let other = build_query("n1.node.consul", "A", &QueryOptions::default(), 7).unwrap();
    let _ = respond(
        &query_context(view, &config),
        &IncomingQuery { bytes: &other, ..incoming },
        &mut worker,
        &mut out,
    );
    // Each query comes from a new consumer, which must be recorded.
    let mut count = |client| {
        let incoming = IncomingQuery { source: ([127, 0, 0, client], 5353).into(), ..incoming };
        let mut once = || respond(&query_context(view, &config), &incoming, &mut worker, &mut out);
        allocation_counter::measure(|| assert!(matches!(once(), QueryDisposition::Reply(_))))
            .count_total
    };
    (count(2), count(3))
}

#[test]
fn lookups_of_services_are_recorded() {
    let view = view_with_instances(3);
    let config = Arc::new(ResponderConfig::new(test_config()));
    let log = Arc::<ConsumerLog>::default();
    let mut worker = DnsWorker::new(fastrand::Rng::with_seed(1));
    worker.recorder = Some(LookupRecorder::new(Arc::clone(&log), LookupProtocol::Dns));
    let mut client = 0;
    for (name, expected) in [
        ("WEB.service.consul", "web"),
        ("_web._tcp.service.consul", "web"),
        ("Other.web.service.consul", "web other"),
        ("wbe.service.consul", "wbe"),
        ("near.query.consul", "near"),
        ("_tcp.service.consul", ""),
        ("n1.node.consul", ""),
    ] {
        // The first query fills the cache.
        for (edns, expected) in [(Some(EdnsOptions::for_tool()), ""), (None, expected)] {
            let bytes =
                build_query(name, "A", &QueryOptions { edns, ..QueryOptions::default() }, 7)
                    .unwrap();
            client += 1;
            let source = ([127, 0, 0, client], 53).into();
            let incoming = IncomingQuery { bytes: &bytes, transport: DnsTransport::Udp, source };
            let _ =
                respond(&query_context(&view, &config), &incoming, &mut worker, &mut Vec::new());
            let queued = log.take_queued();
            let recorded = queued.iter().map(|(it, ..)| {
                it.missing_tag.as_ref().map_or(it.name.as_str(), |tag| tag.as_str())
            });
            assert_eq!(recorded.collect::<Vec<_>>().join(" "), expected, "{name}");
        }
    }
}

#[test]
fn cached_answer_does_not_allocate() {
    let view = view_with_instances(3);
    for (name, qtype) in [
        ("web.service.consul", "A"),
        ("web.service.consul", "AAAA"),
        ("web.service.consul", "SRV"),
        ("web.service.consul", "ANY"),
        ("n1.node.consul", "A"),
        ("1.0.0.10.in-addr.arpa", "PTR"),
    ] {
        let (first, second) = count_allocations(&view, name, qtype);
        assert_eq!(second, 0, "{name} {qtype}");
        assert!(first <= FIRST_ALLOCATIONS_MAX, "{name} {qtype}: {first}");
    }
    // An unknown name is looked up on every query, but its NXDOMAIN answer comes from the cache.
    let (_, second) = count_allocations(&view, "nobody.node.consul", "A");
    assert!(second <= 2, "{second}");
}

/// Maximum number of heap allocations for building an uncached answer with three instances.
const FIRST_ALLOCATIONS_MAX: u64 = 64;

#[test]
fn backslash_before_final_dot_is_parsed() {
    let format_query = |name: &str| {
        text::format_message(&build_query(name, "A", &QueryOptions::default(), 7).unwrap())
    };
    assert!(format_query(r"a\\.").contains(r"question a\\. IN A"), "{}", format_query(r"a\\."));
    assert!(format_query(r"a\.").contains(r"question a\.. IN A"), "{}", format_query(r"a\."));
}

#[test]
fn invalid_names_and_types_are_rejected() {
    let check = |name: &str, qtype: &str, expected: &str| {
        let error = build_query(name, qtype, &QueryOptions::default(), 7).unwrap_err();
        assert!(error.to_string().starts_with(expected), "{error}");
    };
    check("a..b", "A", "`a..b` is not a valid DNS name");
    check("", "A", "`` is not a valid DNS name");
    check(&"x".repeat(64), "A", "`xxxx");
    check(&"x.".repeat(128), "A", "`x.x.");
    check(r"a\", "A", r"`a\` is not a valid DNS name");
    check(r"a\256", "A", r"`a\256` is not a valid DNS name");
    check("a", "TYPE65536", "`TYPE65536` is not a record type");
    check("a", "WHAT", "`WHAT` is not a record type");
}
