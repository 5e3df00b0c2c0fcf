//! Orders → the process of one server: started, stopped, killed, and watched.

use std::path::PathBuf;
use std::process::Stdio;

use fs_err::os::unix::fs::OpenOptionsExt as _;
use nix::sys::signal::Signal;
use tokio::process::Command;
use tokio::sync::{mpsc, watch};

use crate::cli::child::{self, ChildProcess};
use crate::cli::error::CliError;

/// How to start a server.
#[derive(Clone, Debug)]
pub(super) struct LaunchSpec {
    /// Its command line, without the program.
    pub(super) arguments: Vec<std::ffi::OsString>,
    /// Where it writes its log.
    pub(super) log: PathBuf,
}

/// What is to be done with the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProcessAction {
    /// Start it, unless it runs.
    Start,
    Stop,
    Kill,
}

/// What the process is doing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ProcessState {
    /// It is about to start for the first time.
    Starting,
    /// It runs, with this id.
    Running(u32),
    /// It has ended, and how.
    Exited(String),
}

/// Starts a server, and then does what it is told, until nobody is left to tell it anything: then the server is ended.
pub(super) async fn supervise(
    spec: LaunchSpec,
    mut actions: mpsc::Receiver<ProcessAction>,
    state: watch::Sender<ProcessState>,
) -> Result<(), CliError> {
    loop {
        let mut program = launch(&spec)?;
        state.send_replace(ProcessState::Running(program.id().unwrap_or_default()));
        let exit_reason = loop {
            tokio::select! {
                // A process that has ended needs no order.
                biased;
                status = program.wait() => {
                    break child::describe_failure(status?).unwrap_or_else(|| "exit status 0".to_owned());
                }
                action = actions.recv() => match action {
                    Some(ProcessAction::Start) => {}
                    // Its end is noticed above.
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

fn launch(spec: &LaunchSpec) -> Result<ChildProcess, CliError> {
    let mut options = fs_err::OpenOptions::new();
    let log =
        options.create(true).append(true).mode(0o640).open(&spec.log).map_err(CliError::File)?;
    let log = log.into_parts().0;
    let copy = log.try_clone().map_err(CliError::File)?;
    let mut command = Command::new("/proc/self/exe");
    // Ctrl-C is for us: we end the servers.
    command.args(&spec.arguments).stdout(log).stderr(copy).process_group(0);
    ChildProcess::spawn(&mut command, Stdio::null())
}
