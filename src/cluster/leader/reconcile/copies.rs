//! Marks the nodes that were imported from a Consul cluster as stale when the import process stops
//! updating them.

use std::time::Duration;

use lictor_base::model::imported_node::{
    IMPORT_LOCK_KEY, IMPORTED_CHECK_ID, IMPORTED_CHECK_OUTPUT,
};
use lictor_base::model::time::Now;
use lictor_state::catalog::command::CheckRegistration;
use lictor_state::catalog::{Command, View};

use crate::leader::reconcile::{build_register_check_command, build_serf_health_check};

/// Returns the time of the last import from Consul, and commands that write "not updated since
/// TIME" into the health check output of each imported node. The nodes keep their health status.
///
/// Returns `None` while the import process holds its KV lock and has imported within `SILENCE_MAX`,
/// or if all imported nodes already have that output.
#[must_use]
pub fn plan_marking_imports_stale(view: &View, now: Now) -> Option<(Now, Vec<Command>)> {
    let lock = view.kv_pair(IMPORT_LOCK_KEY)?;
    let updated = Now(lock.flags);
    if lock.session.is_some() && now.since(updated) < SILENCE_MAX {
        return None;
    }
    let output = format!("{IMPORTED_CHECK_OUTPUT}, not updated since {updated}");
    let checks = view.nodes().filter_map(|entry| entry.checks.get(IMPORTED_CHECK_ID));
    let commands = checks.filter(|check| check.output != output).filter_map(|check| {
        let id = check.id.clone();
        let name = check.name.clone();
        Some(build_register_check_command(
            &check.node,
            CheckRegistration { id, name, ..build_serf_health_check(check.status, &output).ok()? },
        ))
    });
    Some((updated, commands.collect::<Vec<_>>())).filter(|(_, commands)| !commands.is_empty())
}

/// How long a running import from Consul may make no update before the imported nodes are marked as
/// stale.
const SILENCE_MAX: Duration = Duration::from_secs(60);
