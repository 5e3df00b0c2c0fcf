use lictor_base::model::limits::SERVICE_ID_BYTES_MAX;
use lictor_base::model::name::CheckId;
use lictor_base::model::time::Now;
use serde_json::{Value, json};

use super::*;
use crate::catalog::apply::apply_at_level;
use crate::catalog::command::RestoreSettings;
use crate::catalog::command::{Deregistration, DeregistrationTarget, FailoverAction};
use crate::catalog::{Command, CommandLevel, backup};

/// Runs steps of the form `COMMAND => NODES`, where `NODES` have an instance in maintenance
/// afterwards. Each node has one instance of `db`, with `failback = false`, whose priority is the
/// digit in the node's name or after `:`. A step takes a second, and the catalog is reloaded after
/// each. `wait SECONDS` lets the leader apply deadlines, and `save` is the source of `restore`.
#[track_caller]
pub(in crate::catalog::apply) fn check(script: &str) -> Catalog {
    check_at_level(CommandLevel::CURRENT, script)
}

/// Like `check`, with log entries of `level`. The step `upgrade` raises it to the current one.
#[track_caller]
pub(in crate::catalog::apply) fn check_at_level(mut level: CommandLevel, script: &str) -> Catalog {
    let mut catalog = Catalog::default();
    let mut saved = Catalog::default();
    let mut now = Now(0);
    for (number, step) in (1..).zip(script.split(';')) {
        let (text, expected) = step.split_once("=>").unwrap_or((step, ""));
        let wait = text.trim().strip_prefix("wait ").map(|it| it.parse::<u64>().unwrap());
        now.0 += wait.unwrap_or(1) * 1_000;
        let commands = match text.trim() {
            "save" => {
                saved = catalog.clone();
                Vec::new()
            }
            "upgrade" => {
                level = CommandLevel::CURRENT;
                Vec::new()
            }
            "restore" => saved.plan_restore("r", RestoreSettings::default()).unwrap(),
            "take-over" => (catalog.departed_primaries())
                .map(|(name, since, _)| FailoverAction::TakeOver(name.clone(), since).into())
                .collect(),
            _ if wait.is_some() => {
                let due = catalog.failovers.iter().filter(|(_, it)| it.is_review_due(now));
                due.map(|(name, _)| FailoverAction::Review(name.clone()).into()).collect()
            }
            text => vec![serde_json::from_value(parse_command(text)).unwrap()],
        };
        for command in &commands {
            let revision = Revision(catalog.tables.applied.0 + 1);
            apply_at_level(&mut catalog, revision, now, command, level);
        }
        assert_eq!(catalog.find_violations(), [""; 0]);
        catalog = backup::decode(&backup::encode(&catalog)).unwrap();
        let instances = catalog.services().flat_map(|it| it.instances.values());
        let held = instances.filter(|it| {
            it.checks().any(|it| it.is_maintenance() && it.status == HealthStatus::Critical)
        });
        let held: Vec<_> = held.map(|it| it.node.name.as_str()).collect();
        assert_eq!(held.join(" "), expected.trim(), "after step {number}: {step}");
    }
    catalog
}

