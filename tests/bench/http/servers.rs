//! Starts a fresh lictor or Consul server, pinned to the given cores.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::process::{PinnedProcess, free_port};
use crate::wire::HttpConnection;
use crate::{BenchOptions, io_error};

/// A server under test, shown as one column of the results table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerKind {
    Lictor,
    Consul,
}

pub(crate) struct BenchServer {
    pub(crate) process: PinnedProcess,
    pub(crate) http: SocketAddr,
    _dir: TempDir,
}

impl ServerKind {
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Lictor => "lictor",
            Self::Consul => "Consul",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StorageMode {
    Disk,
    /// Runs the server with `-dev`.
    Memory,
}

/// Starts a server and waits until it has a leader.
pub(crate) fn start(
    server_kind: ServerKind,
    storage: StorageMode,
    cores: &str,
    options: &BenchOptions,
) -> io::Result<BenchServer> {
    let program: &Path = match (server_kind, &options.consul) {
        (ServerKind::Lictor, _) => &options.lictor,
        (ServerKind::Consul, Some(consul)) => consul,
        (ServerKind::Consul, None) => return Err(io_error("no Consul binary was given")),
    };
    let dir = tempfile::tempdir()?;
    let config_file = dir.path().join("bench.json");
    fs::write(
        &config_file,
        format!("{{\"limits\": {{\"http_max_conns_per_client\": {CONNECTIONS_MAX}}}}}"),
    )?;
    let http_port = free_port()?;
    let arguments = server_arguments(storage, dir.path(), &config_file, http_port)?;
    let mut process = PinnedProcess::start(cores, program, &arguments, Stdio::null())?;
    let http = SocketAddr::from((Ipv4Addr::LOCALHOST, http_port));
    let started = Instant::now();
    while started.elapsed() < START_TIMEOUT && !process.has_exited() {
        if has_leader(http).unwrap_or(false) {
            return Ok(BenchServer { process, http, _dir: dir });
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Err(io_error(format!("{} did not become ready", server_kind.title())))
}

fn has_leader(http: SocketAddr) -> io::Result<bool> {
    let mut connection = HttpConnection::open(http, Ipv4Addr::LOCALHOST)?;
    let answer = connection.exchange("GET", "/v1/status/leader", "")?;
    Ok(answer.status == 200 && 4 < answer.body.len())
}

/// Returns command-line arguments that work for both lictor and Consul.
fn server_arguments(
    storage: StorageMode,
    dir: &Path,
    config_file: &Path,
    http_port: u16,
) -> io::Result<Vec<String>> {
    let common = ["agent", "-node", "bench", "-bind", "127.0.0.1"];
    let kind: &[&str] = match storage {
        StorageMode::Disk => &["-server", "-bootstrap-expect", "1"],
        StorageMode::Memory => &["-dev"],
    };
    let mut args: Vec<String> = common.iter().chain(kind).map(|word| (*word).to_owned()).collect();
    let ports = [
        ("-http-port", http_port),
        ("-dns-port", free_port()?),
        ("-server-port", free_port()?),
        ("-serf-lan-port", free_port()?),
        ("-serf-wan-port", free_port()?),
    ];
    for (flag, port) in ports {
        args.extend([flag.to_owned(), port.to_string()]);
    }
    args.extend(["-config-file".to_owned(), config_file.display().to_string()]);
    if storage == StorageMode::Disk {
        // By default, a single Consul server waits 5 to 10 s before it elects itself.
        args.push("-hcl=performance { raft_multiplier = 1 }".to_owned());
        args.extend(["-data-dir".to_owned(), dir.display().to_string()]);
    }
    Ok(args)
}

/// Connection limit per client address. It exceeds what the benchmark opens, and Consul still
/// accepts it under an open file limit of 20,000.
const CONNECTIONS_MAX: usize = 15_000;

const START_TIMEOUT: Duration = Duration::from_secs(60);
