use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use expect_test::{Expect, expect};
use lictor_base::model::address::Address;
use lictor_base::model::cluster::member::{Member, MemberStatus};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::RESTORED_NODE_GRACE;
use lictor_base::model::name::{CheckId, Datacenter, NodeName};
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::catalog::CommandLevel;
use lictor_state::catalog::command::{
    CheckRegistration, CommitRestore, Deregistration, DeregistrationTarget, NodeAttributes,
    Registration, StageRestorePart,
};
use lictor_state::catalog::operation::TxnOperation;
use lictor_state::catalog::{Catalog, Command, Reply, View, apply, backup};

use super::orphans::POOL_CONVERGED_AFTER;
use crate::leader::{NodeLiveness, Verdicts};

/// Reconciles as a leader that has confirmed every member's status.
fn reconcile(view: &View, members: &[Member], datacenter: &Datacenter) -> Vec<Command> {
    super::reconcile(view, members, &confirm_gossip(view, members), datacenter)
}

fn plan_orphaned_node_removal(
    view: &View,
    members: &[Member],
    time_in_pool: Duration,
    now: Now,
) -> Vec<Command> {
    super::plan_orphaned_node_removal(
        view,
        members,
        &confirm_gossip(view, members),
        time_in_pool,
        now,
    )
}

fn confirm_gossip(view: &View, members: &[Member]) -> Verdicts {
    let alive = members.iter().filter(|member| member.status == MemberStatus::Alive);
    let all = view.nodes().map(|entry| (entry.node.name.clone(), NodeLiveness::Failed));
    all.chain(alive.map(|member| (member.name.clone(), NodeLiveness::Alive))).collect()
}

fn node_name(name: &str) -> NodeName {
    NodeName::new(name).unwrap()
}

fn member(name: &str, status: MemberStatus, tags: &[(&str, &str)]) -> Member {
    let tags = tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    let address = "10.0.0.1".parse().unwrap();
    Member { name: node_name(name), address, port: 8301, tags: Arc::new(tags.collect()), status }
}

/// Returns a server member with the tags that Consul 1.8.7 advertises.
fn server_member(name: &str, status: MemberStatus) -> Member {
    let tags = [
        ("role", "consul"),
        ("dc", "dc1"),
        ("id", "6678a70d"),
        ("port", "8300"),
        ("build", "1.8.7:"),
        ("raft_vsn", "3"),
        ("vsn", "2"),
    ];
    member(name, status, &tags)
}

fn client_member(name: &str, status: MemberStatus) -> Member {
    member(name, status, &[("role", "node"), ("dc", "dc1"), ("id", name)])
}

fn register_node(catalog: &mut Catalog, name: &str, id: &str, checks: &[&str]) {
    let checks = checks.iter().map(|id| CheckRegistration {
        name: "Serf Health Status".to_owned(),
        output: "Agent alive and reachable".to_owned(),
        ..CheckRegistration::new(CheckId::new(id).unwrap(), HealthStatus::Passing)
    });
    let registration = Registration {
        node: node_name(name),
        node_info: Some(NodeAttributes {
            id: id.to_owned(),
            address: Address::new("10.9.9.9").unwrap(),
            tagged_addresses: BTreeMap::new(),
            meta: [("rack".to_owned(), "7".to_owned())].into(),
            locality: None,
        }),
        service: None,
        checks: checks.collect(),
    };
    apply_all(catalog, &[Command::Register(Box::new(registration))]);
}

/// Applies the commands, and asserts that none is rejected.
fn apply_all(catalog: &mut Catalog, commands: &[Command]) {
    for command in commands {
        let revision = Revision(catalog.table_revisions().applied.0 + 1);
        let (reply, _) = apply::apply(catalog, revision, Now(0), command);
        assert!(matches!(reply, Reply::Done(_) | Reply::Transacted(_)), "{command:?}: {reply:?}");
    }
    assert_eq!(catalog.find_violations(), Vec::<String>::new());
}

fn format_command(command: &Command) -> String {
    match command {
        Command::Register(registration) | Command::Welcome(registration) => {
            let Registration { node, node_info, service, checks } = &**registration;
            let node_info =
                node_info.as_ref().map(|m| format!(" machine {:?} {}", m.id, m.address));
            let service = service.as_ref().map(|s| format!(" {}:{} {:?}", s.name, s.port, s.meta));
            let checks: Vec<_> = checks.iter().map(|c| format!(" {} {}", c.id, c.status)).collect();
            let node_info = node_info.unwrap_or_default();
            let service = service.unwrap_or_default();
            format!("register {node}{node_info}{service}{}", checks.concat())
        }
        Command::Deregister(Deregistration { node, target }) => match target {
            DeregistrationTarget::Node => format!("deregister {node}"),
            DeregistrationTarget::Service(id) => format!("deregister {node} service {id}"),
            DeregistrationTarget::Check(id) => format!("deregister {node} check {id}"),
        },
        Command::Transact(transaction) => {
            let steps = transaction.operations.iter().map(|operation| {
                let TxnOperation::Register { registration, .. } = operation else {
                    panic!("{operation:?}")
                };
                format_command(&Command::Register(registration.clone()))
            });
            format!("atomically: {}", steps.collect::<Vec<_>>().join("\n"))
        }
        other => format!("{other:?}"),
    }
}

