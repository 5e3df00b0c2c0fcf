//! Holds a copy of one cluster's objects, and tracks which Services their changes affect.

use std::collections::{BTreeMap, BTreeSet};

use crate::kubernetes::objects::{EndpointSlice, KubeNode, KubeObject, KubeService};

/// Services and slices are keyed by `NAME.NAMESPACE`.
#[derive(Default)]
pub(super) struct Inventory {
    pub(super) services: BTreeMap<String, KubeService>,
    pub(super) nodes: BTreeMap<String, KubeNode>,
    slices: BTreeMap<String, EndpointSlice>,
    /// The keys of each Service and of its slices.
    slices_by_service: BTreeSet<(String, String)>,
    /// The number of endpoints and external addresses.
    address_count: usize,
    /// The Services that must be compared with the catalog.
    pub(super) changed: BTreeSet<String>,
    /// The highest resource version so far; 0 if the versions are not numbers.
    pub(super) version: u64,
}

impl Inventory {
    pub(super) fn observe_version(&mut self, version: &str) {
        self.version = self.version.max(version.parse().unwrap_or(0));
    }

    pub(super) fn object_count(&self) -> usize {
        self.services.len() + self.nodes.len() + self.slices.len() + self.address_count
    }

    pub(super) fn slices_of<'a>(
        &'a self,
        service: &'a str,
    ) -> impl Iterator<Item = &'a EndpointSlice> {
        let keys = self.slices_by_service.range((service.to_owned(), String::new())..);
        keys.take_while(move |(owner, _)| owner == service)
            .filter_map(|(_, key)| self.slices.get(key))
    }

    pub(super) fn insert(&mut self, object: KubeObject) {
        // Kubelets update other fields of their nodes periodically.
        if let KubeObject::Node(node) = &object
            && let Some(known) = self.nodes.get(&node.metadata.name)
            && (&known.status, &known.metadata.labels) == (&node.status, &node.metadata.labels)
        {
            return;
        }
        self.remove(&object);
        let key = key_of(&object);
        match object {
            KubeObject::Service(service) => {
                self.address_count += count_addresses(&service);
                self.services.insert(key, service);
            }
            KubeObject::EndpointSlice(slice) => {
                self.address_count += slice.endpoints.len();
                self.changed.insert(owner_of(&slice));
                self.slices_by_service.insert((owner_of(&slice), key.clone()));
                self.slices.insert(key, slice);
            }
            KubeObject::Node(node) => _ = self.nodes.insert(node.metadata.name.clone(), node),
        }
    }

    pub(super) fn remove(&mut self, object: &KubeObject) {
        let key = key_of(object);
        match object {
            KubeObject::Service(_) => {
                self.address_count -=
                    self.services.remove(&key).as_ref().map_or(0, count_addresses);
                self.changed.insert(key);
            }
            KubeObject::EndpointSlice(_) => {
                let Some(slice) = self.slices.remove(&key) else { return };
                self.address_count -= slice.endpoints.len();
                self.changed.insert(owner_of(&slice));
                self.slices_by_service.remove(&(owner_of(&slice), key));
            }
            KubeObject::Node(KubeNode { metadata, .. }) => {
                self.nodes.remove(&metadata.name);
                let slices = self.slices.values();
                let on_node =
                    slices.filter(|it| it.endpoints.iter().any(|it| it.node_name == metadata.name));
                self.changed.extend(on_node.map(owner_of));
            }
        }
    }
}

fn key_of(object: &KubeObject) -> String {
    format!("{}.{}", object.metadata().name, object.metadata().namespace)
}

fn owner_of(EndpointSlice { metadata, .. }: &EndpointSlice) -> String {
    format!("{}.{}", metadata.labels.service, metadata.namespace)
}

fn count_addresses(service: &KubeService) -> usize {
    service.spec.external_ips.len() + service.status.load_balancer.ingress.len()
}
