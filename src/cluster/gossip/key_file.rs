//! Reads and writes a pool's keyring file, which uses Consul's format and is readable only by its
//! owner.

use std::io;
use std::path::Path;

use fs_err as fs;
use lictor_base::durable;
use lictor_base::model::cluster::gossip_key::GossipKey;

/// Loads the keys, primary key first. Returns an empty list if the file is missing or invalid.
pub(super) fn load_keys(path: &Path) -> Vec<GossipKey> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Vec::new(),
        Err(error) => {
            tracing::warn!("cannot read the gossip keyring: {error}");
            return Vec::new();
        }
    };
    serde_json::from_slice(&bytes).unwrap_or_else(|error| {
        tracing::warn!("{} is not a valid keyring file and is ignored: {error}", path.display());
        Vec::new()
    })
}

pub(super) fn save_keys(path: &Path, keys: &[GossipKey]) -> io::Result<()> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
    }
    durable::write_atomically(path, &serde_json::to_vec_pretty(keys)?)
}
