//! Tests which states of containers and of the engine are problems, and which are not.

use super::*;
use crate::containers::watcher::EngineOutage;
use crate::probe::engine::EngineError;

/// Runs `container`, sends `events`, lets it exit with the fields `state`, and returns the problems.
fn problems_after_exit(container: &Value, events: &str, state: &Value) -> Vec<AgentProblem> {
    let mut engine = ScriptedEngine::default();
    engine.list(&["a"]);
    engine.inspect("a", container);
    for event in events.split_whitespace() {
        engine.event(event, "15");
    }
    engine.exit("a", container, state);
    assert_eq!(engine.snapshot(), ContainerList::default(), "a `stop` event may follow");
    engine.now = engine.inventory.next_crash_report(engine.now).unwrap_or_default();
    engine.snapshot().problems
}

#[test]
fn only_an_unrequested_exit_with_an_error_is_a_crash() {
    let code = |code: i64| json!({ "ExitCode": code });
    let oom = json!({ "ExitCode": 137, "OOMKilled": true });
    let cases = [
        ("die", code(1), Some("exited with code 1")),
        ("die", code(137), Some("exited with code 137")),
        ("die", oom.clone(), Some("ran out of memory")),
        ("die", code(0), None),
        ("die", code(130), None),
        ("kill die", code(1), None),
        ("kill die", oom.clone(), None),
        ("die stop", code(137), None),
        ("kill die start die", code(1), Some("exited with code 1")),
        // The agent has missed the events.
        ("", code(1), Some("exited with code 1")),
        ("", code(139), Some("exited with code 139")),
        ("", oom, Some("ran out of memory")),
        ("", json!({ "ExitCode": 137, "Status": "restarting" }), Some("exited with code 137")),
        ("kill", json!({ "ExitCode": 1, "StartedAt": "t2" }), Some("exited with code 1")),
        ("", code(131), None),
        ("", code(137), None),
        ("", code(143), None),
    ];
    for (events, state, cause) in cases {
        let problems = problems_after_exit(&container(WEB), events, &state);
        let found = problems.first().and_then(|it| it.cause.strip_prefix("container c1 "));
        assert_eq!(found, cause, "{events}: {state}");
    }
}

#[test]
fn crash_loses_each_registered_instance() {
    let lost = |words: &str| {
        let problems = problems_after_exit(&container(words), "die", &json!({ "ExitCode": 1 }));
        let format = |it: AgentProblem| {
            format!("{}: {} {}", it.subject, it.service.unwrap(), it.lost_instance.unwrap())
        };
        problems.into_iter().map(format).collect::<Vec<_>>()
    };
    assert_eq!(lost("80/tcp>:8080 90/tcp SERVICE_NAME=web"), ["container c1: web n1:c1:80"]);
    assert_eq!(
        lost("80/tcp>:8080 90/tcp>:9090 SERVICE_NAME=web SERVICE_ID=w"),
        ["container c1 (w:80): web-80 w:80", "container c1 (w:90): web-90 w:90"]
    );
    for label in ["SERVICE_IGNORE=true", "com.docker.compose.oneoff=True", "SERVICE_NAME="] {
        assert!(lost(&format!("{WEB} {label}")).is_empty(), "{label}");
    }
}

#[test]
fn name_variable_without_a_published_port_is_no_problem() {
    let is_skipped = |words| {
        build_services(&details(&container(words)), &context(ContainerAddress::Published)).is_err()
    };
    let crash = |words| problems_after_exit(&container(words), "die", &json!({ "ExitCode": 1 }));
    for words in ["$SERVICE_NAME=job", "80/tcp $SERVICE_NAME=job $SERVICE_VERSION=2"] {
        assert!(!is_skipped(words) && crash(words).is_empty(), "{words}");
    }
    for words in ["SERVICE_NAME=web", "$SERVICE_80_NAME=web", "$SERVICE_NAME=web $SERVICE_TAGS=a"] {
        assert!(is_skipped(words), "{words}");
    }
    assert_eq!(crash("80/tcp>:8080 $SERVICE_NAME=web").len(), 1);
}

#[test]
fn crash_lasts_until_the_container_runs_is_removed_or_is_replaced() {
    let task = container(&format!("{WEB} com.docker.swarm.task.name=web.1.x"));
    let crash = || {
        let mut engine = ScriptedEngine::default();
        engine.exit("a", &task, &json!({ "ExitCode": 1 }));
        engine.now = Now(1_000);
        engine.inventory.compare_with_list(Vec::new(), ListScope::Running);
        assert_eq!(engine.snapshot().problems.len(), 1);
        engine
    };
    for listed in [&["a"][..], &[]] {
        let mut engine = crash();
        engine.list(listed);
        assert_eq!(engine.snapshot().problems, []);
    }
    let mut engine = crash();
    let both = vec![summary("a", "exited"), summary("b", "running")];
    engine.inventory.compare_with_list(both, ListScope::All);
    engine.inspect("b", &container("com.docker.swarm.task.name=web.1.y"));
    assert_eq!(engine.snapshot().problems, []);
}

