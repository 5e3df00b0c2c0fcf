use std::convert::Infallible;
use std::net::Ipv4Addr;

use axum::body::{Body, to_bytes};
use axum::http::StatusCode;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;

const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

const CLIENT_BYTES_MAX: u64 = HTTP_CLIENT_UNREAD_BYTES_MAX;

/// Builds a zero-filled response, which uses no physical memory until it is accessed.
fn response_of_size(bytes: u64) -> Response {
    Response::new(Body::from(vec![0; usize::try_from(bytes).unwrap()]))
}

/// Creates a budget that is not shared with other tests.
fn new_budget() -> &'static ResponseBudget {
    Box::leak(Box::default())
}

fn is_accepted(budget: &'static ResponseBudget, client: IpAddr, bytes: u64) -> bool {
    reserve_from_response_budget(budget, client, response_of_size(bytes)).status() == StatusCode::OK
}

#[tokio::test]
async fn response_is_charged_until_read() {
    let budget = new_budget();
    let first =
        reserve_from_response_budget(budget, CLIENT, response_of_size(CLIENT_BYTES_MAX - 100_000));
    assert!(is_accepted(budget, CLIENT, 100_000), "and is dropped");
    assert!(!is_accepted(budget, CLIENT, 100_001));
    assert_eq!(
        to_bytes(first.into_body(), usize::MAX).await.unwrap().len() as u64,
        CLIENT_BYTES_MAX - 100_000
    );
    assert!(is_accepted(budget, CLIENT, CLIENT_BYTES_MAX));
    assert!(budget.lock().by_client.is_empty() && budget.lock().total == 0);
}

#[test]
fn per_client_and_total_limits_apply() {
    let budget = new_budget();
    let client = |last| IpAddr::V4(Ipv4Addr::new(192, 0, 2, last));
    let mut responses = Vec::new();
    for last in 1..=u8::try_from(HTTP_UNREAD_BYTES_MAX / CLIENT_BYTES_MAX).unwrap() {
        responses.push(reserve_from_response_budget(
            budget,
            client(last),
            response_of_size(CLIENT_BYTES_MAX),
        ));
        assert!(!is_accepted(budget, client(last), 100_000));
    }
    assert!(responses.iter().all(|response| response.status() == StatusCode::OK));
    assert!(!is_accepted(budget, client(100), 100_000), "other clients have exhausted the budget");
    responses.pop();
    assert!(is_accepted(budget, client(100), 100_000));
}

#[test]
fn small_and_chunked_responses_are_exempt() {
    let budget = new_budget();
    let exempt_bytes = HTTP_UNREAD_EXEMPT_BYTES;
    let _all = reserve_from_response_budget(budget, CLIENT, response_of_size(CLIENT_BYTES_MAX));
    assert!(is_accepted(budget, CLIENT, exempt_bytes));
    assert!(!is_accepted(budget, CLIENT, exempt_bytes + 1));
    let chunks = futures_util::stream::iter([Ok::<_, std::io::Error>(vec![0; 100_000])]);
    let chunks = Response::new(Body::from_stream(chunks));
    assert_eq!(reserve_from_response_budget(budget, CLIENT, chunks).status(), StatusCode::OK);
}

#[test]
fn oversized_response_is_charged_the_client_limit() {
    let budget = new_budget();
    let _largest =
        reserve_from_response_budget(budget, CLIENT, response_of_size(CLIENT_BYTES_MAX * 2));
    assert_eq!(budget.lock().total, CLIENT_BYTES_MAX);
    assert!(!is_accepted(budget, CLIENT, 100_000));
}

#[tokio::test]
async fn response_is_charged_while_buffered_in_connection() {
    let budget = new_budget();
    let (mut client, server) = tokio::io::duplex(256);
    let serve = service_fn(move |_| async move {
        Ok::<_, Infallible>(reserve_from_response_budget(
            budget,
            CLIENT,
            response_of_size(1_000_000),
        ))
    });
    let connection = http1::Builder::new().serve_connection(TokioIo::new(server), serve);
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(connection);
    client.write_all(b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await.unwrap();
    client.read_exact(&mut [0; 1_000]).await.unwrap();
    assert_eq!(budget.lock().total, 1_000_000);
    client.read_to_end(&mut Vec::new()).await.unwrap();
    tasks.join_next().await.unwrap().unwrap().unwrap();
    assert_eq!(budget.lock().total, 0);
}
