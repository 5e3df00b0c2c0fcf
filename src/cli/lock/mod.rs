//! A prefix and a program → the program runs while we hold the prefix's lock.
//!
//! Invariants: the keys are Consul's, so that its `lock` and ours exclude each other; whatever ends the command,
//! the lock is given back and its session destroyed, since a lock that only expires is held back for a while.
//! A program whose lock is lost is told to end, and so is one whose `lock` was killed.

use std::ffi::{OsStr, OsString};
use std::pin::{Pin, pin};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use clap::Args;
use lictor_base::model::name::clean_path;
use lictor_base::model::session::SessionBehavior;
use lictor_base::model::time::parse_duration;
use nix::sys::signal::Signal;

use crate::cli::child::{self, ChildProcess, ShellFlags};
use crate::cli::client::{AgentClient, ClientFlags};
use crate::cli::error::{self, CliError};
use crate::cli::lock::prefix_lock::PrefixLock;
use crate::cli::output::Output;
use crate::cli::session::CliSession;
use crate::cli::signals::SignalListener;

mod prefix_lock;

mod mutex;

mod semaphore;

/// `lictor lock`
#[derive(Args)]
pub(super) struct Flags {
    /// How many may hold it at once
    #[arg(long = "n", value_name = "NUMBER", default_value_t = 1)]
    limit: i64,
    /// The name of the session; made of the program's by default
    #[arg(long, default_value = "", hide_default_value = true)]
    name: String,
    /// How long to wait for the lock at most; 0 is for ever
    #[arg(long, value_name = "DURATION", default_value = "0", value_parser = parse_duration)]
    timeout: Duration,
    /// The old name of `-timeout`
    #[arg(long = "try", hide = true, default_value = "0", value_parser = parse_duration)]
    attempt: Duration,
    /// Retries when no agent can say whether the lock is still held
    #[arg(long, value_name = "NUMBER", default_value_t = 3)]
    monitor_retry: i64,
    /// Exits with 2 where the program fails
    #[arg(long)]
    child_exit_code: bool,
    /// Passes standard input to the program
    #[arg(long)]
    pass_stdin: bool,
    /// How the program is started.
    #[command(flatten)]
    start: ShellFlags,
    /// Prints each step
    #[arg(long)]
    verbose: bool,
    /// Prefix of the lock's keys, and the program
    #[arg(value_name = "PREFIX PROGRAM")]
    words: Vec<OsString>,
    /// Whom to ask.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let refused = |message: &str| Err(CliError::Message(message.to_owned()));
    let (prefix, program) = match flags.words.as_slice() {
        [prefix, program @ ..] if !program.is_empty() => (prefix.to_string_lossy(), program),
        _ => {
            return Err(CliError::WithHint {
                message: "Key prefix and child command must be specified".to_owned(),
                hint: "`lictor lock jobs/backup ./backup` runs `./backup`".to_owned(),
            });
        }
    };
    let Some(limit) = u64::try_from(flags.limit).ok().filter(|limit| 0 < *limit) else {
        return refused("Lock holder limit must be positive");
    };
    let Ok(retries_max) = u32::try_from(flags.monitor_retry) else {
        return refused("Number for 'monitor-retry' must be >= 0");
    };
    // What another server knew a moment ago says nothing about a lock.
    let client = ClientFlags { stale: false, ..flags.client.clone() };
    let client = AgentClient::open_for_blocking_queries(&client, output)?;
    let prefix = &clean_path(&prefix);
    client.block_on(async {
        // Caught before anything is taken that would have to be given back.
        let signals = SignalListener::install()?;
        let mut job = LockedJob { program, flags, signals, output };
        let name = job.session_name(prefix);
        let session = tokio::select! {
            // A session that is being created meanwhile expires.
            biased;
            _ = job.signals.recv_terminating() => {
                return Err(CliError::Message(INTERRUPTED_MESSAGE.to_owned()));
            }
            session = create_session(&client, &name, limit) => session?,
        };
        let (client, session_id) = (&client, &session.id);
        let context = "Lock acquisition failed";
        let lock = PrefixLock { client, context, prefix, limit, session: session_id, retries_max };
        let outcome = acquire_and_run(&lock, &session, &mut job).await;
        let lock = PrefixLock { context: "Lock release failed", ..lock };
        let released = tokio::time::timeout(RELEASE_TIMEOUT, async {
            let released = lock.release().await;
            let cleaned = lock.clean_up().await;
            session.destroy().await;
            released.and(cleaned)
        });
        let released = released.await.unwrap_or_else(|_| {
            let message = "Lock release failed: no answer in time; it expires by itself";
            Err(CliError::Message(message.to_owned()))
        });
        match released {
            Ok(true) => job.print_verbose("Cleanup succeeded"),
            Ok(false) => job.print_verbose("Cleanup aborted, lock in use"),
            // What went wrong first is why.
            Err(error) => return outcome.and(Err(error)),
        }
        outcome
    })
}

