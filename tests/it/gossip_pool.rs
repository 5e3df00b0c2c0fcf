//! Tests joins, user events and network coordinates between agents on one host.

use serde_json::Value;

use crate::harness::{HttpConnection, TestAgent, wait_until};
use crate::ports::free_address;

#[test]
fn user_event_reaches_other_servers() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let first = TestAgent::server(dirs[0].path()).start();
    let [second, third] = [("n2", &dirs[1]), ("n3", &dirs[2])]
        .map(|(n, dir)| first.peer_server(n, dir.path()).start());
    let web = r#"{"Name":"web","Tags":["v2"]}"#;
    third.http_ok("PUT", "/v1/agent/service/register", web);

    let list = |agent: &TestAgent, name: &str| {
        agent.http_ok("GET", &format!("/v1/event/list?name={name}&index=1&wait=20s"), "")
    };
    second.http_ok("PUT", "/v1/event/fire/deploy?service=web&tag=v2", "now");
    second.http_ok("PUT", "/v1/event/fire/all", "");
    let seen = [&first, &second, &third].map(|agent| list(agent, "all").matches("ID").count());
    assert_eq!(seen, [1, 1, 1]);
    // `bm93` is "now" in base64.
    assert!(list(&third, "deploy").contains(r#""Payload":"bm93""#));
    for agent in [&first, &second] {
        assert_eq!(agent.http_ok("GET", "/v1/event/list?name=deploy", ""), "[]");
    }
}

#[test]
fn servers_publish_network_coordinates() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let first = TestAgent::server(dirs[0].path()).start();
    let _second = first.peer_server("n2", dirs[1].path()).start();
    let mut connection = HttpConnection::open(first.http).unwrap();
    for node in ["n1", "n2"] {
        let mut index = 1;
        // A coordinate's error drops below its initial value of 1.5 once the node has measured a
        // round trip.
        wait_until(&format!("`{node}` has measured a distance"), || {
            let path = format!("/v1/coordinate/node/{node}?index={index}&wait=60s");
            let response = connection.exchange("GET", &path, "").unwrap();
            let coordinates: Value = serde_json::from_slice(&response.body).unwrap();
            if coordinates[0]["Coord"]["Error"].as_f64().unwrap() < 1.5 {
                return true;
            }
            assert_ne!(
                response.index,
                Some(index),
                "`{node}` has not measured anything: {coordinates}"
            );
            index = response.index.unwrap();
            false
        });
    }
}

#[test]
fn address_without_port_gets_own_gossip_port() {
    let lan = free_address().port();
    let wan = free_address().port();
    let ports = [format!("-serf-lan-port={lan}"), format!("-serf-wan-port={wan}")];
    let agent =
        |node: &str, ip: &str| TestAgent::dev().args(["-node", node, "-bind", ip]).args(&ports);
    let first = agent("first", "127.0.0.1").start();
    let _client =
        agent("client", "127.0.0.2").args(["-server=false", "-join", "127.0.0.1"]).start();
    assert!(first.http_ok("GET", "/v1/agent/members", "").contains("127.0.0.2"));
    let _remote = agent("remote", "127.0.0.3").args(["-datacenter", "dc2"]).start();
    first.http_ok("PUT", "/v1/agent/join/127.0.0.3?wan=1", "");
    assert!(first.http_ok("GET", "/v1/agent/members?wan=1", "").contains("remote.dc2"));
}
