//! Tests the checks of external services while servers fail.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::NETWORK_PROBES_RUNNING_MAX;
use serde_json::json;
use tokio::time::sleep;

use crate::sim::SimServers;
use crate::sim::site::{APP_TOKEN, Site, put_until_accepted};

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn only_the_target_changes_its_status() {
    let servers = start_servers(SETTINGS).await;
    let mut rng = fastrand::Rng::with_seed(1);
    let target = servers.net.attach_process(TARGET);
    let mut listener = Some(target.listen(5432));
    register_database(&servers).await;
    for _ in 0..3 {
        let expected = usize::from(listener.is_some());
        let is_correct = |number| {
            healthy_addresses(&servers, number, "db").is_none_or(|it| it.len() == expected)
        };
        servers.wait_for("the target's status", || (1..=3).all(is_correct).then_some(())).await;
        let revision = servers.reader(1).load().service_revision("db");
        for fault in 0..3 {
            run_leader_fault(&servers, fault, &mut rng, is_correct).await;
        }
        assert_eq!(servers.reader(1).load().service_revision("db"), revision, "a write at rest");
        listener = listener.is_none().then(|| target.listen(5432));
    }
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn servers_stand_back_for_consul_esm_and_apply_the_thresholds() {
    let servers =
        start_servers(&format!("{SETTINGS}external_checks {{ failures_before_critical = 9 }}\n"))
            .await;
    let listener = servers.net.attach_process(TARGET).listen(5432);
    register_database(&servers).await;
    let count = || healthy_addresses(&servers, 1, "db").unwrap().len();
    servers.wait_for("the first success", || (count() == 1).then_some(())).await;
    let server = servers.server(1).unwrap();
    let esm = json!({"Name": "consul-esm", "Check": {"TTL": "1h", "Status": "passing"}});
    put_until_accepted(&server, APP_TOKEN, "/v1/agent/service/register", esm).await;
    drop(listener);
    sleep(Duration::from_secs(30)).await;
    put_until_accepted(&server, APP_TOKEN, "/v1/agent/service/deregister/consul-esm", json!({}))
        .await;
    for expected in [1, 0] {
        sleep(Duration::from_secs(6)).await;
        assert_eq!(count(), expected);
    }
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn server_with_other_settings_is_reported() {
    let block = format!("kubernetes \"a\" {{ server = \"https://{TARGET}:6443\" }}\n");
    let servers = start_servers(&format!("{SETTINGS}{block}")).await;
    servers.set_site(Site { server_config: SETTINGS.replace("/24", "/25"), ..servers.site() });
    servers.kill(3);
    servers.start(3).await;
    for subject in ["external checks at n3", "kubernetes a at n3"] {
        let problems = || servers.server(1).unwrap().agent.problems().own.all();
        servers
            .wait_for(subject, || problems().iter().any(|it| it.1.subject == subject).then_some(()))
            .await;
    }
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn reserved_node_is_removed_with_its_last_failed_instance() {
    let servers = start_servers(SETTINGS).await;
    let check = json!({"TCP": format!("{TARGET}:1"), "Interval": "1s", "Timeout": "1s", "DeregisterCriticalServiceAfter": "1m"});
    let service = json!({"Name": "db", "Address": TARGET, "Check": check});
    put_until_accepted(&servers.server(1).unwrap(), APP_TOKEN, "/v1/catalog/external/x", service)
        .await;
    for exists in [true, false] {
        sleep(Duration::from_secs(40)).await;
        assert_eq!(servers.reader(1).load().node("x").is_some(), exists);
    }
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn hanging_checks_do_not_delay_a_healthy_one() {
    let servers = start_servers(SETTINGS).await;
    let listener = servers.net.attach_process(TARGET).listen(5432);
    let silent = [10, 99, 0, 2].into();
    register_database(&servers).await;
    (1..=3).for_each(|it| servers.net.cut_link(servers.ip(it), silent));
    let count = || healthy_addresses(&servers, 1, "db").unwrap().len();
    servers.wait_for("the first success", || (count() == 1).then_some(())).await;
    let check = json!({"TCP": format!("{silent}:1"), "Interval": "1s", "Timeout": "1m"});
    for node in 0..=NETWORK_PROBES_RUNNING_MAX / 50 {
        let service = json!({"Name": "gone", "Address": silent, "Checks": vec![&check; 50]});
        let path = format!("/v1/catalog/external/gone{node}");
        put_until_accepted(&servers.server(1).unwrap(), APP_TOKEN, &path, service).await;
    }
    sleep(Duration::from_secs(3)).await;
    drop(listener);
    sleep(Duration::from_secs(6)).await;
    assert_eq!(count(), 0);
    servers.stop().await;
}

pub(super) async fn start_servers(settings: &str) -> SimServers {
    let servers = SimServers::default();
    servers.set_site(Site { server_config: settings.to_owned(), ..servers.site() });
    for number in 1..=3 {
        servers.start(number).await;
    }
    servers.bootstrap(&[1, 2, 3]).await;
    servers.wait_for_leader().await;
    servers
}

async fn register_database(servers: &SimServers) {
    let check = json!({"TCP": format!("{TARGET}:5432"), "Interval": "1s", "Timeout": "1s"});
    let service = json!({"Name": "db", "Address": TARGET, "Check": check});
    put_until_accepted(&servers.server(1).unwrap(), APP_TOKEN, "/v1/catalog/external/x", service)
        .await;
}

/// Kills the leader, or cuts it off from the target or from everything, and repairs that. Asserts
/// throughout that `is_correct` holds for each running server.
pub(super) async fn run_leader_fault(
    servers: &SimServers,
    fault: u8,
    rng: &mut fastrand::Rng,
    is_correct: impl Fn(u8) -> bool,
) {
    let leader = servers.wait_for_leader().await;
    servers.net.cut_link(servers.ip(leader), TARGET);
    servers.net.cut_link(TARGET, servers.ip(leader));
    match fault % 3 {
        0 => servers.kill(leader),
        1 => servers.isolate(leader),
        _ => {}
    }
    for remaining in (0..rng.u32(if fault % 3 == 2 { 250..300 } else { 55..150 })).rev() {
        sleep(Duration::from_millis(100)).await;
        assert!(
            servers.running_numbers().into_iter().all(&is_correct),
            "fault {fault} at n{leader}"
        );
        if remaining == 50 {
            servers.net.heal();
            servers.start(leader).await;
        }
    }
}

/// Returns `None` while the server has no catalog.
pub(super) fn healthy_addresses(
    servers: &SimServers,
    number: u8,
    service: &str,
) -> Option<Vec<String>> {
    let view = servers.server(number)?.reader.load_full();
    let instances = view.service(service).into_iter().flat_map(|it| it.instances.values());
    let healthy = instances.filter(|it| it.status() == HealthStatus::Passing);
    view.is_ready().then(|| healthy.map(|it| it.address().to_string()).collect())
}

pub(super) const TARGET: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 99, 0, 1));
const SETTINGS: &str = "external_checks { allowed_networks = [\"10.99.0.0/24\"] }\n";
