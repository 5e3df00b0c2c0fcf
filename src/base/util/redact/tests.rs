use super::{HIDDEN, redact, redact_url, redact_urls};
use crate::model::check::redacted_first_line;
use crate::model::limits::HEADLINE_CHARS_MAX;

/// One test case per line, with its secrets marked by `«` and `»`.
const CASES: &str = r#"
GET http://«app:pw»@db/ping?api_key=«k1»&deep=1;sig=«é» failed
https://«ghp_token»@host and socks5://«u:p@ss»@proxy:1080/a@b
postgres://«app:ab/cd»@db/x
http://«u:p%2F%20x»@db/?Token=«a%20b+c»
db_secret   = «x» password="«one two»" pass='«a b»' pwd=«a&b\c» end
password="«a\"b\\»" end
output="password=\"«one \\\" two»\" token=«x»\" end" was=passing
password="«not terminated»
{"token": "«x»", "Authorization":[«"x", "y"»], "user": "me"}
{\"SecretID\":\"«x»\"}
Authorization: «Token x y»
X-Consul-Token: «x»
auth=«Bearer abc»
sent Bearer «eyJhbGci.x» and basic «dXNlcjpwYXNz»
lictor agent -join-token «lictor1_abc» -join LICTOR1_«ABC2» -server
LICTOR_JOIN_TOKEN=«lictor1_abc» lictor agent
mysql --password «x» -h db
Meta.password == "«x»"
/warn/a?note=at+postgres%3A%2F%2F«app%3Apw»%40db%2Fx+password+%3D+«x»+end
/a?note=pass%3d%22«one%20two»%22&tok%65n=«x»
/a?next=%2Fb%3Fnote%3Dpassword%253D«x»
token lacks permission 'key:write' on "app/name"
invalid token: expired; cannot read /etc/a.key: no such file
service:auth:1 getty@tty1 http://auth:8080/@me http://[::1]/@me
the bearer token needs basic authentication
provider=aws tag_key=role secret_access_key=«x» my_tag_key=«y»
keys=3 ACLTokenTTL=30s token=
100% é %zz %e2%82
"#;

#[test]
fn credentials_are_hidden_and_other_text_is_unchanged() {
    for case in CASES.lines() {
        let pieces = case.split(['«', '»']).enumerate();
        let expected: String =
            pieces.map(|(number, piece)| if number % 2 == 1 { HIDDEN } else { piece }).collect();
        assert_eq!(redact(&case.replace(['«', '»'], "")), expected);
        assert_eq!(redact(&expected), expected, "a second pass");
    }
}

#[test]
fn a_headline_is_redacted_before_it_is_truncated() {
    let output = format!("http://app:{}@db is down", "x".repeat(HEADLINE_CHARS_MAX));
    assert_eq!(redacted_first_line(&output), "http://<hidden>@db is down");
}

#[test]
fn a_whole_url_loses_any_user_information() {
    for (url, expected) in [
        ("http://app:a \"b@db/?token=x&a=1", "http://<hidden>@db/?token=<hidden>&a=1"),
        ("http://app:a#b@db/", "http://<hidden>@db/"),
        ("app:pw@db/ping", "<hidden>@db/ping"),
        ("http://db:80/@me", "http://db:80/@me"),
    ] {
        assert_eq!(redact_url(url), expected);
    }
}

#[test]
fn only_the_urls_in_a_text_are_redacted() {
    assert_eq!(
        redact_urls("HTTP GET http://a:b@db/?key=c: 200 key=d\nGet \"https://e:f@db\": é"),
        "HTTP GET http://<hidden>@db/?key=<hidden>: 200 key=d\nGet \"https://<hidden>@db\": é"
    );
}
