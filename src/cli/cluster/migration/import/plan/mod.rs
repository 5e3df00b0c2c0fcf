//! Compares the nodes of the old and the new cluster, and plans the catalog writes that bring the
//! imported nodes up to date.

use std::collections::{BTreeMap, BTreeSet};

use lictor_base::model::check::SERF_HEALTH;
use lictor_base::model::imported_node::{
    IMPORTED_CHECK_ID, IMPORTED_CHECK_OUTPUT, IMPORTED_META_KEY,
};
use lictor_base::model::service::CONSUL_SERVICE;
use serde_json::{Value, json};

use crate::cluster::migration::dump::{CatalogDump, DumpedNode, is_same_check};
use crate::cluster::migration::str_field;

/// Request bodies for `/v1/catalog/register` and `/v1/catalog/deregister`, to be sent in this
/// order.
#[derive(Default)]
pub(super) struct CopyPlan {
    pub(super) registrations: Vec<Value>,
    pub(super) removals: Vec<Value>,
    /// The nodes and services that are planned for removal because the old cluster no longer lists
    /// them, as ACL resources such as `("node", "n1")`. The caller verifies that ACLs are not
    /// merely hiding them.
    pub(super) missing: Vec<(&'static str, String)>,
    pub(super) warnings: Vec<String>,
}

/// Plans the writes that make the imported nodes in `target` (the new cluster) match `source` (the
/// old cluster).
///
/// `members` are the agents of the new cluster. Their nodes are never changed, even if the old
/// cluster still lists them.
pub(super) fn plan_import_writes(
    source: &CatalogDump,
    target: &CatalogDump,
    members: &Value,
) -> CopyPlan {
    let members = members.as_array().into_iter().flatten();
    let members = members.filter(|member| member.get("Status") != Some(&MEMBER_LEFT.into()));
    let names = members.flat_map(|member| [member.get("Name"), member.pointer("/Tags/id")]);
    let names: BTreeSet<String> =
        names.filter_map(|name| Some(name?.as_str()?.to_lowercase())).collect();
    let is_migrated = |node: &DumpedNode| {
        ["Node", "ID"]
            .iter()
            .any(|field| names.contains(&str_field(&node.attributes, field).to_lowercase()))
    };
    let mut plan = CopyPlan::default();
    for (key, node) in source.0.iter().filter(|(_, node)| !node.is_copy && !is_migrated(node)) {
        match target.0.get(key) {
            // Update the new cluster's node if an earlier import created it. Also do so if its
            // name, ID and addresses equal the old cluster's, as after restoring that cluster's
            // snapshot.
            Some(existing) if existing.is_copy || existing.attributes == node.attributes => {
                plan.plan_node_update(&to_imported_node(node), existing);
            }
            Some(_) => plan.warnings.push(format!(
                "node {key:?} is not copied: the new cluster already has a node with this name"
            )),
            None => plan.plan_node_update(&to_imported_node(node), &DumpedNode::default()),
        }
    }
    let omitted: BTreeSet<_> = source.0.values().flat_map(|node| &node.omitted_fields).collect();
    for (kind, name) in omitted {
        plan.warnings.push(format!("the field {name:?} of {kind} is not copied"));
    }
    for (key, node) in target.0.iter().filter(|(_, node)| node.is_copy && !is_migrated(node)) {
        if source.0.get(key).is_none_or(|original| original.is_copy) {
            plan.removals.push(json!({ "Node": node.name() }));
            plan.missing.push(("node", node.name().to_owned()));
        }
    }
    plan
}

/// Converts a node of the old cluster to the form in which it is imported: removes the service
/// `consul`, and replaces `serfHealth` with the check `IMPORTED_CHECK_ID`, which has the same
/// status.
fn to_imported_node(node: &DumpedNode) -> DumpedNode {
    let mut copy = node.clone();
    copy.services.remove(CONSUL_SERVICE);
    copy.checks.retain(|_, check| str_field(check, "ServiceID") != CONSUL_SERVICE);
    let health = copy.checks.remove(&SERF_HEALTH.to_lowercase());
    let status = health.as_ref().map_or("passing", |check| str_field(check, "Status"));
    let check = json!({ "CheckID": IMPORTED_CHECK_ID, "Name": "Agent in the old cluster", "Status": status, "Output": IMPORTED_CHECK_OUTPUT });
    copy.checks.insert(IMPORTED_CHECK_ID.to_owned(), check);
    copy
}

impl CopyPlan {
    /// Plans the writes that turn `existing` into `desired`. A node or service is written together
    /// with its checks, so that DNS never sees it without them.
    fn plan_node_update(&mut self, desired: &DumpedNode, existing: &DumpedNode) {
        let node = desired.name();
        let mut changed: BTreeMap<String, Vec<&Value>> = BTreeMap::new();
        for (id, check) in &desired.checks {
            if existing.checks.get(id).is_some_and(|copy| is_same_check(check, copy)) {
                continue;
            }
            changed.entry(str_field(check, "ServiceID").to_lowercase()).or_default().push(check);
        }
        let checks = changed.get("");
        if checks.is_some()
            || !existing.is_copy
            || existing.attributes != desired.attributes
            || existing.meta != desired.meta
            || existing.locality != desired.locality
        {
            let mut meta = desired.meta.clone();
            meta.insert(IMPORTED_META_KEY.to_owned(), "true".into());
            let mut body = desired.attributes.as_object().cloned().unwrap_or_default();
            body.extend([
                ("NodeMeta".to_owned(), meta.into()),
                ("Checks".to_owned(), json!(checks)),
            ]);
            if existing.locality != desired.locality {
                // A registration without this field keeps the locality, and `{}` removes it.
                let locality = desired.locality.clone().unwrap_or_else(|| json!({}));
                body.insert("Locality".to_owned(), locality);
            }
            self.registrations.push(body.into());
        }
        for (id, service) in &desired.services {
            let checks = changed.get(id);
            if checks.is_some() || existing.services.get(id) != Some(service) {
                let body = json!({ "Node": node, "SkipNodeUpdate": true, "Service": service, "Checks": checks });
                self.registrations.push(body);
            }
        }
        // Remove services before checks, or a service that lost a critical check would briefly look
        // healthy.
        for (id, service) in
            existing.services.iter().filter(|(id, _)| !desired.services.contains_key(*id))
        {
            self.missing.push(("service", str_field(service, "Service").to_owned()));
            self.removals.push(json!({ "Node": node, "ServiceID": id }));
        }
        for id in existing.checks.keys().filter(|id| !desired.checks.contains_key(*id)) {
            self.removals.push(json!({ "Node": node, "CheckID": id }));
        }
    }
}

/// The `Status` of a member that has left, in `/v1/agent/members`.
const MEMBER_LEFT: u8 = 3;

#[cfg(test)]
mod tests;
