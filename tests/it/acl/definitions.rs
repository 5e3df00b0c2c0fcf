//! Tests with which token servers and client agents write their own services and checks.

use serde_json::{Value, json};

use crate::acl::datacenters::{acl_delete, acl_put, call_api, in_datacenter, string_field};
use crate::harness::{TestAgent, wait_until};

/// Runs `test` at a server and at a client agent. Both have a file with the service `plain`, and a
/// default token without permissions.
fn at_server_and_client(test: impl Fn(&TestAgent, &str)) {
    let config = format!(
        r#"service {{ name = "plain" }} acl {{ tokens {{ default = "{DEFAULT_TOKEN}" }} }}"#
    );
    let server = in_datacenter("dc1", TestAgent::dev()).args(["-hcl", &config]).start();
    acl_put(&server, "token", &json!({"SecretID": DEFAULT_TOKEN}));
    let member = &call_api(&server, "GET", "agent/members?", &Value::Null)[0];
    let join = format!("-retry-join=127.0.0.1:{}", member["Port"]);
    let client = in_datacenter("dc1", TestAgent::dev())
        .args(["-server=false", "-node=c1", &join, "-hcl", &config])
        .start();
    wait_until("a definition without a token is registered at both agents", || {
        let instances = call_api(&server, "GET", "catalog/service/plain?", &Value::Null);
        instances.as_array().unwrap().len() == 2
    });
    test(&server, string_field(member, "Name"));
    test(&client, "c1");
}

/// Creates a token for one service. Returns its secret and its path.
fn create_token(agent: &TestAgent, service: &str) -> (String, String) {
    let token = acl_put(agent, "token", &json!({"ServiceIdentities": [{"ServiceName": service}]}));
    let path = format!("token/{}", string_field(&token, "AccessorID"));
    (string_field(&token, "SecretID").to_owned(), path)
}

/// Registers a service with the management token. Its definition has a token of its own.
fn register(agent: &TestAgent, (id, name): (&str, &str), token: &str, check: &str) {
    let check = json!({"CheckID": check, "TTL": "1h", "Status": "passing"});
    let service = json!({"ID": id, "Name": name, "Token": token, "Check": check});
    call_api(agent, "PUT", "agent/service/register?", &service);
}

/// Waits until the catalog has exactly these service checks on `node`, each as `SERVICE CHECK`.
fn wait_for_checks(agent: &TestAgent, node: &str, expected: &[&str]) {
    wait_until(&format!("`{node}` has the checks {expected:?}"), || {
        let checks = call_api(agent, "GET", &format!("health/node/{node}?"), &Value::Null);
        let checks = checks.as_array().unwrap().iter().filter(|check| check["ServiceName"] != "");
        let describe =
            |it| format!("{} {}", string_field(it, "ServiceName"), string_field(it, "CheckID"));
        checks.map(describe).eq(expected.iter().copied())
    });
}

#[test]
fn definition_is_limited_by_its_token() {
    at_server_and_client(|agent, node| {
        let (web, _) = create_token(agent, "web");
        register(agent, ("db", "db"), &web, "db-check");
        register(agent, ("web", "web"), &web, "web-check");
        wait_until("the refusal is reported", || {
            let status = call_api(agent, "GET", "agent/self?", &Value::Null).to_string();
            status.contains("The servers refused service db")
        });
        wait_for_checks(agent, node, &["web web-check"]);
    });
}

#[test]
fn new_owner_takes_over_an_id_with_its_own_token() {
    at_server_and_client(|agent, node| {
        let [(web, _), (db, _)] = ["web", "db"].map(|service| create_token(agent, service));
        register(agent, ("a", "web"), &web, "shared");
        wait_for_checks(agent, node, &["web shared"]);
        register(agent, ("a", "db"), &db, "shared");
        wait_for_checks(agent, node, &["db shared"]);
        register(agent, ("b", "web"), &web, "shared");
        wait_for_checks(agent, node, &["web shared"]);
    });
}

#[test]
fn maintenance_takes_effect_whatever_the_service_has_done() {
    at_server_and_client(|agent, node| {
        let (web, token_path) = create_token(agent, "web");
        register(agent, ("web", "web"), &web, "_service_maintenance:web");
        wait_for_checks(agent, node, &["web _service_maintenance:web"]);
        acl_delete(agent, &token_path);
        call_api(agent, "PUT", "agent/service/maintenance/web?enable=true&", &Value::Null);
        wait_for_status(agent, node, "critical", "_service_maintenance:web");
        call_api(agent, "PUT", "agent/service/maintenance/web?enable=false&", &Value::Null);
        wait_for_checks(agent, node, &[]);
    });
}

#[test]
fn check_token_does_not_block_a_service_without_one() {
    let config = r#"service { name = "db" check { ttl = "1h" token = "unknown" } }"#;
    let server = in_datacenter("dc1", TestAgent::dev()).args(["-node=n1", "-hcl", config]).start();
    wait_for_checks(&server, "n1", &["db service:db"]);
}

#[test]
fn alias_check_fails_in_the_catalog_after_its_token_is_deleted() {
    at_server_and_client(|agent, node| {
        let (token, token_path) = create_token(agent, "plain");
        let alias = json!({"Name": "alias", "ServiceID": "plain", "AliasNode": node});
        agent.http_ok(
            "PUT",
            &format!("/v1/agent/check/register?token={token}"),
            &alias.to_string(),
        );
        wait_for_status(agent, node, "passing", "alias");
        acl_delete(agent, &token_path);
        wait_for_status(agent, node, "critical", "alias");
    });
}

fn wait_for_status(agent: &TestAgent, node: &str, status: &str, id: &str) {
    wait_until(&format!("`{id}` on `{node}` is {status}"), || {
        let checks = call_api(agent, "GET", &format!("health/state/{status}?"), &Value::Null);
        checks.as_array().unwrap().iter().any(|it| it["Node"] == node && it["CheckID"] == id)
    });
}

const DEFAULT_TOKEN: &str = "66666666-6666-6666-6666-666666666666";
