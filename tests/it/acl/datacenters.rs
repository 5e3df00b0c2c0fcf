//! Tests that the primary datacenter owns global tokens, policies and roles.

use serde_json::{Value, json};

use crate::harness::{AgentBuilder, TestAgent, wait_until};

#[test]
fn secondary_forwards_global_writes_and_links_to_replicas() {
    let primary = in_datacenter("dc1", TestAgent::dev()).start();
    let secondary = in_datacenter("dc2", TestAgent::dev()).start();
    let client = start_client_agent(&secondary);
    join_wan(&secondary, &primary);
    let policy = acl_put(
        &client,
        "policy",
        &json!({"Name": "agents", "Description": "d", "Rules": AGENT_READ_RULES}),
    );
    let policy = format!("policy/{}", string_field(&policy, "ID"));
    acl_put(&primary, "role", &json!({"Name": "reader", "Policies": [{"Name": "agents"}]}));
    let [global, local] = [false, true].map(|is_local| {
        acl_put(&client, "token", &json!({"Local": is_local, "Roles": [{"Name": "reader"}]}))
    });
    let legacy = acl_put(&client, "create", &json!({"Type": "management"}));
    assert_eq!(acl_get(&secondary, &policy)["Description"], "d");
    for agent in [&primary, &secondary, &client] {
        assert!(
            is_allowed(agent, string_field(&global, "SecretID"))
                && is_allowed(agent, string_field(&legacy, "ID"))
        );
    }
    assert!(is_allowed(&client, string_field(&local, "SecretID")));
    assert!(!is_allowed(&primary, string_field(&local, "SecretID")));

    let token = format!("token/{}", string_field(&global, "AccessorID"));
    acl_put(&client, &token, &json!({"Description": "changed", "Roles": [{"Name": "reader"}]}));
    assert_eq!(acl_get(&client, &token)["Description"], "changed");
    acl_delete(&client, &token);
    assert!(!is_allowed(&primary, string_field(&global, "SecretID")));

    acl_put(&client, &policy, &json!({"Name": "agents", "Rules": ""}));
    wait_until("the changed policy applies", || {
        !is_allowed(&client, string_field(&local, "SecretID"))
    });
    acl_delete(&primary, &policy);
    wait_until("the replica is deleted", || acl_get(&secondary, "policies")[2].is_null());
}

#[test]
fn restored_token_follows_primary_and_local_data_remains() {
    let primary = in_datacenter("dc1", TestAgent::dev()).start();
    acl_put(&primary, "policy", &json!({"Name": "agents", "Rules": AGENT_READ_RULES}));
    let link = json!({"Policies": [{"Name": "agents"}]});
    let [early, late] = [(); 2].map(|()| acl_put(&primary, "token", &link));
    let snapshot = format!("/v1/snapshot?token={ROOT_TOKEN}");
    let (_, saved) = primary.http("GET", &snapshot, b"");

    // Without `primary_datacenter`, a server stores all ACL writes locally, as every server did
    // before 0.2.0.
    let dir = tempfile::tempdir().unwrap();
    let old =
        TestAgent::server(dir.path()).args(["-datacenter", "dc2", "-hcl", &acl_config()]).start();
    assert_eq!(old.http("PUT", &snapshot, &saved).0, 200);
    let own_policy = acl_put(&old, "policy", &json!({"Name": "own", "Rules": AGENT_READ_RULES}));
    let own = acl_put(&old, "token", &json!({"Policies": [{"Name": "own"}]}));
    old.kill();
    acl_delete(&primary, &format!("token/{}", string_field(&early, "AccessorID")));

    let secondary = in_datacenter("dc2", TestAgent::server(dir.path())).start();
    let client = start_client_agent(&secondary);
    let [early_secret, late_secret, own_secret] =
        [&early, &late, &own].map(|it| string_field(it, "SecretID"));
    for secret in [early_secret, late_secret] {
        assert!(is_allowed(&client, secret), "copies are valid until the primary is reachable");
    }
    join_wan(&secondary, &primary);
    wait_until("the deleted token is refused", || !is_allowed(&client, early_secret));
    let own_token = format!("token/{}", string_field(&own, "AccessorID"));
    wait_until("the secondary's token is local", || {
        acl_get(&secondary, &own_token)["Local"] == true
    });
    assert!(is_allowed(&client, late_secret) && is_allowed(&client, own_secret));
    acl_delete(&primary, &format!("token/{}", string_field(&late, "AccessorID")));
    for agent in [&secondary, &client] {
        wait_until("the second token is refused", || !is_allowed(agent, late_secret));
    }

    primary.kill();
    let local =
        acl_put(&client, "token", &json!({"Local": true, "Policies": [{"Name": "agents"}]}));
    assert!(
        is_allowed(&client, string_field(&local, "SecretID")) && !is_allowed(&client, late_secret)
    );
    acl_put(
        &secondary,
        &format!("policy/{}", string_field(&own_policy, "ID")),
        &json!({"Name": "own"}),
    );
    assert!(!is_allowed(&secondary, own_secret));
}

