//! Tests client agents whose ACL settings differ from those of their server.

use serde_json::{Value, json};

use crate::acl::datacenters::{ROOT_TOKEN, call_api, in_datacenter, join_wan};
use crate::harness::{AgentBuilder, TestAgent, wait_until};
use crate::problems::{build_command, run_status};

#[test]
fn agent_without_acls_sends_its_tokens() {
    let server = start_server("deny");
    let [own, api, default] = [r#"service "own""#, r#"service "api""#, r#"key "k""#]
        .map(|subject| create_token(&server, &format!(r#"{subject} {{ policy = "write" }}"#)));
    let config = format!(
        r#"acl {{ tokens {{ agent = "root" default = "{default}" }} }}
        services = [{{ name = "own" token = "{own}" }}, {{ name = "file" }}]"#
    );
    let client = start_client(&server, "c1", &config);
    // A caller without a token does not get the rights of the agent token.
    client.http_ok("PUT", "/v1/agent/service/register", r#"{"Name": "anonymous"}"#);
    client.http_ok("PUT", &format!("/v1/agent/service/register?token={api}"), r#"{"Name": "api"}"#);
    wait_for_services(&server, &["api", "consul", "file", "own"]);
    client.http_ok("PUT", "/v1/agent/service/deregister/api", "");
    wait_for_services(&server, &["consul", "file", "own"]);
    grant_to_anonymous(&server, r#"node_prefix "" { policy = "read" }"#);
    assert_eq!(client.http("PUT", "/v1/kv/k", b"1").0, 200);
    assert_eq!(client.http("PUT", "/v1/kv/other", b"1").0, 403);
}

#[test]
fn caller_without_a_token_cannot_move_an_instance_with_the_token_of_its_check() {
    let server = start_server("deny");
    let client = start_client(&server, "c1", r#"acl { tokens { agent = "root" } }"#);
    let web = json!({"Name": "web", "Port": 80, "Check": {"TTL": "1h"}});
    client.http_ok("PUT", "/v1/agent/service/register?token=root", &web.to_string());
    wait_for_services(&server, &["consul", "web"]);
    client.http_ok("PUT", "/v1/agent/service/register", r#"{"Name": "web", "Port": 666}"#);
    // The new result shares the service's command.
    client.http_ok("PUT", "/v1/agent/check/pass/service:web", "");
    client.http_ok("PUT", "/v1/agent/service/register?token=root", r#"{"Name": "z"}"#);
    wait_for_services(&server, &["consul", "web", "z"]);
    let web = server.http_ok("GET", "/v1/catalog/service/web?token=root", "");
    assert_eq!(serde_json::from_str::<Value>(&web).unwrap()[0]["ServicePort"], 80);
}

#[test]
fn events_need_a_token_once_the_agent_has_seen_a_denying_server() {
    let alone = TestAgent::dev().args(["-server=false"]).start();
    alone.http_ok("PUT", "/v1/event/fire/deploy", "");
    let server = start_server("deny");
    grant_to_anonymous(&server, r#"node_prefix "" { policy = "read" }"#);
    let default = create_token(&server, r#"event "default" { policy = "write" }"#);
    let client =
        start_client(&server, "c1", &format!(r#"acl {{ tokens {{ default = "{default}" }} }}"#));
    client.http_ok("GET", "/v1/catalog/nodes", "");
    let fire = |path| client.http("PUT", &format!("/v1/event/fire/{path}"), b"").0;
    assert_eq!(["anonymous", "own?token=root", "default"].map(fire), [403, 200, 200]);
    wait_until("the agent has received both events", || {
        client.http_ok("GET", "/v1/event/list", "").matches("LTime").count() == 2
    });
}

#[test]
fn unknown_or_narrow_tokens_break_nothing_that_works_anonymously() {
    for policy in ["allow", "deny"] {
        let server = start_server(policy);
        let rules = r#"key_prefix "" { policy = "write" } service_prefix "" { policy = "write" }"#;
        grant_to_anonymous(&server, rules);
        let narrow = create_token(&server, r#"key "k" { policy = "deny" }"#);
        let clients = [("narrow", &*narrow), ("unknown", "unknown")].map(|(name, token)| {
            let config = format!(
                r#"acl {{ tokens {{ agent = "{token}" default = "{token}" }} }}
                service {{ name = "{name}" token = "{token}" }}"#
            );
            start_client(&server, name, &config)
        });
        wait_for_services(&server, &["consul", "narrow", "unknown"]);
        for client in clients {
            client.http_ok("PUT", "/v1/kv/k", "1");
            assert!(client.http_ok("GET", "/v1/kv/?keys", "").contains(r#""k""#));
        }
    }
}

#[test]
fn query_fails_over_if_either_the_default_or_the_anonymous_token_may_read_the_other_datacenter() {
    let [primary, secondary] = ["dc1", "dc2"].map(|it| in_datacenter(it, TestAgent::dev()).start());
    join_wan(&secondary, &primary);
    let put = |server, path: &str, body| call_api(server, "PUT", &format!("{path}?"), &body);
    let create_policy = |name: &str, datacenter: &str| {
        let rules = format!(
            r#"service "{name}" {{ policy = "read" }} node_prefix "" {{ policy = "read" }}"#
        );
        let policy = json!({"Name": name, "Rules": rules, "Datacenters": [datacenter]});
        json!({"ID": put(&primary, "acl/policy", policy)["ID"]})
    };
    let (near, public, private) = (
        create_policy("near", "dc1"),
        create_policy("public", "dc2"),
        create_policy("private", "dc2"),
    );
    wait_until("the secondary has replicated the policy of its anonymous token", || {
        let path = format!("/v1/acl/token/{ANONYMOUS_ID}?token={ROOT_TOKEN}");
        secondary.http("PUT", &path, json!({"Policies": [public]}).to_string().as_bytes()).0 == 200
    });
    for name in ["public", "private"] {
        let instance = json!({"Node": "far", "Address": "192.0.2.1", "Service": {"Service": name}});
        put(&secondary, "catalog/register", instance);
        let service = json!({"Service": name, "Failover": {"Datacenters": ["dc2"]}});
        call_api(&primary, "POST", "query?", &json!({"Name": name, "Service": service}));
    }
    let port = &call_api(&primary, "GET", "agent/members?", &Value::Null)[0]["Port"];
    for (node, token, expected) in [
        ("local", json!({"Local": true, "Policies": [near]}), &["public"][..]),
        ("global", json!({"Policies": [near, private]}), &["public", "private"]),
    ] {
        let secret = &put(&primary, "acl/token", token)["SecretID"];
        let config = format!("acl {{ tokens {{ default = {secret} }} }}");
        let join = ["-server=false", "-node", node, "-retry-join", &format!("127.0.0.1:{port}")];
        let client = TestAgent::dev().args(join).args(["-hcl", &config]).start();
        wait_until(&format!("a {node} token finds {expected:?}"), || {
            let finds = |name: &&str| {
                let (_, body) = client.http("GET", &format!("/v1/query/{name}/execute"), b"");
                String::from_utf8_lossy(&body).contains("192.0.2.1")
            };
            ["public", "private"].into_iter().filter(finds).eq(expected.iter().copied())
        });
    }
}

#[test]
fn service_deregisters_with_its_own_token_if_the_agent_has_none() {
    let server = start_server("deny");
    for (node, config) in [("c1", ""), ("c2", r#"acl { enabled = true default_policy = "deny" }"#)]
    {
        let client = start_client(&server, node, config);
        wait_until("the servers have registered the node", || {
            client.http_ok("GET", &format!("/v1/catalog/node/{node}?token=root"), "").contains(node)
        });
        client.http_ok("PUT", "/v1/agent/service/register?token=root", r#"{"Name": "web"}"#);
        wait_for_services(&server, &["consul", "web"]);
        client.http_ok("PUT", "/v1/agent/service/deregister/web?token=root", "");
        wait_for_services(&server, &["consul"]);
    }
}

#[test]
fn gates_stay_closed_if_the_servers_refuse_a_move() {
    let server = start_server("deny");
    let client = start_client(&server, "c1", "");
    let register = |port: u16, token: &str| {
        let web = json!({"Name": "web", "Port": port, "Check": {"TTL": "1h", "Status": "passing"}});
        client.http_ok(
            "PUT",
            &format!("/v1/agent/service/register?token={token}"),
            &web.to_string(),
        );
    };
    let run_gates = || {
        ["status -check web", "maint -disable -wait -timeout 1ms -service web"].map(|it| {
            let output = build_command(&client, "root").args(it.split(' ')).output();
            output.unwrap().status.code().unwrap()
        })
    };
    register(80, "root");
    wait_until("both gates pass", || run_gates() == [0, 0]);
    register(81, "outdated");
    assert_eq!(run_gates(), [2, 1]);
    register(81, "root");
    wait_until("both gates pass again", || run_gates() == [0, 0]);
}

#[test]
fn unverified_token_does_not_block_the_sync_once_acls_are_enabled() {
    let (server, dir) = (start_server("deny"), tempfile::tempdir().unwrap());
    let start = |config| {
        let agent = TestAgent::server(dir.path()).args(["-bootstrap-expect", "0", "-hcl", config]);
        join(&server, agent, "c1").start()
    };
    let client = start("");
    client.http_ok("PUT", "/v1/agent/service/register?token=outdated", r#"{"Name": "web"}"#);
    client.kill();
    let _client = start(r#"acl { enabled = true tokens { agent = "root" } }"#);
    wait_for_services(&server, &["consul", "web"]);
}

#[test]
fn stale_check_is_removed_with_the_unverified_token_of_its_service() {
    let server = start_server("deny");
    let client = start_client(&server, "c1", "");
    client.http_ok("PUT", "/v1/agent/service/register?token=root", r#"{"Name": "web"}"#);
    wait_for_services(&server, &["consul", "web"]);
    let check = json!({"Name": "stale", "ServiceID": "web", "Status": "critical"});
    let stale = json!({"Node": "c1", "SkipNodeUpdate": true, "Check": check});
    server.http_ok("PUT", "/v1/catalog/register?token=root", &stale.to_string());
    wait_until("the agent has removed the check", || {
        !server.http_ok("GET", "/v1/health/node/c1?token=root", "").contains("stale")
    });
}

#[test]
fn cached_reads_follow_a_reload_of_the_default_token() {
    let (server, dir) = (start_server("deny"), tempfile::tempdir().unwrap());
    let client =
        join(&server, TestAgent::dev(), "c1").args(["-config-dir"]).args([dir.path()]).start();
    for token in ["", "root", ""] {
        let config = format!(r#"acl {{ tokens {{ default = "{token}" }} }}"#);
        fs_err::write(dir.path().join("acl.hcl"), config).unwrap();
        client.http_ok("PUT", "/v1/agent/reload", "");
        let services = client.http_ok("GET", "/v1/catalog/services?cached", "");
        assert_eq!(services.contains("consul"), token == "root");
    }
}

#[test]
fn status_names_the_agents_with_weaker_settings() {
    let server = start_server("deny");
    let deny = r#"enabled = true default_policy = "deny""#;
    let _clients = [("c1", ""), ("c2", "enabled = true"), ("c3", deny)].map(|(node, settings)| {
        start_client(&server, node, &format!(r#"acl {{ {settings} tokens {{ agent = "root" }} }}"#))
    });
    wait_until("the status has both notices and no problem", || {
        let (code, output) = run_status(&server, "root");
        let has = |key, node| output.lines().any(|it| it.contains(key) && it.ends_with(node));
        code == Some(0) && has("acl.enabled", ": c1") && has("acl.default_policy", ": c2")
    });
    assert!(!run_status(&server, "").1.contains("c1"));
}

fn start_server(policy: &str) -> TestAgent {
    let tokens = r#"tokens { initial_management = "root" }"#;
    let acl = format!(r#"acl {{ enabled = true default_policy = "{policy}" {tokens} }}"#);
    TestAgent::dev().args(["-datacenter", "mismatch", "-hcl", &acl]).start()
}

fn start_client(server: &TestAgent, node: &str, config: &str) -> TestAgent {
    join(server, TestAgent::dev(), node).args(["-hcl", config]).start()
}

fn join(server: &TestAgent, agent: AgentBuilder, node: &str) -> AgentBuilder {
    let members = server.http_ok("GET", "/v1/agent/members?token=root", "");
    let members: Vec<Value> = serde_json::from_str(&members).unwrap();
    let address = format!("127.0.0.1:{}", members[0]["Port"]);
    agent.args(["-server=false", "-node", node, "-retry-join", &address, "-datacenter", "mismatch"])
}

fn put(server: &TestAgent, path: &str, body: &Value) -> Value {
    let response = server.http_ok("PUT", &format!("/v1/acl/{path}?token=root"), &body.to_string());
    serde_json::from_str(&response).unwrap()
}

/// Returns a link to the new policy.
fn create_policy(server: &TestAgent, rules: &str) -> Value {
    let name = rules.replace(|it: char| !it.is_ascii_alphabetic(), "");
    json!({"ID": put(server, "policy", &json!({"Name": name, "Rules": rules}))["ID"]})
}

fn grant_to_anonymous(server: &TestAgent, rules: &str) {
    let token = json!({"Policies": [create_policy(server, rules)]});
    put(server, &format!("token/{ANONYMOUS_ID}"), &token);
}

fn create_token(server: &TestAgent, rules: &str) -> String {
    let token = put(server, "token", &json!({"Policies": [create_policy(server, rules)]}));
    token["SecretID"].as_str().unwrap().to_owned()
}

fn wait_for_services(server: &TestAgent, expected: &[&str]) {
    wait_until(&format!("the catalog has {expected:?}"), || {
        let services = server.http_ok("GET", "/v1/catalog/services?token=root", "");
        serde_json::from_str::<Value>(&services).unwrap().as_object().unwrap().keys().eq(expected)
    });
}

const ANONYMOUS_ID: &str = "00000000-0000-0000-0000-000000000002";
