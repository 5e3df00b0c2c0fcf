//! Starts the server that the simulated agents connect to.

use std::io::{self, BufRead as _, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Stdio;

use tempfile::TempDir;

use crate::process::{PinnedProcess, free_port};
use crate::{BenchOptions, io_error};

/// A running server with its state on disk.
pub(crate) struct BenchServer {
    pub(crate) process: PinnedProcess,
    pub(crate) rpc: SocketAddr,
    /// The server's gossip address.
    pub(crate) pool: SocketAddr,
    _dir: TempDir,
}

impl BenchServer {
    /// Starts the server and waits until it is ready.
    pub(crate) fn start(options: &BenchOptions) -> io::Result<Self> {
        let dir = tempfile::tempdir()?;
        let [rpc, pool] = [free_port()?, free_port()?];
        let data_dir = dir.path().display().to_string();
        let arguments = [
            ["-node", "server"],
            ["-bootstrap-expect", "1"],
            ["-bind", "127.0.0.1"],
            ["-data-dir", &data_dir],
            ["-http-port", "0"],
            ["-dns-port", "0"],
            ["-server-port", &rpc.to_string()],
            ["-serf-lan-port", &pool.to_string()],
            ["-serf-wan-port", "-1"],
            ["-grpc-port", "-1"],
        ];
        let arguments = ["agent", "-server"].into_iter().chain(arguments.into_iter().flatten());
        let arguments: Vec<String> = arguments.map(str::to_owned).collect();
        let core = options.server_core.to_string();
        let mut process = PinnedProcess::start(&core, &options.lictor, &arguments, Stdio::piped())?;
        let stdout =
            process.child.stdout.take().ok_or_else(|| io_error("the server has no output"))?;
        let mut lines = BufReader::new(stdout).lines();
        let ready = lines.find(|line| line.as_ref().is_ok_and(|line| line.contains("==> ready:")));
        if ready.is_none() || process.has_exited() {
            return Err(io_error("the server did not become ready"));
        }
        // Keep draining the log, so that the pipe does not fill up.
        std::thread::spawn(move || lines.for_each(drop));
        let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        Ok(Self { process, rpc: at(rpc), pool: at(pool), _dir: dir })
    }
}
