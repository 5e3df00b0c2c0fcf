//! Stores the network coordinates of nodes and sorts nodes by estimated round-trip time.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use lictor_base::model::cluster::coordinate::Coordinate;
use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;
use serde::{Deserialize, Serialize};

use crate::catalog::state::{Catalog, NodeEntry};

/// A node's coordinate in each of its network segments. Most nodes are only in the default segment,
/// whose name is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCoordinates {
    /// Coordinates by segment name. Never empty.
    pub segments: BTreeMap<String, Coordinate>,
    /// The revision at which any of the coordinates last changed.
    pub revision: Revision,
}

impl NodeCoordinates {
    /// Estimates the round-trip time to another node from both nodes' coordinates in one network
    /// segment. Returns `None` if either has no coordinate there.
    ///
    /// As in Consul, if either node is in exactly one segment, that segment is used. Otherwise both
    /// are servers, and the default segment is used.
    #[must_use]
    pub fn estimate_rtt(&self, other: &Self) -> Option<Duration> {
        let only_segment =
            |node: &Self| (node.segments.len() == 1).then(|| node.segments.keys().next().cloned());
        let segment =
            only_segment(self).or_else(|| only_segment(other)).flatten().unwrap_or_default();
        Some(self.segments.get(&segment)?.estimate_rtt(other.segments.get(&segment)?))
    }
}

/// The request details needed to resolve the special values `_agent` and `_ip` of the `near`
/// parameter, which sorts results by distance from a node.
#[derive(Clone, Copy, Debug)]
pub struct NearContext<'s> {
    /// The agent that handles the request, used for `near=_agent`.
    pub agent: &'s NodeName,
    /// The client's address, used for `near=_ip`.
    pub client: IpAddr,
}

/// Sorts items by estimated round-trip time from one node.
pub struct RttSorter<'a> {
    catalog: &'a Catalog,
    /// The coordinates of the node from which distances are measured.
    origin: &'a NodeCoordinates,
}

impl RttSorter<'_> {
    /// Sorts items by the estimated round-trip time to their node. The sort is stable, and unknown
    /// distances come last.
    pub fn sort<T>(&self, items: &mut [T], node_of: impl Fn(&T) -> &NodeName) {
        items.sort_by_cached_key(|item| {
            let to = self.catalog.coordinates.get(node_of(item));
            let distance = to.and_then(|to| self.origin.estimate_rtt(to));
            (distance.is_none(), distance)
        });
    }
}

impl Catalog {
    /// Resolves a `near` parameter to a node name. Returns `None` for an invalid name, or for `_ip`
    /// if no node has the client's address.
    #[must_use]
    pub fn resolve_near_parameter(
        &self,
        near: &str,
        context: &NearContext<'_>,
    ) -> Option<NodeName> {
        match near {
            NEAR_AGENT => Some(context.agent.clone()),
            NEAR_CLIENT => {
                let ip = context.client.to_canonical();
                self.nodes_by_ip(ip).next().map(|entry| entry.node.name.clone())
            }
            name => NodeName::new(name).ok(),
        }
    }

    /// Returns a sorter that orders items by estimated round-trip time from the given node, or
    /// `None` if that node has no network coordinates.
    #[must_use]
    pub fn rtt_sorter_from_node(&self, folded_node: &str) -> Option<RttSorter<'_>> {
        let from = self.coordinates.get(folded_node)?;
        Some(RttSorter { catalog: self, origin: from })
    }

    #[must_use]
    pub fn node_coordinates(&self, folded_node: &str) -> Option<&NodeCoordinates> {
        self.coordinates.get(folded_node).map(AsRef::as_ref)
    }

    /// Returns all nodes that have coordinates, ordered by name.
    pub fn nodes_with_coordinates(&self) -> impl Iterator<Item = (&NodeEntry, &NodeCoordinates)> {
        let coordinates = self.coordinates.iter();
        coordinates.filter_map(|(name, coordinates)| {
            Some((self.nodes.get(name)?.as_ref(), coordinates.as_ref()))
        })
    }

    /// Returns the revision at which a node's network coordinates last changed. If it has none,
    /// returns the revision at which any node was last deleted, so that a blocking query notices
    /// the removal.
    #[must_use]
    pub fn node_coordinates_revision(&self, folded_node: &str) -> Revision {
        let coordinates = self.node_coordinates(folded_node);
        coordinates
            .map_or(self.tables.node_extinction, |coordinates| coordinates.revision)
            .max(self.tables.restored)
    }
}

/// The `near` value that selects the agent handling the request.
const NEAR_AGENT: &str = "_agent";

/// The `near` value that selects the node with the client's IP address.
pub const NEAR_CLIENT: &str = "_ip";

#[cfg(test)]
mod tests;
