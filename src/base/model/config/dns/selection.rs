//! Defines the settings that choose among the instances of a service: `prefer` and `fail_open`.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::config::dns::PerService;
use crate::model::locality::Locality;
use crate::model::name::NodeName;

/// An agent's rules for choosing instances, and the agent's own location. An agent sends its policy
/// along when it forwards a query, so that the answer does not depend on which server builds it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SelectionPolicy {
    /// The narrowest scope in which to look for instances.
    pub prefer: PerService<Proximity>,
    /// The percentage of healthy instances at or below which answers include failing ones.
    pub fail_open: PerService<Option<u8>>,
    /// The agent's node, or `None` if the agent is in another datacenter.
    pub node: Option<NodeName>,
    pub locality: Option<Arc<Locality>>,
}

/// The narrowest scope that an instance shares with an agent. Nearer scopes sort first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Proximity {
    Node,
    Zone,
    Region,
    #[default]
    Anywhere,
}

impl Proximity {
    /// Parses a value of `dns_config.prefer`, ignoring case.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let all = [Self::Node, Self::Zone, Self::Region, Self::Anywhere];
        all.into_iter().find(|scope| scope.as_str().eq_ignore_ascii_case(text))
    }

    /// Returns the value as written in `dns_config.prefer`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Zone => "zone",
            Self::Region => "region",
            Self::Anywhere => "none",
        }
    }
}

/// A service whose DNS answers include failing instances, as `/v1/dns/fail-open` returns it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct FailOpenReport {
    pub service: String,
    /// Set if only the name with this tag fails open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tag: Option<String>,
    /// Set if only the name with this named port fails open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port_name: Option<String>,
    pub healthy: usize,
    /// The number of instances that DNS may return, healthy or not.
    pub instances: usize,
}
