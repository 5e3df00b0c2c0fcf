//! Tests clusters of real agents on this host, including server failures during writes and multiple
//! datacenters.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use serde_json::Value;

use crate::dev_cluster::{DevAgent, DevCluster};
use crate::harness::{HttpConnection, SetOnDrop, TestAgent, http_exchange, wait_until};

/// Lists the KV keys with a stale read on `server`. Returns an empty set if the read fails.
pub(crate) fn stale_keys(server: &DevAgent) -> BTreeSet<String> {
    let (status, _, body) = http_exchange(server.http, "GET", "/v1/kv/?keys&stale", b"");
    if status == 200 { serde_json::from_slice(&body).unwrap() } else { BTreeSet::new() }
}

#[test]
fn client_agent_forwards_the_agent_endpoint_for_ca_roots() {
    let server = TestAgent::dev().start();
    let client = server.client_agent("c1").start();
    // A server refuses forwarded requests under `/v1/agent` with another message.
    wait_until("the server reports that it has no CA", || {
        let (_, body) = client.http("GET", "/v1/agent/connect/ca/roots?pem=true", b"");
        body.starts_with(b"Connect must be enabled")
    });
}

#[test]
fn leader_kill_loses_no_acknowledged_write() {
    let cluster = DevCluster::start(&["-servers=3"]);
    let servers = cluster.agents();
    let leader = servers.iter().find(|server| server.is_leader).unwrap();
    let other = servers.iter().find(|server| !server.is_leader).unwrap();
    let count = AtomicUsize::new(0);
    let is_done = AtomicBool::new(false);
    let wait_for_writes = |more: usize| {
        let enough = count.load(Ordering::Acquire) + more;
        wait_until("more writes are acknowledged", || enough <= count.load(Ordering::Acquire));
    };
    let acknowledged = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut connection = HttpConnection::open(other.http).unwrap();
            let mut acknowledged = BTreeSet::new();
            for number in 0.. {
                if is_done.load(Ordering::Acquire) {
                    break;
                }
                let key = format!("k{number}");
                let answer = connection.exchange("PUT", &format!("/v1/kv/{key}"), "x").unwrap();
                // A write in flight when the leader is killed returns an error, and may or may not
                // have been applied.
                if answer.status == 200 {
                    acknowledged.insert(key);
                    count.fetch_add(1, Ordering::Release);
                }
            }
            acknowledged
        });
        let _stop_writer = SetOnDrop(&is_done);
        wait_for_writes(50);
        cluster.run_dev(&["stop", "-kill", &leader.name]);
        wait_for_writes(50);
        cluster.run_dev(&["start", &leader.name]);
        wait_for_writes(50);
        is_done.store(true, Ordering::Release);
        writer.join().unwrap()
    });
    for server in &servers {
        // The restarted server needs time to catch up.
        wait_until(&format!("{} has every acknowledged key", server.name), || {
            acknowledged.is_subset(&stale_keys(server))
        });
    }
}

#[test]
fn garbage_on_rpc_port_is_harmless() {
    let cluster = DevCluster::start(&["-servers=3"]);
    let servers = cluster.agents();
    let (_, _, body) =
        http_exchange(servers[0].http, "GET", "/v1/operator/raft/configuration", b"");
    let peers: Value = serde_json::from_slice(&body).unwrap();
    let announces_4_gib = [b"\xFFlictor>\x01\x01\x03\0".as_slice(), &[0; 18], &[0xFF; 64]].concat();
    for peer in peers["Servers"].as_array().unwrap() {
        for message in [b"GET / HTTP/1.1\r\n\r\n".as_slice(), &[0x5A; 4096], &announces_4_gib] {
            let mut stream = TcpStream::connect(peer["Address"].as_str().unwrap()).unwrap();
            // Ignore errors: the server may close the connection at any point.
            let _ = stream.write_all(message);
            let _ = stream.shutdown(std::net::Shutdown::Write);
            let _ = stream.read_to_end(&mut Vec::new());
        }
    }
    for server in &servers {
        let (status, head, _) = http_exchange(server.http, "PUT", "/v1/kv/after", b"x");
        assert_eq!(status, 200, "{head}");
    }
}

