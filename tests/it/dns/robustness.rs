//! Tests that a real agent keeps answering valid DNS queries while it receives malformed or unusual
//! traffic.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use lictor_base::fixture::scaled;
use lictor_dns::responder::query::EdnsOptions;
use lictor_dns::responder::{QueryOptions, build_query, text};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::live::{query_tcp, query_udp};
use crate::harness::TestAgent;

pub(super) fn node_query() -> Vec<u8> {
    build_query("n1.node.consul", "A", &QueryOptions::default(), 0x1c70).unwrap()
}

/// Returns whether `answer` is the expected response to [`node_query`].
pub(super) fn is_node_answer(answer: &[u8]) -> bool {
    text::format_message(answer).contains("\nanswer n1.node.consul. 0 IN A 127.0.0.1\n")
}

pub(super) fn assert_answers(agent: &TestAgent) {
    assert!(is_node_answer(&query_udp(agent.dns, &node_query()).unwrap()));
    assert!(is_node_answer(&query_tcp(agent.dns, &node_query()).unwrap()));
}

pub(super) fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

/// Prepends the two-byte length that frames a DNS message on TCP.
pub(super) fn with_length_prefix(message: &[u8]) -> Vec<u8> {
    let length = u16::try_from(message.len()).unwrap();
    [&length.to_be_bytes()[..], message].concat()
}

pub(super) fn read_message(stream: &mut TcpStream) -> Vec<u8> {
    let mut length = [0; 2];
    stream.read_exact(&mut length).unwrap();
    let mut message = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut message).unwrap();
    message
}

/// Only a hanging test reaches this timeout.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn malformed_streams_are_closed_harmlessly() {
    let agent = TestAgent::dev().start();
    let complete = with_length_prefix(&node_query());
    let half = complete[..20].to_vec();
    let long = with_length_prefix(&vec![0; 65_535]);
    for bytes in [&[0, 0][..], &[0, 1, 7], &[0], &long, &half, b"GET / HTTP/1.1\r\n\r\n"] {
        let mut stream = connect(agent.dns);
        // Ignore errors: the agent may close the connection before reading everything.
        let _ = stream.write_all(bytes).and_then(|()| stream.shutdown(std::net::Shutdown::Write));
        let mut rest = Vec::new();
        let _ = stream.read_to_end(&mut rest);
        assert!(rest.len() <= 2 + 12, "{rest:02x?}");
    }
    assert_answers(&agent);
}

#[test]
fn query_may_arrive_byte_by_byte() {
    let agent = TestAgent::dev().start();
    let mut stream = connect(agent.dns);
    for byte in with_length_prefix(&node_query()) {
        stream.write_all(&[byte]).unwrap();
    }
    assert!(is_node_answer(&read_message(&mut stream)));
}

#[test]
fn pipelined_queries_are_answered() {
    let agent = TestAgent::dev().start();
    let mut stream = connect(agent.dns);
    let ids: Vec<u16> = (0..200).collect();
    let question = |id: &u16| {
        with_length_prefix(
            &build_query("n1.node.consul", "A", &QueryOptions::default(), *id).unwrap(),
        )
    };
    stream.write_all(&ids.iter().flat_map(question).collect::<Vec<u8>>()).unwrap();
    let mut answered: Vec<u16> = Vec::new();
    for _ in &ids {
        let answer = read_message(&mut stream);
        assert!(is_node_answer(&answer));
        answered.push(u16::from_be_bytes([answer[0], answer[1]]));
    }
    answered.sort_unstable();
    assert_eq!(answered, ids);
}

#[test]
fn reply_source_matches_query_destination() {
    let agent = TestAgent::dev().args(["-client", "0.0.0.0"]).start();
    for host in [[127, 0, 0, 1], [127, 0, 0, 2], [127, 9, 8, 7]] {
        // `query_udp` uses a connected socket, which only accepts replies from this address.
        let address = SocketAddr::from((host, agent.dns.port()));
        assert!(is_node_answer(&query_udp(address, &node_query()).unwrap()), "{address}");
    }
}

