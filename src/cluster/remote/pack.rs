//! Compresses all instances of a service into a *pack*.
//!
//! A server packs a service once for all agents. While few of its instances change, the server adds a
//! delta instead of packing it again.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use flate2::Compression;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::EXCERPT_INFLATED_BYTES_MAX;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::number::Revision;
use lictor_state::catalog::delta::InstanceDelta;
use lictor_state::catalog::excerpt::NodeExcerpt;
use lictor_state::catalog::state::ServiceEntry;
use lictor_state::catalog::{Excerpt, View};
use parking_lot::Mutex;

use crate::remote::message::{decode_message, deflate, encode_message, inflate};

/// The latest packs of a server.
#[derive(Default)]
pub(super) struct PackCache(Mutex<BTreeMap<(ServiceName, PackKind), CachedPack>>);

/// The revision of the service, and its pack unless it was too large.
type CachedPack = (Revision, Option<Bytes>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PackKind {
    Subscription,
    /// Has only the fields that DNS needs.
    Prefetch,
}

/// A pack replaces the agent's copy of a service, and a delta then updates it. At least one is set.
pub(super) type ServiceUpdate = (Option<Bytes>, Option<InstanceDelta>);

impl PackCache {
    /// Returns the update for an agent that has the revision `known`, or `None` if the service is too
    /// large to be packed.
    pub(super) fn build_update(
        &self,
        view: &View,
        service: &ServiceEntry,
        known: Revision,
        kind: PackKind,
    ) -> Option<ServiceUpdate> {
        // A larger delta would exceed the size of a pack.
        let count_max = service.instances.len() / kind.compression_ratio();
        if let delta @ Some(_) = view.delta_since(service, known, count_max) {
            return Some((None, delta));
        }
        let key = (service.name.clone(), kind);
        let revision = view.service_revision(service.name.folded());
        let cached = self.0.lock().get(&key).cloned();
        if let Some((packed_at, packed)) = cached {
            if packed_at == revision {
                return Some((Some(packed?), None));
            }
            if let delta @ Some(_) = view.delta_since(service, packed_at, count_max / 2) {
                return Some((Some(packed?), delta));
            }
        }
        let packed = kind.pack(service.instances_by_node(|_| true).collect());
        let mut packs = self.0.lock();
        if packs.insert(key, (revision, packed.clone())).is_none() && packs.len().is_power_of_two()
        {
            packs.retain(|(name, _), _| view.service(name.folded()).is_some());
        }
        Some((Some(packed?), None))
    }
}

impl PackKind {
    /// Returns `None` if the service is too large to be unpacked again.
    pub(super) fn pack(self, mut nodes: Vec<NodeExcerpt>) -> Option<Bytes> {
        if self == Self::Prefetch {
            nodes.iter_mut().for_each(strip_for_dns);
        }
        let encoded =
            Some(encode_message(&nodes)).filter(|it| it.len() <= EXCERPT_INFLATED_BYTES_MAX)?;
        Some(deflate(&encoded, Compression::new(COMPRESSION_LEVEL)).into_boxed_slice().into())
    }

    fn compression_ratio(self) -> usize {
        match self {
            Self::Subscription => 8,
            Self::Prefetch => 16,
        }
    }
}

pub(super) fn unpack(packed: &[u8]) -> Option<BTreeMap<NodeName, NodeExcerpt>> {
    let nodes: Vec<NodeExcerpt> =
        decode_message(&inflate(packed, EXCERPT_INFLATED_BYTES_MAX)?).ok()?;
    Some(nodes.into_iter().map(|it| (it.node.name.clone(), it)).collect())
}

/// Deserializes an `Excerpt`, and replaces its pack with the nodes.
pub(super) fn decode_excerpt(bytes: &[u8]) -> Option<Excerpt> {
    let mut excerpt: Excerpt = decode_message(bytes).ok()?;
    if let Some(packed) = excerpt.packed.take() {
        let mut nodes = unpack(&packed)?;
        excerpt.delta.take().unwrap_or_default().apply(&mut nodes);
        excerpt.nodes = nodes.into_values().collect();
    }
    Some(excerpt)
}

/// Clears the fields that do not compress. A failing check keeps its times and revisions, which
/// explain an answer, and show whether the failure has preceded an outage.
pub(super) fn strip_for_dns(excerpt: &mut NodeExcerpt) {
    let node = Arc::make_mut(&mut excerpt.node);
    (node.id, node.create_revision, node.modify_revision) = Default::default();
    for service in excerpt.services.iter_mut().map(Arc::make_mut) {
        (service.create_revision, service.modify_revision) = Default::default();
    }
    let passing = excerpt.checks.iter_mut().filter(|it| it.status == HealthStatus::Passing);
    for check in passing.map(Arc::make_mut) {
        (check.status_since, check.create_revision, check.modify_revision) = Default::default();
    }
}

const COMPRESSION_LEVEL: u32 = 5;
