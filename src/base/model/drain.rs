//! What has to be known before an instance or a node is stopped: the API sends it, and `maint -drain` reads it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DrainReport {
    /// The names of the services that are drained.
    pub services: BTreeSet<String>,
    /// Those of them that are in DNS, and would have no instance there afterwards.
    pub last_of: BTreeSet<String>,
    /// Whether the catalog shows all of the instances in maintenance.
    pub is_out: bool,
    /// The longest TTL of an answer that names one of them, in seconds.
    #[serde(rename = "TTL")]
    pub ttl: u32,
}
