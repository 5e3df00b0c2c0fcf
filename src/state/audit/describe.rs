//! Lists the changes that a command asks for, without any data that may be secret.

use std::collections::BTreeSet;

use lictor_base::model::check::{Check, is_maintenance_id};
use lictor_base::model::cluster::enrolment::{JoinToken, Machine};
use lictor_base::model::definition::Probe;
use lictor_base::model::maintenance::{MaintenanceKind, MaintenanceTarget};
use lictor_base::model::marker::ENDING_MAINTENANCE_NAME;
use lictor_base::model::name::{CheckId, NodeName, ServiceId, ServiceName};
use lictor_base::model::report::audit::{AuditCaller, AuditKind, AuditedChange};
use lictor_base::model::uuid_text::UuidText;

use crate::acl::stored::{AclToken, SecretHash};
use crate::acl::{AccessLevel, ClusterResource, RuleSubject};
use crate::audit::AuditCategory;
use crate::catalog::apply::has_node_attributes;
use crate::catalog::command::{
    CheckRegistration, Deregistration, DeregistrationTarget, FailoverAction, Registration,
};
use crate::catalog::operation::TxnOperation;
use crate::catalog::{Catalog, Command};

pub(super) struct DescribedChange {
    pub(super) category: AuditCategory,
    pub(super) change: AuditedChange,
    /// Whether the ID names nothing unless the command succeeds.
    pub(super) is_id_new: bool,
    /// Whether an agent makes such a change by itself, to finish one that has a record. It is then
    /// not recorded, unlike the same change in a request for the catalog.
    pub(super) is_follow_up: bool,
}

/// `catalog` is the state before the command.
pub(super) fn describe_command(catalog: &Catalog, command: &Command) -> Vec<DescribedChange> {
    let cluster =
        |kind, action| DescribedChange::new(AuditCategory::Cluster, unnamed_change(kind, action));
    let query = |action, name: Option<&str>| {
        in_catalog(AuditedChange::new(AuditKind::Query, action, name.unwrap_or_default()))
    };
    vec![match command {
        Command::KvSet(set) => describe_key("set key", set.key.as_bytes()),
        Command::KvAcquire(lock) => describe_key("lock key", lock.key.as_bytes()),
        Command::KvRelease(lock) => describe_key("unlock key", lock.key.as_bytes()),
        Command::KvDelete(delete) => describe_key("delete key", delete.key.as_bytes()),
        Command::KvDeleteTree(it) => describe_key(AuditedChange::DELETE_TREE, it.prefix.as_bytes()),
        Command::KvForget(it) => describe_key("forget old values", it.scope.as_bytes()),
        Command::Transact(transaction) => {
            let operations = transaction.operations.iter();
            return operations.flat_map(|it| describe_operation(catalog, it)).collect();
        }
        Command::Register(it) => return describe_registration(catalog, it, false),
        Command::Welcome(it) => return describe_registration(catalog, it, true),
        Command::Deregister(it) => return describe_deregistration(catalog, it),
        Command::MaintenanceStart(it) => describe_maintenance(catalog, START, &it.target),
        Command::MaintenanceEnd(it) if it.kind == Some(MaintenanceKind::Failover) => {
            describe_maintenance(catalog, "release the hold of", &it.target)
        }
        Command::MaintenanceEnd(it) => describe_maintenance(catalog, END, &it.target),
        Command::Failover(update) => return describe_failover(catalog, &update.action),
        Command::PreparedQueryCreate(it) => query("create query", Some(&it.name)),
        Command::PreparedQueryUpdate(it) => query("update query", Some(&it.name)),
        Command::PreparedQueryDelete(it) => {
            query("delete query", catalog.prepared_query(&it.id).map(|it| it.name.as_str()))
        }
        Command::ZoneUpdate(update) => {
            let names: BTreeSet<_> = update.changes.iter().map(|(name, _)| name).collect();
            let change = |name| AuditedChange::new(AuditKind::Zone, "update records of", name);
            return names.into_iter().map(change).map(in_catalog).collect();
        }
        Command::AclBootstrap(it) => describe_stored_token(catalog, &it.token),
        Command::AclLogin(it) => describe_stored_token(catalog, &it.token),
        Command::AclTokenSet(token) => describe_stored_token(catalog, token),
        Command::AclTokenDelete(it) => describe_deleted_token(catalog, &it.id),
        Command::AclPolicySet(_)
        | Command::AclPolicyDelete(_)
        | Command::AclRoleSet(_)
        | Command::AclRoleDelete(_)
        | Command::AuthMethodSet(_)
        | Command::AuthMethodDelete(_)
        | Command::BindingRuleSet(_)
        | Command::BindingRuleDelete(_) => {
            return Vec::from_iter(describe_permissions(catalog, command));
        }
        Command::JoinTokenCreate(token) => describe_join_token("create join token", Some(token)),
        Command::JoinTokenRevoke(it) => {
            let token = catalog.pki().join_token(&it.secret_hash);
            describe_join_token("revoke join token", token.map(AsRef::as_ref))
        }
        Command::Enrol(it) => describe_machine("enrol machine", &it.node, it.is_server),
        Command::MachineRemove(it) => {
            let is_server = |machine: &Machine| machine.is_server;
            let machine = catalog.pki().machine(&it.node).map(AsRef::as_ref);
            describe_machine("remove machine", &it.node, machine.is_some_and(is_server))
        }
        Command::AuthoritySet(_) => cluster(AuditKind::Ca, "rotate the CA"),
        Command::AutopilotSet(_) => cluster(AuditKind::Server, "configure autopilot"),
        Command::Restore(restore) if restore.revives_tokens => {
            cluster(AuditKind::Snapshot, "restore a snapshot with its deleted tokens")
        }
        Command::Restore(_) => cluster(AuditKind::Snapshot, "restore a snapshot"),
        Command::SessionCreate(_)
        | Command::SessionDestroy(_)
        | Command::UpdateCoordinate(_)
        | Command::KvLossRecord(_)
        | Command::ReapTombstones(_)
        | Command::AclRevocationsRecord(_)
        | Command::StagePart(_)
        | Command::DropStaged(_)
        | Command::DnsSettingsChanged(_)
        | Command::Unknown => return Vec::new(),
    }]
}

