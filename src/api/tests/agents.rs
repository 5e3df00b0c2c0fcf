use std::sync::Arc;

use expect_test::expect;
use lictor_state::acl::AclsDisabled;
use lictor_state::cluster::ClusterStatus;

use super::{check, check_on};
use crate::endpoint::metrics;
use crate::fixture::{render_response, sample_metrics, test_api, test_api_with_cluster_status};

#[tokio::test]
async fn agent_service_lifecycle() {
    let register = r#"PUT /v1/agent/service/register {"Name":"web","Check":{"TTL":"10m"}}"#;
    check(&[register, "GET /v1/agent/services"], expect![[r#"
        200
        content-type: application/json
        {"web":{"ID":"web","Service":"web","Tags":[],"Meta":{},"Port":0,"Address":"","Weights":{"Passing":1,"Warning":1},"EnableTagOverride":false,"Datacenter":"dc1"}}"#]]).await;
    let health = "GET /v1/agent/health/service/name/web?format=text";
    check(
        &[register, health],
        expect![[r#"
        503
        content-type: text/plain
        x-consul-reason: critical
        critical"#]],
    )
    .await;
    check(
        &[register, "PUT /v1/agent/check/warn/service:web", health],
        expect![[r#"
        429
        content-type: text/plain
        x-consul-reason: warning
        warning"#]],
    )
    .await;
    let enter = "PUT /v1/agent/maintenance?enable=true";
    check(
        &[register, enter, health],
        expect![[r#"
        503
        content-type: text/plain
        x-consul-reason: maintenance
        maintenance"#]],
    )
    .await;
    let leave = "PUT /v1/agent/service/deregister/web";
    check(
        &[register, leave, health],
        expect![[r#"
        404
        content-type: text/plain
        x-consul-reason: ServiceName web Not Found
        ServiceName web Not Found"#]],
    )
    .await;
}

#[test]
fn metrics_render_as_prometheus_text() {
    expect![[r##"
        # HELP consul_dns_stale_queries consul_dns_stale_queries
        # TYPE consul_dns_stale_queries counter
        consul_dns_stale_queries 3
        # HELP consul_http_GET consul_http_GET
        # TYPE consul_http_GET summary
        consul_http_GET{path="a\"b",quantile="0.5"} 1
        consul_http_GET{path="a\"b",quantile="0.99"} NaN
        consul_http_GET_sum{path="a\"b"} 3
        consul_http_GET_count{path="a\"b"} 2
        # HELP consul_runtime_alloc_bytes consul_runtime_alloc_bytes
        # TYPE consul_runtime_alloc_bytes gauge
        consul_runtime_alloc_bytes 1.5
    "##]]
    .assert_eq(&metrics::to_prometheus(&sample_metrics()));
}

#[tokio::test]
async fn prometheus_format_can_be_disabled() {
    let server = test_api_with_cluster_status(
        &ClusterStatus::default(),
        Arc::new(AclsDisabled),
        &[],
        |options| {
            options.prometheus_enabled = false;
        },
    );
    check_on(
        &server,
        &["GET /v1/agent/metrics?format=prometheus"],
        expect![[r#"
        415
        content-type: text/plain; charset=utf-8
        Prometheus is not enabled since its retention time is not positive"#]],
    )
    .await;
    let response = server.request("GET /v1/agent/metrics").await;
    assert_eq!(response.status(), 200);
}

#[tokio::test]
async fn metrics_stream_sends_an_indented_object_per_interval() {
    let server = test_api(false, Some(1));
    let single = render_response(server.request("GET /v1/agent/metrics?pretty").await).await;
    let streamed = render_response(server.request("GET /v1/agent/metrics/stream").await).await;
    assert!(streamed.starts_with("200\n"), "{streamed}");
    assert_eq!(streamed.split_once('{').unwrap().1, single.split_once('{').unwrap().1);
}

#[tokio::test]
async fn metrics_json_matches_consul() {
    check(&["GET /v1/agent/metrics"], expect![[r#"
        200
        content-type: application/json
        {"Timestamp":"2026-11-23 16:17:10 +0000 UTC","Gauges":[{"Name":"consul.runtime.alloc_bytes","Value":1.5,"Labels":{}}],"Points":[],"Counters":[{"Name":"consul.dns.stale-queries","Count":3,"Rate":0.3,"Sum":3,"Min":1,"Max":1,"Mean":1,"Stddev":0,"Labels":{}}],"Samples":[{"Name":"consul.http.GET","Count":2,"Rate":0.3,"Sum":3,"Min":1,"Max":2,"Mean":1.5,"Stddev":0.5,"Labels":{"path":"a\"b"}}]}"#]]).await;
}
