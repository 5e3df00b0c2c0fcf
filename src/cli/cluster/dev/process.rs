//! Supervises the process of one agent in a dev cluster.

use std::path::PathBuf;
use std::process::Stdio;

use fs_err::os::unix::fs::OpenOptionsExt as _;
use lictor_base::platform::process::executable_path;
use nix::sys::signal::Signal;
use tokio::process::Command;
use tokio::sync::{mpsc, watch};

use crate::error::CliError;
use crate::process::child::{self, ChildProcess};

#[derive(Clone, Debug)]
pub(super) struct LaunchSpec {
    /// Command-line arguments, without the program name.
    pub(super) arguments: Vec<std::ffi::OsString>,
    /// File that receives the agent's stdout and stderr.
    pub(super) log: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProcessAction {
    /// Start the process, unless it is already running.
    Start,
    Stop,
    Kill,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ProcessState {
    /// The process has not been started yet.
    Starting,
    /// The process is running with this PID.
    Running(u32),
    /// The process has exited, for this reason.
    Exited(String),
}

/// Starts an agent and executes `actions` on its process. Terminates the agent when the channel is
/// closed.
pub(super) async fn supervise_agent_process(
    spec: LaunchSpec,
    mut actions: mpsc::Receiver<ProcessAction>,
    state: watch::Sender<ProcessState>,
) -> Result<(), CliError> {
    loop {
        let mut program = spawn_agent_process(&spec)?;
        state.send_replace(ProcessState::Running(program.id().unwrap_or_default()));
        let exit_reason = loop {
            tokio::select! {
                // Check for an exit first, so that no action is applied to a dead process.
                biased;
                status = program.wait() => {
                    break child::describe_failed_exit(status?).unwrap_or_else(|| "exit status 0".to_owned());
                }
                action = actions.recv() => match action {
                    Some(ProcessAction::Start) => {}
                    // Only send the signal here; the `program.wait()` branch of this `select!` then
                    // observes the exit.
                    Some(ProcessAction::Kill) => program.forward_signal(Signal::SIGKILL),
                    Some(ProcessAction::Stop) => {
                        program.terminate().await?;
                        break "stopped".to_owned();
                    }
                    None => return program.terminate().await.map(|_| ()),
                }
            }
        };
        state.send_replace(ProcessState::Exited(exit_reason));
        loop {
            match actions.recv().await {
                Some(ProcessAction::Start) => break,
                Some(ProcessAction::Stop | ProcessAction::Kill) => {}
                None => return Ok(()),
            }
        }
    }
}

fn spawn_agent_process(spec: &LaunchSpec) -> Result<ChildProcess, CliError> {
    let mut options = fs_err::OpenOptions::new();
    let log =
        options.create(true).append(true).mode(0o640).open(&spec.log).map_err(CliError::File)?;
    let log = log.into_parts().0;
    let copy = log.try_clone().map_err(CliError::File)?;
    let mut command = Command::new(executable_path());
    // Use a separate process group, so that Ctrl-C reaches only `lictor dev`, which then stops the
    // agents.
    command.args(&spec.arguments).stdout(log).stderr(copy).process_group(0);
    ChildProcess::spawn(&mut command, Stdio::null())
}