/// Describes a command that an agent has sent after an edit of its first check.
pub(super) fn describe_edited_check(
    catalog: &Catalog,
    command: &Command,
) -> Option<DescribedChange> {
    let Registration { node, checks, .. } = command.registrations().next()?;
    let check = checks.first().filter(|it| !is_maintenance_id(it.id.as_str()))?;
    Some(on_check("update check", &check.id, catalog, node, check.service_id.as_ref()))
}

/// Returns the name and the accessor ID of a token, without any secret.
#[must_use]
pub fn describe_token(catalog: &Catalog, token: &AclToken) -> AuditCaller {
    let name = match if token.name.is_empty() { &token.description } else { &token.name } {
        _ if token.is_anonymous() => "anonymous".to_owned(),
        name => catalog.redact_token_text(token, name),
    };
    // The creator of a token may choose its accessor ID.
    let is_secret = |id: &UuidText| {
        id.eq_str(token.secret.as_str())
            || catalog.acl_token_by_secret(SecretHash::from_secret(id.as_str())).is_some()
    };
    AuditCaller { name, accessor: Some(token.accessor.clone()).filter(|id| !is_secret(id)) }
}

impl DescribedChange {
    pub(super) fn new(category: AuditCategory, change: AuditedChange) -> Self {
        Self { category, change, is_id_new: false, is_follow_up: false }
    }
}

fn describe_operation(catalog: &Catalog, operation: &TxnOperation) -> Vec<DescribedChange> {
    let command = match operation {
        TxnOperation::Register { registration, .. } => {
            return describe_registration(catalog, registration, false);
        }
        TxnOperation::Deregister { subject, .. } => {
            Command::Deregister(subject.to_deregistration())
        }
        TxnOperation::KvSet(set) => Command::KvSet(set.clone()),
        TxnOperation::KvAcquire(lock) => Command::KvAcquire(lock.clone()),
        TxnOperation::KvRelease(lock) => Command::KvRelease(lock.clone()),
        TxnOperation::KvDelete(delete) => Command::KvDelete(delete.clone()),
        TxnOperation::KvDeleteTree(tree) => Command::KvDeleteTree(tree.clone()),
        TxnOperation::KvGet { .. }
        | TxnOperation::KvGetOrEmpty { .. }
        | TxnOperation::KvGetTree { .. }
        | TxnOperation::KvCheckIndex { .. }
        | TxnOperation::KvCheckSession { .. }
        | TxnOperation::KvCheckNotExists { .. }
        | TxnOperation::Get { .. }
        | TxnOperation::GetNodeById { .. }
        | TxnOperation::SessionDestroy(_)
        | TxnOperation::Impossible { .. }
        | TxnOperation::Unknown => return Vec::new(),
    };
    describe_command(catalog, &command)
}

