//! Coordinates of nodes: where they are in the catalog, and what is nearest to a node.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use lictor_base::model::coordinate::Coordinate;
use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;
use serde::{Deserialize, Serialize};

use crate::catalog::state::{Catalog, NodeEntry};

/// Where a node is, in each network segment that it measures in. Most know one, whose name is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCoordinates {
    /// By segment; never empty.
    pub segments: BTreeMap<String, Coordinate>,
    /// When any of them last changed.
    pub revision: Revision,
}

impl NodeCoordinates {
    /// The estimated round trip to another node; nothing where they have no segment in common.
    ///
    /// As Consul does, the one segment of a node decides, be it this one's or the other's: only servers are in many.
    #[must_use]
    pub fn round_trip(&self, other: &Self) -> Option<Duration> {
        let only_segment =
            |node: &Self| (node.segments.len() == 1).then(|| node.segments.keys().next().cloned());
        let segment =
            only_segment(self).or_else(|| only_segment(other)).flatten().unwrap_or_default();
        Some(self.segments.get(&segment)?.estimate_rtt(other.segments.get(&segment)?))
    }
}

/// Who looks for what is near.
#[derive(Clone, Copy, Debug)]
pub struct NearContext<'s> {
    /// The agent that is asked: `_agent`.
    pub agent: &'s NodeName,
    /// The client's address: `_ip`.
    pub client: IpAddr,
}

/// A node from which distances are measured.
pub struct RttSorter<'a> {
    /// The catalog that knows the others.
    catalog: &'a Catalog,
    /// Where the node is.
    origin: &'a NodeCoordinates,
}

impl RttSorter<'_> {
    /// Sorts by the estimated round trip to the node that each item is on. Those as far as each other keep their
    /// order, and so do those of unknown distance, behind all others.
    pub fn sort<T>(&self, items: &mut [T], node_of: impl Fn(&T) -> &NodeName) {
        items.sort_by_cached_key(|item| {
            let to = self.catalog.coordinates.get(node_of(item));
            let distance = to.and_then(|to| self.origin.round_trip(to));
            (distance.is_none(), distance)
        });
    }
}

impl Catalog {
    /// The node that a `near` means; nothing where it is no node's name, or that of none at the client's address.
    #[must_use]
    pub fn resolve_near(&self, near: &str, context: &NearContext<'_>) -> Option<NodeName> {
        match near {
            NEAR_AGENT => Some(context.agent.clone()),
            NEAR_CLIENT => {
                let ip = context.client.to_canonical();
                self.nodes_by_ip(ip).next().map(|entry| entry.node.name.clone())
            }
            name => NodeName::new(name).ok(),
        }
    }

    /// Measures from a node, by folded name; nothing where it is not known where that is.
    #[must_use]
    pub fn rtt_sorter(&self, folded_node: &str) -> Option<RttSorter<'_>> {
        let from = self.coordinates.get(folded_node)?;
        Some(RttSorter { catalog: self, origin: from })
    }

    /// Where a node is, by folded name.
    #[must_use]
    pub fn node_coordinates(&self, folded_node: &str) -> Option<&NodeCoordinates> {
        self.coordinates.get(folded_node).map(AsRef::as_ref)
    }

    /// All nodes of which it is known where they are, by name.
    pub fn coordinates(&self) -> impl Iterator<Item = (&NodeEntry, &NodeCoordinates)> {
        let coordinates = self.coordinates.iter();
        coordinates.filter_map(|(name, coordinates)| {
            Some((self.nodes.get(name)?.as_ref(), coordinates.as_ref()))
        })
    }

    /// When it last changed where a node is; for an unknown one, when a node last vanished.
    #[must_use]
    pub fn node_coordinates_revision(&self, folded_node: &str) -> Revision {
        let coordinates = self.node_coordinates(folded_node);
        coordinates
            .map_or(self.tables.node_extinction, |coordinates| coordinates.revision)
            .max(self.tables.restored)
    }
}

/// Near to the agent that is asked.
const NEAR_AGENT: &str = "_agent";

/// Near to the client, by its address.
pub const NEAR_CLIENT: &str = "_ip";

#[cfg(test)]
mod tests;
