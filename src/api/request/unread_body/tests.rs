use futures_util::stream;

use super::*;

/// Checks whether the connection is kept alive after a handler reads `chunks_read` chunks of the
/// body.
async fn check(body: Body, chunks_read: usize, is_kept_alive: bool) {
    let (body, unread) = wrap_body_for_draining(&HeaderMap::new(), body);
    let mut stream = body.into_data_stream();
    for _ in 0..chunks_read {
        stream.next().await.unwrap().unwrap();
    }
    drop(stream);
    let mut response = Response::new(Body::empty());
    if let Some(unread) = unread {
        drain_unread_body(unread, &mut response).await;
    }
    assert_eq!(!response.headers().contains_key(header::CONNECTION), is_kept_alive);
}

fn chunked_body(count: usize) -> Body {
    let chunk = || Ok::<_, std::io::Error>(Bytes::from(vec![b'x'; 64 * 1024]));
    Body::from_stream(stream::iter((0..count).map(move |_| chunk())))
}

#[tokio::test(start_paused = true)]
async fn short_unread_body_is_drained() {
    check(Body::empty(), 0, true).await;
    check(Body::from("whole"), 0, true).await;
    check(Body::from("whole"), 1, true).await;
    check(chunked_body(4), 0, true).await;
    check(chunked_body(9), 5, true).await;
}

#[tokio::test(start_paused = true)]
async fn long_or_slow_unread_body_closes_the_connection() {
    check(chunked_body(5), 0, false).await;
    check(Body::from(vec![b'x'; 300_000]), 0, false).await;
    check(Body::from_stream(stream::pending::<Result<Bytes, std::io::Error>>()), 0, false).await;
    let broken = Err::<Bytes, _>(std::io::Error::other("gone"));
    check(Body::from_stream(stream::iter([broken])), 0, false).await;
}

#[tokio::test]
async fn refused_request_gets_no_100_continue_and_closes() {
    let headers =
        HeaderMap::from_iter([(header::EXPECT, HeaderValue::from_static("100-continue"))]);
    let (body, unread) =
        wrap_body_for_draining(&headers, Body::from_stream(stream::poll_fn(panic_on_poll)));
    drop(body);
    let mut response = Response::new(Body::empty());
    drain_unread_body(unread.unwrap(), &mut response).await;
    assert_eq!(response.headers()[header::CONNECTION], "close");
}

/// A stream poll function that fails the test if the request body is read.
fn panic_on_poll(_: &mut Context<'_>) -> Poll<Option<Result<Bytes, std::io::Error>>> {
    panic!("the body was read, which sends 100 Continue")
}