/// Creates the session that holds the lock. Where several may hold one, each has a key of its own, which goes with the
/// session.
async fn create_session<'a>(
    client: &'a AgentClient,
    name: &str,
    limit: u64,
) -> Result<CliSession<'a>, CliError> {
    let behavior = if limit == 1 { SessionBehavior::Release } else { SessionBehavior::Delete };
    let context = "Lock acquisition failed: failed to create session";
    CliSession::create(client, context, name, behavior).await
}

/// What is to be run, and who hears of it.
struct LockedJob<'a> {
    /// The program and its arguments.
    program: &'a [OsString],
    /// How to run it.
    flags: &'a Flags,
    signals: SignalListener,
    /// Where to say what is going on.
    output: &'a mut Output,
}

impl LockedJob<'_> {
    /// What the session is called.
    fn session_name(&self, prefix: &str) -> String {
        if !self.flags.name.is_empty() {
            return self.flags.name.clone();
        }
        let program = self.program.join(OsStr::new(" "));
        format!("Consul lock for '{}' at '{prefix}'", program.to_string_lossy())
    }

    /// For those who want to know what is going on.
    fn print_verbose(&mut self, message: &str) {
        if self.flags.verbose {
            // Whoever closed stdout does not: no reason to leave the program without its lock.
            let _ = self.output.print_line(message);
        }
    }
}

/// Waits for the lock, and runs the program under it.
async fn acquire_and_run(
    lock: &PrefixLock<'_>,
    session: &CliSession<'_>,
    job: &mut LockedJob<'_>,
) -> Result<(), CliError> {
    job.print_verbose(&lock.describe());
    job.print_verbose("Attempting lock acquisition");
    let mut expired = pin!(session.renew_until_expired());
    let refused = |message: &str| Err(CliError::Message(message.to_owned()));
    tokio::select! {
        // What ends the wait comes before what it is for: nobody is there for the lock any more.
        biased;
        _ = job.signals.recv_terminating() => return refused(INTERRUPTED_MESSAGE),
        () = sleep_or_pend(job.flags.timeout.max(job.flags.attempt)) => return refused(TIMEOUT_MESSAGE),
        () = &mut expired => return refused("Lock acquisition failed: the session expired"),
        taken = lock.acquire() => taken?,
    }
    job.print_verbose("Starting handler");
    let (failure, has_exited_itself) = match run_child(lock, expired, job).await {
        Ok((status, has_exited_itself)) => (
            child::describe_failure(status)
                .map(|reason| format!("Error running handler: {reason}")),
            has_exited_itself,
        ),
        Err(error) => (Some(error::format_error_chain(&error)), true),
    };
    let Some(failure) = failure else { return Ok(()) };
    job.output.print_diagnostic(&failure);
    if job.flags.child_exit_code && has_exited_itself {
        Err(CliError::Silent(EXIT_CHILD_FAILED))
    } else {
        Ok(())
    }
}

/// Runs the program until it ends, or until we must end it. Returns whether it ended by itself, too.
async fn run_child(
    lock: &PrefixLock<'_>,
    mut expired: Pin<&mut impl Future<Output = ()>>,
    job: &mut LockedJob<'_>,
) -> Result<(ExitStatus, bool), CliError> {
    let mut command = job.flags.start.build_command(job.program);
    command.env("CONSUL_LOCK_HELD", "true");
    let stdin = if job.flags.pass_stdin { Stdio::inherit() } else { Stdio::null() };
    let mut running = ChildProcess::spawn(&mut command, stdin)?;
    let mut lock_lost = pin!(lock.wait_until_lost());
    loop {
        tokio::select! {
            // A program that has ended needs no signal.
            biased;
            status = running.wait() => {
                job.print_verbose("Child terminated, releasing lock");
                return Ok((status?, true));
            }
            signal = job.signals.recv() => match signal {
                Signal::SIGINT | Signal::SIGTERM => {
                    job.print_verbose("Shutdown triggered, killing child");
                    break;
                }
                // What it means is the program's business. While it runs, it has the lock.
                signal => running.forward_signal(signal),
            },
            () = &mut expired => { report_lock_lost(job); break }
            () = &mut lock_lost => { report_lock_lost(job); break }
        }
    }
    let status = running.terminate().await?;
    job.print_verbose("Child terminated");
    Ok((status, false))
}

/// Says that somebody else may hold the lock now.
fn report_lock_lost(job: &mut LockedJob<'_>) {
    job.output.print_diagnostic("Lock lost, killing child");
}

/// Waits for some time; for ever where that is none.
async fn sleep_or_pend(timeout: Duration) {
    if timeout.is_zero() {
        return std::future::pending().await;
    }
    tokio::time::sleep(timeout).await;
}

/// What is said where a signal ends the wait. The program never ran: `lock … && next` must not go on.
const INTERRUPTED_MESSAGE: &str = "Shutdown triggered during lock acquisition";

/// What is said where the wait takes too long.
const TIMEOUT_MESSAGE: &str = "Shutdown triggered or timeout during lock acquisition";

/// How long giving it back may take; by then it is about to expire.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(15);

/// The exit code of `-child-exit-code`, whatever the program's own was.
const EXIT_CHILD_FAILED: u8 = 2;
