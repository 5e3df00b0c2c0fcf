//! Changes each setting in turn and checks that a reload reports it as the manual documents.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::process::Command;

use fs_err as fs;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::harness::{TestAgent, wait_until};
use crate::transcript::repository_root;

#[test]
fn reload_applies_settings_documented_as_reloadable() {
    let page = fs::read_to_string(repository_root().join("src/manual/configuration.md")).unwrap();
    let rows: BTreeMap<&str, [&str; 3]> = page.lines().filter_map(parse_settings_row).collect();
    assert!(90 < rows.len(), "{rows:?}");
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.hcl");
    // Each configuration registers a unique service, whose log line marks the start of that reload.
    let write = |text: &str, marker: &str| {
        fs::write(&file, format!("service {{ name = \"{marker}\" }}\n{text}\n")).unwrap();
    };
    write("", "start");
    let agent = TestAgent::dev().args(["-config-dir"]).args([dir.path()]).start();
    let mut errors = String::new();
    let tried: Vec<_> = rows.iter().filter(|(key, _)| !SKIPPED_SETTINGS.contains(key)).collect();
    for (number, (key, [value_type, default, _])) in tried.iter().enumerate() {
        write(
            &format_hcl_setting(key, &sample_value(key, value_type, default)),
            &format!("try-{number}-"),
        );
        let (status, body) = agent.http("PUT", "/v1/agent/reload", b"");
        if status != 200 {
            writeln!(errors, "`{key}`: {}", String::from_utf8_lossy(&body)).unwrap();
        }
        write("", &format!("after-{number}-"));
        agent.http_ok("PUT", "/v1/agent/reload", "");
    }
    agent.signal(Signal::SIGTERM);
    let (_, log) = agent.wait();
    for (number, (key, [_, _, reload])) in tried.iter().enumerate() {
        let (_, rest) = log
            .split_once(&format!("service=try-{number}-"))
            .expect("the marker service is registered");
        let (reload_log, _) =
            rest.split_once("configuration reloaded").expect("the reload is logged");
        let needs_restart = reload_log.contains("takes effect at the next start");
        if needs_restart != (*reload == "no") {
            writeln!(
                errors,
                "`{key}`: documented as reloadable = {reload}, but the agent disagrees"
            )
            .unwrap();
        }
    }
    assert!(errors.is_empty(), "\n{errors}");
}

#[test]
fn every_supported_key_that_consul_reloads_is_reloadable() {
    let page = fs::read_to_string(repository_root().join("src/manual/configuration.md")).unwrap();
    for prefix in RELOADED_BY_CONSUL.split_whitespace() {
        let rows =
            page.lines().filter_map(parse_settings_row).filter(|(key, _)| key.starts_with(prefix));
        let columns: Vec<_> = rows.map(|(key, [.., reload])| (key, reload)).collect();
        assert!(
            !columns.is_empty() && columns.iter().all(|it| it.1 == "yes"),
            "{prefix}: {columns:?}"
        );
    }
}

