//! Runs the CLI transcripts.
//!
//! - `tests/cli/*.txt` need no agent.
//! - `tests/cli/agent/*.txt` get the address of an agent in their environment.
//! - `tests/cli/files/*.txt` can also change the agent's configuration directory.
//! - `tests/cli/acl/*.txt` get an agent with ACLs enabled, and a management token.
//!
//! Each transcript has its own empty directory and its own agent.

use std::path::Path;
use std::process::Command;

use crate::harness::TestAgent;
use crate::transcript::run_transcript_file;

fn check_transcript(path: &Path, env: &[(&str, &str)]) {
    run_transcript_file(path, env)
        .unwrap_or_else(|errors| panic!("{errors}\n(UPDATE_EXPECT=1 rewrites them)"));
}

fn check_transcript_with_agent(path: &Path, settings: &str, env: &[(&str, &str)]) {
    let agent = TestAgent::dev().args(["-hcl", settings]).start();
    let http = agent.http.to_string();
    let dns = agent.dns.to_string();
    check_transcript(
        path,
        &[env, &[("CONSUL_HTTP_ADDR", &http), ("LICTOR_DNS_ADDR", &dns)]].concat(),
    );
}

mod without_an_agent {
    each_file! { "tests/cli", "txt", |path| super::check_transcript(path, &[("CONSUL_HTTP_ADDR", super::UNUSED_ADDRESS)]),
        completion dev dnssec flags keygen mistakes refused refused_agents tls unreachable usage validate version
    }
}

mod with_an_agent {
    each_file! { "tests/cli/agent", "txt", |path| super::check_transcript_with_agent(path, "disable_remote_exec = false", &[]),
        catalog catalog_consumers cluster compare dig drain event exec explain failover files join kv kv_history
        kv_sync lock maint maint_cluster monitor operator register rtt slips snapshot status text watch
    }
}

mod with_files {
    /// The agent reads the directory `$CONF`, which is empty at first.
    fn check_transcript(path: &std::path::Path) {
        let dir = tempfile::tempdir().unwrap();
        let agent = super::TestAgent::dev().args(["-config-dir"]).args([dir.path()]).start();
        let [http, dns] = [agent.http, agent.dns].map(|it| it.to_string());
        let conf = dir.path().to_str().unwrap();
        let env = [("CONSUL_HTTP_ADDR", &*http), ("LICTOR_DNS_ADDR", &dns), ("CONF", conf)];
        super::check_transcript(path, &env);
    }

    each_file! { "tests/cli/files", "txt", check_transcript, plan plan_failover previews }
}

mod with_tokens {
    use super::MANAGEMENT_TOKEN;

    fn check_transcript(path: &std::path::Path) {
        let acls = format!(
            "acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = \"{MANAGEMENT_TOKEN}\" }} }}"
        );
        super::check_transcript_with_agent(path, &acls, &[("CONSUL_HTTP_TOKEN", MANAGEMENT_TOKEN)]);
    }

    each_file! { "tests/cli/acl", "txt", check_transcript,
        acl audit keys kv_history login plan shared_maintenance templates token_update
    }
}

#[test]
fn leave_command_stops_the_agent() {
    let agent = TestAgent::dev().start();
    let address = agent.http.to_string();
    let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
    let leave = command.args(["leave", "-http-addr", &address]).output().expect("lictor starts");
    assert_eq!(String::from_utf8_lossy(&leave.stdout), "Graceful leave complete\n");
    let (status, output) = agent.wait();
    assert_eq!((leave.status.code(), status.code()), (Some(0), Some(0)), "{output}");
}

const MANAGEMENT_TOKEN: &str = "11111111-1111-1111-1111-111111111111";

/// Nothing listens on port 1 (tcpmux).
const UNUSED_ADDRESS: &str = "127.0.0.1:1";
