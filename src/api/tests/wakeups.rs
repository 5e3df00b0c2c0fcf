//! Tests which writes end a blocking query, and that an unchanged response is not sent at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use axum::body::to_bytes;
use futures_util::future::join_all;
use futures_util::{FutureExt as _, poll};
use tokio::time::{sleep, timeout};

use crate::fixture::{render_response, test_api};

/// Checks that a blocking query does not return at once after `ignored_writes`, but does after
/// `waking_write`.
async fn check(query: &str, ignored_writes: &[&str], waking_write: &str) {
    let server = test_api(false, Some(1));
    for line in SETUP {
        assert_eq!(server.request(line).await.status(), 200, "{line}");
    }
    let before = server.request(&format!("GET {query}")).await;
    let index = before.headers()["x-consul-index"].to_str().unwrap().to_owned();
    let before = render_response(before).await;
    let separator = if query.contains('?') { '&' } else { '?' };
    let blocking = format!("GET {query}{separator}index={index}&wait=10m");
    let mut waiting = Box::pin(server.request(&blocking));
    for line in ignored_writes {
        assert!(poll!(&mut waiting).is_pending(), "{query} does not wait for {line}");
        assert_eq!(server.request(line).await.status(), 200, "{line}");
        assert!(poll!(&mut waiting).is_pending(), "{query} is woken by {line}");
    }
    assert_eq!(server.reader.blocking_query_count(), 1);
    assert_eq!(server.request(waking_write).await.status(), 200, "{waking_write}");
    let started = tokio::time::Instant::now();
    let after = waiting.await;
    assert!(started.elapsed().is_zero(), "{query} is not woken by {waking_write}");
    let later = after.headers()["x-consul-index"].to_str().unwrap().parse::<u64>().unwrap();
    assert!(index.parse::<u64>().unwrap() < later);
    let body = |text: &str| text.lines().last().unwrap().to_owned();
    assert_ne!(
        body(&render_response(after).await),
        body(&before),
        "{query} returned an unchanged response"
    );
}

#[tokio::test(start_paused = true)]
async fn passing_query_returns_at_once_only_for_passing_instances() {
    check("/v1/health/service/web?passing", &[CRITICAL_AGAIN, WEB_4], PASSING).await;
}

#[tokio::test(start_paused = true)]
async fn tag_and_meta_queries_return_at_once_only_for_their_instances() {
    check("/v1/health/service/web?tag=v1", &[CRITICAL_AGAIN], WEB_1_PORT).await;
    check("/v1/catalog/service/web?tag=v1", &[PASSING, WEB_4], WEB_1_PORT).await;
    check("/v1/health/service/web?node-meta=rack:r1", &[PASSING], WEB_1_PORT).await;
    check("/v1/catalog/nodes?node-meta=rack:r1", &[NODE_2], NODE_1).await;
    check("/v1/health/state/any?node-meta=rack:r2", &[NODE_1, NODE_2], PASSING).await;
    check("/v1/health/state/critical", &[NODE_CHECK], PASSING).await;
}

#[tokio::test(start_paused = true)]
async fn filtered_query_returns_at_once_only_for_included_items() {
    check("/v1/health/service/web?filter=Service.Port==81", &[PASSING, WEB_4], WEB_1_PORT).await;
    check("/v1/catalog/nodes?filter=Node==n1", &[NODE_2], NODE_1).await;
    check("/v1/catalog/node/n2?filter=Port==83", &[PASSING, NODE_CHECK], WEB_4).await;
    check("/v1/catalog/services?filter=ServicePort==83", &[PASSING, WEB_1_PORT], WEB_4).await;
    check("/v1/health/state/any?filter=Status==passing", &[CRITICAL_AGAIN], PASSING).await;
    check("/v1/health/checks/web?filter=Status==passing", &[CRITICAL_AGAIN, WEB_4], PASSING).await;
}

