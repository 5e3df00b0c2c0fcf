//! What a service states for a service mesh: kept and shown, since its clients compare; nothing here acts on it.

use serde::{Deserialize, Serialize};

/// Kind, proxy and Connect settings of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MeshConfig {
    /// `connect-proxy`, `mesh-gateway` and so on; empty for a typical service.
    pub kind: String,
    /// The settings of a proxy, as a JSON object in Consul's spelling; empty where none are stated. Text, since a
    /// replicated state may hold no fractions.
    pub proxy: String,
    /// Whether the service speaks the mesh's protocol itself.
    pub is_native: bool,
}