fn describe_key(action: &'static str, key: &[u8]) -> DescribedChange {
    DescribedChange::new(AuditCategory::Keys, AuditedChange::new(AuditKind::Key, action, key))
}

/// The checks of a registered instance are part of its record.
fn describe_registration(
    catalog: &Catalog,
    Registration { node, node_info, service, checks }: &Registration,
    skips_node_update: bool,
) -> Vec<DescribedChange> {
    let entry = catalog.node(node.folded());
    let mut changes = Vec::new();
    let is_node_changed = node_info.as_ref().is_some_and(|new| {
        entry.is_none_or(|it| !skips_node_update && !has_node_attributes(&it.node, node, new))
    });
    if is_node_changed || (service.is_none() && checks.is_empty()) {
        changes.push(on_node("register node", "", node, None));
    }
    if let Some(service) = service {
        changes.push(on_node("register instance", service.id.as_str(), node, Some(&service.name)));
    }
    for check in checks {
        let stored = entry.and_then(|it| it.checks.get(&check.id)).map(AsRef::as_ref);
        let owner = check.service_id.as_ref();
        let is_maintenance = is_maintenance_id(check.id.as_str());
        if is_maintenance && let Some(action) = find_maintenance_action(check, stored) {
            changes.push(describe_maintenance(catalog, action, &maintenance_target(node, owner)));
        } else if !is_result(check, stored)
            && service.as_ref().is_none_or(|it| owner != Some(&it.id))
        {
            let change = on_check("register check", &check.id, catalog, node, owner);
            let is_follow_up = is_maintenance && is_ending_step(&check.name, &check.kind);
            changes.push(DescribedChange { is_follow_up, ..change });
        }
    }
    changes
}

/// Returns whether registering a check only reports the result of a probe.
fn is_result(check: &CheckRegistration, stored: Option<&Check>) -> bool {
    let Some(stored) = stored else { return false };
    // No probe decides the status of a reserved check. IDs that differ only in case replace each
    // other, as a withdrawal and a maintenance check do.
    let is_reserved = stored.is_leader_managed() || is_maintenance_id(stored.id.folded());
    let is_same_state = stored.status == check.status && stored.name == check.name;
    stored.id.as_str() == check.id.as_str()
        && stored.service.as_ref().map(|it| &it.id) == check.service_id.as_ref()
        && stored.definition.as_deref() == check.definition.as_deref()
        && (is_same_state || !is_reserved)
}

/// Returns whether a maintenance check with this name and type is the one that excludes an instance
/// until its checks have run again.
fn is_ending_step(name: &str, kind: &str) -> bool {
    name == ENDING_MAINTENANCE_NAME && kind == Probe::Maintenance.kind()
}

/// An agent ends a maintenance in two steps, of which only the first is its caller's.
fn find_maintenance_action(
    check: &CheckRegistration,
    stored: Option<&Check>,
) -> Option<&'static str> {
    let active = stored.filter(|it| it.is_maintenance() && !it.is_ending_maintenance());
    if check.name == ENDING_MAINTENANCE_NAME {
        return active.map(|_| END);
    }
    active.is_none_or(|it| *it.notes != check.notes).then_some(START)
}

fn describe_deregistration(
    catalog: &Catalog,
    Deregistration { node, target }: &Deregistration,
) -> Vec<DescribedChange> {
    vec![match target {
        DeregistrationTarget::Node => return describe_node_removal(catalog, node),
        DeregistrationTarget::Service(id) => {
            let service = find_service_name(catalog, node, id);
            let mut removal = on_node("deregister instance", id.as_str(), node, service);
            removal.change.has_unknown_service = service.is_none();
            removal
        }
        DeregistrationTarget::Check(id) => {
            let stored = catalog.node(node.folded()).and_then(|it| it.checks.get(id));
            let owner = stored.and_then(|it| it.service.as_ref());
            let owner = owner.map(|it| &it.id);
            let mut removal = on_check("deregister check", id, catalog, node, owner);
            match stored {
                Some(it) if it.is_ending_maintenance() => {
                    DescribedChange { is_follow_up: is_ending_step(&it.name, &it.kind), ..removal }
                }
                Some(it) if it.is_maintenance() => {
                    describe_maintenance(catalog, END, &maintenance_target(node, owner))
                }
                Some(_) => removal,
                None => {
                    removal.change.has_unknown_service = true;
                    removal
                }
            }
        }
    }]
}

