use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::routing::{get, put};
use futures_util::StreamExt as _;
use lictor_api::router::ResponseFuture;
use lictor_api::{EndlessStream, HttpCaller};
use lictor_base::model::limits::{
    HTTP_HEAD_BYTES_MAX, HTTP_HEAD_READ_TIMEOUT, HTTP_IDLE_TIMEOUT, HTTP_WRITE_TIMEOUT,
};
use tokio::io::{AsyncReadExt as _, DuplexStream};
use tower::ServiceExt as _;

use super::*;

/// Connects to a test server whose handlers respond with `yes`. The connection is served until
/// `tasks` is dropped.
fn connect(tasks: &mut JoinSet<()>) -> DuplexStream {
    connect_to(&test_server(), tasks)
}

fn connect_to(context: &HttpServerContext, tasks: &mut JoinSet<()>) -> DuplexStream {
    connect_with_buffer(context, tasks, 256)
}

/// Connects to `context` through a pipe that buffers `bytes` bytes.
fn connect_with_buffer(
    context: &HttpServerContext,
    tasks: &mut JoinSet<()>,
    bytes: usize,
) -> DuplexStream {
    let (client, server) = tokio::io::duplex(bytes);
    let permit = context.limiter.try_acquire(PeerAddress::UnixSocket).unwrap();
    tasks.spawn(serve_connection(server, PeerAddress::UnixSocket, permit, context.clone()));
    client
}

pub(super) fn test_server() -> HttpServerContext {
    let large = || async { "no".repeat(1_000_000) };
    let wait = || async {
        tokio::time::sleep(WAIT).await;
        "yes"
    };
    let slow = || async {
        let first = futures_util::stream::iter(["no"]);
        let last = async {
            tokio::time::sleep(WAIT).await;
            "yes"
        };
        let pieces = first.chain(futures_util::stream::once(last));
        axum::body::Body::from_stream(pieces.map(Ok::<_, io::Error>))
    };
    let refuse =
        || async { (StatusCode::PAYLOAD_TOO_LARGE, [(header::CONNECTION, "close")], "yes") };
    let router = Router::new().route("/", get(|| async { "yes" })).route("/large", get(large));
    let router = router.route("/wait", get(wait)).route("/slow", get(slow));
    let take = |body: axum::body::Bytes| async move {
        tokio::time::sleep(WAIT).await;
        drop(body);
        "yes"
    };
    let endless = || async {
        let lines = futures_util::stream::pending::<Result<String, io::Error>>();
        (axum::Extension(EndlessStream), axum::body::Body::from_stream(lines))
    };
    let router = router.route("/refuse", put(refuse)).route("/take", put(take));
    let router = router.route("/endless", get(endless));
    let clients = Arc::new(ConnectionLimiter::new(CONNECTION_METRICS, 10, 10));
    HttpServerContext::new(
        Arc::new(TestApi(router)),
        &clients,
        HTTP_HEAD_BYTES_MAX,
        &CancellationToken::new(),
    )
}

/// An `HttpService` that serves test handlers instead of the API.
pub(super) struct TestApi(pub(super) Router);

impl HttpService for TestApi {
    fn respond(&self, request: Request, _: HttpCaller) -> ResponseFuture {
        let responding = self.0.clone().oneshot(request);
        Box::pin(async { responding.await.unwrap_or_else(|never| match never {}) })
    }
}

/// How long the `/wait` handler sleeps.
pub(super) const WAIT: Duration = Duration::from_secs(300);

/// Returns how long the server takes to close a connection on which nothing more is sent.
async fn time_until_close(client: &mut DuplexStream) -> Duration {
    let started = tokio::time::Instant::now();
    // This returns when the connection closes. The paused clock advances automatically while all
    // tasks are idle.
    let _ = client.read_to_end(&mut Vec::new()).await;
    started.elapsed()
}

