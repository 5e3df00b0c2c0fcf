//! Tests decoding of service and check registration bodies.

use expect_test::{expect, expect_file};
use lictor_base::model::definition::ServiceDefinition;

use crate::tests::compact_json;
use crate::{BodyDecodeError, check_from_json, service_from_json};

fn render_service(result: Result<ServiceDefinition, BodyDecodeError>) -> String {
    match result {
        Ok(service) => compact_json(&service),
        Err(error) => error.to_string(),
    }
}

/// Decodes each body and compares the results with a golden file.
fn check(file: &str, bodies: &[&str], decode: impl Fn(&[u8]) -> String) {
    let output = bodies.iter().map(|body| format!("{body}\n    {}\n", decode(body.as_bytes())));
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/config/");
    expect_file![format!("{path}{file}")].assert_eq(&output.collect::<String>());
}

// Each body was verified against Consul 1.8.7. Unlike Consul, lictor rejects input that cannot
// work: a port of 70000, and the IDs `consul` and `serfHealth`, which the leader owns.
#[test]
fn service_bodies_decode_like_consul() {
    check("service_bodies.txt", SERVICE_BODIES, |body| render_service(service_from_json(body)));
}

#[test]
fn check_bodies_decode_like_consul() {
    check("check_bodies.txt", CHECK_BODIES, |body| match check_from_json(body) {
        Ok(definition) => compact_json(&definition),
        Err(error) => error.to_string(),
    });
}

