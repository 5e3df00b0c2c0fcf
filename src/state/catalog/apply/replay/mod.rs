//! Applies the log entries of earlier releases with the effects that they had then.
//!
//! These rules cannot become a migration at startup. A server replays old entries after a crash,
//! rebuilds a damaged state from them, and sends them to followers, and every replica must reach the
//! same state. The logs in `tests/formats` exercise each rule.
//!
//! | entry | old effect |
//! |---|---|
//! | any below [`CommandLevel::FAILOVER_RECORDS`], while no failover record exists | a hold is a maintenance record (`failover.rs`) |
//! | any below [`CommandLevel::FAILOVER_RECORDS`] | a standby that serves leaves DNS while a failed primary gets time to return |
//! | any below [`CommandLevel::FAILOVER_RECORDS`] | a standby still counts as serving after a better one has returned during that time |
//! | any below [`CommandLevel::FAILOVER_RECORDS`] | a failed check of a standby restarts the wait for a primary whose agent has left |
//! | a restore without `keeps_check_history` or `keeps_check_settings` | the checks lose those fields |
//! | the op [`SKIPPED_OP`] | none |
//!
//! Other commands have optional fields, such as `MaintenanceEnd::awaits_checks`, whose absence
//! selects the earlier effect without any further code.

mod failover;

use lictor_base::model::check::Check;

pub(super) use self::failover::{hold_failed_primaries, migrate_failovers};
use crate::catalog::command::CommitRestore;
use crate::catalog::state::Instance;
use crate::catalog::{Catalog, CommandLevel};

/// Returns whether the failovers that an entry of this level causes follow the rules of 0.10.0.
pub(super) fn has_old_failover_rules(catalog: &Catalog, level: CommandLevel) -> bool {
    level < CommandLevel::FAILOVER_RECORDS && catalog.failovers.is_empty()
}

/// Returns whether an entry of this level also holds back the standbys that already serve, while the
/// `failed` instances get time to return.
pub(super) fn serving_standby_must_wait<'a>(
    level: CommandLevel,
    mut failed: impl Iterator<Item = &'a Instance>,
) -> bool {
    level < CommandLevel::FAILOVER_RECORDS && failed.all(|it| it.grace_end().is_none())
}

/// Returns whether an entry of this level leaves the serving instances unchanged during a wait.
pub(super) fn keeps_displaced_standbys(level: CommandLevel) -> bool {
    level < CommandLevel::FAILOVER_RECORDS
}

/// Returns whether an entry of this level takes the failure of any registered instance for the return
/// of the agent that has left.
pub(super) fn takes_any_failure_for_a_return(level: CommandLevel) -> bool {
    level < CommandLevel::FAILOVER_RECORDS
}

/// Returns `check` without the fields that the servers could not store at the time of `restore`.
pub(super) fn without_unsupported_fields(check: &Check, restore: &CommitRestore) -> Check {
    Check {
        has_passed_before: check.has_passed_before && restore.keeps_check_history,
        settings: check.settings.clone().filter(|_| restore.keeps_check_settings),
        ..check.clone()
    }
}

/// The op under which version 0.1.0 logged the commands of client agents that it did not recognize.
/// Every server skipped those entries, so a server must not stop at them.
pub const SKIPPED_OP: &str = "unknown";

#[cfg(test)]
mod tests;
