//! A program's configuration and an agent's address → the program, running.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use lictor_dns::responder::{QueryOptions, build_query};
use tempfile::TempDir;

use crate::ports::free_address;

/// A program that asks agents.
pub(crate) struct ExternalProgram {
    /// What it is called, and its folder in `tests/compat`.
    pub(crate) name: &'static str,
    /// The Debian package that has it.
    pub(crate) package: &'static str,
    /// What makes it stay in the foreground; `program.conf` in its folder follows.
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

/// A running program; dropping it kills it.
pub(crate) struct RunningProgram {
    child: Child,
    dir: TempDir,
    /// Where it answers, UDP and TCP.
    pub(crate) dns: SocketAddr,
}

/// It takes servers from SRV records, and answers nobody.
pub(crate) const HAPROXY: ExternalProgram = ExternalProgram {
    name: "haproxy",
    package: "haproxy",
    arguments: &["-db", "-f", "case.conf", "-f"],
};

impl RunningProgram {
    /// Starts it with a transcript's configuration, and waits until it answers at `dns`.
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

    /// Starts it with a transcript's configuration.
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

    /// The file of what it says.
    pub(crate) fn log_path(&self) -> PathBuf {
        self.file_path(LOG_FILE)
    }

    /// A file of its folder.
    pub(crate) fn file_path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Asks for the name that every name server has (RFC 4892), so that nothing else is asked, or kept, before a
    /// transcript begins.
    fn wait_until_ready(&mut self, name: &str) {
        let options = QueryOptions { class: CLASS_CHAOS, ..QueryOptions::default() };
        let question = build_query("version.bind", "TXT", &options, 1).unwrap();
        // Not connected: a port where nobody listens yet is to be silent, not to refuse at once.
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        socket.set_read_timeout(Some(RETRY_INTERVAL)).unwrap();
        let output = || fs_err::read_to_string(self.dir.path().join(LOG_FILE)).unwrap();
        for _ in 0..ATTEMPTS_MAX {
            socket.send_to(&question, self.dns).unwrap();
            if socket.recv(&mut [0; 512]).is_ok() {
                return;
            }
            if let Some(status) = self.child.try_wait().unwrap() {
                panic!("{name} ended ({status}) and said:\n{}", output());
            }
        }
        panic!("{name} does not answer, but says:\n{}", output());
    }
}

impl Drop for RunningProgram {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Where a program is; panics with what to do where it is not.
pub(crate) fn require_program(name: &str, package: &str) -> PathBuf {
    find_program(name).unwrap_or_else(|| {
        panic!(
            "`{name}` is not here: it is in Debian's package `{package}`, which .ci/run installs"
        )
    })
}

/// Looks where a shell would, and where an administrator's would.
fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
    dirs.map(|dir| dir.join(name)).find(|file| file.is_file())
}

/// Writes the program's configuration and the case's into its folder; says where the first one is.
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

/// An agent's usual port, as the configurations have it.
const AGENT_PORT: &str = "8600";

/// What the program says is in this file of its folder.
const LOG_FILE: &str = "log";

/// The class of names that speak of the server itself (RFC 1035 §3.2.4).
const CLASS_CHAOS: u16 = 3;

/// How soon a program is asked again that has not answered.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// How often it is asked: 30 seconds, which only a test that fails waits for.
const ATTEMPTS_MAX: u32 = 600;

#[test]
fn missing_program_error_names_its_package() {
    let panic =
        std::panic::catch_unwind(|| require_program("no-such-program", "its-package")).unwrap_err();
    assert_eq!(
        panic.downcast_ref::<String>().unwrap(),
        "`no-such-program` is not here: it is in Debian's package `its-package`, which .ci/run installs"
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
    assert!(output.starts_with("dnsmasq ended (exit status: 1) and said:\n"), "{output}");
    assert!(output.contains("bad option at line 1"), "{output}");
}
