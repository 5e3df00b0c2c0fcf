//! Tests which reads are served locally and which consult the leader, on a server without recent
//! leader contact.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use expect_test::{Expect, expect};
use lictor_state::acl::AclsDisabled;
use lictor_state::cluster::ClusterStatus;
use tokio::time::Instant;

use crate::fixture::test_api_with_cluster_status;

/// Sends requests to a follower whose last leader contact was seven seconds ago, and checks the
/// freshness headers. `leader` is `None` if it has since lost the leader.
async fn check(
    leader: Option<u64>,
    discovery_stale_max: Option<Duration>,
    requests: &[(&str, &str)],
    expect: Expect,
) {
    let cluster =
        ClusterStatus { leader, last_contact: Duration::from_secs(7), ..ClusterStatus::default() };
    let server = test_api_with_cluster_status(&cluster, Arc::new(AclsDisabled), &[], |options| {
        options.discovery_stale_max = discovery_stale_max;
    });
    let mut output = String::new();
    for (path, cache_control) in requests {
        let request = Request::get(*path).header("cache-control", *cache_control);
        let response = server.send(request.body(Body::empty()).unwrap()).await;
        write!(output, "{path} {cache_control}: {}", response.status().as_u16()).unwrap();
        for name in ["x-consul-effective-consistency", "x-cache", "age", "x-consul-lastcontact"] {
            if let Some(value) = response.headers().get(name) {
                write!(output, " {name}={}", value.to_str().unwrap()).unwrap();
            }
        }
        output.push('\n');
    }
    expect.assert_eq(&output);
}

const CACHED: &[(&str, &str)] = &[
    ("/v1/health/service/web?cached", ""),
    ("/v1/health/service/web?cached&stale", ""),
    ("/v1/catalog/nodes?cached", "max-age=10"),
    ("/v1/catalog/services?cached", "max-age=5"),
    ("/v1/catalog/services?cached", "max-age=5, stale-if-error=5"),
    ("/v1/catalog/services?cached", "max-age=5, stale-if-error=1"),
    ("/v1/catalog/service/web?cached", "must-revalidate"),
    ("/v1/catalog/service/web", "max-age=10"),
    ("/v1/kv/a?cached", "max-age=10"),
];

