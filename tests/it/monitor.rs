//! Tests that `lictor monitor` shows a log line for each operator action, with what changed and the
//! source of the change.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use fs_err as fs;

use crate::harness::{TestAgent, wait_until};

/// A running `lictor monitor` process and its output lines.
struct LogMonitor {
    child: Child,
    lines: Receiver<String>,
}

impl LogMonitor {
    /// Starts `lictor monitor` and waits until it is streaming the log.
    fn start(agent: &TestAgent) -> Self {
        let mut child = Command::new(env!("CARGO_BIN_EXE_lictor"))
            .args(["monitor", "-http-addr", &agent.http.to_string()])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                let _ = sender.send(line);
            }
        });
        // Trigger reloads until any line appears, which shows that the stream has started.
        wait_until("the monitor prints a line", || {
            let has_line = lines.try_recv().is_ok();
            if !has_line {
                agent.http_ok("PUT", "/v1/agent/reload", "");
            }
            has_line
        });
        Self { child, lines }
    }

    /// Waits for a log line that equals `expected` after its timestamp.
    fn expect_line(&self, expected: &str) {
        let mut skipped = Vec::new();
        while let Ok(line) = self.lines.recv_timeout(LINE_TIMEOUT) {
            let (_, text) = line.split_once(' ').unwrap_or_default();
            if text == expected {
                return;
            }
            skipped.push(line);
        }
        panic!("the log does not contain `{expected}`:\n{}", skipped.join("\n"));
    }
}

impl Drop for LogMonitor {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn monitor_logs_each_operator_action() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("filed.json");
    fs::write(&file, r#"{"service":{"name":"filed","port":1}}"#).unwrap();
    let agent = TestAgent::dev().args(["-config-dir"]).args([dir.path()]).start();
    let log = LogMonitor::start(&agent);
    let put = |path: &str, body: &str| agent.http_ok("PUT", path, body);

    let web = r#"{"Name":"web","ID":"web-1","Port":80,"Check":{"CheckID":"alive","TTL":"1h"}}"#;
    put("/v1/agent/service/register", web);
    log.expect_line(
        "[INFO]  agent: Registered service: service=web-1 name=web port=80 checks=1 by=api",
    );
    log.expect_line("[INFO]  agent: Synced service: service=web-1");
    // A newline in a check's output must not be able to forge a log line.
    put("/v1/agent/check/fail/alive?note=%22no%22%20room%0A2026-01-01T00:00:00Z%20[INFO]", "");
    log.expect_line(
        r#"[WARN]  agent: Check is now critical: check=alive service=web-1 status=critical output="\"no\" room""#,
    );
    put("/v1/agent/check/pass/alive", "");
    log.expect_line(
        "[INFO]  agent: Check is now passing: check=alive service=web-1 status=passing was=critical",
    );

    put("/v1/agent/service/maintenance/web-1?enable=true&reason=new%20disk", "");
    log.expect_line(
        r#"[INFO]  agent: Service entered maintenance mode: service=web-1 reason="new disk""#,
    );
    put("/v1/agent/service/maintenance/web-1?enable=false", "");
    log.expect_line("[INFO]  agent: Service left maintenance mode: service=web-1");

    let changed = r#"{"service":{"name":"filed","port":2},"dns_config":{"only_passing":true}}"#;
    fs::write(&file, changed).unwrap();
    put("/v1/agent/reload", "");
    log.expect_line("[INFO]  agent: Changed service: service=filed changed=port by=file");
    log.expect_line(
        "[INFO]  agent: configuration reloaded: services_added=0 services_changed=1 services_removed=0 \
         settings=dns_config.only_passing",
    );

    put(
        "/v1/catalog/register",
        r#"{"Node":"ext","Address":"192.0.2.1","Service":{"Service":"db"}}"#,
    );
    log.expect_line("[INFO]  agent.server: Registered node: node=ext address=192.0.2.1 by=catalog");
    log.expect_line(
        "[INFO]  agent.server: Registered service: service=db name=db port=0 node=ext by=catalog",
    );

    put("/v1/agent/service/deregister/web-1", "");
    log.expect_line("[INFO]  agent: Removed service: service=web-1 by=api");
    log.expect_line("[INFO]  agent: Deregistered service: service=web-1");
}

#[test]
fn server_warns_about_invalid_host_name_in_the_catalog() {
    let agent = TestAgent::dev().args(["-log-level", "info"]).start();
    let body = r#"{"Node":"external","Address":"192.0.2.1","Service":{"Service":"web "}}"#;
    agent.http_ok("PUT", "/v1/catalog/register", body);
    agent.wait_for_line("service `web ` is not a valid host name");
}

/// How long to wait for the next log line. Only a hanging test reaches this timeout.
const LINE_TIMEOUT: Duration = Duration::from_secs(60);
