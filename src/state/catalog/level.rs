//! Versions the set of Raft commands, so that servers of different lictor releases apply the log
//! identically.
//!
//! A release that adds a command or a field, or changes the effect of one, defines a new
//! `CommandLevel`. The leader proposes a command only if every server of known version supports
//! the level that the command requires.

use lictor_base::model::health::HealthStatus;
use lictor_base::model::maintenance::MaintenanceKind;
use serde::{Deserialize, Serialize};

use crate::catalog::command::{
    CommitRestore, Deregistration, FailoverAction, FailoverUpdate, Registration,
};
use crate::catalog::fields::{FieldFallback, VersionedField};
use crate::catalog::operation::TxnOperation;
use crate::catalog::{Command, legacy};

/// The version of the command set. A server supports the commands of its own level and of all lower
/// levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CommandLevel(pub u32);

impl CommandLevel {
    /// The original command set.
    pub const BASE: Self = Self(1);
    /// Adds dynamic zones.
    pub const ZONES: Self = Self(2);
    /// Preserves the letter case of names in dynamic records.
    pub const RECORD_CASE: Self = Self(3);
    /// Adds the fields by which DNS selects instances: priority, locality, named ports, and whether
    /// a critical check has passed before.
    pub const SELECTION: Self = Self(4);
    /// Adds the cluster CA, join tokens and machines.
    pub const ENROLMENT: Self = Self(5);
    /// Adds the fields of Consul 1.9 and later in checks, services, prepared queries and ACLs, and
    /// session checks.
    pub const EXTENDED_FIELDS: Self = Self(6);
    /// Adds maintenance that the cluster stores, and `failback`.
    pub const MAINTENANCE: Self = Self(7);
    /// Adds failover records, shared maintenance, and the rerun of checks when maintenance ends.
    pub const FAILOVER: Self = Self(8);
    /// Adds whether a new check has had a result.
    pub const FIRST_RESULT: Self = Self(9);
    /// Adds the wait for a primary whose agent has left, and the deletion of a failover record.
    pub const TAKEOVER: Self = Self(10);
    /// Adds the grace of a starting primary's checks, aliases of maintenance, the maintenance of a
    /// departed primary, and whether a starting check has failed a run.
    pub const GRACE: Self = Self(11);
    /// Adds the records of removed tokens and of initial management secrets.
    pub const REVOCATIONS: Self = Self(12);
    /// Adds the choice between ending a maintenance and a hold, and the source of a restore.
    pub const SAFEGUARDS: Self = Self(13);
    /// The highest command set version that this build supports.
    pub const CURRENT: Self = Self::SAFEGUARDS;
}

impl Command {
    /// Returns whether the history of services needs the command's source.
    #[must_use]
    pub fn can_change_services(&self) -> bool {
        matches!(
            self,
            Self::Register(_)
                | Self::Welcome(_)
                | Self::Deregister(_)
                | Self::Transact(_)
                | Self::Restore(_)
                | Self::MachineRemove(_)
                | Self::MaintenanceStart(_)
                | Self::MaintenanceEnd(_)
                | Self::Failover(_)
        )
    }

    /// Returns the lowest command set version that a server must support to apply this command
    /// correctly.
    #[must_use]
    pub fn required_command_set_version(&self) -> CommandLevel {
        if matches!(self, Self::Restore(restore) if restore.source.is_some()) {
            return CommandLevel::SAFEGUARDS;
        }
        let level = self.log_entry_level().max(legacy::restored_checks_level(self));
        self.versioned_fields().map(|field| field.level).fold(level, Ord::max)
    }

    /// Returns the level below which a server must stop at this command in its Raft log.
    ///
    /// It disregards the fields with `FieldFallback::Ignore`, which every cluster writes. A single
    /// check would otherwise prevent the rollback of a server. On a server that ignores them, the
    /// SOA serial and the indexes of blocking queries can be lower until the next change, but no
    /// command has a different result.
    #[must_use]
    pub fn log_entry_level(&self) -> CommandLevel {
        let fields = self.versioned_fields().filter(|it| it.fallback != FieldFallback::Ignore);
        fields.map(|field| field.level).fold(self.level_without_registrations(), Ord::max)
    }

