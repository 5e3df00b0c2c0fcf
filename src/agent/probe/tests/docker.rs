//! Tests Docker checks against a fake daemon that serves scripted responses over a real socket.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use expect_test::{Expect, expect};
use lictor_base::model::definition::Probe;
use lictor_base::network::Network;
use lictor_base::tls::AgentTls;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, UnixListener};

use super::{LONG_TIMEOUT, SHORT_TIMEOUT, check, run_probe_with, timing};
use crate::probe::{NetworkProber, ProbeResult};

/// The request line and body of each request that the fake daemon received.
type RecordedRequests = Arc<Mutex<Vec<String>>>;

/// The fake daemon's responses to the create, start and inspect calls.
#[derive(Clone)]
struct DockerResponses {
    create: String,
    /// The chunks of the exec's output stream.
    start: Vec<Vec<u8>>,
    /// Whether the connection stays open after the last chunk.
    hangs: bool,
    /// Whether the connection closes before the announced `Content-Length` is reached.
    is_truncated: bool,
    inspect: String,
}

fn responses(start: &[&[u8]], exit: &str) -> DockerResponses {
    DockerResponses {
        create: json_response("201 Created", r#"{"Id":"e1"}"#),
        start: start.iter().map(|chunk| chunk.to_vec()).collect(),
        hangs: false,
        is_truncated: false,
        inspect: json_response("200 OK", exit),
    }
}

fn json_response(status: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
    )
}

/// Encodes `text` as one frame of Docker's multiplexed output stream.
fn frame(stream: u8, text: &str) -> Vec<u8> {
    let length = u32::try_from(text.len()).unwrap().to_be_bytes();
    [&[stream, 0, 0, 0], &length[..], text.as_bytes()].concat()
}

async fn serve(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    responses: DockerResponses,
    requests: RecordedRequests,
) {
    let mut bytes = Vec::new();
    let mut buffer = [0; 1024];
    let (head, body) = loop {
        let count = stream.read(&mut buffer).await.unwrap_or(0);
        if count == 0 {
            return;
        }
        bytes.extend(&buffer[..count]);
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        if body.len() == length.map_or(0, |length| length.parse().unwrap()) {
            break (head.to_owned(), body.to_owned());
        }
    };
    let first = head.lines().next().unwrap().to_owned();
    if first.contains("/_ping ") {
        let response = "HTTP/1.1 200 OK\r\nApi-Version: 1.47\r\nContent-Length: 2\r\n\r\nOK";
        let _ = stream.write_all(response.as_bytes()).await;
        return;
    }
    requests.lock().push(format!("{first} {body}").trim_end().to_owned());
    if first.contains("/start ") {
        // Simulate a connection reset: a body shorter than `Content-Length` also causes a read
        // error in the client.
        let length = if responses.is_truncated { "Content-Length: 1000\r\n" } else { "" };
        let head = format!(
            "HTTP/1.1 200 OK\r\n{length}Content-Type: application/vnd.docker.raw-stream\r\n\r\n"
        );
        let _ = stream.write_all(head.as_bytes()).await;
        for chunk in responses.start {
            let _ = stream.write_all(&chunk).await;
            let _ = stream.flush().await;
        }
        if responses.hangs {
            std::future::pending::<()>().await;
        }
        return;
    }
    let response = if first.contains("/json ") { responses.inspect } else { responses.create };
    let _ = stream.write_all(response.as_bytes()).await;
}

/// A fake Docker daemon that listens on a Unix socket in a temporary directory.
struct FakeDocker {
    dir: TempDir,
    requests: RecordedRequests,
    responses: Arc<Mutex<DockerResponses>>,
}

