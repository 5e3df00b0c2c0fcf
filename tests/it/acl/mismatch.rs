//! Tests client agents whose ACL settings differ from those of their server.

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::acl::datacenters::{call_api, in_datacenter, join_wan};
use crate::harness::{AgentBuilder, TestAgent, wait_until};
use crate::problems::{build_command, run_status};
use crate::tls::can_resolve_consul_service;

#[test]
fn agent_without_acls_enforces_those_of_its_servers_with_its_own_tokens() {
    let server = start_server("deny");
    let [own, api, default] = [r#"service "own""#, r#"service "api""#, r#"key "k""#]
        .map(|subject| create_token(&server, &format!(r#"{subject} {{ policy = "write" }}"#)));
    let config = format!(
        r#"acl {{ tokens {{ agent = "root" default = "{default}" }} }}
        services = [{{ name = "own" token = "{own}" }}, {{ name = "file" }}]"#
    );
    let client = start_client(&server, "c1", &config);
    client.http_ok("PUT", &format!("/v1/agent/service/register?token={api}"), r#"{"Name": "api"}"#);
    wait_for_services(&server, &["api", "consul", "file", "own"]);
    for (path, body) in [
        ("agent/service/register", r#"{"Name": "anonymous"}"#),
        ("agent/service/deregister/api", ""),
        ("agent/maintenance?enable=true", ""),
        ("event/fire/deploy", ""),
        ("kv/other", "1"),
    ] {
        assert_eq!(client.http("PUT", &format!("/v1/{path}"), body.as_bytes()).0, 403, "{path}");
    }
    client.http_ok("PUT", "/v1/kv/k", "1");
    assert!(!client.http_ok("GET", "/v1/agent/services", "").contains("api"));
    let (_, history) = client.http("GET", "/v1/agent/history", b"");
    assert!(!String::from_utf8_lossy(&history).contains("api"));
}

#[test]
fn dns_follows_the_servers_also_after_a_restart_without_them() {
    for reads_all in [false, true] {
        let setting = format!("acl {{ dns_reads_all = {reads_all} }}");
        let server = with_acls(TestAgent::dev(), "deny").args(["-hcl", &setting]).start();
        let dir = tempfile::tempdir().unwrap();
        let agent = || {
            let config = r#"acl { tokens { agent = "root" } } leave_on_terminate = false"#;
            let flags = ["-bootstrap-expect", "0", "-hcl", config];
            join(&server, TestAgent::server(dir.path()).args(flags), "c1")
        };
        let client = agent().start();
        assert_eq!(can_resolve_consul_service(client.dns).unwrap(), reads_all);
        let restarted = agent();
        client.signal(Signal::SIGTERM);
        client.wait();
        server.kill();
        let client = restarted.start();
        assert_eq!(can_resolve_consul_service(client.dns).unwrap(), reads_all);
        assert_eq!(client.http("PUT", "/v1/agent/service/register", br#"{"Name": "a"}"#).0, 403);
    }
}

#[test]
fn agent_follows_its_servers_from_allow_to_deny_and_back() {
    let dir = tempfile::tempdir().unwrap();
    let start = |policy| with_acls(TestAgent::server(dir.path()), policy).start();
    let mut server = start("allow");
    let client = start_client(&server, "c1", "");
    let join = format!("/v1/agent/join/{}?token=root", gossip_address(&client));
    assert!(can_resolve_consul_service(client.dns).unwrap());
    for (policy, resolves) in [("deny", false), ("allow", true)] {
        server.kill();
        server = start(policy);
        server.http_ok("PUT", &join, "");
        wait_until(&format!("DNS follows the policy {policy}"), || {
            can_resolve_consul_service(client.dns).is_ok_and(|it| it == resolves)
        });
    }
}

#[test]
fn definition_from_before_the_adoption_gets_only_its_callers_rights() {
    let flags = ["-server=false", "-node", "c1", "-datacenter", "mismatch"];
    let config = r#"acl { tokens { agent = "root" } }"#;
    let client = TestAgent::dev().args(flags).args(["-hcl", config]).start();
    client.http_ok("PUT", "/v1/agent/service/register", r#"{"Name": "anonymous"}"#);
    // The caller replaces this service, whose check keeps the token of its owner.
    client.http_ok("PUT", "/v1/agent/service/register", r#"{"Name": "moved"}"#);
    let check = r#"{"Name": "ttl", "ServiceID": "moved", "TTL": "1h"}"#;
    client.http_ok("PUT", "/v1/agent/check/register?token=root", check);
    client.http_ok("PUT", "/v1/agent/service/register?token=root", r#"{"Name": "web"}"#);
    let server = start_server("deny");
    server.http_ok("PUT", &format!("/v1/agent/join/{}?token=root", gossip_address(&client)), "");
    wait_for_services(&server, &["consul", "web"]);
    client.http_ok("PUT", "/v1/agent/service/register?token=root", r#"{"Name": "z"}"#);
    wait_for_services(&server, &["consul", "web", "z"]);
}

#[test]
fn agent_sends_no_token_to_servers_that_allow_by_default() {
    let server = start_server("allow");
    let config = r#"acl { tokens { agent = "unknown" default = "unknown" } }
        service { name = "web" token = "unknown" }"#;
    let client = start_client(&server, "c1", config);
    wait_for_services(&server, &["consul", "web"]);
    client.http_ok("PUT", "/v1/kv/k", "1");
}

#[test]
fn agent_in_a_secondary_datacenter_resolves_global_tokens() {
    let [primary, secondary] = ["dc1", "dc2"].map(|it| in_datacenter(it, TestAgent::dev()).start());
    join_wan(&secondary, &primary);
    let identities = json!({"ServiceIdentities": [{"ServiceName": "web"}]});
    let secret = &call_api(&primary, "PUT", "acl/token?", &identities)["SecretID"];
    let port = &call_api(&secondary, "GET", "agent/members?", &Value::Null)[0]["Port"];
    let config = format!(r#"primary_datacenter = "dc1" acl {{ tokens {{ dns = {secret} }} }}"#);
    let join = ["-server=false", "-node", "c1", "-retry-join", &format!("127.0.0.1:{port}")];
    let client = TestAgent::dev().args(join).args(["-datacenter", "dc2", "-hcl", &config]).start();
    wait_until("the DNS token is resolved", || {
        can_resolve_consul_service(client.dns).is_ok_and(|it| it)
    });
    assert_eq!(client.http("PUT", "/v1/agent/service/register", br#"{"Name": "web"}"#).0, 403);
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
    let client = start_client(&server, "c1", r#"acl { enabled = true default_policy = "allow" }"#);
    let narrow = create_token(&server, r#"key "k" { policy = "read" }"#);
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
    register(81, &narrow);
    assert_eq!(run_gates(), [2, 1]);
    register(81, "root");
    wait_until("both gates pass again", || run_gates() == [0, 0]);
}

#[test]
fn stale_check_is_removed_with_the_token_of_its_service() {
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
    let server = start_server("deny");
    let dir = tempfile::tempdir().unwrap();
    let client =
        join(&server, TestAgent::dev(), "c1").args(["-config-dir"]).args([dir.path()]).start();
    for token in ["", "root", ""] {
        let config = format!(r#"acl {{ tokens {{ default = "{token}" }} }}"#);
        fs_err::write(dir.path().join("acl.hcl"), config).unwrap();
        client.http_ok("PUT", "/v1/agent/reload?token=root", "");
        let services = client.http_ok("GET", "/v1/catalog/services?cached", "");
        assert_eq!(services.contains("consul"), token == "root");
    }
}

#[test]
fn status_names_the_agents_with_weaker_settings() {
    let server = start_server("deny");
    let allow = r#"enabled = true default_policy = "allow""#;
    let _clients = [("c1", ""), ("c2", "enabled = true"), ("c3", allow)].map(|(node, settings)| {
        start_client(&server, node, &format!(r#"acl {{ {settings} tokens {{ agent = "root" }} }}"#))
    });
    wait_until("the status has one notice and no problem", || {
        let (code, output) = run_status(&server, "root");
        let notices: Vec<_> = output.lines().filter(|it| it.contains("`acl.")).collect();
        code == Some(0) && matches!(notices[..], [only] if only.ends_with(": c3"))
    });
    assert!(!run_status(&server, "").1.contains("c3"));
}

pub(super) fn start_server(policy: &str) -> TestAgent {
    with_acls(TestAgent::dev(), policy).start()
}

/// Enables ACLs with the management token `root`.
pub(super) fn with_acls(agent: AgentBuilder, policy: &str) -> AgentBuilder {
    let tokens = r#"tokens { initial_management = "root" }"#;
    let acl = format!(r#"acl {{ enabled = true default_policy = "{policy}" {tokens} }}"#);
    agent.args(["-datacenter", "mismatch", "-hcl", &acl])
}

fn start_client(server: &TestAgent, node: &str, config: &str) -> TestAgent {
    join(server, TestAgent::dev(), node).args(["-hcl", config]).start()
}

pub(super) fn join(server: &TestAgent, agent: AgentBuilder, node: &str) -> AgentBuilder {
    let address = gossip_address(server);
    agent.args(["-server=false", "-node", node, "-retry-join", &address, "-datacenter", "mismatch"])
}

fn gossip_address(agent: &TestAgent) -> String {
    let own = agent.http_ok("GET", "/v1/agent/self?token=root", "");
    format!("127.0.0.1:{}", serde_json::from_str::<Value>(&own).unwrap()["Member"]["Port"])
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

pub(super) fn create_token(server: &TestAgent, rules: &str) -> String {
    let token = put(server, "token", &json!({"Policies": [create_policy(server, rules)]}));
    token["SecretID"].as_str().unwrap().to_owned()
}

pub(super) fn wait_for_services(server: &TestAgent, expected: &[&str]) {
    wait_until(&format!("the catalog has {expected:?}"), || {
        let services = server.http_ok("GET", "/v1/catalog/services?token=root", "");
        serde_json::from_str::<Value>(&services).unwrap().as_object().unwrap().keys().eq(expected)
    });
}
