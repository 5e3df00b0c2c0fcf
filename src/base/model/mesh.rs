//! Defines a service's mesh settings. lictor does not act on them, but stores and returns them
//! because clients compare them.

use serde::{Deserialize, Serialize};

/// The kind, proxy and Connect settings of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MeshConfig {
    /// The service kind, such as `connect-proxy` or `mesh-gateway`; empty for an ordinary service.
    pub kind: String,
    /// The proxy settings as a JSON object in Consul's format, or empty if unset. Stored as a
    /// string because replicated state must not contain floats.
    pub proxy: String,
    /// Whether the service supports the mesh protocol natively.
    pub is_native: bool,
}
