//! Handles `/v1/operator/keyring`, which manages the gossip encryption keys on all agents in all
//! datacenters.
//!
//! The server that handles a request queries the WAN pool and its own LAN pool. It also forwards
//! the request to one server in each other datacenter, which queries the LAN pool there.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use axum::body::{Body, Bytes};
use axum::http::Method;
use axum::response::Response;
use lictor_base::model::cluster::gossip_key::{GossipKey, KeyringOperation, MemberKeyringReport};
use lictor_state::cluster::ReadConsistency;
use serde_json::Value;

use crate::Api;
use crate::error::ApiError;
use crate::json::object::{JsonObject, parse_json};
use crate::json::operator::KeyringJson;
use crate::relay::forward_to_datacenter;
use crate::request::body::read_json_body_bytes;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::response::{empty_ok_response, json};

/// Lists the gossip keys and how many agents have each. If there are no keys, fails with the exact
/// error message that existing scripts match on.
pub(crate) async fn list_gossip_keys(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_read_keyring().or_deny("keyring:read", "")?;
    let is_local_only = parse_local_only(&call)?;
    let mut errors = KeyringErrors::default();
    let mut pools = Vec::new();
    for is_wan in is_wan_flags_for_keyring_request(&call, is_local_only) {
        let responses =
            api.services.backend.run_keyring_operation(is_wan, KeyringOperation::List).await;
        errors.record_failures(&api, is_wan, &responses);
        pools.push(
            serde_json::to_value(count_members_per_key(&api, is_wan, &responses))
                .unwrap_or_default(),
        );
    }
    if !is_local_only {
        for body in
            query_remote_datacenters(&api, &call, &Method::GET, &Bytes::new(), &mut errors).await
        {
            let remote_pools: Vec<Value> = serde_json::from_slice(&body).unwrap_or_default();
            pools.extend(remote_pools);
        }
    }
    errors.into_result()?;
    json(call.pretty, &pools)
}

/// Adds a key to every agent's keyring, so that the agents can decrypt with it.
pub(crate) async fn install_gossip_key(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    change_keyring(&api, &call, body, &Method::POST, KeyringOperation::Install).await
}

/// Makes a key the primary (encryption) key on every agent.
pub(crate) async fn use_gossip_key(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    change_keyring(&api, &call, body, &Method::PUT, KeyringOperation::Use).await
}

/// Removes a key from every agent's keyring.
pub(crate) async fn remove_gossip_key(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    change_keyring(&api, &call, body, &Method::DELETE, KeyringOperation::Remove).await
}

async fn change_keyring(
    api: &Api,
    call: &ApiCall,
    body: Body,
    method: &Method,
    operation: fn(GossipKey) -> KeyringOperation,
) -> Result<Response, ApiError> {
    call.acl.can_write_keyring().or_deny("keyring:write", "")?;
    if parse_local_only(call)? {
        let text = "Invalid use of local-only: local-only can only be set for list requests";
        return Err(bad_request_error(text));
    }
    // Enrolled agents adopt the keyring of a majority of the servers, so that majority would undo
    // a change that it has missed.
    if api.services.reader.load().pki().has_machines() {
        api.services.proposer.read_barrier(ReadConsistency::Linearizable).await?;
    }
    let body = read_json_body_bytes(body).await?;
    let key = parse_json(&body).and_then(|value| {
        Ok(JsonObject::from_value(&value, "keyringArgs")?.get_str("Key")?.to_owned())
    });
    let key = key.map_err(|error| bad_request_error(&error.to_string()))?;
    let mut errors = KeyringErrors::default();
    match GossipKey::new(&key) {
        Ok(key) => {
            for is_wan in is_wan_flags_for_keyring_request(call, false) {
                let responses = api
                    .services
                    .backend
                    .run_keyring_operation(is_wan, operation(key.clone()))
                    .await;
                errors.record_failures(api, is_wan, &responses);
            }
            query_remote_datacenters(api, call, method, &body, &mut errors).await;
        }
        Err(error) => {
            for is_wan in is_wan_flags_for_keyring_request(call, false) {
                errors.0.push(format!("{} error: {error}", gossip_pool_name(api, is_wan)));
            }
        }
    }
    errors.into_result().map(|()| empty_ok_response())
}

/// Yields an `is_wan` flag for each gossip pool that the keyring operation applies to. The LAN pool
/// is always included, the WAN pool only if the request is neither local-only nor from another
/// datacenter.
fn is_wan_flags_for_keyring_request(
    call: &ApiCall,
    is_local_only: bool,
) -> impl Iterator<Item = bool> + use<> {
    let includes_wan = !is_local_only && !is_from_remote_datacenter(call);
    [true, false].into_iter().filter(move |is_wan| !is_wan || includes_wan)
}

/// Returns whether a server in another datacenter forwarded this keyring request. If so, only the
/// local LAN pool must be queried, because that server handles the WAN pool and the remaining
/// datacenters.
fn is_from_remote_datacenter(call: &ApiCall) -> bool {
    call.is_cross_dc()
}

