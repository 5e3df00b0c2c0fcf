use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use expect_test::{Expect, expect};
use lictor_base::model::address::Address;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::RESTORED_NODE_GRACE;
use lictor_base::model::member::{Member, MemberStatus};
use lictor_base::model::name::{CheckId, Datacenter, NodeName};
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_state::catalog::command::{
    CheckRegistration, CommitRestore, Deregistration, DeregistrationTarget, NodeAttributes,
    Registration, StageRestorePart,
};
use lictor_state::catalog::{Catalog, Command, Reply, View, apply, backup};

use super::forgotten::POOL_KNOWN_AFTER;
use super::{reconcile, remove_forgotten};

fn node(name: &str) -> NodeName {
    NodeName::new(name).unwrap()
}

fn member(name: &str, status: MemberStatus, tags: &[(&str, &str)]) -> Member {
    let tags = tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    let address = "10.0.0.1".parse().unwrap();
    Member { name: node(name), address, port: 8301, tags: Arc::new(tags.collect()), status }
}

/// A server as Consul 1.8.7 describes itself.
fn server(name: &str, status: MemberStatus) -> Member {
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

fn client(name: &str, status: MemberStatus) -> Member {
    member(name, status, &[("role", "node"), ("dc", "dc1"), ("id", name)])
}

fn register(catalog: &mut Catalog, name: &str, id: &str, checks: &[&str]) {
    let checks = checks.iter().map(|id| CheckRegistration {
        id: CheckId::new(id).unwrap(),
        name: "Serf Health Status".to_owned(),
        status: HealthStatus::Passing,
        notes: String::new(),
        output: "Agent alive and reachable".to_owned(),
        service_id: None,
        kind: String::new(),
        definition: None,
    });
    let registration = Registration {
        node: node(name),
        node_info: Some(NodeAttributes {
            id: id.to_owned(),
            address: Address::new("10.9.9.9").unwrap(),
            tagged_addresses: BTreeMap::new(),
            meta: [("rack".to_owned(), "7".to_owned())].into(),
        }),
        service: None,
        checks: checks.collect(),
    };
    tell(catalog, &[Command::Register(Box::new(registration))]);
}

/// Applies Commands; none may be refused.
fn tell(catalog: &mut Catalog, commands: &[Command]) {
    for command in commands {
        let revision = Revision(catalog.tables().applied.0 + 1);
        let (reply, _) = apply::apply(catalog, revision, Now(0), command);
        assert!(matches!(reply, Reply::Done(_)), "{command:?}: {reply:?}");
    }
    assert_eq!(catalog.audit(), Vec::<String>::new());
}

fn show(command: &Command) -> String {
    match command {
        Command::Register(registration) | Command::Welcome(registration) => {
            let Registration { node, node_info: machine, service, checks } = &**registration;
            let machine = machine.as_ref().map(|m| format!(" machine {:?} {}", m.id, m.address));
            let service = service.as_ref().map(|s| format!(" {}:{} {:?}", s.name, s.port, s.meta));
            let checks: Vec<_> = checks.iter().map(|c| format!(" {} {}", c.id, c.status)).collect();
            let (machine, service) = (machine.unwrap_or_default(), service.unwrap_or_default());
            format!("register {node}{machine}{service}{}", checks.concat())
        }
        Command::Deregister(Deregistration { node, target }) => match target {
            DeregistrationTarget::Node => format!("deregister {node}"),
            DeregistrationTarget::Service(id) => format!("deregister {node} service {id}"),
            DeregistrationTarget::Check(id) => format!("deregister {node} check {id}"),
        },
        other => format!("{other:?}"),
    }
}

/// What a catalog is told about members; once that is done, it has to be told nothing more.
fn check(catalog: &mut Catalog, members: &[Member], expected: &Expect) {
    let datacenter = Datacenter::new("DC1").unwrap();
    let commands = reconcile(&View::new(catalog.clone()), members, &datacenter);
    let lines: Vec<String> = commands.iter().map(show).collect();
    tell(catalog, &commands);
    let left = reconcile(&View::new(catalog.clone()), members, &datacenter);
    assert_eq!(left, Vec::new(), "told, but still different");
    expected.assert_eq(&lines.join("\n"));
}

#[test]
fn live_member_is_registered() {
    check(
        &mut Catalog::default(),
        &[
            server("s", MemberStatus::Alive),
            client("c", MemberStatus::Alive),
            member("far", MemberStatus::Alive, &[("dc", "dc2")]),
        ],
        &expect![[r#"
            register s machine "6678a70d" 10.0.0.1 consul:8300 {"non_voter": "false", "raft_version": "3", "serf_protocol_current": "2", "version": "1.8.7"} serfHealth passing
            register c machine "c" 10.0.0.1 serfHealth passing"#]],
    );
}

#[test]
fn what_an_agent_says_of_its_machine_stays() {
    let mut catalog = Catalog::default();
    register(&mut catalog, "C", "c", &[]);
    check(
        &mut catalog,
        &[client("c", MemberStatus::Alive)],
        &expect!["register c serfHealth passing"],
    );
    let entry = catalog.node("c").unwrap();
    assert_eq!(entry.node.address.to_string(), "10.9.9.9");
    assert_eq!(entry.node.meta["rack"], "7");
}

#[test]
fn what_an_agent_says_of_its_machine_counts_even_if_it_comes_a_moment_earlier() {
    let mut catalog = Catalog::default();
    let (members, datacenter) =
        ([client("c", MemberStatus::Alive)], Datacenter::new("dc1").unwrap());
    let late = reconcile(&View::new(catalog.clone()), &members, &datacenter);
    register(&mut catalog, "c", "c", &[]);
    tell(&mut catalog, &late);
    assert_eq!(catalog.node("c").unwrap().node.address.to_string(), "10.9.9.9");
}

#[test]
fn failing_and_coming_back_only_turn_serf_health() {
    let mut catalog = Catalog::default();
    let alive = [client("c", MemberStatus::Alive), server("s", MemberStatus::Alive)];
    let failed = [client("c", MemberStatus::Failed), server("s", MemberStatus::Alive)];
    let datacenter = Datacenter::new("dc1").unwrap();
    let commands = reconcile(&View::new(catalog.clone()), &alive, &datacenter);
    tell(&mut catalog, &commands);
    check(&mut catalog, &failed, &expect!["register c serfHealth critical"]);
    let output = &catalog.node("c").unwrap().checks["serfhealth"].output;
    assert_eq!(output, "Agent not live or unreachable");
    check(&mut catalog, &alive, &expect!["register c serfHealth passing"]);
}

#[test]
fn member_that_left_is_removed() {
    let mut catalog = Catalog::default();
    register(&mut catalog, "left", "l", &["serfHealth"]);
    register(&mut catalog, "leaving", "lg", &["serfHealth"]);
    let others = [
        client("left", MemberStatus::Left),
        client("leaving", MemberStatus::Leaving),
        client("never-seen", MemberStatus::Left),
        client("failed-before-it-registered", MemberStatus::Failed),
    ];
    let mut members = others.to_vec();
    members.push(client("alive", MemberStatus::Alive));
    check(
        &mut catalog,
        &members,
        &expect![[r#"
            deregister left
            register alive machine "alive" 10.0.0.1 serfHealth passing"#]],
    );
    assert!(catalog.node("leaving").is_some());
}

#[test]
fn forgotten_member_is_removed_once_the_pool_is_known() {
    let mut catalog = Catalog::default();
    register(&mut catalog, "alive", "a", &["serfHealth"]);
    register(&mut catalog, "forgotten", "f", &["serfHealth"]);
    register(&mut catalog, "external", "", &["ping"]);
    let view = View::new(catalog);
    let members = [client("alive", MemberStatus::Alive)];
    let early = POOL_KNOWN_AFTER.saturating_sub(Duration::from_millis(1));
    let removed = |known_for| remove_forgotten(&view, &members, known_for, Now(0));
    assert_eq!(removed(early), Vec::new(), "others may not be found yet");
    let lines: Vec<String> = removed(POOL_KNOWN_AFTER).iter().map(show).collect();
    assert_eq!(lines, ["deregister forgotten"]);
}

/// Applies what the leader of a pool without clients does at a moment about the nodes that it does not know.
fn look_for_agents(catalog: &mut Catalog, now: Now) -> Vec<String> {
    let view = View::new(catalog.clone());
    let commands = remove_forgotten(&view, &[], POOL_KNOWN_AFTER, now);
    tell(catalog, &commands);
    commands.iter().map(show).collect()
}

#[test]
fn restored_nodes_wait_for_their_agents_and_not_for_ever() {
    let mut saved = Catalog::default();
    let datacenter = Datacenter::new("dc1").unwrap();
    let members = [server("old-server", MemberStatus::Alive), client("web1", MemberStatus::Alive)];
    let commands = reconcile(&View::new(saved.clone()), &members, &datacenter);
    tell(&mut saved, &commands);
    register(&mut saved, "external", "", &["ping"]);
    let restored = Now(1_797_971_206_000);
    let mut catalog = restore(&saved, restored, None);
    // Another server may lead by now: what counts is in the catalog.
    let looked = look_for_agents(&mut catalog, restored);
    let awaited = "serfHealth passing";
    assert_eq!(
        looked,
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
    register(&mut catalog, "came-and-went", "c", &["serfHealth"]);
    assert_eq!(look_for_agents(&mut catalog, restored), ["deregister came-and-went"]);
    // One agent comes.
    let joined = [client("web1", MemberStatus::Alive)];
    let mut with_agent = catalog.clone();
    check(&mut with_agent, &joined, &expect!["register web1 serfHealth passing"]);
    assert_eq!(output(&with_agent), "Agent alive and reachable");
    let over = restored.after(RESTORED_NODE_GRACE);
    assert_eq!(look_for_agents(&mut catalog, Now(over.0 - 1)), Vec::<String>::new());
    assert_eq!(
        look_for_agents(&mut catalog, over),
        ["deregister old-server", "deregister web1"],
        "whoever never had an agent stays"
    );
}

#[test]
fn after_the_grace_of_a_restore_only_nodes_whose_agents_stayed_away_go() {
    let datacenter = Datacenter::new("dc1").unwrap();
    let members: Vec<_> =
        (0..10).map(|it| client(&format!("n{it}"), MemberStatus::Alive)).collect();
    let mut saved = Catalog::default();
    let commands = reconcile(&View::new(saved.clone()), &members, &datacenter);
    tell(&mut saved, &commands);
    register(&mut saved, "external", "", &["ping"]);
    let (restored, grace) = (Now(1_797_971_206_000), 8 * RESTORED_NODE_GRACE);
    let mut catalog = restore(&saved, restored, Some(grace));
    let mut nodes_at = |now, members: &[Member]| {
        let view = View::new(catalog.clone());
        tell(&mut catalog, &reconcile(&view, members, &datacenter));
        let view = View::new(catalog.clone());
        tell(&mut catalog, &remove_forgotten(&view, members, POOL_KNOWN_AFTER, now));
        catalog.nodes().count()
    };
    let over = restored.after(grace);
    assert_eq!(nodes_at(restored, &[]), 11);
    assert_eq!(nodes_at(Now(over.0 - 1), &members[..3]), 11);
    assert_eq!(nodes_at(over, &members[..3]), 4);
    assert!(["n0", "n1", "n2", "external"].iter().all(|name| catalog.node(name).is_some()));
}

/// A new catalog into which a saved one was restored.
fn restore(saved: &Catalog, now: Now, grace: Option<Duration>) -> Catalog {
    let (restore, bytes) = ("r".to_owned(), backup::encode(saved).into());
    let mut catalog = Catalog::default();
    for command in [
        Command::StagePart(StageRestorePart { restore: restore.clone(), number: 0, bytes }),
        Command::Restore(CommitRestore { restore, parts: 1, grace }),
    ] {
        let revision = Revision(catalog.tables().applied.0 + 1);
        let (reply, _) = apply::apply(&mut catalog, revision, now, &command);
        assert!(matches!(reply, Reply::Done(_)), "{reply:?}");
    }
    catalog
}

#[test]
fn a_name_that_another_machine_took_over_is_given_to_it() {
    let mut catalog = Catalog::default();
    register(&mut catalog, "c", "old-machine", &["serfHealth"]);
    check(
        &mut catalog,
        &[client("c", MemberStatus::Alive)],
        &expect![[r#"
            register c serfHealth critical
            register c machine "c" 10.0.0.1 serfHealth passing"#]],
    );
}

#[test]
fn the_service_consul_follows_the_role() {
    let mut catalog = Catalog::default();
    let datacenter = Datacenter::new("dc1").unwrap();
    let before = [server("s", MemberStatus::Alive)];
    let commands = reconcile(&View::new(catalog.clone()), &before, &datacenter);
    tell(&mut catalog, &commands);
    let mut moved = server("s", MemberStatus::Alive);
    let tags = Arc::make_mut(&mut moved.tags);
    tags.insert("port".to_owned(), "9300".to_owned());
    tags.insert("nonvoter".to_owned(), "1".to_owned());
    check(
        &mut catalog,
        &[moved],
        &expect![[
            r#"register s consul:9300 {"non_voter": "true", "raft_version": "3", "serf_protocol_current": "2", "version": "1.8.7"}"#
        ]],
    );
    let mut demoted = server("s", MemberStatus::Alive);
    Arc::make_mut(&mut demoted.tags).insert("role".to_owned(), "node".to_owned());
    check(&mut catalog, &[demoted], &expect!["deregister s service consul"]);
}
