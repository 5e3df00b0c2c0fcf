//! Tests that agents export the metrics that the two Grafana dashboards in Consul's repository
//! query, and that the state gauges have the right values.

use crate::harness::{TestAgent, wait_until};

#[test]
fn servers_export_the_metrics_of_the_dashboards() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let leader = TestAgent::server(dirs[0].path()).args(["-hcl", ACL_CONFIG]).start();
    wait_until("the token can write", || leader.http("PUT", "/v1/kv/a", b"1").0 == 200);
    leader.http_ok("PUT", "/v1/txn", r#"[{"KV":{"Verb":"set","Key":"b","Value":"eA=="}}]"#);
    leader.http_ok("PUT", "/v1/catalog/register", r#"{"Node":"x","Address":"127.0.0.1"}"#);
    leader.http_ok("PUT", "/v1/catalog/deregister", r#"{"Node":"x"}"#);
    leader.http_ok("PUT", "/v1/acl/create", r#"{"Name":"legacy"}"#);
    for name in LEADER_METRICS.split_whitespace() {
        wait_for_series(&leader, &format!("consul_{name}"));
    }
    let follower = leader.peer_server("n2", dirs[1].path()).args(["-hcl", ACL_CONFIG]).start();
    wait_for_series(&follower, "consul_raft_rpc_appendEntries");
    wait_for_series(&follower, "consul_server_isLeader 0");
    wait_for_series(&leader, r#"consul_members_servers{datacenter="dc1"} 2"#);
    assert!(!scrape(&follower).contains("oldestLogAge"));
}

#[test]
fn gauges_count_the_catalog_and_follow_the_telemetry_settings() {
    let config = r#"telemetry {
        metrics_prefix = "site" disable_hostname = true prefix_filter = ["-site.state.nodes"]
    }"#;
    let server = TestAgent::dev().args(["-hcl", config]).start();
    let client = server.client_agent("c1").start();
    wait_until("the client agent can write", || client.http("PUT", "/v1/kv/a", b"1").0 == 200);
    for id in ["web1", "web2"] {
        let service = format!(r#"{{"ID":"{id}","Name":"web"}}"#);
        server.http_ok("PUT", "/v1/agent/service/register", &service);
    }
    for series in [
        "site_server_isLeader 1",
        r#"site_members_servers{datacenter="dc1"} 1"#,
        r#"site_members_clients{datacenter="dc1"} 1"#,
        r#"site_state_services{datacenter="dc1"} 2"#,
        r#"site_state_service_instances{datacenter="dc1"} 3"#,
        r#"site_state_kv_entries{datacenter="dc1"} 1"#,
        r#"site_version{version="1.8.7",pre_release=""} 1"#,
        r#"site_api_http_count{method="PUT",path="v1_agent_service_register"} 2"#,
    ] {
        wait_for_series(&server, series);
    }
    let text = scrape(&server);
    assert!(!text.contains("state_nodes"), "{text}");
    assert!(!text.contains("\nsite_rpc_request 0\n"), "{text}");
    assert_eq!(text.matches("isLeader 1\n").count(), 1, "{text}");
    wait_for_series(&client, r#"consul_api_http_count{method="PUT",path="v1_kv_"}"#);
    wait_for_series(&client, "consul_client_rpc_failed");
    let text = scrape(&client);
    assert!(!text.contains("isLeader") && !text.contains("state_services"), "{text}");
}

/// Waits for a line that starts with `series`: a name, optionally with labels and a value.
#[track_caller]
fn wait_for_series(agent: &TestAgent, series: &str) {
    wait_until(&format!("the agent exports {series}"), || {
        let text = scrape(agent);
        let mut remainders = text.lines().filter_map(|line| line.strip_prefix(series));
        remainders.any(|rest| rest.is_empty() || rest.starts_with([' ', '{']))
    });
}

/// Returns the response body. It is an error message until a new server knows the token.
fn scrape(agent: &TestAgent) -> String {
    String::from_utf8(agent.http("GET", "/v1/agent/metrics?format=prometheus", b"").1).unwrap()
}

const ACL_CONFIG: &str = r#"acl {
    enabled = true
    default_policy = "allow"
    tokens {
        initial_management = "5f1c0b52-7d0e-4c55-9a53-0a6f3d0f44aa"
        default = "5f1c0b52-7d0e-4c55-9a53-0a6f3d0f44aa"
    }
}"#;

/// The metrics of the dashboards that a single server exports, and those of common alerts.
const LEADER_METRICS: &str = "
    acl_ResolveToken acl_apply acl_token_cache_hit acl_token_cache_miss autopilot_healthy
    catalog_deregister catalog_register client_rpc dns_domain_query dns_ptr_query kvs_apply
    leader_reconcile members_servers raft_apply raft_commitTime raft_fsm_apply
    raft_leader_lastContact raft_leader_oldestLogAge raft_state_candidate raft_state_leader
    raft_thread_fsm_saturation raft_thread_main_saturation rpc_accept_conn rpc_request
    rpc_request_error server_isLeader state_nodes txn_apply";
