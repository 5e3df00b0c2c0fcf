//! Terminates a child program if the CLI command that started it is killed.
//!
//! SIGKILL cannot be caught, so each command that runs a program also starts a guard process and
//! keeps a pipe to its stdin. If the pipe closes before a byte is written, the command has died.

use std::io::{Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use clap::Args;
use lictor_base::platform::process::executable_path;

use crate::error::CliError;
use crate::process::tree::{self, ProcessTree};

/// Flags of the internal command `lictor guard-program`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Marker that identifies the program's processes
    mark: String,
}

/// Runs the guard process: waits on stdin for the byte by which the parent command reports that its
/// program has finished. If stdin closes first, the parent has died, and the program is terminated.
pub(crate) fn run(flags: Flags) -> Result<(), CliError> {
    let mut byte = [0];
    if matches!(std::io::stdin().read(&mut byte), Ok(1)) {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime =
        runtime.map_err(|source| CliError::System { context: "terminate the program", source })?;
    runtime.block_on(ProcessTree { marker: flags.mark }.terminate(None));
    Ok(())
}

/// A CLI command's handle to its guard process, which terminates the command's child program if the
/// command is killed.
pub(crate) struct ProcessGuard(Child);

impl ProcessGuard {
    /// Starts the guard process. Returns `None` on failure, in which case the program runs
    /// unguarded.
    pub(crate) fn spawn(tree: &ProcessTree) -> Option<Self> {
        let mut command = Command::new(executable_path());
        command.args([GUARD_COMMAND, &tree.marker]);
        // If this command itself runs under `lictor lock`, the outer command finds its descendants
        // by this environment variable. Remove it, or the outer command would kill the guard
        // together with this command.
        command.env_remove(tree::MARKER_ENV_VAR);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        // Use a separate process group, so that killing the command's group does not kill the
        // guard.
        command.process_group(0).spawn().ok().map(Self)
    }

    /// Notifies the guard that the program has finished, so that it exits without killing anything.
    pub(crate) fn stop_guarding(mut self) {
        if let Some(mut stdin) = self.0.stdin.take() {
            // Ignore the error: the guard may already have exited.
            let _ = stdin.write_all(b".");
        }
        // The guard exits immediately; reap it.
        let _ = self.0.wait();
    }
}

pub(crate) const GUARD_COMMAND: &str = "guard-program";
