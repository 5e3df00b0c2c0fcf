//! Anti-entropy: what the agent states, with the results of its checks × what the catalog has on this node → Commands,
//! which [`task`] sends.
//!
//! The agent is right about its own node, with three exceptions: `serfHealth` and the service `consul` are the leader's
//! unless the agent states its own, and the tags of a service with `enable_tag_override` are whoever's wrote them last:
//! stating the service anew is such a word, comparing is none. What others made of them becomes what the agent states.
//! The Commands of one difference do not depend on each other, but for the first where the node itself is missing or
//! different, and the last where a service has more to say than fits beside it: [`Difference::first`],
//! [`Difference::last`]. Limits: the checks of one Command have [`SYNC_CHECKS_BYTES_MAX`] together, so that many checks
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
pub(crate) struct LocalStatement<'a> {
    /// The name of its node.
    pub(crate) node: &'a NodeName,
    /// What it says of the machine.
    pub(crate) machine: &'a NodeAttributes,
    /// Its services and checks.
    pub(crate) local: &'a LocalView,
    /// Checks whose output is to be told even if nothing else of them changed.
    pub(crate) outputs_due: &'a BTreeSet<CheckId>,
}

/// The Commands that make the catalog agree.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Difference {
    /// To be done before the others.
    pub(crate) first: Option<Command>,
    /// In any order.
    pub(crate) others: Vec<Command>,
    /// In any order, once the others are done: checks for which there was no room beside their service.
    pub(crate) last: Vec<Command>,
    /// Checks of which only the output differs: told later (`check_update_interval`).
    pub(crate) outputs: BTreeSet<CheckId>,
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
    restated: BTreeSet<ServiceId>,
}

impl SyncScope {
    /// All that either side has.
    pub(crate) fn whole(entry: Option<&Arc<NodeEntry>>, local: &LocalView) -> Self {
        let entry = entry.into_iter();
        let services = entry.clone().flat_map(|entry| entry.services.keys());
        let checks = entry.flat_map(|entry| entry.checks.keys());
        Self {
            services: services.chain(local.services.keys()).cloned().collect(),
            checks: checks.chain(local.checks.keys()).cloned().collect(),
            restated: BTreeSet::new(),
        }
    }

    /// What changed on either side. Costs as much as that, not as much as there is.
    pub(crate) fn changed(
        before: (&NodeEntry, &LocalView),
        after: (&NodeEntry, &LocalView),
    ) -> Self {
        let mut scope = Self::default();
        scope.services.extend(before.0.services.diff(&after.0.services).map(key_of));
        scope.services.extend(before.1.services.diff(&after.1.services).map(key_of));
        scope.checks.extend(before.0.checks.diff(&after.0.checks).map(key_of));
        scope.checks.extend(before.1.checks.diff(&after.1.checks).map(key_of));
        scope
    }

    /// Notes which services were stated anew between two moments.
    pub(crate) fn restate(&mut self, before: &LocalView, after: &LocalView) {
        self.restated.extend(before.services.diff(&after.services).map(key_of));
    }

    /// The same of what is still to be told.
    pub(crate) fn restate_open(&mut self, scope: &Self) {
        self.restated = self.services.intersection(&scope.restated).cloned().collect();
    }

    /// What was stated anew has been told: from now on others' tags count again.
    pub(crate) fn forget_restated(&mut self) {
        self.restated.clear();
    }

    pub(crate) fn of_checks(checks: &BTreeSet<CheckId>) -> Self {
        Self { checks: checks.clone(), ..Self::default() }
    }