/// Sends a request and returns whether a complete response arrived.
async fn round_trip(client: &mut DuplexStream) -> bool {
    if client.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.is_err() {
        return false;
    }
    let mut answer = Vec::new();
    while !answer.ends_with(b"yes") {
        if !matches!(client.read_buf(&mut answer).await, Ok(1..)) {
            return false;
        }
    }
    true
}

#[tokio::test(start_paused = true)]
async fn idle_timeout_exceeds_that_of_go_clients() {
    let mut tasks = JoinSet::new();
    let mut client = connect(&mut tasks);
    assert!(round_trip(&mut client).await);
    // Go's `DefaultTransport.IdleConnTimeout`.
    tokio::time::sleep(Duration::from_secs(90)).await;
    assert!(round_trip(&mut client).await);
}

#[tokio::test(start_paused = true)]
async fn idle_connection_times_out() {
    let mut tasks = JoinSet::new();
    let mut client = connect(&mut tasks);
    assert!(round_trip(&mut client).await);
    let time = time_until_close(&mut client).await;
    assert!(HTTP_IDLE_TIMEOUT <= time && time < HTTP_IDLE_TIMEOUT * 2, "{time:?}");
}

#[tokio::test(start_paused = true)]
async fn incomplete_head_times_out() {
    let mut tasks = JoinSet::new();
    for requests_before in [0, 1] {
        let mut client = connect(&mut tasks);
        for _ in 0..requests_before {
            assert!(round_trip(&mut client).await);
        }
        client.write_all(b"GET / HTTP/1.1\r\nHost:").await.unwrap();
        let time = time_until_close(&mut client).await;
        assert!(HTTP_HEAD_READ_TIMEOUT <= time && time < HTTP_IDLE_TIMEOUT, "{time:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn trickled_head_does_not_extend_timeout() {
    let mut tasks = JoinSet::new();
    let mut client = connect(&mut tasks);
    let started = tokio::time::Instant::now();
    while client.write_all(b"G").await.is_ok() {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert!(started.elapsed() < HTTP_HEAD_READ_TIMEOUT * 2, "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn unread_response_times_out() {
    let mut tasks = JoinSet::new();
    let mut client = connect(&mut tasks);
    client.write_all(b"GET /large HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    tokio::time::sleep(HTTP_WRITE_TIMEOUT * 2).await;
    let mut answer = Vec::new();
    let _ = client.read_to_end(&mut answer).await;
    assert!(answer.len() < 1_000_000, "{} bytes", answer.len());
}

#[tokio::test(start_paused = true)]
async fn pipelined_requests_are_answered_in_order() {
    let mut tasks = JoinSet::new();
    let mut client = connect(&mut tasks);
    let two = "GET / HTTP/1.1\r\nHost: x\r\n\r\nGET /none HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    client.write_all(two.as_bytes()).await.unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).await.unwrap();
    let statuses: Vec<&str> =
        answer.split("HTTP/1.1 ").skip(1).map(|answer| &answer[..3]).collect();
    assert_eq!(statuses, ["200", "404"], "{answer}");
}

#[tokio::test(start_paused = true)]
async fn http_1_0_closes_unless_keep_alive() {
    let mut tasks = JoinSet::new();
    let mut client = connect(&mut tasks);
    client.write_all(b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n").await.unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(b"yes") {
        assert!(0 < client.read_buf(&mut answer).await.unwrap());
    }
    client.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.0 200") && answer.ends_with("yes"), "{answer}");
}

#[tokio::test(start_paused = true)]
async fn oversized_head_is_rejected() {
    let mut tasks = JoinSet::new();
    let mut client = connect(&mut tasks);
    let head = format!("GET / HTTP/1.1\r\nHost: x\r\nX: {}\r\n", "x".repeat(HTTP_HEAD_BYTES_MAX));
    // The write may fail, because the server stops reading before the end of the head.
    let _ = client.write_all(head.as_bytes()).await;
    let mut answer = Vec::new();
    let _ = client.read_to_end(&mut answer).await;
    let answer = String::from_utf8_lossy(&answer);
    assert!(answer.starts_with("HTTP/1.1 431"), "{answer}");
}

/// Sends `requests`, reads until the connection closes, and compares the response statuses. Returns
/// the elapsed time.
async fn check_pipeline(requests: &str, expected: &[&str]) -> Duration {
    let mut tasks = JoinSet::new();
    let mut client = connect_with_buffer(&test_server(), &mut tasks, 1_000_000);
    let started = tokio::time::Instant::now();
    client.write_all(requests.as_bytes()).await.unwrap();
    let mut answers = String::new();
    client.read_to_string(&mut answers).await.unwrap();
    let found: Vec<&str> =
        answers.split("HTTP/1.").skip(1).map(|answer| answer.split_at(5).0).collect();
    assert_eq!(found, expected, "{answers}");
    assert!(answers.ends_with("yes"), "{answers}");
    started.elapsed()
}

#[tokio::test(start_paused = true)]
async fn blocking_query_honors_connection_header() {
    let last = "GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    for (waiting, expected) in [
        ("GET /wait?index=1 HTTP/1.1\r\nHost: x\r\n\r\n", &["1 200", "1 200"][..]),
        ("GET /wait?index=1 HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", &["1 200"]),
        ("GET /wait?index=1 HTTP/1.0\r\n\r\n", &["0 200"]),
        ("GET /wait?hash=1 HTTP/1.0\r\nConnection: keep-alive\r\n\r\n", &["0 200", "1 200"]),
    ] {
        let time = check_pipeline(&format!("{waiting}{last}"), expected).await;
        assert!(WAIT <= time && time < WAIT * 2, "{time:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn pipelined_blocking_queries_run_sequentially() {
    let one = "GET /wait?wait=5m&index=1 HTTP/1.1\r\nHost: x\r\n\r\n";
    let last = "GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    let time = check_pipeline(&format!("{one}{one}{one}{last}"), &["1 200"; 4]).await;
    assert!(WAIT * 3 <= time && time < WAIT * 4, "{time:?}");
}

#[tokio::test(start_paused = true)]
async fn half_closed_connection_is_answered() {
    let mut tasks = JoinSet::new();
    for request in [
        "GET / HTTP/1.1\r\nHost: x\r\n\r\n",
        "GET /wait HTTP/1.1\r\nHost: x\r\n\r\n",
        "GET /slow HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
        "PUT /take HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\nno",
        "GET /?index=0 HTTP/1.1\r\nHost: x\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: x\r\n\r\nGET /wait HTTP/1.1\r\nHost: x\r\n\r\n",
    ] {
        let mut client = connect(&mut tasks);
        client.write_all(request.as_bytes()).await.unwrap();
        client.shutdown().await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        let answers = request.matches("HTTP/1.1").count();
        assert_eq!(answer.matches("200 OK").count(), answers, "{request}: {answer}");
        assert!(answer.trim_end_matches("\r\n0\r\n\r\n").ends_with("yes"), "{request}: {answer}");
    }
}

/// Sends a request, disconnects, and returns how long the server keeps serving it.
async fn handler_lifetime(request: &str) -> Duration {
    let mut tasks = JoinSet::new();
    let mut client = connect(&mut tasks);
    client.write_all(request.as_bytes()).await.unwrap();
    let started = tokio::time::Instant::now();
    drop(client);
    tasks.join_next().await.unwrap().unwrap();
    started.elapsed()
}

#[tokio::test(start_paused = true)]
async fn complete_request_runs_after_client_disconnects() {
    let complete = "PUT /take HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\nno";
    assert_eq!(handler_lifetime(complete).await, WAIT);
    for cancelled in [
        complete.trim_end_matches('o'),
        "GET /wait?index=1 HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\nno",
        "GET /wait?%69ndex=1 HTTP/1.1\r\nHost: x\r\n\r\n",
        "GET /endless HTTP/1.1\r\nHost: x\r\n\r\n",
    ] {
        assert_eq!(handler_lifetime(cancelled).await, Duration::ZERO, "{cancelled}");
    }
}

#[tokio::test(start_paused = true)]
async fn disconnect_mid_request_releases_the_permit() {
    for rest in ["", "\r\n", "G", "GET / HTTP/1.1\r\nHost:"] {
        let mut tasks = JoinSet::new();
        let mut client = connect(&mut tasks);
        assert!(round_trip(&mut client).await);
        client.write_all(rest.as_bytes()).await.unwrap();
        let started = tokio::time::Instant::now();
        drop(client);
        tasks.join_next().await.unwrap().unwrap();
        assert_eq!(started.elapsed(), Duration::ZERO, "{rest:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn disconnect_cancels_blocking_query() {
    let mut tasks = JoinSet::new();
    let mut client = connect(&mut tasks);
    client.write_all(b"GET /wait?index=1 HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    tokio::time::sleep(WAIT / 2).await;
    let started = tokio::time::Instant::now();
    drop(client);
    tasks.join_next().await.unwrap().unwrap();
    assert_eq!(started.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn unread_response_survives_next_blocking_query() {
    let mut tasks = JoinSet::new();
    let mut client = connect(&mut tasks);
    let two = "GET /large HTTP/1.1\r\nHost: x\r\n\r\nGET /wait?index=1 HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    client.write_all(two.as_bytes()).await.unwrap();
    tokio::time::sleep(HTTP_WRITE_TIMEOUT / 2).await;
    let mut answers = Vec::new();
    client.read_to_end(&mut answers).await.unwrap();
    assert!(2_000_000 < answers.len(), "{} bytes", answers.len());
    assert!(answers.ends_with(b"yes"));
}

#[tokio::test(start_paused = true)]
async fn shutdown_answers_blocking_queries() {
    let mut tasks = JoinSet::new();
    let context = test_server();
    let mut client = connect_to(&context, &mut tasks);
    client.write_all(b"GET /wait?index=1 HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    tokio::time::sleep(WAIT / 2).await;
    context.stop.cancel();
    let mut answer = String::new();
    client.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("yes"), "{answer}");
    assert!(answer.contains("Connection: close\r\n"), "{answer}");
}

#[tokio::test(start_paused = true)]
async fn long_pipeline_is_fully_answered() {
    let blocking = "GET /wait?index=1 HTTP/1.1\r\nHost: x\r\n\r\n";
    let immediate = "GET / HTTP/1.1\r\nHost: x\r\n\r\n";
    let last = "GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    check_pipeline(&format!("{}{last}", blocking.repeat(999)), &["1 200"; 1_000]).await;
    check_pipeline(&format!("{blocking}{}{last}", immediate.repeat(998)), &["1 200"; 1_000]).await;
}

#[tokio::test(start_paused = true)]
async fn streamed_response_after_blocking_query_is_complete() {
    let blocking = "GET /wait?index=1 HTTP/1.1\r\nHost: x\r\n\r\n";
    let slow = "GET /slow HTTP/1.1\r\nHost: x\r\n\r\n";
    let last = "GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    let time = check_pipeline(&format!("{blocking}{slow}{last}"), &["1 200"; 3]).await;
    assert!(WAIT * 2 <= time && time < WAIT * 3, "{time:?}");
}

#[tokio::test(start_paused = true)]
async fn rejected_body_is_not_parsed_as_request() {
    let blocking = "GET /wait?index=1 HTTP/1.1\r\nHost: x\r\n\r\n";
    let body = "GET / HTTP/1.1\r\nHost: x\r\n\r\n".repeat(1_000);
    let refused =
        format!("PUT /refuse HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n", body.len() + 1);
    check_pipeline(&format!("{blocking}{refused}{body}"), &["1 200", "1 413"]).await;
}
