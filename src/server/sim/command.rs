//! Implements the `cargo sim` command: runs seeds or a script file, and reports the results.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Write as _;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{available_parallelism, scope};
use std::time::Duration;

use fs_err as fs;
use lictor_base::fixture::scaled;
use lictor_base::model::time::GoDuration;
use lictor_base::supervise::catch_panic;
use lictor_base::supervise::process::{SIM_START_TIME, SimProcess};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::sim::generate::generate_script;
use crate::sim::history::OperationResult;
use crate::sim::panics;
use crate::sim::script::SimScript;
use crate::sim::shrink::minimize_failing_script;
use crate::sim::simulation::{RunReport, run};

const HELP: &str = "\
Runs servers and agents with faults on virtual time, and checks what their clients saw.

    cargo sim                     runs 25 seeds
    cargo sim -- --seeds 10000    runs this many seeds
    cargo sim -- --seeds 100..200 runs this range, excluding its end
    cargo sim -- --seeds 99 --first  stops at the first failure, without shrinking its script
    cargo sim -- --seeds 99 --all    prints one line for each failure, and continues
    cargo sim -- --shrink 17      prints a shorter script that fails like this seed
    cargo sim -- --seed 17        runs one seed, and prints its script
    cargo sim -- FILE             runs a script, and prints what the clients did
    cargo sim -- FILE --log       also prints the logs of servers and agents

An optimized build is several times as fast: cargo sim-release -- --seeds 10000
";

/// Runs the simulator with the given command-line arguments and returns its report.
///
/// # Errors
/// Returns a description of the failure and how to reproduce it.
pub(super) fn run_command(arguments: &[&str]) -> Result<String, String> {
    match arguments {
        [] => run_seeds(0..scaled(SHORT_SEED_COUNT, DEFAULT_SEED_COUNT), OnFailure::Shrink),
        ["--seeds", seeds] => run_seeds(parse_seeds(seeds)?, OnFailure::Shrink),
        ["--seeds", seeds, "--first"] => run_seeds(parse_seeds(seeds)?, OnFailure::Stop),
        ["--seeds", seeds, "--all"] => run_seeds(parse_seeds(seeds)?, OnFailure::Continue),
        ["--shrink", seed] => Err(describe_shrunk_script(&generate_script(parse_number(seed)?))),
        ["--seed", seed] => {
            let script = generate_script(parse_number(seed)?);
            let with_script = |result| format!("{script}\n{result}");
            run_script(&script).map(with_script).map_err(with_script)
        }
        ["--help"] => Ok(HELP.to_owned()),
        [file, "--log"] => {
            let log = tracing_subscriber::fmt::layer().with_ansi(false).with_timer(ProcessClock);
            let filter = Targets::new().with_target("lictor", tracing::Level::DEBUG);
            tracing_subscriber::registry().with(log).with(filter).init();
            run_command(&[file])
        }
        [file] if !file.starts_with('-') => {
            let text = fs::read_to_string(file).map_err(|error| error.to_string())?;
            let script: SimScript = text.parse().map_err(|error| format!("{file}: {error}"))?;
            run_script(&script)
        }
        _ => Err(HELP.to_owned()),
    }
}

fn parse_seeds(seeds: &str) -> Result<Range<u64>, String> {
    let (first, end) = seeds.split_once("..").unwrap_or(("0", seeds));
    Ok(parse_number(first)?..parse_number(end)?)
}

fn parse_number(number: &str) -> Result<u64, String> {
    number.parse().map_err(|_| format!("`{number}` is not a number"))
}

/// Timestamps log lines with the time since the start of the run, according to the logging
/// process's clock.
struct ProcessClock;

impl FormatTime for ProcessClock {
    fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
        let ms = SimProcess::now().0.saturating_sub(SIM_START_TIME.0);
        write!(writer, "{}", GoDuration(Duration::from_millis(ms)))
    }
}

/// Statistics summed over several runs.
#[derive(Default)]
struct RunTotals {
    runs: u64,
    steps: usize,
    operations: usize,
    acknowledged: usize,
    agents: usize,
    agent_answers: usize,
    api_operations: usize,
    claimed_names: usize,
    ok_verdicts: usize,
    dns_answers: usize,
    terms: u64,
    virtual_time: Duration,
}

impl RunTotals {
    fn add(&mut self, script: &SimScript, report: &RunReport) {
        let written = |result: &OperationResult| matches!(result, OperationResult::Written(_));
        let results = report.history.iter().map(|operation| &operation.result);
        self.runs += 1;
        self.steps += script.steps.len();
        self.operations += report.history.len();
        self.acknowledged += results.filter(|result| written(result)).count();
        self.agents += usize::from(script.agents);
        self.agent_answers += report.agent_history.reads.len();
        self.api_operations += report.api_operations.len();
        self.claimed_names += report.claims.0.len();
        self.dns_answers += report.dns_answers;
        self.ok_verdicts += usize::from(report.has_said_ok);
        self.terms += report.terms;
        self.virtual_time += report.virtual_time;
    }

