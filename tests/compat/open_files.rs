//! Tests DNS over TCP when the agent has run out of file descriptors. Requires `prlimit`.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use lictor_dns::responder::{QueryOptions, build_query, text};

use crate::harness::TestAgent;
use crate::sample_data::{sample_answer_count, store_sample_data};

#[test]
fn fd_exhaustion_delays_only_new_connections() {
    let agent = TestAgent::dev().start();
    store_sample_data(&agent);
    // Lowering the limit prevents new file descriptors but does not close existing ones.
    let limit_open_files = |count: &str| {
        let pid = agent.pid().to_string();
        let limit = format!("--nofile={count}:");
        let status = Command::new("prlimit").args(["--pid", &pid, &limit]).status();
        assert!(status.expect("prlimit (util-linux) is installed").success());
    };
    let mut early = connect(agent.dns);
    send_query(&mut early);
    assert_answer(&mut early);
    limit_open_files("1");
    let mut late = connect(agent.dns);
    send_query(&mut late);
    agent.wait_for_line("DNS connections cannot be accepted");
    send_query(&mut early);
    assert_answer(&mut early);
    limit_open_files("256");
    assert_answer(&mut late);
    let mut fresh = connect(agent.dns);
    send_query(&mut fresh);
    assert_answer(&mut fresh);
    assert_eq!(sample_answer_count(&agent), 1, "over UDP");
}

fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    stream
}

fn send_query(stream: &mut TcpStream) {
    let message = build_query("n1.node.consul", "A", &QueryOptions::default(), 1).unwrap();
    let length = u16::try_from(message.len()).unwrap().to_be_bytes();
    stream.write_all(&[&length[..], &message[..]].concat()).unwrap();
}

fn assert_answer(stream: &mut TcpStream) {
    let mut length = [0; 2];
    stream.read_exact(&mut length).unwrap();
    let mut message = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut message).unwrap();
    let answer = text::format_message(&message);
    assert!(answer.contains("\nanswer n1.node.consul. 0 IN A 127.0.0.1\n"), "{answer}");
}
