//! Updates session checks, whose status follows the sessions with a given name on their node.
//!
//! A check has a session name only if every server supports `CommandLevel::EXTENDED_FIELDS`, so the
//! session commands need no level of their own.

use std::sync::Arc;

use lictor_base::model::check::Check;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::CheckId;
use lictor_base::model::number::Revision;
use lictor_base::model::session::Session;

use crate::catalog::apply::registration::store_check_without_invalidation;
use crate::catalog::reply::Changes;
use crate::catalog::state::Catalog;

/// Makes the session checks of a new session passing.
pub(super) fn mark_passing(
    catalog: &mut Catalog,
    revision: Revision,
    session: &Session,
    changes: &mut Changes,
) {
    for check in find_session_checks(catalog, session) {
        let result = (HealthStatus::Passing, format!("Session '{}' in force", session.id));
        store_result(catalog, revision, &check, result, changes);
    }
}

/// Makes the session checks of an ended session critical. Returns the IDs of the updated checks;
/// the caller must invalidate the sessions that depend on them.
pub(super) fn mark_critical(
    catalog: &mut Catalog,
    revision: Revision,
    session: &Session,
    changes: &mut Changes,
) -> Vec<CheckId> {
    let mut checks = find_session_checks(catalog, session);
    // Skip the checks that this command has already failed.
    checks.retain(|it| it.status != HealthStatus::Critical || it.modify_revision != revision);
    for check in &checks {
        let result = (HealthStatus::Critical, format!("Session '{}' is invalid", session.id));
        store_result(catalog, revision, check, result, changes);
    }
    checks.iter().map(|check| check.id.clone()).collect()
}

fn find_session_checks(catalog: &Catalog, session: &Session) -> Vec<Arc<Check>> {
    let Some(entry) = catalog.nodes.get(&session.node) else { return Vec::new() };
    let ids = catalog.session_checks.get((session.node.clone(), session.name.clone()));
    ids.filter_map(|id| entry.checks.get(id)).cloned().collect()
}

fn store_result(
    catalog: &mut Catalog,
    revision: Revision,
    before: &Check,
    (status, output): (HealthStatus, String),
    changes: &mut Changes,
) {
    let mut after = Check {
        status,
        output,
        has_passed_before: status == HealthStatus::Critical && before.has_passed(),
        modify_revision: revision,
        ..before.clone()
    };
    if let Some(definition) = &mut after.definition {
        // A non-standard status from the registration would hide the new one.
        definition.status.clear();
    }
    if status != before.status {
        after.status_since = catalog.tables.clock;
    }
    store_check_without_invalidation(catalog, revision, &Arc::new(after), changes);
}

#[cfg(test)]
mod tests {
    use lictor_base::model::check::ExternalCheckDefinition;
    use lictor_base::model::time::Now;
    use serde_json::json;

    use super::*;
    use crate::catalog::Command;
    use crate::catalog::apply::apply;
    use crate::catalog::fixture::parse_command;
    use crate::catalog::fixture::restore::apply_and_check;
    use crate::catalog::reply::Topic;
    use crate::catalog::row::RowKey;

    /// Registers the critical check `id` of the service `db` on node `n`.
    fn register(catalog: &mut Catalog, id: &str, kind: &str, session_name: &str) {
        let session_name = session_name.to_owned();
        let definition = ExternalCheckDefinition { session_name, ..Default::default() };
        let command = json!({
            "op": "register", "node": "n", "machine": { "address": "192.0.2.1" },
            "service": { "id": "db", "name": "db" },
            "checks": [{
                "id": id, "service_id": "db", "status": "critical", "kind": kind,
                "definition": definition,
            }],
        });
        apply_and_check(catalog, &serde_json::from_value(command).unwrap());
    }

    fn create(catalog: &mut Catalog, line: &str, name: &str) {
        let Command::SessionCreate(mut session) = parse_command(line) else { panic!("{line}") };
        name.clone_into(&mut session.name);
        apply_and_check(catalog, &Command::SessionCreate(session));
    }

    fn statuses(catalog: &Catalog) -> Vec<&str> {
        catalog.nodes.get("n").unwrap().checks.values().map(|check| check.status_str()).collect()
    }

    #[test]
    fn type_and_name_must_match() {
        let mut catalog = Catalog::default();
        register(&mut catalog, "a", "session", "leader");
        register(&mut catalog, "b", "session", "Leader");
        register(&mut catalog, "c", "http", "leader");
        register(&mut catalog, "d", "session", "");
        create(&mut catalog, "session 1 n release d", "");
        create(&mut catalog, "session 2 n release c", "leader");
        assert_eq!(catalog.sessions().count(), 0);
        create(&mut catalog, "session 3 n", "");
        create(&mut catalog, "session 4 n release a b", "leader");
        assert_eq!(catalog.sessions().count(), 2);
        assert_eq!(statuses(&catalog), ["passing", "critical", "critical", "critical"]);
    }

    #[test]
    fn new_tags_do_not_end_a_session_that_waits_for_a_check() {
        let mut catalog = Catalog::default();
        register(&mut catalog, "a", "session", "leader");
        create(&mut catalog, "session 1 n release a", "standby");
        let service = json!({ "id": "db", "name": "db", "tags": ["new"] });
        let command = json!({ "op": "register", "node": "n", "service": service });
        apply_and_check(&mut catalog, &serde_json::from_value(command).unwrap());
        assert_eq!(catalog.sessions().count(), 1);
    }

    #[test]
    fn cyclic_cascade_ends_and_records_its_changes() {
        let mut catalog = Catalog::default();
        for name in ["a", "b", "c"] {
            register(&mut catalog, name, "session", name);
        }
        create(&mut catalog, "session 1 n release c", "a");
        create(&mut catalog, "session 2 n release a", "b");
        create(&mut catalog, "session 3 n release b", "c");
        assert_eq!(statuses(&catalog), ["passing"; 3]);
        let serial = catalog.dns_serial();
        let (_, changes) = apply(&mut catalog, Revision(100), Now(0), &parse_command("destroy 1"));
        assert_eq!(catalog.find_violations(), Vec::<String>::new());
        assert_eq!(catalog.sessions().count(), 0);
        assert_eq!(statuses(&catalog), ["critical"; 3]);
        assert_ne!(catalog.dns_serial(), serial);
        for check in catalog.nodes.get("n").unwrap().checks.values() {
            assert!(changes.rows.contains(&RowKey::Check(check.node.clone(), check.id.clone())));
            assert!(changes.topics.contains(&Topic::Service(check.service.clone().unwrap().name)));
        }
    }
}
