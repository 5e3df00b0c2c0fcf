//! Runs a process pinned to CPU cores, and measures its CPU time and memory.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::io_error;

/// A child process that is pinned to CPU cores and killed on drop.
pub(crate) struct PinnedProcess {
    /// The `taskset` process, which execs the program.
    pub(crate) child: Child,
}

/// CPU usage of a process since it started.
#[derive(Clone, Copy, Default)]
pub(crate) struct CpuUsage {
    /// Total CPU time of all threads and descendant processes.
    pub(crate) cpu: Duration,
    /// Number of times any of the threads was scheduled onto a CPU.
    pub(crate) timeslices: u64,
}

impl PinnedProcess {
    /// Starts a program pinned to `cores`, a `taskset` list such as `0,1`.
    pub(crate) fn start(
        cores: &str,
        program: &Path,
        arguments: &[String],
        stdout: Stdio,
    ) -> io::Result<Self> {
        let mut command = Command::new("taskset");
        command.arg("-c").arg(cores).arg(program).args(arguments);
        command.stdin(Stdio::null()).stdout(stdout).stderr(Stdio::null());
        let child = command.spawn().map_err(|error| io_error(format!("taskset: {error}")))?;
        Ok(Self { child })
    }

    pub(crate) fn has_exited(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Returns the CPU usage of the process and its descendants so far.
    pub(crate) fn usage(&self) -> CpuUsage {
        let mut usage = CpuUsage::default();
        for pid in process_tree(self.child.id()) {
            for thread in thread_dirs(pid) {
                let Ok(text) = fs::read_to_string(thread.join("schedstat")) else { continue };
                let mut numbers = text.split_whitespace().map(|word| word.parse().unwrap_or(0));
                usage.cpu += Duration::from_nanos(numbers.next().unwrap_or(0));
                usage.timeslices += numbers.nth(1).unwrap_or(0);
            }
        }
        usage
    }

    /// Returns the resident memory of the process and its descendants, in KiB.
    pub(crate) fn resident_kib(&self) -> u64 {
        let status = |pid| fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let resident = |pid: u32| -> Option<u64> {
            let text = status(pid);
            let line = text.lines().find(|line| line.starts_with("VmRSS:"))?;
            line.split_whitespace().nth(1)?.parse().ok()
        };
        process_tree(self.child.id()).into_iter().filter_map(resident).sum()
    }
}

impl Drop for PinnedProcess {
    fn drop(&mut self) {
        let pids = process_tree(self.child.id());
        for pid in pids {
            let pid = nix::unistd::Pid::from_raw(pid.cast_signed());
            let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL);
        }
        let _ = self.child.wait();
    }
}

/// Pins all threads of the current process to `core`.
pub(crate) fn pin_to_core(core: usize) -> io::Result<()> {
    let pid = std::process::id().to_string();
    let arguments = ["-a", "-p", "-c", &core.to_string(), &pid];
    let status = Command::new("taskset").args(arguments).stdout(Stdio::null()).status()?;
    if status.success() { Ok(()) } else { Err(io_error(format!("there is no core {core}"))) }
}

/// Returns `pid` and the PIDs of all its descendants.
fn process_tree(pid: u32) -> Vec<u32> {
    let mut pids = vec![pid];
    let mut seen = 0;
    while let Some(pid) = pids.get(seen).copied() {
        for thread in thread_dirs(pid) {
            let children = fs::read_to_string(thread.join("children")).unwrap_or_default();
            pids.extend(children.split_whitespace().filter_map(|word| word.parse::<u32>().ok()));
        }
        seen += 1;
    }
    pids
}

fn thread_dirs(pid: u32) -> Vec<std::path::PathBuf> {
    let Ok(entries) = fs::read_dir(format!("/proc/{pid}/task")) else { return Vec::new() };
    entries.filter_map(|entry| Some(entry.ok()?.path())).collect()
}

/// Returns a TCP port that is currently free on the loopback address.
pub(crate) fn free_port() -> io::Result<u16> {
    Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port())
}
