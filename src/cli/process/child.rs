//! Runs and supervises the child process of a CLI command.

use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};

use lictor_base::platform::spawn::spawn_program;
use nix::sys::signal::{Signal, kill, raise};
use nix::unistd::Pid;
use tokio::process::{Child, ChildStdin, Command};

use crate::error::CliError;
use crate::process::guard::ProcessGuard;
use crate::process::tree::{self, ProcessTree};

/// A child process that is terminated, along with its descendants, when the CLI command exits for
/// any reason.
pub(crate) struct ChildProcess {
    child: Child,
    /// The child and all its descendants.
    tree: ProcessTree,
    /// Handle to a helper process that terminates the child and its descendants if this process is
    /// killed, or if the handle is dropped without `stop_guarding`, as on an early return.
    guard: Option<ProcessGuard>,
}

impl ChildProcess {
    pub(crate) fn spawn(command: &mut Command, stdin: Stdio) -> Result<Self, CliError> {
        let tree = ProcessTree::new();
        let guard = ProcessGuard::spawn(&tree);
        let started = spawn_program(command.env(tree::MARKER_ENV_VAR, &tree.marker).stdin(stdin));
        let child = started
            .map_err(|error| CliError::Message(format!("Error starting handler: {error}")))?;
        Ok(Self { child, tree, guard })
    }

    /// Returns the process ID, or `None` once the child has exited.
    pub(crate) fn id(&self) -> Option<u32> {
        self.child.id()
    }

    /// Takes the child's stdin, if it is piped.
    pub(crate) fn take_stdin(&mut self) -> Option<ChildStdin> {
        self.child.stdin.take()
    }

    /// Waits for the child to exit.
    ///
    /// If a signal killed the child, its descendants are terminated too, so that they do not run on
    /// unsupervised. After a normal exit they keep running.
    pub(crate) async fn wait(&mut self) -> Result<ExitStatus, CliError> {
        let status = self.child.wait().await.map_err(child_wait_error)?;
        if status.signal().is_some() {
            self.tree.terminate(None).await;
        }
        if let Some(guard) = self.guard.take() {
            guard.stop_guarding();
        }
        Ok(status)
    }

    /// Forwards a signal to the child. SIGTSTP (Ctrl-Z) instead suspends the child, its descendants
    /// and this process, until this process receives SIGCONT.
    pub(crate) fn forward_signal(&self, signal: Signal) {
        if signal == Signal::SIGTSTP {
            self.tree.send_signal(Signal::SIGSTOP);
            let _ = raise(Signal::SIGSTOP);
            self.tree.send_signal(Signal::SIGCONT);
        } else if let Some(pid) = self.child.id().and_then(|pid| i32::try_from(pid).ok()) {
            // Ignore the error: the child may already have exited.
            let _ = kill(Pid::from_raw(pid), signal);
        }
    }

    /// Sends SIGTERM to the child and its descendants, and SIGKILL to those still running after
    /// `tree::GRACE_PERIOD`.
    pub(crate) async fn terminate(&mut self) -> Result<ExitStatus, CliError> {
        let signaled = self.child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw);
        self.forward_signal(Signal::SIGTERM);
        let Self { child, tree, .. } = self;
        // `tree.terminate` finds processes by an inherited environment variable, and misses a child
        // that has cleared its environment. So also kill the child by PID if it does not exit in
        // time.
        let exited = async {
            if let Ok(status) = tokio::time::timeout(tree::GRACE_PERIOD, child.wait()).await {
                return status;
            }
            child.start_kill()?;
            child.wait().await
        };
        let (status, ()) = tokio::join!(exited, tree.terminate(signaled));
        if let Some(guard) = self.guard.take() {
            guard.stop_guarding();
        }
        status.map_err(child_wait_error)
    }
}

/// Describes an exit status in the wording of Consul's CLI. Returns `None` on success.
pub(crate) fn describe_failed_exit(status: ExitStatus) -> Option<String> {
    match (status.code(), status.signal()) {
        (Some(0), _) => None,
        (Some(code), _) => Some(format!("exit status {code}")),
        (None, Some(1)) => Some("signal: hangup".to_owned()),
        (None, Some(3)) => Some("signal: quit".to_owned()),
        (None, Some(9)) => Some("signal: killed".to_owned()),
        (None, Some(15)) => Some("signal: terminated".to_owned()),
        (None, Some(2)) => Some("signal: interrupt".to_owned()),
        (None, _) => Some(status.to_string()),
    }
}

fn child_wait_error(source: std::io::Error) -> CliError {
    CliError::System { context: "wait for the program", source }
}
