//! Words of a command line → a running program, what it prints, and how it ended.
//!
//! The program leads a process group of its own. Unless it ended by itself, the whole group is killed when the
//! [`RunningProgram`] is dropped, so that what the program forked does not outlive it.

use std::io;
use std::process::{ExitStatus, Stdio};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;
use tokio::process::{Child, ChildStdin, Command};

/// A program that runs, or that has ended and may have left output.
pub(crate) struct RunningProgram {
    /// The program, which leads its group.
    child: Child,
    /// The group's number, until the leader was collected: afterwards the number may be somebody else's.
    group: Option<Pid>,
    /// What it prints, to either stream.
    pipe: Receiver,
    is_pipe_open: bool,
    status: Option<ExitStatus>,
    /// Bytes that were read after its end.
    drained: usize,
}

/// What a program did.
pub(crate) enum ProgramEvent {
    /// It printed so many bytes, which are in the buffer.
    Output(usize),
    /// It ended, and all that it printed was read.
    Exited(ExitStatus),
}

impl RunningProgram {
    /// Starts a program with its arguments. It reads nothing.
    pub(crate) fn start(program: &str, args: &[String]) -> io::Result<Self> {
        Self::start_command(Command::new(program).args(args).stdin(Stdio::null()))
    }

    /// Starts a program whose input and environment the caller has chosen.
    pub(crate) fn start_command(command: &mut Command) -> io::Result<Self> {
        // One pipe for both streams, so that lines stand in the order in which they were printed.
        let (reader, writer) = io::pipe()?;
        let pipe = Receiver::from_owned_fd(reader.into())?;
        command.stdout(writer.try_clone()?).stderr(writer);
        let child = command.process_group(0).spawn()?;
        let group = child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw);
        Ok(Self { child, group, pipe, is_pipe_open: true, status: None, drained: 0 })
    }

    pub(crate) fn take_stdin(&mut self) -> Option<ChildStdin> {
        self.child.stdin.take()
    }

    /// Waits until it prints something, or has ended. Nothing is lost where this is dropped before it returns.
    pub(crate) async fn next_event(&mut self, buffer: &mut [u8]) -> io::Result<ProgramEvent> {
        let status = loop {
            if let Some(status) = self.status {
                break status;
            }
            tokio::select! {
                biased;
                // Output first: what was printed before the end belongs to the run.
                read = self.pipe.read(buffer), if self.is_pipe_open => match read? {
                    0 => self.is_pipe_open = false,
                    count => return Ok(ProgramEvent::Output(count)),
                },
                status = self.child.wait() => {
                    self.group = None;
                    self.status = Some(status?);
                }
            }
        };
        // What the program left in the pipe; not what a daemon that it started may print for ever.
        if self.is_pipe_open && self.drained < DRAINED_BYTES_MAX {
            match self.pipe.try_read(buffer) {
                Ok(0) | Err(_) => self.is_pipe_open = false,
                Ok(count) => {
                    self.drained += count;
                    return Ok(ProgramEvent::Output(count));
                }
            }
        }
        Ok(ProgramEvent::Exited(status))
    }

    /// Kills it with its group, and waits until it has ended.
    pub(crate) async fn kill(&mut self) {
        self.kill_group();
        // SIGKILL cannot be refused; this only collects what is left of the leader.
        if self.child.wait().await.is_ok() {
            self.group = None;
        }
    }

    fn kill_group(&self) {
        if let Some(group) = self.group {
            // It fails only if the whole group is gone already.
            let _ = killpg(group, Signal::SIGKILL);
        }
    }
}

impl Drop for RunningProgram {
    fn drop(&mut self) {
        self.kill_group();
    }
}

/// Bytes of a pipe that are looked at: more than any pipe holds (Linux: 1 MiB at most for a user).
const DRAINED_BYTES_MAX: usize = 4 * 1024 * 1024;