    fn summary(&self, elapsed: Duration) -> String {
        let Self { runs, steps, operations, acknowledged, terms, virtual_time: time, .. } = self;
        let whole_seconds = |time: Duration| GoDuration(Duration::from_secs(time.as_secs()));
        let mut text = format!(
            "{runs} runs with {steps} faults: {operations} operations, {acknowledged} writes acknowledged, {terms} \
             elections, {} in {}",
            whole_seconds(*time),
            whole_seconds(elapsed)
        );
        let _ = write!(text, "; {} DNS answers checked", self.dns_answers);
        if 0 < self.agents {
            let _ = write!(text, "; {} agents gave {} answers", self.agents, self.agent_answers);
        }
        if 0 < self.api_operations {
            let _ = write!(text, "; {} operations of applications", self.api_operations);
        }
        if 0 < self.claimed_names {
            let _ = write!(text, "; updates claimed {} names", self.claimed_names);
        }
        if 0 < self.ok_verdicts {
            let _ = write!(text, "; {} verdicts of OK checked", self.ok_verdicts);
        }
        text + "\n"
    }
}

/// Runs a fault script. Any panic counts as a failure of the run, even one from which the server
/// recovers.
pub(super) fn run_catching_panics(script: &SimScript) -> RunReport {
    let (report, panics) = panics::capture_panics(|| catch_panic(|| run(script)));
    let mut report = report.unwrap_or_default();
    report.violations.extend(panics);
    report
}

fn run_script(script: &SimScript) -> Result<String, String> {
    let started = Instant::now();
    let report = run_catching_panics(script);
    let mut totals = RunTotals::default();
    totals.add(script, &report);
    let mut text = report.format_history();
    text += &totals.summary(started.elapsed());
    if report.violations.is_empty() {
        return Ok(text);
    }
    Err(format!("{text}\n{}\n", report.violations.join("\n")))
}

/// What `run_seeds` does after a seed has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnFailure {
    /// Stops, and searches for a shorter script that also fails.
    Shrink,
    Stop,
    Continue,
}

/// Runs seeds in parallel on all CPUs.
fn run_seeds(seeds: Range<u64>, on_failure: OnFailure) -> Result<String, String> {
    let started = Instant::now();
    let next = AtomicU64::new(seeds.start);
    let totals = Mutex::new(RunTotals::default());
    let failures = Mutex::new(BTreeMap::new());
    // Progress output is only informational, so write errors are ignored.
    let print_progress = |text: String| drop(std::io::stderr().write_all(text.as_bytes()));
    let work = || {
        while on_failure == OnFailure::Continue || failures.lock().is_empty() {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seeds.end <= seed {
                return;
            }
            let script = generate_script(seed);
            let report = run_catching_panics(&script);
            if let Some(violation) = report.violations.first() {
                print_progress(format!("seed {seed}: {violation}\n"));
                failures.lock().insert(seed, report.violations.join("\n"));
            }
            let mut totals = totals.lock();
            totals.add(&script, &report);
            if totals.runs % PROGRESS_EVERY == 0 {
                print_progress(totals.summary(started.elapsed()));
            }
        }
    };
    scope(|threads| {
        for _ in 0..available_parallelism().map_or(1, usize::from) {
            threads.spawn(work);
        }
    });
    let totals = totals.lock();
    let has_checked_ok = totals.runs < RUNS_WITH_OK_VERDICT || totals.ok_verdicts > 0;
    let totals = totals.summary(started.elapsed());
    if !has_checked_ok {
        return Err(format!("{totals}\nno run has checked a verdict of OK\n"));
    }
    let failures = failures.lock();
    let Some((seed, violations)) = failures.first_key_value() else { return Ok(totals) };
    let details = match on_failure {
        OnFailure::Shrink => describe_shrunk_script(&generate_script(*seed)),
        OnFailure::Stop => String::new(),
        OnFailure::Continue => format!("{} seeds fail in all\n", failures.len()),
    };
    Err(format!("{totals}\nseed {seed} fails:\n{violations}\n\n{details}"))
}

/// Returns a minimized version of a failing script, with its violations.
fn describe_shrunk_script(script: &SimScript) -> String {
    let shortest = minimize_failing_script(script, |script| {
        !run_catching_panics(script).violations.is_empty()
    });
    let violations = run_catching_panics(&shortest).violations.join("\n");
    format!("This script fails too; `cargo sim -- FILE` runs it:\n\n{shortest}\n{violations}\n")
}

/// Number of runs between progress lines.
const PROGRESS_EVERY: u64 = 250;

/// Number of randomly generated fault scripts (seeds) that plain `cargo test` runs.
const SHORT_SEED_COUNT: u64 = 1;

/// Number of randomly generated fault scripts (seeds) that `cargo sim` runs by default, as does
/// `cargo test` with `LICTOR_LONG_TESTS` set.
const DEFAULT_SEED_COUNT: u64 = 25;

/// This many seeds include several in which a server says "OK" despite the faults.
const RUNS_WITH_OK_VERDICT: u64 = 500;
