//! Words of a command line → a running program, and how it ended.

use std::ffi::{OsStr, OsString};
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};

use clap::{ArgAction, Args};
use nix::sys::signal::{Signal, kill, raise};
use nix::unistd::Pid;
use tokio::process::{Child, ChildStdin, Command};

use crate::cli::error::CliError;
use crate::cli::guard::ProcessGuard;
use crate::cli::process_tree::{self, ProcessTree};

/// The flags of commands that run a program.
#[derive(Args)]
pub(super) struct ShellFlags {
    /// Has $SHELL run the program
    #[arg(long, value_name = "true|false", action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value = "true")]
    shell: bool,
}

impl ShellFlags {
    /// Whether the words are one line for the shell.
    pub(super) fn uses_shell(&self) -> bool {
        self.shell
    }

    /// The words as one line for the shell, or as a program with its arguments.
    pub(super) fn build_command(&self, args: &[OsString]) -> Command {
        if self.shell {
            let shell = std::env::var_os("SHELL").filter(|shell| !shell.is_empty());
            let mut command = Command::new(shell.unwrap_or_else(|| OsString::from("/bin/sh")));
            command.arg("-c").arg(args.join(OsStr::new(" ")));
            return command;
        }
        let mut args = args.iter();
        let mut command = Command::new(args.next().cloned().unwrap_or_default());
        command.args(args);
        command
    }
}

/// A program that runs for a command: whatever ends the command ends the program, and what the program started.
pub(super) struct ChildProcess {
    child: Child,
    /// With what it started.
    tree: ProcessTree,
    /// Ends them where we are killed; dropped without a word, as where we return early, it does so too.
    guard: Option<ProcessGuard>,
}

impl ChildProcess {
    pub(super) fn spawn(command: &mut Command, stdin: Stdio) -> Result<Self, CliError> {
        let tree = ProcessTree::new();
        let guard = ProcessGuard::spawn(&tree);
        let started = command.env(process_tree::MARKER_ENV_VAR, &tree.marker).stdin(stdin).spawn();
        let child = started
            .map_err(|error| CliError::Message(format!("Error starting handler: {error}")))?;
        Ok(Self { child, tree, guard })
    }

    /// Its process id, until it has ended.
    pub(super) fn id(&self) -> Option<u32> {
        self.child.id()
    }

    /// Where it reads from, if that is us.
    pub(super) fn take_stdin(&mut self) -> Option<ChildStdin> {
        self.child.stdin.take()
    }

    /// Waits until it has ended. What it left running goes on, unless a signal ended the program: then nobody is left
    /// who knows about it.
    pub(super) async fn wait(&mut self) -> Result<ExitStatus, CliError> {
        let status = self.child.wait().await.map_err(wait_error)?;
        if status.signal().is_some() {
            self.tree.terminate(None).await;
        }
        if let Some(guard) = self.guard.take() {
            guard.dismiss();
        }
        Ok(status)
    }

    /// Passes a signal on. SIGTSTP stops us too, until SIGCONT comes for both.
    pub(super) fn forward_signal(&self, signal: Signal) {
        if signal == Signal::SIGTSTP {
            self.tree.send_signal(Signal::SIGSTOP);
            let _ = raise(Signal::SIGSTOP);
            self.tree.send_signal(Signal::SIGCONT);
        } else if let Some(pid) = self.child.id().and_then(|pid| i32::try_from(pid).ok()) {
            // One that has ended needs none.
            let _ = kill(Pid::from_raw(pid), signal);
        }
    }

    /// Tells it and what it started to end, by force where that takes too long.
    pub(super) async fn terminate(&mut self) -> Result<ExitStatus, CliError> {
        let signaled = self.child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw);
        self.forward_signal(Signal::SIGTERM);
        let Self { child, tree, .. } = self;
        // By its number, since a program may hide its environment, and with it the mark.
        let exited = async {
            if let Ok(status) = tokio::time::timeout(process_tree::GRACE_PERIOD, child.wait()).await
            {
                return status;
            }
            child.start_kill()?;
            child.wait().await
        };
        let (status, ()) = tokio::join!(exited, tree.terminate(signaled));
        if let Some(guard) = self.guard.take() {
            guard.dismiss();
        }
        status.map_err(wait_error)
    }
}

/// How it ended, in the words of Consul's commands; nothing where it did its work.
pub(super) fn describe_failure(status: ExitStatus) -> Option<String> {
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

/// The system does not say how it ended.
fn wait_error(source: std::io::Error) -> CliError {
    CliError::System { context: "wait for the program", source }
}