#[tokio::test(start_paused = true)]
async fn instance_is_not_lost_while_another_definition_has_its_id() {
    let problems = problems_after_exit(&container(WEB), "die", &json!({ "ExitCode": 1 }));
    let list = Arc::new(ContainerList { problems, ..ContainerList::default() });
    let containers =
        ContainerFeed { lists: Some(watch::channel(Some(list)).1), ..Default::default() };
    let harness = AgentHarness::start(HarnessOptions { containers, ..Default::default() });
    assert_eq!(causes(&harness), ["container c1 exited with code 1"]);
    harness.agent.register_service(service("w", vec![]), false).await.unwrap();
    assert!(causes(&harness).is_empty());
    harness.shutdown().await;
}

#[test]
fn published_port_is_critical_if_the_agents_address_is_a_containers() {
    let mut agent = container("SERVICE_IGNORE=true");
    agent["NetworkSettings"]["Networks"]["bridge"]["IPAddress"] = "10.0.0.1".into();
    let list = container_list(&[&agent, &container(WEB)]);
    assert_eq!(list.problems[0].subject, "agent address");
    assert_eq!(list.containers[0].state.status, HealthStatus::Critical);
    let bound = container("80/tcp>192.0.2.1:8080 SERVICE_NAME=web");
    assert_eq!(container_list(&[&agent, &bound]).problems, []);
}

#[tokio::test(start_paused = true)]
async fn loopback_port_is_a_problem_only_if_other_machines_query_it() {
    let web = container("80/tcp>127.0.0.1:8080 SERVICE_NAME=web");
    let remote = Some([10, 0, 0, 1].into());
    for (node_address, is_client, count) in [(remote, true, 1), (remote, false, 0), (None, true, 0)]
    {
        let cache = is_client.then(Default::default);
        let options = HarnessOptions { cache, node_address, ..Default::default() };
        let (harness, _update) = start_agent(&[&web], options);
        assert_eq!(causes(&harness).len(), count);
        harness.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_priority_is_reported_to_readers_of_the_service() {
    let web = container(&format!("{WEB} SERVICE_PRIORITY=high"));
    let (harness, _update) = start_agent(&[&web], HarnessOptions::default());
    let problems = harness.agent.problems.of_source(ProblemSource::Containers);
    assert_eq!(problems[0].subject, "container c1 (SERVICE_PRIORITY)");
    assert_eq!(problems[0].service.as_deref(), Some("web"));
    assert_eq!(harness.agent.local().services.len(), 1);
    harness.shutdown().await;
}

#[test]
fn short_engine_outage_is_a_problem_only_at_startup() {
    let mut outage = EngineOutage::default();
    outage.record_failure(
        "unix:///s",
        &EngineError::SocketDenied("Permission denied (os error 13)".into()),
        Now(0),
    );
    assert!(outage.problem.as_ref().unwrap().next_step.contains("SupplementaryGroups=docker"));
    for (start, duration, is_problem) in [(1_000, 3_999, false), (6_000, 4_000, true)] {
        outage.record_list();
        outage.record_failure("unix:///s", &"refused".into(), Now(start));
        outage.record_failure("unix:///s", &"refused".into(), Now(start + duration));
        assert_eq!(outage.problem.is_some(), is_problem);
    }
}

#[tokio::test(start_paused = true)]
async fn requested_stops_and_restarts_are_not_failures_in_either_history() {
    let mut engine = ScriptedEngine::default();
    let (sender, receiver) = watch::channel(None);
    let containers = ContainerFeed { lists: Some(receiver), ..ContainerFeed::default() };
    let options = HarnessOptions { containers, discard_check_output: true, ..Default::default() };
    let harness = AgentHarness::start(options);
    let publish = async |engine: &ScriptedEngine, probe| {
        harness.prober.set_result("service:w", probe, "");
        sender.send_replace(Some(Arc::new(engine.snapshot())));
        advance_time(Duration::from_secs(15)).await;
    };
    let mut web = container(WEB);
    // The probe fails during a stop, after a restart whose stop was missed, and by itself.
    for (run, is_stopped) in [("t1", true), ("t2", false), ("t3", false)] {
        web["State"]["StartedAt"] = run.into();
        engine.event("start", "");
        engine.list(&["a"]);
        engine.inspect("a", &web);
        publish(&engine, HealthStatus::Critical).await;
        publish(&engine, HealthStatus::Passing).await;
        if is_stopped {
            engine.event("kill", "15");
            publish(&engine, HealthStatus::Critical).await;
        }
    }
    publish(&engine, HealthStatus::Critical).await;
    let mut of_catalog = Vec::new();
    for pair in harness.reader.take_queued_versions().windows(2) {
        pair[1].visit_changes_since(&pair[0], |node, it| {
            of_catalog.extend(pair[1].describe_row(node, it));
        });
    }
    for entries in [harness.agent.recent_changes.take_unsaved(true), of_catalog] {
        let states =
            entries.iter().filter(|it| it.kind == ChangeSubject::Check && it.state != "passing");
        let states: Vec<_> = states.map(|it| it.state.as_str()).collect();
        assert_eq!(states, ["stopping", "stopping", "starting", "critical"]);
    }
    harness.shutdown().await;
}
