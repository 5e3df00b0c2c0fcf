//! Listens for the signals that a command handles or forwards to its child program.

use std::pin::Pin;
use std::task::Poll;

use lictor_base::platform::process::is_sighup_ignored;
use nix::sys::signal::Signal;
use tokio::signal::unix::{self, SignalKind};

use crate::error::CliError;

/// Receives the signals that can be forwarded to a child program. Signals for program faults, such
/// as SIGSEGV, are excluded, and SIGKILL and SIGSTOP cannot be caught.
pub(crate) struct SignalListener(Vec<(Signal, unix::Signal)>);

impl SignalListener {
    /// Installs the signal handlers. Must be called inside a Tokio runtime.
    pub(crate) fn install() -> Result<Self, CliError> {
        let to_error = |source| CliError::System { context: "catch signals", source };
        let wanted = SIGNALS.iter().filter(|signal| !is_ignored_by_nohup(**signal));
        let caught = wanted.map(|&signal| {
            let stream = unix::signal(SignalKind::from_raw(signal as i32)).map_err(to_error)?;
            Ok((signal, stream))
        });
        caught.collect::<Result<_, CliError>>().map(Self)
    }

    /// Waits for the next signal.
    pub(crate) async fn recv(&mut self) -> Signal {
        std::future::poll_fn(|context| {
            let ready = self.0.iter_mut().find_map(|(signal, stream)| {
                Pin::new(stream).poll_recv(context).is_ready().then_some(*signal)
            });
            ready.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Waits for the next signal whose default action terminates the process.
    pub(crate) async fn wait_for_terminating_signal(&mut self) -> Signal {
        loop {
            let signal = self.recv().await;
            if !matches!(signal, Signal::SIGCONT | Signal::SIGTSTP | Signal::SIGWINCH) {
                return signal;
            }
        }
    }
}

/// Returns whether `signal` is SIGHUP and this process is set to ignore it, as under `nohup`.
/// Installing a handler would then cancel `nohup` for this process and its children.
fn is_ignored_by_nohup(signal: Signal) -> bool {
    signal == Signal::SIGHUP && is_sighup_ignored()
}

/// The signals to catch, with the terminating ones first.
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