#[test]
fn reloaded_settings_take_effect() {
    let dir = tempfile::tempdir().unwrap();
    let settings = r#"acl { enabled = true default_policy = "deny" tokens { master = "root" } }
        check { name = "c" ttl = "1h" }"#;
    let agent = TestAgent::dev().args(["-hcl", settings, "-config-dir"]).args([dir.path()]).start();
    let checks = "/v1/agent/checks?token=root";
    let overview = "/v1/internal/ui/overview?token=root";
    // Each setting makes the text appear in the response, or disappear from it.
    for (key, value, path, text) in [
        ("node_meta.rack", r#""r7""#, "/v1/catalog/nodes?token=root", "r7"),
        ("discard_check_output", "true", checks, "all is well"),
        (
            "telemetry.prefix_filter",
            r#"["-consul.runtime"]"#,
            "/v1/agent/metrics?token=root",
            "consul.runtime",
        ),
        ("ui_config.dashboard_url_templates.service", r#""https://graphs.test""#, "/ui/", "graphs"),
        ("acl.tokens.default", r#""root""#, "/v1/catalog/nodes", "n1"),
        ("acl_token", r#""root""#, "/v1/catalog/nodes", "n1"),
        ("acl.tokens.agent_recovery", r#""spare""#, "/v1/agent/self?token=spare", "NodeName"),
        ("acl.tokens.dns", r#""revoked""#, overview, "`acl.tokens.dns` is unknown"),
        ("acl.tokens.agent", r#""revoked""#, overview, "`acl.tokens.agent` is unknown"),
    ] {
        let has_text = || {
            agent.http_ok("PUT", "/v1/agent/check/pass/c?token=root&note=all+is+well", "");
            String::from_utf8_lossy(&agent.http("GET", path, b"").1).contains(text)
        };
        let before = has_text();
        for (setting, expected) in
            [(format_hcl_setting(key, value), !before), (String::new(), before)]
        {
            fs::write(dir.path().join("a.hcl"), &setting).unwrap();
            agent.http_ok("PUT", "/v1/agent/reload?token=root", "");
            wait_until(&format!("`{key}` follows `{setting}`"), || has_text() == expected);
        }
    }
}

#[test]
fn token_from_the_api_stays_until_another_is_configured() {
    let dir = tempfile::tempdir().unwrap();
    let data = tempfile::tempdir().unwrap();
    let acl = r#"acl { enabled = true default_policy = "deny" enable_token_persistence = true tokens { master = "root" } }"#;
    let configure = |token| {
        fs::write(dir.path().join("a.hcl"), format!("acl_agent_master_token = {token:?}")).unwrap();
    };
    let start = || {
        TestAgent::server(data.path()).args(["-hcl", acl, "-config-dir"]).args([dir.path()]).start()
    };
    configure("old");
    let agent = start();
    agent.http_ok("PUT", "/v1/agent/token/agent_recovery?token=root", r#"{"Token": "api"}"#);
    for (configured, in_use) in [("old", "api"), ("", "api"), ("new", "new")] {
        configure(configured);
        agent.http_ok("PUT", "/v1/agent/reload?token=root", "");
        agent.http_ok("GET", &format!("/v1/agent/self?token={in_use}"), "");
    }
    agent.kill();
    start().http_ok("GET", "/v1/agent/self?token=new", "");
}

#[test]
fn client_agent_keeps_its_token_until_a_server_resolves_the_new_one() {
    let dir = tempfile::tempdir().unwrap();
    let acl = r#"acl { enabled = true default_policy = "deny" tokens { master = "root" agent = "root" } }"#;
    let configure =
        |token| fs::write(dir.path().join("a.hcl"), format!("acl_token = {token:?}")).unwrap();
    configure("root");
    let server = TestAgent::dev().args(["-hcl", acl, "-config-dir"]).args([dir.path()]).start();
    let client =
        server.client_agent("c1").args(["-hcl", acl, "-config-dir"]).args([dir.path()]).start();
    let status = || client.http("GET", "/v1/agent/self", b"").0;
    wait_until("the first token is cached", || status() == 200);
    server.suspend();
    configure("other");
    client.http_ok("PUT", "/v1/agent/reload", "");
    assert_eq!(status(), 200);
    server.signal(Signal::SIGCONT);
    wait_until("the second token is in use", || status() == 403);
}

#[test]
fn pending_restart_and_ignored_file_are_notices() {
    let dir = tempfile::tempdir().unwrap();
    let agent = TestAgent::dev().args(["-config-dir"]).args([dir.path()]).start();
    for name in ["a.hcl", "web.yaml", "ca.pem"] {
        fs::write(dir.path().join(name), "disable_coordinates = true").unwrap();
    }
    agent.http_ok("PUT", "/v1/agent/reload", "");
    let mut status = Command::new(env!("CARGO_BIN_EXE_lictor"));
    let output =
        status.args(["status", "-check", "-http-addr", &agent.http.to_string()]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}");
    assert_eq!(
        ["restart: disable_coordinates", "web.yaml", "ca.pem"].map(|it| text.contains(it)),
        [true, true, false],
        "{text}"
    );
}

#[test]
fn reload_reports_a_pending_restart_every_time() {
    let dir = tempfile::tempdir().unwrap();
    let agent = TestAgent::dev().args(["-config-dir"]).args([dir.path()]).start();
    let text = r#"service { name = "web" }
        acl { tokens { master = "hunter2" config_file_service_registration = "hunter2" } }"#;
    fs::write(dir.path().join("a.hcl"), text).unwrap();
    let reload = || -> Value {
        serde_json::from_str(&agent.http_ok("PUT", "/v1/agent/reload?changes", "")).unwrap()
    };
    let token = |name: &str, needs_restart: bool| {
        let item = format!("setting acl.tokens.{name}");
        json!({"Sign": "~", "Item": item, "Details": ["differs"], "NeedsRestart": needs_restart})
    };
    let web = json!({"Sign": "+", "Item": "service web", "Details": [], "NeedsRestart": false});
    let applied = token("config_file_service_registration", false);
    assert_eq!(reload(), json!([web, applied, token("master", true)]));
    assert_eq!(reload(), json!([token("master", true)]));
    assert_eq!(agent.http_ok("PUT", "/v1/agent/reload", ""), "");
}

#[test]
fn reload_that_acls_deny_falls_back_to_sighup_under_systemd() {
    let acl = r#"acl { enabled = true default_policy = "deny" }"#;
    let agent = TestAgent::dev().args(["-hcl", acl]).start();
    let mut reload = Command::new(env!("CARGO_BIN_EXE_lictor"));
    reload.args(["reload", "-http-addr", &agent.http.to_string()]).env_remove("MAINPID");
    assert_eq!(reload.output().unwrap().status.code(), Some(1));
    assert!(reload.env("MAINPID", agent.pid().to_string()).output().unwrap().status.success());
    agent.wait_for_line("configuration reloaded");
}

#[test]
fn check_moves_between_services_that_have_their_own_tokens() {
    let dir = tempfile::tempdir().unwrap();
    let acl = r#"acl { enabled = true default_policy = "deny"
        tokens { initial_management = "root" agent = "root" } }"#;
    let agent = TestAgent::dev().args(["-hcl", acl, "-config-dir"]).args([dir.path()]).start();
    let tokens = ["a", "b"].map(|name| {
        let body = json!({ "ServiceIdentities": [{ "ServiceName": name }] }).to_string();
        let token = agent.http_ok("PUT", "/v1/acl/token?token=root", &body);
        (name, serde_json::from_str::<Value>(&token).unwrap()["SecretID"].clone())
    });
    for owner in ["a", "b"] {
        let services = tokens.clone().map(|(name, token)| {
            let checks =
                if name == owner { json!([{ "id": "health", "ttl": "1h" }]) } else { json!([]) };
            json!({ "name": name, "token": token, "checks": checks })
        });
        fs::write(dir.path().join("a.json"), json!({ "services": services }).to_string()).unwrap();
        agent.http_ok("PUT", "/v1/agent/reload?token=root", "");
        let path = format!("/v1/health/checks/{owner}?token=root");
        wait_until(&format!("{owner} has the check"), || {
            agent.http_ok("GET", &path, "").contains("health")
        });
    }
}

#[test]
fn new_id_of_a_primary_causes_no_failover() {
    let dir = tempfile::tempdir().unwrap();
    let agent = TestAgent::dev().args(["-config-dir"]).args([dir.path()]).start();
    for id in ["old", "new"] {
        let standby = json!({"id": "standby", "name": "db", "priority": 2});
        let primary = json!({"id": id, "name": "db", "failback": false, "check": {"ttl": "1h"}});
        fs::write(dir.path().join("a.json"), json!({"services": [primary, standby]}).to_string())
            .unwrap();
        agent.http_ok("PUT", "/v1/agent/reload", "");
        agent.http_ok("PUT", &format!("/v1/agent/check/pass/service:{id}"), "");
        wait_until("the primary passes", || {
            agent
                .http_ok("GET", "/v1/health/service/db?passing", "")
                .contains(&format!("service:{id}"))
        });
    }
}

#[test]
fn reload_reports_a_rejected_zone_until_it_is_fixed() {
    let dir = tempfile::tempdir().unwrap();
    let zones = tempfile::tempdir().unwrap();
    let file = zones.path().join("example.test.zone");
    let valid = "$TTL 60\n@ SOA ns host 1 60 60 60 60\n@ NS ns\nns A 10.0.0.1\n";
    fs::write(&file, valid).unwrap();
    let config = format!("zones_dir = \"{}\"", zones.path().display());
    fs::write(dir.path().join("a.hcl"), config).unwrap();
    let agent = TestAgent::dev().args(["-config-dir"]).args([dir.path()]).start();
    let reload = || -> Value {
        serde_json::from_str(&agent.http_ok("PUT", "/v1/agent/reload?changes", "")).unwrap()
    };
    fs::write(&file, format!("{valid}bad line here\n")).unwrap();
    let error = format!("{}:5:5: unknown type `line`", file.display());
    let rejected =
        json!({"Sign": "!", "Item": "rejected zone", "Details": [error], "NeedsRestart": false});
    assert_eq!(reload(), json!([rejected]));
    fs::write(&file, valid).unwrap();
    assert_eq!(reload(), json!([]));
}

/// Parses a row of the manual's settings table into the key and its type, default and reload
/// columns.
fn parse_settings_row(line: &str) -> Option<(&str, [&str; 3])> {
    let cells: Vec<&str> = line.strip_prefix("| `")?.split(" | ").collect();
    let [key, value_type, default, reload, _] = cells[..] else { return None };
    matches!(reload, "yes" | "no")
        .then(|| (key.trim_end_matches('`'), [value_type, default, reload]))
}

/// Formats a dotted `key` and its value as nested HCL blocks.
fn format_hcl_setting(key: &str, value: &str) -> String {
    let mut parts: Vec<&str> = key.split('.').collect();
    let last = parts.pop().unwrap();
    let (open, close): (String, String) =
        parts.iter().map(|part| (format!("{part} {{ "), " }")).unzip();
    format!("{open}{last} = {value}{close}")
}

/// Returns an HCL value for the setting that differs from its default.
fn sample_value(key: &str, value_type: &str, default: &str) -> String {
    if let Some((_, value)) = SAMPLE_VALUES.iter().find(|(name, _)| *name == key) {
        return (*value).to_owned();
    }
    match value_type {
        // A default that applies "on servers" is the opposite of the default with `-dev`.
        "boolean" if default == "`false`" || default.ends_with("on servers") => "true".to_owned(),
        "boolean" => "false".to_owned(),
        "number" => {
            let digits = default.split(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
            (digits.parse::<u64>().unwrap_or(0) + 1).to_string()
        }
        "duration" => "\"7s\"".to_owned(),
        "list" => "[\"10.0.0.0/8\"]".to_owned(),
        "map" => "{ a = \"b\" }".to_owned(),
        _ => "\"other\"".to_owned(),
    }
}

/// The prefixes of the supported keys that Consul reloads. Its manual also lists the HTTP address,
/// but Consul keeps listening on the old one.
const RELOADED_BY_CONSUL: &str = "
    acl.tokens.agent acl.tokens.config_file acl.tokens.default acl.tokens.dns acl.tokens.replication
    checks services watches node_meta discard_check_output log_level telemetry.prefix_filter
    ca_file ca_path cert_file key_file verify_ tls_ dns_config. recursors
    limits.http_max_conns_per_client limits.rpc_max_conns_per_client limits.request_limits.
    performance.raft_multiplier ui_config.dashboard_url_templates";

/// Settings that the test agent sets with flags, that it needs in order to run, or that have no
/// effect on their own.
const SKIPPED_SETTINGS: &[&str] = &[
    "addresses.https",
    "bootstrap",
    "bootstrap_expect",
    "check",
    "checks",
    "data_dir",
    "init",
    "join_token",
    "join_token_file",
    "node_name",
    "ports.dns",
    "ports.http",
    "ports.https",
    "ports.serf_lan",
    "ports.serf_wan",
    "ports.server",
    "run_without_protection",
    "server",
    "service",
    "services",
];

/// Expands to the quoted path of a file in `tests/fixtures/tls`.
macro_rules! pem {
    ($name:literal) => {
        concat!("\"", env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tls/", $name, "\"")
    };
}

/// Expands to `true` followed by the certificate settings that a `verify_*` setting requires.
macro_rules! with_tls {
    () => {
        concat!(
            "true ca_file = ",
            pem!("consul-agent-ca.pem"),
            " cert_file = ",
            pem!("probe.example.pem"),
            " key_file = ",
            pem!("probe.example.key"),
        )
    };
}

/// Sample values for the settings that need a specific format.
const SAMPLE_VALUES: &[(&str, &str)] = &[
    ("http_config.allowed_hosts", "[\"api.example\"]"),
    ("ca_file", pem!("consul-agent-ca.pem")),
    ("dns_config.prefer", "{ a = \"node\" }"),
    ("dns_config.fail_open", "{ a = 0 }"),
    ("locality.zone", "\"eu-a\" region = \"eu\""),
    ("certificate_ttl", "\"1h\""),
    ("ca_path", "\"\""),
    ("containers.host", "\"unix:///nonexistent\""),
    ("containers.address", "\"internal\""),
    ("containers.network", "\"n\" address = \"internal\""),
    ("cert_file", concat!(pem!("probe.example.pem"), " key_file = ", pem!("probe.example.key"))),
    ("key_file", concat!(pem!("probe.example.key"), " cert_file = ", pem!("probe.example.pem"))),
    ("verify_incoming", with_tls!()),
    ("verify_incoming_rpc", with_tls!()),
    ("verify_incoming_https", with_tls!()),
    ("verify_outgoing", with_tls!()),
    ("verify_server_hostname", with_tls!()),
    ("tls_min_version", "\"tls13\""),
    ("tls_cipher_suites", "\"TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256\""),
    ("encrypt", "\"a2tra2tra2tra2tra2tra2tra2tra2tra2tra2tra2s=\""),
    ("encrypt_verify_incoming", "false encrypt = \"a2tra2tra2tra2tra2tra2tra2tra2tra2tra2tra2s=\""),
    ("encrypt_verify_outgoing", "false encrypt = \"a2tra2tra2tra2tra2tra2tra2tra2tra2tra2tra2s=\""),
    ("disable_keyring_file", "true encrypt = \"a2tra2tra2tra2tra2tra2tra2tra2tra2tra2tra2s=\""),
    ("start_join", "[\"127.0.0.2:1\"]"),
    ("retry_join", "[\"127.0.0.2:1\"]"),
    ("start_join_wan", "[\"127.0.0.2:1\"]"),
    ("retry_join_wan", "[\"127.0.0.2:1\"]"),
    ("reconnect_timeout_wan", "\"9h\""),
    ("serf_wan", "\"127.0.0.2\""),
    ("reconnect_timeout", "\"9h\""),
    ("performance.rpc_hold_timeout", "\"9s\""),
    ("addresses.dns", "\"127.0.0.2\""),
    ("addresses.http", "\"127.0.0.2\""),
    ("advertise_addr", "\"127.0.0.2\""),
    ("advertise_addr_ipv4", "\"127.0.0.2\""),
    ("advertise_addr_ipv6", "\"::1\""),
    ("advertise_addr_wan", "\"127.0.0.2\""),
    ("advertise_addr_wan_ipv4", "\"127.0.0.2\""),
    ("advertise_addr_wan_ipv6", "\"::1\""),
    ("bind_addr", "\"127.0.0.2\""),
    ("client_addr", "\"127.0.0.2\""),
    ("default_query_time", "\"7s\""),
    ("dns_config.allow_clients", "[\"127.0.0.0/8\"]"),
    ("dns_config.answers", "{ a = 2 }"),
    ("dns_config.browsing_meta", "[\"path\"]"),
    ("dns_config.enable_truncate", "true"),
    ("dns_config.forward_zones", "{ test = [\"127.0.0.2\"] }"),
    ("dns_config.max_udp_size", "1232"),
    ("dns_config.recursor_strategy", "\"random\""),
    ("dns_config.service_ttl", "{ a = \"7s\" }"),
    ("dns_keys", "{ k { secret = \"a2tra2tra2tra2tra2tr\" } }"),
    ("dns_secondaries", "{ \"127.0.0.2\" {} }"),
    ("dns_signing", concat!("{ test { key_file = ", pem!("probe.example.key"), " } }")),
    ("dns_zones", "{ test {} }"),
    ("http_config.allow_write_http_from", "[\"127.0.0.0/8\"]"),
    ("http_config.kv_fallback_prefixes", "[\"app/\"]"),
    ("http_config.block_endpoints", "[\"/v1/kv/\"]"),
    ("external_checks.allowed_networks", "[\"127.0.0.2/32\"]"),
    ("kubernetes", "{ a { server = \"http://127.0.0.2:1\" } }"),
    ("log_level", "\"info\""),
    ("max_query_time", "\"400s\""),
    ("node_id", "\"adf4238a-882b-9ddc-4a9d-5b6758e4159e\""),
    ("recursor", "\"127.0.0.2\""),
    ("recursors", "[\"127.0.0.2\"]"),
    ("skip_leave_on_interrupt", "false"),
    ("syslog_facility", "\"daemon\""),
    ("tagged_addresses", "{ lan = \"127.0.0.2\" }"),
    ("telemetry.prefix_filter", "[\"-a\"]"),
    ("telemetry.prometheus_retention_time", "\"0s\""),
    ("unix_sockets.group", "\"1\""),
    ("unix_sockets.mode", "\"0660\""),
    ("unix_sockets.user", "\"1\""),
    ("ui_config.dashboard_url_templates", "{ service = \"https://example.com\" }"),
    ("watches", "[{ type = \"nodes\" args = [\"true\"] }]"),
    ("zones_dir", "\"zones\""),
];

#[test]
fn reload_and_its_preview_print_the_warnings_of_validate() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    let agent = TestAgent::dev().args(["-config-dir", path]).start();
    let twice = r#"{"service": {"name": "web"}, "service": {"name": "api"}}"#;
    fs_err::write(dir.path().join("site.json"), twice).unwrap();
    fs_err::write(dir.path().join("db"), "{}").unwrap();
    let warnings = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
        command.args(arguments).env_clear().env("CONSUL_HTTP_ADDR", agent.http.to_string());
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    let expected = warnings(&["validate", path]);
    assert_eq!(expected.lines().count(), 2, "{expected}");
    assert_eq!(warnings(&["reload", "-dry-run"]), expected);
    assert_eq!(warnings(&["reload"]), expected);
    assert_eq!(agent.http_ok("PUT", "/v1/agent/reload?changes", "").trim(), "[]");
}
