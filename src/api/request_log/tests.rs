use super::redact;

#[test]
fn tokens_are_not_shown_however_they_are_spelled() {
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
    for (sent, shown) in urls {
        assert_eq!(redact(&sent.parse().unwrap()), shown);
    }
}