impl FakeDocker {
    fn start(responses: DockerResponses) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let requests = RecordedRequests::default();
        let listener = UnixListener::bind(socket_path(dir.path())).unwrap();
        let responses = Arc::new(Mutex::new(responses));
        let request_log = Arc::clone(&requests);
        let shared_responses = Arc::clone(&responses);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let responses = shared_responses.lock().clone();
                tokio::spawn(serve(stream, responses, Arc::clone(&request_log)));
            }
        });
        Self { dir, requests, responses }
    }

    fn host(&self) -> String {
        format!("unix://{}", socket_path(self.dir.path()).display())
    }

    async fn run(
        &self,
        container: &str,
        timeout: Duration,
        output_bytes_max: usize,
    ) -> ProbeResult {
        run_at_host(&self.host(), container, timeout, output_bytes_max).await
    }
}

fn socket_path(dir: &Path) -> PathBuf {
    dir.join("docker.sock")
}

async fn run_at_host(
    host: &str,
    container: &str,
    timeout: Duration,
    bytes_max: usize,
) -> ProbeResult {
    run_with_prober(
        &NetworkProber::new(host, AgentTls::default(), Network::System),
        container,
        timeout,
        bytes_max,
    )
    .await
}

async fn run_with_prober(
    prober: &NetworkProber,
    container: &str,
    timeout: Duration,
    bytes_max: usize,
) -> ProbeResult {
    let args = ["/bin/check", "a b"].map(str::to_owned).to_vec();
    let probe = Probe::Docker { container: container.to_owned(), args, timing: timing(timeout) };
    run_probe_with(prober, probe, bytes_max).await
}

const PASSED: &str = r#"{"ExitCode":0,"Running":false}"#;

