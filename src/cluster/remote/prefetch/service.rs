//! Stores one prefetched service in the form in which it has arrived.

use std::collections::BTreeMap;

use bytes::Bytes;
use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;
use lictor_state::catalog::delta::InstanceDelta;
use lictor_state::catalog::excerpt::NodeExcerpt;
use serde::{Deserialize, Serialize};

use crate::remote::message::{decode_message, encode_message};
use crate::remote::pack::{PackKind, unpack};
use crate::remote::prefetch::page::ServiceDelta;

/// The service consists of either `packed` or `nodes`, followed by `patches`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PrefetchedService {
    pub(super) revision: Revision,
    packed: Option<Bytes>,
    /// A serialized `NodeExcerpt` for each node, sorted by name.
    nodes: Vec<(NodeName, Bytes)>,
    patches: Vec<Bytes>,
    /// The hashes of the node names in `packed` and `patches`, so that the search for a node does not
    /// unpack every service.
    node_hashes: Vec<u32>,
}

impl PrefetchedService {
    /// Returns `None` if the change is malformed.
    pub(super) fn apply(&mut self, change: ServiceDelta) -> Option<()> {
        let ServiceDelta { revision, packed, patch, changed, all, .. } = change;
        if let Some(packed) = packed {
            let node_hashes = unpack(&packed)?.keys().map(hash_name).collect();
            *self = Self { packed: Some(packed), node_hashes, ..Self::default() };
        } else if patch.is_none() {
            self.replace_rows(changed, all)?;
        }
        if let Some(patch) = patch {
            self.add_patch(patch)?;
        }
        self.revision = revision;
        Some(())
    }

    pub(super) fn decode(&self) -> Option<BTreeMap<NodeName, NodeExcerpt>> {
        let mut nodes = self.packed.as_deref().map_or(Some(BTreeMap::new()), unpack)?;
        for (name, row) in &self.nodes {
            nodes.insert(name.clone(), decode_message(row).ok()?);
        }
        for patch in &self.patches {
            decode_message::<InstanceDelta>(patch).ok()?.apply(&mut nodes);
        }
        Some(nodes)
    }

    pub(super) fn may_have_node(&self, name: &NodeName) -> bool {
        self.node_hashes.contains(&hash_name(name))
            || self.nodes.binary_search_by(|(node, _)| node.cmp(name)).is_ok()
    }

    pub(super) fn size_bytes(&self) -> usize {
        let rows = self.nodes.iter().map(|(_, row)| row);
        rows.chain(&self.packed).chain(&self.patches).map(Bytes::len).sum()
    }

    /// Merges the patches once they are larger than the rest.
    fn add_patch(&mut self, patch: Bytes) -> Option<()> {
        let delta = decode_message::<InstanceDelta>(&patch).ok()?;
        self.node_hashes.extend(hash_names(&delta.changed));
        self.patches.push(patch);
        if 2 * self.patches.iter().map(Bytes::len).sum::<usize>() <= self.size_bytes() {
            return Some(());
        }
        let nodes: Vec<_> = self.decode()?.into_values().collect();
        let node_hashes = hash_names(&nodes);
        let Some(packed) = PackKind::Prefetch.pack(nodes) else {
            return self.replace_rows(Vec::new(), None);
        };
        *self = Self { packed: Some(packed), node_hashes, ..Self::default() };
        Some(())
    }

    fn replace_rows(
        &mut self,
        changed: Vec<(NodeName, Bytes)>,
        all: Option<Vec<NodeName>>,
    ) -> Option<()> {
        let mut rows: BTreeMap<_, _> = if self.packed.is_none() && self.patches.is_empty() {
            self.nodes.drain(..).collect()
        } else {
            self.decode()?.into_iter().map(|(name, node)| (name, encode_message(&node))).collect()
        };
        rows.extend(changed);
        let mut nodes: Vec<_> = match all {
            Some(all) => all.iter().filter_map(|name| rows.remove_entry(name)).collect(),
            None => rows.into_iter().collect(),
        };
        nodes.shrink_to_fit();
        *self = Self { nodes, ..Self::default() };
        Some(())
    }
}

fn hash_names(nodes: &[NodeExcerpt]) -> Vec<u32> {
    nodes.iter().map(|it| hash_name(&it.node.name)).collect()
}

fn hash_name(name: &NodeName) -> u32 {
    crc32fast::hash(name.folded().as_bytes())
}
