//! Implements `lictor lock`, which runs a program while holding a lock on a KV prefix.
//!
//! Invariants:
//! - It uses the same KV keys as `consul lock`, so the two commands exclude each other.
//! - However the command ends, it releases the lock and destroys its session. If the session merely
//!   expired, the next holder would have to wait for the lock delay.
//! - The program is terminated if the lock is lost or `lictor lock` is killed.

use std::ffi::OsString;
use std::pin::{Pin, pin};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use clap::{ArgAction, Args};
use lictor_base::model::name::normalize_key_path;
use lictor_base::model::session::SessionBehavior;
use lictor_base::model::time::parse_duration;
use lictor_base::util::error_chain::format_error_chain;
use nix::sys::signal::Signal;

use crate::client::{AgentClient, ClientFlags};
use crate::coordination::lock::prefix_lock::PrefixLock;
use crate::coordination::session::CliSession;
use crate::error::{CliError, print_error};
use crate::output::Output;
use crate::process::child::{self, ChildProcess};
use crate::process::program::{Program, ShellFlags};
use crate::process::signals::SignalListener;

mod prefix_lock;

mod mutex;

mod semaphore;

/// Flags of `lictor lock`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Maximum number of concurrent lock holders
    #[arg(long = "n", value_name = "NUMBER", default_value_t = 1)]
    limit: i64,
    /// Name of the session; derived from the program by default
    #[arg(long, default_value = "", hide_default_value = true)]
    name: String,
    /// Maximum time to wait for the lock; 0 waits forever
    #[arg(long, value_name = "DURATION", default_value = "0", value_parser = parse_duration)]
    timeout: Duration,
    /// The old name of `-timeout`
    #[arg(long = "try", hide = true, default_value = "0", value_parser = parse_duration)]
    attempt: Duration,
    /// Retries after an error while checking that the lock is still held
    #[arg(long, value_name = "NUMBER", default_value_t = 3)]
    monitor_retry: i64,
    /// Whether to exit with 2 if the program fails
    #[arg(long, value_name = "true|false", action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value = "true")]
    child_exit_code: bool,
    /// Passes standard input to the program
    #[arg(long)]
    pass_stdin: bool,
    /// Selects whether the program runs through a shell.
    #[command(flatten)]
    start: ShellFlags,
    /// Prints each step
    #[arg(long)]
    verbose: bool,
    /// Prefix of the lock's keys, and the program
    #[arg(value_name = "PREFIX PROGRAM")]
    words: Vec<OsString>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let refused = |message: &str| Err(CliError::message(message));
    let (prefix, program) = match flags.words.as_slice() {
        [prefix, program @ ..] if !program.is_empty() => (prefix.to_string_lossy(), program),
        _ => {
            return Err(CliError::with_hint(
                "Key prefix and child command must be specified",
                "`lictor lock jobs/backup ./backup` runs `./backup`",
            ));
        }
    };
    let Some(limit) = u64::try_from(flags.limit).ok().filter(|limit| 0 < *limit) else {
        return refused("Lock holder limit must be positive");
    };
    let Ok(retries_max) = u32::try_from(flags.monitor_retry) else {
        return refused("Number for 'monitor-retry' must be >= 0");
    };
    let program = &flags.start.parse_program(program)?;
    // A stale read cannot show who holds a lock now.
    let client = ClientFlags { stale: false, ..flags.client.clone() };
    let client = AgentClient::for_blocking_queries(&client, output)?;
    let prefix = &normalize_key_path(&prefix);
    client.block_on(async {
        // Install the signal handlers first, so that Ctrl-C cannot end this process without
        // releasing the lock and destroying the session.
        let signals = SignalListener::install()?;
        let mut job = LockedJob { program, flags, signals, output };
        let name = job.session_name(prefix);
        let session = tokio::select! {
            // If a signal interrupts the request, a session may already have been created. It needs
            // no cleanup, because its TTL expires.
            biased;
            _ = job.signals.wait_for_terminating_signal() => {
                return Err(CliError::message(INTERRUPTED_MESSAGE));
            }
            session = create_session(&client, &name, limit) => session?,
        };
        let client = &client;
        let session_id = &session.id;
        let context = "Lock acquisition failed";
        let lock = PrefixLock { client, context, prefix, limit, session: session_id, retries_max };
        let outcome = acquire_lock_and_run_program(&lock, &session, &mut job).await;
        let lock = PrefixLock { context: "Lock release failed", ..lock };
        let released = tokio::time::timeout(RELEASE_TIMEOUT, async {
            let released = lock.release().await;
            let cleaned = lock.delete_unused_lock_key().await;
            session.destroy().await;
            released.and(cleaned)
        });
        let released = released.await.unwrap_or_else(|_| {
            let message = "Lock release failed: no answer in time; it expires by itself";
            Err(CliError::message(message))
        });
        match released {
            Ok(true) => job.print_verbose("Cleanup succeeded"),
            Ok(false) => job.print_verbose("Cleanup aborted, lock in use"),
            // The failure of the program or the lock is already printed, and decides the exit code.
            Err(error) if matches!(outcome, Err(CliError::Silent(_))) => {
                print_error(&error, job.output);
            }
            // If acquiring the lock had already failed, report that earlier error instead.
            Err(error) => return outcome.and(Err(error)),
        }
        outcome
    })
}

