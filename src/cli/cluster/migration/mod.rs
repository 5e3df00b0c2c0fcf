//! Implements the commands for migrating from Consul, which connect to both the old and the new
//! cluster.
//!
//! The new cluster is the one that the usual connection flags select.

pub(crate) mod compare;

pub(crate) mod import;

mod dump;

use std::collections::BTreeSet;

use reqwest::Method;
use serde_json::{Value, json};

use crate::client::{AgentClient, ApiRequest, ClientFlags, decode_json};
use crate::cluster::migration::dump::select_non_empty_fields;
use crate::error::CliError;

/// Returns the connection flags for the old cluster. They reuse the new cluster's certificates, and
/// its token unless `token_file` is set.
fn old_cluster_flags(new: &ClientFlags, address: &str, token_file: Option<&String>) -> ClientFlags {
    let flags = ClientFlags { http_addr: Some(address.to_owned()), ..new.clone() };
    match token_file {
        Some(file) => ClientFlags { token: None, token_file: Some(file.clone()), ..flags },
        None => flags,
    }
}

/// Returns whether both agents report the same servers, by ID and address. Returns `false` if an
/// agent is unreachable; the caller's next request then reports that error.
///
/// Comparing only IDs would not work, because a lictor server adopts the node ID of the Consul
/// server on the same machine.
fn is_same_cluster(old: &AgentClient, new: &AgentClient) -> bool {
    let has_same = |servers: fn(&AgentClient) -> Option<BTreeSet<String>>| {
        let old = servers(old)?;
        let new = servers(new)?;
        Some(!old.is_empty() && old == new)
    };
    has_same(fetch_raft_peers).or_else(|| has_same(fetch_alive_servers)).unwrap_or(false)
}

/// Fetches the ID and address of each Raft peer. Requires `operator:read`.
fn fetch_raft_peers(client: &AgentClient) -> Option<BTreeSet<String>> {
    let request = ApiRequest::get("", "/v1/operator/raft/configuration").with_param("stale", None);
    let configuration: Value = client.fetch_json(&request).ok()?;
    let peers = array_field(&configuration, "Servers").iter();
    Some(peers.map(|peer| select_non_empty_fields(peer, "ID Address").to_string()).collect())
}

/// Fetches the ID and gossip address of each server that is alive. Requires `node:read`.
fn fetch_alive_servers(client: &AgentClient) -> Option<BTreeSet<String>> {
    let members: Vec<Value> = client.fetch_json(&ApiRequest::get("", "/v1/agent/members")).ok()?;
    let servers = members.iter().filter_map(|member| {
        let tags = member.get("Tags")?;
        let is_alive = member.get("Status")?.as_u64() == Some(MEMBER_ALIVE);
        (is_alive && str_field(tags, "role") == "consul").then(|| {
            format!("{} {}", str_field(tags, "id"), select_non_empty_fields(member, "Addr Port"))
        })
    });
    Some(servers.collect())
}

/// Returns an error unless the token can read all resources of these kinds, because Consul would
/// silently filter its responses.
async fn ensure_token_can_read_all(
    client: &AgentClient,
    context: &str,
    kinds: &[&str],
) -> Result<(), CliError> {
    let resources: Vec<_> = kinds.iter().map(|kind| (*kind, String::new())).collect();
    ensure_token_can_read_resources(client, context, &resources).await
}

/// Returns an error unless the token can read each `(kind, name)` resource. Takes at most
/// [`AUTHORIZE_BATCH_MAX`] resources.
async fn ensure_token_can_read_resources(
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
    // Skip the permission check if ACLs are disabled (401), or if Consul is older than 1.7 and
    // lacks this endpoint (404).
    if matches!(response.status, 401 | 404) {
        return Ok(());
    }
    let decisions: Vec<Value> = decode_json(context, &response.into_body(context)?)?;
    let denied =
        decisions.iter().find(|decision| decision.get("Allow") != Some(&Value::Bool(true)));
    denied.map_or(Ok(()), |decision| {
        Err(incomplete_read_access_error(context, str_field(decision, "Resource")))
    })
}

fn incomplete_read_access_error(context: &str, kind: &str) -> CliError {
    CliError::with_hint(
        format!("{context}: the token may not read every {kind}"),
        "use a token with the policy `global-management`, as in `-token-file FILE`",
    )
}

/// Returns a string field of an object, or `""` if it is missing.
fn str_field<'a>(object: &'a Value, field: &str) -> &'a str {
    object.get(field).and_then(Value::as_str).unwrap_or_default()
}

/// Returns an array field of an object. `null`, which Go writes for an empty list, yields an empty
/// slice.
fn array_field<'a>(object: &'a Value, field: &str) -> &'a [Value] {
    object.get(field).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Consul's limit for permission checks in one authorize request.
const AUTHORIZE_BATCH_MAX: usize = 64;

/// The `Status` of an alive member in `/v1/agent/members`.
const MEMBER_ALIVE: u64 = 1;

const OLD_CLUSTER_CONTEXT: &str = "Error querying the old cluster";
const NEW_CLUSTER_CONTEXT: &str = "Error querying the new cluster";
