//! Tests a real agent with unmodified third-party programs, as packaged by Debian.
//!
//! ```text
//! tests/compat/unbound/program.conf    base configuration, shared by the program's transcripts
//! tests/compat/unbound/stub.conf       points the program at the agent; quoted in the manual
//! tests/compat/unbound/stub.hcl        optional agent configuration, added to zones/example
//! tests/compat/unbound/stub.txt        commands and their expected output (see `transcript`)
//! ```
//!
//! Each transcript gets its own agent and its own instance of the program, on unused ports. These
//! placeholders are substituted:
//! - In `program.conf`: `{port}` is the program's port, `{folder}` its empty working directory, and
//!   `{case}` the transcript's `.conf` file.
//! - In the transcript's `.conf`: `{data}` is the directory that contains the file.
//! - In the agent's `.hcl`: `{port}` is the program's port.
//! - In any `.conf`: 8600, the default DNS port, becomes the agent's actual port.
//!
//! `tests/compat/dig` queries the agent directly. In `tests/compat/libc` and
//! `tests/compat/resolved`, the agent runs in its own network namespace, where resolv.conf points
//! at its port 53 or at systemd-resolved.
//!
//! Commands run with `tests/compat/tools` in `PATH` and with these environment variables:
//! - `LICTOR_DNS_ADDR`: the program's address.
//! - `server`, `agent`: the addresses of the program and of the agent, as `dig` arguments.
//! - `CONSUL_HTTP_ADDR`: the agent's HTTP API.
//! - `log`: the program's log file.
//! - `stats`: HAProxy's stats socket.
//! - `inside`: a prefix that runs a command in the agent's network namespace.
//!
//! The other modules test the following:
//! - `clients`: the Consul API clients in `node`, `python3-consul`, `crates` and `py-consul`.
//! - `aws`: `provider=aws` in `retry_join`, against moto.
//! - `resolver`: how `lictor resolver` sets up, checks and repairs a host's resolvers.
//! - `names`: secondaries, dynamic update clients and encrypted DNS clients, configured as in the
//!   manual.
//! - `dnssec`: signed zones, with BIND's tools and a validating unbound.
//! - `lookups`: real DNS clients, directly and behind resolvers, against every shape of service.
//! - `applications`: that the manual's recipes lose no request in a deploy or after a crash.
//! - `cluster`, `faults`: the programs in `tests/cluster`, and `tests/fuzz/mangled.py`.
//! - `ci`: how `.ci/run` selects, counts and resumes its parts.
//! - `page`: the web UI in a browser.
//! - `prometheus`: that the alerts in the manual fire.
//! - `disk`, `power`, `open_files`, `operations` and `tests/compat/files`: the agent alone. They
//!   are here because they need a mount namespace, or programs other than `sh` and coreutils.
//!
//! A test fails if its program is missing; `.ci/run SLICE` installs those of a slice. The tests
//! that need root or Kubernetes run only with `--include-ignored`. `UPDATE_EXPECT=1` rewrites the
//! transcripts.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::format_collect,
    reason = "tests report failures by panicking, and their strings are short"
)]

#[path = "../it/harness.rs"]
#[expect(dead_code, reason = "the rest of the harness is used by tests/it")]
mod harness;

#[path = "../it/ports.rs"]
mod ports;

#[path = "../it/transcript.rs"]
mod transcript;

#[path = "../it/dev_cluster.rs"]
mod dev_cluster;

#[path = "../it/sample_data.rs"]
mod sample_data;

mod program;

mod checks;

mod clients;

mod aws;

mod resolver;

mod snippets;

mod cluster;

mod faults;

mod ci;

mod moving;

mod names;

mod dnssec;

mod lookups;

mod applications;

mod kubernetes;

mod operating;

mod page;

mod prometheus;

mod disk;

mod power;

mod open_files;

mod operations;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use harness::{AgentBuilder, TestAgent};
use ports::free_address;
use program::{ExternalProgram, RunningProgram, require_program};
use transcript::{console_blocks, repository_root, run_transcript_file};

#[test]
fn unbound_answers_from_the_agent() {
    check_resolver_transcripts(&program::UNBOUND);
}

