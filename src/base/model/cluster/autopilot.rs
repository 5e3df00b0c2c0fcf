//! Defines the settings of autopilot, the leader's automatic management of servers.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::number::Revision;

/// The autopilot settings of a cluster. The defaults match Consul's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AutopilotConfig {
    /// Whether to remove a dead server once a new one has replaced it.
    pub cleanup_dead_servers: bool,
    /// Maximum time since a server's last contact with the leader before it is considered
    /// unhealthy.
    pub last_contact_threshold: Duration,
    /// Maximum number of log entries that a healthy server may lag behind.
    pub max_trailing_logs: u64,
    /// Autopilot never reduces the number of servers below this value.
    pub min_quorum: u64,
    /// How long a new server must be healthy before it becomes a voter.
    pub server_stabilization_time: Duration,
    /// Stored for client compatibility; has no effect.
    pub redundancy_zone_tag: String,
    /// Stored for client compatibility; has no effect.
    pub disable_upgrade_migration: bool,
    /// Stored for client compatibility; has no effect.
    pub upgrade_version_tag: String,
}

impl Default for AutopilotConfig {
    fn default() -> Self {
        Self {
            cleanup_dead_servers: true,
            last_contact_threshold: Duration::from_millis(200),
            max_trailing_logs: 250,
            min_quorum: 0,
            server_stabilization_time: Duration::from_secs(10),
            redundancy_zone_tag: String::new(),
            disable_upgrade_migration: false,
            upgrade_version_tag: String::new(),
        }
    }
}

/// The autopilot settings as stored in the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutopilotEntry {
    pub settings: AutopilotConfig,
    pub create_revision: Revision,
    pub modify_revision: Revision,
}
