use futures_util::FutureExt as _;

use super::*;

/// Reads a body against a memory budget that belongs to one test, so that concurrent tests do not
/// affect each other.
async fn read_all(budget: &Semaphore, body: Body) -> Result<Bytes, ApiError> {
    read_body_with_limits(budget, body, HTTP_BODY_BYTES_MAX, "").await
}

#[test]
fn only_large_bodies_wait_for_the_budget() {
    let budget = Semaphore::new(1_000_000);
    let first = reserve_body_memory(&budget, 600_000).now_or_never().unwrap();
    assert!(reserve_body_memory(&budget, 600_000).now_or_never().is_none());
    assert!(reserve_body_memory(&budget, HTTP_BODY_EXEMPT_BYTES).now_or_never().unwrap().is_none());
    drop(first);
    assert!(reserve_body_memory(&budget, 600_000).now_or_never().unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn stalled_body_times_out() {
    let body = Body::from_stream(futures_util::stream::pending::<Result<Bytes, std::io::Error>>());
    let budget = Semaphore::new(HTTP_BODIES_BUFFERED_BYTES_MAX);
    let error = read_all(&budget, body).await.unwrap_err();
    assert_eq!(error.to_string(), "Request body did not arrive within 60 seconds");
}

#[tokio::test(start_paused = true)]
async fn exhausted_budget_rejects_body_after_timeout() {
    let budget = Semaphore::new(0);
    let error = read_all(&budget, Body::from(vec![b' '; 100_000])).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "Timed out after 60 seconds waiting for memory to buffer the request body"
    );
    // Small bodies are exempt from the budget.
    assert_eq!(read_all(&budget, Body::from("{}")).await.unwrap(), "{}");
}