fn acl_config() -> String {
    let tokens =
        format!(r#"tokens {{ initial_management = "{ROOT_TOKEN}" agent = "{ROOT_TOKEN}" }}"#);
    format!(r#"acl {{ enabled = true default_policy = "deny" {tokens} }}"#)
}

pub(super) fn in_datacenter(name: &str, agent: AgentBuilder) -> AgentBuilder {
    let primary = r#"primary_datacenter = "dc1""#;
    agent.args(["-datacenter", name, "-serf-wan-port", "0", "-hcl", &acl_config(), "-hcl", primary])
}

pub(super) fn start_client_agent(secondary: &TestAgent) -> TestAgent {
    let port = &call_api(secondary, "GET", "agent/members?", &Value::Null)[0]["Port"];
    let join = ["-server=false", "-node", "c1", "-retry-join", &format!("127.0.0.1:{port}")];
    in_datacenter("dc2", TestAgent::dev()).args(join).start()
}

pub(super) fn join_wan(secondary: &TestAgent, primary: &TestAgent) {
    let port = &call_api(primary, "GET", "agent/members?wan=1&", &Value::Null)[0]["Port"];
    call_api(secondary, "PUT", &format!("agent/join/127.0.0.1:{port}?wan=1&"), &Value::Null);
    wait_until("the primary is reachable", || {
        secondary.http("GET", "/v1/status/leader?dc=dc1", b"").0 == 200
    });
}

/// Calls `/v1/{target}` with the root token and returns the JSON response. `target` must end with
/// `?` or `&`.
pub(super) fn call_api(agent: &TestAgent, method: &str, target: &str, body: &Value) -> Value {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let response = agent.http_ok(method, &format!("/v1/{target}token={ROOT_TOKEN}"), &body);
    serde_json::from_str(&response).unwrap_or_default()
}

fn acl_get(agent: &TestAgent, path: &str) -> Value {
    call_api(agent, "GET", &format!("acl/{path}?"), &Value::Null)
}

pub(super) fn acl_put(agent: &TestAgent, path: &str, body: &Value) -> Value {
    call_api(agent, "PUT", &format!("acl/{path}?"), body)
}

pub(super) fn acl_delete(agent: &TestAgent, path: &str) {
    call_api(agent, "DELETE", &format!("acl/{path}?"), &Value::Null);
}

pub(super) fn string_field<'a>(object: &'a Value, key: &str) -> &'a str {
    object[key].as_str().unwrap()
}

/// Returns whether the token may read `/v1/agent/self`, which each agent authorizes locally.
pub(super) fn is_allowed(agent: &TestAgent, secret: &str) -> bool {
    let (status, body) = agent.http("GET", &format!("/v1/agent/self?token={secret}"), b"");
    assert!(matches!(status, 200 | 403), "{status} {}", body.escape_ascii());
    status == 200
}

const AGENT_READ_RULES: &str = r#"agent_prefix "" { policy = "read" }"#;

pub(super) const ROOT_TOKEN: &str = "11111111-2222-3333-4444-555555555555";
