//! Keys of a pool ⇄ a file in Consul's form, which nobody else may read.

use std::io;
use std::path::Path;

use fs_err as fs;
use lictor_base::durable;
use lictor_base::model::gossip_key::GossipKey;

/// The keys of a file, the first one first; none where there is no file.
pub(super) fn read(path: &Path) -> Vec<GossipKey> {
    let text = match fs::read(path) {
        Ok(text) => text,
        Err(fault) if fault.kind() == io::ErrorKind::NotFound => return Vec::new(),
        Err(fault) => {
            tracing::warn!("the keys of the gossip cannot be read: {fault}");
            return Vec::new();
        }
    };
    serde_json::from_slice(&text).unwrap_or_else(|fault| {
        tracing::warn!("{} does not count, it holds no keys: {fault}", path.display());
        Vec::new()
    })
}

pub(super) fn write(path: &Path, keys: &[GossipKey]) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    durable::write_atomically(path, &serde_json::to_vec_pretty(keys)?)
}