    fn level_without_registrations(&self) -> CommandLevel {
        match self {
            _ if legacy::is_extended_command(self) => CommandLevel::EXTENDED_FIELDS,
            Self::AclRevocationsRecord(_) => CommandLevel::REVOCATIONS,
            Self::AuthoritySet(_)
            | Self::JoinTokenCreate(_)
            | Self::JoinTokenRevoke(_)
            | Self::Enrol(_)
            | Self::MachineRemove(_) => CommandLevel::ENROLMENT,
            Self::Failover(FailoverUpdate {
                action: FailoverAction::Leave(_) | FailoverAction::TakeOver(..),
            }) => CommandLevel::TAKEOVER,
            Self::MaintenanceEnd(end) if end.kind.is_some() => CommandLevel::SAFEGUARDS,
            Self::MaintenanceEnd(end) if end.deletes_unused_record => CommandLevel::TAKEOVER,
            Self::Failover(_) => CommandLevel::FAILOVER,
            Self::Restore(restore) if restore.has_failovers => {
                restore.level.into_iter().fold(CommandLevel::FAILOVER, Ord::max)
            }
            Self::MaintenanceStart(start) if start.accepts_departed => CommandLevel::GRACE,
            Self::MaintenanceStart(start) if start.keeps_later_end => CommandLevel::FAILOVER,
            Self::MaintenanceEnd(end) if end.awaits_checks => CommandLevel::FAILOVER,
            Self::MaintenanceStart(_) | Self::MaintenanceEnd(_) => CommandLevel::MAINTENANCE,
            Self::Restore(CommitRestore { level: Some(level), .. }) => *level,
            Self::Restore(restore) if restore.has_selection_fields => CommandLevel::SELECTION,
            Self::ZoneUpdate(update) if legacy::has_record_case(update) => {
                CommandLevel::RECORD_CASE
            }
            // `StagePart` and `Restore` require `ZONES` too, because the backup that they restore
            // may contain dynamic zones.
            Self::ZoneUpdate(_)
            | Self::DnsSettingsChanged(_)
            | Self::StagePart(_)
            | Self::Restore(_) => CommandLevel::ZONES,
            Self::Register(_)
            | Self::Welcome(_)
            | Self::Deregister(_)
            | Self::KvSet(_)
            | Self::KvAcquire(_)
            | Self::KvRelease(_)
            | Self::KvDelete(_)
            | Self::KvDeleteTree(_)
            | Self::SessionCreate(_)
            | Self::SessionDestroy(_)
            | Self::Transact(_)
            | Self::ReapTombstones(_)
            | Self::UpdateCoordinate(_)
            | Self::AutopilotSet(_)
            | Self::DropStaged(_)
            | Self::PreparedQueryCreate(_)
            | Self::PreparedQueryUpdate(_)
            | Self::PreparedQueryDelete(_)
            | Self::AclBootstrap(_)
            | Self::AclTokenSet(_)
            | Self::AclLogin(_)
            | Self::AclTokenDelete(_)
            | Self::AclPolicySet(_)
            | Self::AclPolicyDelete(_)
            | Self::AclRoleSet(_)
            | Self::AclRoleDelete(_)
            | Self::AuthMethodSet(_)
            | Self::AuthMethodDelete(_)
            | Self::BindingRuleSet(_)
            | Self::BindingRuleDelete(_)
            | Self::Unknown => CommandLevel::BASE,
        }
    }

    /// Rewrites the command for servers that only support command set version `level`, by dropping
    /// newer optional fields. Returns `None` if that version lacks the command or an essential
    /// field. This keeps writes working during a rolling upgrade.
    #[must_use]
    pub fn downgrade_to_command_set_version(&self, level: CommandLevel) -> Option<Self> {
        let mut command = self.clone();
        legacy::downgrade(&mut command, level);
        if let Self::MaintenanceStart(start) = &mut command {
            start.accepts_departed &= CommandLevel::GRACE <= level;
        }
        match &mut command {
            _ if CommandLevel::SAFEGUARDS <= level => {}
            // Without a kind, the command prefers the maintenance, which the API has just found.
            Self::MaintenanceEnd(end) if end.kind == Some(MaintenanceKind::Cluster) => {
                end.kind = None;
            }
            Self::Restore(restore) => restore.source = None,
            _ => {}
        }
        match &mut command {
            _ if CommandLevel::TAKEOVER <= level => {}
            Self::MaintenanceEnd(end) => end.deletes_unused_record = false,
            Self::Failover(FailoverUpdate { action: FailoverAction::Leave(node) }) => {
                command = Self::Deregister(Deregistration::of_node(node.clone()));
            }
            _ => {}
        }
        match &mut command {
            _ if CommandLevel::FAILOVER <= level => {}
            Self::MaintenanceStart(start) => start.keeps_later_end = false,
            Self::MaintenanceEnd(end) => end.awaits_checks = false,
            Self::Restore(restore) => restore.has_failovers = false,
            _ => {}
        }
        for registration in command.registrations_mut() {
            registration
                .clear_fields(|it| level < it.level && it.fallback != FieldFallback::Refuse);
        }
        (command.required_command_set_version() <= level).then_some(command)
    }