    /// All that is told by these.
    pub(crate) fn of_commands<'a>(commands: impl IntoIterator<Item = &'a Command>) -> Self {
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
        self.restated.extend(other.restated);
    }

    pub(crate) fn checks(&self) -> &BTreeSet<CheckId> {
        &self.checks
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is what `map` hands over")]
fn key_of<K: Clone, V>(difference: DiffItem<'_, '_, K, V>) -> K {
    match difference {
        DiffItem::Add(key, _)
        | DiffItem::Update { new: (key, _), .. }
        | DiffItem::Remove(key, _) => key.clone(),
    }
}

/// What the catalog has to be told of all that is in scope.
pub(crate) fn diff(
    entry: Option<&Arc<NodeEntry>>,
    stated: &LocalStatement<'_>,
    scope: &SyncScope,
) -> Difference {
    let mut difference = Difference::default();
    if entry.is_none_or(|entry| !is_same_machine(&entry.node, stated.machine)) {
        difference.first = Some(register(stated, Some(stated.machine.clone()), None, Vec::new()));
    }
    let mut checks = differing_checks(entry, stated, scope, &mut difference.outputs);
    let services = scope.services.iter();
    for (id, local) in services.filter_map(|id| stated.local.services.get_key_value(id)) {
        let before = entry.and_then(|entry| entry.services.get(id));
        let theirs = before.filter(|_| !scope.restated.contains(id));
        let theirs = theirs.filter(|_| local.definition.enable_tag_override).map(|it| &it.tags);
        if let Some(tags) = theirs.filter(|tags| **tags != local.definition.tags) {
            let after = ServiceDefinition { tags: tags.clone(), ..(*local.definition).clone() };
            let before = Arc::clone(&local.definition);
            difference.adopted.push(AdoptedTags { before, after: Arc::new(after) });
        }
        let tags = theirs.unwrap_or(&local.definition.tags);
        let service = as_service(&local.definition, tags, before);
        let checks = checks.remove(&Some(id.clone())).unwrap_or_default();
        // The revisions were copied, so whatever else a service gets one day is compared too.
        let is_same = before.is_some_and(|before| before.is_identical(&service));
        if !is_same || !checks.is_empty() {
            let service = (!is_same).then_some(service);
            let mut chunks = chunks(checks).into_iter();
            let beside = chunks.next().unwrap_or_default();
            difference.others.push(register(stated, None, service, beside));
            difference.last.extend(chunks.map(|checks| register(stated, None, None, checks)));
        }
    }
    for checks in checks.into_values().flat_map(chunks) {
        difference.others.push(register(stated, None, None, checks));
    }
    if let Some(entry) = entry {
        difference.others.extend(surplus(entry, stated, scope));
    }
    difference
}

/// The checks that the catalog lacks or has differently, by service.
fn differing_checks(
    entry: Option<&Arc<NodeEntry>>,
    stated: &LocalStatement<'_>,
    scope: &SyncScope,
    outputs: &mut BTreeSet<CheckId>,
) -> BTreeMap<Option<ServiceId>, Vec<CheckRegistration>> {
    let mut checks: BTreeMap<Option<ServiceId>, Vec<CheckRegistration>> = BTreeMap::new();
    for id in &scope.checks {
        let Some(local) = stated.local.checks.get(id) else { continue };
        let state = as_state(local);
        let before = entry.and_then(|entry| entry.checks.get(id));
        match before.map_or(Likeness::Different, |before| compare(before, &state)) {
            Likeness::Same => continue,
            Likeness::OutputDiffers if !stated.outputs_due.contains(id) => {
                outputs.insert(id.clone());
                continue;
            }
            Likeness::OutputDiffers | Likeness::Different => {}
        }
        checks.entry(state.service_id.clone()).or_default().push(state);
    }
    checks
}

/// Checks in the same order, no more in one piece than fit into one Command; a larger one goes alone.
fn chunks(checks: Vec<CheckRegistration>) -> Vec<Vec<CheckRegistration>> {
    let mut chunks: Vec<Vec<CheckRegistration>> = Vec::new();
    let mut room = 0;
    for check in checks {
        let bytes = encoded_bytes(&check);
        match chunks.last_mut() {
            Some(chunk) if bytes <= room => {
                room -= bytes;
                chunk.push(check);
            }
            Some(_) | None => {
                room = SYNC_CHECKS_BYTES_MAX.saturating_sub(bytes);
                chunks.push(vec![check]);
            }
        }
    }
    chunks
}

/// What a check takes in an encoded Command, at most: text is encoded as it is.
fn encoded_bytes(check: &CheckRegistration) -> usize {
    // Only others' registrations state a definition.
    let CheckRegistration { id, name, status: _, notes, output, service_id, kind, definition: _ } =
        check;
    let service_id = service_id.as_ref().map_or(0, |id| id.as_str().len());
    let texts = [id.as_str(), name, notes, output, kind];
    CHECK_FRAME_BYTES + service_id + texts.iter().map(|text| text.len()).sum::<usize>()
}

/// What the catalog has on this node and nobody states.
fn surplus(entry: &NodeEntry, stated: &LocalStatement<'_>, scope: &SyncScope) -> Vec<Command> {
    let local = stated.local;
    let services = scope.services.iter().filter(|id| !local.services.contains_key(*id));
    let services = services.filter_map(|id| entry.services.get(id));
    let services = services.filter(|service| !service.is_leader_managed());
    let services = services.map(|service| DeregistrationTarget::Service(service.id.clone()));
    let checks = scope.checks.iter().filter_map(|id| entry.checks.get(id)).filter(|check| {
        // A check of a service that goes, or of the leader's, goes or stays with it.
        let is_decided = match &check.service {
            Some(service) => !local.services.contains_key(&service.id),
            None => false,
        };
        !check.is_leader_managed() && !is_decided && !local.checks.contains_key(&check.id)
    });
    let checks = checks.map(|check| DeregistrationTarget::Check(check.id.clone()));
    services
        .chain(checks)
        .map(|target| Command::Deregister(Deregistration { node: stated.node.clone(), target }))
        .collect()
}

fn register(
    stated: &LocalStatement<'_>,
    machine: Option<NodeAttributes>,
    service: Option<Service>,
    checks: Vec<CheckRegistration>,
) -> Command {
    let node = stated.node.clone();
    Command::Register(Box::new(Registration { node, node_info: machine, service, checks }))
}

fn is_same_machine(node: &Node, machine: &NodeAttributes) -> bool {
    let NodeAttributes { id, address, tagged_addresses, meta } = machine;
    (id.is_empty() || node.id == *id)
        && node.address == *address
        && node.tagged_addresses == *tagged_addresses
        && node.meta == *meta
}

/// A definition as the catalog would hold it, with these tags.
fn as_service(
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

fn as_state(local: &LocalCheck) -> CheckRegistration {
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
enum Likeness {
    Same,
    /// Only what it printed.
    OutputDiffers,
    Different,
}

fn compare(before: &Check, after: &CheckRegistration) -> Likeness {
    let is_same = before.name == after.name
        && before.status == after.status
        && before.notes == after.notes
        && before.kind == after.kind
        && before.definition == after.definition
        && before.service.as_ref().map(|service| &service.id) == after.service_id.as_ref();
    match (is_same, before.output == after.output) {
        (true, true) => Likeness::Same,
        (true, false) => Likeness::OutputDiffers,
        (false, _) => Likeness::Different,
    }
}

/// Field names, status and lengths of an encoded check, at most.
const CHECK_FRAME_BYTES: usize = 128;

#[cfg(test)]
mod tests;
