//! Tests that credentials supplied by operators and clients never appear in logs, metrics, debug
//! bundles, errors or the process list.

use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Output};

use fs_err as fs;
use lictor_base::util::terminal::is_terminal_control;

use crate::harness::{TestAgent, wait_until};

/// A configuration with the secret `HUNTER` in many places. `AGENT` is replaced with the address of
/// an API that fails these requests.
const CONFIG: &str = r#"
    node_meta { db_password = "HUNTER" proxy = "http://u:HUNTER@proxy:3128" }
    http_config { response_headers { X-Any = "HUNTER" } }
    ui_config { dashboard_url_templates { service = "https://u:HUNTER@grafana/?auth_token=HUNTER" } }
    checks = [
        { name = "url" http = "http://u:HUNTER@AGENT/v1/no?token=HUNTER" interval = "1s" status = "passing" },
        { name = "header" http = "http://AGENT/" header { X-Any = ["HUNTER\n"] } interval = "1s" status = "passing" },
        { name = "ttl" ttl = "1h" notes = "password=HUNTER" },
    ]
    watches = [
        { type = "nodes" handler_type = "http" http_handler_config { path = "http://u:HUNTER@AGENT/v1/HUNTER" } },
        { type = "services" handler = "echo cannot reach redis://:HUNTER@cache; exit 1" },
    ]
"#;

const REQUESTS: [(&str, &str); 4] = [
    (
        "PUT",
        "/v1/agent/check/warn/ttl?note=postgres%3A%2F%2Fu%3AHUNTER%40db+pass%3D%22a+HUNTER%22+%1B%C2%9B",
    ),
    ("PUT", "/v1/agent/maintenance?enable=true&reason=api_key%3DHUNTER"),
    ("GET", "/v1/catalog/service/secret=HUNTER?tag=a%22%5C%0A%1Bpass%3DHUNTER"),
    ("GET", "/v1/catalog/nodes?token=HUNTER&filter=Meta.password%3D%3D%22HUNTER%22"),
];

