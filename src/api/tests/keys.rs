use std::time::Duration;

use expect_test::expect;

use super::check;
use crate::fixture::{render_response, test_api};

#[tokio::test]
async fn key_listing_stops_at_the_separator() {
    let puts = ["PUT /v1/kv/d/ x", "PUT /v1/kv/d/x 1", "PUT /v1/kv/d/y/z 2", "PUT /v1/kv/e 3"];
    let after_puts = |line| [&puts[..], &[line]].concat();
    check(
        &after_puts("GET /v1/kv/?keys&separator=/"),
        expect![[r#"
        200
        content-type: application/json
        x-consul-index: 4
        x-consul-knownleader: true
        x-consul-lastcontact: 0
        ["d/","e"]"#]],
    )
    .await;
    check(
        &after_puts("GET /v1/kv/d/?keys&seperator=/"),
        expect![[r#"
        200
        content-type: application/json
        x-consul-index: 3
        x-consul-knownleader: true
        x-consul-lastcontact: 0
        ["d/","d/x","d/y/"]"#]],
    )
    .await;
    check(
        &after_puts("GET /v1/kv/nope?keys"),
        expect![[r#"
            404
            x-consul-index: 4
            x-consul-knownleader: true
            x-consul-lastcontact: 0
        "#]],
    )
    .await;
}

#[tokio::test]
async fn keys_may_contain_slashes_and_unicode() {
    check(
        &["PUT /v1/kv//a%2Fb%20c+%C3%A9/../x v", "GET /v1/kv//a/b%20c+%C3%A9/../x"],
        expect![[r#"
            200
            content-type: application/json
            x-consul-index: 1
            x-consul-knownleader: true
            x-consul-lastcontact: 0
            [{"LockIndex":0,"Key":"/a/b c+é/../x","Flags":0,"Value":"dg==","CreateIndex":1,"ModifyIndex":1}]"#]],
    )
    .await;
}

#[tokio::test]
async fn raw_value_is_not_rendered_as_html() {
    check(
        &["PUT /v1/kv/a <b>hi</b>", "GET /v1/kv/a?raw"],
        expect![[r#"
        200
        content-security-policy: sandbox
        content-type: text/plain
        x-consul-index: 1
        x-consul-knownleader: true
        x-consul-lastcontact: 0
        x-content-type-options: nosniff
        <b>hi</b>"#]],
    )
    .await;
}

#[tokio::test]
async fn check_and_set_needs_the_revision() {
    check(
        &["PUT /v1/kv/a?cas=0 x", "PUT /v1/kv/a?cas=0 y"],
        expect![[r#"
        200
        content-type: application/json
        false"#]],
    )
    .await;
    check(
        &["PUT /v1/kv/a?cas=0 x", "PUT /v1/kv/a?cas=1 y"],
        expect![[r#"
        200
        content-type: application/json
        true"#]],
    )
    .await;
    check(
        &["DELETE /v1/kv/nope?cas=7"],
        expect![[r#"
        200
        content-type: application/json
        true"#]],
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_blocking_query_is_woken_by_its_key_only() {
    let server = test_api(false, Some(1));
    server.request("PUT /v1/kv/a 1").await;
    let waiting = server.request("GET /v1/kv/a?index=1&wait=10m&raw");
    let writing = async {
        while server.reader.waiter_count() == 0 {
            tokio::task::yield_now().await;
        }
        server.request("PUT /v1/kv/b 2").await;
        server.request("PUT /v1/kv/a 3").await;
        tokio::time::Instant::now()
    };
    let started = tokio::time::Instant::now();
    let (response, _) = tokio::join!(waiting, writing);
    assert_eq!(
        started,
        tokio::time::Instant::now(),
        "the query must return before its wait expires"
    );
    expect![[r#"
        200
        content-security-policy: sandbox
        content-type: text/plain
        x-consul-index: 3
        x-consul-knownleader: true
        x-consul-lastcontact: 0
        x-content-type-options: nosniff
        3"#]]
    .assert_eq(&render_response(response).await);
    assert_eq!(server.reader.waiter_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn expired_wait_returns_current_data() {
    let server = test_api(false, Some(1));
    server.request("PUT /v1/kv/a 1").await;
    let started = tokio::time::Instant::now();
    let response = server.request("GET /v1/kv/a?index=7&wait=16s&raw").await;
    let waited = started.elapsed();
    assert!(Duration::from_secs(16) <= waited && waited <= Duration::from_millis(17_010));
    expect![[r#"
        200
        content-security-policy: sandbox
        content-type: text/plain
        x-consul-index: 1
        x-consul-knownleader: true
        x-consul-lastcontact: 0
        x-content-type-options: nosniff
        1"#]]
    .assert_eq(&render_response(response).await);
}
