//! The commands of a move from Consul, which speak to two clusters: the old one, and the new one that all other commands ask.

pub(super) mod compare;

pub(super) mod import;

mod dump;

use std::collections::BTreeSet;

use reqwest::Method;
use serde_json::{Value, json};

use crate::cli::client::{AgentClient, ClientFlags, Request, decode};
use crate::cli::fault::Fault;
use crate::cli::moving::dump::pick;

/// How the old cluster is asked: with the certificates for the new one, and with its token unless there is another.
fn flags_of_old(new: &ClientFlags, address: &str, token_file: Option<&String>) -> ClientFlags {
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
    has_same(raft_peers).or_else(|| has_same(alive_servers)).unwrap_or(false)
}

/// The ID and address of each Raft peer. Requires `operator:read`.
fn raft_peers(client: &AgentClient) -> Option<BTreeSet<String>> {
    let request = Request::get("", "/v1/operator/raft/configuration").with("stale", None);
    let configuration: Value = client.ask_json(&request).ok()?;
    let peers = items(&configuration, "Servers").iter();
    Some(peers.map(|peer| pick(peer, "ID Address").to_string()).collect())
}

/// The ID and gossip address of each server that is alive. Requires `node:read`.
fn alive_servers(client: &AgentClient) -> Option<BTreeSet<String>> {
    let members: Vec<Value> = client.ask_json(&Request::get("", "/v1/agent/members")).ok()?;
    let servers = members.iter().filter_map(|member| {
        let tags = member.get("Tags")?;
        let is_alive = member.get("Status")?.as_u64() == Some(MEMBER_ALIVE);
        (is_alive && text(tags, "role") == "consul")
            .then(|| format!("{} {}", text(tags, "id"), pick(member, "Addr Port")))
    });
    Some(servers.collect())
}

/// Refuses a token that may not read everything of these kinds. Consul would leave things out of its answers in silence.
async fn check_sees_all(client: &AgentClient, doing: &str, kinds: &[&str]) -> Result<(), Fault> {
    let everything: Vec<_> = kinds.iter().map(|kind| (*kind, String::new())).collect();
    check_sees(client, doing, &everything).await
}

/// The same for at most [`RIGHTS_ASKED_MAX`] things, by kind and name.
async fn check_sees(
    client: &AgentClient,
    doing: &str,
    things: &[(&str, String)],
) -> Result<(), Fault> {
    let questions = things
        .iter()
        .map(|(kind, name)| json!({ "Resource": kind, "Segment": name, "Access": "read" }));
    let body = questions.collect::<Value>().to_string().into_bytes();
    let request = Request::put(doing, "/v1/internal/acl/authorize", body);
    let answer = client.exchange(&Request { method: Method::POST, ..request }).await?;
    // ACLs are off, or Consul is older than 1.7.
    if matches!(answer.code, 401 | 404) {
        return Ok(());
    }
    let verdicts: Vec<Value> = decode(doing, &answer.whole(doing)?)?;
    let denied = verdicts.iter().find(|verdict| verdict.get("Allow") != Some(&Value::Bool(true)));
    denied.map_or(Ok(()), |verdict| Err(sees_a_part(doing, text(verdict, "Resource"))))
}

fn sees_a_part(doing: &str, kind: &str) -> Fault {
    Fault::Advised {
        text: format!("{doing}: the token may not read every {kind}"),
        hint: "name a token with the policy `global-management`, as in `-token-file FILE`"
            .to_owned(),
    }
}

/// The text of an object's field; empty where it has none.
fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object.get(field).and_then(Value::as_str).unwrap_or_default()
}

/// The items of an object's field; none for `null`, which is how Go writes an empty list.
fn items<'a>(object: &'a Value, field: &str) -> &'a [Value] {
    object.get(field).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Consul answers so many questions about rights in one request.
const RIGHTS_ASKED_MAX: usize = 64;

/// `Status` in `/v1/agent/members`.
const MEMBER_ALIVE: u64 = 1;

const ASKING_OLD: &str = "Error asking the old cluster";
const ASKING_NEW: &str = "Error asking the new cluster";
