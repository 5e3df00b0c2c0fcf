//! Normalizes the response of `/v1/internal/ui/nodes`, so that equivalent nodes, services and
//! checks compare equal.

use std::collections::{BTreeMap, BTreeSet};

use lictor_base::model::imported_node::IMPORTED_META_KEY;
use lictor_base::model::service::CONSUL_SERVICE;
use serde_json::{Map, Value, json};

use crate::cluster::migration::{array_field, str_field};

/// All nodes of a cluster, keyed by lowercase name.
#[derive(Default)]
pub(super) struct CatalogDump(pub(super) BTreeMap<String, DumpedNode>);

#[derive(Clone, Default)]
pub(super) struct DumpedNode {
    /// The fields `Node`, `ID`, `Address` and `TaggedAddresses`.
    pub(super) attributes: Value,
    /// Node metadata, without the key that `lictor import -follow` adds to the nodes that it
    /// imports.
    pub(super) meta: Map<String, Value>,
    pub(super) locality: Option<Value>,
    /// The non-empty fields that the normalized form omits, each with its kind of object, such as
    /// `services`.
    pub(super) omitted_fields: BTreeSet<(&'static str, String)>,
    pub(super) is_copy: bool,
    pub(super) is_server: bool,
    /// Keyed by lowercase ID, like `checks`.
    pub(super) services: BTreeMap<String, Value>,
    pub(super) checks: BTreeMap<String, Value>,
}

impl CatalogDump {
    pub(super) const PATH: &str = "/v1/internal/ui/nodes";

    pub(super) fn new(response: &Value) -> Self {
        let nodes = response.as_array().into_iter().flatten();
        let local = nodes.filter(|node| str_field(node, "PeerName").is_empty());
        Self(
            local
                .map(|node| (str_field(node, "Node").to_lowercase(), DumpedNode::new(node)))
                .collect(),
        )
    }

    /// Sets the localities from a `/v1/catalog/nodes` response. Consul omits them from its dump.
    pub(super) fn set_localities(&mut self, nodes: &Value) {
        for listed in nodes.as_array().into_iter().flatten() {
            if let Some(node) = self.0.get_mut(&str_field(listed, "Node").to_lowercase()) {
                node.locality = normalize_locality(listed);
            }
        }
    }

    /// Sets `is_server` on the nodes that a `/v1/agent/members` response lists as servers. The
    /// service `consul` in the catalog does not identify them reliably: after a snapshot restore,
    /// Consul takes up to a minute to register it.
    pub(super) fn mark_server_nodes(&mut self, members: &Value) {
        for member in members.as_array().into_iter().flatten() {
            if let Some(node) = self.0.get_mut(&str_field(member, "Name").to_lowercase()) {
                node.is_server |= member.pointer("/Tags/role").is_some_and(|role| role == "consul");
            }
        }
    }
}

impl DumpedNode {
    fn new(node: &Value) -> Self {
        let by_id = |list, id, normalize: fn(&Value) -> Value| {
            let items = array_field(node, list).iter();
            items.map(|item| (str_field(item, id).to_lowercase(), normalize(item))).collect()
        };
        let mut meta = node.get("Meta").and_then(Value::as_object).cloned().unwrap_or_default();
        Self {
            attributes: select_non_empty_fields(node, NODE_FIELDS),
            locality: normalize_locality(node),
            omitted_fields: find_omitted_fields(node),
            is_copy: meta.shift_remove(IMPORTED_META_KEY).is_some(),
            is_server: array_field(node, "Services")
                .iter()
                .any(|it| str_field(it, "ID") == CONSUL_SERVICE),
            meta,
            services: by_id("Services", "ID", normalize_service),
            checks: by_id("Checks", "CheckID", |check| {
                select_non_empty_fields(check, CHECK_FIELDS)
            }),
        }
    }