#[test]
fn dnsmasq_answers_from_the_agent() {
    check_resolver_transcripts(&program::DNSMASQ);
}

#[test]
fn named_answers_from_the_agent() {
    check_resolver_transcripts(&program::NAMED);
}

#[test]
fn haproxy_keeps_all_instances_of_a_service() {
    require_program("python3", "python3");
    check_transcripts("haproxy", |case| {
        let agent = agent_for_case(case, UNUSED_ADDRESS).start();
        let running = RunningProgram::spawn(&program::HAPROXY, case, UNUSED_ADDRESS, agent.dns);
        run_case(case, &agent, &[("stats", &running.file_path("stats").display().to_string())])
    });
}

#[test]
fn proxies_follow_priorities_and_weights() {
    require_program("haproxy", "haproxy");
    require_program("nginx", "nginx-light");
    require_program("ip", "iproute2");
    cluster::run_python("tests/compat/haproxy", &["test_selection.py"]);
}

#[test]
fn dig_and_drill_parse_agent_responses() {
    require_program("drill", "ldnsutils");
    check_transcripts("dig", |case| {
        let agent = agent_for_case(case, UNUSED_ADDRESS).start();
        run_case(case, &agent, &[("server", &dig_server_args(agent.dns))])
    });
}

#[test]
fn tar_and_curl_exchange_files_with_the_agent() {
    require_program("tar", "tar");
    check_transcripts("files", |case| {
        run_case(case, &agent_for_case(case, UNUSED_ADDRESS).start(), &[])
    });
}

#[test]
fn libc_resolves_services() {
    require_program("ip", "iproute2");
    check_transcripts("libc", |case| {
        let resolv_conf = repository_root().join("tests/compat/libc/resolv.conf");
        let script = format!(
            "ip link set lo up && mount --bind '{}' /etc/resolv.conf && exec \"$0\" \"$@\"",
            resolv_conf.display()
        );
        let agent = agent_for_case(case, UNUSED_ADDRESS).args(["-dns-port", "53"]);
        let agent = agent.with_wrapper(unshare_command(&script)).start();
        run_case(case, &agent, &[("inside", &nsenter_command(&agent))])
    });
}

#[test]
fn systemd_resolved_forwards_consul_domain() {
    require_program("ip", "iproute2");
    require_program("setpriv", "util-linux");
    let root = systemd_resolved_root();
    let dir = repository_root().join("tests/compat/resolved");
    let quoted = [dir.join("program.sh"), root, dir].map(|it| format!("'{}'", it.display()));
    let script = format!("exec sh {} \"$0\" \"$@\"", quoted.join(" "));
    check_transcripts("resolved", |case| {
        let agent = agent_for_case(case, UNUSED_ADDRESS).args(["-dns-port", "8600"]);
        let agent = agent.with_wrapper(unshare_command(&script)).start();
        run_case(case, &agent, &[("inside", &nsenter_command(&agent))])
    });
}

/// Runs each of `program`'s transcripts with a fresh agent and a fresh instance of the program.
fn check_resolver_transcripts(program: &ExternalProgram) {
    require_program(program.name, program.package);
    check_transcripts(program.name, |case| {
        // Choose the program's address first, so that the agent can be configured to query it.
        let dns = free_address();
        let agent = agent_for_case(case, dns).start();
        let running = RunningProgram::start(program, case, dns, agent.dns);
        let log = running.log_path().display().to_string();
        let address = running.dns.to_string();
        let args = dig_server_args(running.dns);
        run_case(case, &agent, &[("LICTOR_DNS_ADDR", &address), ("server", &args), ("log", &log)])
    });
}

/// Calls `run` for each transcript in `tests/compat/{dir}`, then panics with all mismatches, if
/// any.
fn check_transcripts(dir: &str, run: impl Fn(&Path) -> Result<(), String>) {
    require_program("dig", "bind9-dnsutils");
    require_program("curl", "curl");
    let dir = repository_root().join("tests/compat").join(dir);
    let entries = fs_err::read_dir(&dir).unwrap();
    let mut cases: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    cases.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
    cases.sort();
    assert!(!cases.is_empty(), "no transcript in {}", dir.display());
    let errors: Vec<String> = cases.iter().filter_map(|case| run(case).err()).collect();
    assert!(errors.is_empty(), "\n{}\n(UPDATE_EXPECT=1 rewrites them)", errors.join("\n"));
}

