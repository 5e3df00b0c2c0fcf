//! Tests which handlers of the agent's watches are repeated, and what a denied watch passes on.

use std::path::Path;

use crate::harness::{TestAgent, wait_until};

#[test]
fn a_failed_handler_is_repeated_unless_it_is_exempt() {
    let dir = tempfile::tempdir().unwrap();
    let watch = |name: &str, settings: &str, then: &str| {
        let log = dir.path().join(name);
        format!(r#"{{ {settings} args = ["sh", "-c", "echo >>{}; {then}"] }}"#, log.display())
    };
    let key = r#"type = "key" key = "a""#;
    let watches = [
        watch("repeated", key, "exit 1"),
        watch("succeeding", key, "exit 0"),
        watch("turned-off", &format!("{key} retry = false"), "exit 1"),
        watch("killed", &format!(r#"{key} timeout = "1s""#), "sleep 60"),
        watch("event", r#"type = "event""#, "exit 1"),
    ];
    let agent =
        TestAgent::dev().args(["-hcl", &format!("watches = [{}]", watches.join(","))]).start();
    // The third run begins after 3 s, when each of the others would have been repeated.
    wait_until("the handler has run three times", || {
        count_lines(&dir.path().join("repeated")) >= 3
    });
    for name in ["succeeding", "turned-off", "killed", "event"] {
        assert!(count_lines(&dir.path().join(name)) <= 1, "{name}");
    }
    agent.http_ok("PUT", "/v1/kv/a", "new");
    wait_until("a change runs it again", || count_lines(&dir.path().join("turned-off")) == 2);
}

#[test]
fn a_denied_prefix_is_not_passed_on_as_an_empty_list() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("inputs");
    let config = format!(
        r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "root" }} }}
        watches = [{{ type = "keyprefix" prefix = "app/" handler = "cat >>{}" }}]"#,
        log.display()
    );
    let agent = TestAgent::dev().args(["-hcl", &config]).start();
    agent.http_ok("PUT", "/v1/kv/app/color?token=root", "blue");
    agent.wait_for_line("the token may not read all keys");
    agent.http_ok("PUT", "/v1/agent/token/default?token=root", r#"{"Token": "root"}"#);
    wait_until("the handler has run", || count_lines(&log) > 0);
    let inputs = fs_err::read_to_string(&log).unwrap();
    assert!(inputs.starts_with(r#"[{"Key":"app/color""#), "{inputs}");
}

fn count_lines(path: &Path) -> usize {
    fs_err::read_to_string(path).unwrap_or_default().lines().count()
}
