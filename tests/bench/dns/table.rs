//! Runs every scenario against every server for several rounds, and prints a table of the medians.

#![expect(clippy::cast_precision_loss, reason = "results are printed with only four digits")]

use std::io::{self, Write};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::data::Dataset;
use crate::load::{self, LoadPlan, LoadStats};
use crate::process::{self, CpuUsage};
use crate::scenarios::{QuerySource, Scenario};
use crate::servers::{self, BenchServer, ServerKind};
use crate::{BenchOptions, data, io_error, register, stream};

#[derive(Clone, Copy)]
struct Measurement {
    /// Server CPU time per query, in nanoseconds.
    cpu_ns: f64,
    rate: f64,
    /// Scheduler timeslices per 1,000 answers. A value near 1000/32 means that the server was
    /// waiting for work.
    timeslices: f64,
    /// Memory used by all idle connections, in KiB. Only set for `Scenario::Idle`.
    idle_kib: Option<u64>,
}

/// The results of one scenario for all servers and rounds.
struct ResultRow {
    scenario: Scenario,
    /// Each server's measurements, one per round.
    measurements: Vec<(ServerKind, Vec<Measurement>)>,
    /// Mean size of a response.
    answer_bytes: usize,
}

/// One measurement of one scenario against one server.
#[derive(Clone, Copy)]
struct Trial {
    scenario: Scenario,
    server_kind: ServerKind,
    /// Reply size for `ServerKind::EchoSized`.
    answer_bytes: usize,
}

/// Runs the selected scenarios and prints the results.
pub(crate) fn measure(options: &BenchOptions) -> io::Result<()> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    if soft < hard {
        setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?;
    }
    process::pin_to_core(options.client_core)?;
    let scenarios =
        if options.only.is_empty() { Scenario::value_variants() } else { &options.only };
    let server_kinds: Vec<_> = match options.columns.as_slice() {
        [] => ServerKind::value_variants().iter().filter(|c| c.is_installed(options)).collect(),
        server_kinds => server_kinds.iter().collect(),
    };
    let datasets = [Dataset::Small, Dataset::Large, Dataset::Many];
    let datasets: Vec<_> = datasets
        .into_iter()
        .filter(|dataset| scenarios.iter().any(|scenario| scenario.dataset() == *dataset))
        .collect();
    let mut running = Vec::new();
    for server_kind in
        server_kinds.iter().copied().filter(|server_kind| **server_kind != ServerKind::EchoSized)
    {
        let started = Instant::now();
        running.push((*server_kind, servers::start(*server_kind, options, &datasets, 0)?));
        print_progress(&format!(
            "{} is ready after {:.1?}",
            server_kind.title(),
            started.elapsed()
        ));
    }
    let mut rows = Vec::new();
    for scenario in scenarios {
        let measurements =
            server_kinds.iter().map(|server_kind| (**server_kind, Vec::new())).collect();
        rows.push(ResultRow {
            scenario: *scenario,
            measurements,
            answer_bytes: probe_answer_size(*scenario, &running, options)?,
        });
    }
    let mut failed = 0;
    for round in 1..=options.rounds {
        for row in &mut rows {
            let scenario = row.scenario;
            let answer_bytes = row.answer_bytes;
            for (server_kind, measurements) in &mut row.measurements {
                let trial = Trial { scenario, server_kind: *server_kind, answer_bytes };
                match run_trial(trial, &running, options) {
                    Ok(Some(measurement)) => {
                        print_progress(&format_progress(round, trial, &measurement));
                        measurements.push(measurement);
                    }
                    Ok(None) => {}
                    Err(error) => {
                        failed += 1;
                        print_progress(&format!(
                            "{}, {}: {error}",
                            scenario.title(),
                            server_kind.title()
                        ));
                    }
                }
            }
        }
    }
    print_results(&rows, options)?;
    if 0 < failed { Err(io_error(format!("{failed} measurements failed"))) } else { Ok(()) }
}

