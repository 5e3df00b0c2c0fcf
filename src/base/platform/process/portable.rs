//! Implements the parent module's functions without `/proc`.

use std::path::PathBuf;

use nix::sys::resource::{UsageWho, getrusage};
use nix::unistd::Pid;

use crate::platform::process::MemoryUsage;
use crate::platform::{IS_LINUX, utility_output};

pub(super) fn executable_path() -> PathBuf {
    let first_argument = || std::env::args_os().next().unwrap_or_default().into();
    std::env::current_exe().unwrap_or_else(|_| first_argument())
}

pub(super) fn cpu_count() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

pub(super) fn memory_usage() -> MemoryUsage {
    let peak = getrusage(UsageWho::RUSAGE_SELF).map_or(0, |usage| usage.max_rss());
    let unit_bytes = if cfg!(target_os = "macos") { 1 } else { 1_024 };
    MemoryUsage {
        resident: u64::try_from(peak).unwrap_or(0) * unit_bytes,
        ..MemoryUsage::default()
    }
}

/// Reading a signal's disposition needs unsafe code. A child inherits an ignored signal, so this
/// function tests whether a shell survives its own SIGHUP.
pub(super) fn is_sighup_ignored() -> bool {
    !utility_output("/bin/sh", &["-c", "kill -s HUP $$; echo ignored"]).is_empty()
}

pub(super) fn is_running(pid: Pid) -> bool {
    let state = utility_output(PS, &["-o", "stat=", "-p", &pid.to_string()]);
    state.trim().chars().next().is_some_and(|letter| letter != 'Z')
}

pub(super) fn find_by_environment(variable: &str) -> Vec<Pid> {
    // These flags list all processes, and append the environment to each command line.
    let flags = if IS_LINUX { "axwwe" } else { "-axwwE" };
    let listing = utility_output(PS, &[flags, "-o", "pid=", "-o", "command="]);
    let matching_pid = |line: &str| {
        let mut words = line.split_whitespace();
        // macOS lists the kernel as PID 0, which `kill` interprets as the caller's process group.
        let pid = words.next()?.parse().ok().filter(|pid| 0 < *pid)?;
        words.any(|word| word == variable).then_some(Pid::from_raw(pid))
    };
    listing.lines().filter_map(matching_pid).collect()
}

pub(super) const PS: &str = "/bin/ps";
