//! Follows the manual's recipe for two secure datacenters, with one server in each.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::harness::{TestAgent, wait_until};
use crate::problems::run_status;

#[test]
fn name_fails_over_between_secure_datacenters() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    for line in find_in_recipe("```sh\n", "```").trim().lines() {
        run_lictor(dir, line.trim().strip_prefix("lictor ").unwrap());
    }
    let first = start_server(dir, "dc1", "[]");
    let token = parse(&first.http_ok("PUT", "/v1/acl/bootstrap", ""))["SecretID"].take();
    let token = format!("token={}", token.as_str().unwrap());
    let members = parse(&first.http_ok("GET", &format!("/v1/agent/members?wan=1&{token}"), ""));
    let second = start_server(dir, "dc2", &format!(r#"["127.0.0.1:{}"]"#, members[0]["Port"]));
    for (server, address) in [(&first, "10.1.0.9"), (&second, "10.2.0.9")] {
        let query = find_in_recipe("-d '", "'").as_bytes();
        let path = format!("/v1/query?{token}");
        wait_until("the token is valid", || server.http("POST", &path, query).0 == 200);
        let service = format!(r#"{{"Name": "web", "Address": "{address}"}}"#);
        server.http_ok("PUT", &format!("/v1/agent/service/register?{token}"), &service);
        wait_for_answer(dir, server, address);
    }

    second.http_ok("PUT", &format!("/v1/agent/service/deregister/web?{token}"), "");
    wait_for_answer(dir, &second, "10.1.0.9");
    assert_eq!(second.http("GET", "/v1/kv/secret?dc=dc1", b"").0, 403);
}

#[test]
#[ignore = "slow"]
fn wan_join_that_never_succeeds_is_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    let arguments = ["-serf-wan-port", "0", "-retry-join-wan", "127.0.0.1:1"];
    let server = TestAgent::server(dir.path()).args(arguments).start();
    wait_until("status reports the join", || run_status(&server, "").1.contains("WAN join"));
}

fn start_server(dir: &Path, datacenter: &str, wan_addresses: &str) -> TestAgent {
    let config = find_in_recipe("```hcl\n", "```")
        .replace("/etc/lictor/dc1", &format!("/etc/lictor/{datacenter}"))
        .replace("/etc/lictor", dir.to_str().unwrap())
        .replace(r#"["10.1.0.1", "10.1.0.2", "10.1.0.3"]"#, "[]")
        .replace(r#"["10.2.0.1", "10.2.0.2", "10.2.0.3"]"#, wan_addresses);
    let file = dir.join(format!("{datacenter}.hcl"));
    fs_err::write(&file, config).unwrap();
    TestAgent::server(&dir.join(datacenter))
        .args(["-datacenter", datacenter, "-serf-wan-port", "0", "-config-file"])
        .args([file])
        .start()
}

fn wait_for_answer(dir: &Path, server: &TestAgent, address: &str) {
    let command = format!("dig -dns-addr {} web.query.consul", server.dns);
    wait_until(&format!("the answer is {address}"), || run_lictor(dir, &command).contains(address));
}

fn run_lictor(dir: &Path, arguments: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
    let output = command.args(arguments.split(' ')).current_dir(dir).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

fn find_in_recipe(start: &str, end: &str) -> &'static str {
    let page = include_str!("../../src/manual/clusters.md");
    let (_, recipe) = page.split_once("## Two sites").unwrap();
    recipe.split_once(start).unwrap().1.split_once(end).unwrap().0
}

fn parse(body: &str) -> Value {
    serde_json::from_str(body).unwrap()
}
