//! Tests that a running agent keeps serving good data when zone files or recursors fail.

use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::rdata::{A, SOA};
use hickory_proto::rr::{LowerName, Name, RData, Record};
use hickory_server::Server;
use hickory_server::net::runtime::TokioRuntimeProvider;
use hickory_server::store::in_memory::InMemoryZoneHandler;
use hickory_server::zone_handler::{AxfrPolicy, Catalog, ZoneType};

use lictor_dns::responder::{QueryOptions, build_query, text};
use nix::sys::signal::Signal;
use serde_json::json;
use tokio::runtime::Runtime;

use super::live::query_udp_and_wait;
use super::recursor::{FakeRecursor, empty_reply};
use super::robustness::{READ_TIMEOUT, is_node_answer, node_query};
use crate::harness::{TestAgent, wait_until};
use crate::ports::free_address;

fn dig(agent: &TestAgent, name: &str) -> String {
    let query = build_query(name, "A", &QueryOptions::default(), 9).unwrap();
    text::format_message(&query_udp_and_wait(agent.dns, &query))
}

/// Queries `name` until the response contains `expected`.
fn wait_for_answer(agent: &TestAgent, name: &str, expected: &str) {
    wait_until(&format!("the answer for {name} contains {expected:?}"), || {
        dig(agent, name).contains(expected)
    });
}

fn write_zone(dir: &Path, records: &str) {
    let head = "$TTL 60\n@ SOA ns host 1 1h 10m 1w 1m\n@ NS ns\nns A 192.0.2.53\n";
    fs_err::write(dir.join("example.test.zone"), [head, records].concat()).unwrap();
}

#[test]
fn broken_zone_file_keeps_last_good_version() {
    let dir = tempfile::tempdir().unwrap();
    write_zone(dir.path(), "www A 192.0.2.1\n");
    let agent = TestAgent::dev().args(["-zones-dir"]).args([dir.path()]).start();
    wait_for_answer(&agent, "www.example.test", "192.0.2.1");
    write_zone(dir.path(), "www A 192.0.2.2\nnew A 192.0.2.999\n");
    agent.signal(Signal::SIGHUP);
    let line = agent.wait_for_line("192.0.2.999");
    assert!(
        line.contains("example.test.zone:6:7: `192.0.2.999` is not a valid IPv4 address"),
        "{line}"
    );
    assert!(line.contains("the previous version stays in use"), "{line}");
    assert!(dig(&agent, "www.example.test").contains("192.0.2.1"));
    write_zone(dir.path(), "www A 192.0.2.3\n");
    agent.signal(Signal::SIGHUP);
    wait_for_answer(&agent, "www.example.test", "192.0.2.3");
}

/// Starts a server that answers every query with `address`.
fn start_answering_with(address: [u8; 4]) -> FakeRecursor {
    FakeRecursor::start(move |received| {
        let mut reply = empty_reply(&received.query, ResponseCode::NoError);
        let name = received.query.queries[0].name().clone();
        reply.add_answer(Record::from_rdata(name, 60, RData::A(A(address.into()))));
        Some(reply)
    })
}

#[test]
fn zone_that_was_never_valid_gets_servfail() {
    let recursor = start_answering_with([203, 0, 113, 9]);
    let dir = tempfile::tempdir().unwrap();
    write_zone(dir.path(), "www A 192.0.2.999\n");
    for (file, text) in [
        ("empty.test.zone", ""),
        ("office.zone", "$ORIGIN origin.test.\n@ 1h SOA ns (\n"),
        ("child.parent.test.zone", "$ORIGIN parent.test.\nchild 1h SOA ns\n"),
        ("dynamic.test.zone", "www A\n"),
    ] {
        fs_err::write(dir.path().join(file), text).unwrap();
    }
    let config = json!({
        "recursors": [recursor.address], "zones_dir": dir.path(), "dns_zones": {"dynamic.test": {}},
    });
    let agent = TestAgent::dev().args(["-hcl", &config.to_string()]).start();
    for zone in ["example", "empty", "origin", "child.parent", "dynamic"] {
        let answer = dig(&agent, &format!("www.{zone}.test"));
        assert!(answer.starts_with("status SERVFAIL"), "{answer}");
        assert!(answer.contains("the zone's file is invalid"), "{answer}");
    }
    assert!(dig(&agent, "www.parent.test").contains("203.0.113.9"));
    write_zone(dir.path(), "www A 192.0.2.3\n");
    fs_err::rename(dir.path().join("empty.test.zone"), dir.path().join("empty.bak")).unwrap();
    fs_err::copy(dir.path().join("example.test.zone"), dir.path().join("dynamic.test.zone"))
        .unwrap();
    agent.signal(Signal::SIGHUP);
    wait_for_answer(&agent, "www.example.test", "192.0.2.3");
    wait_for_answer(&agent, "www.dynamic.test", "192.0.2.3");
    wait_for_answer(&agent, "www.empty.test", "203.0.113.9");
}

