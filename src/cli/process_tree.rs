//! A mark in the environment → the processes that carry it: a program with all that it started, wherever that went.
//!
//! A process group would take the terminal away from programs that ask for a password, and a parent's death separates
//! what it started from it. The environment is inherited by all of them.

use std::collections::BTreeSet;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The processes that carry one mark.
#[derive(Clone, Debug)]
pub(super) struct ProcessTree {
    /// The value of [`MARKER_ENV_VAR`], of which no other program has the same.
    pub(super) marker: String,
}

impl ProcessTree {
    /// One that nobody belongs to yet.
    pub(super) fn new() -> Self {
        Self { marker: uuid::Uuid::new_v4().to_string() }
    }

    /// Sends a signal to each of them.
    pub(super) fn send_signal(&self, signal: Signal) {
        for pid in self.pids() {
            // One that has ended meanwhile needs none.
            let _ = kill(pid, signal);
        }
    }

    /// Tells all of them to end but one that was told already, and ends by force those that go on for too long.
    pub(super) async fn terminate(&self, signaled: Option<Pid>) {
        if tokio::time::timeout(GRACE_PERIOD, self.terminate_gracefully(signaled)).await.is_err() {
            self.send_signal(Signal::SIGKILL);
        }
    }

    /// Tells each of them once, those that appear meanwhile too, until none is left.
    async fn terminate_gracefully(&self, signaled: Option<Pid>) {
        let (mut signaled, mut empty_polls) = (BTreeSet::from_iter(signaled), 0);
        // A process that begins another program has no environment for a moment.
        while empty_polls < EMPTY_POLLS_MIN {
            let pids = self.pids();
            empty_polls = if pids.is_empty() { empty_polls + 1 } else { 0 };
            for pid in pids.into_iter().filter(|pid| signaled.insert(*pid)) {
                // One that has ended meanwhile needs no signal.
                let _ = kill(pid, Signal::SIGTERM);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Those that run. Without `/proc` nobody is found.
    fn pids(&self) -> Vec<Pid> {
        let variable = format!("{MARKER_ENV_VAR}={}", self.marker);
        let processes = fs_err::read_dir("/proc").into_iter().flatten().flatten();
        let numbers = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
        let is_member = |number: &i32| {
            // A process that has ended, or is another user's, shows no environment.
            let environment = fs_err::read(format!("/proc/{number}/environ")).unwrap_or_default();
            environment.split(|&byte| byte == 0).any(|one| one == variable.as_bytes())
        };
        numbers.filter(is_member).map(Pid::from_raw).collect()
    }
}

pub(super) const MARKER_ENV_VAR: &str = "LICTOR_PROGRAM";

/// How long they may take to end when they are told to.
pub(super) const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// Between two looks at who is left.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// So many looks in a row find nobody before all have ended.
const EMPTY_POLLS_MIN: u32 = 10;
