//! Tests the watcher against a mock engine on a Unix socket.

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::containers::watcher::default_sockets;

/// Serves the containers `a` and `b` until the feed has started. Then closes the socket, and returns
/// the feed and the connection of the event stream. Podman sends no headers on that.
async fn start_feed(kind: EngineKind, containers: [Value; 2]) -> (ContainerFeed, UnixStream) {
    let dir = tempfile::tempdir().unwrap();
    let listener = UnixListener::bind(dir.path().join("s")).unwrap();
    let mut events = None;
    let serve = async {
        loop {
            let mut stream = listener.accept().await.unwrap().0;
            let mut lines = BufReader::new(&mut stream).lines();
            let request = lines.next_line().await.unwrap().unwrap();
            while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
            let is_podman = kind == EngineKind::Podman;
            let header = if is_podman { "Libpod-Api-Version: 5.2.2\r\n" } else { "" };
            let head = format!("HTTP/1.1 200 OK\r\n{header}\r\n");
            let body = match request.split([' ', '?']).nth(1).unwrap() {
                "/events" => {
                    if !is_podman {
                        stream.write_all(head.as_bytes()).await.unwrap();
                    }
                    events = Some(stream);
                    continue;
                }
                "/containers/json" => {
                    json!(["a", "b"].map(|id| json!({ "Id": id, "State": "running" })))
                }
                "/containers/a/json" => containers[0].clone(),
                "/containers/b/json" => containers[1].clone(),
                _ => Value::Null,
            };
            stream.write_all(format!("{head}{body}").as_bytes()).await.unwrap();
        }
    };
    let host = format!("unix://{}", dir.path().join("s").display());
    let config = ContainerConfig { host, ..ContainerConfig::default() };
    let start = async {
        let address = [10, 0, 0, 1].into();
        let mut feed =
            ContainerFeed::start(config, node("n1"), address, CancellationToken::new()).await;
        wait_for(&mut feed, "the first container", |list| !list.containers.is_empty()).await;
        feed
    };
    let feed = tokio::select! {
        feed = start => feed,
        () = serve => unreachable!(),
    };
    (feed, events.unwrap())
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
    let event = |action| {
        format!("{}\n", json!({ "Type": "container", "Action": action, "Actor": { "ID": "a" } }))
    };
    events.write_all(event("stop").as_bytes()).await.unwrap();
    wait_for(&mut feed, "the outage", |list| list.engine_problem.is_some()).await;
    assert_eq!(feed.latest().containers[0].state.output, "c1 is stopping");
    events.write_all(event("die").as_bytes()).await.unwrap();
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

#[test]
fn rootless_docker_is_found() {
    let sockets = default_sockets(Some("/run/user/7".into()));
    assert!(sockets.contains(&"/run/user/7/docker.sock".into()));
}
