//! Anti-entropy: what the agent states, with the results of its checks × what the catalog has on this node → Commands,
//! which [`task`] sends.
//!
//! The agent is right about its own node, with three exceptions: `serfHealth` and the service `consul` are the leader's
//! unless the agent states its own, and the tags of a service with `enable_tag_override` are whoever's wrote them last:
//! stating the service anew is such a word, comparing is none. What others made of them becomes what the agent states.
//! The Commands of one difference do not depend on each other, but for the first where the node itself is missing or
//! different, and the last where a service has more to say than fits beside it: [`SyncPlan::node_registration`],
//! [`SyncPlan::overflow_commands`]. Limits: the checks of one Command have [`SYNC_CHECKS_BYTES_MAX`] together, so that many checks
//! that turn at once, or print much, are told in several Commands instead of one that is too large.

pub(crate) mod task;

mod timer;

mod deferral;

mod log;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::ordmap::DiffItem;
use lictor_base::model::check::Check;
use lictor_base::model::definition::ServiceDefinition;
use lictor_base::model::limits::SYNC_CHECKS_BYTES_MAX;
use lictor_base::model::name::{CheckId, NodeName, ServiceId, Tag};
use lictor_base::model::node::Node;
use lictor_base::model::service::Service;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::{
    CheckRegistration, Deregistration, DeregistrationTarget, NodeAttributes, Registration,
};
use lictor_state::catalog::state::NodeEntry;

use crate::{LocalCheck, LocalView};

/// What the agent states.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DesiredState<'a> {
    /// The name of its node.
    pub(crate) node: &'a NodeName,
    /// What it says of the machine.
    pub(crate) node_info: &'a NodeAttributes,
    /// Its services and checks.
    pub(crate) local: &'a LocalView,
    /// Checks whose output is to be told even if nothing else of them changed.
    pub(crate) outputs_due: &'a BTreeSet<CheckId>,
}

/// The Commands that make the catalog agree.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct SyncPlan {
    /// To be done before the others.
    pub(crate) node_registration: Option<Command>,
    /// In any order.
    pub(crate) commands: Vec<Command>,
    /// In any order, once the others are done: checks for which there was no room beside their service.
    pub(crate) overflow_commands: Vec<Command>,
    /// Checks of which only the output differs: told later (`check_update_interval`).
    pub(crate) deferred_outputs: BTreeSet<CheckId>,
    /// Services whose tags others changed, as they may: the agent states them so from now on.
    pub(crate) adopted: Vec<AdoptedTags>,
}

/// A service whose tags others changed in the catalog, as `enable_tag_override` allows.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct AdoptedTags {
    /// As it is stated.
    pub(crate) before: Arc<ServiceDefinition>,
    /// With the tags that the catalog has.
    pub(crate) after: Arc<ServiceDefinition>,
}

/// The services and checks that one comparison covers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SyncScope {
    services: BTreeSet<ServiceId>,
    checks: BTreeSet<CheckId>,
    /// Services that were stated anew: all of that counts, whoever else may change their tags.
    reregistered: BTreeSet<ServiceId>,
}

impl SyncScope {
    /// All that either side has.
    pub(crate) fn full(entry: Option<&Arc<NodeEntry>>, local: &LocalView) -> Self {
        let entry = entry.into_iter();
        let services = entry.clone().flat_map(|entry| entry.services.keys());
        let checks = entry.flat_map(|entry| entry.checks.keys());
        Self {
            services: services.chain(local.services.keys()).cloned().collect(),
            checks: checks.chain(local.checks.keys()).cloned().collect(),
            reregistered: BTreeSet::new(),
        }
    }

    /// What changed on either side. Costs as much as that, not as much as there is.
    pub(crate) fn from_changes(
        before: (&NodeEntry, &LocalView),
        after: (&NodeEntry, &LocalView),
    ) -> Self {
        let mut scope = Self::default();
        scope.services.extend(before.0.services.diff(&after.0.services).map(diff_key));
        scope.services.extend(before.1.services.diff(&after.1.services).map(diff_key));
        scope.checks.extend(before.0.checks.diff(&after.0.checks).map(diff_key));
        scope.checks.extend(before.1.checks.diff(&after.1.checks).map(diff_key));
        scope
    }

    /// Notes which services were stated anew between two moments.
    pub(crate) fn mark_reregistered(&mut self, before: &LocalView, after: &LocalView) {
        self.reregistered.extend(before.services.diff(&after.services).map(diff_key));
    }

    /// The same of what is still to be told.
    pub(crate) fn inherit_reregistered(&mut self, scope: &Self) {
        self.reregistered = self.services.intersection(&scope.reregistered).cloned().collect();
    }

    /// What was stated anew has been told: from now on others' tags count again.
    pub(crate) fn clear_reregistered(&mut self) {
        self.reregistered.clear();
    }

    pub(crate) fn from_checks(checks: &BTreeSet<CheckId>) -> Self {
        Self { checks: checks.clone(), ..Self::default() }
    }