    /// Makes the command record whether its critical checks have passed before. A server calls this
    /// on every command that it proposes, before it downgrades the command for older servers.
    pub fn track_check_history(&mut self) {
        if let Self::Restore(restore) = self {
            restore.keeps_check_history = true;
        }
        let checks = self.registrations_mut().flat_map(|registration| &mut registration.checks);
        for check in checks.filter(|check| check.status == HealthStatus::Critical) {
            check.has_passed.get_or_insert(false);
        }
    }

    fn versioned_fields(&self) -> impl Iterator<Item = VersionedField> {
        self.registrations().flat_map(Registration::versioned_fields)
    }

    /// Returns the command's own registration, or those of its transaction.
    pub fn registrations(&self) -> impl Iterator<Item = &Registration> {
        let (own, operations): (_, &[TxnOperation]) = match self {
            Self::Register(it) | Self::Welcome(it) => (Some(&**it), &[]),
            Self::Transact(transaction) => (None, &transaction.operations),
            _ => (None, &[]),
        };
        own.into_iter().chain(operations.iter().filter_map(|operation| match operation {
            TxnOperation::Register { registration, .. } => Some(&**registration),
            _ => None,
        }))
    }

    pub fn registrations_mut(&mut self) -> impl Iterator<Item = &mut Registration> {
        let (own, operations): (_, &mut [TxnOperation]) = match self {
            Self::Register(it) | Self::Welcome(it) => (Some(&mut **it), &mut []),
            Self::Transact(transaction) => (None, &mut transaction.operations),
            _ => (None, &mut []),
        };
        own.into_iter().chain(operations.iter_mut().filter_map(|operation| match operation {
            TxnOperation::Register { registration, .. } => Some(&mut **registration),
            _ => None,
        }))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::catalog::fixture::restore::{
        apply_and_audit, commit_restore_command, upload_backup_chunk_command,
    };
    use crate::catalog::{Catalog, backup};

    const OLD: CommandLevel = CommandLevel::RECORD_CASE;

    /// Builds a registration on node `n1` with additional fields.
    fn register(mut fields: Value) -> Command {
        fields["op"] = "register".into();
        fields["node"] = "n1".into();
        fields["machine"]["address"] = "192.0.2.1".into();
        serde_json::from_value(fields).unwrap()
    }

    fn register_check(status: &str) -> Command {
        register(json!({ "checks": [{ "id": "c", "status": status }] }))
    }

    fn in_transaction(command: &Command) -> Command {
        let registration = command.registrations().next();
        let operation =
            json!({ "op": "register", "subject": { "node": "n1" }, "registration": registration });
        serde_json::from_value(json!({ "op": "transact", "operations": [operation] })).unwrap()
    }

    /// Applies a command as a cluster does whose oldest server has `level`, and returns whether the
    /// check `c` has passed.
    fn propose(catalog: &mut Catalog, mut command: Command, level: CommandLevel) -> bool {
        command.track_check_history();
        apply_and_audit(catalog, &command.downgrade_to_command_set_version(level).unwrap());
        catalog.nodes.get("n1").unwrap().checks.get("c").unwrap().has_passed()
    }

    #[test]
    fn old_server_drops_locality_and_refuses_priority_and_ports() {
        let locality = json!({ "region": "eu" });
        let service = |key: &str, value: Value| {
            register(json!({ "service": { "id": "db", "name": "db", key: value } }))
        };
        let ports = json!([{ "name": "sql", "port": 1, "is_default": true }]);
        let cases = [
            (register(json!({ "machine": { "locality": locality } })), Some(register(json!({})))),
            (service("locality", locality), Some(service("port", 0.into()))),
            (service("priority", 0.into()), None),
            (service("ports", ports), None),
        ];
        for (command, expected) in cases {
            assert_eq!(command.log_entry_level(), CommandLevel::SELECTION);
            let transaction = in_transaction(&command).downgrade_to_command_set_version(OLD);
            assert_eq!(transaction, expected.as_ref().map(in_transaction));
            assert_eq!(command.downgrade_to_command_set_version(OLD), expected);
        }
    }

    #[test]
    fn check_history_is_recorded_only_if_all_servers_support_it() {
        let statuses = ["critical", "critical", "warning", "critical", "critical"];
        for (level, expected) in [
            (CommandLevel::CURRENT, [false, false, true, true, true]),
            (OLD, [false, false, true, false, false]),
        ] {
            for wrap in [Command::clone, in_transaction] {
                let mut catalog = Catalog::default();
                let found =
                    statuses.map(|it| propose(&mut catalog, wrap(&register_check(it)), level));
                assert_eq!(found, expected);
            }
        }
    }

    #[test]
    fn late_check_history_reaches_caches_and_keeps_the_modify_index() {
        let failing = |has_passed: bool| {
            register(json!({ "checks": [
                { "id": "serfHealth", "status": "passing" },
                { "id": "c", "status": "critical", "has_passed": has_passed },
            ] }))
        };
        let revisions = |catalog: &Catalog| {
            let check = catalog.nodes.get("n1").unwrap().checks.get("c").unwrap();
            (check.modify_revision, catalog.node_revision("n1"))
        };
        let mut catalog = Catalog::default();
        assert!(!propose(&mut catalog, failing(false), CommandLevel::CURRENT));
        let before = revisions(&catalog);
        assert!(propose(&mut catalog, failing(true), CommandLevel::CURRENT));
        let after = revisions(&catalog);
        assert!(before.0 == after.0 && before.1 < after.1, "{before:?} {after:?}");
        assert!(propose(&mut catalog, failing(true), CommandLevel::CURRENT));
        assert_eq!(revisions(&catalog), after);
    }

    fn register_check_with_interval(interval: &str) -> Command {
        register(json!({ "checks": [
            { "id": "serfHealth", "status": "passing" },
            { "id": "c", "status": "passing", "settings": { "interval": interval } },
        ] }))
    }

    #[test]
    fn old_server_drops_socket_path_and_refuses_extended_definitions() {
        let service = |path: &str| {
            register(json!({ "service": { "id": "db", "name": "db", "socket_path": path } }))
        };
        let check = |key: &str| {
            let check = json!({ "id": "c", "status": "passing", "definition": { key: "a:1" } });
            register(json!({ "checks": [check] }))
        };
        assert_eq!(check("tcp").required_command_set_version(), CommandLevel::BASE);
        for (command, expected) in [(service("/a"), Some(service(""))), (check("grpc"), None)] {
            assert_eq!(in_transaction(&command).log_entry_level(), CommandLevel::EXTENDED_FIELDS);
            assert_eq!(command.downgrade_to_command_set_version(CommandLevel::SELECTION), expected);
        }
    }

    #[test]
    fn check_settings_keep_the_modify_index_and_permit_rollback() {
        assert_eq!(register_check_with_interval("1s").log_entry_level(), CommandLevel::BASE);
        let mut catalog = Catalog::default();
        let mut write = |interval: &str, level: CommandLevel| {
            propose(&mut catalog, register_check_with_interval(interval), level);
            let check = catalog.nodes.get("n1").unwrap().checks.get("c").unwrap();
            (check.settings.as_ref().map(|it| it.interval.to_string()), check.modify_revision)
        };
        let (dropped, revision) = write("1s", CommandLevel::SELECTION);
        assert_eq!(dropped, None);
        for interval in ["1s", "2s"] {
            assert_eq!(write(interval, CommandLevel::CURRENT), (Some(interval.into()), revision));
        }
    }

    #[test]
    fn restore_keeps_check_settings_only_if_all_servers_support_them() {
        let mut saved = Catalog::default();
        propose(&mut saved, register_check_with_interval("1s"), CommandLevel::CURRENT);
        assert_eq!(saved.backup_level(), None);
        let restore =
            json!({ "op": "restore", "restore": "r", "parts": 1, "keeps_check_settings": true });
        let restore: Command = serde_json::from_value(restore).unwrap();
        let upload = upload_backup_chunk_command("r", 0, &backup::encode(&saved));
        for (level, expected) in [(CommandLevel::CURRENT, true), (CommandLevel::SELECTION, false)] {
            let mut catalog = Catalog::default();
            apply_and_audit(&mut catalog, &upload);
            propose(&mut catalog, restore.clone(), level);
            let check = catalog.nodes.get("n1").unwrap().checks.get("c").unwrap();
            assert_eq!(check.settings.is_some(), expected);
        }
    }

    #[test]
    fn first_result_keeps_the_modify_index_and_is_dropped_by_old_servers_and_restores() {
        let register_new_check = |has_result: bool| {
            register(json!({ "checks": [
                { "id": "serfHealth", "status": "passing" },
                { "id": "c", "status": "critical", "has_result": has_result },
            ] }))
        };
        assert_eq!(register_new_check(false).log_entry_level(), CommandLevel::BASE);
        let write = |catalog: &mut Catalog, command: Command, level: CommandLevel| {
            propose(catalog, command, level);
            let check = catalog.nodes.get("n1").unwrap().checks.get("c").unwrap();
            (check.has_result, check.modify_revision)
        };
        let mut catalog = Catalog::default();
        let (dropped, revision) =
            write(&mut catalog, register_new_check(false), CommandLevel::FAILOVER);
        assert_eq!(dropped, None);
        for has_result in [false, true] {
            let stored = write(&mut catalog, register_new_check(has_result), CommandLevel::CURRENT);
            assert_eq!(stored, (Some(has_result), revision));
        }
        let upload = upload_backup_chunk_command("r", 0, &backup::encode(&catalog));
        apply_and_audit(&mut catalog, &upload);
        let restore = commit_restore_command("r", 1);
        assert_eq!(write(&mut catalog, restore, CommandLevel::CURRENT), (None, revision));
    }

    #[test]
    fn mark_of_a_move_keeps_the_modify_index_and_ends_with_the_move_or_a_restore() {
        let mark = register(json!({ "checks": [
            { "id": "serfHealth", "status": "passing" },
            { "id": "c", "status": "passing", "service_id": "web", "awaits_new_address": true },
        ] }));
        let service = |port: u16, tag: &str| {
            register(
                json!({ "service": { "id": "web", "name": "web", "port": port, "tags": [tag] } }),
            )
        };
        let write = |catalog: &mut Catalog, command: &Command| {
            apply_and_audit(catalog, command);
            let check = catalog.nodes.get("n1").unwrap().checks.get("c");
            check.map(|it| (it.awaits_new_address, it.modify_revision))
        };
        let mut catalog = Catalog::default();
        write(&mut catalog, &service(80, "a"));
        write(&mut catalog, &mark);
        let (is_marked, revision) = write(&mut catalog, &service(80, "b")).unwrap();
        assert!(is_marked);
        assert_eq!(write(&mut catalog, &service(81, "b")), Some((false, revision)));
        assert_eq!(write(&mut catalog, &mark), Some((true, revision)));
        let upload = upload_backup_chunk_command("r", 0, &backup::encode(&catalog));
        write(&mut catalog, &upload);
        assert_eq!(write(&mut catalog, &commit_restore_command("r", 1)), Some((false, revision)));
    }

    #[test]
    fn only_the_fields_of_a_primary_prevent_a_rollback_from_the_grace_level() {
        for (field, value, level) in [
            ("is_retrying", json!(true), CommandLevel::BASE),
            ("awaits_new_address", json!(true), CommandLevel::BASE),
            ("grace", json!([30, 0]), CommandLevel::GRACE),
            ("mirrors_maintenance", json!(true), CommandLevel::GRACE),
        ] {
            let check = json!({ "id": "c", "status": "critical", field: value });
            let command = register(json!({ "checks": [check] }));
            assert_eq!(command.log_entry_level(), level);
            let downgraded = command.downgrade_to_command_set_version(CommandLevel::TAKEOVER);
            assert_eq!(downgraded, Some(register_check("critical")));
        }
    }

    #[test]
    fn check_history_does_not_prevent_rollback() {
        let mut command = register_check("critical");
        command.track_check_history();
        assert_eq!(command.required_command_set_version(), CommandLevel::SELECTION);
        assert_eq!(command.log_entry_level(), CommandLevel::BASE);
    }

    #[test]
    fn restore_keeps_check_history_only_if_all_servers_support_it() {
        let mut saved = Catalog::default();
        for status in ["passing", "critical"] {
            propose(&mut saved, register_check(status), CommandLevel::CURRENT);
        }
        let upload = upload_backup_chunk_command("r", 0, &backup::encode(&saved));
        for (level, expected) in [(CommandLevel::CURRENT, true), (OLD, false)] {
            let mut catalog = Catalog::default();
            apply_and_audit(&mut catalog, &upload);
            assert_eq!(propose(&mut catalog, commit_restore_command("r", 1), level), expected);
        }
    }

    #[test]
    fn old_server_refuses_restore_with_selection_fields() {
        let restore =
            json!({ "op": "restore", "restore": "r", "parts": 1, "has_selection_fields": true });
        let restore: Command = serde_json::from_value(restore).unwrap();
        assert_eq!(restore.downgrade_to_command_set_version(OLD), None);
    }
}