/// Checks the commands that `reconcile` returns, and that it returns none once they are applied.
fn check_reconcile(catalog: &mut Catalog, members: &[Member], expected: &Expect) {
    let datacenter = Datacenter::new("DC1").unwrap();
    let commands = reconcile(&View::new(catalog.clone()), members, &datacenter);
    let lines: Vec<String> = commands.iter().map(format_command).collect();
    apply_all(catalog, &commands);
    let left = reconcile(&View::new(catalog.clone()), members, &datacenter);
    assert_eq!(left, Vec::new(), "the catalog still differs after reconciling");
    expected.assert_eq(&lines.join("\n"));
}

#[test]
fn live_member_is_registered() {
    check_reconcile(
        &mut Catalog::default(),
        &[
            server_member("s", MemberStatus::Alive),
            client_member("c", MemberStatus::Alive),
            member("far", MemberStatus::Alive, &[("dc", "dc2")]),
        ],
        &expect![[r#"
            register s machine "6678a70d" 10.0.0.1 consul:8300 {"non_voter": "false", "raft_version": "3", "serf_protocol_current": "2", "version": "1.8.7"} serfHealth passing
            register c machine "c" 10.0.0.1 serfHealth passing"#]],
    );
}

#[test]
fn agent_registered_node_attributes_are_preserved() {
    let mut catalog = Catalog::default();
    register_node(&mut catalog, "C", "c", &[]);
    check_reconcile(
        &mut catalog,
        &[client_member("c", MemberStatus::Alive)],
        &expect!["register c serfHealth passing"],
    );
    let entry = catalog.node("c").unwrap();
    assert_eq!(entry.node.address.to_string(), "10.9.9.9");
    assert_eq!(entry.node.meta["rack"], "7");
}

#[test]
fn concurrent_agent_registration_is_not_overwritten() {
    let mut catalog = Catalog::default();
    let members = [client_member("c", MemberStatus::Alive)];
    let datacenter = Datacenter::new("dc1").unwrap();
    let late = reconcile(&View::new(catalog.clone()), &members, &datacenter);
    register_node(&mut catalog, "c", "c", &[]);
    apply_all(&mut catalog, &late);
    assert_eq!(catalog.node("c").unwrap().node.address.to_string(), "10.9.9.9");
}

#[test]
fn failure_and_recovery_change_only_serf_health() {
    let mut catalog = Catalog::default();
    let alive = [client_member("c", MemberStatus::Alive), server_member("s", MemberStatus::Alive)];
    let failed =
        [client_member("c", MemberStatus::Failed), server_member("s", MemberStatus::Alive)];
    let datacenter = Datacenter::new("dc1").unwrap();
    let commands = reconcile(&View::new(catalog.clone()), &alive, &datacenter);
    apply_all(&mut catalog, &commands);
    check_reconcile(&mut catalog, &failed, &expect!["register c serfHealth critical"]);
    let output = &catalog.node("c").unwrap().checks["serfhealth"].output;
    assert_eq!(output, "Agent not live or unreachable");
    check_reconcile(&mut catalog, &alive, &expect!["register c serfHealth passing"]);
}

#[test]
fn member_that_left_is_removed() {
    let mut catalog = Catalog::default();
    register_node(&mut catalog, "left", "l", &["serfHealth"]);
    register_node(&mut catalog, "leaving", "lg", &["serfHealth"]);
    let others = [
        client_member("left", MemberStatus::Left),
        client_member("leaving", MemberStatus::Leaving),
        client_member("never-seen", MemberStatus::Left),
        client_member("failed-before-it-registered", MemberStatus::Failed),
    ];
    let mut members = others.to_vec();
    members.push(client_member("alive", MemberStatus::Alive));
    check_reconcile(
        &mut catalog,
        &members,
        &expect![[r#"
            deregister left
            register alive machine "alive" 10.0.0.1 serfHealth passing"#]],
    );
    assert!(catalog.node("leaving").is_some());
}

#[test]
fn health_changes_only_with_a_verdict() {
    let mut catalog = Catalog::default();
    let datacenter = Datacenter::new("dc1").unwrap();
    register_node(&mut catalog, "c", "c", &["serfHealth"]);
    for status in [MemberStatus::Failed, MemberStatus::Alive] {
        let view = View::new(catalog.clone());
        let members = [client_member("c", status)];
        assert_eq!(super::reconcile(&view, &members, &Verdicts::new(), &datacenter), []);
        apply_all(&mut catalog, &reconcile(&view, &members, &datacenter));
        assert_eq!(catalog.node("c").unwrap().is_marked_failed(), status == MemberStatus::Failed);
    }
}

#[test]
fn absent_agent_that_calls_the_servers_keeps_its_node() {
    let mut catalog = Catalog::default();
    register_node(&mut catalog, "c", "c", &["serfHealth"]);
    let view = View::new(catalog);
    for verdicts in [Verdicts::new(), [(node_name("c"), NodeLiveness::AliveOverRpc)].into()] {
        let commands =
            super::plan_orphaned_node_removal(&view, &[], &verdicts, POOL_CONVERGED_AFTER, Now(0));
        assert_eq!(commands, []);
    }
}

#[test]
fn orphaned_node_is_reaped_after_pool_converges() {
    let mut catalog = Catalog::default();
    register_node(&mut catalog, "alive", "a", &["serfHealth"]);
    register_node(&mut catalog, "forgotten", "f", &["serfHealth"]);
    register_node(&mut catalog, "external", "", &["ping"]);
    let view = View::new(catalog);
    let members = [client_member("alive", MemberStatus::Alive)];
    let early = POOL_CONVERGED_AFTER.saturating_sub(Duration::from_millis(1));
    let removed = |time_in_pool| plan_orphaned_node_removal(&view, &members, time_in_pool, Now(0));
    assert_eq!(removed(early), Vec::new(), "the pool may not have converged yet");
    let lines: Vec<String> = removed(POOL_CONVERGED_AFTER).iter().map(format_command).collect();
    assert_eq!(lines, ["deregister forgotten"]);
}

/// Reaps orphaned nodes at `now` with an empty member list, applies the commands, and returns them
/// as strings.
fn reap_and_apply(catalog: &mut Catalog, now: Now) -> Vec<String> {
    let view = View::new(catalog.clone());
    let commands = plan_orphaned_node_removal(&view, &[], POOL_CONVERGED_AFTER, now);
    apply_all(catalog, &commands);
    commands.iter().map(format_command).collect()
}

#[test]
fn restored_nodes_await_agents_for_grace_period() {
    let mut saved = Catalog::default();
    let datacenter = Datacenter::new("dc1").unwrap();
    let members = [
        server_member("old-server", MemberStatus::Alive),
        client_member("web1", MemberStatus::Alive),
    ];
    let commands = reconcile(&View::new(saved.clone()), &members, &datacenter);
    apply_all(&mut saved, &commands);
    register_node(&mut saved, "external", "", &["ping"]);
    let restored = Now(1_797_971_206_000);
    let mut catalog = restore_catalog(&saved, restored, None);
    // The time until which restored nodes wait for their agents is stored in the catalog, so it
    // survives a leader change.
    let applied = reap_and_apply(&mut catalog, restored);
    let awaited = "serfHealth passing";
    assert_eq!(
        applied,
        [
            "deregister old-server service consul",
            &format!("register old-server {awaited}"),
            &format!("register web1 {awaited}")
        ]
    );
    let output =
        |catalog: &Catalog| catalog.node("web1").unwrap().checks["serfhealth"].output.clone();
    expect!["its node was restored from a snapshot, and its agent has until 2026-12-22T21:26:46Z to join"]
        .assert_eq(&output(&catalog));
    register_node(&mut catalog, "came-and-went", "c", &["serfHealth"]);
    assert_eq!(reap_and_apply(&mut catalog, restored), ["deregister came-and-went"]);
    // The agent of the restored node `web1` joins the gossip pool.
    let joined = [client_member("web1", MemberStatus::Alive)];
    let mut with_agent = catalog.clone();
    check_reconcile(&mut with_agent, &joined, &expect!["register web1 serfHealth passing"]);
    assert_eq!(output(&with_agent), "Agent alive and reachable");
    let grace_end = restored.after(RESTORED_NODE_GRACE);
    assert_eq!(reap_and_apply(&mut catalog, Now(grace_end.0 - 1)), Vec::<String>::new());
    assert_eq!(
        reap_and_apply(&mut catalog, grace_end),
        ["deregister old-server", "deregister web1"],
        "nodes that never had an agent are kept"
    );
}

#[test]
fn only_agentless_nodes_are_reaped_after_restore_grace() {
    let datacenter = Datacenter::new("dc1").unwrap();
    let members: Vec<_> =
        (0..10).map(|it| client_member(&format!("n{it}"), MemberStatus::Alive)).collect();
    let mut saved = Catalog::default();
    let commands = reconcile(&View::new(saved.clone()), &members, &datacenter);
    apply_all(&mut saved, &commands);
    register_node(&mut saved, "external", "", &["ping"]);
    let restored = Now(1_797_971_206_000);
    let grace = 8 * RESTORED_NODE_GRACE;
    let mut catalog = restore_catalog(&saved, restored, Some(grace));
    let mut nodes_at = |now, members: &[Member]| {
        let view = View::new(catalog.clone());
        apply_all(&mut catalog, &reconcile(&view, members, &datacenter));
        let view = View::new(catalog.clone());
        apply_all(
            &mut catalog,
            &plan_orphaned_node_removal(&view, members, POOL_CONVERGED_AFTER, now),
        );
        catalog.nodes().count()
    };
    let grace_end = restored.after(grace);
    assert_eq!(nodes_at(restored, &[]), 11);
    assert_eq!(nodes_at(Now(grace_end.0 - 1), &members[..3]), 11);
    assert_eq!(nodes_at(grace_end, &members[..3]), 4);
    assert!(["n0", "n1", "n2", "external"].iter().all(|name| catalog.node(name).is_some()));
}

/// Returns a new catalog restored from a snapshot of `saved`.
fn restore_catalog(saved: &Catalog, now: Now, grace: Option<Duration>) -> Catalog {
    let restore = "r".to_owned();
    let bytes = backup::encode(saved).into();
    let mut catalog = Catalog::default();
    for command in [
        Command::StagePart(StageRestorePart { restore: restore.clone(), number: 0, bytes }),
        Command::Restore(CommitRestore {
            restore,
            parts: 1,
            grace,
            level: CommandLevel::FLOOR,
            keeps_check_history: true,
            keeps_check_settings: true,
            has_failovers: false,
            revives_tokens: false,
            source: None,
        }),
    ] {
        let revision = Revision(catalog.table_revisions().applied.0 + 1);
        let (reply, _) = apply::apply(&mut catalog, revision, now, &command);
        assert!(matches!(reply, Reply::Done(_)), "{reply:?}");
    }
    catalog
}

#[test]
fn node_name_is_reassigned_to_new_node_id() {
    let mut catalog = Catalog::default();
    register_node(&mut catalog, "c", "old-machine", &["serfHealth"]);
    check_reconcile(
        &mut catalog,
        &[client_member("c", MemberStatus::Alive)],
        &expect![[r#"
            atomically: register c serfHealth critical
            register c machine "c" 10.0.0.1 serfHealth passing"#]],
    );
}

#[test]
fn consul_service_follows_server_role() {
    let mut catalog = Catalog::default();
    let datacenter = Datacenter::new("dc1").unwrap();
    let before = [server_member("s", MemberStatus::Alive)];
    let commands = reconcile(&View::new(catalog.clone()), &before, &datacenter);
    apply_all(&mut catalog, &commands);
    let mut moved = server_member("s", MemberStatus::Alive);
    let tags = Arc::make_mut(&mut moved.tags);
    tags.set("port", Some("9300".to_owned()));
    tags.set("nonvoter", Some("1".to_owned()));
    check_reconcile(
        &mut catalog,
        &[moved],
        &expect![[
            r#"register s consul:9300 {"non_voter": "true", "raft_version": "3", "serf_protocol_current": "2", "version": "1.8.7"}"#
        ]],
    );
    let mut demoted = server_member("s", MemberStatus::Alive);
    Arc::make_mut(&mut demoted.tags).set("role", Some("node".to_owned()));
    check_reconcile(&mut catalog, &[demoted], &expect!["deregister s service consul"]);
}

#[test]
fn services_and_checks_of_a_live_agent_need_no_reconciliation() {
    let mut catalog = Catalog::default();
    let changes = [
        (r#""machine": {"address": "10.0.0.1"}"#, true),
        (r#""checks": [{"id": "serfHealth", "status": "passing"}]"#, true),
        (r#""service": {"id": "web", "name": "web"}"#, false),
        (r#""checks": [{"id": "disk", "status": "critical"}]"#, false),
        (r#""service": {"id": "consul", "name": "consul"}"#, true),
        (r#""machine": {"address": "10.0.0.2"}"#, true),
    ];
    for (revision, (fields, expected)) in (2..).zip(changes) {
        let before = catalog.node_table().clone();
        let command = format!(r#"{{"op": "register", "node": "n1", {fields}}}"#);
        apply::apply(
            &mut catalog,
            Revision(revision),
            Now(0),
            &serde_json::from_str(&command).unwrap(),
        );
        assert_eq!(
            super::affects_reconciliation(&before, catalog.node_table()),
            expected,
            "{fields}"
        );
    }
}
