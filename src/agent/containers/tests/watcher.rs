//! Tests the watcher against a mock engine on a Unix socket.

use std::cell::RefCell;
use std::collections::BTreeMap;

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::containers::watcher::{INSPECTIONS_RUNNING_MAX, LIST_DELAY, default_sockets};

/// Serves `containers` by their IDs, and hands the connection of the event stream to `events`. Podman
/// sends no headers on that.
async fn serve_engine(
    listener: UnixListener,
    kind: EngineKind,
    containers: &RefCell<BTreeMap<String, Value>>,
    events: &RefCell<Option<UnixStream>>,
) {
    loop {
        let mut stream = listener.accept().await.unwrap().0;
        let mut lines = BufReader::new(&mut stream).lines();
        let request = lines.next_line().await.unwrap().unwrap();
        while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
        let is_podman = kind == EngineKind::Podman;
        let header = if is_podman { "Libpod-Api-Version: 5.2.2\r\n" } else { "" };
        let head = format!("HTTP/1.1 200 OK\r\n{header}\r\n");
        let path: Vec<_> = request.split([' ', '?']).nth(1).unwrap().split('/').collect();
        let body = match path[1..] {
            ["events"] => {
                if !is_podman {
                    stream.write_all(head.as_bytes()).await.unwrap();
                }
                events.replace(Some(stream));
                continue;
            }
            ["containers", "json"] => containers
                .borrow()
                .keys()
                .map(|id| json!({ "Id": id, "State": "running" }))
                .collect(),
            ["containers", id, "json"] => {
                // The pause lets the watcher and the test see each inspection by itself.
                tokio::time::sleep(Duration::from_millis(1)).await;
                containers.borrow()[id].clone()
            }
            _ => Value::Null,
        };
        stream.write_all(format!("{head}{body}").as_bytes()).await.unwrap();
    }
}

/// Runs `test` with a feed that has found its first container. Then closes the engine's socket.
async fn with_engine<T>(
    kind: EngineKind,
    containers: &RefCell<BTreeMap<String, Value>>,
    test: impl AsyncFnOnce(ContainerFeed, UnixStream) -> T,
) -> T {
    let dir = tempfile::tempdir().unwrap();
    let listener = UnixListener::bind(dir.path().join("s")).unwrap();
    let events = RefCell::default();
    let host = format!("unix://{}", dir.path().join("s").display());
    let config = ContainerConfig { host, ..ContainerConfig::default() };
    let start = async {
        let address = [10, 0, 0, 1].into();
        let mut feed =
            ContainerFeed::start(config, node("n1"), address, CancellationToken::new()).await;
        wait_for(&mut feed, "the first container", |list| !list.containers.is_empty()).await;
        test(feed, Option::unwrap(events.take())).await
    };
    tokio::select! {
        result = start => result,
        () = serve_engine(listener, kind, containers, &events) => unreachable!(),
    }
}

/// Serves the containers `a` and `b` until the feed has started. Returns the feed and the connection
/// of the event stream.
async fn start_feed(kind: EngineKind, [a, b]: [Value; 2]) -> (ContainerFeed, UnixStream) {
    let containers = RefCell::new([("a".to_owned(), a), ("b".to_owned(), b)].into());
    with_engine(kind, &containers, async |feed, events| (feed, events)).await
}

async fn send_event(events: &mut UnixStream, action: &str) {
    let event = json!({ "Type": "container", "Action": action, "Actor": { "ID": "a" } });
    events.write_all(format!("{event}\n").as_bytes()).await.unwrap();
}

async fn wait_for(feed: &mut ContainerFeed, what: &str, is_done: fn(&ContainerList) -> bool) {
    let wait = async {
        while !is_done(&feed.latest()) {
            feed.changed().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.expect(what);
}

#[tokio::test]
async fn list_does_not_wait_for_the_headers_of_the_event_stream() {
    let (mut feed, _events) =
        start_feed(EngineKind::Podman, [container(WEB), container("80/tcp")]).await;
    assert_eq!(feed.latest().containers[0].state.status, HealthStatus::Passing);
}

#[tokio::test]
async fn exit_is_noticed_after_the_engine_has_closed_its_socket() {
    let (mut feed, mut events) =
        start_feed(EngineKind::Docker, [container(WEB), container("80/tcp")]).await;
    send_event(&mut events, "stop").await;
    wait_for(&mut feed, "the outage", |list| list.engine_problem.is_some()).await;
    assert_eq!(feed.latest().containers[0].state.output, "c1 is stopping");
    send_event(&mut events, "die").await;
    wait_for(&mut feed, "the exit", |list| list.containers.is_empty()).await;
}

#[tokio::test]
async fn container_in_the_network_of_another_has_its_own_ports_there() {
    let mut web = container("80/tcp SERVICE_NAME=web");
    web["HostConfig"]["NetworkMode"] = "container:b".into();
    let (mut feed, _events) =
        start_feed(EngineKind::Docker, [web, container("80/tcp>:8080 90/tcp>:9090")]).await;
    let services = feed.latest().containers[0].services.clone().unwrap();
    assert_eq!(services.iter().map(format_service).collect::<String>(), "  n1:c1:80 web :8080\n");
}

#[tokio::test]
async fn series_of_inspections_shares_its_publications() {
    const COUNT: usize = 300;
    let containers = RefCell::new([("a".to_owned(), container(WEB))].into());
    with_engine(EngineKind::Docker, &containers, async |mut feed, mut events| {
        for number in 1..COUNT {
            let mut other = container(WEB);
            other["Name"] = format!("/other{number}").into();
            containers.borrow_mut().insert(number.to_string(), other);
        }
        let started = Instant::now();
        send_event(&mut events, "start").await;
        let mut publications = 0;
        while feed.latest().containers.len() < COUNT {
            tokio::time::timeout(Duration::from_secs(60), feed.changed()).await.unwrap();
            publications += 1;
        }
        // Only the last inspections, which run when none is queued, each have their own.
        let periods =
            usize::try_from(started.elapsed().as_nanos() / LIST_DELAY.as_nanos()).unwrap();
        assert!(
            publications <= periods + INSPECTIONS_RUNNING_MAX + 2,
            "{publications} in {periods} periods"
        );
    })
    .await;
}

#[test]
fn rootless_docker_is_found() {
    let sockets = default_sockets(Some("/run/user/7".into()));
    assert!(sockets.contains(&"/run/user/7/docker.sock".into()));
}
