//! Lists the fields of a registration that not every [`CommandLevel`] has.
//!
//! This table alone determines the level of a registration and of the nodes in a backup, the fields
//! that a server drops, and the fields that an agent omits.

use lictor_base::model::check::Check;
use lictor_base::model::node::Node;
use lictor_base::model::service::Service;

use crate::catalog::command::{CheckRegistration, NodeAttributes, Registration};
use crate::catalog::state::NodeEntry;
use crate::catalog::{Catalog, CommandLevel, legacy};

/// Builds the entry for a field that counts as set unless it has its default value. The optional
/// arguments replace `is_set` and `is_stored`.
macro_rules! field {
    ($name:ident, $level:ident, $fallback:ident) => {
        field!($name, $level, $fallback, |it| is_set(&it.$name), |it| is_set(&it.$name))
    };
    ($name:ident, $level:ident, $fallback:ident, $is_set:expr, $is_stored:expr) => {
        FieldAccessor {
            field: VersionedField {
                name: stringify!($name),
                level: CommandLevel::$level,
                fallback: FieldFallback::$fallback,
            },
            is_set: $is_set,
            is_stored: $is_stored,
            clear: |it| _ = std::mem::take(&mut it.$name),
        }
    };
}

impl VersionedRow for NodeAttributes {
    type Stored = Node;
    const FIELDS: &[FieldAccessor<Self>] = &[field!(locality, SELECTION, Drop)];
}

impl VersionedRow for Service {
    type Stored = Self;
    const FIELDS: &[FieldAccessor<Self>] = &[
        // Without it, a standby would silently become a primary.
        field!(priority, SELECTION, Refuse),
        field!(ports, SELECTION, Refuse),
        field!(locality, SELECTION, Drop),
        field!(socket_path, EXTENDED_FIELDS, Drop),
        field!(failback, MAINTENANCE, Refuse),
    ];
}

impl VersionedRow for CheckRegistration {
    type Stored = Check;
    const FIELDS: &[FieldAccessor<Self>] = &[
        field!(has_passed, SELECTION, Ignore, |it| it.has_passed.is_some(), Check::has_passed),
        field!(settings, EXTENDED_FIELDS, Ignore),
        field!(has_result, FIRST_RESULT, Ignore),
        field!(is_retrying, GRACE, Ignore, |it| it.is_retrying, |it| it.retrying_since.is_some()),
        // Servers of version 0.18.0 have this level, but ignore the field.
        field!(awaits_new_address, GRACE, Ignore),
        field!(grace, GRACE, Drop, |it| it.grace.is_some(), |it| it.grace_end.is_some()),
        field!(mirrors_maintenance, GRACE, Drop),
        // With a part of the definition, an external monitor would run a different check.
        field!(
            definition,
            EXTENDED_FIELDS,
            Refuse,
            |it| it.definition.as_deref().is_some_and(legacy::is_extended_definition),
            |it| it.definition.as_deref().is_some_and(legacy::is_extended_definition)
        ),
    ];
}

/// A field that servers store only from a certain level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct VersionedField {
    pub name: &'static str,
    pub level: CommandLevel,
    pub fallback: FieldFallback,
}

/// How the cluster handles a field while one of its servers has a lower level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FieldFallback {
    /// The write fails, because it would have a different meaning without the field.
    Refuse,
    /// The write succeeds without the field.
    Drop,
    /// Like `Drop`, but the field causes no warning, and prevents neither the rollback of a server
    /// nor a restore. It must not affect the result of any command. A restore must clear it, unless
    /// `CommitRestore` has a flag for it.
    Ignore,
}

/// A node, service or check in a registration.
pub trait VersionedRow: Clone + 'static {
    /// The corresponding row of the catalog.
    type Stored;
    const FIELDS: &[FieldAccessor<Self>];

    /// Returns the versioned fields that this row sets.
    fn versioned_fields(&self) -> impl Iterator<Item = VersionedField> {
        Self::FIELDS.iter().filter(|it| (it.is_set)(self)).map(|it| it.field)
    }

    /// Returns the versioned fields that this row sets and `stored` lacks.
    fn missing_fields(&self, stored: &Self::Stored) -> Vec<VersionedField> {
        let fields = Self::FIELDS.iter().filter(|it| (it.is_set)(self) && !(it.is_stored)(stored));
        fields.map(|it| it.field).collect()
    }

    /// Resets the selected fields to their defaults.
    fn clear_fields(&mut self, is_selected: impl Fn(VersionedField) -> bool) {
        for accessor in Self::FIELDS {
            if is_selected(accessor.field) && (accessor.is_set)(self) {
                (accessor.clear)(self);
            }
        }
    }
}

/// Reads and resets one versioned field of the row type `R`.
pub struct FieldAccessor<R: VersionedRow> {
    field: VersionedField,
    is_set: fn(&R) -> bool,
    is_stored: fn(&R::Stored) -> bool,
    clear: fn(&mut R),
}

impl Registration {
    /// Returns the versioned fields that the node, the service and the checks set.
    pub fn versioned_fields(&self) -> impl Iterator<Item = VersionedField> {
        let node = self.node_info.iter().flat_map(VersionedRow::versioned_fields);
        let service = self.service.iter().flat_map(VersionedRow::versioned_fields);
        node.chain(service).chain(self.checks.iter().flat_map(VersionedRow::versioned_fields))
    }

    /// Resets the selected fields of the node, the service and the checks.
    pub fn clear_fields(&mut self, is_selected: impl Fn(VersionedField) -> bool) {
        self.node_info.iter_mut().for_each(|node| node.clear_fields(&is_selected));
        self.service.iter_mut().for_each(|service| service.clear_fields(&is_selected));
        self.checks.iter_mut().for_each(|check| check.clear_fields(&is_selected));
    }
}

impl Catalog {
    /// Returns the level that a server needs to install this catalog as a Raft snapshot, if any.
    #[must_use]
    pub fn snapshot_level(&self) -> Option<CommandLevel> {
        self.backup_level().or_else(|| self.nodes.values().flat_map(|it| it.field_levels()).max())
    }
}

impl NodeEntry {
    /// Returns the levels that a server needs to restore the node, its services and its checks.
    pub(in crate::catalog) fn field_levels(&self) -> impl Iterator<Item = CommandLevel> {
        let services = self.services.values().flat_map(|it| stored_levels::<Service>(it));
        let checks = self.checks.values().flat_map(|it| stored_levels::<CheckRegistration>(it));
        stored_levels::<NodeAttributes>(&self.node).chain(services).chain(checks)
    }
}

fn stored_levels<R: VersionedRow>(stored: &R::Stored) -> impl Iterator<Item = CommandLevel> {
    let fields = R::FIELDS.iter().filter(|it| it.field.fallback != FieldFallback::Ignore);
    fields.filter(|it| (it.is_stored)(stored)).map(|it| it.field.level)
}

fn is_set<T: Default + PartialEq>(value: &T) -> bool {
    *value != T::default()
}
