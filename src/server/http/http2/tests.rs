use axum::http::Request;
use futures_util::future::join_all;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use lictor_base::model::limits::{HTTP_HEAD_BYTES_MAX, HTTP_WRITE_TIMEOUT};
use tokio::io::{AsyncWriteExt as _, DuplexStream, duplex};
use tokio::time::Instant;

use super::*;
use crate::http::tests::{WAIT, test_server};

struct TestConnection {
    sender: SendRequest<Bytes>,
    client: JoinSet<Result<(), h2::Error>>,
    server: JoinSet<()>,
}

fn open_socket(context: &HttpServerContext) -> (DuplexStream, JoinSet<()>) {
    let (client, socket) = duplex(1 << 20);
    let context = context.clone();
    let serving = async move { serve(Box::new(socket), PeerAddress::UnixSocket, &context).await };
    (client, JoinSet::from_iter([serving]))
}

impl TestConnection {
    async fn open(context: &HttpServerContext) -> Self {
        Self::over(open_socket(context)).await
    }

    async fn over((socket, server): (DuplexStream, JoinSet<()>)) -> Self {
        let mut builder = h2::client::Builder::new();
        builder.initial_connection_window_size(1 << 20);
        let (sender, connection) = builder.handshake(socket).await.unwrap();
        let client = JoinSet::from_iter([connection]);
        settle().await;
        Self { sender, client, server }
    }

    fn get(&self, path: &str) -> ResponseFuture {
        let request = Request::get(format!("https://x{path}")).body(()).unwrap();
        self.sender.clone().send_request(request, true).unwrap().0
    }

    /// Starts a write whose body is announced as two bytes.
    fn put(&self, path: &str, body: &'static str) -> (ResponseFuture, SendStream<Bytes>) {
        let request = Request::put(format!("https://x{path}")).header("content-length", 2);
        let (response, mut stream) =
            self.sender.clone().send_request(request.body(()).unwrap(), false).unwrap();
        stream.send_data(body.into(), body.len() == 2).unwrap();
        (response, stream)
    }

    async fn seconds_until_served(mut self) -> u64 {
        let started = Instant::now();
        self.server.join_next().await.unwrap().unwrap();
        started.elapsed().as_secs()
    }
}

/// The paused clock advances only once all tasks are idle.
async fn settle() {
    sleep(Duration::from_millis(1)).await;
}

async fn read(response: ResponseFuture) -> Result<String, h2::Error> {
    let (head, mut body) = response.await?.into_parts();
    let mut text = format!("{} ", head.status.as_u16());
    while let Some(chunk) = body.data().await.transpose()? {
        body.flow_control().release_capacity(chunk.len())?;
        text.push_str(str::from_utf8(&chunk).unwrap());
    }
    Ok(text)
}

#[tokio::test(start_paused = true)]
async fn responses_are_complete() {
    let connection = TestConnection::open(&test_server()).await;
    assert_eq!(read(connection.get("/slow")).await.unwrap(), "200 noyes");
    assert_eq!(read(connection.get("/large")).await.unwrap().len(), 2_000_004);
    // The handler sets `Connection: close`.
    assert_eq!(read(connection.put("/refuse", "ab").0).await.unwrap(), "413 yes");
}

