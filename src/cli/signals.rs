//! The signals that a command passes on to the program that it runs.

use std::pin::Pin;
use std::task::Poll;

use nix::sys::signal::Signal;
use tokio::signal::unix::{self, SignalKind};

use crate::cli::error::CliError;

/// Every signal that says something to a program. Those about errors of a process are its own, and nobody can catch
/// SIGKILL and SIGSTOP.
pub(super) struct SignalListener(Vec<(Signal, unix::Signal)>);

impl SignalListener {
    /// Catches them from now on; within a runtime.
    pub(super) fn install() -> Result<Self, CliError> {
        let to_error = |source| CliError::System { context: "catch signals", source };
        let wanted = SIGNALS.iter().filter(|signal| !is_ignored_by_nohup(**signal));
        let caught = wanted.map(|&signal| {
            let stream = unix::signal(SignalKind::from_raw(signal as i32)).map_err(to_error)?;
            Ok((signal, stream))
        });
        caught.collect::<Result<_, CliError>>().map(Self)
    }

    /// Waits for the next.
    pub(super) async fn recv(&mut self) -> Signal {
        std::future::poll_fn(|context| {
            let ready = self.0.iter_mut().find_map(|(signal, stream)| {
                Pin::new(stream).poll_recv(context).is_ready().then_some(*signal)
            });
            ready.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Waits for the next of those that end who does not catch them.
    pub(super) async fn recv_terminating(&mut self) -> Signal {
        loop {
            let signal = self.recv().await;
            if !matches!(signal, Signal::SIGCONT | Signal::SIGTSTP | Signal::SIGWINCH) {
                return signal;
            }
        }
    }
}

/// `nohup` has SIGHUP ignored, for us and for what we start. Catching it would undo that for both.
fn is_ignored_by_nohup(signal: Signal) -> bool {
    if signal != Signal::SIGHUP {
        return false;
    }
    let status = fs_err::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or_default();
    // The lowest bit is signal 1's.
    (mask >> (signal as i32 - 1)) & 1 == 1
}

/// Those that end a program first.
const SIGNALS: &[Signal] = &[
    Signal::SIGINT,
    Signal::SIGTERM,
    Signal::SIGHUP,
    Signal::SIGQUIT,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGALRM,
    Signal::SIGTSTP,
    Signal::SIGCONT,
    Signal::SIGWINCH,
];
