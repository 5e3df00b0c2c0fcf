//! The nodes of the old cluster × those of the new one → the writes that bring the copies up to date.

use std::collections::{BTreeMap, BTreeSet};

use lictor_base::model::check::SERF_HEALTH;
use lictor_base::model::imported_node::{
    IMPORTED_CHECK_ID, IMPORTED_CHECK_OUTPUT, IMPORTED_META_KEY,
};
use lictor_base::model::service::CONSUL_SERVICE;
use serde_json::{Value, json};

use crate::cli::moving::dump::{Dump, DumpedNode};
use crate::cli::moving::text;

/// Bodies for `/v1/catalog/register` and `/v1/catalog/deregister`, to be sent in this order.
#[derive(Default)]
pub(super) struct CopyPlan {
    pub(super) registrations: Vec<Value>,
    pub(super) removals: Vec<Value>,
    /// Kind and name of the nodes and services that the removals take for gone.
    pub(super) missing: Vec<(&'static str, String)>,
    pub(super) warnings: Vec<String>,
}

/// `members` are the agents of the new cluster. Their nodes are their own, whatever the old cluster still says of them.
pub(super) fn plan(source: &Dump, target: &Dump, members: &Value) -> CopyPlan {
    let members = members.as_array().into_iter().flatten();
    let members = members.filter(|member| member.get("Status") != Some(&LEFT.into()));
    let names = members.flat_map(|member| [member.get("Name"), member.pointer("/Tags/id")]);
    let names: BTreeSet<String> =
        names.filter_map(|name| Some(name?.as_str()?.to_lowercase())).collect();
    let has_moved = |node: &DumpedNode| {
        ["Node", "ID"]
            .iter()
            .any(|field| names.contains(&text(&node.machine, field).to_lowercase()))
    };
    let mut plan = CopyPlan::default();
    for (key, node) in source.0.iter().filter(|(_, node)| !node.is_copy && !has_moved(node)) {
        match target.0.get(key) {
            // A node that a snapshot brought becomes a copy.
            Some(known) if known.is_copy || known.machine == node.machine => {
                plan.update(&copy_of(node), known);
            }
            Some(_) => plan.warnings.push(format!(
                "node {key:?} is not copied: the new cluster has another of this name"
            )),
            None => plan.update(&copy_of(node), &DumpedNode::default()),
        }
    }
    for (key, node) in target.0.iter().filter(|(_, node)| node.is_copy && !has_moved(node)) {
        if source.0.get(key).is_none_or(|original| original.is_copy) {
            plan.removals.push(json!({ "Node": node.name() }));
            plan.missing.push(("node", node.name().to_owned()));
        }
    }
    plan
}

/// A node as the new cluster is to have it.
fn copy_of(node: &DumpedNode) -> DumpedNode {
    let mut copy = node.clone();
    copy.services.remove(CONSUL_SERVICE);
    copy.checks.retain(|_, check| text(check, "ServiceID") != CONSUL_SERVICE);
    let health = copy.checks.remove(&SERF_HEALTH.to_lowercase());
    let status = health.as_ref().map_or("passing", |check| text(check, "Status"));
    let check = json!({ "CheckID": IMPORTED_CHECK_ID, "Name": "Agent in the old cluster", "Status": status, "Output": IMPORTED_CHECK_OUTPUT });
    copy.checks.insert(IMPORTED_CHECK_ID.to_owned(), check);
    copy
}

impl CopyPlan {
    /// A node or service is written together with its checks, so that DNS never has it without them.
    fn update(&mut self, wanted: &DumpedNode, known: &DumpedNode) {
        let node = wanted.name();
        let mut changed: BTreeMap<String, Vec<&Value>> = BTreeMap::new();
        for (_, check) in
            wanted.checks.iter().filter(|(id, check)| known.checks.get(*id) != Some(check))
        {
            changed.entry(text(check, "ServiceID").to_lowercase()).or_default().push(check);
        }
        let checks = changed.get("");
        if checks.is_some()
            || !known.is_copy
            || known.machine != wanted.machine
            || known.meta != wanted.meta
        {
            let mut meta = wanted.meta.clone();
            meta.insert(IMPORTED_META_KEY.to_owned(), "true".into());
            let mut body = wanted.machine.as_object().cloned().unwrap_or_default();
            body.extend([
                ("NodeMeta".to_owned(), meta.into()),
                ("Checks".to_owned(), json!(checks)),
            ]);
            self.registrations.push(body.into());
        }
        for (id, service) in &wanted.services {
            let checks = changed.get(id);
            if checks.is_some() || known.services.get(id) != Some(service) {
                let body = json!({ "Node": node, "SkipNodeUpdate": true, "Service": service, "Checks": checks });
                self.registrations.push(body);
            }
        }
        // Services first: one that lost a critical check would be healthy for a moment.
        for (id, service) in
            known.services.iter().filter(|(id, _)| !wanted.services.contains_key(*id))
        {
            self.missing.push(("service", text(service, "Service").to_owned()));
            self.removals.push(json!({ "Node": node, "ServiceID": id }));
        }
        for id in known.checks.keys().filter(|id| !wanted.checks.contains_key(*id)) {
            self.removals.push(json!({ "Node": node, "CheckID": id }));
        }
    }
}

/// The status of a member that has left.
const LEFT: u8 = 3;

#[cfg(test)]
mod tests;
