//! Implements anti-entropy: compares the local services and checks with the node's catalog entry,
//! and plans the commands that [`task`] proposes.
//!
//! The agent is authoritative for its node, with some exceptions. The servers own `serfHealth`, the
//! service `consul` and the checks of cluster maintenance, unless the agent registers its own.
//! For the tags of a service with
//! `enable_tag_override`, the last writer wins: re-registering the service counts as a write, but a
//! sync does not. The agent adopts tags written by other clients into its own definition.
//!
//! The commands of a plan are independent of each other, except for the order that [`SyncPlan`]
//! describes.
//!
//! The checks in one command total at most [`SYNC_CHECKS_BYTES_MAX`]. If many checks change at once
//! or have large output, they are split across several commands.

pub(crate) mod task;

mod propose;

mod timer;

mod repair;

mod deferral;

pub(crate) mod foreign;

pub(crate) mod log;

mod preview;

mod lag;

mod withdrawal;

mod startup;

mod principal;

pub(crate) mod withhold;

pub(crate) mod refusals;

pub(crate) mod removed;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lictor_base::model::check::Check;
use lictor_base::model::definition::ServiceDefinition;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::SYNC_CHECKS_BYTES_MAX;
use lictor_base::model::name::{CheckId, NodeName, ServiceId, Tag};
use lictor_base::model::node::Node;
use lictor_base::model::service::Service;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::{
    CheckRegistration, Deregistration, DeregistrationTarget, NodeAttributes, Registration,
};
use lictor_state::catalog::diff::diff_maps;
use lictor_state::catalog::state::NodeEntry;

use crate::lifecycle::Phase;
use crate::maintenance::is_service_maintenance_check;
use crate::sync::withhold::{
    RemovalFilter, awaits_new_address, is_registration_withheld, mark_retained_result,
};
use crate::{DefinitionSource, LocalCheck, LocalView};

/// The local state that the catalog should match.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DesiredState<'a> {
    pub(crate) node: &'a NodeName,
    pub(crate) node_info: &'a NodeAttributes,
    pub(crate) local: &'a LocalView,
    /// Checks whose changed output has been deferred long enough and must be synced now, even if
    /// their status is unchanged.
    pub(crate) outputs_due: &'a BTreeSet<CheckId>,
    pub(crate) marks: FileMarks,
}

/// Whether the marks of the services and checks from files cause writes. Every write includes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileMarks {
    /// A server ignores the marks, so writing them again would not end a difference.
    Ignore,
    Compare,
    /// The last such server has been upgraded. It lacks the marks even if the agent's view has them.
    Rewrite,
}

/// The commands that bring the catalog in sync with the local state.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct SyncPlan {
    /// Registers the node if it is missing or differs. Must be applied before the other commands.
    pub(crate) node_registration: Option<Command>,
    /// The primaries for which the agent asks the standbys to wait, before it proposes `commands`.
    pub(crate) awaited_primaries: BTreeSet<ServiceId>,
    /// Service and check updates. Critical node checks go first, and the others in any order.
    pub(crate) commands: Vec<Command>,
    /// Registers the checks that did not fit into their service's command, and removes checks. Must
    /// be applied after `commands`, so that maintenance ends only once the new results are stored.
    pub(crate) final_commands: Vec<Command>,
    /// Checks that differ only in their output. Their sync is deferred by `check_update_interval`.
    pub(crate) deferred_outputs: BTreeSet<CheckId>,
    /// Services whose tags were overridden in the catalog, and must be updated locally.
    pub(crate) adopted: Vec<AdoptedTags>,
}

impl SyncPlan {
    fn checks_mut(&mut self) -> impl Iterator<Item = &mut CheckRegistration> {
        let commands = self.commands.iter_mut().chain(&mut self.final_commands);
        commands.flat_map(Command::registrations_mut).flat_map(|it| &mut it.checks)
    }
}

/// A service whose tags another client changed in the catalog, as `enable_tag_override` allows.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct AdoptedTags {
    /// The local service definition at the time the sync was planned. The tags are replaced only if
    /// the service still has this definition, so that a later re-registration is not overwritten.
    pub(crate) before: Arc<ServiceDefinition>,
    /// The local definition with the catalog's tags.
    pub(crate) after: Arc<ServiceDefinition>,
}

