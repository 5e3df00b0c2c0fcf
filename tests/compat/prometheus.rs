//! Checks the manual page `metrics` with `promtool`: its configuration is valid, its alerts
//! fire, and agents export the metrics that the alerts use.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use fs_err as fs;

use crate::harness::TestAgent;
use crate::transcript::repository_root;

#[test]
fn documented_config_is_valid_and_alerts_fire() {
    let [scrapes, rules] = documented_yaml_blocks()
        .try_into()
        .expect("the page has two YAML blocks: settings and alerts");
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("prometheus.yml"), scrapes).unwrap();
    fs::write(dir.path().join("rules.yml"), &rules).unwrap();
    let cases =
        fs::read_to_string(repository_root().join("tests/compat/prometheus/alerts.yml")).unwrap();
    fs::write(dir.path().join("alerts.yml"), &cases).unwrap();
    for args in [
        &["check", "config", "--syntax-only", "prometheus.yml"][..],
        &["check", "rules", "rules.yml"],
        &["test", "rules", "alerts.yml"],
    ] {
        let output = promtool_command(dir.path()).args(args).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{args:?}\n{text}");
    }
    let alerts = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: "));
    for alert in alerts {
        assert_eq!(cases.matches(&format!("alertname: {alert}")).count(), 2, "{alert}");
    }
}

#[test]
fn agent_exports_metrics_used_by_alerts() {
    let dir = tempfile::tempdir().unwrap();
    for args in ["tls ca create", "tls cert create -server"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
        let created = command.args(args.split(' ')).current_dir(dir.path()).output().unwrap();
        assert!(created.status.success(), "{args}");
    }
    let file = |name: &str| dir.path().join(name).display().to_string();
    let certificate = file("dc1-server-consul-0.pem");
    let key = file("dc1-server-consul-0-key.pem");
    let config = format!("cert_file = \"{certificate}\" key_file = \"{key}\"");
    let agent = TestAgent::dev().args(["-hcl", &config]).start();
    let text = agent.http_ok("GET", "/v1/agent/metrics?format=prometheus", "");
    let mut child = promtool_command(dir.path());
    let child = child.args(["check", "metrics"]).stdin(Stdio::piped());
    let mut child = child.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    // Exit code 3 reports metric names that break Prometheus conventions; those names come from
    // Consul.
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(matches!(output.status.code(), Some(0 | 3)), "{stderr}");
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let exported: BTreeSet<&str> = text.split(|c| !is_name_char(c)).collect();
    let [_, rules] = documented_yaml_blocks()
        .try_into()
        .expect("the page has two YAML blocks: settings and alerts");
    let referenced = rules.lines().filter_map(|line| line.trim().strip_prefix("expr: "));
    let referenced = referenced.flat_map(|expression| expression.split(|c| !is_name_char(c)));
    let referenced =
        referenced.filter(|word| word.starts_with("consul_") || word.starts_with("process_"));
    let missing: Vec<&str> = referenced.filter(|name| !exported.contains(name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

/// Returns the YAML code blocks of the manual page `metrics`.
fn documented_yaml_blocks() -> Vec<String> {
    let page = fs::read_to_string(repository_root().join("src/manual/metrics.md")).unwrap();
    let blocks = page.split("```yaml\n").skip(1).map(|block| block.split("```").next().unwrap());
    blocks.map(str::to_owned).collect()
}

/// Returns a command that runs `promtool` in `dir`, using the system's copy or the one unpacked in
/// `target`.
fn promtool_command(dir: &Path) -> Command {
    let prefixes = [PathBuf::from("/usr"), repository_root().join("target/prometheus/usr")];
    let found =
        prefixes.iter().map(|prefix| prefix.join("bin/promtool")).find(|path| path.is_file());
    let path =
        found.expect("`promtool` is missing: .ci/run unpacks the Debian package `prometheus`");
    let mut command = Command::new(path);
    command.current_dir(dir);
    command
}