/// Configures an agent with the example services and the transcript's `.hcl` file, if it has one.
fn agent_for_case(case: &Path, program: SocketAddr) -> AgentBuilder {
    let agent = TestAgent::dev().args(["-config-dir", "zones/example"]);
    let config = case.with_extension("hcl");
    if !config.exists() {
        return agent;
    }
    let text = fs_err::read_to_string(config).unwrap();
    agent.args(["-hcl", &text.replace("{port}", &program.port().to_string())])
}

/// Runs the transcript `case` against `agent`, with `env` as additional environment variables.
fn run_case(case: &Path, agent: &TestAgent, env: &[(&str, &str)]) -> Result<(), String> {
    let path = search_path();
    let http = agent.http.to_string();
    let dns = dig_server_args(agent.dns);
    let common = [("PATH", path.as_str()), ("CONSUL_HTTP_ADDR", &http), ("agent", &dns)];
    run_transcript_file(case, &[&common, env].concat())
}

/// Returns a `PATH` in which the test tools and the lictor binary precede the system directories.
fn search_path() -> String {
    let binary = Path::new(env!("CARGO_BIN_EXE_lictor")).parent().unwrap().display();
    let tools = repository_root().join("tests/compat/tools");
    let path = std::env::var("PATH").unwrap_or_default();
    format!("{}:{binary}:{path}:/usr/sbin", tools.display())
}

fn dig_server_args(address: SocketAddr) -> String {
    format!("@{} -p {}", address.ip(), address.port())
}

/// Returns a command prefix that runs `script` in new network and mount namespaces. The script
/// receives the wrapped command as its arguments.
fn unshare_command(script: &str) -> Vec<String> {
    let map: &[&str] = if is_root() { &[] } else { &["--map-root-user"] };
    let args = [&["unshare"][..], map, &["--net", "--mount", "sh", "-c", script]].concat();
    args.into_iter().map(str::to_owned).collect()
}

/// Returns a command prefix that runs a command in the agent's namespaces.
fn nsenter_command(agent: &TestAgent) -> String {
    let pid = agent.pid().to_string();
    [&["nsenter", "--target", &pid][..], nsenter_flags()].concat().join(" ")
}

/// Returns the root directory under which systemd-resolved is installed or unpacked.
fn systemd_resolved_root() -> PathBuf {
    let roots = [PathBuf::from("/"), repository_root().join("target/resolved")];
    let found = roots.into_iter().find(|root| root.join("lib/systemd/systemd-resolved").is_file());
    found.expect("`systemd-resolved` is missing: .ci/run unpacks the Debian package")
}

/// Returns the `nsenter` flags for the namespaces that [`unshare_command`] creates, including the
/// user namespace when not running as root.
fn nsenter_flags() -> &'static [&'static str] {
    if is_root() {
        &["--net", "--mount"]
    } else {
        &["--user", "--preserve-credentials", "--net", "--mount"]
    }
}

fn is_root() -> bool {
    nix::unistd::Uid::effective().is_root()
}

/// A placeholder for tests without an external program. Nothing listens on port 1 (tcpmux).
const UNUSED_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);

#[test]
fn transcript_mismatch_is_reported() {
    let agent = agent_for_case(Path::new("none.txt"), UNUSED_ADDRESS).start();
    let path = search_path();
    let args = dig_server_args(agent.dns);
    let env = [("PATH", path.as_str()), ("server", &args)];
    let text = "```console\n$ dig $server +short primary.web.service.consul\n10.0.0.99\n```\n";
    let (_, error) = console_blocks(text)[0].run(repository_root(), &env);
    assert!(error.contains("expected, exit 0:\n    10.0.0.99\n"), "{error}");
    assert!(error.contains("got, exit 0:\n    10.0.0.11\n"), "{error}");
}
