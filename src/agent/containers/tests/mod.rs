//! Tests the path from the engine's JSON to the catalog. `tests/containers` uses real engines.

mod problems;

mod watcher;

use std::sync::Arc;
use std::time::Duration;

use expect_test::expect;
use lictor_base::model::config::containers::{ContainerAddress, ContainerConfig};
use lictor_base::model::definition::{Probe, ServiceDefinition};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::report::recent_changes::ChangeSubject;
use lictor_base::model::time::Now;
use lictor_base::problems::ProblemSource;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::details::{ContainerDetails, ContainerSummary};
use super::inventory::{ContainerInventory, ListScope};
use super::labels::{LabelContext, build_services};
use super::network::inherit_network;
use super::{ContainerFeed, ContainerList};
use crate::fixture::{
    AgentHarness, HarnessOptions, advance_time, check_id, node, service, service_id, ttl_check,
};
use crate::probe::engine::EngineKind;
use crate::{AgentError, DefinitionSource, FileDefinitions};

fn context(address: ContainerAddress) -> LabelContext {
    let label_tags = vec!["traefik.".to_owned()];
    LabelContext {
        config: ContainerConfig { address, label_tags, ..ContainerConfig::default() },
        node: node("n1"),
        node_address: [10, 0, 0, 1].into(),
        engine: EngineKind::Docker,
    }
}

/// Builds a running container `c1` from words: `NAME=value` is a label, `$NAME=value` a variable,
/// `80/tcp` an exposed port, `80/tcp>IP:PORT` a published one, and `host` the host's network.
fn container(words: &str) -> Value {
    let mut container = json!({
        "Id": "0123456789abcdef",
        "Name": "/c1",
        "State": { "Status": "running", "StartedAt": "t1" },
        "Config": { "Env": [], "Labels": null, "StopSignal": "SIGQUIT" },
        "NetworkSettings": { "Networks": { "bridge": { "IPAddress": "172.17.0.2" } } },
    });
    for word in words.split(' ') {
        if let Some(variable) = word.strip_prefix('$') {
            container["Config"]["Env"].as_array_mut().unwrap().push(variable.into());
        } else if let Some((name, text)) = word.split_once('=') {
            container["Config"]["Labels"][name] = text.into();
        } else if let Some((port, binding)) = word.split_once('>') {
            let (ip, outer) = binding.rsplit_once(':').unwrap();
            container["NetworkSettings"]["Ports"][port] =
                json!([{ "HostIp": ip, "HostPort": outer }]);
            container["HostConfig"]["PortBindings"][port] = json!([]);
        } else if word == "host" {
            container["HostConfig"]["NetworkMode"] = "host".into();
        } else {
            container["Config"]["ExposedPorts"][word] = json!({});
        }
    }
    container
}

fn details(container: &Value) -> ContainerDetails {
    serde_json::from_value(container.clone()).unwrap()
}

fn format_service(service: &ServiceDefinition) -> String {
    let address = service.address.as_ref().map_or_default(ToString::to_string);
    let mut parts = vec![format!("  {} {} {address}:{}", service.id, service.name, service.port)];
    parts.extend(service.tags.iter().map(|tag| format!("#{tag}")));
    let own_meta = service.meta.iter().filter(|(key, _)| !key.contains('-'));
    parts.extend(own_meta.map(|(key, value)| format!("{key}={value}")));
    parts.extend(service.checks.iter().skip(1).map(|check| match &check.probe {
        Probe::Http { url, method, stays_at_origin: true, .. } => format!("{method} {url}"),
        Probe::Tcp { address, .. } | Probe::Grpc { address, .. } => {
            format!("{} {address}", check.probe.kind())
        }
        probe => format!("{probe:?}"),
    }));
    parts.join(" ") + "\n"
}

fn format_cases(address: ContainerAddress, cases: &[&str]) -> String {
    let format_case = |words: &&str| {
        let result = match build_services(&details(&container(words)), &context(address)) {
            Ok(services) => services.iter().map(format_service).collect(),
            Err(reason) => format!("  skipped: {}\n", reason.cause),
        };
        format!("{words}\n{result}")
    };
    cases.iter().map(format_case).collect()
}

