use lictor_base::model::cluster::enrolment::{Digest, Machine};
use lictor_base::model::name::ServiceName;
use lictor_base::model::time::Now;

use crate::catalog::apply::failover::merge_after_restore;
use crate::catalog::apply::maintenance::tests::check as check_from_scratch;
use crate::catalog::failover::Grace;
use crate::catalog::fixture::acl::numbered_uuid;
use crate::catalog::fixture::restore::next_revision;
use crate::catalog::{Catalog, CommandLevel};

/// Runs steps in a cluster in which `a1` serves and `b2` is its standby.
#[track_caller]
fn check(script: &str) -> Catalog {
    check_from_scratch(&format!("up a1; up b2; {script}"))
}

#[test]
fn replaced_primary_is_held_until_an_operator_releases_it() {
    check("down a1 => a1; up a1 => a1; end a1/db; down b2; up b2; down a1 => a1");
    check("remove a1; up a1 => a1");
    check("remove a1; end a1/db; up a1");
    check("down a1 => a1; end a1/db; down a1; up a1");
    check("down a1 => a1; up a1:3 => a1; end a1/db; down b2 => b2");
}

#[test]
fn hold_covers_every_better_instance() {
    check("remove a1; up x1 => x1; up y0 => x1 y0; up z2 => x1 y0");
    check("up c3; remove b2; down a1 => a1; up b2 => a1 b2");
    check("up x1; down a1; down x1 => a1 x1");
}

#[test]
fn promoted_standby_may_take_the_priority_of_the_primary() {
    check("remove a1; up b2:1; up x1 => x1; start b2 => b2 x1; end b2 => x1");
}

#[test]
fn release_concerns_one_instance_and_one_failover() {
    check(
        "up c3; down b2; down a1 => a1 b2; up b2 => a1 b2; end a1/db => b2; up a1 => b2; up x2 => b2",
    );
    check("up c3; down a1 => a1; end a1/db; down b2 => a1 b2");
    check("down a1 => a1; end a1 => a1; end db => a1");
}

#[test]
fn maintenance_and_hold_end_separately() {
    check("down a1 => a1; up a1 => a1; start a1/db => a1; end a1/db => a1; end a1/db");
    check(
        "start-2s a1/db => a1; down a1 => a1; up a1 => a1; expire a1/db => a1; expire a1/db => a1",
    );
    check("remove a1; start a1/db; up a1 => a1; end a1/db => a1");
    check(
        "down a1 => a1; agent-start a1 => a1; agent-end a1 => a1; agent-end a1 => a1; forge a1 => a1",
    );
}

#[test]
fn failure_of_a_standby_does_not_replace_a_drained_primary() {
    check("up c3; start a1 => a1; down b2 => a1 b2; end a1 => b2; down a1 => a1 b2");
}

#[test]
fn nothing_is_held_without_a_takeover() {
    check("down b2; down a1; up a1; up b2");
    check("down x0; up x0");
    check("up x1; down a1; start x1 => x1; end x1; up a1; remove a1; up a1");
    check("start a1 => a1; down b2 => a1; up b2 => a1; end a1");
    check("up a1:3; up a1");
}

#[test]
fn standby_waits_for_the_primary_after_an_outage() {
    check("remove b2; remove a1; wait 600; up b2 => b2; wait 28 => b2; up a1; down a1 => a1");
    check("down b2; down a1; up b2 => b2; down b2 => b2; up b2 => b2; wait 27 => b2; wait 1 => a1");
    check("node b2 critical; node b2 passing; node a1 critical => b2; wait 30 => a1");
    check("node b2 critical; node b2 passing; wait 15; node a1 critical => a1");
    check("start b2 => b2; down a1 => b2; end b2 => a1");
}

