//! Compares the history of keys with a model, while servers lose power and receive snapshots.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fastrand::Rng;
use lictor_base::fixture::scaled;
use lictor_base::model::name::KvKey;
use lictor_base::model::report::key_history::{
    KeyGapCause, KeyHistoryQuery, KeyHistoryReport, UndoPage, UndoStep,
};
use lictor_base::model::time::Now;
use lictor_state::acl::Authorizer;
use serde_json::{Value, json};

use crate::clock;
use crate::sim::process::AgentHandle;
use crate::sim::servers::SimServers;
use crate::sim::site::OPERATOR_TOKEN;
use crate::sim::tests::outage::wait;
use crate::sim::tests::response_cache::{get, send};

/// The value and the flags of each key.
type Keys = BTreeMap<String, (String, u64)>;

#[tokio::test(start_paused = true)]
async fn undo_gives_the_state_of_the_model_or_names_a_gap() {
    let mut counts = [0, 0];
    for seed in 0..scaled(1, 12) {
        let mut rng = Rng::with_seed(seed);
        let servers = SimServers::new(seed, 3);
        servers.enable_early_raft_log_purge();
        for number in 1..=3 {
            servers.start(number).await;
        }
        let mut states = Vec::new();
        let mut model = Keys::new();
        // Server 3 never needs a snapshot, so one history is complete.
        for round in 0..10 {
            let leader = servers.wait_for_leader().await;
            let victim = rng.u8(1..=2);
            let is_absent = rng.bool();
            if is_absent {
                servers.kill(victim);
            }
            for _ in 0..rng.usize(1..70) {
                write_random_keys(&handle(&servers, 3), &mut rng, &mut model).await;
                if rng.u8(..8) == 0 {
                    wait(1).await;
                    states.push((read_clock(&servers).await, model.clone()));
                }
            }
            let victims = match rng.u8(..3) {
                _ if is_absent => vec![victim],
                0 => vec![1, 2, 3],
                _ => vec![leader],
            };
            for number in &victims {
                servers.kill(*number);
            }
            for number in victims {
                servers.start(number).await;
            }
            wait(5).await;
            for (since, expected) in &states {
                let asked = handle(&servers, rng.u8(1..=3));
                let (mut undone, unknown) = undo(&asked, *since, &model).await;
                let mut expected = expected.clone();
                for key in &unknown {
                    undone.remove(key);
                    expected.remove(key);
                }
                assert_eq!(undone, expected, "seed {seed}, round {round}");
                counts[usize::from(!unknown.is_empty())] += 1;
            }
        }
        servers.stop().await;
    }
    assert!(counts.iter().all(|count| *count > 0), "{counts:?}");
}

#[tokio::test(start_paused = true)]
async fn server_that_has_missed_a_forget_has_no_old_values() {
    let servers = SimServers::new(1, 3);
    servers.enable_early_raft_log_purge();
    for number in 1..=3 {
        servers.start(number).await;
    }
    servers.wait_for_leader().await;
    let since = read_clock(&servers).await;
    for value in ["secret", "new"] {
        send(&handle(&servers, 1), "PUT kv/password", json!(value)).await;
    }
    wait(3).await;
    servers.kill(3);
    wait(3).await;
    send(&handle(&servers, 1), "DELETE kv-history/password", Value::Null).await;
    for number in 0..200 {
        send(&handle(&servers, 1), &format!("PUT kv/other{number}"), json!(1)).await;
    }
    wait(3).await;
    servers.start(3).await;
    servers.wait_for_key(3, "other199").await;

    let path = format!("kv-history/other0?since={}", since.to_rfc3339_with_millis());
    assert_eq!(
        get(&handle(&servers, 3), &path).await.json()["Gaps"],
        json!([]),
        "another server answers"
    );
    let query = KeyHistoryQuery::Versions { key: KvKey::new("password").unwrap(), index: None };
    let server = servers.server(3).unwrap();
    let own =
        server.run_in_process(server.node.query_key_history(query, Authorizer::allow_all())).await;
    let Some(Ok(KeyHistoryReport::Versions(own))) = own else { panic!("{own:?}") };
    assert_eq!((own.versions.len(), own.gap.unwrap().cause), (1, KeyGapCause::Interrupted));
}

async fn write_random_keys(agent: &AgentHandle, rng: &mut Rng, model: &mut Keys) {
    let mut operations = Vec::new();
    for _ in 0..rng.usize(1..4) {
        let key = if rng.u8(..6) == 0 {
            "busy".to_owned()
        } else {
            format!("{}/{}", rng.u8(..5), rng.u8(..12))
        };
        let operation = match rng.u8(..12) {
            0 => {
                let prefix = format!("{}/", rng.u8(..5));
                model.retain(|key, _| !key.starts_with(&prefix));
                json!({"Verb": "delete-tree", "Key": prefix})
            }
            1 | 2 => {
                model.remove(&key);
                json!({"Verb": "delete", "Key": key})
            }
            _ => {
                let value = STANDARD.encode("x".repeat(rng.usize(..4)));
                let flags = rng.u64(..2);
                model.insert(key.clone(), (value.clone(), flags));
                json!({"Verb": "set", "Key": key, "Value": value, "Flags": flags})
            }
        };
        operations.push(json!({"KV": operation}));
    }
    // After an election, the outcome may be unknown. A repetition leads to the same state.
    let body = json!(operations).to_string();
    for _ in 0..10 {
        let response = agent.send_as(OPERATOR_TOKEN, "PUT /v1/txn", body.as_bytes()).await;
        if response.is_some_and(|it| it.status == 200) {
            return;
        }
        wait(1).await;
    }
    panic!("the cluster accepts no write");
}

/// Returns the keys after an undo, and those for which the history names a gap.
async fn undo(agent: &AgentHandle, since: Now, current: &Keys) -> (Keys, Vec<String>) {
    let response =
        get(agent, &format!("kv-history/?recurse&since={}", since.to_rfc3339_with_millis())).await;
    assert_eq!(response.status, 200, "{}", response.body.escape_ascii());
    let page: UndoPage = serde_json::from_slice(&response.body).unwrap();
    assert_eq!((page.gaps, page.next), (vec![], None));
    let mut keys = current.clone();
    let mut unknown = Vec::new();
    for undo in page.keys {
        let key = undo.key.to_string();
        match undo.step {
            UndoStep::Set { value, flags } => drop(keys.insert(key, (value, flags))),
            UndoStep::Delete => drop(keys.remove(&key)),
            UndoStep::Unknown { gap } if gap.cause == KeyGapCause::VersionLimit => {
                unknown.push(key);
            }
            step => panic!("{step:?} for {key}"),
        }
    }
    (keys, unknown)
}

async fn read_clock(servers: &SimServers) -> Now {
    handle(servers, 3).run_in_process(async { clock::now() }).await.unwrap()
}

fn handle(servers: &SimServers, number: u8) -> AgentHandle {
    servers.server(number).unwrap().handle
}
