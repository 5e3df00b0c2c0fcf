//! Classifies commands by the authorization decisions that they can change.
//!
//! The leader authorizes a command while earlier ones are still being replicated. Their footprints
//! determine whether it can ignore them, can predict their effects, or must wait for them.

use lictor_base::model::number::Revision;
use lictor_base::model::uuid_text::UuidText;

use crate::catalog::apply::apply_own_effects;
use crate::catalog::command::{KvDelete, KvSet};
use crate::catalog::operation::TxnOperation;
use crate::catalog::reply::Changes;
use crate::catalog::{Catalog, Command, CommandLevel};

/// The part of the state that authorization reads and a command may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Footprint<'a> {
    /// Nothing that authorization reads, such as keys.
    Nothing,
    /// Nodes, services, checks, sessions and prepared queries. The effect depends on nothing else,
    /// so [`predict`] computes it.
    Catalog,
    /// The same rows, changed by a transaction with conditions on keys or revisions.
    Transaction,
    /// The permissions of the token with this accessor ID.
    Token(&'a UuidText),
    /// The permissions of any token, and any row.
    Everything,
}

impl Command {
    #[must_use]
    pub fn footprint(&self) -> Footprint<'_> {
        match self {
            Self::Transact(transaction) if transaction.operations.iter().any(changes_catalog) => {
                let is_predictable = transaction.operations.iter().all(is_unconditional);
                if is_predictable { Footprint::Catalog } else { Footprint::Transaction }
            }
            Self::Transact(_)
            | Self::KvSet(_)
            | Self::KvAcquire(_)
            | Self::KvRelease(_)
            | Self::KvDelete(_)
            | Self::KvDeleteTree(_)
            | Self::KvForget(_)
            | Self::KvLossRecord(_)
            | Self::ReapTombstones(_)
            | Self::UpdateCoordinate(_)
            | Self::AutopilotSet(_)
            | Self::AclRevocationsRecord(_)
            | Self::StagePart(_)
            | Self::DropStaged(_)
            | Self::ZoneUpdate(_)
            | Self::DnsSettingsChanged(_) => Footprint::Nothing,
            Self::Register(_)
            | Self::Welcome(_)
            | Self::Deregister(_)
            | Self::MaintenanceStart(_)
            | Self::MaintenanceEnd(_)
            | Self::Failover(_)
            | Self::SessionCreate(_)
            | Self::SessionDestroy(_)
            | Self::PreparedQueryCreate(_)
            | Self::PreparedQueryUpdate(_)
            | Self::PreparedQueryDelete(_) => Footprint::Catalog,
            Self::AclTokenSet(token) => Footprint::Token(&token.accessor),
            Self::AclLogin(login) => Footprint::Token(&login.token.accessor),
            Self::AclTokenDelete(delete) => Footprint::Token(&delete.id),
            _ => Footprint::Everything,
        }
    }
}

/// Returns the catalog after a command whose footprint is [`Footprint::Catalog`]. Its revisions,
/// timestamps and keys are not exact, and authorization reads none of them.
#[must_use]
pub fn predict(catalog: &Catalog, command: &Command) -> Catalog {
    apply_to_copy(catalog, command).0
}

pub(super) fn apply_to_copy(catalog: &Catalog, command: &Command) -> (Catalog, Changes) {
    let mut copy = catalog.clone();
    let tables = catalog.table_revisions();
    let revision = Revision(tables.applied.0.saturating_add(1));
    let (_, changes) =
        apply_own_effects(&mut copy, revision, tables.clock, command, CommandLevel::CURRENT);
    copy.tables.applied = revision;
    (copy, changes)
}

/// Returns whether the success of an operation depends on neither keys nor revisions.
fn is_unconditional(operation: &TxnOperation) -> bool {
    matches!(
        operation,
        TxnOperation::Register { cas: None, .. }
            | TxnOperation::Deregister { cas: None, .. }
            | TxnOperation::SessionDestroy(_)
            | TxnOperation::KvSet(KvSet { cas: None, .. })
            | TxnOperation::KvDelete(KvDelete { cas: None, .. })
    )
}

fn changes_catalog(operation: &TxnOperation) -> bool {
    matches!(
        operation,
        TxnOperation::Register { .. }
            | TxnOperation::Deregister { .. }
            | TxnOperation::SessionDestroy(_)
    )
}