#[tokio::test]
async fn cached_read_within_max_age_is_a_hit() {
    check(Some(2), None, CACHED, expect![[r#"
        /v1/health/service/web?cached : 200 x-consul-effective-consistency=stale x-cache=HIT age=7 x-consul-lastcontact=7000
        /v1/health/service/web?cached&stale : 200 x-consul-effective-consistency=stale x-cache=HIT age=7 x-consul-lastcontact=7000
        /v1/catalog/nodes?cached max-age=10: 200 x-consul-effective-consistency=stale x-cache=HIT age=7 x-consul-lastcontact=7000
        /v1/catalog/services?cached max-age=5: 200 x-consul-effective-consistency=leader x-cache=MISS x-consul-lastcontact=7000
        /v1/catalog/services?cached max-age=5, stale-if-error=5: 200 x-consul-effective-consistency=leader x-cache=MISS x-consul-lastcontact=7000
        /v1/catalog/services?cached max-age=5, stale-if-error=1: 200 x-consul-effective-consistency=leader x-cache=MISS x-consul-lastcontact=7000
        /v1/catalog/service/web?cached must-revalidate: 200 x-consul-effective-consistency=leader x-cache=MISS x-consul-lastcontact=7000
        /v1/catalog/service/web max-age=10: 200 x-consul-effective-consistency=leader x-consul-lastcontact=7000
        /v1/kv/a?cached max-age=10: 404 x-consul-lastcontact=7000
    "#]]).await;
}

#[tokio::test]
async fn stale_if_error_applies_without_a_leader() {
    check(None, None, CACHED, expect![[r#"
        /v1/health/service/web?cached : 200 x-consul-effective-consistency=stale x-cache=HIT age=7 x-consul-lastcontact=7000
        /v1/health/service/web?cached&stale : 200 x-consul-effective-consistency=stale x-cache=HIT age=7 x-consul-lastcontact=7000
        /v1/catalog/nodes?cached max-age=10: 200 x-consul-effective-consistency=stale x-cache=HIT age=7 x-consul-lastcontact=7000
        /v1/catalog/services?cached max-age=5: 500
        /v1/catalog/services?cached max-age=5, stale-if-error=5: 200 x-consul-effective-consistency=stale x-cache=HIT age=7 x-consul-lastcontact=7000
        /v1/catalog/services?cached max-age=5, stale-if-error=1: 500
        /v1/catalog/service/web?cached must-revalidate: 500
        /v1/catalog/service/web max-age=10: 500
        /v1/kv/a?cached max-age=10: 500
    "#]]).await;
}

#[tokio::test]
async fn discovery_max_stale_allows_stale_catalog_reads() {
    let requests = [
        ("/v1/health/service/web", ""),
        ("/v1/catalog/nodes?leader", ""),
        ("/v1/catalog/nodes?consistent", ""),
        ("/v1/catalog/nodes?max_stale=5s", ""),
        ("/v1/kv/a", ""),
        ("/v1/status/leader", ""),
    ];
    check(Some(2), Some(Duration::from_secs(10)), &requests, expect![[r#"
        /v1/health/service/web : 200 x-consul-effective-consistency=stale x-consul-lastcontact=7000
        /v1/catalog/nodes?leader : 200 x-consul-effective-consistency=leader x-consul-lastcontact=7000
        /v1/catalog/nodes?consistent : 200 x-consul-effective-consistency=consistent x-consul-lastcontact=7000
        /v1/catalog/nodes?max_stale=5s : 200 x-consul-effective-consistency=leader x-consul-lastcontact=7000
        /v1/kv/a : 404 x-consul-lastcontact=7000
        /v1/status/leader : 200
    "#]]).await;
    check(
        Some(2),
        Some(Duration::from_secs(5)),
        &requests[..1],
        expect![[r#"
        /v1/health/service/web : 200 x-consul-effective-consistency=leader x-consul-lastcontact=7000
    "#]],
    )
    .await;
}

#[tokio::test]
async fn exceeding_max_stale_queries_the_leader() {
    let requests = [
        ("/v1/catalog/nodes?max_stale=10s", ""),
        ("/v1/catalog/nodes?max_stale=5s", ""),
        ("/v1/kv/a?max_stale=10s", ""),
    ];
    check(Some(2), None, &requests, expect![[r#"
        /v1/catalog/nodes?max_stale=10s : 200 x-consul-effective-consistency=stale x-consul-lastcontact=7000
        /v1/catalog/nodes?max_stale=5s : 200 x-consul-effective-consistency=leader x-consul-lastcontact=7000
        /v1/kv/a?max_stale=10s : 404 x-consul-lastcontact=7000
    "#]]).await;
    check(None, None, &requests, expect![[r#"
        /v1/catalog/nodes?max_stale=10s : 200 x-consul-effective-consistency=stale x-consul-lastcontact=7000
        /v1/catalog/nodes?max_stale=5s : 500
        /v1/kv/a?max_stale=10s : 404 x-consul-lastcontact=7000
    "#]]).await;
}

#[tokio::test(start_paused = true)]
async fn waiting_query_fails_once_the_catalog_is_too_stale_for_it() {
    let mut output = String::new();
    for (path, cache_control) in [
        ("/v1/kv/a?wait=60s", ""),
        ("/v1/kv/a?wait=60s&consistent", ""),
        ("/v1/kv/a?wait=3s", ""),
        ("/v1/session/list?wait=60s", ""),
        ("/v1/health/service/web?wait=60s", ""),
        ("/v1/health/service/web?wait=60s&max_stale=20s", ""),
        ("/v1/health/service/web?wait=60s&cached", "max-age=10, stale-if-error=5"),
        ("/v1/health/service/web?wait=12s&cached", ""),
        ("/v1/health/service/web?wait=12s&stale", ""),
    ] {
        let server = crate::fixture::test_api(false, Some(1));
        let started = Instant::now();
        let request =
            Request::get(format!("{path}&index=9")).header("cache-control", cache_control);
        let isolate = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            server.isolate();
        };
        let (response, ()) =
            tokio::join!(server.send(request.body(Body::empty()).unwrap()), isolate);
        let status = response.status().as_u16();
        let elapsed_s = started.elapsed().as_secs();
        writeln!(output, "{path}: {status} after {elapsed_s} s").unwrap();
    }
    expect![[r"
        /v1/kv/a?wait=60s: 500 after 9 s
        /v1/kv/a?wait=60s&consistent: 500 after 9 s
        /v1/kv/a?wait=3s: 500 after 9 s
        /v1/session/list?wait=60s: 500 after 9 s
        /v1/health/service/web?wait=60s: 500 after 9 s
        /v1/health/service/web?wait=60s&max_stale=20s: 500 after 21 s
        /v1/health/service/web?wait=60s&cached: 500 after 16 s
        /v1/health/service/web?wait=12s&cached: 200 after 12 s
        /v1/health/service/web?wait=12s&stale: 200 after 12 s
    "]]
    .assert_eq(&output);
}
