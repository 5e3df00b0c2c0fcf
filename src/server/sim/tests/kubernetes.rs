//! Runs the Kubernetes sync through elections, while a Service keeps replacing its pods.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::external::{TARGET, healthy_addresses, run_leader_fault, start_servers};

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn service_is_never_empty_and_no_deleted_pod_returns() {
    let settings = format!(
        "kubernetes \"a\" {{ server = \"https://{TARGET}:6443\" sync_all = true unreachable_timeout = \"3s\" }}\n"
    );
    let servers = start_servers(&settings).await;
    let mut rng = fastrand::Rng::with_seed(2);
    let target = servers.net.attach_process(TARGET);
    let (version, versions) = watch::channel(1_u32);
    let serve = || {
        let listener = target.listen(6443);
        let versions = versions.clone();
        async move {
            let mut requests = JoinSet::new();
            loop {
                requests.spawn(respond(listener.accept_tcp().await.0, versions.clone()));
            }
        }
    };
    let mut api = JoinSet::new();
    api.spawn(serve());
    let pods = |number| {
        let addresses = healthy_addresses(&servers, number, "web-ns")?;
        Some(
            addresses.iter().map(|it| it["10.1.0.".len()..].parse().unwrap()).collect::<Vec<u32>>(),
        )
    };
    let all_have = |expected: &[u32]| {
        (1..=3).all(|it| pods(it).is_some_and(|it| it == expected)).then_some(())
    };
    let oldest = [0; 4].map(AtomicU32::new);
    let is_correct = |number: u8| {
        pods(number).is_none_or(|pods| {
            let first = pods.into_iter().min();
            first.is_some_and(|it| oldest[usize::from(number)].swap(it, Ordering::Relaxed) <= it)
        })
    };
    for fault in 0..6 {
        servers.wait_for("the current pod", || all_have(&[*version.borrow()])).await;
        let pause = Duration::from_millis(rng.u64(..1_500));
        let rollouts = async {
            for _ in 0..8 {
                version.send_modify(|it| *it += 1);
                sleep(pause).await;
            }
        };
        tokio::join!(rollouts, run_leader_fault(&servers, fault, &mut rng, is_correct));
    }
    api.abort_all();
    servers.wait_for("the timeout of the dead cluster", || all_have(&[])).await;
    servers.net.cut_link(servers.ip(servers.wait_for_leader().await), TARGET);
    api.spawn(serve());
    sleep(Duration::from_secs(10)).await;
    servers.wait_for("the return that only followers see", || all_have(&[*version.borrow()])).await;
    servers.stop().await;
}

/// Serves one request. At each resource version, the Service has one pod with that number.
async fn respond(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    mut versions: watch::Receiver<u32>,
) -> Option<()> {
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    stream.read_line(&mut line).await.ok()?;
    let url: reqwest::Url = line.trim().parse().ok()?;
    let query: BTreeMap<_, _> = url.query_pairs().collect();
    let Some(seen) = query.get("resourceVersion") else {
        let version = *versions.borrow();
        let list = json!({"metadata": {"resourceVersion": version.to_string()}, "items": [object(url.path(), version)]});
        return stream.write_all(list.to_string().as_bytes()).await.ok();
    };
    for version in seen.parse::<u32>().unwrap() + 1.. {
        timeout(Duration::from_secs(15), versions.wait_for(|it| version <= *it))
            .await
            .ok()?
            .ok()?;
        let event = json!({"type": "MODIFIED", "object": object(url.path(), version)});
        stream.write_all(format!("{event}\n").as_bytes()).await.ok()?;
    }
    None
}

fn object(path: &str, version: u32) -> Value {
    let is_requested = |kind: &&str| path.contains(&kind.to_lowercase());
    let kind = ["Node", "Service", "EndpointSlice"].into_iter().find(is_requested);
    let labels = json!({"kubernetes.io/service-name": "web"});
    let metadata = json!({"name": "web", "namespace": "ns", "resourceVersion": version.to_string(), "labels": labels});
    json!({"kind": kind, "metadata": metadata, "endpoints": [{"addresses": [format!("10.1.0.{version}")]}]})
}