fn parse_command(text: &str) -> Value {
    let target = |text: &str| match text.split_once('/') {
        Some((node, id)) => json!({"instance": [node, id]}),
        None if text == "db" => json!({"service": text}),
        None => json!({"node": text}),
    };
    let deregister = |node: &str, target| {
        let deregistration = Deregistration { node: NodeName::new(node).unwrap(), target };
        json!(Command::Deregister(deregistration))
    };
    let register = |node: &str, name, check_id, status| {
        let (node, priority) = node.split_once(':').unwrap_or((node, &node[1..]));
        let priority: u16 = priority.parse().unwrap();
        json!({
            "op": "register", "node": node, "machine": {"address": "10.0.0.1"},
            "service": {"id": "db", "name": name, "priority": priority, "failback": false},
            "checks": [{"id": check_id, "service_id": "db", "status": status}],
        })
    };
    let fail_with = |node, field: &str, value| {
        let mut command = register(node, "db", "c", "critical");
        command["checks"][0][field] = value;
        command
    };
    let own_check = "_service_maintenance:db";
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        ["start", it] => json!({"op": "maintenance_start", "target": target(it), "reason": ""}),
        ["start-departed", it] => json!({
            "op": "maintenance_start", "target": target(it), "reason": "", "accepts_departed": true,
        }),
        ["start-2s", it] => {
            json!({"op": "maintenance_start", "target": target(it), "reason": "", "duration": [2, 0]})
        }
        [verb @ ("end" | "expire"), it] => {
            json!({
                "op": "maintenance_end", "target": target(it), "only_if_expired": verb == "expire",
                "deletes_unused_record": true,
            })
        }
        ["start-as", token, seconds, it] => json!({
            "op": "maintenance_start", "target": target(it), "reason": "", "keeps_later_end": true,
            "accessor": format!("{token}0000000-0000-4000-8000-000000000000"),
            "duration": [seconds.parse::<u64>().unwrap(), 0],
        }),
        ["node", node, status] => {
            json!({"op": "register", "node": node, "checks": [{"id": "serfHealth", "status": status}]})
        }
        ["take-id", node] => {
            json!({"op": "register", "node": node, "machine": {"id": "1", "address": "10.0.0.1"}})
        }
        ["migrate"] => json!({"op": "failover", "action": "migrate"}),
        ["leave", node] => json!({"op": "failover", "action": {"leave": node}}),
        ["boot", node] => json!({"op": "failover", "action": {"await_startup": [node, "db"]}}),
        ["up", node] => register(node, "db", "c", "passing"),
        ["down", node] => register(node, "db", "c", "critical"),
        ["starting", node] => fail_with(node, "grace", json!([30, 0])),
        ["alias", node] => fail_with(node, "mirrors_maintenance", json!(true)),
        ["rename", node] => register(node, "other", "c", "passing"),
        ["agent-start", node] => register(node, "db", own_check, "critical"),
        ["forge", node] => register(node, "db", own_check, "passing"),
        ["agent-end", node] => {
            deregister(node, DeregistrationTarget::Check(CheckId::new(own_check).unwrap()))
        }
        ["remove", node] => deregister(node, DeregistrationTarget::Node),
        _ => panic!("{text}"),
    }
}

#[test]
fn record_outlives_its_target() {
    for target in ["a1", "A1/DB", "db"] {
        check(&format!(
            "start {target}; up a1; start {target} => a1; up a1 => a1; remove a1; up a1 => a1; end {target}"
        ));
    }
}

#[test]
fn service_record_covers_later_instances_and_no_other_service() {
    check(
        "up a1; start db => a1; up b1 => a1 b1; start a1/db => a1 b1; end db => a1; rename a1; up a1 => a1",
    );
}

#[test]
fn neither_kind_ends_the_other() {
    check(
        "up a1; start db => a1; agent-end a1 => a1; forge a1 => a1; agent-start a1 => a1; agent-end a1 => a1; end db",
    );
    check("up a1; agent-start a1 => a1; start db => a1; end db => a1; agent-end a1");
}

#[test]
fn only_an_expired_record_expires() {
    check("up a1; start-2s a1 => a1; expire a1 => a1; expire a1");
    check("up a1; start-2s a1 => a1; start a1 => a1; expire a1 => a1");
}

#[test]
fn every_instance_can_have_a_maintenance_check() {
    CheckId::new(&format!("{SERVICE_MAINTENANCE_PREFIX}{}", "x".repeat(SERVICE_ID_BYTES_MAX)))
        .unwrap();
}

#[test]
fn token_shortens_only_its_own_maintenance() {
    check("up a1; start-as a 9 a1 => a1; start-as a 1 a1 => a1; expire a1");
    check("up a1; start a1 => a1; start-as b 1 a1 => a1; wait 99 => a1; expire a1 => a1");
    check(
        "up a1; start-as a 9 a1 => a1; start-as b 1 a1 => a1; expire a1 => a1; wait 6 => a1; expire a1",
    );
    check(
        "up a1; start-as a 9 a1 => a1; start-as b 20 a1 => a1; start-as b 1 a1 => a1; expire a1 => a1",
    );
}