#[test]
fn dynamic_zone_in_the_catalog_outlives_its_invalid_file() {
    let dir = tempfile::tempdir().unwrap();
    let hidden = dir.path().join("hidden");
    write_zone(dir.path(), "www A 192.0.2.1\n");
    let config = json!({ "zones_dir": dir.path(), "dns_zones": {"example.test": {}} });
    let agent = TestAgent::dev().args(["-hcl", &config.to_string()]).start();
    agent.wait_for_line("Imported a zone file");
    // Without its file for one reload, the agent has no earlier version to fall back on.
    fs_err::rename(dir.path().join("example.test.zone"), hidden).unwrap();
    agent.http_ok("PUT", "/v1/agent/reload", "");
    write_zone(dir.path(), "www A 192.0.2.999\n");
    agent.signal(Signal::SIGHUP);
    agent.wait_for_line("192.0.2.999");
    assert!(dig(&agent, "www.example.test").contains("192.0.2.1\n"));
}

#[test]
fn forwarded_zone_is_reloaded_and_explained() {
    let recursor = start_answering_with([203, 0, 113, 9]);
    let office = start_answering_with([10, 0, 9, 1]);
    let dir = tempfile::tempdir().unwrap();
    let configure = |zones| {
        let config =
            json!({ "recursors": [recursor.address], "dns_config": {"forward_zones": zones} });
        fs_err::write(dir.path().join("dns.json"), config.to_string()).unwrap();
    };
    configure(json!({}));
    let agent = TestAgent::dev().args(["-config-dir"]).args([dir.path()]).start();
    let explain =
        |name: &str| agent.http_ok("GET", &format!("/v1/dns/explain?name={name}&type=A"), "");
    let explanation = explain("wiki.corp.example");
    assert!(
        explanation.contains(&format!("recursor {} returned NOERROR", recursor.address)),
        "{explanation}"
    );
    configure(json!({ "corp.example": [office.address] }));
    agent.http_ok("PUT", "/v1/agent/reload", "");
    assert!(dig(&agent, "wiki.corp.example").contains("10.0.9.1"));
    let explanation = explain("new.corp.example");
    assert!(
        explanation.contains(&format!("server {} returned NOERROR", office.address)),
        "{explanation}"
    );
    assert!(explanation.contains("forwarded_zone"), "{explanation}");
}

#[test]
fn failing_recursors_do_not_delay_local_names() {
    let silent = FakeRecursor::start(|_| None);
    let garbage = FakeRecursor::start_raw(|received| {
        Some([&received.query.metadata.id.to_be_bytes()[..], &[0x84, 0, 0, 1, 0, 9, 7]].concat())
    });
    // Nothing listens on port 1, and no other test will bind it.
    let dead = SocketAddr::from(([127, 0, 0, 1], 1));
    for recursor in [silent.address, garbage.address, dead] {
        let config = json!({ "recursors": [recursor.to_string()] });
        let agent = TestAgent::dev().args(["-hcl", &config.to_string()]).start();
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.connect(agent.dns).unwrap();
        socket.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
        let mut answer = [0; 2_048];
        let external = build_query("www.example.org", "A", &QueryOptions::default(), 9).unwrap();
        socket.send(&external).unwrap();
        socket.send(&node_query()).unwrap();
        let mut replies = Vec::new();
        for _ in 0..2 {
            let length = socket.recv(&mut answer).expect("both are answered");
            replies.push(answer[..length].to_vec());
        }
        // A dead recursor may fail at once, but a silent one has to time out, so the local answer
        // must come first.
        let local = replies
            .iter()
            .position(|answer| is_node_answer(answer))
            .expect("the local name is answered");
        assert!(
            local == 0 || recursor != silent.address,
            "the local answer came after the recursive one"
        );
        let other = text::format_message(&replies[1 - local]);
        assert!(other.starts_with("status SERVFAIL") && other.contains("\nede 2"), "{other}");
    }
}

/// Starts a hickory name server that is authoritative for `example.org`.
fn start_hickory_server(runtime: &Runtime) -> (Server<Catalog>, SocketAddr) {
    let origin = Name::from_ascii("example.org.").unwrap();
    let record =
        |name: &str, ttl, data| Record::from_rdata(Name::from_ascii(name).unwrap(), ttl, data);
    let host = |name: &str| Name::from_ascii(name).unwrap();
    let soa = SOA::new(host("ns.example.org."), host("host.example.org."), 1, 1, 1, 1, 1);
    let mut zone = InMemoryZoneHandler::<TokioRuntimeProvider>::empty(
        origin.clone(),
        ZoneType::Primary,
        AxfrPolicy::Deny,
        None,
    );
    zone.upsert_mut(record("example.org.", 60, RData::SOA(soa)), 1);
    zone.upsert_mut(record("www.example.org.", 1, RData::A(A::new(192, 0, 2, 7))), 1);
    let mut catalog = Catalog::new();
    catalog.upsert(LowerName::from(origin), vec![Arc::new(zone)]);
    let mut server = Server::new(catalog);
    let socket = runtime.block_on(tokio::net::UdpSocket::bind("127.0.0.1:0")).unwrap();
    let address = socket.local_addr().unwrap();
    let _runtime = runtime.enter();
    server.register_socket(socket);
    (server, address)
}