/// Also lists the node's instances, so that the records of a service include their removal.
fn describe_node_removal(catalog: &Catalog, node: &NodeName) -> Vec<DescribedChange> {
    let services = catalog.node(node.folded()).into_iter().flat_map(|it| it.services.values());
    let removals = services.take(REMOVED_INSTANCES_MAX).map(|service| {
        on_node("deregister instance", service.id.as_str(), node, Some(&service.name))
    });
    removals.chain([on_node("deregister node", "", node, None)]).collect()
}

fn describe_maintenance(
    catalog: &Catalog,
    action: &'static str,
    target: &MaintenanceTarget,
) -> DescribedChange {
    let (name, service) = match target {
        MaintenanceTarget::Node(_) => ("", None),
        MaintenanceTarget::Instance(_, id) => {
            let stored = || catalog.stored_service_of(target);
            (id.as_str(), catalog.registered_service_of(target).or_else(stored))
        }
        MaintenanceTarget::Service(name) => (name.as_str(), Some(name)),
    };
    in_catalog(AuditedChange {
        service: service.cloned(),
        has_unknown_service: service.is_none() && !name.is_empty(),
        node: target.node().cloned(),
        ..AuditedChange::new(AuditKind::Maintenance, action, name)
    })
}

fn maintenance_target(node: &NodeName, instance: Option<&ServiceId>) -> MaintenanceTarget {
    match instance {
        Some(id) => MaintenanceTarget::Instance(node.clone(), id.clone()),
        None => MaintenanceTarget::Node(node.clone()),
    }
}

fn describe_failover(catalog: &Catalog, action: &FailoverAction) -> Vec<DescribedChange> {
    match action {
        FailoverAction::Confirm(name) => {
            let target = MaintenanceTarget::Service(name.clone());
            vec![describe_maintenance(catalog, "confirm the primary of", &target)]
        }
        FailoverAction::Leave(node) => describe_node_removal(catalog, node),
        FailoverAction::Migrate
        | FailoverAction::Review(_)
        | FailoverAction::AwaitStartup(..)
        | FailoverAction::MarkUnconfirmed
        | FailoverAction::TakeOver(..) => Vec::new(),
    }
}

fn describe_stored_token(catalog: &Catalog, token: &AclToken) -> DescribedChange {
    let stored = catalog.acl_token(&token.accessor);
    let is_management = can_write_acl(catalog, token)
        || stored.as_ref().is_some_and(|it| can_write_acl(catalog, it));
    let action = match (&stored, is_management) {
        (None, false) => "create token",
        (None, true) => "create management token",
        (Some(_), false) => "update token",
        (Some(_), true) => "update management token",
    };
    let described = describe_token_change(catalog, action, token, is_management);
    DescribedChange { is_id_new: stored.is_none(), ..described }
}

fn describe_deleted_token(catalog: &Catalog, accessor: &UuidText) -> DescribedChange {
    match catalog.acl_token(accessor) {
        Some(token) if can_write_acl(catalog, &token) => {
            describe_token_change(catalog, "delete management token", &token, true)
        }
        Some(token) => describe_token_change(catalog, "delete token", &token, false),
        None => {
            let change = unnamed_change(AuditKind::Acl, "delete a token that does not exist");
            DescribedChange::new(AuditCategory::Tokens, change)
        }
    }
}

fn describe_token_change(
    catalog: &Catalog,
    action: &'static str,
    token: &AclToken,
    is_management: bool,
) -> DescribedChange {
    let category = match (is_management, token.expires) {
        (false, _) => AuditCategory::Tokens,
        (true, Some(_)) => AuditCategory::ShortLivedManagement,
        (true, None) => AuditCategory::Management,
    };
    let AuditCaller { name, accessor } = describe_token(catalog, token);
    let change = AuditedChange { id: accessor, ..AuditedChange::new(AuditKind::Acl, action, name) };
    DescribedChange::new(category, change)
}

/// A token with `acl:write` can obtain every other permission.
fn can_write_acl(catalog: &Catalog, token: &AclToken) -> bool {
    let grants = catalog.grants_for_token(token);
    let mut rules = grants.policies.iter().flat_map(|it| &it.rules).chain(&grants.rules);
    let subject = RuleSubject::ClusterWide(ClusterResource::Acl);
    grants.is_management || rules.any(|it| it.subject == subject && it.access == AccessLevel::Write)
}

