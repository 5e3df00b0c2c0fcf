//! Tests that an agent returns freed memory to the operating system.

use crate::harness::{HttpConnection, TestAgent, wait_until};

/// The test sends no request after the spike, because allocations also trigger the release.
#[test]
fn idle_agent_releases_the_memory_of_a_spike() {
    let agent = TestAgent::dev().start();
    let before = anonymous_mib(&agent);
    let uploads: Vec<_> = (0..100).map(|_| start_upload(&agent, 500_000)).collect();
    wait_until("the agent holds the uploads", || anonymous_mib(&agent) >= before + 45);

    let peak = anonymous_mib(&agent);
    drop(uploads);
    wait_until("the memory is released", || anonymous_mib(&agent) <= before.midpoint(peak));
}

/// Sends a value without its last byte, so that the agent keeps it until the connection closes.
fn start_upload(agent: &TestAgent, bytes: usize) -> HttpConnection {
    let mut connection = HttpConnection::open(agent.http).unwrap();
    connection.send_with_length("PUT", "/v1/kv/a", bytes, &vec![b'x'; bytes - 1]).unwrap();
    connection
}

fn anonymous_mib(agent: &TestAgent) -> u64 {
    let status = fs_err::read_to_string(format!("/proc/{}/status", agent.pid())).unwrap();
    let field = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    field.trim().trim_end_matches(" kB").parse::<u64>().unwrap() / 1_024
}
