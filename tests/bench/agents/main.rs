//! Benchmarks one real server against a thousand client agents simulated by a single process.
//!
//! ```text
//! cargo bench --bench agents -- [--agents 1000] [--pool 0] [--instances 100] [--changes 20]
//! ```
//!
//! Each agent has its own connection to the server and subscribes to one service, as it would after
//! a DNS query for it. `--pool` sets how many agents also join the gossip pool. Gossip cost is
//! quadratic in that number and all agents share one core, so the practical limit is a few hundred.
//! The server runs on another core. Propagation time is therefore dominated by the agents, whereas
//! a real agent has its own machine.
//!
//! Suggested reading order: `server`, `fleet`, then `measure` in this file.

#![expect(clippy::disallowed_methods, reason = "a bench reads the clock")]
#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]
#![expect(clippy::cast_precision_loss, reason = "results are printed with only four digits")]

mod server;

#[path = "../dns/process.rs"]
mod process;

mod fleet;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::time::{Instant, sleep};

use crate::fleet::AgentFleet;
use crate::server::BenchServer;

/// Measures the load that many client agents put on one server.
#[derive(Parser, Debug)]
#[command(name = "agents")]
struct BenchOptions {
    /// Number of simulated agents
    #[arg(long, default_value_t = 1_000)]
    agents: u16,
    /// Number of instances of the service that all agents subscribe to
    #[arg(long, default_value_t = 100)]
    instances: u16,
    /// Number of consecutive changes to the service
    #[arg(long, default_value_t = 20)]
    changes: u16,
    /// Idle seconds over which the server's CPU time is measured
    #[arg(long, default_value_t = 30.0)]
    rest: f64,
    /// Number of agents that also join the gossip pool
    #[arg(long, default_value_t = 0)]
    pool: u16,
    /// The lictor binary; defaults to the one just built
    #[arg(long, value_name = "PATH", default_value = env!("CARGO_BIN_EXE_lictor"))]
    lictor: PathBuf,
    /// CPU core for the server
    #[arg(long, default_value_t = 0)]
    server_core: usize,
    /// CPU core for the agents
    #[arg(long, default_value_t = 1)]
    client_core: usize,
    /// Passed by `cargo bench`; ignored
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> io::Result<()> {
    let options = BenchOptions::parse();
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    if soft < hard {
        setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?;
    }
    process::pin_to_core(options.client_core)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(measure(&options))
}

async fn measure(options: &BenchOptions) -> io::Result<()> {
    let server = BenchServer::start(options)?;
    let mut fleet = AgentFleet::new(&server);
    fleet.register_instances(options.instances).await?;
    sleep(SETTLE_TIME).await;
    let (alone_cpu, alone_kib) = measure_idle(&server, options).await;
    let started = Instant::now();
    fleet.start_agents(&server, options.agents, options.pool).await?;
    println!(
        "{} agents subscribed to the service in {:.1} s",
        options.agents,
        started.elapsed().as_secs_f64()
    );
    sleep(SETTLE_TIME).await;
    let (cpu, kib) = measure_idle(&server, options).await;
    println!("{:<44}{:>12}{:>12}", "the server", "alone", "with agents");
    println!("{:<44}{:>12.1}{:>12.1}", "memory (MiB)", kib_to_mib(alone_kib), kib_to_mib(kib));
    println!("{:<44}{alone_cpu:>12.2}{cpu:>12.2}", "CPU time at rest (ms per second)");
    let mut times_ms = Vec::new();
    for change in 1..=options.changes {
        times_ms.push(fleet.measure_propagation(change).await?.as_secs_f64() * 1_000.0);
        // Pause, because the server delays an update that closely follows the previous one.
        sleep(CHANGE_INTERVAL).await;
    }
    times_ms.sort_by(f64::total_cmp);
    let median = times_ms.get(times_ms.len() / 2).copied().unwrap_or(f64::NAN);
    let worst = times_ms.last().copied().unwrap_or(f64::NAN);
    println!(
        "a change reaches the last agent after {median:.1} ms (median), {worst:.1} ms (worst)"
    );
    Ok(())
}

/// Returns the idle server's CPU time in milliseconds per second, and its resident memory in KiB.
async fn measure_idle(server: &BenchServer, options: &BenchOptions) -> (f64, u64) {
    let (started, before) = (Instant::now(), server.process.usage().cpu);
    sleep(Duration::from_secs_f64(options.rest)).await;
    let cpu_used = server.process.usage().cpu.saturating_sub(before);
    let cpu_ms = cpu_used.as_secs_f64() * 1_000.0 / started.elapsed().as_secs_f64();
    (cpu_ms, server.process.resident_kib())
}

fn kib_to_mib(kib: u64) -> f64 {
    kib as f64 / 1024.0
}

fn io_error(message: impl Into<String>) -> io::Error {
    io::Error::other(message.into())
}

/// Time for the server to finish its background work after startup or joins.
const SETTLE_TIME: Duration = Duration::from_secs(5);

const CHANGE_INTERVAL: Duration = Duration::from_secs(1);
