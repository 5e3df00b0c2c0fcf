//! Tests the Kubernetes sync against a scripted API server. `tests/kubernetes` uses a real one.

mod api_server;

use std::path::Path;

use lictor_base::model::limits::{
    KUBERNETES_ANNOTATION_BYTES_MAX, KUBERNETES_OBJECTS_MAX, KUBERNETES_RESPONSE_BYTES_MAX,
};
use serde_json::{Value, json};

use self::api_server::ApiServer;
use crate::harness::{TestAgent, wait_until};
use crate::problems::run_status;

#[test]
fn changes_arrive_through_resumed_and_expired_watches() {
    let (api, dir) = start_api_server();
    let agent = start_agent(&api, dir.path(), "");
    wait_for_hosts(&agent, "web", &[1, 2]);
    let lists = api.state().list_count;
    api.end_watches(r#"{"type": "half of a line"#);
    api.send("DELETED", slice("a", &[]));
    wait_for_hosts(&agent, "web", &[2]);
    api.state().fault = Some(("watch=1", 429, "{}".to_owned()));
    api.state().watches.clear();
    wait_for_status(&agent, "is overloaded");
    api.state().fault = None;
    wait_until("the watches have resumed", || api.state().watches.len() == 3);
    assert_eq!(api.state().list_count, lists);

    api.state().events.push(json!({"object": slice("c", &[3])}));
    api.end_watches("{\"type\": \"ERROR\", \"object\": {\"code\": 410}}\n");
    wait_for_hosts(&agent, "web", &[2, 3]);
    api.send("MODIFIED", service("shop"));
    wait_for_hosts(&agent, "shop", &[2, 3]);
    agent.http_ok("PUT", "/v1/catalog/deregister", r#"{"Node": "a"}"#);
    wait_for_hosts(&agent, "shop", &[2, 3]);
    api.send("DELETED", service("shop"));
    wait_for_hosts(&agent, "shop", &[]);
}

#[test]
fn failures_are_reported_and_change_nothing() {
    let (api, dir) = start_api_server();
    let token = dir.path().join("token");
    fs_err::write(&token, "\u{feff}old\r\n").unwrap();
    let settings = format!("token_file = {}", json!(token));
    let mut agent = start_agent(&api, dir.path(), &settings);
    wait_for_hosts(&agent, "web", &[1, 2]);
    let before = agent.http_ok("GET", "/v1/health/service/web", "");
    let endpoints = "{},".repeat(KUBERNETES_OBJECTS_MAX);
    let too_many = format!(
        r#"{{"metadata": {{"resourceVersion": "9"}}, "items": [{{"endpoints": [{endpoints}{{}}]}}]}}"#
    );
    for (part, status, body, problem) in [
        ("continue=1", 410, "{}", "has expired"),
        ("endpointslices", 200, "{}", "an invalid response"),
        ("endpointslices", 200, &too_many, "objects and endpoints"),
        (
            "services",
            200,
            &" ".repeat(KUBERNETES_RESPONSE_BYTES_MAX + 1),
            "a page or event of more",
        ),
        ("watch=1", 403, r#"{"message": "cannot watch"}"#, "lacks a permission: cannot watch"),
        ("Bearer old", 401, "{}", "refuses the token"),
    ] {
        api.state().fault = Some((part, status, body.to_owned()));
        agent.kill();
        agent = start_agent(&api, dir.path(), &settings);
        wait_for_status(&agent, problem);
    }
    fs_err::write(&token, "new").unwrap();
    wait_for_status(&agent, "OK: no problems");
    agent.kill();
    let agent = TestAgent::server(dir.path()).start();
    wait_for_status(&agent, "the leader lacks its block");
    assert!(agent.http_ok("GET", "/v1/internal/ui/nodes?dns", "").contains("unconfirmed"));
    assert!(
        agent.http_ok("GET", "/v1/dns/explain?name=web.service.consul", "").contains("unconfirmed")
    );
    assert_eq!(agent.http_ok("GET", "/v1/health/service/web", ""), before);
    agent.http_ok("PUT", "/v1/catalog/deregister", r#"{"Node": "a"}"#);
    wait_for_status(&agent, "OK: no problems");
}

#[test]
fn instances_outlast_a_restored_etcd_for_the_grace_period() {
    let (api, dir) = start_api_server();
    let agent = start_agent(&api, dir.path(), "");
    wait_for_hosts(&agent, "web", &[1, 2]);
    api.state().events.truncate(1);
    api.state().watches.clear();
    wait_for_status(&agent, "was restored");
    agent.kill();
    let agent = start_agent(&api, dir.path(), "");
    wait_for_status(&agent, "was restored");
    wait_for_hosts(&agent, "web", &[1, 2]);
    agent.kill();
    let agent = start_agent(&api, dir.path(), r#"restore_grace = "1s""#);
    wait_for_hosts(&agent, "web", &[]);
}

#[test]
fn restore_retains_no_reused_address_and_nothing_beside_a_confirmed_pod() {
    let (api, dir) = start_api_server();
    let agent = start_agent(&api, dir.path(), "");
    wait_for_hosts(&agent, "web", &[1, 2]);
    api.state().events.truncate(1);
    wait_for_status(&agent, "was restored");
    assert!(agent.http_ok("GET", "/v1/internal/ui/nodes?dns", "").contains("unconfirmed"));
    let mut other = slice("c", &[1]);
    other["metadata"]["labels"]["kubernetes.io/service-name"] = "db".into();
    api.send("ADDED", other);
    wait_for_hosts(&agent, "web", &[2]);
    api.send("ADDED", slice("d", &[3]));
    wait_for_hosts(&agent, "web", &[3]);
}

#[test]
fn reloaded_cluster_keeps_its_node_and_reports_its_state() {
    let (api, dir) = start_api_server();
    let agent = TestAgent::dev().args(["-config-dir"]).args([dir.path()]).start();
    let config = format!(
        r#"kubernetes "a" {{ server = "http://{}" }} service {{ name = "web" address = "10.0.0.9" priority = 2 }}"#,
        api.address
    );
    fs_err::write(dir.path().join("a.hcl"), config).unwrap();
    agent.http_ok("PUT", "/v1/agent/reload", "");
    wait_for_hosts(&agent, "web", &[1, 2, 9]);
    let mut terminating = slice("b", &[2]);
    terminating["endpoints"][0]["conditions"] = json!({"terminating": true});
    api.send("MODIFIED", terminating);
    wait_for_status(&agent, "OK: web terminating");

    let _rival = agent.client_agent("a").start();
    wait_for_status(&agent, "the agent a is ignored");
    api.state().fault = Some(("limit=", 500, "{}".to_owned()));
    wait_until("the instances are unconfirmed", || {
        agent
            .http_ok("GET", "/v1/internal/ui/nodes?dns", "")
            .contains("the standby takes over only")
    });
    wait_for_hosts(&agent, "web", &[1, 9]);

    api.state().fault = None;
    api.send("DELETED", slice("a", &[]));
    wait_for_status(&agent, "the Service web.ns in a has no address");
}

#[test]
fn unreachable_timeout_excludes_the_cluster_until_it_returns() {
    let (api, dir) = start_api_server();
    let agent = start_agent(&api, dir.path(), r#"unreachable_timeout = "1ms""#);
    wait_for_hosts(&agent, "web", &[1, 2]);
    api.state().fault = Some(("", 503, "{}".to_owned()));
    api.state().watches.clear();
    wait_for_hosts(&agent, "web", &[]);
    api.state().fault = None;
    wait_for_hosts(&agent, "web", &[1, 2]);
}

#[test]
fn cluster_claims_only_permitted_names_and_its_own_node() {
    let (api, _dir) = start_api_server();
    let secret = "5ec00000-0000-4000-8000-000000000000";
    let block = format!(r#"{{ server = "http://{}" acl_token = "{secret}" }}"#, api.address);
    let config = format!(
        r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "root" }} }}
        kubernetes "a" {block} kubernetes "n1" {block}"#
    );
    let agent = TestAgent::dev().args(["-hcl", &config]).start();
    wait_for_status(&agent, "`acl_token` is refused");
    wait_for_status(&agent, "another node has its name");
    let token = json!({"SecretID": secret, "ServiceIdentities": [{"ServiceName": "web"}]});
    let token: Value =
        agent.http_ok("PUT", "/v1/acl/token?token=root", &token.to_string()).parse().unwrap();
    wait_for_hosts(&agent, "web", &[1, 2]);
    api.send("MODIFIED", service(&"x".repeat(KUBERNETES_ANNOTATION_BYTES_MAX)));
    wait_for_status(&agent, "its annotations exceed");
    api.send("MODIFIED", service("vault"));
    wait_for_status(&agent, "lacks service:write on `vault`");
    api.send("MODIFIED", slice("b", &[3]));
    wait_for_hosts(&agent, "web", &[1, 3]);
    wait_for_hosts(&agent, "vault", &[]);
    agent.http_ok(
        "DELETE",
        &format!("/v1/acl/token/{}?token=root", token["AccessorID"].as_str().unwrap()),
        "",
    );
    api.send("MODIFIED", slice("b", &[4]));
    wait_for_hosts(&agent, "web", &[1]);
    wait_for_status(&agent, "is losing its instances");
}

#[test]
fn starting_pod_is_a_problem_only_if_no_other_serves() {
    let (api, dir) = start_api_server();
    let agent = start_agent(&api, dir.path(), "");
    wait_for_hosts(&agent, "web", &[1, 2]);
    let mut starting = slice("b", &[3]);
    starting["endpoints"][0]["conditions"] = json!({"ready": false});
    api.send("MODIFIED", starting);
    wait_for_status(&agent, "OK: web starting");
    api.send("DELETED", slice("a", &[]));
    wait_for_status(&agent, "CRITICAL");
}

fn start_api_server() -> (ApiServer, tempfile::TempDir) {
    let api = ApiServer::start();
    for object in [service("web"), slice("a", &[1]), slice("b", &[2])] {
        api.send("ADDED", object);
    }
    (api, tempfile::tempdir().unwrap())
}

fn start_agent(api: &ApiServer, dir: &Path, settings: &str) -> TestAgent {
    let block = format!(r#"kubernetes "a" {{ server = "http://{}" {settings} }}"#, api.address);
    TestAgent::server(dir).args(["-hcl", &block]).start()
}

fn service(name: &str) -> Value {
    let annotations = json!({
        "consul.hashicorp.com/service-sync": "true", "consul.hashicorp.com/service-name": name,
    });
    json!({"kind": "Service", "metadata": {"name": "web", "namespace": "ns", "annotations": annotations}})
}

fn slice(name: &str, hosts: &[u8]) -> Value {
    let endpoints: Vec<_> =
        hosts.iter().map(|it| json!({"addresses": [format!("10.0.0.{it}")]})).collect();
    let metadata =
        json!({"name": name, "namespace": "ns", "labels": {"kubernetes.io/service-name": "web"}});
    json!({"kind": "EndpointSlice", "metadata": metadata, "endpoints": endpoints})
}

fn wait_for_hosts(agent: &TestAgent, service: &str, hosts: &[u8]) {
    wait_until(&format!("{service} has the hosts {hosts:?}"), || {
        let (_, body) =
            agent.http("GET", &format!("/v1/health/service/{service}?passing&token=root"), b"");
        serde_json::from_slice(&body).is_ok_and(|entries: Vec<Value>| {
            let addresses = entries.iter().map(|it| it["Service"]["Address"].as_str().unwrap());
            addresses.eq(hosts.iter().map(|it| format!("10.0.0.{it}")))
        })
    });
}

fn wait_for_status(agent: &TestAgent, text: &str) {
    wait_until(&format!("status prints `{text}`"), || run_status(agent, "root").1.contains(text));
}
