//! Tests `lictor exec` with a server, a client agent, and a client agent that has remote exec
//! disabled.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::harness::{TestAgent, wait_until};

const ENABLE_EXEC_ARGS: [&str; 2] = ["-hcl", "disable_remote_exec = false"];

/// Returns a `lictor exec` command that connects to `agent`.
fn exec_command(agent: &TestAgent, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
    command.args(["exec", "-http-addr", &agent.http.to_string()]).args(args);
    command
}

#[test]
fn exec_runs_only_where_enabled_and_stops_with_the_cli() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let [first, second, third] = dirs.each_ref().map(tempfile::TempDir::path);
    let server = TestAgent::server(first).args(ENABLE_EXEC_ARGS).start();
    let client = |node, dir: &Path| server.peer_server(node, dir).args(["-server=false"]);
    let _enabled = client("c1", second).args(ENABLE_EXEC_ARGS).start();
    let disabled = client("c2", third).start();

    let done = exec_command(&disabled, &["-wait=2s", "echo done"]).output().unwrap();
    let printed = String::from_utf8(done.stdout).unwrap();
    let mut lines: Vec<&str> = printed.lines().collect();
    lines.sort_unstable();
    let expected = [
        "    c1: done",
        "    n1: done",
        "2 / 2 node(s) completed / acknowledged",
        "==> c1: finished with exit code 0",
        "==> n1: finished with exit code 0",
    ];
    assert_eq!(lines, expected);
    disabled.wait_for_line("ignored a remote job");

    let mut long = exec_command(&disabled, &["-wait=1s", "-node=c1", "echo $$; exec sleep 300"]);
    let mut long = long.stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(long.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let program = Pid::from_raw(line.trim().strip_prefix("c1: ").unwrap().parse().unwrap());
    assert_eq!(kill(program, None), Ok(()), "the remote program is running");
    kill(Pid::from_raw(i32::try_from(long.id()).unwrap()), Signal::SIGTERM).unwrap();
    assert_eq!(long.wait().unwrap().code(), Some(1));
    wait_until("the remote program has exited", || kill(program, None).is_err());
}
