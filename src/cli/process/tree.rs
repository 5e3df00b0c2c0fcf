//! Finds and signals a program and all its descendants. They are identified by an environment
//! variable with a unique value, which they all inherit.
//!
//! A separate process group would not work, because a program in it could not prompt for a password
//! on the terminal. Neither would following parent PIDs, because they change when a parent exits.

use std::collections::BTreeSet;
use std::time::Duration;

use lictor_base::platform::process::find_by_environment;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// A program and its descendants: all processes that have the same value of `MARKER_ENV_VAR` in
/// their environment.
#[derive(Clone, Debug)]
pub(crate) struct ProcessTree {
    /// The value of [`MARKER_ENV_VAR`], unique to this tree.
    pub(crate) marker: String,
}

impl ProcessTree {
    /// Generates a new random value for `MARKER_ENV_VAR`. The tree is empty until a process is
    /// started with that value.
    pub(crate) fn new() -> Self {
        Self { marker: uuid::Uuid::new_v4().to_string() }
    }

    /// Sends a signal to every process in the tree.
    pub(crate) fn send_signal(&self, signal: Signal) {
        for pid in self.find_running_pids() {
            // Ignore the error: the process may already have exited.
            let _ = kill(pid, signal);
        }
    }

    /// Sends SIGTERM to every process in the tree, and SIGKILL to those still running after
    /// `GRACE_PERIOD`. `signaled` is a process to which the caller has already sent SIGTERM; it
    /// gets no second one.
    pub(crate) async fn terminate(&self, signaled: Option<Pid>) {
        if tokio::time::timeout(GRACE_PERIOD, self.terminate_gracefully(signaled)).await.is_err() {
            self.send_signal(Signal::SIGKILL);
        }
    }

    /// Sends SIGTERM once to each process, including any that start meanwhile, until none is left.
    async fn terminate_gracefully(&self, signaled: Option<Pid>) {
        let mut signaled = BTreeSet::from_iter(signaled);
        let mut empty_polls = 0;
        // One scan can miss a process, because its environment is briefly unreadable during `exec`.
        // So stop only after several consecutive scans find none.
        while empty_polls < EMPTY_POLLS_MIN {
            let pids = self.find_running_pids();
            empty_polls = if pids.is_empty() { empty_polls + 1 } else { 0 };
            for pid in pids.into_iter().filter(|pid| signaled.insert(*pid)) {
                // Ignore the error: the process may already have exited.
                let _ = kill(pid, Signal::SIGTERM);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn find_running_pids(&self) -> Vec<Pid> {
        find_by_environment(&format!("{MARKER_ENV_VAR}={}", self.marker))
    }
}

pub(crate) const MARKER_ENV_VAR: &str = "LICTOR_PROGRAM";

/// Time between SIGTERM and SIGKILL.
pub(crate) const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// Interval between scans for remaining processes.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Number of consecutive scans that must find no process of the tree before all of them count as
/// exited.
const EMPTY_POLLS_MIN: u32 = 10;