/// Returns the mean response size from lictor or, if lictor is not running, from the first DNS
/// server.
fn probe_answer_size(
    scenario: Scenario,
    running: &[(ServerKind, BenchServer)],
    options: &BenchOptions,
) -> io::Result<usize> {
    let lictor = running.iter().find(|(server_kind, _)| *server_kind == ServerKind::Lictor);
    let Some((server_kind, server)) =
        lictor.or(running.iter().find(|(server_kind, _)| server_kind.is_dns()))
    else {
        return Ok(0);
    };
    let trial = Trial { scenario, server_kind: *server_kind, answer_bytes: 0 };
    let plan = LoadPlan { duration: PROBE_DURATION, ..load_plan(trial, server, options) };
    let stats = load::run(&scenario.queries(options.plain), &plan)?;
    if stats.answers == 0 {
        return Err(io_error(format!(
            "{} does not answer `{}`",
            server_kind.title(),
            scenario.title()
        )));
    }
    Ok(usize::try_from(stats.bytes / stats.answers).unwrap_or(0))
}

fn load_plan(trial: Trial, server: &BenchServer, options: &BenchOptions) -> LoadPlan {
    // Consul is so slow that it would keep processing a full window for minutes after the run.
    let is_slow = trial.server_kind == ServerKind::Consul;
    LoadPlan {
        target: server.dns,
        expected: trial.scenario.expected_response(trial.server_kind, trial.answer_bytes),
        sockets: options.sockets,
        window: if is_slow { CONSUL_WINDOW } else { options.window },
        duration: Duration::from_secs_f64(options.seconds),
    }
}

/// Runs one measurement. Returns `None` if the server does not support the scenario.
fn run_trial(
    trial: Trial,
    running: &[(ServerKind, BenchServer)],
    options: &BenchOptions,
) -> io::Result<Option<Measurement>> {
    let Trial { scenario, server_kind, answer_bytes } = trial;
    let is_stream = matches!(scenario, Scenario::Tcp | Scenario::Idle);
    if is_stream && !server_kind.is_dns()
        || server_kind == ServerKind::EchoSized && answer_bytes == 0
    {
        return Ok(None);
    }
    let own;
    let server = if server_kind == ServerKind::EchoSized {
        own = servers::start(server_kind, options, &[], answer_bytes)?;
        &own
    } else if scenario == Scenario::Idle {
        // Start a fresh server, because one that was under load would reuse its freed memory for
        // the connections.
        own = servers::start(server_kind, options, &[scenario.dataset()], 0)?;
        &own
    } else {
        let found = running.iter().find(|(running, _)| *running == server_kind);
        found.map(|(_, server)| server).ok_or_else(|| io_error("a server is missing"))?
    };
    let queries = scenario.queries(options.plain);
    let plan = load_plan(trial, server, options);
    match (scenario, &queries) {
        (Scenario::Tcp, QuerySource::Random(all)) => {
            let query = all.first().map_or(&[][..], Vec::as_slice);
            let load = || stream::run(plan.target, query, plan.expected, plan.duration);
            measure_load(server, load).map(Some)
        }
        (Scenario::Idle, QuerySource::Random(all)) => {
            let query = all.first().map_or(&[][..], Vec::as_slice);
            measure_idle_connections(server, server_kind, query).map(Some)
        }
        (Scenario::Miss | Scenario::MissSrv, _) => {
            measure_cache_misses(server, &queries, &plan).map(Some)
        }
        _ => {
            load::run(&queries, &LoadPlan { duration: plan.duration.min(WARM_UP), ..plan })?;
            measure_load(server, || load::run(&queries, &plan)).map(Some)
        }
    }
}

/// Runs `load` and computes the server's cost per answer.
fn measure_load(
    server: &BenchServer,
    load: impl FnOnce() -> io::Result<LoadStats>,
) -> io::Result<Measurement> {
    let before = server.process.usage();
    let started = Instant::now();
    let stats = load()?;
    let after = server.process.usage();
    let elapsed = started.elapsed();
    per_answer_cost(before, after, elapsed, &stats)
}

