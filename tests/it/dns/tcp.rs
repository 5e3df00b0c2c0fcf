//! Tests that numerous, idle or stalled DNS-over-TCP clients do not block other clients.

use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use lictor_dns::responder::{QueryOptions, build_query};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::Signal;
use socket2::{Domain, Socket, Type};

use super::robustness::{
    READ_TIMEOUT, assert_answers, connect, is_node_answer, node_query, read_message,
    start_with_instances, with_length_prefix,
};
use crate::harness::{AgentBuilder, TestAgent, wait_until};

/// Sends a query on an open connection and returns whether it is answered correctly.
fn is_answered(stream: &mut TcpStream) -> bool {
    stream.write_all(&with_length_prefix(&node_query())).is_ok()
        && is_node_answer(&read_message(stream))
}

/// Connects from the local address `source`, with a small receive buffer.
fn connect_from(source: [u8; 4], address: SocketAddr) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES).unwrap();
    socket.bind(&SocketAddr::new(IpAddr::from(source), 0).into()).unwrap();
    socket.connect(&address.into()).unwrap();
    let stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
    stream
}

/// Configures an agent that is limited to `count` open files.
fn agent_with_file_limit(count: usize) -> AgentBuilder {
    TestAgent::dev().with_wrapper(["sh", "-c", &format!("ulimit -n {count}; exec \"$@\""), "sh"])
}

fn metric_value(agent: &TestAgent, name: &str) -> usize {
    let text = agent.http_ok("GET", "/v1/agent/metrics?format=prometheus", "");
    let value = |line: &str| line.strip_prefix(name)?.trim().parse().ok();
    text.lines().find_map(value).unwrap_or_else(|| panic!("no {name} in:\n{text}"))
}

#[test]
fn idle_connections_do_not_delay_other_clients() {
    // Stay below the agent's per-client connection limit, which it derives from the file limit
    // inherited from this process.
    let (_, files) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, files, files).unwrap();
    let count = usize::try_from(files / 20).unwrap_or(usize::MAX).min(IDLE_CONNECTIONS + 1) - 1;
    let agent = TestAgent::dev().start();
    let mut idle: Vec<TcpStream> = (0..count).map(|_| connect(agent.dns)).collect();
    assert_answers(&agent);
    // The oldest idle connection was not evicted for the new ones.
    assert!(is_answered(&mut idle[0]));
    assert!(is_answered(&mut idle[count - 1]));
}

#[test]
fn client_with_too_many_connections_loses_only_its_own() {
    // This file limit allows 200 DNS connections, of which one address may use half.
    let agent = agent_with_file_limit(2_392).start();
    let mut others: Vec<TcpStream> =
        (0..20).map(|_| connect_from([127, 0, 0, 2], agent.dns)).collect();
    let mut own = Vec::new();
    for _ in 0..150 {
        let mut stream = connect(agent.dns);
        assert!(is_answered(&mut stream));
        own.push(stream);
    }
    assert_eq!(metric_value(&agent, "lictor_dns_tcp_accepted"), 170);
    assert_eq!(metric_value(&agent, "lictor_dns_tcp_gave_way"), 50);
    assert!(others.iter_mut().all(is_answered));
    assert!(is_answered(&mut own[149]));
    // Evicted connections are no longer counted.
    own[0].read_to_end(&mut Vec::new()).unwrap();
    assert!(metric_value(&agent, "lictor_dns_tcp_connections") <= 120);
}

#[test]
fn shutdown_closes_idle_connections_at_once() {
    let agent = TestAgent::dev().start();
    let mut idle: Vec<TcpStream> = (0..10).map(|_| connect(agent.dns)).collect();
    assert!(idle.iter_mut().all(is_answered));
    idle[0].write_all(&with_length_prefix(&node_query())[..9]).unwrap();
    agent.signal(Signal::SIGTERM);
    for stream in &mut idle {
        // Closing a socket with an unread partial message makes the kernel send a reset.
        let end = stream.read_to_end(&mut Vec::new());
        assert!(
            matches!(&end, Ok(0)) || end.is_err_and(|f| f.kind() == ErrorKind::ConnectionReset)
        );
    }
    let (status, log) = agent.wait();
    assert_eq!(status.code(), Some(0), "{log}");
    assert!(!log.contains("cut off"), "{log}");
}

#[test]
fn stalled_reader_does_not_delay_other_clients() {
    let (agent, _dir) = start_with_instances(200);
    let question = build_query("big.service.consul", "SRV", &QueryOptions::default(), 7).unwrap();
    let send_until_blocked = |_| {
        let mut stream = connect_from([127, 0, 0, 1], agent.dns);
        stream.set_write_timeout(Some(Duration::from_millis(100))).unwrap();
        let questions = with_length_prefix(&question).repeat(100);
        // A write only times out once the buffers on both sides are full.
        let mut error = None;
        wait_until("the server stops reading", || {
            error = (0..1_000).find_map(|_| stream.write_all(&questions).err());
            error.is_some()
        });
        let error = error.unwrap();
        assert_eq!(error.kind(), ErrorKind::WouldBlock, "{error}");
        stream
    };
    let _slow: Vec<TcpStream> = (0..3).map(send_until_blocked).collect();
    assert_answers(&agent);
}

/// The number of idle connections that an agent must support if its file limit is 16 times as high.
const IDLE_CONNECTIONS: usize = 5_000;

/// The requested receive buffer size. The kernel's minimum is larger.
const RECEIVE_BUFFER_BYTES: usize = 4_096;
