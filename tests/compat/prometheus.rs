//! The page `monitoring` × Prometheus' own checker: its settings are valid, its alerts fire, and agents have the numbers
//! that they ask for.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use fs_err as fs;

use crate::harness::Agent;
use crate::transcript::repository;

#[test]
fn prometheus_takes_the_settings_of_the_manual_and_the_alerts_fire() {
    let [scrapes, rules] = blocks().try_into().expect("the page shows settings and alerts");
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("prometheus.yml"), scrapes).unwrap();
    fs::write(folder.path().join("rules.yml"), &rules).unwrap();
    let cases =
        fs::read_to_string(repository().join("tests/compat/prometheus/alerts.yml")).unwrap();
    fs::write(folder.path().join("alerts.yml"), &cases).unwrap();
    for words in [
        &["check", "config", "--syntax-only", "prometheus.yml"][..],
        &["check", "rules", "rules.yml"],
        &["test", "rules", "alerts.yml"],
    ] {
        let checked = promtool(folder.path()).args(words).output().unwrap();
        let text = String::from_utf8_lossy(&[checked.stdout, checked.stderr].concat()).into_owned();
        assert!(checked.status.success(), "{words:?}\n{text}");
    }
    let alerts = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: "));
    for alert in alerts {
        assert_eq!(cases.matches(&format!("alertname: {alert}")).count(), 2, "{alert}");
    }
}

#[test]
fn agents_have_the_numbers_that_the_alerts_ask_for() {
    let folder = tempfile::tempdir().unwrap();
    for words in ["tls ca create", "tls cert create -server"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
        let made = command.args(words.split(' ')).current_dir(folder.path()).output().unwrap();
        assert!(made.status.success(), "{words}");
    }
    let file = |name: &str| folder.path().join(name).display().to_string();
    let (certificate, key) = (file("dc1-server-consul-0.pem"), file("dc1-server-consul-0-key.pem"));
    let config = format!("cert_file = \"{certificate}\" key_file = \"{key}\"");
    let agent = Agent::dev().args(["-hcl", &config]).start();
    let text = agent.must("GET", "/v1/agent/metrics?format=prometheus", "");
    let mut checking = promtool(folder.path());
    let checking = checking.args(["check", "metrics"]).stdin(Stdio::piped());
    let mut checking = checking.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    checking.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    let checked = checking.wait_with_output().unwrap();
    // 3 stands for names that Prometheus would have chosen otherwise: they are Consul's.
    let said = String::from_utf8_lossy(&checked.stderr).into_owned();
    assert!(matches!(checked.status.code(), Some(0 | 3)), "{said}");
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let known: BTreeSet<&str> = text.split(|c| !is_part(c)).collect();
    let [_, rules] = blocks().try_into().expect("the page shows settings and alerts");
    let asked = rules.lines().filter_map(|line| line.trim().strip_prefix("expr: "));
    let asked = asked.flat_map(|expression| expression.split(|c| !is_part(c)));
    let asked = asked.filter(|word| word.starts_with("consul_") || word.starts_with("process_"));
    let missing: Vec<&str> = asked.filter(|name| !known.contains(name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

/// The settings that the page shows.
fn blocks() -> Vec<String> {
    let page = fs::read_to_string(repository().join("src/manual/monitoring.md")).unwrap();
    let blocks = page.split("```yaml\n").skip(1).map(|block| block.split("```").next().unwrap());
    blocks.map(str::to_owned).collect()
}

/// Prometheus' checker, installed or unpacked.
fn promtool(folder: &Path) -> Command {
    let places = [PathBuf::from("/usr"), repository().join("target/prometheus/usr")];
    let found = places.iter().map(|place| place.join("bin/promtool")).find(|path| path.is_file());
    let path =
        found.expect("`promtool` is not here: .ci/run unpacks Debian's package `prometheus`");
    let mut command = Command::new(path);
    command.current_dir(folder);
    command
}