    /// All that is told by these.
    pub(crate) fn from_commands<'a>(commands: impl IntoIterator<Item = &'a Command>) -> Self {
        let mut scope = Self::default();
        for command in commands {
            if let Command::Register(registration) = command {
                scope
                    .services
                    .extend(registration.service.iter().map(|service| service.id.clone()));
                scope.checks.extend(registration.checks.iter().map(|check| check.id.clone()));
            } else if let Command::Deregister(deregistration) = command {
                match &deregistration.target {
                    DeregistrationTarget::Service(id) => drop(scope.services.insert(id.clone())),
                    DeregistrationTarget::Check(id) => drop(scope.checks.insert(id.clone())),
                    DeregistrationTarget::Node => {}
                }
            }
        }
        scope
    }

    pub(crate) fn extend(&mut self, other: Self) {
        self.services.extend(other.services);
        self.checks.extend(other.checks);
        self.reregistered.extend(other.reregistered);
    }

    pub(crate) fn checks(&self) -> &BTreeSet<CheckId> {
        &self.checks
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is what `map` hands over")]
fn diff_key<K: Clone, V>(diff: DiffItem<'_, '_, K, V>) -> K {
    match diff {
        DiffItem::Add(key, _)
        | DiffItem::Update { new: (key, _), .. }
        | DiffItem::Remove(key, _) => key.clone(),
    }
}

/// What the catalog has to be told of all that is in scope.
pub(crate) fn plan_sync(
    entry: Option<&Arc<NodeEntry>>,
    desired: &DesiredState<'_>,
    scope: &SyncScope,
) -> SyncPlan {
    let mut diff = SyncPlan::default();
    if entry.is_none_or(|entry| !has_same_node_info(&entry.node, desired.node_info)) {
        diff.node_registration =
            Some(register_command(desired, Some(desired.node_info.clone()), None, Vec::new()));
    }
    let mut checks = differing_checks(entry, desired, scope, &mut diff.deferred_outputs);
    let services = scope.services.iter();
    for (id, local) in services.filter_map(|id| desired.local.services.get_key_value(id)) {
        let before = entry.and_then(|entry| entry.services.get(id));
        let catalog_tags = before.filter(|_| !scope.reregistered.contains(id));
        let catalog_tags =
            catalog_tags.filter(|_| local.definition.enable_tag_override).map(|it| &it.tags);
        if let Some(tags) = catalog_tags.filter(|tags| **tags != local.definition.tags) {
            let after = ServiceDefinition { tags: tags.clone(), ..(*local.definition).clone() };
            let before = Arc::clone(&local.definition);
            diff.adopted.push(AdoptedTags { before, after: Arc::new(after) });
        }
        let tags = catalog_tags.unwrap_or(&local.definition.tags);
        let service = to_catalog_service(&local.definition, tags, before);
        let checks = checks.remove(&Some(id.clone())).unwrap_or_default();
        // The revisions were copied, so whatever else a service gets one day is compared too.
        let is_same = before.is_some_and(|before| before.is_identical(&service));
        if !is_same || !checks.is_empty() {
            let service = (!is_same).then_some(service);
            let mut chunks = split_into_chunks(checks).into_iter();
            let first_chunk = chunks.next().unwrap_or_default();
            diff.commands.push(register_command(desired, None, service, first_chunk));
            diff.overflow_commands
                .extend(chunks.map(|checks| register_command(desired, None, None, checks)));
        }
    }
    for checks in checks.into_values().flat_map(split_into_chunks) {
        diff.commands.push(register_command(desired, None, None, checks));
    }
    if let Some(entry) = entry {
        diff.commands.extend(deregister_surplus(entry, desired, scope));
    }
    diff
}

/// The checks that the catalog lacks or has differently, by service.
fn differing_checks(
    entry: Option<&Arc<NodeEntry>>,
    desired: &DesiredState<'_>,
    scope: &SyncScope,
    outputs: &mut BTreeSet<CheckId>,
) -> BTreeMap<Option<ServiceId>, Vec<CheckRegistration>> {
    let mut checks: BTreeMap<Option<ServiceId>, Vec<CheckRegistration>> = BTreeMap::new();
    for id in &scope.checks {
        let Some(local) = desired.local.checks.get(id) else { continue };
        let state = to_check_state(local);
        let before = entry.and_then(|entry| entry.checks.get(id));
        match before.map_or(CheckComparison::Different, |before| compare_check(before, &state)) {
            CheckComparison::Same => continue,
            CheckComparison::OutputDiffers if !desired.outputs_due.contains(id) => {
                outputs.insert(id.clone());
                continue;
            }
            CheckComparison::OutputDiffers | CheckComparison::Different => {}
        }
        checks.entry(state.service_id.clone()).or_default().push(state);
    }
    checks
}

/// Checks in the same order, no more in one piece than fit into one Command; a larger one goes alone.
fn split_into_chunks(checks: Vec<CheckRegistration>) -> Vec<Vec<CheckRegistration>> {
    let mut chunks: Vec<Vec<CheckRegistration>> = Vec::new();
    let mut remaining = 0;
    for check in checks {
        let bytes = encoded_size_max(&check);
        match chunks.last_mut() {
            Some(chunk) if bytes <= remaining => {
                remaining -= bytes;
                chunk.push(check);
            }
            Some(_) | None => {
                remaining = SYNC_CHECKS_BYTES_MAX.saturating_sub(bytes);
                chunks.push(vec![check]);
            }
        }
    }
    chunks
}

/// What a check takes in an encoded Command, at most: text is encoded as it is.
fn encoded_size_max(check: &CheckRegistration) -> usize {
    // Only others' registrations state a definition.
    let CheckRegistration { id, name, status: _, notes, output, service_id, kind, definition: _ } =
        check;
    let service_id = service_id.as_ref().map_or(0, |id| id.as_str().len());
    let texts = [id.as_str(), name, notes, output, kind];
    CHECK_FRAME_BYTES + service_id + texts.iter().map(|text| text.len()).sum::<usize>()
}

/// What the catalog has on this node and nobody states.
fn deregister_surplus(
    entry: &NodeEntry,
    desired: &DesiredState<'_>,
    scope: &SyncScope,
) -> Vec<Command> {
    let local = desired.local;
    let services = scope.services.iter().filter(|id| !local.services.contains_key(*id));
    let services = services.filter_map(|id| entry.services.get(id));
    let services = services.filter(|service| !service.is_leader_managed());
    let services = services.map(|service| DeregistrationTarget::Service(service.id.clone()));
    let checks = scope.checks.iter().filter_map(|id| entry.checks.get(id)).filter(|check| {
        // A check of a service that goes, or of the leader's, goes or stays with it.
        let is_removed_with_service = match &check.service {
            Some(service) => !local.services.contains_key(&service.id),
            None => false,
        };
        !check.is_leader_managed()
            && !is_removed_with_service
            && !local.checks.contains_key(&check.id)
    });
    let checks = checks.map(|check| DeregistrationTarget::Check(check.id.clone()));
    services
        .chain(checks)
        .map(|target| Command::Deregister(Deregistration { node: desired.node.clone(), target }))
        .collect()
}

fn register_command(
    desired: &DesiredState<'_>,
    node_info: Option<NodeAttributes>,
    service: Option<Service>,
    checks: Vec<CheckRegistration>,
) -> Command {
    let node = desired.node.clone();
    Command::Register(Box::new(Registration { node, node_info, service, checks }))
}

fn has_same_node_info(node: &Node, node_info: &NodeAttributes) -> bool {
    let NodeAttributes { id, address, tagged_addresses, meta } = node_info;
    (id.is_empty() || node.id == *id)
        && node.address == *address
        && node.tagged_addresses == *tagged_addresses
        && node.meta == *meta
}

/// A definition as the catalog would hold it, with these tags.
fn to_catalog_service(
    definition: &ServiceDefinition,
    tags: &[Tag],
    before: Option<&Arc<Service>>,
) -> Service {
    Service {
        id: definition.id.clone(),
        name: definition.name.clone(),
        tags: tags.to_vec(),
        address: definition.address.clone(),
        tagged_addresses: definition.tagged_addresses.clone(),
        meta: definition.meta.clone(),
        port: definition.port,
        weights: definition.weights,
        enable_tag_override: definition.enable_tag_override,
        mesh: definition.mesh.clone(),
        create_revision: before.map(|before| before.create_revision).unwrap_or_default(),
        modify_revision: before.map(|before| before.modify_revision).unwrap_or_default(),
    }
}

fn to_check_state(local: &LocalCheck) -> CheckRegistration {
    let definition = &local.definition;
    CheckRegistration {
        id: definition.id.clone(),
        name: definition.name.clone(),
        status: local.status,
        notes: definition.notes.clone(),
        output: local.output.clone(),
        service_id: definition.service_id.clone(),
        kind: definition.probe.kind().to_owned(),
        definition: None,
    }
}

/// How the catalog's check compares to the agent's.
enum CheckComparison {
    Same,
    /// Only what it printed.
    OutputDiffers,
    Different,
}

fn compare_check(before: &Check, after: &CheckRegistration) -> CheckComparison {
    let is_same = before.name == after.name
        && before.status == after.status
        && before.notes == after.notes
        && before.kind == after.kind
        && before.definition == after.definition
        && before.service.as_ref().map(|service| &service.id) == after.service_id.as_ref();
    match (is_same, before.output == after.output) {
        (true, true) => CheckComparison::Same,
        (true, false) => CheckComparison::OutputDiffers,
        (false, _) => CheckComparison::Different,
    }
}

/// Field names, status and lengths of an encoded check, at most.
const CHECK_FRAME_BYTES: usize = 128;

#[cfg(test)]
mod tests;