/// The services and checks that one sync compares with the catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SyncScope {
    services: BTreeSet<ServiceId>,
    checks: BTreeSet<CheckId>,
    /// Services that were registered again on this agent and have not been synced successfully
    /// since. Their local tags overwrite those in the catalog even if `enable_tag_override` is set.
    reregistered: BTreeSet<ServiceId>,
    /// Failing checks that are written even if they are unchanged, because they have a new grace.
    restarted: BTreeSet<CheckId>,
}

impl SyncScope {
    /// Selects every service and check in the node's catalog entry or in the local view.
    pub(crate) fn all_services_and_checks(
        entry: Option<&Arc<NodeEntry>>,
        local: &LocalView,
    ) -> Self {
        let entry = entry.into_iter();
        let services = entry.clone().flat_map(|entry| entry.services.keys());
        let checks = entry.flat_map(|entry| entry.checks.keys());
        Self {
            services: services.chain(local.services.keys()).cloned().collect(),
            checks: checks.chain(local.checks.keys()).cloned().collect(),
            ..Self::default()
        }
    }

    /// Selects the services and checks that changed locally or in the catalog. The cost is
    /// proportional to the number of changes.
    pub(crate) fn from_changes(
        before: (&NodeEntry, &LocalView),
        after: (&NodeEntry, &LocalView),
    ) -> Self {
        let mut scope = Self::default();
        scope
            .services
            .extend(diff_maps(&before.0.services, &after.0.services).map(|it| it.0.clone()));
        scope
            .services
            .extend(diff_maps(&before.1.services, &after.1.services).map(|it| it.0.clone()));
        scope.checks.extend(diff_maps(&before.0.checks, &after.0.checks).map(|it| it.0.clone()));
        scope.checks.extend(diff_maps(&before.1.checks, &after.1.checks).map(|it| it.0.clone()));
        scope
    }

    /// Marks the services that differ between two local views as re-registered.
    pub(crate) fn mark_reregistered_services(&mut self, before: &LocalView, after: &LocalView) {
        self.reregistered
            .extend(diff_maps(&before.services, &after.services).map(|it| it.0.clone()));
    }

    pub(crate) fn mark_restarted_checks(&mut self, before: &LocalView, after: &LocalView) {
        let restarted = diff_maps(&before.checks, &after.checks).filter(|(_, old, new)| {
            old.zip(*new)
                .is_some_and(|(old, new)| new.is_retrying() && new.life.has_new_grace(old.life))
        });
        self.restarted.extend(restarted.map(|it| it.0.clone()));
    }

    /// Copies the marks of `scope` for the services and checks of `self`. If a write fails, its retry
    /// then still prefers the local tags to those in the catalog, and still renews the grace.
    pub(crate) fn copy_marks_from(&mut self, scope: &Self) {
        self.reregistered = self.services.intersection(&scope.reregistered).cloned().collect();
        self.restarted = self.checks.intersection(&scope.restarted).cloned().collect();
    }

    /// Clears the set of locally re-registered services after a successful sync, so that tags
    /// overridden in the catalog take precedence again.
    pub(crate) fn clear_reregistered_services(&mut self, local: &LocalView) {
        let unwritten = self.moved_services(local);
        self.reregistered.retain(|id| unwritten.contains(id));
    }

    /// Selects the checks of `scope` that only the catalog has. The command that removes one may name
    /// only its service, and becomes obsolete if that service is registered again. Also selects the
    /// pending checks, which must accompany their service if it is registered before their result.
    pub(crate) fn add_unsettled_checks(
        &mut self,
        scope: &Self,
        entry: &NodeEntry,
        local: &LocalView,
    ) {
        let moved = scope.moved_services(local);
        let is_unsettled = |id: &&CheckId| match local.checks.get(*id) {
            Some(check) => check.life.is_pending() || awaits_new_address(check, &moved),
            None => entry.checks.contains_key(*id),
        };
        self.checks.extend(scope.checks.iter().filter(is_unsettled).cloned());
        self.services.extend(moved.into_iter().cloned());
    }

    /// Returns the services whose new address briefly waits for a check of this scope.
    fn moved_services<'a>(&self, local: &'a LocalView) -> BTreeSet<&'a ServiceId> {
        withhold::find_moved_services(self.checks.iter().filter_map(|id| local.checks.get(id)))
    }

    pub(crate) fn from_checks(checks: &BTreeSet<CheckId>) -> Self {
        Self { checks: checks.clone(), ..Self::default() }
    }

    /// Selects the services and checks that `commands` register or deregister.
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
        self.restarted.extend(other.restarted);
    }

    pub(crate) fn checks(&self) -> &BTreeSet<CheckId> {
        &self.checks
    }
}

