use crate::catalog::apply::maintenance::tests::check_at_level;
use crate::catalog::command::{FailoverAction, RestoreSettings};
use crate::catalog::{Catalog, Command, CommandLevel};

/// Runs steps as log entries of the previous release.
#[track_caller]
fn check(script: &str) -> Catalog {
    check_at_level(CommandLevel::FLOOR, script)
}

#[test]
fn only_old_entries_use_the_old_rules() {
    let script = "up a1; up b2; down a1 => a1";
    assert!(check(script).needs_failover_migration());
    assert!(!check_at_level(CommandLevel::CURRENT, script).needs_failover_migration());
}

#[test]
fn new_entry_migrates_the_old_data_first() {
    let catalog = check("up a1; up b2; down a1 => a1; upgrade => a1; up a1 => a1; up x1 => a1 x1");
    assert!(catalog.primaries.is_empty() && catalog.maintenance.is_empty());
    check("up a1; up b2; upgrade; down a1 => a1");
}

#[test]
fn restore_keeps_an_old_hold() {
    check("up a1; up b2; save; down a1 => a1; restore => a1");
}

#[test]
fn old_holds_migrate() {
    check("up a1; up b2; remove a1; migrate; up x1 => x1; up a1 => a1 x1; end a1/db => x1");
    check(
        "up a1; up b2; down a1 => a1; start a1/db => a1; migrate => a1; end a1/db => a1; end a1/db",
    );
    check(
        "up a1; up b2; up c3; down a1 => a1; down b2 => a1 b2; end a1/db => b2; up a1 => b2; migrate => b2",
    );
}

#[test]
fn replaced_primary_is_held_until_an_operator_ends_that() {
    check("up a1; up b2; down a1 => a1; up a1 => a1; end a1/db; down b2; up b2; down a1 => a1");
    check("up a1; up b2; remove a1; up a1 => a1");
    check("up a1; up b2; down a1 => a1; end a1/db; down a1; up a1");
    check("up a1; up b2; up c3; down a1 => a1; down b2 => a1 b2");
    check("up a1; up b2; down a1 => a1; start-2s a1/db => a1; up a1 => a1; expire a1/db => a1");
}

#[test]
fn standby_may_take_over_later() {
    check("up a1; down b2; down a1; up b2 => a1");
    check("up a1; remove a1; up b2; up a1 => a1");
    check("up a1; up b2; start-2s a1/db => a1; down a1 => a1; expire a1/db => a1");
}

#[test]
fn primary_is_not_held_without_a_takeover() {
    check("up a1; down b2; down a1; up a1; up b2");
    check("up b2; down a1; down a1; up a1");
    check("up a1; up b1; up c2; down a1; up a1; remove a1; up a1");
    check("up a1; up b2; start a1 => a1; end a1");
}

#[test]
fn serving_standby_waits_for_a_drained_primary_only_below_the_current_level() {
    check("up a1; up b2; migrate; start a1 => a1; boot a1 => a1; down a1 => a1 b2");
}

#[test]
fn displaced_standby_keeps_its_place_only_below_the_current_level() {
    check(
        "up a1; up b2; up c3; migrate; start a1 => a1; start b2 => a1 b2; leave a1 => b2; end b2",
    );
}

#[test]
fn failure_of_a_standby_restarts_the_wait_only_below_the_current_level() {
    check(
        "up a1; up b2; up c3; migrate; start a1 => a1; leave a1 => c3; down b2 => b2 c3; \
         take-over => b2 c3",
    );
}

#[test]
fn commands_prefer_the_current_level_once_a_failover_record_exists() {
    let command = Command::from(FailoverAction::MarkUnconfirmed);
    assert_eq!(command.preferred_level(&check("up a1")), CommandLevel::FLOOR);
    assert_eq!(command.preferred_level(&check("up a1; migrate")), CommandLevel::FAILOVER_RECORDS);
}

#[test]
fn restore_of_failover_records_prefers_the_current_level_in_an_empty_cluster() {
    let commands = check("up a1; migrate").plan_restore("r", RestoreSettings::default()).unwrap();
    let level = commands.last().unwrap().preferred_level(&Catalog::default());
    assert_eq!(level, CommandLevel::FAILOVER_RECORDS);
}
