//! Stores one key and one service, and checks that an agent still serves them after a fault.

use std::net::UdpSocket;
use std::time::Duration;

use crate::harness::TestAgent;

/// Queries DNS for the sample service and returns the number of answer records.
pub(crate) fn sample_answer_count(agent: &TestAgent) -> u8 {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    let query = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x03web\x07service\x06consul\0\0\x01\0\x01";
    socket.send_to(query, agent.dns).unwrap();
    let mut reply = [0; 1500];
    let length = socket.recv(&mut reply).expect("DNS answers");
    assert!(12 < length);
    reply[7]
}

/// Asserts that the sample data can be read through DNS, the catalog, and the KV API in every
/// consistency mode.
pub(crate) fn assert_sample_data_readable(agent: &TestAgent) {
    assert_eq!(sample_answer_count(agent), 1);
    for mode in ["", "&stale", "&consistent"] {
        assert_eq!(agent.http_ok("GET", &format!("/v1/kv/kept?raw{mode}"), ""), "before");
    }
    assert!(agent.http_ok("GET", "/v1/catalog/services", "").contains("web"));
}

/// Stores the key `kept` and registers the service `web`.
pub(crate) fn store_sample_data(agent: &TestAgent) {
    agent.http_ok("PUT", "/v1/kv/kept", "before");
    agent.http_ok("PUT", "/v1/agent/service/register", r#"{"Name":"web","Port":1}"#);
    assert_eq!(sample_answer_count(agent), 1);
}