#[test]
fn standby_waits_for_a_primary_that_is_starting() {
    check("boot a1; down a1 => b2; up a1; down a1 => a1");
    check("boot a1; remove a1 => b2; down a1 => b2; boot a1 => b2; wait 27 => a1");
    check("boot a1; wait 30; down a1 => a1");
    check("boot b2; down a1 => a1");
}

#[test]
fn standby_waits_for_a_serving_primary_whose_check_has_a_grace() {
    check("starting a1 => b2; up a1; down a1 => a1");
    check("starting a1 => b2; down a1 => b2; starting a1 => b2; wait 27 => b2; wait 1 => a1");
    check("start b2 => b2; starting a1 => b2; wait 30 => b2; end b2 => a1");
    check("up c3; start a1 => a1; starting b2 => a1 c3; up b2 => a1; end a1");
}

#[test]
fn standby_that_serves_keeps_serving_while_a_drained_primary_gets_time_to_return() {
    check("up c3; start a1 => a1; boot a1 => a1; down a1 => a1 c3; wait 20 => a1 c3");
}

#[test]
fn standby_that_a_better_one_displaces_during_the_wait_must_wait_too() {
    let check_drained = |rest| check(&format!("up c3; start a1 => a1; start b2 => a1 b2; {rest}"));
    check_drained(
        "boot a1 => a1 b2; remove a1 => b2; end b2 => c3; down b2 => c3; wait 30 => b2; up b2 => b2",
    );
    check_drained("boot a1 => a1 b2; remove a1 => b2; up x2 => b2 c3; wait 30 => b2");
    check_drained("leave a1 => b2; end b2 => c3; remove b2 => c3; take-over; up b2 => b2");
}

#[test]
fn standby_serves_while_a_drained_primary_starts() {
    let check_start = |rest| check(&format!("start a1 => a1; starting a1 => a1; end a1; {rest}"));
    check_start("wait 27; up a1; down a1 => a1");
    check_start("starting a1; wait 27; wait 1 => a1");
    check_start("leave a1; starting a1; wait 26; wait 1 => a1");
    check_start("wait 27; leave a1; starting a1; wait 30 => a1");
    check_start("wait 20; start a1 => a1; starting a1 => a1; end a1; wait 28; wait 1 => a1");
    check_start("down a1 => a1");
    check_start("node a1 critical => a1");
    check_start("remove a1; up a1 => a1");
    check_start("up c3; down b2 => b2; up a1 => b2");
    check("start b2 => b2; start a1 => a1 b2; starting a1 => a1 b2; end a1 => b2; end b2; up a1");
}

#[test]
fn alias_of_maintenance_counts_as_maintenance() {
    check("alias a1; wait 600; starting a1; up a1; alias a1; down a1 => a1");
}

#[test]
fn standby_waits_for_a_primary_whose_node_is_renamed() {
    check("take-id a1; take-id x1 => b2; up x1; down x1 => x1");
    check("take-id a1; take-id x1 => b2; wait 30; up x1 => x1");
}

#[test]
fn only_the_leader_ends_the_wait_for_a_primary_that_has_left() {
    check("leave a1 => b2; wait 600 => b2; up c3 => b2 c3; up a1; take-over; down a1 => a1");
    check("leave a1 => b2; take-over; up a1 => a1");
    check("leave a1 => b2; leave b2; take-over; up b2 => b2; wait 28 => b2; up a1");
    check("leave a1 => b2; down a1 => b2; take-over => b2; wait 29 => a1");
    check("start a1 => a1; leave a1; up a1 => a1; end a1");
    check("up x1; leave a1; down x1 => x1");
    check("up c3; leave b2; down a1 => a1");
}

#[test]
fn failure_of_a_standby_does_not_restart_the_wait_for_a_primary_that_has_left() {
    let check_wait = |rest| check(&format!("up c3; start a1 => a1; leave a1 => c3; {rest}"));
    check_wait("down b2 => c3; take-over => b2; up b2 => b2");
    check_wait("down b2 => c3; up d4 => c3 d4; leave d4 => c3; take-over => b2; up b2 => b2");
}