#[tokio::test(start_paused = true)]
async fn change_outside_the_response_does_not_wake_at_once() {
    check("/v1/catalog/service/web", &[PASSING, NODE_CHECK], WEB_4).await;
    check("/v1/catalog/services", &[WEB_4, WEB_1_PORT, PASSING], DATABASE).await;
    check("/v1/catalog/node/n2", &[PASSING, NODE_CHECK], WEB_4).await;
    check("/v1/catalog/node-services/n2", &[PASSING, NODE_CHECK], WEB_4).await;
    check("/v1/health/node/n2", &[DATABASE], NODE_CHECK).await;
    check("/v1/health/checks/web", &[NODE_CHECK, WEB_1_PORT], PASSING).await;
    check("/v1/kv/a/?keys", &["PUT /v1/kv/a/b 2"], "PUT /v1/kv/a/c 1").await;
    check("/v1/kv/a/?keys&separator=/", &["PUT /v1/kv/a/d/f 1"], "PUT /v1/kv/a/c 1").await;
}

#[tokio::test(start_paused = true)]
async fn watcher_of_critical_checks_sleeps_through_other_changes() {
    struct WakeCount(AtomicUsize);

    impl Wake for WakeCount {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    let server = test_api(false, Some(1));
    for line in SETUP {
        server.request(line).await;
    }
    let query = "GET /v1/health/state/critical";
    let before = server.request(query).await;
    let blocking =
        format!("{query}?index={}", before.headers()["x-consul-index"].to_str().unwrap());
    let mut waiting = Box::pin(server.request(&blocking));
    let count = Arc::new(WakeCount(AtomicUsize::new(0)));
    let waker = Waker::from(Arc::clone(&count));
    assert!(waiting.poll_unpin(&mut Context::from_waker(&waker)).is_pending());
    for (write, wakeups) in [(DATABASE, 0), (NODE_CHECK, 0), (WEB_1_PORT, 0), (PASSING, 1)] {
        assert_eq!(server.request(write).await.status(), 200, "{write}");
        assert_eq!(count.0.load(Ordering::Relaxed), wakeups, "{write}");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_wake_the_routes_of_the_table() {
    let server = test_api(false, Some(1));
    let mut table = String::new();
    for line in SETUP {
        server.request(line).await;
    }
    let (head, rows) = include_str!("wakeups.txt").rsplit_once("\n\n").unwrap();
    let mut rows: Vec<_> =
        rows.lines().map(|row| (String::new(), row.split_once(' ').unwrap().1)).collect();
    let get = async |target: String| {
        let (head, body) = server.request(&format!("GET /v1/{target}")).await.into_parts();
        (
            head.headers["x-consul-index"].to_str().unwrap().to_owned(),
            to_bytes(body, usize::MAX).await.unwrap(),
        )
    };
    for line in head.lines().filter(|line| !line.starts_with('#')) {
        let (letter, write) = line.split_once(' ').unwrap();
        let watches = join_all(rows.iter_mut().map(async |(results, row)| {
            let route = row.rsplit(' ').next().unwrap();
            let (index, before) = get(route.to_owned()).await;
            let separator = if route.contains('?') { '&' } else { '?' };
            let woken =
                timeout(Duration::from_secs(2), get(format!("{route}{separator}index={index}")));
            *results += &match woken.await {
                Err(_) => ".".to_owned(),
                Ok((later, _)) if later == index => panic!("{route} keeps its index after {write}"),
                Ok((_, after)) if after == before => letter.to_owned(),
                Ok(_) => letter.to_uppercase(),
            };
        }));
        let write = sleep(Duration::from_secs(1)).then(|()| server.request(write));
        assert_eq!(tokio::join!(watches, write).1.status(), 200, "{line}");
    }
    for (results, row) in rows {
        table.extend([&results, " ", row, "\n"]);
    }
    expect_test::expect_file!["wakeups.txt"].assert_eq(&format!("{head}\n\n{table}"));
}

#[tokio::test(start_paused = true)]
async fn outdated_index_returns_immediately() {
    let server = test_api(false, Some(1));
    for line in SETUP {
        server.request(line).await;
    }
    server.request(CRITICAL_AGAIN).await;
    let started = tokio::time::Instant::now();
    // The server cannot reconstruct the response that the client saw at index 1, so it must assume
    // a change and return immediately.
    server.request("GET /v1/health/service/web?passing&index=1&wait=10m").await;
    assert_eq!(started.elapsed(), Duration::ZERO);
}

const SETUP: &[&str] = &[
    r#"PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.1","NodeMeta":{"rack":"r1"},"Service":{"ID":"web1","Service":"web","Port":80,"Tags":["v1"]},"Check":{"CheckID":"c1","Name":"c","ServiceID":"web1","Status":"passing"}}"#,
    r#"PUT /v1/catalog/register {"Node":"n2","Address":"10.0.0.2","NodeMeta":{"rack":"r2"},"Service":{"ID":"web2","Service":"web","Port":82,"Tags":["v2"]},"Check":{"CheckID":"c2","Name":"c","ServiceID":"web2","Status":"critical"}}"#,
    "PUT /v1/kv/a/b 1",
    "PUT /v1/kv/a/d/e 1",
];

const CRITICAL_AGAIN: &str = r#"PUT /v1/catalog/register {"Node":"n2","SkipNodeUpdate":true,"Check":{"CheckID":"c2","Name":"c","ServiceID":"web2","Status":"critical","Output":"still"}}"#;

const PASSING: &str = r#"PUT /v1/catalog/register {"Node":"n2","SkipNodeUpdate":true,"Check":{"CheckID":"c2","Name":"c","ServiceID":"web2","Status":"passing"}}"#;

const NODE_CHECK: &str = r#"PUT /v1/catalog/register {"Node":"n2","SkipNodeUpdate":true,"Check":{"CheckID":"node","Name":"c","Status":"passing"}}"#;

const WEB_1_PORT: &str = r#"PUT /v1/catalog/register {"Node":"n1","SkipNodeUpdate":true,"Service":{"ID":"web1","Service":"web","Port":81,"Tags":["v1"]}}"#;

/// Registers another instance together with a critical check.
const WEB_4: &str = r#"PUT /v1/catalog/register {"Node":"n2","SkipNodeUpdate":true,"Service":{"ID":"web4","Service":"web","Port":83,"Tags":["v2"]},"Check":{"CheckID":"c4","Name":"c","ServiceID":"web4","Status":"critical"}}"#;

const DATABASE: &str = r#"PUT /v1/catalog/register {"Node":"n2","SkipNodeUpdate":true,"Service":{"ID":"db","Service":"db"}}"#;

const NODE_1: &str =
    r#"PUT /v1/catalog/register {"Node":"n1","Address":"10.0.0.11","NodeMeta":{"rack":"r1"}}"#;

const NODE_2: &str =
    r#"PUT /v1/catalog/register {"Node":"n2","Address":"10.0.0.12","NodeMeta":{"rack":"r2"}}"#;

#[tokio::test]
async fn peer_param_returns_empty_results() {
    let server = test_api(false, Some(1));
    for line in SETUP {
        server.request(line).await;
    }
    let mut bodies = Vec::new();
    for path in [
        "/v1/catalog/nodes",
        "/v1/catalog/services",
        "/v1/catalog/service/web",
        "/v1/catalog/node/n1",
        "/v1/health/service/web",
        "/v1/health/node/n1",
        "/v1/health/checks/web",
        "/v1/health/state/any",
    ] {
        let output = render_response(server.request(&format!("GET {path}?peer=other")).await).await;
        bodies.push(output.lines().last().unwrap().to_owned());
    }
    assert_eq!(bodies.join(" "), "[] {} [] null [] [] [] []");
}
