//! Defines the responses of `/v1/agent/self`, `/v1/agent/members` and `/v1/agent/history`.

use std::collections::BTreeMap;

use lictor_base::model::report::recent_changes::ChangeLine;
use serde::{Deserialize, Serialize};
use serde_json::{Number, Value};

use crate::api::null_is_default;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct AgentSelf {
    #[serde(deserialize_with = "null_is_default")]
    pub(crate) config: AgentConfig,
    #[serde(deserialize_with = "null_is_default")]
    pub(crate) debug_config: DebugConfig,
    /// The agent's runtime statistics, keyed by section and then by name, as `lictor info` prints
    /// them.
    #[serde(deserialize_with = "null_is_default")]
    pub(crate) stats: BTreeMap<String, BTreeMap<String, String>>,
}

impl AgentSelf {
    /// Returns the key and the message of each entry of `Stats.notices` and `Stats.config_notices`.
    pub(crate) fn notices(&self) -> impl Iterator<Item = (&String, &String)> {
        ["notices", "config_notices", "advisories"]
            .into_iter()
            .filter_map(|it| self.stats.get(it))
            .flatten()
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct AgentConfig {
    pub(crate) datacenter: String,
    pub(crate) node_name: String,
}

#[derive(Default, Deserialize)]
pub(crate) struct DebugConfig {
    /// Listen addresses, such as `udp://127.0.0.1:8600`.
    #[serde(rename = "DNSAddrs")]
    pub(crate) dns_addrs: Option<Vec<String>>,
    #[serde(rename = "DNSDomain")]
    pub(crate) dns_domain: Option<String>,
    /// The servers of each forwarded zone.
    #[serde(default, rename = "DNSForwardZones")]
    pub(crate) dns_forward_zones: BTreeMap<String, Value>,
    #[serde(rename = "DNSARecordLimit")]
    pub(crate) a_record_limit: Option<Number>,
    #[serde(rename = "DNSOnlyPassing")]
    pub(crate) only_passing: Option<bool>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AgentMember {
    pub(crate) name: String,
    addr: String,
    port: u16,
    #[serde(default)]
    pub(crate) tags: BTreeMap<String, String>,
    status: u8,
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}

impl AgentMember {
    pub(crate) fn status(&self) -> &'static str {
        match self.status {
            1 => "alive",
            2 => "leaving",
            3 => "left",
            4 => "failed",
            _ => "none",
        }
    }

    /// Returns the gossip address and port, with an IPv6 address in brackets.
    pub(crate) fn address(&self) -> String {
        if self.addr.contains(':') {
            return format!("[{}]:{}", self.addr, self.port);
        }
        format!("{}:{}", self.addr, self.port)
    }

    /// Returns the value of a tag, or `""` if the tag is missing.
    pub(crate) fn tag(&self, name: &str) -> &str {
        self.tags.get(name).map_or_default(String::as_str)
    }
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AgentChanges {
    pub(crate) known_since: Option<String>,
    pub(crate) unanswered: Vec<String>,
    pub(crate) summary: Vec<ChangeLine>,
}
