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

use crate::cli::child::{self, ChildProgram, StartFlags};
use crate::cli::client::{AgentClient, ClientFlags};
use crate::cli::fault::{self, Fault};
use crate::cli::lock::claim::Claim;
use crate::cli::output::Output;
use crate::cli::session::OwnSession;
use crate::cli::signals::Signals;

mod claim;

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
    start: StartFlags,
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

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), Fault> {
    let refused = |text: &str| Err(Fault::Refused(text.to_owned()));
    let (prefix, program) = match flags.words.as_slice() {
        [prefix, program @ ..] if !program.is_empty() => (prefix.to_string_lossy(), program),
        _ => {
            return Err(Fault::Advised {
                text: "Key prefix and child command must be specified".to_owned(),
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
    let client = AgentClient::open_waiting(&client, output)?;
    let prefix = &clean_path(&prefix);
    client.block_on(async {
        // Caught before anything is taken that would have to be given back.
        let signals = Signals::catch()?;
        let mut job = LockedJob { program, flags, signals, output };
        let name = job.name(prefix);
        let session = tokio::select! {
            // A session that is being created meanwhile expires.
            biased;
            _ = job.signals.end() => {
                return Err(Fault::Refused(INTERRUPTED.to_owned()));
            }
            session = create_session(&client, &name, limit) => session?,
        };
        let (client, session_id) = (&client, &session.id);
        let doing = "Lock acquisition failed";
        let claim = Claim { client, doing, prefix, limit, session: session_id, retries_max };
        let done = hold(&claim, &session, &mut job).await;
        let claim = Claim { doing: "Lock release failed", ..claim };
        let ended = tokio::time::timeout(GIVE_BACK_MAX, async {
            let ended = claim.give_back().await;
            let cleaned = claim.clean_up().await;
            session.destroy().await;
            ended.and(cleaned)
        });
        let ended = ended.await.unwrap_or_else(|_| {
            let text = "Lock release failed: no answer in time; it expires by itself";
            Err(Fault::Refused(text.to_owned()))
        });
        match ended {
            Ok(true) => job.tell("Cleanup succeeded"),
            Ok(false) => job.tell("Cleanup aborted, lock in use"),
            // What went wrong first is why.
            Err(fault) => return done.and(Err(fault)),
        }
        done
    })
}

/// Creates the session that holds the lock. Where several may hold one, each has a key of its own, which goes with the
/// session.
async fn create_session<'a>(
    client: &'a AgentClient,
    name: &str,
    limit: u64,
) -> Result<OwnSession<'a>, Fault> {
    let behavior = if limit == 1 { SessionBehavior::Release } else { SessionBehavior::Delete };
    let doing = "Lock acquisition failed: failed to create session";
    OwnSession::create(client, doing, name, behavior).await
}

/// What is to be run, and who hears of it.
struct LockedJob<'a> {
    /// The program and its arguments.
    program: &'a [OsString],
    /// How to run it.
    flags: &'a Flags,
    signals: Signals,
    /// Where to say what is going on.
    output: &'a mut Output,
}

impl LockedJob<'_> {
    /// What the session is called.
    fn name(&self, prefix: &str) -> String {
        if !self.flags.name.is_empty() {
            return self.flags.name.clone();
        }
        let program = self.program.join(OsStr::new(" "));
        format!("Consul lock for '{}' at '{prefix}'", program.to_string_lossy())
    }

    /// For those who want to know what is going on.
    fn tell(&mut self, text: &str) {
        if self.flags.verbose {
            // Whoever closed stdout does not: no reason to leave the program without its lock.
            let _ = self.output.line(text);
        }
    }
}

/// Waits for the lock, and runs the program under it.
async fn hold(
    claim: &Claim<'_>,
    session: &OwnSession<'_>,
    job: &mut LockedJob<'_>,
) -> Result<(), Fault> {
    job.tell(&claim.described());
    job.tell("Attempting lock acquisition");
    let mut expired = pin!(session.keep_until_it_expires());
    let refused = |text: &str| Err(Fault::Refused(text.to_owned()));
    tokio::select! {
        // What ends the wait comes before what it is for: nobody is there for the lock any more.
        biased;
        _ = job.signals.end() => return refused(INTERRUPTED),
        () = pass(job.flags.timeout.max(job.flags.attempt)) => return refused(LATE),
        () = &mut expired => return refused("Lock acquisition failed: the session expired"),
        taken = claim.take() => taken?,
    }
    job.tell("Starting handler");
    let (failure, is_own) = match execute(claim, expired, job).await {
        Ok((status, is_own)) => {
            (child::failure(status).map(|how| format!("Error running handler: {how}")), is_own)
        }
        Err(fault) => (Some(fault::chain(&fault)), true),
    };
    let Some(failure) = failure else { return Ok(()) };
    job.output.note(&failure);
    if job.flags.child_exit_code && is_own { Err(Fault::Silent(CHILD_FAILED)) } else { Ok(()) }
}

/// Runs the program until it ends, or until we must end it. Returns whether it ended by itself, too.
async fn execute(
    claim: &Claim<'_>,
    mut expired: Pin<&mut impl Future<Output = ()>>,
    job: &mut LockedJob<'_>,
) -> Result<(ExitStatus, bool), Fault> {
    let mut command = job.flags.start.command(job.program);
    command.env("CONSUL_LOCK_HELD", "true");
    let stdin = if job.flags.pass_stdin { Stdio::inherit() } else { Stdio::null() };
    let mut running = ChildProgram::start(&mut command, stdin)?;
    let mut lock_lost = pin!(claim.watch_until_it_is_lost());
    loop {
        tokio::select! {
            // A program that has ended needs no signal.
            biased;
            status = running.wait() => {
                job.tell("Child terminated, releasing lock");
                return Ok((status?, true));
            }
            signal = job.signals.next() => match signal {
                Signal::SIGINT | Signal::SIGTERM => {
                    job.tell("Shutdown triggered, killing child");
                    break;
                }
                // What it means is the program's business. While it runs, it has the lock.
                signal => running.pass_on(signal),
            },
            () = &mut expired => { lost(job); break }
            () = &mut lock_lost => { lost(job); break }
        }
    }
    let status = running.end().await?;
    job.tell("Child terminated");
    Ok((status, false))
}

/// Says that somebody else may hold the lock now.
fn lost(job: &mut LockedJob<'_>) {
    job.output.note("Lock lost, killing child");
}

/// Waits for some time; for ever where that is none.
async fn pass(time: Duration) {
    if time.is_zero() {
        return std::future::pending().await;
    }
    tokio::time::sleep(time).await;
}

/// What is said where a signal ends the wait. The program never ran: `lock … && next` must not go on.
const INTERRUPTED: &str = "Shutdown triggered during lock acquisition";

/// What is said where the wait takes too long.
const LATE: &str = "Shutdown triggered or timeout during lock acquisition";

/// How long giving it back may take; by then it is about to expire.
const GIVE_BACK_MAX: Duration = Duration::from_secs(15);

/// The exit code of `-child-exit-code`, whatever the program's own was.
const CHILD_FAILED: u8 = 2;
