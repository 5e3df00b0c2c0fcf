//! Implements the `cargo sim` command: runs seeds or a script file, and reports the results.

use std::fmt::Write as _;
use std::io::Write as _;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{available_parallelism, scope};
use std::time::Duration;

use fs_err as fs;
use lictor_base::fixture::scaled;
use lictor_base::model::lock::lock;
use lictor_base::model::time::GoDuration;
use lictor_base::supervise::catch_panic;
use lictor_base::supervise::process::{SIM_START_TIME, SimProcess};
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
    cargo sim -- --seed 17        runs one seed, and prints its script
    cargo sim -- FILE             runs a script, and prints what the clients did
    cargo sim -- FILE --log       also prints the logs of servers and agents

An optimised build is ten times as fast: CARGO_PROFILE_DEV_OPT_LEVEL=2 cargo sim -- --seeds 10000
";

/// Runs the simulator with the given command-line arguments and returns its report.
///
/// # Errors
/// Returns a description of the failure and how to reproduce it.
pub(super) fn run_command(arguments: &[&str]) -> Result<String, String> {
    match arguments {
        [] => run_seeds(0..scaled(SHORT_SEED_COUNT, DEFAULT_SEED_COUNT)),
        ["--seeds", seeds] => {
            let (first, end) = seeds.split_once("..").unwrap_or(("0", seeds));
            run_seeds(parse_number(first)?..parse_number(end)?)
        }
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
    claimed_names: usize,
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
        self.claimed_names += report.claims.0.len();
        self.dns_answers += report.dns_answers;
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
        if 0 < self.claimed_names {
            let _ = write!(text, "; updates claimed {} names", self.claimed_names);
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

/// Runs seeds in parallel on all CPUs, stopping at the first failure.
fn run_seeds(seeds: Range<u64>) -> Result<String, String> {
    let started = Instant::now();
    let (next, has_failed) = (AtomicU64::new(seeds.start), AtomicBool::new(false));
    let (totals, failed) = (Mutex::new(RunTotals::default()), Mutex::new(Ok(())));
    let work = || {
        while !has_failed.load(Ordering::Relaxed) {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seeds.end <= seed {
                return;
            }
            let script = generate_script(seed);
            let report = run_catching_panics(&script);
            if !report.violations.is_empty() && !has_failed.swap(true, Ordering::Relaxed) {
                *lock(&failed) = Err(describe_failure(&script, &report));
            }
            let mut totals = lock(&totals);
            totals.add(&script, &report);
            if totals.runs % PROGRESS_EVERY == 0 {
                // Progress output is only informational, so write errors are ignored.
                let _ = write!(std::io::stderr(), "{}", totals.summary(started.elapsed()));
            }
        }
    };
    scope(|threads| {
        for _ in 0..available_parallelism().map_or(1, usize::from) {
            threads.spawn(work);
        }
    });
    let totals = lock(&totals).summary(started.elapsed());
    let failed = std::mem::replace(&mut *lock(&failed), Ok(()));
    failed.map(|()| totals.clone()).map_err(|error| format!("{totals}\n{error}"))
}

/// Describes a failed run, including a minimized version of its fault script that still fails.
fn describe_failure(script: &SimScript, report: &RunReport) -> String {
    let shortest = minimize_failing_script(script, |script| {
        !run_catching_panics(script).violations.is_empty()
    });
    let violations = report.violations.join("\n");
    let shrunk_violations = run_catching_panics(&shortest).violations.join("\n");
    format!(
        "seed {} fails:\n{violations}\n\nThis script fails too; `cargo sim -- FILE` runs it:\n\n{shortest}\n{shrunk_violations}\n",
        script.seed
    )
}

/// Number of runs between progress lines.
const PROGRESS_EVERY: u64 = 250;

/// Number of randomly generated fault scripts (seeds) that plain `cargo test` runs.
const SHORT_SEED_COUNT: u64 = 4;

/// Number of randomly generated fault scripts (seeds) that `cargo sim` runs by default, as does
/// `cargo test` with `LICTOR_LONG_TESTS` set.
const DEFAULT_SEED_COUNT: u64 = 25;
