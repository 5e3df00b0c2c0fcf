//! Tests when sessions expire.

use std::time::Duration;

use lictor_base::model::principal::Principal;
use lictor_state::cluster::{PeerChange, Proposer as _};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::sim::SimServers;
use crate::sim::site::{APP_TOKEN, put_until_accepted};

#[tokio::test(start_paused = true)]
async fn lock_is_held_until_twice_the_ttl_after_the_last_renewal() {
    let servers = SimServers::start_cluster(3).await;
    let follower = servers.server(servers.wait_for_leader().await % 3 + 1).unwrap();
    let put = async |path: &str, body| put_until_accepted(&follower, APP_TOKEN, path, body).await;
    let read_lock = async |query: &str| {
        let response = follower.send(&format!("GET /v1/kv/lock{query}"), &Value::Null).await;
        response.unwrap().json()[0].take()
    };
    let session = put("/v1/session/create", json!({"TTL": "2s", "Checks": []})).await;
    let id = session["ID"].as_str().unwrap();
    assert_eq!(put(&format!("/v1/kv/lock?acquire={id}"), Value::Null).await, true);
    for _ in 0..2 {
        sleep(Duration::from_secs(3)).await;
        put(&format!("/v1/session/renew/{id}"), Value::Null).await;
    }
    let renewed = Instant::now();
    let held = read_lock("").await;
    assert_eq!(held["Session"], id);
    let released = read_lock(&format!("?index={}", held["ModifyIndex"])).await;
    assert_eq!((&released["Key"], released.get("Session")), (&held["Key"], None));
    assert!((3_900..4_200).contains(&renewed.elapsed().as_millis()), "{:?}", renewed.elapsed());
    servers.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn new_leader_expires_sessions_without_any_other_event() {
    let servers = SimServers::start_cluster(3).await;
    let old = servers.server(servers.wait_for_leader().await).unwrap();
    let create = json!({"TTL": "2s", "Checks": []});
    put_until_accepted(&old, APP_TOKEN, "/v1/session/create", create).await;
    sleep(Duration::from_secs(3)).await;
    old.node.change_raft_peers(&Principal::Agent, PeerChange::Lead(None)).await.unwrap();
    // The new leader restarts the timer, which runs for twice the TTL.
    for remaining in [1, 0] {
        sleep(Duration::from_secs(3)).await;
        assert_eq!(old.reader.load().sessions().count(), remaining);
    }
    servers.stop().await;
}
