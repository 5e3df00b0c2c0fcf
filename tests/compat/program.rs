//! Configures and starts third-party programs that query an agent.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use lictor_dns::responder::{QueryOptions, build_query};
use tempfile::TempDir;

use crate::ports::free_address;

/// A third-party program that sends DNS queries to an agent.
pub(crate) struct ExternalProgram {
    /// The name of the executable, and of its directory in `tests/compat`.
    pub(crate) name: &'static str,
    /// The Debian package that provides the executable.
    pub(crate) package: &'static str,
    /// Arguments that keep the program in the foreground. The path of `program.conf` is appended.
    arguments: &'static [&'static str],
}

pub(crate) const UNBOUND: ExternalProgram =
    ExternalProgram { name: "unbound", package: "unbound", arguments: &["-d", "-p", "-c"] };

pub(crate) const DNSMASQ: ExternalProgram = ExternalProgram {
    name: "dnsmasq",
    package: "dnsmasq-base",
    arguments: &["--keep-in-foreground", "-C"],
};

pub(crate) const NAMED: ExternalProgram =
    ExternalProgram { name: "named", package: "bind9", arguments: &["-g", "-n", "1", "-c"] };

/// A running third-party program, which is killed on drop.
pub(crate) struct RunningProgram {
    child: Child,
    dir: TempDir,
    /// The program's DNS address, for both UDP and TCP.
    pub(crate) dns: SocketAddr,
}

/// HAProxy discovers backends from SRV records; it does not serve DNS.
pub(crate) const HAPROXY: ExternalProgram = ExternalProgram {
    name: "haproxy",
    package: "haproxy",
    arguments: &["-db", "-f", "case.conf", "-f"],
};

impl RunningProgram {
    /// Starts `program` with the configuration of the transcript `case`, and waits until it answers
    /// on `dns`.
    pub(crate) fn start(
        program: &ExternalProgram,
        case: &Path,
        dns: SocketAddr,
        agent: SocketAddr,
    ) -> Self {
        let mut running = Self::spawn(program, case, dns, agent);
        running.wait_until_ready(program.name);
        running
    }

    /// Starts `program` with the configuration of the transcript `case`, without waiting for it.
    pub(crate) fn spawn(
        program: &ExternalProgram,
        case: &Path,
        dns: SocketAddr,
        agent: SocketAddr,
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let config = write_config(dir.path(), case, dns, agent);
        let log = fs_err::File::create(dir.path().join(LOG_FILE)).unwrap().into_file();
        let child = Command::new(require_program(program.name, program.package))
            .args([program.arguments, &[&format!("{}", config.display())]].concat())
            .current_dir(dir.path())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        Self { child, dir, dns }
    }

    pub(crate) fn log_path(&self) -> PathBuf {
        self.file_path(LOG_FILE)
    }

    /// Returns the path of a file in the program's working directory.
    pub(crate) fn file_path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Polls until the program answers. Queries `version.bind` (RFC 4892), so that no other name is
    /// resolved or cached before the transcript starts.
    fn wait_until_ready(&mut self, name: &str) {
        let options = QueryOptions { class: CLASS_CHAOS, ..QueryOptions::default() };
        let question = build_query("version.bind", "TXT", &options, 1).unwrap();
        // Leave the socket unconnected, so that a closed port causes a timeout instead of an
        // immediate error.
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        socket.set_read_timeout(Some(RETRY_INTERVAL)).unwrap();
        let output = || fs_err::read_to_string(self.dir.path().join(LOG_FILE)).unwrap();
        for _ in 0..ATTEMPTS_MAX {
            socket.send_to(&question, self.dns).unwrap();
            if socket.recv(&mut [0; 512]).is_ok() {
                return;
            }
            if let Some(status) = self.child.try_wait().unwrap() {
                panic!("{name} exited ({status}) with output:\n{}", output());
            }
        }
        panic!("{name} does not answer; its output:\n{}", output());
    }
}

impl Drop for RunningProgram {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the path of an executable. Panics with an installation hint if it is missing.
pub(crate) fn require_program(name: &str, package: &str) -> PathBuf {
    find_program(name).unwrap_or_else(|| {
        panic!(
            "`{name}` is missing: it is in the Debian package `{package}`, which .ci/run installs"
        )
    })
}

/// Searches `PATH` and `/usr/sbin` for an executable.
fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
    dirs.map(|dir| dir.join(name)).find(|file| file.is_file())
}

/// Writes `program.conf` and `case.conf` to `dir`, with placeholders substituted. Returns the path
/// of `program.conf`.
fn write_config(dir: &Path, case: &Path, dns: SocketAddr, agent: SocketAddr) -> PathBuf {
    let case_config = dir.join("case.conf");
    let text = fs_err::read_to_string(case.with_extension("conf")).unwrap();
    let text = text.replace("{data}", &case.with_file_name("").display().to_string());
    let text = text.replace(AGENT_PORT, &agent.port().to_string());
    fs_err::write(&case_config, text).unwrap();
    let config = dir.join("program.conf");
    let text = fs_err::read_to_string(case.with_file_name("program.conf")).unwrap();
    let text = text.replace(AGENT_PORT, &agent.port().to_string());
    let text = text.replace("{port}", &dns.port().to_string());
    let text = text.replace("{folder}", &dir.display().to_string());
    let text = text.replace("{case}", &case_config.display().to_string());
    fs_err::write(&config, text).unwrap();
    config
}

/// The default DNS port. In configuration files it is replaced with the agent's actual port.
const AGENT_PORT: &str = "8600";

/// The file in the program's working directory that captures its stdout and stderr.
const LOG_FILE: &str = "log";

/// The DNS class used to query a server about itself (RFC 1035 §3.2.4).
const CLASS_CHAOS: u16 = 3;

const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Limits the wait for a program to start to 30 seconds, which only a failing test reaches.
const ATTEMPTS_MAX: u32 = 600;

#[test]
fn missing_program_error_names_its_package() {
    let panic =
        std::panic::catch_unwind(|| require_program("no-such-program", "its-package")).unwrap_err();
    assert_eq!(
        panic.downcast_ref::<String>().unwrap(),
        "`no-such-program` is missing: it is in the Debian package `its-package`, which .ci/run installs"
    );
}

#[test]
fn program_start_failure_includes_its_log() {
    let dir = tempfile::tempdir().unwrap();
    let case = dir.path().join("wrong.txt");
    fs_err::write(case.with_extension("conf"), "").unwrap();
    fs_err::write(case.with_file_name("program.conf"), "no-such-option\n").unwrap();
    let start = || drop(RunningProgram::start(&DNSMASQ, &case, free_address(), free_address()));
    let panic = std::panic::catch_unwind(start).unwrap_err();
    let output = panic.downcast_ref::<String>().unwrap();
    assert!(output.starts_with("dnsmasq exited (exit status: 1) with output:\n"), "{output}");
    assert!(output.contains("bad option at line 1"), "{output}");
}
