//! Stores one prefetched service in the form in which it has arrived.

use std::collections::BTreeMap;

use bytes::Bytes;
use lictor_base::model::name::NodeName;
use lictor_base::model::number::Revision;
use lictor_state::catalog::delta::InstanceDelta;
use lictor_state::catalog::digest::Digest;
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
    /// `None` until it is needed, if the service has arrived as rows or version 0.18.0 has stored it.
    #[serde(skip_serializing_if = "Option::is_none")]
    digest: Option<Digest>,
    /// The digest of each instance by the hash of its key, so that only the first patch unpacks the
    /// service. Empty before that patch.
    #[serde(skip)]
    instance_digests: BTreeMap<Digest, Digest>,
}

impl PrefetchedService {
    /// Returns `None` if the change is malformed.
    pub(super) fn apply(&mut self, change: ServiceDelta) -> Option<()> {
        let ServiceDelta { revision, packed, patch, changed, all, .. } = change;
        if let Some(packed) = packed {
            let nodes = unpack(&packed)?;
            let node_hashes = nodes.keys().map(hash_name).collect();
            let digest = Some(sum_digests(&nodes));
            *self = Self { packed: Some(packed), node_hashes, digest, ..Self::default() };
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

    pub(super) fn digest(&mut self) -> Digest {
        let digest = self.digest.unwrap_or_else(|| sum_digests(&self.decode().unwrap_or_default()));
        *self.digest.insert(digest)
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
        self.update_digest(&delta)?;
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
        *self = Self { packed: Some(packed), node_hashes, digest: self.digest, ..Self::default() };
        Some(())
    }

    fn update_digest(&mut self, delta: &InstanceDelta) -> Option<()> {
        if self.instance_digests.is_empty() {
            self.instance_digests = self.decode()?.values().flat_map(list_digests).collect();
            self.digest = Some(self.instance_digests.values().copied().sum());
        }
        let mut digest = self.digest();
        for (node, id) in &delta.removed {
            let old = self.instance_digests.remove(&Digest::of_instance_key(node, id));
            digest = digest - old.unwrap_or_default();
        }
        for (key, new) in delta.changed.iter().flat_map(list_digests) {
            digest = digest + new - self.instance_digests.insert(key, new).unwrap_or_default();
        }
        self.digest = Some(digest);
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

fn list_digests(node: &NodeExcerpt) -> impl Iterator<Item = (Digest, Digest)> {
    node.instance_digests().map(|(id, it)| (Digest::of_instance_key(&node.node.name, id), it))
}

fn sum_digests(nodes: &BTreeMap<NodeName, NodeExcerpt>) -> Digest {
    nodes.values().flat_map(NodeExcerpt::instance_digests).map(|(_, digest)| digest).sum()
}

fn hash_names(nodes: &[NodeExcerpt]) -> Vec<u32> {
    nodes.iter().map(|it| hash_name(&it.node.name)).collect()
}

fn hash_name(name: &NodeName) -> u32 {
    crc32fast::hash(name.folded().as_bytes())
}