#[test]
fn stale_answer_is_served_when_upstream_is_down() {
    let runtime = Runtime::new().unwrap();
    let (mut server, address) = start_hickory_server(&runtime);
    let config = json!({
        "recursors": [address.to_string()], "dns_config": { "recursor_timeout": "100ms" },
    });
    let agent = TestAgent::dev().args(["-hcl", &config.to_string()]).start();
    let answer = dig(&agent, "www.example.org");
    assert!(answer.starts_with("status NOERROR, flags qr rd ra, "), "{answer}");
    assert!(answer.contains("\nanswer www.example.org. 1 IN A 192.0.2.7\n"), "{answer}");
    assert!(dig(&agent, "nobody.example.org").starts_with("status NXDOMAIN, flags qr rd ra, "));
    // RFC 8767 §5: if the record has expired and the upstream is down, it is served stale with a
    // TTL of 30 seconds.
    runtime.block_on(server.shutdown_gracefully()).unwrap();
    wait_for_answer(&agent, "www.example.org", "\nede 3 Stale Answer: current as of ");
    assert!(
        dig(&agent, "www.example.org").contains("\nanswer www.example.org. 30 IN A 192.0.2.7\n")
    );
    // RFC 8914 §4.20: a stale NXDOMAIN has its own extended error code.
    wait_for_answer(&agent, "nobody.example.org", "\nede 19 Stale NXDOMAIN Answer: current as of ");
}

#[test]
fn recursor_strategy_is_sequential_or_random() {
    let counts = [(); 2].map(|()| Arc::new(AtomicUsize::new(0)));
    let recursors = counts.each_ref().map(|count| {
        let count = Arc::clone(count);
        FakeRecursor::start(move |received| {
            count.fetch_add(1, Ordering::SeqCst);
            Some(empty_reply(&received.query, ResponseCode::NXDomain))
        })
    });
    let addresses = recursors.each_ref().map(|recursor| recursor.address.to_string());
    let query_counts = |strategy: &str| {
        let config =
            json!({ "recursors": addresses, "dns_config": { "recursor_strategy": strategy } });
        let agent = TestAgent::dev().args(["-hcl", &config.to_string()]).start();
        for number in 0..40 {
            let answer = dig(&agent, &format!("{strategy}{number}.example.org"));
            assert!(answer.starts_with("status NXDOMAIN"), "{answer}");
        }
        counts.each_ref().map(|count| count.swap(0, Ordering::SeqCst))
    };
    let [first, second] = query_counts("sequential");
    assert!(40 <= first && second == 0, "{first} {second}");
    let [first, second] = query_counts("random");
    assert!(0 < first && 0 < second, "{first} {second}");
}

#[test]
fn forwarding_loop_is_detected() {
    let port = free_address().port();
    let forward_to = |port: u16| json!({ "recursors": [format!("127.0.0.1:{port}")] }).to_string();
    let one = TestAgent::dev().args(["-hcl", &forward_to(port)]).start();
    let second = ["-hcl".to_owned(), forward_to(one.dns.port())];
    let other = TestAgent::dev().args(second).args(["-dns-port", &port.to_string()]).start();
    wait_for_answer(
        &other,
        "www.example.org",
        "\nede 22 No Reachable Authority: the recursors forward to this agent",
    );
    assert!(is_node_answer(&query_udp_and_wait(other.dns, &node_query())));
    assert!(is_node_answer(&query_udp_and_wait(one.dns, &node_query())));
}

#[test]
fn address_sets_rotate_in_the_cache_and_behind_a_cname() {
    let recursor =
        FakeRecursor::start(|received| {
            let mut reply = empty_reply(&received.query, ResponseCode::NoError);
            let name = received.query.queries[0].name();
            // This recursor is case-sensitive.
            let hosts = (1..=3).filter(|_| name.to_ascii() == "a-long-name.example.org.");
            reply.answers.extend(hosts.map(|host| {
                Record::from_rdata(name.clone(), 600, RData::A(A::new(10, 0, 0, host)))
            }));
            Some(reply)
        });
    let dir = tempfile::tempdir().unwrap();
    write_zone(
        dir.path(),
        "out CNAME a-long-name.example.org.\nin CNAME pool\npool A 10.0.0.1\npool A 10.0.0.2\npool A 10.0.0.3\n",
    );
    let config = json!({"recursors": [recursor.address], "zones_dir": dir.path(), "dns_config": {"recursor_random_case": false}});
    let agent = TestAgent::dev().args(["-hcl", &config.to_string()]).start();
    for name in ["A-Long-Name.example.org", "out.example.test", "in.example.test"] {
        let query = build_query(name, "A", &QueryOptions::default(), 9).unwrap();
        let mut first = BTreeSet::new();
        wait_until(&format!("each address of {name} has been the first"), || {
            let reply = Message::from_vec(&query_udp_and_wait(agent.dns, &query)).unwrap();
            first.insert(reply.answers.iter().find_map(|it| it.data.ip_addr()).unwrap());
            first.len() == 3
        });
    }
}