#[tokio::test(start_paused = true)]
async fn stream_beyond_the_connections_limit_waits() {
    let connection = TestConnection::open(&test_server()).await;
    let started = Instant::now();
    let waiting: Vec<_> = (0..HTTP2_STREAMS_MAX).map(|_| connection.get("/wait")).collect();
    assert_eq!(read(connection.get("/")).await.unwrap(), "200 yes");
    assert_eq!(started.elapsed().as_secs(), WAIT.as_secs());
    assert!(join_all(waiting).await.iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn request_beyond_the_clients_limit_gets_429() {
    let context = test_server();
    let connection = TestConnection::open(&context).await;
    let acquire = |_| try_acquire_stream(&context, PeerAddress::UnixSocket).unwrap();
    let _others: Vec<_> = (1..HTTP2_CLIENT_STREAMS_MAX).map(acquire).collect();
    for path in ["/wait?index=1", "/endless"] {
        let last = connection.get(path);
        assert!(read(connection.get("/")).await.unwrap().starts_with("429 too many"));
        drop(last);
        settle().await;
        assert_eq!(read(connection.get("/")).await.unwrap(), "200 yes");
    }
    // A write keeps its place after a reset.
    let write = connection.put("/take", "ab");
    settle().await;
    drop(write);
    settle().await;
    assert!(read(connection.get("/")).await.unwrap().starts_with("429 too many"));
    context.limiter.set_per_client_max(HTTP2_CLIENT_STREAMS_MAX + 1);
    assert_eq!(read(connection.get("/")).await.unwrap(), "200 yes");
}

#[tokio::test(start_paused = true)]
async fn oversized_head_gets_431() {
    let mut connection = TestConnection::open(&test_server()).await;
    for length in [HTTP_HEAD_BYTES_MAX - 100, 3 * HTTP_HEAD_BYTES_MAX] {
        let request = Request::get("https://x/").header("a", "a".repeat(length));
        let (response, _) =
            connection.sender.send_request(request.body(()).unwrap(), true).unwrap();
        assert_eq!(response.await.unwrap().status(), 431);
    }
    assert_eq!(read(connection.get("/")).await.unwrap(), "200 yes");
}

#[tokio::test(start_paused = true)]
async fn too_many_resets_close_the_connection() {
    for (resets, is_closed) in [(HTTP2_RESETS_MAX, false), (HTTP2_RESETS_MAX + 1, true)] {
        let (mut socket, mut server) = open_socket(&test_server());
        let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
        for id in (0..resets).map(|number| (2 * number + 1).to_be_bytes()) {
            bytes.extend([&[0, 0, 3, 1, 5][..], &id, &[0x82, 0x87, 0x84]].concat());
            bytes.extend([&[0, 0, 4, 3, 0][..], &id, &[0, 0, 0, 8]].concat());
        }
        socket.write_all(&bytes).await.unwrap();
        assert_eq!(timeout(HTTP_LINGER_TIMEOUT * 2, server.join_next()).await.is_ok(), is_closed);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_complete_write_outlives_its_connection() {
    for (body, seconds) in [("ab", WAIT.as_secs() - 1), ("a", 0)] {
        let mut connection = TestConnection::open(&test_server()).await;
        let _requests = (
            connection.put("/take", body),
            connection.get("/wait?index=1"),
            connection.get("/endless"),
        );
        settle().await;
        connection.client.shutdown().await;
        assert_eq!(connection.seconds_until_served().await, seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn unread_response_is_reset_and_blocks_no_other() {
    let connection = TestConnection::open(&test_server()).await;
    let unread = connection.get("/large");
    assert_eq!(read(connection.get("/")).await.unwrap(), "200 yes");
    sleep(HTTP_WRITE_TIMEOUT + Duration::from_secs(1)).await;
    assert!(read(unread).await.is_err());
    assert_eq!(read(connection.get("/")).await.unwrap(), "200 yes");
}

#[tokio::test(start_paused = true)]
async fn idle_and_silent_connections_time_out() {
    let connection = TestConnection::open(&test_server()).await;
    assert_eq!(read(connection.get("/wait")).await.unwrap(), "200 yes");
    assert_eq!(connection.seconds_until_served().await, HTTP_IDLE_TIMEOUT.as_secs());
    let (_socket, server) = open_socket(&test_server());
    let started = Instant::now();
    server.join_all().await;
    assert_eq!(started.elapsed(), HTTP_HEAD_READ_TIMEOUT + HTTP_LINGER_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn shutdown_answers_requests_in_progress() {
    let context = test_server();
    let connection = TestConnection::open(&context).await;
    let response = connection.get("/wait?index=1");
    settle().await;
    context.stop.cancel();
    assert_eq!(read(response).await.unwrap(), "200 yes");
    assert_eq!(connection.seconds_until_served().await, 0);
}

#[tokio::test(start_paused = true)]
async fn connection_beyond_the_limit_gets_429() {
    let (client, mut socket) = duplex(4_096);
    let server = JoinSet::from_iter([async move { reject(&mut socket, "full").await.unwrap() }]);
    let connection = TestConnection::over((client, server)).await;
    assert_eq!(read(connection.get("/")).await.unwrap(), "429 full");
    assert_eq!(connection.seconds_until_served().await, 0);
}

#[tokio::test(start_paused = true)]
async fn refused_upload_is_not_reset() {
    for pause in [500, 4_000].map(Duration::from_millis) {
        let connection = TestConnection::open(&test_server()).await;
        let (response, mut upload) = connection.put("/refuse", "a");
        sleep(pause).await;
        upload.send_data("b".into(), true).unwrap();
        assert_eq!(read(response).await.unwrap(), "413 yes");
    }
}

#[tokio::test(start_paused = true)]
async fn unread_uploads_block_no_other() {
    let connection = TestConnection::open(&test_server()).await;
    let started = Instant::now();
    let upload = |_| {
        let request = Request::get("https://x/wait").body(()).unwrap();
        let (response, mut stream) =
            connection.sender.clone().send_request(request, false).unwrap();
        stream.send_data(vec![0; 200_000].into(), true).unwrap();
        response
    };
    let _waiting: Vec<_> = (0..40).map(upload).collect();
    settle().await;
    assert_eq!(read(connection.put("/refuse", "ab").0).await.unwrap(), "413 yes");
    assert_eq!(started.elapsed().as_secs(), 0);
}
