//! Tests a first server that starts with `init` after losing its data directory, and join tokens
//! that remain in the configuration of an enrolled agent.

use std::time::Duration;

use hickory_proto::op::{Message, ResponseCode};
use lictor_base::network::SimulatedNetwork as _;
use lictor_state::cluster::Proposer as _;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, sleep};

use crate::sim::process::HttpResponse;
use crate::sim::servers::{RPC_PORT, SimServers};
use crate::sim::site::{OPERATOR_TOKEN, Protection, Site, put_until_accepted};

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn only_the_first_start_waits_and_for_less_than_three_seconds() {
    // `retry_join` names this server and two that are unreachable.
    let servers = SimServers::new(1, 3);
    configure(&servers, None, &["n1", "n2", "n3"]);
    let started = Instant::now();
    let scan = async {
        sleep(Duration::from_millis(500)).await;
        send_stray_bytes(&servers, b"GET / HTTP/1.0\r\n\r\n").await;
    };
    assert_eq!(tokio::join!(start(&servers, 1), scan).0, None);
    assert!(started.elapsed() < Duration::from_secs(3), "{:?}", started.elapsed());
    sleep(Duration::from_secs(5)).await;
    assert_eq!(rcode(&servers, "db.service.consul").await, ResponseCode::NXDomain);
    servers.kill(1);
    let restarted = Instant::now();
    assert_eq!(start(&servers, 1).await, None);
    assert!(restarted.elapsed() < Duration::from_millis(500), "{:?}", restarted.elapsed());
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn init_refuses_while_members_call_and_remembers_them() {
    let (servers, _) = start_cluster(3).await;
    wipe_first_server(&servers).await;
    let refusal = start(&servers, 1).await.unwrap();
    assert!(refusal.contains("`lictor invite -server -replace n1`"), "{refusal}");

    servers.kill(2);
    servers.kill(3);
    assert_eq!(start(&servers, 1).await.as_ref(), Some(&refusal));
    let decision = servers.disk(1).unwrap().data_dir().join("start-over");
    assert!(refusal.contains(&format!("`touch {}`", decision.display())), "{refusal}");
    fs_err::write(decision, "").unwrap();
    assert_eq!(start(&servers, 1).await, None);
    servers.start(2).await;
    sleep(Duration::from_secs(20)).await;
    assert_duplicate(&servers, false).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn init_refuses_a_cluster_in_retry_join_without_disturbing_it() {
    let (servers, _) = start_cluster(1).await;
    configure(&servers, None, &["n1", "n2"]);
    let refusal = start(&servers, 2).await.unwrap();
    assert!(refusal.contains("at 10.0.0.1") && refusal.contains("-replace n2"), "{refusal}");
    assert_duplicate(&servers, false).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn join_token_overrides_init_and_its_refusal() {
    let (servers, tokens) = start_cluster(1).await;
    configure(&servers, None, &["n1"]);
    assert!(start(&servers, 2).await.is_some());
    configure(&servers, Some(&tokens), &["n1"]);
    servers.set_site(Site { server_config: "init = true".to_owned(), ..servers.site() });
    assert_eq!(start(&servers, 2).await, None);
    wait_for_voters(&servers, 2).await;
    assert!(!servers.disk(2).unwrap().data_dir().join("earlier-cluster").exists());
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn late_members_mark_a_new_cluster_until_the_operator_decides() {
    let (servers, _) = start_cluster(3).await;
    wipe_first_server(&servers).await;
    servers.kill(2);
    servers.kill(3);
    assert_eq!(start(&servers, 1).await, None);
    sleep(Duration::from_secs(5)).await;
    assert_duplicate(&servers, false).await;
    servers.start(2).await;
    sleep(Duration::from_secs(10)).await;
    assert_duplicate(&servers, true).await;

    servers.kill(2);
    restart_first_server(&servers).await;
    assert_duplicate(&servers, true).await;

    servers.start(2).await;
    assert_eq!(send(&servers, "PUT /v1/agent/start-over").await.status, 200);
    sleep(Duration::from_secs(10)).await;
    assert_duplicate(&servers, false).await;
    restart_first_server(&servers).await;
    assert_duplicate(&servers, false).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn foreign_gossip_does_not_affect_a_cluster_with_a_second_machine() {
    let (servers, tokens) = start_cluster(1).await;
    send_foreign_gossip(&servers).await;
    assert_duplicate(&servers, true).await;
    configure(&servers, Some(&tokens), &[]);
    assert_eq!(start(&servers, 2).await, None);
    wait_for_voters(&servers, 2).await;
    send_foreign_gossip(&servers).await;
    assert_duplicate(&servers, false).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn foreign_gossip_does_not_affect_a_cluster_after_an_hour() {
    let (servers, _) = start_cluster(1).await;
    servers.kill(1);
    sleep(Duration::from_secs(3_600)).await;
    restart_first_server(&servers).await;
    send_foreign_gossip(&servers).await;
    assert_duplicate(&servers, false).await;
}

#[tokio::test(start_paused = true)]
async fn join_token_of_another_cluster_is_an_error() {
    let (servers, tokens) = start_cluster(1).await;
    configure(&servers, None, &[]);
    assert_eq!(start(&servers, 2).await, None);
    sleep(Duration::from_secs(2)).await;
    servers.kill(2);
    configure(&servers, Some(&tokens), &[]);
    let refusal = start(&servers, 2).await.unwrap();
    let data_dir = servers.disk(2).unwrap().data_dir().display().to_string();
    assert!(refusal.contains(&format!("delete the contents of {data_dir}")), "{refusal}");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn join_token_from_before_many_rotations_does_not_prevent_a_restart() {
    let (servers, _) = start_cluster(2).await;
    let first = servers.server(1).unwrap();
    for _ in 0..6 {
        put_until_accepted(&first, OPERATOR_TOKEN, "/v1/operator/ca/rotate", json!({})).await;
        sleep(Duration::from_secs(2)).await;
    }
    servers.kill(2);
    let restarted = Instant::now();
    assert_eq!(start(&servers, 2).await, None);
    assert!(restarted.elapsed() < Duration::from_secs(1), "{:?}", restarted.elapsed());
}

/// Creates a cluster of `count` servers, and returns its join tokens.
async fn start_cluster(count: u8) -> (SimServers, [String; 2]) {
    let servers = SimServers::new(1, 3);
    configure(&servers, None, &[]);
    servers.start(1).await;
    let mut site = servers.site();
    site.create_tokens(&servers.server(1).unwrap(), &[]).await;
    let tokens = site.join_tokens.clone().unwrap();
    servers.set_site(site);
    for number in 2..=count {
        servers.start(number).await;
    }
    wait_for_voters(&servers, count).await;
    (servers, tokens)
}

/// Configures the servers that start next. Without join tokens, they have `init`.
fn configure(servers: &SimServers, tokens: Option<&[String; 2]>, seeds: &[&str]) {
    servers.set_site(Site {
        protection: Protection::Enrolled,
        seeds: seeds.iter().copied().map(str::to_owned).collect(),
        join_tokens: tokens.cloned(),
        ..Site::default()
    });
}

/// Starts a server. Returns the error message if it refuses to start.
async fn start(servers: &SimServers, number: u8) -> Option<String> {
    let process = servers.launch(number).unwrap();
    process.wait_for_startup().await;
    process.refusal.get().cloned()
}

async fn wait_for_voters(servers: &SimServers, count: u8) {
    let peers = || servers.raft_node(1).cluster_status().peers;
    let is_complete = || peers().iter().filter(|it| it.is_voter).count() == usize::from(count);
    servers.wait_for("the voters", || is_complete().then_some(())).await;
}

async fn wipe_first_server(servers: &SimServers) {
    servers.kill(1);
    servers.wipe_disk(1);
    configure(servers, None, &[]);
    sleep(Duration::from_secs(20)).await;
}

async fn restart_first_server(servers: &SimServers) {
    servers.kill(1);
    assert_eq!(start(servers, 1).await, None);
    sleep(Duration::from_secs(10)).await;
}

/// Sends the first server a gossip frame that is encrypted with an unknown key.
async fn send_foreign_gossip(servers: &SimServers) {
    send_stray_bytes(servers, &[&[0x82, 0, 0, 0, 64][..], &[7; 64][..]].concat()).await;
    sleep(Duration::from_secs(1)).await;
}

/// Sends `bytes` to the first server's RPC and gossip ports, from a host outside the cluster.
async fn send_stray_bytes(servers: &SimServers, bytes: &[u8]) {
    let stranger = servers.net.attach_process([10, 9, 9, 9].into());
    for port in [RPC_PORT, 8_301] {
        let mut stream = stranger.connect((servers.ip(1), port).into()).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        sleep(Duration::from_millis(100)).await;
    }
}

/// Asserts whether the first server withholds negative answers and snapshots, and reports that.
async fn assert_duplicate(servers: &SimServers, is_duplicate: bool) {
    let (no_name, no_data) = if is_duplicate {
        (ResponseCode::ServFail, ResponseCode::ServFail)
    } else {
        (ResponseCode::NXDomain, ResponseCode::NoError)
    };
    assert_eq!(rcode(servers, "db.service.consul").await, no_name);
    assert_eq!(rcode(servers, "service.consul").await, no_data);
    assert_eq!(rcode(servers, "n1.node.consul").await, ResponseCode::NoError);
    let overview = send(servers, "GET /v1/internal/ui/overview").await.json();
    assert_eq!(overview["Problems"][0]["Kind"] == "duplicate_cluster", is_duplicate, "{overview}");
    let agent = send(servers, "GET /v1/agent/self").await.json();
    let notice = &agent["Stats"]["notices"]["duplicate_cluster"];
    if is_duplicate {
        let snapshot = send(servers, "GET /v1/snapshot").await;
        let refusal = String::from_utf8(snapshot.body).unwrap();
        assert_eq!((snapshot.status, refusal.trim()), (500, notice.as_str().unwrap()));
        assert!(refusal.contains("`lictor operator start-over`"), "{refusal}");
    } else {
        assert_eq!(*notice, Value::Null);
    }
}

async fn rcode(servers: &SimServers, name: &str) -> ResponseCode {
    let server = servers.server(1).unwrap();
    let reply = server.run_in_process(server.agent.query_dns(name, "A")).await.flatten().unwrap();
    Message::from_vec(&reply).unwrap().metadata.response_code
}

/// Sends a request to the first server, with the management token that its `init` has created.
async fn send(servers: &SimServers, request: &str) -> HttpResponse {
    let server = servers.server(1).unwrap();
    let file = server.control.machine.data_dir.join("management.token");
    let token = fs_err::read_to_string(file).unwrap();
    server.send_as(token.trim(), request, b"").await.unwrap()
}
