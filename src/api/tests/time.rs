//! Tests timeouts and shutdown with a paused clock.

use axum::body::{Body, Bytes};
use axum::http::Request;
use expect_test::expect;
use futures_util::StreamExt as _;
use futures_util::stream;

use crate::fixture::{render_response, test_api};

#[tokio::test(start_paused = true)]
async fn endless_body_times_out() {
    let server = test_api(false, Some(1));
    // Send one byte every ten seconds, so that no single read times out.
    let trickle = stream::unfold((), |()| async {
        tokio::time::sleep(std::time::Duration::from_secs(10)).await;
        Some((Ok::<_, std::io::Error>(Bytes::from_static(b"x")), ()))
    });
    let endless = Body::from_stream(trickle.boxed());
    let response = server.send(Request::put("/v1/kv/slow").body(endless).unwrap()).await;
    expect![[r#"
        408
        connection: close
        content-type: text/plain; charset=utf-8
        Request body did not arrive within 60 seconds"#]]
    .assert_eq(&render_response(response).await);
}

#[tokio::test(start_paused = true)]
async fn shutdown_completes_blocking_queries() {
    let server = test_api(false, Some(1));
    let started = tokio::time::Instant::now();
    let waiting = server.request("GET /v1/kv/a?index=1&wait=10m");
    let stop = async { server.stop.cancel() };
    let (response, ()) = tokio::join!(biased; waiting, stop);
    assert_eq!(response.status(), 404);
    assert_eq!(started.elapsed(), std::time::Duration::ZERO);
    // After shutdown, new queries do not block either.
    assert_eq!(server.request("GET /v1/kv/a?index=1&wait=10m").await.status(), 404);
    assert_eq!(started.elapsed(), std::time::Duration::ZERO);
    assert_eq!(server.reader.waiter_count(), 0);
}