/// Creates the session that holds the lock. For a semaphore (`limit` above 1), the session has the
/// `delete` behavior, so that this holder's own KV key is deleted when the session ends.
async fn create_session<'a>(
    client: &'a AgentClient,
    name: &str,
    limit: u64,
) -> Result<CliSession<'a>, CliError> {
    let behavior = if limit == 1 { SessionBehavior::Release } else { SessionBehavior::Delete };
    let context = "Lock acquisition failed: failed to create session";
    CliSession::create(client, context, name, behavior).await
}

/// The program to run under the lock, with its options, signal listener and output.
struct LockedJob<'a> {
    program: &'a Program,
    flags: &'a Flags,
    signals: SignalListener,
    output: &'a mut Output,
}

impl LockedJob<'_> {
    /// Returns the value of `-name`, or a session name derived from the program and the prefix.
    fn session_name(&self, prefix: &str) -> String {
        if !self.flags.name.is_empty() {
            return self.flags.name.clone();
        }
        format!("Consul lock for '{}' at '{prefix}'", self.program.name)
    }

    fn print_verbose(&mut self, message: &str) {
        if self.flags.verbose {
            // Ignore write errors: a closed stdout must not make the program lose its lock.
            let _ = self.output.print_line(message);
        }
    }
}

/// Waits for the lock, and runs the program while holding it.
async fn acquire_lock_and_run_program(
    lock: &PrefixLock<'_>,
    session: &CliSession<'_>,
    job: &mut LockedJob<'_>,
) -> Result<(), CliError> {
    job.print_verbose(&lock.describe());
    job.print_verbose("Attempting lock acquisition");
    let mut expired = pin!(session.renew_until_expired());
    let refused = |message: &str| Err(CliError::message(message));
    tokio::select! {
        // Signals, the timeout and session expiry take priority over acquiring the lock.
        biased;
        _ = job.signals.wait_for_terminating_signal() => return refused(INTERRUPTED_MESSAGE),
        () = sleep_or_wait_forever(job.flags.timeout.max(job.flags.attempt)) => return refused(TIMEOUT_MESSAGE),
        () = &mut expired => return refused("Lock acquisition failed: the session expired"),
        taken = lock.acquire() => taken?,
    }
    job.print_verbose("Starting handler");
    let (failure, is_lock_lost) = match run_program_while_locked(lock, expired, job).await {
        Ok(ProgramExit { status, is_lock_lost }) => {
            let reason = child::describe_failed_exit(status);
            (reason.map(|reason| format!("Error running handler: {reason}")), is_lock_lost)
        }
        Err(error) => (Some(format_error_chain(&error)), false),
    };
    if let Some(failure) = &failure {
        job.output.print_diagnostic(failure);
    }
    if is_lock_lost {
        Err(CliError::Silent(EXIT_LOCK_LOST))
    } else if failure.is_some() && job.flags.child_exit_code {
        Err(CliError::Silent(EXIT_CHILD_FAILED))
    } else {
        Ok(())
    }
}

struct ProgramExit {
    status: ExitStatus,
    /// Whether the program was terminated because the lock was lost.
    is_lock_lost: bool,
}

/// Runs the program until it exits or has to be terminated.
async fn run_program_while_locked(
    lock: &PrefixLock<'_>,
    mut expired: Pin<&mut impl Future<Output = ()>>,
    job: &mut LockedJob<'_>,
) -> Result<ProgramExit, CliError> {
    let mut command = job.program.build_command();
    command.env("CONSUL_LOCK_HELD", "true");
    let stdin = if job.flags.pass_stdin { Stdio::inherit() } else { Stdio::null() };
    let mut running = ChildProcess::spawn(&mut command, stdin)?;
    let mut lock_lost = pin!(lock.wait_until_lost());
    let is_lock_lost = loop {
        tokio::select! {
            // Check for an exit first, so that no signal is sent to a dead process.
            biased;
            status = running.wait() => {
                job.print_verbose("Child terminated, releasing lock");
                return Ok(ProgramExit { status: status?, is_lock_lost: false });
            }
            signal = job.signals.recv() => match signal {
                Signal::SIGINT | Signal::SIGTERM => {
                    job.print_verbose("Shutdown triggered, killing child");
                    break false;
                }
                // Forward any other signal to the program, and keep holding the lock for as long as
                // the program runs.
                signal => running.forward_signal(signal),
            },
            () = &mut expired => break true,
            () = &mut lock_lost => break true,
        }
    };
    if is_lock_lost {
        job.output.print_diagnostic("Lock lost, killing child");
    }
    let status = running.terminate().await?;
    job.print_verbose("Child terminated");
    Ok(ProgramExit { status, is_lock_lost })
}

/// Sleeps for `timeout`, or forever if it is zero.
async fn sleep_or_wait_forever(timeout: Duration) {
    if timeout.is_zero() {
        return std::future::pending().await;
    }
    tokio::time::sleep(timeout).await;
}

/// Error message for a signal that arrives while waiting for the lock. This must be an error, so
/// that `lictor lock … && next` does not run `next` although the program never ran.
const INTERRUPTED_MESSAGE: &str = "Shutdown triggered during lock acquisition";

const TIMEOUT_MESSAGE: &str = "Shutdown triggered or timeout during lock acquisition";

/// Timeout for releasing the lock. After this long the session is about to expire, which also
/// releases the lock.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(15);

/// Exit code if the lock is lost, even if the program then exits with 0.
const EXIT_LOCK_LOST: u8 = 1;

/// Exit code if the program fails, regardless of the program's own code.
const EXIT_CHILD_FAILED: u8 = 2;
