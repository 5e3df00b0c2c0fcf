//! Runs every scenario against every server for several rounds, and prints the medians next to
//! their goals.

use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::time::Duration;

use clap::ValueEnum;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::json;

use crate::fill::{self, FillMethod};
use crate::scenarios::{BenchMetric, Scenario};
use crate::servers::{self, BenchServer, ServerKind, StorageMode};
use crate::wire::{HttpConnection, encode_request};
use crate::{BenchOptions, io_error, load, process, watch};

/// A metric and its value in one round.
type MetricValue = (BenchMetric, f64);

/// Runs the selected scenarios and prints the results. Returns whether all goals are met.
pub(crate) fn measure(options: &BenchOptions) -> io::Result<bool> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    if soft < hard {
        setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?;
    }
    process::pin_to_core(options.client_core)?;
    let scenarios =
        if options.only.is_empty() { Scenario::value_variants() } else { &options.only };
    let mut server_kinds = vec![ServerKind::Lictor];
    server_kinds.extend(options.consul.is_some().then_some(ServerKind::Consul));
    let mut are_met = true;
    print_line(
        "| scenario | metric | lictor | Consul | ratio | goal | met |\n|---|---|---|---|---|---|---|",
    );
    for scenario in scenarios {
        let mut measurements: Vec<(ServerKind, MetricValue)> = Vec::new();
        for round in 1..=options.rounds {
            for server_kind in &server_kinds {
                for metric in measure_scenario(*scenario, *server_kind, options)? {
                    let name = metric.0.title();
                    let value = metric.1;
                    // `single_server.py` parses this line.
                    print_progress(&format!(
                        "{round}: {}, {}, {name}: {value:.1}",
                        scenario.title(),
                        server_kind.title()
                    ));
                    measurements.push((*server_kind, metric));
                }
            }
        }
        are_met &= print_results(*scenario, &measurements);
    }
    Ok(are_met)
}

/// Measures a scenario once, on a fresh server so that earlier measurements cannot affect it.
fn measure_scenario(
    scenario: Scenario,
    server_kind: ServerKind,
    options: &BenchOptions,
) -> io::Result<Vec<MetricValue>> {
    // Write and watch scenarios wait on other work, so the server may use both cores for them.
    let one = options.server_core.to_string();
    let both = format!("{one},{}", options.client_core);
    let cores = match scenario {
        Scenario::Get16 | Scenario::Get128 | Scenario::Health => &one,
        Scenario::Put
        | Scenario::Watch150
        | Scenario::Watch150Disk
        | Scenario::Watch10k
        | Scenario::Fill => &both,
    };
    let server = servers::start(server_kind, scenario.storage(), cores, options)?;
    match scenario {
        Scenario::Get16 | Scenario::Get128 => {
            let connections = if scenario == Scenario::Get16 { 16 } else { 128 };
            put_expecting_ok(&server, "/v1/kv/bench/key", "a value of some thirty-two bytes..")?;
            let bytes = encode_request("GET", "/v1/kv/bench/key", "");
            measure_throughput(&server, connections, options, |_| bytes.clone())
        }
        Scenario::Put => {
            let put = |number: u64| {
                encode_request(
                    "PUT",
                    &format!("/v1/kv/bench/{}", number % 1_000),
                    &format!("the value of write {number}"),
                )
            };
            measure_throughput(&server, 64, options, put)
        }
        Scenario::Health => {
            for number in 0..10 {
                let instance = json!({
                    "Node": format!("web-{number}"), "Address": format!("10.0.0.{number}"),
                    "Service": {"ID": "web", "Service": "web", "Tags": ["v1"], "Port": 8080},
                    "Check": {"CheckID": "web", "Name": "web", "Status": "passing", "ServiceID": "web"},
                });
                put_expecting_ok(&server, "/v1/catalog/register", &instance.to_string())?;
            }
            let bytes = encode_request("GET", "/v1/health/service/web", "");
            measure_throughput(&server, 16, options, |_| bytes.clone())
        }
        Scenario::Watch150 | Scenario::Watch150Disk => {
            let watched = watch::run(&server, 150, 20)?;
            Ok(vec![(BenchMetric::WakeLatency, watched.wake_ms)])
        }
        // The limit must be well above 10,000, because the server reserves descriptors for purposes
        // other than HTTP.
        Scenario::Watch10k if getrlimit(Resource::RLIMIT_NOFILE)?.1 < OPEN_FILES_FOR_10K => {
            print_progress(
                "10,000 watchers are skipped: the open file limit on this machine is too low",
            );
            Ok(Vec::new())
        }
        Scenario::Watch10k => {
            let watched = watch::run(&server, 10_000, 5)?;
            Ok(vec![
                (BenchMetric::WakeLatency, watched.wake_ms),
                (BenchMetric::WatcherMemory, watched.memory_mib),
            ])
        }
        Scenario::Fill => {
            let method = if options.one_by_one {
                FillMethod::OneByOne
            } else {
                common_fill_method(options)?
            };
            let filled = fill::run(&server, options.instances, method)?;
            Ok(vec![
                (BenchMetric::FillTime, filled.time_secs),
                (BenchMetric::InstanceMemory, filled.bytes_per_instance),
            ])
        }
    }
}