/// Plans the commands that sync the services and checks in `scope` to the catalog.
pub(crate) fn plan_sync(
    entry: Option<&Arc<NodeEntry>>,
    desired: &DesiredState<'_>,
    scope: &SyncScope,
) -> SyncPlan {
    let mut diff = SyncPlan::default();
    let mut node_info =
        desired.local.moved_node_info.as_deref().unwrap_or(desired.node_info).clone();
    node_info.meta.extend(desired.local.node_meta.as_ref().clone());
    if entry.is_none_or(|entry| !has_same_node_info(&entry.node, &node_info)) {
        diff.node_registration =
            Some(build_register_command(desired, Some(node_info), None, Vec::new()));
    }
    let services = scope.services.iter();
    let moved = scope.moved_services(desired.local);
    let mut checks =
        collect_differing_checks(entry, desired, scope, &moved, &mut diff.deferred_outputs);
    for (id, local) in services.filter_map(|id| desired.local.services.get_key_value(id)) {
        let before = entry.and_then(|entry| entry.services.get(id));
        let keeps_tags = local.definition.enable_tag_override && !scope.reregistered.contains(id);
        let catalog_tags = if keeps_tags { before.map(|it| &it.tags) } else { None };
        if let Some(tags) = catalog_tags.filter(|tags| **tags != local.definition.tags) {
            let after = ServiceDefinition { tags: tags.clone(), ..(*local.definition).clone() };
            let before = Arc::clone(&local.definition);
            diff.adopted.push(AdoptedTags { before, after: Arc::new(after) });
        }
        let tags = catalog_tags.unwrap_or(&local.definition.tags);
        let mut service = to_catalog_service(&local.definition, tags, before);
        service.locality = service.locality.or_else(|| desired.node_info.locality.clone());
        let mark = Some(local.origin == DefinitionSource::File);
        service.is_from_file = before.and_then(|before| before.is_from_file);
        // `service` has the same create and modify revisions as the catalog's entry, so the two
        // structs can be compared as a whole, including any fields that are added later.
        let is_same = before.is_some_and(|before| before.eq_case_sensitive(&service))
            && match desired.marks {
                FileMarks::Ignore => true,
                FileMarks::Compare => service.is_from_file == mark,
                FileMarks::Rewrite => false,
            };
        service.is_from_file = mark;
        let is_existing = before.is_some_and(|before| before.name == service.name);
        if is_same || (is_existing && moved.contains(id)) {
            continue;
        }
        // The checks share the service's command, so that a new instance is never healthy without
        // them. Maintenance of an existing one must take effect even if that command is denied.
        let (separate, own) =
            checks.remove(&Some(id.clone())).into_iter().flatten().partition(|check| {
                is_existing && is_service_maintenance_check(desired.local, &check.id)
            });
        checks.insert(Some(id.clone()), separate);
        let mut chunks = split_checks_by_command_size(own).into_iter();
        let first_chunk = chunks.next().unwrap_or_default();
        diff.commands.push(build_register_command(desired, None, Some(service), first_chunk));
        diff.final_commands
            .extend(chunks.map(|checks| build_register_command(desired, None, None, checks)));
    }
    for checks in group_by_token(desired.local, checks.into_values().flatten()) {
        let chunks = split_checks_by_command_size(checks).into_iter();
        diff.commands
            .extend(chunks.map(|checks| build_register_command(desired, None, None, checks)));
    }
    if let Some(entry) = entry {
        plan_deregistrations(entry, desired, scope, &mut diff);
    }
    diff
}