#[test]
fn published_ports_follow_registrator() {
    let cases = [
        "80/tcp>0.0.0.0:8080",
        r"80/tcp>0.0.0.0:8080 SERVICE_NAME=web SERVICE_TAGS=a,b\,c, traefik.enable=true",
        "80/tcp>:8080 443/tcp>127.0.0.1:8443 SERVICE_NAME=web SERVICE_ID=w SERVICE_443_NAME=tls",
        "80/tcp>:8080 81/tcp>:8081 SERVICE_NAME=web SERVICE_81_IGNORE=true SERVICE_CHECK_HTTP=/up",
        "53/tcp>:5353 53/udp>:5354 SERVICE_53_NAME=dns SERVICE_CHECK_TCP=true",
        "80/tcp>:8080 $SERVICE_NAME=old SERVICE_NAME=new SERVICE_name=image $SERVICE_PASSWORD=x SERVICE_Region=eu",
        "80/tcp>:8080 $SERVICE_NAME=web $SERVICE_CHECK_GRPC=true SERVICE_CHECK_TTL=30s",
        "80/tcp>:8080 SERVICE_NAME=web SERVICE_IGNORE=yes $SERVICE_80_IGNORE=false",
        "80/tcp>:8080 $SERVICE_NAME=web SERVICE_NAME=",
        "host 80/tcp SERVICE_NAME=web SERVICE_CHECK_HTTPS=/ SERVICE_CHECK_HTTPS_METHOD=head",
    ];
    expect![[r#"
        80/tcp>0.0.0.0:8080
        80/tcp>0.0.0.0:8080 SERVICE_NAME=web SERVICE_TAGS=a,b\,c, traefik.enable=true
          n1:c1:80 web :8080 #a #b,c #traefik.enable=true
        80/tcp>:8080 443/tcp>127.0.0.1:8443 SERVICE_NAME=web SERVICE_ID=w SERVICE_443_NAME=tls
          w:443 tls 127.0.0.1:8443
          w:80 web-80 :8080
        80/tcp>:8080 81/tcp>:8081 SERVICE_NAME=web SERVICE_81_IGNORE=true SERVICE_CHECK_HTTP=/up
          n1:c1:80 web-80 :8080 GET http://10.0.0.1:8080/up
        53/tcp>:5353 53/udp>:5354 SERVICE_53_NAME=dns SERVICE_CHECK_TCP=true
          n1:c1:53 dns :5353 tcp 10.0.0.1:5353
          n1:c1:53:udp dns :5354 #udp
        80/tcp>:8080 $SERVICE_NAME=old SERVICE_NAME=new SERVICE_name=image $SERVICE_PASSWORD=x SERVICE_Region=eu
          n1:c1:80 new :8080 region=eu
        80/tcp>:8080 $SERVICE_NAME=web $SERVICE_CHECK_GRPC=true SERVICE_CHECK_TTL=30s
          n1:c1:80 web :8080 grpc 10.0.0.1:8080 Ttl { ttl: 30s }
        80/tcp>:8080 SERVICE_NAME=web SERVICE_IGNORE=yes $SERVICE_80_IGNORE=false
        80/tcp>:8080 $SERVICE_NAME=web SERVICE_NAME=
        host 80/tcp SERVICE_NAME=web SERVICE_CHECK_HTTPS=/ SERVICE_CHECK_HTTPS_METHOD=head
          n1:c1:80 web :80 HEAD https://10.0.0.1:80/
    "#]].assert_eq(&format_cases(ContainerAddress::Published, &cases));
}

#[test]
fn internal_addresses_use_exposed_and_named_ports() {
    let cases = [
        "80/tcp>:8080 SERVICE_NAME=web SERVICE_CHECK_HTTP=/",
        "80/tcp SERVICE_9000_NAME=admin",
        "SERVICE_NAME=worker",
        "SERVICE_NAME=worker SERVICE_CHECK_TCP=true",
    ];
    expect![[r#"
        80/tcp>:8080 SERVICE_NAME=web SERVICE_CHECK_HTTP=/
          n1:c1:80 web 172.17.0.2:80 GET http://172.17.0.2:80/
        80/tcp SERVICE_9000_NAME=admin
          n1:c1:9000 admin 172.17.0.2:9000
        SERVICE_NAME=worker
          n1:c1:0 worker 172.17.0.2:0
        SERVICE_NAME=worker SERVICE_CHECK_TCP=true
          skipped: its check needs a port
    "#]]
    .assert_eq(&format_cases(ContainerAddress::Internal, &cases));
}

#[test]
fn bad_label_skips_the_container() {
    let cases = [
        "80/tcp SERVICE_NAME=web",
        "80/tcp>:8080 SERVICE_NAME=web SERVICE_CHECK_SCRIPT=true",
        "80/tcp>:8080 SERVICE_NAME=web $SERVICE_80_CHECK_CMD=true",
        "80/tcp>:8080 SERVICE_NAME=web SERVICE_CHECK_HTTP=@127.0.0.1:1/",
        "80/tcp>:8080 SERVICE_NAME=web SERVICE_CHECK_HTPP=/",
        "80/tcp>:8080 SERVICE_NAME=web SERVICE_CHECK_TCP=1 SERVICE_CHECK_INTERVAL=5",
        "80/tcp>:8080 SERVICE_NAME=web SERVICE_CHECK_TCP=1 SERVICE_CHECK_INITIAL_STATUS=up",
        "80/tcp>:8080 SERVICE_NAME=web SERVICE_A.B=c",
        "host SERVICE_8500_NAME=a SERVICE_CHECK_HTTP=/ SERVICE_CHECK_HTTP_METHOD=PUT",
        "80/tcp>:8080 SERVICE_NAME=Consul",
    ];
    expect![[r#"
        80/tcp SERVICE_NAME=web
          skipped: it has a service name, but no published port for it
        80/tcp>:8080 SERVICE_NAME=web SERVICE_CHECK_SCRIPT=true
          skipped: `SERVICE_CHECK_SCRIPT` would run a program
        80/tcp>:8080 SERVICE_NAME=web $SERVICE_80_CHECK_CMD=true
          skipped: `SERVICE_80_CHECK_CMD` would run a program
        80/tcp>:8080 SERVICE_NAME=web SERVICE_CHECK_HTTP=@127.0.0.1:1/
          skipped: `SERVICE_CHECK_HTTP` must be a path that starts with `/`
        80/tcp>:8080 SERVICE_NAME=web SERVICE_CHECK_HTPP=/
          skipped: `SERVICE_CHECK_HTPP` is not a known check setting
        80/tcp>:8080 SERVICE_NAME=web SERVICE_CHECK_TCP=1 SERVICE_CHECK_INTERVAL=5
          skipped: `SERVICE_CHECK_INTERVAL` must be a duration such as `10s`
        80/tcp>:8080 SERVICE_NAME=web SERVICE_CHECK_TCP=1 SERVICE_CHECK_INITIAL_STATUS=up
          skipped: Status for checks must 'passing', 'warning', 'critical'
        80/tcp>:8080 SERVICE_NAME=web SERVICE_A.B=c
          skipped: Invalid Service Meta: Couldn't load metadata pair ('a.b', 'c'): Key contains invalid characters
        host SERVICE_8500_NAME=a SERVICE_CHECK_HTTP=/ SERVICE_CHECK_HTTP_METHOD=PUT
          skipped: on the host's network, a check must use GET or HEAD
        80/tcp>:8080 SERVICE_NAME=Consul
          skipped: the service `consul` is reserved for the servers
    "#]].assert_eq(&format_cases(ContainerAddress::Published, &cases));
    let range: Vec<String> = (1..=129).map(|port| format!("{port}/tcp>:{port}")).collect();
    let many = details(&container(&format!("SERVICE_NAME=web {}", range.join(" "))));
    let error = build_services(&many, &context(ContainerAddress::Published)).unwrap_err();
    assert!(error.cause.contains("more than 128 services"), "{error:?}");
}

#[test]
fn unnamed_service_is_reported_unless_that_is_deliberate() {
    let cases = [
        "80/tcp>:8080 SERVICE_TAGS=a",
        "80/tcp>:8080 $SERVICE_TAGS=a",
        "80/tcp>:8080 SERVICE_TAGS=a SERVICE_IGNORE=true",
        "80/tcp>:8080 SERVICE_TAGS=a SERVICE_NAME=",
        "80/tcp>:8080 SERVICE_80_IGNORE=true",
        "80/tcp SERVICE_NAME=web com.docker.compose.oneoff=True",
    ];
    expect![[r#"
        80/tcp>:8080 SERVICE_TAGS=a
          skipped: it has `SERVICE_*` labels, but no service name
        80/tcp>:8080 $SERVICE_TAGS=a
        80/tcp>:8080 SERVICE_TAGS=a SERVICE_IGNORE=true
        80/tcp>:8080 SERVICE_TAGS=a SERVICE_NAME=
        80/tcp>:8080 SERVICE_80_IGNORE=true
        80/tcp SERVICE_NAME=web com.docker.compose.oneoff=True
    "#]]
    .assert_eq(&format_cases(ContainerAddress::Published, &cases));
}

#[test]
fn priority_and_weight_set_their_fields_and_stay_in_the_metadata() {
    let web = details(&container(&format!("{WEB} SERVICE_PRIORITY=2 SERVICE_80_WEIGHT=10")));
    let service = build_services(&web, &context(ContainerAddress::Published)).unwrap().remove(0);
    assert_eq!((service.priority.0, service.weights.passing), (2, 10));
    assert!(format_service(&service).contains("priority=2 weight=10"));
}

fn in_networks(words: &str, names: &[&str]) -> Value {
    let mut container = container(&format!("SERVICE_NAME=web {words}"));
    let network = |name: &&str| {
        ((*name).to_owned(), json!({ "IPAddress": format!("10.1.0.{}", name.len()) }))
    };
    container["NetworkSettings"]["Networks"] = Value::Object(names.iter().map(network).collect());
    container
}

fn internal_address(container: &ContainerDetails) -> Option<String> {
    let services = build_services(container, &context(ContainerAddress::Internal)).ok()?;
    services[0].address.as_ref().map(ToString::to_string)
}

#[test]
fn internal_address_is_in_a_usable_network() {
    // The last byte of an address is the length of its network's name.
    let cases: [(_, &[_], _); 6] = [
        ("80/tcp", &["ingress", "shop"], Some("10.1.0.4")),
        ("80/tcp", &["ingress"], Some("10.1.0.7")),
        ("com.docker.swarm.task.name=web.1.x", &["ingress"], None),
        ("SERVICE_NETWORK=shop", &["a", "shop"], Some("10.1.0.4")),
        ("SERVICE_NETWORK=b com.docker.compose.project=p", &["a", "p_b"], Some("10.1.0.3")),
        ("SERVICE_NETWORK=absent", &["a"], None),
    ];
    for (words, networks, address) in cases {
        let found = internal_address(&details(&in_networks(words, networks)));
        assert_eq!(found.as_deref(), address, "{words}");
    }
}

#[test]
fn shared_network_is_lost_when_its_owner_restarts() {
    for (started_at, address) in [("t0", Some("172.17.0.2")), ("t2", None)] {
        let mut web = details(&in_networks("80/tcp", &[]));
        let mut owner = details(&container("80/tcp"));
        owner.state.started_at = started_at.to_owned();
        inherit_network(&mut web, Some(owner));
        assert_eq!(internal_address(&web).as_deref(), address);
    }
}

#[test]
fn running_container_keeps_its_address_when_it_joins_a_network() {
    let mut engine = ScriptedEngine { address: ContainerAddress::Internal, ..Default::default() };
    engine.list(&["a"]);
    for (networks, address) in
        [(&["shop"][..], "10.1.0.4"), (&["a", "shop"], "10.1.0.4"), (&["a"], "10.1.0.1")]
    {
        engine.inspect("a", &in_networks("80/tcp", networks));
        let services = engine.snapshot().containers.remove(0).services.unwrap();
        assert_eq!(services[0].address.as_ref().unwrap().to_string(), address);
    }
}

/// Drives an inventory as the watcher does.
#[derive(Default)]
struct ScriptedEngine {
    inventory: ContainerInventory,
    address: ContainerAddress,
    now: Now,
}

impl ScriptedEngine {
    fn list(&mut self, ids: &[&str]) -> Vec<String> {
        let list = ids.iter().map(|id| summary(id, "running")).collect();
        self.inventory.compare_with_list(list, ListScope::All)
    }

    fn inspect(&mut self, id: &str, container: &Value) -> bool {
        self.inventory.record_inspection(
            id,
            Ok(details(container)),
            &context(self.address),
            self.now,
        )
    }

    /// Lists and inspects `container` as exited, with the additional fields of `state`.
    fn exit(&mut self, id: &str, container: &Value, state: &Value) {
        let mut container = container.clone();
        container["NetworkSettings"] = json!({});
        container["State"]["Status"] = "exited".into();
        container["State"].as_object_mut().unwrap().extend(state.as_object().unwrap().clone());
        self.inventory.compare_with_list(vec![summary(id, "exited")], ListScope::All);
        self.inspect(id, &container);
    }

    fn event(&mut self, action: &str, signal: &str) -> bool {
        let actor = json!({ "ID": "a", "Attributes": { "signal": signal } });
        let event = json!({ "Type": "container", "Action": action, "Actor": actor });
        self.inventory.record_event(
            &serde_json::from_value(event).unwrap(),
            EngineKind::Docker,
            self.now,
        )
    }

    fn snapshot(&self) -> ContainerList {
        self.inventory.to_list(context(self.address).node_address, self.now)
    }

    fn outputs(&self) -> Vec<String> {
        self.snapshot().containers.into_iter().map(|it| it.state.output).collect()
    }
}

fn summary(id: &str, state: &str) -> ContainerSummary {
    ContainerSummary { id: id.into(), state: state.into(), ..ContainerSummary::default() }
}

#[test]
fn only_a_stop_signal_makes_a_container_critical() {
    for (signal, output) in [("1", "running"), ("3", "stopping"), ("15", "stopping")] {
        let mut engine = ScriptedEngine::default();
        engine.list(&["a"]);
        engine.inspect("a", &container(WEB));
        assert!(engine.event("kill", signal));
        assert_eq!(engine.list(&["a"]), ["a"]);
        engine.inspect("a", &container(WEB));
        engine.now = Now(600_000);
        assert_eq!(engine.outputs(), [format!("c1 is {output}")], "only the engine ends a stop");
        engine.inspect("a", &container(WEB));
        assert_eq!(engine.outputs(), ["c1 is running"]);
    }
}

#[test]
fn stop_signal_before_the_first_inspection_is_noticed() {
    let mut engine = ScriptedEngine::default();
    engine.list(&["a"]);
    engine.event("kill", "3");
    engine.inspect("a", &container(WEB));
    assert_eq!(engine.outputs(), ["c1 is stopping"]);
}

#[test]
fn list_removes_a_container_whose_exit_was_missed() {
    let mut engine = ScriptedEngine::default();
    engine.list(&["a"]);
    engine.inspect("a", &container(WEB));
    assert!(!engine.event("exec_start: /bin/true", ""));
    assert!(engine.list(&["a"]).is_empty(), "an unchanged container is not inspected");
    engine.list(&[]);
    assert!(engine.outputs().is_empty());
}

#[test]
fn response_from_before_an_exit_is_discarded() {
    let mut engine = ScriptedEngine::default();
    engine.list(&["a"]);
    engine.event("die", "");
    assert!(engine.list(&["a"]).is_empty(), "one inspection runs at a time");
    assert!(engine.inspect("a", &container(WEB)));
    assert!(engine.outputs().is_empty());
    assert_eq!(engine.list(&["a"]), ["a"]);
}

#[test]
fn paused_container_is_critical_although_its_inspection_hangs() {
    let mut engine = ScriptedEngine::default();
    engine.list(&["a"]);
    engine.inspect("a", &container(WEB));
    engine.inventory.compare_with_list(vec![summary("a", "paused")], ListScope::All);
    assert_eq!(engine.outputs(), ["c1 is paused"]);
}

#[test]
fn failed_inspection_removes_nothing() {
    let mut engine = ScriptedEngine::default();
    engine.list(&["a"]);
    engine.inspect("a", &container(WEB));
    engine.inventory.expire_registered();
    engine.list(&["a"]);
    let context = context(ContainerAddress::Published);
    assert!(engine.inventory.record_inspection("a", Err("timeout".into()), &context, Now(0)));
    assert_eq!(engine.outputs(), ["c1 is running"]);
}

#[test]
fn inspection_of_an_exited_container_is_not_retried_forever() {
    let mut inventory = ContainerInventory::default();
    let context = context(ContainerAddress::Published);
    let retries = [(); 3].map(|()| {
        inventory.compare_with_list(vec![summary("a", "exited")], ListScope::All);
        inventory.record_inspection("a", Err("damaged".into()), &context, Now(0))
    });
    assert_eq!(retries, [true, true, false]);
}

fn container_list(containers: &[&Value]) -> Arc<ContainerList> {
    let mut engine = ScriptedEngine::default();
    let ids = &["a", "b"][..containers.len()];
    engine.list(ids);
    for (id, container) in ids.iter().zip(containers) {
        engine.inspect(id, container);
    }
    Arc::new(engine.snapshot())
}

fn start_agent(
    containers: &[&Value],
    options: HarnessOptions<'_>,
) -> (AgentHarness, impl Fn(&[&Value]) + use<>) {
    let (sender, receiver) = watch::channel(Some(container_list(containers)));
    let harness = AgentHarness::start(HarnessOptions {
        containers: ContainerFeed { lists: Some(receiver), ..ContainerFeed::default() },
        ..options
    });
    (harness, move |containers: &[&Value]| {
        sender.send_replace(Some(container_list(containers)));
    })
}

fn causes(harness: &AgentHarness) -> Vec<String> {
    let problems = harness.agent.problems.of_source(ProblemSource::Containers);
    problems.into_iter().map(|problem| problem.cause).collect()
}

fn status(harness: &AgentHarness, id: &str) -> Option<HealthStatus> {
    harness.agent.local().checks.get(&check_id(id)).map(|check| check.status)
}

#[tokio::test(start_paused = true)]
async fn new_container_is_probed_until_it_passes() {
    let (harness, update) = start_agent(&[], HarnessOptions::default());
    harness.prober.set_result("service:w", HealthStatus::Critical, "refused");
    update(&[&container(WEB)]);
    advance_time(Duration::from_millis(300)).await;
    assert_eq!(status(&harness, "container:w"), Some(HealthStatus::Passing));
    assert_eq!(status(&harness, "service:w"), Some(HealthStatus::Critical));
    harness.prober.set_result("service:w", HealthStatus::Passing, "");
    let elapsed = harness
        .wait_until("it passes", |it| status(it, "service:w") == Some(HealthStatus::Passing));
    assert!(elapsed.await < Duration::from_millis(300));
    let runs = harness.prober.run_count("service:w");
    advance_time(Duration::from_secs(30)).await;
    assert_eq!(harness.prober.run_count("service:w"), runs + 3, "the interval applies again");

    // The result of the old process does not apply to the restarted one.
    let mut restarted = container(&format!("{WEB} SERVICE_CHECK_TCP= SERVICE_CHECK_TTL=1h"));
    restarted["State"]["StartedAt"] = "t2".into();
    update(&[&restarted]);
    advance_time(Duration::from_secs(1)).await;
    assert_eq!(status(&harness, "service:w"), Some(HealthStatus::Critical));
    update(&[]);
    harness.wait_until("it is gone", |it| !it.format_catalog().contains("web")).await;
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn files_and_the_api_win_over_containers() {
    let files = FileDefinitions { services: vec![service("w", vec![])], ..Default::default() };
    let web = container(WEB);
    let (harness, _update) = start_agent(&[&web], HarnessOptions { files, ..Default::default() });
    let agent = &harness.agent;
    let id = service_id("w");
    let origin = || agent.local().services.get(&id).map(|service| service.origin);
    let skipped = "skipping container `c1`: a configuration file has the service ID `w`";
    assert_eq!(causes(&harness), [skipped]);

    let container_token = "secret".to_owned();
    agent.reload(FileDefinitions { container_token, ..Default::default() }).await.unwrap();
    assert_eq!(origin(), Some(DefinitionSource::Container));
    assert_eq!(agent.local().services[&id].definition.token, "secret");
    assert!(causes(&harness).is_empty());
    let refusal = Err(AgentError::OwnedByContainer("w".to_owned()));
    assert_eq!(agent.deregister_service(&id).await, refusal);

    agent.register_service(service("w", vec![]), false).await.unwrap();
    assert_eq!(origin(), Some(DefinitionSource::Http));
    assert!(agent.local().checks.is_empty());
    agent.register_check(ttl_check("service:w", 10)).await.unwrap();
    agent.deregister_service(&id).await.unwrap();
    let skipped = "skipping container `c1`: an API registration has the check ID `service:w`";
    assert_eq!((origin(), causes(&harness)), (None, vec![skipped.to_owned()]));
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn unrelated_registration_does_not_apply_the_containers() {
    let (sender, receiver) = watch::channel(Some(container_list(&[])));
    let containers = ContainerFeed { lists: Some(receiver), ..ContainerFeed::default() };
    let harness = AgentHarness::start(HarnessOptions { containers, ..Default::default() });
    // The agent is not told about this list, so the container shows whether it was applied.
    sender.send_if_modified(|list| {
        *list = Some(container_list(&[&container(WEB)]));
        false
    });
    let has_container = || harness.agent.local().services.contains_key(&service_id("w"));
    harness.agent.register_service(service("other", vec![]), false).await.unwrap();
    assert!(!has_container());
    harness.agent.reload(FileDefinitions::default()).await.unwrap();
    assert!(has_container());
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn running_container_keeps_its_id_until_it_exits() {
    let old = container(WEB);
    let mut new = container(&format!("{WEB} 80/tcp>:9090"));
    new["Id"] = "fedcba".into();
    let (harness, update) = start_agent(&[&old], HarnessOptions::default());
    let port = || harness.agent.local().services[&service_id("w")].definition.port;
    update(&[&new, &old]);
    advance_time(Duration::from_secs(1)).await;
    assert_eq!(port(), 8080);
    update(&[&new]);
    advance_time(Duration::from_secs(1)).await;
    assert_eq!(port(), 9090);
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn restart_keeps_results_and_maintenance_but_no_definition() {
    let dir = tempfile::tempdir().unwrap();
    let options = || HarnessOptions { data_dir: Some(dir.path()), ..HarnessOptions::default() };
    let mut web = container(WEB);
    let (harness, _update) = start_agent(&[&web], options());
    harness.agent.set_service_maintenance(&service_id("w"), Some(String::new())).await.unwrap();
    advance_time(Duration::from_secs(1)).await;
    harness.shutdown().await;

    web["State"]["Status"] = "paused".into();
    let (harness, _update) = start_agent(&[&web], options());
    let statuses = ["service:w", "container:w", "_service_maintenance:w"];
    let expected = [HealthStatus::Passing, HealthStatus::Critical, HealthStatus::Critical];
    assert_eq!(statuses.map(|id| status(&harness, id)), expected.map(Some));
    harness.shutdown().await;

    let (harness, _update) = start_agent(&[], options());
    assert_eq!(*harness.agent.local(), crate::LocalView::default());
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn container_does_not_take_a_persisted_check_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    let options = || HarnessOptions { data_dir: Some(dir.path()), ..HarnessOptions::default() };
    let (harness, _update) = start_agent(&[], options());
    harness.agent.register_check(ttl_check("service:w", 10)).await.unwrap();
    harness.shutdown().await;
    let (harness, _update) = start_agent(&[&container(WEB)], options());
    let local = harness.agent.local();
    assert_eq!(local.checks[&check_id("service:w")].origin, DefinitionSource::Http);
    assert!(local.services.is_empty());
    harness.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn long_timeout_is_capped_and_reported() {
    let capped = "container `c1`: `SERVICE_80_CHECK_TIMEOUT` is capped at 1m0s";
    for (label, seconds, expected) in [("24h", 60, vec![capped]), ("59s", 59, vec![])] {
        let web = container(&format!("{WEB} SERVICE_80_CHECK_TIMEOUT={label}"));
        let (harness, _update) = start_agent(&[&web], HarnessOptions::default());
        let timing = harness.agent.local().checks[&check_id("service:w")].definition.probe.timing();
        assert_eq!(timing.unwrap().timeout, Duration::from_secs(seconds));
        assert_eq!(causes(&harness), expected);
        harness.shutdown().await;
    }
}

const WEB: &str = "80/tcp>:8080 SERVICE_NAME=web SERVICE_ID=w SERVICE_CHECK_TCP=true";