#[test]
fn client_agent_without_servers_serves_persisted_cache() {
    let cluster = DevCluster::start(&["-servers=1", "-clients=1"]);
    let [server, client] = &cluster.agents()[..] else { panic!("two agents") };
    let register = |service: &str| {
        let service = serde_json::json!({"Service": service});
        let node = serde_json::json!({"Node": "n1", "Address": "10.0.0.9", "Service": service});
        let body = node.to_string();
        let (status, head, _) =
            http_exchange(server.http, "PUT", "/v1/catalog/register", body.as_bytes());
        assert_eq!(status, 200, "{head}");
    };
    register("web");
    let found = "IN A 10.0.0.9";
    assert!(dig(client, "web.service.consul").contains(found));
    let dir = cluster.dir.path().join(&client.name);
    let is_persisted = |file: &str| {
        let bytes = fs_err::read(dir.join(file)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).contains("10.0.0.9")
    };
    wait_until("the client agent has persisted the service", || {
        is_persisted("held") || is_persisted("held.log")
    });
    cluster.run_dev(&["stop", "-kill", &server.name]);
    cluster.run_dev(&["stop", "-kill", &client.name]);
    cluster.run_dev(&["start", &client.name]);
    let cached = dig(client, "web.service.consul");
    assert!(cached.contains(found), "{cached}");
    let unknown = dig(client, "db.service.consul");
    assert!(
        unknown.contains("SERVFAIL") && unknown.contains("no server has answered"),
        "{unknown}"
    );
    cluster.run_dev(&["start", &server.name]);
    register("db");
    wait_until("the client agent resolves the new service", || {
        dig(client, "db.service.consul").contains(found)
    });
    let (status, head, _) = http_exchange(client.http, "PUT", "/v1/kv/after", b"x");
    assert_eq!(status, 200, "{head}");
}

#[test]
fn just_failed_member_can_be_force_removed() {
    let cluster = DevCluster::start(&["-servers=1", "-clients=1"]);
    let [server, client] = &cluster.agents()[..] else { panic!("two agents") };
    cluster.run_dev(&["stop", "-kill", &client.name]);
    let path = format!("/v1/agent/force-leave/{}", client.name);
    assert_eq!(http_exchange(server.http, "PUT", &path, b"").0, 200);
    let (_, _, members) = http_exchange(server.http, "GET", "/v1/agent/members", b"");
    let members: Value = serde_json::from_slice(&members).unwrap();
    let members = members.as_array().unwrap();
    let removed = members.iter().find(|member| member["Name"] == client.name.as_str()).unwrap();
    assert_eq!(removed["Status"], 3, "the member has left");
}

