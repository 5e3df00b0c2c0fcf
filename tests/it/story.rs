//! What `lictor monitor` shows of an operator's day: each step is a line that says what happened, and who did it.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use fs_err as fs;

use crate::harness::{Agent, wait_until};

/// A client that watches an agent's log.
struct Monitor {
    child: Child,
    lines: Receiver<String>,
}

impl Monitor {
    /// Returns once it watches.
    fn start(agent: &Agent) -> Self {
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
        // Whatever it shows first, it has begun.
        wait_until("the monitor prints a line", || {
            let has_line = lines.try_recv().is_ok();
            if !has_line {
                agent.must("PUT", "/v1/agent/reload", "");
            }
            has_line
        });
        Self { child, lines }
    }

    /// Waits for a line that is this one behind its time.
    fn expect(&self, expected: &str) {
        let mut skipped = Vec::new();
        while let Ok(line) = self.lines.recv_timeout(HANG) {
            let (_, text) = line.split_once(' ').unwrap_or_default();
            if text == expected {
                return;
            }
            skipped.push(line);
        }
        panic!("the log does not say `{expected}`, but:\n{}", skipped.join("\n"));
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn each_step_of_an_operator_is_a_line_for_who_watches() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("filed.json");
    fs::write(&file, r#"{"service":{"name":"filed","port":1}}"#).unwrap();
    let agent = Agent::dev().args(["-config-dir"]).args([dir.path()]).start();
    let log = Monitor::start(&agent);
    let put = |path: &str, body: &str| agent.must("PUT", path, body);

    let web = r#"{"Name":"web","ID":"web-1","Port":80,"Check":{"CheckID":"alive","TTL":"1h"}}"#;
    put("/v1/agent/service/register", web);
    log.expect("[INFO]  agent: Registered service: service=web-1 name=web port=80 checks=1 by=api");
    log.expect("[INFO]  agent: Synced service: service=web-1");
    // What a check says cannot look like a line of its own.
    put("/v1/agent/check/fail/alive?note=%22no%22%20room%0A2026-01-01T00:00:00Z%20[INFO]", "");
    log.expect(
        r#"[WARN]  agent: Check is now critical: check=alive service=web-1 status=critical output="\"no\" room""#,
    );
    put("/v1/agent/check/pass/alive", "");
    log.expect(
        "[INFO]  agent: Check is now passing: check=alive service=web-1 status=passing was=critical",
    );

    put("/v1/agent/service/maintenance/web-1?enable=true&reason=new%20disk", "");
    log.expect(
        r#"[INFO]  agent: Service entered maintenance mode: service=web-1 reason="new disk""#,
    );
    put("/v1/agent/service/maintenance/web-1?enable=false", "");
    log.expect("[INFO]  agent: Service left maintenance mode: service=web-1");

    let changed = r#"{"service":{"name":"filed","port":2},"dns_config":{"only_passing":true}}"#;
    fs::write(&file, changed).unwrap();
    put("/v1/agent/reload", "");
    log.expect("[INFO]  agent: Changed service: service=filed changed=port by=file");
    log.expect(
        "[INFO]  agent: configuration reloaded: services_added=0 services_changed=1 services_removed=0 \
         settings=DNSOnlyPassing",
    );

    put(
        "/v1/catalog/register",
        r#"{"Node":"ext","Address":"192.0.2.1","Service":{"Service":"db"}}"#,
    );
    log.expect("[INFO]  agent.server: Registered node: node=ext address=192.0.2.1 by=catalog");
    log.expect(
        "[INFO]  agent.server: Registered service: service=db name=db port=0 node=ext by=catalog",
    );

    put("/v1/agent/service/deregister/web-1", "");
    log.expect("[INFO]  agent: Removed service: service=web-1 by=api");
    log.expect("[INFO]  agent: Deregistered service: service=web-1");
}

/// How long nothing new may come before the test is given up. No test depends on it but a hanging one.
const HANG: Duration = Duration::from_secs(60);