/// Returns the checks that are missing or different in the catalog, grouped by service. Checks
/// whose output sync is deferred are added to `outputs` instead.
fn collect_differing_checks(
    entry: Option<&Arc<NodeEntry>>,
    desired: &DesiredState<'_>,
    scope: &SyncScope,
    moved: &BTreeSet<&ServiceId>,
    outputs: &mut BTreeSet<CheckId>,
) -> BTreeMap<Option<ServiceId>, Vec<CheckRegistration>> {
    let mut checks: BTreeMap<Option<ServiceId>, Vec<CheckRegistration>> = BTreeMap::new();
    for id in &scope.checks {
        let Some(local) = desired.local.checks.get(id) else { continue };
        let before = entry.and_then(|entry| entry.checks.get(id));
        let is_withheld =
            entry.is_some_and(|entry| is_registration_withheld(local, entry, desired.local, moved));
        let state = if is_withheld {
            let is_retained = awaits_new_address(local, moved);
            let before = before.filter(|it| {
                is_retained
                    && it.service.as_ref().map(|it| &it.id) == local.definition.service_id.as_ref()
            });
            before.and_then(|before| mark_retained_result(before))
        } else {
            Some(to_check_registration(local))
        };
        let Some(state) = state else { continue };
        let needs_mark = |before: &Check| match desired.marks {
            FileMarks::Ignore => false,
            FileMarks::Compare => before.is_from_file != state.is_from_file,
            FileMarks::Rewrite => before.is_from_file || state.is_from_file,
        };
        let comparison = before.filter(|before| !needs_mark(before));
        let comparison = comparison.map(|before| compare_check(before, &state, scope));
        match comparison.unwrap_or(CheckComparison::Different) {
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

/// Groups the checks that may share a command, because they are written with the same token.
fn group_by_token(
    local: &LocalView,
    checks: impl Iterator<Item = CheckRegistration>,
) -> impl Iterator<Item = Vec<CheckRegistration>> {
    let mut groups: BTreeMap<_, Vec<CheckRegistration>> = BTreeMap::new();
    for check in checks {
        let definition = local.checks.get(&check.id).map(|it| &it.definition);
        let token = definition.map(|it| &it.token);
        let key = (check.service_id.clone(), is_service_maintenance_check(local, &check.id), token);
        groups.entry(key).or_default().push(check);
    }
    groups.into_values()
}

/// Splits checks, in order, into chunks that each fit into one command. An oversized check gets its
/// own chunk.
fn split_checks_by_command_size(checks: Vec<CheckRegistration>) -> Vec<Vec<CheckRegistration>> {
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

/// Returns an upper bound on the encoded size of a check. Strings are encoded without escaping.
fn encoded_size_max(check: &CheckRegistration) -> usize {
    // `definition` is ignored because the agent never sets it; only external registrations do.
    let CheckRegistration {
        id,
        name,
        status: _,
        notes,
        output,
        service_id,
        kind,
        definition: _,
        has_passed: _,
        has_result: _,
        is_retrying: _,
        awaits_new_address: _,
        grace: _,
        mirrors_maintenance: _,
        is_from_file: _,
        settings,
    } = check;
    let service_id = service_id.as_ref().map_or(0, |id| id.as_str().len());
    let texts = [id.as_str(), name, notes, output, kind];
    let settings = settings.as_ref();
    let settings =
        settings.map_or(0, |it| SETTINGS_FRAME_BYTES + it.interval.len() + it.timeout.len());
    CHECK_FRAME_BYTES + service_id + settings + texts.iter().map(|text| text.len()).sum::<usize>()
}

/// Adds commands that deregister the node's catalog entries that are not registered locally.
fn plan_deregistrations(
    entry: &NodeEntry,
    desired: &DesiredState<'_>,
    scope: &SyncScope,
    plan: &mut SyncPlan,
) {
    let local = desired.local;
    let services = scope.services.iter().filter(|id| !local.services.contains_key(*id));
    let services = services.filter_map(|id| entry.services.get(id));
    let services = services.filter(|service| !service.is_leader_managed());
    let services = services.map(|service| DeregistrationTarget::Service(service.id.clone()));
    let checks = scope.checks.iter().filter_map(|id| entry.checks.get(id)).filter(|check| {
        // Do not deregister a check separately if its service is not registered locally. Either the
        // service is deregistered above, which also removes its checks, or the leader manages the
        // service, and its checks must stay.
        let is_removed_with_service = match &check.service {
            Some(service) => !local.services.contains_key(&service.id),
            None => false,
        };
        !check.is_leader_managed()
            && !check.is_cluster_maintenance()
            && !is_removed_with_service
            && !local.checks.contains_key(&check.id)
            && !withdrawal::is_needed_withdrawal(check, entry, local)
    });
    let remove =
        |target| Command::Deregister(Deregistration { node: desired.node.clone(), target });
    plan.commands.extend(services.map(remove));
    let filter = RemovalFilter::new(local);
    let mut ends_node_maintenance = false;
    for check in checks {
        if filter.is_needed_for_old_address(check) {
            let marked = mark_retained_result(check).filter(|_| !check.awaits_new_address);
            plan.commands
                .extend(marked.map(|it| build_register_command(desired, None, None, vec![it])));
            continue;
        }
        if filter.is_withheld(check) {
            continue;
        }
        ends_node_maintenance |= check.is_maintenance() && check.service.is_none();
        plan.final_commands.push(remove(DeregistrationTarget::Check(check.id.clone())));
    }
    let mut own = scope.checks.iter().filter_map(|id| local.checks.get(id));
    if ends_node_maintenance || own.any(|check| check.life.phase == Phase::Returning) {
        let checks = filter.plan_ending_maintenance(entry, ends_node_maintenance).into_iter();
        plan.commands
            .extend(checks.map(|it| build_register_command(desired, None, None, vec![it])));
    }
}

fn build_register_command(
    desired: &DesiredState<'_>,
    node_info: Option<NodeAttributes>,
    service: Option<Service>,
    checks: Vec<CheckRegistration>,
) -> Command {
    let node = desired.node.clone();
    Command::Register(Box::new(Registration { node, node_info, service, checks }))
}

fn has_same_node_info(node: &Node, node_info: &NodeAttributes) -> bool {
    let NodeAttributes { id, address, tagged_addresses, meta, locality } = node_info;
    (id.is_empty() || node.id == *id)
        && node.address == *address
        && node.tagged_addresses == *tagged_addresses
        && node.meta == *meta
        && node.locality == *locality
}

/// Converts a local service definition to a catalog `Service` with the given `tags`. The create and
/// modify revisions are copied from `before`, the existing catalog entry.
fn to_catalog_service(
    definition: &ServiceDefinition,
    tags: &[Tag],
    before: Option<&Arc<Service>>,
) -> Service {
    Service {
        tags: tags.into(),
        create_revision: before.map_or_default(|before| before.create_revision),
        modify_revision: before.map_or_default(|before| before.modify_revision),
        ..definition.to_service()
    }
}

fn to_check_registration(local: &LocalCheck) -> CheckRegistration {
    let definition = &local.definition;
    let status = if local.life.is_pending() { HealthStatus::Critical } else { local.status };
    let looks_new = local.awaits_first_result()
        || local.life.phase == Phase::Returning
        || (status == HealthStatus::Critical
            && !local.has_passed_before
            && local.output.is_empty());
    CheckRegistration {
        id: definition.id.clone(),
        name: definition.name.clone(),
        status,
        notes: definition.notes.clone(),
        output: local.output.clone(),
        service_id: definition.service_id.clone(),
        kind: definition.probe.kind().to_owned(),
        definition: None,
        has_passed: local.has_passed_before.then_some(true),
        has_result: looks_new.then_some(local.life.phase == Phase::Settled),
        is_retrying: local.is_retrying(),
        awaits_new_address: false,
        grace: None,
        mirrors_maintenance: local.life.mirrors_maintenance
            && definition.probe.alias_target().is_some(),
        is_from_file: local.origin == DefinitionSource::File,
        settings: definition.probe.check_settings(),
    }
}

/// The result of comparing a check in the catalog with the local one.
enum CheckComparison {
    Same,
    /// Only the output differs.
    OutputDiffers,
    Different,
}

fn compare_check(before: &Check, after: &CheckRegistration, scope: &SyncScope) -> CheckComparison {
    let is_same = before.name == after.name
        && before.status == after.status
        && before.notes == after.notes
        && before.kind == after.kind
        && before.definition == after.definition
        && before.settings == after.settings
        && before.has_result == after.has_result
        && before.retrying_since.is_some() == after.is_retrying
        && before.awaits_new_address == after.awaits_new_address
        && before.mirrors_maintenance == after.mirrors_maintenance
        && !scope.restarted.contains(&after.id)
        && before.service.as_ref().map(|service| &service.id) == after.service_id.as_ref()
        && (after.has_passed.is_none() || before.has_passed());
    match (is_same, before.output == after.output) {
        (true, true) => CheckComparison::Same,
        (true, false) => CheckComparison::OutputDiffers,
        (false, _) => CheckComparison::Different,
    }
}

/// Upper bound on the encoded size of a check's field names, status and length prefixes.
const CHECK_FRAME_BYTES: usize = 208;

/// Upper bound on the encoded size of a check's settings, without the interval and the timeout.
const SETTINGS_FRAME_BYTES: usize = 64;

#[cfg(test)]
mod tests;