#[test]
#[ignore = "needs IPv6"]
fn reply_source_matches_query_destination_on_ipv6_host() {
    let socket = UdpSocket::bind("[::1]:0").unwrap();
    for client in ["::1", "::"] {
        let agent = TestAgent::dev().args(["-client", client]).start();
        let address = SocketAddr::new(IpAddr::from([0, 0, 0, 0, 0, 0, 0, 1]), agent.dns.port());
        socket.connect(address).unwrap();
        socket.send(&node_query()).unwrap();
        socket.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
        let mut answer = [0; 512];
        let length = socket.recv(&mut answer).unwrap();
        assert!(is_node_answer(&answer[..length]), "{client}");
    }
}

#[test]
fn reflected_response_is_ignored() {
    let agent = TestAgent::dev().start();
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.connect(agent.dns).unwrap();
    socket.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
    let mut buffer = [0; 4_096];
    let mut exchange = |message: &[u8]| {
        socket.send(message).unwrap();
        let length = socket.recv(&mut buffer).unwrap();
        buffer[..length].to_vec()
    };
    let version = EdnsOptions { version: 1, ..EdnsOptions::default() };
    let version = QueryOptions { edns: Some(version), ..QueryOptions::default() };
    let shapes = [
        node_query(),
        build_query("www.example.org", "A", &QueryOptions::default(), 1).unwrap(),
        build_query("consul", "SOA", &version, 2).unwrap(),
        // A query with an unknown opcode, then one without a question.
        vec![0, 3, 0x78, 0, 0, 0, 0, 0, 0, 0, 0, 0],
        vec![0, 4, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0],
    ];
    for shape in shapes {
        let answer = exchange(&shape);
        assert_eq!(answer[..2], shape[..2]);
        // Send the response back, as an echo service or a server that mistakes it for a query
        // would.
        socket.send(&answer).unwrap();
        assert!(is_node_answer(&exchange(&node_query())), "{}", text::format_message(&answer));
    }
}

#[test]
fn large_tcp_answer_is_not_truncated() {
    let (agent, _dir) = start_with_instances(900);
    let question = build_query("big.service.consul", "SRV", &QueryOptions::default(), 7).unwrap();
    let formatted = text::format_message(&query_tcp(agent.dns, &question).unwrap());
    assert!(formatted.starts_with("status NOERROR, flags qr aa rd, "), "{}", &formatted[..200]);
    let count = |section: &str| formatted.lines().filter(|line| line.starts_with(section)).count();
    assert_eq!((count("answer "), count("edns ")), (900, 1));
    assert!(200 < count("additional "), "{} additional records", count("additional "));
}

/// Starts an agent with `count` instances of the service `big`. Also returns its configuration
/// directory.
pub(super) fn start_with_instances(count: usize) -> (TestAgent, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let service = |n: usize| {
        let id = format!("big{n}");
        let address = format!("10.0.{}.{}", n / 200, n % 200);
        json!({ "id": id, "name": "big", "port": 80, "address": address })
    };
    let services: Vec<Value> = (0..count).map(service).collect();
    let text = json!({ "services": services }).to_string();
    fs_err::write(dir.path().join("big.json"), text).unwrap();
    (TestAgent::dev().args(["-config-dir"]).args([dir.path()]).start(), dir)
}

/// Returns a variety of well-formed queries to mutate.
fn seed_queries() -> Vec<Vec<u8>> {
    let edns = EdnsOptions {
        dnssec_ok: true,
        options: vec![(10, vec![7; 8]), (3, Vec::new()), (8, vec![0, 1, 0, 0])],
        ..EdnsOptions::default()
    };
    let shapes = [
        QueryOptions::default(),
        QueryOptions { edns: None, ..QueryOptions::default() },
        QueryOptions { edns: Some(edns), ..QueryOptions::default() },
    ];
    let questions = [
        ("consul.service.consul", "SRV"),
        ("N1.Node.dc1.consul", "ANY"),
        ("_consul._tcp.service.consul", "A"),
        ("7f000001.addr.dc1.consul", "A"),
        ("1.0.0.127.in-addr.arpa", "PTR"),
        ("consul", "SOA"),
        ("a.b.c.d.e.f.g.h.i.j.k.l.m.n.o.p.service.consul", "TXT"),
    ];
    let seed =
        |shape| questions.map(|(name, qtype)| build_query(name, qtype, shape, 0x1c71).unwrap());
    shapes.iter().flat_map(seed).collect()
}