/// Forwards the request to every other datacenter and returns the bodies of the successful
/// responses.
async fn query_remote_datacenters(
    api: &Api,
    call: &ApiCall,
    method: &Method,
    body: &Bytes,
    errors: &mut KeyringErrors,
) -> Vec<Bytes> {
    let mut responses = Vec::new();
    if is_from_remote_datacenter(call) {
        return responses;
    }
    let names = api.datacenters().into_iter().map(|area| area.datacenter);
    for name in names.filter(|name| *name != api.options.datacenter) {
        let result =
            match forward_to_datacenter(api, call, name.folded(), method.clone(), body.clone())
                .await
            {
                Ok(response) => {
                    let is_success = response.status().is_success();
                    read_json_body_bytes(response.into_body()).await.map(|body| (is_success, body))
                }
                Err(error) => Err(error),
            };
        match result {
            Ok((true, body)) => responses.push(body),
            Ok((false, body)) => {
                let text = String::from_utf8_lossy(&body);
                let lines = text.lines().filter_map(|line| line.trim().strip_prefix("* "));
                let before = errors.0.len();
                errors.0.extend(lines.map(str::to_owned));
                if errors.0.len() == before {
                    errors.0.push(format!("{name} (LAN) error: {}", text.trim()));
                }
            }
            Err(error) => errors.0.push(format!("{name} (LAN) error: {error}")),
        }
    }
    responses
}

/// Counts how many members of a pool have each key.
fn count_members_per_key(
    api: &Api,
    is_wan: bool,
    responses: &[MemberKeyringReport],
) -> KeyringJson {
    let mut keys = BTreeMap::new();
    let mut primary_keys = BTreeMap::new();
    for MemberKeyringReport { report, .. } in responses {
        for key in &report.keys {
            *keys.entry(key.to_string()).or_insert(0) += 1;
        }
        if let Some(key) = report.keys.first() {
            *primary_keys.entry(key.to_string()).or_insert(0) += 1;
        }
    }
    KeyringJson {
        wan: is_wan,
        datacenter: api.options.datacenter.to_string(),
        segment: "",
        keys,
        primary_keys,
        num_nodes: responses.len(),
    }
}

/// Parses `?local-only`. Also rejects an invalid `?relay-factor`, as Consul does, although lictor
/// ignores its value.
fn parse_local_only(call: &ApiCall) -> Result<bool, ApiError> {
    if let Some(text) = call.params.non_empty_value("relay-factor") {
        let invalid = |error: std::num::ParseIntError| {
            let reason = match error.kind() {
                std::num::IntErrorKind::PosOverflow | std::num::IntErrorKind::NegOverflow => {
                    "value out of range"
                }
                _ => "invalid syntax",
            };
            bad_request_error(&format!(
                "Error parsing relay factor: strconv.Atoi: parsing {text:?}: {reason}"
            ))
        };
        let factor: i64 = text.parse().map_err(invalid)?;
        if !(0..=RELAY_FACTOR_MAX).contains(&factor) {
            let text = format!("Relay factor must be in range: [0, {RELAY_FACTOR_MAX}]");
            return Err(bad_request_error(&format!("Invalid relay-factor: {text}")));
        }
    }
    call.bool_param("local-only")
}

fn bad_request_error(text: &str) -> ApiError {
    ApiError::Invalid(format!("Bad request: {text}"))
}

/// Collects keyring errors and formats them like Consul.
#[derive(Default)]
struct KeyringErrors(Vec<String>);

impl KeyringErrors {
    /// Records an error for each pool member that reported a failure.
    fn record_failures(&mut self, api: &Api, is_wan: bool, responses: &[MemberKeyringReport]) {
        let failures = responses.iter().filter_map(|response| {
            response.report.refusal.as_ref().map(|reason| format!("{}: {reason}", response.node))
        });
        let failures: Vec<String> = failures.collect();
        if !failures.is_empty() {
            let pool = gossip_pool_name(api, is_wan);
            let count = failures.len();
            self.0
                .push(format!("{pool} error: {count}/{} nodes reported failure", responses.len()));
            self.0.extend(failures);
        }
    }

    fn into_result(self) -> Result<(), ApiError> {
        if self.0.is_empty() {
            return Ok(());
        }
        let mut text = format!("{} errors occurred:\n", self.0.len());
        for line in self.0 {
            let _ = writeln!(text, "\t* {line}");
        }
        Err(ApiError::Refused(text + "\n"))
    }
}

fn gossip_pool_name(api: &Api, is_wan: bool) -> String {
    if is_wan { "WAN".to_owned() } else { format!("{} (LAN)", api.options.datacenter) }
}

/// Largest valid `?relay-factor`. In Consul, that is the number of other gossip members through
/// which each keyring response is also sent.
const RELAY_FACTOR_MAX: i64 = 5;