#[test]
fn every_agent_answers_for_every_datacenter() {
    let cluster = DevCluster::start(&["-servers=1", "-clients=1", "-datacenters=2"]);
    let [first, client, other, _] = &cluster.agents()[..] else { panic!("four agents") };
    let web = r#"{"Node": "n1", "Address": "10.0.0.9", "Service": {"Service": "web", "Port": 80}}"#;
    let query = r#"{"Name": "web", "Service": {"Service": "web", "Failover": {"NearestN": 1}}}"#;
    let http_ok = |server: &DevAgent, method: &str, path: &str, body: &str| {
        let (status, head, body) = http_exchange(server.http, method, path, body.as_bytes());
        assert_eq!(status, 200, "{method} {path}: {head}");
        String::from_utf8(body).unwrap()
    };
    // The datacenters discover each other shortly after startup.
    wait_until("both datacenters are known", || {
        http_ok(first, "GET", "/v1/catalog/datacenters", "") == r#"["dc1","dc2"]"#
    });
    http_ok(other, "PUT", "/v1/catalog/register", web);
    http_ok(first, "POST", "/v1/query", query);
    for agent in [first, client] {
        http_ok(agent, "PUT", &format!("/v1/event/fire/of-{}?dc=dc2", agent.name), "");
        let event = format!("of-{}", agent.name);
        wait_until("the event arrives in dc2", || {
            http_ok(other, "GET", "/v1/event/list", "").contains(&event)
        });
        http_ok(agent, "PUT", "/v1/kv/from?dc=dc2", &agent.name);
        assert_eq!(http_ok(other, "GET", "/v1/kv/from?raw", ""), agent.name);
        for name in ["web.service.dc2.consul", "web.query.consul"] {
            let answer = dig(agent, name);
            assert!(answer.contains("IN A 10.0.0.9"), "{name} at {}: {answer}", agent.name);
        }
        let found: Value =
            serde_json::from_str(&http_ok(agent, "GET", "/v1/query/web/execute", "")).unwrap();
        assert_eq!((&found["Datacenter"], &found["Failovers"]), (&"dc2".into(), &1.into()));
        assert_eq!(found["Nodes"][0]["Node"]["Node"], "n1");
        let usage: Value =
            serde_json::from_str(&http_ok(agent, "GET", "/v1/operator/usage?global", "")).unwrap();
        assert_eq!(usage["Usage"]["dc1"]["BillableServiceInstances"], 0);
        assert_eq!(usage["Usage"]["dc2"]["BillableServiceInstances"], 1);
        let unknown = dig(agent, "web.service.dc3.consul");
        assert!(unknown.contains("status NXDOMAIN"), "{unknown}");
        let (status, _, body) = http_exchange(agent.http, "GET", "/v1/kv/from?dc=dc3", b"");
        assert_eq!((status, &*body), (500, b"No path to datacenter".as_slice()));
    }
    // A known but unreachable datacenter must yield SERVFAIL, not NXDOMAIN.
    cluster.run_dev(&["stop", "-kill", &other.name]);
    let unreachable = dig(first, "web.service.dc2.consul");
    assert!(unreachable.contains("status SERVFAIL"), "{unreachable}");
    http_ok(first, "GET", "/v1/kv/?keys", "");
}

