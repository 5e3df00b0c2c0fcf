use super::*;

fn check(text: &str, expected: &str) {
    let actual = match parse_duration(text) {
        Ok(duration) => GoDuration(duration).to_string(),
        Err(error) => error.to_string(),
    };
    assert_eq!(actual, expected, "{text}");
}

#[test]
fn durations_parse_and_format_like_go() {
    check("10s", "10s");
    check("1m30s", "1m30s");
    check("90s", "1m30s");
    check("1.5h", "1h30m0s");
    check("100ms", "100ms");
    check("1500ms", "1.5s");
    check("0", "0s");
    check(".5s", "500ms");
    check("1us", "1µs");
}

#[test]
fn invalid_durations_suggest_a_fix() {
    check("", "a duration must not be empty; write `10s` or `1m30s`");
    check("10", "missing unit in duration `10`; write `10s` for seconds");
    check("10x", "unknown unit `x` in duration; valid units are ns, us, ms, s, m, h");
    check("s", "`s` is not a duration; write `10s` or `1m30s`");
    check("-1s", "a duration must not be negative");
    check(
        "99999999999999999999s",
        "`99999999999999999999s` is not a duration; write `10s` or `1m30s`",
    );
    check("9999999999999h", "the duration is too long");
}

#[test]
fn past_times_accept_days_and_timestamps() {
    for (text, expected) in [
        ("8h", Some("8h0m0s")),
        ("7d", Some("168h0m0s")),
        ("1.5d", Some("36h0m0s")),
        ("2d12h", Some("60h0m0s")),
        ("2026-11-23", Some("2026-11-23T00:00:00.000Z")),
        ("2026-11-23 16:12", Some("2026-11-23T16:12:00.000Z")),
        ("2026-11-23 16:12:50", Some("2026-11-23T16:12:50.000Z")),
        ("2026-11-23T16:12:50.25+01:00", Some("2026-11-23T15:12:50.250Z")),
        ("", None),
        ("7", None),
        ("d", None),
        ("1h2d", None),
        ("-1d", None),
        ("2026-13-01", None),
    ] {
        let parsed = text.parse::<PastTime>().ok().map(|time| time.to_string());
        assert_eq!(parsed.as_deref(), expected, "{text}");
    }
}
