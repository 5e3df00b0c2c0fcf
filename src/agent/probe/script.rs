//! Runs script checks. Exit code 0 is passing, 1 is warning, and any other is critical.

use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::time::GoDuration;
use lictor_base::platform::spawn::explain_failed_script;
use tokio::time::timeout;

use crate::probe::ProbeResult;
use crate::probe::output::OutputTail;
use crate::program::{ProgramEvent, RunningProgram};

/// Runs a check's program once, and maps its exit status to a result.
pub(super) async fn run(
    args: &[String],
    time_limit: Duration,
    output_bytes_max: usize,
) -> ProbeResult {
    match run_program_with_timeout(args, time_limit, output_bytes_max).await {
        Ok(ProgramExit { status, tail }) => {
            let mut output = tail.text_with_truncation_message();
            if !status.success()
                && let Some(cause) = args.first().and_then(|it| explain_failed_script(it))
            {
                output = format!("{cause}: {output}");
            }
            ProbeResult { status: status_from_exit(status), output }
        }
        Err(ProgramError::Failed(error)) => ProbeResult::critical(error),
        Err(ProgramError::TimedOut(tail)) => build_timeout_result(time_limit, &tail),
    }
}

/// Builds the critical result for a program that timed out, including its output so far.
pub(super) fn build_timeout_result(time_limit: Duration, tail: &OutputTail) -> ProbeResult {
    let time_limit = GoDuration(time_limit);
    let output = tail.text_with_truncation_message();
    ProbeResult::critical(format!("Timed out ({time_limit}) running check\n\n{output}"))
}

pub(super) struct ProgramExit {
    status: ExitStatus,
    pub(super) tail: OutputTail,
}

pub(super) enum ProgramError {
    /// The program could not be run.
    Failed(String),
    /// The program timed out and was killed. Contains its output so far.
    TimedOut(OutputTail),
}

/// Runs a program until it exits, and kills it if it exceeds `time_limit`.
pub(super) async fn run_program_with_timeout(
    args: &[String],
    time_limit: Duration,
    output_bytes_max: usize,
) -> Result<ProgramExit, ProgramError> {
    let Some((program, args)) = args.split_first() else {
        return Err(ProgramError::Failed("the check has no program to run".to_owned()));
    };
    let failed =
        |error: io::Error| ProgramError::Failed(format!("cannot run `{program}`: {error}"));
    let mut running = RunningProgram::start(program, args).map_err(failed)?;
    let mut tail = OutputTail::new(output_bytes_max);
    match timeout(time_limit, read_output_until_exit(&mut running, &mut tail)).await {
        Ok(Ok(status)) => Ok(ProgramExit { status, tail }),
        Ok(Err(error)) => Err(failed(error)),
        Err(_) => {
            running.kill().await;
            Err(ProgramError::TimedOut(tail))
        }
    }
}

/// Reads the program's output into `tail` until the program exits.
pub(super) async fn read_output_until_exit(
    running: &mut RunningProgram,
    tail: &mut OutputTail,
) -> io::Result<ExitStatus> {
    let mut buffer = vec![0; 4096];
    loop {
        match running.wait_for_output_or_exit(&mut buffer).await? {
            ProgramEvent::Output(count) => tail.push(buffer.get(..count).unwrap_or_default()),
            ProgramEvent::Exited(status) => return Ok(status),
        }
    }
}

fn status_from_exit(status: ExitStatus) -> HealthStatus {
    match status.code() {
        Some(0) => HealthStatus::Passing,
        Some(1) => HealthStatus::Warning,
        Some(_) | None => HealthStatus::Critical,
    }
}
