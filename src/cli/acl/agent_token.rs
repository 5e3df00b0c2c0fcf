//! Checks the value that `lictor acl set-agent-token` is about to set.

use std::time::Duration;

use serde_json::Value;

use crate::acl::format::string_field;
use crate::client::{AgentClient, ApiRequest, ClientFlags, HttpResponse};
use crate::output::Output;

/// Returns a warning if `secret` is unknown or belongs to another node. Returns `None` whenever
/// that cannot be determined. The warning never contains `secret`.
pub(super) fn find_problem(
    caller: &AgentClient,
    flags: &ClientFlags,
    kind: &str,
    secret: &str,
    output: &mut Output,
) -> Option<String> {
    // The recovery token is local to the agent, so the servers never know it.
    if secret.is_empty() || kind.contains("recovery") || kind.contains("master") {
        return None;
    }
    let token = Some(secret.to_owned());
    let flags = ClientFlags { token, token_file: None, rpc_addr: None, ..flags.clone() };
    let response = get(&AgentClient::new(&flags, output).ok()?, SELF_PATH)?;
    match response.status {
        200 => check_node_identities(caller, &serde_json::from_slice(&response.body).ok()?),
        403 if response.body.starts_with(b"ACL not found") => explain_unknown(caller, secret),
        _ => None,
    }
}

fn check_node_identities(caller: &AgentClient, token: &Value) -> Option<String> {
    let identities = token.get("NodeIdentities")?.as_array().filter(|list| !list.is_empty())?;
    let nodes: Vec<&str> = identities.iter().map(|it| string_field(it, "NodeName")).collect();
    let agent = get_json(caller, "/v1/agent/self")?;
    let node = agent.pointer("/Config/NodeName")?.as_str()?;
    if nodes.iter().any(|name| name.eq_ignore_ascii_case(node)) {
        return None;
    }
    let names: Vec<String> = nodes.iter().map(|name| format!("{name:?}")).collect();
    Some(format!("this token belongs to node {}, but this agent is {node:?}", names.join(", ")))
}

fn explain_unknown(caller: &AgentClient, secret: &str) -> Option<String> {
    // Every secret is unknown before the bootstrap, and may seem so without a leader. Reading the
    // caller's own token rules out both.
    let own = get_json(caller, SELF_PATH)?;
    if string_field(&own, "AccessorID") == ANONYMOUS_ACCESSOR {
        return None;
    }
    // Search the list, so that a possible secret does not appear in a URL, which may be logged.
    let tokens = get_json(caller, "/v1/acl/tokens").unwrap_or_default();
    let mut tokens = tokens.as_array().into_iter().flatten();
    let text = if tokens.any(|it| string_field(it, "AccessorID").eq_ignore_ascii_case(secret)) {
        "this value is a token's AccessorID, but the agent needs its SecretID"
    } else {
        "this value is not the SecretID of any token"
    };
    Some(text.to_owned())
}

fn get_json(client: &AgentClient, path: &str) -> Option<Value> {
    let response = get(client, path).filter(|response| response.status == 200)?;
    serde_json::from_slice(&response.body).ok()
}

fn get(client: &AgentClient, path: &str) -> Option<HttpResponse> {
    let request = ApiRequest::get("Error checking the token", path);
    let send = async { tokio::time::timeout(LOOKUP_TIMEOUT, client.send(&request)).await };
    client.block_on(send).ok()?.ok()
}

const SELF_PATH: &str = "/v1/acl/token/self";

const ANONYMOUS_ACCESSOR: &str = "00000000-0000-0000-0000-000000000002";

/// Time limit for each lookup, so that unreachable servers barely delay setting the token.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
