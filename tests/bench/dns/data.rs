//! Generates the benchmark's services and nodes, as catalog registrations and as a zone file.

use std::fmt::Write;

use serde_json::{Value, json};

/// A set of test data. A run loads only the sets that its scenarios need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dataset {
    /// One service with three instances.
    Small,
    /// 10,000 services with ten instances each, on 1,000 nodes.
    Many,
    /// One service with 1,300 instances, each on its own node.
    Large,
}

/// The dimensions of `Dataset::Many`.
pub(crate) struct DatasetSize {
    pub(crate) services: usize,
    pub(crate) instances_each: u16,
    pub(crate) nodes: usize,
}

pub(crate) struct BenchInstance {
    node: String,
    address: String,
    service: String,
}

pub(crate) fn instances(dataset: Dataset) -> Vec<BenchInstance> {
    match dataset {
        Dataset::Small => single_service("web", 3, 0),
        Dataset::Large => single_service("large", LARGE_INSTANCES, 2),
        Dataset::Many => {
            let all = 0..MANY_SERVICES.services * usize::from(MANY_SERVICES.instances_each);
            let instance = |number: usize| BenchInstance {
                node: format!("node-{}", number % MANY_SERVICES.nodes),
                address: node_address(1, number % MANY_SERVICES.nodes),
                service: format!("svc-{}", number / usize::from(MANY_SERVICES.instances_each)),
            };
            all.map(instance).collect()
        }
    }
}

/// Generates a service with `count` instances, each on its own node.
fn single_service(service: &str, count: usize, network: usize) -> Vec<BenchInstance> {
    let instance = |number| BenchInstance {
        node: format!("{service}-{number}"),
        address: node_address(network, number),
        service: service.to_owned(),
    };
    (0..count).map(instance).collect()
}

fn node_address(network: usize, number: usize) -> String {
    format!("10.{network}.{}.{}", number / 250, 1 + number % 250)
}

/// Returns the DNS names of the services in `Dataset::Many`.
pub(crate) fn many_service_names() -> impl Iterator<Item = String> {
    (0..MANY_SERVICES.services).map(|number| format!("svc-{number}.service.consul"))
}

/// Returns registrations that change the address of one node of every service in `Dataset::Many`.
pub(crate) fn address_changes(round: usize) -> Vec<Value> {
    let first_instances =
        (0..MANY_SERVICES.nodes).step_by(usize::from(MANY_SERVICES.instances_each));
    let moved = |node| json!({"Node": format!("node-{node}"), "Address": node_address(3 + round % 100, node)});
    first_instances.map(moved).collect()
}

impl BenchInstance {
    /// Returns the request body for `PUT /v1/catalog/register`.
    pub(crate) fn to_registration(&self) -> Value {
        json!({
            "Node": self.node,
            "Address": self.address,
            "Service": {"ID": self.service, "Service": self.service, "Port": PORT},
        })
    }
}

/// Renders the datasets as a zone file.
pub(crate) fn zone_file(datasets: &[Dataset]) -> String {
    let mut zone = ZONE_HEADER.to_owned();
    let mut nodes = std::collections::BTreeMap::new();
    for instance in datasets.iter().flat_map(|dataset| instances(*dataset)) {
        let BenchInstance { node, address, service } = &instance;
        let _ = writeln!(zone, "{service}.service A {address}");
        let _ = writeln!(zone, "{service}.service SRV 1 1 {PORT} {node}.node.dc1");
        nodes.insert(instance.node, instance.address);
    }
    for (node, address) in nodes {
        let _ = writeln!(zone, "{node}.node.dc1 A {address}");
    }
    zone
}

/// The DNS name of the service in [`Dataset::Small`].
pub(crate) const SMALL_SERVICE: &str = "web.service.consul";

/// The DNS name of the service in [`Dataset::Large`].
pub(crate) const LARGE_SERVICE: &str = "large.service.consul";

pub(crate) const MANY_SERVICES: DatasetSize =
    DatasetSize { services: 10_000, instances_each: 10, nodes: 1_000 };

const LARGE_INSTANCES: usize = 1_300;

/// The port of every service instance.
const PORT: u16 = 8_080;

const ZONE_HEADER: &str = "\
$ORIGIN consul.
$TTL 0
@ SOA ns hostmaster 1 3600 600 86400 0
@ NS ns
ns A 127.0.0.1
";