#[test]
fn deep_and_large_bodies_are_rejected() {
    let deep = format!("{{\"Name\":{}", "[".repeat(10_000));
    expect!["Request decode failed: recursion limit exceeded"]
        .assert_eq(&render_service(service_from_json(deep.as_bytes())));
    let many = (0..5_000).map(|n| format!("\"k{n}\":\"v\"")).collect::<Vec<_>>().join(",");
    let many = format!("{{\"Name\":\"x\",\"Meta\":{{{many}}}}}");
    expect![[r#"Request decode failed: json: field "Meta" has 5000 entries"#]]
        .assert_eq(&render_service(service_from_json(many.as_bytes())));
}

#[test]
fn invalid_unicode_becomes_replacement_characters() {
    // The expected names match Consul 1.8.7, except that a truncated sequence becomes one character.
    let check = |name: &[u8], expected: &str| {
        let body = [&b"{\"Name\":\""[..], name, b"\"}"].concat();
        assert_eq!(service_from_json(&body).unwrap().name.as_str(), expected);
    };
    check(b"caf\xe9", "caf\u{fffd}");
    check(b"\xf0\x9f \xed\xa0\x80 \xc0\x80", "\u{fffd} \u{fffd}\u{fffd}\u{fffd} \u{fffd}\u{fffd}");
    check(br"\ud800x \uDC00", "\u{fffd}x \u{fffd}");
    check(br"\ud83d\ud83d\ude00", "\u{fffd}\u{1f600}");
    check(br"\\ud800", r"\ud800");
    check("\u{1f600}".as_bytes(), "\u{1f600}");
}

#[test]
fn oversized_check_notes_are_rejected() {
    let decode_with_notes = |bytes| {
        let body = format!(r#"{{"Name":"zz","TTL":"1s","Notes":"{}"}}"#, "x".repeat(bytes));
        check_from_json(body.as_bytes()).map_err(|error| error.to_string())
    };
    assert!(decode_with_notes(65_536).is_ok());
    let expected = "Invalid check: `notes` has 65537 bytes, 65536 are allowed";
    assert_eq!(decode_with_notes(65_537), Err(expected.to_owned()));
}

#[test]
fn tags_over_limits_are_rejected() {
    let tags = |count: usize, bytes: usize| {
        let tags = vec![format!("\"{}\"", "x".repeat(bytes)); count].join(",");
        let body = format!(r#"{{"Name":"zz","Tags":[{tags}]}}"#);
        service_from_json(body.as_bytes())
            .map_or_else(|error| error.to_string(), |_| "taken".into())
    };
    assert_eq!([tags(512, 256), tags(2, 65_536)], ["taken", "taken"]);
    let rejected = [tags(513, 1), tags(1, 65_537), tags(512, 257)].join("\n");
    expect![[r#"
        Invalid service tags: more than 512
        Invalid service tag: a name of 65537 bytes is too long, the limit is 65536
        Invalid service tags: the tags have 131584 bytes, the limit is 131072"#]]
    .assert_eq(&rejected);
}

/// Request bodies for `/v1/agent/service/register`.
const SERVICE_BODIES: &[&str] = &[
    r#""#,
    r#"{"#,
    r#"[]"#,
    r#"null"#,
    r#""x""#,
    r#"{"bogus":1}"#,
    r#"{"Name":""}"#,
    r#"{}"#,
    r#"{"Name":5}"#,
    r#"{"name":"zz","port":"80"}"#,
    r#"{"NAME":"zz","pOrt":1.5}"#,
    r#"{"Name":"zz","Port":1e2}"#,
    r#"{"Name":"zz","Port":70000}"#,
    r#"{"Name":"zz","Port":-1}"#,
    r#"{"Name":"zz","Address":"0.0.0.0"}"#,
    r#"{"Name":"zz","Address":"[::]"}"#,
    r#"{"Name":"zz","Tags":"x"}"#,
    r#"{"Name":"zz","Tags":[1]}"#,
    r#"{"Name":"zz","Tags":null,"Check":null,"Checks":null,"Port":null,"Weights":null}"#,
    r#"{"Name":"zz","Tags":["a",null],"Meta":{"b":null},"TaggedAddresses":{"lan":null}}"#,
    r#"{"Name":"zz","Checks":[null,{"HTTP":"http://x","Header":{"a":null,"b":[null]},"Interval":"1s"}]}"#,
    r#"{"Name":"zz","Meta":{"a":1}}"#,
    r#"{"Name":"zz","Meta":{"a b":"1"}}"#,
    r#"{"Name":"zz","Meta":{"consul-x":"1"}}"#,
    r#"{"Name":"zz","Weights":{"Passing":-1}}"#,
    r#"{"Name":"zz","Weights":{"Passing":0}}"#,
    r#"{"Name":"zz","Weights":{"Passing":1,"Warning":70000}}"#,
    r#"{"Name":"zz","Weights":{"Passing":10}}"#,
    r#"{"Name":"zz","Check":{"HTTP":"http://x"}}"#,
    r#"{"Name":"zz","Check":{}}"#,
    r#"{"Name":"zz","Checks":[{"TTL":"5"}]}"#,
    r#"{"Name":"zz","Checks":[{"TTL":5}]}"#,
    r#"{"Name":"zz","Check":{"TTL":"10s","Interval":"10s"}}"#,
    r#"{"Name":"zz","Check":{"Bogus":1}}"#,
    r#"{"Name":"zz","Check":{"Status":"foo","TTL":"10s"}}"#,
    r#"{"Name":"zz","ID":"zz"} x"#,
    r#"{"Name":"zz","ID":"zy","enable_tag_override":true,"tagged_addresses":{"lan":{"address":"1.2.3.4","port":5}}}"#,
    r#"{"Name":"zz","TaggedAddresses":{"lan":{"Address":"0.0.0.0"}}}"#,
    r#"{"Name":"zz","Name":"zy"}"#,
    r#"{"Name":"zz","Check":{"Args":"true","Interval":"10s"}}"#,
    r#"{"Name":"zz","Check":{"TTL":"10s","DeregisterCriticalServiceAfter":"10s"}}"#,
    r#"{"Name":"zz","Check":{"TTL":"-10s"}}"#,
    r#"{"Name":"zz","Check":{"TCP":"a:1","Interval":"1ms"}}"#,
    r#"{"Name":"zz","Check":{"GRPC":"a:1/b","GRPCUseTLS":true,"TLSServerName":"c","Interval":"1s"}}"#,
    r#"{"Name":"zz","Check":{"GRPC":"a:1"}}"#,
    r#"{"Name":"zz","Check":{"H2PING":"a:1","TLSSkipVerify":true,"Interval":"1s"}}"#,
    r#"{"Name":"zz","Check":{"H2PING":"a:1","H2PingUseTLS":false,"TLSSkipVerify":true,"Interval":"1s"}}"#,
    r#"{"Name":"zz","Check":{"DockerContainerID":"a","Args":["b"],"Interval":"1s"}}"#,
    r#"{"Name":"zz","Check":{"DockerContainerID":"a","Interval":"1s"}}"#,
    r#"{"Name":"zz","Check":{"OSService":"nginx","Interval":"1s"}}"#,
    r#"{"Name":"zz","Check":{"OSService":"-x;","Interval":"1s"}}"#,
    r#"{"Name":"zz","Check":{"TTL":"10s","OutputMaxSize":-1}}"#,
    r#"{"Name":"zz","Kind":"connect-proxy","Connect":{}}"#,
    r#"{"Name":"zz","EnableTagOverride":"yes"}"#,
    r#"{"Name":["zz"]}"#,
    r#"{"Name":"zz\ud83d\ude00"}"#,
    r#"{"Name":"zz","Check":{"HTTP":"http://x","Header":{"a":["b"]},"Interval":10000000000}}"#,
    r#"{"Name":"zz","Check":{"HTTP":"http://x","Interval":"1"}}"#,
    r#"{"Name":"zz","Check":{"TTL":"10s","Timeout":"x"}}"#,
    r#"{"Name":"zz","Checks":{"TTL":"10s"}}"#,
    r#"{"Name":"zz","Checks":[{"TTL":"1s"},{"TTL":"2s"}]}"#,
    r#"{"Name":"zz" "ID":1}"#,
    r#"{"Name":"zz",}"#,
    r#"{Name:1}"#,
    r#"tru"#,
    r#"{"Name":"zz","Check":{"Notes":"x"}}"#,
    r#"{"Name":"zz","Check":{"Script":"true","Interval":"10s"}}"#,
    r#"{"Name":"consul"}"#,
    r#"{"Name":"zz","ID":"Consul"}"#,
    r#"{"Name":"consul","ID":"mine"}"#,
    r#"{"Name":"zz","Check":{"CheckID":"serfhealth","TTL":"10s"}}"#,
];

/// Request bodies for `/v1/agent/check/register`.
const CHECK_BODIES: &[&str] = &[
    r#""#,
    r#"{}"#,
    r#"{"Name":""}"#,
    r#"{"Name":"zz"}"#,
    r#"{"Name":"zz","Status":"foo","TTL":"10s"}"#,
    r#"{"Name":"zz","Status":"foo"}"#,
    r#"{"Name":"zz","Status":"passing","TTL":"10s","ServiceID":"web"}"#,
    r#"{"Name":"zz","TTL":"x"}"#,
    r#"{"Name":"zz","HTTP":"http://x"}"#,
    r#"{"Name":"zz","bogus":1}"#,
    r#"{"Name":"zz","http":"h","interval":"1s","tls_skip_verify":"x"}"#,
    r#"{"ID":"zz","TTL":"10s"}"#,
    r#"{"ID":"zy","Name":"zz","TTL":"10s"}"#,
    r#"{"Name":"zz","AliasService":"foo"}"#,
    r#"{"Name":"zz","AliasNode":"n1","TTL":"5s"}"#,
    r#"{"Name":"zz","TTL":"10s","Interval":"5s"}"#,
    r#"{"Name":"zz","UDP":"a:1","Interval":"5s","success_before_passing":2,"FailuresBeforeCritical":3}"#,
    r#"[]"#,
    r#"{"Name":"serfHealth","TTL":"10s"}"#,
    r#"{"Name":"serfHealth","ID":"mine","TTL":"10s"}"#,
];
