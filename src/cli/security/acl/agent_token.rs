//! Checks the value that `lictor acl set-agent-token` is about to set.

use std::time::Duration;

use lictor_base::model::marker::UNKNOWN_TOKEN;
use serde::de::DeserializeOwned;

use crate::api::acl::{AclObjectId, Token};
use crate::api::agent::AgentSelf;
use crate::client::{AgentClient, ApiRequest, ClientFlags, HttpResponse};
use crate::output::Output;
use crate::security::acl::token::ANONYMOUS_ACCESSOR;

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
        403 if response.body.starts_with(UNKNOWN_TOKEN.as_bytes()) => {
            explain_unknown(caller, secret)
        }
        _ => None,
    }
}

fn check_node_identities(caller: &AgentClient, token: &Token) -> Option<String> {
    let identities = Some(&token.grants.node_identities).filter(|list| !list.is_empty())?;
    let nodes: Vec<&str> = identities.iter().map(|it| it.node_name.as_str()).collect();
    let node = get_json::<AgentSelf>(caller, "/v1/agent/self")?.config.node_name;
    if node.is_empty() || nodes.iter().any(|name| name.eq_ignore_ascii_case(&node)) {
        return None;
    }
    let names: Vec<String> = nodes.iter().map(|name| format!("{name:?}")).collect();
    Some(format!("this token belongs to node {}, but this agent is {node:?}", names.join(", ")))
}

fn explain_unknown(caller: &AgentClient, secret: &str) -> Option<String> {
    // Every secret is unknown before the bootstrap, and may seem so without a leader. Reading the
    // caller's own token rules out both.
    let own: AclObjectId = get_json(caller, SELF_PATH)?;
    if own.accessor == ANONYMOUS_ACCESSOR {
        return None;
    }
    // Search the list, so that a possible secret does not appear in a URL, which may be logged.
    let tokens: Vec<AclObjectId> = get_json(caller, "/v1/acl/tokens").unwrap_or_default();
    let text = if tokens.iter().any(|it| it.accessor.eq_ignore_ascii_case(secret)) {
        "this value is a token's AccessorID, but the agent needs its SecretID"
    } else {
        "this value is not the SecretID of any token"
    };
    Some(text.to_owned())
}

fn get_json<T: DeserializeOwned>(client: &AgentClient, path: &str) -> Option<T> {
    client.try_fetch_json_within(&ApiRequest::get(CONTEXT, path), LOOKUP_TIMEOUT)
}

fn get(client: &AgentClient, path: &str) -> Option<HttpResponse> {
    let request = ApiRequest::get(CONTEXT, path);
    let send = async { tokio::time::timeout(LOOKUP_TIMEOUT, client.send(&request)).await };
    client.block_on(send).ok()?.ok()
}

const CONTEXT: &str = "Error checking the token";
const SELF_PATH: &str = "/v1/acl/token/self";

/// Time limit for each lookup, so that unreachable servers barely delay setting the token.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
