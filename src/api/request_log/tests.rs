use super::redact_uri;

#[test]
fn tokens_are_redacted_in_every_encoding() {
    let urls = [
        ("/v1/kv/a", "/v1/kv/a"),
        ("/v1/kv/a%0ab?recurse&index=7", "/v1/kv/a%0ab?recurse&index=7"),
        ("/v1/kv/a?token=s3cret&raw", "/v1/kv/a?token=<hidden>&raw"),
        ("/v1/kv/a?raw;token=s3cret", "/v1/kv/a?raw;token=<hidden>"),
        ("/v1/kv/a?tok%65n=s3cret=&TOKEN=x", "/v1/kv/a?tok%65n=<hidden>&TOKEN=<hidden>"),
        ("/v1/kv/a?token", "/v1/kv/a?token"),
        ("/v1/acl/tokens", "/v1/acl/tokens"),
        ("/v1/acl/info/s3cret?pretty", "/v1/acl/info/<hidden>?pretty"),
        ("//v1//acl/%69nfo//s3cret", "/v1/acl/info/<hidden>"),
    ];
    for (sent, expected) in urls {
        assert_eq!(redact_uri(&sent.parse().unwrap()), expected);
    }
}
