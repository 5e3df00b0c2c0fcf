//! Versions the set of Raft commands, so that servers of different lictor releases apply the log
//! identically.
//!
//! A release that adds a command or a field, or changes the effect of one, defines a new
//! `CommandLevel`. The leader proposes a command only if every server supports the level that the
//! command requires.

use lictor_base::model::zone_update::{ZoneChange, ZoneRecord, ZoneUpdate};
use serde::{Deserialize, Serialize};

use crate::catalog::Command;

/// The version of the command set. A server supports the commands of its own level and of all lower
/// levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CommandLevel(pub u32);

impl CommandLevel {
    /// The original command set, which every build of version 0.1.0 that can form a cluster
    /// supports.
    pub const BASE: Self = Self(1);
    /// Adds dynamic zones. Supported since the last build of version 0.1.0.
    pub const ZONES: Self = Self(2);
    /// Preserves the letter case of names in dynamic records. Supported since version 0.2.0.
    pub const RECORD_CASE: Self = Self(3);
    /// The highest command set version that this build supports.
    pub const CURRENT: Self = Self::RECORD_CASE;
}

impl Command {
    /// Returns the lowest command set version that a server must support to apply this command
    /// correctly.
    #[must_use]
    pub fn required_command_set_version(&self) -> CommandLevel {
        match self {
            Self::ZoneUpdate(update) if added_records(update).any(|it| it.spelling.is_some()) => {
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
    /// newer optional fields. Returns `None` if that version lacks the command. This keeps writes
    /// working during a rolling upgrade.
    #[must_use]
    pub fn downgrade_to_command_set_version(&self, level: CommandLevel) -> Option<Self> {
        let mut command = self.clone();
        if let Self::ZoneUpdate(update) = &mut command
            && level < CommandLevel::RECORD_CASE
        {
            let added = update.changes.iter_mut().filter_map(|(_, change)| match change {
                ZoneChange::Add(record) => Some(record),
                ZoneChange::DeleteSets(_) | ZoneChange::DeleteRecord(..) => None,
            });
            added.chain(&mut update.seed).for_each(|record| record.spelling = None);
        }
        (command.required_command_set_version() <= level).then_some(command)
    }
}

fn added_records(update: &ZoneUpdate) -> impl Iterator<Item = &ZoneRecord> {
    let added = update.changes.iter().filter_map(|(_, change)| match change {
        ZoneChange::Add(record) => Some(record),
        ZoneChange::DeleteSets(_) | ZoneChange::DeleteRecord(..) => None,
    });
    added.chain(&update.seed)
}
