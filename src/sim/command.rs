//! The arguments of `cargo sim` → runs, and a report.

use std::fmt::Write as _;
use std::io::Write as _;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{available_parallelism, scope};
use std::time::Duration;

use fs_err as fs;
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

use crate::sim::generate::generate;
use crate::sim::history::OperationResult;
use crate::sim::panics;
use crate::sim::script::Script;
use crate::sim::shrink::shrink;
use crate::sim::world::{RunFindings, run};

/// What is printed for `--help`.
const HELP: &str = "\
Runs servers and agents with faults on virtual time, and checks what their clients saw.

    cargo sim                     runs 25 seeds
    cargo sim -- --seeds 10000    runs so many
    cargo sim -- --seeds 100..200 runs these, without the last one
    cargo sim -- --seed 17        runs one, and prints its script
    cargo sim -- FILE             runs a script, and prints what the clients did
    cargo sim -- FILE --log       prints what servers and agents logged, too

Optimised it is ten times as fast: CARGO_PROFILE_DEV_OPT_LEVEL=2 cargo sim -- --seeds 10000
";

/// Does what the arguments say, and returns what there is to tell.
///
/// # Errors
/// A text that tells what went wrong, and how to repeat it.
pub(super) fn run_command(arguments: &[&str]) -> Result<String, String> {
    match arguments {
        [] => run_seeds(0..SEEDS),
        ["--seeds", seeds] => {
            let (first, end) = seeds.split_once("..").unwrap_or(("0", seeds));
            run_seeds(parse(first)?..parse(end)?)
        }
        ["--seed", seed] => {
            let script = generate(parse(seed)?);
            let show = |result| format!("{script}\n{result}");
            run_script(&script).map(show).map_err(show)
        }
        ["--help"] => Ok(HELP.to_owned()),
        [file, "--log"] => {
            let log = tracing_subscriber::fmt::layer().with_ansi(false).with_timer(ProcessClock);
            let ours = Targets::new().with_target("lictor", tracing::Level::DEBUG);
            tracing_subscriber::registry().with(log).with(ours).init();
            run_command(&[file])
        }
        [file] if !file.starts_with('-') => {
            let text = fs::read_to_string(file).map_err(|fault| fault.to_string())?;
            let script: Script = text.parse().map_err(|fault| format!("{file}: {fault}"))?;
            run_script(&script)
        }
        _ => Err(HELP.to_owned()),
    }
}

fn parse(number: &str) -> Result<u64, String> {
    number.parse().map_err(|_| format!("`{number}` is no number"))
}

/// The time since the beginning of a run, by the clock of the process that logs something.
struct ProcessClock;

impl FormatTime for ProcessClock {
    fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
        let ms = SimProcess::now().0.saturating_sub(SIM_START_TIME.0);
        write!(writer, "{}", GoDuration(Duration::from_millis(ms)))
    }
}

/// What many runs had in common.
#[derive(Default)]
struct Totals {
    runs: u64,
    steps: usize,
    operations: usize,
    acknowledged: usize,
    agents: usize,
    agent_answers: usize,
    names: usize,
    dns_answers: usize,
    terms: u64,
    time: Duration,
}

impl Totals {
    fn add(&mut self, script: &Script, findings: &RunFindings) {
        let written = |result: &OperationResult| matches!(result, OperationResult::Written(_));
        let results = findings.history.iter().map(|operation| &operation.result);
        self.runs += 1;
        self.steps += script.steps.len();
        self.operations += findings.history.len();
        self.acknowledged += results.filter(|result| written(result)).count();
        self.agents += usize::from(script.agents);
        self.agent_answers += findings.agent_history.answers.len();
        self.names += findings.claims.0.len();
        self.dns_answers += findings.dns_answers;
        self.terms += findings.terms;
        self.time += findings.time;
    }

    fn show(&self, took: Duration) -> String {
        let Self { runs, steps, operations, acknowledged, terms, time, .. } = self;
        let whole = |time: Duration| GoDuration(Duration::from_secs(time.as_secs()));
        let mut text = format!(
            "{runs} runs with {steps} faults: {operations} operations, {acknowledged} writes acknowledged, {terms} \
             elections, {} in {}",
            whole(*time),
            whole(took)
        );
        let _ = write!(text, "; {} DNS answers checked", self.dns_answers);
        if 0 < self.agents {
            let _ = write!(text, "; {} agents gave {} answers", self.agents, self.agent_answers);
        }
        if 0 < self.names {
            let _ = write!(text, "; updates claimed {} names", self.names);
        }
        text + "\n"
    }
}

/// Runs a script. Any panic fails it, even one from which the server recovers.
pub(super) fn examine(script: &Script) -> RunFindings {
    let (findings, panics) = panics::record(|| catch_panic(|| run(script)));
    let mut findings = findings.unwrap_or_default();
    findings.wrong.extend(panics);
    findings
}

fn run_script(script: &Script) -> Result<String, String> {
    let begun = Instant::now();
    let findings = examine(script);
    let mut totals = Totals::default();
    totals.add(script, &findings);
    let mut text = findings.show();
    text += &totals.show(begun.elapsed());
    if findings.wrong.is_empty() {
        return Ok(text);
    }
    Err(format!("{text}\n{}\n", findings.wrong.join("\n")))
}

/// Runs seeds on all processors, up to the first one that fails.
fn run_seeds(seeds: Range<u64>) -> Result<String, String> {
    let begun = Instant::now();
    let (next, has_failed) = (AtomicU64::new(seeds.start), AtomicBool::new(false));
    let (totals, failed) = (Mutex::new(Totals::default()), Mutex::new(Ok(())));
    let work = || {
        while !has_failed.load(Ordering::Relaxed) {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seeds.end <= seed {
                return;
            }
            let script = generate(seed);
            let findings = examine(&script);
            if !findings.wrong.is_empty() && !has_failed.swap(true, Ordering::Relaxed) {
                *lock(&failed) = Err(explain(&script, &findings));
            }
            let mut totals = lock(&totals);
            totals.add(&script, &findings);
            if totals.runs % PROGRESS_EVERY == 0 {
                // Progress is for people, and nobody misses it where there is no terminal.
                let _ = write!(std::io::stderr(), "{}", totals.show(begun.elapsed()));
            }
        }
    };
    scope(|threads| {
        for _ in 0..available_parallelism().map_or(1, usize::from) {
            threads.spawn(work);
        }
    });
    let totals = lock(&totals).show(begun.elapsed());
    let failed = std::mem::replace(&mut *lock(&failed), Ok(()));
    failed.map(|()| totals.clone()).map_err(|fault| format!("{totals}\n{fault}"))
}

/// What went wrong, and a short script that repeats it.
fn explain(script: &Script, findings: &RunFindings) -> String {
    let shortest = shrink(script, |script| !examine(script).wrong.is_empty());
    let wrong = findings.wrong.join("\n");
    let again = examine(&shortest).wrong.join("\n");
    format!(
        "seed {} fails:\n{wrong}\n\nThis script fails too; `cargo sim -- FILE` runs it:\n\n{shortest}\n{again}\n",
        script.seed
    )
}

/// After how many runs a line says how far they are.
const PROGRESS_EVERY: u64 = 250;

/// How many seeds are run with all other tests: 15 s of two processors.
const SEEDS: u64 = 25;