/// Returns the fill method that lictor supports, so that both servers are filled in the same way.
fn common_fill_method(options: &BenchOptions) -> io::Result<FillMethod> {
    let core = options.server_core.to_string();
    fill::detect_method(&servers::start(ServerKind::Lictor, StorageMode::Memory, &core, options)?)
}

fn measure_throughput(
    server: &BenchServer,
    connections: usize,
    options: &BenchOptions,
    request: impl FnMut(u64) -> Vec<u8>,
) -> io::Result<Vec<MetricValue>> {
    let before = server.process.usage().cpu;
    let time = Duration::from_secs_f64(options.seconds);
    let stats = load::run(server.http, connections, time, request)?;
    let cpu = server.process.usage().cpu.saturating_sub(before);
    let answers = stats.answers.max(1) as f64;
    let rate = answers / stats.elapsed.as_secs_f64();
    Ok(vec![(BenchMetric::Rate, rate), (BenchMetric::Cpu, cpu.as_secs_f64() * 1e6 / answers)])
}

fn put_expecting_ok(server: &BenchServer, path: &str, body: &str) -> io::Result<()> {
    let mut connection = HttpConnection::open(server.http, Ipv4Addr::LOCALHOST)?;
    match connection.exchange("PUT", path, body)?.status {
        200 => Ok(()),
        status => Err(io_error(format!("PUT {path}: {status}"))),
    }
}

/// Prints a scenario's results. Returns whether its goals are met.
fn print_results(scenario: Scenario, measurements: &[(ServerKind, MetricValue)]) -> bool {
    let mut are_met = true;
    for (metric, goal) in scenario.metrics() {
        let of = |server_kind| median(measurements, server_kind, *metric);
        let Some(lictor) = of(ServerKind::Lictor) else { continue };
        let consul = of(ServerKind::Consul);
        let is_met = goal.is_met(lictor, consul);
        are_met &= is_met != Some(false);
        let format_value =
            |value: Option<f64>| value.map_or("–".to_owned(), |value| format!("{value:.1}"));
        let ratio = consul.map_or("–".to_owned(), |consul| format!("{:.2}", lictor / consul));
        let verdict = is_met.map_or("–", |is_met| if is_met { "yes" } else { "NO" });
        print_line(&format!(
            "| {} | {} | {} | {} | {ratio} | {} | {verdict} |",
            scenario.title(),
            metric.title(),
            format_value(Some(lictor)),
            format_value(consul),
            goal.title()
        ));
    }
    are_met
}

fn median(
    measurements: &[(ServerKind, MetricValue)],
    server_kind: ServerKind,
    metric: BenchMetric,
) -> Option<f64> {
    let of = measurements.iter().filter(|(at, (kind, _))| *at == server_kind && *kind == metric);
    let mut values: Vec<f64> = of.map(|(_, (_, value))| *value).collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

pub(crate) fn print_line(text: &str) {
    let _ = writeln!(io::stdout(), "{text}");
}

fn print_progress(text: &str) {
    let _ = writeln!(io::stderr(), "{text}");
}

/// The open file limit that a server needs to accept 10,000 HTTP connections.
const OPEN_FILES_FOR_10K: u64 = 30_000;
