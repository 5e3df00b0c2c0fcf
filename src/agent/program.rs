//! Spawns a child process, and reads its output and exit status.
//!
//! The child leads its own process group. Unless it has already exited, dropping the
//! [`RunningProgram`] kills the whole group, so that its descendants do not outlive it.

use std::io;
use std::process::{ExitStatus, Stdio};

use lictor_base::platform::spawn::ProcessGroup;
use lictor_config::JOIN_TOKEN_ENV_VAR;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;
use tokio::process::{ChildStdin, Command};

/// A child process that is running, or has exited and may have unread output.
pub(crate) struct RunningProgram {
    group: ProcessGroup,
    /// The child's combined stdout and stderr.
    pipe: Receiver,
    is_pipe_open: bool,
    status: Option<ExitStatus>,
    /// The number of bytes read after the child exited.
    drained: usize,
}

pub(crate) enum ProgramEvent {
    /// The program wrote output. The value is the number of bytes read into the buffer.
    Output(usize),
    /// The program exited, and all its output has been read.
    Exited(ExitStatus),
}

impl RunningProgram {
    /// Spawns `program` with `args`, with stdin connected to `/dev/null`.
    pub(crate) fn start(program: &str, args: &[String]) -> io::Result<Self> {
        Self::spawn_command(Command::new(program).args(args).stdin(Stdio::null()))
    }

    /// Spawns a command whose stdin and environment the caller has configured. The program
    /// does not inherit the join token.
    pub(crate) fn spawn_command(command: &mut Command) -> io::Result<Self> {
        // Stdout and stderr share one pipe, which preserves the order of their lines.
        let (reader, writer) = io::pipe()?;
        let pipe = Receiver::from_owned_fd(reader.into())?;
        command.stdout(writer.try_clone()?).stderr(writer);
        let group = ProcessGroup::spawn(command.env_remove(JOIN_TOKEN_ENV_VAR))?;
        Ok(Self { group, pipe, is_pipe_open: true, status: None, drained: 0 })
    }

    pub(crate) fn take_stdin(&mut self) -> Option<ChildStdin> {
        self.group.leader.stdin.take()
    }

    /// Waits until the program writes output or exits. This method is cancel safe.
    pub(crate) async fn wait_for_output_or_exit(
        &mut self,
        buffer: &mut [u8],
    ) -> io::Result<ProgramEvent> {
        let status = loop {
            if let Some(status) = self.status {
                break status;
            }
            tokio::select! {
                biased;
                // Poll the pipe first, so that output written before the exit is not lost.
                read = self.pipe.read(buffer), if self.is_pipe_open => match read? {
                    0 => self.is_pipe_open = false,
                    count => return Ok(ProgramEvent::Output(count)),
                },
                status = self.group.leader.wait() => self.status = Some(status?),
            }
        };
        // The program has exited. Read its remaining output without blocking and up to a limit,
        // because a daemon that it forked may keep writing to the pipe forever.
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

    /// Kills the process group, and waits for the child to exit.
    pub(crate) async fn kill(&mut self) {
        self.group.kill();
        // SIGKILL cannot be ignored, so this wait only reaps the child.
        let _ = self.group.leader.wait().await;
    }
}

/// Limit on the bytes read after the child exits. It exceeds the capacity of a pipe (at most 1 MiB
/// for unprivileged users on Linux).
const DRAINED_BYTES_MAX: usize = 4 * 1024 * 1024;
