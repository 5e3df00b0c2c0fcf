//! Writes the agents' configuration, and creates the tokens that it names, as an operator would.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use lictor_base::model::cluster::invitation::{Invitation, JoinSecret};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::sim::process::AgentHandle;

/// How a cluster is protected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Protection {
    #[default]
    None,
    /// ACLs that deny by default, with tokens in the configuration.
    Acl,
    /// A cluster CA with short-lived certificates, join tokens, gossip encryption and ACLs.
    Enrolled,
}

/// The settings that servers and client agents have in common.
#[derive(Clone, Default)]
pub(super) struct Site {
    pub(super) protection: Protection,
    /// The host names in `retry_join`.
    pub(super) seeds: Vec<String>,
    /// Further configuration for all agents, and for servers only.
    pub(super) common_config: String,
    pub(super) server_config: String,
    /// The join tokens for client agents and for servers, once the first server has created them.
    pub(super) join_tokens: Option<[String; 2]>,
}

/// The settings that identify an agent.
pub(super) struct Identity<'a> {
    pub(super) name: &'a str,
    pub(super) is_server: bool,
    pub(super) data_dir: &'a Path,
    /// A number that is unique to the data directory, and determines the node ID.
    pub(super) data_dir_id: u64,
}

impl Site {
    /// Returns an agent's configuration in HCL.
    pub(super) fn config(&self, identity: &Identity<'_>) -> String {
        let Identity { name, is_server, data_dir, data_dir_id } = *identity;
        let id = format!("{data_dir_id:08}-0000-4000-8000-00000000000{}", u8::from(is_server));
        let data_dir = json!(data_dir);
        let seeds = json!(self.seeds);
        let mut config = format!(
            r#"node_name = "{name}"  node_id = "{id}"  server = {is_server}
            data_dir = {data_dir}  retry_join = {seeds}  ports {{ serf_wan = -1 }}
            disable_coordinates = true  leave_on_terminate = false  session_ttl_min = "1s"
            {}
            {}
            "#,
            self.common_config,
            if is_server { &self.server_config } else { "" },
        );
        let protection = match (self.protection, &self.join_tokens) {
            (Protection::None, _) => String::new(),
            (Protection::Acl, _) => {
                let own = if is_server {
                    format!(r#"initial_management = "{OPERATOR_TOKEN}""#)
                } else {
                    format!(r#"agent = "{}""#, agent_token(name))
                };
                format!(
                    r#"acl {{ enabled = true  default_policy = "deny"  tokens {{ {own}
                    dns = "{APP_TOKEN}"  config_file_service_registration = "{APP_TOKEN}" }} }}"#
                )
            }
            (Protection::Enrolled, Some(tokens)) => {
                format!(r#"join_token = "{}""#, tokens[usize::from(is_server)])
            }
            (Protection::Enrolled, None) => "init = true".to_owned(),
        };
        writeln!(config, "{protection}").unwrap();
        if is_server && self.protection == Protection::Enrolled {
            writeln!(config, r#"certificate_ttl = "{CERTIFICATE_TTL}""#).unwrap();
        }
        config
    }

    /// Creates the tokens of the application and of the `agents` through a server of a new cluster.
    pub(super) async fn create_tokens(&mut self, server: &AgentHandle, agents: &[String]) {
        let create =
            async |path, body| put_until_accepted(server, OPERATOR_TOKEN, path, body).await;
        match self.protection {
            Protection::None => return,
            Protection::Acl => {
                for name in agents {
                    let node = json!([{"NodeName": name, "Datacenter": "dc1"}]);
                    let token = json!({"SecretID": agent_token(name), "NodeIdentities": node});
                    create("/v1/acl/token", token).await;
                }
            }
            Protection::Enrolled => {
                let file = server.control.machine.data_dir.join("management.token");
                let generated = fs_err::read_to_string(file).unwrap();
                let all = "global-management";
                let token = json!({"SecretID": OPERATOR_TOKEN, "Policies": [{"Name": all}]});
                put_until_accepted(server, generated.trim(), "/v1/acl/token", token).await;
                self.join_tokens = Some([invite(server, false).await, invite(server, true).await]);
            }
        }
        create("/v1/acl/policy", json!({"Name": "intruder", "Rules": INTRUDER_RULES})).await;
        create("/v1/acl/policy", json!({"Name": "app", "Rules": APP_RULES})).await;
        create("/v1/acl/token", json!({"SecretID": APP_TOKEN, "Policies": [{"Name": "app"}]}))
            .await;
    }
}

/// Creates a join token, as `lictor invite` does.
async fn invite(server: &AgentHandle, is_server: bool) -> String {
    let secret = JoinSecret([u8::from(is_server); 16]);
    let body = json!({"SecretHash": secret.hash(), "Server": is_server, "Uses": 99});
    let created = put_until_accepted(server, OPERATOR_TOKEN, "/v1/operator/join-token", body).await;
    let ca_hash = serde_json::from_value(created["CAHash"].clone()).unwrap();
    let servers = serde_json::from_value(created["Servers"].clone()).unwrap();
    Invitation { secret, ca_hash, is_server, servers, node: None }.encode()
}

/// Repeats a PUT request until it succeeds, since a new leader first has to store its tokens.
pub(super) async fn put_until_accepted(
    agent: &AgentHandle,
    token: &str,
    path: &str,
    body: Value,
) -> Value {
    let request = format!("PUT {path}");
    let body = body.to_string();
    let mut failure = None;
    for _ in 0..ATTEMPTS_MAX {
        match agent.send_as(token, &request, body.as_bytes()).await {
            Some(response) if response.status == 200 => return response.json(),
            response => failure = response.map(|it| String::from_utf8(it.body)),
        }
        sleep(RETRY_INTERVAL).await;
    }
    panic!("{request} fails at {}: {failure:?}", agent.name());
}

fn agent_token(node: &str) -> String {
    format!("a9e00000-0000-4000-8000-{node:0>12}")
}

/// The management token.
pub(super) const OPERATOR_TOKEN: &str = "0be00000-0000-4000-8000-000000000000";

/// The token of the workloads.
pub(super) const APP_TOKEN: &str = "a9900000-0000-4000-8000-000000000000";

const APP_RULES: &str = r#"
    service_prefix "" { policy = "write" }  key_prefix "" { policy = "write" }
    session_prefix "" { policy = "write" }  node_prefix "" { policy = "read" }
    node_prefix "m" { policy = "write" }
"#;

const INTRUDER_RULES: &str =
    r#"service "intruder" { policy = "write" }  key_prefix "intruder/" { policy = "write" }"#;

/// The shortest lifetime that lictor allows, so that every run has renewals and expiries.
const CERTIFICATE_TTL: &str = "10s";

const ATTEMPTS_MAX: u32 = 100;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
