//! Holds a copy of one cluster's objects, and tracks which Services their changes affect.

use std::collections::{BTreeMap, BTreeSet};

use lictor_state::catalog::multi_map::MultiMap;

use crate::kubernetes::objects::{EndpointSlice, KubeNode, KubeObject, KubeService, Resource};

/// Services and slices are keyed by `NAME.NAMESPACE`.
#[derive(Default)]
pub(super) struct Inventory {
    pub(super) services: BTreeMap<String, KubeService>,
    pub(super) nodes: BTreeMap<String, KubeNode>,
    slices: BTreeMap<String, EndpointSlice>,
    /// The keys of each Service and of its slices.
    slices_by_service: BTreeSet<(String, String)>,
    /// The keys of the slices that have an endpoint on each node.
    slices_by_node: MultiMap<String, String>,
    /// The number of endpoints and external addresses.
    address_count: usize,
    /// The Services that must be compared with the catalog.
    changed: BTreeSet<String>,
    /// The highest resource version so far; 0 if the versions are not numbers.
    pub(super) version: u64,
}

impl Inventory {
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
        let (resource, key) = object.key();
        self.remove(resource, key.clone());
        match object {
            KubeObject::Service(service) => {
                self.address_count += count_addresses(&service);
                self.services.insert(key, service);
            }
            KubeObject::EndpointSlice(slice) => {
                self.address_count += slice.endpoints.len();
                self.changed.insert(owner_of(&slice));
                self.slices_by_service.insert((owner_of(&slice), key.clone()));
                for endpoint in &slice.endpoints {
                    self.slices_by_node.insert(endpoint.node_name.clone(), key.clone());
                }
                self.slices.insert(key, slice);
            }
            KubeObject::Node(node) => _ = self.nodes.insert(key, node),
        }
    }

    /// Removes the objects that a complete list lacks.
    pub(super) fn retain(&mut self, resource: Resource, listed: &BTreeSet<String>) {
        let known: BTreeSet<_> = match resource {
            Resource::Nodes => self.nodes.keys().cloned().collect(),
            Resource::Services => self.services.keys().cloned().collect(),
            Resource::Slices => self.slices.keys().cloned().collect(),
        };
        known.difference(listed).for_each(|key| self.remove(resource, key.clone()));
    }

    /// Returns the addresses of all pods that do not share their node's.
    pub(super) fn pod_addresses(&self) -> BTreeSet<&str> {
        let endpoints = self.slices.values().flat_map(|it| &it.endpoints);
        let mut addresses: BTreeSet<_> =
            endpoints.flat_map(|it| &it.addresses).map(String::as_str).collect();
        for shared in self.nodes.values().flat_map(|it| &it.status.addresses) {
            addresses.remove(&*shared.address);
        }
        addresses
    }

    pub(super) fn remove(&mut self, resource: Resource, key: String) {
        match resource {
            Resource::Services => {
                self.address_count -=
                    self.services.remove(&key).as_ref().map_or(0, count_addresses);
                self.changed.insert(key);
            }
            Resource::Slices => {
                let Some(slice) = self.slices.remove(&key) else { return };
                self.address_count -= slice.endpoints.len();
                self.changed.insert(owner_of(&slice));
                for endpoint in &slice.endpoints {
                    self.slices_by_node.remove(endpoint.node_name.clone(), key.clone());
                }
                self.slices_by_service.remove(&(owner_of(&slice), key));
            }
            Resource::Nodes => {
                self.nodes.remove(&key);
                let slices = self.slices_by_node.get(key).filter_map(|it| self.slices.get(it));
                self.changed.extend(slices.map(owner_of));
            }
        }
    }

    /// Returns the Services that must be compared with the catalog, and forgets them.
    pub(super) fn take_changed(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.changed)
    }
}

fn owner_of(EndpointSlice { metadata, .. }: &EndpointSlice) -> String {
    format!("{}.{}", metadata.labels.service, metadata.namespace)
}

fn count_addresses(service: &KubeService) -> usize {
    service.spec.external_ips.len() + service.status.load_balancer.ingress.len()
}
