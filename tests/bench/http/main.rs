//! Compares lictor's HTTP API with Consul's in one run: throughput, wake-up latency, and memory per
//! watcher and instance.
//!
//! ```text
//! cargo bench --bench http -- --consul PATH [--lictor PATH] [--only get16,watch150] [--rounds 3]
//! cargo bench --bench http -- --servers ADDRESS,ADDRESS [--requests put,get] [--connections 1,16]
//! ```
//!
//! Both run as single servers with their state on disk, unless a scenario specifies otherwise. In
//! read scenarios the server is pinned to one core and the load generator to another; in write and
//! watch scenarios the server may use both. Watched keys are written amid writes to other keys. The
//! generator uses raw sockets and needs a fraction of the servers' CPU time. Rounds alternate
//! between the servers, and each median is printed next to its goal. The exit code is 2 if a goal
//! is missed.
//!
//! With `--servers`, the benchmark starts no servers and prints the request rate of each given one.
//! `tests/bench/cluster.py` uses this to measure the clusters that it starts.
//!
//! Suggested reading order: `scenarios` (including the goals), `wire`, `watch`, `fill`, then
//! `table`.

#![expect(clippy::disallowed_methods, reason = "a bench reads the clock")]
#![expect(clippy::cast_precision_loss, reason = "results are printed with only four digits")]

mod scenarios;

mod servers;

#[path = "../dns/process.rs"]
mod process;

mod wire;

mod load;

mod watch;

mod fill;

mod table;

mod external;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

use crate::external::RequestKind;
use crate::scenarios::Scenario;

/// Compares lictor's HTTP API with Consul's in one run.
#[derive(Parser, Debug)]
#[command(name = "http")]
struct BenchOptions {
    /// Scenarios to run; all by default
    #[arg(long, value_delimiter = ',', value_enum)]
    only: Vec<Scenario>,
    /// Duration of each throughput measurement, in seconds
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Number of rounds; the median is reported
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Number of instances to register
    #[arg(long, default_value_t = 100_000)]
    instances: usize,
    /// Register instances one by one, even if transactions are supported
    #[arg(long)]
    one_by_one: bool,
    /// The Consul binary to compare with
    #[arg(long, value_name = "PATH")]
    consul: Option<PathBuf>,
    /// The lictor binary; defaults to the one just built
    #[arg(long, value_name = "PATH", default_value = env!("CARGO_BIN_EXE_lictor"))]
    lictor: PathBuf,
    /// CPU core for the server
    #[arg(long, default_value_t = 0)]
    server_core: usize,
    /// CPU core for the load generator
    #[arg(long, default_value_t = 1)]
    client_core: usize,
    /// HTTP addresses of running servers to measure instead of starting any
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    servers: Vec<SocketAddr>,
    /// Request kinds to send to `--servers`; all by default
    #[arg(long, value_delimiter = ',', value_enum, requires = "servers")]
    requests: Vec<RequestKind>,
    /// Number of connections to each of `--servers`, each with one request in flight
    #[arg(long, value_delimiter = ',', default_value = "16")]
    connections: Vec<usize>,
    /// Passed by `cargo bench`; ignored
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> ExitCode {
    let options = BenchOptions::parse();
    let measured = if options.servers.is_empty() {
        table::measure(&options)
    } else {
        external::measure(&options).map(|()| true)
    };
    match measured {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(2),
        Err(error) => {
            use io::Write;
            let _ = writeln!(io::stderr(), "error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn io_error(message: impl Into<String>) -> io::Error {
    io::Error::other(message.into())
}
