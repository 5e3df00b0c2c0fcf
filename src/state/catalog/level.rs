//! Versions the set of Raft commands, so that servers of different lictor releases apply the log
//! identically.
//!
//! A release that adds a command or a field, or changes the effect of one, defines a new
//! `CommandLevel`. Each log entry carries its level, and a server stops at an entry above its own.
//! The leader therefore refuses a command while a server is known to have a lower level.

use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Command};

/// The version of the command set. A server supports the commands of its own level and of all lower
/// levels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CommandLevel(pub u32);

impl CommandLevel {
    /// The level of the previous release. Every peer has it, and no new entry has a lower one.
    pub const FLOOR: Self = Self(11);
    /// The last level that has added a field to nodes, services or checks. A client agent downloads
    /// its cache again if an earlier level has written it.
    pub const CACHED_FIELDS: Self = Self(11);
    /// Adds the records of removed tokens and of initial management secrets.
    pub const REVOCATIONS: Self = Self(12);
    /// Adds the choice between ending a maintenance and a hold, and the source of a restore.
    pub const SAFEGUARDS: Self = Self(13);
    /// Creates a failover record with the first registration that has `failback = false`, and lets a
    /// standby that serves keep serving while a failed primary gets time to return.
    pub const FAILOVER_RECORDS: Self = Self(14);
    /// Adds the commands for the history of keys.
    pub const KEY_HISTORY: Self = Self(15);
    /// The highest level that this build supports.
    pub const CURRENT: Self = Self::KEY_HISTORY;
}

impl Command {
    /// Returns the lowest level at which a server can apply this command.
    #[must_use]
    pub fn required_level(&self) -> CommandLevel {
        match self {
            Self::KvForget(_) | Self::KvLossRecord(_) => CommandLevel::KEY_HISTORY,
            Self::AclRevocationsRecord(_) => CommandLevel::REVOCATIONS,
            Self::MaintenanceEnd(end) if end.kind.is_some() => CommandLevel::SAFEGUARDS,
            Self::Restore(restore) if restore.source.is_some() => CommandLevel::SAFEGUARDS,
            Self::Restore(restore) => restore.level.max(CommandLevel::FLOOR),
            _ => CommandLevel::FLOOR,
        }
    }

    /// Returns the level for this command's log entry if all servers support it. An entry with a
    /// lower level selects the older rules in [`replay`](crate::catalog::apply::replay).
    #[must_use]
    pub fn preferred_level(&self, catalog: &Catalog) -> CommandLevel {
        let mut services = self.registrations().filter_map(|it| it.service.as_ref());
        let has_records = !catalog.failovers.is_empty()
            || matches!(self, Self::Restore(restore) if restore.has_failovers);
        let can_cause_failover = self.can_change_services() && has_records;
        if can_cause_failover || services.any(|service| !service.failback.0) {
            self.required_level().max(CommandLevel::FAILOVER_RECORDS)
        } else {
            self.required_level()
        }
    }
}

impl Catalog {
    /// Returns the lowest level at which a server can store this catalog.
    #[must_use]
    pub fn required_level(&self) -> CommandLevel {
        if self.revocations.row_count() > 0 {
            CommandLevel::REVOCATIONS
        } else {
            CommandLevel::FLOOR
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_new_commands_exceed_the_level_of_the_previous_release() {
        let register = |failback: bool| {
            let service = json!({"id": "db", "name": "db", "failback": failback});
            json!({"op": "register", "node": "n1", "service": service})
        };
        let end = |kind: Option<&str>| {
            let target = json!({"node": "n1"});
            json!({"op": "maintenance_end", "target": target, "only_if_expired": false, "kind": kind})
        };
        let restore = |field: &str, value: u32| json!({"op": "restore", "restore": "r", "parts": 1, field: value});
        for (command, required, preferred) in [
            (register(true), 11, 11),
            (register(false), 11, 14),
            (end(None), 11, 11),
            (end(Some("failover")), 13, 13),
            (restore("level", 6), 11, 11),
            (restore("level", 12), 12, 12),
            (restore("source", 7), 13, 13),
            (json!({"op": "acl_revocations_record"}), 12, 12),
            (json!({"op": "kv_forget", "scope": {"key": "a"}}), 15, 15),
        ] {
            let command: Command = serde_json::from_value(command).unwrap();
            let levels = (command.required_level(), command.preferred_level(&Catalog::default()));
            assert_eq!(levels, (CommandLevel(required), CommandLevel(preferred)), "{command:?}");
        }
    }
}
