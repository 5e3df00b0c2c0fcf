//! Defines the messages of prefetching. The changed services are sent in size-limited responses,
//! called pages.

use bytes::Bytes;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::number::Revision;
use lictor_state::acl::CatalogRules;
use lictor_state::catalog::digest::Digest;
use serde::{Deserialize, Serialize};

/// A request for the next page of changed services.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::remote) struct PrefetchRequest {
    pub(in crate::remote) rules: CatalogRules,
    pub(in crate::remote) instances_max: u32,
    /// The revision up to which the agent has received every change. Zero requests all services.
    pub(in crate::remote) known: Revision,
    /// The position after which the page starts: `next` of the previous page, or `None` for the
    /// first page.
    pub(in crate::remote) after: Option<PrefetchCursor>,
    /// The services that the agent lacks at the revision `known`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::remote) cutoff: Option<Cutoff>,
    /// A server of version 0.19.0 also sends the services whose checks have only new output, unless this
    /// is set.
    #[serde(default)]
    pub(in crate::remote) ignores_output: bool,
}

/// The size and the name of the first service that exceeds `instances_max`, if the services are
/// ordered by both. It and all later ones are omitted, which retains as many names as possible.
pub(super) type Cutoff = (usize, ServiceName);

/// A pagination cursor: the last service and node that a page contains.
pub(super) type PrefetchCursor = (ServiceName, NodeName);

/// One page of the services that changed since a given revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::remote) struct PrefetchPage {
    /// The `discovery_revision` of the server's catalog.
    pub(super) revision: Revision,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) cutoff: Option<Cutoff>,
    pub(super) services: Vec<ServiceDelta>,
    /// The cursor for the next page, or `None` on the last page.
    pub(super) next: Option<PrefetchCursor>,
    /// The names of all services that the request's ACL rules can read, so that the agent can drop
    /// the others. Only set in the last response of an update, and only if a service may have been
    /// removed.
    pub(super) all: Option<Vec<ServiceName>>,
    /// The sum of the digests of all those services. Only old cache files lack it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::remote) digest: Option<Digest>,
}

/// The changes to one service, either as `packed` and `patch`, or as `changed` and `all`. The latter
/// serve a service that must be split across pages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ServiceDelta {
    pub(super) name: ServiceName,
    pub(super) revision: Revision,
    /// The pack of the whole service, which may be older than `revision`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) packed: Option<Bytes>,
    /// A serialized `InstanceDelta` that updates `packed`, or else the agent's copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) patch: Option<Bytes>,
    /// A serialized `NodeExcerpt` for each node that changed.
    pub(super) changed: Vec<(NodeName, Bytes)>,
    /// The names of all nodes that run the service, so that the agent can drop the others. If the
    /// service is split across pages, only its last part sets this.
    pub(super) all: Option<Vec<NodeName>>,
}

impl PrefetchPage {
    /// Returns the approximate serialized size.
    pub(in crate::remote) fn size_bytes(&self) -> usize {
        let names = self.all.iter().flatten().map(|name| name.as_str().len());
        names.chain(self.services.iter().map(ServiceDelta::size_bytes)).sum()
    }
}

impl ServiceDelta {
    pub(super) fn new(name: ServiceName, revision: Revision) -> Self {
        Self { name, revision, packed: None, patch: None, changed: Vec::new(), all: None }
    }

    pub(super) fn size_bytes(&self) -> usize {
        let names = self.all.iter().flatten().map(|name| name.as_str().len());
        let rows = self.changed.iter().map(|(_, row)| row).chain(&self.packed).chain(&self.patch);
        names.chain(rows.map(Bytes::len)).sum()
    }
}
