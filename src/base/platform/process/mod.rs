//! Inspects this process and finds others, through `/proc` on Linux.

use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use fs_err as fs;
use nix::unistd::Pid;

use crate::platform::IS_LINUX;

mod portable;

/// Memory usage of this process, in bytes. Unavailable values are 0.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryUsage {
    /// Virtual memory size.
    pub mapped: u64,
    /// Resident set size. Outside Linux, this is its peak.
    pub resident: u64,
    /// Resident memory that is not backed by a file: heap and stacks.
    pub anonymous: u64,
}

/// Statistics of one thread of this process.
#[derive(Clone, Debug)]
pub struct ThreadStats {
    pub name: String,
    /// The scheduler state, such as `R` or `S`.
    pub state: String,
    /// The kernel function in which the thread sleeps.
    pub wait_channel: Option<String>,
    /// User plus kernel CPU time.
    pub cpu_ms: u64,
}

/// Returns a path that starts this program again. On Linux it stays valid if the program's file is
/// replaced or deleted.
#[must_use]
pub fn executable_path() -> PathBuf {
    if IS_LINUX { PathBuf::from("/proc/self/exe") } else { portable::executable_path() }
}

/// Returns the shell that runs command lines: `$SHELL`, as in Consul, or `/bin/sh` if that is unset
/// or unusable.
#[must_use]
pub fn shell() -> String {
    let shell = std::env::var("SHELL").ok().filter(|shell| is_usable_shell(Path::new(shell)));
    shell.unwrap_or_else(|| "/bin/sh".to_owned())
}

/// systemd sets `$SHELL` to the login shell of the service's user. For a system user, that is
/// usually a program that only exits, or a file that does not exist.
fn is_usable_shell(shell: &Path) -> bool {
    let Some(name) = shell.file_name().and_then(|name| name.to_str()) else { return false };
    !matches!(name, "nologin" | "false" | "true") && (shell.is_relative() || shell.is_file())
}

/// Returns the number of CPUs in this process's affinity mask, or else of the available CPUs.
#[must_use]
pub fn cpu_count() -> usize {
    #[cfg(target_os = "linux")]
    if let Ok(set) = nix::sched::sched_getaffinity(Pid::this()) {
        let cpus = 0..nix::sched::CpuSet::count();
        return cpus.filter(|number| set.is_set(*number) == Ok(true)).count();
    }
    portable::cpu_count()
}

/// Returns the number of threads for each pool whose size follows the number of cores.
#[must_use]
pub fn worker_count() -> usize {
    WORKERS_MAX.get().map_or(usize::MAX, |it| it.get()).min(portable::cpu_count())
}

/// Limits [`worker_count`], unless `count` is zero. Call this before any thread pool starts.
pub fn limit_workers(count: usize) {
    WORKERS_MAX.get_or_init(|| NonZero::new(count).unwrap_or(NonZero::<usize>::MAX));
}

static WORKERS_MAX: OnceLock<NonZero<usize>> = OnceLock::new();

/// Returns the memory usage of this process.
#[must_use]
pub fn memory_usage() -> MemoryUsage {
    if !IS_LINUX {
        return portable::memory_usage();
    }
    let status = read_status();
    let bytes = |name| {
        status_field(&status, name).and_then(|kib| kib.parse::<u64>().ok()).unwrap_or(0) * 1_024
    };
    MemoryUsage {
        mapped: bytes("VmSize:"),
        resident: bytes("VmRSS:"),
        anonymous: bytes("RssAnon:"),
    }
}

/// Returns the statistics of this process's threads. The list is empty outside Linux.
#[must_use]
pub fn thread_stats() -> Vec<ThreadStats> {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    threads.filter_map(|entry| read_thread_stats(&entry.path())).collect()
}

/// Returns whether this process ignores SIGHUP, as under `nohup`.
#[must_use]
pub fn is_sighup_ignored() -> bool {
    if !IS_LINUX {
        return portable::is_sighup_ignored();
    }
    let status = read_status();
    let mask = status_field(&status, "SigIgn:").and_then(|hex| u64::from_str_radix(hex, 16).ok());
    // Bit 0 of the mask corresponds to signal 1, which is SIGHUP.
    mask.is_some_and(|mask| mask & 1 == 1)
}

/// Returns whether the process exists and is not a zombie.
#[must_use]
pub fn is_running(pid: Pid) -> bool {
    if !IS_LINUX {
        return portable::is_running(pid);
    }
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

/// Returns the running processes whose environment contains `variable`, which has the form
/// `NAME=value` and no spaces. Omits processes whose environment is unreadable, such as those of
/// other users.
#[must_use]
pub fn find_by_environment(variable: &str) -> Vec<Pid> {
    if !IS_LINUX {
        return portable::find_by_environment(variable);
    }
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let numbers = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let has_variable = |number: &i32| {
        let environment = fs::read(format!("/proc/{number}/environ")).unwrap_or_default();
        environment.split(|&byte| byte == 0).any(|one| one == variable.as_bytes())
    };
    numbers.filter(has_variable).map(Pid::from_raw).collect()
}

fn read_status() -> String {
    fs::read_to_string("/proc/self/status").unwrap_or_default()
}

/// Returns the value of a field in `/proc/self/status`, without its unit.
fn status_field<'s>(status: &'s str, name: &str) -> Option<&'s str> {
    status.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()
}

/// Reads a thread's proc(5) directory. Returns `None` if the thread has just exited.
fn read_thread_stats(dir: &Path) -> Option<ThreadStats> {
    let read = |name| fs::read_to_string(dir.join(name)).ok();
    let stat = read("stat")?;
    let (name, rest) = stat.split_once('(')?.1.rsplit_once(") ")?;
    // A tick is a hundredth of a second.
    let ticks: u64 = rest.split(' ').skip(11).take(2).filter_map(|it| it.parse::<u64>().ok()).sum();
    Some(ThreadStats {
        name: name.to_owned(),
        state: rest.get(..1)?.to_owned(),
        wait_channel: read("wchan"),
        cpu_ms: ticks * 10,
    })
}

#[cfg(test)]
mod tests;
