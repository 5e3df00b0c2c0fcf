//! Tests the HTTP response cache of a client agent.

use futures_util::future::join_all;
use lictor_base::model::kv::SEMAPHORE_FLAGS;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::sim::process::{AgentHandle, HttpResponse};
use crate::sim::site::{APP_TOKEN, OPERATOR_TOKEN, Protection};
use crate::sim::tests::outage::{TestCluster, wait};

#[tokio::test(start_paused = true)]
async fn one_query_serves_all_watchers_until_the_entry_is_unused() {
    let (cluster, client) = start(1, Protection::None, "").await;
    let queries = || cluster.servers.reader(1).blocking_query_count();
    let before = queries();
    let first = get(&client, WEB).await;
    assert_eq!((first.age, get(&client, WEB).await.age), (None, Some(0)));
    let watch = format!("{WEB}&index={}", first.index);
    let change = async {
        wait(1).await;
        assert_eq!(queries(), before + 1);
        register_web(&cluster, 81).await;
    };
    let (woken, ()) = tokio::join!(join_all((0..20).map(|_| get(&client, &watch))), change);
    assert!(woken.iter().all(|it| port(it) == 81 && it.age == Some(0)));

    wait(60).await;
    get(&client, WEB).await;
    wait(3).await;
    let consumers = get(&client, "catalog/consumers?service=web").await.json();
    assert!(consumers["Consumers"][0]["SecondsAgo"].as_u64().unwrap() < 5, "{consumers}");

    for number in 2..=4 {
        cluster.agents.kill(number);
    }
    wait(960).await;
    assert_eq!(queries(), before);
    register_web(&cluster, 82).await;
    assert_eq!(port(&get(&client, WEB).await), 82);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn outage_repeats_only_the_reads_that_allow_it() {
    for dead_servers in [2, 3] {
        let (cluster, client) = start(3, Protection::None, "").await;
        let session = send(&client, "PUT session/create", json!({"Checks": []})).await;
        let session = session["ID"].as_str().unwrap();
        for key in [
            "app/c/a",
            "other",
            "conf/a",
            "color",
            &format!("app/slot?flags={SEMAPHORE_FLAGS}"),
            &format!("app/lock?acquire={session}"),
            &format!("app/lock?release={session}"),
        ] {
            send(&client, &format!("PUT kv/{key}"), json!(1)).await;
        }
        send(&client, "POST query", json!({"Name": "q", "Service": {"Service": "web"}})).await;
        let reads = [
            (WEB, 200),
            ("query/q/execute?cached", 200),
            ("catalog/services?cached\r\nCache-Control: max-age=1, stale-if-error=600", 200),
            ("catalog/services?cached\r\nCache-Control: max-age=1", 500),
            ("catalog/services?cached\r\nCache-Control: must-revalidate", 500),
            ("catalog/services", 500),
            ("kv/app/c/a?raw", 200),
            ("kv/app/c/?recurse", 200),
            ("kv/app/absent", 404),
            ("kv/conf?recurse", 200),
            ("kv/conf?keys&separator=/", 200),
            ("kv/conf", 500),
            ("kv/co?recurse", 500),
            ("kv/app/c/a?consistent", 500),
            ("kv/app/c/a?index=1", 500),
            ("kv/other", 500),
            ("kv/app/slot?raw", 500),
            ("kv/app/lock?raw", 500),
            ("kv/app/lo?keys", 500),
            ("kv/app/sl?recurse", 500),
            ("kv/app/written/?keys", 500),
            ("kv/app/deleted/a", 500),
            ("kv/app/transacted", 500),
        ];
        join_all(reads.map(|(path, _)| get(&client, path))).await;
        send(&client, "PUT kv/app/written/a", json!(1)).await;
        send(&client, "DELETE kv/app/del?recurse", Value::Null).await;
        let operations = [("set", "app/transacted"), ("get", "app/c/a")];
        send(
            &client,
            "PUT txn",
            json!(operations.map(|(verb, key)| json!({"KV": {"Verb": verb, "Key": key}}))),
        )
        .await;
        send(&client, "PUT kv/app/c/a?cas=0", json!(3)).await;
        send(&cluster.server(), "PUT kv/app/c/a", json!(2)).await;
        get(&client, "kv/app/c/a?raw&index=1").await;
        for number in 1..=dead_servers {
            cluster.servers.kill(number);
        }
        wait(20).await;
        assert_eq!(client.put("/v1/kv/app/c/a", &json!(3)).await, None);
        assert_eq!(get(&client, "kv/app/c/a?raw").await.body, b"2");
        for (path, status) in reads {
            let started = Instant::now();
            let response = get(&client, path).await;
            assert_eq!(response.status, status, "{path} without {dead_servers} servers");
            assert!(
                status == 500 || (Some(15) < response.age && started.elapsed().as_secs() == 0),
                "{path}"
            );
        }
        for number in 1..=dead_servers {
            cluster.servers.start(number).await;
        }
        wait(10).await;
        register_web(&cluster, 81).await;
        let web = get(&client, WEB).await;
        assert_eq!((port(&web), web.age), (json!(81), Some(0)));
        cluster.servers.kill(cluster.servers.wait_for_leader().await);
        let key = get(&client, "kv/app/c/a?raw").await;
        assert_eq!((key.status, key.age), (200, None), "an election is awaited");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn entries_follow_their_token_across_a_restore() {
    let (cluster, client) = start(1, Protection::Acl, "").await;
    let server = cluster.server();
    let request = format!("GET /v1/{WEB}");
    let snapshot = get(&server, "snapshot").await.body;
    let identity = json!({"ServiceIdentities": [{"ServiceName": "any"}]});
    let read = async |token: &Value, query: String| {
        let request = request.clone() + &query;
        client.send_as(token["SecretID"].as_str().unwrap(), &request, b"").await.unwrap()
    };
    register_web(&cluster, 81).await;
    for (change, status) in [("PUT", 200), ("DELETE", 403), ("restore", 403)] {
        assert_eq!(port(&get(&client, WEB).await), 81);
        let token = send(&server, "PUT acl/token", identity.clone()).await;
        let before = read(&token, String::new()).await;
        assert_eq!((port(&before), before.age), (json!(81), None));
        let revoke = async {
            wait(1).await;
            if change == "restore" {
                server.send_as(OPERATOR_TOKEN, "PUT /v1/snapshot", &snapshot).await;
            } else {
                let accessor = token["AccessorID"].as_str().unwrap();
                send(&server, &format!("{change} acl/token/{accessor}"), json!({})).await;
            }
            Instant::now()
        };
        let (woken, revoked_at) =
            tokio::join!(read(&token, format!("&index={}", before.index)), revoke);
        assert_eq!(revoked_at.elapsed().as_secs(), 0, "{change}");
        for response in [woken, read(&token, String::new()).await] {
            assert_eq!((response.status, port(&response)), (status, Value::Null), "{change}");
        }
    }
    wait(1).await;
    assert_eq!(port(&get(&client, WEB).await), 80);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn settings_decide_whether_a_token_gets_its_own_entries_in_an_outage() {
    for (config, is_served) in [
        ("", true),
        (r#"acl { down_policy = "allow" }"#, true),
        (r#"acl { down_policy = "deny" }"#, false),
        ("http_config { use_cache = false }", false),
    ] {
        let (cluster, client) = start(1, Protection::Acl, config).await;
        let paths = [WEB, "kv/app/a"];
        join_all(paths.map(|path| get(&client, path))).await;
        cluster.servers.kill(1);
        wait(40).await;
        for path in paths {
            assert_eq!(get(&client, path).await.age.is_some(), is_served, "{path} with {config}");
            for other in [APP_TOKEN, "unknown"] {
                let response =
                    client.send_as(other, &format!("GET /v1/{path}"), b"").await.unwrap();
                assert_eq!(response.status, 500, "{path} with {config}");
            }
        }
    }
}

async fn start(servers: u8, protection: Protection, config: &str) -> (TestCluster, AgentHandle) {
    let config = format!(r#" http_config {{ kv_fallback_prefixes = ["app/", "conf/"] }} {config}"#);
    let cluster = TestCluster::start_with_client_config(servers, protection, &config).await;
    register_web(&cluster, 80).await;
    let client = cluster.agent(1);
    (cluster, client)
}

async fn register_web(cluster: &TestCluster, port: u16) {
    let body =
        json!({"Node": "w", "Address": "192.0.2.1", "Service": {"Service": "web", "Port": port}});
    send(&cluster.server(), "PUT catalog/register", body).await;
    wait(1).await;
}

pub(super) async fn send(agent: &AgentHandle, request: &str, body: Value) -> Value {
    let request = request.replace(' ', " /v1/");
    let body = body.to_string();
    let response = agent.send_as(OPERATOR_TOKEN, &request, body.as_bytes()).await.unwrap();
    assert_eq!(response.status, 200, "{request}");
    response.json()
}

pub(super) async fn get(agent: &AgentHandle, path: &str) -> HttpResponse {
    agent.send_as(OPERATOR_TOKEN, &format!("GET /v1/{path}"), b"").await.unwrap()
}

fn port(response: &HttpResponse) -> Value {
    response.json()[0]["Service"]["Port"].clone()
}

const WEB: &str = "health/service/web?passing&cached";