#[tokio::test]
async fn container_exit_codes_map_to_statuses() {
    let both = [frame(1, "out\n"), frame(2, "err\n")].concat();
    let (one, other) = both.split_at(5);
    let cases: [(DockerResponses, Expect); 6] = [
        // A frame header may be split across two chunks.
        (responses(&[one, other], PASSED), expect![[r#"passing "out\nerr\n""#]]),
        (responses(&[&both], r#"{"ExitCode":1}"#), expect![[r#"warning "out\nerr\n""#]]),
        (responses(&[&both], r#"{"ExitCode":126}"#), expect![[r#"critical "out\nerr\n""#]]),
        (responses(&[], PASSED), expect![[r#"passing """#]]),
        (responses(&[&frame(1, ""), &frame(1, "x")], PASSED), expect![[r#"passing "x""#]]),
        (
            responses(&[], r#"{"ExitCode":null,"Running":true}"#),
            expect![[
                r#"critical "docker exec in `web`: the output stream closed before the program exited""#
            ]],
        ),
    ];
    for (responses, expected) in cases {
        check(&FakeDocker::start(responses).run("web", LONG_TIMEOUT, 4096).await, None, &expected);
    }
}

#[tokio::test]
async fn broken_stream_does_not_decide_status() {
    let broken =
        |exit| DockerResponses { is_truncated: true, ..responses(&[&frame(1, "out")], exit) };
    let passed = FakeDocker::start(broken(PASSED)).run("web", LONG_TIMEOUT, 4096).await;
    check(&passed, None, &expect![[r#"passing "out""#]]);
    let failed =
        FakeDocker::start(broken(r#"{"ExitCode":2}"#)).run("web", LONG_TIMEOUT, 4096).await;
    check(&failed, None, &expect![[r#"critical "out""#]]);
}

#[tokio::test]
async fn requests_use_docker_api_version() {
    let docker = FakeDocker::start(responses(&[], PASSED));
    docker.run("we/b ?", LONG_TIMEOUT, 4096).await;
    let requests = docker.requests.lock().join("\n");
    expect![[r#"
        POST /v1.47/containers/we%2Fb%20%3F/exec HTTP/1.1 {"AttachStdin":false,"AttachStdout":true,"AttachStderr":true,"Tty":false,"Cmd":["/bin/check","a b"]}
        POST /v1.47/exec/e1/start HTTP/1.1 {"Detach":false,"Tty":false}
        GET /v1.47/exec/e1/json HTTP/1.1"#]]
    .assert_eq(&requests);
}

#[tokio::test]
async fn long_container_output_keeps_tail() {
    let chunk = frame(1, "0123456789");
    let result =
        FakeDocker::start(responses(&[&chunk, &chunk], PASSED)).run("web", LONG_TIMEOUT, 4).await;
    check(&result, None, &expect![[r#"passing "Captured 4 of 20 bytes\n...\n6789""#]]);
}

#[tokio::test]
async fn container_exec_times_out() {
    let mut responses = responses(&[&frame(1, "started\n")], PASSED);
    responses.hangs = true;
    let result = FakeDocker::start(responses).run("web", SHORT_TIMEOUT, 4096).await;
    check(&result, None, &expect![[r#"critical "Timed out (300ms) running check\n\nstarted\n""#]]);
}

#[tokio::test]
async fn no_exec_starts_while_previous_one_runs() {
    let mut responses = responses(&[&frame(1, "started\n")], r#"{"ExitCode":null,"Running":true}"#);
    responses.hangs = true;
    let docker = FakeDocker::start(responses);
    let prober = NetworkProber::new(&docker.host(), AgentTls::default(), Network::System);
    let run =
        async |container: &str| run_with_prober(&prober, container, SHORT_TIMEOUT, 4096).await;
    let timed_out = expect![[r#"critical "Timed out (300ms) running check\n\nstarted\n""#]];
    check(&run("web").await, None, &timed_out);
    for _ in 0..2 {
        check(
            &run("web").await,
            None,
            &expect![[
                r#"critical "docker exec in `web`: the program from an earlier run is still running""#
            ]],
        );
    }
    // The `docker exec` that is still running in the first container does not block a check in
    // another container.
    check(&run("db").await, None, &timed_out);
    let ended = json_response("200 OK", PASSED);
    docker.responses.lock().inspect = ended;
    docker.responses.lock().hangs = false;
    check(&run("web").await, None, &expect![[r#"passing "started\n""#]]);
}

#[tokio::test]
async fn docker_errors_appear_in_output() {
    let cases = [
        (
            json_response("404 Not Found", r#"{"message":"No such container: web"}"#),
            expect![[
                r#"critical "docker exec in `web`: Docker answered 404: No such container: web""#
            ]],
        ),
        (
            json_response("500 Internal Server Error", "oops"),
            expect![[
                r#"critical "docker exec in `web`: Docker answered 500 Internal Server Error""#
            ]],
        ),
        (
            json_response("201 Created", "[]"),
            expect![[
                r#"critical "docker exec in `web`: the response is not a valid Docker API response""#
            ]],
        ),
        (
            json_response("201 Created", &format!(r#"{{"Id":"{}"}}"#, "x".repeat(70_000))),
            expect![[
                r#"critical "docker exec in `web`: the response is too large for a Docker API response""#
            ]],
        ),
    ];
    for (create, expected) in cases {
        let responses = DockerResponses { create, ..responses(&[], PASSED) };
        check(&FakeDocker::start(responses).run("web", LONG_TIMEOUT, 4096).await, None, &expected);
    }
}

#[tokio::test]
async fn unreachable_docker_is_critical() {
    let cases = [
        (
            "unix:///nonesuch/docker.sock",
            expect![[
                r#"critical "docker exec in `web`: cannot reach Docker at unix:///nonesuch/docker.sock: No such file or directory (os error 2)""#
            ]],
        ),
        (
            "ssh://host",
            expect![[
                r#"critical "docker exec in `web`: DOCKER_HOST `ssh://host` is not supported; use `unix:///PATH` or `tcp://HOST:PORT`""#
            ]],
        ),
        (
            "tcp://",
            expect![[r#"critical "docker exec in `web`: DOCKER_HOST `tcp://`: empty host""#]],
        ),
    ];
    for (host, expected) in cases {
        check(&run_at_host(host, "web", LONG_TIMEOUT, 4096).await, None, &expected);
    }
}

#[tokio::test]
async fn docker_may_listen_on_tcp() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(
                stream,
                responses(&[&frame(1, "hi")], PASSED),
                RecordedRequests::default(),
            ));
        }
    });
    let result = run_at_host(&format!("tcp://{address}"), "web", LONG_TIMEOUT, 4096).await;
    check(&result, None, &expect![[r#"passing "hi""#]]);
}
