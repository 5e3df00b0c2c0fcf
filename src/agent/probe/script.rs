//! Script: exit 0 passes, 1 warns, anything else is critical.

use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use lictor_base::model::health::HealthStatus;
use lictor_base::model::time::GoDuration;
use tokio::time::timeout;

use crate::probe::ProbeResult;
use crate::probe::output::Tail;
use crate::program::{ProgramEvent, RunningProgram};

/// Runs a program once.
pub(super) async fn run(args: &[String], limit: Duration, output_bytes_max: usize) -> ProbeResult {
    match execute(args, limit, output_bytes_max).await {
        Ok(ProgramExit { status, tail }) => {
            ProbeResult { status: status_of(status), output: tail.text_with_note() }
        }
        Err(ProgramFault::Failed(fault)) => ProbeResult::critical(fault),
        Err(ProgramFault::TimedOut(tail)) => timed_out(limit, &tail),
    }
}

/// What a program that took too long is said to have done.
pub(super) fn timed_out(limit: Duration, tail: &Tail) -> ProbeResult {
    let (limit, said) = (GoDuration(limit), tail.text_with_note());
    ProbeResult::critical(format!("Timed out ({limit}) running check\n\n{said}"))
}

/// The exit status and output of a program.
pub(super) struct ProgramExit {
    status: ExitStatus,
    pub(super) tail: Tail,
}

/// Why a program did not exit by itself.
pub(super) enum ProgramFault {
    /// It could not be run.
    Failed(String),
    /// It took too long, and was killed; what it printed until then.
    TimedOut(Tail),
}

/// Runs a program to its end.
pub(super) async fn execute(
    args: &[String],
    limit: Duration,
    output_bytes_max: usize,
) -> Result<ProgramExit, ProgramFault> {
    let Some((program, args)) = args.split_first() else {
        return Err(ProgramFault::Failed("the check names no program".to_owned()));
    };
    let failed =
        |fault: io::Error| ProgramFault::Failed(format!("cannot run `{program}`: {fault}"));
    let mut running = RunningProgram::start(program, args).map_err(failed)?;
    let mut tail = Tail::new(output_bytes_max);
    match timeout(limit, watch(&mut running, &mut tail)).await {
        Ok(Ok(status)) => Ok(ProgramExit { status, tail }),
        Ok(Err(fault)) => Err(failed(fault)),
        Err(_) => {
            running.kill().await;
            Err(ProgramFault::TimedOut(tail))
        }
    }
}

/// Reads what the program prints until it ended.
pub(super) async fn watch(running: &mut RunningProgram, tail: &mut Tail) -> io::Result<ExitStatus> {
    let mut buffer = vec![0; 4096];
    loop {
        match running.next(&mut buffer).await? {
            ProgramEvent::Printed(count) => tail.push(buffer.get(..count).unwrap_or_default()),
            ProgramEvent::Ended(status) => return Ok(status),
        }
    }
}

fn status_of(status: ExitStatus) -> HealthStatus {
    match status.code() {
        Some(0) => HealthStatus::Passing,
        Some(1) => HealthStatus::Warning,
        Some(_) | None => HealthStatus::Critical,
    }
}
