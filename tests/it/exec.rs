//! `exec` on real agents: a server, an agent that is none, and one that does not allow it.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::harness::{Agent, wait_until};

const ALLOWED: [&str; 2] = ["-hcl", "disable_remote_exec = false"];

/// `lictor exec` through an agent.
fn exec(agent: &Agent, words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lictor"));
    command.args(["exec", "-http-addr", &agent.http.to_string()]).args(words);
    command
}

#[test]
fn programs_run_on_agents_that_allow_it_and_end_with_the_command() {
    let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let [first, second, third] = folders.each_ref().map(tempfile::TempDir::path);
    let server = Agent::server(first).args(ALLOWED).start();
    let client = |node, folder: &Path| server.joined_by(node, folder).args(["-server=false"]);
    let _allows = client("c1", second).args(ALLOWED).start();
    let refuses = client("c2", third).start();

    let done = exec(&refuses, &["-wait=2s", "echo done"]).output().unwrap();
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
    refuses.wait_for_line("ignored a remote job");

    let mut long = exec(&refuses, &["-wait=1s", "-node=c1", "echo $$; exec sleep 300"]);
    let mut long = long.stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(long.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let program = Pid::from_raw(line.trim().strip_prefix("c1: ").unwrap().parse().unwrap());
    assert_eq!(kill(program, None), Ok(()), "it runs");
    kill(Pid::from_raw(i32::try_from(long.id()).unwrap()), Signal::SIGTERM).unwrap();
    assert_eq!(long.wait().unwrap().code(), Some(1));
    wait_until("the remote program has exited", || kill(program, None).is_err());
}