#[test]
fn standby_that_serves_keeps_serving_after_a_restore_during_the_wait() {
    check(
        "up c3; start a1 => a1; leave a1 => c3; save => c3; restore => c3; wait 28 => c3; wait 2",
    );
}

#[test]
fn primary_that_has_left_can_enter_maintenance() {
    check("leave a1 => b2; start-departed a1/db => b2; up a1 => a1; end a1/db");
    check("leave a1 => b2; start a1/db => b2; up a1");
}

#[test]
fn promotion_during_the_wait_replaces_the_primary() {
    check("leave a1 => b2; up b2:1; up a1 => a1");
    check("leave a1 => b2; up x1; up a1 => a1");
    check("start a1 => a1; leave a1; end a1; up b2:1; up a1 => a1");
    check("up x1; leave a1; up a1");
}

#[test]
fn last_release_deletes_the_record_of_a_service_without_instances() {
    assert!(check("remove a1; remove b2; end a1/db").failovers.is_empty());
    check("up c3; remove a1; remove b2; remove c3; end a1/db; up b2 => b2");
    check("remove a1; end a1/db; up x1 => x1");
}

#[test]
fn record_is_removed_a_week_after_the_last_instance() {
    check("remove a1; remove b2; wait 604799; up a1 => a1");
    check("remove a1; remove b2; wait 604800; up a1");
}

#[test]
fn restore_keeps_newer_decisions() {
    let catalog = check("save; down a1 => a1; restore => a1");
    assert!(catalog.failovers.get("db").unwrap().is_unconfirmed);
    check("save; remove a1; end a1/db; restore => a1");
    check("save; remove a1; end a1/db; up a1:3; restore; up x1 => x1; down b2 => b2 x1");
    check("down a1 => a1; up a1 => a1; save => a1; end a1/db; restore");
    check("up c3; down b2; save; up b2; down a1 => a1; restore => a1 c3; up b2 => a1");
    check_from_scratch("save; up a1; up b2; down a1 => a1; restore; up a1 => a1");
}

#[test]
fn standby_waits_for_the_successor_of_a_removed_machine_after_a_restore() {
    let mut backup = check("wait 1");
    let name = ServiceName::new("db").unwrap();
    let node = backup.instances_by_key(&name).next().unwrap().0.0.clone();
    let key = Digest::of(b"key");
    backup.pki.put_machine(Machine {
        node: node.clone(),
        node_id: String::new(),
        key,
        is_server: false,
        services: Vec::new(),
        join_token: None,
        accessor: numbered_uuid(1),
        enrolled: Now(0),
    });
    let mut live = check("up x1; remove a1");
    live.pki.revoke_key(key, Now(0));
    assert_eq!(backup.omit_removed_machines(&live), [node]);
    let revision = next_revision(&backup);
    merge_after_restore(&mut backup, revision, &live, CommandLevel::CURRENT);
    let record = backup.failovers.get("db").unwrap();
    assert!(record.takeover.is_none() && record.replaced.is_empty(), "{record:?}");
    assert!(matches!(record.grace, Some(Grace::Waiting { .. })), "{record:?}");
    assert_eq!(backup.find_violations(), Vec::<String>::new());
}

#[test]
fn later_release_in_another_cluster_does_not_end_a_hold() {
    let live = check("down a1 => a1");
    let has_hold_after_restore = |mut backup: Catalog| {
        let revision = next_revision(&backup);
        merge_after_restore(&mut backup, revision, &live, CommandLevel::CURRENT);
        !backup.failovers.get("db").unwrap().replaced.is_empty()
    };
    let mut backup = check("down a1 => a1; up a1 => a1; end a1/db");
    assert!(!has_hold_after_restore(backup.clone()));
    backup.forget_failover_times();
    assert!(has_hold_after_restore(backup));
}