fn describe_permissions(catalog: &Catalog, command: &Command) -> Option<DescribedChange> {
    let set = |exists, [create, update]: [&'static str; 2], name: &str, id: Option<&UuidText>| {
        (if exists { update } else { create }, Some((name.to_owned(), id.cloned())), !exists)
    };
    let (action, target, is_id_new) = match command {
        Command::AclPolicySet(it) => {
            let exists = catalog.acl_policy(&it.id).is_some();
            set(exists, ["create policy", "update policy"], &it.name, Some(&it.id))
        }
        Command::AclRoleSet(it) => {
            let exists = catalog.acl_role(&it.id).is_some();
            set(exists, ["create role", "update role"], &it.name, Some(&it.id))
        }
        Command::AuthMethodSet(it) => {
            let exists = catalog.auth_method(&it.name).is_some();
            set(exists, ["create auth method", "update auth method"], &it.name, None)
        }
        Command::BindingRuleSet(it) => {
            let actions = ["create binding rule of", "update binding rule of"];
            set(catalog.binding_rule(&it.id).is_some(), actions, &it.method, Some(&it.id))
        }
        Command::AclPolicyDelete(it) => {
            let stored = catalog.acl_policy(&it.id);
            ("delete policy", stored.map(|it| (it.name.clone(), Some(it.id.clone()))), false)
        }
        Command::AclRoleDelete(it) => {
            let stored = catalog.acl_role(&it.id);
            ("delete role", stored.map(|it| (it.name.clone(), Some(it.id.clone()))), false)
        }
        Command::AuthMethodDelete(it) => {
            let stored = catalog.auth_method(&it.name);
            ("delete auth method", stored.map(|it| (it.name.clone(), None)), false)
        }
        Command::BindingRuleDelete(it) => {
            let stored = catalog.binding_rule(&it.id);
            let target = stored.map(|it| (it.method.clone(), Some(it.id.clone())));
            ("delete binding rule of", target, false)
        }
        _ => return None,
    };
    let change = match target {
        Some((name, id)) => {
            AuditedChange { id, ..AuditedChange::new(AuditKind::Acl, action, name) }
        }
        None => unnamed_change(AuditKind::Acl, "delete an ACL object that does not exist"),
    };
    Some(DescribedChange { is_id_new, ..DescribedChange::new(AuditCategory::Policies, change) })
}

fn describe_join_token(action: &'static str, token: Option<&JoinToken>) -> DescribedChange {
    let id = token.map_or_default(JoinToken::id);
    let category = enrolment_category(token.is_some_and(|it| it.is_server));
    DescribedChange::new(category, AuditedChange::new(AuditKind::Enrolment, action, id))
}

fn describe_machine(action: &'static str, node: &NodeName, is_server: bool) -> DescribedChange {
    let change = unnamed_change(AuditKind::Enrolment, action);
    let change = AuditedChange { node: Some(node.clone()), ..change };
    DescribedChange::new(enrolment_category(is_server), change)
}

/// Autoscaling enrols client agents all day.
fn enrolment_category(is_server: bool) -> AuditCategory {
    if is_server { AuditCategory::Cluster } else { AuditCategory::Tokens }
}

fn find_service_name<'a>(
    catalog: &'a Catalog,
    node: &NodeName,
    id: &ServiceId,
) -> Option<&'a ServiceName> {
    Some(&catalog.node(node.folded())?.services.get(id)?.name)
}

/// Describes a change of the check `id`, which belongs to the instance `owner` or else to the node.
fn on_check(
    action: &'static str,
    id: &CheckId,
    catalog: &Catalog,
    node: &NodeName,
    owner: Option<&ServiceId>,
) -> DescribedChange {
    let service = owner.and_then(|owner| find_service_name(catalog, node, owner));
    let mut described = on_node(action, id.as_str(), node, service);
    described.change.has_unknown_service = owner.is_some() && service.is_none();
    described
}

fn on_node(
    action: &'static str,
    target: &str,
    node: &NodeName,
    service: Option<&ServiceName>,
) -> DescribedChange {
    let change = AuditedChange::new(AuditKind::Registration, action, target);
    in_catalog(AuditedChange { node: Some(node.clone()), service: service.cloned(), ..change })
}

fn in_catalog(change: AuditedChange) -> DescribedChange {
    DescribedChange::new(AuditCategory::Catalog, change)
}

fn unnamed_change(kind: AuditKind, action: &'static str) -> AuditedChange {
    AuditedChange::new(kind, action, "")
}

/// The node of a Kubernetes cluster may have 100,000 instances.
const REMOVED_INSTANCES_MAX: usize = 100;

const START: &str = "start maintenance of";

const END: &str = "end maintenance of";
