//! A command that started a program is killed → the program ends all the same.
//!
//! Nobody can catch SIGKILL. So each command that runs a program starts this process beside it, and holds the other end
//! of its stdin: when that closes without a word, the command is gone.

use std::io::{Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use clap::Args;

use crate::cli::error::CliError;
use crate::cli::process_tree::{self, ProcessTree};

/// `lictor guard-program`, which no person needs
#[derive(Args)]
pub(super) struct Flags {
    /// The mark of the program's processes
    mark: String,
}

/// Waits until the command says that its program is done, or is gone.
pub(super) fn run(flags: Flags) -> Result<(), CliError> {
    let mut byte = [0];
    if matches!(std::io::stdin().read(&mut byte), Ok(1)) {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime =
        runtime.map_err(|source| CliError::System { context: "end the program", source })?;
    runtime.block_on(ProcessTree { marker: flags.mark }.terminate(None));
    Ok(())
}

/// The guard of one program, as the command that runs it sees it.
pub(super) struct ProcessGuard(Child);

impl ProcessGuard {
    /// Starts it; `None` where the system does not let us, which is no reason to run nothing.
    pub(super) fn spawn(tree: &ProcessTree) -> Option<Self> {
        let mut command = Command::new("/proc/self/exe");
        command.args([GUARD_COMMAND, &tree.marker]);
        // Where the command itself runs under a lock, its guard outlives it.
        command.env_remove(process_tree::MARKER_ENV_VAR);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        // Outside of our group, so that who kills the whole group does not kill the guard.
        command.process_group(0).spawn().ok().map(Self)
    }

    /// Says that the program is done.
    pub(super) fn dismiss(mut self) {
        if let Some(mut stdin) = self.0.stdin.take() {
            // One that is gone needs no word.
            let _ = stdin.write_all(b".");
        }
        // It ends at once, and nobody else collects it.
        let _ = self.0.wait();
    }
}

pub(super) const GUARD_COMMAND: &str = "guard-program";
