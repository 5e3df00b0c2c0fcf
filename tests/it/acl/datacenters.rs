//! The primary datacenter owns global tokens, policies and roles.

use serde_json::{Value, json};

use crate::harness::{Agent, Builder, wait_until};

#[test]
fn secondary_forwards_global_writes_and_links_to_replicas() {
    let primary = in_datacenter("dc1", Agent::dev()).start();
    let secondary = in_datacenter("dc2", Agent::dev()).start();
    let client = client_of(&secondary);
    join(&secondary, &primary);
    let policy = put(
        &client,
        "policy",
        &json!({"Name": "agents", "Description": "d", "Rules": READS_AGENTS}),
    );
    let policy = format!("policy/{}", text(&policy, "ID"));
    put(&primary, "role", &json!({"Name": "reader", "Policies": [{"Name": "agents"}]}));
    let [global, local] = [false, true].map(|is_local| {
        put(&client, "token", &json!({"Local": is_local, "Roles": [{"Name": "reader"}]}))
    });
    let legacy = put(&client, "create", &json!({"Type": "management"}));
    assert_eq!(get(&secondary, &policy)["Description"], "d");
    for agent in [&primary, &secondary, &client] {
        assert!(
            is_allowed(agent, text(&global, "SecretID")) && is_allowed(agent, text(&legacy, "ID"))
        );
    }
    assert!(is_allowed(&client, text(&local, "SecretID")));
    assert!(!is_allowed(&primary, text(&local, "SecretID")));

    let token = format!("token/{}", text(&global, "AccessorID"));
    put(&client, &token, &json!({"Description": "changed", "Roles": [{"Name": "reader"}]}));
    assert_eq!(get(&client, &token)["Description"], "changed");
    delete(&client, &token);
    assert!(!is_allowed(&primary, text(&global, "SecretID")));

    put(&client, &policy, &json!({"Name": "agents", "Rules": ""}));
    wait_until("the changed policy applies", || !is_allowed(&client, text(&local, "SecretID")));
    delete(&primary, &policy);
    wait_until("the replica is deleted", || get(&secondary, "policies")[1].is_null());
}

#[test]
fn restored_token_ends_with_its_original_and_own_rows_stay() {
    let primary = in_datacenter("dc1", Agent::dev()).start();
    put(&primary, "policy", &json!({"Name": "agents", "Rules": READS_AGENTS}));
    let link = json!({"Policies": [{"Name": "agents"}]});
    let [early, late] = [(); 2].map(|()| put(&primary, "token", &link));
    let snapshot = format!("/v1/snapshot?token={ROOT}");
    let (_, saved) = primary.http("GET", &snapshot, b"");

    // Without `primary_datacenter`, a server stores every write itself, as all did before 0.2.0.
    let dir = tempfile::tempdir().unwrap();
    let old = Agent::server(dir.path()).args(["-datacenter", "dc2", "-hcl", &acl()]).start();
    assert_eq!(old.http("PUT", &snapshot, &saved).0, 200);
    let own_policy = put(&old, "policy", &json!({"Name": "own", "Rules": READS_AGENTS}));
    let own = put(&old, "token", &json!({"Policies": [{"Name": "own"}]}));
    old.kill();
    delete(&primary, &format!("token/{}", text(&early, "AccessorID")));

    let secondary = in_datacenter("dc2", Agent::server(dir.path())).start();
    let client = client_of(&secondary);
    let [early_secret, late_secret, own_secret] =
        [&early, &late, &own].map(|it| text(it, "SecretID"));
    for secret in [early_secret, late_secret] {
        assert!(is_allowed(&client, secret), "copies are valid until the primary is reachable");
    }
    join(&secondary, &primary);
    wait_until("the deleted token is refused", || !is_allowed(&client, early_secret));
    let own_token = format!("token/{}", text(&own, "AccessorID"));
    wait_until("the own token is local", || get(&secondary, &own_token)["Local"] == true);
    assert!(is_allowed(&client, late_secret) && is_allowed(&client, own_secret));
    delete(&primary, &format!("token/{}", text(&late, "AccessorID")));
    for agent in [&secondary, &client] {
        wait_until("the second token is refused", || !is_allowed(agent, late_secret));
    }

    primary.kill();
    let local = put(&client, "token", &json!({"Local": true, "Policies": [{"Name": "agents"}]}));
    assert!(is_allowed(&client, text(&local, "SecretID")) && !is_allowed(&client, late_secret));
    put(&secondary, &format!("policy/{}", text(&own_policy, "ID")), &json!({"Name": "own"}));
    assert!(!is_allowed(&secondary, own_secret));
}

fn acl() -> String {
    let tokens = format!(r#"tokens {{ initial_management = "{ROOT}" agent = "{ROOT}" }}"#);
    format!(r#"acl {{ enabled = true default_policy = "deny" {tokens} }}"#)
}

fn in_datacenter(name: &str, agent: Builder) -> Builder {
    let primary = r#"primary_datacenter = "dc1""#;
    agent.args(["-datacenter", name, "-serf-wan-port", "0", "-hcl", &acl(), "-hcl", primary])
}

fn client_of(secondary: &Agent) -> Agent {
    let port = &call(secondary, "GET", "agent/members?", &Value::Null)[0]["Port"];
    let join = ["-server=false", "-node", "c1", "-retry-join", &format!("127.0.0.1:{port}")];
    in_datacenter("dc2", Agent::dev()).args(join).start()
}

fn join(secondary: &Agent, primary: &Agent) {
    let port = &call(primary, "GET", "agent/members?wan=1&", &Value::Null)[0]["Port"];
    call(secondary, "PUT", &format!("agent/join/127.0.0.1:{port}?wan=1&"), &Value::Null);
    wait_until("the primary is reachable", || {
        secondary.http("GET", "/v1/status/leader?dc=dc1", b"").0 == 200
    });
}

/// `target` ends with `?` or `&`.
fn call(agent: &Agent, method: &str, target: &str, body: &Value) -> Value {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer = agent.must(method, &format!("/v1/{target}token={ROOT}"), &body);
    serde_json::from_str(&answer).unwrap_or_default()
}

fn get(agent: &Agent, path: &str) -> Value {
    call(agent, "GET", &format!("acl/{path}?"), &Value::Null)
}

fn put(agent: &Agent, path: &str, body: &Value) -> Value {
    call(agent, "PUT", &format!("acl/{path}?"), body)
}

fn delete(agent: &Agent, path: &str) {
    call(agent, "DELETE", &format!("acl/{path}?"), &Value::Null);
}

fn text<'a>(object: &'a Value, key: &str) -> &'a str {
    object[key].as_str().unwrap()
}

/// Asks an endpoint that each agent authorizes itself.
fn is_allowed(agent: &Agent, secret: &str) -> bool {
    let (status, body) = agent.http("GET", &format!("/v1/agent/self?token={secret}"), b"");
    assert!(matches!(status, 200 | 403), "{status} {}", body.escape_ascii());
    status == 200
}

const READS_AGENTS: &str = r#"agent_prefix "" { policy = "read" }"#;

const ROOT: &str = "11111111-2222-3333-4444-555555555555";