#[test]
fn agent_output_has_no_credentials_or_control_chars() {
    let other = TestAgent::dev().start();
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let config = CONFIG.replace("AGENT", &other.http.to_string());
    let agent = TestAgent::dev()
        .args(["-hcl", &config, "-log-level", "debug", "-log-file", &path("log")])
        .start();
    for (method, url) in REQUESTS {
        agent.http_ok(method, url, "");
    }
    for text in [
        "critical: check=url",
        "critical: check=header",
        "watch=nodes",
        "watch=services",
        "filter=",
    ] {
        agent.wait_for_line(text);
    }
    let address = format!("-http-addr={}", agent.http);
    let debug = run_lictor(&[
        "debug",
        &address,
        "-duration=0s",
        "-archive=false",
        "-output",
        &path("bundle"),
    ]);
    assert!(debug.status.success(), "{debug:?}");
    let metrics = agent.http_ok("GET", "/v1/agent/metrics?format=prometheus", "");
    assert!(metrics.contains(r#"tag="a\"\\\n\\u001bpass=<hidden>""#), "{metrics}");
    assert_sanitized("metrics", &metrics);
    agent.signal(nix::sys::signal::Signal::SIGTERM);
    assert_sanitized("standard output", &agent.wait().1);

    assert!(fs::read_to_string(path("log")).unwrap().contains("output=\"postgres://<hidden>@db"));
    assert!(
        fs::read_to_string(path("bundle/history.json")).unwrap().contains("postgres://<hidden>@db")
    );
    let bundle = fs::read_dir(path("bundle")).unwrap().map(|file| file.unwrap().path());
    for file in bundle.chain([path("log").into()]) {
        let name = file.display().to_string();
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o007, 0, "{name}");
        assert_sanitized(&name, &fs::read_to_string(file).unwrap());
    }
}

#[test]
fn secrets_in_flags_leave_the_process_list_and_reach_no_script() {
    let directory = tempfile::tempdir().unwrap();
    let key = "SFVOVEVSSFVOVEVSSFVOVA==";
    let inherited = directory.path().join("inherited");
    let script = directory.path().join("script");
    let commands = format!(
        "exec >{0}.tmp; env; for fd in 3 4 5 6 7 8 9; do [ ! -f /dev/fd/$fd ] || cat /dev/fd/$fd; done; mv {0}.tmp {0}",
        inherited.display()
    );
    fs::write(&script, commands).unwrap();
    let watch =
        format!(r#"watches = [{{ type = "nodes" args = ["sh", "{}"] }}]"#, script.display());
    let config = directory.path().join("watch.hcl");
    fs::write(&config, watch).unwrap();
    let acl = r#"acl { enabled = true default_policy = "deny" tokens { initial_management = "HUNTER" } }"#;
    let agent = TestAgent::dev()
        .args(["-encrypt", key, &format!("--hcl={acl}"), "-config-file"])
        .args([&config])
        .start();

    let command_line = fs::read_to_string(format!("/proc/{}/cmdline", agent.pid())).unwrap();
    let command_line = command_line.replace('\0', " ");
    assert!(command_line.contains(" agent -dev -node n1 "), "{command_line}");
    assert!(command_line.contains(" -encrypt <hidden> -hcl=<hidden> "), "{command_line}");
    wait_until("the watch handler's output", || inherited.exists());
    let inherited = String::from_utf8_lossy(&fs::read(inherited).unwrap()).into_owned();
    for text in [command_line, inherited] {
        assert!(!text.contains(key) && !text.contains("HUNTER"), "{text}");
    }

    // A reload that had lost the flags would report their settings as changed.
    agent.http_ok("PUT", "/v1/agent/reload?token=HUNTER", "");
    assert!(!agent.wait_for_line("configuration reloaded").contains("settings="));
    assert!(agent.http_ok("GET", "/v1/operator/keyring?token=HUNTER", "").contains(key));
    assert_eq!(agent.http("GET", "/v1/operator/keyring", b"").0, 403);
}

#[test]
fn error_redacts_password_in_http_addr() {
    // Neither address can be parsed, so no connection is attempted.
    for address in ["http://u:HUNTER@localhost:port", "ftp://u:HUNTER@localhost"] {
        let error =
            String::from_utf8(run_lictor(&["members", "-http-addr", address]).stderr).unwrap();
        assert!(error.contains("://<hidden>@localhost"), "{error}");
        assert_sanitized("the error", &error);
    }
}

fn run_lictor(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_lictor")).args(arguments).output().unwrap()
}

fn assert_sanitized(name: &str, text: &str) {
    for line in text.split('\n') {
        assert!(
            !line.contains("HUNTER") && !line.contains(is_terminal_control),
            "{name}: {line:?}"
        );
    }
}

#[test]
fn recursive_deletes_are_logged_with_the_accessor_instead_of_the_secret() {
    let config = r#"acl { enabled = true tokens { initial_management = "HUNTER" } }"#;
    let agent = TestAgent::dev().args(["-log-level", "info", "-hcl", config]).start();
    let token = agent.http_ok("GET", "/v1/acl/token/self?token=HUNTER", "");
    let token: serde_json::Value = serde_json::from_str(&token).unwrap();
    for (method, path, body) in [
        ("DELETE", "/v1/kv/shop/?recurse&token=HUNTER", ""),
        ("PUT", "/v1/txn?token=HUNTER", r#"[{"KV": {"Verb": "delete-tree", "Key": "shop/"}}]"#),
    ] {
        agent.http_ok("PUT", "/v1/kv/shop/a", "");
        agent.http_ok("PUT", "/v1/kv/shop/b", "");
        agent.http_ok(method, path, body);
        let line = agent.wait_for_line("deleted all keys with a prefix");
        let parts = ["shop/", "keys=2", token["AccessorID"].as_str().unwrap(), "HUNTER"];
        assert_eq!(parts.map(|part| line.contains(part)), [true, true, true, false], "{line}");
    }
}