    pub(super) fn name(&self) -> &str {
        str_field(&self.attributes, "Node")
    }
}

/// Returns whether `copy` is an up-to-date copy of the check `original`.
pub(super) fn is_same_check(original: &Value, copy: &Value) -> bool {
    let compared = |check| select_non_empty_fields(check, COMPARED_CHECK_FIELDS);
    let has_type = original.get("Type").is_none_or(|kind| copy.get("Type") == Some(kind));
    let settings = |check| select_non_empty_fields(check, "Interval Timeout ExposedPort");
    let has_settings = is_empty(&settings(copy)) || settings(original) == settings(copy);
    has_type && has_settings && compared(original) == compared(copy)
}

/// Returns a service in the form in which lictor reports it after a registration.
fn normalize_service(service: &Value) -> Value {
    let mut service = service.clone();
    let is_default = |port: &&Value| port.get("Default") == Some(&Value::Bool(true));
    let default_port = array_field(&service, "Ports").iter().find(is_default);
    let default_port = default_port.and_then(|port| port.get("Port")).cloned();
    let locality = normalize_locality(&service);
    if let Value::Object(fields) = &mut service {
        // Consul may report port 0 for a service with named ports.
        fields.extend(default_port.map(|port| ("Port".to_owned(), port)));
        fields.insert("Locality".to_owned(), locality.into());
    }
    let mut selected = select_non_empty_fields(&service, SERVICE_FIELDS);
    // A priority of 0 is not an empty field.
    if let (Value::Object(fields), Some(priority)) = (&mut selected, service.get("Priority")) {
        fields.insert("Priority".to_owned(), priority.clone());
    }
    selected
}

/// Returns the `Locality` of a node or a service, or `None` if it has no region.
fn normalize_locality(parent: &Value) -> Option<Value> {
    let locality = parent.get("Locality")?;
    let name = |key: &str| {
        let value = locality.get(key).or_else(|| locality.get(key.to_ascii_lowercase()));
        value.and_then(Value::as_str).unwrap_or_default()
    };
    let region = name("Region");
    let zone = name("Zone");
    (!region.is_empty()).then(|| json!({ "Region": region, "Zone": zone }))
}

/// Returns the non-empty fields of a node, its services and its checks that are neither in the
/// normalized form nor derived from it.
fn find_omitted_fields(node: &Value) -> BTreeSet<(&'static str, String)> {
    let mut omitted = BTreeSet::new();
    for (kind, objects, selected, others) in [
        ("nodes", std::slice::from_ref(node), NODE_FIELDS, "Meta Locality Services Checks"),
        ("services", array_field(node, "Services"), SERVICE_FIELDS, "Priority"),
        ("checks", array_field(node, "Checks"), CHECK_FIELDS, "Node ServiceName ServiceTags"),
    ] {
        for (name, value) in objects.iter().filter_map(Value::as_object).flatten() {
            let is_redundant = match name.as_str() {
                "CreateIndex" | "ModifyIndex" => true,
                "Namespace" | "Partition" if value == "default" => true,
                _ => is_empty(value),
            };
            if !is_redundant && !selected.split(' ').chain(others.split(' ')).any(|it| it == name) {
                omitted.insert((kind, name.clone()));
            }
        }
    }
    omitted
}

/// Returns an object with only the given space-separated fields. Empty fields are omitted, because
/// versions differ in whether they include them.
pub(super) fn select_non_empty_fields(object: &Value, fields: &str) -> Value {
    let present = fields.split(' ').filter_map(|name| {
        let mut value = object.get(name).filter(|value| !is_empty(value))?.clone();
        value.sort_all_objects();
        Some((name, value))
    });
    present.collect()
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(|value| !value.is_string() && is_empty(value)),
        _ => *value == 0 || value.as_str() == Some(""),
    }
}

const NODE_FIELDS: &str = "Node ID Address TaggedAddresses";

const SERVICE_FIELDS: &str = "ID Service Tags Address TaggedAddresses Meta Port Weights \
                              EnableTagOverride Kind Proxy Connect Ports Locality SocketPath";

const CHECK_FIELDS: &str =
    "CheckID Name Status Notes Output ServiceID Type Interval Timeout ExposedPort Definition";

/// The fields in which a copy must equal the original check. The new cluster infers a missing
/// `Type`, and drops `Interval`, `Timeout` and `ExposedPort` while a server is older than version
/// 0.6.0, so those are compared only if the copy has them.
const COMPARED_CHECK_FIELDS: &str = "CheckID Name Status Notes Output ServiceID Definition";
