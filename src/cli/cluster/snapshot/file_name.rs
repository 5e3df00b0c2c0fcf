//! Implements `lictor snapshot save -append-filename`, which adds properties of the agent to the
//! name of the snapshot file.

use std::path::Path;

use serde_json::Value;

use crate::client::{AgentClient, ApiRequest};
use crate::error::CliError;

/// Inserts the comma-separated `properties` of the agent before the extension of `file`. As in
/// Consul, their order is fixed, and a client agent has no `status`.
pub(super) fn append_agent_properties(
    client: &AgentClient,
    file: &str,
    properties: &str,
) -> Result<String, CliError> {
    let requested: Vec<&str> = properties.split(',').filter(|name| !name.is_empty()).collect();
    if !requested.iter().all(|name| PROPERTIES.iter().any(|(known, _)| known == name)) {
        let message =
            "-append-filename must be a comma-separated list of version, dc, node and status";
        return Err(CliError::message(message));
    }
    let agent: Value =
        client.fetch_json(&ApiRequest::get("Error querying agent", "/v1/agent/self"))?;
    let extension = Path::new(file).extension().map(|it| format!(".{}", it.to_string_lossy()));
    let extension = extension.unwrap_or_default();
    let mut parts = vec![file.strip_suffix(extension.as_str()).unwrap_or(file).to_owned()];
    for (name, pointer) in PROPERTIES.into_iter().filter(|(name, _)| requested.contains(name)) {
        let value = agent.pointer(pointer).and_then(Value::as_str);
        parts.extend(value.map(|value| match (name, value) {
            ("status", "true") => "leader".to_owned(),
            ("status", _) => "follower".to_owned(),
            // The agent's response must not select another directory.
            _ => value.replace(|it: char| it == '/' || it.is_control(), "_"),
        }));
    }
    Ok(format!("{}{extension}", parts.join("-")))
}

/// Each property, with its location in the response of `/v1/agent/self`.
const PROPERTIES: [(&str, &str); 4] = [
    ("version", "/Config/Version"),
    ("dc", "/Config/Datacenter"),
    ("node", "/Config/NodeName"),
    ("status", "/Stats/consul/leader"),
];
