//! Determines the addresses, ports and health of a Service from its type. No annotation affects them.

use std::collections::BTreeMap;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::marker::{TERMINATING_POD_OUTPUT, UNREADY_POD_OUTPUT};
use lictor_config::KubernetesConfig;

use crate::kubernetes::inventory::Inventory;
use crate::kubernetes::objects::{Conditions, Endpoint, KubeNode, KubeService, Port};

/// An address at which a Service is reachable.
#[derive(Clone)]
pub(super) struct Target<'a> {
    pub(super) readiness: Readiness,
    pub(super) ports: BTreeMap<&'a str, u16>,
    /// Set if the address is that of a pod or of a manually created endpoint.
    pub(super) endpoint: Option<&'a Endpoint>,
    pub(super) node: Option<&'a KubeNode>,
}

/// Ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Readiness {
    Ready,
    Unchecked,
    NotReady,
    Terminating,
    NoEndpoints,
}

impl Readiness {
    /// `publishNotReadyAddresses` keeps `ready` true, so `serving` takes precedence by default.
    fn of(
        Conditions { ready, serving, terminating }: &Conditions,
        config: &KubernetesConfig,
    ) -> Self {
        match (terminating, serving.or(*ready)) {
            _ if config.publish_not_ready && *ready == Some(true) => Self::Ready,
            (Some(true), _) => Self::Terminating,
            (_, Some(false)) => Self::NotReady,
            _ => Self::Ready,
        }
    }

    pub(super) fn to_status(self) -> HealthStatus {
        if self <= Self::Unchecked { HealthStatus::Passing } else { HealthStatus::Critical }
    }

    pub(super) fn to_output(self) -> &'static str {
        match self {
            Self::Ready => "Kubernetes: ready",
            Self::Unchecked => "Kubernetes: an external name is not checked",
            Self::NotReady => UNREADY_POD_OUTPUT,
            Self::Terminating => TERMINATING_POD_OUTPUT,
            Self::NoEndpoints => "Kubernetes: no endpoints",
        }
    }
}

/// Returns the targets of the Service `key`, by address.
pub(super) fn find_targets<'a>(
    config: &KubernetesConfig,
    inventory: &'a Inventory,
    key: &'a str,
    service: &'a KubeService,
) -> BTreeMap<&'a str, Target<'a>> {
    let KubeService { spec, status, .. } = service;
    let endpoints = || {
        inventory.slices_of(key).flat_map(|slice| {
            slice.endpoints.iter().filter_map(|endpoint| {
                let target = Target {
                    readiness: Readiness::of(&endpoint.conditions, config),
                    ports: collect_ports(&slice.ports, |it| it.number),
                    endpoint: Some(endpoint),
                    node: inventory.nodes.get(&endpoint.node_name),
                };
                Some((endpoint.addresses.first()?.as_str(), target))
            })
        })
    };
    let external = |addresses: Vec<&'a String>, readiness: Option<Readiness>| {
        let best =
            || endpoints().map(|(_, it)| it.readiness).min().unwrap_or(Readiness::NoEndpoints);
        let ports = collect_ports(&spec.ports, |it| it.number);
        let target =
            Target { readiness: readiness.unwrap_or_else(best), ports, endpoint: None, node: None };
        merge_targets(addresses.into_iter().map(|it| (it.trim_end_matches('.'), target.clone())))
    };
    match spec.kind.as_str() {
        "ExternalName" => external(vec![&spec.external_name], Some(Readiness::Unchecked)),
        _ if !spec.external_ips.is_empty() => external(spec.external_ips.iter().collect(), None),
        "LoadBalancer" if !config.load_balancer_endpoints => {
            let ingresses = status.load_balancer.ingress.iter();
            external(
                ingresses.filter_map(|it| it.ip.as_ref().or(it.hostname.as_ref())).collect(),
                None,
            )
        }
        "NodePort" => merge_targets(endpoints().filter_map(|(pod_address, target)| {
            let ports = collect_ports(&spec.ports, |it| it.on_node);
            Some((
                find_node_address(config, target.node?, pod_address)?,
                Target { ports, endpoint: None, ..target },
            ))
        })),
        _ => merge_targets(endpoints()),
    }
}

/// An address occurs twice if its endpoint is in two slices, or a new pod has reused it.
fn merge_targets<'a>(
    targets: impl Iterator<Item = (&'a str, Target<'a>)>,
) -> BTreeMap<&'a str, Target<'a>> {
    let mut merged: BTreeMap<_, Target<'_>> = BTreeMap::new();
    for (address, target) in targets {
        match merged.get_mut(address) {
            Some(known) if known.readiness < target.readiness => {}
            Some(known) if known.readiness == target.readiness => known.ports.extend(target.ports),
            _ => _ = merged.insert(address, target),
        }
    }
    merged
}

fn collect_ports(ports: &[Port], number: fn(&Port) -> Option<i64>) -> BTreeMap<&str, u16> {
    let valid = |port| u16::try_from(number(port)?).ok().filter(|it| *it != 0);
    ports.iter().filter_map(|port| Some((port.name.as_str(), valid(port)?))).collect()
}

/// A node port forwards only to pods of the same address family.
fn find_node_address<'a>(
    config: &KubernetesConfig,
    node: &'a KubeNode,
    pod_address: &str,
) -> Option<&'a str> {
    config.node_address_types.iter().find_map(|&kind| {
        let of_kind = node.status.addresses.iter().filter(|it| it.kind == kind);
        of_kind
            .map(|it| it.address.as_str())
            .find(|it| it.contains(':') == pod_address.contains(':'))
    })
}