fn per_answer_cost(
    before: CpuUsage,
    after: CpuUsage,
    elapsed: Duration,
    stats: &LoadStats,
) -> io::Result<Measurement> {
    if 0 < stats.invalid {
        return Err(io_error(format!("{} of {} answers are wrong", stats.invalid, stats.answers)));
    }
    if 0 < stats.lost {
        print_progress(&format!(
            "{} queries were not answered, {} were",
            stats.lost, stats.answers
        ));
    }
    let answers = stats.answers.max(1) as f64;
    let cpu = after.cpu.saturating_sub(before.cpu);
    Ok(Measurement {
        cpu_ns: cpu.as_secs_f64() * 1e9 / answers,
        rate: answers / elapsed.as_secs_f64(),
        timeslices: (after.timeslices.saturating_sub(before.timeslices)) as f64 * 1_000.0 / answers,
        idle_kib: None,
    })
}

/// Waits up to a second for the work that follows a write, such as recording the history.
fn wait_until_idle(server: &BenchServer) {
    let period = Duration::from_millis(50);
    for _ in 0..20 {
        let before = server.process.usage().cpu;
        std::thread::sleep(period);
        if server.process.usage().cpu.saturating_sub(before) < period / 10 {
            return;
        }
    }
}

/// Repeatedly changes all services and then queries each one once. Only the queries are measured.
fn measure_cache_misses(
    server: &BenchServer,
    queries: &QuerySource,
    plan: &LoadPlan,
) -> io::Result<Measurement> {
    let mut usage = CpuUsage::default();
    let mut elapsed = Duration::ZERO;
    let mut sum = LoadStats::default();
    for round in 0..MISS_ROUNDS {
        if let Some(http) = server.http {
            register::register_all(http, data::address_changes(round))?;
            wait_until_idle(server);
        }
        let before = server.process.usage();
        let started = Instant::now();
        let stats = load::run(queries, plan)?;
        let after = server.process.usage();
        elapsed += started.elapsed();
        usage.cpu += after.cpu.saturating_sub(before.cpu);
        usage.timeslices += after.timeslices.saturating_sub(before.timeslices);
        sum.answers += stats.answers;
        sum.lost += stats.lost;
        sum.invalid += stats.invalid;
    }
    per_answer_cost(CpuUsage::default(), usage, elapsed, &sum)
}

/// Measures the memory that idle connections use, and their effect on the latency of new
/// connections.
fn measure_idle_connections(
    server: &BenchServer,
    server_kind: ServerKind,
    query: &[u8],
) -> io::Result<Measurement> {
    let baseline = stream::time_new_connection(server.dns, query)?;
    let before = server.process.resident_kib();
    let connections = stream::open_idle(server.dns, query, IDLE_CONNECTIONS)?;
    let after = server.process.resident_kib();
    let loaded = stream::time_new_connection(server.dns, query)?;
    let open = stream::count_open(&connections);
    let name = server_kind.title();
    print_progress(&format!(
        "{name}: a query on a new connection takes {baseline:.0?}; with {open} idle connections it takes {loaded:.0?}"
    ));
    let idle_kib = Some(after.saturating_sub(before));
    Ok(Measurement { cpu_ns: 0.0, rate: 0.0, timeslices: 0.0, idle_kib })
}

