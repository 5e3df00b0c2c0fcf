use std::fmt::Write as _;

use expect_test::{Expect, expect};

use super::*;

/// Checks the request head that is forwarded to a server.
#[expect(clippy::needless_pass_by_value, reason = "keeps the test cases short")]
fn check(target: &str, headers: &[(&str, &str)], expect: Expect) {
    let mut request = Request::get(target);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let (head, ()) = request.body(()).unwrap().into_parts();
    let agent = RelayingAgent {
        node: NodeName::new("a1").ok(),
        discovery_stale_max: Some(Duration::from_secs(2)),
        rules: Arc::default(),
        translates_wan: false,
        is_cross_dc: false,
        default_secret: None,
        uses_default_secret: false,
        has_token_changed: false,
        dns_profile: None,
        dns_only_passing: None,
    };
    let relayed = build_forwarded_request_head(&agent, [127, 0, 0, 1].into(), &head);
    let mut output = format!("{} {}\n", relayed.method(), relayed.uri());
    for (name, value) in relayed.headers() {
        writeln!(output, "{name}: {}", value.to_str().unwrap()).unwrap();
    }
    expect.assert_eq(&output);
}

#[test]
fn hop_by_hop_headers_are_not_forwarded() {
    check(
        "http://agent:8500/v1/kv/%C3%BC?raw&token=a",
        &[],
        expect![[r#"
            GET /v1/kv/%C3%BC?raw&token=a
            x-forwarded-for: 127.0.0.1
            x-lictor-relayed-by: {"node":"a1","discovery_stale_max_ms":2000,"takes_unprintable":false,"takes_cached":true,"translates_wan":false,"is_abroad":false}
        "#]],
    );
    check(
        "/v1/kv/a",
        &[
            ("Host", "agent"),
            ("X-Consul-Token", "b"),
            ("Connection", "close, X-Own"),
            ("X-Own", "c"),
            ("Transfer-Encoding", "chunked"),
            ("X-Forwarded-For", "10.0.0.7"),
            ("X-Lictor-Relayed-By", "{}"),
        ],
        expect![[r#"
            GET /v1/kv/a
            x-consul-token: b
            x-forwarded-for: 10.0.0.7
            x-lictor-relayed-by: {"node":"a1","discovery_stale_max_ms":2000,"takes_unprintable":false,"takes_cached":true,"translates_wan":false,"is_abroad":false}
        "#]],
    );
}

#[test]
fn relay_header_tolerates_other_versions() {
    let take = |value: &str| {
        let mut headers = HeaderMap::new();
        headers.insert(RELAYED_BY, HeaderValue::from_str(value).unwrap());
        let agent = RelayingAgent::take_from_headers(&mut headers);
        assert!(headers.is_empty());
        (agent.node.map(|node| node.to_string()), agent.discovery_stale_max)
    };
    let seconds = Some(Duration::from_secs(2));
    let newer = r#"{"node":"a1","discovery_stale_max_ms":2000,"weather":[1]}"#;
    assert_eq!(take(newer), (Some("a1".to_owned()), seconds));
    assert_eq!(take("{}"), (None, None));
    assert_eq!(take("nonsense"), (None, None));
}
