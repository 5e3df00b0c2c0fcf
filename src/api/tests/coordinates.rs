//! Tests coordinate behavior that differs from Consul's or that Consul lacks.

use std::sync::Arc;

use axum::body::Body;
use axum::http::Request;
use expect_test::expect;
use lictor_state::acl::AclsDisabled;
use lictor_state::cluster::ClusterStatus;

use super::{check_errors, check_on};
use crate::fixture::{TestApi, render_response, test_api, test_api_with_cluster_status};

#[tokio::test]
async fn bad_coordinates_are_refused() {
    let lines = [
        "PUT /v1/coordinate/update {}",
        r#"PUT /v1/coordinate/update {"Node":"n"}"#,
        r#"PUT /v1/coordinate/update {"Coord":{"Vec":[0,0,0,0,0,0,0,0]}}"#,
        r#"PUT /v1/coordinate/update {"Node":"n","Coord":[]}"#,
        r#"PUT /v1/coordinate/update {"Node":"n","Coord":{"Vec":1}}"#,
        r#"PUT /v1/coordinate/update {"Node":"n","Coord":{"Height":"x"}}"#,
        r#"PUT /v1/coordinate/update {"Node":"n","Segment":"\u0001","Coord":{}}"#,
        r#"PUT /v1/coordinate/update {"Node":1,"Coord":{}}"#,
    ];
    check_errors(
        &lines,
        expect![[r#"
            PUT /v1/coordinate/update {}
              400 Must provide coordinate
            PUT /v1/coordinate/update {"Node":"n"}
              400 Must provide coordinate
            PUT /v1/coordinate/update {"Coord":{"Vec":[0,0,0,0,0,0,0,0]}
              400 Must provide node
            PUT /v1/coordinate/update {"Node":"n","Coord":[]}
              400 Request decode failed: json: cannot unmarshal array into Go struct field CoordinateUpdateRequest.Coord of type Coordinate
            PUT /v1/coordinate/update {"Node":"n","Coord":{"Vec":1}}
              400 Request decode failed: json: cannot unmarshal number into Go struct field Coordinate.Vec of type []float64
            PUT /v1/coordinate/update {"Node":"n","Coord":{"Height":"x"}
              400 Request decode failed: json: cannot unmarshal string into Go struct field Coordinate.Height of type float64
            PUT /v1/coordinate/update {"Node":"n","Segment":"\u0001","Co
              400 Segment: a segment name must have at most 255 bytes and no control characters
            PUT /v1/coordinate/update {"Node":1,"Coord":{}}
              400 Request decode failed: json: cannot unmarshal number into Go struct field CoordinateUpdateRequest.Node of type string
        "#]],
    )
    .await;
}

/// Registers each node with a `web` service and a network coordinate.
async fn register_with_coordinates(server: &TestApi, nodes: &[(&str, &str, u8)]) {
    for (node, address, position) in nodes {
        let register = format!(
            r#"PUT /v1/catalog/register {{"Node":"{node}","Address":"{address}","Service":{{"Service":"web"}}}}"#
        );
        server.request(&register).await;
        let update = format!(
            r#"PUT /v1/coordinate/update {{"Node":"{node}","Coord":{{"Vec":[0,0,0,0,0,0,0,{position}]}}}}"#
        );
        server.request(&update).await;
    }
}

/// Collects the first character after each occurrence of `marker`.
fn first_chars_after(text: &str, marker: &str) -> String {
    text.split(marker).skip(1).filter_map(|rest| rest.chars().next()).collect()
}

#[tokio::test]
async fn prepared_query_sorts_by_rtt() {
    let server = test_api(false, Some(1));
    let nodes = [
        ("a", "192.0.2.1", 9),
        ("b", "192.0.2.2", 1),
        ("c", "192.0.2.3", 2),
        ("d", "192.0.2.4", 5),
        ("n1", "192.0.2.5", 8),
    ];
    register_with_coordinates(&server, &nodes).await;
    server
        .request(r#"POST /v1/query {"Name":"q","Service":{"Service":"web","Near":"_agent"}}"#)
        .await;
    let order = async |query: &str, ip: [u8; 4]| {
        let request = Request::builder().uri(format!("/v1/query/q/execute{query}"));
        let request = request.body(Body::empty()).unwrap();
        let output = render_response(server.send_from(ip, request).await).await;
        first_chars_after(&output, r#""Node":{"ID":"","Node":""#)
    };
    let unknown_ip = [127, 0, 0, 1];
    assert_eq!(order("", unknown_ip).await, "nadcb", "the query's own Near setting applies");
    assert_eq!(order("?limit=2", unknown_ip).await, "na");
    assert_eq!(order("?near=_ip", [192, 0, 2, 3]).await, "cbdna");
    assert_eq!(order("?near=B", unknown_ip).await, "bcdna");
    // If the client's address matches no node, the order is random.
    let shuffled = order("?near=_ip", unknown_ip).await;
    let mut letters: Vec<char> = shuffled.chars().collect();
    letters.sort_unstable();
    assert_eq!(letters, ['a', 'b', 'c', 'd', 'n']);
}

#[tokio::test]
async fn near_ip_sorts_by_client_address() {
    let server = test_api(false, Some(1));
    register_with_coordinates(
        &server,
        &[("a", "192.0.2.1", 9), ("b", "192.0.2.2", 1), ("c", "192.0.2.3", 2)],
    )
    .await;
    let order = async |ip: [u8; 4], proxied: Option<&str>| {
        let mut request = Request::builder().uri("/v1/catalog/nodes?near=_ip");
        if let Some(clients) = proxied {
            request = request.header("X-Forwarded-For", clients);
        }
        let request = request.body(Body::empty()).unwrap();
        first_chars_after(
            &render_response(server.send_from(ip, request).await).await,
            r#""Node":""#,
        )
    };
    assert_eq!(order([192, 0, 2, 3], None).await, "cba");
    let proxied = order([192, 0, 2, 3], Some("192.0.2.1, 10.0.0.1")).await;
    assert_eq!(proxied, "acb", "X-Forwarded-For identifies the client");
    assert_eq!(order([127, 0, 0, 1], None).await, "abc", "no node has this address");
    check_on(
        &server,
        &["GET /v1/coordinate/node/none"],
        expect![[r#"
        404
        x-consul-index: 1
        x-consul-knownleader: true
        x-consul-lastcontact: 0
    "#]],
    )
    .await;
}

#[tokio::test]
async fn client_agent_reports_its_measured_coordinate() {
    let cluster = ClusterStatus::default();
    let tokens = Arc::new(AclsDisabled);
    let agent = test_api_with_cluster_status(&cluster, tokens, &["n1"], |it| it.is_server = false);
    let response = render_response(agent.request("GET /v1/agent/self").await).await;
    assert!(response.contains(r#""Height":0.25"#), "{response}");
}
