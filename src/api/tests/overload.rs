//! Tests large reads and request rates through the router.

use std::sync::Arc;
use std::time::Duration;

use axum::body::to_bytes;
use futures_util::future::join_all;
use futures_util::poll;
use lictor_base::model::config::request_rates::{RateLimitMode, RequestRate, RequestRates};
use lictor_base::model::limits::{CLIENT_LARGE_READS_QUEUED_MAX, SMALL_READ_ROWS_MAX};
use lictor_state::acl::DefaultPolicy;
use tokio::time::timeout;

use crate::HttpRules;
use crate::fixture::{TestApi, test_api};
use crate::request::rate::RequestLimiter;

async fn register(server: &TestApi, node: usize, service: &str) {
    let body =
        format!(r#"{{"Node":"m{node}","Address":"10.0.0.1","Service":{{"Service":"{service}"}}}}"#);
    assert_eq!(
        server.request(&format!("PUT /v1/catalog/register?token=root {body}")).await.status(),
        200
    );
}

async fn fill(server: &TestApi) {
    for number in 0..=SMALL_READ_ROWS_MAX {
        register(server, number, "web").await;
        server.request(&format!("PUT /v1/kv/k/{number} x")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_large_reads_wait_for_the_pool() {
    let server = test_api(false, Some(1));
    fill(&server).await;
    let _busy = server.router.api.read_pool.occupy_threads();
    for (line, is_large) in [
        ("GET /v1/catalog/nodes", true),
        ("GET /v1/health/service/web", true),
        ("GET /v1/health/state/any", true),
        ("GET /v1/internal/ui/services", true),
        ("GET /v1/agent/metrics", true),
        ("GET /v1/kv/k?recurse", true),
        ("GET /v1/kv/k?keys", true),
        (r#"PUT /v1/txn [{"KV":{"Verb":"get-tree","Key":"k"}}]"#, true),
        ("GET /v1/kv/k/1?recurse", false),
        ("GET /v1/health/service/db", false),
        ("GET /v1/catalog/node/m1", false),
        ("PUT /v1/kv/a x", false),
    ] {
        assert_eq!(
            timeout(Duration::from_secs(1), server.request(line)).await.is_err(),
            is_large,
            "{line}"
        );
    }
    let lines: Vec<_> = (0..CLIENT_LARGE_READS_QUEUED_MAX)
        .map(|it| format!("GET /v1/catalog/nodes?{it}"))
        .collect();
    let mut waiting = join_all(lines.iter().map(|line| server.request(line)));
    assert!(timeout(Duration::from_secs(1), &mut waiting).await.is_err());
    assert_eq!(server.request("GET /v1/catalog/services").await.status(), 429);
}

#[tokio::test(start_paused = true)]
async fn shared_result_is_current_and_respects_permissions() {
    let (server, token) = super::revocation::start();
    fill(&server).await;
    token.send_replace(Some(DefaultPolicy::Deny));
    let busy = server.router.api.read_pool.occupy_threads();
    let lines = ["token=root", "token=root", "token=a", "token=b", ""]
        .map(|it| format!("GET /v1/catalog/services?{it}"));
    let mut waiting = join_all(lines.iter().map(|line| server.request(line)));
    assert!(poll!(&mut waiting).is_pending());
    register(&server, 0, "db").await;
    drop(busy);
    let mut bodies = Vec::new();
    let mut filtered = Vec::new();
    for response in waiting.await {
        filtered.push(response.headers().contains_key("x-consul-results-filtered-by-acls"));
        bodies.push(to_bytes(response.into_body(), usize::MAX).await.unwrap());
    }
    let all = r#"{"db":[],"web":[]}"#;
    assert_eq!(bodies, [all, all, "{}", "{}", "{}"]);
    assert_eq!(filtered, [false, false, true, true, false]);
    assert_eq!(bodies[0].as_ptr(), bodies[1].as_ptr());
}

#[tokio::test(start_paused = true)]
async fn large_blocking_query_returns_at_once_only_for_a_different_response() {
    let server = test_api(false, Some(1));
    fill(&server).await;
    let line = format!("GET /v1/catalog/services?index={}", server.reader.load().revision().0);
    let mut waiting = Box::pin(server.request(&line));
    assert!(timeout(Duration::from_secs(1), &mut waiting).await.is_err());
    for (service, returns) in [("web", false), ("db", true)] {
        register(&server, 999, service).await;
        assert_eq!(timeout(Duration::from_millis(400), &mut waiting).await.is_ok(), returns);
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_enforced_rate_refuses_requests() {
    let server = test_api(false, Some(1));
    for (mode, status) in RateLimitMode::ALL.into_iter().zip([404, 404, 429]) {
        let rates = RequestRates { mode, read: RequestRate::from_per_second(0.1), write: None };
        let limiter = RequestLimiter::new(rates).map(Arc::new);
        server.rules.store(Arc::new(HttpRules { limiter, ..HttpRules::default() }));
        for _ in 0..2 {
            assert_eq!(server.request("GET /v1/kv/a").await.status(), 404);
            assert_eq!(server.request("GET /v1/kv/a").await.status(), status);
            assert_eq!(server.request("PUT /v1/kv/b x").await.status(), 200);
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
    }
}
