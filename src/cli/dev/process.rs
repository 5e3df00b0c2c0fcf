//! Orders → the process of one server: started, stopped, killed, and watched.

use std::path::PathBuf;
use std::process::Stdio;

use fs_err::os::unix::fs::OpenOptionsExt as _;
use nix::sys::signal::Signal;
use tokio::process::Command;
use tokio::sync::{mpsc, watch};

use crate::cli::child::{self, ChildProgram};
use crate::cli::fault::Fault;

/// How to start a server.
#[derive(Clone, Debug)]
pub(super) struct Start {
    /// Its command line, without the program.
    pub(super) arguments: Vec<std::ffi::OsString>,
    /// Where it writes its log.
    pub(super) log: PathBuf,
}

/// What is to be done with the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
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
    Ended(String),
}

/// Starts a server, and then does what it is told, until nobody is left to tell it anything: then the server is ended.
pub(super) async fn keep(
    start: Start,
    mut changes: mpsc::Receiver<Change>,
    state: watch::Sender<ProcessState>,
) -> Result<(), Fault> {
    loop {
        let mut program = launch(&start)?;
        state.send_replace(ProcessState::Running(program.id().unwrap_or_default()));
        let ended = loop {
            tokio::select! {
                // A process that has ended needs no order.
                biased;
                status = program.wait() => {
                    break child::failure(status?).unwrap_or_else(|| "exit status 0".to_owned());
                }
                change = changes.recv() => match change {
                    Some(Change::Start) => {}
                    // Its end is noticed above.
                    Some(Change::Kill) => program.pass_on(Signal::SIGKILL),
                    Some(Change::Stop) => {
                        program.end().await?;
                        break "stopped".to_owned();
                    }
                    None => return program.end().await.map(|_| ()),
                }
            }
        };
        state.send_replace(ProcessState::Ended(ended));
        loop {
            match changes.recv().await {
                Some(Change::Start) => break,
                Some(Change::Stop | Change::Kill) => {}
                None => return Ok(()),
            }
        }
    }
}

fn launch(start: &Start) -> Result<ChildProgram, Fault> {
    let mut options = fs_err::OpenOptions::new();
    let log =
        options.create(true).append(true).mode(0o640).open(&start.log).map_err(Fault::File)?;
    let log = log.into_parts().0;
    let copy = log.try_clone().map_err(Fault::File)?;
    let mut command = Command::new("/proc/self/exe");
    // Ctrl-C is for us: we end the servers.
    command.args(&start.arguments).stdout(log).stderr(copy).process_group(0);
    ChildProgram::start(&mut command, Stdio::null())
}
