//! Tests that a check without a current result neither removes a healthy instance from DNS nor
//! returns a dead one.

use std::sync::atomic::Ordering;
use std::time::Duration;

use fs_err as fs;
use lictor_base::model::definition::{CheckDefinition, Probe, ServiceDefinition};
use lictor_base::model::health::HealthStatus::{Critical, Passing};
use lictor_base::model::maintenance::{Failback, RerunWait};
use lictor_base::model::time::Now;
use lictor_state::catalog::severity::ServicePhase;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::machine::{Machine, maintenance_targets, primary, web};
use super::seconds;
use crate::FileDefinitions;
use crate::fixture::{
    AgentHarness, advance_time, alias_check, interval_check, script_check, service, service_id,
    ttl_check,
};

#[tokio::test(start_paused = true)]
async fn added_check_changes_nothing_before_its_result() {
    let periodic = || interval_check("c", 600);
    for owner in [None, Some(service_id("web"))] {
        for (check, result, expected) in [
            (periodic(), Passing, "+++"),
            (periodic(), Critical, "++-"),
            (CheckDefinition { initial_status: Some(Critical), ..periodic() }, Passing, "--+"),
            (ttl_check("c", 600), Passing, "---"),
        ] {
            let machine = Machine::start(service("web", vec![alias_check("a", None, None)])).await;
            machine.set_probe(result, 2);
            let check = CheckDefinition { service_id: owner.clone(), ..check };
            machine.harness.agent.register_check(check).await.unwrap();
            assert_eq!(machine.observe(3).await, expected, "{owner:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn check_added_during_a_restart_causes_no_failover() {
    let mut machine = Machine::start(primary(web(600))).await;
    machine.files.checks.push(interval_check("new", 600));
    machine.restart(1, |_| ()).await;
    machine.set_probe(Passing, 2);
    assert_eq!(machine.observe(3).await, "+++");
}

#[tokio::test(start_paused = true)]
async fn replacing_a_failed_check_does_not_return_its_instance() {
    let machine = Machine::start(service("web", Vec::new())).await;
    let agent = &machine.harness.agent;
    agent.register_service(service("web", vec![ttl_check("old", 9)]), true).await.unwrap();
    machine.set_probe(Passing, 2);
    agent.register_service(web(600), true).await.unwrap();
    assert_eq!(machine.observe(3).await, "--+");
}

#[tokio::test(start_paused = true)]
async fn instance_that_reaches_the_catalog_late_waits_for_its_added_check() {
    let machine = Machine::start(service("web", Vec::new())).await;
    let AgentHarness { agent, cluster, .. } = &machine.harness;
    cluster.has_leader.store(false, Ordering::SeqCst);
    for checks in [Vec::new(), vec![interval_check("hang", 600)]] {
        agent.register_service(service("new", checks), false).await.unwrap();
    }
    cluster.has_leader.store(true, Ordering::SeqCst);
    agent.wait_for_catalog_sync().await;
    assert!(machine.harness.format_catalog().contains("check hang critical"));
}

#[tokio::test(start_paused = true)]
async fn result_expires_after_three_intervals_but_at_least_30_seconds() {
    // A valid result keeps the thresholds, so that one failure changes nothing.
    for (interval_s, downtime_s, expected) in
        [(1, 15, "++++"), (1, 31, "+---"), (60, 60, "++++"), (60, 181, "+---")]
    {
        let mut machine = Machine::start(web(interval_s)).await;
        machine.restart(downtime_s, |_| ()).await;
        machine.set_probe(Critical, 3);
        assert_eq!(machine.observe(4).await, expected, "{interval_s} {downtime_s}");
    }
}

#[tokio::test(start_paused = true)]
async fn result_expires_with_a_reboot_or_a_clock_step_but_not_with_an_upgrade() {
    let edits: [fn(&mut Value); 3] = [
        |states| states["c"]["last_run"]["boot_id"] = "earlier".into(),
        |states| states["c"]["last_run"]["at"] = json!(Now(u64::MAX / 2)),
        |states| states["c"] = json!({"status": "passing"}),
    ];
    for (edit, expected) in edits.into_iter().zip(["+-+", "+-+", "+++"]) {
        let mut machine = Machine::start(web(600)).await;
        machine.restart(0, edit).await;
        machine.set_probe(Passing, 2);
        assert_eq!(machine.observe(3).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn failed_node_does_not_return_on_a_stored_result() {
    let mut machine = Machine::start(web(600)).await;
    machine.restart(6, |_| ()).await;
    machine.set_probe(Passing, 4);
    for status in ["critical", "passing"] {
        machine.apply(json!({"op": "register", "node": "n1", "checks": [{"id": "serfHealth", "status": status}]}));
        assert_eq!(machine.observe(1).await, "-", "{status}");
    }
    assert!(machine.observe(4).await.ends_with('+'));
}

#[tokio::test(start_paused = true)]
async fn expiry_causes_no_failover() {
    for (result, expected) in [(Passing, "++++"), (Critical, "+++-")] {
        let mut machine = Machine::start(primary(web(10))).await;
        machine.restart(60, |_| ()).await;
        machine.set_probe(result, 3);
        assert_eq!(machine.observe(4).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn primary_gets_time_to_start_only_until_it_has_passed() {
    for (first_result, expected) in [(Critical, '-'), (Passing, 'm')] {
        let mut machine = Machine::start(primary(web(1))).await;
        machine.restart(0, |_| ()).await;
        machine.set_probe(first_result, 0);
        advance_time(seconds(2)).await;
        machine.set_probe(Critical, 0);
        assert!(machine.observe(5).await.ends_with(expected), "{first_result:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn maintenance_ends_only_with_a_new_result() {
    for target in maintenance_targets() {
        for (result, expected) in [(Passing, "mm+"), (Critical, "mm-")] {
            let machine = Machine::start(web(600)).await;
            machine.set_probe(result, 2);
            machine.cycle_maintenance(&target).await;
            assert_eq!(machine.state(), 'm', "{target}");
            assert_eq!(machine.observe(3).await, expected, "{target}");
            machine.set_probe(Passing, 0);
            assert!(machine.observe(4).await.ends_with('+'), "{target} is retried quickly");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn slow_check_delays_only_its_own_instance_after_node_maintenance() {
    let machine = Machine::start(web(600)).await;
    machine.harness.agent.register_service(service("quick", vec![]), false).await.unwrap();
    machine.harness.wait_until("its regular runs begin", |it| it.prober.run_count("c") == 2).await;
    machine.set_probe(Passing, 3);
    machine.cycle_maintenance(&json!("node")).await;
    assert_eq!(machine.observe(1).await, "m");
    let quick = machine.harness.reader.load().service("quick").unwrap().instances.clone();
    assert!(quick.values().all(|it| it.status() == Passing));
    assert_eq!(machine.harness.prober.run_count("c"), 3);
    assert_eq!(machine.observe(3).await, "mm+");
}

#[tokio::test(start_paused = true)]
async fn end_of_maintenance_discards_a_run_in_progress() {
    let machine = Machine::start(web(600)).await;
    machine.set_probe(Passing, 4);
    machine.harness.agent.register_service(web(601), false).await.unwrap();
    machine.harness.wait_until("it runs", |it| it.prober.run_count("c") == 2).await;
    machine.set_probe(Critical, 3);
    machine.cycle_maintenance(&json!("web")).await;
    assert_eq!(machine.observe(4).await, "mmm-");
}

#[tokio::test(start_paused = true)]
async fn end_of_maintenance_keeps_the_status_of_a_ttl_check() {
    for target in maintenance_targets() {
        let check = CheckDefinition { initial_status: Some(Passing), ..ttl_check("c", 600) };
        let machine = Machine::start(service("web", vec![check])).await;
        machine.cycle_maintenance(&target).await;
        assert_eq!(machine.state(), '+', "{target}");
    }
}

#[tokio::test(start_paused = true)]
async fn end_of_maintenance_keeps_the_thresholds_of_a_primary() {
    let machine = Machine::start(primary(web(600))).await;
    machine.set_probe(Critical, 0);
    machine.cycle_maintenance(&json!("web")).await;
    advance_time(seconds(1_200)).await;
    assert!(machine.is_standby_healthy() && !machine.is_primary_held());
    machine.set_probe(Passing, 0);
    advance_time(seconds(600)).await;
    assert_eq!(machine.state(), '+');
}

#[tokio::test(start_paused = true)]
async fn cluster_maintenance_does_not_wait_for_a_failed_agent() {
    let machine = Machine::start(web(600)).await;
    machine.apply(json!({"op": "register", "node": "n1", "checks": [{"id": "serfHealth", "status": "critical"}]}));
    machine.cycle_maintenance(&json!({"node": "n1"})).await;
    assert_eq!(machine.state(), '-');
}

#[tokio::test(start_paused = true)]
async fn failed_run_after_maintenance_is_shown_but_raises_no_alarm_for_30_seconds() {
    for target in maintenance_targets() {
        let machine = Machine::start(web(1)).await;
        let AgentHarness { cluster, reader, .. } = &machine.harness;
        machine.set_probe(Critical, 0);
        advance_time(seconds(60)).await;
        machine.cycle_maintenance(&target).await;
        for (count, is_starting) in [(29, true), (2, false)] {
            assert_eq!(machine.observe(count).await, "-".repeat(count), "{target}");
            let view = reader.load();
            let web = view.service("web").unwrap().instances.values().next().unwrap();
            assert_eq!(
                web.is_starting(cluster.now(), ServicePhase::Served),
                is_starting,
                "{target}"
            );
            assert!(web.can_fail_open(), "{target}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn check_that_failed_during_maintenance_keeps_its_success_threshold() {
    for target in maintenance_targets() {
        let check = CheckDefinition { success_before_passing: 3, ..interval_check("c", 60) };
        let machine = Machine::start(service("web", vec![check])).await;
        machine.set_probe(Critical, 0);
        machine.harness.wait_until("it fails", |_| machine.state() == '-').await;
        let runs = machine.harness.prober.run_count("c");
        machine.set_probe(Passing, 0);
        machine.cycle_maintenance(&target).await;
        machine.harness.wait_until("it passes", |_| machine.state() == '+').await;
        assert_eq!(machine.harness.prober.run_count("c") - runs, 3, "{target}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_brief_wait_after_maintenance_skips_a_check_that_was_already_critical() {
    let requested = RerunWait::Requested(seconds(45));
    for (wait, before, during, expected_s) in [
        (RerunWait::Brief, Passing, Passing, 2),
        (RerunWait::Brief, Passing, Critical, 2),
        (RerunWait::Brief, Critical, Critical, 0),
        (requested, Passing, Critical, 8),
        (requested, Critical, Critical, 8),
    ] {
        let machine = Machine::start(web(1)).await;
        let agent = machine.harness.agent.clone().with_rerun_wait(wait);
        for status in [before, during] {
            machine.set_probe(status, 0);
            advance_time(seconds(5)).await;
            agent.set_node_maintenance(Some(String::new())).await.unwrap();
        }
        machine.set_probe(Passing, 8);
        let started = Instant::now();
        agent.set_node_maintenance(None).await.unwrap();
        assert_eq!(started.elapsed().as_secs(), expected_s, "{wait:?} {before} {during}");
    }
}

#[tokio::test(start_paused = true)]
async fn brief_wait_after_maintenance_skips_the_check_that_caused_a_hold() {
    let machine = Machine::start(primary(web(1))).await;
    machine.set_probe(Critical, 8);
    machine.harness.wait_until("it is held", |_| machine.is_primary_held()).await;
    advance_time(seconds(1)).await;
    machine.set_maintenance(&json!("web"), true).await;
    let agent = machine.harness.agent.clone().with_rerun_wait(RerunWait::Brief);
    let started = Instant::now();
    agent.set_service_maintenance(&service_id("web"), None).await.unwrap();
    assert_eq!(started.elapsed().as_secs(), 0);
}

#[tokio::test(start_paused = true)]
async fn primary_that_passes_at_the_end_of_its_grace_is_not_held() {
    let check = CheckDefinition { success_before_passing: 3, ..interval_check("c", 10) };
    let machine = Machine::start(primary(service("web", vec![check]))).await;
    machine.set_probe(Critical, 0);
    machine.cycle_maintenance(&json!("web")).await;
    advance_time(seconds(29)).await;
    machine.set_probe(Passing, 3);
    assert!(machine.observe(30).await.ends_with('+'));
}

#[tokio::test(start_paused = true)]
async fn check_added_to_a_primary_that_starts_after_maintenance_causes_no_failover() {
    for target in maintenance_targets() {
        for owner in [None, Some(service_id("web"))] {
            let machine = Machine::start(primary(web(1))).await;
            machine.set_probe(Critical, 0);
            machine.harness.prober.set_result("added", Critical, "");
            machine.cycle_maintenance(&target).await;
            advance_time(seconds(2)).await;
            let check = CheckDefinition { service_id: owner.clone(), ..interval_check("added", 1) };
            machine.harness.agent.register_check(check).await.unwrap();
            advance_time(seconds(10)).await;
            machine.set_probe(Passing, 0);
            machine.harness.prober.set_result("added", Passing, "");
            advance_time(seconds(2)).await;
            assert_eq!(machine.state(), '+', "{target} {owner:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn primary_has_30_seconds_to_start_after_maintenance() {
    for target in maintenance_targets() {
        let machine = Machine::start(primary(web(1))).await;
        machine.set_probe(Critical, 0);
        machine.cycle_maintenance(&target).await;
        assert_eq!(machine.observe(29).await, "-".repeat(29), "{target}");
        assert!(machine.is_standby_healthy() && !machine.is_primary_held(), "{target}");
        advance_time(seconds(2)).await;
        assert!(machine.is_standby_healthy() && machine.is_primary_held(), "{target}");
    }
}

#[tokio::test(start_paused = true)]
async fn primary_is_not_healthy_before_its_node_checks_when_it_returns_after_a_leave() {
    let mut machine = Machine::start(primary(web(1))).await;
    machine.harness.agent.register_check(ttl_check("t", 600)).await.unwrap();
    advance_time(seconds(3)).await;
    machine.harness.agent.leave(true).await.unwrap();
    machine.restart_now(1, |_| ()).await;
    assert_eq!(machine.observe(5).await, "-----");
    assert!(!machine.is_primary_held());
}

#[tokio::test(start_paused = true)]
async fn node_check_added_to_a_primary_that_starts_after_maintenance_survives_a_restart() {
    for target in maintenance_targets() {
        for check in [interval_check("new", 1), ttl_check("new", 600)] {
            for leaves in [false, true] {
                let case = format!("{target} {} {leaves}", check.probe.kind());
                let mut machine = Machine::start(primary(web(1))).await;
                let set_probes = |machine: &Machine, status| {
                    machine.set_probe(status, 0);
                    machine.harness.prober.set_result("new", status, "");
                };
                set_probes(&machine, Critical);
                machine.cycle_maintenance(&target).await;
                advance_time(seconds(2)).await;
                machine.harness.agent.register_check(check.clone()).await.unwrap();
                advance_time(seconds(12)).await;
                if leaves {
                    machine.harness.agent.leave(true).await.unwrap();
                }
                machine.restart_now(1, |_| ()).await;
                set_probes(&machine, Critical);
                advance_time(seconds(10)).await;
                assert!(machine.is_standby_healthy() && !machine.is_primary_held(), "{case}");
                set_probes(&machine, Passing);
                if check.probe.ttl().is_some() {
                    let agent = &machine.harness.agent;
                    agent.update_ttl(&check.id, Passing, String::new()).await.unwrap();
                }
                advance_time(seconds(2)).await;
                assert_eq!(machine.state(), '+', "{case}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn alias_of_an_instance_in_maintenance_causes_no_hold() {
    let machine = Machine::start(primary(web(1))).await;
    let AgentHarness { agent, prober, .. } = &machine.harness;
    agent.register_service(service("db", vec![interval_check("d", 1)]), false).await.unwrap();
    machine.apply(json!({"op": "register", "node": "n3", "machine": {"address": "10.0.0.3"}}));
    advance_time(seconds(1)).await;
    for alias in [alias_check("a", None, Some("db")), alias_check("b", Some("n3"), None)] {
        let service_id = Some(service_id("web"));
        agent.register_check(CheckDefinition { service_id, ..alias }).await.unwrap();
    }
    for target in [json!("db"), json!({"service": "db"}), json!({"node": "n3"})] {
        machine.set_maintenance(&target, true).await;
        prober.set_result("d", if target["node"].is_null() { Critical } else { Passing }, "");
        advance_time(seconds(100)).await;
        assert!(machine.state() == '-' && machine.is_standby_healthy(), "{target}");
        machine.set_maintenance(&target, false).await;
        advance_time(seconds(20)).await;
        assert!(machine.is_standby_healthy(), "{target}");
        prober.set_result("d", Passing, "");
        assert!(machine.observe(3).await.ends_with('+'), "{target}");
    }
    prober.set_result("d", Critical, "");
    advance_time(seconds(2)).await;
    assert!(machine.is_primary_held());
}

#[tokio::test(start_paused = true)]
async fn return_after_a_leave_does_not_end_a_later_maintenance() {
    let mut machine = Machine::start(primary(web(1))).await;
    machine.set_probe(Critical, 0);
    machine.cycle_maintenance(&json!("web")).await;
    advance_time(seconds(2)).await;
    machine.apply(json!({"op": "maintenance_start", "target": {"service": "web"}, "reason": ""}));
    machine.harness.agent.leave(true).await.unwrap();
    machine.restart_now(1, |_| ()).await;
    machine.set_probe(Passing, 2);
    assert_eq!(machine.observe(5).await, "mmmmm");
}

#[tokio::test(start_paused = true)]
async fn new_ttl_check_of_a_primary_that_starts_after_maintenance_keeps_the_standby() {
    for target in maintenance_targets() {
        for owner in [None, Some(service_id("web"))] {
            for (is_updated, result) in [(true, Passing), (false, Passing), (false, Critical)] {
                let case = format!("{target} {owner:?} {is_updated} {result}");
                let machine = Machine::start(primary(web(1))).await;
                let agent = &machine.harness.agent;
                machine.set_probe(Critical, 0);
                machine.cycle_maintenance(&target).await;
                advance_time(seconds(2)).await;
                let check = CheckDefinition { service_id: owner.clone(), ..ttl_check("t", 600) };
                agent.register_check(check.clone()).await.unwrap();
                advance_time(seconds(10)).await;
                assert!(machine.is_standby_healthy(), "{case}");
                if is_updated {
                    agent.update_ttl(&check.id, Passing, String::new()).await.unwrap();
                }
                machine.set_probe(result, 0);
                advance_time(seconds(20)).await;
                assert_eq!(machine.state() == '+', is_updated, "{case}");
                assert_eq!(machine.is_primary_held(), result == Critical, "{case}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn crash_just_after_maintenance_does_not_revive_the_old_result() {
    for target in maintenance_targets() {
        let mut machine = Machine::start(web(600)).await;
        advance_time(seconds(5)).await;
        machine.set_probe(Critical, 2);
        machine.cycle_maintenance(&target).await;
        advance_time(Duration::from_millis(100)).await;
        machine.restart_now(0, |_| ()).await;
        machine.set_probe(Critical, 2);
        assert_eq!(machine.observe(4).await, "mm--", "{target}");
    }
}

#[tokio::test(start_paused = true)]
async fn result_that_was_stored_during_maintenance_does_not_apply_after_it() {
    let mut machine = Machine::start(web(600)).await;
    let agent = &machine.harness.agent;
    let path = machine.dir.path().join("agent/states.json");
    agent.set_service_maintenance(&service_id("web"), Some(String::new())).await.unwrap();
    advance_time(seconds(2)).await;
    let states = fs::read(&path).unwrap();
    machine.set_probe(Critical, 0);
    agent.set_service_maintenance(&service_id("web"), None).await.unwrap();
    advance_time(seconds(2)).await;
    fs::write(path, states).unwrap();
    machine.restart_now(0, |_| ()).await;
    machine.set_probe(Critical, 2);
    assert_eq!(machine.observe(4).await, "----");
}

#[tokio::test(start_paused = true)]
async fn replacing_its_check_gives_a_primary_no_more_time_to_start() {
    let machine = Machine::start(primary(web(1))).await;
    machine.set_probe(Critical, 0);
    machine.harness.prober.set_result("new", Critical, "");
    machine.cycle_maintenance(&json!("web")).await;
    advance_time(seconds(20)).await;
    let replaced = primary(service("web", vec![interval_check("new", 1)]));
    machine.harness.agent.register_service(replaced, true).await.unwrap();
    advance_time(seconds(9)).await;
    assert!(!machine.is_primary_held());
    // The catalog's deadline leaves time for a last run of ten seconds.
    advance_time(seconds(12)).await;
    assert!(machine.is_primary_held());
}

#[tokio::test(start_paused = true)]
async fn alias_of_a_primary_does_not_mirror_the_maintenance_of_their_node() {
    for (failback, expected) in [(true, Critical), (false, Passing)] {
        let web = service("web", vec![alias_check("a", None, None)]);
        let machine =
            Machine::start(ServiceDefinition { failback: Failback(failback), ..web }).await;
        let agent = &machine.harness.agent;
        agent.set_node_maintenance(Some(String::new())).await.unwrap();
        assert_eq!(machine.observe(1).await, "m");
        assert!(machine.harness.format_catalog().contains(&format!("check a {expected}")));
        agent.set_node_maintenance(None).await.unwrap();
        assert_eq!(machine.observe(1).await, "+");
    }
}

#[tokio::test(start_paused = true)]
async fn early_failures_are_tolerated_for_one_interval_and_at_most_30_seconds() {
    for (interval_s, tolerated_s) in [(5, 5), (600, 30)] {
        for initial_status in [None, Some(Passing)] {
            let machine = Machine::start(service("web", Vec::new())).await;
            machine.set_probe(Critical, 0);
            let check = CheckDefinition { initial_status, ..web(interval_s).checks.remove(0) };
            machine.harness.agent.register_check(check).await.unwrap();
            assert_eq!(machine.observe(tolerated_s + 1).await, "+".repeat(tolerated_s) + "-");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn scripts_and_slow_targets_get_few_retries() {
    let timing = interval_check("c", 9_999).probe.timing().unwrap();
    let script =
        CheckDefinition { probe: Probe::Script { args: Vec::new(), timing }, ..script_check("c") };
    for (check, delay_s, runs) in [(script, 0, 5), (interval_check("c", 9_999), 1, 3)] {
        let machine = Machine::start(service("web", Vec::new())).await;
        machine.set_probe(Critical, delay_s);
        let services = vec![service("new", vec![check])];
        machine
            .harness
            .agent
            .reload(FileDefinitions { services, ..FileDefinitions::default() })
            .await
            .unwrap();
        advance_time(Duration::from_millis(4_500)).await;
        assert_eq!(machine.harness.prober.run_count("c"), runs);
    }
}

#[tokio::test(start_paused = true)]
async fn old_port_stays_until_the_first_run_at_the_new_one_ends() {
    for definition in [web(600), primary(web(600))] {
        for (result, expected) in [(Passing, "+++"), (Critical, "++-")] {
            let machine = Machine::start(definition.clone()).await;
            machine.set_probe(result, 3);
            let moved =
                ServiceDefinition { port: 81, checks: web(601).checks, ..definition.clone() };
            machine.harness.agent.register_service(moved, false).await.unwrap();
            assert!(machine.harness.format_catalog().contains("web:80") && machine.is_moving());
            assert_eq!(machine.observe(3).await, expected);
            assert!(machine.harness.format_catalog().contains("web:81") && !machine.is_moving());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn old_port_also_stays_if_the_move_renames_the_check() {
    for definition in [web(600), primary(web(600))] {
        for (result, expected) in [(Passing, "+++"), (Critical, "++-")] {
            for replaces_checks in [true, false] {
                let machine = Machine::start(definition.clone()).await;
                machine.set_probe(Passing, 3);
                machine.harness.prober.set_result("new", result, "");
                let checks = service("web", vec![interval_check("new", 600)]).checks;
                let moved = ServiceDefinition { port: 81, checks, ..definition.clone() };
                machine.harness.agent.register_service(moved, replaces_checks).await.unwrap();
                assert!(machine.harness.format_catalog().contains("web:80") && machine.is_moving());
                assert_eq!(machine.observe(3).await, expected);
                let catalog = machine.harness.format_catalog();
                assert!(catalog.contains("web:81") && !machine.is_moving());
                assert_eq!(catalog.contains("check c "), !replaces_checks, "{catalog}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn move_that_is_undone_ends_with_the_next_result() {
    let machine = Machine::start(web(600)).await;
    machine.set_probe(Passing, 3);
    for definition in [ServiceDefinition { port: 81, ..web(601) }, web(600)] {
        machine.harness.agent.register_service(definition, false).await.unwrap();
        assert!(machine.is_moving());
    }
    assert_eq!(machine.observe(3).await, "+++");
    assert!(!machine.is_moving());
}

#[tokio::test(start_paused = true)]
async fn port_that_changes_during_a_restart_needs_a_result_unless_its_status_is_healthy() {
    for (initial_status, expected) in
        [(None, "+--+"), (Some(Critical), "+--+"), (Some(Passing), "++++")]
    {
        let define = |port, interval_s| {
            let check = CheckDefinition { initial_status, ..interval_check("c", interval_s) };
            ServiceDefinition { port, ..service("web", vec![check]) }
        };
        let mut machine = Machine::start(define(80, 600)).await;
        machine.files.services = vec![define(81, 601)];
        machine.restart(0, |_| ()).await;
        machine.set_probe(Passing, 3);
        assert_eq!(machine.observe(4).await, expected, "{initial_status:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn new_port_does_not_resolve_before_a_check_with_a_new_id_has_passed() {
    for definition in [web(600), primary(web(600))] {
        for is_restart in [true, false] {
            let mut machine = Machine::start(definition.clone()).await;
            let define = |id| ServiceDefinition {
                port: 81,
                checks: service("web", vec![interval_check(id, 601)]).checks,
                ..definition.clone()
            };
            if is_restart {
                machine.files.services = vec![define("new")];
                machine.restart(0, |_| ()).await;
            } else {
                // The operator replaces the check while the move still waits for it.
                machine.set_probe(Passing, 9);
                machine.harness.agent.register_service(define("c"), true).await.unwrap();
                advance_time(seconds(6)).await;
            }
            machine.set_probe(Passing, 3);
            machine.harness.prober.set_result("new", Passing, "");
            if !is_restart {
                machine.harness.agent.register_service(define("new"), true).await.unwrap();
            }
            assert_eq!(machine.observe(4).await, "---+", "{is_restart}");
            assert!(machine.harness.format_catalog().contains("web:81"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn new_port_does_not_resolve_on_the_old_result_after_a_restart() {
    let mut machine = Machine::start(primary(web(600))).await;
    machine.set_probe(Passing, 4);
    machine.files.services = vec![ServiceDefinition { port: 81, ..primary(web(601)) }];
    machine.harness.agent.reload(machine.files.clone()).await.unwrap();
    advance_time(seconds(1)).await;
    machine.restart_now(0, |_| ()).await;
    machine.set_probe(Passing, 3);
    assert_eq!(machine.observe(4).await, "+--+");
}

#[tokio::test(start_paused = true)]
async fn repeated_registration_reruns_a_critical_check_and_postpones_the_deregistration() {
    let check = CheckDefinition { deregister_after: Some(seconds(60)), ..interval_check("c", 600) };
    let definition = service("web", vec![check]);
    let machine = Machine::start(definition.clone()).await;
    let AgentHarness { agent, prober, .. } = &machine.harness;
    machine.set_probe(Critical, 0);
    machine.harness.wait_until("it fails", |_| machine.state() == '-').await;
    let runs = prober.run_count("c");
    for _ in 0..4 {
        for _ in 0..20 {
            agent.register_service(definition.clone(), false).await.unwrap();
            advance_time(Duration::from_millis(10)).await;
        }
        assert_eq!(machine.observe(50).await, "-".repeat(50));
    }
    assert_eq!(prober.run_count("c") - runs, 8, "each burst causes two runs");
    advance_time(seconds(41)).await;
    assert!(agent.local().services.is_empty());
}

#[tokio::test(start_paused = true)]
async fn each_end_of_maintenance_gives_a_primary_its_whole_time_to_start() {
    for target in maintenance_targets() {
        for delay_s in [0, 8] {
            let machine = Machine::start(primary(web(1))).await;
            machine.set_probe(Critical, delay_s);
            for _ in 0..3 {
                machine.cycle_maintenance(&target).await;
                advance_time(seconds(25)).await;
                assert!(machine.is_standby_healthy() && !machine.is_primary_held(), "{target}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn results_for_a_new_port_reach_the_catalog_together_with_it() {
    for (result, expected) in [(Passing, "+++"), (Critical, "++-")] {
        let machine = Machine::start(web(600)).await;
        machine.set_probe(Passing, 3);
        machine.harness.prober.set_result("new", result, "");
        let checks = vec![interval_check("c", 601), interval_check("new", 600)];
        let moved = ServiceDefinition { port: 81, ..service("web", checks) };
        machine.harness.agent.register_service(moved, false).await.unwrap();
        assert_eq!(machine.observe(3).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn alias_whose_target_expired_during_maintenance_has_time_to_start() {
    for is_updated in [true, false] {
        let machine = Machine::start(primary(web(1))).await;
        let agent = &machine.harness.agent;
        let ttl = ttl_check("d", 60);
        agent.register_service(service("db", vec![ttl.clone()]), false).await.unwrap();
        agent.update_ttl(&ttl.id, Passing, String::new()).await.unwrap();
        let service_id = Some(service_id("web"));
        let alias = alias_check("a", None, Some("db"));
        agent.register_check(CheckDefinition { service_id, ..alias }).await.unwrap();
        for (is_enabled, duration_s) in [(true, 100), (false, 20)] {
            machine.set_maintenance(&json!("db"), is_enabled).await;
            advance_time(seconds(duration_s)).await;
            assert!(machine.is_standby_healthy() && !machine.is_primary_held());
        }
        if is_updated {
            agent.update_ttl(&ttl.id, Passing, String::new()).await.unwrap();
        }
        advance_time(seconds(15)).await;
        assert_eq!((machine.state() == '+', machine.is_primary_held()), (is_updated, !is_updated));
    }
}

#[tokio::test(start_paused = true)]
async fn renewed_grace_reaches_the_catalog_after_a_failed_write() {
    let machine = Machine::start(primary(web(1))).await;
    let grace_end = || {
        let view = machine.harness.reader.load();
        view.node("n1").unwrap().checks.values().find_map(|it| it.grace_end).unwrap()
    };
    machine.set_probe(Critical, 2);
    machine.cycle_maintenance(&json!({"service": "web"})).await;
    advance_time(seconds(20)).await;
    let first = grace_end();
    machine.cycle_maintenance(&json!({"service": "web"})).await;
    advance_time(seconds(1)).await;
    for has_leader in [false, true] {
        machine.harness.cluster.has_leader.store(has_leader, Ordering::SeqCst);
        advance_time(seconds(5)).await;
    }
    assert!(first.after(seconds(20)) < grace_end());
}

#[tokio::test(start_paused = true)]
async fn primary_whose_agent_restarts_during_maintenance_keeps_its_success_threshold() {
    let check = CheckDefinition { success_before_passing: 3, ..interval_check("c", 60) };
    let mut machine = Machine::start(primary(service("web", vec![check]))).await;
    machine.set_maintenance(&json!("web"), true).await;
    machine.set_probe(Critical, 0);
    machine.restart(1, |_| ()).await;
    let harness = &machine.harness;
    harness.wait_until("it passes", |_| harness.format_catalog().contains("check c passing")).await;
    assert_eq!(harness.prober.run_count("c"), 3);
}