#[test]
fn global_token_is_valid_in_all_datacenters() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("acl.hcl");
    let management = "11111111-1111-1111-1111-111111111111";
    let config = format!(
        "primary_datacenter = \"dc1\" acl {{ enabled = true default_policy = \"allow\" \
         tokens {{ initial_management = \"{management}\" }} }}"
    );
    fs_err::write(&file, config).unwrap();
    let file = format!("-config-file={}", file.display());
    let cluster = DevCluster::start(&["-servers=1", "-clients=1", "-datacenters=2", "--", &file]);
    let [first, _, other, client] = &cluster.agents()[..] else { panic!("four agents") };
    let request = |server: &DevAgent, method: &str, path: &str, token: &str, body: &str| {
        let separator = if path.contains('?') { '&' } else { '?' };
        let path = format!("{path}{separator}token={token}");
        let (status, _, body) = http_exchange(server.http, method, &path, body.as_bytes());
        (status, String::from_utf8(body).unwrap())
    };
    wait_until("dc2 reaches dc1", || {
        request(other, "GET", "/v1/kv/?keys&dc=dc1", management, "").0 != 500
    });
    let rules = r#"key "b" { policy = "deny" }"#;
    let policy = &serde_json::json!({ "Name": "keys", "Rules": rules }).to_string();
    assert_eq!(request(first, "PUT", "/v1/acl/policy", management, policy).0, 200);
    let create = |is_local: bool| {
        let token = format!(r#"{{"Local": {is_local}, "Policies": [{{"Name": "keys"}}]}}"#);
        let (status, created) = request(first, "PUT", "/v1/acl/token", management, &token);
        assert_eq!(status, 200, "{created}");
        let created: Value = serde_json::from_str(&created).unwrap();
        ["AccessorID", "SecretID"].map(|key| created[key].as_str().unwrap().to_owned())
    };
    let [accessor, global] = create(false);
    let [_, local] = create(true);
    for agent in [other, client] {
        assert_eq!(request(agent, "PUT", "/v1/kv/a", &global, "x").0, 200, "{}", agent.name);
        assert_eq!(request(agent, "PUT", "/v1/kv/b", &global, "x").0, 403, "{}", agent.name);
        // Each agent authorizes these endpoints locally. A request without a token gets the default
        // policy.
        let (status, _, _) = http_exchange(agent.http, "GET", "/v1/agent/self", b"");
        assert_eq!(status, 200, "{}", agent.name);
        assert_eq!(request(agent, "GET", "/v1/agent/self", &global, "").0, 200, "{}", agent.name);
        let web = format!(r#"{{"Name": "web", "ID": "{}"}}"#, agent.name);
        assert_eq!(request(agent, "PUT", "/v1/agent/service/register", &global, &web).0, 200);
        wait_until("the service is in the catalog", || {
            request(agent, "GET", "/v1/catalog/service/web", &global, "").1.contains(&agent.name)
        });
        let (status, token_self) = request(agent, "GET", "/v1/acl/token/self", &global, "");
        assert!(status == 200 && token_self.contains(&accessor), "{token_self}");
        for unknown_token in [&*local, "22222222-2222-2222-2222-222222222222"] {
            let refused = (403, "ACL not found".to_owned());
            for path in ["/v1/kv/a", "/v1/agent/self"] {
                assert_eq!(
                    request(agent, "GET", path, unknown_token, ""),
                    refused,
                    "{}",
                    agent.name
                );
            }
        }
    }
    let path = format!("/v1/acl/token/{accessor}");
    assert_eq!(request(first, "DELETE", &path, management, "").0, 200);
    for agent in [other, client] {
        for path in ["/v1/kv/a", "/v1/agent/self"] {
            wait_until("the deleted token is refused", || {
                request(agent, "GET", path, &global, "").0 == 403
            });
        }
    }
}

#[test]
fn service_syncs_with_its_token_without_agent_token() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("acl.hcl");
    let management = "11111111-1111-1111-1111-111111111111";
    let config = format!(
        "acl {{ enabled = true default_policy = \"deny\" \
         tokens {{ initial_management = \"{management}\" }} }}"
    );
    fs_err::write(&file, config).unwrap();
    let file = format!("-config-file={}", file.display());
    let cluster = DevCluster::start(&["-servers=1", "-clients=1", "--", &file]);
    let client = &cluster.agents()[1];
    let request = |method: &str, path: &str, body: &str| {
        let path = format!("{path}?token={management}");
        let (status, _, body) = http_exchange(client.http, method, &path, body.as_bytes());
        assert_eq!(status, 200, "{method} {path}");
        String::from_utf8(body).unwrap()
    };
    wait_until("the client agent knows the token", || {
        http_exchange(client.http, "GET", &format!("/v1/agent/self?token={management}"), b"").0
            == 200
    });
    request("PUT", "/v1/agent/service/register", r#"{"Name": "web"}"#);
    wait_until("the service is in the catalog", || {
        request("GET", "/v1/catalog/service/web", "").contains(&client.name)
    });
}

/// Runs `lictor dig` for `name` against the agent and returns its output.
fn dig(server: &DevAgent, name: &str) -> String {
    let address = format!("-dns-addr={}", server.dns);
    let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
    String::from_utf8(command.args(["dig", &address, name]).output().unwrap().stdout).unwrap()
}

#[test]
fn secure_cluster_rotates_gossip_key_and_requires_token() {
    let cluster = DevCluster::start(&["-secure", "-servers=1", "-clients=1"]);
    let agents = cluster.agents();
    let secure = cluster.dir.path().join("secure");
    let token = fs_err::read_to_string(secure.join("token")).unwrap();
    let lictor = |args: &[&str]| {
        let address = format!("-http-addr={}", agents[1].http);
        let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
        let command = command.args(args).env_clear().env("CONSUL_HTTP_ADDR", &address[11..]);
        let output = command.env("CONSUL_HTTP_TOKEN", &token).output().unwrap();
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let keys = || -> Vec<String> {
        let listed = lictor(&["keyring", "-list"]);
        let keys = listed.lines().filter(|line| line.ends_with("[2/2]"));
        keys.map(|line| line.split_whitespace().next().unwrap().to_owned()).collect()
    };
    let old = keys();
    let new = lictor(&["keygen"]);
    assert_eq!(old.len(), 1);
    for (flag, key) in [("-install", new.trim()), ("-use", new.trim()), ("-remove", &old[0])] {
        lictor(&["keyring", flag, key]);
        lictor(&["kv", "put", "a", flag]);
    }
    assert_eq!(keys(), [new.trim()]);
    let (status, _, _) = http_exchange(agents[0].http, "GET", "/v1/kv/a", b"");
    assert_eq!(status, 403, "without a token");
}

#[test]
fn keyring_commands_name_a_failed_agent_on_standard_error() {
    let dir = tempfile::tempdir().unwrap();
    let settings = ["-datacenter", "skipped", "-encrypt", "MDEyMzQ1Njc4OWFiY2RlZg=="];
    let server = TestAgent::server(dir.path()).args(settings).start();
    let client = server.client_agent("spare7").args(settings).start();
    let members = || server.http_ok("GET", "/v1/agent/members", "").replace(' ', "");
    wait_until("the client agent is a member", || members().contains("spare7"));
    client.kill();
    wait_until("the client agent has failed", || members().contains(r#""Status":4"#));
    for action in ["-install=ZmVkY2JhOTg3NjU0MzIxMA==", "-list"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
        command.env_clear().env("CONSUL_HTTP_ADDR", server.http.to_string());
        let output = command.args(["keyring", action]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("skips spare7 (failed)"));
        assert!(!String::from_utf8_lossy(&output.stdout).contains("spare7"));
    }
}

#[test]
fn agent_logs_the_remedy_for_another_gossip_key() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let start = |dir: &tempfile::TempDir, key| {
        TestAgent::server(dir.path()).args(["-datacenter", "keys", "-encrypt", key]).start()
    };
    let outdated = start(&dirs[0], "MDEyMzQ1Njc4OWFiY2RlZg==");
    let current = start(&dirs[1], "ZmVkY2JhOTg3NjU0MzIxMA==");
    let members: Value =
        serde_json::from_str(&outdated.http_ok("GET", "/v1/agent/members", "")).unwrap();
    let join = format!("/v1/agent/join/127.0.0.1:{}", members[0]["Port"]);
    http_exchange(current.http, "PUT", &join, b"");
    outdated.wait_for_line("delete `serf/*.keyring`");
}

#[test]
fn leader_limits_the_writes_that_a_follower_forwards() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let limits = r#"limits { request_limits { mode = "enforcing" write_rate = 0 } }"#;
    let leader = TestAgent::server(dirs[0].path()).args(["-hcl", limits]).start();
    let follower = leader.peer_server("n2", dirs[1].path()).args(["-non-voting-server"]).start();
    follower.http_ok("PUT", "/v1/agent/service/register", r#"{"Name": "web"}"#);
    wait_until("the follower's own write is accepted", || {
        leader.http_ok("GET", "/v1/catalog/services", "").contains("web")
    });
    wait_until("the leader refuses a client's write", || {
        follower.http("PUT", "/v1/kv/a", b"1").0 == 503
    });
}
