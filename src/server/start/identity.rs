//! Determines the node's name and UUID.

use std::io;
use std::path::Path;

use fs_err as fs;
use lictor_base::durable;
use lictor_base::model::name::NodeName;
use lictor_base::util::text;
use uuid::Uuid;

use crate::ServerError;

/// Returns the configured node name, falling back to the hostname.
pub(crate) fn resolve_node_name(configured: Option<&NodeName>) -> Result<NodeName, ServerError> {
    if let Some(name) = configured {
        return Ok(name.clone());
    }
    let host =
        nix::unistd::gethostname().map_err(|errno| ServerError::HostName(errno.to_string()))?;
    let host = host.to_string_lossy();
    NodeName::new(&host).map_err(|error| ServerError::HostName(error.to_string()))
}

/// A node's UUID.
pub(crate) struct NodeId {
    pub(crate) text: String,
    /// Whether the UUID was just generated, so that no other agent knows it yet.
    pub(crate) is_new: bool,
}

/// Returns the configured UUID, or else the persisted one, or else a new one. The result is
/// persisted in `data_dir`.
pub(crate) fn load_or_create_node_id(
    configured: Option<&str>,
    data_dir: Option<&Path>,
) -> Result<NodeId, ServerError> {
    let is_new = configured.is_none();
    let make = || NodeId { text: configured.map_or_else(generate_id, str::to_owned), is_new };
    let Some(data_dir) = data_dir else { return Ok(make()) };
    let path = data_dir.join("node-id");
    let stored = match fs::read(&path) {
        Ok(bytes) => Some(text::decode_lossy(&bytes).trim().to_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(ServerError::File(error)),
    };
    if let Some(id) = stored.filter(|id| Uuid::parse_str(id).is_ok())
        && configured.is_none_or(|configured| configured == id)
    {
        return Ok(NodeId { text: id, is_new: false });
    }
    let id = make();
    persist_node_id(&id.text, data_dir)?;
    Ok(id)
}

/// Persists the node's UUID. The write is atomic, because a partial UUID would change the node's
/// identity.
pub(crate) fn persist_node_id(id: &str, data_dir: &Path) -> Result<(), ServerError> {
    durable::write_atomically(&data_dir.join("node-id"), id.as_bytes()).map_err(ServerError::File)
}

fn generate_id() -> String {
    Uuid::new_v4().to_string()
}
