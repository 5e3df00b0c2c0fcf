//! The commands of a move from Consul, which speak to two clusters: the old one, and the new one that all other commands ask.

pub(super) mod compare;

pub(super) mod import;

mod dump;

use std::collections::BTreeSet;

use reqwest::Method;
use serde_json::{Value, json};

use crate::cli::client::{AgentClient, ApiRequest, ClientFlags, decode_json};
use crate::cli::error::CliError;
use crate::cli::migration::dump::pick_fields;

/// How the old cluster is asked: with the certificates for the new one, and with its token unless there is another.
fn old_cluster_flags(new: &ClientFlags, address: &str, token_file: Option<&String>) -> ClientFlags {
    let flags = ClientFlags { http_addr: Some(address.to_owned()), ..new.clone() };
    match token_file {
        Some(file) => ClientFlags { token: None, token_file: Some(file.clone()), ..flags },
        None => flags,
    }
}

/// Whether both agents report the same servers. An agent that does not answer fails the caller's next request.
///
/// IDs alone are not enough, because a lictor server imports the node ID of the Consul server on its machine.
fn is_same_cluster(old: &AgentClient, new: &AgentClient) -> bool {
    let has_same = |servers: fn(&AgentClient) -> Option<BTreeSet<String>>| {
        let (old, new) = (servers(old)?, servers(new)?);
        Some(!old.is_empty() && old == new)
    };
    has_same(fetch_raft_peers).or_else(|| has_same(fetch_alive_servers)).unwrap_or(false)
}

/// The ID and address of each Raft peer. Requires `operator:read`.
fn fetch_raft_peers(client: &AgentClient) -> Option<BTreeSet<String>> {
    let request = ApiRequest::get("", "/v1/operator/raft/configuration").with_param("stale", None);
    let configuration: Value = client.fetch_json(&request).ok()?;
    let peers = array_field(&configuration, "Servers").iter();
    Some(peers.map(|peer| pick_fields(peer, "ID Address").to_string()).collect())
}

/// The ID and gossip address of each server that is alive. Requires `node:read`.
fn fetch_alive_servers(client: &AgentClient) -> Option<BTreeSet<String>> {
    let members: Vec<Value> = client.fetch_json(&ApiRequest::get("", "/v1/agent/members")).ok()?;
    let servers = members.iter().filter_map(|member| {
        let tags = member.get("Tags")?;
        let is_alive = member.get("Status")?.as_u64() == Some(MEMBER_ALIVE);
        (is_alive && str_field(tags, "role") == "consul")
            .then(|| format!("{} {}", str_field(tags, "id"), pick_fields(member, "Addr Port")))
    });
    Some(servers.collect())
}

/// Refuses a token that may not read everything of these kinds. Consul would leave things out of its answers in silence.
async fn check_can_read_all(
    client: &AgentClient,
    context: &str,
    kinds: &[&str],
) -> Result<(), CliError> {
    let resources: Vec<_> = kinds.iter().map(|kind| (*kind, String::new())).collect();
    check_can_read(client, context, &resources).await
}

/// The same for at most [`AUTHORIZE_BATCH_MAX`] things, by kind and name.
async fn check_can_read(
    client: &AgentClient,
    context: &str,
    resources: &[(&str, String)],
) -> Result<(), CliError> {
    let checks = resources
        .iter()
        .map(|(kind, name)| json!({ "Resource": kind, "Segment": name, "Access": "read" }));
    let body = checks.collect::<Value>().to_string().into_bytes();
    let request = ApiRequest::put(context, "/v1/internal/acl/authorize", body);
    let response = client.send(&ApiRequest { method: Method::POST, ..request }).await?;
    // ACLs are off, or Consul is older than 1.7.
    if matches!(response.status, 401 | 404) {
        return Ok(());
    }
    let decisions: Vec<Value> = decode_json(context, &response.into_body(context)?)?;
    let denied =
        decisions.iter().find(|decision| decision.get("Allow") != Some(&Value::Bool(true)));
    denied.map_or(Ok(()), |decision| {
        Err(partial_access_error(context, str_field(decision, "Resource")))
    })
}

fn partial_access_error(context: &str, kind: &str) -> CliError {
    CliError::WithHint {
        message: format!("{context}: the token may not read every {kind}"),
        hint: "name a token with the policy `global-management`, as in `-token-file FILE`"
            .to_owned(),
    }
}

/// The text of an object's field; empty where it has none.
fn str_field<'a>(object: &'a Value, field: &str) -> &'a str {
    object.get(field).and_then(Value::as_str).unwrap_or_default()
}

/// The items of an object's field; none for `null`, which is how Go writes an empty list.
fn array_field<'a>(object: &'a Value, field: &str) -> &'a [Value] {
    object.get(field).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Consul answers so many questions about rights in one request.
const AUTHORIZE_BATCH_MAX: usize = 64;

/// `Status` in `/v1/agent/members`.
const MEMBER_ALIVE: u64 = 1;

const OLD_CLUSTER_CONTEXT: &str = "Error asking the old cluster";
const NEW_CLUSTER_CONTEXT: &str = "Error asking the new cluster";
