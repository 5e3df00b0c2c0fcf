//! Compares the server CPU time per DNS query of a UDP echo, lictor, Knot, NSD and Consul in one
//! run.
//!
//! ```text
//! cargo bench --bench dns -- [--consul PATH] [--columns echo,lictor] [--only a3,nxdomain] [--seconds 1]
//! cargo bench --bench dns -- --servers ADDRESS,ADDRESS --name web.service.consul
//! ```
//!
//! Each server is pinned to one core and the load generator to another. The generator keeps a fixed
//! number of queries in flight, so the server is never idle. The result is the CPU time of all
//! server threads divided by the number of responses. Rounds alternate between the servers, and
//! medians are reported, along with any lost queries or wrong answers. Knot and NSD are included if
//! they are installed.
//!
//! With `--servers`, the benchmark starts no servers and prints the answer count of each given one.
//! `tests/bench/clients.py` uses this to measure the agents that it starts.
//!
//! Suggested reading order: `scenarios`, `data`, `servers`, `load`, then `table`.

#![expect(clippy::disallowed_methods, reason = "a bench reads the clock")]

mod scenarios;

mod query;

mod data;

mod servers;

mod process;

mod echo;

mod batch;

mod load;

mod stream;

mod register;

mod table;

mod external;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

use crate::scenarios::Scenario;
use crate::servers::ServerKind;

/// Compares the CPU time per DNS query, in nanoseconds, of several servers in one run.
#[derive(Parser, Debug)]
#[command(name = "dns")]
struct BenchOptions {
    /// Scenarios to run; all by default
    #[arg(long, value_delimiter = ',', value_enum)]
    only: Vec<Scenario>,
    /// Servers to compare; all installed ones by default
    #[arg(long, value_delimiter = ',', value_enum)]
    columns: Vec<ServerKind>,
    /// Duration of each measurement, in seconds
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Number of rounds; the median is reported
    #[arg(long, default_value_t = 3)]
    rounds: usize,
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
    /// Number of client sockets
    #[arg(long, default_value_t = 4)]
    sockets: usize,
    /// Number of queries in flight per socket
    #[arg(long, default_value_t = 48)]
    window: usize,
    /// Send queries without EDNS
    #[arg(long)]
    plain: bool,
    /// DNS addresses of running servers to query instead of starting any
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    servers: Vec<SocketAddr>,
    /// The name to query with `--servers`
    #[arg(long, default_value = "web.service.consul")]
    name: String,
    /// Run as an echo server that replies with this many bytes; 0 echoes the query
    #[arg(long, value_name = "BYTES", hide = true)]
    serve_echo: Option<usize>,
    /// Passed by `cargo bench`; ignored
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> ExitCode {
    let options = BenchOptions::parse();
    let result = match options.serve_echo {
        Some(bytes) => echo::serve(bytes),
        None if options.servers.is_empty() => table::measure(&options),
        None => external::measure(&options),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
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
