//! Runs the program of a remote job, and reports its output in chunks as it arrives.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use fs_err::os::unix::fs::OpenOptionsExt as _;
use fs_err::{self as fs, OpenOptions};
use lictor_base::model::cluster::remote_job::RemoteJob;
use lictor_base::model::limits::{REMOTE_JOB_CHUNK_BYTES, REMOTE_JOB_OUTPUT_BYTES_MAX};
use lictor_base::model::session::SessionId;
use lictor_base::platform::process;
use lictor_base::util::base64::decode_base64;
use tokio::time::{Instant, sleep_until};

use crate::program::{ProgramEvent, RunningProgram};
use crate::remote_job::report::{JobReportError, JobReporter};

/// Runs a job's program to completion, and returns its exit code.
pub(super) async fn run(
    job: &RemoteJob,
    session: SessionId,
    reporter: &mut JobReporter<'_>,
) -> Result<i32, JobReportError> {
    let started = spawn_job_program(job, session);
    let (mut program, _script) = match started {
        Ok(started) => started,
        Err(error) => {
            reporter.write_output(format!("{error}\n").into()).await?;
            return Ok(EXIT_CODE_NOT_RUN);
        }
    };
    let heartbeat = Duration::from_nanos(u64::try_from(job.wait_ns).unwrap_or_default());
    let heartbeat = heartbeat.clamp(HEARTBEAT_MIN, HEARTBEAT_MAX);
    let mut buffer = vec![0; REMOTE_JOB_CHUNK_BYTES];
    let mut output = PendingOutput::default();
    let mut due = Instant::now() + heartbeat;
    loop {
        tokio::select! {
            // Poll the heartbeat timer first, so that a program with endless output cannot starve
            // it. The timer triggers a KV write, whose failure is how this agent learns that the
            // `lictor exec` client's session has ended.
            biased;
            () = sleep_until(due) => {}
            event = program.wait_for_output_or_exit(&mut buffer) => match event {
                Ok(ProgramEvent::Output(count)) => {
                    output.push(buffer.get(..count).unwrap_or_default());
                    if !output.chunk.is_empty() {
                        due = due.min(Instant::now() + CHUNK_DELAY_MAX);
                    }
                    if output.chunk.len() < REMOTE_JOB_CHUNK_BYTES {
                        continue;
                    }
                }
                Ok(ProgramEvent::Exited(status)) => {
                    if !output.chunk.is_empty() {
                        reporter.write_output(output.take()).await?;
                    }
                    return Ok(status.code().unwrap_or(EXIT_CODE_KILLED));
                }
                Err(error) => {
                    output.push(format!("cannot read from or wait for the program: {error}\n").as_bytes());
                    reporter.write_output(output.take()).await?;
                    return Ok(EXIT_CODE_NOT_RUN);
                }
            },
        }
        reporter.write_output(output.take()).await?;
        due = Instant::now() + heartbeat;
    }
}

/// Program output that has not been written to the KV store yet.
#[derive(Default)]
struct PendingOutput {
    chunk: Vec<u8>,
    /// The total number of bytes that the program has printed, including `chunk`.
    total: usize,
}

impl PendingOutput {
    /// Buffers output, and discards any beyond the job's total output limit.
    fn push(&mut self, bytes: &[u8]) {
        let remaining = REMOTE_JOB_OUTPUT_BYTES_MAX.saturating_sub(self.total);
        let was_within_limit = self.total <= REMOTE_JOB_OUTPUT_BYTES_MAX;
        self.total = self.total.saturating_add(bytes.len());
        self.chunk.extend_from_slice(bytes.get(..remaining).unwrap_or(bytes));
        if was_within_limit && REMOTE_JOB_OUTPUT_BYTES_MAX < self.total {
            self.chunk.extend_from_slice(TRUNCATION_NOTICE);
        }
    }

    fn take(&mut self) -> Bytes {
        std::mem::take(&mut self.chunk).into()
    }
}

/// A temporary script file that is deleted on drop.
struct ScriptFile(PathBuf);

impl ScriptFile {
    fn create_temporary(script: &[u8], session: SessionId) -> io::Result<Self> {
        // Include the PID, because several agents on one host may run the same job.
        let name = format!("lictor-exec-{session}-{}", std::process::id());
        let path = std::env::temp_dir().join(name);
        let mut options = OpenOptions::new();
        // Use `create_new`, because the temporary directory is shared and an existing file could
        // belong to another user.
        let mut file = options.write(true).create_new(true).mode(0o700).open(&path)?;
        let script_file = Self(path);
        file.write_all(script)?;
        Ok(script_file)
    }

    fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for ScriptFile {
    fn drop(&mut self) {
        // Ignore errors: the file may have been removed already, and `drop` cannot report them.
        let _ = fs::remove_file(&self.0);
    }
}

/// Spawns a job's program. As in Consul, commands and scripts run in the agent's `$SHELL`.
fn spawn_job_program(
    job: &RemoteJob,
    session: SessionId,
) -> Result<(RunningProgram, Option<ScriptFile>), String> {
    if let Some((program, args)) = job.args.split_first() {
        tracing::info!(%session, program, "running a remote job");
        return Ok((spawn_program(program, args)?, None));
    }
    let shell = process::shell();
    if job.script.is_empty() {
        tracing::info!(%session, command = job.command, "running a remote job");
        return Ok((spawn_program(&shell, &["-c".to_owned(), job.command.clone()])?, None));
    }
    let script = decode_base64(&job.script);
    let script = script.map_err(|error| format!("the script cannot be read: {error}"))?;
    let file = ScriptFile::create_temporary(&script, session);
    let file = file.map_err(|error| format!("the script cannot be run: {error}"))?;
    tracing::info!(%session, bytes = script.len(), "running the script of a remote job");
    // Run the script file through the shell, so that it needs no `#!` line. `exec` replaces the
    // shell with the script, so termination by a signal is reported in the same way whichever shell
    // is used.
    let args = ["-c".to_owned(), "exec \"$0\"".to_owned(), file.path().display().to_string()];
    Ok((spawn_program(&shell, &args)?, Some(file)))
}

fn spawn_program(program: &str, args: &[String]) -> Result<RunningProgram, String> {
    RunningProgram::start(program, args).map_err(|error| format!("cannot run `{program}`: {error}"))
}

/// Exit code reported if the program could not be run, as in Consul.
pub(super) const EXIT_CODE_NOT_RUN: i32 = 255;

/// Exit code reported if a signal terminated the program, as in Consul.
const EXIT_CODE_KILLED: i32 = -1;

/// Appended to a job's output when it exceeds the size limit.
const TRUNCATION_NOTICE: &[u8] = b"\n(the rest of the output was dropped)\n";

/// How long a job's output is buffered before it is written to the KV store even though the chunk
/// is not full, as in Consul.
const CHUNK_DELAY_MAX: Duration = Duration::from_millis(500);

/// Minimum interval between heartbeats (empty output chunks). Each heartbeat is a KV write that is
/// replicated to all servers.
const HEARTBEAT_MIN: Duration = Duration::from_millis(500);

/// Maximum interval between heartbeats (empty output chunks). A rejected heartbeat kills the
/// program, so this bounds how long it can outlive the client's session.
const HEARTBEAT_MAX: Duration = Duration::from_secs(10);