/// Returns a random seed query with a few bytes changed, removed, duplicated or inserted.
fn mutated_query(seeds: &[Vec<u8>], rng: &mut fastrand::Rng) -> Vec<u8> {
    let mut packet = rng.choice(seeds).unwrap().clone();
    for _ in 0..=rng.usize(..4) {
        let at = rng.usize(..=packet.len());
        match rng.u8(..7) {
            0 => packet.truncate(at),
            1 => packet.insert(at, rng.u8(..)),
            2 => packet.extend_from_within(at..),
            3 => drop(packet.drain(at..(at + 3).min(packet.len()))),
            4 if at < packet.len() => packet[at] = [0, 1, 0x3f, 0x40, 0xc0, 0xff][rng.usize(..6)],
            5 if at < packet.len() => packet[at] ^= 1 << rng.u8(..8),
            _ => packet.push(0xc0),
        }
    }
    // Overwrite the first byte of the ID, so that it never collides with that of the valid query.
    packet.iter_mut().take(1).for_each(|byte| *byte = 0xdd);
    packet
}

#[test]
fn mutated_datagrams_do_not_affect_valid_queries() {
    let agent = TestAgent::dev().start();
    let seeds = seed_queries();
    let mut rng = fastrand::Rng::with_seed(2_026);
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.connect(agent.dns).unwrap();
    socket.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
    let good = node_query();
    let mut answer = [0; 4_096];
    for _ in 0..scaled(10_000, DATAGRAMS) / DATAGRAMS_IN_FLIGHT {
        // Send batches small enough for the socket buffers, so that no datagram is dropped.
        for _ in 0..DATAGRAMS_IN_FLIGHT {
            socket.send(&mutated_query(&seeds, &mut rng)).unwrap();
        }
        socket.send(&good).unwrap();
        loop {
            let length = socket.recv(&mut answer).expect("the valid query is answered");
            if answer[..2] == good[..2] {
                assert!(is_node_answer(&answer[..length]));
                break;
            }
            assert!(answer[2] & 0x80 != 0 && length <= 1_232);
        }
    }
    assert_answers(&agent);
}

#[test]
fn mutated_streams_do_not_affect_valid_queries() {
    let agent = TestAgent::dev().start();
    let seeds = seed_queries();
    let mut rng = fastrand::Rng::with_seed(2_027);
    for _ in 0..STREAM_MESSAGES / 1_000 {
        for _ in 0..1_000 / STREAM_BATCH {
            let mut bytes = Vec::new();
            for _ in 0..STREAM_BATCH {
                bytes.extend(with_length_prefix(&mutated_query(&seeds, &mut rng)));
            }
            // Occasionally corrupt the stream itself, which may break the framing.
            if rng.u8(..4) == 0 {
                let at = rng.usize(..bytes.len());
                bytes[at] ^= 0x81;
            }
            let mut stream = connect(agent.dns);
            let _ = stream.write_all(&bytes);
            let _ = stream.shutdown(std::net::Shutdown::Write);
            let _ = stream.read_to_end(&mut Vec::new());
        }
        assert_answers(&agent);
    }
}

/// The total number of mutated UDP queries in the long variant.
const DATAGRAMS: usize = 100_000;

/// The number of mutated UDP queries sent before each valid one.
const DATAGRAMS_IN_FLIGHT: usize = 100;

/// The total number of mutated TCP queries.
const STREAM_MESSAGES: usize = 10_000;

/// The number of mutated TCP queries per connection.
const STREAM_BATCH: usize = 50;

#[test]
#[ignore = "slow"]
fn blocked_log_output_does_not_delay_queries() {
    let agent = TestAgent::dev().args(["-log-level", "trace"]).start();
    agent.stop_reading_log();
    // Fill the 64 KiB log pipe. Each connection logs a few lines of about 100 bytes.
    for _ in 0..2_000 {
        assert_answers(&agent);
    }
    let metrics = agent.http_ok("GET", "/v1/agent/metrics?format=prometheus", "");
    assert!(metrics.contains("\nlictor_log_lines_dropped "), "{metrics}");
}