/// Prints each server's median nanoseconds per query, and the ratios between lictor and the other
/// servers.
fn print_results(rows: &[ResultRow], options: &BenchOptions) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let server_kinds: Vec<_> = rows
        .iter()
        .flat_map(|row| &row.measurements)
        .map(|(server_kind, _)| *server_kind)
        .collect();
    let server_kinds =
        server_kinds.get(..rows.first().map_or(0, |row| row.measurements.len())).unwrap_or(&[]);
    let others: Vec<_> =
        server_kinds.iter().copied().filter(|c| *c != ServerKind::Lictor).collect();
    let has_lictor = others.len() < server_kinds.len();
    let rounds = options.rounds;
    write!(out, "| server CPU per query, median of {rounds} | bytes |")?;
    for server_kind in server_kinds {
        write!(out, " {} |", server_kind.title())?;
    }
    for other in others.iter().filter(|_| has_lictor) {
        match other {
            ServerKind::Consul => write!(out, " Consul ÷ lictor |")?,
            other => write!(out, " lictor ÷ {} |", other.title())?,
        }
    }
    writeln!(out)?;
    writeln!(
        out,
        "|---|{}",
        "---:|".repeat(1 + server_kinds.len() + usize::from(has_lictor) * others.len())
    )?;
    for row in rows {
        write!(out, "| {} | {} |", row.scenario.title(), row.answer_bytes)?;
        for server_kind in server_kinds {
            write!(
                out,
                " {} |",
                row.median(*server_kind).map_or("–".to_owned(), Measurement::format_value)
            )?;
        }
        for other in others.iter().filter(|_| has_lictor) {
            let values = row.median(ServerKind::Lictor).zip(row.median(*other));
            let ratio = values.map(|(own, rival)| match other {
                ServerKind::Consul => format!("{:.0}", rival.value() / own.value()),
                _ => format!("{:.2}", own.value() / rival.value()),
            });
            write!(
                out,
                " {} |",
                ratio.filter(|_| row.scenario != Scenario::Idle).unwrap_or("–".to_owned())
            )?;
        }
        writeln!(out)?;
    }
    for row in rows.iter().filter(|row| row.scenario == Scenario::Tcp) {
        for (server_kind, measurements) in &row.measurements {
            if let Some(measurement) = median_measurement(measurements) {
                writeln!(out, "TCP, {}: {:.0} queries/s", server_kind.title(), measurement.rate)?;
            }
        }
    }
    Ok(())
}

impl ResultRow {
    fn median(&self, server_kind: ServerKind) -> Option<Measurement> {
        self.measurements
            .iter()
            .find(|(candidate, _)| *candidate == server_kind)
            .and_then(|(_, measurements)| median_measurement(measurements))
    }
}

impl Measurement {
    /// Returns the reported value: memory for idle connections, otherwise CPU time per query.
    fn value(self) -> f64 {
        self.idle_kib.map_or(self.cpu_ns, |kib| kib as f64)
    }

    fn format_value(self) -> String {
        match self.idle_kib {
            Some(kib) => format!("{:.1} MiB", kib as f64 / 1024.0),
            None => format!("{:.0} ns", self.cpu_ns),
        }
    }
}

fn median_measurement(measurements: &[Measurement]) -> Option<Measurement> {
    let mut measurements = measurements.to_vec();
    measurements.sort_by(|one, other| one.value().total_cmp(&other.value()));
    measurements.get(measurements.len() / 2).copied()
}

/// Formats one measurement. `single_server.py` parses this line.
fn format_progress(round: usize, trial: Trial, measurement: &Measurement) -> String {
    let scenario = trial.scenario.title();
    let server_kind = trial.server_kind.title();
    let formatted = measurement.format_value();
    let Measurement { rate, timeslices, .. } = measurement;
    format!(
        "{round} {scenario:32} {server_kind:20} {formatted:>10} {rate:>9.0}/s {timeslices:>6.1} turns/1000"
    )
}

fn print_progress(message: &str) {
    let _ = writeln!(io::stderr(), "{message}");
}

/// Duration of the probe that determines the mean response size.
const PROBE_DURATION: Duration = Duration::from_millis(100);

/// Duration of the unmeasured load before each measurement.
const WARM_UP: Duration = Duration::from_millis(200);

/// Number of queries in flight per socket when measuring Consul.
const CONSUL_WINDOW: usize = 4;

/// Number of change-and-query rounds in a cache miss measurement.
const MISS_ROUNDS: usize = 5;

const IDLE_CONNECTIONS: usize = 5_000;
