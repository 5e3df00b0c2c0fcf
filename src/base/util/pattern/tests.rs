use super::{Pattern, go_syntax};

const BYTES_MAX: usize = 256 * 1024;

/// Checks the leftmost match of each pattern in its subject.
fn check(cases: &[(&str, &str, Option<&str>)]) {
    for &(text, subject, expected) in cases {
        let pattern = Pattern::new(text, BYTES_MAX).unwrap();
        assert_eq!(pattern.as_str(), text);
        let found = pattern.captures(subject).map(|groups| groups[0].to_owned());
        assert_eq!(found.as_deref(), expected, "{text}");
    }
}

#[test]
fn go_syntax_has_its_meaning_in_go() {
    let cases = [
        (r"[\w-.]+", "/a-b.c/", Some("a-b.c")),
        (r"[\d-z]+", "y1-z", Some("1-z")),
        (r"^[\w-.]{1,253}$", "shop-eu", Some("shop-eu")),
        (r"^\w{1,63}$", "shop", Some("shop")),
        (r"/users/{id}", "/users/{id}", Some("/users/{id}")),
        (r"a{,2}", "aa{,2}", Some("a{,2}")),
        (r"{a{01}b{2}c{1,", "{a{01}bbc{1,", Some("{a{01}bbc{1,")),
        (r"\Qa.b\E+\Q(", "a.bb(", Some("a.bb(")),
        (r"\101\0\608", "A\x0008", Some("A\x0008")),
        (r"\p{^Greek}\P{^Greek}\pL", "ααaββ", Some("aββ")),
        (r"[[]", "a[", Some("[")),
        (r"[a[:]+", "b:[a", Some(":[a")),
        (r"{[]-a][[:^alpha:]-.]", "{^-", Some("{^-")),
        (r"[\w-.&&~~]+", "/a&~", Some("a&~")),
        (r"[+--]+{", "+,-{", Some("+,-{")),
        (r"[\<\>]\_\<", ">_<", Some(">_<")),
        (r"(?ii)a(?)(?s-s:b|(?-i)c)d", "ACD AcD", Some("AcD")),
        (r"a(?i)*", "aaA", Some("aa")),
        (r"a+(?U)??b+", "aabb", Some("aab")),
        (r"(?P<1>a)(?P<1>b)(?<c>c)", "abc", Some("abc")),
        (r"[\x{D800}-\x{E000}\p{Cs}]|\x{DFFF}", "a\u{E000}", Some("\u{E000}")),
        // These escapes are ASCII-only.
        (r"{\w", "{é", None),
        (r"{\d", "{٣", None),
        (r"{\s", "{\x0B", None),
        (r"{a\b", "{aé", Some("{a")),
    ];
    check(&cases);
}

#[test]
fn pattern_that_the_regex_crate_accepts_has_its_meaning_in_go_too() {
    let cases = [
        (r"^\w{1,4}$", "café", None),
        (r"^\w{1,8}$", "café", None),
        (r"^\pL{4}$", "café", Some("café")),
        (r"[a-c&&b]", "&b", Some("&")),
        (r"[a[b]]", "a]", Some("a]")),
        (r"\<a", "<a", Some("<a")),
    ];
    check(&cases);
}

#[test]
fn translation_preserves_group_numbers() {
    let pattern = Pattern::new(r"(?i:{)(?P<1st>[\w-.]+)\b(})", BYTES_MAX).unwrap();
    let groups = pattern.captures("{a-b}").unwrap();
    assert_eq!([&groups[1], &groups[2]], ["a-b", "}"]);
}

#[test]
fn error_quotes_the_original_text() {
    let cases = [
        (r"[\w-.](", "missing closing )"),
        (r"{)", "unexpected )"),
        (r"[\w-.", "missing closing ]"),
        (r"[z-a]", "invalid character class range"),
        (r"{[[:letter:]]", "invalid character class range"),
        (r"[a-\d]", "invalid escape sequence"),
        (r"(a)\1", "invalid escape sequence"),
        (r"\x{110000}", "invalid escape sequence"),
        (r"\x+1", "invalid escape sequence"),
        (r"a\E", "invalid escape sequence"),
        (r"(?<=a)", "invalid or unsupported Perl syntax"),
        (r"(?i-)", "invalid or unsupported Perl syntax"),
        (r"(?x)a", "invalid or unsupported Perl syntax"),
        (r"(?P<a-b>c)", "invalid named capture"),
        (r"a|{2}", "missing argument to repetition operator"),
        (r"{a**", "invalid nested repetition operator"),
        (r"a{2,1}", "invalid repeat count"),
        (r"{a{1001}", "invalid repeat count"),
        (r"{(a{40}|b){40}", "invalid repeat count"),
        (r"{\p{Emoji}", "Unicode property value not found"),
        (r"{\pL{999}", "Compiled regex exceeds size limit of 262144 bytes"),
        (r"(a{999}){999}", "invalid repeat count"),
        (r"{((((((((a))))))))", "exceed the maximum number of nested parentheses/brackets (8)"),
    ];
    for (text, reason) in cases {
        let error = Pattern::with_depth_max(text, BYTES_MAX, 8).unwrap_err();
        assert_eq!(error.to_string(), format!("error parsing regexp: {reason}: `{text}`"));
    }
}

/// The test would take minutes if the time were quadratic.
#[test]
fn translation_is_linear() {
    for unit in ["[[:a]", "{1", r"\S", r"(?ims)\b(?-ims)\b", r"\Q.\E"] {
        let text = unit.repeat(100_000);
        assert!(go_syntax::translate(&text).unwrap().len() <= 8 * text.len(), "{unit}");
    }
    assert!(Pattern::new(&("(".repeat(100_000) + &")".repeat(100_000)), BYTES_MAX).is_err());
}
