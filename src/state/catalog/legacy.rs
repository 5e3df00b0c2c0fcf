//! Recognizes the data that servers before version 0.6.0 cannot store, other than the fields in the
//! table of [`fields`](crate::catalog::fields).
//!
//! | level | first version |
//! |---|---|
//! | `BASE` | every build of 0.1.0 that can form a cluster |
//! | `ZONES` | the last build of 0.1.0 |
//! | `RECORD_CASE` | 0.2.0 |
//! | `SELECTION` | 0.4.0 |
//! | `ENROLMENT`, `EXTENDED_FIELDS` | 0.6.0 |

use lictor_base::model::check::ExternalCheckDefinition;
use lictor_base::model::prepared_query::PreparedQuery;
use lictor_base::model::zone_update::{ZoneChange, ZoneUpdate};

use crate::acl::auth_method::{BindingKind, BindingRule};
use crate::catalog::{Catalog, Command, CommandLevel};

/// Returns whether a prepared query or an ACL command needs `EXTENDED_FIELDS`. Session commands
/// never do: only the registration of a session check needs the level.
pub(super) fn is_extended_command(command: &Command) -> bool {
    match command {
        Command::PreparedQueryCreate(query) | Command::PreparedQueryUpdate(query) => {
            is_extended_query(query)
        }
        Command::AclTokenSet(token) => !token.name.is_empty(),
        Command::AclLogin(login) => !login.token.name.is_empty(),
        Command::AuthMethodSet(method) => !method.token_name_format.is_empty(),
        Command::BindingRuleSet(rule) => is_extended_rule(rule),
        _ => false,
    }
}

/// Returns whether the prepared queries or the ACLs of a catalog need `EXTENDED_FIELDS`.
pub(super) fn is_extended_catalog(catalog: &Catalog) -> bool {
    catalog.prepared_queries().any(|query| is_extended_query(query))
        || catalog.acl.tokens.values().any(|token| !token.name.is_empty())
        || catalog.auth_methods().any(|method| !method.token_name_format.is_empty())
        || catalog.binding_rules().any(|rule| is_extended_rule(rule))
}

/// Returns whether the definition of an external check needs `EXTENDED_FIELDS`.
pub(super) fn is_extended_definition(definition: &ExternalCheckDefinition) -> bool {
    let base_fields = ExternalCheckDefinition {
        http: definition.http.clone(),
        tls_skip_verify: definition.tls_skip_verify,
        header: definition.header.clone(),
        method: definition.method.clone(),
        body: definition.body.clone(),
        tcp: definition.tcp.clone(),
        interval: definition.interval,
        timeout: definition.timeout,
        deregister_after: definition.deregister_after,
        status: definition.status.clone(),
        ..ExternalCheckDefinition::default()
    };
    *definition != base_fields
}

fn is_extended_query(query: &PreparedQuery) -> bool {
    let query = &query.service;
    let own = [&query.peer, &query.sameness_group, &query.namespace, &query.partition];
    let targets = query.failover.targets.iter().flat_map(|it| [&it.namespace, &it.partition]);
    own.into_iter().chain(targets).any(|field| !field.is_empty())
}

/// Older servers would store these kinds as `Unknown`.
fn is_extended_rule(rule: &BindingRule) -> bool {
    matches!(rule.kind, BindingKind::Policy | BindingKind::TemplatedPolicy)
}

/// Returns the value of `CommitRestore::has_selection_fields`, which versions 0.4.0 and 0.5.0 read
/// instead of `CommitRestore::level`.
pub(super) fn has_selection_fields(catalog: &Catalog) -> bool {
    let mut levels = catalog.nodes.values().flat_map(|entry| entry.field_levels());
    levels.any(|level| level == CommandLevel::SELECTION)
}

/// Returns whether an update needs `RECORD_CASE`.
pub(super) fn has_record_case(update: &ZoneUpdate) -> bool {
    let added = update.changes.iter().filter_map(|(_, change)| match change {
        ZoneChange::Add(record) => Some(record),
        ZoneChange::DeleteSets(_) | ZoneChange::DeleteRecord(..) => None,
    });
    added.chain(&update.seed).any(|record| record.spelling.is_some())
}

/// Returns the level that a restore needs to keep the check history and the check settings.
pub(super) fn restored_checks_level(command: &Command) -> CommandLevel {
    match command {
        Command::Restore(it) if it.keeps_check_settings => CommandLevel::EXTENDED_FIELDS,
        Command::Restore(it) if it.keeps_check_history => CommandLevel::SELECTION,
        _ => CommandLevel::BASE,
    }
}

/// Drops the optional parts of a zone update or a restore that `level` lacks.
pub(super) fn downgrade(command: &mut Command, level: CommandLevel) {
    match command {
        Command::ZoneUpdate(update) if level < CommandLevel::RECORD_CASE => {
            let added = update.changes.iter_mut().filter_map(|(_, change)| match change {
                ZoneChange::Add(record) => Some(record),
                ZoneChange::DeleteSets(_) | ZoneChange::DeleteRecord(..) => None,
            });
            added.chain(&mut update.seed).for_each(|record| record.spelling = None);
        }
        Command::Restore(restore) => {
            restore.keeps_check_history &= CommandLevel::SELECTION <= level;
            restore.keeps_check_settings &= CommandLevel::EXTENDED_FIELDS <= level;
        }
        _ => {}
    }
}
