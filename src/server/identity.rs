//! Who this machine is: its node's name and UUID, and the address that others reach it at.

use std::io;
use std::net::IpAddr;
use std::path::Path;

use fs_err as fs;
use lictor_base::durable;
use lictor_base::model::name::NodeName;
use lictor_base::model::text;
use uuid::Uuid;

use crate::server::ServerError;

/// The configured name, else the host's.
pub(in crate::server) fn resolve_node_name(
    configured: Option<&NodeName>,
) -> Result<NodeName, ServerError> {
    if let Some(name) = configured {
        return Ok(name.clone());
    }
    let host =
        nix::unistd::gethostname().map_err(|errno| ServerError::HostName(errno.to_string()))?;
    let host = host.to_string_lossy();
    NodeName::new(&host).map_err(|error| ServerError::HostName(error.to_string()))
}

/// A node's UUID, and whether it was made up a moment ago.
pub(in crate::server) struct NodeId {
    pub(in crate::server) text: String,
    /// Whether nobody can know it yet.
    pub(in crate::server) is_new: bool,
}

/// The configured UUID, else the one that was kept, else a new one that is kept from now on.
pub(in crate::server) fn load_or_create_node_id(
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

/// Keeps a UUID for later starts: all of it or nothing, since half of one would be another node.
pub(in crate::server) fn persist_node_id(id: &str, data_dir: &Path) -> Result<(), ServerError> {
    durable::write_atomically(&data_dir.join("node-id"), id.as_bytes()).map_err(ServerError::File)
}

fn generate_id() -> String {
    Uuid::new_v4().to_string()
}

/// The configured address, else the one that is bound, else this machine's first private one.
pub(in crate::server) fn resolve_advertise_addr(
    configured: Option<IpAddr>,
    bound: IpAddr,
) -> Result<IpAddr, ServerError> {
    if let Some(address) = configured {
        return Ok(address);
    }
    if !bound.is_unspecified() {
        return Ok(bound);
    }
    let private: Vec<IpAddr> =
        lictor_config::private_ips().into_iter().filter(IpAddr::is_ipv4).collect();
    match private.as_slice() {
        [only] => Ok(*only),
        [] => Err(ServerError::NoPrivateAddress),
        // Taking one of several in silence would be a guess that others pay for.
        several => Err(ServerError::MultiplePrivateAddresses(
            several.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
        )),
    }
}
