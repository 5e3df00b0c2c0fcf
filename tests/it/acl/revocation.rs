//! Tests that streams, blocking queries and alias checks follow their token on every kind of agent.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::acl::READ_TIMEOUT;
use crate::acl::datacenters::{
    acl_delete, acl_put, call_api, in_datacenter, is_allowed, join_wan, start_client_agent,
    string_field,
};
use crate::harness::{TestAgent, wait_until};

/// Starts the primary datacenter's server, and a server and a client agent in a secondary one.
fn start_agents() -> [TestAgent; 3] {
    let primary = in_datacenter("dc1", TestAgent::dev()).start();
    let secondary = in_datacenter("dc2", TestAgent::dev()).start();
    let client = start_client_agent(&secondary);
    join_wan(&secondary, &primary);
    [primary, secondary, client]
}

/// Creates a token with a policy of its own. Returns its secret, and the paths of both.
fn create_token(agent: &TestAgent, name: &str, rules: &str) -> [String; 3] {
    let policy = acl_put(agent, "policy", &json!({"Name": name, "Rules": rules}));
    let token = acl_put(agent, "token", &json!({"Policies": [{"Name": name}]}));
    [
        string_field(&token, "SecretID").to_owned(),
        format!("token/{}", string_field(&token, "AccessorID")),
        format!("policy/{}", string_field(&policy, "ID")),
    ]
}

fn send_get(agent: &TestAgent, target: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(agent.http).unwrap();
    stream.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
    write!(stream, "GET /v1/{target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
    BufReader::new(stream)
}

fn read_status(response: &mut BufReader<TcpStream>) -> String {
    let mut line = String::new();
    response.read_line(&mut line).expect("the agent responds");
    line.split(' ').nth(1).unwrap().to_owned()
}

#[test]
fn streams_and_queries_end_when_their_token_is_deleted_or_replaced() {
    let agents = start_agents();
    let rules = r#"agent_prefix "" { policy = "read" } key_prefix "" { policy = "read" }"#;
    let [secret, token, _] = create_token(&agents[0], "reader", rules);
    let set_default = |agent, secret: &str| {
        call_api(agent, "PUT", "agent/token/default?", &json!({"Token": secret}));
    };
    let open_requests = |agent, token: &str| {
        let queries = ["", "&cached", "&dc=dc1", "&dc=dc2"]
            .map(|params| send_get(agent, &format!("kv/a?index=999999{params}&token={token}")));
        let mut monitor = send_get(agent, &format!("agent/monitor?token={token}"));
        let mut metrics = send_get(agent, &format!("agent/metrics/stream?token={token}"));
        assert_eq!([read_status(&mut monitor), read_status(&mut metrics)], ["200", "200"]);
        (queries, [monitor, metrics])
    };
    let expect_end =
        |(queries, streams): ([BufReader<TcpStream>; 4], [BufReader<TcpStream>; 2])| {
            assert_eq!(queries.map(|mut query| read_status(&mut query)), ["403"; 4]);
            for mut stream in streams {
                stream.read_to_end(&mut Vec::new()).expect("the stream ends");
            }
        };
    for agent in &agents {
        wait_until("the token is valid", || is_allowed(agent, &secret));
        set_default(agent, &secret);
        let requests = open_requests(agent, "");
        set_default(agent, "");
        expect_end(requests);
    }
    let requests = agents.each_ref().map(|agent| open_requests(agent, &secret));
    acl_delete(&agents[0], &token);
    requests.into_iter().for_each(expect_end);
}

#[test]
fn alias_check_follows_its_token() {
    let agents = start_agents();
    let database = json!({"Node": "ext", "Address": "192.0.2.1", "Service": {"Service": "db"},
        "Check": {"Name": "lag", "ServiceID": "db", "Status": "warning", "Output": "private"}});
    for server in &agents[..2] {
        call_api(server, "PUT", "catalog/register?", &database);
    }
    let rules = r#"agent_prefix "" { policy = "read" } service "web" { policy = "write" }"#;
    let [secret, token, policy] = create_token(&agents[0], "web", rules);
    let alias =
        json!({"Name": "alias", "ServiceID": "web", "AliasNode": "ext", "AliasService": "db"});
    for agent in &agents {
        wait_until("the token is valid", || is_allowed(agent, &secret));
        // The service has a management token, which the separately registered check must not use.
        call_api(agent, "PUT", "agent/service/register?", &json!({"Name": "web"}));
        let register = format!("/v1/agent/check/register?token={secret}");
        agent.http_ok("PUT", &register, &alias.to_string());
    }
    let expect = |status: &str, output: &str| {
        for agent in &agents {
            wait_until(&format!("the alias is {status}: {output}"), || {
                let check = &call_api(agent, "GET", "agent/checks?", &Value::Null)["alias"];
                check["Status"] == status && string_field(check, "Output").contains(output)
            });
        }
    };
    expect("critical", "lacks permission 'node:read'");
    let mut rules = rules.to_owned();
    for (rule, status, output) in [
        (r#" node "ext" { policy = "read" }"#, "critical", "lacks permission 'service:read'"),
        (r#" service "db" { policy = "read" }"#, "warning", "\"lag\" failing: private"),
    ] {
        rules.push_str(rule);
        acl_put(&agents[0], &policy, &json!({"Name": "web", "Rules": rules}));
        expect(status, output);
    }
    acl_delete(&agents[0], &token);
    expect("critical", "ACL not found");
}
