//! Defines the report that `lictor maint` fetches from the API. Draining puts an instance or
//! node into maintenance and waits until it can be stopped without clients still resolving it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DrainReport {
    /// Names of the services being drained.
    pub services: BTreeSet<String>,
    /// The drained services that currently resolve in DNS, but would have no instance left in DNS
    /// after the drain.
    pub last_of: BTreeSet<String>,
    /// The services of which the target has a healthy instance.
    #[serde(default)]
    pub serving: BTreeSet<String>,
    /// The drained services that have no healthy instance on any node.
    #[serde(default)]
    pub unavailable: BTreeSet<String>,
    /// Whether the catalog shows every drained instance as in maintenance.
    pub is_out: bool,
    /// Whether the target is registered, no check excludes any of its instances from DNS, and none of
    /// them waits for a check at a new address.
    pub is_healthy: bool,
    /// The longest TTL, in seconds, of an answer that contains a drained instance.
    #[serde(rename = "TTL")]
    pub ttl: u32,
}
